//! The open files of a mount, by handle, by inode and by program.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_engine::Cluster;
use cairn_engine::write_back::Call;
use parking_lot::Mutex;

use crate::callers::programs::Programs;
use crate::handles::verdicts::judge;
use crate::handles::{FileHandle, Handles};
use crate::ledger::Recorded;
use crate::ledger::entries::FileEntry;

/// The files that programs have open through one mount.
pub(crate) struct OpenFiles {
    pub open: Handles<FileHandle>,
    /// Files that a predecessor had open, and that were lost with it or deleted since.
    pub gone: Handles<Recorded<FileEntry>>,
    pub programs: Mutex<Programs>,
    cluster: Cluster,
}

impl OpenFiles {
    /// As [`Handles::after`].
    pub(crate) fn after(predecessors: u64, cluster: Cluster) -> OpenFiles {
        OpenFiles {
            open: Handles::after(predecessors),
            gone: Handles::after(predecessors),
            programs: Mutex::default(),
            cluster,
        }
    }

    /// Returns the open handles of a file.
    pub(crate) fn handles_of(&self, inode: u64) -> Vec<Arc<FileHandle>> {
        let numbers: Vec<u64> = self.programs.lock().handles_of(inode).collect();
        numbers.into_iter().filter_map(|number| self.open.get(number)).collect()
    }

    /// Returns the handles through which the file can be mapped for writing.
    pub(crate) fn handles_for_pages(&self, inode: u64) -> Vec<Arc<FileHandle>> {
        let mut all = self.handles_of(inode);
        all.retain(|handle| handle.can_change_pages());
        all
    }

    pub(crate) fn is_open(&self, inode: u64) -> bool {
        self.programs.lock().handles_of(inode).next().is_some()
    }

    /// Whether the file has descriptors that fail because of a loss.
    pub(crate) fn is_open_with_loss(&self, inode: u64) -> bool {
        judge(self.cluster.loss_of(inode), Call::Access, || self.is_open(inode)).is_err()
    }

    pub(crate) fn has_page_user(&self, inode: u64) -> bool {
        self.handles_of(inode).iter().any(|handle| handle.uses_pages.load(Ordering::Acquire))
    }
}
