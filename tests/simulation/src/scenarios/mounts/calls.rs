//! System calls, as the requests that Linux makes of them. Names are never cached, and no write crosses a page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes};

use super::kernel::{Linux, Opcode, Sys, fields};
use super::page_cache::{ALL, PAGE};
use crate::machine::now;

pub const ROOT: u64 = 1;
const KEEP_CACHE: u32 = 2;
/// Size of `fuse_entry_out`.
const ENTRY_BYTES: usize = 128;
/// The only extended attribute that programs use.
pub const XATTR: &[u8] = b"user.tag\0";

/// An open file, which is also mapped.
pub struct Fd {
    linux: Arc<Linux>,
    pub node: u64,
    handle: u64,
    flags: i32,
    /// Who has opened it, and takes its locks.
    uid: u32,
}

/// What `setattr` changes.
#[derive(Clone, Copy)]
pub enum Attribute {
    Mode(u32),
    Size(u64),
    /// Of access and modification, in nanoseconds since 1970.
    Times(i64),
    TimesNow,
}

/// Returns a time to live in nanoseconds, from the offsets of its two fields.
fn ttl_ns(reply: &[u8], seconds: usize, nanoseconds: usize) -> u64 {
    (&reply[seconds..]).get_u64_ne() * 1_000_000_000 + u64::from((&reply[nanoseconds..]).get_u32_ne())
}

impl Linux {
    /// Sends a request about a name. Returns the node in the reply, and what follows its entry.
    async fn entry(&self, opcode: Opcode, (parent, name): (u64, &str), ask: &[u32]) -> Sys<(u64, Bytes)> {
        let versions: BTreeMap<u64, u64> =
            self.inodes.lock().iter().map(|(node, inode)| (*node, inode.version)).collect();
        let reply = self.request(opcode, parent, &[&fields(&[], ask), name.as_bytes(), &[0]]).await?;
        let node = (&reply[..]).get_u64_ne();
        self.apply_attr(
            node,
            versions.get(&node).copied().unwrap_or(0),
            &reply[40..],
            ttl_ns(&reply, 24, 36),
        )
        .await;
        Ok((node, reply.slice(ENTRY_BYTES..)))
    }

