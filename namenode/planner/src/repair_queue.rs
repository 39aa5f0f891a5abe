//! Chunks that need a change, in order of urgency.
//!
//! The queue has room for about as many as the datanodes can work on. The others are only counted, and the scan brings them
//! again. Each class of problem has its own room, so that none keeps a more urgent one out.

use std::collections::{BTreeMap, BTreeSet};

use super::Nodes;
use super::chunk_health::{ChunkActions, ChunkView, Obstacle, evaluate};

/// Least number of chunks of each class that the queue has room for.
const MIN_ROOM: usize = 4096;
/// Time after which a chunk makes room for one that found none, in milliseconds: nothing may be able to help it.
const TURN_MS: u64 = 60_000;

/// Position in the repair queue: the most endangered first, then by chunk id.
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
    /// Chunks whose repair waits for the return of datanodes.
    pub waiting: u64,
    /// Chunks that depend on one rack or host without need.
    pub misplaced: u64,
}

impl Totals {
    /// Returns what one problem adds to the sums.
    pub fn of(Problem { chunk, actions }: &Problem) -> Totals {
        if actions.is_quiet {
            return Totals::default();
        }

        let is_weak = actions.is_exposed || (actions.lack > 0 && !actions.is_moving);
        let copies = if is_repairable(actions) && actions.obstacle.is_none() { actions.lack } else { 0 };
        Totals {
            under_replicated: u64::from(is_weak),
            decommissioning: u64::from(actions.is_moving && !is_weak && !actions.is_misplaced),
            lack_datanodes: u64::from(actions.obstacle == Some(Obstacle::Datanodes)),
            lack_space: u64::from(actions.obstacle == Some(Obstacle::Space)),
            missing: u64::from(actions.missing),
            surplus: u64::from(actions.surplus.is_some()),
            bytes_left: chunk.length.saturating_mul(copies as u64),
            waiting: u64::from(actions.waits),
            misplaced: u64::from(actions.is_misplaced),
        }
    }

    /// Combines each sum with that of `other`.
    fn with(self, other: Totals, combine: fn(u64, u64) -> u64) -> Totals {
        Totals {
            under_replicated: combine(self.under_replicated, other.under_replicated),
            decommissioning: combine(self.decommissioning, other.decommissioning),
            lack_datanodes: combine(self.lack_datanodes, other.lack_datanodes),
            lack_space: combine(self.lack_space, other.lack_space),
            missing: combine(self.missing, other.missing),
            surplus: combine(self.surplus, other.surplus),
            bytes_left: combine(self.bytes_left, other.bytes_left),
            waiting: combine(self.waiting, other.waiting),
            misplaced: combine(self.misplaced, other.misplaced),
        }
    }

    /// Returns the number of chunks to copy.
    pub fn to_copy(&self) -> u64 {
        self.under_replicated + self.decommissioning
    }
}

/// Problems that share room in the queue.
#[derive(Debug, Clone, Copy)]
enum Class {
    Endangered,
    Lacking,
    /// Also the chunks of the trash.
    Misplaced,
    Removal,
    /// Nothing can be done now.
    Blocked,
}

impl Class {
    fn of(actions: &ChunkActions) -> Class {
        let can_act =
            (is_repairable(actions) || actions.restore) && !actions.waits && actions.obstacle.is_none();
        match can_act {
            true if actions.is_misplaced || actions.is_quiet => Class::Misplaced,
            true if actions.is_endangered => Class::Endangered,
            true => Class::Lacking,
            false if has_removals(actions) => Class::Removal,
            false => Class::Blocked,
        }
    }
}

/// The chunks with problems. Chunks that are fine take no memory.
#[derive(Debug, Clone, Default)]
pub struct RepairQueue {
    /// Each with the time at which it got its place.
    chunks: BTreeMap<u64, (Problem, u64)>,
    /// Chunks that lack replicas and have a source.
    queue: BTreeSet<Priority>,
    /// Chunks with replicas to drop or to delete.
    removals: BTreeSet<u64>,
    /// Chunks to compute from the others of their stripes.
    restores: BTreeSet<Priority>,
    /// By class: the chunks that have a place, and when one last found none.
    classes: [(usize, Option<u64>); 5],
    room: usize,
    now_ms: u64,
    /// Sums over the problems without a place, by the last chunk of the range in which the scan has counted them.
    unqueued: BTreeMap<u64, Totals>,
    /// Sums over all problems, with a place or without.
    totals: Totals,
    /// The chunks of `lack_datanodes`, by their wanted number of replicas.
    lack_datanodes: BTreeMap<usize, u64>,
    /// The highest `under_replicated` since [`RepairQueue::take_most_lacking`].
    most_lacking: u64,
}

