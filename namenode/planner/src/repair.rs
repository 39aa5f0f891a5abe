//! Plans which replicas to copy, and to which datanodes.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Nodes;
use super::backoff::Backoff;
use super::chunk_health::evaluate;
use super::placement::choose_target;
use super::repair_queue::{Priority, Problem, RepairQueue};

/// Limits of the copies in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of concurrent copies to one datanode.
    pub per_target: usize,
    /// Maximum number of concurrent copies from one datanode.
    pub per_source: usize,
    /// Maximum number of concurrent copies in the cluster.
    pub total: usize,
    /// Bytes that may be started now; the last copy may exceed this.
    pub bytes: u64,
    /// Maximum number of chunks examined in one plan.
    pub looks: usize,
}

/// One replica to make.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copy {
    /// The chunk to copy.
    pub chunk: u64,
    /// Its sealed length, in bytes.
    pub length: u64,
    /// Datanode that receives the copy. If it is already listed as a holder, its replica is bad and the copy
    /// replaces it.
    pub target: u32,
    /// Datanodes to read from, in order of preference; the first one carries the load.
    pub sources: Vec<u32>,
    /// BLAKE3 hash of the content; empty while unknown.
    pub blake3: Bytes,
    /// Whether the target has a bad replica.
    pub replaces: bool,
}

/// Copies in progress.
#[derive(Debug, Clone, Default)]
pub struct InFlightCopies {
    chunks: BTreeMap<u64, BTreeMap<u32, Copy>>,
    targets: BTreeMap<u32, usize>,
    sources: BTreeMap<u32, usize>,
    total: usize,
}

impl InFlightCopies {
    /// Adds a copy that was ordered.
    pub fn start(&mut self, copy: Copy) {
        *self.targets.entry(copy.target).or_default() += 1;
        if let Some(source) = copy.sources.first() {
            *self.sources.entry(*source).or_default() += 1;
        }
        self.total += 1;
        let (chunk, target) = (copy.chunk, copy.target);
        if let Some(replaced) = self.chunks.entry(chunk).or_default().insert(target, copy) {
            self.discount(&replaced);
        }
    }

    /// Removes and returns a copy that succeeded, failed or was cancelled.
    pub fn end(&mut self, chunk: u64, target: u32) -> Option<Copy> {
        let copies = self.chunks.get_mut(&chunk)?;
        let copy = copies.remove(&target)?;
        if copies.is_empty() {
            self.chunks.remove(&chunk);
        }
        self.discount(&copy);
        Some(copy)
    }

    fn discount(&mut self, copy: &Copy) {
        decrement(&mut self.targets, copy.target);
        if let Some(source) = copy.sources.first() {
            decrement(&mut self.sources, *source);
        }
        self.total -= 1;
    }

    /// Returns the number of copies in progress.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Returns the datanodes to which a copy of `chunk` is in progress.
    pub fn targets_of(&self, chunk: u64) -> impl Iterator<Item = u32> + '_ {
        self.chunks.get(&chunk).into_iter().flat_map(|copies| copies.keys().copied())
    }

    /// Returns all copies in progress.
    pub fn all(&self) -> impl Iterator<Item = &Copy> {
        self.chunks.values().flat_map(BTreeMap::values)
    }

    /// Returns the number of copies in progress to `target`.
    pub fn count_to(&self, target: u32) -> usize {
        self.targets.get(&target).copied().unwrap_or(0)
    }

    /// Whether any copy to `target` is in progress.
    pub fn any_to(&self, target: u32) -> bool {
        self.targets.contains_key(&target)
    }

    /// Whether a copy of `chunk` to `target` is in progress.
    pub fn has(&self, chunk: u64, target: u32) -> bool {
        self.chunks.get(&chunk).is_some_and(|copies| copies.contains_key(&target))
    }
}

fn decrement(counts: &mut BTreeMap<u32, usize>, node: u32) {
    if let Some(count) = counts.get_mut(&node) {
        *count -= 1;
        if *count == 0 {
            counts.remove(&node);
        }
    }
}

/// Copies to order, and where the next plan continues.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Copies in order of urgency.
    pub copies: Vec<Copy>,
    /// Set when the plan has examined `looks` chunks before the queue or a limit was exhausted: chunks that
    /// cannot be repaired now must not block those behind them.
    pub resume: Option<Priority>,
}

