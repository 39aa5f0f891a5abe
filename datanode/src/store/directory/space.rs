//! The used and the free space of a data directory, and of the whole datanode.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_host::disk::Space;
use cairn_proto::ladder::{Ladder, Supply};

use super::Directory;

/// Number of bytes that all replicas of the datanode hold, and their limit.
#[derive(Debug)]
pub struct SpaceUsage {
    used: AtomicU64,
    limit: u64,
    /// Number of the datanode's directories.
    pub(in crate::store) directories: usize,
    /// Bytes that are allocated for chains and copies, and not counted as used yet.
    pub(in crate::store) allocated: AtomicU64,
    /// Bytes of replicas that were copied here, since the start.
    copied: AtomicU64,
}

impl SpaceUsage {
    /// Creates the counter, at zero bytes.
    pub fn new(limit: Option<u64>, directories: usize) -> SpaceUsage {
        SpaceUsage {
            directories,
            used: AtomicU64::new(0),
            allocated: AtomicU64::new(0),
            limit: limit.unwrap_or(u64::MAX),
            copied: AtomicU64::new(0),
        }
    }

    /// Returns the number of bytes held.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes of replicas that were copied here, since the start.
    pub fn copied(&self) -> u64 {
        self.copied.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes that may still be added.
    pub fn room(&self) -> u64 {
        self.limit.saturating_sub(self.used()).saturating_sub(self.allocated.load(Ordering::Relaxed))
    }

    /// Returns the limit, if there is one.
    pub fn limit(&self) -> Option<u64> {
        (self.limit != u64::MAX).then_some(self.limit)
    }
}

impl Directory {
    /// Returns the number of bytes of its replicas.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Counts bytes that a replica gained.
    pub fn gained(&self, bytes: u64) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        self.usage.used.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts bytes that a replica lost. Those of a failed disk were counted when it failed.
    pub fn lost(&self, bytes: u64) {
        let less = |used: u64| Some(used.saturating_sub(bytes));
        let before = self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, less).unwrap_or_default();
        self.usage.used.fetch_sub(before.min(bytes), Ordering::Relaxed);
        self.room.fetch_add(bytes as i64, Ordering::Relaxed);
    }

    /// Counts bytes of a replica that is copied here.
    pub fn count_copied(&self, bytes: u64) {
        self.usage.copied.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Measures the space of the file system, and subtracts the reserve. Fences the disk if the directory is
    /// missing.
    pub fn measure(&self) -> Space {
        if !self.is_usable() {
            return Space::default();
        }
        let found = self.disk.space(&self.path);
        if let Some(cause) = self.lost_path(&found) {
            self.fence(&format!("{}: {cause}", self.path.display()));
            return Space::default();
        }
        let space = found.unwrap_or_default();
        let free = space.available.saturating_sub(self.reserve).saturating_sub(self.allocated.unbacked());
        self.room.store(free.min(i64::MAX as u64) as i64, Ordering::Relaxed);
        self.total.store(space.total.saturating_sub(self.reserve), Ordering::Relaxed);
        *self.inodes.lock() = Supply { total: space.inodes, free: space.free_inodes };
        self.last_space()
    }

    /// Returns the result of the last [`Directory::measure`], less the bytes written since, without a request
    /// to the disk.
    pub fn last_space(&self) -> Space {
        let Supply { total: inodes, free: free_inodes } = *self.inodes.lock();
        let (total, available) = (self.total.load(Ordering::Relaxed), self.disk_ladder().available());
        Space { total, available, inodes, free_inodes, device: self.device }
    }

    fn disk_ladder(&self) -> Ladder {
        let free = u64::try_from(self.room.load(Ordering::Relaxed)).unwrap_or(0);
        Ladder::of_datanode(Supply { total: self.total.load(Ordering::Relaxed), free }, *self.inodes.lock())
    }

    /// Returns the ladder of the disk as last measured, and that of the datanode's capacity limit if there is one.
    pub(in crate::store) fn ladders(&self) -> impl Iterator<Item = Ladder> {
        let of_limit =
            |total| Ladder::of_datanode(Supply { total, free: self.usage.room() }, Supply::default());
        std::iter::once(self.disk_ladder()).chain(self.usage.limit().map(of_limit))
    }

    /// Returns why the path does not lead to the opened directory any more. Open files still work then, so no
    /// other operation would notice.
    fn lost_path(&self, found: &io::Result<Space>) -> Option<&'static str> {
        match found {
            Ok(space) if space.device != self.device => Some("another disk is there than at the start"),
            Ok(_) => matches!(self.disk.look(&self.path.join("VERSION")), Ok(None))
                .then_some("the directory was emptied or moved"),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some("the directory is gone"),
            Err(_) => None,
        }
    }
}
