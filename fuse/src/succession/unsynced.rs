//! Marks in the ledger what the end of the process would lose, so that a successor reports it.
//!
//! A mark is set before the reply that acknowledges a change, and removed some time after the change is safe. So a successor
//! may report a loss where there was none, and never misses one.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::Mutex;

use super::bars::process_of;
use super::entries::{
    SESSIONS, SessionsEntry, UNREPORTED_LOSS, UNSYNCED_FILE, UNSYNCED_NAMES, UNSYNCED_THREAD,
    UnreportedLossEntry,
};
use super::ledger::{Key, Ledger, Recorded};
use crate::credentials::Caller;
use crate::handles::{DirectoryHandle, FileHandle};
use crate::mount_state::MountState;

/// The mark for changes of names, attributes and closed files.
pub(crate) struct UnsyncedNames {
    is_set: Recorded<bool>,
    /// Number of such changes so far.
    changes: AtomicU64,
    /// Number of their losses that the entries of the handles know of.
    losses: AtomicU64,
    /// The threads that have made delegated changes, by their ids and those of their users.
    threads: Mutex<HashMap<(u32, u32), Changer>>,
    /// The files with an [`UNSYNCED_FILE`] entry, each with the number of delegated changes at that time.
    files: Mutex<HashMap<u64, u64>>,
}

/// A thread with delegated changes that may not be applied.
struct Changer {
    /// The mark of its process, which outlives the thread.
    mark: Key,
    /// The number of its last change.
    last: u64,
}

impl UnsyncedNames {
    pub(crate) fn new(ledger: &Arc<Ledger>, is_set: bool) -> UnsyncedNames {
        UnsyncedNames {
            is_set: Recorded::new(ledger, [UNSYNCED_NAMES, 0, 0], is_set),
            changes: AtomicU64::new(0),
            losses: AtomicU64::new(0),
            threads: Mutex::default(),
            files: Mutex::default(),
        }
    }

    /// Sets the mark.
    pub(crate) fn set(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
        self.is_set.update(|is_set| *is_set = true);
    }
}

/// Returns the error for what a predecessor has lost.
pub(super) fn lost(what: &str) -> Error {
    ErrorCode::Io
        .because(format!("{what} that were not synced may be lost with an earlier process of the mount"))
}

/// Returns the result of a sync by a handle that has a loss of names to report, once.
fn with_lost_names(synced: Result<()>, has_lost_names: &mut bool) -> Result<()> {
    // After a timeout, programs try again.
    let is_final = synced.as_ref().err().is_none_or(|error| error.code != ErrorCode::Timeout);
    if is_final && std::mem::take(has_lost_names) {
        synced.and(Err(lost("changes of names")))
    } else {
        synced
    }
}

impl DirectoryHandle {
    /// Executes an `fsync`.
    pub(crate) async fn sync(&self) -> Result<()> {
        let synced = self.names.sync().await.and(self.check_usable());
        self.entry.update(|entry| with_lost_names(synced, &mut entry.has_lost_names))
    }
}

impl FileHandle {
    /// Executes an `fsync`.
    pub(crate) async fn sync(&self) -> Result<()> {
        let changes = self.changes();
        let synced = self.file.sync().await.map(|_| self.note_synced(changes)).and(self.check_usable());
        self.entry.update(|entry| with_lost_names(synced, &mut entry.has_lost_names))
    }

    /// Marks the handle after a change through it, unless that is committed already.
    pub(crate) fn note_change(&self, caller: Caller) {
        if !self.file.is_flushed() {
            self.changes.fetch_add(1, Ordering::SeqCst);
            self.entry.update(|entry| {
                // Only the first, or threads that take turns would write the ledger each time.
                if !entry.is_unsynced || entry.writer == 0 {
                    (entry.is_unsynced, entry.writer) = (true, process_of(caller.pid).unwrap_or(0));
                }
            });
        }
    }

    /// Returns the number of changes so far, for [`FileHandle::note_synced`].
    fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// Records that so many changes are safe, and removes the mark if there are no others.
    fn note_synced(&self, changes: u64) {
        self.note_loss();
        self.entry.update(|entry| entry.is_unsynced &= self.changes() != changes);
    }

