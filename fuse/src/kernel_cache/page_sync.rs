//! Has the kernel write the pages of a mapping back, and keep them.
//!
//! A notification also drops them, even those that a direct read is filling, whose bytes the mapping then lacks. Only a
//! descriptor can ask for less. So a thread of the mount opens the mapped file, and its requests leave the kernel's cache alone.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags};

use super::mappings::Mapping;
use crate::device::reply::{KEEP_CACHE, NO_FLUSH, Opened, Reply};
use crate::device::request::{Header, Operation};
use crate::mount_state::MountState;
use crate::system_call::descriptor_of;

/// Oldest minor version of the protocol whose kernels are known to end a write-back only with its reply.
const WAITS_FOR_WRITES: u32 = 45;

/// The threads of this process that are opening a file of the mount.
#[derive(Default)]
pub(crate) struct SyncThreads(RwLock<BTreeSet<u32>>);

impl MountState {
    /// Returns whether the changed pages of these mappings are written.
    pub(crate) async fn sync_pages(self: &Arc<MountState>, inode: u64, mappings: Vec<Mapping>) -> bool {
        let all = move |device_number: &str| {
            mappings.iter().try_for_each(|mapping| sync_mapping(mapping, device_number))
        };
        self.in_sync_thread(inode, all).await
    }

    /// As [`MountState::sync_pages`], for the file that a thread unlocks or seeks in.
    pub(crate) async fn sync_pages_of_call(self: &Arc<MountState>, inode: u64, thread: u32) -> bool {
        let Some(descriptor) = descriptor_of(thread).await else { return false };
        let link = format!("/proc/{thread}/fd/{descriptor}");
        self.in_sync_thread(inode, move |device_number| sync_file(link.as_ref(), inode, device_number)).await
    }

    async fn in_sync_thread(
        self: &Arc<MountState>,
        inode: u64,
        sync: impl FnOnce(&str) -> io::Result<()> + Send + 'static,
    ) -> bool {
        if self.kernel_minor < WAITS_FOR_WRITES {
            return false;
        }
        self.await_short_reads(inode).await;
        let (mount, notifying) = (Arc::clone(self), Arc::clone(&self.activity.notifying).read_owned().await);
        let sync = move || {
            let (_notifying, thread) = (notifying, nix::unistd::gettid().as_raw() as u32);
            mount.sync_threads.0.write().insert(thread);
            let synced = sync(&mount.device_number);
            mount.sync_threads.0.write().remove(&thread);
            synced
        };
        self.device.in_notifier(sync).await.is_ok()
    }

    /// Returns the reply to a request with which [`MountState::sync_pages`] opens a file.
    pub(crate) fn reply_to_sync_thread(&self, header: &Header, operation: &Operation) -> Option<Reply> {
        let is_own = || self.sync_threads.0.read().contains(&header.caller.pid);
        match operation {
            // No file has this handle. A killed process would wait for its own flush.
            Operation::Open { .. } if is_own() => {
                Some(Reply::Opened(Opened { handle: 0, flags: KEEP_CACHE | NO_FLUSH }))
            }
            Operation::GetAttr { .. } if is_own() => {
                let attr = self.cluster.opened(header.node.inode())?.attr();
                // So that the kernel ignores the reply: it would drop the pages for a new mtime.
                self.invalidate_attributes(attr.inode, 0);
                Some(Reply::Attr(self.kernel_attr(&attr), Duration::ZERO))
            }
            _ => None,
        }
    }
}

fn sync_mapping(mapping: &Mapping, device_number: &str) -> io::Result<()> {
    match sync_file(mapping.link.as_ref(), mapping.inode, device_number) {
        // It is a file of another mount, or `munmap` has written the pages.
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices && !device_number.is_empty() => Ok(()),
        // Following the link needs `CAP_SYS_ADMIN`; reading it does not.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            sync_file(&std::fs::read_link(&mapping.link)?, mapping.inode, device_number)
        }
        synced => synced,
    }
}

/// Opens with `O_PATH`. Fails with `CrossesDevices` if the path leads to anything else by now, which must not be opened.
pub(super) fn open_if_same(path: &Path, inode: u64, device_number: &str) -> io::Result<OwnedFd> {
    let path = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let found =
        rustix::fs::statx(&path, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::INO)?;
    if found.stx_ino != inode || format!("{}:{}", found.stx_dev_major, found.stx_dev_minor) != device_number {
        return Err(io::ErrorKind::CrossesDevices.into());
    }
    Ok(path)
}

fn sync_file(path: &Path, inode: u64, device_number: &str) -> io::Result<()> {
    let path = open_if_same(path, inode, device_number)?;
    let file = File::open(format!("/proc/self/fd/{}", path.as_raw_fd()))?;
    let flags =
        libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: no memory is passed.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
