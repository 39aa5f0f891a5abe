//! The entries of the ledger. A successor of another version reads them, so fields are only added
//! (`docs/internals/formats/ledger.md`).

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_engine::write_back::{Cause, Scope};
use cairn_proto::fs::{self, LockRange};
use prost::Message;

/// The kinds of entries. Number 11 is taken.
pub(crate) const MOUNT: u64 = 1;
pub(crate) const SESSIONS: u64 = 2;
/// By the number of the handle, as is [`DIRECTORY`].
pub(crate) const FILE: u64 = 3;
pub(crate) const DIRECTORY: u64 = 4;
/// By inode and owner: of `fcntl`, and of `flock`.
pub(crate) const FCNTL_LOCKS: u64 = 5;
pub(crate) const FLOCK_LOCKS: u64 = 6;
/// By its node, with the number of the kernel's references.
pub(crate) const ALIAS: u64 = 7;
/// Whether a loss of delegated changes is still to be reported.
pub(crate) const LOST_NAMES: u64 = 8;
pub(crate) const LEFT: u64 = 9;
pub(crate) const UNREPORTED_LOSS: u64 = 10;
/// By inode.
pub(crate) const LOSS: u64 = 12;
/// It is not known whether the requests that the kernel repeats were executed.
pub(crate) const IN_DOUBT: u64 = 13;
/// By node: the attributes of a directory or pipe that may be removed, while the kernel has it.
pub(crate) const REMOVED: u64 = 14;
/// By uid: a user who has lost changes in an outage.
pub(crate) const BLOCKED_USER: u64 = 15;

/// What was fixed when the kernel mounted.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MountEntry {
    #[prost(bytes = "vec", tag = "1")]
    pub mount_point: Vec<u8>,
    #[prost(string, tag = "2")]
    pub cluster_id: String,
    /// The inode that is the mount's root.
    #[prost(uint64, tag = "3")]
    pub root: u64,
    #[prost(uint32, tag = "4")]
    pub kernel_minor: u32,
    /// The kernel can send the requests again that a process has read and not answered.
    #[prost(bool, tag = "5")]
    pub can_resend: bool,
    #[prost(bool, tag = "6")]
    pub default_permissions: bool,
    #[prost(bool, tag = "7")]
    pub allow_other: bool,
    /// The options that no successor can change, as text.
    #[prost(string, tag = "8")]
    pub fixed_options: String,
    /// Number of successors so far.
    #[prost(uint64, tag = "9")]
    pub successors: u64,
    /// The numbers of the file system, as `0:52`; empty if they are not known.
    #[prost(string, tag = "10")]
    pub device_number: String,
    /// The latest process writes [`LOSS`]. Only version 0.6.0 reads this.
    #[prost(bool, tag = "11")]
    pub keeps_losses: bool,
    /// The size of the replay log; 0: there is none.
    #[prost(uint64, tag = "12")]
    pub replay_bytes: u64,
    /// The kernel sends `setxattr` in its long form. Only version 0.6.0 reads this field and the next.
    #[prost(bool, tag = "13")]
    pub has_long_setxattr: bool,
    /// The kernel drops no pages by itself.
    #[prost(bool, tag = "14")]
    pub has_explicit_invalidation: bool,
}

/// The sessions that may still exist, the oldest first.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SessionsEntry {
    #[prost(uint64, repeated, tag = "1")]
    pub sessions: Vec<u64>,
    /// Those of them that successors have opened to take over the others.
    #[prost(uint64, repeated, tag = "2")]
    pub of_successors: Vec<u64>,
}