impl RepairQueue {
    /// Begins a round at `now_ms`, in a cluster that can make so many `copies` at a time.
    pub fn begin_round(&mut self, copies: usize, now_ms: u64) {
        (self.room, self.now_ms) = (copies.saturating_mul(2), now_ms);
    }

    /// Evaluates a chunk and queues it, or removes it if it is fine. Returns its problem if there is no room for it.
    pub fn update(&mut self, id: u64, chunk: ChunkView, nodes: &Nodes) -> Option<Problem> {
        let since_ms = self.remove(id).map_or(self.now_ms, |(_, since_ms)| since_ms);
        let actions = evaluate(&chunk, nodes);
        if actions.is_fine() {
            return None;
        }
        let (count, refused_ms) = &mut self.classes[Class::of(&actions) as usize];
        if *count >= self.room.max(MIN_ROOM) {
            *refused_ms = Some(self.now_ms);
            return Some(Problem { chunk, actions });
        }
        *count += 1;
        if is_repairable(&actions) && !actions.waits {
            self.queue.insert((rank(&actions), id));
        }
        if has_removals(&actions) {
            self.removals.insert(id);
        }
        if actions.restore && !actions.waits {
            self.restores.insert((usize::from(!actions.is_endangered), id));
        }
        let problem = Problem { chunk, actions };
        self.count(&problem, u64::saturating_add);
        self.chunks.insert(id, (problem, since_ms));
        None
    }

    /// Removes a chunk that is open or purged.
    pub fn forget(&mut self, id: u64) {
        self.remove(id);
    }

    fn remove(&mut self, id: u64) -> Option<(Problem, u64)> {
        let (problem, since_ms) = self.chunks.remove(&id)?;
        self.classes[Class::of(&problem.actions) as usize].0 -= 1;
        self.queue.remove(&(rank(&problem.actions), id));
        self.removals.remove(&id);
        self.restores.remove(&(usize::from(!problem.actions.is_endangered), id));
        self.count(&problem, u64::saturating_sub);
        Some((problem, since_ms))
    }

    /// Notes that the scan has passed the ids in `[from, next)`, where `next` 0 is the end, and has found no room for the
    /// problems `unqueued`. Chunks there that have had their turn join those.
    pub fn scanned(&mut self, from: u64, next: u64, mut unqueued: Vec<Problem>) {
        let ids = from..=next.wrapping_sub(1);
        let has_had_turn = |(problem, since_ms): &(Problem, u64)| {
            let refused_ms = self.classes[Class::of(&problem.actions) as usize].1;
            refused_ms.is_some_and(|refused_ms| refused_ms >= since_ms + TURN_MS)
        };
        let old: Vec<u64> = self
            .chunks
            .range(ids.clone())
            .filter(|(_, held)| has_had_turn(held))
            .map(|(id, _)| *id)
            .collect();
        unqueued.extend(old.into_iter().filter_map(|id| Some(self.remove(id)?.0)));
        for (_, earlier) in self.unqueued.extract_if(ids.clone(), |_, _| true) {
            self.totals = self.totals.with(earlier, u64::saturating_sub);
        }
        if let Some(sums) =
            unqueued.iter().map(Totals::of).reduce(|sums, one| sums.with(one, u64::saturating_add))
        {
            self.unqueued.insert(*ids.end(), sums);
            self.totals = self.totals.with(sums, u64::saturating_add);
            self.most_lacking = self.most_lacking.max(self.totals.under_replicated);
        }
    }

    /// Whether each problem that the scan has found has a place.
    pub fn is_complete(&self) -> bool {
        self.unqueued.is_empty()
    }

    /// Lists the queued chunks from the id `from` on.
    pub fn ids(&self, from: u64) -> impl Iterator<Item = u64> {
        self.chunks.range(from..).map(|(id, _)| *id)
    }

    /// Returns the problem of a chunk, if it has one.
    pub fn get(&self, id: u64) -> Option<&Problem> {
        self.chunks.get(&id).map(|(problem, _)| problem)
    }

    /// Returns the chunks that lack replicas, the most endangered first, from `from` on.
    pub fn repairs(&self, from: Priority) -> impl Iterator<Item = (Priority, &Problem)> {
        self.queue.range(from..).filter_map(|rank| Some((*rank, self.get(rank.1)?)))
    }

