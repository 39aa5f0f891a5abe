//! Garbage is removed: chunks without live bytes are purged, and datanodes keep no replica that the namenode
//! does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cairn_engine::fs::ChunkInfo;
use cairn_engine::{Cluster, ErrorCode};
use cairn_simulated_disk::SimulatedDisk;

/// Returns the chunk that a data file belongs to.
pub(super) fn chunk_of(path: &Path) -> Option<u64> {
    let is_in_chunks = path.parent()?.parent()?.file_name()? == "chunks";
    let name = path.file_name()?.to_str()?.strip_suffix(".data")?;
    if is_in_chunks { u64::from_str_radix(name, 16).ok() } else { None }
}

pub(super) fn is_used(info: &ChunkInfo) -> bool {
    info.live_bytes > 0 || info.kept_bytes > 0
}

/// Whether the chunk is in a stripe with bytes of files, which it helps to restore.
async fn restores_others(cluster: &Cluster, info: &ChunkInfo) -> bool {
    let stripe = info.computed_by.first().and_then(|datanode| datanode.stripe.as_ref());
    for part in stripe.iter().flat_map(|stripe| &stripe.parts) {
        if cluster.chunk(part.chunk).await.is_ok_and(|other| is_used(&other)) {
            return true;
        }
    }
    false
}

/// Returns the addresses of the datanodes that have a file of each chunk.
pub fn replicas_on(datanodes: &[(String, SimulatedDisk)]) -> BTreeMap<u64, BTreeSet<&str>> {
    let mut replicas: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for (address, disk) in datanodes {
        for chunk in disk.files("/data").iter().filter_map(|path| chunk_of(path)) {
            replicas.entry(chunk).or_default().insert(address);
        }
    }
    replicas
}

/// Compares the replicas on the datanodes' disks with those that the namenode counts. `is_held`: a backup holds garbage.
pub async fn check(cluster: &Cluster, datanodes: &[(String, SimulatedDisk)], is_held: bool) -> Vec<String> {
    let mut problems = Vec::new();
    for (chunk, addresses) in replicas_on(datanodes) {
        match cluster.chunk(chunk).await {
            Err(error) if error.code == ErrorCode::ChunkNotFound => {
                problems.push(format!("chunk {chunk} was purged, but has replicas on {addresses:?}"));
            }
            Err(error) => problems.push(format!("chunk {chunk}: {error}")),
            Ok(info) if !is_used(&info) && is_held => {}
            Ok(info) if !is_used(&info) && !restores_others(cluster, &info).await => {
                problems.push(format!("chunk {chunk} has no live bytes and was not purged"))
            }
            Ok(info) => {
                for address in addresses {
                    if !info.replicas.iter().any(|replica| replica.address == address) {
                        problems.push(format!("chunk {chunk} has an unrecorded replica on {address}"));
                    }
                }
            }
        }
    }
    problems
}
