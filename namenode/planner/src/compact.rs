//! Selects the sealed chunks to compact into new ones.
//!
//! Two kinds of chunk are worth compacting. A *sparse* chunk holds more garbage than allowed: copying its
//! live bytes frees more than it costs. A *small* chunk is one of many that fit into one: every chunk costs
//! the leader, the inventories and the datanodes' directories. Either way, a byte is copied only a bounded
//! number of times: a sparse chunk has more dead bytes than are copied, and the bytes of a small chunk end up
//! in one at least twice as large.
//!
//! A *divided* chunk has files of different tiers. A *split* gathers the bytes of one tier, and leaves the others.
//!
//! A *pressed* cluster has hardly any room for files. It compacts whatever has garbage, within the reserves of its disks.

mod stripes;

use std::collections::{BTreeMap, BTreeSet};

use cairn_metadata::aging::{self, GatherKey};
use cairn_metadata::chunk_index::SMALL_PART;
use cairn_metadata::fragments::Defragmentation;
use cairn_metadata::stripe::wanted_replicas;
use cairn_proto::fs::{ChunkPiece, ChunkState, Classes, Liveness};
use cairn_proto::ladder::max_chunk_bytes;
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::sort::SharedSort;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Chunk;

pub use self::stripes::awaited_parts;
use super::backoff::Backoff;
use super::chunk_health::{ChunkView, evaluate};
use super::placement::{Filter, Target, choose_for_compaction, choose_target, crowding};
use super::space::{Scarcity, indispensable_above, usable};
use super::usage::Usage;
use super::{Node, Nodes};

/// Maximum number of candidates that are remembered; the scan brings more as these are done.
const MAX_CANDIDATES: usize = 32_768;
/// Maximum number of chunks that are compacted into one.
const MAX_SOURCES: usize = 256;
/// Minimum number of small chunks to compact, unless they fill half a chunk.
const MIN_SMALL_CHUNKS: usize = 8;
/// Factor by which chunks that keep changing are delayed longer than unchanged ones.
const HOT_DELAY_FACTOR: u64 = 10;
/// Part of the free space that a new replica leaves for its checksums, as the divisor.
const CHECKSUM_PART: u64 = 64;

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
    /// Whether writers depend on compaction for their space. Then a new chunk may lack the replicas that the old ones have on
    /// dead datanodes.
    pub is_pressed: bool,
}

/// Without free space, a chunk is compacted if less than this share of it is live, in percent ...
pub const SCARCE_LIVE_PERCENT: u64 = 80;
/// ... and as soon as it is unchanged for this time, in milliseconds.
const SCARCE_QUIET_MS: u64 = 500;
/// The live share for a pressed cluster, in percent: it copies up to a hundred bytes to free one.
pub(crate) const PRESSED_LIVE_PERCENT: u64 = 99;
/// Fewest replicas that may replace more. With one, the next failure would lose what a dead datanode could bring back.
const MIN_REPLACING_REPLICAS: usize = 2;

impl Policy {
    /// Returns the policy for a pressed cluster.
    pub fn pressed(self) -> Policy {
        Policy {
            live_percent: PRESSED_LIVE_PERCENT,
            is_pressed: true,
            ..self.for_scarcity(Scarcity::greatest())
        }
    }

    /// Whether compaction frees all garbage of a chunk, with the datanodes and the space that there are.
    pub fn frees(self, chunk: &Chunk, usage: Usage, nodes: &Nodes) -> bool {
        let candidate = Candidate::of(chunk, usage);
        usage.is_sparse(self.live_percent)
            && candidate.short_coding(nodes).is_none()
            && candidate.has_room(nodes)
            && candidate.needed(nodes, self.is_pressed).is_some()
    }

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
    usage: Usage,
    /// The first chunk of its stripe.
    stripe: Option<u64>,
    replication: u32,
    /// Replicas that it needs now: fewer than `replication` in a stripe.
    wanted: u32,
    coding: u32,
    classes: Classes,
    /// Of the storage classes that it is on.
    scarcity: Scarcity,
    /// It shares a new chunk only with those of the same key, or that would be split again. `None`: with no other.
    gather_key: Option<GatherKey>,
    is_divided: bool,
    replicas: Vec<u32>,
    first_ms: u64,
    changed_ms: u64,
    /// See [`crate::striping`].
    is_degraded: bool,
}

