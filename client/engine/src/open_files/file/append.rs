//! Appends whose offset the namenode assigns, and small files that appear whole.

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::admit::{Admission, Intent};
use super::commit::owned;
use super::parts::durability::chunk_ends;
use super::{File, Inode};
use crate::connection::channel::NO_TIMEOUT;
use crate::data_path::write::{Append, ChunkRange, Lane, LaneKey, Promise};
use crate::delegation::BufferedFile;
use crate::metadata_cache::inode_table::Source;
use crate::open_files::client::Client;
use crate::types::messages::push_merged;
use crate::write_back::Request;

/// Maximum length of one append, in bytes.
pub(crate) const MAX_APPEND: usize = 64 << 20;
/// Maximum length of a file stored whole in one mutation, in bytes.
const MAX_SMALL: usize = 8 << 20;
/// Length up to which synced appends all take the same lane, in bytes: the sync that they share costs more than they do.
const ONE_LANE_BYTES: usize = 16 << 10;

/// Where bytes come from that are stored without a file's buffer.
#[derive(Clone, Copy)]
enum Origin {
    /// They continue this file.
    File(u64),
    NewFile,
    /// They were acknowledged, so they need no grant, may use the reserve of the disks, and wait for space.
    Replay,
}

/// An append whose offset the namenode chooses, until it has ended. Meanwhile, the client does not know where the file ends.
struct SentAppend(Arc<Inode>);

impl SentAppend {
    fn new(inode: &Arc<Inode>) -> SentAppend {
        inode.state().appends.sent += 1;
        SentAppend(Arc::clone(inode))
    }
}

impl Drop for SentAppend {
    fn drop(&mut self) {
        self.0.state().appends.sent -= 1;
    }
}

impl File {
    /// Appends where the file ends when the namenode applies it, and returns that offset. Committed on
    /// return, unless no other client can see the file.
    pub fn append(&self, data: Bytes) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            if data.len() > MAX_APPEND {
                return Err(ErrorCode::TooLarge.because(format!("an append of {} bytes", data.len())));
            }
            let request = Request::current();
            if let Some(offset) = self.inode.client.channel.inherited_result(request) {
                return Ok(offset);
            }
            self.inode.client.channel.traffic().admit_write(self.user, data.len()).await;
            let (began, fits) = (Instant::now(), (1..=self.inode.client.max_piece()).contains(&data.len()));
            if fits {
                self.request_delegation_if_earned(self.attr().size).await;
            }

            // The end of the file may become unknown during the admission. Then the namenode chooses after all.
            let intent = if fits && self.knows_end() { Intent::LocalAppend } else { Intent::SentAppend };
            let permit = match self.admit(intent, data.len() as u64).await? {
                Admission::Buffered(permit, promise) => {
                    match self.append_here(&data, promise, request).await? {
                        Some(offset) => return Ok(offset),
                        None => permit,
                    }
                }
                Admission::Ordered(permit) | Admission::Checked(permit) => permit,
            };

