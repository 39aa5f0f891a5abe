//! Keeps programs from reading the zeros with which the kernel fills its pages beyond the end of a file.
//!
//! They show whenever the kernel's size is above the end that a page was read with. So a read ends early only once the kernel's size
//! is known not to be higher, and another client's growth reaches the kernel only through a refresh, which drops the pages first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::File;
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use crate::device::Node;
use crate::handles::FileHandle;
use crate::kernel_cache::kernel_inode::RootLock;
use crate::mount_state::MountState;

/// Number of attempts after which a read fails.
const MAX_ATTEMPTS: usize = 100;
/// Time between two attempts while the size is being raised. That may wait for a page of the read.
const RAISE_DELAY: Duration = Duration::from_millis(1);

/// What may put the kernel's size of an open file above the end of its pages, by inode.
#[derive(Default)]
pub(crate) struct FileEnds {
    /// The lowest end with which pages were read since the last [`MountState::before_growth`].
    padded: Mutex<BTreeMap<u64, u64>>,
    /// A predecessor had the file open, or this mount has shortened it, which the kernel applies some time later.
    unsure: Mutex<BTreeSet<u64>>,
    /// An element for each change under way that extends the file and bypasses its pages.
    growing: Mutex<Vec<u64>>,
    /// The size that a refresh is going to raise it to, and whether it has begun to.
    raises: Mutex<BTreeMap<u64, (u64, bool)>>,
}

/// The announcement of a higher size, until it is dropped. A file has one at a time.
pub(super) struct Raise(Arc<FileEnds>, u64);

/// A change that extends a file and bypasses its pages, until it is dropped.
pub(crate) struct Growth<'a>(&'a FileEnds, u64);

impl Drop for Growth<'_> {
    fn drop(&mut self) {
        let mut growing = self.0.growing.lock();
        if let Some(index) = growing.iter().position(|inode| *inode == self.1) {
            growing.swap_remove(index);
        }
    }
}

impl FileEnds {
    pub(crate) fn begin_growth(&self, inode: u64) -> Growth<'_> {
        self.growing.lock().push(inode);
        Growth(self, inode)
    }

    /// Whether attributes may have a size for which the last page is not dropped yet.
    pub(crate) fn is_growing(&self, inode: u64) -> bool {
        self.growing.lock().contains(&inode)
    }

    pub(crate) fn note_unsure(&self, inode: u64) {
        self.unsure.lock().insert(inode);
    }

    /// Whether the kernel's size may be higher than it is recorded.
    pub(crate) fn is_unsure(&self, inode: u64) -> bool {
        self.unsure.lock().contains(&inode)
    }

    /// Whether the kernel may have a page with zeros beyond the end.
    pub(crate) fn is_padded(&self, inode: u64) -> bool {
        self.padded.lock().contains_key(&inode)
    }

    /// Whether a size would show such zeros.
    pub(crate) fn is_padded_below(&self, inode: u64, size: u64) -> bool {
        self.padded.lock().get(&inode).is_some_and(|end| *end < size)
    }

    /// Forgets a file unless it is open.
    pub(crate) fn release(&self, inode: u64, is_open: impl FnOnce() -> bool) {
        let (mut unsure, mut padded) = (self.unsure.lock(), self.padded.lock());
        if !is_open() {
            unsure.remove(&inode);
            padded.remove(&inode);
        }
    }

    /// To be called before the pages are dropped.
    pub(super) fn announce(self: &Arc<FileEnds>, inode: u64, size: u64) -> Raise {
        self.raises.lock().insert(inode, (size, false));
        Raise(Arc::clone(self), inode)
    }

    /// Cancels a raise beyond the present size of a file, and returns that size. `None`: such a raise has begun.
    fn cancel_beyond(&self, inode: u64, size: impl FnOnce() -> u64) -> Option<u64> {
        let (mut raises, size) = (self.raises.lock(), size());
        match raises.get(&inode).filter(|(to, _)| *to > size) {
            Some((_, true)) => return None,
            Some(_) => _ = raises.remove(&inode),
            None => {}
        }
        Some(size)
    }
}

