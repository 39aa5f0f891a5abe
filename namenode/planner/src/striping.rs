//! Selects sealed chunks to join to a stripe, and the datanodes that keep or compute its parts.
//!
//! Each part lies on a datanode of its own, so that a lost datanode costs a stripe one part. The chunks have replicas
//! already: of each, the one is kept that makes this possible, and only the parity is written.
//! All chunks of a stripe want the same storage class. The parity is written there, and kept replicas move there afterwards.
//!
//! *Degraded* chunks may share a datanode. Compaction has taken their bytes from stripes for which too few datanodes are alive.
//! With two parts on some datanodes, their new stripe survives as many failures as the old ones did.

mod forecast;

use std::collections::{BTreeMap, BTreeSet};

use cairn_metadata::{classes, records};
use cairn_proto::coding::Coding;
use cairn_proto::fs::{ChunkState, Liveness};
use cairn_proto::sort::SharedSort;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Chunk;

pub use self::forecast::Forecast;
use super::placement::{Filter, Target, choose_for_compaction, choose_free_target_on, crowding};
use super::scheduler::{Role, Scheduler, Task, TaskId, Work};
use super::{Node, Nodes};

/// Maximum number of candidates that are remembered; the scan brings more as these are done.
const MAX_CANDIDATES: usize = 32_768;
/// Maximum number of groups of one coding for whose parity a plan finds no place before it gives up.
const MAX_MISSES: usize = 16;

/// A chunk whose files are to be erasure-coded.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Candidate {
    coding: Coding,
    class: StorageClass,
    length: u64,
    live: u64,
    replicas: Vec<u32>,
    /// Those of `replicas` that are known to be on `class`.
    on_class: Vec<u32>,
    first_ms: u64,
    changed_ms: u64,
    is_degraded: bool,
}

impl Candidate {
    fn is_quiet(&self, quiet_ms: u64, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.changed_ms) >= quiet_ms
    }

    /// Returns the holders that `may` keep it beside the parts in `homes`, the best first.
    fn holders(&self, nodes: &Nodes, homes: &Homes, may: impl Fn(u32) -> bool) -> Vec<u32> {
        let taken: Vec<u32> = homes.by_node.keys().copied().collect();
        let mut holders: Vec<u32> = self.replicas.iter().copied().filter(|node| may(*node)).collect();

        // A move between two disks of a datanode is cheaper than one over the network.
        holders.shared_sort_by_key(|id| {
            let node = nodes.get(id)?;
            let must_move = !self.on_class.contains(id);
            Some((crowding(nodes, &taken, node), must_move, !node.has_room_on(self.class, self.length)))
        });
        holders
    }
}

/// Returns the coding and the storage class of the stripe that a chunk can join. Chunks of less than `min_length` bytes are
/// compacted instead.
fn wanted_stripe(chunk: &Chunk, min_length: u64) -> Option<(Coding, StorageClass)> {
    let is_worth = chunk.state() == ChunkState::Sealed
        && chunk.stripe.is_none()
        && !records::is_dead(chunk)
        && !chunk.blake3.is_empty()
        && chunk.length >= min_length;
    let coding = Coding::from_number(chunk.coding).filter(|_| is_worth)?;
    Some((coding, chunk.classes.unwrap_or_default().of_rest()))
}

/// Chunks that may join a stripe, by id.
#[derive(Debug, Clone, Default)]
pub struct Candidates(BTreeMap<u64, Candidate>);

/// Chunks to join to a stripe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The coding that their files want.
    pub coding: Coding,
    /// The storage class that they want.
    pub class: StorageClass,
    /// The chunks with data, each with its length and the datanode that keeps it.
    pub data: Vec<(u64, u64, u32)>,
    /// The datanodes that compute and keep the parity.
    pub parity: Vec<u32>,
}

impl Group {
    /// Returns the length of the parity, in bytes.
    pub fn length(&self) -> u64 {
        self.data.iter().map(|(_, length, _)| *length).max().unwrap_or(0)
    }

    /// Returns the name of its task in the scheduler.
    pub fn task_id(&self) -> TaskId {
        TaskId::Stripe(self.data.first().map_or(0, |(chunk, ..)| *chunk))
    }

    /// Each datanode that computes parity reads all the data.
    fn task(&self) -> Task {
        let all: u64 = self.data.iter().map(|(_, length, _)| length).sum();
        let sources = self
            .data
            .iter()
            .map(|&(_, length, node)| (node, Role::Source, length * self.parity.len() as u64));
        let targets = self.parity.iter().map(|&node| (node, Role::Target, all));
        Task { work: Work::Coding, shares: sources.chain(targets).collect() }
    }
}

