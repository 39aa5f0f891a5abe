//! Writes datanodes and full chunks straight into the store of a new cluster. No file refers to the chunks.

use std::path::Path;

use anyhow::{Context, Result};
use cairn_host::disk;
use cairn_metadata::store::{Durability, Store, StoreError, Table, Txn};
use cairn_metadata::{key, records, restore};
use cairn_namenode::store::RedbStore;
use cairn_proto::fs::ChunkState;
use cairn_proto::limits::CHUNK_SIZE;
use cairn_proto::store::{Chunk, Stripe};
use prost::Message;

use crate::{Arguments, thin};

/// ec-4+2
pub const CODING: u32 = 0x402;
/// Records in one transaction.
const AT_ONCE: usize = 500_000;

/// Returns distinct datanodes for a chunk or a stripe, which look random.
fn holders(group: u64, count: usize, datanodes: u32) -> Vec<u32> {
    let draws = (0..)
        .map(|draw| (cairn_proto::inventory::unsealed(group << 8 | draw) % u64::from(datanodes)) as u32 + 1);
    let mut chosen = Vec::with_capacity(count);
    for node in draws {
        if chosen.len() == count {
            break;
        }
        if !chosen.contains(&node) {
            chosen.push(node);
        }
    }
    chosen
}

fn record(id: u64, arguments: &Arguments) -> Chunk {
    let (state, blake3) = (ChunkState::Sealed.into(), thin::blake3(id));
    let full = Chunk {
        state,
        length: CHUNK_SIZE,
        live_bytes: CHUNK_SIZE,
        replication: 3,
        blake3,
        ..Chunk::default()
    };
    if !arguments.coded {
        return Chunk { replicas: holders(id, 3, arguments.datanodes), ..full };
    }
    let index = (id - 1) % 6;
    let stripe =
        Some(Stripe { coding: CODING, index: index as u32, chunks: (id - index..id - index + 6).collect() });
    let replicas = vec![holders(id - index, 6, arguments.datanodes)[index as usize]];
    match index {
        0..4 => Chunk { stripe, replicas, coding: CODING, ..full },
        _ => Chunk { stripe, replicas, live_bytes: 0, replication: 1, ..full },
    }
}

/// Fills the store of a namenode that does not run. Returns the chunks of each datanode.
pub fn fill(path: &Path, arguments: &Arguments) -> Result<Vec<Vec<u64>>> {
    let store = RedbStore::open(path, 1 << 30, disk::real())?;
    let write =
        |body: &mut dyn FnMut(&mut dyn Txn) -> Result<(), StoreError>| store.write(Durability::Durable, body);
    let mut meta = records::meta(&*store.snapshot()?)?.context("the cluster was not formed")?;
    let chunks =
        arguments.replicas * u64::from(arguments.datanodes) / if arguments.coded { 6 } else { 18 } * 6;
    let mut held = vec![Vec::new(); arguments.datanodes as usize];
    for first in (1..=chunks).step_by(AT_ONCE) {
        write(&mut |txn| {
            for id in (first..=chunks).take(AT_ONCE) {
                let chunk = record(id, arguments);
                chunk.replicas.iter().for_each(|node| held[*node as usize - 1].push(id));
                meta.live_bytes += chunk.live_bytes;
                txn.put(Table::Chunk, &key::one(id), &chunk.encode_to_vec())?;
            }
            Ok(())
        })?;
    }
    let mut pairs = (1..)
        .zip(&held)
        .flat_map(|(node, ids)| ids.iter().map(move |id| key::node_chunk(node, *id)))
        .peekable();
    while pairs.peek().is_some() {
        write(&mut |txn| {
            pairs.by_ref().take(AT_ONCE).try_for_each(|at| txn.put(Table::NodeChunk, &at, &[]))
        })?;
    }
    (meta.next_chunk, meta.sealed_chunks, meta.next_node) = (chunks + 1, chunks, arguments.datanodes + 1);
    write(&mut |txn| {
        for node in 1..=arguments.datanodes {
            let record = thin::record(node, arguments.disks);
            txn.put(Table::Datanode, &key::node(node), &record.encode_to_vec())?;
            txn.put(Table::DatanodeUuid, record.uuid.as_bytes(), &key::node(node))?;
        }
        txn.put(Table::Meta, b"", &meta.encode_to_vec())?;
        restore::discard_index(txn).map(drop)
    })?;
    // The state machine builds its index as in a restore.
    let mut next = Some(0);
    while let Some(from) = next {
        write(&mut |txn| restore::doubt_chunks(txn, from).map(|rest| next = rest))?;
    }
    Ok(held)
}
