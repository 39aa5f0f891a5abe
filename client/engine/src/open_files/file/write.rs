//! Buffering writes and sending them into chunks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::limits::{MAX_FILE_SIZE, MAX_PAYLOAD};
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;
use parking_lot::MutexGuard;
use tokio::time::{Instant, timeout};

use super::admit::{Admission, Intent, Permit};
use super::commit::owned;
use super::inode::State;
use super::logged::Logged;
use super::mapped::may_pass;
use super::parts::appends::OtherChanges;
use super::parts::in_flight::{InFlight, backlog};
use super::parts::overlay::PendingAppend;
use super::{File, Inode};
use crate::connection::channel::NO_TIMEOUT;
use crate::connection::traffic::current_user;
use crate::data_path::write::{Append, ChunkRange, FilePosition, Lane, LaneKey, Promise, UnplacedCommit};
use crate::delegation::BufferedFile;
use crate::metadata_cache::inode_table::Source;
use crate::write_back::Request;

/// Number of buffered bytes of one file at which they are sent.
const FLUSH_THRESHOLD: u64 = MAX_PAYLOAD as u64;
/// Number of files of one policy with a lane of their own beyond which a stream gets none.
const MAX_STREAM_LANES: usize = 8;
/// Interval at which a wait for appends checks whether there is space for them.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Number of uncommitted spans of one file at which a commit is started ...
const COMMIT_SPANS: usize = 8 << 10;
/// ... and at which its writers wait for one.
const MAX_SPANS: usize = 64 << 10;

impl File {
    /// Writes into the buffer; waits when the dirty limit is reached. Own reads see the data at once. Without a
    /// grant, the bytes are committed before this returns, or rejected. Fails for good once
    /// changes of the file were lost with its delegation: the file has to be opened again.
    pub fn write_at(&self, offset: u64, mut data: Bytes) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let inode = &self.inode;
            let end = offset.checked_add(data.len() as u64).filter(|&end| end <= MAX_FILE_SIZE);
            if end.is_none() {
                return Err(ErrorCode::FileTooBig.because(format!("inode {} at {offset}", inode.number())));
            }

            // So that programs do not write everything in vain, or go on behind a hole without knowing it.
            self.descriptor.write_error(&mut inode.state()).map_or(Ok(()), Err)?;

            // The kernel repeats requests that an earlier process has carried out.
            let request = Request::current();
            if inode.client.channel.inherited_result(request).is_some() {
                return Ok(());
            }

