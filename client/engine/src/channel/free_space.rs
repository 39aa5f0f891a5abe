//! The free space of the cluster, as the leader last reported it.
//!
//! A write is usually acknowledged before the datanodes have its bytes. Where space is scarce, it waits for them instead:
//! the error of a later `close` is one that many programs do not look at.

use std::collections::VecDeque;
use std::time::Duration;

use cairn_proto::fs;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use super::Channel;

/// Time for which a write waits for a report.
const QUERY_TIMEOUT: Duration = Duration::from_millis(200);
/// The same for a write that is about to be rejected: a late report is better than a wrong error.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after a query without an answer in which the last report counts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Rate at which all clients together may fill a cluster, in bytes per second.
const FILL_RATE: u64 = 4 << 30;
/// Shortest and longest time for which a report counts.
const REPORT_TTL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// Space is scarce if each replica has less room than this, in bytes ...
const SCARCE_BELOW: u64 = 256 << 20;
/// ... and less than one part in so many of the capacity.
const SCARCE_PART: u64 = 8;
/// Time after which a report shows written bytes: they are sent, and the datanodes tell the leader.
const REPORT_LAG: Duration = Duration::from_secs(3);

/// The free space and the capacity for new files, in bytes that count each replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SpaceReport {
    available: u64,
    /// The part of `available` that is not garbage. Only this is certain: a compaction can find no room, or take too long.
    free: u64,
    capacity: u64,
    replicas: u64,
}

impl SpaceReport {
    fn of(stats: &fs::FsStats) -> SpaceReport {
        let replicas = u64::from(stats.default_replication.max(1));
        let free = stats.available.saturating_sub(stats.garbage);
        SpaceReport { available: stats.available, free, capacity: stats.capacity, replicas }
    }

    /// Returns the time for which the report counts: the cluster cannot be full much earlier.
    fn ttl(self) -> Duration {
        let (shortest, longest) = REPORT_TTL;
        Duration::from_secs(self.free / FILL_RATE).clamp(shortest, longest)
    }

    /// Returns the report after `bytes` more have been written.
    fn after(self, bytes: u64) -> SpaceReport {
        let [available, free] =
            [self.available, self.free].map(|room| room.saturating_sub(bytes.saturating_mul(self.replicas)));
        SpaceReport { available, free, ..self }
    }

    fn is_scarce(self) -> bool {
        self.free < (self.capacity / SCARCE_PART).min(SCARCE_BELOW * self.replicas)
    }

    /// Returns the free space, in bytes that count each replica.
    pub(crate) fn available(self) -> u64 {
        self.available
    }

    /// Whether the datanodes have space for all replicas of a file of `bytes`.
    pub(crate) fn has_room(self, bytes: u64) -> bool {
        self.available / self.replicas >= bytes
    }
}

/// The last report, and when a query for one had no answer.
#[derive(Debug, Default)]
pub(super) struct FreeSpace {
    known: Mutex<Known>,
    /// Held during a query, so that concurrent writes send one.
    querying: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Known {
    report: Option<(SpaceReport, Instant)>,
    failed: Option<Instant>,
    /// Bytes that this client has written and that the report may lack, each with the start of their second.
    written: VecDeque<(Instant, u64)>,
}

impl Known {
    fn note_written(&mut self, bytes: u64, now: Instant) {
        match self.written.back_mut() {
            Some((since, sum)) if now < *since + Duration::from_secs(1) => *sum += bytes,
            _ => self.written.push_back((now, bytes)),
        }
        // Without reports, as in a client that never asks for one.
        self.forget_written_before(now, REPORT_TTL.1 + REPORT_LAG);
    }

    fn forget_written_before(&mut self, now: Instant, age: Duration) {
        while self.written.front().is_some_and(|(since, _)| *since + age < now) {
            self.written.pop_front();
        }
    }

    /// A single writer can use up what is left of a small cluster before a report shows it.
    fn is_scarce(&self) -> bool {
        let written = self.written.iter().map(|(_, bytes)| bytes).sum();
        self.report.is_some_and(|(report, _)| report.after(written).is_scarce())
    }

