//! Waiting until a file's bytes are on the disks of all replicas.
//!
//! For bytes written through an open file, the chunks are known. Earlier or cloned bytes may be in a chunk
//! that this client still has open, or that was sealed a moment ago: the layout shows that, and is queried
//! once. Chunks that another client has open are synced by that client.

use std::ops::Range;

use cairn_proto::data::StatReplicaReply;
use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::{StreamExt, TryStreamExt};

use super::Inode;
use super::parts::durability::{ChunkEnds, extend_end};
use crate::data_path::write::{counted, is_in_stripe, setback_of};
use crate::open_files::client::Client;
use crate::types::backoff::Backoff;

/// Maximum number of chunks that are synced at the same time.
pub(super) const SYNCS_AT_ONCE: usize = 8;

impl Inode {
    /// Waits until all acknowledged bytes are on disk, except in the chunks returned: these are sealed
    /// without a reference from any file, so their replicas are never sealed. Their bytes are overwritten, or
    /// not committed yet.
    pub(super) async fn make_durable(&self) -> Result<ChunkEnds> {
        let (unsynced, unconfirmed) = {
            let state = self.state();
            (state.durability.unsynced.clone(), state.durability.unconfirmed())
        };
        let others = self.unconfirmed_chunks(unconfirmed.range.clone()).await?;
        let unnamed = self.make_chunks_durable(unsynced, others).await?;

        // Not before: another sync that starts meanwhile must wait for this range, too.
        self.state().durability.confirm(&unconfirmed);
        Ok(unnamed)
    }

    /// As [`Client::make_durable`], for chunks with `own` bytes and for `others`. The own bytes then count as synced.
    pub(super) async fn make_chunks_durable(
        &self,
        own: ChunkEnds,
        mut others: ChunkEnds,
    ) -> Result<ChunkEnds> {
        own.iter().for_each(|(&chunk, &end)| extend_end(&mut others, chunk, end));
        let unnamed = self.client.make_durable(others).await?;
        // A commit may still refer to the chunks that have no reference now.
        self.state().durability.unsynced.retain(|chunk, end| {
            unnamed.contains_key(chunk) || own.get(chunk).is_none_or(|synced| *end > *synced)
        });
        Ok(unnamed)
    }

    /// Returns the chunks of a range that this client has to sync or check.
    async fn unconfirmed_chunks(&self, range: Option<Range<u64>>) -> Result<ChunkEnds> {
        let mut wanted = ChunkEnds::new();
        let Some(Range { mut start, end }) = range else { return Ok(wanted) };
        let session = self.client.channel.live_session().map(|session| session.id());
        while start < end {
            let layout = self.layout_page(&fs::Cred::root(), start, end).await?;
            let unconfirmed: Vec<u64> = layout
                .chunks
                .iter()
                .filter(|chunk| match chunk.state() {
                    fs::ChunkState::Open => Some(chunk.session) == session,
                    // A digest shows that one replica is on disk, not that all are.
                    _ => !is_in_stripe(chunk),
                })
                .map(|chunk| chunk.chunk)
                .collect();
            for extent in layout.extents.iter().filter(|extent| unconfirmed.contains(&extent.chunk)) {
                extend_end(&mut wanted, extent.chunk, extent.chunk_offset + extent.length);
            }
            match layout.extents.last() {
                Some(last) if !layout.end => start = last.file_offset + last.length,
                _ => break,
            }
        }
        Ok(wanted)
    }
}

impl Client {
    /// Waits until each chunk is on the disks of its replicas up to the given length. Returns the sealed
    /// chunks that no file refers to, without waiting for these.
    pub(crate) async fn make_durable(&self, lengths: ChunkEnds) -> Result<ChunkEnds> {
        let unnamed: Vec<Option<(u64, u64)>> = futures::stream::iter(lengths)
            .map(|(chunk, length)| async move {
                let is_named = self.make_chunk_durable(chunk, length).await?;
                Ok::<_, Error>((!is_named).then_some((chunk, length)))
            })
            .buffer_unordered(SYNCS_AT_ONCE)
            .try_collect()
            .await?;
        Ok(unnamed.into_iter().flatten().collect())
    }

    /// Syncs the chunk through its chain while that lives. Afterwards the chunk is being sealed, and replicas
    /// are sealed once on disk: waits until all that count are. False: it is sealed and no file refers to it.
    async fn make_chunk_durable(&self, chunk: u64, length: u64) -> Result<bool> {
        if self.durable.knows(chunk) || self.lanes.sync(chunk, length).await {
            return Ok(true);
        }
        let mut attempts = self.patience().attempts();
        let mut backoff = Backoff::new();
        loop {
            let info = match self.channel.chunk(chunk).await {
                // Purged: all bytes in the chunk were overwritten or deleted since.
                Err(error) if error.code == ErrorCode::ChunkNotFound => return Ok(true),
                info => info?,
            };
            if info.state() == fs::ChunkState::Sealed && info.live_bytes == 0 && info.kept_bytes == 0 {
                return Ok(false);
            }
            if is_in_stripe(&info) {
                self.durable.note(chunk);
                return Ok(true);
            }
            let stats =
                counted(&info.replicas).into_iter().map(|replica| self.reader.pool().stat(replica, chunk));
            let stats = futures::future::join_all(stats).await;
            if are_on_disk(&stats, length, !info.blake3.is_empty()) {
                if stats.iter().all(|stat| stat.as_ref().is_ok_and(|stat| stat.sealed)) {
                    self.durable.note(chunk);
                }
                return Ok(true);
            }
            if attempts.give_up_after(setback_of(&stats)) {
                let detail = format!("chunk {chunk} is not on all its disks");
                return Err(ErrorCode::Timeout.because(detail));
            }
            tokio::time::sleep(backoff.pause()).await;
        }
    }
}

/// Returns whether all replicas that answer are on disk. `hashed`: a replica was sealed before, so replicas
/// that do not answer, as after the death of a datanode, are not waited for.
fn are_on_disk(stats: &[Result<StatReplicaReply>], length: u64, hashed: bool) -> bool {
    let mut some = false;
    for stat in stats {
        match stat {
            Ok(stat) if is_on_disk(stat, length) => some = true,
            Err(_) if hashed => {}
            Ok(_) | Err(_) => return false,
        }
    }
    some
}

/// A chunk whose replicas have all lost unsynced bytes is never sealed, but the rest is on disk.
fn is_on_disk(stat: &StatReplicaReply, length: u64) -> bool {
    stat.synced >= length || (stat.sealed && stat.length >= length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_chunk_with_a_digest_only_replicas_that_answer_are_waited_for() {
        let sealed = || Ok(StatReplicaReply { length: 7, sealed: true, ..StatReplicaReply::default() });
        let open = || Ok(StatReplicaReply { length: 7, ..StatReplicaReply::default() });
        let silent = || Err(ErrorCode::Unavailable.into());
        let are =
            |stats: &[Result<StatReplicaReply>]| (are_on_disk(stats, 7, false), are_on_disk(stats, 7, true));
        assert_eq!(are(&[sealed(), sealed()]), (true, true));
        assert_eq!(are(&[sealed(), open()]), (false, false));
        assert_eq!(are(&[sealed(), silent()]), (false, true));
        assert_eq!(are(&[silent(), silent()]), (false, false));
        assert_eq!(are(&[]), (false, false));
    }
}