impl Candidate {
    fn of(chunk: &Chunk, usage: Usage) -> Candidate {
        Candidate {
            length: chunk.length,
            usage,
            stripe: chunk.stripe.as_ref().and_then(|stripe| stripe.chunks.first().copied()),
            replication: chunk.replication,
            wanted: wanted_replicas(chunk),
            coding: chunk.coding,
            classes: chunk.classes.unwrap_or_default(),
            scarcity: Scarcity::default(),
            gather_key: aging::gather_key(chunk),
            is_divided: aging::is_divided(chunk),
            replicas: chunk.replicas.clone(),
            first_ms: 0,
            changed_ms: 0,
            is_degraded: false,
        }
    }

    /// Maximum number of bytes to copy.
    fn weight(&self) -> u64 {
        self.usage.bytes
    }

    /// Returns the replicas that its bytes have, or have to get: the new chunk is in no stripe at first.
    fn held(&self) -> usize {
        let replication = self.replication.max(1);
        if self.wanted < replication {
            replication as usize
        } else {
            self.replicas.len().min(replication as usize)
        }
    }

    /// Whether the copies fit, once other compactions have given back the reserves.
    fn has_room(&self, nodes: &Nodes) -> bool {
        let free = || takers(nodes).map(|node| node.available.max(node.kept));
        let mut lacking = self.room_for_stripe();
        free().filter(|free| *free >= self.weight()).take(self.held()).count()
            == free().take(self.held()).count()
            && free().any(|free| {
                lacking = lacking.saturating_sub(free);
                lacking == 0
            })
    }

    /// Returns the replicas that a new chunk needs to replace this one; `None`: there are too few datanodes.
    fn needed(&self, nodes: &Nodes, spares_dead: bool) -> Option<usize> {
        if !self.gains(nodes, spares_dead) {
            return None;
        }
        let possible = takers(nodes).take(self.held()).count();
        let is_left = |id: &&u32| nodes.get(id).is_some_and(|node| !node.is_given_up());
        let suffices = spares_dead
            && self.stripe.is_none()
            && possible >= self.replicas.iter().filter(is_left).count().max(MIN_REPLACING_REPLICAS);
        (possible == self.held() || suffices).then_some(possible)
    }

    /// Whether it is to be split. That takes space, which a pressed cluster does not have.
    fn needs_split(&self, policy: Policy) -> bool {
        self.is_divided && !policy.is_pressed
    }

    fn is_sparse(&self, policy: Policy) -> bool {
        self.usage.is_sparse(policy.for_scarcity(self.scarcity).live_percent)
    }

    fn is_due(&self, policy: Policy, now_ms: u64) -> bool {
        let policy = policy.for_scarcity(self.scarcity);
        now_ms.saturating_sub(self.changed_ms) >= policy.quiet_ms
            || now_ms.saturating_sub(self.first_ms) >= policy.quiet_ms.saturating_mul(HOT_DELAY_FACTOR)
    }
}

/// Sealed chunks worth compacting, by id.
#[derive(Debug, Clone, Default)]
pub struct Candidates(BTreeMap<u64, Candidate>);

