//! Every byte has the protection that the strongest file or snapshot using it asks for, or `status` says that it has not.
//!
//! The first half, from files to chunks, is audited while the namenodes apply their log. The second, from chunks to disks,
//! is checked whenever `status` says that all is well.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_engine::Cluster;
use cairn_metadata::check;
use cairn_namenode::Observer;
use cairn_proto::redundancy::Redundancy;
use cairn_simulated_disk::SimulatedDisk;

use super::garbage::{is_used, replicas_on};
use super::moves::Monitor;
use crate::client::root;
use crate::history::History;

/// Returns an observer that audits the policies of chunks at every log index that `interval` divides, and shows
/// that state to `moves`.
pub fn audit(history: Arc<History>, interval: u64, audited: Arc<AtomicU64>, moves: Monitor) -> Observer {
    Observer::new(move |index, view| {
        // All namenodes have the same state at one index.
        if !index.is_multiple_of(interval) || audited.fetch_max(index, Ordering::Relaxed) >= index {
            return;
        }
        moves.observe(view);
        // A store that cannot be read stops its namenode.
        if let Some(problem) = check::policies(view).unwrap_or_default().first() {
            history.violation(format!("after log entry {index}, {problem}"));
            audited.store(u64::MAX, Ordering::Relaxed);
        }
    })
}

/// Returns the used chunks that lack protection, if only the replicas count that are on the datanodes' disks.
pub async fn check(cluster: &Cluster, datanodes: &[(String, SimulatedDisk)]) -> Vec<String> {
    let nodes = match cluster.status().await {
        Ok(status) => status.datanodes,
        Err(error) => return vec![format!("no status: {error}")],
    };
    let on_disk = replicas_on(datanodes);
    let has = |node: u32, chunk: u64| {
        let mut own = nodes.iter().filter(|info| info.node == node);
        own.any(|info| on_disk.get(&chunk).is_some_and(|addresses| addresses.contains(&*info.address)))
    };
    let (mut problems, mut from) = (Vec::new(), 0);
    loop {
        let page = match cluster.check_chunks(&root(), from).await {
            Ok(page) => page,
            Err(error) => return vec![format!("chunks from {from}: {error}")],
        };
        for mut info in page.chunks.into_iter().filter(is_used) {
            let id = info.chunk;
            info.replicas.retain(|replica| has(replica.node, id));
            for part in &mut info.others {
                part.holders.retain(|node| has(*node, part.chunk));
            }
            let Redundancy { survives, is_enough } = Redundancy::of_chunk(&info);
            if !is_enough {
                problems.push(format!("status is healthy, but chunk {id} survives {survives:?} failures"));
            }
        }
        from = page.next;
        if from == 0 {
            return problems;
        }
    }
}
