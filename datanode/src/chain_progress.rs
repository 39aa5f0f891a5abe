//! Progress of a chain as one of its datanodes sees it: what may be acknowledged, and which part is overdue.
//!
//! Uses no clock, no socket and no disk. The rules are:
//!
//! - An offset is acknowledged when the own disk and all downstream datanodes have reached it.
//! - A datanode answers for its own disk. While it owes an acknowledgement it sends heartbeats, so that the
//!   upstream peer can tell a slow disk from a dead machine.
//! - A downstream datanode counts as dead when it is silent.

use std::time::{Duration, Instant};

use cairn_host::net::max_transfer_time;
use cairn_proto::limits::MAX_PAYLOAD;

/// Maximum number of missed heartbeats.
const MAX_MISSED_HEARTBEATS: u32 = 4;

/// Offsets in a chunk up to which bytes are written and synced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Offsets {
    /// Bytes written.
    pub length: u64,
    /// Bytes written and synced.
    pub synced: u64,
    /// Number of requests for a grant. They have the time limits of appends.
    pub grants: u64,
}

impl Offsets {
    fn min(self, other: Offsets) -> Offsets {
        Offsets {
            length: self.length.min(other.length),
            synced: self.synced.min(other.synced),
            grants: self.grants.min(other.grants),
        }
    }

    fn max(self, other: Offsets) -> Offsets {
        Offsets {
            length: self.length.max(other.length),
            synced: self.synced.max(other.synced),
            grants: self.grants.max(other.grants),
        }
    }

    /// Whether appends or grants are outstanding.
    fn is_behind(self, requested: Offsets) -> bool {
        self.length < requested.length || self.grants < requested.grants
    }

    fn covers(self, other: Offsets) -> bool {
        self.min(other) == other
    }
}

/// Longest times without progress.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// For appends.
    pub append: Duration,
    /// For syncs, and for appends while a sync is under way, because they may have to wait for it.
    pub sync: Duration,
    /// Longest silence of a downstream datanode.
    pub silence: Duration,
}

/// Progress of the own disk, or of all downstream datanodes, on the requested offsets.
#[derive(Debug, Clone, Copy)]
struct StageProgress {
    reached: Offsets,
    /// Since when outstanding appends have made no progress.
    appending: Option<Instant>,
    /// Since when outstanding syncs have made no progress.
    syncing: Option<Instant>,
}

impl StageProgress {
    fn request(&mut self, requested: Offsets, now: Instant) {
        if self.reached.is_behind(requested) {
            self.appending.get_or_insert(now);
        }
        if self.reached.synced < requested.synced {
            self.syncing.get_or_insert(now);
        }
    }

    fn advance(&mut self, offsets: Offsets, requested: Offsets, now: Instant) {
        let before = self.reached;
        self.reached = before.max(offsets);
        if self.reached == before {
            return;
        }
        // Appends may have waited for the sync that has just ended: their time limit starts again.
        self.appending = self.reached.is_behind(requested).then_some(now);
        if self.reached.synced != before.synced {
            self.syncing = (self.reached.synced < requested.synced).then_some(now);
        }
    }

    /// Returns since when an append or a sync is outstanding.
    fn since(&self) -> Option<Instant> {
        self.appending.into_iter().chain(self.syncing).min()
    }

    /// Returns the time limit that is exceeded, if any.
    fn overdue(&self, limits: Limits, now: Instant) -> Option<Duration> {
        let limit = if self.syncing.is_some() { limits.sync } else { limits.append };
        let exceeds = |since: Option<Instant>| since.is_some_and(|since| now.duration_since(since) > limit);
        (exceeds(self.appending) || exceeds(self.syncing)).then_some(limit)
    }
}

#[derive(Debug)]
struct DownstreamProgress {
    progress: StageProgress,
    /// When its last message arrived.
    last_message: Instant,
    /// Its heartbeat interval while it owes an acknowledgement.
    heartbeat: Duration,
}

/// Progress of a chain on one datanode; see the module.
#[derive(Debug)]
pub struct ChainProgress {
    /// Offsets that the upstream peer requested, of the own disk and of all downstream datanodes.
    requested: Offsets,
    disk: StageProgress,
    downstream: Option<DownstreamProgress>,
    /// Offsets that were last acknowledged to the upstream peer.
    acked: Offsets,
    /// When they were sent, or when a request arrived after everything had been acknowledged.
    sent_at: Instant,
    /// Appends may wait for the device, as syncs do.
    uses_direct_io: bool,
}