impl Candidates {
    /// Adds, updates or removes a chunk according to its current record. `scarcity`: of its storage classes.
    pub fn update(
        &mut self,
        (id, chunk): (u64, &Chunk),
        usage: Usage,
        policy: Policy,
        scarcity: Scarcity,
        now_ms: u64,
    ) {
        let policy = policy.for_scarcity(scarcity);
        let is_small = chunk.length <= policy.chunk_size / SMALL_PART;
        let is_worth = chunk.state() == ChunkState::Sealed
            && usage.bytes > 0
            // Without a hash, its replicas may not be sealed, or not be synced to disk.
            && !chunk.blake3.is_empty()
            && (is_small || usage.is_sparse(policy.live_percent) || aging::is_divided(chunk));
        if !is_worth {
            self.forget(id);
            return;
        }
        let before = self.0.get(&id);
        if before.is_none() && self.0.len() >= MAX_CANDIDATES {
            return;
        }
        let unchanged = before.filter(|before| before.usage.bytes == usage.bytes);
        let candidate = Candidate {
            scarcity,
            first_ms: before.map_or(now_ms, |before| before.first_ms),
            changed_ms: unchanged.map_or(now_ms, |before| before.changed_ms),
            ..Candidate::of(chunk, usage)
        };
        self.0.insert(id, candidate);
    }

    /// Marks a chunk as [degraded](crate::striping), until its next update.
    pub fn set_degraded(&mut self, id: u64) {
        self.0.entry(id).and_modify(|candidate| candidate.is_degraded = true);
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
    /// Replicas that the new chunk needs before it replaces the old ones: as many as these have, unless it
    /// [spares dead datanodes](Policy::is_pressed).
    pub needed: usize,
    /// Whether it does.
    pub spares_dead: bool,
    /// Whether the new chunk is [degraded](crate::striping).
    pub is_degraded: bool,
    /// The storage classes of the new chunk.
    pub classes: Classes,
    /// Whether only the files of one tier leave its single source.
    pub is_split: bool,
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
    /// Bytes that compactions have taken on each datanode, and not given back yet.
    pub lent: &'a BTreeMap<u32, u64>,
    /// Number of groups that may be started now.
    pub groups: usize,
    /// The leader's monotonic clock.
    pub now_ms: u64,
}

/// A candidate with its id.
type Source<'a> = (u64, &'a Candidate);

