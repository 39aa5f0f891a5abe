//! Making written bytes visible, and durable.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_proto::limits::MAX_COMMIT_EXTENTS;
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;

use super::descriptor::Descriptor;
use super::inode::State;
use super::parts::appends::OtherChanges;
use super::{File, Inode};
use crate::delegation::{BufferedFile, CommitPath, QueuedCommit, ReservedCommit};
use crate::metadata_cache::inode_table::{Event, Source};
use crate::open_files::client::Client;
use crate::types::messages::committed_file;
use crate::write_back::Request;
use crate::write_back::records::{Part, Settled};
use crate::write_back::request::{guarded, storing};

impl File {
    /// Commits all own writes, so that other clients see them. Each descriptor reports an earlier error once.
    pub async fn flush(&self) -> Result<fs::Attr> {
        self.flush_to(false).await
    }

    /// As [`File::flush`], once the bytes are on the disks of all replicas and all delegated operations are
    /// applied. Each descriptor reports a loss of such operations once, too.
    pub async fn sync(&self) -> Result<fs::Attr> {
        self.flush_to(true).await
    }

    /// Commits all writes so far; `durable`: waits until they are on the disks of all replicas.
    fn flush_to(&self, durable: bool) -> BoxFuture<'static, Result<fs::Attr>> {
        let (inode, descriptor) = (Arc::clone(&self.inode), self.descriptor.clone());
        // In a task of its own: a caller that is cancelled must not leave a commit half accounted for.
        owned(async move {
            inode.state().tail.stop();
            inode.state().overwrite_mark.flush();
            let flushed = inode.flush(&descriptor, durable).await;
            inode.end_empty_tail().await;
            let mut state = inode.state();
            state.pattern.note_flush();
            let earlier = descriptor.check_and_advance(&mut state);
            flushed?;
            earlier.map_or(Ok(state.shown()), Err)
        })
    }

    /// Sets the size, after all earlier writes. If no other client can see the file, a truncation to zero is committed together
    /// with the writes that follow it.
    pub fn truncate(&self, size: u64) -> BoxFuture<'_, Result<fs::Attr>> {
        Box::pin(async move {
            if self.inode.client.channel.inherited_result(Request::current()).is_some() {
                return Ok(self.attr());
            }
            self.inode.client.channel.write_back().check_fence(Request::current())?;
            self.note_truncation(size);
            self.inode.state().claim.note_truncated(size);
            if size == 0 && self.truncate_here() {
                return Ok(self.attr());
            }
            self.inode.state().places.is_half_rewritten |= size == 0;
            let ask = fs::SetAttr {
                at: Some(self.inode.node()),
                size: Some(size),
                by_descriptor: true,
                ..Default::default()
            };
            self.inode.set_attr(&self.cred, ask).await
        })
    }
}

impl Inode {
    /// Commits all writes so far; `durable`: waits until they are on the disks of all replicas.
    pub(super) async fn flush(self: &Arc<Inode>, descriptor: &Descriptor, durable: bool) -> Result<()> {
        let _no_overwrites = self.flushing.read().await;
        if durable { self.sync_here(descriptor).await } else { self.commit_all().await }
    }

    async fn sync_here(self: &Arc<Inode>, descriptor: &Descriptor) -> Result<()> {
        if self.sync_with_record(descriptor).await? {
            return Ok(());
        }
        self.push_and_wait().await?;
        // The commit waits for the bytes by itself. Of a chunk whose chain has ended, `fsync` waits for more replicas.
        let (unnamed, committed) = futures::join!(self.make_durable(), self.commit_all());
        committed?;
        // The commit may have referred to these chunks. Those that still have no reference hold no bytes of this file.
        self.make_chunks_durable(unnamed?, BTreeMap::new()).await?;
        // Sync the file's name, too.
        self.client.namespace.delegations.flush(&descriptor.names).await
    }

