//! Selects the sealed chunks to compact into new ones.
//!
//! Two kinds of chunk are worth compacting. A *sparse* chunk holds more garbage than allowed: copying its
//! live bytes frees more than it costs. A *small* chunk is one of many that fit into one: every chunk costs
//! the leader, the inventories and the datanodes' directories. Either way, a byte is copied only a bounded
//! number of times: a sparse chunk has more dead bytes than are copied, and the bytes of a small chunk end up
//! in one at least twice as large.

use std::collections::{BTreeMap, BTreeSet};

use cairn_metadata::chunk_index::SMALL_PART;
use cairn_metadata::fragments::Rewrite;
use cairn_metadata::stripe::wanted_replicas;
use cairn_proto::fs::{ChunkPiece, ChunkState, Liveness};
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::store::Chunk;

use super::backoff::Backoff;
use super::chunk_health::{ChunkView, evaluate};
use super::placement::{FULL_BELOW, Filter, Target, choose_for_compaction, choose_target, crowding};
use super::space::Scarcity;
use super::{Node, Nodes};

/// Maximum number of candidates that are remembered; the scan brings more as these are done.
const MAX_CANDIDATES: usize = 32_768;
/// Maximum number of chunks that are compacted into one.
const MAX_SOURCES: usize = 256;
/// Minimum number of small chunks to compact, unless they fill half a chunk.
const MIN_SMALL_CHUNKS: usize = 8;
/// Factor by which chunks that keep changing are delayed longer than unchanged ones.
const HOT_DELAY_FACTOR: u64 = 10;

/// Thresholds that make a chunk worth compacting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// A sealed chunk is sparse if less than this share of its length is live, in percent.
    pub live_percent: u64,
    /// Size of a full chunk, in bytes.
    pub chunk_size: u64,
    /// Time for which a chunk must be unchanged, in milliseconds. A chunk whose files are being deleted may
    /// soon be dead altogether, and purging it costs nothing; a chunk that keeps changing is compacted after
    /// ten times as long.
    pub quiet_ms: u64,
}

/// Without free space, a chunk is compacted if less than this share of it is live, in percent ...
const SCARCE_LIVE_PERCENT: u64 = 80;
/// ... and as soon as it is unchanged for this time, in milliseconds.
const SCARCE_QUIET_MS: u64 = 500;

impl Policy {
    /// Returns the policy for scarce space: a chunk that is being overwritten may not die by itself before
    /// its space is needed.
    pub fn for_scarcity(self, scarcity: Scarcity) -> Policy {
        let live_percent = scarcity.between(self.live_percent, SCARCE_LIVE_PERCENT.max(self.live_percent));
        let quiet_ms = scarcity.between(self.quiet_ms, SCARCE_QUIET_MS.min(self.quiet_ms));
        Policy { live_percent, quiet_ms, ..self }
    }
}

/// A sealed chunk worth compacting.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Candidate {
    length: u64,
    live: u64,
    replication: u32,
    /// Replicas that it needs now: fewer than `replication` in a stripe.
    wanted: u32,
    coding: u32,
    replicas: Vec<u32>,
    first_ms: u64,
    changed_ms: u64,
}

impl Candidate {
    fn of(chunk: &Chunk) -> Candidate {
        Candidate {
            length: chunk.length,
            live: chunk.live_bytes,
            replication: chunk.replication,
            wanted: wanted_replicas(chunk),
            coding: chunk.coding,
            replicas: chunk.replicas.clone(),
            first_ms: 0,
            changed_ms: 0,
        }
    }

    /// Maximum number of bytes to copy: `live` counts a byte once for each clone.
    fn weight(&self) -> u64 {
        self.live.min(self.length)
    }

    fn is_sparse(&self, policy: Policy) -> bool {
        is_sparse(self.length, self.live, policy)
    }

    fn is_due(&self, policy: Policy, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.changed_ms) >= policy.quiet_ms
            || now_ms.saturating_sub(self.first_ms) >= policy.quiet_ms.saturating_mul(HOT_DELAY_FACTOR)
    }
}

fn is_sparse(length: u64, live: u64, policy: Policy) -> bool {
    u128::from(live) * 100 < u128::from(length) * u128::from(policy.live_percent)
}

