//! The session to which the kernel's pages of a file belong.
//!
//! The kernel writes a changed page of a mapping back whole. After its session has expired, that would overwrite what
//! others have written since. So each write-back names the session of its pages, and the client refuses it in any other.
//! Pages pass to the next session only by being dropped. The record is by inode, because the kernel writes back through any
//! handle, also one that was opened later.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::pages::ALL;
use crate::mount_state::MountState;

/// The files that can be changed through mappings, by inode. A session is named by the number of those lost before it.
#[derive(Default)]
pub(crate) struct PageSessions(Mutex<BTreeMap<u64, Pages>>);

#[derive(Default)]
struct Pages {
    handles: usize,
    /// `None`: an expired one of a predecessor.
    session: Option<u64>,
    /// A descriptor was closed, so that a mapping may be all that is left of its handle.
    was_closed: bool,
    /// The kernel has written pages back.
    is_mapped: bool,
    /// This mount has changed the content without the pages, as by a direct write.
    is_bypassed: bool,
    /// An invalidation is under way, which commits all written pages at its end. True: there are some.
    deferred: Option<bool>,
    /// A range around the pages that this process has refused.
    refused: Option<Range<u64>>,
}

impl PageSessions {
    /// Counts a handle. `current` is called under the lock, so that an expiry either precedes it or finds the file.
    pub(crate) fn open(&self, inode: u64, current: impl FnOnce() -> u64) {
        self.0
            .lock()
            .entry(inode)
            .or_insert_with(|| Pages { session: Some(current()), ..Pages::default() })
            .handles += 1;
    }

    /// Forgets a file with its last handle: the kernel has written its pages back by then.
    pub(crate) fn close(&self, inode: u64) {
        let mut files = self.0.lock();
        match files.get_mut(&inode) {
            Some(pages) if pages.handles > 1 => pages.handles -= 1,
            _ => _ = files.remove(&inode),
        }
    }

    /// Returns the only session in which the file's pages may be written.
    pub(crate) fn of(&self, inode: u64) -> Option<u64> {
        self.0.lock().get(&inode)?.session
    }

    /// Returns the files of which the kernel may have changed pages.
    pub(crate) fn inodes(&self) -> Vec<u64> {
        self.0.lock().keys().copied().collect()
    }

    pub(crate) fn note_close(&self, inode: u64) {
        self.0.lock().entry(inode).and_modify(|pages| pages.was_closed = true);
    }

    /// Whether the file may have a mapping for which no `close` follows.
    pub(crate) fn may_be_only_mapped(&self, inode: u64) -> bool {
        self.0.lock().get(&inode).is_some_and(|pages| pages.was_closed)
    }

    pub(crate) fn has(&self, inode: u64) -> bool {
        self.0.lock().contains_key(&inode)
    }

    pub(crate) fn note_mapped(&self, inode: u64) {
        self.0.lock().entry(inode).and_modify(|pages| pages.is_mapped = true);
    }

    pub(super) fn is_mapped(&self, inode: u64) -> bool {
        self.0.lock().get(&inode).is_some_and(|pages| pages.is_mapped)
    }

    pub(crate) fn note_bypass(&self, inode: u64) {
        self.0.lock().entry(inode).and_modify(|pages| pages.is_bypassed = true);
    }

    pub(super) fn have_all_changes(&self, inode: u64) -> bool {
        self.0.lock().get(&inode).is_some_and(|pages| !pages.is_bypassed)
    }

    pub(super) fn begin_invalidation(&self, inode: u64) {
        self.0.lock().entry(inode).and_modify(|pages| _ = pages.deferred.get_or_insert(false));
    }

    pub(crate) fn note_refused(&self, inode: u64, range: Range<u64>) {
        self.0.lock().entry(inode).and_modify(|pages| {
            let all = pages.refused.get_or_insert(range.clone());
            *all = all.start.min(range.start)..all.end.max(range.end);
        });
    }

    /// For a file with refused pages: whether one of them may be in this range.
    pub(crate) fn may_be_refused(&self, inode: u64, range: Range<u64>) -> bool {
        let refused = self.0.lock().get(&inode).and_then(|pages| pages.refused.clone());
        refused.is_none_or(|refused| refused.start < range.end && range.start < refused.end)
    }

    /// Leaves the commit of a written page to an invalidation. False: none is under way.
    pub(crate) fn defer_commit(&self, inode: u64) -> bool {
        self.0
            .lock()
            .get_mut(&inode)
            .and_then(|pages| pages.deferred.as_mut())
            .map(|is_due| *is_due = true)
            .is_some()
    }

    /// Returns whether a commit is due.
    pub(super) fn end_invalidation(&self, inode: u64) -> bool {
        self.0.lock().get_mut(&inode).and_then(|pages| pages.deferred.take()) == Some(true)
    }

    /// Records that all pages are of a predecessor's session that has expired.
    pub(crate) fn expire_all(&self) {
        self.0.lock().values_mut().for_each(|pages| pages.session = None);
    }

    fn older_than(&self, session: u64) -> Vec<u64> {
        self.0
            .lock()
            .iter()
            .filter(|(_, pages)| pages.session < Some(session))
            .map(|(inode, _)| *inode)
            .collect()
    }

    fn dropped_in(&self, inode: u64, session: u64) {
        self.0.lock().entry(inode).and_modify(|pages| pages.session = pages.session.max(Some(session)));
    }
}

impl MountState {
    /// Whether the kernel may still have changed pages of an expired session.
    pub(crate) fn has_expired_pages(&self) -> bool {
        !self.page_sessions.older_than(self.cluster.sessions_lost()).is_empty()
    }

    /// Has the kernel drop the pages of expired sessions. Changed ones are refused, which is a loss of the file.
    pub(crate) fn discard_expired_pages(self: &Arc<MountState>) {
        let session = self.cluster.sessions_lost();
        for inode in self.page_sessions.older_than(session) {
            let mount = Arc::clone(self);
            tokio::spawn(async move {
                match mount.invalidate_pages(inode, ALL).await {
                    Ok(()) => mount.page_sessions.dropped_in(inode, session),
                    Err(error) => {
                        tracing::warn!(%error, "pages of an expired session not dropped; writes through mappings fail")
                    }
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_keep_their_session_until_they_are_dropped_or_the_last_handle_is_closed() {
        let sessions = PageSessions::default();
        sessions.open(7, || 0);
        sessions.open(7, || 1);
        sessions.close(7);
        assert_eq!((sessions.of(7), sessions.older_than(1)), (Some(0), vec![7]));
        sessions.dropped_in(7, 2);
        sessions.dropped_in(7, 1);
        assert_eq!((sessions.of(7), sessions.older_than(2)), (Some(2), vec![]));
        sessions.expire_all();
        assert_eq!((sessions.of(7), sessions.older_than(0)), (None, vec![7]));
        sessions.close(7);
        sessions.open(7, || 3);
        assert_eq!(sessions.of(7), Some(3));
    }
}
