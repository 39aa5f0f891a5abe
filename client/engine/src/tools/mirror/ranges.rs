//! Decides which ranges of a file travel, from its extents alone: bytes in a chunk never change, so the same place in the
//! same chunk has the same bytes.

use std::ops::Range;

use cairn_proto::fs::Extent;

/// What makes a copy equal to the newer version of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ranges {
    pub copy: Vec<Range<u64>>,
    /// Have become holes.
    pub clear: Vec<Range<u64>>,
}

/// Where the bytes of a range are: the chunk, and the distance from their offsets in the file; `None`: a hole.
type Origin = Option<(u64, u64)>;

/// Returns what has changed between two versions of a file.
pub(super) fn changed(before: &[Extent], after: &[Extent]) -> Ranges {
    Ranges {
        copy: select(before, after, |old, new| new.is_some() && old != new),
        clear: select(before, after, |old, new| old.is_some() && new.is_none()),
    }
}

/// Returns what a copy that began empty still lacks. Its extents are those of another cluster.
pub(super) fn missing(copy: &[Extent], original: &[Extent]) -> Ranges {
    Ranges { copy: select(copy, original, |have, want| have.is_none() && want.is_some()), clear: Vec::new() }
}

/// Returns the longest ranges in which the origins of two layouts meet a condition.
fn select(one: &[Extent], other: &[Extent], is_wanted: impl Fn(Origin, Origin) -> bool) -> Vec<Range<u64>> {
    let ends = |extent: &Extent| [extent.file_offset, extent.file_offset + extent.length];
    let mut borders: Vec<u64> = one.iter().chain(other).flat_map(ends).collect();
    borders.sort_unstable();
    borders.dedup();
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for pair in borders.windows(2).filter(|pair| is_wanted(origin(one, pair[0]), origin(other, pair[0]))) {
        match ranges.last_mut() {
            Some(last) if last.end == pair[0] => last.end = pair[1],
            _ => ranges.push(pair[0]..pair[1]),
        }
    }
    ranges
}

fn origin(extents: &[Extent], offset: u64) -> Origin {
    let index = extents.partition_point(|extent| extent.file_offset + extent.length <= offset);
    let extent = extents.get(index).filter(|extent| extent.file_offset <= offset)?;
    Some((extent.chunk, extent.chunk_offset.wrapping_sub(extent.file_offset)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(file_offset: u64, chunk: u64, chunk_offset: u64, length: u64) -> Extent {
        Extent { file_offset, chunk, chunk_offset, length }
    }

    #[test]
    fn only_overwritten_appended_and_cleared_ranges_have_changed() {
        let before = [extent(0, 1, 0, 100), extent(120, 1, 100, 10)];
        let after = [
            extent(0, 1, 0, 10),
            extent(10, 2, 0, 5),
            extent(15, 1, 15, 35),
            extent(60, 1, 60, 40),
            extent(100, 2, 5, 7),
        ];
        assert_eq!(
            changed(&before, &after),
            Ranges { copy: vec![10..15, 100..107], clear: vec![50..60, 120..130] }
        );
        assert_eq!(changed(&after, &after), Ranges::default());
    }

    #[test]
    fn a_partial_copy_lacks_its_gaps_but_not_the_holes_of_the_original() {
        let original = [extent(0, 1, 0, 30), extent(30, 2, 0, 20), extent(80, 2, 20, 10)];
        assert_eq!(missing(&[extent(0, 9, 7, 10)], &original).copy, [10..50, 80..90]);
    }
}