            let File { inode, cred, descriptor, .. } = self.clone();
            let sent = SentAppend::new(&inode);
            owned(async move {
                let (is_admitted, _sent, _permit) = (permit.is_claimed, sent, permit);
                let committed = inode.commit_all().await;
                // First, so that one loss fails one append.
                descriptor.check_quota(&mut inode.state())?;
                committed?;
                descriptor.check_append(&mut inode.state())?;
                if data.is_empty() {
                    return Ok(inode.attr().size);
                }
                let (end, length) = (inode.attr().size, data.len() as u64);
                let (_places, extents) = inode.store(Some(end), data).await?;
                let lock_owner = inode.state().conditions.lock_owner.unwrap_or(0);
                let now = inode.client.now_ns();
                let file = fs::FileCommit {
                    target: Some(fs::file_commit::Target::Inode(inode.number())),
                    extents,
                    mode: fs::CommitMode::Append as i32,
                    lock_owner,
                    mtime_ns: Some(now),
                    reserved_quota: inode.reserved_quota().unwrap_or(0),
                    is_admitted,
                    ..Default::default()
                };
                let _in_order = inode.committing.lock().await;
                // The session may have ended while the bytes were on their way.
                descriptor.check_append(&mut inode.state())?;
                let commit = inode.client.commit_file(&cred, file, now);
                let (attr, offset) = Request::scope(request, commit).await?;
                inode.learn(&attr, Source::Change);
                inode.state().claim.note_written(end..end + length);
                inode.state().pattern.write_run.record(offset..offset + length, began..Instant::now());
                Ok(offset)
            })
            .await
        })
    }

    /// Returns whether a delegation of the file alone is of use: no lock, size or other user's rights can fail the commit.
    pub(super) fn is_plain_writer(&self) -> bool {
        self.cred.uid == 0
            && !self.inode.state().conditions.is_ordered()
            && self.inode.client.lanes.full().is_none()
    }

    /// Has the file delegated if its [run of writes](super::parts::write_run), which goes on at `position`, is long enough.
    pub(super) async fn request_delegation_if_earned(&self, position: u64) {
        let is_earned = self.inode.state().pattern.write_run.earns_delegation(position);
        // Boxed, or the future of every write would have room for it.
        if is_earned
            && self.is_plain_writer()
            && let Err(error) = Box::pin(self.inode.client.namespace.request_file(self.attr())).await
        {
            tracing::debug!(inode = self.inode(), %error, "file not delegated");
        }
    }

    /// Returns whether no other client can append, and the commit can wait.
    fn knows_end(&self) -> bool {
        self.inode.can_wait()
            || (self.inode.client.namespace.delegations.defers_file(self.inode()) && self.is_plain_writer())
    }

    /// Appends locally if no other client can append: then this client knows where the file ends.
    async fn append_here(&self, data: &Bytes, promise: Promise, request: Option<u64>) -> Result<Option<u64>> {
        let (client, length) = (&self.inode.client, data.len() as u64);
        if !self.knows_end() {
            return Ok(None);
        }
        let logged = client.stage(data, request).await?;
        client.reserve_bytes(length).await?;
        client.channel.write_back().check_fence(request).inspect_err(|_| client.release(length))?;

        let mut offset = None;
        // The bytes are buffered before a return of the delegation starts, which then commits them.
        client.namespace.delegations.if_only_writer(self.inode(), || {
            let mut state = self.inode.state();
            if state.appends.sent > 0 || self.descriptor.has_append_error(&state) {
                return;
            }
            let end = state.shown().size;
            state.appends.has_local = true;
            state.claim.note_written(end..end + length);
            self.buffer_locked(state, end, data.clone(), logged, promise);
            offset = Some(end);
        });
        if offset.is_none() {
            client.release(length);
        }
        Ok(offset)
    }
}

impl Inode {
    /// Puts bytes on the datanodes' disks, for a commit of their own. Returns their places, which hold the chunks until then,
    /// and their extents from offset 0. `at`: their offset in the file, if they may use its claim.
    pub(super) async fn store(
        &self,
        at: Option<u64>,
        data: Bytes,
    ) -> Result<(Vec<ChunkRange>, Vec<fs::Extent>)> {
        let places = self.place(at, data).await?;
        self.state().durability.note_unsynced(&places);
        let extents = consecutive_extents(&places);
        self.client.persist(&extents).await?;
        Ok((places, extents))
    }

    /// Appends bytes to a shared lane or, if that gets no space, to the lane of the claims.
    async fn place(&self, at: Option<u64>, data: Bytes) -> Result<Vec<ChunkRange>> {
        let (client, key, length) = (&self.client, LaneKey::of(&self.attr()), data.len() as u64);
        let take = || at.and_then(|at| self.state().claim.take_space(at..at + length));
        let space = match client.lanes.full().and_then(|_| take()) {
            Some(space) => space,
            None => match client.place(key, Origin::File(self.number()), data.clone()).await {
                // Claims that have just ended may have left space there.
                Err(error) if error.code == ErrorCode::NoSpace => take()
                    .or_else(|| client.lanes.has_claim_chain(key).then(Promise::default))
                    .ok_or(error)?,
                placed => return placed,
            },
        };
        client.place_in(&client.lanes.claiming(key), Some(space), data).await
    }
}

impl Client {
    /// Stores a whole file in one mutation.
    pub(crate) async fn put_small(
        &self,
        cred: &fs::Cred,
        ask: fs::CreateFile,
        content: Bytes,
        mtime_ns: Option<i64>,
        sync: bool,
    ) -> Result<fs::Attr> {
        let (file, places) = self.store_small(cred, ask, content, mtime_ns).await?;
        let (attr, _) = self.commit_file(cred, file, self.now_ns()).await?;
        if sync {
            // Waits for every replica that counts, also where the chain has ended.
            self.make_durable(chunk_ends(&consecutive_extents(&places))).await?;
        }
        Ok(attr)
    }

