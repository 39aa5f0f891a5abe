//! Datanodes as the leader knows them: their records, and their reports since the leadership began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_planner::backoff::Backoff;
use cairn_planner::commit_recovery::Connected;
use cairn_planner::reachability::Reachability;
use cairn_planner::{ClassSpace, Node, Nodes, liveness, misplacement, space};
use cairn_proto::control::{DiskSpace, FileSystem, NamenodeMessage};
use cairn_proto::fs::{
    AdminState, DiskInfo, DrainingDirectory, FailedDirectory, IoCounters, Liveness, ScrubInfo,
};
use cairn_proto::redundancy::Topology;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Datanode;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::inventory_calls::InventoryState;
use crate::replication::now::Now;
use crate::replication::settings::{Settings, millis};

/// Maximum number of scrubs queued for one datanode.
const MAX_QUEUED_SCRUBS: usize = 16;
/// Time without a stream after which a live datanode becomes suspect: it looks for the leader every 200 ms.
const RECONNECT_MS: u64 = 500;

/// The sending side of a datanode's stream.
pub type Outgoing = mpsc::Sender<Result<NamenodeMessage, Status>>;

/// An open stream of a datanode. Dropping it ends the stream's task.
#[derive(Debug)]
pub struct Stream {
    pub id: u64,
    pub outgoing: Outgoing,
    pub _alive: oneshot::Sender<()>,
}

/// One registered datanode.
#[derive(Debug, Default)]
pub struct DatanodeEntry {
    pub record: Datanode,
    /// Version of its program; empty until it registers with this leader.
    pub version: String,
    pub last_message_ms: Option<u64>,
    pub space: Option<DiskSpace>,
    /// The file systems that it is on, as last reported.
    pub file_systems: Vec<FileSystem>,
    /// Its digest of the storage classes of its replicas, as last reported; 0: none of its disks has a class.
    pub class_digest: u64,
    /// Progress of its scrub, as last reported.
    pub scrub: Option<ScrubInfo>,
    /// Its failed data directories, as last reported.
    pub failed: Vec<FailedDirectory>,
    /// Its data directories that are being drained into the others, as last reported.
    pub draining: Vec<DrainingDirectory>,
    /// Its data directories that work, as last reported.
    pub disks: Vec<DiskInfo>,
    /// Its I/O counters since its start, as last reported.
    pub traffic: Option<IoCounters>,
    /// The ends of its certificate, as last reported.
    pub certificate: Option<cairn_proto::fs::CertificateEnds>,
    pub stream: Option<Stream>,
    /// The chunks of each scrub to order; none stand for all.
    pub scrubs: Vec<Vec<u64>>,
    /// Address of the last datanode that was refused because it has the same identity, and when.
    pub duplicate: Option<(String, u64)>,
    /// When the last stream ended.
    pub lost_ms: Option<u64>,
    /// Replicas to order `SealReplica` for, with the length: those to be sealed, and those in doubt. They
    /// stay queued until the datanode has answered.
    pub checks: BTreeMap<u64, u64>,
    /// Chunk id from which the next round sends them.
    pub checks_from: u64,
    /// Those of them that came into doubt again while an order was pending.
    pub rechecked: BTreeSet<u64>,
    /// Replicas of purged chunks to order `DeleteReplica` for.
    pub deletes: BTreeSet<u64>,
    /// Chunk id from which the next round sends them.
    pub deletes_from: u64,
    pub inventory: InventoryState,
    /// Whether one of its replicas was marked as bad under this leader.
    pub had_bad_replicas: bool,
    /// What earlier leaders have known of it.
    pub past: Past,
    /// Time until repair no longer waits for it, as of the last round, in milliseconds; 0 in maintenance.
    pub awaited_ms: u64,
    /// It can probe other datanodes.
    pub probes: bool,
    pub reachability: Reachability,
}

/// What the records say of a datanode when a leader begins.
#[derive(Debug, Clone, Copy, Default)]
pub struct Past {
    /// Bytes of its replicas.
    pub bytes: u64,
    /// For how long it has been silent, if it is recorded as dead, in milliseconds.
    pub silent_ms: u64,
}

impl DatanodeEntry {
    /// Whether its stream ended without a reconnect. The datanode is suspect then and gets no new chunks.
    fn is_lost(&self, now_ms: u64) -> bool {
        self.stream.is_none() && self.lost_ms.is_some_and(|lost| now_ms >= lost + RECONNECT_MS)
    }