impl ChainProgress {
    /// Creates the state for the last datanode of a chain, for a chunk of `length` bytes.
    pub fn new(length: u64, now: Instant) -> ChainProgress {
        let start = Offsets { length, synced: 0, grants: 0 };
        let disk = StageProgress { reached: start, appending: None, syncing: None };
        ChainProgress {
            requested: start,
            disk,
            downstream: None,
            acked: start,
            sent_at: now,
            uses_direct_io: false,
        }
    }

    /// Adds downstream datanodes, the first of which promised the interval `heartbeat`.
    pub fn before(self, heartbeat: Duration) -> ChainProgress {
        let downstream = DownstreamProgress { progress: self.disk, last_message: self.sent_at, heartbeat };
        ChainProgress { downstream: Some(downstream), ..self }
    }

    /// Records an append up to `end`, which is forwarded downstream first.
    pub fn append(&mut self, end: u64, now: Instant) {
        self.request(Offsets { length: end, synced: 0, grants: 0 }, now);
    }

    /// Records a request for a grant, which is forwarded downstream first.
    pub fn ask_grant(&mut self, now: Instant) {
        self.request(Offsets { grants: self.requested.grants + 1, ..Offsets::default() }, now);
    }

    /// Records that the own disk has answered it.
    pub fn granted(&mut self, now: Instant) {
        self.disk.advance(
            Offsets { grants: self.requested.grants, ..Offsets::default() },
            self.requested,
            now,
        );
    }

    /// Gives the own disk the time of a sync for all further appends: a busy hard disk can pause for seconds.
    pub fn use_direct_io(&mut self) {
        self.uses_direct_io = true;
    }

    /// Records that the append is now being written to the own disk.
    pub fn write(&mut self, now: Instant) {
        self.disk.request(self.requested, now);
    }

    /// Records a request to sync all appends so far on all disks.
    pub fn sync(&mut self, now: Instant) {
        self.request(Offsets { length: 0, synced: self.requested.length, grants: 0 }, now);
        self.disk.request(self.requested, now);
    }

    fn request(&mut self, offsets: Offsets, now: Instant) {
        if !self.owes() {
            self.sent_at = now;
        }
        self.requested = self.requested.max(offsets);
        if let Some(downstream) = &mut self.downstream {
            downstream.progress.request(self.requested, now);
        }
    }

    /// Records that the own disk holds `length` bytes.
    pub fn written(&mut self, length: u64, now: Instant) {
        self.disk.advance(Offsets { length, synced: 0, grants: 0 }, self.requested, now);
    }

    /// Records a finished sync of the own disk that covers `length` bytes.
    pub fn synced(&mut self, length: u64, now: Instant) {
        self.disk.advance(Offsets { length: 0, synced: length, grants: 0 }, self.requested, now);
    }

    /// Records an acknowledgement from downstream; `false` if its offsets cannot have been reached.
    pub fn heard(&mut self, offsets: Offsets, now: Instant) -> bool {
        let Some(downstream) = &mut self.downstream else { return false };
        if self.requested.is_behind(offsets) || offsets.synced > offsets.length {
            return false;
        }
        downstream.last_message = now;
        downstream.progress.advance(offsets, self.requested, now);
        true
    }

    /// Whether the upstream peer waits for an acknowledgement.
    pub fn owes(&self) -> bool {
        !self.acked.covers(self.requested)
    }

    /// Returns the offsets to acknowledge now, if they have changed.
    pub fn news(&mut self, now: Instant) -> Option<Offsets> {
        let downstream =
            self.downstream.as_ref().map_or(self.disk.reached, |downstream| downstream.progress.reached);
        let mut reached = self.disk.reached.min(downstream);
        // A sync may end before the bytes that it covers are recorded as written.
        reached.synced = reached.synced.min(reached.length);
        if reached == self.acked {
            return None;
        }
        (self.acked, self.sent_at) = (reached, now);
        Some(reached)
    }