    /// Sends buffered bytes, waits until they are on disk, and commits them.
    pub(crate) fn commit_all(self: &Arc<Inode>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if !self.is_dirty() {
                // A commit of abandoned writes may be in progress; later operations must not overtake it.
                let _in_order = self.committing.lock().await;
                self.unmark().await;
                return Ok(());
            }
            self.push_and_wait().await?;
            let _in_order = self.committing.lock().await;
            self.wait_while_in_doubt().await?;
            if self.state().overlay.has_closed() {
                // Later bytes must not be committed before them, and they may be withdrawn.
                self.wait_for_places().await?;
            }
            loop {
                while self.commit_some().await? {}
                if self.state().is_behind_gap() {
                    self.discard();
                }
                if !self.state().overlay.is_committing() {
                    self.unmark().await;
                    return Ok(());
                }
                self.wait_for_places().await?;
            }
        })
    }

    /// Makes one commit; true: it was full, so more may be left. Bytes that get their place meanwhile do not count: a
    /// flush would never end beside a task that writes without pause.
    async fn commit_some(self: &Arc<Inode>) -> Result<bool> {
        let Some(commit) = self.start_commit() else { return Ok(false) };
        let is_full = commit.queued.file.extents.len() == MAX_COMMIT_EXTENTS;
        self.run_commit(commit, None).await.map(|()| is_full)
    }

    /// Sends a commit once its bytes are on disk, and ends it. `completes`: a request that a successor must not repeat after it.
    pub(super) async fn run_commit(
        self: &Arc<Inode>,
        commit: StartedCommit,
        completes: Option<u64>,
    ) -> Result<()> {
        if let Err(error) = self.client.persist(&commit.queued.file.extents).await {
            return self.end_commit(commit, Err(error));
        }

        let inode = Arc::clone(self);
        let mut committing = Box::pin(async move {
            let sent = inode.client.send_commit(&commit.cred, commit.queued.clone(), completes).await;
            inode.end_commit(commit, sent.map(|(attr, _)| attr))
        });
        let patience = self.client.channel.patience();
        if let Some(ended) = patience.wait(patience.deadline(), &mut committing).await {
            return ended;
        }

        // It may have been applied, and a second one would undo what other clients have written since.
        self.state().is_in_doubt = true;
        let inode = Arc::clone(self);
        cairn_host::spawn(async move {
            // The next flush reports a final error; after any other, the next commit tries again.
            let _ = committing.await;
            inode.state().is_in_doubt = false;
            inode.append_done.notify_waiters();
        });
        Err(self.client.channel.timeout_error())
    }

    /// Waits for the outcome of a commit that has timed out. No other may overtake it.
    async fn wait_while_in_doubt(&self) -> Result<()> {
        let channel = &self.client.channel;
        let resolved = async {
            loop {
                let ended = self.append_done.notified();
                if !self.state().is_in_doubt {
                    return;
                }
                ended.await;
            }
        };
        channel
            .patience()
            .wait(channel.patience().deadline(), resolved)
            .await
            .ok_or_else(|| channel.timeout_error())
    }

    /// Starts a commit of the bytes that have a place in a chunk; `None`: there are none.
    pub(super) fn start_commit(&self) -> Option<StartedCommit> {
        let mut state = self.state();
        let until = if state.conditions.is_sequential {
            state.overlay.placed_end(state.entry.attr().size)
        } else {
            u64::MAX
        };
        let pending = state.in_flight.keys().next().copied().unwrap_or(u64::MAX);
        let (number, extents) = state.overlay.start_commit(MAX_COMMIT_EXTENTS, until, pending)?;
        state.durability.last_unrecorded = number;
        let (mut file, truncates) =
            (state.commit_of(self.number(), extents), state.overlay.truncates(number));
        let lanes = state.pattern.own_lanes.as_ref().map(|_| &*self.client.lanes);
        state.tail.prepare(&mut file, self.number(), lanes);
        let State { overwrite_mark, overlay, .. } = &mut *state;
        overwrite_mark.flag(&mut file, || overlay.needs_commit());
        state.places.is_half_rewritten |= truncates;
        let settles = Settled::by(&file, state.overlay.stamp);
        let guard = Some(state.commit_guard());
        let change =
            truncates.then(|| state.write_back.order.lock().contents_of(self.number()).next_back()).flatten();
        let queued =
            QueuedCommit { file, time_ns: state.last_write.time_ns, truncates, settles, guard, change };
        Some(StartedCommit { number, queued, cred: state.last_write.cred.clone() })
    }

    /// Has a commit whose bytes are on disk applied in its reserved place, and returns without waiting for that.
    pub(super) fn submit(self: &Arc<Inode>, reserved: ReservedCommit, commit: StartedCommit) {
        let (inode, outcome) = (Arc::clone(self), reserved.submit(commit.queued.clone()));
        cairn_host::spawn(async move {
            let outcome = outcome.await.inspect(|done| inode.client.reservations.note_commit(done));
            let outcome = outcome.and_then(committed_file).map(|(attr, _)| attr);
            // The next flush reports a final error; after any other, the next commit tries again.
            let _ = inode.end_commit(commit, outcome);
            inode.append_done.notify_waiters();
        });
    }

    /// Waits until the commits in reserved places have ended.
    async fn wait_for_places(&self) -> Result<()> {
        let last = self.state().places.last();
        if let Some(last) = last {
            self.client.namespace.delegations.wait_until(last).await?;
        }
        loop {
            let ended = self.append_done.notified();
            if !self.state().overlay.is_committing() {
                return Ok(());
            }
            ended.await;
        }
    }

    /// Updates the file after a commit.
    pub(super) fn end_commit(&self, commit: StartedCommit, outcome: Result<fs::Attr>) -> Result<()> {
        let mut state = self.state();
        match outcome {
            Ok(attr) => {
                state.overlay.end_commit(commit.number, true);
                if state.overlay.is_empty() {
                    state.overwrite_mark.settle(&commit.queued.file);
                }
                state.trim_log();
                // A size that the leader has recovered in a lapse may be from before this commit, and would cut later appends.
                if let Some(change) = commit.queued.change.filter(|_| state.is_uncontested()) {
                    state.appends.note_stored(change);
                }
                state.tail.committed(&commit.queued.file, &attr);
                state.conditions.note_committed(attr.size);
                self.recount(&mut state);
                state.entry.lock().merge(&attr, Source::Commit(&commit.queued.file.extents));
                state.update_dirty_since();
                Ok(())
            }
            Err(error) => {
                // A commit that can never succeed must not be retried for ever.
                let is_final = error.code.is_final();
                let is_rewrite = state.overlay.truncates(commit.number);
                state.overlay.end_commit(commit.number, is_final);
                if is_final && is_rewrite {
                    self.revoke_writes(state, error.clone());
                    return Err(error);
                }
                let size = state.entry.attr().size;
                let mut extents = commit.queued.file.extents.iter();
                if let Some(lost) = extents.find(|extent| extent.file_offset + extent.length > size)
                    && is_final
                    && state.appends.has_local()
                {
                    // Later appends would follow a hole.
                    self.client.release(state.overlay.drop_from(lost.file_offset.max(size)));
                }
                self.recount(&mut state);
                if is_final {
                    state.tail.give_up();
                    state.layout.clear();
                    state.update_dirty_since();
                    // All open descriptors report the error, whichever caller has started the commit.
                    state.fail(error.clone());
                }
                Err(error)
            }
        }
    }

    /// Changes attributes after all earlier writes: their commit would set times again.
    pub(crate) async fn set_attr(self: &Arc<Inode>, cred: &fs::Cred, ask: fs::SetAttr) -> Result<fs::Attr> {
        let request = Request::current();
        if self.client.channel.inherited_result(request).is_some() {
            return Ok(self.attr());
        }
        let inode = Arc::clone(self);
        let cred = cred.clone();
        owned(async move {
            if inode.commit_with_times(&cred, &ask, request).await? {
                return Ok(inode.attr());
            }

            let namespace = &inode.client.namespace;
            let (_in_order, outcome) = loop {
                inode.commit_all().await?;
                let in_order = inode.committing.lock().await;
                let change = namespace.mutate_unless_returning(&cred, fs::mutation::Op::SetAttr(ask.clone()));
                match Request::scope(request, change).await {
                    // The return needs the lock to commit writes that came meanwhile.
                    Err(error) if error.code == ErrorCode::Delegated => drop(in_order),
                    outcome => break (in_order, outcome?),
                }
                namespace.delegations.wait_while_returning(&[inode.number()]).await?;
            };
            let fs::outcome::Result::Attr(attr) = outcome else {
                return Err(ErrorCode::Malformed.because("the outcome of setattr"));
            };
            inode.state().entry.lock().apply(Event::Settle);
            inode.learn(&attr, Source::Answer);
            if ask.size.is_some() {
                inode.note_resized(&attr);
            }
            Ok(inode.attr())
        })
        .await
    }
}

