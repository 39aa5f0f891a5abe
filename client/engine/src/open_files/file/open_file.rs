//! The state of an inode, as delegations and memory limits need it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::Inode;
use super::commit::owned;
use super::logged::Logged;
use crate::delegation::{BufferedFile, ReservedCommit};
use crate::metadata_cache::inode_table::Event;

impl BufferedFile for Inode {
    fn number(&self) -> u64 {
        self.number
    }

    fn attr(&self) -> fs::Attr {
        self.state().shown()
    }

    fn attr_if_ahead(&self) -> Option<fs::Attr> {
        let state = self.state();
        (state.entry.is_local() && !state.overlay.is_empty()).then(|| state.shown())
    }

    fn is_dirty(&self) -> bool {
        !self.state().overlay.is_empty()
    }

    fn reserved_quota(&self) -> Option<u64> {
        self.state().reserved_quota()
    }

    fn set_mtime_of_writes(&self, mtime_ns: i64) {
        let mut state = self.state();
        state.last_write.set_mtime(mtime_ns);
        if !state.overlay.is_empty() {
            state.log_change(0, false, Logged::default());
        }
    }

    fn push(self: Arc<Self>) {
        self.push_out(false);
    }

    fn commit(self: Arc<Self>) -> BoxFuture<'static, Result<()>> {
        owned(async move { self.commit_all().await })
    }

    fn revoke(&self, error: &Error, is_ahead: bool, is_single: bool) -> bool {
        let state = self.state();
        let mut record = state.entry.lock();
        let is_dirty = (is_single || record.authority().is_local()) && !state.overlay.is_empty();
        if is_ahead {
            // A local truncation has counted a version that the namenode may never reach.
            record.change(|attr| attr.version = 0);
        }
        record.apply(Event::Settle);
        drop(record);
        if let Some(fate) = state.fate.as_ref().filter(|_| is_ahead) {
            // Commits that are queued behind the lost operation rest on it.
            fate.lose(error.clone());
        }
        if is_dirty || is_ahead {
            self.revoke_writes(state, error.clone());
        }
        is_dirty
    }

    fn held_since(&self, place: u64) -> Option<Instant> {
        self.state().places.held_since(place)
    }

    fn start_filling(self: Arc<Self>, places: Vec<ReservedCommit>) {
        cairn_host::spawn(self.fill_places(places));
    }
}

impl Inode {
    /// Returns whether a truncation waits for the bytes that follow it.
    pub(crate) fn is_being_rewritten(&self) -> bool {
        let state = self.state();
        state.overlay.has_pending_truncation() || state.places.is_holding()
    }

    /// Returns whether there are writes that no commit under way has.
    pub(crate) fn needs_commit(&self) -> bool {
        self.state().overlay.needs_commit()
    }

    /// Returns the time for which writes have been uncommitted.
    pub(crate) fn dirty_for(&self) -> Duration {
        self.state().last_write.dirty_for()
    }

    /// Starts a commit in the background, unless one is under way.
    pub(crate) fn commit_soon(self: Arc<Self>) {
        if self.busy.swap(true, Ordering::AcqRel) {
            return;
        }
        cairn_host::spawn(async move {
            match self.commit_all().await {
                // The next flush reports the error.
                Err(error) if error.code.is_final() => {}
                Err(error) => tracing::warn!(inode = self.number(), %error, "commit failed; retrying"),
                Ok(()) => {}
            }
            self.busy.store(false, Ordering::Release);
            self.append_done.notify_waiters();
        });
    }

    /// Clears the layout if it was not used lately, or in any case.
    pub(crate) fn sweep_layout(&self, in_any_case: bool) {
        self.state().layout.sweep(in_any_case);
    }

    /// Returns the latest loss of written bytes, if it was not reported. Losses of a deleted file do not
    /// count.
    pub(crate) fn take_unreported_error(&self) -> Option<Error> {
        self.state().losses.take_unreported().filter(|error| error.code != ErrorCode::Stale)
    }
}
