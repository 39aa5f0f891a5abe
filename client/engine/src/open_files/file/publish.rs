//! A flush in one trip down the write chain, for the only writer of a file that grows
//! (`docs/internals/decisions/0030-tails.md`).
//!
//! A commit tells the namenodes that the rest of its chunk continues the file. From then on, bytes are visible as soon as
//! all replicas have them: the leader seals the chunk before it answers a reader.

use std::sync::Arc;

use cairn_proto::{Result, fs};

use super::commit::owned;
use super::{File, Inode};
use crate::data_path::write::FilePosition;
use crate::delegation::BufferedFile;
use crate::metadata_cache::inode_table::Source;

/// Number of files of one policy with a lane of their own beyond which a file gets no tail.
const MAX_TAIL_LANES: usize = 64;

impl File {
    /// Makes all own writes visible to whoever opens the file next, and lets them outlive this client. Returns the size of
    /// the file with them. `to_disk`: they outlive a power failure of all datanodes, too.
    ///
    /// After [`File::guard`], [`File::set_sequential`] and [`File::expect_size`], repeated calls need no namenode, and
    /// listings show the new size some seconds late. Otherwise this is [`File::flush`] or [`File::sync`].
    pub async fn publish(&self, to_disk: bool) -> Result<u64> {
        let end = match self.inode.publish_in_tail(to_disk).await? {
            Some(end) => end,
            None => {
                let (inode, descriptor) = (Arc::clone(&self.inode), self.descriptor.clone());
                owned(async move { inode.flush(&descriptor, to_disk).await }).await?;
                self.committed_size()
            }
        };
        self.descriptor.check_and_advance(&mut self.inode.state()).map_or(Ok(end), Err)
    }
}

impl Inode {
    /// Returns the end of the written bytes once they are in the tail. `None`: they have to be committed.
    async fn publish_in_tail(self: &Arc<Inode>, to_disk: bool) -> Result<Option<u64>> {
        let end = {
            let mut state = self.state();
            if !state.conditions.is_only_writer() || state.entry.is_local() {
                return Ok(None);
            }

            // Most files are flushed too rarely to deserve a lane.
            let is_earned = state.tail.count_flush();
            if is_earned && state.pattern.own_lanes.is_none() {
                state.pattern.own_lanes = self.client.lanes.own(self.lane_key(&state), MAX_TAIL_LANES);
            }
            if !state.tail.is_open() {
                return Ok(None);
            }
            state.shown().size
        };

        // Only bytes that all replicas have are visible in the tail.
        self.push_out(to_disk);
        let until = self.state().overlay.next_job();
        self.wait_for_appends(until).await?;

        // The tail may have ended meanwhile.
        let (chain, is_rest_synced) = {
            // From here on, every commit has these bytes.
            let state = self.state();
            let Some(chain) = state.tail.open_chain() else {
                return Ok(None);
            };
            let is_rest_synced = state.durability.is_synced_beside(chain.chunk);
            (chain, is_rest_synced)
        };

        // Bytes that went into another chunk need a commit.
        let Some(length) = chain.acked_in_tail(FilePosition { inode: self.number(), offset: end }) else {
            return Ok(None);
        };
        Ok((!to_disk || (is_rest_synced && chain.sync(length).await)).then_some(end))
    }

    /// Ends a tail whose bytes are all committed, so that the next reader costs no chunk.
    pub(super) async fn end_empty_tail(&self) {
        if self.state().tail.is_absent() {
            return;
        }

        // A commit under way may end the tail itself.
        let _in_order = self.committing.lock().await;
        let (commit, cred) = {
            let mut state = self.state();
            if state.tail.is_absent() || !state.overlay.is_empty() {
                return;
            }
            state.tail.stop();
            let mtime_ns = Some(state.entry.attr().mtime_ns);
            let commit = state.commit_of(self.number(), Vec::new());
            (fs::FileCommit { ends_tail: true, mtime_ns, ..commit }, state.last_write.cred.clone())
        };

        // After an error, the leader ends the tail.
        if let Ok((file, _)) = self.client.commit_file(&cred, commit.clone(), 0).await {
            let mut state = self.state();
            state.tail.committed(&commit, &file);
            state.entry.lock().merge(&file, Source::Commit(&[]));
        }
    }
}
