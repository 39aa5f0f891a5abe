//! Finds data and holes in a file.

use std::ops::Range;

use cairn_proto::fs::Extent;

fn end(extent: &Extent) -> u64 {
    extent.file_offset.saturating_add(extent.length)
}

/// Returns the first byte at or after `offset` that lies in one of `extents`, which are in file order.
fn data_from(extents: &[Extent], offset: u64) -> Option<u64> {
    extents.iter().find(|extent| end(extent) > offset).map(|extent| extent.file_offset.max(offset))
}

/// Returns the end of the unbroken data that starts at `offset`, or `offset` itself if it lies in a hole.
fn data_until(extents: &[Extent], offset: u64) -> u64 {
    let mut reached = offset;
    for extent in extents.iter().filter(|extent| end(extent) > offset) {
        if extent.file_offset > reached {
            break;
        }
        reached = reached.max(end(extent));
    }
    reached
}

/// Returns the first hole at or after `offset` in a file of `size` bytes, or an empty one at its end.
pub(crate) fn hole_from(extents: &[Extent], offset: u64, size: u64) -> Range<u64> {
    let start = data_until(extents, offset).min(size);
    start..data_from(extents, start).map_or(size, |data| data.min(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extents(ranges: &[(u64, u64)]) -> Vec<Extent> {
        ranges
            .iter()
            .map(|&(file_offset, length)| Extent { file_offset, length, ..Extent::default() })
            .collect()
    }

    #[test]
    fn data_is_where_extents_are() {
        let extents = extents(&[(10, 5), (15, 5), (40, 1)]);
        assert_eq!(data_from(&extents, 0), Some(10));
        assert_eq!(data_from(&extents, 12), Some(12));
        assert_eq!(data_from(&extents, 20), Some(40));
        assert_eq!(data_from(&extents, 41), None);
    }

    #[test]
    fn a_hole_is_where_none_is() {
        let extents = extents(&[(10, 5), (15, 5), (40, 1)]);
        assert_eq!(data_until(&extents, 0), 0);
        assert_eq!(data_until(&extents, 10), 20);
        assert_eq!(data_until(&extents, 17), 20);
        assert_eq!(data_until(&extents, 20), 20);
        assert_eq!(data_until(&extents, 40), 41);
        assert_eq!(data_until(&[], 3), 3);
    }

    #[test]
    fn a_hole_ends_where_data_or_the_file_does() {
        let extents = extents(&[(10, 5), (15, 5), (40, 9)]);
        assert_eq!(hole_from(&extents, 0, 45), 0..10);
        assert_eq!(hole_from(&extents, 12, 45), 20..40);
        assert_eq!(hole_from(&extents, 30, 45), 30..40);
        assert_eq!(hole_from(&extents, 40, 45), 45..45);
        assert_eq!(hole_from(&extents, 40, 60), 49..60);
        assert_eq!(hole_from(&extents, 12, 30), 20..30);
    }
}
