//! Names the process that removes a file, so that the trash can tell `rm -r` from what other programs remove in that tree.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;

use cairn_proto::checksum::crc32c;

use super::entries::Names;
use crate::callers::credentials::ROOT;
use crate::callers::programs::Program;
use crate::device::request::Caller;
use crate::kernel_cache::dentries::Name;
use crate::kernel_cache::node_refs::child;
use crate::options::MountOptions;
use crate::quirks::sqlite::journal;

/// The remover of a process that is not known, or is a file server.
const UNKNOWN: u64 = 0;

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
    /// Whether the writer of a SQLite database removes that database's [`journal`].
    pub(super) async fn ends_transaction(&self, caller: Caller, (directory, name): Name<'_>) -> bool {
        let Some(database) = journal::database_of(name) else {
            return false;
        };

        let written = self.locks.exclusively_locked(Program::of(caller), journal::is_writers_lock);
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
