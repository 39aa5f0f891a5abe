//! The reservations of a client, and which of them a file takes from.
//!
//! Writes exceed a limit only if the client did not know it. The leader accepts them then, and says so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::{DelegationConflict, Result, fs};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::{Need, Reservation};
use crate::connection::channel::Channel;
use crate::types::messages::extract;

/// Time for which a report counts, and for which none is asked for after a query without an answer.
const REPORT_TTL: Duration = Duration::from_secs(1);
/// Time for which a write waits for the first report on a file, and for a later one.
const FIRST_TIMEOUT: Duration = Duration::from_secs(10);
const LATER_TIMEOUT: Duration = Duration::from_millis(200);
/// Number of successive rewrites in a directory that get a report of their own, and so notice a new quota at once.
const SEPARATE_REWRITES: u64 = 8;

/// What is known of the quotas at an inode.
#[derive(Clone)]
pub(crate) struct Report {
    /// That of the nearest quota of bytes; `None`: the bytes have no limit.
    pub(crate) reservation: Option<Arc<Reservation>>,
    at: Instant,
    /// [`Reservations::overdrafts`] at that time.
    overdrafts: u64,
}

/// The reservations of a client, and its latest reports.
#[derive(Default)]
pub(crate) struct Reservations {
    by_quota: Mutex<BTreeMap<u64, Arc<Reservation>>>,
    /// When a file without names was last closed, whose bytes count until the leader has deleted it.
    pub(crate) removed_file_closed: Mutex<Option<Instant>>,
    /// Files of which mapped pages were kept without room.
    pub(crate) overdrawing: Mutex<BTreeSet<u64>>,
    recent: Mutex<Recent>,
    /// Number of own commits that have exceeded a quota.
    overdrafts: AtomicU64,
    /// Notified when a reservation is to be returned at once.
    pub(crate) return_due: Arc<Notify>,
    ignores_recalls: AtomicBool,
}

#[derive(Default)]
struct Recent {
    /// By inode, so that the files of a directory share one query.
    reports: BTreeMap<u64, Report>,
    swept: Option<Instant>,
    failed: Option<Instant>,
    rewrites: Option<Rewrites>,
}

/// Rewrites in one directory, each within [`REPORT_TTL`] of the one before.
#[derive(Clone, Copy)]
struct Rewrites {
    directory: u64,
    count: u64,
    latest: Instant,
}

impl Reservations {
    /// Counts the rewrite of a file. Returns whether it is one of many, which share the report for their directory.
    pub(crate) fn count_rewrite(&self, directory: u64, now: Instant) -> bool {
        let mut recent = self.recent.lock();
        let earlier = recent.rewrites.filter(|it| it.directory == directory && now < it.latest + REPORT_TTL);
        let count = earlier.map_or(1, |it| it.count + 1);
        recent.rewrites = Some(Rewrites { directory, count, latest: now });
        count > SEPARATE_REWRITES
    }

    /// Returns a report as of now.
    pub(crate) fn new_report(&self, reservation: Option<Arc<Reservation>>) -> Report {
        Report { reservation, at: Instant::now(), overdrafts: self.overdrafts.load(Ordering::Relaxed) }
    }

    pub(crate) fn is_current(&self, report: &Report) -> bool {
        report.at.elapsed() < REPORT_TTL && !self.is_refuted(report)
    }

    fn is_refuted(&self, report: &Report) -> bool {
        report.overdrafts != self.overdrafts.load(Ordering::Relaxed)
    }

