//! The journal that the writer of a database removes does not come back with a restored tree.
//!
//! **Program.** SQLite commits by removing its journal. If the trash put that back, the next open would undo what was committed.
//! So an `unlink` counts as a commit if the name is a [journal's](database_of), and its caller has a [writer's](is_writers_lock)
//! exclusive lock on the very database that the name belongs to.
//!
//! **Evidence.** `os.h` defines `PENDING_BYTE` and `RESERVED_BYTE`, which `unixLock` in `os_unix.c` locks for a writer.
//!
//! **A wrong guess** leaves the file out of a restored tree. The trash keeps it under its own path, and only for as long as a new
//! file. Until the upgrade to 0.6 is finalized, it does not keep it at all.

use cairn_proto::fs::LockRange;

/// The ends of the names of the files that SQLite keeps beside a database.
const SUFFIXES: [&[u8]; 3] = [b"-journal", b"-wal", b"-shm"];
/// The bytes of a database at which the lock of a writer begins: the "pending" and the "reserved" one.
const WRITER_LOCK_STARTS: [u64; 2] = [0x4000_0000, 0x4000_0001];

/// Returns the name of the database, if this may be its journal.
pub(crate) fn database_of(name: &[u8]) -> Option<&[u8]> {
    SUFFIXES.iter().find_map(|suffix| name.strip_suffix(*suffix))
}

/// Whether an exclusive lock on this range is that of a writer.
pub(crate) fn is_writers_lock(range: &LockRange) -> bool {
    WRITER_LOCK_STARTS.contains(&range.start)
}

#[cfg(test)]
mod tests {
    use cairn_proto::lock::END_OF_FILE;

    use super::*;

    #[test]
    fn a_diary_counts_as_a_journal_only_with_a_writer_s_lock_on_its_namesake() {
        assert_eq!(database_of(b"travel-journal"), Some(&b"travel"[..]));
        assert_eq!(database_of(b"travel-journal.txt"), None);

        let from = |start| LockRange { start, end: END_OF_FILE, ..LockRange::default() };
        assert!(!is_writers_lock(&from(0)), "a lock on the whole file covers these bytes, too");
        assert!(is_writers_lock(&from(1 << 30)) && is_writers_lock(&from((1 << 30) + 1)));
        assert!(!is_writers_lock(&from((1 << 30) + 2)));
    }
}