    /// Appends the content of a file to chunks, and returns the commit that creates the file with it.
    pub(crate) async fn store_small(
        &self,
        cred: &fs::Cred,
        ask: fs::CreateFile,
        content: Bytes,
        mtime_ns: Option<i64>,
    ) -> Result<(fs::FileCommit, Vec<ChunkRange>)> {
        if content.len() > MAX_SMALL {
            let detail = format!("{} bytes in one mutation; at most {MAX_SMALL}", content.len());
            return Err(ErrorCode::TooLarge.because(detail));
        }
        let traffic = self.channel.traffic();
        traffic.admit_write(traffic.user(cred), content.len()).await;
        let key =
            if content.is_empty() { LaneKey::default() } else { LaneKey::of(&self.policy_for(&ask).await?) };
        let places = self.place_and_persist(key, Origin::NewFile, content).await?;
        let extents = consecutive_extents(&places);
        let file = fs::FileCommit {
            target: Some(fs::file_commit::Target::Create(ask)),
            extents,
            mode: fs::CommitMode::Set as i32,
            mtime_ns,
            ..Default::default()
        };
        Ok((file, places))
    }

    /// Appends bytes that an earlier process has acknowledged, and waits until they are on disk.
    pub(crate) async fn place_durably(&self, key: LaneKey, data: Bytes) -> Result<Vec<ChunkRange>> {
        self.place_and_persist(key, Origin::Replay, data).await
    }

    async fn place_and_persist(&self, key: LaneKey, origin: Origin, data: Bytes) -> Result<Vec<ChunkRange>> {
        let mut places = self.place(key, origin, data.clone()).await?;
        let extents = consecutive_extents(&places);
        if let Err(error) = self.patience().step("syncing a chunk", self.persist(&extents)).await {
            // The datanodes are gone, or a disk failed to sync these bytes: append them to another chunk.
            tracing::debug!(%error, "bytes not synced; appending them again");
            places = self.place(key, origin, data).await?;
            self.persist(&consecutive_extents(&places)).await?;
        }
        Ok(places)
    }

    /// Appends bytes to a shared lane, to be synced at once, and waits until all replicas have them.
    async fn place(&self, key: LaneKey, origin: Origin, data: Bytes) -> Result<Vec<ChunkRange>> {
        let lane = match origin {
            _ if data.len() <= ONE_LANE_BYTES => self.lanes.shared_at(key, 0),
            Origin::File(inode) => self.lanes.shared_at(key, inode as usize),
            Origin::NewFile | Origin::Replay => self.lanes.shared(key),
        };
        self.place_in(&lane, (!matches!(origin, Origin::Replay)).then(Promise::default), data).await
    }

    /// As [`Client::place`]. Waits for the grants that `space` lacks; `None`: the bytes are those of a replay.
    async fn place_in(
        &self,
        lane: &Lane,
        mut space: Option<Promise>,
        mut data: Bytes,
    ) -> Result<Vec<ChunkRange>> {
        let is_lasting = space.is_none();
        let patience = if is_lasting { NO_TIMEOUT } else { self.config.operation_timeout };
        let deadline = Instant::now() + if self.patience().is_hard() { NO_TIMEOUT } else { patience };
        let mut waiting = Vec::new();
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(MAX_PAYLOAD));
            let length = piece.len() as u64;
            let promise = match &mut space {
                Some(space) if space.bytes() >= length => space.take(length),
                Some(_) => self.promise(lane, length).await?,
                None => Promise::default(),
            };
            // A replay bounds its memory itself, and must not fail for a full buffer.
            let buffered = if is_lasting { 0 } else { length };
            self.reserve_bytes(buffered).await?;
            let (done, places) = oneshot::channel();
            let dirty_limit = self.dirty_limit();
            let append = Append::new(piece, deadline, move |placed| {
                dirty_limit.release(buffered);
                let _ = done.send(placed);
            });
            lane.append(append.promised(promise).synced(true).lasting(is_lasting));
            waiting.push(places);
        }
        let mut all: Vec<ChunkRange> = Vec::new();
        for places in waiting {
            // The lane fails an append after its deadline; a lane that was paused may take longer.
            match self.patience().wait(Instant::now() + patience * 2, places).await {
                Some(Ok(places)) => all.extend(places?),
                Some(Err(_)) => return Err(ErrorCode::Unavailable.because("the lane was closed")),
                None => return Err(ErrorCode::Timeout.because("appending to a chunk")),
            }
        }
        Ok(all)
    }
}

/// Returns the ranges as consecutive extents from offset 0, with adjacent ones merged.
fn consecutive_extents(places: &[ChunkRange]) -> Vec<fs::Extent> {
    let mut extents: Vec<fs::Extent> = Vec::new();
    let mut at = 0;
    for place in places {
        let ChunkRange { chunk, offset: chunk_offset, length, .. } = *place;
        push_merged(&mut extents, fs::Extent { file_offset: at, chunk, chunk_offset, length }, usize::MAX);
        at += length;
    }
    extents
}
