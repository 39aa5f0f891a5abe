//! Measures how scarce space is, how much garbage will free, and how much files can still take.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::control::FileSystem;
use cairn_proto::fs::Liveness;
use cairn_proto::ladder;
use cairn_proto::storage_class::StorageClass;

use super::placement::FULL_BELOW;
use super::{Node, Nodes};

/// Scale of shares: thousandths.
const FULL_SCALE: u64 = 1_000;
/// A datanode with at least this share of its space free is not short of space ...
const RELAXED_ABOVE: u64 = 500;
/// ... and one with at most this share is as short as can be: purging takes seconds, and clients write on
/// meanwhile.
const SCARCEST_BELOW: u64 = 250;

/// Scarcity of space: 0 where there is enough, up to 1,000.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scarcity(u64);

impl Scarcity {
    /// Returns the scarcity on the fullest of these datanodes; those that are away need no space.
    pub fn on(nodes: &Nodes, which: &[u32]) -> Scarcity {
        let present = which.iter().filter_map(|node| nodes.get(node)).filter(|node| node.is_present());
        present
            .map(|node| Scarcity::of(node.available, node.for_replicas(), node.capacity))
            .max()
            .unwrap_or_default()
    }

    /// Returns the scarcity on all datanodes together.
    pub fn overall(nodes: &Nodes) -> Scarcity {
        let present = nodes.values().filter(|node| node.is_present());
        let sum = |of: fn(&Node) -> u64| present.clone().map(of).fold(0, u64::saturating_add);
        Scarcity::of(sum(|node| node.available), sum(Node::for_replicas), sum(|node| node.capacity))
    }

    /// Returns the scarcity for files with so many replicas: on unequal disks, not all free space is of use to them.
    pub fn for_files(nodes: &Nodes, replicas: u32) -> Scarcity {
        let present = || nodes.values().filter(|node| node.is_present());
        let placed = |of: fn(&Node) -> u64| placeable(present().map(of).collect(), replicas);
        Scarcity::of(placed(|node| node.available), placed(Node::for_replicas), placed(|node| node.capacity))
            .max(Scarcity::overall(nodes))
    }

    pub(super) fn of(available: u64, for_replicas: u64, capacity: u64) -> Scarcity {
        if capacity == 0 {
            // The datanode has not reported it yet.
            return Scarcity::default();
        }
        let free = u128::from(available) * u128::from(FULL_SCALE) / u128::from(for_replicas.max(1));
        let free = u64::try_from(free).unwrap_or(FULL_SCALE).clamp(SCARCEST_BELOW, RELAXED_ABOVE);
        Scarcity((RELAXED_ABOVE - free) * FULL_SCALE / (RELAXED_ABOVE - SCARCEST_BELOW))
    }

    /// Returns the greatest scarcity.
    pub fn greatest() -> Scarcity {
        Scarcity(FULL_SCALE)
    }

    /// Interpolates between `relaxed`, for enough space, and `scarce`, for the greatest scarcity.
    pub fn between(self, relaxed: u64, scarce: u64) -> u64 {
        let part = |of: u64, share: u64| u128::from(of) * u128::from(share);
        // Divided once: two quotients, each rounded down, could add up to less than the lower of the two.
        let mixed = (part(relaxed, FULL_SCALE - self.0) + part(scarce, self.0)) / u128::from(FULL_SCALE);
        u64::try_from(mixed).unwrap_or(u64::MAX)
    }
}

/// Garbage on each datanode that is removed when its space is needed, counted during every pass of a scan.
#[derive(Debug, Default)]
pub struct Reclaimable {
    /// For each kind.
    counting: [BTreeMap<u32, u64>; 3],
    /// Results of the last complete passes.
    counted: [BTreeMap<u32, u64>; 3],
    forecasts: BTreeMap<u32, Forecast>,
}

/// What a datanode will have free. A pass and a heartbeat learn of a deletion at different times, so the sum of their
/// figures would count the same bytes twice, or not at all.
#[derive(Debug, Clone, Copy)]
struct Forecast {
    garbage: u64,
    /// The garbage, and the bytes that were free beside it.
    free: u64,
    /// Since when passes find less garbage than the datanode has yet to report as free.
    purged_ms: Option<u64>,
}

