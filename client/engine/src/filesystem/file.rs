//! An open file with a position, for tokio's traits.

mod lock;

use std::fmt;
use std::future::poll_fn;
use std::io::{self, SeekFrom};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use cairn_proto::limits::{BLOCK_SIZE, MAX_FILE_SIZE, MAX_PAYLOAD};
use cairn_proto::{ErrorCode, Result};
use futures::future::{BoxFuture, OptionFuture, Shared};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

use self::lock::FileLock;
use super::{FileSystem, Metadata, OpenOptions};
use crate::Handle;
use crate::open_files::file::{MAX_APPEND, stream};

/// An open file. Reads are buffered and read ahead, and writes are buffered: no `BufReader` or `BufWriter` is needed, except
/// for small appends.
///
/// Other clients see writes after `flush`, and after some seconds without it. A file that is dropped is flushed in the
/// background, and [`FileSystem::close`] reports if that fails. Once an accepted write is lost, every flush and sync fails.
pub struct File {
    files: FileSystem,
    handle: Arc<Handle>,
    /// The same file, with the user's rights.
    content: crate::File,
    /// Once more, to learn of losses that `content` has reported already.
    witness: crate::File,
    lock: Arc<FileLock>,
    /// Finishes what this file has accepted, wherever it is dropped.
    runtime: tokio::runtime::Handle,
    options: OpenOptions,
    position: u64,
    /// Bytes from `position` on.
    buffer: Bytes,
    /// Number of bytes read since the position last jumped.
    run: u64,
    /// In a mutex so that the file is `Sync`.
    busy: Mutex<Busy>,
}

/// What is under way.
#[derive(Default)]
struct Busy {
    /// The bytes after the buffer.
    reading: Option<BoxStream<'static, Result<Bytes>>>,
    /// A lock was granted after the buffer and `reading` were filled.
    is_read_ahead_outdated: bool,
    /// A write that was accepted, a truncation or a flush. A write returns the position after it.
    writing: Option<Shared<BoxFuture<'static, Result<Option<u64>>>>>,
    is_flushing: bool,
    sought: Option<SeekFrom>,
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("File");
        fields.field("inode", &self.content.inode()).field("position", &self.position).finish_non_exhaustive()
    }
}

impl File {
    pub(super) fn new(files: &FileSystem, handle: Handle, options: OpenOptions) -> File {
        let content = files.cluster.open(&files.cred, handle.attr());
        File {
            witness: content.reopened(),
            lock: FileLock::new(&files.cluster, &content),
            content,
            runtime: tokio::runtime::Handle::current(),
            files: files.clone(),
            handle: Arc::new(handle),
            options,
            position: 0,
            buffer: Bytes::new(),
            run: 0,
            busy: Mutex::default(),
        }
    }

    /// Waits until the writes of files that were dropped come before those of this one.
    pub(super) async fn follow_dropped(&self) {
        self.content.dropped().closed().await;
    }

    pub(super) fn len(&self) -> u64 {
        self.content.attr().size
    }

    /// Returns the present attributes, with this client's writes. Reads then see what other clients have flushed before.
    pub async fn metadata(&mut self) -> Result<Metadata> {
        self.settle().await?;
        let known = Metadata::from(&self.content.attr());
        self.content.learn(&(&self.files.metadata(&known).await?).into());
        Ok(Metadata::from(&self.content.attr()))
    }

