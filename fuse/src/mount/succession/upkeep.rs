//! The entries of the ledger that no request writes. Most may lag by a moment: no acknowledged change depends on them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::handles::FileHandle;
use crate::kernel_cache::Inode;
use crate::ledger::entries::{
    IN_DOUBT, LOST_NAMES, PagesEntry, SESSIONS, SessionsEntry, UNREPORTED_LOSS, UnreportedLossEntry,
};
use crate::mount::state::MountState;

impl MountState {
    /// Records each session before its first use. One that a successor does not know keeps its delegations for a lease.
    pub(crate) fn record_new_sessions(&self) {
        let ledger = Arc::clone(&self.parts.ledger);
        self.parts.cluster.on_session_opened(move |session| {
            let recorded = ledger.all::<SessionsEntry>(SESSIONS).unwrap_or_default().pop();
            let mut entry = recorded.map(|(_, entry)| entry).unwrap_or_default();
            if !entry.sessions.contains(&session) {
                entry.sessions.push(session);
                ledger.put([SESSIONS, 0, 0], &entry);
            }
        });
    }

    /// Drops ended sessions, and records the kernel's sizes of files and the losses that are still to be reported.
    pub(crate) fn update_ledger(&self) {
        for handle in self.parts.files.open.all() {
            handle.record_overwriter();
            let kernel_size = self.parts.cache.get(handle.file.inode(), |it| it.size.least);
            handle.entry.update(|entry| {
                entry.has_lost_names = handle.file.has_lost_changes();
                entry.kernel_size = kernel_size;
                entry.pages = self.pages_entry(&handle);
            });
        }
        for handle in self.ops.directories.open.all() {
            handle.entry.update(|entry| entry.has_lost_names = handle.names.has_lost_changes());
        }
        self.parts.ledger.put([LOST_NAMES, 0, 0], &self.parts.cluster.has_unreported_lost_changes());
        let cause = self.parts.cluster.loss_of_closed_file().map(Into::into);
        self.parts
            .ledger
            .put([UNREPORTED_LOSS, 0, 0], &UnreportedLossEntry { is_lost: cause.is_some(), cause });
        // The kernel sends the repeated requests first, and those in doubt are answered without a wait.
        if self.parts.requests.is_in_doubt
            && self.parts.activity.has_new_requests.load(Ordering::Relaxed)
            && self.parts.activity.requests(false).load(Ordering::SeqCst) == 0
        {
            self.parts.ledger.remove([IN_DOUBT, 0, 0]);
        }
        if let Some(session) = self.parts.cluster.session_id() {
            let mut entry = SessionsEntry::default();
            // An expired session tells a successor that the kernel's pages must not be written.
            if self.parts.pages.has_expired_pages() {
                let recorded = self.parts.ledger.all::<SessionsEntry>(SESSIONS).unwrap_or_default();
                entry.sessions.extend(recorded.into_iter().flat_map(|(_, entry)| entry.sessions));
                entry.sessions.retain(|old| *old != session);
            }
            entry.sessions.push(session);
            self.parts.ledger.put([SESSIONS, 0, 0], &entry);
        }
    }

    /// Returns what a successor needs to keep the pages.
    fn pages_entry(&self, handle: &FileHandle) -> Option<PagesEntry> {
        // First, so that the checks cover this version.
        let attr = handle.can_change_pages().then(|| handle.file.attr())?;
        let inode = attr.inode;
        let stat = self.parts.attrs.kernel_attr(&attr);
        let are_current = self.parts.cache.get(inode, Inode::keeps_pages)
            && !self.parts.pages.has_changed_pages(inode)
            && self.parts.cache.get(inode, |it| it.can_ignore(&stat));
        are_current.then_some(PagesEntry {
            version: attr.version,
            mtime_ns: attr.mtime_ns,
            is_mapped: self.parts.cache.get(inode, Inode::is_mapped),
        })
    }
}
