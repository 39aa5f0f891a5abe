//! Files that are opened by their inode.

use std::ops::Deref;

use bytes::Bytes;
use futures::{Stream, StreamExt};

use super::fs;
use crate::convert::{Convert, wrap};
use crate::{Cluster, Result};

impl Cluster {
    /// Returns a file to read and write, from local state only. All `File`s of one inode share it, so a
    /// program sees its own writes through every one of them.
    pub fn open(&self, cred: &fs::Cred, attr: fs::Attr) -> File {
        self.engine.open(&cred.convert(), attr.convert()).convert()
    }

    /// Stores a whole small file (at most 8 MiB) in one mutation: it appears whole or not at all. Concurrent
    /// calls share lanes and log entries. `sync`: waits until the bytes are on the disks of all replicas.
    pub async fn put_small(
        &self,
        cred: &fs::Cred,
        ask: fs::CreateFile,
        content: Bytes,
        mtime_ns: Option<i64>,
        sync: bool,
    ) -> Result<fs::Attr> {
        self.engine.put_small(&cred.convert(), ask.convert(), content, mtime_ns, sync).await.convert()
    }

    /// Creates a file that shares all of the inode `source`, in one mutation: no byte is moved, and it
    /// appears whole or not at all. `TooLarge`: one mutation cannot do it; [`File::clone_range`] works in
    /// parts.
    pub async fn clone_file(
        &self,
        cred: &fs::Cred,
        source: u64,
        ask: fs::CreateFile,
        mtime_ns: Option<i64>,
    ) -> Result<fs::Attr> {
        self.engine.clone_file(&cred.convert(), source, ask.convert(), mtime_ns).await.convert()
    }

    /// Streams the bytes of a file in order, read ahead in parallel. Holes are read as zeros.
    pub fn read_stream(
        &self,
        attr: &fs::Attr,
        offset: u64,
        length: u64,
    ) -> impl Stream<Item = Result<Bytes>> + Send + 'static + use<> {
        self.engine.read_stream(&attr.convert(), offset, length).map(Convert::convert)
    }

    /// Opens a file with the rights of root. The handle sees all data that any client has closed or synced before. `Stale`:
    /// the file is deleted.
    pub async fn open_handle(&self, inode: u64) -> Result<Handle> {
        self.engine.open_handle(inode).await.convert()
    }

    /// Creates a file as [`Cluster::create`] does, and opens it in the same step, as [`Cluster::open_handle`] does. Also
    /// returns whether it existed.
    pub async fn create_handle(&self, cred: &fs::Cred, ask: fs::CreateFile) -> Result<(Handle, bool)> {
        self.engine.create_handle(&cred.convert(), ask.convert()).await.convert()
    }

    /// Returns a file, if it has a [`Handle`].
    pub fn opened(&self, inode: u64) -> Option<File> {
        self.engine.opened(inode).convert()
    }
}

/// One file of a cluster. Clones, and all files of one inode, share their state. Dropping flushes nothing.
///
/// Clones are one descriptor, which reports each write-back error once; files opened separately report each.
#[derive(Clone)]
pub struct File {
    pub(super) engine: cairn_engine::File,
}

wrap!(cairn_engine::File => File);

impl File {
    /// Appends where the file ends when the namenode applies it, and returns that offset. Committed on
    /// return, unless no other client can see the file.
    pub async fn append(&self, data: Bytes) -> Result<u64> {
        self.engine.append(data).await.convert()
    }

    /// As [`File::flush`], but an earlier error is reported again until a sync: a forked child may close the
    /// descriptor and ignore the error.
    pub async fn close(&self) -> Result<()> {
        self.engine.close().await.convert()
    }

    /// Commits all own writes, so that other clients see them. Each descriptor reports an earlier error once.
    pub async fn flush(&self) -> Result<fs::Attr> {
        self.engine.flush().await.convert()
    }

    /// As [`File::flush`], once the bytes are on the disks of all replicas and all delegated operations are
    /// applied. Each descriptor reports a loss of such operations once, too.
    pub async fn sync(&self) -> Result<fs::Attr> {
        self.engine.sync().await.convert()
    }

    /// Sets the size, after all earlier writes. If no other client can see the file, a truncation to zero is committed together
    /// with the writes that follow it.
    pub async fn truncate(&self, size: u64) -> Result<fs::Attr> {
        self.engine.truncate(size).await.convert()
    }