/// Sealed chunks worth compacting, by id.
#[derive(Debug, Clone, Default)]
pub struct Candidates(BTreeMap<u64, Candidate>);

impl Candidates {
    /// Adds, updates or removes a chunk according to its current record.
    pub fn update(&mut self, id: u64, chunk: &Chunk, policy: Policy, now_ms: u64) {
        let is_small = chunk.length <= policy.chunk_size / SMALL_PART;
        let is_worth = chunk.state() == ChunkState::Sealed
            && chunk.live_bytes > 0
            // Bytes that are kept for snapshots stay where they are, and so does the chunk.
            && chunk.kept_bytes == 0
            // Without a hash, its replicas may not be sealed, or not be synced to disk.
            && !chunk.blake3.is_empty()
            && (is_small || is_sparse(chunk.length, chunk.live_bytes, policy));
        if !is_worth {
            self.forget(id);
            return;
        }
        let before = self.0.get(&id);
        if before.is_none() && self.0.len() >= MAX_CANDIDATES {
            return;
        }
        let unchanged = before.filter(|before| before.live == chunk.live_bytes);
        let candidate = Candidate {
            first_ms: before.map_or(now_ms, |before| before.first_ms),
            changed_ms: unchanged.map_or(now_ms, |before| before.changed_ms),
            ..Candidate::of(chunk)
        };
        self.0.insert(id, candidate);
    }

    /// Removes a chunk that is purged, or no longer worth compacting.
    pub fn forget(&mut self, id: u64) {
        self.0.remove(&id);
    }

    /// Lists the candidates from the id `from` on.
    pub fn ids(&self, from: u64) -> impl Iterator<Item = u64> {
        self.0.range(from..).map(|(id, _)| *id)
    }

    /// Returns the length of a candidate, and the datanodes that hold its replicas.
    pub fn replicas(&self, id: u64) -> Option<(u64, &[u32])> {
        self.0.get(&id).map(|candidate| (candidate.length, candidate.replicas.as_slice()))
    }

    /// Returns the number of candidates.
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

/// Chunks to compact into one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    /// Chunks that the new one replaces.
    pub sources: Vec<u64>,
    /// Datanodes that hold their replicas, each once, in ascending order.
    pub holders: Vec<u32>,
    /// Maximum number of bytes to copy.
    pub bytes: u64,
    /// Wanted replicas of the new chunk.
    pub replication: u32,
    /// Replicas that the new chunk needs before it replaces the old ones: as many as these have.
    pub needed: usize,
}

/// Inputs of a plan besides the candidates and the policy.
#[derive(Clone, Copy)]
pub struct PlanContext<'a> {
    /// Every datanode.
    pub nodes: &'a Nodes,
    /// Replicas known to be bad.
    pub is_bad: &'a dyn Fn(u64, u32) -> bool,
    /// Chunks with another operation in progress.
    pub is_busy: &'a dyn Fn(u64) -> bool,
    /// Chunks whose compaction failed, recorded with node 0.
    pub failures: &'a Backoff,
    /// Number of groups that may be started now.
    pub groups: usize,
    /// The leader's monotonic clock.
    pub now_ms: u64,
}

