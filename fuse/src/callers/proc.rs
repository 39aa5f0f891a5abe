//! The files in `/proc` about the threads that send requests.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use nix::errno::Errno;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, Statx, StatxFlags};

/// Whether `/proc` numbers threads as requests do. That of an outer PID namespace has other threads under these numbers.
pub(crate) fn is_usable() -> bool {
    static IS_USABLE: LazyLock<bool> =
        LazyLock::new(|| fs::read_to_string("/proc/self/status").is_ok_and(|status| has_one_id(&status)));
    *IS_USABLE
}

fn has_one_id(status: &str) -> bool {
    status
        .lines()
        .find_map(|line| line.strip_prefix("NSpid:"))
        .is_none_or(|ids| ids.split_ascii_whitespace().count() == 1)
}

/// Returns a file about a thread, if that is visible from here.
pub(crate) fn read(thread: u32, name: &str) -> Option<String> {
    is_usable().then(|| fs::read_to_string(format!("/proc/{thread}/{name}")).ok())?
}

/// Returns the process of a thread. Each open asks, so `/proc` is read only once for a thread, and never for a main thread.
pub(crate) fn process_of(thread: u32) -> Option<u32> {
    const MAX_KNOWN: usize = 16 << 10;
    static KNOWN: Mutex<BTreeMap<u32, u32>> = Mutex::new(BTreeMap::new());

    let likely = KNOWN.lock().get(&thread).copied().unwrap_or(thread);
    if has_thread(likely, thread) {
        return Some(likely);
    }
    let process =
        read(thread, "status")?.lines().find_map(|line| line.strip_prefix("Tgid:"))?.trim().parse().ok()?;
    let mut known = KNOWN.lock();
    if known.len() >= MAX_KNOWN {
        known.clear();
    }
    known.insert(thread, process);
    Some(process)
}

pub(crate) fn has_thread(process: u32, thread: u32) -> bool {
    // SAFETY: no memory is passed, and signal 0 is not delivered.
    let result = unsafe { libc::syscall(libc::SYS_tgkill, process, thread, 0) };
    matches!(Errno::result(result), Ok(_) | Err(Errno::EPERM))
}

/// Returns the links to the files that a process has open or mapped. Only root may follow the latter.
pub(crate) fn file_links(process: u32) -> impl Iterator<Item = PathBuf> {
    let lists = ["fd", "map_files"].map(|links| fs::read_dir(format!("/proc/{process}/{links}")));
    lists.into_iter().flatten().flatten().flatten().map(|link| link.path())
}

/// Whether a file is on the file system with these numbers, as `0:52`.
pub(crate) fn is_on_device(file: &Statx, device_number: &str) -> bool {
    format!("{}:{}", file.stx_dev_major, file.stx_dev_minor) == device_number
}

/// Returns the inodes of one file system that a process has open. Causes no request, but may block.
pub(crate) fn open_inodes(process: u32, device_number: &str) -> Vec<u64> {
    file_links(process)
        .filter_map(|link| rustix::fs::statx(CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok())
        .filter(|file| is_on_device(file, device_number))
        .map(|file| file.stx_ino)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_threads_belong_to_their_process() {
        let own = Some(std::process::id());
        let twice = || [(); 2].map(|()| process_of(nix::unistd::gettid().as_raw() as u32));
        assert_eq!(std::thread::spawn(twice).join().unwrap(), [own, own]);
        assert_eq!((process_of(std::process::id()), process_of(0)), (own, None));
    }

    #[test]
    fn the_files_of_an_outer_namespace_are_not_used() {
        assert!(has_one_id("Pid:\t7\nNSpid:\t7\n") && !has_one_id("Pid:\t7\nNSpid:\t7\t1\n"));
    }
}
