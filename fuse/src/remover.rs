//! Names the process that removes a file, so that the trash can tell `rm -r` from what other programs remove in that tree.

use std::sync::LazyLock;

use cairn_proto::checksum::crc32c;

use crate::credentials::Caller;
use crate::mount_state::MountState;
use crate::programs::Program;

/// The remover of a process that is not known, or is a file server.
const UNKNOWN: u64 = 0;

/// Returns the `remover` for a caller. It has no state of the mount, so it outlasts a handover to another process.
pub(crate) fn of(caller: Caller, mount: &MountState) -> u64 {
    static MACHINE: LazyLock<u32> =
        LazyLock::new(|| crc32c(&std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default()));

    let program = Program::of(caller);
    let process = program.process().filter(|_| !mount.is_file_server(program));
    process.map_or(UNKNOWN, |process| u64::from(*MACHINE) << 32 | u64::from(process))
}