/// A commit under way.
pub(super) struct StartedCommit {
    /// Number in the overlay.
    pub(super) number: u64,
    pub(super) queued: QueuedCommit,
    pub(super) cred: fs::Cred,
}

impl State {
    /// Returns true if the writes to a sequential file can never be committed: bytes before them are lost.
    fn is_behind_gap(&self) -> bool {
        self.conditions.is_sequential && self.overlay.start() > self.entry.attr().size
    }

    /// Returns the commit of some extents of the file.
    pub(super) fn commit_of(&self, inode: u64, extents: Vec<fs::Extent>) -> fs::FileCommit {
        fs::FileCommit {
            target: Some(fs::file_commit::Target::Inode(inode)),
            extents,
            mode: fs::CommitMode::Set as i32,
            mtime_ns: self.last_write.mtime_ns(),
            lock_owner: self.conditions.lock_owner.unwrap_or(0),
            expected_size: self.conditions.expected_size,
            reserved_quota: self.reserved_quota().unwrap_or(0),
            is_admitted: !self.conditions.is_ordered(),
            ..Default::default()
        }
    }

    /// Restarts or ends the age of uncommitted writes after a commit. With the last of them goes what is known about them.
    pub(super) fn update_dirty_since(&mut self) {
        self.last_write.note_commit(self.overlay.is_empty());
        if self.overlay.is_empty() {
            self.fate = None;
            self.appends.other_changes = OtherChanges::None;
            self.write_back.order.lock().forget_file(self.entry.attr().inode);
        }
    }
}