impl Forecast {
    fn available(&self, reported: u64) -> u64 {
        self.free.clamp(reported, reported.saturating_add(self.garbage))
    }
}

/// The kinds of garbage, which are counted in passes of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GarbageKind {
    /// Chunks that nothing needs.
    Dead,
    /// Parts of chunks that compaction frees, and that the index lists.
    Sparse,
    /// The others, which the survey finds.
    Surveyed,
}

impl Reclaimable {
    /// Counts the garbage of the next chunk, on each of its `holders`.
    pub fn count(&mut self, kind: GarbageKind, holders: &[u32], garbage: u64) {
        for node in holders {
            let bytes = self.counting[kind as usize].entry(*node).or_default();
            *bytes = bytes.saturating_add(garbage);
        }
    }

    /// Ends a pass.
    pub fn end(&mut self, kind: GarbageKind) {
        self.counted[kind as usize] = std::mem::take(&mut self.counting[kind as usize]);
    }

    /// Updates the forecasts, right after a pass over the dead chunks. `patience_ms` returns for how long purged garbage
    /// still counts on a datanode that has not reported its space as free.
    pub fn forecast(&mut self, nodes: &Nodes, now_ms: u64, patience_ms: impl Fn(u32) -> u64) {
        let earlier = std::mem::take(&mut self.forecasts);
        for (&id, node) in nodes {
            let mut garbage = self.counted.iter().filter_map(|bytes| bytes.get(&id)).sum();
            let mut purged_ms = None;
            if let Some(last) = earlier.get(&id) {
                let unreported = last.available(node.available) - node.available;
                let since_ms = last.purged_ms.unwrap_or(now_ms);
                if unreported > garbage && now_ms.saturating_sub(since_ms) < patience_ms(id) {
                    (garbage, purged_ms) = (unreported, Some(since_ms));
                }
            }
            if garbage > 0 {
                let free = node.available.saturating_add(garbage);
                self.forecasts.insert(id, Forecast { garbage, free, purged_ms });
            }
        }
    }

    /// Returns the free bytes of a datanode once its garbage is gone, of which `saved_bytes` take no space.
    fn available(&self, id: u32, node: &Node, saved_bytes: u64) -> u64 {
        let forecast = self.forecasts.get(&id);
        let most = forecast.map_or(node.available, |forecast| forecast.available(node.available));
        most.saturating_sub(saved_bytes).max(node.available).min(node.capacity)
    }

    /// Returns the datanodes as they are once their garbage is gone, if none of it is compressed.
    pub fn without(&self, nodes: &Nodes) -> Nodes {
        self.without_compressed(nodes, |_| 0)
    }

    /// The same if the garbage has all the bytes that compression saves on each datanode.
    pub fn without_compressed(&self, nodes: &Nodes, saved_bytes: impl Fn(u32) -> u64) -> Nodes {
        let later = |(id, node): (&u32, &Node)| {
            let available = self.available(*id, node, saved_bytes(*id));
            // The leader does not know which disk has the garbage.
            let freed = available.saturating_sub(node.available);
            let best_disk = node
                .best_disk
                .map(|disk| super::BestDisk { available: disk.available.saturating_add(freed), ..disk });
            (*id, Node { available, best_disk, ..node.clone() })
        };
        nodes.iter().map(later).collect()
    }
}

