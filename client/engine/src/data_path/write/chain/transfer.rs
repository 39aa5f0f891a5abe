//! Sends the appends and syncs of a chain, and receives their acknowledgements.

use std::time::Duration;

use bytes::Bytes;
use cairn_host::trace::RequestId;
use cairn_proto::checksum::BlockCrc;
use cairn_proto::data::{Append, Grant, GrantRequest, Sync, request, response};
use cairn_proto::limits::{BLOCK_SIZE, MAX_PAYLOAD};
use cairn_proto::{Error, ErrorCode, Result, fs};
use tokio::time::{Instant, timeout};

use super::{BlamedError, Chain, NO_NODE, State};
use crate::data_path::data_connection::{self, FrameReader, FrameWriter, encode_frame};
use crate::data_path::write::ChunkAllocator;
use crate::data_path::write::grant::ChainGrant;
use crate::data_path::write::piece::Piece;
use crate::types::metrics::Counters;

/// Maximum payload of a frame that combines small waiting appends, in bytes.
const COALESCE_BYTES: usize = 256 << 10;
/// Maximum number of appends in such a frame.
const COALESCE_PARTS: usize = 48;
/// Interval at which a fenced chain checks whether it may continue.
const FENCE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The request to sync all bytes that were sent before it.
const SYNC: request::Kind = request::Kind::Sync(Sync {});

/// Next action of the sender.
pub(super) enum Step {
    /// Bytes of several requests may share a frame, which carries the id of the first request.
    Append(u64, RequestId, Vec<Bytes>, Vec<fs::CommitRecord>),
    Sync(RequestId),
    Grant(GrantRequest),
    Wait,
    Finished,
}

/// What the state of a chain asks of its sender. Unlike a [`Step`], it is not counted as sent yet.
#[derive(PartialEq)]
enum Due {
    Append,
    Sync,
    LastSync,
    Grant(GrantRequest),
    Nothing,
    End,
}

impl State {
    /// Returns whether appends wait to be sent, and their frame has room for more.
    fn has_partial_frame(&self) -> bool {
        (1..COALESCE_PARTS).contains(&self.unsent.len()) && self.taken - self.sent < COALESCE_BYTES as u64
    }

    /// Decides what the sender does next, with at most `window` bytes unacknowledged.
    fn due(&self, window: u64) -> Due {
        if self.aborted {
            return Due::End;
        }
        if self.is_sync_due() {
            return Due::Sync;
        }
        if let Some(asked) = self.grant.as_ref().and_then(ChainGrant::unsent) {
            return Due::Grant(asked);
        }

        let outstanding = self.sent - self.acked;
        let fits = |piece: &Piece| outstanding == 0 || outstanding + piece.length() <= window;
        if self.unsent.front().is_some_and(fits) {
            return Due::Append;
        }

        let is_drained = self.unsent.is_empty() && self.unacked.is_empty() && self.sync_waiters.is_empty();
        if !self.finishing || !is_drained {
            return Due::Nothing;
        }
        // Without it, a datanode would have to be queried for what is on disk.
        if self.sync_sent < self.sent {
            return Due::LastSync;
        }
        if self.synced >= self.sent { Due::End } else { Due::Nothing }
    }

    /// One sync at a time: requests that arrive meanwhile share the next one.
    fn is_sync_due(&self) -> bool {
        let is_syncing = self.sync_sent > self.synced;
        !is_syncing && self.sync_sent < self.sync_wanted && self.sync_wanted <= self.sent
    }

    /// Counts a sync as sent, and returns the request that needs it.
    fn begin_sync(&mut self) -> RequestId {
        self.start_stall_timer();
        self.sync_sent = self.sent;
        self.sync_for
    }

    fn begin_sync_if_due(&mut self) -> Option<RequestId> {
        self.is_sync_due().then(|| self.begin_sync())
    }
}

impl Chain {
    pub(super) async fn send(
        &self,
        mut writer: FrameWriter,
        allocator: &dyn ChunkAllocator,
        window: u64,
        idle: Duration,
    ) -> Result<(), BlamedError> {
        let blame_head = |error: Error| (error, self.head());
        let mut crc = BlockCrc::default();
        let mut idle_since = Instant::now();
        loop {
            match self.step(window) {
                Step::Append(offset, request, parts, commits) => {
                    self.wait_while_fenced(allocator).await?;
                    let crcs = gathered_crcs(&mut crc, &parts);
                    let append = request::Kind::Append(Append { offset, crcs, commits });
                    let mut frames = encode_frame(request, append, &parts).map_err(blame_head)?;
                    // Datanodes forward and acknowledge an append and its sync together if they arrive together.
                    if let Some(request) = self.state().begin_sync_if_due() {
                        frames.extend(encode_frame(request, SYNC, &[]).map_err(blame_head)?);
                    }
                    writer.send_encoded(&frames).await.map_err(blame_head)?;
                    idle_since = Instant::now();
                }
                Step::Sync(request) => {
                    let frame = encode_frame(request, SYNC, &[]).map_err(blame_head)?;
                    writer.send_encoded(&frame).await.map_err(blame_head)?;
                }
                Step::Grant(asked) => writer.send(request::Kind::Grant(asked)).await.map_err(blame_head)?,
                Step::Finished => return Ok(()),
                Step::Wait => {
                    let idle = self.state().idle_time(idle);
                    if timeout(idle, self.wake.notified()).await.is_err() {
                        let mut state = self.state();
                        if state.unacked.is_empty() && state.unsent.is_empty() && idle_since.elapsed() >= idle
                        {
                            state.end_if_unneeded(idle_since.elapsed());
                        }
                    }
                    // The runtime runs a woken task before all others. Let those add their appends to the frame first.
                    if self.state().has_partial_frame() {
                        tokio::task::yield_now().await;
                    }
                }
            }
        }
    }

