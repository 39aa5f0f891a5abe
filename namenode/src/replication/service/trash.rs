//! Connects the leader's work on the trash with the datanodes: what lacks room, and what keeps one of them from going.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_planner::repair_queue::{Problem, RepairQueue};
use cairn_planner::trash::shortage::Wave;
use cairn_planner::{Node, Nodes};
use cairn_proto::fs::Liveness;

use super::ReplicationManager;
use super::shared::Shared;
use crate::replication::datanodes::trash_space::TrashSpace;
use crate::replication::round::leader_state::LeaderState;

/// Interval and number of the checks whether the trash has given up the chunks of a datanode.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS: usize = 60;

/// How much the cluster depends on the space of the trash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    None,
    /// A write, a repair or a move lacks room.
    Shortage,
    WriterWaits,
}

impl ReplicationManager {
    /// Takes over the latest figures of the trash.
    pub fn set_trash_space(&self, space: TrashSpace) {
        self.0.with(None, |leader, _| leader.replicas.trash = space);
    }

    /// Returns how soon the trash's figures are needed.
    pub fn urgency(&self) -> Urgency {
        let urgency = self.0.with(None, |leader, now_ms| match leader.space.reclaim.shortage.is_any() {
            true if leader.space.has_waiting_writer(now_ms) => Urgency::WriterWaits,
            true => Urgency::Shortage,
            false => Urgency::None,
        });
        urgency.unwrap_or(Urgency::None)
    }

    /// Returns a search for what has to give way, if anything has to.
    pub fn next_wave(&self) -> Option<Wave> {
        self.0.with(None, |leader, now_ms| {
            if holds_up_only_the_trash(leader) {
                note_what_cannot_leave(leader, now_ms);
            }

            let (nodes, reclaim) = (&leader.replicas.registry.nodes, &mut leader.space.reclaim);
            reclaim.next_wave(nodes, &leader.replicas.trash.survey, now_ms)
        })?
    }
}

/// Whether datanodes are leaving, and no chunk of a file or a snapshot has to be copied for that. Until then, room may still turn up.
fn holds_up_only_the_trash(leader: &LeaderState) -> bool {
    let nodes = &leader.replicas.registry.nodes;
    let is_settled = |node: &Node| node.liveness == Liveness::Live || node.is_given_up();
    nodes.values().any(Node::is_leaving)
        && nodes.values().all(is_settled)
        && leader.scans.is_up_to_date()
        && leader.repair.queue.totals().decommissioning == 0
}

/// Whether a chunk is on a running datanode that leaves, and no other one can take it.
fn cannot_leave(problem: &Problem, nodes: &Nodes) -> bool {
    let leaves = |id: &u32| nodes.get(id).is_some_and(|node| node.is_leaving() && node.is_present());
    problem.actions.obstacle.is_some() && problem.chunk.replicas.iter().any(leaves)
}

/// Returns the chunks whose problem concerns only the trash.
fn quiet_problems(queue: &RepairQueue) -> impl Iterator<Item = (u64, &Problem)> {
    queue.ids(0).filter_map(|id| Some((id, queue.get(id)?))).filter(|(_, problem)| problem.actions.is_quiet)
}

/// Has the trash give up its chunks that keep a datanode from leaving.
fn note_what_cannot_leave(leader: &mut LeaderState, now_ms: u64) {
    let LeaderState { replicas, repair, space, .. } = leader;
    for (id, problem) in quiet_problems(&repair.queue) {
        if cannot_leave(problem, &replicas.registry.nodes) {
            space.reclaim.shortage.note_obstacle(id, &problem.chunk, now_ms);
        }
    }
}

/// Returns the chunks of the trash that are lost with a dead datanode: neither a restore nor the return of another datanode
/// could bring them back.
pub(super) fn lost_with(leader: &LeaderState, node: u32) -> BTreeSet<u64> {
    let nodes = &leader.replicas.registry.nodes;
    let may_return = |id: u32| {
        id != node && nodes.get(&id).is_some_and(|other| !other.is_present() && !other.is_leaving())
    };

    let is_lost = |Problem { chunk, actions }: &Problem| {
        let can_be_restored = actions.restore && actions.obstacle.is_none();
        // Lost parity is no problem of its own, so its stripe is found by the lost data.
        let concerns_node =
            chunk.replicas.contains(&node) || chunk.others.iter().any(|part| part.good == [node]);
        concerns_node && actions.survivors == 0 && !can_be_restored && !chunk.holders().any(may_return)
    };
    quiet_problems(&leader.repair.queue).filter(|(_, problem)| is_lost(problem)).map(|(id, _)| id).collect()
}

/// Has the trash give up lost chunks, and waits a while for that.
pub(super) async fn give_up(shared: &Arc<Shared>, lost: &BTreeSet<u64>) {
    shared.with(None, |leader, now_ms| {
        for &id in lost {
            // A file may have been restored since the chunk was found.
            if let Some(problem) = leader.repair.queue.get(id).filter(|problem| problem.actions.is_quiet) {
                leader.space.reclaim.shortage.note_obstacle(id, &problem.chunk, now_ms);
            }
        }
    });

    for _ in 0..POLLS {
        let is_left = shared
            .with(None, |leader, _| lost.iter().any(|id| leader.space.reclaim.shortage.is_obstacle(*id)));
        if is_left != Some(true) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
