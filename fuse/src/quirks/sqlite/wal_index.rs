//! Only the programs of one mount at a time may use a database in WAL mode.
//!
//! **Program.** SQLite's processes map the index `NAME-shm`, and change one page of it under different locks. Two mounts would
//! write that page back over each other, which corrupts the database. Each process holds a shared lock on one byte of the index
//! while it uses it, and retries if that lock is refused. So that lock is shared within a mount, and exclusive between mounts.
//!
//! **Evidence.** `UNIX_SHM_DMS` and `unixLockSharedMemory` in `os_unix.c`.
//!
//! **A wrong guess** refuses a shared lock that does not wait, while a program on another mount has the same byte.

use cairn_proto::fs::{LockMode, LockRange};

/// The locked byte, which SQLite calls the "dead man switch".
const IN_USE_BYTE: u64 = 128;

/// Whether this is the lock that each user of an index holds.
pub(crate) fn is_users_lock(range: &LockRange) -> bool {
    (range.start, range.end, range.mode()) == (IN_USE_BYTE, IN_USE_BYTE, LockMode::Shared)
}

/// Whether a file may be an index. Its name is unknown if the mount has restarted since the open.
pub(crate) fn may_be_index(name: Option<&[u8]>) -> bool {
    name.is_none_or(|name| name.ends_with(b"-shm"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_program_s_lock_on_that_byte_counts_only_in_a_file_that_may_be_an_index() {
        let range = |start, end, mode: LockMode| LockRange { start, end, mode: mode.into(), pid: 1 };
        assert!(is_users_lock(&range(128, 128, LockMode::Shared)));
        assert!(!is_users_lock(&range(0, 128, LockMode::Shared)));
        assert!(!is_users_lock(&range(128, 128, LockMode::Exclusive)));

        assert!(!may_be_index(Some(b"records")));
        assert!(may_be_index(Some(b"queue-shm")) && may_be_index(None));
    }
}
