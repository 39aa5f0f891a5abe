//! The state of an inode, as delegations and memory limits need it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::Inode;
use super::commit::owned;
use crate::delegation::change_attr;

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
        (state.delegated && !state.overlay.is_empty()).then(|| state.shown())
    }

    /// Updates the attributes from the namenode, unless the inode is delegated or newer ones are known.
    pub(crate) fn learn(&self, attr: &fs::Attr) {
        self.state().learn(attr);
    }

    /// Updates the attributes of a file's content from the namenode, also if the file is delegated; `times`:
    /// the namenode has changed its times, too.
    pub(crate) fn learn_content(&self, attr: &fs::Attr, times: bool) {
        let mut state = self.state();
        state.learn_content(attr);
        if times && state.delegated {
            state.attr.mtime_ns = attr.mtime_ns;
            state.attr.ctime_ns = state.attr.ctime_ns.max(attr.ctime_ns);
        }
    }

    /// Sets whether the inode is delegated, so that its attributes are decided here.
    pub(crate) fn set_delegated(&self, delegated: bool) {
        self.state().delegated = delegated;
    }

    /// Ends the delegation of a file whose writes could not be committed under it: drops them with `error`, and refuses
    /// further ones through the descriptors that are open. `is_ahead`: a delegated operation on the file is lost, too.
    /// Returns whether writes were dropped.
    pub(crate) fn revoke(&self, error: &Error, is_ahead: bool) -> bool {
        let mut state = self.state();
        let is_dirty = std::mem::take(&mut state.delegated) && !state.overlay.is_empty();
        if is_ahead {
            // A local truncation has counted a version that the namenode may never reach.
            state.attr.version = 0;
            state.layout.keep(0);
        }
        if is_dirty || is_ahead {
            state.revocations += 1;
            self.lose_writes(state, error.clone());
        }
        is_dirty
    }

    /// Sets the link count of a delegated file.
    pub(crate) fn set_links(&self, nlink: u32, now: i64) {
        let mut state = self.state();
        state.attr.nlink = nlink;
        state.attr.ctime_ns = state.attr.ctime_ns.max(now);
    }

    /// Sets whether a delegated file has an access control list.
    pub(crate) fn set_acl(&self, acl: bool) {
        self.state().attr.acl = acl;
    }

    /// Changes attributes of a delegated file.
    pub(crate) fn change_attr(&self, ask: &fs::SetAttr, now: i64) {
        let mut state = self.state();
        change_attr(&mut state.attr, ask, now);
        if ask.size == Some(0) {
            state.layout.clear();
        }
        if ask.mtime_ns.is_some() && state.mtime_ns.is_some() {
            // The commit of earlier writes sets this time.
            state.mtime_ns = ask.mtime_ns;
        }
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
        owned(async move { self.commit_all().await }).boxed()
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
