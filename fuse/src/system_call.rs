//! The system call that a thread waits in, which the kernel's requests do not tell.

use std::fs;

/// The calls that rename.
const RENAMES: &[libc::c_long] = &[
    libc::SYS_renameat2,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_renameat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_rename,
];
/// Their numbers in programs of 32 bits, on x86 and ARM. The first is also `renameat` on AArch64.
const RENAMES_OF_32_BITS: &[libc::c_long] = &[38, 302, 353, 329, 382];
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
    // Threads of the kernel, which work for io_uring and NFS, have no program counter, and their number means nothing.
    let is_program = !state.trim_end().ends_with(" 0x0");
    is_program
        && cfg!(any(target_arch = "x86_64", target_arch = "aarch64"))
        && number.is_some_and(|number| {
            number >= 0 && !RENAMES.contains(&number) && !RENAMES_OF_32_BITS.contains(&number)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_rename_or_an_unknown_call_may_be_a_rename() {
        assert!(is_other_call(&format!("{} 0xffffff9c 0x7ffd 0x7f21\n", libc::SYS_mkdirat)));
        for state in [
            format!("{} 0x3", libc::SYS_renameat2),
            "-1 0x7ffd 0x7f21".into(),
            "426 0x3 0x0 0x0\n".into(),
            String::new(),
        ] {
            assert!(!is_other_call(&state), "{state}");
        }
        assert!(may_be_rename(0).await);
    }
}
