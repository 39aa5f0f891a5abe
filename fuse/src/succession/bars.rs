//! Keeps the programs that outlive a crash from opening again what it has damaged.
//!
//! A revoked descriptor does not end its program, as a power failure would. PostgreSQL opens its tables again and again, also
//! in new processes, and takes the pages that it has written to be there. So a file that may have lost writes is barred to
//! everybody until *all* revoked files are closed, and to its writer for as long as that runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::RwLock;

use super::entries::{BAR, FileEntry};
use super::ledger::Ledger;
use crate::handles::FileHandle;
use crate::mount_state::MountState;

/// In place of an inode, where the ledger does not say which files are damaged. A lost rename can concern any name.
pub(crate) const ALL_FILES: u64 = 0;
/// In place of a process.
pub(super) const EVERYBODY: u32 = 0;

/// Pairs of an inode and a process that must not use it. They are in the ledger, too.
pub(crate) struct Bars {
    ledger: Arc<Ledger>,
    pairs: RwLock<BTreeSet<(u64, u32)>>,
}

/// Returns the process of a thread, unless that has ended or is not visible from here.
pub(crate) fn process_of(thread: u32) -> Option<u32> {
    // Most callers are the main thread of their process, which is much cheaper to find out than to read the status.
    // SAFETY: signal 0 only checks that the thread exists in that process.
    if unsafe { libc::syscall(libc::SYS_tgkill, thread, thread, 0) } == 0 {
        return Some(thread);
    }
    let status = std::fs::read(format!("/proc/{thread}/status")).ok()?;
    String::from_utf8_lossy(&status).lines().find_map(|line| line.strip_prefix("Tgid:")?.trim().parse().ok())
}

fn has_thread(process: u32, thread: u32) -> bool {
    Path::new(&format!("/proc/{process}/task/{thread}")).exists()
}

impl Bars {
    pub(crate) fn new(ledger: Arc<Ledger>) -> Bars {
        Bars { ledger, pairs: RwLock::default() }
    }

    pub(super) fn add(&self, inode: u64, process: u32) {
        self.ledger.put([BAR, inode, process.into()], &true);
        self.pairs.write().insert((inode, process));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pairs.read().is_empty()
    }

    /// Whether the file is barred to anybody.
    pub(crate) fn has(&self, inode: u64) -> bool {
        self.pairs.read().range((inode, EVERYBODY)..=(inode, u32::MAX)).next().is_some()
    }

    /// Fails if the file is barred to the process of this thread in particular.
    pub(crate) fn check_process(&self, inode: u64, thread: u32) -> Result<()> {
        let pairs = self.pairs.read();
        if pairs.range((inode, 1)..=(inode, u32::MAX)).any(|&(_, process)| has_thread(process, thread)) {
            return Err(ErrorCode::Io.because(
                "call refused: a crash of the mount's process may have lost changes of this program; restart the program",
            ));
        }
        Ok(())
    }

    /// Fails if the file is barred to the process of this thread, or to everybody.
    pub(crate) fn check(&self, inode: u64, thread: u32) -> Result<()> {
        if self.pairs.read().contains(&(inode, EVERYBODY)) {
            return Err(ErrorCode::Io.because(
                "file refused: a crash or an outage of the mount may have lost writes to it; end all programs that have had \
                 files open in the mount since then",
            ));
        }
        self.check_process(inode, thread)
    }

    fn lift(&self, has_old_files: impl FnOnce() -> bool) {
        // Locked first, so that a bar which is added meanwhile is not judged by the files before it.
        let mut pairs = self.pairs.write();
        let mut running = BTreeMap::from([(EVERYBODY, has_old_files())]);
        pairs.retain(|&(inode, process)| {
            let stays = *running.entry(process).or_insert_with(|| has_thread(process, process));
            if !stays {
                self.ledger.remove([BAR, inode, process.into()]);
            }
            stays
        });
    }
}

impl MountState {
    /// Bars the file of a handle that is being closed, if it has lost writes in an outage, as with its session. The server that
    /// wrote them lives on like after a crash, and has other files open for reading and writing.
    pub(crate) fn bar_after_outage(&self, handle: &FileHandle) {
        let is_outage = |loss: Error| !matches!(loss.code, ErrorCode::QuotaExceeded | ErrorCode::NoSpace);
        // Programs that lock a file read it again under their next lock.
        let FileEntry { inode, is_revoked, has_lost_locks, .. } = handle.entry.get();
        if is_revoked || has_lost_locks || !handle.file.loss_since_open().is_some_and(is_outage) {
            return;
        }
        for other in self.files.all() {
            other.entry.update(|entry| entry.has_outlived_loss |= entry.is_read_write());
        }
        self.bars.add(inode, EVERYBODY);
    }

    /// Removes the bars whose programs have ended.
    pub(crate) fn lift_bars(&self) {
        if !self.bars.is_empty() {
            self.bars.lift(|| {
                self.files.any(|handle| handle.entry.get().keeps_bars())
                    || self.gone_files.any(|entry| entry.get().keeps_bars())
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_barred_to_all_while_revoked_files_are_open_and_to_its_writer_while_that_runs() {
        let bars = Bars::new(Ledger::for_tests());
        let (own, invisible, ended) = (nix::unistd::gettid().as_raw() as u32, 0, u32::MAX);
        assert_eq!([own, invisible].map(process_of), [Some(std::process::id()), None]);
        [EVERYBODY, std::process::id(), ended].into_iter().for_each(|process| bars.add(7, process));
        let refused =
            || [(7, own), (7, invisible), (8, own)].map(|(inode, by)| bars.check(inode, by).is_err());
        bars.lift(|| true);
        assert_eq!(refused(), [true, true, false]);
        bars.lift(|| false);
        assert_eq!(refused(), [true, false, false]);
        assert_eq!(bars.ledger.all::<bool>(BAR).unwrap(), [([BAR, 7, std::process::id().into()], true)]);
    }
}
