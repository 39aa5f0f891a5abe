//! Chunks that need a change, in order of urgency.

use std::collections::{BTreeMap, BTreeSet};

use super::Nodes;
use super::chunk_health::{ChunkActions, ChunkView, Obstacle, evaluate};

/// Position in the repair queue: fewest survivors first, then by chunk id.
pub type Priority = (usize, u64);

/// A chunk that needs a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The chunk as last read.
    pub chunk: ChunkView,
    /// The changes that it needs, as last evaluated.
    pub actions: ChunkActions,
}

/// Sums over all problems.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Chunks with fewer replicas than wanted, or in a stripe that survives too few failures.
    pub under_replicated: u64,
    /// Chunks with all their replicas, some of them on datanodes that are being decommissioned.
    pub decommissioning: u64,
    /// Chunks of both kinds that no datanode can take another replica of, because each has one or takes none.
    pub lack_datanodes: u64,
    /// Chunks of both kinds for whose replicas the datanodes have no room.
    pub lack_space: u64,
    /// Chunks without a good replica on any datanode that is not dead.
    pub missing: u64,
    /// Chunks with more replicas than wanted.
    pub surplus: u64,
    /// Bytes to copy until every chunk is repaired that can be repaired now.
    pub bytes_left: u64,
}

impl Totals {
    /// Returns the number of chunks to copy.
    pub fn to_copy(&self) -> u64 {
        self.under_replicated + self.decommissioning
    }
}

/// The chunks with problems. Chunks that are fine take no memory.
#[derive(Debug, Clone, Default)]
pub struct RepairQueue {
    chunks: BTreeMap<u64, Problem>,
    /// Chunks that lack replicas and have a source.
    queue: BTreeSet<Priority>,
    /// Chunks with replicas to drop or to delete.
    removals: BTreeSet<u64>,
    /// Chunks to compute from the others of their stripes.
    restores: BTreeSet<u64>,
    totals: Totals,
    /// The chunks of `lack_datanodes`, by their wanted number of replicas.
    lack_datanodes: BTreeMap<usize, u64>,
    /// The highest `under_replicated` since [`RepairQueue::take_most_lacking`].
    most_lacking: u64,
}

impl RepairQueue {
    /// Evaluates a chunk and queues it, or removes it if it is fine.
    pub fn update(&mut self, id: u64, chunk: ChunkView, nodes: &Nodes) {
        self.forget(id);
        let actions = evaluate(&chunk, nodes);
        if actions.is_fine() {
            return;
        }
        if is_repairable(&actions) {
            self.queue.insert((actions.survivors, id));
        }
        if has_removals(&actions) {
            self.removals.insert(id);
        }
        if actions.restore {
            self.restores.insert(id);
        }
        let problem = Problem { chunk, actions };
        self.count(&problem, true);
        self.chunks.insert(id, problem);
    }

    /// Removes a chunk that is open, purged or fine.
    pub fn forget(&mut self, id: u64) {
        let Some(problem) = self.chunks.remove(&id) else { return };
        self.queue.remove(&(problem.actions.survivors, id));
        self.removals.remove(&id);
        self.restores.remove(&id);
        self.count(&problem, false);
    }

    /// Removes every chunk in the range of ids `[from, to)` that is not in `kept`; `to` 0 is the end.
    pub fn forget_others(&mut self, from: u64, to: u64, kept: &BTreeSet<u64>) {
        let last = if to == 0 { u64::MAX } else { to - 1 };
        if from > last {
            return;
        }
        let gone: Vec<u64> =
            self.chunks.range(from..=last).map(|(id, _)| *id).filter(|id| !kept.contains(id)).collect();
        gone.into_iter().for_each(|id| self.forget(id));
    }

    /// Returns the problem of a chunk, if it has one.
    pub fn get(&self, id: u64) -> Option<&Problem> {
        self.chunks.get(&id)
    }

    /// Returns the chunks that lack replicas, the most endangered first, from `from` on.
    pub fn repairs(&self, from: Priority) -> impl Iterator<Item = (Priority, &Problem)> {
        self.queue.range(from..).filter_map(|rank| Some((*rank, self.chunks.get(&rank.1)?)))
    }

    /// Returns the chunks with replicas to drop or delete, by id, from `from` on.
    pub fn removals(&self, from: u64) -> impl Iterator<Item = (u64, &Problem)> {
        self.removals.range(from..).filter_map(|id| Some((*id, self.chunks.get(id)?)))
    }

    /// Returns the chunks to compute from the others of their stripes.
    pub fn restores(&self) -> impl Iterator<Item = (u64, &Problem)> {
        self.restores.iter().filter_map(|id| Some((*id, self.chunks.get(id)?)))
    }

    /// Returns the sums over all problems.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Returns the most replicas that a chunk wants for which there are too few datanodes; 0 if there is none.
    pub fn most_wanted(&self) -> usize {
        self.lack_datanodes.last_key_value().map_or(0, |(wanted, _)| *wanted)
    }

