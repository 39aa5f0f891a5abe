//! The exclusive create of NFS 4.0, which has no room for a mode.
//!
//! **Program.** Ganesha creates the file with mode 0600, and stores the request's verifier as whole seconds in its two times. The
//! client then sends the mode. Only a `chmod` of an empty file that follows exactly these steps is the mode of a new file.
//!
//! **Evidence.** `open4_ex_create_args` in `Protocols/NFS/nfs4_op_open.c` chooses the mode. `vfs_open2` in `FSAL/FSAL_VFS/file.c`
//! gets the times from `set_common_verifier` in `FSAL/commonlib.c`.
//!
//! **A wrong guess** treats a deliberate `chmod` as [the mode of a new inode](super::modes): below a default list, the group may
//! get write permission, and what the list lacks is taken away. An archiver that extracts an empty file can take the same steps.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::device::request::{Change, Time};

/// The mode with which Ganesha creates a file if the client has sent none.
const PROVISIONAL_MODE: u32 = 0o600;
/// Maximum number of files that are followed. The oldest give way, since most files of that mode are never changed.
const MAX_FILES: usize = 1024;
const SECOND_NS: i64 = 1_000_000_000;

/// The new files that may still get their mode, oldest first.
#[derive(Default)]
pub(crate) struct ExclusiveCreates(Mutex<VecDeque<NewFile>>);

struct NewFile {
    inode: u64,
    directory: u64,
    has_verifier: bool,
}

impl ExclusiveCreates {
    /// Records the creation of a file.
    pub(crate) fn created(&self, inode: u64, directory: u64, mode: u32) {
        if mode & 0o7777 != PROVISIONAL_MODE {
            return;
        }

        let mut files = self.0.lock();
        if files.len() >= MAX_FILES {
            files.pop_front();
        }
        files.push_back(NewFile { inode, directory, has_verifier: false });
    }

    /// Records a change. Returns the file's directory if it is the first change after the verifier.
    pub(crate) fn changed(&self, inode: u64, change: Change) -> Option<u64> {
        let mut files = self.0.lock();
        let index = files.iter().rposition(|file| file.inode == inode)?;
        // For a client's first file, Ganesha stores the same verifier twice.
        if is_verifier(change) {
            files[index].has_verifier = true;
            return None;
        }
        files.remove(index).filter(|file| file.has_verifier).map(|file| file.directory)
    }
}

fn is_verifier(change: Change) -> bool {
    let is_whole = |time| matches!(time, Some(Time::At(time_ns)) if time_ns % SECOND_NS == 0);
    change.mode.is_none() && is_whole(change.atime) && is_whole(change.mtime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chmod_right_after_a_verifier_belongs_to_the_create() {
        let times = |time| Change { atime: Some(time), mtime: Some(time), ..Change::default() };
        let verifier = times(Time::At(7 * SECOND_NS));
        let chmod = Change { mode: Some(0o644), ..Change::default() };
        let directory_after = |mode, changes: &[Change]| {
            let creates = ExclusiveCreates::default();
            creates.created(5, 2, mode);
            for change in changes {
                creates.changed(5, *change);
            }
            creates.changed(5, chmod)
        };

        assert_eq!(directory_after(0o100_600, &[verifier]), Some(2));
        assert_eq!(directory_after(0o600, &[verifier, verifier]), Some(2));
        assert_eq!(directory_after(0o640, &[verifier]), None);
        assert_eq!(directory_after(0o600, &[]), None);
        assert_eq!(directory_after(0o600, &[times(Time::At(7))]), None);
        assert_eq!(directory_after(0o600, &[verifier, chmod]), None);
        assert_eq!(directory_after(0o600, &[verifier, times(Time::Now), verifier]), None, "as in NFS 4.1");
    }

    #[test]
    fn an_archiver_is_taken_for_ganesha_if_it_sets_whole_seconds_before_the_mode() {
        let archived = Some(Time::At(1_700_000_000 * SECOND_NS));
        let chmod = Change { mode: Some(0o644), ..Change::default() };
        let is_taken_for_ganesha = |atime| {
            let creates = ExclusiveCreates::default();
            creates.created(5, 2, 0o600);
            creates.changed(5, Change { atime, mtime: archived, ..Change::default() });
            creates.changed(5, chmod).is_some()
        };

        assert!(is_taken_for_ganesha(archived));
        assert!(!is_taken_for_ganesha(None) && !is_taken_for_ganesha(Some(Time::Now)));
    }
}