    /// Returns what is known at `now`, if that is enough; `None`: the leader has to be asked.
    fn current(&self, now: Instant) -> Option<Option<SpaceReport>> {
        let is_current = self.report.is_some_and(|(report, at)| now < at + report.ttl());
        let has_failed_lately = self.failed.is_some_and(|failed| now < failed + RETRY_DELAY);
        (is_current || has_failed_lately).then(|| self.report.map(|(report, _)| report))
    }
}

impl FreeSpace {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    /// Records what a leader has reported, in answer to any query for it. One that has no datanodes yet knows nothing.
    pub(super) fn record(&self, stats: &fs::FsStats) {
        let now = Instant::now();
        if stats.capacity > 0 {
            let mut known = self.known();
            (known.report, known.failed) = (Some((SpaceReport::of(stats), now)), None);
            known.forget_written_before(now, REPORT_LAG);
        } else {
            self.known().failed = Some(now);
        }
    }
}

impl Channel {
    /// Returns the free space; `None` if no leader has reported it in time.
    pub(crate) async fn free_space(&self) -> Option<SpaceReport> {
        let space = &self.shared.space;
        if let Some(report) = space.known().current(Instant::now()) {
            return report;
        }
        let _one = space.querying.lock().await;
        if let Some(report) = space.known().current(Instant::now()) {
            return report;
        }
        self.query_free_space(QUERY_TIMEOUT).await
    }

    /// As [`Channel::free_space`], but asks the leader in any case: another client may just have removed files.
    pub(crate) async fn refresh_free_space(&self) -> Option<SpaceReport> {
        self.query_free_space(REFRESH_TIMEOUT).await
    }

    /// Asks the leader. Returns the last report if it does not answer within `patience`.
    async fn query_free_space(&self, patience: Duration) -> Option<SpaceReport> {
        // The stream task records the answer.
        let answered = timeout(patience, self.stats()).await.is_ok_and(|answer| answer.is_ok());
        let mut known = self.shared.space.known();
        if !answered {
            known.failed = Some(Instant::now());
        }
        known.report.map(|(report, _)| report)
    }

    /// Returns whether so little space is left that a write has to find out whether there is room for it.
    pub(crate) async fn is_space_scarce(&self) -> bool {
        self.free_space().await.is_some() && self.shared.space.known().is_scarce()
    }

    /// Records bytes that this client is about to write.
    pub(crate) fn note_written(&self, bytes: u64) {
        self.shared.space.known().note_written(bytes, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn report(available: u64, capacity: u64) -> SpaceReport {
        SpaceReport { available, free: available, capacity, replicas: 3 }
    }

    #[test]
    fn space_is_scarce_on_a_small_cluster_later_than_on_a_large_one() {
        assert!(!report(GIB, 1000 * GIB).is_scarce());
        assert!(report(GIB / 2, 1000 * GIB).is_scarce());
        assert!(!report(GIB / 2, GIB).is_scarce());
        assert!(report(GIB / 10, GIB).is_scarce());
        assert!(report(300, 3000).has_room(100) && !report(300, 3000).has_room(101));
    }

    #[test]
    fn garbage_is_room_to_wait_for_and_none_to_rely_on() {
        let stats = fs::FsStats { capacity: GIB, available: GIB / 2, garbage: GIB / 2, ..Default::default() };
        let report = SpaceReport::of(&stats);
        assert!(report.is_scarce() && report.has_room(GIB / 2));
    }

    #[test]
    fn a_report_counts_for_as_long_as_the_cluster_cannot_be_full() {
        let start = Instant::now();
        let known = |available, failed| Known {
            report: Some((report(available, 9000 * GIB), start)),
            failed,
            ..Known::default()
        };
        let after = |seconds| start + Duration::from_secs(seconds);
        assert!(known(1000 * GIB, None).current(after(29)).is_some());
        assert!(known(1000 * GIB, None).current(after(31)).is_none());
        assert!(known(GIB, None).current(after(1)).is_none());
        // While no leader answers, writes do not wait for one again and again.
        assert!(known(GIB, Some(after(10))).current(after(10)).is_some());
        assert!(known(GIB, Some(after(10))).current(after(11)).is_none());
        let unknown = |failed| Known { failed, ..Known::default() };
        assert!(unknown(None).current(after(1)).is_none());
        assert_eq!(unknown(Some(after(1))).current(after(1)), Some(None));
    }

    #[tokio::test(start_paused = true)]
    async fn own_writes_count_until_a_report_shows_them() {
        let space = FreeSpace::default();
        let stats =
            fs::FsStats { capacity: 2400, available: 1200, default_replication: 3, ..Default::default() };
        space.record(&stats);
        space.known().note_written(300, Instant::now());
        assert!(!space.known().is_scarce());
        space.known().note_written(1, Instant::now());
        tokio::time::advance(REPORT_LAG).await;
        space.record(&stats);
        assert!(space.known().is_scarce(), "the datanodes may not have told the leader");
        tokio::time::advance(REPORT_LAG).await;
        assert!(space.known().is_scarce(), "there is no later report");
        space.record(&stats);
        assert!(!space.known().is_scarce());
    }
}
