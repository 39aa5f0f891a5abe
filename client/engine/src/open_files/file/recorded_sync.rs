//! `fsync` in one trip: the commit goes down the write chain with the bytes.
//!
//! Usually the namenodes have to apply a commit before `fsync` returns. In a directory that this client has to itself,
//! no other client sees the file, so it is enough that the datanodes have the commit on record ([`UnplacedCommit`]). The
//! commit itself follows with the next delegated operations.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{Result, fs};
use tokio::time::timeout;

use super::Inode;
use super::descriptor::Descriptor;
use super::inode::State;
use super::parts::durability::extend_end;
use crate::data_path::write::UnplacedCommit;
use crate::delegation::{BufferedFile, CommitPath, ReservedCommit};
use crate::write_back::fate::Content;

/// Time for which other delegated operations wait until the bytes of a commit have a place.
const PLACE_TIMEOUT: Duration = Duration::from_millis(300);

impl State {
    /// Returns whether all earlier bytes of the file are on disk, with their commits, and the later ones fit into one
    /// append.
    fn can_record(&self) -> bool {
        self.entry.is_local()
            && self.is_uncontested()
            && !self.conditions.may_reject()
            && self.durability.is_synced()
            && !self.overwrite_mark.is_end_due()
            && self.in_flight.is_empty()
            && self.overlay.buffered() <= MAX_PAYLOAD as u64
            && self.overlay.is_buffered_or_committing(self.durability.last_unrecorded)
    }
}

impl Inode {
    /// Syncs all writes with a commit record. False: that was not possible, and the caller has to sync them.
    pub(super) async fn sync_with_record(self: &Arc<Inode>, descriptor: &Descriptor) -> Result<bool> {
        let Ok(_in_order) = self.committing.try_lock() else { return Ok(false) };
        if !self.state().can_record() {
            return Ok(false);
        }
        let delegations = &self.client.namespace.delegations;
        let bytes = self.state().overlay.buffered();
        if bytes == 0 {
            return Ok(delegations.commit_path(self.number(), Some(&descriptor.names)) == CommitPath::Record);
        }
        let Some(reserved) = delegations.reserve_recorded(self.number(), &descriptor.names) else {
            return Ok(false);
        };
        self.state().places.note_reserved(reserved.number);
        let Some(commit) = self.send_with_commit(&reserved) else { return Ok(false) };
        if timeout(PLACE_TIMEOUT, self.push_and_wait()).await.is_err() {
            return Ok(false);
        }
        let places = std::mem::take(&mut self.state().durability.unsynced);
        let is_recorded = match places.iter().next() {
            Some((&chunk, &end)) if places.len() == 1 && commit.was_sent_to(chunk) => {
                self.client.lanes.sync(chunk, end).await
            }
            _ => false,
        };
        if !is_recorded {
            let mut state = self.state();
            places
                .into_iter()
                .for_each(|(chunk, end)| extend_end(&mut state.durability.unsynced, chunk, end));
        }
        let (recorded_ns, last_unrecorded) = (commit.time_ns, self.state().durability.last_unrecorded);
        if let Some(mut commit) = self.start_commit() {
            // Bytes that were written meanwhile may be in the commit, and are not in the record.
            if is_recorded && commit.queued.time_ns == recorded_ns {
                self.state().durability.last_unrecorded = last_unrecorded;

                // The leader has not read a record that was acknowledged after a revocation.
                if let Some(guard) = commit.queued.guard.as_mut().filter(|guard| guard.fate.is_as_written()) {
                    guard.content = Content::Recorded;
                }
            }
            match self.client.persist(&commit.queued.file.extents).await {
                Ok(()) => self.submit(reserved, commit),
                Err(error) => self.end_commit(commit, Err(error))?,
            }
        }
        Ok(is_recorded)
    }

    /// Sends the buffered bytes with their commit, in the reserved place. `None`: they do not fit into one append.
    fn send_with_commit(self: &Arc<Inode>, reserved: &ReservedCommit) -> Option<Arc<UnplacedCommit>> {
        let mut state = self.state();
        let jobs = self.start_appends(&mut state);
        let file = (jobs.len() == 1).then(|| {
            let mut offset = 0;
            let extents = jobs[0].0.ranges.iter().map(|&(file_offset, length)| {
                offset += length;
                fs::Extent { file_offset, chunk: 0, chunk_offset: offset - length, length }
            });
            state.commit_of(self.number(), extents.collect())
        });
        let place = (reserved.session, reserved.number, reserved.applied);
        let commit = file.map(|file| Arc::new(UnplacedCommit::new(place, state.last_write.time_ns, file)));
        drop(state);
        self.send(jobs, true, commit.clone());
        commit
    }
}
