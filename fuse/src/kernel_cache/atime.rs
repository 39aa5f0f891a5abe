//! Access times of files, reported to the namenode late and in batches.
//!
//! A read that updates the access time is recorded here, shown at once on this mount, and reported with
//! others some seconds later. Only these access times are lost if this process is killed.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cairn_engine::Cluster;
use cairn_proto::Result;
use cairn_proto::fs::{AtimeUpdate, Attr, UpdateAtimes, mutation};
use parking_lot::Mutex as StdMutex;
use tokio::sync::{RwLock, RwLockReadGuard};

use crate::callers::credentials::ROOT;
use crate::options::Atime;

/// Maximum number of inodes recorded at a time; reads of further ones are ignored.
pub const MAX_PENDING_ATIMES: usize = 64 << 10;
/// Maximum number of inodes in one message.
const BATCH: usize = 1024;
/// Age after which a read updates an access time in any case, in nanoseconds.
const MAX_ATIME_AGE_NS: i64 = 24 * 3600 * 1_000_000_000;

struct PendingAtime {
    at_ns: i64,
    /// Version that was read: the namenode ignores the access time if the file has changed since.
    version: u64,
    /// The access time was reported; it is kept only because older attributes may still be cached.
    reported: bool,
}

/// The access times recorded by one mount.
#[derive(Default)]
pub(crate) struct AtimeTracker {
    pending: StdMutex<HashMap<u64, PendingAtime>>,
    /// Number of recorded inodes, so that lookups take no lock while there are none.
    count: AtomicUsize,
    /// Locked for writing during a report, and for reading while a time is set, which a report
    /// must not overtake.
    reporting: RwLock<()>,
}

/// Whether a read at `now` updates the access time of an inode with these times.
fn updates_atime(policy: Atime, attr: &Attr, now: i64) -> bool {
    match policy {
        Atime::Never => false,
        Atime::Always => now > attr.atime_ns,
        Atime::Relative => {
            attr.atime_ns <= attr.mtime_ns
                || attr.atime_ns <= attr.ctime_ns
                || now.saturating_sub(attr.atime_ns) >= MAX_ATIME_AGE_NS
        }
    }
}

/// Whether a read just now updates the access time.
pub(crate) fn updates_atime_now(policy: Atime, attr: &Attr) -> bool {
    updates_atime(policy, attr, now_ns())
}

fn now_ns() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

impl AtimeTracker {
    /// Records a read of the inode with these attributes.
    pub(crate) fn record(&self, policy: Atime, attr: &Attr) {
        self.record_at(policy, attr, now_ns());
    }

    fn record_at(&self, policy: Atime, attr: &Attr, now: i64) {
        if !updates_atime(policy, attr, now) {
            return;
        }
        let mut pending = self.pending.lock();
        if let Some(known) = pending.get_mut(&attr.inode) {
            let shown = Attr { atime_ns: attr.atime_ns.max(known.at_ns), ..*attr };
            if updates_atime(policy, &shown, now) {
                *known = PendingAtime { at_ns: now, version: attr.version, reported: false };
            }
        } else if pending.len() < MAX_PENDING_ATIMES {
            pending.insert(attr.inode, PendingAtime { at_ns: now, version: attr.version, reported: false });
        }
        self.count.store(pending.len(), Ordering::Release);
    }