/// Returns the datanodes with their parts of the file systems that several of them are on, so that the space of
/// each counts once. `file_systems` returns those of a datanode.
pub fn divide_shared<'a>(nodes: &Nodes, file_systems: impl Fn(u32) -> &'a [FileSystem]) -> Nodes {
    let mut sharers: BTreeMap<u64, u64> = BTreeMap::new();
    for (id, _) in nodes.iter().filter(|(_, node)| has_space_for_files(node)) {
        distinct(file_systems(*id), None).for_each(|one| *sharers.entry(one.id).or_default() += 1);
    }
    let part = |id: u32, class: Option<StorageClass>, bytes: fn(&FileSystem) -> u64| {
        let parts = distinct(file_systems(id), class)
            .map(|one| bytes(one) / sharers.get(&one.id).copied().unwrap_or(1));
        parts.fold(0, u64::saturating_add)
    };
    let divide = |id: u32, class: Option<StorageClass>, [capacity, available, kept]: [&mut u64; 3]| {
        let own = part(id, class, |one| one.capacity).min(*capacity);
        *kept = (u128::from(*kept) * u128::from(own) / u128::from(*capacity).max(1)) as u64;
        *capacity = own;
        *available = part(id, class, |one| one.available).min(*available);
    };
    let divided = |(id, node): (&u32, &Node)| {
        let mut node = node.clone();
        if file_systems(*id).iter().any(|one| sharers.get(&one.id).is_some_and(|count| *count > 1)) {
            divide(*id, None, [&mut node.capacity, &mut node.available, &mut node.kept]);
            for space in &mut node.classes {
                divide(*id, Some(space.class), [&mut space.capacity, &mut space.available, &mut space.kept]);
            }
        }
        (*id, node)
    };
    nodes.iter().map(divided).collect()
}

/// Lists the file systems with a class, or all. Each comes once, although it has an adjacent entry for each of its classes.
fn distinct(entries: &[FileSystem], class: Option<StorageClass>) -> impl Iterator<Item = &FileSystem> {
    let groups = entries.chunk_by(|one, next| one.id == next.id);
    groups.filter_map(move |group| {
        let wanted = group.iter().filter(|one| class.is_none_or(|class| class.number() == one.storage_class));
        wanted.max_by_key(|one| one.available)
    })
}

/// Returns the storage classes of the datanodes that have reported space for files.
pub fn classes(nodes: &Nodes) -> BTreeSet<StorageClass> {
    let mut classes = BTreeSet::new();
    for node in nodes.values().filter(|node| has_space_for_files(node) && node.liveness != Liveness::Unknown)
    {
        classes.extend(node.classes.iter().map(|space| space.class).chain(node.only_class()));
    }
    classes
}

/// Returns the datanodes with only their disks of one class. Those without any stay, since their replicas still count.
pub fn on_class(nodes: &Nodes, class: StorageClass) -> Nodes {
    let mut nodes = nodes.clone();
    for node in nodes.values_mut().filter(|node| node.only_class() != Some(class)) {
        let space = node.space_of(class).copied();
        node.has_disks &= space.is_some();

        // A datanode may have a limit of its own.
        let space = space.unwrap_or_default();
        node.capacity = node.capacity.min(space.capacity);
        node.available = node.available.min(space.available);
        node.kept = node.kept.min(space.kept);
    }
    nodes
}

/// Returns the capacity and the available bytes of a class. All count, as a policy may put a single replica there.
pub fn of_class(nodes: &Nodes, class: StorageClass) -> [u64; 2] {
    let nodes = on_class(nodes, class);
    [capacity_for_files(&nodes, 1), available_for_files(&nodes, &Reclaimable::default(), 1)]
}

/// Subtracts the bytes that a datanode will get on a class from its free space.
pub fn fill(nodes: &mut Nodes, id: u32, class: StorageClass, bytes: u64) {
    let Some(node) = nodes.get_mut(&id) else { return };
    node.available = node.available.saturating_sub(bytes);
    if let Some(space) = node.classes.iter_mut().find(|space| space.class == class) {
        space.available = space.available.saturating_sub(bytes);
    }
}

/// Whether files can have space on the datanode. Placement goes on without one whose disks have all failed.
fn has_space_for_files(node: &Node) -> bool {
    node.liveness != Liveness::Dead && !node.is_leaving() && node.has_disks
}

/// Returns how many of a datanode's `bytes` files can use: all but those reserved for compaction and those
/// that a full datanode has left.
pub fn usable(bytes: u64, node: &Node) -> u64 {
    bytes.saturating_sub(node.kept).saturating_sub(FULL_BELOW)
}

/// Returns the bytes, counting each replica, that new files with so many replicas can take once the garbage
/// is gone. A datanode that has more space than all others together cannot hold two replicas of a chunk.
pub fn available_for_files(nodes: &Nodes, garbage: &Reclaimable, replicas: u32) -> u64 {
    let present = nodes.iter().filter(|(_, node)| has_space_for_files(node));
    placeable(present.map(|(id, node)| usable(garbage.available(*id, node, 0), node)).collect(), replicas)
}