    /// Returns the offsets to acknowledge once more, as a heartbeat, if nothing was sent for `every`.
    /// `receives`: part of a frame has arrived, so that the upstream peer waits although nothing seems to be
    /// owed.
    pub fn heartbeat(&mut self, every: Duration, receives: bool, now: Instant) -> Option<Offsets> {
        if !(self.owes() || receives) || now.duration_since(self.sent_at) < every {
            return None;
        }
        self.sent_at = now;
        Some(self.acked)
    }

    /// Returns the time limit that the own disk has exceeded, if any.
    pub fn disk_overdue(&self, limits: Limits, now: Instant) -> Option<Duration> {
        let append = if self.uses_direct_io { limits.sync } else { limits.append };
        self.disk.overdue(Limits { append, ..limits }, now)
    }

    /// Returns the time limit that the downstream datanodes have exceeded, if any.
    pub fn below_overdue(&self, limits: Limits, now: Instant) -> Option<Duration> {
        let downstream = self.downstream.as_ref()?;
        // The downstream datanode answers for its disk, and names a datanode at fault behind it. If it does
        // neither, waiting still ends after this time.
        let unsynced = self.requested.length.saturating_sub(downstream.progress.reached.synced);
        let stuck = limits.sync + limits.append + max_transfer_time(unsynced.min(MAX_PAYLOAD as u64));
        let silence = limits.silence.max(downstream.heartbeat * MAX_MISSED_HEARTBEATS);
        let silent = now.duration_since(downstream.progress.since()?.max(downstream.last_message)) > silence;
        silent
            .then_some(silence)
            .or_else(|| downstream.progress.overdue(Limits { append: stuck, sync: stuck, silence }, now))
    }

    /// Whether the downstream datanodes owe a sync.
    pub fn below_syncs(&self) -> bool {
        self.downstream.as_ref().is_some_and(|downstream| downstream.progress.syncing.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        append: Duration::from_secs(1),
        sync: Duration::from_secs(15),
        silence: Duration::from_secs(2),
    };
    const BEAT: Duration = Duration::from_millis(200);

    /// Points in time, in milliseconds.
    fn clock() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |millis| start + Duration::from_millis(millis)
    }

    fn offsets(length: u64, synced: u64) -> Offsets {
        Offsets { length, synced, grants: 0 }
    }

    #[test]
    fn acknowledged_is_what_the_own_disk_and_all_below_have_reached() {
        let at = clock();
        let mut link = ChainProgress::new(0, at(0)).before(BEAT);
        link.append(10, at(1));
        link.written(10, at(2));
        assert_eq!(link.news(at(2)), None);
        assert!(link.heard(offsets(7, 0), at(3)));
        assert_eq!(link.news(at(3)), Some(offsets(7, 0)));
        assert_eq!(link.news(at(3)), None);
        assert!(!link.heard(offsets(11, 0), at(3)), "bytes that were never sent");
        assert!(!link.heard(offsets(7, 8), at(3)), "on disk and not written");
        link.sync(at(4));
        link.append(20, at(5));
        assert!(link.heard(offsets(20, 10), at(6)));
        assert_eq!(link.news(at(6)), Some(offsets(10, 0)));
        // The sync ended before the append under way was recorded.
        link.synced(15, at(7));
        assert_eq!(link.news(at(7)), Some(offsets(10, 10)));
        link.written(20, at(8));
        assert_eq!(link.news(at(8)), Some(offsets(20, 10)));
        assert!(!link.owes());
    }

    #[test]
    fn direct_io_has_the_timeout_of_a_sync() {
        let at = clock();
        let mut link = ChainProgress::new(0, at(0));
        link.append(10, at(0));
        link.write(at(0));
        assert_eq!(link.disk_overdue(LIMITS, at(3000)), Some(LIMITS.append));
        link.use_direct_io();
        assert_eq!(link.disk_overdue(LIMITS, at(3000)), None);
        assert_eq!(link.disk_overdue(LIMITS, at(16_000)), Some(LIMITS.sync));
    }

