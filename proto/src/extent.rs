//! Extents that continue each other.

use crate::fs::Extent;

impl Extent {
    /// Grows by `next` if that continues it, both in the file and in the chunk. Returns whether it did.
    pub fn absorb(&mut self, next: &Extent) -> bool {
        let continues = next.chunk == self.chunk
            && next.chunk_offset == self.chunk_offset + self.length
            && next.file_offset == self.file_offset + self.length;
        if continues {
            self.length += next.length;
        }
        continues
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extent_absorbs_only_what_follows_it_in_the_file_and_in_the_chunk() {
        let extent =
            |file_offset, chunk, chunk_offset, length| Extent { file_offset, chunk, chunk_offset, length };
        let mut first = extent(100, 7, 20, 10);
        for other in [extent(111, 7, 30, 5), extent(110, 8, 30, 5), extent(110, 7, 31, 5)] {
            assert!(!first.absorb(&other), "{other:?}");
        }
        assert!(first.absorb(&extent(110, 7, 30, 5)));
        assert_eq!(first, extent(100, 7, 20, 15));
    }
}