    /// Ends the stream and clears its queues: the next stream starts with an inventory.
    pub fn disconnect(&mut self, now_ms: u64) {
        self.stream = None;
        self.lost_ms = Some(now_ms);
        self.reachability = Reachability::default();
        self.checks.clear();
        self.rechecked.clear();
        self.deletes.clear();
        self.inventory.disconnect();
    }

    /// Queues the order to scrub these chunks, or all if there are none. It stays queued while the datanode is away.
    pub fn queue_scrub(&mut self, chunks: Vec<u64>) {
        if self.scrubs.len() >= MAX_QUEUED_SCRUBS {
            // One scrub of all chunks is as good.
            self.scrubs = vec![Vec::new()];
        } else {
            self.scrubs.push(chunks);
        }
    }

    /// Returns for how much longer repair waits for it, if it is dead.
    fn wait_left_ms(&self, since_ms: u64, now_ms: u64, longest_ms: u64) -> u64 {
        let silent_ms = match self.last_message_ms {
            Some(at_ms) => now_ms.saturating_sub(at_ms),
            None => now_ms.saturating_sub(since_ms) + self.past.silent_ms,
        };
        let bytes = self.space.map_or(self.past.bytes, |space| space.used);
        liveness::repair_wait_ms(bytes, longest_ms).saturating_sub(silent_ms)
    }
}

/// Maximum number of directories stored per datanode, and maximum number of characters in each text.
const MAX_FAILED_DIRS: (usize, usize) = (64, 512);

/// Limits a datanode's report of its failed directories.
pub fn truncate_failed(mut failed: Vec<FailedDirectory>) -> Vec<FailedDirectory> {
    failed.truncate(MAX_FAILED_DIRS.0);
    for one in &mut failed {
        one.path = one.path.chars().take(MAX_FAILED_DIRS.1).collect();
        one.cause = one.cause.chars().take(MAX_FAILED_DIRS.1).collect();
    }
    failed
}

/// Limits a datanode's report of the directories that it drains.
pub fn truncate_draining(mut draining: Vec<DrainingDirectory>) -> Vec<DrainingDirectory> {
    draining.truncate(MAX_FAILED_DIRS.0);
    draining.iter_mut().for_each(|one| one.path = one.path.chars().take(MAX_FAILED_DIRS.1).collect());
    draining
}

/// Limits a datanode's report of the directories that work.
pub fn truncate_disks(mut disks: Vec<DiskInfo>) -> Vec<DiskInfo> {
    disks.truncate(MAX_DISKS);
    disks.iter_mut().for_each(|one| one.path.truncate(one.path.floor_char_boundary(MAX_FAILED_DIRS.1)));
    disks
}

/// Maximum number of working directories stored per datanode.
const MAX_DISKS: usize = 128;

/// Maximum number of file systems stored per datanode.
const MAX_FILE_SYSTEMS: usize = 256;

/// Limits a datanode's report of its file systems.
pub fn truncate_file_systems(mut file_systems: Vec<FileSystem>) -> Vec<FileSystem> {
    file_systems.truncate(MAX_FILE_SYSTEMS);
    file_systems
}

/// Maximum number of checks, and of deletions, queued for one datanode; its next inventory finds the rest.
pub const MAX_QUEUED_CHECKS: usize = 20_000;

/// Maximum number of refused datanodes that are remembered.
const MAX_REFUSED: usize = 10_000;

/// Why the replicas of a datanode count differently.
#[derive(Debug, Clone, Copy)]
pub enum DatanodeChange {
    /// Replicas may be lost, or back.
    Liveness,
    /// Only the administrative state changed, or the wait for it has ended, which loses no replica.
    Plans,
}

/// All registered datanodes, and the planners' view of them.
#[derive(Debug, Default)]
pub struct DatanodeRegistry {
    pub datanodes: BTreeMap<u32, DatanodeEntry>,
    pub nodes: Nodes,
    pub topology: Arc<Topology>,
    /// Number of datanodes that are neither leaving nor replaced, as of the last round.
    pub members: usize,
    /// Delay before a datanode's inventory is requested again to settle a doubt.
    pub inventory_delay_ms: u64,
    /// Storage classes that count as full although they report room, by (class, node).
    pub class_refusals: Backoff,
    /// The id of the latest stream.
    pub last_stream: u64,
    /// The addresses of the datanodes that were refused for their version.
    refused: BTreeSet<String>,
}

