//! Marks in the ledger what the end of the process would lose, so that a successor reports it.
//!
//! A mark is set before the reply that acknowledges a change, and removed some time after the change is safe. So a successor
//! may report a loss where there was none, and never misses one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::entries::{SESSIONS, SessionsEntry, UNSYNCED_NAMES};
use super::ledger::{Ledger, Recorded};
use crate::handles::FileHandle;
use crate::mount_state::MountState;

/// The mark for changes of names, attributes and closed files.
pub(crate) struct UnsyncedNames {
    is_set: Recorded<bool>,
    /// Number of such changes so far.
    changes: AtomicU64,
}

impl UnsyncedNames {
    pub(crate) fn new(ledger: &Arc<Ledger>, is_set: bool) -> UnsyncedNames {
        UnsyncedNames {
            is_set: Recorded::new(ledger, [UNSYNCED_NAMES, 0, 0], is_set),
            changes: AtomicU64::new(0),
        }
    }

    /// Sets the mark.
    pub(crate) fn set(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
        self.is_set.update(|is_set| *is_set = true);
    }
}

impl FileHandle {
    /// Marks the handle after a change through it, unless that is committed already.
    pub(crate) fn note_change(&self) {
        if !self.file.is_flushed() {
            self.changes.fetch_add(1, Ordering::SeqCst);
            self.entry.update(|entry| entry.is_unsynced = true);
        }
    }

    /// Returns the number of changes so far, for [`FileHandle::note_synced`].
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// Records that so many changes are safe, and removes the mark if there are no others.
    pub(crate) fn note_synced(&self, changes: u64) {
        self.entry.update(|entry| entry.is_unsynced &= self.changes() != changes);
    }
}

impl MountState {
    /// Sets the mark for names after a request with an effect, if that may be a delegated operation.
    pub(crate) fn note_changed_names(&self) {
        if self.cluster.has_pending_changes() {
            self.unsynced_names.set();
        }
    }

    /// Removes the mark for names if all their changes are safe.
    pub(crate) fn settle_names(&self) {
        let UnsyncedNames { is_set, changes } = &self.unsynced_names;
        let before = changes.load(Ordering::SeqCst);
        if is_set.get() && !self.cluster.has_unsettled_changes() {
            is_set.update(|is_set| *is_set &= changes.load(Ordering::SeqCst) != before);
        }
    }

    /// Removes the marks of all changes that are safe, and records a new session.
    pub(crate) fn update_ledger(&self) {
        for handle in self.files.all().iter().filter(|handle| handle.entry.get().is_unsynced) {
            let changes = handle.changes();
            if handle.file.is_flushed() {
                handle.note_synced(changes);
            }
        }
        self.settle_names();
        if let Some(session) = self.cluster.session_id() {
            self.ledger.put([SESSIONS, 0, 0], &SessionsEntry { sessions: vec![session] });
        }
    }
}
