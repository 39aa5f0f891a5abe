//! Replicas of a sealed chunk are identical, and every live chunk has one, or a stripe that makes up for a rotten one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_datanode::store::{ReadBuffers, Store};
use cairn_proto::coding::Coding;
use cairn_proto::fs::ChunkState;
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::store::Chunk;
use cairn_simulated_disk::SimulatedDisk;

use crate::history::History;
use crate::nodes::datanode;

/// Reads all replicas of all sealed chunks and compares them.
pub fn check(history: &History, chunks: &BTreeMap<u64, Chunk>, disks: &[(String, SimulatedDisk)]) {
    let mut found: BTreeMap<u64, Vec<(String, Vec<u8>)>> = BTreeMap::new();
    let mut rotten = BTreeSet::new();
    for (name, disk) in disks {
        let store = match Store::open(&datanode::store_config(Arc::new(disk.mount()))) {
            Ok(store) => store,
            Err(error) => {
                history.violation(format!("the store of {name} cannot be opened: {error}"));
                continue;
            }
        };
        store.check_all(|| false);
        for report in store.inventory_page(0, usize::MAX).replicas.iter().filter(|report| report.sealed) {
            match content(&store, report.chunk, report.length) {
                Ok(bytes) => found.entry(report.chunk).or_default().push((name.clone(), bytes)),
                // A replica damaged on disk is detected when it is read. The others must still agree.
                Err(error) => {
                    crate::event!("{name}: chunk {} cannot be read: {error}", report.chunk);
                    rotten.insert(report.chunk);
                }
            }
        }
    }
    for (id, chunk) in chunks.iter().filter(|(_, chunk)| chunk.state() == ChunkState::Sealed) {
        let replicas = found.get(id).map(Vec::as_slice).unwrap_or_default();
        for (name, bytes) in replicas {
            if bytes.len() as u64 != chunk.length {
                history.violation(format!(
                    "chunk {id} has {} bytes on {name}, {} expected",
                    bytes.len(),
                    chunk.length
                ));
            }
            if replicas.first().is_some_and(|(_, first)| first != bytes) {
                history.violation(format!("chunk {id} differs between {name} and {}", replicas[0].0));
            }
        }
        // The only replica of a coded chunk may rot just before the end, and nobody has read it since.
        let is_computable = rotten.contains(id)
            && chunk.stripe.as_ref().is_some_and(|stripe| {
                let intact = stripe.chunks.iter().filter(|part| found.contains_key(part)).count();
                Coding::from_number(stripe.coding)
                    .is_some_and(|coding| intact + coding.parity() >= stripe.chunks.len())
            });
        if replicas.is_empty() && !is_computable && (chunk.live_bytes > 0 || chunk.kept_bytes > 0) {
            history.violation(format!("chunk {id} has no sealed replica"));
        }
    }
}

fn content(store: &Store, chunk: u64, length: u64) -> cairn_proto::Result<Vec<u8>> {
    let replica = store.get(chunk)?;
    let mut buffers = ReadBuffers::default();
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < length {
        let part = (length - bytes.len() as u64).min(BLOCK_SIZE as u64) as usize;
        let range = replica.read(bytes.len() as u64, part, &mut buffers)?;
        bytes.extend_from_slice(buffers.bytes(range));
    }
    Ok(bytes)
}