    /// Applies the recorded access time to attributes that may not have it yet.
    pub(crate) fn apply(&self, attr: &mut Attr) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        if let Some(pending) = self.pending.lock().get(&attr.inode) {
            attr.atime_ns = attr.atime_ns.max(pending.at_ns);
        }
    }

    /// Whether no access time is recorded.
    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    /// Drops the recorded access time of an inode whose times are about to be set, and prevents reports until
    /// the returned guard is dropped.
    pub(crate) async fn discard(&self, inode: u64) -> RwLockReadGuard<'_, ()> {
        let guard = self.reporting.read().await;
        let mut pending = self.pending.lock();
        pending.remove(&inode);
        self.count.store(pending.len(), Ordering::Release);
        guard
    }

    /// Reports the recorded access times to the namenode. A reported one is dropped once `is_open` does not
    /// find the inode any more: until then, older attributes are cached elsewhere.
    pub(crate) async fn report(&self, cluster: &Cluster, is_open: impl Fn(u64) -> bool) {
        let send = |files| cluster.mutate(&ROOT, mutation::Op::UpdateAtimes(UpdateAtimes { files }));
        self.report_by(send, is_open).await;
    }

    async fn report_by<T, F: Future<Output = Result<T>>>(
        &self,
        send: impl Fn(Vec<AtimeUpdate>) -> F,
        is_open: impl Fn(u64) -> bool,
    ) {
        if self.is_empty() {
            return;
        }
        // Requests that set times may be waiting for the namenode. The report is skipped then: waiting for
        // the lock would delay the next such requests.
        let Ok(_reporting) = self.reporting.try_write() else { return };
        // Access times recorded from now on belong to the next report: while a program reads one new file
        // after the other, this report would never end, and requests that set times wait for it.
        let unreported = self.unreported();
        for files in unreported.chunks(BATCH) {
            if let Err(error) = send(files.to_vec()).await {
                // Sent only once: access times are not worth a queue.
                tracing::debug!(%error, "recording access times failed; they are lost");
            }
            self.mark_reported(files);
        }
        let mut pending = self.pending.lock();
        pending.retain(|&inode, pending| !pending.reported || is_open(inode));
        self.count.store(pending.len(), Ordering::Release);
    }

    fn unreported(&self) -> Vec<AtimeUpdate> {
        let pending = self.pending.lock();
        let unreported = pending.iter().filter(|(_, pending)| !pending.reported);
        unreported
            .map(|(&inode, pending)| AtimeUpdate { inode, atime_ns: pending.at_ns, version: pending.version })
            .collect()
    }

    fn mark_reported(&self, files: &[AtimeUpdate]) {
        let mut pending = self.pending.lock();
        for file in files {
            if let Some(known) = pending.get_mut(&file.inode)
                && known.at_ns == file.atime_ns
            {
                known.reported = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    fn attr(atime_ns: i64, mtime_ns: i64, ctime_ns: i64) -> Attr {
        Attr { inode: 5, atime_ns, mtime_ns, ctime_ns, version: 1, ..Attr::default() }
    }

    #[test]
    fn relatime_records_the_first_read_after_a_change_and_one_a_day() {
        let relative = |attr| updates_atime(Atime::Relative, &attr, 1000);
        assert!(relative(attr(10, 20, 5)) && relative(attr(10, 5, 20)) && relative(attr(10, 10, 5)));
        assert!(!relative(attr(10, 5, 6)));
        assert!(updates_atime(Atime::Relative, &attr(10, 5, 5), 10 + MAX_ATIME_AGE_NS));
        assert!(!updates_atime(Atime::Relative, &attr(10, 5, 5), 9 + MAX_ATIME_AGE_NS));
        assert!(!updates_atime(Atime::Never, &attr(10, 20, 20), 1000));
        assert!(
            updates_atime(Atime::Always, &attr(10, 5, 5), 11)
                && !updates_atime(Atime::Always, &attr(10, 5, 5), 10)
        );
    }

    #[test]
    fn a_read_is_recorded_once_and_shown_at_once() {
        let atimes = AtimeTracker::default();
        let stale = attr(10, 20, 20);
        atimes.record_at(Atime::Relative, &stale, 30);
        atimes.record_at(Atime::Relative, &stale, 40);
        let files = atimes.unreported();
        assert_eq!(files, [AtimeUpdate { inode: 5, atime_ns: 30, version: 1 }]);
        let mut shown = stale;
        atimes.apply(&mut shown);
        assert_eq!(shown.atime_ns, 30);
        atimes.mark_reported(&files);
        assert!(atimes.unreported().is_empty(), "reported once");
        // The same cached attributes do not make a read count again; a change does.
        atimes.record_at(Atime::Relative, &stale, 50);
        assert!(atimes.unreported().is_empty());
        atimes.record_at(Atime::Relative, &attr(10, 45, 45), 50);
        assert_eq!(atimes.unreported()[0].atime_ns, 50);
    }

    #[tokio::test]
    async fn a_time_that_is_set_replaces_the_recorded_one() {
        let atimes = AtimeTracker::default();
        atimes.record_at(Atime::Always, &attr(10, 20, 20), 30);
        drop(atimes.discard(5).await);
        let mut shown = attr(7, 20, 20);
        atimes.apply(&mut shown);
        assert_eq!(shown.atime_ns, 7);
        assert!(atimes.unreported().is_empty());
    }

    #[tokio::test]
    async fn a_read_during_a_report_is_reported_the_next_time() {
        let atimes = AtimeTracker::default();
        atimes.record_at(Atime::Relative, &attr(10, 20, 20), 30);
        let sent = Cell::new(0);
        let send = |files: Vec<AtimeUpdate>| {
            sent.set(sent.get() + 1);
            assert!(sent.get() < 10, "for ever");
            assert_eq!(files.len(), 1);
            // One new file after the other.
            let next = Attr { inode: 5 + sent.get(), ..attr(10, 20, 20) };
            atimes.record_at(Atime::Relative, &next, 30);
            ready(Ok(()))
        };
        atimes.report_by(send, |_| false).await;
        assert_eq!(sent.get(), 1);
        assert_eq!(atimes.unreported(), [AtimeUpdate { inode: 6, atime_ns: 30, version: 1 }]);
        assert_eq!(atimes.pending.lock().len(), 1, "a reported access time is dropped");
    }

    #[test]
    fn the_recorded_access_times_are_bounded() {
        let atimes = AtimeTracker::default();
        for inode in 0..MAX_PENDING_ATIMES as u64 + 10 {
            atimes.record_at(Atime::Relative, &Attr { inode, ..attr(1, 2, 2) }, 30);
        }
        assert_eq!(atimes.pending.lock().len(), MAX_PENDING_ATIMES);
    }
}
