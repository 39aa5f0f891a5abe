//! The store's calls of its file. A read that has to wait for the disk is told from one that the kernel's cache serves.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use cairn_host::disk::{CachedRead, Handle, SharedDisk};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::blocking::off_worker;
use super::cache_note::{self, TrustedGroups};
use super::{cached_view, misses};
use crate::disk_watchdog::Calls;
use crate::raft_thread;

/// Where the kernel does not tell what it has cached, a read that takes this long has missed.
const SLOW_READ: Duration = Duration::from_micros(200);
/// Number of reads after a slow one that are expected to miss, too.
const READS_AFTER_SLOW: u32 = 16;

/// What the store keeps of its file, which belongs to the engine. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct FileControl {
    pub calls: Arc<Calls>,
    orderly_close: Arc<Mutex<Option<OrderlyClose>>>,
}

#[derive(Debug)]
struct OrderlyClose {
    disk: SharedDisk,
    path: PathBuf,
    closed: oneshot::Sender<()>,
}

impl FileControl {
    /// Has the file leave a [`cache_note`] for the store at `path` when it is closed. The receiver waits for that.
    pub fn keep_cache_at_close(&self, disk: SharedDisk, path: PathBuf) -> oneshot::Receiver<()> {
        let (closed, is_closed) = oneshot::channel();
        *self.orderly_close.lock() = Some(OrderlyClose { disk, path, closed });
        is_closed
    }
}

/// The open file of a store.
#[derive(Debug)]
pub(super) struct StoreFile {
    file: Handle,
    control: FileControl,
    /// A call has failed, so the kernel's cache may differ from the disk.
    has_failed: AtomicBool,
    /// The kernel or the file system has no reads that refuse to wait.
    hides_cache: AtomicBool,
    /// For such a file, the number of further reads that are expected to miss.
    expected_misses: AtomicU32,
}

impl StoreFile {
    pub fn new(file: Handle) -> StoreFile {
        StoreFile {
            file,
            control: FileControl::default(),
            has_failed: AtomicBool::new(false),
            hides_cache: AtomicBool::new(false),
            expected_misses: AtomicU32::new(0),
        }
    }

    /// Returns the file itself.
    pub fn handle(&self) -> &Handle {
        &self.file
    }

    pub fn control(&self) -> &FileControl {
        &self.control
    }

    fn call(&self, call: impl FnOnce(&Handle) -> io::Result<()>) -> io::Result<()> {
        let result = self.control.calls.watch(|| call(&self.file));
        result.inspect_err(|_| self.has_failed.store(true, Ordering::SeqCst))
    }

    /// Fills `buffer` from `offset` on. A miss gives up the runtime's worker.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if !self.hides_cache.load(Ordering::Relaxed) {
            match self.file.read_cached_at(buffer, offset)? {
                CachedRead::Hit => {
                    self.control.calls.count_finished();
                    return Ok(());
                }
                CachedRead::Miss => return self.miss(|file| file.read_exact_at(buffer, offset)),
                CachedRead::Unsupported => self.hides_cache.store(true, Ordering::Relaxed),
            }
        }
        self.read_and_time(buffer, offset)
    }

    /// Makes a call that waits for the disk on behalf of a read, unless that is one of [`cached_view::if_cached`].
    pub fn miss(&self, call: impl FnOnce(&Handle) -> io::Result<()>) -> io::Result<()> {
        cached_view::give_up();
        misses::record_miss();
        off_worker(|| self.call(call))
    }

    /// Reads a file that hides its cache, and takes the time of the last reads for that of the next.
    fn read_and_time(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let expected = self.expected_misses.load(Ordering::Relaxed);
        let read = |file: &Handle| {
            let began = Instant::now();
            file.read_exact_at(buffer, offset)?;
            let is_slow = began.elapsed() >= SLOW_READ;
            let next = if is_slow { READS_AFTER_SLOW } else { expected.saturating_sub(1) };
            self.expected_misses.store(next, Ordering::Relaxed);
            Ok(())
        };
        if expected > 0 {
            return self.miss(read);
        }

        raft_thread::leave();
        self.call(read)
    }

    pub fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.call(|file| file.write_at(bytes, offset))
    }

    pub fn set_length(&self, length: u64) -> io::Result<()> {
        self.call(|file| file.set_length(length))
    }

    pub fn sync_data(&self) -> io::Result<()> {
        off_worker(|| self.call(|file| file.sync_data()))
    }

    /// Leaves a note of the `trusted` groups, if that was asked for and is safe. To be called after the last write.
    pub fn close(&self, trusted: &TrustedGroups) {
        let Some(OrderlyClose { disk, path, closed }) = self.control.orderly_close.lock().take() else {
            return;
        };
        if !self.has_failed.load(Ordering::SeqCst)
            && let Err(error) =
                self.sync_data().and_then(|()| cache_note::leave(&*disk, &path, &self.file, trusted))
        {
            tracing::warn!(%error, "cannot keep the kernel's cache of the store; the next start reads it again");
        }
        // The namenode may have stopped waiting.
        let _ = closed.send(());
    }
}