    /// Returns the most chunks that lacked replicas at a time since the last call.
    pub fn take_most_lacking(&mut self) -> u64 {
        std::mem::replace(&mut self.most_lacking, self.totals.under_replicated)
    }

    fn count(&mut self, problem: &Problem, add: bool) {
        let change = |total: &mut u64, by: u64| {
            *total = if add { total.saturating_add(by) } else { total.saturating_sub(by) };
        };
        let actions = &problem.actions;
        let is_weak = actions.is_exposed || (actions.lack > 0 && !actions.is_moving);
        change(&mut self.totals.under_replicated, u64::from(is_weak));
        self.most_lacking = self.most_lacking.max(self.totals.under_replicated);
        change(&mut self.totals.decommissioning, u64::from(actions.is_moving && !is_weak));
        change(&mut self.totals.lack_space, u64::from(actions.obstacle == Some(Obstacle::Space)));
        if actions.obstacle == Some(Obstacle::Datanodes) {
            change(&mut self.totals.lack_datanodes, 1);
            let wanted = match &problem.chunk.stripe {
                Some(stripe) if actions.lack == 0 => stripe.chunks.len(),
                _ => problem.chunk.wanted,
            };
            change(self.lack_datanodes.entry(wanted).or_default(), 1);
            self.lack_datanodes.retain(|_, count| *count > 0);
        }
        change(&mut self.totals.missing, u64::from(actions.missing));
        change(&mut self.totals.surplus, u64::from(actions.surplus.is_some()));
        if is_repairable(actions) && actions.obstacle.is_none() {
            change(&mut self.totals.bytes_left, problem.chunk.length.saturating_mul(actions.lack as u64));
        }
    }
}

fn is_repairable(actions: &ChunkActions) -> bool {
    actions.lack > 0 && !actions.restore && (!actions.missing || actions.salvage)
}

fn has_removals(actions: &ChunkActions) -> bool {
    actions.surplus.is_some() || actions.drop_bad.is_some() || !actions.delete.is_empty()
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Liveness;

    use super::*;
    use crate::Node;

    fn nodes() -> Nodes {
        let node = |liveness| Node::roomy(liveness, String::new());
        (1..=5).map(|id| (id, node(if id <= 4 { Liveness::Live } else { Liveness::Dead }))).collect()
    }

    fn chunk(replicas: &[u32]) -> ChunkView {
        ChunkView { length: 10, wanted: 3, live: true, replicas: replicas.to_vec(), ..ChunkView::default() }
    }

    #[test]
    fn the_most_endangered_come_first_and_totals_follow() {
        let mut queue = RepairQueue::default();
        queue.update(1, chunk(&[1, 2]), &nodes());
        queue.update(2, chunk(&[1, 2, 3]), &nodes());
        queue.update(3, chunk(&[1]), &nodes());
        queue.update(4, chunk(&[5]), &nodes());
        queue.update(5, chunk(&[1, 2, 3, 4]), &nodes());
        let order: Vec<u64> = queue.repairs((0, 0)).map(|((_, id), _)| id).collect();
        assert_eq!(order, [3, 1]);
        assert_eq!(queue.removals(0).map(|(id, _)| id).collect::<Vec<_>>(), [5]);
        let totals =
            Totals { under_replicated: 3, missing: 1, surplus: 1, bytes_left: 30, ..Totals::default() };
        assert_eq!(queue.totals(), totals);
        queue.update(3, chunk(&[1, 2, 3]), &nodes());
        assert!(queue.get(3).is_none());
        queue.forget_others(0, 5, &BTreeSet::from([1]));
        assert!(queue.get(1).is_some() && queue.get(5).is_some());
        queue.forget_others(0, 0, &BTreeSet::new());
        assert_eq!(queue.totals(), Totals::default());
    }

    #[test]
    fn chunks_that_only_move_or_cannot_be_copied_are_counted_apart() {
        let mut queue = RepairQueue::default();
        let mut nodes = nodes();
        queue.update(1, ChunkView { wanted: 5, ..chunk(&[1, 2, 3, 4]) }, &nodes);
        queue.update(2, ChunkView { wanted: 7, ..chunk(&[1, 2, 3, 4]) }, &nodes);
        let totals = Totals { under_replicated: 2, lack_datanodes: 2, ..Totals::default() };
        assert_eq!((queue.totals(), queue.most_wanted()), (totals, 7));
        queue.forget(2);
        assert_eq!(queue.most_wanted(), 5);
        queue.forget(1);
        assert_eq!((queue.take_most_lacking(), queue.take_most_lacking()), (2, 0));
        nodes.get_mut(&1).unwrap().admin = cairn_proto::fs::AdminState::Decommissioning;
        queue.update(3, chunk(&[1, 2, 3]), &nodes);
        assert_eq!(queue.totals(), Totals { decommissioning: 1, bytes_left: 10, ..Totals::default() });
        assert_eq!((queue.totals().to_copy(), queue.most_wanted()), (1, 0));
    }
}
