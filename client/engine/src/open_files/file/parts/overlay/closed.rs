//! Commits of exactly the content that a file had when it was closed, whatever is written before they are sent.

use cairn_proto::fs;
use cairn_proto::limits::MAX_PAYLOAD;

use super::{Content, Overlay, extents_in, push_merged};
use crate::data_path::write::ChunkRange;
use crate::open_files::file::parts::last_write::WriteTimes;
use crate::write_back::order::Change;

/// The commit of a close.
#[derive(Debug, Default)]
pub(crate) struct ClosedCommit {
    /// Number of its place among the delegated operations.
    place: u64,
    pub(crate) number: u64,
    pub(crate) truncates: bool,
    /// Stamp of its last change in the replay log.
    pub(crate) stamp: u64,
    pub(crate) times: WriteTimes,
    pub(crate) change: Option<Change>,
    pub(crate) extents: Vec<fs::Extent>,
    missing: Vec<Missing>,
}

/// Bytes that are in no chunk yet.
#[derive(Debug)]
struct Missing {
    /// Their append, and their start in it.
    job: u64,
    at: u64,
    file_offset: u64,
    length: u64,
}

impl ClosedCommit {
    pub(super) fn waits_for(&self, job: u64) -> bool {
        self.missing.iter().any(|missing| missing.job == job)
    }
}

impl Overlay {
    /// Starts a commit for `place` of all changes that no other commit has, whether their bytes are placed or not.
    pub(crate) fn close(&mut self, place: u64, times: WriteTimes, change: Option<Change>) {
        debug_assert!(self.closed.back().is_none_or(|last| last.place <= place), "places are in order");
        self.unsent = self.start_appends(MAX_PAYLOAD);
        let number = self.begin_commit();
        let mut closed = ClosedCommit {
            place,
            number,
            truncates: self.truncates(number),
            stamp: self.stamp,
            times,
            change,
            ..Default::default()
        };
        for (&file_offset, span) in self.spans.iter_mut().filter(|(_, span)| span.commit.is_none()) {
            let length = span.length;
            match &span.content {
                Content::Buffered(_) => continue,
                Content::InFlight { job, at, .. } => {
                    closed.missing.push(Missing { job: *job, at: *at, file_offset, length })
                }
                Content::Placed { chunk, offset, hold } => {
                    closed.extents.push(fs::Extent {
                        file_offset,
                        chunk: *chunk,
                        chunk_offset: *offset,
                        length,
                    });
                    self.named.entry((number, *chunk)).or_insert_with(|| hold.clone());
                }
            }
            span.commit = Some(number);
        }
        self.closed.push_back(closed);
    }

    /// Gives the commits of closes their bytes in the append `job`, also those that were overwritten since.
    pub(super) fn place_closed(&mut self, job: u64, places: &[ChunkRange]) {
        for closed in &mut self.closed {
            for Missing { at, file_offset, length, .. } in
                closed.missing.extract_if(.., |missing| missing.job == job)
            {
                for (extent, hold) in extents_in(places, at, file_offset, length) {
                    self.named.entry((closed.number, extent.chunk)).or_insert(hold);
                    closed.extents.push(extent);
                }
            }
        }
    }

    /// Returns the extents of the commit for `place`, if it is the next one and all its bytes are placed.
    pub(crate) fn closed_extents(&self, place: u64) -> Option<Vec<fs::Extent>> {
        let closed =
            self.closed.front().filter(|closed| closed.place == place && closed.missing.is_empty())?;
        Some(closed.extents.clone())
    }

    /// Takes the commit for `place`, unless it was withdrawn. From now on it ends as any other commit does.
    pub(crate) fn take_closed(&mut self, place: u64) -> Option<ClosedCommit> {
        self.closed.front().filter(|closed| closed.place == place)?;
        let mut closed = self.closed.pop_front()?;
        let mut extents = std::mem::take(&mut closed.extents);
        extents.sort_unstable_by_key(|extent| extent.file_offset);
        extents.into_iter().for_each(|extent| _ = push_merged(&mut closed.extents, extent, usize::MAX));
        Some(closed)
    }

    /// Returns whether commits of closes wait for their bytes.
    pub(crate) fn has_closed(&self) -> bool {
        !self.closed.is_empty()
    }

    /// As [`Overlay::withdraw`], from the first place on.
    pub(crate) fn withdraw_all(&mut self) {
        self.withdraw(u64::MIN);
    }

    /// Gives up the commits for `place` and later ones, which would build on it. Their changes stay for the next commit.
    pub(crate) fn withdraw(&mut self, place: u64) {
        let kept = self.closed.partition_point(|closed| closed.place < place);
        for closed in self.closed.split_off(kept) {
            self.end_commit(closed.number, false);
        }
    }
}
