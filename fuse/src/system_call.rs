//! The system call that a thread waits in, which the kernel's requests do not tell.

use std::fs;

/// Calls that use a name and rename nothing. Their numbers are not those of a rename in a program of 32 bits either.
const OTHER_CALLS: &[libc::c_long] = &[
    libc::SYS_openat,
    libc::SYS_openat2,
    libc::SYS_statx,
    libc::SYS_faccessat,
    libc::SYS_faccessat2,
    libc::SYS_readlinkat,
    libc::SYS_chdir,
    libc::SYS_lgetxattr,
    libc::SYS_inotify_add_watch,
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    libc::SYS_newfstatat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_open,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_stat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_lstat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_access,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_readlink,
];
/// Number of looks at a thread that has sent its request and does not sleep yet.
const MAX_LOOKS: usize = 10;

/// Whether a thread that waits for a request may be renaming something. True if it is not visible from here.
pub(crate) async fn may_be_rename(thread: u32) -> bool {
    for _ in 0..MAX_LOOKS {
        match fs::read_to_string(format!("/proc/{thread}/syscall")) {
            Ok(state) if state.starts_with("running") => {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await
            }
            Ok(state) => return !is_other_call(&state),
            Err(_) => break,
        }
    }
    true
}

fn is_other_call(state: &str) -> bool {
    let number = state.split(' ').next().and_then(|number| number.parse().ok());
    number.is_some_and(|number| OTHER_CALLS.contains(&number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_known_call_is_no_rename() {
        assert!(is_other_call(&format!("{} 0xffffff9c 0x7ffd 0x0\n", libc::SYS_openat)));
        for state in [format!("{} 0x3", libc::SYS_renameat2), "-1 0x7ffd 0x7f21".into(), String::new()] {
            assert!(!is_other_call(&state), "{state}");
        }
        assert!(may_be_rename(0).await);
    }
}