            // A flush between two pieces must not end the overwrite.
            let _call = inode.state().overwrite_mark.begin_call();
            let mut at = offset;
            while !data.is_empty() {
                let piece = data.split_to(data.len().min(inode.client.max_piece()));
                let length = piece.len() as u64;
                inode.client.channel.traffic().admit_write(self.user, piece.len()).await;
                if inode.is_streaming() {
                    inode.client.lanes.count_datanodes().await;
                }

                // Only the last piece completes the request.
                let completes = request.filter(|_| data.is_empty());
                match self.write_piece(at, piece.clone(), completes).await {
                    // The program has stored these pages, and may never see an error. Like bytes that have
                    // lost their grant, they use the reserve, or wait for space and for the datanodes.
                    Err(error) if may_pass(&error) && self.descriptor.writes_pages() => {
                        Box::pin(self.write_owed(at, piece, completes)).await?
                    }
                    written => written?,
                }

                inode.state().claim.note_written(at..at + length);
                at += length;
            }
            Ok(())
        })
    }

    /// Writes a piece in the way that its admission allows.
    async fn write_piece(&self, at: u64, piece: Bytes, completes: Option<u64>) -> Result<()> {
        let admitted = self.admit(Intent::Write { at }, piece.len() as u64);
        let admission = match self.descriptor.writes_pages() {
            // No signal ends a program's wait for its pages, so they are soon kept without a grant.
            true => Box::pin(self.inode.client.patience().step("admitting pages", admitted)).await?,
            false => admitted.await?,
        };

        // Each way holds the permit until it has ended.
        match admission {
            Admission::Buffered(_permit, promise) => self.write_buffered(at, piece, promise, completes).await,
            Admission::Ordered(_permit) => self.write_ordered(at, piece, completes).await,
            Admission::Checked(permit) => self.write_checked(at, piece, permit, completes).await,
        }
    }

    /// Writes a piece into the buffer, for a later commit.
    pub(super) async fn write_buffered(
        &self,
        at: u64,
        piece: Bytes,
        promise: Promise,
        completes: Option<u64>,
    ) -> Result<()> {
        let logged = self.prepare_buffer(&piece, completes).await?;
        let is_commit_due = self.buffer(at, piece, logged, promise).await?;

        // The writer may be faster than the commits.
        if is_commit_due { self.inode.limit_spans().await } else { Ok(()) }
    }

    /// Writes a piece into the buffer, and commits it together with all earlier writes.
    async fn write_ordered(&self, at: u64, piece: Bytes, completes: Option<u64>) -> Result<()> {
        let logged = self.prepare_buffer(&piece, completes).await?;
        self.buffer(at, piece, logged, Promise::default()).await?;

        // Without a promise, only the commit shows whether there is room.
        Arc::clone(&self.inode).commit().await?;
        self.check_losses()
    }

    /// Writes a piece by a commit of its own. If that is rejected, the file stays as it was, and no flush has a loss to report.
    async fn write_checked(
        &self,
        at: u64,
        piece: Bytes,
        permit: Permit,
        completes: Option<u64>,
    ) -> Result<()> {
        let File { inode, cred, descriptor, .. } = self.clone();
        owned(async move {
            // The task holds the permit, since it goes on if the caller is cancelled.
            let permit = permit;
            let is_admitted = permit.is_claimed || descriptor.writes_pages();
            let (_places, mut extents) = inode.store(Some(at), piece).await?;

            // Earlier writes must not land on top of this one.
            let committed = inode.commit_all().await;
            // First, so that one loss fails one write.
            descriptor.check_quota(&mut inode.state())?;
            committed?;

            // The session may have ended while the bytes were on their way.
            extents.iter_mut().for_each(|extent| extent.file_offset += at);
            let _in_order = inode.committing.lock().await;
            let now = inode.client.now_ns();
            let file = {
                let mut state = inode.state();
                descriptor.check_write(&inode, &state)?;
                state.note_offset(&descriptor, at);
                let mut file = state.commit_of(inode.number(), extents.clone());
                state.overwrite_mark.flag(&mut file, || false);
                fs::FileCommit { mtime_ns: Some(now), is_admitted, ..file }
            };
            let (attr, _) = Request::scope(completes, inode.client.commit_file(&cred, file, now)).await?;

            // The bytes were never in the overlay, so reads find them only through the record.
            let state = inode.state();
            let mut record = state.entry.lock();
            record.change(|attr| (attr.mtime_ns, attr.ctime_ns) = (now, attr.ctime_ns.max(now)));
            record.merge(&attr, Source::Commit(&extents));
            Ok(())
        })
        .await
    }

    /// Copies a piece into the replay log, and reserves its memory in the buffer.
    async fn prepare_buffer(&self, piece: &[u8], completes: Option<u64>) -> Result<Logged> {
        let logged = self.inode.client.stage(piece, completes).await?;
        self.inode.client.reserve_bytes(piece.len() as u64).await?;
        Ok(logged)
    }

    /// Buffers a piece, and sends buffered bytes if there are enough. True: a commit was due, and is started.
    async fn buffer(&self, at: u64, piece: Bytes, logged: Logged, promise: Promise) -> Result<bool> {
        let (inode, length) = (&self.inode, piece.len() as u64);
        let mut turn = None;
        loop {
            {
                // A flush under way would commit neither the bytes that are replaced nor the new ones.
                let mut state = inode.state();
                let replaces = state.overlay.overlaps(at, at + length);
                if replaces && turn.is_none() {
                    turn = inode.flushing.try_write().ok();
                }

                if !replaces || turn.is_some() {
                    // Not earlier: the delegation may end while the write waits for a chunk or for memory.
                    if let Err(error) = self.descriptor.check_write(inode, &state) {
                        inode.client.release(length);
                        return Err(error);
                    }
                    state.appends.other_changes = OtherChanges::Open;
                    return Ok(self.buffer_locked(state, at, piece, logged, promise));
                }
            }

            // The caller may be cancelled while it waits.
            inode.client.release(length);
            turn = Some(inode.flushing.write().await);
            inode.client.reserve_bytes(length).await?;
        }
    }

    /// As [`File::buffer`], under the caller's lock.
    pub(super) fn buffer_locked(
        &self,
        mut state: MutexGuard<'_, State>,
        at: u64,
        piece: Bytes,
        logged: Logged,
        promise: Promise,
    ) -> bool {
        let inode = &self.inode;
        let length = piece.len() as u64;

        // Before the overlay changes: an overwrite is recognized by the old size.
        if !state.pattern.note_write(at, length) {
            state.tail.stop();
        }
        state.note_offset(&self.descriptor, at);
        state.end_hold(&self.descriptor);
        let is_newly_dirty = state.note_written(self);
        state.log_change(at, false, logged);
        state.promise.merge(promise);
        let replaced = state.overlay.write(at, piece);

        // Small writes gather until they fill an append.
        let is_threshold_reached = state.overlay.buffered() >= FLUSH_THRESHOLD;
        let jobs = if is_threshold_reached { inode.start_appends(&mut state) } else { Vec::new() };
        inode.recount(&mut state);
        let due = state.overlay.bytes() >= inode.client.config.uncommitted_bytes
            || state.overlay.len() >= COMMIT_SPANS
            || inode.client.open_files.spans() >= inode.client.config.uncommitted_pieces;

        // Sending takes the lock again, and the table of dirty files is locked before any file.
        drop(state);
        inode.client.release(replaced);
        inode.client.namespace.count_change();
        if is_newly_dirty {
            inode.client.open_files.note_dirty(Arc::clone(inode));
        }
        inode.send(jobs, false, None);
        if due {
            Arc::clone(inode).commit_soon();
        }
        due
    }
}