impl Candidates {
    /// Adds, updates or removes a chunk according to its current record. Chunks of less than `min_length` bytes are
    /// compacted instead.
    pub fn update(&mut self, id: u64, chunk: &Chunk, min_length: u64, now_ms: u64) {
        let Some((coding, class)) = wanted_stripe(chunk, min_length) else {
            self.forget(id);
            return;
        };
        let before = self.0.get(&id);
        if before.is_none() && self.0.len() >= MAX_CANDIDATES {
            return;
        }
        let unchanged = before.filter(|before| before.live == chunk.live_bytes && before.coding == coding);
        let is_on_class = |node: &u32| classes::of_replica(chunk, *node) == Some(class);
        let candidate = Candidate {
            coding,
            class,
            length: chunk.length,
            live: chunk.live_bytes,
            replicas: chunk.replicas.clone(),
            on_class: chunk.replicas.iter().copied().filter(is_on_class).collect(),
            first_ms: before.map_or(now_ms, |before| before.first_ms),
            changed_ms: unchanged.map_or(now_ms, |before| before.changed_ms),
            is_degraded: false,
        };
        self.0.insert(id, candidate);
    }

    /// Marks a chunk as degraded, until its next update.
    pub fn set_degraded(&mut self, id: u64) {
        self.0.entry(id).and_modify(|candidate| candidate.is_degraded = true);
    }

    /// Removes a chunk that is purged, or no candidate any more.
    pub fn forget(&mut self, id: u64) {
        self.0.remove(&id);
    }

    /// Lists the candidates from the id `from` on.
    pub fn ids(&self, from: u64) -> impl Iterator<Item = u64> {
        self.0.range(from..).map(|(id, _)| *id)
    }
}

/// Returns how many datanodes get two parts of a stripe of degraded chunks. 0: none needs to, or a datanode is away that is
/// not given up, or the stripe would not survive another failure.
pub(crate) fn shared_datanodes(coding: Coding, nodes: &Nodes) -> usize {
    let left = || nodes.values().filter(|node| !node.is_given_up()).take(coding.parts());
    let lacking = coding.parts() - left().count();
    let may_share = nodes.len() >= coding.parts()
        && lacking < coding.parity()
        && lacking <= coding.data()
        && left().all(|node| node.liveness == Liveness::Live && node.takes_replicas());
    if may_share { lacking } else { 0 }
}

/// Returns the groups that the scheduler admits, of chunks that have been unchanged for `quiet_ms`, and starts their tasks.
/// `is_usable` excludes replicas that are bad or busy.
pub fn plan(
    candidates: &Candidates,
    nodes: &Nodes,
    scheduler: &mut Scheduler,
    (quiet_ms, seed, now_ms): (u64, u64, u64),
    is_usable: &dyn Fn(u64, u32) -> bool,
) -> Vec<Group> {
    let mut kinds: BTreeMap<_, Vec<(u64, &Candidate)>> = BTreeMap::new();
    for (id, candidate) in &candidates.0 {
        if candidate.is_quiet(quiet_ms, now_ms) {
            let shared = if candidate.is_degraded { shared_datanodes(candidate.coding, nodes) } else { 0 };
            kinds.entry((candidate.coding, candidate.class, shared)).or_default().push((*id, candidate));
        }
    }
    let stays = nodes.iter().filter(|(_, node)| can_keep_part(node));
    let mut sources: BTreeSet<u32> =
        stays.map(|(id, _)| *id).filter(|node| scheduler.admits(Work::Coding, Role::Source, *node)).collect();
    let mut groups = Vec::new();
    for ((coding, class, shared), mut chunks) in kinds {
        // Parity is as long as the longest chunk: those of similar length waste least.
        chunks.shared_sort_by_key(|(id, candidate)| (std::cmp::Reverse(candidate.length), *id));
        let (mut homes, mut misses) = (Homes::default(), 0);
        for (id, candidate) in chunks {
            if sources.len() < coding.data() || misses >= MAX_MISSES {
                break;
            }
            let holders =
                candidate.holders(nodes, &homes, |node| sources.contains(&node) && is_usable(id, node));
            homes.add(id, candidate.length, holders);
            if homes.chunks.len() < coding.data() {
                continue;
            }
            let data = std::mem::take(&mut homes).assigned();
            let group = Group { coding, class, data, parity: Vec::new() };
            let is_free = |node: u32| scheduler.admits(Work::Coding, Role::Target, node);
            let Some(group) = with_parity(group, shared, nodes, &is_free, seed ^ id) else {
                misses += 1;
                continue;
            };
            scheduler.start(group.task_id(), group.task());
            for (.., node) in
                group.data.iter().filter(|(.., node)| !scheduler.admits(Work::Coding, Role::Source, *node))
            {
                sources.remove(node);
            }
            groups.push(group);
        }
    }
    groups
}

fn can_keep_part(node: &Node) -> bool {
    node.liveness == Liveness::Live && !node.is_leaving()
}