    /// Has all further writes ask the leader again if a commit has exceeded a quota.
    pub(crate) fn note_commit(&self, outcome: &fs::outcome::Result) {
        if matches!(outcome, fs::outcome::Result::Commit(done) if done.files.iter().any(|file| file.is_overdrawn))
        {
            self.by_quota.lock().values().for_each(|reservation| reservation.balance().forfeit_bytes());
            self.recent.lock().failed = None;
            self.overdrafts.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns a current report for `inode`. `last` stays in force while no leader answers.
    pub(crate) async fn report(&self, channel: &Channel, inode: u64, last: Option<Report>) -> Report {
        if let Some(held) =
            self.by_quota.lock().get(&inode).filter(|held| held.balance().covers(Need::Bytes(1)))
        {
            return self.new_report(Some(Arc::clone(held)));
        }
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < REPORT_TTL);
        let last = {
            let recent = self.recent.lock();
            let known = recent.reports.get(&inode).cloned();
            match known.clone().filter(|report| self.is_current(report)) {
                Some(report) => return report,
                None if is_recent(recent.failed) => {
                    return last.or(known).unwrap_or_else(|| self.new_report(None));
                }
                None => last.or(known),
            }
        };
        let can_fall_back = last.as_ref().is_some_and(|last| !self.is_refuted(last));
        let patience = if can_fall_back { LATER_TIMEOUT } else { FIRST_TIMEOUT };
        let answer = timeout(patience, stats_at(channel, inode)).await;
        let (mut recent, now) = (self.recent.lock(), Instant::now());
        let reservation = match answer {
            Ok(Ok(stats)) => {
                let overdraft = stats.limits.iter().map(|tree| tree.overdraft).max().unwrap_or(0);
                let nearest = stats.limits.iter().find(|tree| tree.max_bytes.is_some());
                nearest.map(|tree| self.of(tree.inode)).inspect(|held| held.overdraft.lock().set(overdraft))
            }
            // The commit meets the same error, and reports it.
            Ok(Err(_)) => last.and_then(|last| last.reservation),
            Err(_) => {
                recent.failed = Some(now);
                last.and_then(|last| last.reservation)
            }
        };
        if !is_recent(recent.swept) {
            recent.reports.retain(|_, report| self.is_current(report));
            recent.swept = Some(now);
        }
        let report = self.new_report(reservation);
        recent.reports.insert(inode, report.clone());
        report
    }

    /// Returns whether this client has met no quota lately.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_quota.lock().is_empty()
    }

    /// Returns the reservation below a directory with a limit.
    pub(crate) fn of(&self, quota: u64) -> Arc<Reservation> {
        let new = || Arc::new(Reservation::new(quota, Arc::clone(&self.return_due)));
        Arc::clone(self.by_quota.lock().entry(quota).or_insert_with(new))
    }

    /// Notes that another change needs the room that the leader has recorded under `key`.
    pub(crate) fn recall(&self, key: u64) {
        if self.ignores_recalls.load(Ordering::Relaxed) {
            return;
        }
        let Some(quota) = DelegationConflict::reserved_quota(key) else { return };
        self.of(quota).balance().recall(Instant::now());
        self.return_due.notify_one();
    }

    /// Keeps all reservations until the session ends: they cover the changes of an earlier process, which this client replays.
    pub(crate) fn ignore_recalls(&self) {
        self.ignores_recalls.store(true, Ordering::Relaxed);
    }

    /// Lists the reservations that are to be returned, and forgets those that nothing refers to.
    pub(crate) fn due_for_return(&self) -> Vec<Arc<Reservation>> {
        let now = Instant::now();
        let mut all = self.by_quota.lock();
        all.retain(|_, held| {
            Arc::strong_count(held) > 1
                || !held.balance().is_blank(now)
                || held.overdraft.lock().has_late_pages()
        });
        all.values().filter(|held| held.balance().is_return_due(now)).cloned().collect()
    }
}

/// Returns the space of the cluster, with the quotas at an inode.
pub(crate) async fn stats_at(channel: &Channel, inode: u64) -> Result<fs::FsStats> {
    let answer =
        channel.query(&fs::Cred::root(), fs::query::Op::StatFs(fs::StatFs { inode, check: None })).await?;
    extract!(answer, fs::answer::Result::Fs, "statfs")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_series_of_rewrites_in_one_directory_shares_a_report() {
        let reservations = Reservations::default();
        let start = Instant::now();
        for (directory, now) in [(7, start), (8, start), (8, start + REPORT_TTL)] {
            assert!((0..SEPARATE_REWRITES).all(|_| !reservations.count_rewrite(directory, now)));
            assert!(reservations.count_rewrite(directory, now));
        }
    }
}
