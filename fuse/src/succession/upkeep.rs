//! The entries of the ledger that may lag behind by a moment, because no acknowledged change depends on them.

use std::sync::atomic::Ordering;

use super::entries::{IN_DOUBT, LOST_NAMES, SESSIONS, SessionsEntry, UNREPORTED_LOSS, UnreportedLossEntry};
use crate::mount_state::MountState;

impl MountState {
    /// Records the session, the kernel's sizes of files, and the losses that are still to be reported.
    pub(crate) fn update_ledger(&self) {
        for handle in self.files.all() {
            handle.record_rewriter();
            let kernel_size = self.kernel_cache.least_size(handle.file.inode());
            handle.entry.update(|entry| {
                entry.has_lost_names = handle.file.has_lost_changes();
                entry.kernel_size = kernel_size;
                entry.pages = self.pages_entry(&handle);
            });
        }
        for handle in self.directories.all() {
            handle.entry.update(|entry| entry.has_lost_names = handle.names.has_lost_changes());
        }
        self.ledger.put([LOST_NAMES, 0, 0], &self.cluster.has_unreported_lost_changes());
        let cause = self.cluster.loss_of_closed_file().map(Into::into);
        self.ledger.put([UNREPORTED_LOSS, 0, 0], &UnreportedLossEntry { is_lost: cause.is_some(), cause });
        // The kernel sends the repeated requests first, and those in doubt are answered without a wait.
        if self.is_in_doubt
            && self.activity.has_new_requests.load(Ordering::Relaxed)
            && self.activity.requests(false).load(Ordering::SeqCst) == 0
        {
            self.ledger.remove([IN_DOUBT, 0, 0]);
        }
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
}