impl DatanodeRegistry {
    pub fn new(inventory_delay_ms: u64) -> DatanodeRegistry {
        DatanodeRegistry { inventory_delay_ms, ..DatanodeRegistry::default() }
    }

    /// Notes that a datanode was refused for its version. Returns whether that is new: a service manager keeps restarting it.
    pub fn note_refusal(&mut self, address: &str, version: &str) -> bool {
        // So that the status tells why it is silent.
        let silent = self.datanodes.values_mut().filter(|entry| entry.version.is_empty());
        silent
            .filter(|entry| entry.record.address == address)
            .for_each(|entry| entry.version = version.into());

        self.refused.len() < MAX_REFUSED && self.refused.insert(address.to_owned())
    }

    /// Requests the inventory of a datanode again after a delay.
    pub fn request_inventory(&mut self, node: u32, now_ms: u64) {
        let at_ms = now_ms + self.inventory_delay_ms;
        if let Some(entry) = self.datanodes.get_mut(&node) {
            entry.inventory.schedule(at_ms);
        }
    }

    /// Queues the deletion of a replica of a purged chunk.
    pub fn queue_delete(&mut self, node: u32, chunk: u64, now_ms: u64) {
        let Some(entry) = self.datanodes.get_mut(&node) else { return };
        if entry.stream.is_none() {
            return;
        }
        if entry.deletes.len() < MAX_QUEUED_CHECKS {
            entry.deletes.insert(chunk);
        } else {
            self.request_inventory(node, now_ms);
        }
    }

    /// Updates the datanodes from their records.
    pub fn load(&mut self, records: Vec<(u32, Datanode)>) {
        for (node, record) in records {
            self.datanodes.entry(node).or_default().record = record;
        }
    }

    /// Removes a datanode whose record is gone.
    pub fn forget(&mut self, node: u32) {
        self.datanodes.remove(&node);
        self.nodes.remove(&node);
    }

    /// Takes over a committed administrative state before the records are read again. `until_ns` ends a maintenance.
    pub fn set_admin_state(&mut self, id: u32, state: AdminState, until_ns: i64) {
        // Each round derives the planners' view from the record, but only timed rounds read the record.
        if let Some(entry) = self.datanodes.get_mut(&id) {
            (entry.record.admin, entry.record.until_ns) = (state.into(), until_ns);
        }
        if let Some(node) = self.nodes.get_mut(&id) {
            node.admin = state;
        }
        self.topology = misplacement::topology(&self.nodes).into();
    }

    /// Updates the liveness of all datanodes. Returns the nodes whose replicas count differently now.
    pub fn evaluate_liveness(
        &mut self,
        since_ms: u64,
        Now { ms: now_ms, ns: now_ns }: Now,
        settings: &Settings,
        reserved: &BTreeMap<u32, u64>,
    ) -> Vec<(u32, DatanodeChange)> {
        let (mut changed, replaced) = (Vec::new(), self.replaced());
        // If none is, the probes are in doubt, and repair has nowhere to copy from.
        let is_any_reached = self.datanodes.values().any(|entry| entry.reachability.is_reached());
        let mut is_rearranged = false;
        for (&id, entry) in &mut self.datanodes {
            let mut liveness =
                liveness::evaluate(entry.last_message_ms, since_ms, now_ms, settings.liveness_timeouts());
            if liveness != Liveness::Live {
                // Its silence explains the failures, and must not count against it when it is back.
                entry.reachability = Reachability::default();
            }
            if replaced.contains(&id) || (is_any_reached && entry.reachability.is_cut_off()) {
                liveness = Liveness::Dead;
            }
            if liveness == Liveness::Live && entry.is_lost(now_ms) {
                liveness = Liveness::Suspect;
            }
            let admin = admin_state(&entry.record, now_ns);
            let may_return = liveness == Liveness::Dead && !replaced.contains(&id);
            let may_be_rebooting = admin == AdminState::Normal && entry.reachability.failure().is_none();
            entry.awaited_ms = if may_return && may_be_rebooting {
                entry.wait_left_ms(since_ms, now_ms, millis(settings.repair_wait))
            } else {
                0
            };
            let is_awaited = entry.awaited_ms > 0 || (may_return && admin == AdminState::Maintenance);
            let node =
                self.nodes.entry(id).or_insert(Node { liveness: Liveness::Unknown, ..Node::default() });
            let is_overdue = node.is_excused() && liveness == Liveness::Dead && !is_awaited;
            if counts_differently(node.liveness, liveness) || is_overdue {
                changed.push((id, DatanodeChange::Liveness));
            } else if node.admin != admin || node.is_awaited != is_awaited {
                changed.push((id, DatanodeChange::Plans));
            }
            is_rearranged |=
                (node.liveness, &node.rack, &node.host) != (liveness, &entry.record.rack, &entry.record.host);
            (node.liveness, node.admin, node.is_awaited) = (liveness, admin, is_awaited);
            node.host.clone_from(&entry.record.host);
            node.rack.clone_from(&entry.record.rack);
            let capacity = entry.record.capacity;
            let space =
                entry.space.unwrap_or(DiskSpace { capacity, available: capacity, ..DiskSpace::default() });
            node.available = space.available.saturating_sub(reserved.get(&id).copied().unwrap_or(0));
            (node.kept, node.capacity) = (space.kept, space.capacity);
            // One that has not reported yet has only its recorded capacity.
            node.has_disks = space.disks > 0 || space.capacity > 0;
            node.best_disk = cairn_planner::BestDisk::of(&entry.file_systems);
            node.non_replica = space.capacity.saturating_sub(space.available).saturating_sub(space.used);
        }
        self.members =
            self.nodes.iter().filter(|(id, node)| !node.is_leaving() && !replaced.contains(*id)).count();
        if is_rearranged || !changed.is_empty() {
            self.topology = misplacement::topology(&self.nodes).into();
        }
        changed
    }

