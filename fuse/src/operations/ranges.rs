//! Ranges of a file that are changed without transferring data: `fallocate` and `copy_file_range`.
//!
//! The kernel writes back dirty pages of the ranges before it sends the request, and drops those of the
//! changed range afterwards.

use std::sync::Arc;
use std::time::Instant;

use cairn_engine::{Author, Cluster, File};
use cairn_proto::limits::MAX_FILE_SIZE;
use cairn_proto::{ErrorCode, Result};

use crate::device::request::Caller;
use crate::handles::FileHandle;
use crate::kernel_cache::{ALL, Event, Inode, KernelCache, PageCache};
use crate::locks::Locking;
use crate::operations::Parts;
use crate::operations::rights::Rights;

/// Size up to which files in delegated directories are copied instead of shared, in bytes.
const MAX_COPIED_BYTES: u64 = 128 << 10;

/// The effect of `fallocate` on a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FallocateMode {
    /// Makes the range exist, if there is room for it. Only written data takes space.
    Room { grow: bool },
    /// Makes the range read as zeros.
    Zeros { grow: bool },
}

impl FallocateMode {
    fn from_mode(mode: i32) -> Result<FallocateMode> {
        const KEEP_SIZE: i32 = libc::FALLOC_FL_KEEP_SIZE;
        const PUNCH_HOLE_AND_KEEP_SIZE: i32 = libc::FALLOC_FL_PUNCH_HOLE | KEEP_SIZE;
        const ZERO_RANGE: i32 = libc::FALLOC_FL_ZERO_RANGE;
        const ZERO_RANGE_AND_KEEP_SIZE: i32 = ZERO_RANGE | KEEP_SIZE;
        match mode {
            0 => Ok(FallocateMode::Room { grow: true }),
            KEEP_SIZE => Ok(FallocateMode::Room { grow: false }),
            ZERO_RANGE => Ok(FallocateMode::Zeros { grow: true }),
            PUNCH_HOLE_AND_KEEP_SIZE | ZERO_RANGE_AND_KEEP_SIZE => Ok(FallocateMode::Zeros { grow: false }),
            _ => Err(ErrorCode::NotSupported.because(format!("fallocate mode {mode:#x}"))),
        }
    }
}

/// Executes `fallocate` and `copy_file_range`.
pub(crate) struct Ranges {
    cluster: Cluster,
    cache: Arc<KernelCache>,
    pages: Arc<PageCache>,
    locking: Arc<Locking>,
    rights: Arc<Rights>,
}

impl Ranges {
    pub(super) fn new(parts: &Parts, rights: &Arc<Rights>) -> Ranges {
        Ranges {
            cluster: parts.cluster.clone(),
            cache: parts.cache.clone(),
            pages: parts.pages.clone(),
            locking: parts.locking.clone(),
            rights: rights.clone(),
        }
    }

    /// Allocates or clears a range of a file, as `mode` says.
    pub(crate) async fn fallocate(
        &self,
        caller: Caller,
        handle: &FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
    ) -> Result<()> {
        let wanted = FallocateMode::from_mode(mode)?;
        let end = offset
            .checked_add(length)
            .filter(|&end| end <= MAX_FILE_SIZE)
            .ok_or_else(|| ErrorCode::FileTooBig.because("fallocate"))?;
        self.locking.check_locks(handle).await?;
        self.strip_for(caller, &handle.file).await?;
        let asked = Instant::now();
        let file = &handle.file;
        let allocates = mode & libc::FALLOC_FL_PUNCH_HOLE == 0;
        if allocates {
            file.check_room_for(offset, length).await?;
        }
        if wanted == (FallocateMode::Room { grow: true }) {
            // After an error, the kernel does not know how far the file has grown.
            file.take_quota_for(offset, end)
                .await
                .inspect_err(|_| self.cache.tell(file.inode(), Event::Bypassed))?;
        }
        let attr = match wanted {
            FallocateMode::Room { grow } => file.allocate(grow.then_some(end)).await?,
            FallocateMode::Zeros { grow } => {
                let cleared =
                    file.written_by(Author::Thread(caller.pid)).clear_range(offset, length, grow).await;
                handle.record_overwriter();
                // A part may be done, and the kernel drops no pages after an error.
                cleared.inspect_err(|_| self.cache.tell(file.inode(), Event::PagesInvalid))?
            }
        };
        handle.file.learn_since(&attr, asked);
        if wanted == (FallocateMode::Room { grow: true }) {
            self.cache.tell(file.inode(), Event::Extended { end });
        }
        self.cache.tell(file.inode(), Event::ContentChanged);
        if allocates && matches!(wanted, FallocateMode::Zeros { .. }) {
            // The whole range is a hole now.
            file.check_room_for(offset, length).await?;
        }
        Ok(())
    }

