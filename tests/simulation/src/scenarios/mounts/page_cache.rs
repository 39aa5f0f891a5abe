//! The sizes and pages that Linux keeps for a FUSE mount without `WRITEBACK_CACHE`.
//!
//! Only a mapping makes a page dirty. It is written back whole, through any writable handle, and counts as clean afterwards even
//! if that has failed. The model evicts nothing and reads nothing ahead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Buf;
use parking_lot::{MappedMutexGuard, MutexGuard};

use super::kernel::{AUTO_INVAL_DATA, EXPLICIT_INVAL_DATA, Linux, Opcode, Sys, fields, until};
use crate::machine::now;

pub const PAGE: u64 = 4096;
pub const ALL: Range<u64> = 0..u64::MAX;

#[derive(Default)]
pub struct Inode {
    pub size: u64,
    mtime: (u64, u32),
    /// Time until which the attributes are valid.
    pub valid_until: u64,
    /// Number of changes of the attributes. A reply to a request from before a change is ignored.
    pub version: u64,
    /// These three know a page by its offset.
    pub pages: BTreeMap<u64, Vec<u8>>,
    pub dirty: BTreeSet<u64>,
    locked: BTreeSet<u64>,
    /// The handles that can write pages back.
    pub writers: Vec<u64>,
    /// Of a write-back, until a sync or a close reports it.
    error: Option<i32>,
}

impl Inode {
    pub fn invalidate_attributes(&mut self) {
        (self.valid_until, self.version) = (0, self.version + 1);
    }

    pub fn resize(&mut self, size: u64) {
        self.invalidate_attributes();
        self.size = size;
        self.pages.split_off(&size);
        self.dirty.split_off(&size);
        if let Some(last) = self.pages.get_mut(&(size - size % PAGE)) {
            last[(size % PAGE) as usize..].fill(0);
        }
    }

    /// Puts bytes into their page, if that is present, and raises the size to their end.
    pub fn put(&mut self, offset: u64, data: &[u8]) {
        if let Some(page) = self.pages.get_mut(&(offset - offset % PAGE)) {
            page[(offset % PAGE) as usize..][..data.len()].copy_from_slice(data);
        }
        self.size = self.size.max(offset + data.len() as u64);
    }
}

/// A locked page.
pub struct PageLock<'a>(&'a Linux, u64, u64);

impl Drop for PageLock<'_> {
    fn drop(&mut self) {
        self.0.inode(self.1).locked.remove(&self.2);
    }
}

impl Linux {
    pub fn inode(&self, node: u64) -> MappedMutexGuard<'_, Inode> {
        MutexGuard::map(self.inodes.lock(), |inodes| inodes.entry(node).or_default())
    }

    pub async fn lock_page(&self, node: u64, offset: u64) -> PageLock<'_> {
        let start = offset - offset % PAGE;
        until(|| self.inode(node).locked.insert(start).then_some(())).await;
        PageLock(self, node, start)
    }

    /// Applies a `fuse_attr` that was requested at `version`. The capabilities say whether another size or time drops the pages.
    pub async fn apply_attr(&self, node: u64, version: u64, attr: &[u8], ttl_ns: u64) {
        let (size, mtime) =
            ((&attr[8..]).get_u64_ne(), ((&attr[32..]).get_u64_ne(), (&attr[52..]).get_u32_ne()));
        let capabilities = self.queue.lock().capabilities;
        {
            let mut inode = self.inode(node);
            if inode.version != version {
                return;
            }
            let keeps_pages = match capabilities & AUTO_INVAL_DATA {
                0 => inode.size == size || capabilities & EXPLICIT_INVAL_DATA != 0,
                _ => (inode.size, inode.mtime) == (size, mtime),
            };
            inode.resize(size);
            (inode.mtime, inode.valid_until) = (mtime, now() + ttl_ns);
            if keeps_pages {
                return;
            }
        }
        self.drop_pages(node, ALL).await;
    }

    /// Returns the page at `start`, which is read if it is not present.
    pub async fn fault(&self, node: u64, handle: u64, start: u64) -> Sys<Vec<u8>> {
        let _lock = self.lock_page(node, start).await;
        if let Some(page) = self.inode(node).pages.get(&start) {
            return Ok(page.clone());
        }
        let (version, ask) =
            (self.inode(node).version, fields(&[handle, start], &[PAGE as u32, 0, 0, 0, 0, 0]));
        let mut page = self.request(Opcode::Read, node, &[&ask]).await?.to_vec();
        let mut inode = self.inode(node);
        if page.len() < PAGE as usize && inode.version == version {
            inode.size = inode.size.min(start + page.len() as u64);
        }
        page.resize(PAGE as usize, 0);
        inode.pages.insert(start, page.clone());
        Ok(page)
    }

    /// Writes the dirty pages back, and reports the error of any write-back since the last call.
    pub async fn write_back(&self, node: u64) -> Sys {
        for start in self.pages_in(node, ALL) {
            self.clean(&self.lock_page(node, start).await).await;
        }
        self.inode(node).error.take().map_or(Ok(()), Err)
    }

    /// Drops the pages of a range, one at a time, after writing back the dirty ones.
    pub async fn drop_pages(&self, node: u64, range: Range<u64>) {
        for start in self.pages_in(node, range) {
            let lock = self.lock_page(node, start).await;
            self.clean(&lock).await;
            self.inode(node).pages.remove(&start);
        }
    }

    fn pages_in(&self, node: u64, range: Range<u64>) -> BTreeSet<u64> {
        let inode = self.inode(node);
        let all = inode.pages.keys().chain(&inode.locked).copied();
        all.filter(|start| start + PAGE > range.start && *start < range.end).collect()
    }

    async fn clean(&self, &PageLock(_, node, start): &PageLock<'_>) {
        const FROM_CACHE: u32 = 1;
        let (handle, data) = {
            let mut inode = self.inode(node);
            if !inode.dirty.remove(&start) {
                return;
            }
            (inode.writers[0], inode.pages[&start][..PAGE.min(inode.size - start) as usize].to_vec())
        };
        let ask = fields(&[handle, start], &[data.len() as u32, FROM_CACHE, 0, 0, 0, 0]);
        let error = self.request(Opcode::Write, node, &[&ask, &data]).await.err();
        let mut inode = self.inode(node);
        (inode.error, inode.valid_until) = (error.or(inode.error), 0);
    }
}
