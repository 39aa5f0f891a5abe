//! Datanodes as the leader knows them: their records, and their reports since the leadership began.

use std::collections::{BTreeMap, BTreeSet};

use cairn_planner::commit_recovery::Connected;
use cairn_planner::liveness::{self, LivenessTimeouts};
use cairn_planner::{Node, Nodes, space};
use cairn_proto::control::{DiskSpace, FileSystem, NamenodeMessage};
use cairn_proto::fs::{AdminState, DrainingDirectory, FailedDirectory, IoCounters, Liveness, ScrubInfo};
use cairn_proto::store::Datanode;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

/// Maximum number of scrubs queued for one datanode.
const MAX_QUEUED_SCRUBS: usize = 16;
/// Time without a stream after which a live datanode becomes suspect: it looks for the leader every 200 ms.
const RECONNECT_MS: u64 = 500;

/// The sending side of a datanode's stream.
pub(super) type Outgoing = mpsc::Sender<Result<NamenodeMessage, Status>>;

/// An open stream of a datanode. Dropping it ends the stream's task.
#[derive(Debug)]
pub(super) struct Stream {
    pub id: u64,
    pub outgoing: Outgoing,
    pub _alive: oneshot::Sender<()>,
}

/// One registered datanode.
#[derive(Debug, Default)]
pub(super) struct DatanodeEntry {
    pub record: Datanode,
    /// Version of its program; empty until it registers with this leader.
    pub version: String,
    pub last_message_ms: Option<u64>,
    pub space: Option<DiskSpace>,
    /// The file systems that it is on, as last reported.
    pub file_systems: Vec<FileSystem>,
    /// Progress of its scrub, as last reported.
    pub scrub: Option<ScrubInfo>,
    /// Its failed data directories, as last reported.
    pub failed: Vec<FailedDirectory>,
    /// Its data directories that are being drained into the others, as last reported.
    pub draining: Vec<DrainingDirectory>,
    /// Its I/O counters since its start, as last reported.
    pub traffic: Option<IoCounters>,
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
    /// When to request the full inventory again.
    pub inventory_due_ms: Option<u64>,
    /// How much of its inventory was compared with the records since its stream opened.
    pub report: ReportProgress,
}

/// Progress of a datanode's full report. Before its end, a replica that the log places there may be missing.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReportProgress {
    /// Reported for chunks below this id.
    Below(u64),
    /// Reported for all chunks.
    Whole,
}

impl Default for ReportProgress {
    fn default() -> ReportProgress {
        ReportProgress::Below(0)
    }
}

impl ReportProgress {
    /// Adds a page that covers chunks from `first` on and below `next`; 0 is the end.
    pub fn extend(&mut self, first: u64, next: u64) {
        let ReportProgress::Below(known) = *self else { return };
        if first <= known {
            *self = if next == 0 { ReportProgress::Whole } else { ReportProgress::Below(known.max(next)) };
        }
    }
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
        self.checks.clear();
        self.rechecked.clear();
        self.deletes.clear();
        self.inventory_due_ms = None;
        self.report = ReportProgress::default();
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

    /// Requests the inventory at `at_ms`, or earlier if that was planned already.
    pub fn schedule_inventory(&mut self, at_ms: u64) {
        self.inventory_due_ms = Some(self.inventory_due_ms.map_or(at_ms, |already| already.min(at_ms)));
    }
}

/// Maximum number of directories stored per datanode, and maximum number of characters in each text.
const MAX_FAILED_DIRS: (usize, usize) = (64, 512);

/// Limits a datanode's report of its failed directories.
pub(super) fn truncate_failed(mut failed: Vec<FailedDirectory>) -> Vec<FailedDirectory> {
    failed.truncate(MAX_FAILED_DIRS.0);
    for one in &mut failed {
        one.path = one.path.chars().take(MAX_FAILED_DIRS.1).collect();
        one.cause = one.cause.chars().take(MAX_FAILED_DIRS.1).collect();
    }
    failed
}

/// Limits a datanode's report of the directories that it drains.
pub(super) fn truncate_draining(mut draining: Vec<DrainingDirectory>) -> Vec<DrainingDirectory> {
    draining.truncate(MAX_FAILED_DIRS.0);
    draining.iter_mut().for_each(|one| one.path = one.path.chars().take(MAX_FAILED_DIRS.1).collect());
    draining
}

/// Maximum number of file systems stored per datanode.
const MAX_FILE_SYSTEMS: usize = 256;

/// Limits a datanode's report of its file systems.
pub(super) fn truncate_file_systems(mut file_systems: Vec<FileSystem>) -> Vec<FileSystem> {
    file_systems.truncate(MAX_FILE_SYSTEMS);
    file_systems
}

/// Maximum number of checks, and of deletions, queued for one datanode; its next inventory finds the rest.
pub(super) const MAX_QUEUED_CHECKS: usize = 100_000;

/// Why the replicas of a datanode count differently.
#[derive(Debug, Clone, Copy)]
pub(super) enum DatanodeChange {
    /// Replicas may be lost, or back.
    Liveness,
    /// Only the administrative state changed, which loses no replica.
    AdminState,
}

/// All registered datanodes, and the planners' view of them.
#[derive(Debug, Default)]
pub(super) struct DatanodeRegistry {
    pub datanodes: BTreeMap<u32, DatanodeEntry>,
    pub nodes: Nodes,
    /// Delay before a datanode's inventory is requested again to settle a doubt.
    inventory_delay_ms: u64,
}

impl DatanodeRegistry {
    pub fn new(inventory_delay_ms: u64) -> DatanodeRegistry {
        DatanodeRegistry { inventory_delay_ms, ..DatanodeRegistry::default() }
    }

