//! Names the process that removes a file, so that the trash can tell `rm -r` from what other programs remove in that tree.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use cairn_proto::checksum::crc32c;

use crate::credentials::Caller;
use crate::options::MountOptions;
use crate::proc;
use crate::programs::Program;

/// The remover of a process that is not known, or acts for others.
const UNKNOWN: u64 = 0;

/// Returns the `remover` for a caller. It has no state of the mount, so it outlasts a handover to another process.
pub(crate) fn of(caller: Caller, options: &MountOptions) -> u64 {
    static MACHINE: LazyLock<u32> =
        LazyLock::new(|| crc32c(&std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default()));

    // Ganesha and Samba remove files for many programs.
    if options.ganesha || options.snapshot_times {
        return UNKNOWN;
    }
    let process = Program::of(caller).process().filter(|process| !is_kernel_thread(*process));
    process.map_or(UNKNOWN, |process| u64::from(*MACHINE) << 32 | u64::from(process))
}

/// The kernel's NFS server spreads the requests of one program over its threads. These have no memory of their own.
fn is_kernel_thread(process: u32) -> bool {
    static LAST_PROGRAM: AtomicU32 = AtomicU32::new(0);
    if LAST_PROGRAM.load(Ordering::Relaxed) == process {
        return false;
    }

    let is_kernel = proc::read(process, "statm").is_some_and(|sizes| sizes.starts_with("0 "));
    if !is_kernel {
        LAST_PROGRAM.store(process, Ordering::Relaxed);
    }
    is_kernel
}