/// Whether files with so many replicas have less room than the disks have in reserve, and less than their margin.
pub fn is_pressed(nodes: &Nodes, replicas: u32) -> bool {
    let reserves = nodes.values().filter(|node| has_space_for_files(node)).map(|node| node.kept);
    let least =
        reserves.fold(1, u64::saturating_add).min(ladder::margin(capacity_for_files(nodes, replicas)));
    available_for_files(nodes, &Reclaimable::default(), replicas) < least
}

/// Returns the room above which one of these datanodes is *indispensable*: it can hold a replica of every further chunk.
/// Each chunk without it would take space that the others need to match that room.
pub(super) fn indispensable_above<'a>(nodes: impl Iterator<Item = &'a Node>, replicas: usize) -> u64 {
    let rooms = nodes.map(|node| usable(node.available, node)).collect();
    placeable(rooms, replicas as u32) / replicas.max(1) as u64
}

/// Returns how many bytes of these `rooms` chunks with so many replicas can fill.
fn placeable(mut rooms: Vec<u64>, replicas: u32) -> u64 {
    rooms.sort_unstable();
    let replicas = (replicas.max(1) as usize).min(rooms.len());
    let mut sum: u128 = rooms.iter().map(|room| u128::from(*room)).sum();
    let mut others = replicas;
    // A datanode with space for a replica of every chunk does not limit the total.
    while others > 1
        && let Some(most) = rooms.pop()
        && u128::from(most) * others as u128 > sum
    {
        sum -= u128::from(most);
        others -= 1;
    }
    if others == 0 {
        return 0;
    }
    u64::try_from(sum / others as u128 * replicas as u128).unwrap_or(u64::MAX)
}

