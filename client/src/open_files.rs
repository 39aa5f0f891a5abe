//! The table of open files, with what delegations and memory limits need of all of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use cairn_proto::{Error, Result};
use futures::StreamExt;

use crate::file::Inode;

/// Maximum number of files that are committed at the same time.
const COMMITS_AT_ONCE: usize = 256;
/// Number of files in the table at which closed ones are removed.
const SWEEP_THRESHOLD: usize = 1024;

/// The open files of a client.
#[derive(Default)]
pub(crate) struct OpenFiles {
    files: Mutex<BTreeMap<u64, Weak<Inode>>>,
    /// Files with uncommitted writes, kept alive for them.
    dirty: Mutex<BTreeMap<u64, Arc<Inode>>>,
    /// Number of uncommitted spans of all files.
    spans: AtomicUsize,
    /// Latest loss of bytes in a file that was closed before the loss was reported.
    lost: Mutex<Option<Error>>,
}

impl OpenFiles {
    /// Returns the state of an inode that is open.
    pub(crate) fn find(&self, inode: u64) -> Option<Arc<Inode>> {
        self.files().get(&inode).and_then(Weak::upgrade)
    }

    /// Returns the state of an inode, made by `create` if the inode is not open, and whether it was made now.
    pub(crate) fn find_or_create(&self, inode: u64, create: impl FnOnce() -> Inode) -> (Arc<Inode>, bool) {
        let mut files = self.files();
        if let Some(file) = files.get(&inode).and_then(Weak::upgrade) {
            return (file, false);
        }
        if files.len() >= SWEEP_THRESHOLD {
            files.retain(|_, file| file.strong_count() > 0);
        }
        let file = Arc::new(create());
        let weak = Arc::downgrade(&file);
        files.insert(inode, weak);
        (file, true)
    }

    /// Returns all open files.
    pub(crate) fn all(&self) -> Vec<Arc<Inode>> {
        self.files().values().filter_map(Weak::upgrade).collect()
    }

    /// Remembers a file that has writes to commit.
    pub(crate) fn note_dirty(&self, file: Arc<Inode>) {
        self.dirty_files().insert(file.number(), file);
    }

    /// Returns the files that have writes to commit.
    pub(crate) fn dirty(&self) -> Vec<Arc<Inode>> {
        let mut dirty = self.dirty_files();
        dirty.retain(|_, file| file.is_dirty());
        dirty.values().cloned().collect()
    }

    /// Drops uncommitted writes of files that are closed.
    pub(crate) fn forget_dirty(&self) {
        let dirty = std::mem::take(&mut *self.dirty_files());
        drop(dirty);
    }

    /// Starts commits of all files that have something to commit.
    pub(crate) fn commit_all_soon(&self) {
        self.dirty().into_iter().for_each(|file| file.commit_soon());
    }

    /// Counts the uncommitted spans of a file, which had `before` and has `now`.
    pub(crate) fn count_spans(&self, before: usize, now: usize) {
        if now >= before {
            self.spans.fetch_add(now - before, Ordering::Relaxed);
        } else {
            self.spans.fetch_sub(before - now, Ordering::Relaxed);
        }
    }

    /// Returns the number of uncommitted spans of all files.
    pub(crate) fn spans(&self) -> usize {
        self.spans.load(Ordering::Relaxed)
    }

    /// Records a loss of bytes in a file that is not open any more.
    pub(crate) fn record_unreported_error(&self, error: Error) {
        *self.lost.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
    }

    /// Returns a loss of written bytes that was not reported: the latest in open files, or else in closed ones.
    pub(crate) fn take_unreported_error(&self) -> Option<Error> {
        let files = self.all();
        // Every error counts as reported with the latest one.
        let errors = files.iter().filter_map(|file| file.take_unreported_error());
        let open = errors.fold(None, |_, error| Some(error));
        let closed = self.lost.lock().unwrap_or_else(PoisonError::into_inner).take();
        open.or(closed)
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<u64, Weak<Inode>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn dirty_files(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Inode>>> {
        self.dirty.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Commits many files. Returns the result of each, by inode number.
pub(crate) async fn commit_each(files: Vec<Arc<Inode>>) -> Vec<(u64, Result<()>)> {
    // Collected first, since the compiler cannot prove that a stream over this closure is `Send`.
    let commits: Vec<_> =
        files.into_iter().map(|file| async move { (file.number(), file.commit().await) }).collect();
    futures::stream::iter(commits).buffer_unordered(COMMITS_AT_ONCE).collect().await
}