/// Returns the groups to compact now. For each replication, sparse chunks with the smallest live share come
/// first, then small chunks.
pub fn plan(candidates: &Candidates, policy: Policy, context: PlanContext<'_>) -> Vec<Group> {
    let mut classes: BTreeMap<(u32, u32), Vec<(u64, &Candidate)>> = BTreeMap::new();
    for (id, candidate) in &candidates.0 {
        if candidate.is_due(policy, context.now_ms) {
            classes.entry((candidate.replication, candidate.coding)).or_default().push((*id, candidate));
        }
    }
    let mut groups = Vec::new();
    for ((replication, _), chunks) in classes {
        // Nearly full disks are emptied in small steps.
        let max_bytes = room(context.nodes, replication).min(policy.chunk_size);
        let (mut sparse, mut small): (Vec<_>, Vec<_>) =
            chunks.into_iter().partition(|(_, candidate)| candidate.is_sparse(policy));
        let share = |candidate: &Candidate| candidate.live * 1000 / candidate.length.max(1);
        sparse.sort_by_key(|(id, candidate)| (share(candidate), *id));
        small.sort_by_key(|(id, candidate)| (candidate.weight(), *id));
        for (sorted, enough) in
            [(sparse, fill as fn(&[(u64, &Candidate)], u64) -> usize), (small, doubling as _)]
        {
            // Candidates are checked only while groups are wanted, not all of them in every round.
            let mut rest =
                sorted.into_iter().filter(|(id, candidate)| is_fit(*id, candidate, context)).peekable();
            while groups.len() < context.groups && rest.peek().is_some() {
                let mut taken: Vec<(u64, &Candidate)> = Vec::new();
                let mut bytes = 0;
                while taken.len() < MAX_SOURCES
                    && let Some((id, candidate)) =
                        rest.next_if(|(_, candidate)| bytes + candidate.weight() <= max_bytes)
                {
                    bytes += candidate.weight();
                    taken.push((id, candidate));
                }
                if taken.is_empty() {
                    // The chunk has more live bytes than fit on the datanodes or into a chunk of the current
                    // size: skip it.
                    rest.next();
                    continue;
                }
                taken.truncate(enough(&taken, policy.chunk_size));
                if taken.is_empty() {
                    continue;
                }
                groups.push(group(&taken));
            }
        }
    }
    groups
}

/// Returns the group of a rewrite, with the replicas of its sources. `None`: a source needs repair or has just failed, or the
/// new chunk does not fit on the datanodes.
pub fn plan_rewrite(rewrite: &Rewrite, context: PlanContext<'_>) -> Option<(Group, Candidates)> {
    let sources = Candidates(rewrite.sources.iter().map(|(id, chunk)| (*id, Candidate::of(chunk))).collect());
    let taken: Vec<(u64, &Candidate)> = sources.0.iter().map(|(id, candidate)| (*id, candidate)).collect();
    let group = Group { bytes: rewrite.pieces.iter().map(|piece| piece.length).sum(), ..group(&taken) };
    let may_begin = group.bytes <= room(context.nodes, group.replication)
        // With fewer, the copies would be made in vain, in each pass.
        && takers(context.nodes).count() >= group.needed
        && taken.iter().all(|(id, candidate)| is_fit(*id, candidate, context));
    may_begin.then_some((group, sources))
}

/// Returns the bytes that a datanode reads to gather pieces that lie anywhere: whole blocks, for their checksums.
pub fn bytes_read(pieces: &[ChunkPiece]) -> u64 {
    let block = BLOCK_SIZE as u64;
    let blocks = pieces.iter().flat_map(|piece| {
        (piece.offset / block..(piece.offset + piece.length).div_ceil(block)).map(|at| (piece.chunk, at))
    });
    blocks.collect::<BTreeSet<_>>().len() as u64 * block
}

fn takers(nodes: &Nodes) -> impl Iterator<Item = &Node> {
    nodes.values().filter(|node| node.takes_replicas() && node.liveness == Liveness::Live)
}

/// Returns the bytes that fit on as many datanodes as a chunk wants replicas, or on all if there are fewer.
fn room(nodes: &Nodes, replication: u32) -> u64 {
    let mut room: Vec<u64> = takers(nodes).map(|node| node.available.saturating_sub(FULL_BELOW)).collect();
    room.sort_unstable_by_key(|room| std::cmp::Reverse(*room));
    room.truncate(replication.max(1) as usize);
    room.last().copied().unwrap_or(0)
}

/// Whether a chunk can be compacted: no replica is bad, one is on a live datanode, and repair need not or
/// cannot add another.
fn is_fit(id: u64, candidate: &Candidate, context: PlanContext<'_>) -> bool {
    if (context.is_busy)(id) || context.failures.is_delayed(id, 0, context.now_ms) {
        return false;
    }
    let view = ChunkView {
        length: candidate.length,
        wanted: candidate.wanted as usize,
        live: true,
        replicas: candidate.replicas.clone(),
        bad: candidate.replicas.iter().copied().filter(|node| (context.is_bad)(id, *node)).collect(),
        ..ChunkView::default()
    };
    let actions = evaluate(&view, context.nodes);
    let is_live = |node: &u32| context.nodes.get(node).is_some_and(|node| node.liveness == Liveness::Live);
    view.bad.is_empty()
        && view.replicas.iter().any(is_live)
        && (actions.lack == 0
            || choose_target(context.nodes, &view.replicas, candidate.length, id, |_| true).is_none())
}