    /// Requests the inventory of a datanode again after a delay.
    pub fn request_inventory(&mut self, node: u32, now_ms: u64) {
        let at_ms = now_ms + self.inventory_delay_ms;
        if let Some(entry) = self.datanodes.get_mut(&node) {
            entry.schedule_inventory(at_ms);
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

    /// Updates the datanodes from their records. A record is never removed.
    pub fn load(&mut self, records: Vec<(u32, Datanode)>) {
        for (node, record) in records {
            self.datanodes.entry(node).or_default().record = record;
        }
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
    }

    /// Updates the liveness of all datanodes. Returns the nodes whose replicas count differently now.
    pub fn evaluate_liveness(
        &mut self,
        since_ms: u64,
        (now_ms, now_ns): (u64, i64),
        timeouts: LivenessTimeouts,
        reserved: &BTreeMap<u32, u64>,
    ) -> Vec<(u32, DatanodeChange)> {
        let mut changed = Vec::new();
        // When the last message came from each address.
        let mut latest: BTreeMap<&str, u64> = BTreeMap::new();
        for entry in self.datanodes.values() {
            if let Some(at_ms) = entry.last_message_ms {
                let last = latest.entry(&entry.record.address).or_default();
                *last = at_ms.max(*last);
            }
        }
        for (&id, entry) in &self.datanodes {
            let mut liveness = liveness::evaluate(entry.last_message_ms, since_ms, now_ms, timeouts);
            let later = latest.get(entry.record.address.as_str()).copied();
            if entry.stream.is_none() && later > entry.last_message_ms {
                // A datanode that lost its disk returns under a new id, so the old id never returns.
                liveness = Liveness::Dead;
            }
            if liveness == Liveness::Live && entry.is_lost(now_ms) {
                liveness = Liveness::Suspect;
            }
            let admin = admin_state(&entry.record, now_ns);
            if liveness == Liveness::Dead && admin == AdminState::Maintenance {
                // The datanode is expected back: a chunk is repaired only if it is down to its last replica.
                liveness = Liveness::Suspect;
            }
            let free = entry.space.as_ref().map_or(entry.record.capacity, |space| space.available);
            let now = Node {
                liveness,
                admin,
                host: entry.record.host.clone(),
                rack: entry.record.rack.clone(),
                available: free.saturating_sub(reserved.get(&id).copied().unwrap_or(0)),
                kept: entry.space.as_ref().map_or(0, |space| space.kept),
                capacity: entry.space.as_ref().map_or(entry.record.capacity, |space| space.capacity),
                non_replica: entry.space.as_ref().map_or(0, |space| {
                    space.capacity.saturating_sub(space.available).saturating_sub(space.used)
                }),
            };
            // The scan of all chunks covers the replicas of a node that is new here.
            let Some(before) = self.nodes.insert(id, now) else { continue };
            if counts_differently(before.liveness, liveness) {
                changed.push((id, DatanodeChange::Liveness));
            } else if before.admin != admin {
                changed.push((id, DatanodeChange::AdminState));
            }
        }
        changed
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

    /// Returns the datanodes with a stream.
    pub fn connected(&self) -> impl Iterator<Item = u32> + '_ {
        self.datanodes.iter().filter(|(_, entry)| entry.stream.is_some()).map(|(node, _)| *node)
    }

    /// Whether most datanodes are connected, so that the others are probably not just starting. Those that are
    /// gone for good do not count: their records stay, and would be the majority one day.
    pub fn is_mostly_connected(&self) -> bool {
        let is_expected = |&(&node, entry): &(&u32, &DatanodeEntry)| {
            entry.stream.is_none()
                && entry.record.admin() != AdminState::Decommissioning
                && !self.is_replaced(node)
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

    /// Whether another datanode has taken the address of this one, which lost its disk and never returns.
    pub fn is_replaced(&self, node: u32) -> bool {
        let Some(entry) = self.datanodes.get(&node).filter(|entry| entry.stream.is_none()) else {
            return false;
        };
        let is_successor = |other: &DatanodeEntry| {
            other.record.address == entry.record.address && other.last_message_ms > entry.last_message_ms
        };
        self.datanodes.values().any(is_successor)
    }

    /// Returns the liveness as of the last round; `Unknown` for a datanode that registered since.
    pub fn liveness(&self, node: u32) -> Liveness {
        self.nodes.get(&node).map_or(Liveness::Unknown, |node| node.liveness)
    }

    /// Whether a node has had no stream for `duration_ms`, whatever its liveness.
    pub fn is_away(&self, node: u32, duration_ms: u64, now_ms: u64) -> bool {
        let entry = self.datanodes.get(&node).filter(|entry| entry.stream.is_none());
        let lost_ms = entry.and_then(|entry| entry.lost_ms);
        lost_ms.is_some_and(|lost| now_ms >= lost.saturating_add(duration_ms))
    }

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

/// Whether a node's replicas count differently. A new leader's first scan covers the change from unknown to
/// live.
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
    fn an_account_is_whole_when_its_pages_tile_all_ids() {
        let mut account = ReportProgress::default();
        account.extend(5, 6);
        assert_eq!(account, ReportProgress::Below(0), "news of one chunk");
        account.extend(10_000, 0);
        assert_eq!(account, ReportProgress::Below(0), "a page is missing");
        account.extend(0, 10_000);
        account.extend(10_000, 10_001);
        account.extend(10_000, 20_000);
        account.extend(7, 8);
        assert_eq!(account, ReportProgress::Below(20_000));
        account.extend(20_000, 0);
        account.extend(0, 10_000);
        assert_eq!(account, ReportProgress::Whole);
    }
}