    /// Returns the directory and the last name of a path.
    async fn walk<'a>(&self, mut path: &'a str) -> Sys<(u64, &'a str)> {
        let mut node = ROOT;
        while let Some((name, rest)) = path.split_once('/') {
            (node, path) = (self.entry(Opcode::Lookup, (node, name), &[]).await?.0, rest);
        }
        Ok((node, path))
    }

    pub async fn find(&self, path: &str) -> Sys<u64> {
        Ok(self.entry(Opcode::Lookup, self.walk(path).await?, &[]).await?.0)
    }

    pub async fn mkdir(&self, path: &str) -> Sys {
        self.entry(Opcode::Mkdir, self.walk(path).await?, &[0o755, 0]).await.map(drop)
    }

    pub async fn symlink(&self, path: &str, target: &str) -> Sys {
        let (parent, name) = self.walk(path).await?;
        self.entry(Opcode::Symlink, (parent, &format!("{name}\0{target}")), &[]).await.map(drop)
    }

    pub async fn link(&self, node: u64, path: &str) -> Sys {
        let (parent, name) = self.walk(path).await?;
        self.request(Opcode::Link, parent, &[&node.to_ne_bytes(), name.as_bytes(), &[0]]).await.map(drop)
    }

    pub async fn unlink(&self, path: &str) -> Sys {
        self.remove(Opcode::Unlink, path).await
    }

    pub async fn rmdir(&self, path: &str) -> Sys {
        self.remove(Opcode::Rmdir, path).await
    }

    async fn remove(&self, opcode: Opcode, path: &str) -> Sys {
        self.find(path).await?;
        let (parent, name) = self.walk(path).await?;
        self.request(opcode, parent, &[name.as_bytes(), &[0]]).await.map(drop)
    }

    pub async fn rename(&self, from: &str, to: &str) -> Sys {
        self.find(from).await?;
        let (from, to) = (self.walk(from).await?, self.walk(to).await?);
        let names = format!("{}\0{}\0", from.1, to.1);
        self.request(Opcode::Rename, from.0, &[&fields(&[to.0], &[]), names.as_bytes()]).await.map(drop)
    }

    pub async fn set_tag(&self, path: &str, tag: u8) -> Sys {
        self.set_xattr(self.find(path).await?, XATTR, &[tag]).await
    }

    /// `name` ends with a NUL.
    pub async fn set_xattr(&self, node: u64, name: &[u8], value: &[u8]) -> Sys {
        let sizes = fields(&[], &[value.len() as u32, 0, 0, 0]);
        self.request(Opcode::SetXattr, node, &[&sizes, name, value]).await.map(drop)
    }

    /// Changes an attribute without a descriptor.
    pub async fn set_attr(&self, node: u64, attribute: Attribute) -> Sys {
        const SECOND_NS: i64 = 1_000_000_000;
        // The bits of `FATTR_*`.
        let (valid, size, time_ns, mode) = match attribute {
            Attribute::Mode(mode) => (0x1, 0, 0, mode),
            Attribute::Size(size) => (0x8, size, 0, 0),
            Attribute::Times(time_ns) => (0x30, 0, time_ns, 0),
            Attribute::TimesNow => (0x1b0, 0, 0, 0),
        };
        let (seconds, nanoseconds) = ((time_ns / SECOND_NS) as u64, (time_ns % SECOND_NS) as u32);
        let values =
            fields(&[0, size, 0, seconds, seconds, 0], &[nanoseconds, nanoseconds, 0, mode, 0, 0, 0, 0]);
        let reply = self.request(Opcode::SetAttr, node, &[&fields(&[], &[valid, 0]), &values]).await?;

        let version = self.inode(node).version;
        self.apply_attr(node, version, &reply[16..], ttl_ns(&reply, 0, 8)).await;
        Ok(())
    }

    /// Reads the first entries of a directory, and ignores them.
    pub async fn list(&self, path: &str) -> Sys {
        let node = self.find(path).await?;
        let handle = self.request(Opcode::OpenDir, node, &[&[0; 8]]).await?.get_u64_ne();
        let ask = fields(&[handle, 0], &[PAGE as u32, 0, 0, 0, 0, 0]);
        let listed = self.request(Opcode::ReadDir, node, &[&ask]).await;
        self.request(Opcode::ReleaseDir, node, &[&fields(&[handle, 0, 0], &[])]).await.and(listed).map(drop)
    }

    /// Returns the extended attribute; 0: there is none.
    pub async fn tag(&self, path: &str) -> Sys<u8> {
        match self.request(Opcode::GetXattr, self.find(path).await?, &[&fields(&[], &[1, 0]), XATTR]).await {
            Err(libc::ENODATA) => Ok(0),
            value => Ok(value?[0]),
        }
    }

    pub async fn syncfs(&self) -> Sys {
        self.request(Opcode::SyncFs, ROOT, &[&[0; 8]]).await.map(drop)
    }

    /// `O_CREAT` is for new names only.
    pub async fn open(self: &Arc<Self>, path: &str, flags: i32) -> Sys<Fd> {
        self.open_as(self.uid.load(Ordering::Relaxed), path, flags).await
    }

    /// To the mount, all callers of one user are one program. A new file is that of the thread's user.
    pub async fn open_as(self: &Arc<Self>, uid: u32, path: &str, flags: i32) -> Sys<Fd> {
        if flags & libc::O_CREAT == 0 {
            return self.open_node(uid, self.find(path).await?, flags).await;
        }
        let ask = [(flags | libc::O_EXCL) as u32, 0o644, 0, 0];
        let (node, opened) = self.entry(Opcode::Create, self.walk(path).await?, &ask).await?;
        Ok(self.install(uid, node, flags, opened).await)
    }

    pub async fn open_node(self: &Arc<Self>, uid: u32, node: u64, flags: i32) -> Sys<Fd> {
        let opened = self.request_as(uid, Opcode::Open, node, &[&fields(&[], &[flags as u32, 0])]).await?;
        Ok(self.install(uid, node, flags, opened).await)
    }

    /// Applies a `fuse_open_out`.
    async fn install(self: &Arc<Self>, uid: u32, node: u64, flags: i32, mut opened: Bytes) -> Fd {
        let handle = opened.get_u64_ne();
        self.inode(node).writers.extend((flags & libc::O_RDWR != 0).then_some(handle));
        if flags & libc::O_TRUNC != 0 {
            self.inode(node).resize(0);
        } else if opened.get_u32_ne() & KEEP_CACHE == 0 {
            self.drop_pages(node, ALL).await;
        }
        Fd { linux: self.clone(), node, handle, flags, uid }
    }

    pub async fn read_file(self: &Arc<Self>, path: &str) -> Sys<Vec<u8>> {
        let file = self.open(path, libc::O_RDONLY).await?;
        let content = file.read().await;
        file.close().await.and(content)
    }
}

impl Fd {
    async fn request(&self, opcode: Opcode, long: &[u64], short: &[u32], data: &[u8]) -> Sys {
        self.linux
            .request(opcode, self.node, &[&self.handle.to_ne_bytes(), &fields(long, short), data])
            .await
            .map(drop)
    }

    /// Reads the whole file. The call reaches beyond the end, so it asks for expired attributes even without `AUTO_INVAL_DATA`.
    pub async fn read(&self) -> Sys<Vec<u8>> {
        let Fd { linux, node, handle, .. } = self;
        if linux.inode(*node).valid_until <= now() {
            let version = linux.inode(*node).version;
            let reply = linux
                .request(Opcode::GetAttr, *node, &[&fields(&[], &[1, 0]), &handle.to_ne_bytes()])
                .await?;
            linux.apply_attr(*node, version, &reply[16..], ttl_ns(&reply, 0, 8)).await;
        }
        self.load().await
    }