impl Raise {
    /// Calls `raise`, unless a read has ended below the size since the announcement.
    pub(super) fn unless_cancelled<T>(&self, raise: impl FnOnce() -> T) -> Option<T> {
        let note = |has_begun| self.0.raises.lock().get_mut(&self.1).map(|entry| entry.1 = has_begun);
        note(true)?;
        let result = raise();
        note(false);
        Some(result)
    }
}

impl Drop for Raise {
    fn drop(&mut self) {
        self.0.raises.lock().remove(&self.1);
    }
}

impl MountState {
    /// Has reads check the kernel's size if this truncation lowers it under a reader.
    pub(crate) fn before_truncation(&self, file: &File, size: u64) {
        if size < self.kernel_cache.most_size(file.inode())
            && self.handles_of(file.inode()).iter().any(|handle| handle.readable)
        {
            self.file_ends.note_unsure(file.inode());
        }
    }

    /// Drops the last page before the reply to a change that has bypassed it, and makes the kernel raise its size to `end`. The
    /// kernel drops it before its request, or after it has set the size.
    pub(crate) async fn before_growth(&self, inode: u64, end: u64) {
        self.kernel_cache.resized(inode, |size| size.max(end));
        let padded = self.file_ends.padded.lock().extract_if(inode..=inode, |_, padded| *padded < end).next();
        if let Some((_, padded)) = padded
            && let Err(error) = Box::pin(self.invalidate_pages(inode, padded..end)).await
        {
            tracing::warn!(inode, %error, "last page not dropped; the next refresh drops it");
            self.kernel_cache.mark_pages_invalid(inode);
        }
    }

    /// As [`MountState::read`], for the kernel's pages. The kernel repeats a read-ahead that fails.
    pub(crate) async fn read_pages(
        self: &Arc<MountState>,
        node: Node,
        thread: u32,
        handle: &FileHandle,
        offset: u64,
        length: usize,
    ) -> Result<Bytes> {
        let inode = node.inode();
        handle.uses_pages.store(true, Ordering::Release);
        for _ in 0..MAX_ATTEMPTS {
            let data = self.read(handle, offset, length).await?;
            let end = offset + data.len() as u64;
            if data.len() == length {
                return Ok(data);
            }
            // First, so that a growth either finds this or is found.
            self.file_ends
                .padded
                .lock()
                .entry(inode)
                .and_modify(|lowest| *lowest = end.min(*lowest))
                .or_insert(end);
            if self.kernel_cache.most_size(inode) <= end && !self.file_ends.is_unsure(inode) {
                return Ok(data);
            }
            match self.file_ends.cancel_beyond(inode, || handle.file.attr().size) {
                None => tokio::time::sleep(RAISE_DELAY).await,
                Some(size) if size > end => {}
                Some(_) => {
                    let Some(kernel) = Box::pin(self.kernel_inode(node, thread, RootLock::Free)).await?
                    else {
                        return Ok(data);
                    };
                    let is_stuck = !kernel.ends_within(end) && !Box::pin(self.correct(inode, &kernel)).await;
                    if kernel.ends_within(end) {
                        return Ok(data);
                    } else if is_stuck {
                        break;
                    }
                }
            }
        }
        Err(ErrorCode::Io
            .because("read refused: the file was shortened, and the kernel keeps its old size; read again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_ends_below_a_raise_cancels_it_or_waits_for_it() {
        let ends = Arc::new(FileEnds::default());
        let raise = ends.announce(7, 100);
        assert_eq!(ends.cancel_beyond(7, || 100), Some(100));
        assert_eq!(raise.unless_cancelled(|| ends.cancel_beyond(7, || 99)), Some(None));
        assert_eq!(ends.cancel_beyond(7, || 99), Some(99));
        assert_eq!(raise.unless_cancelled(|| ()), None);
    }
}
