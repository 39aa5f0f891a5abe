//! Which bytes of a file are not known to be on disk.

use std::collections::BTreeMap;
use std::ops::Range;

use cairn_proto::fs;

use crate::data_path::write::ChunkRange;

/// For each of some chunks, the end of the bytes that are of interest.
pub(crate) type ChunkEnds = BTreeMap<u64, u64>;

pub(crate) fn extend_end(ends: &mut ChunkEnds, chunk: u64, end: u64) {
    let known = ends.entry(chunk).or_default();
    *known = end.max(*known);
}

pub(crate) fn chunk_ends(extents: &[fs::Extent]) -> ChunkEnds {
    let mut ends = ChunkEnds::new();
    extents
        .iter()
        .for_each(|extent| extend_end(&mut ends, extent.chunk, extent.chunk_offset + extent.length));
    ends
}

/// What an `fsync` of a file has to wait for.
#[derive(Default)]
pub(crate) struct Durability {
    /// For each chunk with own bytes, the end of those that are not known to be on disk.
    pub(crate) unsynced: ChunkEnds,
    /// The datanodes have the commits after this number on record.
    pub(crate) last_unrecorded: u64,
    /// Committed bytes that are not confirmed to be on disk, whichever client wrote them.
    unconfirmed: Option<Range<u64>>,
    /// Number of times that the range was extended.
    unconfirmed_updates: u64,
    /// The version by other clients at the last open.
    opened_version: Option<u64>,
}

impl Durability {
    /// Notes an open. What other clients have written since the last one may not be on disk.
    pub(crate) fn note_opened(&mut self, foreign_version: u64, size: u64) {
        if self.opened_version.replace(foreign_version) != Some(foreign_version) {
            self.note_unconfirmed(0, size);
        }
    }

    /// Records that the committed bytes at `offset` may not be on disk.
    pub(crate) fn note_unconfirmed(&mut self, offset: u64, length: u64) {
        if length == 0 {
            return;
        }
        let end = offset.saturating_add(length);
        let known = self.unconfirmed.take().unwrap_or(offset..end);
        self.unconfirmed = Some(known.start.min(offset)..known.end.max(end));
        self.unconfirmed_updates += 1;
    }

    pub(crate) fn note_unsynced(&mut self, places: &[ChunkRange]) {
        for place in places {
            extend_end(&mut self.unsynced, place.chunk, place.offset + place.length);
        }
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.unconfirmed.is_none() && self.unsynced.is_empty()
    }

    /// As [`Durability::is_synced`], but for own bytes in one chunk.
    pub(crate) fn is_synced_beside(&self, chunk: u64) -> bool {
        self.unconfirmed.is_none() && self.unsynced.keys().all(|other| *other == chunk)
    }

    /// Returns what a sync that begins now has to confirm.
    pub(crate) fn unconfirmed(&self) -> Unconfirmed {
        Unconfirmed { range: self.unconfirmed.clone(), updates: self.unconfirmed_updates }
    }

    /// Records that these bytes are on disk, unless the range has been extended since.
    pub(crate) fn confirm(&mut self, synced: &Unconfirmed) {
        if self.unconfirmed_updates == synced.updates {
            self.unconfirmed = None;
        }
    }
}

/// The committed bytes that were not confirmed to be on disk at one moment.
pub(crate) struct Unconfirmed {
    pub(crate) range: Option<Range<u64>>,
    updates: u64,
}