    /// Makes `to` share a range of `from`. Returns the number of shared bytes, perhaps fewer than `length`.
    pub(crate) async fn copy_file_range(
        &self,
        caller: Caller,
        (from, offset): (&FileHandle, u64),
        (to, to_offset): (&FileHandle, u64),
        length: u64,
    ) -> Result<u32> {
        self.locking.check_locks(from).await?;
        self.locking.check_locks(to).await?;
        let is_own = |open: &File| self.cluster.is_own(open.inode());
        if from.file.attr().size <= MAX_COPIED_BYTES && is_own(&from.file) && is_own(&to.file) {
            // The kernel copies the data instead, which does not wait for a namenode.
            return Err(ErrorCode::NotSupported.because("sharing so little takes longer than copying it"));
        }
        self.strip_for(caller, &to.file).await?;
        let length = length.min(u64::from(u32::MAX));
        let end = to_offset.saturating_add(length.min(from.file.attr().size.saturating_sub(offset)));
        let _growth = self.cache.begin_growth(to.file.inode());
        let target = to.file.written_by(Author::Thread(caller.pid));
        let cloned = from.file.clone_range(offset, &target, to_offset, length).await;
        to.record_overwriter();
        let cloned = match cloned {
            // The kernel writes the data instead.
            Err(error)
                if matches!(error.code, ErrorCode::QuotaExceeded | ErrorCode::NoSpace)
                    && to.file.has_claim_for(to_offset..end) =>
            {
                return Err(ErrorCode::NotSupported.because("only writes can use the claimed room"));
            }
            cloned => cloned.inspect_err(|_| self.cache.tell(to.file.inode(), Event::PagesInvalid))?,
        };
        if cloned > 0 {
            self.pages.before_growth(to.file.inode(), to_offset + cloned).await;
        }
        self.cache.tell(to.file.inode(), Event::ContentChanged);
        if self.cache.get(to.file.inode(), Inode::has_aliases) {
            Box::pin(self.pages.drop_outdated_pages(to.file.inode(), ALL, None)).await;
        }
        u32::try_from(cloned).map_err(|_| ErrorCode::Malformed.because("more bytes cloned than requested"))
    }

    /// Removes the set-id bits, as the kernel leaves that to the mount. Unlike for a write, it
    /// does not say when.
    async fn strip_for(&self, caller: Caller, open: &File) -> Result<()> {
        if caller.is_root() { Ok(()) } else { self.rights.strip_privileges(caller, open).await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_those_of_linux() {
        assert_eq!(FallocateMode::from_mode(0), Ok(FallocateMode::Room { grow: true }));
        assert_eq!(FallocateMode::from_mode(1), Ok(FallocateMode::Room { grow: false }));
        assert_eq!(FallocateMode::from_mode(3), Ok(FallocateMode::Zeros { grow: false }));
        assert_eq!(FallocateMode::from_mode(0x10), Ok(FallocateMode::Zeros { grow: true }));
        assert_eq!(FallocateMode::from_mode(0x11), Ok(FallocateMode::Zeros { grow: false }));
        // Not supported: a hole without keeping the size, collapsing, inserting, unsharing.
        for mode in [2, 8, 0x20, 0x41, -1] {
            assert_eq!(FallocateMode::from_mode(mode).unwrap_err().code, ErrorCode::NotSupported);
        }
    }
}
