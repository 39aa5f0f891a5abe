//! The steps that every disk, of a datanode or a namenode, takes as it runs out of bytes or inodes.
//!
//! The last free part of a disk is its *reserve*, which only work that frees space may use. The rest is its *room*.

pub use crate::fs::SpaceStep;
use crate::limits::MAX_CHUNK_SIZE;

const MIB: u64 = 1 << 20;
/// Room below which a datanode counts as full, and gets no new chunks, in bytes.
pub const FULL_BELOW: u64 = 8 * MIB;
/// Free inodes that only work which frees space may use.
const RESERVED_INODES: u64 = 32;
/// Largest margin of inodes: a file system that has this many left is not about to run out.
const MAX_INODE_MARGIN: u64 = 10_000;
/// The margin is this part of a disk.
const MARGIN_PART: u64 = 20;

/// The bytes or the inodes of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Supply {
    /// Used and free ones. For inodes, 0 means that the file system has no fixed number.
    pub total: u64,
    /// Free ones.
    pub free: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Scale {
    free: u64,
    reserve: u64,
    /// The height of a step.
    margin: u64,
}

impl Scale {
    fn step(self) -> SpaceStep {
        match self.free.saturating_sub(self.reserve) {
            0 => SpaceStep::Full,
            room if room < self.margin => SpaceStep::Restricted,
            room if room / 2 < self.margin => SpaceStep::Low,
            _ => SpaceStep::Normal,
        }
    }
}

/// The position of one disk on the ladder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ladder {
    bytes: Scale,
    inodes: Option<Scale>,
}

impl Ladder {
    /// Returns the ladder of a disk with this `reserve` and `margin`, in bytes.
    pub fn new(free_bytes: u64, inodes: Supply, reserve: u64, margin: u64) -> Ladder {
        let inodes = (inodes.total > 0).then(|| Scale {
            free: inodes.free,
            reserve: RESERVED_INODES,
            margin: (inodes.total / MARGIN_PART).min(MAX_INODE_MARGIN),
        });
        Ladder { bytes: Scale { free: free_bytes, reserve, margin }, inodes }
    }

    /// Returns the ladder of a datanode's disk.
    pub fn of_datanode(bytes: Supply, inodes: Supply) -> Ladder {
        Ladder::new(bytes.free, inodes, datanode_reserve(bytes.total), margin(bytes.total))
    }

    /// Returns the step: the worse of those by bytes and by inodes.
    pub fn step(self) -> SpaceStep {
        self.bytes.step().max(self.inode_step())
    }

    /// Whether the inodes, and not the bytes, determine the step.
    pub fn lacks_inodes(self) -> bool {
        self.inode_step() > self.bytes.step()
    }

    fn inode_step(self) -> SpaceStep {
        self.inodes.map_or(SpaceStep::Normal, Scale::step)
    }

    /// Returns the size of the reserve, in bytes.
    pub fn reserve(self) -> u64 {
        self.bytes.reserve
    }

    /// Returns the bytes that work which frees space can use: the room and what is left of the reserve.
    pub fn available(self) -> u64 {
        match self.inodes {
            Some(inodes) if inodes.free == 0 => 0,
            Some(inodes) if inodes.step() == SpaceStep::Full => self.bytes.free.min(self.bytes.reserve),
            _ => self.bytes.free,
        }
    }

    /// Returns the bytes that new data can use.
    pub fn room(self) -> u64 {
        self.available().saturating_sub(self.bytes.reserve)
    }

    /// Returns the bytes that backups and balancing can use.
    pub fn optional_room(self) -> u64 {
        if self.step() >= SpaceStep::Restricted { 0 } else { self.room() - self.bytes.margin }
    }
}

impl SpaceStep {
    /// Returns the name in the status and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            SpaceStep::Normal => "normal",
            SpaceStep::Low => "low",
            SpaceStep::Restricted => "restricted",
            SpaceStep::Full => "full",
        }
    }
}

/// Returns the usual margin of a disk of `total` bytes.
pub fn margin(total: u64) -> u64 {
    total / MARGIN_PART
}

/// Returns the reserve of a datanode's disk of `total` bytes. Compaction removes garbage by copying the live bytes
/// around it, so a disk that is full to its last byte would stay full.
pub fn datanode_reserve(total: u64) -> u64 {
    (total / 32).clamp((total / 8).min(16 * MIB), MAX_CHUNK_SIZE / 4 * 5)
}

/// Returns the length of the longest chunk that can still be compacted on a full disk with this `reserve`.
pub fn max_chunk_bytes(reserve: u64) -> u64 {
    // Small disks of earlier versions have no reserve, and shorter chunks would not help them.
    if reserve == 0 { MAX_CHUNK_SIZE } else { (reserve / 8 * 7 / MIB * MIB).clamp(MIB, MAX_CHUNK_SIZE) }
}

/// Returns the part of a `reserve` that acknowledged bytes leave, for seals and for the compaction of one chunk.
pub fn kept_from_owed(reserve: u64, chunk_size: u64) -> u64 {
    let longest = chunk_size.min(max_chunk_bytes(reserve)).min(reserve / 8 * 7);
    (longest + longest / 32).max(reserve / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_descends_step_by_step_and_keeps_its_reserve() {
        let at = |free| {
            let ladder = Ladder::new(free, Supply::default(), 30, 50);
            (ladder.step().name(), ladder.optional_room(), ladder.room(), ladder.available())
        };
        assert_eq!(at(130), ("normal", 50, 100, 130));
        assert_eq!(at(129), ("low", 49, 99, 129));
        assert_eq!(at(79), ("restricted", 0, 49, 79));
        assert_eq!(at(30), ("full", 0, 0, 30));
        assert_eq!(at(0), ("full", 0, 0, 0));
    }

    #[test]
    fn a_disk_without_inodes_is_full() {
        let at = |free| {
            let ladder = Ladder::new(1000, Supply { total: 2000, free }, 30, 50);
            (ladder.step().name(), ladder.lacks_inodes(), ladder.room(), ladder.available())
        };
        assert_eq!(at(1000), ("normal", false, 970, 1000));
        assert_eq!(at(100), ("restricted", true, 970, 1000));
        assert_eq!(at(RESERVED_INODES), ("full", true, 0, 30));
        assert_eq!(at(0), ("full", true, 0, 0));
    }

    #[test]
    fn the_reserve_of_every_disk_holds_its_longest_chunk() {
        for total in (24..50).map(|shift| 1 << shift) {
            let reserve = datanode_reserve(total);
            assert!(max_chunk_bytes(reserve) < reserve && reserve <= total / 8, "{total}");
        }
        assert_eq!(max_chunk_bytes(datanode_reserve(1 << 40)), MAX_CHUNK_SIZE);
    }
}
