//! The space that the content of a Btrfs takes after compression.
//!
//! `stat` gives a file's size before compression, and the size of its extents is for root only. `statfs` omits the writes
//! since the last transaction, which would look like savings.

use std::path::Path;

use super::devices::Btrfs;

/// The type of Btrfs in statfs(2).
pub(super) const BTRFS: u32 = 0x9123_683e;

/// The counters in the order in which written bytes pass them: bytes that move meanwhile count twice, and are never missed.
const COUNTERS: [&str; 5] = [
    "allocation/data/bytes_may_use",
    "allocation/data/bytes_reserved",
    "allocation/data/bytes_used",
    // Small files are stored in the metadata.
    "allocation/metadata/bytes_reserved",
    "allocation/metadata/bytes_used",
];

/// Returns the most bytes that all files on the file system of `path` take; `None` unless it is Btrfs.
pub(super) fn of_path(path: &Path) -> Option<u64> {
    if rustix::fs::statfs(path).ok()?.f_type as u32 != BTRFS {
        return None;
    }
    of_btrfs(&Btrfs::of_path(path)?)
}

fn of_btrfs(btrfs: &Btrfs) -> Option<u64> {
    COUNTERS.iter().map(|counter| btrfs.attribute(counter)?.parse::<u64>().ok()).sum()
}