    /// Updates the space of all datanodes by storage class. One that has not reported yet has room on its recorded classes.
    pub fn evaluate_classes(&mut self, now_ms: u64) {
        self.class_refusals.prune(now_ms);
        for (id, entry) in &self.datanodes {
            let Some(node) = self.nodes.get_mut(id) else { continue };
            let share = entry.record.capacity / entry.record.classes.len().max(1) as u64;
            let assumed = |class: &u64| ClassSpace {
                class: StorageClass::from_number(*class),
                capacity: share,
                available: share,
                kept: 0,
                best_room: share,
            };
            node.classes = match entry.space {
                Some(_) => ClassSpace::of(&entry.file_systems),
                None => entry.record.classes.iter().map(assumed).collect(),
            };

            for space in &mut node.classes {
                if self.class_refusals.is_delayed(space.class.number(), *id, now_ms) {
                    space.best_room = 0;
                }
            }
        }
    }

    /// Subtracts the bytes that a storage class of a datanode is about to get, until the next round.
    pub fn promise(&mut self, node: u32, class: StorageClass, bytes: u64) {
        let mut spaces = self.nodes.get_mut(&node).into_iter().flat_map(|node| &mut node.classes);
        if let Some(space) = spaces.find(|space| space.class == class) {
            space.available = space.available.saturating_sub(bytes);
            space.best_room = space.best_room.saturating_sub(bytes);
        }
    }

    /// Notes that a datanode has not put a replica on a class, such as for lack of inodes. More moves there would be in vain.
    pub fn class_refused(&mut self, node: u32, class: StorageClass, now_ms: u64) {
        let has_room = self.nodes.get(&node).is_some_and(|node| node.has_room_on(class, 0));
        if has_room && !self.class_refusals.is_delayed(class.number(), node, now_ms) {
            self.class_refusals.fail(class.number(), node, now_ms);
        }
    }

    /// Whether a datanode that is recorded as dead has yet to be judged by this leader, which counts its replicas until then.
    pub fn doubts_a_death(&self) -> bool {
        self.datanodes.iter().any(|(id, entry)| {
            entry.past.silent_ms > 0
                && entry.record.admin() != AdminState::Decommissioning
                && self.liveness(*id) == Liveness::Unknown
        })
    }

    /// Lists the datanodes whose chunks may need repair although their records look in order.
    pub fn troubled(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().filter(|(_, node)| !node.is_present() || node.is_leaving()).map(|(id, _)| *id)
    }

    /// Returns the datanodes with their parts of the space that several of them share.
    pub fn nodes_with_own_space(&self) -> Nodes {
        let file_systems = |id| self.datanodes.get(&id).map_or(&[][..], |entry| &entry.file_systems);
        space::divide_shared(&self.nodes, file_systems)
    }

    /// Returns the bytes that replicas take on datanodes that are not dead; `None` until all of them have reported to
    /// this leader.
    pub fn used(&self) -> Option<u64> {
        let present = self.nodes.iter().filter(|(_, node)| node.liveness != Liveness::Dead);
        present.map(|(id, _)| self.datanodes.get(id)?.space.map(|space| space.used)).sum()
    }

