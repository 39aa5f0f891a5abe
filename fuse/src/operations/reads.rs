//! Reads: into the kernel's pages, and around them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result};

use crate::device::Node;
use crate::handles::FileHandle;
use crate::kernel_cache::{Decision, Event, Inode, KernelCache, KnownAttrs, PageCache, RootLock};
use crate::locks::Locking;
use crate::losses::Losses;
use crate::operations::Parts;

/// Number of attempts after which a read fails.
const MAX_ATTEMPTS: usize = 100;
/// Time between two attempts while the size is being raised. That may wait for a page of the read.
const RAISE_DELAY: Duration = Duration::from_millis(1);
/// Number of zeros at the end of a page from which on it is checked for a hole.
const ZEROS_OF_HOLE: usize = 64;

/// Executes reads.
pub(crate) struct Reads {
    cluster: Cluster,
    cache: Arc<KernelCache>,
    attrs: Arc<KnownAttrs>,
    pages: Arc<PageCache>,
    losses: Arc<Losses>,
    locking: Arc<Locking>,
}

impl Reads {
    pub(super) fn new(parts: &Parts) -> Reads {
        Reads {
            cluster: parts.cluster.clone(),
            cache: parts.cache.clone(),
            attrs: parts.attrs.clone(),
            pages: parts.pages.clone(),
            losses: parts.losses.clone(),
            locking: parts.locking.clone(),
        }
    }

    /// Reads `length` bytes, or fewer at the end of the file.
    async fn read(&self, handle: &FileHandle, offset: u64, length: usize) -> Result<Bytes> {
        self.locking.check_locks(handle).await?;
        if handle.can_change_pages() {
            handle.file.check_room_for_pages(offset, length as u64).await?;
        }

        let data = handle.file.read_at(offset, length).await?;

        // The writes may have been lost during the read.
        handle.check_usable()?;
        // The kernel takes refused pages for clean, and may have evicted them.
        let (inode, range) = (handle.file.inode(), offset..offset.saturating_add(length as u64));
        self.losses.check_scope(inode, |_| self.cache.get(inode, |it| it.may_be_refused(range)))?;
        if !handle.no_atime {
            self.attrs.record_read(&handle.file.attr());
        }
        Ok(data)
    }

    /// As [`Reads::read`], around the pages: it returns all that any client has synced. Under a lease, that takes no message.
    pub(crate) async fn read_direct(&self, handle: &FileHandle, offset: u64, length: usize) -> Result<Bytes> {
        let inode = handle.file.inode();
        if !self.cluster.is_leased(&handle.file) && !self.cluster.is_own(inode) && !is_inside(inode) {
            Box::pin(self.attrs.refresh(&handle.file)).await?;
        }
        self.read(handle, offset, length).await
    }

    /// As [`Reads::read`], for the kernel's pages. The kernel repeats a read-ahead that fails.
    pub(crate) async fn read_pages(
        &self,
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
            if data.len() == length || self.cache.decide(inode, Event::ReadShort { end }) == Decision::Proceed
            {
                return Ok(data);
            }

            // The kernel's size may be higher, and would show the padding. The file may have grown, too.
            match self.cache.decide_with(inode, || Event::SizeChecked { end, size: handle.file.attr().size })
            {
                Decision::Wait => {
                    tokio::time::sleep(RAISE_DELAY).await;
                    continue;
                }
                Decision::ReadAgain => continue,
                _ => {}
            }

            // Lower the kernel's size before the reply.
            let Some(kernel) = Box::pin(self.pages.kernel_inode(node, thread, RootLock::Free)).await? else {
                return Ok(data);
            };
            let is_stuck = !kernel.ends_within(end) && !Box::pin(self.pages.correct(inode, &kernel)).await;
            if kernel.ends_within(end) {
                return Ok(data);
            } else if is_stuck {
                break;
            }
        }
        Err(ErrorCode::Io
            .because("read refused: the file was shortened, and the kernel keeps its old size; read again"))
    }

    /// Fails if stores into the holes of these pages would have no room. Any reader's pages can be mapped later.
    ///
    /// A store into a cached page causes no request, and its write-back must not be refused: the program could not be told. So a
    /// quota limits a mapping by the holes that it gets, and the program's access to another one gives `SIGBUS`.
    pub(crate) async fn admit_pages(&self, handle: &FileHandle, offset: u64, data: &[u8]) -> Result<()> {
        let (file, page_bytes) = (&handle.file, rustix::param::page_size());
        if !self.cache.get(file.inode(), Inode::is_mappable)
            || !data.contains(&0)
            || !Box::pin(file.has_holes_below_quota()).await
        {
            return Ok(());
        }
        file.check_overdraft(offset, data.len() as u64, self.cache.get(file.inode(), Inode::is_mapped))
            .await?;
        if handle.can_change_pages()
            && data
                .chunks(page_bytes)
                .any(|page| page.iter().rev().take(ZEROS_OF_HOLE).all(|byte| *byte == 0))
            && self.cache.get(file.inode(), Inode::is_mapped)
        {
            file.admit_mapped_holes(offset, data.len() as u64, data.len() > page_bytes).await?;
        }
        Ok(())
    }
}
