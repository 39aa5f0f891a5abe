//! The byte ranges of its chunk to which a capability is limited.

use std::ops::Range;

use super::{HEAD, RANGE_VERSION, number};
use crate::limits::{MAX_CHUNK_SIZE, MAX_HEADER, MAX_LAYOUT_PAGE};

/// Size of a range in a capability: its start and its end, with four bytes each.
const RANGE: usize = 8;
/// Maximum number of ranges in a capability: enough for any page of a layout.
const MAX_RANGES: usize = MAX_LAYOUT_PAGE as usize;
const _: () = assert!(MAX_CHUNK_SIZE <= u32::MAX as u64 && MAX_RANGES * RANGE <= MAX_HEADER / 2);

/// Ascending ranges with gaps between them. The default is the whole chunk.
#[derive(Debug, Clone, Copy, Default)]
pub struct Ranges<'a>(Option<&'a [[u8; RANGE]]>);

impl<'a> Ranges<'a> {
    /// Returns the ranges that a capability states. Its signature is not checked.
    pub fn of(capability: &'a [u8]) -> Ranges<'a> {
        let listed = capability.get(HEAD..capability.len().saturating_sub(blake3::OUT_LEN));
        Ranges((capability.first() == Some(&RANGE_VERSION)).then(|| listed.unwrap_or_default().as_chunks().0))
    }

    /// Whether the capability is for the whole chunk.
    pub fn is_whole(self) -> bool {
        self.0.is_none()
    }

    /// Whether all of `wanted` may be read.
    pub fn cover(self, wanted: Range<u64>) -> bool {
        let Some(ranges) = self.0 else { return true };
        let before = ranges.partition_point(|range| number(&range[..4]) <= wanted.start);
        ranges[..before].last().is_some_and(|range| wanted.end <= number(&range[4..]))
    }
}

/// Returns the encoding of the union of the ranges, as far as it fits a capability.
pub(super) fn encode(mut ranges: Vec<Range<u64>>) -> Vec<u8> {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|after, before| {
        let touches = after.start <= before.end;
        if touches {
            before.end = before.end.max(after.end);
        }
        touches
    });
    let bounds = ranges.iter().take(MAX_RANGES).flat_map(|range| [range.start, range.end]);
    bounds.flat_map(|bound| u32::try_from(bound).unwrap_or(u32::MAX).to_le_bytes()).collect()
}
