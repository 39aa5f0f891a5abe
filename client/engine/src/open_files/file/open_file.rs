//! The state of an inode, as delegations and memory limits need it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::future::BoxFuture;

use super::Inode;
use super::commit::owned;
use super::logged::Logged;
use crate::metadata_cache::inode_table::Event;

impl Inode {
    /// Returns the inode's number.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the attributes, including uncommitted writes.
    pub(crate) fn attr(&self) -> fs::Attr {
        self.state().shown()
    }

    /// As [`Inode::attr`], if the inode is delegated and not all writes are committed, so that only this
    /// client knows its attributes.
    pub(crate) fn attr_if_ahead(&self) -> Option<fs::Attr> {
        let state = self.state();
        (state.entry.is_local() && !state.overlay.is_empty()).then(|| state.shown())
    }

    /// Drops the writes that could not be committed under the file's delegation with `error`, and refuses further ones
    /// through the descriptors that are open. `is_ahead`: a delegated operation on the file is lost, too. `is_single`: the
    /// file is delegated by itself. Returns whether writes were dropped.
    pub(crate) fn revoke(&self, error: &Error, is_ahead: bool, is_single: bool) -> bool {
        let state = self.state();
        let mut record = state.entry.lock();
        let is_dirty = (is_single || record.authority().is_local()) && !state.overlay.is_empty();
        if is_ahead {
            // A local truncation has counted a version that the namenode may never reach.
            record.change(|attr| attr.version = 0);
        }
        record.apply(Event::Settle);
        drop(record);
        if is_dirty || is_ahead {
            self.revoke_writes(state, error.clone());
        }
        is_dirty
    }

    /// Has the commit of earlier writes set this time.
    pub(crate) fn set_mtime_of_writes(&self, mtime_ns: i64) {
        let mut state = self.state();
        state.mtime_ns = state.mtime_ns.and(Some(mtime_ns));
        if !state.overlay.is_empty() {
            state.log_change(0, false, Logged::default());
        }
    }

    /// Returns whether a truncation waits for the bytes that follow it.
    pub(crate) fn is_being_rewritten(&self) -> bool {
        let state = self.state();
        state.overlay.truncates(0) || state.held.is_some()
    }

    /// Returns whether there are uncommitted writes.
    pub(crate) fn is_dirty(&self) -> bool {
        !self.state().overlay.is_empty()
    }

    /// Returns whether there are writes that no commit under way has.
    pub(crate) fn needs_commit(&self) -> bool {
        self.state().overlay.needs_commit()
    }

    /// Returns the time for which writes have been uncommitted.
    pub(crate) fn dirty_for(&self) -> Duration {
        self.state().dirty_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Sends all buffered bytes.
    pub(crate) fn push(self: Arc<Self>) {
        self.push_out(false);
    }

    /// Sends buffered bytes, waits until they are on disk, and commits them; continues if the caller is cancelled.
    pub(crate) fn commit(self: Arc<Self>) -> BoxFuture<'static, Result<()>> {
        owned(async move { self.commit_all().await })
    }

    /// Starts a commit in the background, unless one is under way.
    pub(crate) fn commit_soon(self: Arc<Self>) {
        if self.busy.swap(true, Ordering::AcqRel) {
            return;
        }
        tokio::spawn(async move {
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