/// Takes as many sparse chunks as fit; one is enough.
fn fill(taken: &[(u64, &Candidate)], _: u64) -> usize {
    taken.len()
}

/// Takes as many small chunks, by ascending weight, as possible with the largest at most half of the total.
fn doubling(taken: &[(u64, &Candidate)], chunk_size: u64) -> usize {
    let (mut best, mut sum) = (0, 0);
    for (index, (_, candidate)) in taken.iter().enumerate() {
        let weight = candidate.weight();
        let doubles = weight <= sum;
        sum += weight;
        if doubles && (index + 1 >= MIN_SMALL_CHUNKS || sum >= chunk_size / 2) {
            best = index + 1;
        }
    }
    best
}

fn group(taken: &[(u64, &Candidate)]) -> Group {
    let mut group = Group::default();
    let mut holders = BTreeSet::new();
    for (id, candidate) in taken {
        group.sources.push(*id);
        group.bytes += candidate.weight();
        group.replication = candidate.replication.max(1);
        // The new chunk is in no stripe at first.
        let is_coded = candidate.wanted < group.replication;
        let held = if is_coded { group.replication as usize } else { candidate.replicas.len() };
        group.needed = group.needed.max(held.min(group.replication as usize));
        holders.extend(candidate.replicas.iter().copied());
    }
    group.holders = holders.into_iter().collect();
    group
}

/// Returns the datanode that should gather the next replica, when `holders` have or get one. Replicas are
/// spread as usual, but a datanode with sources on its own disk is preferred if that crowds no rack or host
/// more. `None` if no datanode qualifies.
pub fn choose_gatherer(
    nodes: &Nodes,
    group: &Group,
    holders: &[u32],
    length: u64,
    seed: u64,
    (may, is_free): (Filter<'_>, Filter<'_>),
) -> Option<Target> {
    let Target::Free(best) = choose_for_compaction(nodes, holders, length, seed, may, is_free)? else {
        return Some(Target::Busy);
    };
    let is_near = |node| group.holders.binary_search(&node).is_ok() && may(node);
    let near = choose_for_compaction(nodes, holders, length, seed, is_near, is_free).and_then(Target::free);
    let crowded = |node: u32| nodes.get(&node).map(|node| crowding(nodes, holders, node));
    Some(Target::Free(near.filter(|near| crowded(*near) <= crowded(best)).unwrap_or(best)))
}

#[cfg(test)]
mod tests {

    use super::*;

    const POLICY: Policy = Policy { live_percent: 50, chunk_size: 1000, quiet_ms: 100 };

    fn nodes(count: u32) -> Nodes {
        Node::live(count)
    }

    fn sealed(length: u64, live: u64) -> Chunk {
        Chunk {
            state: ChunkState::Sealed as i32,
            length,
            live_bytes: live,
            replication: 3,
            replicas: vec![1, 2, 3],
            blake3: vec![0; 32].into(),
            ..Chunk::default()
        }
    }

    fn filed(chunks: &[(u64, Chunk)]) -> Candidates {
        let mut candidates = Candidates::default();
        chunks.iter().for_each(|(id, chunk)| candidates.update(*id, chunk, POLICY, 0));
        candidates
    }

    fn planned(candidates: &Candidates, nodes: &Nodes) -> Vec<Vec<u64>> {
        let failures = Backoff::default();
        let context = PlanContext {
            nodes,
            is_bad: &|_, _| false,
            is_busy: &|_| false,
            failures: &failures,
            groups: 100,
            now_ms: 100,
        };
        plan(candidates, POLICY, context).into_iter().map(|group| group.sources).collect()
    }