/// Like [`available_for_files`], for empty datanodes.
pub fn capacity_for_files(nodes: &Nodes, replicas: u32) -> u64 {
    let empty = |(id, node): (&u32, &Node)| (*id, Node { available: node.capacity, ..node.clone() });
    available_for_files(&nodes.iter().map(empty).collect(), &Reclaimable::default(), replicas)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nodes(rooms: &[(u64, u64)]) -> Nodes {
        let node = |(available, capacity): &(u64, u64)| Node {
            available: *available,
            capacity: *capacity,
            ..Node::roomy(Liveness::Live, "h".into())
        };
        (1..).zip(rooms.iter().map(node)).collect()
    }

    #[test]
    fn a_small_datanode_adds_to_the_space_of_its_class() {
        let space_with = |rooms: &[u64]| {
            let mut nodes = Node::with_classes(&vec![&[StorageClass::SSD][..]; rooms.len()]);
            for (node, room) in nodes.values_mut().zip(rooms) {
                node.has_disks = true;
                node.capacity = node.kept + FULL_BELOW + room;
                node.available = node.capacity;
            }
            of_class(&nodes, StorageClass::SSD)
        };
        assert_eq!(space_with(&[100, 100]), [200; 2]);
        assert_eq!(space_with(&[100, 100, 10]), [210; 2]);
    }

    #[test]
    fn room_gets_scarce_between_a_half_and_a_quarter() {
        let scarcity = |available| Scarcity::on(&nodes(&[(900, 1000), (available, 1000)]), &[1, 2, 3]);
        assert_eq!(scarcity(500), Scarcity(0));
        assert_eq!(scarcity(375), Scarcity(500));
        assert_eq!((scarcity(250), scarcity(0)), (Scarcity(1000), Scarcity(1000)));
        assert_eq!(Scarcity::on(&nodes(&[(0, 1000)]), &[]), Scarcity(0));
        assert_eq!(Scarcity::on(&nodes(&[(0, 0)]), &[1]), Scarcity(0), "it has not said yet");
        assert_eq!(Scarcity::overall(&nodes(&[(0, 1000), (1000, 1000)])), Scarcity(0));
        assert_eq!(scarcity(375).between(180_000, 2_000), 91_000);
        assert_eq!(scarcity(251).between(1, 1), 1, "never below the lower of the two");
    }

    #[test]
    fn a_disk_that_others_have_filled_is_not_short_of_space_for_a_small_cluster() {
        let filled = Node {
            available: 0,
            non_replica: 1000,
            capacity: 1000,
            ..Node::roomy(Liveness::Live, "h".into())
        };
        assert_eq!(Scarcity::overall(&[(1, filled)].into()), Scarcity(1000), "nothing is left for replicas");
        let node = Node {
            available: 250,
            capacity: 1000,
            non_replica: 700,
            ..Node::roomy(Liveness::Live, "h".into())
        };
        assert_eq!(Scarcity::overall(&[(1, node.clone())].into()), Scarcity(0));
        let full = Node { available: 10, non_replica: 700, ..node };
        assert_eq!(Scarcity::overall(&[(1, full)].into()), Scarcity(1000), "the rest is of replicas");
    }

    #[test]
    fn a_large_datanode_among_small_ones_has_room_for_one_replica_of_each_chunk() {
        let rooms = |rooms: &[u64]| -> Nodes {
            nodes(&rooms.iter().map(|room| (room + FULL_BELOW, u64::MAX)).collect::<Vec<_>>())
        };
        assert_eq!(available_for_files(&rooms(&[100, 100, 100]), &Reclaimable::default(), 3), 300);
        assert_eq!(available_for_files(&rooms(&[100, 100, 900]), &Reclaimable::default(), 3), 300);
        assert_eq!(available_for_files(&rooms(&[100, 100, 900]), &Reclaimable::default(), 2), 400);
        assert_eq!(available_for_files(&rooms(&[100, 100, 900]), &Reclaimable::default(), 1), 1100);
        assert_eq!(
            available_for_files(&rooms(&[100, 300]), &Reclaimable::default(), 3),
            200,
            "as many as there are"
        );
        assert_eq!(
            (
                available_for_files(&rooms(&[]), &Reclaimable::default(), 3),
                available_for_files(&rooms(&[0, 0]), &Reclaimable::default(), 2)
            ),
            (0, 0)
        );
    }

    #[test]
    fn a_datanode_without_disks_does_not_make_the_others_look_full() {
        let mut all = nodes(&[(100 + FULL_BELOW, u64::MAX), (100 + FULL_BELOW, u64::MAX), (0, 0)]);
        assert_eq!(available_for_files(&all, &Reclaimable::default(), 3), 0, "a full one does");
        all.get_mut(&3).unwrap().has_disks = false;
        assert_eq!(available_for_files(&all, &Reclaimable::default(), 3), 200);
    }

    #[test]
    fn space_that_several_datanodes_share_counts_once() {
        let disk = |id, available| vec![FileSystem { id, capacity: 900, available, storage_class: 0 }];
        let disks = [disk(1, 600), disk(1, 600), disk(1, 600), disk(2, 500), disk(3, 900)];
        let mut all = nodes(&[(600, 900), (600, 900), (100, 100), (500, 900), (900, 900)]);
        all.get_mut(&1).unwrap().kept = 90;
        let divide = |nodes: &Nodes| {
            let divided = divide_shared(nodes, |id| &disks[id as usize - 1]);
            divided.into_values().map(|node| (node.available, node.capacity, node.kept)).collect::<Vec<_>>()
        };
        assert_eq!(
            divide(&all),
            [(200, 300, 30), (200, 300, 0), (100, 100, 0), (500, 900, 0), (900, 900, 0)],
            "a datanode with a limit of its own has no more than that"
        );
        all.get_mut(&2).unwrap().liveness = Liveness::Dead;
        assert_eq!(divide(&all)[0], (300, 450, 45), "its part is free for the others");
        assert_eq!(divide_shared(&all, |_| &[]), all, "datanodes on unknown machines report none");
    }

    #[test]
    fn a_file_system_with_two_classes_counts_once_in_total_and_for_each_class() {
        let disk = |id, class: StorageClass| FileSystem {
            id,
            capacity: 900,
            available: 600,
            storage_class: class.number(),
        };
        let disks = [disk(1, StorageClass::SSD), disk(1, StorageClass::HDD), disk(2, StorageClass::HDD)];
        let mut all = nodes(&[(1200, 1800); 3]);
        all.values_mut().for_each(|node| node.classes = crate::ClassSpace::of(&disks));

        let divided = divide_shared(&all, |_| &disks[..]);
        assert_eq!(divided[&1].available, 400);
        let classes = [StorageClass::SSD, StorageClass::HDD, StorageClass::NONE];
        assert_eq!(classes.map(|class| on_class(&divided, class)[&1].available), [200, 400, 0]);
    }

    #[test]
    fn an_empty_large_disk_does_not_hide_that_the_small_ones_are_full() {
        let unequal = nodes(&[(0, 1 << 30), (0, 1 << 30), (1 << 40, 1 << 40)]);
        assert_eq!(
            [1, 3].map(|replicas| Scarcity::for_files(&unequal, replicas)),
            [Scarcity(0), Scarcity(1000)]
        );
        assert_eq!([1, 3].map(|replicas| is_pressed(&unequal, replicas)), [false, true]);
    }

    #[test]
    fn garbage_counts_when_its_pass_has_ended() {
        let mut garbage = Reclaimable::default();
        let kinds = [GarbageKind::Dead, GarbageKind::Sparse, GarbageKind::Surveyed];
        kinds.into_iter().zip([100, 20, 10]).for_each(|(kind, bytes)| garbage.count(kind, &[1, 2], bytes));
        let before = nodes(&[(10, 1000), (950, 1000), (5, 1000)]);
        garbage.forecast(&before, 0, |_| 0);
        assert_eq!(garbage.without(&before), before, "the pass goes on");
        kinds.into_iter().for_each(|kind| garbage.end(kind));
        garbage.forecast(&before, 0, |_| 0);
        assert_eq!(garbage.without(&before), nodes(&[(140, 1000), (1000, 1000), (5, 1000)]));
    }

    /// Returns the free bytes after each step, of a second: the garbage that a pass finds, if one ends, and the reported bytes.
    fn free_bytes(steps: &[(Option<u64>, u64)]) -> Vec<u64> {
        let mut garbage = Reclaimable::default();
        let step = |(second, &(found, reported)): (u64, &(Option<u64>, u64))| {
            let nodes = nodes(&[(reported, 1000)]);
            if let Some(length) = found {
                garbage.count(GarbageKind::Dead, &[1], length);
                garbage.end(GarbageKind::Dead);
                garbage.forecast(&nodes, second * 1000, |_| 2000);
            }
            garbage.without(&nodes)[&1].available
        };
        (0..).zip(steps).map(step).collect()
    }

    #[test]
    fn garbage_counts_once_while_it_is_deleted() {
        let pass_first = [(Some(100), 10), (Some(0), 10), (Some(0), 60), (None, 110), (Some(0), 110)];
        assert_eq!(free_bytes(&pass_first), [110; 5]);
        let report_first = [(Some(100), 10), (None, 60), (None, 110), (Some(0), 110)];
        assert_eq!(free_bytes(&report_first), [110; 4]);
    }

    #[test]
    fn a_forecast_hides_no_writes_and_ends_if_nothing_is_freed() {
        assert_eq!(free_bytes(&[(Some(100), 50), (Some(100), 20), (Some(0), 120)]), [150, 120, 120]);
        assert_eq!(free_bytes(&[(Some(100), 10), (Some(0), 110), (None, 30)]), [110, 110, 30]);
        let lost = [(Some(100), 10), (Some(0), 10), (Some(0), 10), (Some(0), 10), (Some(0), 10)];
        assert_eq!(free_bytes(&lost), [110, 110, 110, 10, 10]);
    }

    proptest! {
        /// Chunks are placed where there is most space, until too few datanodes have any left.
        #[test]
        fn available_space_equals_the_bytes_that_placement_accepts(rooms in prop::collection::vec(0u64..40, 1..7), replicas in 1u32..4) {
            let all: Vec<_> = rooms.iter().map(|room| (room + FULL_BELOW, u64::MAX)).collect();
            let wanted = (replicas as usize).min(rooms.len());
            let (mut left, mut placed) = (rooms, 0);
            loop {
                left.sort_unstable_by_key(|room| std::cmp::Reverse(*room));
                if left[wanted - 1] == 0 {
                    break;
                }
                left[..wanted].iter_mut().for_each(|room| *room -= 1);
                placed += wanted as u64;
            }
            prop_assert_eq!(available_for_files(&nodes(&all), &Reclaimable::default(), replicas), placed);
        }
    }
}
