//! Connects the leader's work on the trash with the datanodes: what lacks room, and what keeps one of them from going.

use cairn_planner::repair_queue::{Problem, RepairQueue};
use cairn_planner::trash::shortage::Wave;
use cairn_planner::{Node, Nodes};
use cairn_proto::fs::Liveness;

use super::ReplicationManager;
use crate::replication::datanodes::trash_space::TrashSpace;
use crate::replication::round::leader_state::LeaderState;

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
