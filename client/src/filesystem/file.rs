//! Open files.

use std::fs::TryLockError;
use std::io;
use std::io::SeekFrom;
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

use super::Location;
use crate::convert::{Convert, wrap};
use crate::{FileSystem, Metadata, Protection, Result, StoragePolicy};

/// How a file is opened, with the meanings of `std::fs::OpenOptions`.
#[derive(Clone, Copy)]
pub struct OpenOptions {
    engine: cairn_engine::OpenOptions,
}

wrap!(cairn_engine::OpenOptions => OpenOptions: Debug);

impl Default for OpenOptions {
    fn default() -> OpenOptions {
        OpenOptions::new()
    }
}

impl OpenOptions {
    /// Returns options that are all off.
    pub fn new() -> OpenOptions {
        cairn_engine::OpenOptions::new().convert()
    }

    /// Opens a regular file. It has all that any client has flushed before, and outlives its names until it is dropped.
    pub async fn open(&self, files: &FileSystem, at: impl Into<Location>) -> Result<File> {
        self.engine.open(&files.engine, at.into().engine).await.convert()
    }

    /// Allows reads.
    pub fn read(&mut self, read: bool) -> &mut OpenOptions {
        self.engine.read(read);
        self
    }

    /// Allows writes.
    pub fn write(&mut self, write: bool) -> &mut OpenOptions {
        self.engine.write(write);
        self
    }

    /// Appends each write atomically, also while other clients append. Each takes at most 64 MiB, and waits
    /// for the namenodes.
    pub fn append(&mut self, append: bool) -> &mut OpenOptions {
        self.engine.append(append);
        self
    }

    /// Empties an existing file.
    pub fn truncate(&mut self, truncate: bool) -> &mut OpenOptions {
        self.engine.truncate(truncate);
        self
    }

    /// Creates the file if it is missing.
    pub fn create(&mut self, create: bool) -> &mut OpenOptions {
        self.engine.create(create);
        self
    }

    /// Creates the file, and fails with `Exists` if the name is taken.
    pub fn create_new(&mut self, create_new: bool) -> &mut OpenOptions {
        self.engine.create_new(create_new);
        self
    }

    /// Sets the permission bits of a new file, before the umask; the default is 0o666.
    pub fn mode(&mut self, mode: u32) -> &mut OpenOptions {
        self.engine.mode(mode);
        self
    }

    /// Sets the protection of a new file. The rest of its policy is that of its directory.
    pub fn policy(&mut self, policy: Protection) -> &mut OpenOptions {
        self.engine.policy(policy.convert());
        self
    }

    /// Sets the whole policy of a new file; the default is that of its directory. The open fails with `Invalid` if too few
    /// datanodes have its storage classes.
    pub fn storage_policy(&mut self, policy: StoragePolicy) -> &mut OpenOptions {
        self.engine.storage_policy(policy.engine);
        self
    }
}

/// An open file. Reads are buffered and read ahead, and writes are buffered: no `BufReader` or `BufWriter` is needed, except
/// for small appends.
///
/// Other clients see writes after `flush`, and after some seconds without it. A file that is dropped is flushed in the
/// background, and [`FileSystem::close`] reports if that fails. Once an accepted write is lost, every flush and sync fails.
#[repr(transparent)]
pub struct File {
    engine: cairn_engine::filesystem::File,
}

wrap!(cairn_engine::filesystem::File => File: Debug);

impl File {
    /// Returns the present attributes, with this client's writes. Reads then see what other clients have flushed before.
    pub async fn metadata(&mut self) -> Result<Metadata> {
        self.engine.metadata().await.convert()
    }

