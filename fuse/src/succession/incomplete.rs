//! Keeps programs from building on what a crash has lost. They live on, unlike after a power failure, and need not sync before
//! they give a file its final name or end with success. So the next change of each thread that may have lost some fails, and so
//! does the first rename or link of a file that may be incomplete.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant, SystemTime};

use cairn_client::File;
use cairn_proto::fs::{Attr, FileKind, NodeRef};
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use super::entries::FileEntry;
use super::ledger::Key;
use crate::credentials::{Caller, ROOT};
use crate::mount_state::MountState;

/// A closed file that was last changed longer ago than this, when the successor started, had its commit.
const RECENT: Duration = Duration::from_secs(30);
/// Time for which changes are checked: thread ids are reused, and a rename takes a lookup.
const GUARD_TIME: Duration = Duration::from_secs(600);
/// Time within which the requests that have waited for the successor are answered.
const WAITING_TIME: Duration = Duration::from_secs(10);

/// What is refused once for a file. Each counts by itself: programs that are refused a link try a rename.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Use {
    Rename,
    Link,
    ShortRead,
}

/// What a successor knows of such threads and files.
pub(crate) struct Incomplete {
    /// The threads that have not heard of it yet, by their ids and those of their users.
    threads: Mutex<BTreeSet<(u32, u32)>>,
    /// The files that were open.
    open: BTreeSet<u64>,
    /// The times of change that closed ones have, if any may be lost.
    closed: Option<RangeInclusive<i64>>,
    refused: Mutex<BTreeSet<(u64, Use)>>,
    since: Instant,
}

impl Incomplete {
    /// Returns the guard for a crash before `started`. `lost_names`: the threads, if changes of names may be lost.
    /// `None`: nothing was lost.
    pub(crate) fn after(
        started: SystemTime,
        open: BTreeSet<u64>,
        lost_names: Option<BTreeSet<(u32, u32)>>,
    ) -> Option<Incomplete> {
        let has_lost_names = lost_names.is_some();
        let end = started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let closed =
            has_lost_names.then(|| end.saturating_sub(RECENT).as_nanos() as i64..=end.as_nanos() as i64);
        (has_lost_names || !open.is_empty()).then(|| Incomplete {
            threads: Mutex::new(lost_names.unwrap_or_default()),
            open,
            closed,
            refused: Mutex::default(),
            since: Instant::now(),
        })
    }

    fn refuses(&self, file: &Attr, what: Use) -> bool {
        let was_closed_lately = self.closed.as_ref().is_some_and(|times| times.contains(&file.ctime_ns));
        file.kind() == FileKind::File
            && (was_closed_lately || self.open.contains(&file.inode))
            && self.refused.lock().insert((file.inode, what))
    }
}

/// Ends the use of the `locked` files that may have lost writes, until all their handles are closed. Programs that lock a file
/// share what they know of its content, and one error of a sync does not undo that: SQLite would drop a log whose pages it takes
/// to be in the database. The first to open the file afterwards recovers, as after a power failure.
pub(super) fn with_lost_locks(
    mut files: Vec<(Key, FileEntry)>,
    locked: BTreeSet<u64>,
) -> Vec<(Key, FileEntry)> {
    let unsynced = files.iter().filter(|(_, file)| file.is_unsynced).map(|(_, file)| file.inode);
    let damaged: BTreeSet<u64> = unsynced.filter(|inode| locked.contains(inode)).collect();
    for (_, file) in files.iter_mut().filter(|(_, file)| damaged.contains(&file.inode)) {
        (file.has_lost_locks, file.bars_opens) = (true, true);
    }
    files
}

impl MountState {
    /// Fails while handles of the file are open under whose locks writes were lost.
    pub(crate) fn check_not_barred(&self, inode: u64) -> Result<()> {
        let mut barring = self.barring.lock();
        barring.retain(|(barred, handle)| *barred != inode || self.files.get(*handle).is_some());
        match barring.iter().any(|(barred, _)| *barred == inode) {
            true => Err(ErrorCode::Io
                .because("writes under a lock on the file may be lost; close it in all programs first")),
            false => Ok(()),
        }
    }

    fn guard(&self) -> Option<&Incomplete> {
        self.incomplete.get().filter(|guard| guard.since.elapsed() < GUARD_TIME)
    }

    /// Returns true once for a thread whose changes may be lost.
    pub(crate) fn take_loss_of(&self, caller: Caller) -> bool {
        self.guard().is_some_and(|guard| guard.threads.lock().remove(&(caller.pid, caller.uid)))
    }

    /// Fails the first read that meets the end of a file that may be incomplete. If the kernel has made the request before the
    /// successor dropped its attributes, it keeps its size, and shows zeros for the lost bytes. It repeats a read that fails.
    pub(crate) fn check_short_read(&self, file: &File) -> Result<()> {
        let guard = self.guard().filter(|guard| guard.since.elapsed() < WAITING_TIME);
        match guard.is_some_and(|guard| guard.refuses(&file.attr(), Use::ShortRead)) {
            true => {
                Err(ErrorCode::Io
                    .because("the end of the file may be lost with an earlier process of the mount"))
            }
            false => Ok(()),
        }
    }

    /// Fails the first time for a file that may be incomplete.
    pub(crate) async fn check_complete(&self, file: &NodeRef, what: Use) -> Result<()> {
        let Some(guard) = self.guard() else { return Ok(()) };
        match guard.refuses(&self.cluster.stat(&ROOT, file.clone(), false).await?, what) {
            true => Err(ErrorCode::Io.because(
                "writes to the file may be lost with an earlier process of the mount; write it again",
            )),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_was_open_or_changed_just_before_is_refused_once() {
        let started = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        let file = |inode, seconds: i64| Attr {
            inode,
            kind: FileKind::File.into(),
            ctime_ns: seconds * 1_000_000_000,
            ..Attr::default()
        };
        let guard = Incomplete::after(started, [1].into(), Some([].into())).unwrap();
        let directory = Attr { kind: FileKind::Directory.into(), ..file(5, 999) };
        let files =
            [file(1, 5), file(2, 999), file(3, 900), file(4, 1001), directory, file(1, 5), file(2, 999)];
        assert_eq!(
            files.map(|file| guard.refuses(&file, Use::Rename)),
            [true, true, false, false, false, false, false]
        );
        assert_eq!([true, false].map(|_| guard.refuses(&file(2, 999), Use::Link)), [true, false]);
        assert!(!Incomplete::after(started, [1].into(), None).unwrap().refuses(&file(2, 999), Use::Rename));
        assert!(Incomplete::after(started, [].into(), None).is_none());
    }
}
