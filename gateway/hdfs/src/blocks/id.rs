//! Numbers of blocks.

/// Number of bits for the position of a block in its file.
const INDEX_BITS: u32 = 22;
/// Number of bits for the inode.
const INODE_BITS: u32 = 40;
/// Marks a number that does not contain inode and index.
const HASHED: u64 = 1 << (INDEX_BITS + INODE_BITS);

/// A block. Its number is the same until its file is overwritten, since readers give up if it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockId {
    /// One of a file's slices of equal size.
    Slice {
        /// The file.
        inode: u64,
        /// The slice, from 0 on.
        index: u64,
    },
    /// Bytes that begin in the middle of a slice, because the writer ended the block before; also a slice whose inode
    /// or index is too large for the number. Only its token tells where it is.
    Hashed(u64),
}

impl BlockId {
    /// Returns the block that a writer begins at an offset of a file.
    pub fn at(inode: u64, offset: u64, block_size: u64) -> BlockId {
        if offset.is_multiple_of(block_size) {
            return BlockId::Slice { inode, index: offset / block_size };
        }
        hashed("offset", inode, offset)
    }

    /// Returns a slice as readers see it. After an error they ask for the blocks again, and would continue in new content
    /// unless the numbers differ.
    pub fn for_reader(inode: u64, index: u64, overwrites: u64) -> BlockId {
        match overwrites {
            0 => BlockId::Slice { inode, index },
            _ => hashed(&format!("overwrite {overwrites}"), inode, index),
        }
    }

    /// Returns the block from the start of a slice to the end of the file. Its number differs from the slice's, so that a
    /// reader which knows the following slices gives up instead of applying their offsets to this block.
    pub fn for_rest(inode: u64, index: u64, overwrites: u64) -> BlockId {
        hashed(&format!("rest {overwrites}"), inode, index)
    }

    /// Returns the block's number on the wire: positive, since negative numbers stand for erasure-coded blocks.
    pub fn number(self) -> u64 {
        match self {
            BlockId::Slice { inode, index } if inode >> INODE_BITS == 0 && index >> INDEX_BITS == 0 => {
                (inode << INDEX_BITS) | index
            }
            BlockId::Slice { inode, index } => hashed("index", inode, index).number(),
            BlockId::Hashed(number) => number,
        }
    }

    /// Returns the block with this number.
    pub fn of(number: u64) -> BlockId {
        if number >= HASHED {
            return BlockId::Hashed(number);
        }
        BlockId::Slice { inode: number >> INDEX_BITS, index: number & ((1 << INDEX_BITS) - 1) }
    }
}

fn hashed(kind: &str, inode: u64, position: u64) -> BlockId {
    let hash = blake3::hash(format!("{kind} {inode} {position}").as_bytes());
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&hash.as_bytes()[..8]);
    BlockId::Hashed((u64::from_be_bytes(bytes) % HASHED) | HASHED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_tells_inode_and_index() {
        for (inode, index) in [(1, 0), (1, 1), ((1 << INODE_BITS) - 1, (1 << INDEX_BITS) - 1)] {
            let block = BlockId::Slice { inode, index };
            assert!(block.number() < HASHED);
            assert_eq!(BlockId::of(block.number()), block);
        }
        assert_eq!(BlockId::at(7, 3 << 20, 1 << 20), BlockId::Slice { inode: 7, index: 3 });
    }

    #[test]
    fn what_does_not_fit_has_a_stable_positive_number_of_its_own() {
        let in_snapshot = cairn_proto::snapshot::number(3, 17);
        let blocks = [
            BlockId::Slice { inode: in_snapshot, index: 0 },
            BlockId::Slice { inode: in_snapshot, index: 1 },
            BlockId::Slice { inode: 17, index: 1 << INDEX_BITS },
            BlockId::at(17, 1000, 1 << 20),
            BlockId::at(17, 1001, 1 << 20),
        ];
        for (at, block) in blocks.iter().enumerate() {
            assert!((HASHED..1 << 63).contains(&block.number()));
            assert_eq!(BlockId::of(block.number()), BlockId::Hashed(block.number()));
            assert!(blocks[..at].iter().all(|other| other.number() != block.number()));
        }
    }
}