    /// Returns the bytes that compression saves on the datanodes that are not dead, as far as they have reported.
    pub fn saved_bytes(&self) -> u64 {
        let present = self.nodes.iter().filter(|(_, node)| node.liveness != Liveness::Dead);
        present.map(|(id, _)| self.saved_bytes_on(*id)).fold(0, u64::saturating_add)
    }

    /// Returns those of one datanode.
    pub fn saved_bytes_on(&self, node: u32) -> u64 {
        self.datanodes.get(&node).and_then(|entry| entry.space).map_or(0, |space| space.saved_bytes)
    }

    /// Returns how many orders a datanode may have unanswered, if one with up to four disks may have `limit`.
    pub fn order_limit(&self, node: u32, limit: usize) -> usize {
        let disks = self.datanodes.get(&node).and_then(|entry| entry.space).map_or(0, |space| space.disks);
        limit * disks.clamp(4, 16) as usize / 4
    }

    /// Returns the datanodes with a stream.
    pub fn connected(&self) -> impl Iterator<Item = u32> + '_ {
        self.datanodes.iter().filter(|(_, entry)| entry.stream.is_some()).map(|(node, _)| *node)
    }

    /// Whether most datanodes are connected, so that the others are probably not just starting. Those that are
    /// gone for good do not count: their records stay until they are forgotten, and may be the majority.
    pub fn is_mostly_connected(&self) -> bool {
        let replaced = self.replaced();
        let is_expected = |&(&node, entry): &(&u32, &DatanodeEntry)| {
            entry.stream.is_none()
                && entry.record.admin() != AdminState::Decommissioning
                && !replaced.contains(&node)
        };
        self.connected().count() >= self.datanodes.iter().filter(is_expected).count().max(1)
    }

    /// Returns how many of the datanodes are connected.
    pub fn how_connected(&self) -> Connected {
        match self.connected().next() {
            None => Connected::None,
            Some(_) if self.is_mostly_connected() => Connected::Most,
            Some(_) => Connected::Few,
        }
    }

    /// Returns the datanodes whose address another one has taken. They have probably lost their disks, so repair does not
    /// wait for them; but they may return at another address with all their replicas.
    pub fn replaced(&self) -> BTreeSet<u32> {
        let mut away: BTreeMap<&str, Vec<(u32, Option<u64>)>> = BTreeMap::new();
        for (&node, entry) in self.datanodes.iter().filter(|(_, entry)| entry.stream.is_none()) {
            away.entry(&entry.record.address).or_default().push((node, entry.last_message_ms));
        }
        let predecessors = self.datanodes.values().flat_map(|entry| {
            let same_address = away.get(entry.record.address.as_str()).into_iter().flatten();
            same_address.filter(|(_, last_ms)| *last_ms < entry.last_message_ms).map(|(node, _)| *node)
        });
        predecessors.collect()
    }

    /// Returns the liveness as of the last round; `Unknown` for a datanode that registered since.
    pub fn liveness(&self, node: u32) -> Liveness {
        self.nodes.get(&node).map_or(Liveness::Unknown, |node| node.liveness)
    }

    /// Whether a datanode is dead, and no maintenance explains that.
    pub fn is_given_up(&self, node: u32) -> bool {
        self.nodes.get(&node).is_some_and(Node::is_given_up)
    }

    #[cfg(test)]
    pub fn live(&self) -> u64 {
        self.nodes.values().filter(|node| node.liveness == Liveness::Live).count() as u64
    }
}

/// Returns the administrative state in effect now: a maintenance ends when its time is over.
fn admin_state(record: &Datanode, now_ns: i64) -> AdminState {
    match record.admin() {
        AdminState::Maintenance if now_ns >= record.until_ns => AdminState::Normal,
        state => state,
    }
}

