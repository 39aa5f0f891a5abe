//! The cluster heals once faults have ended: all members are up, and no chunk lacks a replica.

use cairn_engine::{Cluster, fs};

/// Returns the problems that still exist.
pub async fn check(cluster: &Cluster) -> Vec<String> {
    let status = match cluster.status().await {
        Ok(status) => status,
        Err(error) => return vec![format!("no status: {error}")],
    };
    let mut problems = Vec::new();
    let voters = status.namenodes.iter().filter(|namenode| namenode.voter && namenode.reachable).count();
    if voters != 3 || status.namenodes.len() != 3 {
        let list: Vec<_> = status.namenodes.iter().map(|n| (n.id, n.voter, n.reachable, n.matched)).collect();
        problems.push(format!("{voters} of {} namenodes vote: {list:?}", status.namenodes.len()));
    }
    for datanode in &status.datanodes {
        // A datanode that restarted with an empty disk has a new number. The old number stays dead.
        let replaced = status
            .datanodes
            .iter()
            .any(|other| other.address == datanode.address && other.node > datanode.node);
        if datanode.liveness() != fs::Liveness::Live && !replaced {
            problems.push(format!("datanode {} is {:?}", datanode.node, datanode.liveness()));
        }
    }
    let repair = status.repair.unwrap_or_default();
    if repair.counting
        || repair.under_replicated > 0
        || repair.missing > 0
        || repair.in_flight > 0
        || repair.surplus > 0
    {
        problems.push(format!("repair: {repair:?}"));
    }
    if status.open_chunks > 0 {
        problems.push(format!("{} chunks are open", status.open_chunks));
    }
    problems
}
