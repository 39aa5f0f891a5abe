//! Removal of bad and surplus replicas: the log drops one from its record, and then its datanode deletes it.
//!
//! Each step needs a verified replica that stays: a deletion may come long after the drop, or under another leader.

use cairn_planner::Nodes;
use cairn_planner::chunk_health::ChunkView;
use cairn_planner::repair_queue::Problem;
use cairn_proto::fs::Liveness;

use super::Repair;
use crate::replication::datanodes::kept_replicas::Removal;
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::{CHUNKS_PER_ROUND, Replicas};

impl Repair {
    /// Takes the next step for some chunks with replicas to remove. `moved_from` returns the datanode that a chunk is leaving.
    pub fn remove_replicas(
        &mut self,
        replicas: &mut Replicas,
        moved_from: impl Fn(u64) -> Option<u32>,
        now_ms: u64,
    ) {
        let has_removals = |chunk| self.queue.removals(chunk).next().is_some_and(|(id, _)| id == chunk);
        replicas.kept_replicas.prune(has_removals, now_ms);

        // In turns, so that chunks which have to wait hold up no others.
        let found = Vec::from_iter(self.queue.removals(self.removals_from).take(CHUNKS_PER_ROUND));
        self.removals_from =
            if found.len() < CHUNKS_PER_ROUND { 0 } else { found.last().map_or(0, |(id, _)| id + 1) };

        for (chunk, Problem { chunk: view, actions }) in found {
            if replicas.restoring.contains(&chunk) {
                continue;
            }

            if let Some(node) = actions.drop_bad {
                drop_bad(replicas, chunk, view, node, now_ms);
            }
            if let Some(planned) = actions.surplus {
                let node = choose_surplus(&replicas.registry.nodes, view, planned, moved_from(chunk));
                drop_surplus(replicas, chunk, view, node, now_ms);
            }
            for &node in &actions.delete {
                delete_dropped(replicas, chunk, view, node, now_ms);
            }
        }
    }
}

fn drop_bad(replicas: &mut Replicas, chunk: u64, view: &ChunkView, node: u32, now_ms: u64) {
    // A bad replica that is being replaced in place may be good soon.
    if replicas.in_flight.has(chunk, node) || replicas.confirmed_elsewhere(chunk, view, node, now_ms) == 0 {
        return;
    }

    if replicas.proof_of_kept_replica(chunk, view, Removal::Replica(node), now_ms).is_some() {
        replicas.propose(Proposal { chunk, node, change: Change::Drop { bad: true } }, now_ms);
    }
}

/// Returns which surplus replica to drop: after a move the one on its source, else the `planned` one.
fn choose_surplus(nodes: &Nodes, view: &ChunkView, planned: u32, moved_from: Option<u32>) -> u32 {
    let is_leaving = nodes.get(&planned).is_some_and(|node| node.is_leaving());
    let Some(from) = moved_from.filter(|_| !is_leaving) else { return planned };

    let is_live = nodes.get(&from).is_some_and(|node| node.liveness == Liveness::Live);
    let counts = view.replicas.contains(&from) && !view.bad.contains(&from);
    if is_live && counts { from } else { planned }
}

fn drop_surplus(replicas: &mut Replicas, chunk: u64, view: &ChunkView, node: u32, now_ms: u64) {
    let is_spare = replicas.in_flight.targets_of(chunk).next().is_none()
        && replicas.confirmed_elsewhere(chunk, view, node, now_ms) >= view.wanted
        && replicas.stripe_spares(chunk, view, node, now_ms);
    if !is_spare || replicas.proof_of_kept_replica(chunk, view, Removal::Replica(node), now_ms).is_none() {
        return;
    }

    // These chunks may want fewer replicas than their records say, which the log allows for bad ones only.
    let is_limited = view.wanted == replicas.replica_limit && view.wanted < view.replication;
    let change = Change::Drop { bad: view.held.is_some() || is_limited };
    replicas.propose(Proposal { chunk, node, change }, now_ms);
}

fn delete_dropped(replicas: &mut Replicas, chunk: u64, view: &ChunkView, node: u32, now_ms: u64) {
    let is_spare = replicas.confirmed_elsewhere(chunk, view, node, now_ms) > 0
        && replicas.stripe_spares(chunk, view, node, now_ms);
    if !is_spare {
        return;
    }

    // Also for garbage: a backup or a late commit may need it until it is purged.
    if let Some(proof) = replicas.proof_of_kept_replica(chunk, view, Removal::Replica(node), now_ms) {
        replicas.delete(node, chunk, proof, now_ms);
    }
}
