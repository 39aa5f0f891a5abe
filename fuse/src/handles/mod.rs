//! Open files and directories, by the kernel's file handles.
//!
//! [`open_files`] has the files, [`verdicts`] fails those that have lost writes, and [`overwrites`] follows their writers.
//! [`directory`] and [`directory_passes`] have the positions of listings.

pub(crate) mod directory;
pub(crate) mod directory_passes;
pub(crate) mod export_handles;
pub(crate) mod open_files;
pub(crate) mod overwrites;
pub(crate) mod verdicts;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_engine::{Handle, NamespaceSync};
use parking_lot::{Mutex, RwLock};

use crate::callers::programs::Program;
use crate::handles::directory_passes::SharedStream;
use crate::ledger::Recorded;
use crate::ledger::entries::{DirectoryEntry, FileEntry};

/// Each process of a mount has 2 to this power numbers of its own.
const NUMBER_BITS: u32 = 44;

/// An open that has the kernel drop the pages. The kernel does so after the reply, and other opens can return meanwhile. So the
/// old pages are gone only when a request comes through the new descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageDrop(pub u64);

/// An open file description.
pub(crate) struct FileHandle {
    /// Its content, with the write-back errors that this handle has yet to report.
    pub file: Handle,
    /// The file's version at the open, whose size the kernel has got.
    pub opened_at: u64,
    pub number: u64,
    pub opener: Program,
    /// The thread and the user of the last write or the open, whose program is recorded already.
    pub last_writer: Mutex<Option<(u32, u32)>>,
    /// The kernel may use pages for it: it is cached, or has been mapped.
    pub uses_pages: AtomicBool,
    /// The drop of the pages that its open has asked for, until that is confirmed.
    pub page_drop: Mutex<Option<PageDrop>>,
    /// Opened for reading, so that it can be mapped.
    pub readable: bool,
    /// Opened for writing.
    pub writable: bool,
    /// The session in which a lock was last taken through the handle.
    pub locked_in: Mutex<Option<u64>>,
    /// What a successor needs of it.
    pub entry: Recorded<FileEntry>,
    /// A descriptor has been closed, so only a mapping may be left.
    pub was_closed: AtomicBool,
    /// Opened with `O_NOATIME`.
    pub no_atime: bool,
    /// The kernel keeps no pages of what is read through it.
    pub uncached: bool,
    /// The highest offset at which a direct write would have ended that has failed since the last truncation.
    pub failed_end: Mutex<Option<u64>>,
}

impl FileHandle {
    /// Whether the file can be changed through a mapping of this handle.
    pub(crate) fn can_change_pages(&self) -> bool {
        self.readable && self.writable
    }

    pub(crate) fn note_failed_write(&self, end: u64) {
        let mut highest = self.failed_end.lock();
        *highest = Some(end).max(*highest);
    }

    /// Whether locks taken through the handle were lost: it must not be used any more.
    pub(crate) fn has_lost_locks(&self) -> bool {
        self.entry.get().has_lost_locks
    }
}

/// An open directory.
pub(crate) struct DirectoryHandle {
    /// Its content, as it is read.
    pub stream: SharedStream,
    /// Reports lost changes of names, once to this handle.
    pub names: NamespaceSync,
    /// The directory is read for the name of its `.snapshot`, which is not listed otherwise.
    pub for_snapshots: bool,
    /// Unfinished copies are listed, for the copier that sweeps them.
    pub with_drafts: bool,
    /// The thread that opened it, and its inode. A successor does not know them.
    pub opened: Option<(u32, u64)>,
    /// What a successor needs of it.
    pub entry: Recorded<DirectoryEntry>,
}

/// Open files or directories by number.
pub(crate) struct Handles<T> {
    open: RwLock<HashMap<u64, Arc<T>>>,
    next: AtomicU64,
}

impl<T> Handles<T> {
    /// Returns an empty table for a process that has had so many predecessors.
    pub(crate) fn after(predecessors: u64) -> Handles<T> {
        Handles { open: RwLock::default(), next: AtomicU64::new((predecessors << NUMBER_BITS) + 1) }
    }

    /// Stores a newly opened file or directory, and returns its number. Numbers are never reused.
    pub(crate) fn insert(&self, make: impl FnOnce(u64) -> T) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.insert_as(number, make(number));
        number
    }

    /// Stores a file or directory under the number that it has.
    pub(crate) fn insert_as(&self, number: u64, thing: T) {
        let replaced = self.open.write().insert(number, Arc::new(thing));
        debug_assert!(replaced.is_none(), "each process of a mount has numbers of its own");
    }

    /// Returns the file or directory with this number, while it is open.
    pub(crate) fn get(&self, number: u64) -> Option<Arc<T>> {
        self.open.read().get(&number).cloned()
    }

    /// Returns all that are open.
    pub(crate) fn all(&self) -> Vec<Arc<T>> {
        self.open.read().values().cloned().collect()
    }

    /// Returns the number of one that meets the condition.
    pub(crate) fn find(&self, condition: impl Fn(&T) -> bool) -> Option<u64> {
        self.open.read().iter().find(|(_, thing)| condition(thing)).map(|(number, _)| *number)
    }

    /// Removes the file or directory with this number.
    pub(crate) fn remove(&self, number: u64) -> Option<Arc<T>> {
        self.open.write().remove(&number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_gone_once_closed_and_never_comes_back() {
        let handles = Handles::after(0);
        let first = handles.insert(|_| 'a');
        assert_eq!(handles.get(first).as_deref(), Some(&'a'));
        handles.remove(first);
        assert!(handles.get(first).is_none());
        assert_ne!(handles.insert(|_| 'b'), first);
        assert_ne!(Handles::after(1).insert(|_| 'c'), first);
    }
}
