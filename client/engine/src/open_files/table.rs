//! The table of open files, with what delegations and memory limits need of all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cairn_proto::Error;
use parking_lot::{Mutex, MutexGuard};

use crate::delegation::{BufferedFile, BufferedFiles};
use crate::metadata_cache::inode_table::WeakMap;
use crate::open_files::file::{Inode, WindowBudget};
use crate::open_files::registrations::Registrations;
use crate::write_back::WriteBack;

/// The open files of a client.
#[derive(Default)]
pub(crate) struct OpenFiles {
    /// The memory and the reads of all that is read ahead in them.
    pub(crate) windows: WindowBudget,
    pub(crate) files: WeakMap<Inode>,
    pub(super) registrations: Arc<Registrations>,
    /// Files with uncommitted writes, kept alive for them.
    dirty: Mutex<BTreeMap<u64, Arc<Inode>>>,
    /// Number of uncommitted spans of all files.
    spans: AtomicUsize,
    write_back: Arc<WriteBack>,
}

impl OpenFiles {
    pub(crate) fn new(write_back: Arc<WriteBack>) -> OpenFiles {
        OpenFiles { write_back, ..OpenFiles::default() }
    }

    /// Returns the state of an inode that is open.
    pub(crate) fn find(&self, inode: u64) -> Option<Arc<Inode>> {
        self.files.find(inode)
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
        *self.write_back.losses.unreported.lock() = Some(error);
    }

    /// Returns the latest loss of bytes in a file that is not open any more, if it was not reported.
    pub(crate) fn unreported_error(&self) -> Option<Error> {
        self.write_back.losses.unreported.lock().clone()
    }

    /// Returns a loss of written bytes that was not reported: the latest in open files, or else in closed ones.
    pub(crate) fn take_unreported_error(&self) -> Option<Error> {
        let files = self.files.all();
        // Every error counts as reported with the latest one.
        let errors = files.iter().filter_map(|file| file.take_unreported_error());
        let open = errors.fold(None, |_, error| Some(error));
        let closed = self.write_back.losses.unreported.lock().take();
        open.or(closed)
    }

    fn dirty_files(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Inode>>> {
        self.dirty.lock()
    }
}

impl BufferedFiles for OpenFiles {
    fn find(&self, inode: u64) -> Option<Arc<dyn BufferedFile>> {
        Some(self.files.find(inode)?)
    }

    fn with_handles(&self, most: usize) -> Vec<u64> {
        self.registrations.newest(most)
    }

    fn all(&self) -> Vec<Arc<dyn BufferedFile>> {
        self.files.all().into_iter().map(|file| file as _).collect()
    }

    fn dirty(&self) -> Vec<Arc<dyn BufferedFile>> {
        OpenFiles::dirty(self).into_iter().map(|file| file as _).collect()
    }
}