/// Completes a group with the datanodes for its parity, if enough are free. The last `shared` ones also keep data.
fn with_parity(
    mut group: Group,
    shared: usize,
    nodes: &Nodes,
    is_free: Filter<'_>,
    seed: u64,
) -> Option<Group> {
    let mut taken: Vec<u32> = group.data.iter().map(|(.., node)| *node).collect();
    for index in 0..group.coding.parity() as u64 {
        if group.parity.len() + shared == group.coding.parity() {
            taken.clone_from(&group.parity);
        }
        let target = choose_free_target_on(
            group.class,
            nodes,
            &taken,
            group.length(),
            seed ^ index,
            |_| true,
            is_free,
        );
        // Coding frees more than it takes, so it may use the reserves.
        let target = target.or_else(|| {
            choose_for_compaction(group.class, nodes, &taken, group.length(), seed ^ index, |_| true, is_free)
        });
        let node = target.and_then(Target::free)?;
        taken.push(node);
        group.parity.push(node);
    }
    Some(group)
}

/// An assignment of chunks to datanodes that hold them, each to another one.
#[derive(Default)]
struct Homes {
    /// Each chunk with its length and its holders.
    chunks: Vec<(u64, u64, Vec<u32>)>,
    /// Index of the chunk that a datanode keeps.
    by_node: BTreeMap<u32, usize>,
}

impl Homes {
    /// Adds a chunk if it can have a datanode for itself, perhaps after others have changed theirs.
    fn add(&mut self, id: u64, length: u64, holders: Vec<u32>) {
        self.chunks.push((id, length, holders));
        let last = self.chunks.len() - 1;
        if !self.assign(last, &mut BTreeSet::new()) {
            self.chunks.pop();
        }
    }

    fn assign(&mut self, chunk: usize, tried: &mut BTreeSet<u32>) -> bool {
        for node in self.chunks[chunk].2.clone() {
            if !tried.insert(node) {
                continue;
            }
            let is_free = match self.by_node.get(&node).copied() {
                None => true,
                Some(other) => self.assign(other, tried),
            };
            if is_free {
                self.by_node.insert(node, chunk);
                return true;
            }
        }
        false
    }