/// Returns the groups to compact now. Of each kind, sparse chunks with the smallest live share come first, then small
/// chunks. Splits come last, because they free nothing.
pub fn plan(candidates: &Candidates, policy: Policy, context: PlanContext<'_>) -> Vec<Group> {
    let (nodes, mut lent, mut groups) = (context.nodes, context.lent.clone(), Vec::new());
    let longest = longest_chunk(nodes);
    let mut rooms = BTreeMap::new();
    for kind in kinds(candidates, policy, context) {
        let Candidate { replication, coding, .. } = *kind[0].1;
        // Nearly full disks are emptied in small steps.
        let max_bytes =
            *rooms.entry(replication).or_insert_with(|| room(nodes, replication).min(policy.chunk_size));
        // The new chunk has to fit the reserves when its own turn comes. But short chunks would never be coded.
        let joined_bytes = max_bytes.min(if coding == 0 {
            longest
        } else {
            longest.max(policy.chunk_size / SMALL_PART * 3)
        });
        let (sparse, mut small): (Vec<_>, Vec<_>) =
            kind.into_iter().partition(|(_, candidate)| candidate.is_sparse(policy));
        small.retain(|(_, candidate)| candidate.length <= policy.chunk_size / SMALL_PART);
        small.shared_sort_by_key(|(id, candidate)| (candidate.weight(), *id));
        for (sorted, enough) in [(sparse, fill as fn(&[Source<'_>], u64) -> usize), (small, doubling as _)] {
            // Candidates are checked only while groups are wanted, not all of them in every round.
            let may_go = |(id, candidate): &Source<'_>| {
                candidate.weight() <= max_bytes && is_fit(*id, candidate, context)
            };
            let mut rest = sorted.into_iter().filter(may_go).peekable();
            while groups.len() < context.groups
                && let Some(first) = rest.next()
            {
                let (mut taken, mut bytes) = (vec![first], first.1.weight());
                while taken.len() < MAX_SOURCES
                    && let Some(next) =
                        rest.next_if(|(_, candidate)| bytes + candidate.weight() <= joined_bytes)
                {
                    bytes += next.1.weight();
                    taken.push(next);
                }
                taken.truncate(enough(&taken, policy.chunk_size));
                let Some(group) = group(&taken, nodes, policy.is_pressed) else { continue };
                if policy.is_pressed && !borrow(&mut lent, &group, nodes) {
                    break;
                }
                groups.push(group);
            }
        }
    }
    let left = context.groups.saturating_sub(groups.len());
    groups.extend(splits(candidates, policy, PlanContext { groups: left, ..context }));
    groups
}

/// Returns a group for each divided chunk that can be split now.
fn splits(candidates: &Candidates, policy: Policy, context: PlanContext<'_>) -> Vec<Group> {
    let mut rooms = BTreeMap::new();
    let mut fits = |candidate: &Candidate| {
        let replication = candidate.replication;
        candidate.weight() <= *rooms.entry(replication).or_insert_with(|| room(context.nodes, replication))
    };
    candidates
        .0
        .iter()
        .filter(|(_, candidate)| candidate.needs_split(policy) && candidate.is_due(policy, context.now_ms))
        .filter(|(id, candidate)| fits(candidate) && is_fit(**id, candidate, context))
        .filter_map(|(id, candidate)| group(&[(*id, candidate)], context.nodes, false))
        .map(|group| Group { is_split: true, ..group })
        .take(context.groups)
        .collect()
}

/// Divides the candidates that are due into those that may share a new chunk, each by ascending live share.
fn kinds<'a>(candidates: &'a Candidates, policy: Policy, context: PlanContext<'_>) -> Vec<Vec<Source<'a>>> {
    let mut kinds: BTreeMap<_, Vec<Source<'a>>> = BTreeMap::new();
    for (id, candidate) in stripes::admit(candidates, policy, context).ready {
        if candidate.is_due(policy, context.now_ms) && !candidate.needs_split(policy) {
            // A datanode gets its reserve back only if it holds all sources.
            let is_bound = policy.is_pressed && candidate.coding == 0;
            let mut holders = if is_bound { candidate.replicas.clone() } else { Vec::new() };
            holders.sort_unstable();
            let is_degraded = candidate.stays_degraded(context.nodes, policy.is_pressed);
            let tier = (candidate.replication, candidate.coding, candidate.classes);
            let kind = (tier, candidate.gather_key.ok_or(id), holders, is_degraded);
            kinds.entry(kind).or_default().push((id, candidate));
        }
    }
    let mut kinds: Vec<_> = kinds.into_values().collect();
    kinds.shared_sort_by_key(|kind| kind[0].1.usage.share);
    kinds
}

/// Counts a group against the reserves of its holders, unless these are taken: the rest of the space is the writers'.
fn borrow(lent: &mut BTreeMap<u32, u64>, group: &Group, nodes: &Nodes) -> bool {
    let fits = group.holders.iter().all(|id| match (lent.get(id), nodes.get(id)) {
        (Some(&taken @ 1..), Some(node)) => !node.is_present() || taken + group.bytes <= node.kept,
        _ => true,
    });
    if fits {
        group.holders.iter().for_each(|id| *lent.entry(*id).or_default() += group.bytes);
    }
    fits
}

/// Returns the group of a defragmentation, with the replicas of its sources. `None`: a source needs repair or has just failed, or the
/// new chunk does not fit on the datanodes, or into their reserves.
pub fn plan_defragmentation(
    defragmentation: &Defragmentation,
    context: PlanContext<'_>,
) -> Option<(Group, Candidates)> {
    let candidate = |chunk: &Chunk| Candidate::of(chunk, Usage::new(chunk.live_bytes, chunk.length));
    let sources =
        Candidates(defragmentation.sources.iter().map(|(id, chunk)| (*id, candidate(chunk))).collect());
    let taken: Vec<Source<'_>> = sources.0.iter().map(|(id, candidate)| (*id, candidate)).collect();
    let bytes = defragmentation.pieces.iter().map(|piece| piece.length).sum();
    let group = Group { bytes, ..group(&taken, context.nodes, false)? };
    let may_begin = bytes <= room(context.nodes, group.replication).min(longest_chunk(context.nodes))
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
    nodes.values().filter(|node| is_taker(node))
}

fn is_taker(node: &Node) -> bool {
    node.takes_replicas() && node.liveness == Liveness::Live
}

/// Returns the length up to which a chunk can be compacted when the disks are full.
fn longest_chunk(nodes: &Nodes) -> u64 {
    takers(nodes).map(|node| max_chunk_bytes(node.kept)).min().unwrap_or(0)
}

/// Returns the bytes that fit on as many datanodes as a chunk wants replicas, or on all if there are fewer.
fn room(nodes: &Nodes, replication: u32) -> u64 {
    let mut room: Vec<u64> =
        takers(nodes).map(|node| node.available - node.available / CHECKSUM_PART).collect();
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

/// Returns the group of some chunks; `None` without any, or if the copies would be too few, and so made in vain.
fn group(taken: &[Source<'_>], nodes: &Nodes, spares_dead: bool) -> Option<Group> {
    let (_, first) = taken.first()?;
    let mut group =
        Group { replication: first.replication.max(1), classes: first.classes, ..Group::default() };
    let mut holders = BTreeSet::new();
    for (id, candidate) in taken {
        let needed = candidate.needed(nodes, spares_dead)?;
        group.sources.push(*id);
        group.bytes += candidate.weight();
        group.needed = group.needed.max(needed);
        group.spares_dead |= needed < candidate.held();
        holders.extend(candidate.replicas.iter().copied());
    }
    group.is_degraded = taken.iter().all(|(_, candidate)| candidate.stays_degraded(nodes, spares_dead));
    group.holders = holders.into_iter().collect();
    Some(group)
}

/// Returns the datanode that should gather the next replica, when `holders` have or get one. Replicas are
/// spread as usual. If that crowds no rack or host more, a datanode with room on `class` comes first, or without a class
/// one that has room for a replica of every further chunk, and then one with sources on its own disk. `None` if no
/// datanode qualifies.
pub fn choose_gatherer(
    class: StorageClass,
    nodes: &Nodes,
    group: &Group,
    holders: &[u32],
    length: u64,
    seed: u64,
    (may, is_free): (Filter<'_>, Filter<'_>),
) -> Option<Target> {
    let choose = |may: Filter<'_>| choose_for_compaction(class, nodes, holders, length, seed, may, is_free);
    let is_near = |node| group.holders.binary_search(&node).is_ok() && may(node);
    // The reserve of a datanode without sources is the last resort, because this run frees nothing there.
    let can_afford =
        |id| is_near(id) || (nodes.get(&id).is_some_and(|node| node.for_writers() >= length) && may(id));
    let Target::Free(best) = choose(&can_afford).or_else(|| choose(may))? else {
        return Some(Target::Busy);
    };
    let rank = |node: u32| {
        nodes.get(&node).map(|node| (crowding(nodes, holders, node), !node.has_room_on(class, length)))
    };
    let least = indispensable_above(takers(nodes), group.needed).max(length);
    let large = nodes
        .iter()
        .filter(|(_, node)| class.is_none() && is_taker(node) && usable(node.available, node) > least)
        .map(|(id, _)| *id)
        .filter(|id| !holders.contains(id) && may(*id) && rank(*id) <= rank(best));
    if let Some(large) = large.max_by_key(|id| is_free(*id)) {
        return Some(if is_free(large) { Target::Free(large) } else { Target::Busy });
    }
    let near = choose(&is_near).and_then(Target::free);
    Some(Target::Free(near.filter(|near| rank(*near) <= rank(best)).unwrap_or(best)))
}

#[cfg(test)]
mod tests;
