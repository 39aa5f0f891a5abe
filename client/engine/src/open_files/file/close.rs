//! Closing a file. If no other client can see it, its content takes a place among the delegated operations, and the bytes
//! follow with those of other files. So a client that dies leaves no later change without it.
//!
//! A truncation to zero waits in the file for that commit, so that a rewritten file is never seen empty. A shell closes a
//! duplicate of its descriptor before the first byte is written. So a place with nothing but a truncation is *held*: it is
//! given up if the same descriptor writes again.

use std::sync::Arc;

use cairn_proto::limits::MAX_COMMIT_EXTENTS;
use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::commit::StartedCommit;
use super::descriptor::Descriptor;
use super::inode::State;
use super::logged::Logged;
use super::parts::appends::OtherChanges;
use super::parts::last_write::WriteTimes;
use super::{File, Inode};
use crate::delegation::{BufferedFile, QueuedCommit, ReservedCommit};
use crate::open_files::client::Client;
use crate::write_back::fate::{CommitGuard, Content};
use crate::write_back::order::{Change, ContentChange, Edit};
use crate::write_back::records::Settled;

/// Maximum number of spans of a commit in a reserved place. Each may be split between chunks.
const MAX_CLOSED_SPANS: usize = MAX_COMMIT_EXTENTS / 4;

impl File {
    /// As [`File::flush`], but an earlier error is reported again until a sync: a forked child may close the
    /// descriptor and ignore the error.
    pub fn close(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let inode = &self.inode;
            inode.state().overwrite_mark.close(self.descriptor.number);
            let committed = match inode.reserve_place(Some(&self.descriptor)) {
                true if inode.is_dirty() => inode.client.wait_for_window().await,
                true => Ok(()),
                false => inode.commit_now().await,
            };
            let mut state = inode.state();
            state.pattern.note_flush();
            let lost = self.descriptor.check(&state).cloned();
            if lost.is_some() {
                // The program gets the error now, and again until it syncs.
                state.losses.take_unreported();
            }
            lost.map_or(committed, Err)
        })
    }

    /// Has all writes committed: now or, if no other client can see the file, soon. Those of this descriptor are then committed
    /// before any later change.
    pub fn leave(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let inode = &self.inode;
            inode.note_left(self.descriptor.number);
            if inode.state().overwrite_mark.is_end_due() {
                return inode.commit_now().await;
            }
            if !inode.is_dirty() {
                return Ok(());
            }
            // A reader must not have half of another descriptor's content committed.
            let is_writer = inode.state().last_write.is_by(self.descriptor.number);
            let can_wait = if is_writer { inode.reserve_place(None) } else { inode.can_wait() };
            if can_wait { Ok(()) } else { inode.commit_now().await }
        })
    }

    /// Notes that the last duplicate of the descriptor is closed. Until then, an outage treats the file as open.
    pub fn note_released(&self) {
        let write_back = self.inode.client.channel.write_back();
        write_back.order.lock().note_released(self.inode.number(), self.descriptor.number);
    }

    /// Truncates the file to zero with its next commit. False: the truncation cannot wait.
    pub(super) fn truncate_here(&self) -> bool {
        let inode = &self.inode;
        let channel = &inode.client.channel;
        let is_local = self.cred.uid == 0
            && (inode.attr().mode & 0o200 != 0 || channel.sole_user().is_none())
            && inode.can_wait()
            // A quota could reject the bytes after the truncation is applied.
            && !inode.client.namespace.delegations.is_below_quota(inode.number())
            && !channel.is_in_safe_mode();
        if !is_local {
            return false;
        }
        let Ok(_in_order) = inode.committing.try_lock() else { return false };
        let mut is_done = false;
        // Before a return of the delegation starts, which then commits it.
        inode.client.namespace.delegations.if_not_returning(inode.number(), || {
            let mut state = inode.state();
            is_done = state.entry.is_local()
                && !state.conditions.is_sequential
                && state.entry.attr().kind() == fs::FileKind::File;
            if is_done {
                state.end_hold(&self.descriptor);
                state.note_written(self);
                state.log_change(0, true, Logged::of_request());
                state.appends.other_changes = OtherChanges::Open;
                state.add_change(Edit::Truncation);
                let buffered = state.overlay.truncate();
                inode.recount(&mut state);
                drop(state);
                inode.client.release(buffered);
                inode.client.open_files.note_dirty(Arc::clone(inode));
                inode.client.namespace.count_change();
            }
        });
        is_done
    }
}

impl Inode {
    async fn commit_now(self: &Arc<Inode>) -> Result<()> {
        let has_bytes = self.state().overlay.bytes() > 0;
        Arc::clone(self).commit().await?;
        self.state().places.is_half_rewritten &= !has_bytes;
        Ok(())
    }

    /// Returns whether the commit can wait: no other client sees the file, and its bytes should have space.
    pub(super) fn can_wait(&self) -> bool {
        self.client.namespace.delegations.defers(self.number()) && self.client.lanes.full().is_none()
    }

    /// Gives the changes so far their place before all later ones. `closer`: a descriptor that may still write. False: they
    /// have to be committed now.
    pub(crate) fn reserve_place(self: &Arc<Inode>, closer: Option<&Descriptor>) -> bool {
        // A commit that is under way has earlier bytes, and no place yet.
        let Ok(_in_order) = self.committing.try_lock() else { return false };
        let is_plain = {
            let state = self.state();
            state.entry.is_local()
                && !state.conditions.is_sequential
                && !state.places.is_half_rewritten
                && !state.overwrite_mark.is_end_due()
                && state.overlay.len() <= MAX_CLOSED_SPANS
        };
        let Client { lanes, namespace, .. } = &*self.client;
        is_plain
            && lanes.full().is_none()
            && namespace.delegations.reserve_closed(self.clone(), |place| self.state().close(place, closer))
    }

