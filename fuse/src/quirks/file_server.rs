//! A *file server* is a process that acts for many programs: NFS-Ganesha, Samba, or the kernel's NFS server.
//!
//! The mount cannot tell its clients apart. So it draws no conclusion from one of the server's calls to another: a lost lock
//! fails only the descriptor that held it, and lost writes fail no `stat`, and thereby no listing.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::callers::proc;
use crate::callers::programs::Program;
use crate::mount::state::MountState;

/// `PF_KTHREAD` among the flags of a process.
const KERNEL_THREAD: u32 = 0x0020_0000;

impl MountState {
    /// Whether the program is a file server. Reads `/proc` at most once for a run of calls about one ordinary process.
    pub(crate) fn is_file_server(&self, program: Program) -> bool {
        self.options.is_for_file_server() || program.process().is_some_and(is_kernel_thread)
    }
}

/// The kernel's NFS server spreads the requests of all its clients over its threads.
fn is_kernel_thread(process: u32) -> bool {
    static LAST_PROGRAM: AtomicU32 = AtomicU32::new(0);
    if LAST_PROGRAM.load(Ordering::Relaxed) == process {
        return false;
    }

    let flags = proc::read(process, "stat").and_then(|stat| flags_in(&stat));
    let is_kernel = flags.is_some_and(|flags| flags & KERNEL_THREAD != 0);
    if !is_kernel {
        LAST_PROGRAM.store(process, Ordering::Relaxed);
    }
    is_kernel
}

/// The name of a process may contain spaces and parentheses, so the fields are counted from its end.
fn flags_in(stat: &str) -> Option<u32> {
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(6)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flags_make_a_process_a_kernel_thread() {
        let is_kernel = |stat| flags_in(stat).map(|flags| flags & KERNEL_THREAD != 0);
        assert_eq!(is_kernel("812 (nfsd) S 2 0 0 0 -1 2129984 0 0"), Some(true));
        assert_eq!(is_kernel("813 (a) S 2 0 0 0 -1 2129984 ) Z 1 813 813 0 -1 4227084 0 0"), Some(false));
        assert!(!is_kernel_thread(std::process::id()));
    }
}
