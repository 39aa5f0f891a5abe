//! Findings of the store that wait to be reported to the namenode.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use cairn_host::clock::{Clock, RealClock};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Findings since the last report.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Replicas whose length or state has changed.
    pub changed: BTreeSet<u64>,
    /// Replicas found bad, with the reason.
    pub bad: BTreeMap<u64, String>,
    /// Much has changed: a full report is due.
    pub full: bool,
}

/// Collects findings from any thread until the session with the leader sends them. One entry for each chunk,
/// however often it changes.
#[derive(Debug, Default)]
pub struct PendingReports {
    pending: Mutex<Report>,
    known_bad: Mutex<BTreeMap<u64, String>>,
    notify: Notify,
    found: AtomicU64,
    mended: AtomicU64,
    found_ns: AtomicI64,
}

impl PendingReports {
    /// Records that a replica's length or state differs from the last report.
    pub fn changed(&self, chunk: u64) {
        self.pending.lock().changed.insert(chunk);
        self.notify.notify_one();
    }

    /// Records a bad replica. It is reported once, until it is deleted or replaced.
    pub fn bad(&self, chunk: u64, reason: &str) {
        if self.known_bad.lock().insert(chunk, reason.to_owned()).is_some() {
            return;
        }
        self.found_ns.store(RealClock.now_ns(), Ordering::Relaxed);
        self.found.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(chunk, reason, "bad replica reported");
        self.pending.lock().bad.insert(chunk, reason.to_owned());
        self.notify.notify_one();
    }

    /// Records that a replica was deleted or replaced, so that no damage of it is known any more.
    pub fn forget(&self, chunk: u64) {
        if self.known_bad.lock().remove(&chunk).is_some() {
            self.mended.fetch_add(1, Ordering::Relaxed);
            tracing::info!(chunk, "bad replica deleted or replaced");
        }
        self.pending.lock().bad.remove(&chunk);
    }

    /// Requests a full report, because the state of a whole directory has changed.
    pub fn request_full(&self) {
        self.pending.lock().full = true;
        self.notify.notify_one();
    }

    /// Reports the known damage of a replica once more, if there is any.
    pub fn repeat_bad(&self, chunk: u64) {
        let known = self.known_bad.lock();
        if let Some(reason) = known.get(&chunk) {
            self.pending.lock().bad.insert(chunk, reason.clone());
            self.notify.notify_one();
        }
    }

    /// Returns all replicas known to be bad, for a new leader.
    pub fn all_bad(&self) -> BTreeMap<u64, String> {
        self.known_bad.lock().clone()
    }

    /// Adds the findings that an earlier run saved, for the replicas that are still `here`.
    pub fn restore(&self, found: u64, mended: u64, bad: &BTreeMap<u64, String>, here: impl Fn(u64) -> bool) {
        // Checked before locking: a thread that replaces a replica holds locks that `here` needs, and waits
        // for these.
        let here: BTreeSet<u64> = bad.keys().copied().filter(|chunk| here(*chunk)).collect();
        let mut known = self.known_bad.lock();
        // Replicas that this start itself found bad were counted then.
        let counted = known.keys().filter(|chunk| bad.contains_key(chunk)).count() as u64;
        let gone = bad.keys().filter(|chunk| !here.contains(*chunk)).count() as u64;
        self.found.fetch_add(found.saturating_sub(counted), Ordering::Relaxed);
        self.mended.fetch_add(mended + gone, Ordering::Relaxed);
        for (chunk, reason) in bad.iter().filter(|(chunk, _)| here.contains(*chunk)) {
            known.entry(*chunk).or_insert_with(|| reason.clone());
        }
    }

    /// Returns the number of bad replicas found, and how many of them were deleted or replaced.
    pub fn counts(&self) -> (u64, u64) {
        (self.found.load(Ordering::Relaxed), self.mended.load(Ordering::Relaxed))
    }

    /// Returns when the last bad replica was found; 0 if that is not known.
    pub fn found_ns(&self) -> i64 {
        self.found_ns.load(Ordering::Relaxed)
    }

    /// Adds the time of the last finding that an earlier run saved.
    pub fn restore_found_ns(&self, found_ns: i64) {
        self.found_ns.fetch_max(found_ns, Ordering::Relaxed);
    }

    /// Whether the replica is known to be bad.
    pub fn is_bad(&self, chunk: u64) -> bool {
        self.known_bad.lock().contains_key(&chunk)
    }

    /// Takes the findings; empty if there are none.
    pub fn take(&self) -> Report {
        std::mem::take(&mut *self.pending.lock())
    }

    /// Waits until there may be findings.
    pub async fn wait(&self) {
        self.notify.notified().await;
    }
}