    /// Reads `length` bytes, at most 64 MiB; fewer only at the end of the file. Many such reads can run at once.
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        self.check_readable()?;
        self.written().await;
        self.content.read_at(offset, length).await
    }

    /// Streams a range, read ahead and without copies. It ends early at the end of the file.
    pub fn stream(
        &self,
        offset: u64,
        length: u64,
    ) -> Result<impl Stream<Item = Result<Bytes>> + Send + use<>> {
        self.check_readable()?;
        let ahead = self.files.cluster.client().config.read_ahead_bytes;
        let (content, handle) = (self.content.clone(), Arc::clone(&self.handle));
        let bytes = self.written().map(move |()| stream(content, offset, length, ahead)).flatten_stream();
        // The stream keeps the file open.
        Ok(bytes.inspect(move |_| _ = &handle))
    }

    /// Writes at an offset, without a copy, and leaves the position as it is.
    pub async fn write_at(&mut self, offset: u64, bytes: Bytes) -> Result<()> {
        self.check_writable()?;
        if self.options.append {
            return Err(
                ErrorCode::Invalid.because("a write at an offset, in a file that is open for appends")
            );
        }
        self.settle().await?;
        Arc::clone(&self.lock).fence(self.content.write_at(offset, bytes)).await
    }

    /// Shortens the file, or extends it with a hole.
    pub async fn set_len(&mut self, size: u64) -> Result<()> {
        self.check_writable()?;
        self.settle().await?;
        let content = self.content.clone();
        let truncate = async move { content.truncate(size).await.map(|_| None) };
        self.finish_in_task(Arc::clone(&self.lock).fence(truncate));
        self.settle().await
    }

    /// Returns once all writes are on the disks of all replicas, and other clients see them.
    pub async fn sync_all(&mut self) -> Result<()> {
        self.settle().await?;
        self.lock.confirm().await?;
        self.content.sync().await?;
        self.witness.check_losses()
    }

    fn check_readable(&self) -> Result<()> {
        self.lock.check()?;
        if self.options.read { Ok(()) } else { Err(ErrorCode::NotPermitted.because("not open for reading")) }
    }

    fn check_writable(&self) -> Result<()> {
        self.lock.check()?;
        if self.options.writes() {
            Ok(())
        } else {
            Err(ErrorCode::NotPermitted.because("not open for writing"))
        }
    }

    /// Waits for the write that was accepted last, and forgets what was read ahead.
    async fn settle(&mut self) -> Result<()> {
        self.forget_read_ahead();
        poll_fn(|cx| self.poll_written(cx)).await
    }

    /// Waits for the write that was accepted last, and leaves its error to the next write or flush.
    fn written(&self) -> impl Future<Output = ()> + Send + use<> {
        OptionFuture::from(self.busy.lock().writing.clone()).map(drop)
    }

    /// Runs `work` before all later calls, and before the file system is closed, also if this file is not polled again.
    fn finish_in_task(&mut self, work: impl Future<Output = Result<Option<u64>>> + Send + 'static) {
        let unfinished = Arc::clone(&self.files.cluster.client().dropped_files).try_read_owned();
        let handle = Arc::clone(&self.handle);
        let task = self.runtime.spawn(work.inspect(move |_| drop((handle, unfinished))));
        let failed = |error| Err(ErrorCode::Io.because(format!("writing: {error}")));
        self.busy.get_mut().writing =
            Some(task.map(move |joined| joined.unwrap_or_else(failed)).boxed().shared());
    }

    /// Commits the writes of a file that is being dropped.
    fn commit_in_background(&mut self) {
        if self.busy.get_mut().writing.is_none()
            && self.content.dirty_bytes() == 0
            && !self.content.end_overwrite()
        {
            return;
        }
        let (written, content, dropped) =
            (self.written(), self.content.clone(), self.content.dropped().subscribe());
        // It leaves a loss for `FileSystem::close` to report, and what may still succeed to be retried.
        self.finish_in_task(async move {
            written.await;
            drop(dropped);
            content.end_overwrite();
            content.commit().await.map(|()| None)
        });
    }

    fn forget_read_ahead(&mut self) {
        (self.buffer, self.run, self.busy.get_mut().reading) = (Bytes::new(), 0, None);
    }

    fn poll_written(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let busy = self.busy.get_mut();
        let Some(writing) = &mut busy.writing else { return Poll::Ready(Ok(())) };
        let written = ready!(writing.poll_unpin(cx));
        (busy.writing, busy.is_flushing) = (None, false);
        self.position = written?.unwrap_or(self.position);
        Poll::Ready(Ok(()))
    }

    /// Starts to read at the position: as much as was read in a row so far, so that a small read after a seek stays small.
    fn start_reading(&self) -> BoxStream<'static, Result<Bytes>> {
        let (content, position) = (self.content.clone(), self.position);
        if self.run >= MAX_PAYLOAD as u64 {
            let ahead = self.files.cluster.client().config.read_ahead_bytes;
            return stream(content, position, self.len().saturating_sub(position), ahead).boxed();
        }
        let length = (self.run as usize).max(BLOCK_SIZE);
        async move { content.read_at(position, length).await }.into_stream().boxed()
    }
}