    #[test]
    fn a_datanode_that_owes_an_acknowledgement_sends_heartbeats() {
        let at = clock();
        let mut link = ChainProgress::new(5, at(0));
        assert_eq!(link.heartbeat(BEAT, false, at(10_000)), None, "nobody waits");
        link.append(9, at(10_000));
        link.write(at(10_000));
        assert_eq!(link.heartbeat(BEAT, false, at(10_100)), None, "not yet");
        assert_eq!(link.heartbeat(BEAT, false, at(10_200)), Some(offsets(5, 0)));
        assert_eq!(link.heartbeat(BEAT, false, at(10_300)), None);
        link.written(9, at(10_300));
        assert_eq!(link.news(at(10_300)), Some(offsets(9, 0)));
        assert_eq!(link.heartbeat(BEAT, false, at(20_000)), None);
        assert_eq!(
            link.heartbeat(BEAT, true, at(20_000)),
            Some(offsets(9, 0)),
            "a long frame arrives slowly"
        );
    }

    #[test]
    fn a_slow_disk_has_the_time_of_a_sync_and_a_silent_machine_has_not() {
        let at = clock();
        let mut link = ChainProgress::new(0, at(0)).before(BEAT);
        link.append(10, at(0));
        link.written(10, at(0));
        link.sync(at(0));
        assert!(link.below_syncs());
        for second in 1..=10 {
            assert!(link.heard(offsets(0, 0), at(second * 1000 - 100)));
            assert_eq!(link.below_overdue(LIMITS, at(second * 1000)), None);
            assert_eq!(link.disk_overdue(LIMITS, at(second * 1000)), None);
        }
        assert_eq!(link.below_overdue(LIMITS, at(11_900)), None);
        assert_eq!(link.below_overdue(LIMITS, at(11_901)), Some(LIMITS.silence), "since the last word");
        assert_eq!(link.disk_overdue(LIMITS, at(15_001)), Some(LIMITS.sync));
        // A datanode that sends heartbeats but makes no progress does not hold the chain for ever either.
        assert!(link.heard(offsets(0, 0), at(16_001)));
        assert_eq!(link.below_overdue(LIMITS, at(16_001)), Some(LIMITS.append + LIMITS.sync));
    }

    #[test]
    fn an_append_that_has_waited_for_a_sync_gets_its_time_anew() {
        let at = clock();
        let mut link = ChainProgress::new(0, at(0));
        link.append(10, at(0));
        link.written(10, at(0));
        link.sync(at(1));
        link.append(20, at(14_000));
        link.write(at(14_000));

        link.synced(10, at(15_000));
        assert_eq!(link.disk_overdue(LIMITS, at(16_000)), None);
        assert_eq!(link.disk_overdue(LIMITS, at(16_001)), Some(LIMITS.append));
    }

    #[test]
    fn a_sync_that_does_not_end_is_noticed_while_appends_go_on() {
        let at = clock();
        let mut link = ChainProgress::new(0, at(0));
        link.append(1, at(0));
        link.written(1, at(0));
        link.sync(at(0));
        for second in 1..=15 {
            link.append(1 + second, at(second * 1000));
            link.write(at(second * 1000));
            link.written(1 + second, at(second * 1000));
            assert_eq!(link.disk_overdue(LIMITS, at(second * 1000)), None);
        }
        assert_eq!(link.disk_overdue(LIMITS, at(15_001)), Some(LIMITS.sync));
    }

    #[test]
    fn the_own_disk_has_all_its_time_once_the_links_below_have_the_bytes() {
        let at = clock();
        let mut link = ChainProgress::new(0, at(0)).before(BEAT);
        link.append(10, at(0));
        assert_eq!(link.disk_overdue(LIMITS, at(5000)), None, "the link below does not take them");
        link.write(at(5000));
        assert_eq!(link.disk_overdue(LIMITS, at(6000)), None);
        assert_eq!(link.disk_overdue(LIMITS, at(6001)), Some(LIMITS.append));
    }

    #[test]
    fn a_repeated_append_or_sync_leaves_nothing_to_acknowledge() {
        let at = clock();
        let mut link = ChainProgress::new(0, at(0)).before(BEAT);
        link.sync(at(0));
        assert!(!link.owes());
        link.append(3, at(0));
        link.sync(at(0));
        link.written(3, at(0));
        link.synced(3, at(0));
        assert!(link.heard(offsets(3, 3), at(0)));
        assert_eq!(link.news(at(0)), Some(offsets(3, 3)));
        link.sync(at(1));
        link.append(3, at(1));
        assert!(!link.owes());
        assert_eq!(link.below_overdue(LIMITS, at(100_000)), None);
    }
}
