//! Inode numbers inside snapshots.
//!
//! Inodes in a snapshot have numbers of their own, so that they are not confused with the present inodes: the
//! highest bit is set, 20 bits are the snapshot's *slot*, and the rest is the inode's. The slot is the lower bits
//! of the snapshot's number; no two existing snapshots have the same. The virtual directory `.snapshot` itself
//! has slot 0.

/// The name under which a directory shows its snapshots.
pub const SNAPSHOT_DIR_NAME: &[u8] = b".snapshot";
/// Upper limit of the slots of snapshots, which are smaller.
pub const MAX_SNAPSHOTS: u64 = 1 << SEQ_BITS;
/// Upper limit of the numbers of inodes that can be in a snapshot, which are smaller.
pub const MAX_INODE: u64 = 1 << INODE_BITS;

const SEQ_BITS: u32 = 20;
const INODE_BITS: u32 = 43;
const SNAPSHOT_INODE_TAG: u64 = 1 << 63;

/// Returns the number of `inode` in snapshot `seq`; for a directory and 0, that of its `.snapshot`.
pub fn number(seq: u64, inode: u64) -> u64 {
    SNAPSHOT_INODE_TAG | ((seq % MAX_SNAPSHOTS) << INODE_BITS) | (inode % MAX_INODE)
}

/// Returns the snapshot's slot and the inode of a number inside a snapshot, or `None` for any other number. Slots
/// tell nothing about the order of snapshots.
pub fn parts(number: u64) -> Option<(u64, u64)> {
    is_inside(number).then_some(((number & !SNAPSHOT_INODE_TAG) >> INODE_BITS, number % MAX_INODE))
}

/// Whether an inode number is inside a snapshot. Such an inode never changes.
pub fn is_inside(number: u64) -> bool {
    number & SNAPSHOT_INODE_TAG != 0
}

/// Returns the number under which an inode is leased. All inodes of a snapshot share one lease, because they change only by
/// disappearing together. Its number is that of inode 0, which does not exist. Other inodes, and `.snapshot`, have their own.
pub fn lease_of(inode: u64) -> u64 {
    match parts(inode) {
        None | Some((0, _)) => inode,
        Some((slot, _)) => number(slot, 0),
    }
}

/// Whether a number stands for all inodes of a snapshot, as [`lease_of`] returns it.
pub fn is_whole_snapshot(number: u64) -> bool {
    matches!(parts(number), Some((1.., 0)))
}

/// Whether an inode number is that of a virtual directory `.snapshot`.
pub fn is_snapshot_dir(number: u64) -> bool {
    matches!(parts(number), Some((0, _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_inodes_of_one_snapshot_share_a_lease() {
        assert_eq!([number(3, 1), number(3, 9)].map(lease_of), [number(3, 0); 2]);
        assert!(is_whole_snapshot(number(3, 0)) && lease_of(number(4, 1)) != number(3, 0));
        for own in [9, number(0, 9)] {
            assert!(lease_of(own) == own && !is_whole_snapshot(own));
        }
    }

    #[test]
    fn numbers_are_taken_apart_as_they_were_put_together() {
        for (seq, inode) in [(0, 1), (1, 1), (MAX_SNAPSHOTS - 1, MAX_INODE - 1), (77, 1 << 42)] {
            let number = number(seq, inode);
            assert!(is_inside(number));
            assert_eq!(parts(number), Some((seq, inode)));
        }
        assert_eq!(parts(MAX_INODE), None);
    }
}
