//! The shared mappings of a process, which the kernel's requests do not tell.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

/// `PF_KTHREAD` among the flags in `/proc/PID/stat`.
const KERNEL_THREAD: u64 = 0x20_0000;
/// Time after which a search is given up: the process may hold its mappings locked while it waits for this mount.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// A shared mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mapping {
    pub inode: u64,
    /// The link to its file in `/proc`.
    pub link: String,
}

/// Returns the shared mappings of the processes of these threads; `None` if one is not visible from here.
///
/// A `close` must not wait for the result without a limit: `execve` closes files under a lock that `/proc` needs.
pub(crate) async fn mapped_by(threads: BTreeSet<u32>) -> Option<Vec<Mapping>> {
    if threads.contains(&0) || !crate::proc::is_usable() {
        return None;
    }
    let read = move || threads.into_iter().map(of_thread).collect::<Option<Vec<_>>>();
    // The read waits while another thread of the process unmaps a file, which waits for this mount.
    Some(tokio::task::spawn_blocking(read).await.ok()??.into_iter().flatten().collect())
}

/// Whether one of these processes has a shared mapping of the inode; `None` if that is not known in time.
pub(crate) async fn is_mapped_by(threads: BTreeSet<u32>, inode: u64) -> Option<bool> {
    let mappings = tokio::time::timeout(SEARCH_TIMEOUT, mapped_by(threads)).await.ok()??;
    Some(mappings.iter().any(|mapping| mapping.inode == inode))
}

/// A process that has ended has none: the kernel has written its pages back.
fn of_thread(thread: u32) -> Option<Vec<Mapping>> {
    let pid = Pid::from_raw(thread.try_into().ok()?)?;
    match fs::read(format!("/proc/{thread}/maps")) {
        Ok(maps) if !maps.is_empty() => Some(shared_in(thread, &String::from_utf8_lossy(&maps))),
        // Such a thread works for processes that it does not name.
        Ok(_)
            if fs::read_to_string(format!("/proc/{thread}/stat"))
                .is_ok_and(|stat| is_kernel_thread(&stat)) =>
        {
            None
        }
        // The other threads of its process may still have the mappings.
        Ok(_) if fs::read_dir(format!("/proc/{thread}/task")).is_ok_and(|threads| threads.count() > 1) => {
            None
        }
        Ok(_) => Some(Vec::new()),
        Err(_) => (test_kill_process(pid) == Err(Errno::SRCH)).then(Vec::new),
    }
}

fn is_kernel_thread(stat: &str) -> bool {
    let flags =
        stat.rsplit(')').next().and_then(|rest| rest.split_ascii_whitespace().nth(6)?.parse::<u64>().ok());
    flags.is_some_and(|flags| flags & KERNEL_THREAD != 0)
}

/// A read-only mapping counts, because it may have been writable.
fn shared_in(thread: u32, maps: &str) -> Vec<Mapping> {
    let mapping = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let (start, end) = fields.next()?.split_once('-')?;
        fields.next().filter(|mode| mode.ends_with('s'))?;
        let [start, end] = [start, end].map(|address| address.trim_start_matches('0'));
        Some(Mapping {
            inode: fields.nth(2)?.parse().ok()?,
            link: format!("/proc/{thread}/map_files/{start}-{end}"),
        })
    };
    maps.lines().filter_map(mapping).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_visible_process_without_a_shared_mapping_has_changed_no_page() {
        let maps = "7f00-7f10 r--s 00000000 00:34 7    /m/a b\n7f10-7f20 rw-p 00000000 00:34 8    /m/c\n";
        assert_eq!(shared_in(5, maps), [Mapping { inode: 7, link: "/proc/5/map_files/7f00-7f10".into() }]);
        let own = std::process::id();
        assert!(mapped_by([own].into()).await.is_some());
        assert_eq!([mapped_by([own, 0].into()).await, mapped_by([u32::MAX].into()).await], [None, None]);
        assert_eq!(of_thread(i32::MAX as u32), Some(Vec::new()), "it has ended");
        assert!(is_kernel_thread("2 (nfsd) S 0 0 0 0 -1 2129984 0"));
        assert!(!is_kernel_thread("9 (a) b) Z 1 9 9 0 -1 4194308 0"));
    }
}