    /// Declares that this client writes the file from front to back. From then on, bytes are committed only with or after
    /// all bytes before them, so the file's size tells another writer where to resume. A flush drops the bytes behind a
    /// gap, which a write-back error or a truncation leaves: compare [`File::committed_size`] after it.
    pub fn set_sequential(&self) {
        self.engine.set_sequential()
    }

    /// Makes the next commit depend on this size, and each later one on the size that the one before has left: after an append
    /// or a truncation by other means, writes are refused with `Busy`. Namenodes below feature level 10 do not check.
    pub fn expect_size(&self, size: u64) {
        self.engine.expect_size(size)
    }

    /// Returns the size of the file without this client's uncommitted writes, in bytes. After [`File::expect_size`], what others
    /// have appended does not count either.
    pub fn committed_size(&self) -> u64 {
        self.engine.committed_size()
    }

    /// Returns the inode's number.
    pub fn inode(&self) -> u64 {
        self.engine.inode()
    }

    /// Returns the attributes as last received, with this client's uncommitted size and time on top.
    pub fn attr(&self) -> fs::Attr {
        self.engine.attr().convert()
    }

    /// Reads `length` bytes, at most 64 MiB; fewer only at the end of the file.
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        self.engine.read_at(offset, length).await.convert()
    }

    /// As [`File::flush`], for a caller that did not write: write-back errors stay unreported.
    pub async fn commit(&self) -> Result<()> {
        self.engine.commit().await.convert()
    }

    /// Whether all writes are committed, and this descriptor has reported those that were lost.
    pub fn is_flushed(&self) -> bool {
        self.engine.is_flushed()
    }

    /// Returns the number of bytes that are written and not committed yet.
    pub fn dirty_bytes(&self) -> u64 {
        self.engine.dirty_bytes()
    }

    /// Makes a range read as zeros and frees its space, after all earlier writes. `grow`: a file that ends
    /// before the range does is extended to its end; otherwise the size stays.
    pub async fn clear_range(&self, offset: u64, length: u64, grow: bool) -> Result<fs::Attr> {
        self.engine.clear_range(offset, length, grow).await.convert()
    }

    /// Clones `length` bytes at `offset` to `to` at `to_offset`, sharing the chunks: no byte is moved, and
    /// holes stay holes. Returns the number of bytes: fewer than `length` at the end of this file, or when a
    /// later part failed. Ranges of one file that overlap are `Invalid`.
    pub async fn clone_range(&self, offset: u64, to: &File, to_offset: u64, length: u64) -> Result<u64> {
        self.engine.clone_range(offset, &to.engine, to_offset, length).await.convert()
    }

    /// As `fallocate`: marks the file as changed and, with a `size`, makes it at least so many bytes long. No space
    /// is reserved.
    pub async fn allocate(&self, size: Option<u64>) -> Result<fs::Attr> {
        self.engine.allocate(size).await.convert()
    }

    /// Makes all own writes visible to whoever opens the file next, and lets them outlive this client. Returns the size of
    /// the file with them. `to_disk`: they outlive a power failure of all datanodes, too.
    ///
    /// After [`File::guard`], [`File::set_sequential`] and [`File::expect_size`], repeated calls need no namenode, and
    /// listings show the new size some seconds late. Otherwise this is [`File::flush`] or [`File::sync`].
    pub async fn publish(&self, to_disk: bool) -> Result<u64> {
        self.engine.publish(to_disk).await.convert()
    }

    /// Writes into the buffer; waits when the dirty limit is reached. Own reads see the data at once. Near the limit
    /// of a quota, the bytes are committed before this returns, or rejected. Fails for good once
    /// changes of the file were lost with its delegation: the file has to be opened again.
    pub async fn write_at(&self, offset: u64, data: Bytes) -> Result<()> {
        self.engine.write_at(offset, data).await.convert()
    }
}

/// An open file. The cluster keeps it, whatever happens to its names, until a moment after this is dropped. Dropping flushes
/// nothing.
pub struct Handle {
    file: File,
    _engine: cairn_engine::Handle,
}

impl Convert<Handle> for cairn_engine::Handle {
    fn convert(self) -> Handle {
        Handle { file: cairn_engine::File::clone(&self).convert(), _engine: self }
    }
}

impl Deref for Handle {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}