/// Plans copies within the limits: the most endangered chunk first, and one copy of every chunk before a
/// second of any.
///
/// `from` is the last plan's `resume`; `None` starts at the front.
pub fn plan(
    queue: &RepairQueue,
    nodes: &Nodes,
    in_flight: &InFlightCopies,
    backoff: &Backoff,
    limits: Limits,
    (from, seed, now_ms): (Option<Priority>, u64, u64),
) -> Plan {
    let mut builder = PlanBuilder {
        nodes,
        in_flight: in_flight.clone(),
        backoff,
        limits,
        seed,
        now_ms,
        bytes: 0,
        free_targets: free_targets(nodes, in_flight, limits.per_target),
        copies: Vec::new(),
        seconds: Vec::new(),
    };
    let looks = limits.looks.div_ceil(2).max(1);
    // Half of the chunks are taken from the front, so that the most endangered are always examined, and half
    // from further back.
    let mut resume = builder.walk(queue, (0, 0), looks);
    if let Some(front) = resume {
        resume = builder.walk(queue, from.map_or(front, |from| from.max(front)), looks);
    }
    builder.plan_second_copies();
    Plan { copies: builder.copies, resume }
}

fn free_targets(nodes: &Nodes, in_flight: &InFlightCopies, per_target: usize) -> usize {
    let is_free = |id: &u32| in_flight.targets.get(id).copied().unwrap_or(0) < per_target;
    nodes.iter().filter(|(id, node)| node.takes_replicas() && is_free(id)).count()
}

struct PlanBuilder<'a> {
    nodes: &'a Nodes,
    in_flight: InFlightCopies,
    backoff: &'a Backoff,
    limits: Limits,
    seed: u64,
    now_ms: u64,
    bytes: u64,
    free_targets: usize,
    copies: Vec<Copy>,
    /// Chunks that lack more replicas than the one that is being copied.
    seconds: Vec<(u64, &'a Problem)>,
}

impl<'a> PlanBuilder<'a> {
    fn is_exhausted(&self) -> bool {
        self.in_flight.total >= self.limits.total || self.bytes >= self.limits.bytes || self.free_targets == 0
    }

    /// Examines up to `looks` chunks from `from` on. Returns the next position if there are more.
    fn walk(&mut self, queue: &'a RepairQueue, from: Priority, looks: usize) -> Option<Priority> {
        for (examined, (rank, problem)) in queue.repairs(from).enumerate() {
            if examined >= looks {
                return Some(rank);
            }
            if self.is_exhausted() {
                return None;
            }
            if self.in_flight.targets_of(rank.1).next().is_none() {
                self.copy(rank.1, problem);
            }
            if problem.actions.lack > 1 && self.in_flight.targets_of(rank.1).next().is_some() {
                self.seconds.push((rank.1, problem));
            }
        }
        None
    }

    fn plan_second_copies(&mut self) {
        for (id, problem) in std::mem::take(&mut self.seconds) {
            if self.is_exhausted() {
                return;
            }
            self.copy(id, problem);
        }
    }

    /// Plans one copy of a chunk, if it still lacks a replica and both a source and a target are free.
    fn copy(&mut self, id: u64, problem: &Problem) -> Option<()> {
        let chunk = &problem.chunk;
        // Liveness may have changed since the chunk was queued.
        let actions = evaluate(chunk, self.nodes);
        let mut holders = chunk.replicas.clone();
        holders.extend(self.in_flight.targets_of(id));
        if actions.lack <= holders.len() - chunk.replicas.len() {
            return None;
        }
        let sources = self.sources(problem)?;
        // Only present datanodes count for the spread over racks; a dead one does not occupy its rack.
        holders.retain(|node| self.nodes.get(node).is_some_and(|node| node.is_present()));
        let is_free = |node: u32| {
            !self.backoff.is_delayed(id, node, self.now_ms)
                && self.in_flight.targets.get(&node).copied().unwrap_or(0) < self.limits.per_target
        };
        let may =
            |node: u32| !chunk.replicas.contains(&node) && !chunk.dropping.contains(&node) && is_free(node);
        let choose = |may: &dyn Fn(u32) -> bool| {
            choose_target(self.nodes, &holders, chunk.length, self.seed ^ id, may)
        };
        // Beside as few other parts of its stripe as possible.
        let parts_on = |node: u32| chunk.avoid.iter().filter(|other| **other == node).count();
        let most_parts = if actions.is_crowded { 0 } else { chunk.avoid.len() };
        let elsewhere =
            (0..=most_parts).find_map(|parts| choose(&|node| may(node) && parts_on(node) == parts));
        // A bad replica is not dropped before there are enough good ones, so it may be replaced in place.
        let target = elsewhere.or_else(|| {
            choose_target(self.nodes, &[], chunk.length, self.seed ^ id, |node| {
                chunk.bad.contains(&node) && !self.in_flight.has(id, node) && is_free(node)
            })
        })?;
        let copy = Copy {
            chunk: id,
            length: chunk.length,
            target,
            sources,
            blake3: chunk.blake3.clone(),
            replaces: chunk.replicas.contains(&target),
        };
        self.bytes = self.bytes.saturating_add(copy.length.max(1));
        self.in_flight.start(copy.clone());
        if self.in_flight.targets.get(&target).copied().unwrap_or(0) >= self.limits.per_target {
            self.free_targets = self.free_targets.saturating_sub(1);
        }
        self.copies.push(copy);
        Some(())
    }