impl Inode {
    /// Returns whether the file has been written sequentially for so long that it may get more lanes.
    fn is_streaming(&self) -> bool {
        let state = self.state();
        state.pattern.own_lanes.is_some() && !state.tail.is_in_use()
    }

    /// Returns the key of the file's lanes, and prepares them for commit records if the file is delegated.
    pub(super) fn lane_key(&self, state: &State) -> LaneKey {
        let key = LaneKey::of(&state.entry.attr());
        if state.entry.is_local() {
            self.client.lanes.expect_records(key);
        }
        key
    }

    /// Sends all buffered bytes; `to_disk`: the datanodes sync them as they arrive.
    pub(super) fn push_out(self: &Arc<Inode>, to_disk: bool) {
        let jobs = self.start_appends(&mut self.state());
        self.send(jobs, to_disk, None);
    }

    pub(super) fn start_appends(&self, state: &mut State) -> Vec<(PendingAppend, Arc<Lane>)> {
        let jobs = state.overlay.start_appends(MAX_PAYLOAD);
        if jobs.is_empty() {
            return Vec::new();
        }
        let key = self.lane_key(state);
        let lanes = &self.client.lanes;
        if state.pattern.sequential_bytes() >= lanes.run_bytes() && state.pattern.own_lanes.is_none() {
            state.pattern.own_lanes = lanes.own(key, MAX_STREAM_LANES);
        }
        let start = |job: &PendingAppend| job.ranges.first().map_or(0, |&(start, _)| start);
        let continues = state.conditions.is_sequential
            || state.pattern.sequential_bytes() > 0
            || start(&jobs[0]) >= state.kept().size;
        let (mut shared, mut assigned) = (None, Vec::with_capacity(jobs.len()));
        for mut job in jobs {
            job.promise = state.promise.take(job.data.len() as u64);
            let lane = Arc::clone(match &mut state.pattern.own_lanes {
                Some(own) => {
                    // A tail continues the file in one chunk.
                    if !state.tail.is_in_use() {
                        own.advance(start(&job), |lane| backlog(&state.in_flight, lane));
                    }
                    own.lane()
                }
                // In one lane, appends that follow each other become one extent.
                None if continues => {
                    shared.get_or_insert_with(|| lanes.shared_at(key, self.number() as usize))
                }
                None => shared.get_or_insert_with(|| lanes.shared(key)),
            });
            let earlier = state
                .in_flight
                .insert(job.id, InFlight { lane: Arc::clone(&lane), length: job.data.len() as u64 });
            debug_assert!(earlier.is_none(), "an append is sent once");
            assigned.push((job, lane));
        }
        assigned
    }