    fn note_loss(&self) {
        if self.has_lost_writes() {
            self.entry.update(|entry| entry.has_lost_writes = true);
        }
    }
}

impl MountState {
    /// Sets the marks for names after a request, if it may have made a delegated change. `before`: their number at its start.
    pub(crate) fn note_changed_names(&self, caller: Option<Caller>, before: u64) {
        let (all, _) = self.cluster.delegated_changes();
        if all == before {
            return;
        }
        self.unsynced_names.set();
        let Some(Caller { pid, uid, .. }) = caller else { return };
        let mut threads = self.unsynced_names.threads.lock();
        let changer = threads.entry((pid, uid)).or_insert_with(|| {
            let mark = [UNSYNCED_THREAD, process_of(pid).unwrap_or(pid).into(), uid.into()];
            self.ledger.put(mark, &true);
            Changer { mark, last: all }
        });
        changer.last = changer.last.max(all);
    }

    /// Marks a file for a change of its content that no handle is marked for.
    pub(crate) fn note_unsynced_file(&self, inode: u64) {
        let (all, _) = self.cluster.delegated_changes();
        let mut files = self.unsynced_names.files.lock();
        files.entry(inode).and_modify(|last| *last = all.max(*last)).or_insert(all);
        self.ledger.put([UNSYNCED_FILE, inode, 0], &true);
    }

    /// Removes the mark for names if all their changes are safe.
    pub(crate) fn settle_names(&self) {
        let UnsyncedNames { is_set, changes, losses, threads, files } = &self.unsynced_names;
        let (_, done) = self.cluster.delegated_changes();
        let mut threads = threads.lock();
        let settled: HashSet<Key> =
            threads.extract_if(|_, it| it.last <= done).map(|(_, it)| it.mark).collect();
        let needed: HashSet<Key> = threads.values().map(|changer| changer.mark).collect();
        settled.difference(&needed).for_each(|mark| self.ledger.remove(*mark));
        drop(threads);
        let is_safe =
            |inode: &u64, last: &mut u64| *last <= done && !self.cluster.has_uncommitted_writes(*inode);
        for (inode, _) in files.lock().extract_if(is_safe) {
            self.ledger.remove([UNSYNCED_FILE, inode, 0]);
        }
        let before = changes.load(Ordering::SeqCst);
        if is_set.get() && !self.cluster.has_unsettled_changes() {
            // One handle has reported a loss, and the others still have to.
            let known = self.cluster.losses_of_changes();
            if losses.load(Ordering::SeqCst) != known {
                for handle in self.files.all() {
                    handle.entry.update(|entry| entry.has_lost_names |= handle.file.has_lost_changes());
                }
                for handle in self.directories.all() {
                    handle.entry.update(|entry| entry.has_lost_names |= handle.names.has_lost_changes());
                }
                losses.store(known, Ordering::SeqCst);
            }
            is_set.update(|is_set| *is_set &= changes.load(Ordering::SeqCst) != before);
        }
    }

    /// Removes the marks of all changes that are safe, and records a new session.
    pub(crate) fn update_ledger(&self) {
        for handle in self.files.all() {
            handle.note_loss();
            let changes = handle.changes();
            if handle.entry.get().is_unsynced && handle.file.is_flushed() {
                handle.note_synced(changes);
            }
        }
        self.note_unreported_loss();
        self.settle_names();
        self.lift_bars();
        if let Some(session) = self.cluster.session_id() {
            let mut entry = SessionsEntry::default();
            // An expired session tells a successor that the kernel's pages must not be written.
            if self.has_expired_pages() {
                let recorded = self.ledger.all::<SessionsEntry>(SESSIONS).unwrap_or_default();
                entry.sessions.extend(recorded.into_iter().flat_map(|(_, entry)| entry.sessions));
                entry.sessions.retain(|old| *old != session);
            }
            entry.sessions.push(session);
            self.ledger.put([SESSIONS, 0, 0], &entry);
        }
    }

    /// Records what the unmount has to report.
    pub(super) fn note_unreported_loss(&self) {
        let cause = self.cluster.loss_of_closed_file().map(Into::into);
        self.ledger.put([UNREPORTED_LOSS, 0, 0], &UnreportedLossEntry { is_lost: cause.is_some(), cause });
    }
}