    /// Stores the bytes of the closes that have reserved these places, and submits their commits. All bytes were sent.
    pub(crate) async fn fill_places(self: Arc<Inode>, places: Vec<ReservedCommit>) {
        let until = self.state().overlay.next_job();
        let Some(first) = places.first() else { return };
        let mut stored = self.outlast_outages(first, || self.wait_for_appends(until)).await;
        for reserved in places {
            let extents = self.state().overlay.closed_extents(reserved.number);
            if let (Ok(()), Some(extents)) = (&stored, &extents) {
                stored = self.outlast_outages(&reserved, || self.client.persist(extents)).await;
            }
            let mut state = self.state();
            match stored.clone() {
                Ok(()) if extents.is_some() => {
                    if let Some(commit) = state.take_closed(self.number(), reserved.number) {
                        drop(state);
                        self.submit(reserved, commit);
                    }
                }
                // The commit was withdrawn.
                Ok(()) => drop(state),
                Err(error) if error.code.is_final() && error.code != ErrorCode::NoSpace => {
                    self.revoke_writes(state, error);
                    break;
                }
                Err(error) => {
                    // The operations behind the place may be the removals that free the space.
                    tracing::warn!(inode = self.number(), %error, "closed file not stored; later changes go first");
                    state.overlay.withdraw_all();
                    break;
                }
            }
        }
        self.append_done.notify_waiters();
    }

    /// Repeats a step that has timed out, unless a leader was there for all of that time. Without one, the operations behind
    /// `place` cannot be applied either: giving it up would only let a rename overtake the file's content.
    async fn outlast_outages<F>(&self, place: &ReservedCommit, step: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<()>>,
    {
        let channel = &self.client.channel;
        let is_timeout = |error: &Error| !error.code.is_final() && error.code != ErrorCode::NoSpace;
        loop {
            let epoch = channel.epoch();
            let result = channel.patience().step("storing a closed file", step()).await;
            if !result.as_ref().is_err_and(is_timeout) || !place.is_awaited() {
                return result;
            }
            let stats = Box::pin(channel.patience().step("asking the leader", channel.stats())).await;
            let has_leader = !stats.as_ref().is_err_and(is_timeout);
            if has_leader && channel.epoch() == epoch {
                return result;
            }
        }
    }
}

impl State {
    /// Starts the commit of a close for `place`. False: there is nothing new to commit.
    fn close(&mut self, place: u64, closer: Option<&Descriptor>) -> bool {
        let is_new = self.overlay.needs_commit();
        if is_new || closer.is_none() {
            self.places.end_hold();
        }
        if !is_new {
            return false;
        }
        self.places.note_reserved(place);
        if let Some(closer) = closer.filter(|_| self.overlay.bytes() == 0) {
            self.places.hold(place, Instant::now());
            self.last_write.descriptor = Some(closer.number);
        }

        let change = self.add_change(if self.appends.are_all_writes() {
            Edit::CloseAfterAppends
        } else {
            Edit::Close
        });
        if let Some(closer) = closer.filter(|_| !self.overlay.has_pending_truncation()) {
            self.write_back.order.lock().await_release(change, closer.number);
        }
        self.appends.note_closed(change);
        self.overlay.close(place, self.last_write.times(), Some(change));
        self.overwrite_mark.reserve();
        true
    }

    /// Gives a change by the last writer its place in the order of the client's changes.
    fn add_change(&self, edit: Edit) -> Change {
        let content = ContentChange { inode: self.entry.attr().inode, edit };
        self.write_back.order.lock().add(self.last_write.user, Some(content))
    }

    /// Ends the hold of a truncation before a change. If the descriptor is the one that was closed, only a duplicate was, and
    /// the truncation waits for the next commit.
    pub(super) fn end_hold(&mut self, descriptor: &Descriptor) {
        if let Some(place) = self.places.end_hold().filter(|_| self.last_write.is_by(descriptor.number)) {
            self.overlay.withdraw(place);
        }
    }

    fn take_closed(&mut self, inode: u64, place: u64) -> Option<StartedCommit> {
        let closed = self.overlay.take_closed(place)?;
        self.places.note_filled(place);
        let WriteTimes { mtime_ns, time_ns } = closed.times;
        let continues_rewrite = self.overwrite_mark.is_marked();
        let file = fs::FileCommit { mtime_ns, continues_rewrite, ..self.commit_of(inode, closed.extents) };
        let settles = Settled::by(&file, closed.stamp);

        // Later writes to the file do not count.
        let has_only_appends = closed.change.is_some_and(|change| change.is(Edit::CloseAfterAppends));
        let content = if has_only_appends { Content::Appends } else { Content::Writes };
        let guard = Some(CommitGuard { content, written_ns: time_ns, ..self.commit_guard() });

        let queued = QueuedCommit {
            file,
            time_ns,
            truncates: closed.truncates,
            settles,
            guard,
            change: closed.change,
        };
        Some(StartedCommit { number: closed.number, queued, cred: self.last_write.cred.clone() })
    }
}