/// Whether a node's replicas count differently. Those of one that is unknown count as there.
fn counts_differently(before: Liveness, now: Liveness) -> bool {
    before != now && !(before == Liveness::Unknown && now == Liveness::Live)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_and_decommissioned_datanodes_are_not_waited_for() {
        let mut registry = DatanodeRegistry::default();
        let entry = |address: &str, admin: AdminState| DatanodeEntry {
            record: Datanode { address: address.into(), admin: admin.into(), ..Datanode::default() },
            ..DatanodeEntry::default()
        };
        registry.datanodes.extend((1..=2).map(|node| (node, entry("old:1", AdminState::Decommissioning))));
        assert!(!registry.is_mostly_connected(), "none is connected");
        registry.datanodes.extend((3..=4).map(|node| (node, entry("a:1", AdminState::Normal))));
        let stream = Some(Stream { id: 1, outgoing: mpsc::channel(1).0, _alive: oneshot::channel().0 });
        let successor =
            DatanodeEntry { stream, last_message_ms: Some(1), ..entry("a:1", AdminState::Normal) };
        registry.datanodes.extend([(5, successor), (6, entry("b:1", AdminState::Normal))]);
        assert!(registry.is_mostly_connected(), "one of two");
        registry.datanodes.insert(7, entry("c:1", AdminState::Maintenance));
        assert!(!registry.is_mostly_connected(), "one of three");
    }

    #[test]
    fn the_wait_for_a_dead_datanode_grows_with_its_data_and_goes_on_under_the_next_leader() {
        let (mut registry, settings) = (DatanodeRegistry::default(), Settings::default());
        let entry = |node: u32, bytes: u64, silent_ms, admin: AdminState| {
            let record = Datanode { address: node.to_string(), admin: admin.into(), ..Datanode::default() };
            (node, DatanodeEntry { record, past: Past { bytes, silent_ms }, ..DatanodeEntry::default() })
        };
        registry.datanodes.extend([
            entry(1, 1 << 30, 0, AdminState::Normal),
            entry(2, 100 << 30, 0, AdminState::Normal),
            entry(3, 240 << 40, 0, AdminState::Normal),
            entry(4, 240 << 40, 850_000, AdminState::Normal),
            entry(5, 240 << 40, 0, AdminState::Decommissioning),
        ]);
        registry.evaluate_liveness(0, Now { ms: 1000, ns: 0 }, &settings, &BTreeMap::new());
        assert!(registry.doubts_a_death(), "the fourth counts as there, and probably is not");
        for (second, awaited) in [(10, &[2, 3, 4][..]), (60, &[2, 3]), (101, &[3]), (900, &[])] {
            let changed =
                registry.evaluate_liveness(0, Now { ms: second * 1000, ns: 0 }, &settings, &BTreeMap::new());
            assert!(
                !changed.is_empty() && registry.nodes.values().all(|node| node.liveness == Liveness::Dead)
            );
            let found = registry.nodes.iter().filter(|(_, node)| node.is_awaited).map(|(id, _)| *id);
            assert_eq!(found.collect::<Vec<_>>(), awaited, "after {second} s");
            assert!(!registry.doubts_a_death());
        }
    }

    #[test]
    fn an_unreachable_datanode_is_dead_if_others_can_be_reached() {
        let mut registry = DatanodeRegistry::default();
        for node in 1..=2 {
            let entry = registry.datanodes.entry(node).or_default();
            entry.last_message_ms = Some(0);
            (0..9).for_each(|prober| entry.reachability.failed(prober, "no route".into(), 0, 0));
        }
        for (reached, expected) in [(0, Liveness::Live), (2, Liveness::Dead), (1, Liveness::Live)] {
            registry.datanodes.entry(reached).and_modify(|entry| entry.reachability.succeeded(0));
            registry.evaluate_liveness(0, Now { ms: 1, ns: 0 }, &Settings::default(), &BTreeMap::new());
            assert_eq!((registry.liveness(1), registry.nodes[&1].is_awaited), (expected, false));
        }
    }

    #[test]
    fn a_silent_datanode_in_maintenance_is_dead_and_awaited_until_it_is_replaced() {
        let mut registry = DatanodeRegistry::default();
        let admin = AdminState::Maintenance.into();
        registry.load(vec![(1, Datanode { admin, until_ns: i64::MAX, ..Datanode::default() })]);
        let evaluate = |registry: &mut DatanodeRegistry| {
            registry.evaluate_liveness(0, Now { ms: 60_000, ns: 0 }, &Settings::default(), &BTreeMap::new());
            (registry.liveness(1), registry.nodes[&1].is_awaited, registry.members)
        };
        assert_eq!(evaluate(&mut registry), (Liveness::Dead, true, 1));

        // A new datanode reports from the same address.
        registry.datanodes.entry(2).or_default().last_message_ms = Some(60_000);
        assert_eq!(evaluate(&mut registry), (Liveness::Dead, false, 1));
    }
}