    /// Sends appends; `to_disk`: the datanodes sync them as they arrive. `commit`: of the only append.
    pub(super) fn send(
        self: &Arc<Inode>,
        jobs: Vec<(PendingAppend, Arc<Lane>)>,
        to_disk: bool,
        commit: Option<Arc<UnplacedCommit>>,
    ) {
        // The writes of a mount, and those to a delegated file, outlast any outage and wait for space. Only the calls that
        // wait for them fail.
        let is_delegated = {
            let state = self.state();
            state.entry.is_local() || state.appends.has_local()
        };
        let lasting = is_delegated || self.client.acknowledges_buffered();
        let timeout = if lasting { NO_TIMEOUT } else { self.client.config.operation_timeout };
        let deadline = Instant::now() + timeout;
        for (PendingAppend { id, data, ranges, promise }, lane) in jobs {
            let inode = Arc::clone(self);
            let length = data.len() as u64;
            let follow = |end, &(offset, length): &(u64, u64)| (offset == end).then_some(end + length);
            let first = ranges.first().map(|&(offset, _)| FilePosition { inode: self.number(), offset });
            let position = first.filter(|first| ranges.iter().try_fold(first.offset, follow).is_some());
            let sent = self.client.window.lock().send(Instant::now());
            let done = move |places: Result<Vec<ChunkRange>>| {
                if places.is_ok() {
                    inode.client.window.lock().deliver(sent, length, Instant::now());
                }
                inode.finish_append(id, &ranges, places);
                inode.client.release(length);
                inode.client.delivered.notify_waiters();
                inode.append_done.notify_waiters();
            };
            let append = Append::new(data, deadline, done).synced(to_disk).lasting(lasting);
            lane.append(append.promised(promise).at(position).with_commit(commit.clone()));
        }
    }

    pub(super) fn finish_append(&self, job: u64, ranges: &[(u64, u64)], places: Result<Vec<ChunkRange>>) {
        let mut state = self.state();
        state.in_flight.remove(&job);
        match places {
            Ok(places) => {
                state.durability.note_unsynced(&places);
                state.overlay.placed(job, ranges, &places);
            }
            Err(error) => {
                state.overlay.failed(job, ranges);
                if state.overlay.has_pending_truncation() {
                    return self.revoke_writes(state, error);
                }
                let size = state.entry.attr().size;
                if let Some(&(start, _)) = ranges.iter().find(|(start, length)| start + length > size)
                    && state.pattern.own_lanes.is_some()
                {
                    // Other lanes may have later runs. A program that resumes at the file's size would not see the hole.
                    self.client.release(state.overlay.drop_from(start.max(size)));
                }
                state.update_dirty_since();
                state.fail(error);
            }
        }
        self.recount(&mut state);
    }

    /// Waits until every append in flight now is acknowledged. Bytes sent by this call are synced as they
    /// arrive, since the caller is about to commit them.
    pub(super) async fn push_and_wait(self: &Arc<Inode>) -> Result<()> {
        self.push_out(true);
        let until = self.state().overlay.next_job();
        self.wait_for_appends(until).await
    }

    /// Waits until the appends before `until` are acknowledged.
    pub(super) async fn wait_for_appends(&self, until: u64) -> Result<()> {
        let began = Instant::now();
        // An append with a deadline fails by itself after the operation's timeout; outlast that.
        let deadline = began + self.client.config.operation_timeout * 2;
        loop {
            let append_done = self.append_done.notified();
            if self.state().in_flight.range(..until).next().is_none() {
                return Ok(());
            }
            let _ = timeout(SPACE_CHECK_INTERVAL, append_done).await;
            // Lasting appends wait for free space, but this caller gets the error. Other files may lack space
            // while the appends waited for here are on their way into a chunk.
            if let Some(full) = self.client.lanes.full_since(began)
                && self.is_starved(until)
            {
                return Err(full);
            }
            if self.client.patience().is_over(deadline) {
                return Err(ErrorCode::Timeout.because(format!("writing inode {}", self.number())));
            }
        }
    }

    /// Returns whether an append before `until` is in a lane that has lost its grant and gets no other.
    fn is_starved(&self, until: u64) -> bool {
        let lanes: Vec<Arc<Lane>> =
            self.state().in_flight.range(..until).map(|(_, append)| Arc::clone(&append.lane)).collect();
        lanes.iter().any(|lane| lane.is_starved())
    }

    async fn limit_spans(self: &Arc<Inode>) -> Result<()> {
        if self.client.open_files.spans() / 2 >= self.client.config.uncommitted_pieces {
            // Spans of files that are not written any more would otherwise stay until they are old.
            self.client.open_files.commit_all_soon();
            Arc::clone(self).commit().await?;
        }
        while self.state().overlay.len() >= MAX_SPANS {
            Arc::clone(self).commit().await?;
        }
        Ok(())
    }
}

impl State {
    /// Records an uncommitted change of the content. Returns whether it is the only one.
    pub(super) fn note_written(&mut self, file: &File) -> bool {
        let now = file.inode.client.now_ns();
        self.entry.lock().change(|attr| (attr.mtime_ns, attr.ctime_ns) = (now, attr.ctime_ns.max(now)));

        // The kernel writes pages back in nobody's name.
        self.last_write.user =
            current_user().filter(|_| !file.descriptor.writes_pages()).unwrap_or(file.user);
        self.last_write.record(&file.cred, file.descriptor.number, now)
    }
}
