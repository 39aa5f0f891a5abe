//! What holds between two rounds. Each violation would stall work silently: a budget or a replica would stay busy for ever.

use std::collections::BTreeSet;

use super::leader_state::LeaderState;
use crate::replication::datanodes::orders::OrderKind;
use crate::replication::datanodes::replicas::Replicas;

/// Panics if the jobs, the scheduler and the pending operations disagree. Release builds skip it: it passes all of them.
pub fn check(leader: &LeaderState) {
    if !cfg!(debug_assertions) {
        return;
    }
    let Replicas { orders, proposals, in_flight, scheduler, rechecks, restoring, .. } = &leader.replicas;
    let stripes = &leader.space.stripes;

    // Only the end of an order or of a run ends a task.
    let owners = orders.all().filter(|order| order.task().is_some()).count() + stripes.running();
    assert!(scheduler.running() <= owners, "{} tasks run for {owners} orders and runs", scheduler.running());

    // A copy is in flight from its order until the log's answer has been read.
    let copies = orders.all().filter(|order| matches!(order.kind, OrderKind::Copy(_)));
    let ordered: BTreeSet<(u64, u32)> = copies.map(|order| (order.chunk, order.node)).collect();
    for copy in in_flight.all() {
        let is_pending =
            ordered.contains(&(copy.chunk, copy.target)) || proposals.is_pending(copy.chunk, copy.target);
        assert!(is_pending, "nothing will end {copy:?}");
    }

    // Only a reading of its chunk ends an answered proposal.
    for (chunk, node) in &proposals.answered {
        assert!(rechecks.contains(chunk), "chunk {chunk} is not queued, so its replica on {node} stays busy");
    }

    // Removals wait for these chunks.
    for &chunk in restoring {
        assert!(stripes.is_computing(chunk), "no run restores chunk {chunk}");
    }
}
