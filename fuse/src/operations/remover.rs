//! Names the process that removes a file, so that the trash can tell `rm -r` from what other programs remove in that tree.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;

use cairn_proto::checksum::crc32c;
use cairn_proto::fs::LockRange;

use super::entries::Names;
use crate::callers::credentials::ROOT;
use crate::callers::programs::Program;
use crate::device::request::Caller;
use crate::kernel_cache::dentries::Name;
use crate::kernel_cache::node_refs::child;
use crate::options::MountOptions;

/// The remover of a process that is not known, or is a file server.
const UNKNOWN: u64 = 0;

/// The ends of the names of the files that SQLite keeps beside a database.
const JOURNAL_SUFFIXES: [&[u8]; 3] = [b"-journal", b"-wal", b"-shm"];
/// The bytes of a database at which the lock of a writer begins: SQLite's "pending" and "reserved" bytes.
const WRITER_LOCK_STARTS: [u64; 2] = [0x4000_0000, 0x4000_0001];

/// Returns the `remover` of a request. It outlasts a handover of the mount to another process.
pub(crate) fn of(caller: Caller, options: &MountOptions) -> u64 {
    static PID_SPACE: LazyLock<u32> = LazyLock::new(pid_space);

    let program = Program::of(caller);
    let process = program.process().filter(|_| !program.is_file_server(options));
    process.map_or(UNKNOWN, |process| u64::from(*PID_SPACE) << 32 | u64::from(process))
}

/// Tells the process IDs of this mount from those of other machines and containers.
fn pid_space() -> u32 {
    let boot = fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let namespace = fs::metadata("/proc/self/ns/pid").map_or(0, |found| found.ino());
    crc32c(&[&boot[..], &namespace.to_le_bytes()].concat())
}

impl Names {
    /// Whether the writer of a SQLite database removes that database's journal. If it came back with its tree, it would undo what was
    /// committed. A wrong guess costs no data: the trash keeps the file as a new one.
    pub(super) async fn ends_transaction(&self, caller: Caller, (directory, name): Name<'_>) -> bool {
        let Some(database) = JOURNAL_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(*suffix)) else {
            return false;
        };
        let is_writers = |range: &LockRange| WRITER_LOCK_STARTS.contains(&range.start);
        let written = self.locks.exclusively_locked(Program::of(caller), is_writers);
        if written.is_empty() {
            return false;
        }

        // The kernel has mostly just looked the database up.
        if self.cache.dentries.inode_at((directory, database)).is_some_and(|inode| written.contains(&inode)) {
            return true;
        }
        let Ok(at) = child((directory, database)) else { return false };
        Box::pin(self.cluster.stat(&ROOT, at, false)).await.is_ok_and(|found| written.contains(&found.inode))
    }
}
