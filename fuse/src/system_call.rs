//! The system call that a thread waits in, which the kernel's requests do not tell.

use std::time::Duration;

use nix::unistd::Pid;
use tokio::sync::Semaphore;

use crate::proc;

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
/// The calls that check permissions and return no attributes. No `stat` of 32 bits has one of these numbers.
const ACCESSES: &[libc::c_long] = &[
    libc::SYS_openat,
    libc::SYS_openat2,
    libc::SYS_truncate,
    libc::SYS_setxattr,
    libc::SYS_lsetxattr,
    libc::SYS_getxattr,
    libc::SYS_lgetxattr,
    libc::SYS_faccessat,
    libc::SYS_faccessat2,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_open,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_creat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_access,
];
/// The calls that change an owner.
const CHOWNS: &[libc::c_long] = &[
    libc::SYS_fchownat,
    libc::SYS_fchown,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_chown,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_lchown,
];
/// `getdents` and `getdents64` in programs of 32 bits.
const LISTINGS_OF_32_BITS: [libc::c_long; 2] = [141, if cfg!(target_arch = "x86_64") { 220 } else { 217 }];
/// The calls that write to a file, or wait for asynchronous writes.
const WRITES: &[libc::c_long] = &[
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_pwrite64,
    libc::SYS_pwritev,
    libc::SYS_pwritev2,
    libc::SYS_splice,
    libc::SYS_copy_file_range,
    libc::SYS_io_submit,
    libc::SYS_io_getevents,
    libc::SYS_io_uring_enter,
    // `sendfile` and `io_pgetevents`, which the crate does not name for each architecture.
    if cfg!(target_arch = "x86_64") { 40 } else { 71 },
    if cfg!(target_arch = "x86_64") { 333 } else { 292 },
];
/// Their numbers in programs of 32 bits.
const WRITES_OF_32_BITS: &[libc::c_long] = if cfg!(target_arch = "x86_64") {
    &[4, 146, 181, 187, 239, 247, 248, 313, 334, 377, 379, 385, 416]
} else {
    &[4, 146, 181, 187, 239, 245, 246, 340, 362, 391, 393, 399, 416]
};
/// Time after which a look at a thread is given up. It blocks during an `exec`, which may wait for this mount.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of looks at a thread that has sent its request and does not sleep yet. It may have to wait for a processor.
const MAX_LOOKS: usize = 2000;

/// Whether a thread that waits for a request may be renaming something. True if it is not visible from here.
pub(crate) async fn may_be_rename(thread: u32) -> bool {
    !is_other_call(&state_of(thread).await)
}

/// As [`may_be_rename`], but false if neither of the two paths ends with this name: they only lead through it.
pub(crate) async fn may_be_rename_of(thread: u32, name: &[u8]) -> bool {
    let state = state_of(thread).await;
    let Some(addresses) = paths_of_rename(&state) else { return !is_other_call(&state) };
    let paths = look(move || addresses.map(|address| proc::read_path(thread, address))).await;
    let ends_with_name =
        |path: &Vec<u8>| path.rsplit(|byte| *byte == b'/').find(|part| !part.is_empty()) == Some(name);
    paths.is_none_or(|paths| paths.iter().any(|path| path.as_ref().is_none_or(ends_with_name)))
}

/// Returns the addresses of the paths, if the call is a rename.
fn paths_of_rename(state: &str) -> Option<[u64; 2]> {
    let [old, new] = match number_in(state).filter(|number| RENAMES.contains(number))? {
        #[cfg(target_arch = "x86_64")]
        libc::SYS_rename => [0, 1],
        _ => [1, 3],
    };
    Some([argument_in(state, old)?, argument_in(state, new)?])
}

/// Whether the kernel is known to need attributes only to check the permissions of a thread.
pub(crate) async fn is_access(thread: u32) -> bool {
    number_in(&state_of(thread).await).is_some_and(|number| ACCESSES.contains(&number))
}

/// Whether a thread is known to be changing an owner.
pub(crate) async fn is_chown(thread: u32) -> bool {
    number_in(&state_of(thread).await).is_some_and(|number| CHOWNS.contains(&number))
}

/// Whether a thread that lists a directory is known to be of a program of 32 bits.
pub(crate) async fn lists_with_32_bits(thread: u32) -> bool {
    cfg!(target_pointer_width = "32")
        || number_in(&state_of(thread).await).is_some_and(|number| LISTINGS_OF_32_BITS.contains(&number))
}