    #[test]
    fn sparse_chunks_go_together_as_far_as_they_fit_and_full_ones_stay() {
        let candidates = filed(&[
            (1, sealed(1000, 499)),
            (2, sealed(1000, 500)),
            (3, sealed(1000, 400)),
            (4, sealed(1000, 0)),
            (5, Chunk { state: ChunkState::Open as i32, ..sealed(1000, 1) }),
            (6, Chunk { blake3: Default::default(), ..sealed(1000, 1) }),
            (7, sealed(1000, 101)),
        ]);
        assert_eq!(planned(&candidates, &nodes(4)), [vec![7, 3, 1]]);
        assert_eq!(planned(&filed(&[(9, sealed(1000, 1))]), &nodes(4)), [vec![9]]);
    }

    #[test]
    fn small_chunks_wait_for_company_and_no_byte_is_copied_for_less_than_a_doubling() {
        let few: Vec<_> = (1..=7).map(|id| (id, sealed(10, 10))).collect();
        assert!(planned(&filed(&few), &nodes(4)).is_empty());
        let mut more: Vec<_> = (1..=8).map(|id| (id, sealed(10, 10))).collect();
        more.push((20, sealed(240, 240)));
        assert_eq!(planned(&filed(&more), &nodes(4)), [(1..=8).collect::<Vec<_>>()]);
        let large: Vec<_> = (1..=3).map(|id| (id, sealed(200, 200))).collect();
        assert_eq!(planned(&filed(&large), &nodes(4)), [vec![1, 2, 3]]);
    }

    #[test]
    fn thousands_of_tiny_chunks_end_as_a_few_and_no_byte_moves_often() {
        let mut chunks: BTreeMap<u64, Chunk> = (1..=3000).map(|id| (id, sealed(2, 2))).collect();
        let mut moved: BTreeMap<u64, u32> = BTreeMap::new();
        let mut next = 10_000;
        for _ in 0..100 {
            let all: Vec<_> = chunks.clone().into_iter().collect();
            let groups = planned(&filed(&all), &nodes(4));
            if groups.is_empty() {
                break;
            }
            for sources in groups {
                let gone: Vec<(u64, Chunk)> =
                    sources.iter().map(|id| (*id, chunks.remove(id).unwrap())).collect();
                let length: u64 = gone.iter().map(|(_, chunk)| chunk.length).sum();
                let most = gone.iter().map(|(id, _)| moved.get(id).copied().unwrap_or(0)).max().unwrap();
                assert!(gone.iter().all(|(_, chunk)| chunk.length * 2 <= length));
                moved.insert(next, most + 1);
                chunks.insert(next, sealed(length, length));
                next += 1;
            }
        }
        assert!(chunks.len() <= 16, "{} chunks", chunks.len());
        assert_eq!(chunks.values().map(|chunk| chunk.length).sum::<u64>(), 6000);
        assert!(moved.values().all(|times| *times <= 10), "{moved:?}");
    }

    #[test]
    fn chunks_that_change_wait_longer_but_not_for_ever() {
        let nodes = nodes(4);
        let failures = Backoff::default();
        let mut candidates = Candidates::default();
        let mut taken_at = None;
        for now_ms in (0..2000).step_by(50) {
            candidates.update(1, &sealed(1000, 400 - now_ms / 50), POLICY, now_ms);
            let context = PlanContext {
                nodes: &nodes,
                is_bad: &|_, _| false,
                is_busy: &|_| false,
                failures: &failures,
                groups: 1,
                now_ms,
            };
            if !plan(&candidates, POLICY, context).is_empty() {
                taken_at = Some(now_ms);
                break;
            }
        }
        assert_eq!(taken_at, Some(1000));
    }

    #[test]
    fn endangered_bad_and_busy_chunks_are_left_to_repair() {
        let short = Chunk { replicas: vec![1, 2], ..sealed(1000, 1) };
        let candidates = filed(&[(1, short.clone())]);
        assert!(planned(&candidates, &nodes(4)).is_empty(), "repair can make a third replica");
        assert_eq!(planned(&candidates, &nodes(2)), [vec![1]], "nobody can");
        let candidates = filed(&[(1, sealed(1000, 1)), (2, sealed(1000, 1)), (3, sealed(1000, 1))]);
        let (nodes, mut failures) = (nodes(4), Backoff::default());
        failures.fail(3, 0, 100);
        let context = PlanContext {
            nodes: &nodes,
            is_bad: &|chunk, node| (chunk, node) == (1, 2),
            is_busy: &|chunk| chunk == 2,
            failures: &failures,
            groups: 9,
            now_ms: 100,
        };
        assert!(plan(&candidates, POLICY, context).is_empty());
    }