    /// Reads the whole file through the mapping, which asks for no attributes.
    pub async fn load(&self) -> Sys<Vec<u8>> {
        let mut content = Vec::new();
        while (content.len() as u64) < self.linux.inode(self.node).size {
            content.extend(self.linux.fault(self.node, self.handle, content.len() as u64).await?);
        }
        content.truncate(self.linux.inode(self.node).size as usize);
        Ok(content)
    }

    /// Changes bytes through the mapping.
    pub async fn store(&self, offset: u64, data: &[u8]) -> Sys {
        let start = offset - offset % PAGE;
        self.linux.fault(self.node, self.handle, start).await?;
        let mut inode = self.linux.inode(self.node);
        inode.put(offset, data);
        inode.dirty.insert(start);
        Ok(())
    }

    pub async fn write(&self, offset: u64, data: &[u8]) -> Sys {
        let _lock = self.linux.lock_page(self.node, offset).await;
        let written = self
            .request(Opcode::Write, &[offset], &[data.len() as u32, 0, 0, 0, self.flags as u32, 0], data)
            .await;
        let mut inode = self.linux.inode(self.node);
        inode.invalidate_attributes();
        written.map(|()| inode.put(offset, data))
    }

    /// Writes after `fcntl` has set `O_DIRECT`.
    pub async fn write_direct(&self, offset: u64, data: &[u8]) -> Sys {
        let (flags, end) = ((self.flags | libc::O_DIRECT) as u32, offset + data.len() as u64);
        self.linux.drop_pages(self.node, offset..end).await;
        self.request(Opcode::Write, &[offset], &[data.len() as u32, 0, 0, 0, flags, 0], data).await?;
        self.grow(end);
        Ok(())
    }

    /// Writes through a descriptor with `O_APPEND`, which bypasses the pages.
    pub async fn append(&self, data: &[u8]) -> Sys {
        let offset = self.linux.inode(self.node).size;
        self.request(Opcode::Write, &[offset], &[data.len() as u32, 0, 0, 0, self.flags as u32, 0], data)
            .await?;
        self.grow(offset + data.len() as u64);
        self.linux.drop_pages(self.node, offset..u64::MAX).await;
        Ok(())
    }

    pub async fn allocate(&self, size: u64) -> Sys {
        self.request(Opcode::Fallocate, &[0, size], &[0, 0], &[]).await.map(|()| self.grow(size))
    }

    fn grow(&self, size: u64) {
        let mut inode = self.linux.inode(self.node);
        inode.size = inode.size.max(size);
        inode.invalidate_attributes();
    }

    pub async fn truncate(&self, size: u64) -> Sys {
        const SIZE_AND_HANDLE: u32 = 1 << 3 | 1 << 6;
        let ask = [fields(&[], &[SIZE_AND_HANDLE, 0]), fields(&[self.handle, size], &[0; 16])].concat();
        let reply = self.linux.request(Opcode::SetAttr, self.node, &[&ask]).await?;
        let version = self.linux.inode(self.node).version;
        let is_resized = self.linux.inode(self.node).size != size;
        self.linux.apply_attr(self.node, version, &reply[16..], ttl_ns(&reply, 0, 8)).await;
        if is_resized {
            // Also with `EXPLICIT_INVAL_DATA`.
            self.linux.drop_pages(self.node, ALL).await;
        }
        Ok(())
    }

    /// Calls `flock` with `F_WRLCK` or `F_UNLCK`. The kernel writes no page back for that.
    pub async fn lock(&self, kind: i32) -> Sys {
        let lock = fields(&[self.handle, self.handle, 0, i64::MAX as u64], &[kind as u32, 0, 1, 0]);
        self.linux.request_as(self.uid, Opcode::SetLockWait, self.node, &[&lock]).await.map(drop)
    }

    pub async fn sync(&self) -> Sys {
        self.linux.write_back(self.node).await?;
        self.request(Opcode::Sync, &[], &[0, 0], &[]).await
    }

    pub async fn close(self) -> Sys {
        let flushed = self.flush().await;
        self.request(Opcode::Release, &[0, 0], &[], &[]).await.and(flushed)
    }

    /// As [`Fd::close`], but like Linux, it does not wait for the release.
    pub async fn close_at_once(self) -> Sys {
        let flushed = self.flush().await;
        self.linux.queue.lock().push(0, Opcode::Release, self.node, &[&fields(&[self.handle, 0, 0], &[])]);
        flushed
    }

    async fn flush(&self) -> Sys {
        let flushed = match self.linux.write_back(self.node).await {
            Ok(()) => self.request(Opcode::Flush, &[0, 0], &[], &[]).await,
            failed => failed,
        };
        self.linux.inode(self.node).writers.retain(|handle| *handle != self.handle);
        flushed
    }
}