    /// Takes what is due, and counts it as sent.
    pub(super) fn step(&self, window: u64) -> Step {
        let mut state = self.state();
        match state.due(window) {
            Due::Append => self.begin_append(&mut state),
            Due::Sync => Step::Sync(state.begin_sync()),
            Due::LastSync => {
                state.sync_sent = state.sent;
                state.progress = Some(Instant::now());
                Step::Sync(state.sync_for)
            }
            Due::Grant(asked) => {
                state.start_stall_timer();
                state.grant.iter_mut().for_each(ChainGrant::note_sent);
                Step::Grant(asked)
            }
            Due::Nothing => Step::Wait,
            Due::End => Step::Finished,
        }
    }

    /// Counts the waiting appends that fit into one frame as sent, and returns that frame.
    fn begin_append(&self, state: &mut State) -> Step {
        let offset = state.sent;
        let request = state.unsent.front().map(Piece::request).unwrap_or_default();
        let (mut parts, mut commits) = (Vec::new(), Vec::new());
        let mut bytes = 0;
        state.start_stall_timer();
        while let Some(piece) = state.unsent.front() {
            let together = bytes + piece.data.len();
            if !parts.is_empty() && (together > COALESCE_BYTES || parts.len() >= COALESCE_PARTS) {
                break;
            }
            if together > MAX_PAYLOAD {
                break;
            }
            bytes = together;
            parts.push(piece.data.clone());
            let needs_other_chunk = state.without_records && piece.has_commit();
            if !state.without_records {
                commits.extend(piece.commit_record(self.chunk, self.session));
            }
            state.sent = piece.end();
            // This sync waits for the namenodes; the next one finds a chunk that takes records.
            if needs_other_chunk {
                state.finish();
            }
            if let Some(piece) = state.unsent.pop_front() {
                state.unacked.push_back(piece);
            }
        }
        Step::Append(offset, request, parts, commits)
    }

    pub(super) async fn receive(
        &self,
        mut reader: FrameReader,
        counters: &Counters,
        window: u64,
    ) -> BlamedError {
        let head = self.head();
        loop {
            match reader.next().await {
                Ok((response::Kind::Ack(ack), _)) => match self.acknowledge(ack.length, ack.synced) {
                    Ok(placed) => {
                        self.record_grant(ack.grant);
                        // The sender is a part of this task, and a task that wakes itself also wakes another thread.
                        if self.state().due(window) != Due::Nothing {
                            self.wake.notify_one();
                        }
                        let bytes = placed.iter().map(Piece::length).sum();
                        Counters::add(&counters.bytes_written, bytes);
                        placed.into_iter().for_each(|piece| piece.placed(self.chunk));
                    }
                    Err(error) => return (error, head),
                },
                Ok((response::Kind::Failure(failure), _)) => return data_connection::failure_of(failure),
                Ok(_) => return (ErrorCode::Malformed.because("an unexpected frame on a chain"), head),
                Err(error) => return (error, head),
            }
        }
    }

    fn record_grant(&self, answer: Option<Grant>) {
        let mut state = self.state();
        if state.grant.as_mut().zip(answer).is_some_and(|(grant, answer)| grant.record(answer)) {
            state.progress = Some(Instant::now());
            state.continue_finish();
            self.granted.notify_one();
            self.wake.notify_one();
        }
    }

    pub(super) fn acknowledge(&self, length: u64, synced: u64) -> Result<Vec<Piece>> {
        let mut state = self.state();
        if length > state.sent || length < state.acked || synced > length {
            let detail = format!("acknowledged {length} ({synced} synced) of {} bytes sent", state.sent);
            return Err(ErrorCode::Malformed.because(detail));
        }
        state.silent = 0;
        if length > state.acked || synced > state.synced {
            state.progress = Some(Instant::now());
        }
        state.acked = length;
        state.synced = state.synced.max(synced);
        let mut placed = Vec::new();
        while state.unacked.front().is_some_and(|piece| piece.end() <= length) {
            placed.extend(state.unacked.pop_front());
        }
        let synced = state.synced;
        for (_, done) in state.sync_waiters.extract_if(.., |(target, _)| *target <= synced) {
            let _ = done.send(());
        }
        Ok(placed)
    }

    /// Waits while the session may be about to expire; fails once it has expired.
    async fn wait_while_fenced(&self, allocator: &dyn ChunkAllocator) -> Result<(), BlamedError> {
        loop {
            if allocator.session() != self.session {
                let detail = format!("session {} of chunk {}", self.session, self.chunk);
                return Err((ErrorCode::SessionExpired.because(detail), NO_NODE));
            }
            if !allocator.fenced() {
                return Ok(());
            }
            tokio::time::sleep(FENCE_CHECK_INTERVAL).await;

            // The datanodes owe no answer to an append that is held back.
            let mut state = self.state();
            (state.progress, state.silent) = (Some(Instant::now()), 0);
        }
    }
}

/// Returns the CRCs of a frame with a payload in parts. A block that two parts share has one, the later.
pub(super) fn gathered_crcs(crc: &mut BlockCrc, parts: &[Bytes]) -> Vec<u32> {
    let mut crcs = Vec::new();
    for (index, part) in parts.iter().enumerate() {
        let inside_block = !crc.length().is_multiple_of(BLOCK_SIZE as u64);
        if index > 0 && inside_block {
            crcs.pop();
        }
        crcs.extend(crc.append(part));
    }
    crcs
}