    fn assigned(&self) -> Vec<(u64, u64, u32)> {
        let mut data: Vec<(usize, u32)> = self.by_node.iter().map(|(node, chunk)| (*chunk, *node)).collect();
        data.sort_unstable();
        data.into_iter().map(|(chunk, node)| (self.chunks[chunk].0, self.chunks[chunk].1, node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_proto::fs::Classes;
    use cairn_proto::store::ReplicaClass;

    use super::*;
    use crate::ClassSpace;

    const QUIET_MS: u64 = 100;

    fn chunk(replicas: &[u32]) -> Chunk {
        Chunk {
            state: ChunkState::Sealed.into(),
            length: 1000,
            live_bytes: 900,
            replicas: replicas.to_vec(),
            blake3: Bytes::from(vec![1; 32]),
            coding: 0x402,
            ..Chunk::default()
        }
    }

    pub(super) fn chunk_for(class: StorageClass, replicas: &[u32]) -> Chunk {
        Chunk { classes: Some(Classes::new(class, StorageClass::NONE)), ..chunk(replicas) }
    }

    #[test]
    fn a_stripe_has_one_class_and_keeps_the_replicas_that_are_nearest_to_it() {
        let hdd = StorageClass::HDD;
        let mut nodes = Node::live(12);
        nodes.range_mut(7..).for_each(|(_, node)| node.classes = vec![ClassSpace::roomy(hdd)]);
        let replica_classes = vec![ReplicaClass { node: 8, storage_class: hdd.number() }];
        let chunks = [
            Chunk { replica_classes, ..chunk_for(hdd, &[1, 7, 8]) },
            chunk_for(StorageClass::SSD, &[2]),
            chunk_for(hdd, &[3, 9]),
            chunk_for(hdd, &[4, 10]),
            chunk_for(hdd, &[5]),
        ];
        let mut candidates = Candidates::default();
        (1..).zip(&chunks).for_each(|(id, chunk)| candidates.update(id, chunk, 500, 0));

        for seed in 0..20 {
            let scheduler = &mut Scheduler::uniform(&nodes, Scheduler::ONE_DISK);
            let group = plan(&candidates, &nodes, scheduler, (0, seed, 0), &|_, _| true).pop().unwrap();
            assert_eq!(group.data, [(1, 1000, 8), (3, 1000, 9), (4, 1000, 10), (5, 1000, 5)]);
            assert!(group.class == hdd && group.parity.iter().all(|node| *node >= 7), "{group:?}");
        }
    }

    fn run(chunks: &[&[u32]], nodes: &Nodes, now_ms: u64) -> Option<Group> {
        run_all(chunks, nodes, now_ms).pop()
    }

    #[test]
    fn ten_times_the_datanodes_form_ten_times_the_stripes() {
        let formed = |count: u32| {
            let holders: Vec<[u32; 3]> =
                (0..1000).map(|at| [0, 1, 3].map(|step| (at * 7 + step) % count + 1)).collect();
            let chunks: Vec<&[u32]> = holders.iter().map(|holders| &holders[..]).collect();
            let groups = run_all(&chunks, &Node::live(count), QUIET_MS);
            let data: BTreeSet<u64> =
                groups.iter().flat_map(|group| &group.data).map(|(id, ..)| *id).collect();
            assert_eq!(data.len(), 4 * groups.len(), "no chunk is in two");
            groups.len()
        };
        assert_eq!((formed(8), formed(80)), (2, 20));
    }

    fn run_all(chunks: &[&[u32]], nodes: &Nodes, now_ms: u64) -> Vec<Group> {
        let mut candidates = Candidates::default();
        (1..).zip(chunks).for_each(|(id, replicas)| candidates.update(id, &chunk(replicas), 500, 0));
        plan(
            &candidates,
            nodes,
            &mut Scheduler::uniform(nodes, Scheduler::ONE_DISK),
            (QUIET_MS, 1, now_ms),
            &|_, _| true,
        )
    }

    #[test]
    fn each_part_has_a_datanode_of_its_own() {
        let six = Node::live(6);
        // The first three chunks have to leave the only datanode of the last one.
        let group = run(&[&[1, 2], &[1, 3], &[1, 4], &[1]], &six, QUIET_MS).unwrap();
        assert_eq!(
            group.data.iter().map(|(id, _, node)| (*id, *node)).collect::<Vec<_>>(),
            [(1, 2), (2, 3), (3, 4), (4, 1)]
        );
        assert_eq!(group.parity.iter().copied().collect::<BTreeSet<_>>(), BTreeSet::from([5, 6]));
        assert_eq!(group.length(), 1000);
        assert_eq!(
            run(&[&[1, 2], &[1, 3], &[1, 4], &[1]], &six, QUIET_MS - 1),
            None,
            "they may still change"
        );
        assert_eq!(run(&[&[1, 2][..]; 4], &six, QUIET_MS), None, "two datanodes for four chunks");
        assert_eq!(
            run(&[&[1], &[2], &[3], &[4]], &Node::live(5), QUIET_MS),
            None,
            "none for the last parity"
        );
        let more = run(&[&[1, 2], &[1, 2], &[1, 2], &[3], &[4]], &six, QUIET_MS).unwrap();
        assert_eq!(more.data.iter().map(|(id, ..)| *id).collect::<Vec<_>>(), [1, 2, 4, 5]);
    }

    #[test]
    fn only_degraded_chunks_share_a_datanode_and_only_beside_a_dead_one() {
        let datanodes = |degraded: u64, away: &[Liveness]| {
            let (mut candidates, mut nodes) = (Candidates::default(), Node::live(6));
            (1..=4).for_each(|id| candidates.update(id, &chunk(&[id as u32]), 500, 0));
            (1..=degraded).for_each(|id| candidates.set_degraded(id));
            nodes.values_mut().rev().zip(away).for_each(|(node, liveness)| node.liveness = *liveness);
            let scheduler = &mut Scheduler::uniform(&nodes, Scheduler::ONE_DISK);
            let group = plan(&candidates, &nodes, scheduler, (0, 1, 0), &|_, _| true).pop()?;
            Some(BTreeSet::from_iter((1..=4).chain(group.parity)).len())
        };
        assert_eq!([datanodes(4, &[]), datanodes(4, &[Liveness::Dead])], [Some(6), Some(5)]);
        assert_eq!(datanodes(3, &[Liveness::Dead]), None, "its replicas protect the fourth chunk better");
        assert_eq!([datanodes(4, &[Liveness::Suspect]), datanodes(4, &[Liveness::Dead; 2])], [None; 2]);
    }

    #[test]
    fn only_sealed_chunks_of_coded_files_are_candidates() {
        let mut candidates = Candidates::default();
        let good = chunk(&[1]);
        let others = [
            Chunk { coding: 0, ..good.clone() },
            Chunk { state: ChunkState::Open.into(), ..good.clone() },
            Chunk { live_bytes: 0, ..good.clone() },
            Chunk { blake3: Bytes::new(), ..good.clone() },
            Chunk { length: 499, ..good.clone() },
            Chunk { stripe: Some(cairn_proto::store::Stripe::default()), ..good.clone() },
        ];
        for other in others {
            candidates.update(1, &good, 500, 0);
            assert_eq!(candidates.ids(0).count(), 1);
            candidates.update(1, &other, 500, 0);
            assert_eq!(candidates.ids(0).count(), 0, "{other:?}");
        }
    }
}
