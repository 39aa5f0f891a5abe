//! Where the blocks of a writer begin.

use crate::blocks::BlockId;

/// Number of blocks that are remembered because their number does not tell their offset.
const MAX_ODD_BLOCKS: usize = 8;

/// The blocks that a client writes. Each follows on the last one, so that a repeated request gets the same block.
pub struct BlockStarts {
    inode: u64,
    block_size: u64,
    /// Where the first block begins.
    first: u64,
    /// Blocks that begin in the middle of a slice, with their offsets.
    odd: Vec<(u64, u64)>,
}

impl BlockStarts {
    /// Creates the record of a writer who found the file with `length` bytes.
    pub fn new(inode: u64, block_size: u64, length: u64) -> BlockStarts {
        BlockStarts { inode, block_size, first: length, odd: Vec::new() }
    }

    /// Returns where a block of the file begins; `None`: this gateway does not know such a block.
    pub fn start_of(&self, block: u64) -> Option<u64> {
        match BlockId::of(block) {
            BlockId::Slice { inode, index } => (inode == self.inode).then_some(index * self.block_size),
            BlockId::Hashed(_) => self.odd.iter().find(|(odd, _)| *odd == block).map(|(_, start)| *start),
        }
    }

    /// Returns number and offset of the block after `previous`, which is given by its number and final length. Without
    /// one, it is the client's first block.
    pub fn next(&mut self, previous: Option<(u64, u64)>) -> Option<(u64, u64)> {
        let start = match previous {
            Some((block, length)) => self.start_of(block)?.checked_add(length)?,
            None => self.first,
        };
        Some((self.begin(start), start))
    }

    /// Returns the number of the block that begins at an offset.
    pub fn begin(&mut self, start: u64) -> u64 {
        let block = BlockId::at(self.inode, start, self.block_size).number();
        if self.start_of(block).is_none() {
            if self.odd.len() >= MAX_ODD_BLOCKS {
                self.odd.remove(0);
            }
            self.odd.push((block, start));
        }
        block
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_request_gets_the_same_block() {
        let mut blocks = BlockStarts::new(7, 100, 0);
        let (first, start) = blocks.next(None).unwrap();
        assert_eq!((start, blocks.next(None)), (0, Some((first, 0))));
        let (second, start) = blocks.next(Some((first, 100))).unwrap();
        assert_eq!((start, blocks.next(Some((first, 100)))), (100, Some((second, 100))));
        assert_ne!(first, second);
        assert_eq!(blocks.start_of(second), Some(100));
    }

    #[test]
    fn a_block_may_end_early() {
        let mut blocks = BlockStarts::new(7, 100, 250);
        let (first, start) = blocks.next(None).unwrap();
        assert_eq!((start, blocks.start_of(first)), (250, Some(250)));
        let (second, start) = blocks.next(Some((first, 30))).unwrap();
        assert_eq!((start, blocks.start_of(second)), (280, Some(280)));
        assert_eq!(blocks.next(Some((second, 20))).unwrap().1, 300);
    }

    #[test]
    fn blocks_of_others_are_unknown() {
        let mut blocks = BlockStarts::new(7, 100, 0);
        assert_eq!(blocks.next(Some((BlockId::Slice { inode: 8, index: 0 }.number(), 100))), None);
        assert_eq!(blocks.start_of(1 << 62), None);
    }
}
