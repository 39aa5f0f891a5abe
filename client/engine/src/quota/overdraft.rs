//! How far mappings have overdrawn a quota, and when they get no more holes. No I/O.

use cairn_proto::limits::{MAX_OVERDRAFT, MAX_OVERDRAFT_FOR_HOLES};

/// Bytes of pages that a client stores beyond [`MAX_OVERDRAFT_FOR_HOLES`] before it refuses holes to all readers.
const MAX_LATE_PAGE_BYTES: u64 = 256 << 20;

#[derive(Default)]
pub(crate) struct Overdraft {
    /// By the latest report, the largest overdraft of this quota and those above it.
    bytes: u64,
    /// Bytes of pages that were stored while mappings get no holes. Their programs have read the holes before they mapped them.
    late_page_bytes: u64,
}

impl Overdraft {
    pub(crate) fn set(&mut self, bytes: u64) {
        self.bytes = bytes;
        if bytes < MAX_OVERDRAFT_FOR_HOLES {
            self.late_page_bytes = 0;
        }
    }

    /// Counts pages that are stored without room.
    pub(crate) fn note_pages(&mut self, bytes: u64) {
        if self.bytes >= MAX_OVERDRAFT_FOR_HOLES {
            self.late_page_bytes += bytes;
        }
    }

    pub(super) fn has_late_pages(&self) -> bool {
        self.late_page_bytes > 0
    }

    /// Returns whether the holes of a file must not be cached. That fails plain reads, too, so for a file without a known mapping it
    /// is the last resort. `is_bounded`: the leader rejects this client's bytes beyond [`MAX_OVERDRAFT`].
    pub(crate) fn refuses_holes(&self, is_mapped: bool, is_bounded: bool) -> bool {
        (is_mapped && self.bytes >= MAX_OVERDRAFT_FOR_HOLES)
            || self.late_page_bytes >= MAX_LATE_PAGE_BYTES
            || (is_bounded && self.bytes >= MAX_OVERDRAFT / 4 * 3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_known_mapping_is_the_last_to_get_no_holes() {
        let mut held = Overdraft::default();
        let mut refused = |overdraft, pages| {
            held.set(overdraft);
            held.note_pages(pages);
            [(true, false), (false, true), (false, false)]
                .map(|(is_mapped, is_bounded)| held.refuses_holes(is_mapped, is_bounded))
        };
        assert_eq!(refused(MAX_OVERDRAFT_FOR_HOLES, 1), [true, false, false]);
        assert_eq!(refused(MAX_OVERDRAFT - 1, 1), [true, true, false]);
        assert_eq!(refused(MAX_OVERDRAFT_FOR_HOLES, MAX_LATE_PAGE_BYTES), [true; 3]);
        assert_eq!(refused(1, MAX_LATE_PAGE_BYTES), [false; 3]);
    }
}
