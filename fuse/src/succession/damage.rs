//! What a crash may have lost, according to the marks in the ledger ([`super::unsynced`]).

use std::collections::BTreeSet;
use std::io;

use super::bars::{ALL_FILES, EVERYBODY};
use super::entries::{FILE, FileEntry, MountEntry, UNSYNCED_FILE, UNSYNCED_NAMES, UNSYNCED_THREAD};
use super::ledger::{Key, Ledger};

/// The marks of a process that has ended.
pub(super) struct Damage {
    /// Changes of names or of closed files may be lost.
    pub has_lost_names: bool,
    /// The files that may have lost writes.
    pub files: BTreeSet<u64>,
    /// Pairs of a file and a thread that may have changed it.
    writers: Vec<(u64, u32)>,
    /// The users in other PID namespaces whose delegated changes may be lost.
    pub users: BTreeSet<u32>,
    /// The entries that no successor goes on with.
    pub marks: Vec<Key>,
}

impl Damage {
    pub(super) fn read(ledger: &Ledger, mount: &MountEntry) -> io::Result<Damage> {
        let marks = |kind| -> io::Result<Vec<Key>> {
            Ok(ledger
                .all::<bool>(kind)?
                .into_iter()
                .filter_map(|(key, is_set)| is_set.then_some(key))
                .collect())
        };
        let (closed, threads) = (marks(UNSYNCED_FILE)?, marks(UNSYNCED_THREAD)?);
        let has_lost_names = !marks(UNSYNCED_NAMES)?.is_empty();
        let mut open = ledger.all::<FileEntry>(FILE)?;
        // Revoking a handle loses the changed pages of its mappings, which only the kernel knows of.
        let mappable = open.iter().filter(|(_, file)| file.is_read_write() && !file.is_revoked);
        let mappers: Vec<_> = mappable.map(|(_, file)| (file.inode, file.opener)).collect();
        // A handle with an earlier loss has accepted nothing since.
        open.retain(|(_, file)| file.is_unsynced && !file.has_lost_writes);
        let mut writers: Vec<_> = open.iter().map(|(_, file)| (file.inode, file.writer)).collect();
        let mut files: BTreeSet<u64> = writers.iter().map(|(inode, _)| *inode).collect();
        files.extend(closed.iter().map(|key| key[1]));
        if has_lost_names {
            files.extend((!mount.marks_closed_files).then_some(ALL_FILES));
            for inode in closed.iter().map(|key| key[1]).chain([ALL_FILES]) {
                writers.extend(threads.iter().map(|key| (inode, key[1] as u32)));
            }
        }
        writers.extend(mappers);
        let users = threads.iter().filter(|key| key[1] == 0).map(|key| key[2] as u32).collect();
        Ok(Damage { has_lost_names, files, writers, users, marks: [closed, threads].concat() })
    }

    /// Whether everything that was acknowledged is stored.
    pub(super) fn is_empty(&self) -> bool {
        !self.has_lost_names && self.files.is_empty()
    }

    /// Returns the pairs of an inode and a process to bar.
    pub(super) fn bars(&self, process_of: impl Fn(u32) -> Option<u32>) -> BTreeSet<(u64, u32)> {
        let writers = self.writers.iter().filter_map(|&(inode, thread)| Some((inode, process_of(thread)?)));
        self.files.iter().map(|&inode| (inode, EVERYBODY)).chain(writers).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn damage(ledger: &Ledger, marks_closed_files: bool) -> Damage {
        Damage::read(ledger, &MountEntry { marks_closed_files, ..MountEntry::default() }).unwrap()
    }

    #[test]
    fn only_what_is_marked_since_the_last_loss_is_barred() {
        let ledger = Ledger::for_tests();
        let written = FileEntry { inode: 7, is_unsynced: true, writer: 41, ..FileEntry::default() };
        ledger.put([UNSYNCED_NAMES, 0, 0], &false);
        ledger.put([FILE, 1, 0], &FileEntry { inode: 5, is_unsynced: false, ..written });
        ledger.put([FILE, 2, 0], &FileEntry { inode: 6, has_lost_writes: true, ..written });
        assert!(damage(&ledger, true).is_empty() && damage(&ledger, false).is_empty());
        ledger.put([FILE, 3, 0], &written);
        for key in
            [[UNSYNCED_NAMES, 0, 0], [UNSYNCED_FILE, 8, 0], [UNSYNCED_THREAD, 51, 0], [UNSYNCED_THREAD, 0, 9]]
        {
            ledger.put(key, &true);
        }
        let found = damage(&ledger, true);
        let bars = found.bars(|thread| thread.checked_sub(1));
        assert_eq!(bars, [(ALL_FILES, 50), (7, EVERYBODY), (7, 40), (8, EVERYBODY), (8, 50)].into());
        assert_eq!(found.users, [9].into());
    }

    #[test]
    fn a_ledger_that_does_not_name_the_closed_files_bars_all() {
        let ledger = Ledger::for_tests();
        ledger.put([UNSYNCED_NAMES, 0, 0], &true);
        assert_eq!(damage(&ledger, false).bars(Some), [(ALL_FILES, EVERYBODY)].into());
    }
}