    /// Returns the chunks with replicas to drop or delete, by id, from `from` on.
    pub fn removals(&self, from: u64) -> impl Iterator<Item = (u64, &Problem)> {
        self.removals.range(from..).filter_map(|id| Some((*id, self.get(*id)?)))
    }

    /// Returns the chunks to compute from the others of their stripes, the endangered ones or the others, from the id
    /// `from` on.
    pub fn restores(&self, endangered: bool, from: u64) -> impl Iterator<Item = (u64, &Problem)> {
        let rank = usize::from(!endangered);
        self.restores.range((rank, from)..=(rank, u64::MAX)).filter_map(|(_, id)| Some((*id, self.get(*id)?)))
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

    fn count(&mut self, problem: &Problem, combine: fn(u64, u64) -> u64) {
        self.totals = self.totals.with(Totals::of(problem), combine);
        self.most_lacking = self.most_lacking.max(self.totals.under_replicated);
        if problem.actions.obstacle == Some(Obstacle::Datanodes) && !problem.actions.is_quiet {
            let wanted = match &problem.chunk.stripe {
                Some(stripe) if problem.actions.lack == 0 => stripe.chunks.len(),
                _ => problem.chunk.wanted,
            };
            let count = self.lack_datanodes.entry(wanted).or_default();
            *count = combine(*count, 1);
            self.lack_datanodes.retain(|_, count| *count > 0);
        }
    }
}

/// Returns the first part of a [`Priority`]. Misplaced chunks come after all that lack replicas.
fn rank(actions: &ChunkActions) -> usize {
    if actions.is_misplaced || actions.is_quiet { usize::MAX } else { actions.survivors }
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
        [1, 4, 5].into_iter().for_each(|id| queue.forget(id));
        assert_eq!(queue.totals(), Totals::default());
    }

    /// Scans the chunks 1 to `count`, which have these replicas, a thousand at a time.
    fn pass(queue: &mut RepairQueue, count: u64, replicas: impl Fn(u64) -> &'static [u32]) {
        let nodes = nodes();
        for from in (0..=count).step_by(1000) {
            let ids = from.max(1)..(from + 1000).min(count + 1);
            let unqueued = ids.filter_map(|id| queue.update(id, chunk(replicas(id)), &nodes)).collect();
            queue.scanned(from, if from + 1000 > count { 0 } else { from + 1000 }, unqueued);
        }
    }

    #[test]
    fn more_problems_than_fit_are_counted_and_keep_no_urgent_one_out() {
        let mut queue = RepairQueue::default();
        for _ in 0..2 {
            pass(&mut queue, 10_000, |id| if id < 10_000 { &[1, 2] } else { &[1] });
            assert_eq!((queue.totals().under_replicated, queue.ids(0).count()), (10_000, MIN_ROOM + 1));
            assert_eq!(queue.repairs((0, 0)).next().unwrap().0, (1, 10_000));
        }
        pass(&mut queue, 10_000, |_| &[1, 2, 3]);
        assert_eq!(queue.totals(), Totals::default());
    }

    #[test]
    fn chunks_that_stay_as_they_are_take_turns() {
        let (mut queue, mut seen) = (RepairQueue::default(), BTreeSet::new());
        for turn in 0..8 {
            queue.begin_round(0, turn * TURN_MS);
            pass(&mut queue, 10_000, |_| &[1, 2]);
            assert_eq!(queue.totals().under_replicated, 10_000);
            seen.extend(queue.ids(0));
        }
        assert_eq!(seen.len(), 10_000);
    }

    #[test]
    fn only_chunks_in_danger_are_copied_while_a_datanode_is_awaited() {
        let (mut queue, mut nodes) = (RepairQueue::default(), nodes());
        nodes.get_mut(&5).unwrap().is_awaited = true;
        queue.update(1, chunk(&[1, 2, 5]), &nodes);
        queue.update(2, ChunkView { wanted: 2, ..chunk(&[1, 5]) }, &nodes);
        queue.update(3, ChunkView { bad: vec![2], ..chunk(&[1, 2, 5]) }, &nodes);
        queue.update(4, ChunkView { wanted: 4, ..chunk(&[1, 2, 5]) }, &nodes);
        assert_eq!(queue.repairs((0, 0)).map(|((_, id), _)| id).collect::<Vec<_>>(), [2, 3, 4]);
        assert_eq!((queue.totals().under_replicated, queue.totals().waiting), (4, 1));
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