impl Client {
    /// Commits one file in a mutation of its own. Returns the attributes and the offset of an append.
    /// `written_ns`: the time of the writes.
    pub(crate) async fn commit_file(
        &self,
        cred: &fs::Cred,
        file: fs::FileCommit,
        written_ns: i64,
    ) -> Result<(fs::Attr, u64)> {
        let guard = Some(self.guard_of_call(written_ns));
        let commit =
            QueuedCommit { file, time_ns: written_ns, truncates: false, settles: None, guard, change: None };
        self.send_commit(cred, commit, None).await
    }

    async fn send_commit(
        &self,
        cred: &fs::Cred,
        commit: QueuedCommit,
        completes: Option<u64>,
    ) -> Result<(fs::Attr, u64)> {
        let delegations = &self.namespace.delegations;
        let path = match commit.file.target {
            // Also if the file was removed since: only delegated operations are applied together.
            _ if commit.truncates => CommitPath::Queue,
            Some(fs::file_commit::Target::Inode(inode)) if commit.file.mode() == fs::CommitMode::Set => {
                delegations.commit_path(inode, None)
            }
            _ => CommitPath::Mutation,
        };
        let outcome = match path {
            CommitPath::Record | CommitPath::Queue => delegations.commit(commit).await?,
            CommitPath::Mutation => {
                let op = fs::mutation::Op::Commit(fs::CommitExtents { files: vec![commit.file] });
                let request = completes.unwrap_or(0);
                let part = commit.settles.map(|writes| Part { request, ..Part::of_writes(writes) });
                storing(Vec::from_iter(part), guarded(commit.guard, self.namespace.mutate(cred, op))).await?
            }
        };
        self.reservations.note_commit(&outcome);
        committed_file(outcome)
    }
}

/// Runs `work` to its end, also if the caller is cancelled. Boxed, or the future of every caller would have room for it:
/// a mount allocates and copies the largest of them for each request.
pub(super) fn owned<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> BoxFuture<'static, Result<T>> {
    // The code of the task is compiled for each type of result, and not for each caller.
    async fn run<T: Send + 'static>(work: BoxFuture<'static, Result<T>>) -> Result<T> {
        let ended = tokio::spawn(crate::connection::traffic::inherit(work)).await;
        ended.map_err(|error| ErrorCode::Io.because(format!("an operation was interrupted: {error}")))?
    }

    Box::pin(run(Box::pin(work)))
}
