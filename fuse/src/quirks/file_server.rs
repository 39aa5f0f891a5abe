//! A *file server* is a process that acts for many programs.
//!
//! **Program.** NFS-Ganesha, Samba, and the kernel's NFS server. The mount cannot tell their clients apart. So it draws no
//! conclusion from one of the server's calls to another: a lost lock fails only the descriptor that held it, and lost writes fail
//! no `stat`, and thereby no listing.
//!
//! **Evidence.** For the first two, the mount's options say so, of all its callers. Linux starts the threads of its server with
//! `kthread_create_on_node` in `net/sunrpc/svc.c`, and any of them serves any client.
//!
//! **A wrong guess** takes the fence away from a local program on a server's mount, or from another kernel thread. After it has
//! lost a lock, it can still change other files, and so overwrite the work of the lock's next holder.

/// `PF_KTHREAD` among the flags of a process.
const KERNEL_THREAD: u32 = 0x0020_0000;

/// Whether the process with this `/proc/PID/stat` counts as the kernel's NFS server.
pub(crate) fn is_kernel_server(stat: &str) -> bool {
    flags_in(stat).is_some_and(|flags| flags & KERNEL_THREAD != 0)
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
    }

    #[test]
    fn any_kernel_thread_counts_as_a_server_and_a_program_named_nfsd_does_not() {
        assert!(is_kernel_server("77 (kworker/u4:1-loop0) I 2 0 0 0 -1 69238880 0 0"));
        assert!(!is_kernel_server("813 (nfsd) S 1 813 813 0 -1 4194560 0 0"));
    }
}