    /// Reads `length` bytes, at most 64 MiB; fewer only at the end of the file. Many such reads can run at once.
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        self.engine.read_at(offset, length).await.convert()
    }

    /// Streams a range, read ahead and without copies. It ends early at the end of the file.
    pub fn stream(
        &self,
        offset: u64,
        length: u64,
    ) -> Result<impl Stream<Item = Result<Bytes>> + Send + use<>> {
        self.engine
            .stream(offset, length)
            .map(|stream| stream.map(Convert::convert))
            .map_err(Convert::convert)
    }

    /// Writes at an offset, without a copy, and leaves the position as it is.
    pub async fn write_at(&mut self, offset: u64, bytes: Bytes) -> Result<()> {
        self.engine.write_at(offset, bytes).await.convert()
    }

    /// Shortens the file, or extends it with a hole.
    pub async fn set_len(&mut self, size: u64) -> Result<()> {
        self.engine.set_len(size).await.convert()
    }

    /// Returns once all writes are on the disks of all replicas, and other clients see them.
    pub async fn sync_all(&mut self) -> Result<()> {
        self.engine.sync_all().await.convert()
    }

    /// Waits for an exclusive lock on the whole file. Reads then see what its earlier holders have written.
    ///
    /// The lock is advisory. It conflicts with those of all other `File`s, also in this process, and with `flock` on mounts.
    /// It ends with [`File::unlock`], a drop, or [`FileSystem::close`]. A shared lock of this file is released first. If
    /// the call is cancelled, it takes no lock.
    ///
    /// A process that is cut off for longer than its session's lease can lose the lock. Its uncommitted writes are then
    /// dropped, and all later reads, writes and lock calls of this `File` fail with `SessionExpired`.
    pub async fn lock(&self) -> Result<()> {
        self.engine.lock().await.convert()
    }

    /// As [`File::lock`], for a lock that only excludes exclusive ones. An exclusive lock of this file is released first.
    pub async fn lock_shared(&self) -> Result<()> {
        self.engine.lock_shared().await.convert()
    }

    /// As [`File::lock`], but fails with `WouldBlock` if another lock conflicts.
    pub async fn try_lock(&self) -> Result<(), TryLockError> {
        granted(self.engine.try_lock().await.convert())
    }

    /// As [`File::lock_shared`], but fails with `WouldBlock` if another lock conflicts.
    pub async fn try_lock_shared(&self) -> Result<(), TryLockError> {
        granted(self.engine.try_lock_shared().await.convert())
    }

    /// Flushes this file, and releases its lock; does nothing if it has none. If the flush fails with writes that may still
    /// be committed, the lock stays. Other files are not flushed.
    pub async fn unlock(&self) -> Result<()> {
        self.engine.unlock().await.convert()
    }

    fn pinned(self: Pin<&mut Self>) -> Pin<&mut cairn_engine::filesystem::File> {
        Pin::new(&mut self.get_mut().engine)
    }
}

/// Reports an attempt to lock as `std` does.
fn granted(attempt: Result<bool>) -> Result<(), TryLockError> {
    match attempt {
        Ok(true) => Ok(()),
        Ok(false) => Err(TryLockError::WouldBlock),
        Err(error) => Err(TryLockError::Error(error.into())),
    }
}

impl AsyncRead for File {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.pinned().poll_read(cx, to).map_err(Convert::convert)
    }
}

impl AsyncBufRead for File {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        self.pinned().poll_fill_buf(cx).map_err(Convert::convert)
    }

    fn consume(self: Pin<&mut Self>, amount: usize) {
        self.pinned().consume(amount);
    }
}

impl AsyncWrite for File {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.pinned().poll_write(cx, bytes).map_err(Convert::convert)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned().poll_flush(cx).map_err(Convert::convert)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned().poll_shutdown(cx).map_err(Convert::convert)
    }
}

impl AsyncSeek for File {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        self.pinned().start_seek(to).convert()
    }

    fn poll_complete(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        self.pinned().poll_complete(cx).map_err(Convert::convert)
    }
}

/// A file that takes its name when it is committed, and leaves nothing if it is dropped before. It is written as a [`File`].
pub struct AtomicFile {
    engine: cairn_engine::filesystem::AtomicFile,
}

wrap!(cairn_engine::filesystem::AtomicFile => AtomicFile: Debug);

impl AtomicFile {
    /// Syncs the content to the disks, and gives the file its name. Readers find the old content or the new one.
    pub async fn commit(self) -> Result<()> {
        self.engine.commit().await.convert()
    }
}

impl Deref for AtomicFile {
    type Target = File;

    fn deref(&self) -> &File {
        // SAFETY: `File` is a transparent wrapper of this type, and the result borrows from `self`.
        unsafe { &*std::ptr::from_ref::<cairn_engine::filesystem::File>(&self.engine).cast() }
    }
}

impl DerefMut for AtomicFile {
    fn deref_mut(&mut self) -> &mut File {
        // SAFETY: as in `deref`; the borrow is exclusive.
        unsafe { &mut *std::ptr::from_mut::<cairn_engine::filesystem::File>(&mut self.engine).cast() }
    }
}