impl AsyncBufRead for File {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let file = self.get_mut();
        file.check_readable()?;
        ready!(file.poll_written(cx))?;
        if std::mem::take(&mut file.busy.get_mut().is_read_ahead_outdated) {
            file.forget_read_ahead();
        }
        while file.buffer.is_empty() {
            let mut reading = file.busy.get_mut().reading.take().unwrap_or_else(|| file.start_reading());
            let Poll::Ready(piece) = reading.poll_next_unpin(cx) else {
                file.busy.get_mut().reading = Some(reading);
                return Poll::Pending;
            };
            match piece.transpose()? {
                Some(piece) if !piece.is_empty() => {
                    file.run += piece.len() as u64;
                    (file.buffer, file.busy.get_mut().reading) = (piece, Some(reading));
                }
                None if file.position < file.len() => {}
                _ => break,
            }
        }
        Poll::Ready(Ok(&file.buffer))
    }

    fn consume(self: Pin<&mut Self>, amount: usize) {
        let file = self.get_mut();
        let amount = amount.min(file.buffer.len());
        file.buffer.advance(amount);
        file.position += amount as u64;
    }
}

impl AsyncRead for File {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let bytes = ready!(self.as_mut().poll_fill_buf(cx))?;
        let length = bytes.len().min(to.remaining());
        to.put_slice(&bytes[..length]);
        self.consume(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for File {
    /// Accepts the bytes once the write before them is done. If they have to wait themselves, the next call reports how
    /// that has ended.
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let file = self.get_mut();
        file.check_writable()?;
        ready!(file.poll_written(cx))?;
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        file.forget_read_ahead();
        let (content, position) = (file.content.clone(), file.position);
        let is_append = file.options.append;
        let length = bytes.len().min(if is_append { MAX_APPEND } else { MAX_PAYLOAD });
        let bytes = Bytes::copy_from_slice(&bytes[..length]);
        let mut write = Box::pin(Arc::clone(&file.lock).fence(async move {
            let start = match is_append {
                true => content.append(bytes).await?,
                false => content.write_at(position, bytes).await.map(|()| position)?,
            };
            Result::<u64>::Ok(start + length as u64)
        }));
        match write.poll_unpin(cx) {
            Poll::Ready(end) => file.position = end?,
            Poll::Pending => {
                let content = file.content.clone();
                file.finish_in_task(
                    write.map_ok(Some).inspect_err(move |error| content.record_loss(error.clone())),
                );
            }
        }
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let file = self.get_mut();
        if !file.busy.get_mut().is_flushing && file.options.writes() {
            ready!(file.poll_written(cx))?;
            let lock = Arc::clone(&file.lock);
            let (content, witness, busy) = (file.content.clone(), file.witness.clone(), file.busy.get_mut());
            let flush = async move {
                lock.confirm().await?;
                content.flush().await.and(witness.check_losses()).map(|()| None)
            };
            busy.writing = Some(flush.boxed().shared());
            busy.is_flushing = true;
        }
        file.poll_written(cx).map_err(Into::into)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

impl AsyncSeek for File {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        self.get_mut().busy.get_mut().sought = Some(to);
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        let file = self.get_mut();
        let written = ready!(file.poll_written(cx));
        let sought = file.busy.get_mut().sought.take();
        written?;
        let target = match sought {
            None => Some(file.position),
            Some(SeekFrom::Start(offset)) => Some(offset),
            Some(SeekFrom::Current(by)) => file.position.checked_add_signed(by),
            Some(SeekFrom::End(by)) => file.len().checked_add_signed(by),
        };
        let outside = || ErrorCode::Invalid.because("a seek before the start, or beyond the largest file");
        let target = target.filter(|target| *target <= MAX_FILE_SIZE).ok_or_else(outside)?;
        match target.checked_sub(file.position).filter(|by| *by <= file.buffer.len() as u64) {
            Some(by) => file.buffer.advance(by as usize),
            None => file.forget_read_ahead(),
        }
        file.position = target;
        Poll::Ready(Ok(target))
    }
}

impl Drop for File {
    fn drop(&mut self) {
        self.commit_in_background();
        self.unlock_in_background();
    }
}