    #[test]
    fn a_rewrite_needs_sound_sources_and_room_and_pays_for_whole_blocks() {
        let piece = |chunk, offset, length| ChunkPiece { chunk, offset, length, new_offset: 0 };
        let pieces = vec![piece(1, 0, 100), piece(2, 65_500, 100), piece(1, 500, 100)];
        assert_eq!(bytes_read(&pieces), 3 * 65_536);
        let elsewhere = Chunk { replicas: vec![2, 3, 4], ..sealed(70_000, 70_000) };
        let rewrite = Rewrite { pieces, sources: [(1, sealed(1000, 1000)), (2, elsewhere)].into() };
        let (mut nodes, failures) = (nodes(4), Backoff::default());
        let planned = |nodes: &Nodes, bad: (u64, u32)| {
            let is_bad = &|chunk, node| (chunk, node) == bad;
            let context =
                PlanContext { nodes, is_bad, is_busy: &|_| false, failures: &failures, groups: 1, now_ms: 0 };
            plan_rewrite(&rewrite, context).map(|(group, _)| group)
        };
        let expected =
            Group { sources: vec![1, 2], holders: vec![1, 2, 3, 4], bytes: 300, replication: 3, needed: 3 };
        assert_eq!(planned(&nodes, (0, 0)), Some(expected));
        assert_eq!(planned(&nodes, (2, 4)), None);
        let mut two = nodes.clone();
        [1, 4].iter().for_each(|node| two.get_mut(node).unwrap().liveness = Liveness::Dead);
        assert_eq!(planned(&two, (0, 0)), None);
        nodes.values_mut().for_each(|node| node.available = FULL_BELOW + 299);
        assert_eq!(planned(&nodes, (0, 0)), None);
    }

    #[test]
    fn replications_do_not_mix() {
        let two = Chunk { replication: 2, replicas: vec![1, 2], ..sealed(1000, 100) };
        let candidates = filed(&[(1, sealed(1000, 100)), (2, two)]);
        assert_eq!(planned(&candidates, &nodes(4)), [vec![2], vec![1]]);
    }

    #[test]
    fn nearly_full_disks_are_emptied_in_small_steps() {
        let candidates = filed(&[(1, sealed(1000, 300)), (2, sealed(1000, 200)), (3, sealed(1000, 100))]);
        let mut nodes = nodes(4);
        for node in [1, 2] {
            nodes.get_mut(&node).unwrap().available = FULL_BELOW + 250;
        }
        assert_eq!(planned(&candidates, &nodes), [vec![3], vec![2]]);
        nodes.values_mut().for_each(|node| node.available = FULL_BELOW);
        assert!(planned(&candidates, &nodes).is_empty());
    }

    #[test]
    fn candidates_that_were_purged_are_removed() {
        let mut candidates = filed(&[(1, sealed(10, 1)), (5, sealed(10, 1)), (9, sealed(10, 1))]);
        candidates.forget(1);
        assert_eq!(candidates.ids(0).collect::<Vec<_>>(), [5, 9]);
        candidates.update(5, &sealed(10, 0), POLICY, 1);
        assert_eq!(candidates.count(), 1);
    }

    #[test]
    fn gatherers_are_near_the_bytes_unless_that_crowds_a_rack() {
        let mut nodes = nodes(4);
        nodes.get_mut(&4).unwrap().rack = "other".into();
        let group = Group { holders: vec![1, 2], ..Group::default() };
        for seed in 0..20 {
            let choose = |holders: &[u32], may: Filter<'_>, is_free: Filter<'_>| {
                choose_gatherer(&nodes, &group, holders, 10, seed, (may, is_free)).unwrap()
            };
            let first = choose(&[], &|_| true, &|_| true).free().unwrap();
            assert!(group.holders.contains(&first));
            assert_eq!(choose(&[first], &|_| true, &|_| true), Target::Free(4));
            assert_eq!(choose(&[first], &|_| true, &|node| node != 4), Target::Busy);
            assert_eq!(choose(&[], &|node| node == 3, &|_| true), Target::Free(3));
        }
    }
}
