//! The drafts of other processes. Listings hide them, so an abandoned one must not keep its directory from being removed.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;

use bytes::Bytes;
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;
use rustix::process::{Pid, test_kill_process};

use super::{if_exists, is_draft_name};
use crate::Cluster;
use crate::connection::repeated_call;
use crate::types::messages::by_number;
use crate::write_back::Request;

/// The flag of `open` with which a mount lists the drafts in a directory. It has no other meaning for directories.
pub const LIST_DRAFTS: rustix::fs::OFlags = rustix::fs::OFlags::SYNC;
/// The bits of a lock's owner that hold the process id. The others stand for the machine and its namespace of ids.
const PID_BITS: u64 = (1 << 24) - 1;
/// Number of entries that are listed at a time. The first one that is no draft ends the listing.
const PAGE_ENTRIES: u32 = 16;

/// Tells this boot of this machine from all others.
pub static BOOT: LazyLock<Vec<u8>> = LazyLock::new(|| {
    std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_else(|_| super::temporary_name(b"", ""))
});

/// The owner of this process's locks on drafts. A lock outlives a killed process by its session's lease; the owner lets others
/// on the same machine see that they need not wait for that.
pub static OWNER: LazyLock<u64> = LazyLock::new(|| {
    let mut machine = DefaultHasher::new();
    (&*BOOT, std::fs::metadata("/proc/self/ns/pid").map_or(0, |it| it.ino())).hash(&mut machine);
    machine.finish() & !PID_BITS | u64::from(std::process::id())
});

/// What the lock of a draft tells.
#[derive(Debug, PartialEq, Eq)]
pub enum Writer {
    /// It is locked by a process that may be running.
    Live,
    /// It is locked by a process that has ended.
    Dead,
    /// It is not locked.
    Unknown,
}

/// Whether an entry is an unfinished copy.
pub fn is_draft(entry: &fs::DirectoryEntry) -> bool {
    is_draft_name(&entry.name) && entry.attr.is_some_and(|attr| attr.kind() != fs::FileKind::Directory)
}

/// Returns the request for this process's lock on a draft.
pub fn lock_request(inode: u64, mode: fs::LockMode) -> fs::SetLock {
    let range = fs::LockRange { start: 0, end: i64::MAX as u64, mode: mode.into(), pid: std::process::id() };
    fs::SetLock { inode, kind: fs::LockKind::Flock.into(), owner: *OWNER, range: Some(range), replaces: None }
}

/// Whether the owner of a lock is a process of this machine that has ended.
pub fn has_ended(owner: u64) -> bool {
    owner & !PID_BITS == *OWNER & !PID_BITS
        && Pid::from_raw((owner & PID_BITS) as i32).map(test_kill_process)
            == Some(Err(rustix::io::Errno::SRCH))
}

impl Cluster {
    /// Returns what is known of the writer of a draft.
    pub async fn writer_of_draft(&self, inode: u64) -> Writer {
        // As another owner, to see this process's locks, too.
        let request = fs::SetLock { owner: !*OWNER, ..lock_request(inode, fs::LockMode::Exclusive) };
        match self.lock_conflict(request).await {
            Ok(None) => Writer::Unknown,
            Ok(Some(held)) if has_ended(held.owner) => Writer::Dead,
            _ => Writer::Live,
        }
    }

    /// Makes a change that needs the directory `at` to be empty. If that has only abandoned drafts, they are removed for it.
    pub async fn despite_drafts<T, F>(
        &self,
        cred: &fs::Cred,
        at: &fs::NodeRef,
        change: impl Fn() -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let refusal = match change().await {
            Err(error) if error.code == ErrorCode::NotEmpty => error,
            changed => return changed,
        };
        // A repeated request or call must not take these removals for the change.
        match Request::scope(None, repeated_call::scope(None, self.remove_drafts(cred, at))).await {
            Ok(()) => change().await,
            Err(_) => Err(refusal),
        }
    }

    fn remove_drafts<'a>(&'a self, cred: &'a fs::Cred, at: &'a fs::NodeRef) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (inode, mut names) = (self.stat(cred, at.clone(), false).await?.inode, Vec::<Bytes>::new());
            loop {
                let page = self
                    .list(cred, by_number(inode), names.last().cloned().unwrap_or_default(), PAGE_ENTRIES)
                    .await?;
                for entry in &page.entries {
                    if !is_draft(entry)
                        || self.writer_of_draft(entry.attr.unwrap_or_default().inode).await == Writer::Live
                    {
                        return Err(ErrorCode::NotEmpty.into());
                    }
                    names.push(entry.name.clone());
                }
                if page.end || page.entries.is_empty() {
                    break;
                }
            }
            for path in names {
                if_exists(self.unlink_for_good(cred, fs::NodeRef { inode, path }).await)?;
            }
            Ok(())
        })
    }
}
