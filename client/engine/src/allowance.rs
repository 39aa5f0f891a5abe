//! Allowances: how many bytes this client may buffer below a quota before the leader has seen them.
//!
//! A quota rejects a commit as a whole, long after its writes were acknowledged. So a client buffers only a part of the
//! room that the leader has reported. An allowance reserves nothing: it protects a client's writes from each other, and
//! leaves a margin for those of other clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::{Result, fs};
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::{Instant, timeout};

use crate::channel::Channel;
use crate::credentials::root;
use crate::inode_table::WeakMap;
use crate::messages::extract;

/// An allowance has one of so many parts of the room.
const PARTS: u64 = 4;
/// Time for which a report counts, and for which none is asked for after a query without an answer.
const REPORT_TTL: Duration = Duration::from_secs(1);
/// Time for which a write waits for the first report on a file, and for a later one.
const FIRST_TIMEOUT: Duration = Duration::from_secs(10);
const LATER_TIMEOUT: Duration = Duration::from_millis(200);

/// The allowance of one quota.
pub(crate) struct Allowance {
    quota: u64,
    bytes: AtomicU64,
    /// Shared by writes until they are buffered or committed. Taken alone to commit them all and ask for the room anew.
    pub(crate) turn: Arc<RwLock<()>>,
}

impl Allowance {
    /// Takes bytes, if so many are left.
    pub(crate) fn take(&self, bytes: u64) -> bool {
        self.bytes.fetch_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(bytes)).is_ok()
    }

    /// Leaves no bytes until the next renewal.
    pub(crate) fn clear(&self) {
        self.bytes.store(0, Ordering::Release);
    }

    /// Starts again from the room at `inode`. The caller has the turn alone, and has committed all that was taken.
    pub(crate) async fn renew(&self, channel: &Channel, inode: u64) -> Result<()> {
        let limits = limits_at(channel, inode).await?;
        // Other files may still be below a quota that this one has left.
        let is_below = limits.iter().any(|tree| tree.inode == self.quota);
        let room = tightest(&limits).filter(|_| is_below).map_or(0, |(_, room)| room);
        self.bytes.store(room / PARTS, Ordering::Release);
        Ok(())
    }
}

/// What is known of the quotas at an inode.
#[derive(Clone)]
pub(crate) struct Report {
    /// That of the quota with the least room; `None`: the bytes have no limit.
    pub(crate) allowance: Option<Arc<Allowance>>,
    at: Instant,
}

impl Report {
    /// Returns the report of a place without a quota.
    pub(crate) fn unlimited() -> Report {
        Report { allowance: None, at: Instant::now() }
    }

    pub(crate) fn is_current(&self) -> bool {
        self.at.elapsed() < REPORT_TTL
    }
}

/// The allowances of a client, and its latest reports.
#[derive(Default)]
pub(crate) struct Allowances {
    by_quota: WeakMap<Allowance>,
    recent: Mutex<Recent>,
}

#[derive(Default)]
struct Recent {
    /// By inode, so that the files of a directory share one query.
    reports: BTreeMap<u64, Report>,
    swept: Option<Instant>,
    failed: Option<Instant>,
}

impl Allowances {
    /// Returns a current report for `inode`. `last` stays in force while no leader answers.
    pub(crate) async fn report(&self, channel: &Channel, inode: u64, last: Option<Report>) -> Report {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < REPORT_TTL);
        let last = {
            let recent = self.recent.lock();
            let known = recent.reports.get(&inode).cloned();
            match known.clone().filter(Report::is_current) {
                Some(report) => return report,
                None if is_recent(recent.failed) => return last.or(known).unwrap_or_else(Report::unlimited),
                None => last.or(known),
            }
        };
        let patience = if last.is_some() { LATER_TIMEOUT } else { FIRST_TIMEOUT };
        let answer = timeout(patience, limits_at(channel, inode)).await;
        let (mut recent, now) = (self.recent.lock(), Instant::now());
        let allowance = match answer {
            Ok(Ok(limits)) => tightest(&limits).map(|(quota, room)| self.within(quota, room)),
            // The commit meets the same error, and reports it.
            Ok(Err(_)) => last.and_then(|last| last.allowance),
            Err(_) => {
                recent.failed = Some(now);
                last.and_then(|last| last.allowance)
            }
        };
        if !is_recent(recent.swept) {
            recent.reports.retain(|_, report| report.is_current());
            recent.swept = Some(now);
        }
        let report = Report { allowance, at: now };
        recent.reports.insert(inode, report.clone());
        report
    }

    /// Returns the allowance of a quota with so much room. That never raises it: the room lacks what was taken and is not
    /// committed. Each file with such bytes keeps the allowance alive.
    fn within(&self, quota: u64, room: u64) -> Arc<Allowance> {
        let new = || Allowance { quota, bytes: AtomicU64::new(u64::MAX), turn: Arc::default() };
        let allowance = self.by_quota.find_or_create(quota, new);
        allowance.bytes.fetch_min(room / PARTS, Ordering::AcqRel);
        allowance
    }
}

async fn limits_at(channel: &Channel, inode: u64) -> Result<Vec<fs::TreeUsage>> {
    let answer = channel.query(&root(), fs::query::Op::StatFs(fs::StatFs { inode })).await?;
    extract!(answer, fs::answer::Result::Fs, "statfs").map(|stats| stats.limits)
}

/// Returns the quota that has the least room for bytes, and that room.
fn tightest(limits: &[fs::TreeUsage]) -> Option<(u64, u64)> {
    let rooms =
        limits.iter().filter_map(|tree| Some((tree.inode, tree.max_bytes?.saturating_sub(tree.bytes))));
    rooms.min_by_key(|&(_, room)| room)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_with_the_least_room_counts() {
        let tree = |inode, bytes, max_bytes| fs::TreeUsage { inode, bytes, max_bytes, ..Default::default() };
        assert_eq!(tightest(&[tree(2, 0, None)]), None);
        assert_eq!(
            tightest(&[tree(2, 0, None), tree(3, 10, Some(50)), tree(4, 70, Some(100))]),
            Some((4, 30))
        );
        assert_eq!(tightest(&[tree(3, 60, Some(50))]), Some((3, 0)));
    }

    #[test]
    fn a_report_lowers_an_allowance_and_never_raises_it() {
        let allowances = Allowances::default();
        let allowance = allowances.within(7, 400);
        assert!(allowance.take(60) && !allowance.take(41));
        assert!(!allowances.within(7, 400).take(41), "the leader has not seen the 60 bytes");
        assert!(!allowances.within(7, 40).take(11) && allowance.take(10));
        drop(allowance);
        assert!(allowances.within(7, 400).take(100), "no file has uncommitted bytes");
    }
}