/// Returns the descriptor of a thread that is known to wait in `lseek`, `flock` or `fcntl`.
pub(crate) async fn descriptor_of(thread: u32) -> Option<u32> {
    let state = state_of(thread).await;
    number_in(&state)
        .filter(|number| [libc::SYS_lseek, libc::SYS_flock, libc::SYS_fcntl].contains(number))?;
    argument_in(&state, 0)?.try_into().ok()
}

/// What a thread is doing that need not be waiting for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// It is running, or waits in a call that writes.
    MayBeWriting,
    /// It waits for something else, or has ended.
    Other,
    /// It is not visible from here, or works for the kernel.
    Unknown,
}

/// Returns what a thread is doing.
pub(crate) async fn activity(thread: u32) -> Activity {
    let read = move || {
        let state = proc::read(thread, "syscall").unwrap_or_default();
        if has_ended(thread) { Activity::Other } else { activity_in(&state) }
    };
    look(read).await.unwrap_or(Activity::MayBeWriting)
}

/// Reads from `/proc` what may wait for this mount. `None` after a timeout.
async fn look<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    // Looks that block must not use up the runtime's threads.
    static LOOKS: Semaphore = Semaphore::const_new(8);
    let look = async {
        let permit = LOOKS.acquire().await;
        let read = move || {
            let _permit = permit;
            read()
        };
        tokio::task::spawn_blocking(read).await.ok()
    };
    tokio::time::timeout(LOOK_TIMEOUT, look).await.ok().flatten()
}

fn activity_in(state: &str) -> Activity {
    // The last two fields are the stack pointer and the program counter.
    let may_have_32_bits =
        state.split_whitespace().rev().take(2).all(|address| address.len() <= "0xffffffff".len());
    let writes = |number| WRITES.contains(&number) || may_have_32_bits && WRITES_OF_32_BITS.contains(&number);
    match number_in(state) {
        Some(number) if !writes(number) => Activity::Other,
        None if !state.starts_with("running") => Activity::Unknown,
        _ => Activity::MayBeWriting,
    }
}

/// Not by `/proc`, which may hide the threads of other users.
fn has_ended(thread: u32) -> bool {
    nix::sys::signal::kill(Pid::from_raw(thread as i32), None) == Err(nix::Error::ESRCH)
}

/// Whether `thread` exists, and is not known to share its process with `other`.
pub(crate) fn is_of_other_process(thread: u32, other: u32) -> bool {
    proc::read(other, &format!("task/{thread}/comm")).is_none() && !has_ended(thread)
}

/// Whether a thread is known to wait in an `msync` of fewer than `bytes`.
pub(crate) async fn syncs_less_than(thread: u32, bytes: u64) -> bool {
    let state = state_of(thread).await;
    number_in(&state) == Some(libc::SYS_msync) && argument_in(&state, 1).is_some_and(|length| length < bytes)
}

/// Empty if the thread is not visible from here.
async fn state_of(thread: u32) -> String {
    for _ in 0..MAX_LOOKS {
        let state = proc::read(thread, "syscall").unwrap_or_default();
        if !state.starts_with("running") {
            return state;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    String::new()
}

fn number_in(state: &str) -> Option<libc::c_long> {
    // Threads of the kernel, which work for io_uring and NFS, have no program counter, and their number means nothing.
    let is_program = !state.trim_end().ends_with(" 0x0");
    let is_known = is_program && cfg!(any(target_arch = "x86_64", target_arch = "aarch64"));
    state.split(' ').next()?.parse().ok().filter(|&number| is_known && number >= 0)
}

fn argument_in(state: &str, index: usize) -> Option<u64> {
    u64::from_str_radix(state.split(' ').nth(index + 1)?.strip_prefix("0x")?, 16).ok()
}

fn is_other_call(state: &str) -> bool {
    number_in(state).is_some_and(|number| !RENAMES.contains(&number) && !RENAMES_OF_32_BITS.contains(&number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_call_ends_a_write() {
        let call = |number| format!("{number} 0x3 0x7f00 0x1000 0x0 0x0 0x0 0x7ffd 0x7f21\n");
        assert_eq!(activity_in(&call(libc::SYS_futex)), Activity::Other);
        assert_eq!(activity_in("247 0x1 0x7ffd00000000 0x401000\n"), Activity::Other);
        for state in [call(libc::SYS_splice), call(146), "running\n".into()] {
            assert_eq!(activity_in(&state), Activity::MayBeWriting);
        }
        assert_eq!(["", "0 0x0 0x0\n"].map(activity_in), [Activity::Unknown; 2]);
    }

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
        assert!(may_be_rename(0).await && !is_access(0).await);
    }
}