/// An open file.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct FileEntry {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// Those of `open`.
    #[prost(int32, tag = "2")]
    pub flags: i32,
    /// Writes are pending or lost. It is only read: a keeper may start this program after any earlier one.
    #[prost(bool, tag = "3")]
    pub is_unsynced: bool,
    /// Locks that were taken through it are lost.
    #[prost(bool, tag = "4")]
    pub has_lost_locks: bool,
    /// Its next sync has to report that changes of names are lost.
    #[prost(bool, tag = "5")]
    pub has_lost_names: bool,
    /// Writes are lost, and the descriptor fails even if the file has no [`LOSS`] any more.
    #[prost(bool, tag = "6")]
    pub has_lost_writes: bool,
    /// A quota is why writes are lost. It counts only beside a [`LeftEntry`].
    #[prost(bool, tag = "7")]
    pub is_over_quota: bool,
    /// It was open at a crash whose changes could not be replayed.
    #[prost(bool, tag = "8")]
    pub is_revoked: bool,
    /// The request that has opened it.
    #[prost(uint64, tag = "9")]
    pub request: u64,
    /// A size that the kernel's was not below, a moment ago.
    #[prost(uint64, tag = "10")]
    pub kernel_size: u64,
    /// The mount refuses the changes of its program while it is open.
    #[prost(bool, tag = "11")]
    pub has_lost_exclusive_lock: bool,
    #[prost(message, optional, tag = "12")]
    pub pages: Option<PagesEntry>,
    /// The thread with an unfinished overwrite through it; 0: several, a mapping, or an unknown one.
    #[prost(uint32, optional, tag = "13")]
    pub rewriter: Option<u32>,
    /// The process that has opened it or, if the kernel has named none, the user.
    #[prost(uint32, optional, tag = "14")]
    pub process: Option<u32>,
    #[prost(uint32, optional, tag = "15")]
    pub user: Option<u32>,
    /// The size that the file may reach after a truncation through it, also if its owner is over quota.
    #[prost(uint64, optional, tag = "16")]
    pub regrowth_size: Option<u64>,
}

/// The kernel's pages of a file are current as long as it has this version and mtime.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct PagesEntry {
    #[prost(uint64, tag = "1")]
    pub version: u64,
    #[prost(int64, tag = "2")]
    pub mtime_ns: i64,
    /// The kernel has written some back. Tag 3 is taken.
    #[prost(bool, tag = "4")]
    pub is_mapped: bool,
}

/// The loss of changes of a file or directory.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LossEntry {
    #[prost(enumeration = "Cause", tag = "1")]
    pub cause: i32,
    #[prost(message, required, tag = "2")]
    pub error: fs::Error,
    #[prost(message, required, tag = "3")]
    pub scope: Scope,
}

/// An open directory, with the names of the latest reply: the kernel goes on anywhere in them.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DirectoryEntry {
    #[prost(bool, tag = "1")]
    pub for_snapshots: bool,
    #[prost(bool, tag = "16")]
    pub with_drafts: bool,
    /// Number of entries up to the last of `names`.
    #[prost(uint64, tag = "2")]
    pub end: u64,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub names: Vec<Bytes>,
    /// As for a file.
    #[prost(bool, tag = "4")]
    pub has_lost_names: bool,
    /// As for a file.
    #[prost(bool, tag = "5")]
    pub is_revoked: bool,
    /// As for a file.
    #[prost(uint64, tag = "9")]
    pub request: u64,
}

/// The locks of one owner on one file. Without ranges: its first request is under way.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LocksEntry {
    #[prost(uint64, tag = "1")]
    pub session: u64,
    #[prost(message, repeated, tag = "2")]
    pub ranges: Vec<LockRange>,
    #[prost(uint64, repeated, tag = "3")]
    pub handles: Vec<u64>,
    #[prost(bool, tag = "4")]
    pub is_releasing: bool,
    #[prost(message, repeated, tag = "5")]
    pub deferred: Vec<LockRange>,
}

/// What the unmount has to report.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UnreportedLossEntry {
    /// Writes to a closed file are lost.
    #[prost(bool, tag = "1")]
    pub is_lost: bool,
    #[prost(message, optional, tag = "2")]
    pub cause: Option<fs::Error>,
}

/// The process has left in good order: all requests that it has read are answered, except these.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeftEntry {
    /// Requests that wait for a lock, as the kernel sent them.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub waiting: Vec<Bytes>,
    /// The directories that are being listed, by handle, which version 0.6.0 leaves here in place of their [`DIRECTORY`].
    #[prost(btree_map = "uint64, message", tag = "2")]
    pub listings: BTreeMap<u64, DirectoryEntry>,
}