    /// Returns the sources, ordered by liveness and then by load; `None` while the best one is at its limit.
    fn sources(&self, problem: &Problem) -> Option<Vec<u32>> {
        let busy = |node: u32| self.in_flight.sources.get(&node).copied().unwrap_or(0);
        let mut sources = problem.chunk.sources(self.nodes);
        let liveness =
            |node: &u32| self.nodes.get(node).map(|node| super::chunk_health::preference(node.liveness));
        sources.sort_by_key(|node| {
            let is_last = problem.chunk.is_last_resort(*node);
            (is_last, busy(*node) >= self.limits.per_source, liveness(node), busy(*node))
        });
        let first = *sources.first()?;
        (busy(first) < self.limits.per_source).then_some(sources)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Liveness;

    use super::*;
    use crate::Node;
    use crate::chunk_health::ChunkView;

    const LIMITS: Limits = Limits { per_target: 2, per_source: 2, total: 100, bytes: u64::MAX, looks: 1000 };

    fn nodes(count: u32) -> Nodes {
        Node::live(count)
    }

    fn chunk(replicas: &[u32]) -> ChunkView {
        ChunkView { length: 100, wanted: 3, live: true, replicas: replicas.to_vec(), ..ChunkView::default() }
    }

    fn queue(nodes: &Nodes, chunks: &[(u64, ChunkView)]) -> RepairQueue {
        let mut queue = RepairQueue::default();
        chunks.iter().for_each(|(id, chunk)| queue.update(*id, chunk.clone(), nodes));
        queue
    }

    fn run(
        queue: &RepairQueue,
        nodes: &Nodes,
        in_flight: &InFlightCopies,
        limits: Limits,
        from: Option<Priority>,
    ) -> Plan {
        plan(queue, nodes, in_flight, &Backoff::default(), limits, (from, 1, 0))
    }

    #[test]
    fn endangered_first_and_nobodys_second_copy_before_everybodys_first() {
        let nodes = nodes(6);
        let queue = queue(&nodes, &[(1, chunk(&[1, 2])), (2, chunk(&[3])), (3, chunk(&[4, 5]))]);
        let plan = run(&queue, &nodes, &InFlightCopies::default(), LIMITS, None);
        let order: Vec<u64> = plan.copies.iter().map(|copy| copy.chunk).collect();
        assert_eq!(order, [2, 1, 3, 2]);
        let targets: Vec<u32> =
            plan.copies.iter().filter(|copy| copy.chunk == 2).map(|copy| copy.target).collect();
        assert!(targets[0] != targets[1] && !targets.contains(&3));
    }

    #[test]
    fn copies_on_their_way_count() {
        let nodes = nodes(6);
        let queue = queue(&nodes, &[(1, chunk(&[1, 2]))]);
        let mut in_flight = InFlightCopies::default();
        in_flight.start(Copy { chunk: 1, length: 100, target: 3, sources: vec![1], ..Copy::default() });
        assert!(run(&queue, &nodes, &in_flight, LIMITS, None).copies.is_empty());
        assert!(in_flight.end(1, 3).is_some() && in_flight.end(1, 3).is_none());
        assert_eq!(in_flight.total(), 0);
        assert_eq!(run(&queue, &nodes, &in_flight, LIMITS, None).copies.len(), 1);
    }

    #[test]
    fn limits_hold() {
        let nodes = nodes(5);
        let many: Vec<_> = (1..=50).map(|id| (id, chunk(&[1, 2]))).collect();
        let queue = queue(&nodes, &many);
        let copies = |limits| run(&queue, &nodes, &InFlightCopies::default(), limits, None).copies;
        assert_eq!(copies(LIMITS).len(), 4, "two sources of two each");
        assert_eq!(copies(Limits { total: 3, ..LIMITS }).len(), 3);
        assert_eq!(copies(Limits { bytes: 150, ..LIMITS }).len(), 2);
        assert_eq!(copies(Limits { per_source: 100, per_target: 1, ..LIMITS }).len(), 3);
        assert!(copies(Limits { bytes: 0, ..LIMITS }).is_empty());
    }

    #[test]
    fn chunks_that_cannot_be_helped_do_not_keep_others_waiting() {
        let mut nodes = nodes(4);
        let stuck: Vec<_> = (1..=20).map(|id| (id, chunk(&[1, 2]))).collect();
        let mut queue = queue(&nodes, &stuck);
        nodes.values_mut().skip(2).for_each(|node| node.available = 200);
        queue.update(100, ChunkView { length: 0, ..chunk(&[1, 2]) }, &nodes);
        nodes.values_mut().skip(2).for_each(|node| node.available = super::super::placement::FULL_BELOW);
        let limits = Limits { looks: 8, ..LIMITS };
        let (mut from, mut found) = (None, Vec::new());
        for _ in 0..5 {
            let plan = run(&queue, &nodes, &InFlightCopies::default(), limits, from);
            found.extend(plan.copies.iter().map(|copy| copy.chunk));
            from = plan.resume;
        }
        assert_eq!(found, [100]);
        assert_eq!(from, None);
    }

    #[test]
    fn a_failed_copy_goes_elsewhere_and_the_target_still_takes_others() {
        let nodes = nodes(4);
        let queue = queue(&nodes, &[(1, chunk(&[1, 2])), (2, chunk(&[1, 2]))]);
        let mut backoff = Backoff::default();
        backoff.fail(1, 3, 0);
        for seed in 0..20 {
            let plan = plan(&queue, &nodes, &InFlightCopies::default(), &backoff, LIMITS, (None, seed, 1));
            assert_eq!(plan.copies.iter().find(|copy| copy.chunk == 1).unwrap().target, 4);
            assert!(plan.copies.iter().any(|copy| copy.chunk == 2));
        }
    }

    #[test]
    fn a_bad_replica_is_made_up_for_elsewhere_and_else_replaced_where_it_is() {
        let bad = ChunkView { bad: vec![1, 2, 3], ..chunk(&[1, 2, 3]) };
        let copies = |count| {
            let nodes = nodes(count);
            let queue = queue(&nodes, &[(1, bad.clone()), (2, chunk(&[1]))]);
            run(&queue, &nodes, &InFlightCopies::default(), LIMITS, None).copies
        };
        let first = copies(4).remove(0);
        assert_eq!((first.chunk, first.target, first.sources.len()), (1, 4, 3));
        let first = copies(3).remove(0);
        assert!((first.chunk, first.sources.len()) == (1, 3) && first.target <= 3);
        let nodes = nodes(3);
        let one = queue(&nodes, &[(1, ChunkView { bad: vec![2], ..chunk(&[1, 2, 3]) })]);
        let copies = run(&one, &nodes, &InFlightCopies::default(), LIMITS, None).copies;
        assert_eq!((copies.len(), copies[0].target, copies[0].sources.last()), (1, 2, Some(&2)));
    }

    #[test]
    fn no_copy_goes_where_one_is_being_dropped() {
        let nodes = nodes(4);
        let dropping = ChunkView { dropping: vec![3, 4], ..chunk(&[1, 2]) };
        let queue = queue(&nodes, &[(1, dropping)]);
        assert!(run(&queue, &nodes, &InFlightCopies::default(), LIMITS, None).copies.is_empty());
    }

    #[test]
    fn live_sources_are_asked_first_and_the_dead_never() {
        let mut nodes = nodes(6);
        nodes.get_mut(&1).unwrap().liveness = Liveness::Suspect;
        nodes.get_mut(&3).unwrap().liveness = Liveness::Dead;
        let queue = queue(&nodes, &[(1, chunk(&[1, 2, 3]))]);
        let plan = run(&queue, &nodes, &InFlightCopies::default(), LIMITS, None);
        assert!(plan.copies.iter().all(|copy| copy.sources == [2, 1]));
        assert_eq!(plan.copies.len(), 2);
    }
}
