//! Disk space that is allocated before it is written. Every byte of a replica gets its space here.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_host::disk::DiskFile;
use cairn_proto::ladder::{FULL_BELOW, Ladder, datanode_reserve, kept_from_owed};
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use super::Directory;

/// Beyond its need, a writer gets at most one of so many parts of the room.
const SHARES: u64 = 16;
/// Room that grants leave. The leader places no chunk there, so what open chunks took of it would be missing from the next
/// removal. The last chunk that is placed still gets one append, with its checksums.
const UNGRANTED_BYTES: u64 = FULL_BELOW - MAX_PAYLOAD as u64 / 4 * 5;

/// Who asks for space, which decides how much of a disk's reserve is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// A grant for new bytes: none of it, nor [`UNGRANTED_BYTES`].
    Grant,
    /// New bytes of a client that asks for no grants: none of it.
    Client,
    /// Bytes that a client has acknowledged: all but what seals and a compaction need.
    Owed { chunk_size: u64 },
    /// A copy: all. The leader orders one into the reserve only if it frees space.
    Copy,
}

impl Claim {
    fn room(self, ladder: Ladder, directories: usize) -> u64 {
        // The leader sees the sum of all disks.
        let decides_placement = directories == 1 && ladder.reserve() > datanode_reserve(FULL_BELOW);
        match self {
            Claim::Grant if decides_placement => ladder.room().saturating_sub(UNGRANTED_BYTES),
            Claim::Grant | Claim::Client => ladder.room(),
            Claim::Owed { chunk_size } => {
                ladder.available().saturating_sub(kept_from_owed(ladder.reserve(), chunk_size))
            }
            Claim::Copy => ladder.available(),
        }
    }
}

/// The sums of a directory's allocations.
#[derive(Debug, Default)]
pub(super) struct Allocated {
    bytes: AtomicU64,
    unbacked: AtomicU64,
    /// Held from a measurement until the allocation that rests on it.
    deciding: Mutex<()>,
}

impl Allocated {
    /// Returns the bytes that the file system still shows as free, because it cannot allocate ahead.
    pub fn unbacked(&self) -> u64 {
        self.unbacked.load(Ordering::Relaxed)
    }
}

/// The allocated space of one file that does not count as used yet. Dropping it leaves the blocks to the file.
#[derive(Debug)]
pub(super) struct Allocation {
    dir: Arc<Directory>,
    bytes: u64,
    unbacked: u64,
}

/// Returns the bytes that a writer may have beyond its need. All writers together never get more than stays free.
fn share(room: u64, allocated: u64) -> u64 {
    room.saturating_sub(allocated) / SHARES
}

impl Allocation {
    pub fn new(dir: &Arc<Directory>) -> Allocation {
        Allocation { dir: dir.clone(), bytes: 0, unbacked: 0 }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Grows to `needed` bytes from `offset` on, or fails, and towards `wanted` as far as its share goes.
    pub fn grow(
        &mut self,
        file: &dyn DiskFile,
        offset: u64,
        (needed, wanted): (u64, u64),
        claim: Claim,
    ) -> Result<()> {
        let dir = &self.dir;
        dir.check_usable()?;
        let _deciding = dir.allocated.deciding.lock();
        dir.measure();
        dir.check_usable()?;
        let room = |claim: Claim| {
            dir.ladders().map(|ladder| claim.room(ladder, dir.usage.directories)).min().unwrap_or(0)
        };
        if needed.saturating_sub(self.bytes) > room(claim) {
            return Err(ErrorCode::DiskFull.because(dir.path().display().to_string()));
        }
        let share = match claim {
            Claim::Owed { .. } => room(claim),
            _ => share(room(Claim::Grant), dir.allocated.bytes.load(Ordering::Relaxed)),
        };
        let more = needed.max(wanted.min(share)).saturating_sub(self.bytes);
        if more > 0 && !dir.preallocate(file, offset + self.bytes, more)? {
            self.unbacked += more;
            dir.allocated.unbacked.fetch_add(more, Ordering::Relaxed);
        }
        self.bytes += more;
        dir.allocated.bytes.fetch_add(more, Ordering::Relaxed);
        dir.usage.allocated.fetch_add(more, Ordering::Relaxed);
        dir.room.fetch_sub(more as i64, Ordering::Relaxed);
        Ok(())
    }

    /// Gives up so many bytes: they count as used now, or were freed.
    pub fn shrink(&mut self, bytes: u64) {
        let (bytes, unbacked) = (bytes.min(self.bytes), bytes.min(self.unbacked));
        (self.bytes, self.unbacked) = (self.bytes - bytes, self.unbacked - unbacked);
        self.dir.allocated.unbacked.fetch_sub(unbacked, Ordering::Relaxed);
        self.dir.allocated.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.dir.usage.allocated.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Allocation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_writers_leave_half_of_the_room() {
        let room = 1 << 30;
        let allocated = (0..1000).fold(0, |allocated, _| allocated + share(room - allocated, allocated));
        assert!((room / 3..=room / 2).contains(&allocated), "{allocated}");
    }
}
