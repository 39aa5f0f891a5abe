//! All fields and variants of the exhaustive types of 0.6.0.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::filesystem::{AclScope, AclTag};
use cairn_client::mirror::*;
use cairn_client::*;
use cairn_host::{Env, clock, net, tls};
use cairn_proto::coding::Coding;
use cairn_proto::error::RetryAction;

all_fields! {
    Config { namenodes: Vec<String>, name: String, host: String, user: u32, operation_timeout: Duration,
        window_bytes: usize, read_ahead_bytes: usize, lanes: usize, dirty_bytes: usize,
        uncommitted_bytes: u64, uncommitted_pieces: usize, layout_bytes: usize, commit_after: Duration,
        stall_timeout: Duration, read_timeout: Duration, probe_after: Duration, lane_idle: Duration,
        exclude_for: Duration, delegate: bool, delegate_existing: bool, leases: bool, short_circuit: bool,
        machine: Env }
    Metrics { bytes_written: u64, bytes_read: u64, bytes_read_here: u64, chain_failures: u64,
        leader_changes: u64, retries: u64, bytes_waiting: u64, bytes_waiting_limit: u64, layout_bytes: u64,
        delegated_inodes: u64, deeds_waiting: u64, deeds: u64, hedged_reads: u64 }
    User { uid: u32, gid: u32, groups: Vec<u32> }
    Error { code: ErrorCode, detail: String }
    TreeEntry { path: Vec<u8>, metadata: Metadata }
    Difference { directory: u64, name: Vec<u8>, before: Option<TreeEntry>, after: Option<TreeEntry> }
    End { cluster: Cluster, user: User, path: Vec<u8> }
    Options { existing: bool, anew: bool, take_over: bool, bytes_per_second: u64, keep: Duration }
    Env { network: Arc<dyn net::Network>, clock: Arc<dyn clock::Clock>, tls: Option<tls::Tls> }
}

all_variants! {
    FileType { File, Directory, Symlink, Fifo, Socket, CharDevice, BlockDevice }
    RetryAction { Retry, Redirect, Fail, Stop }
    Protection { Default, Replicas(u32), Coded(Coding) }
    TreeState { Nothing, Snapshot(u64), Present }
    Change { Created(TreeEntry, Vec<u8>), Deleted(TreeEntry), Renamed(TreeEntry, TreeEntry),
        Modified(TreeEntry, TreeEntry) }
    Promoted { AsOf(i64), Empty }
    ErrorCode { NotPermitted = 1, NotFound = 2, Interrupted = 4, Io = 5, PermissionDenied = 13, Busy = 16,
        Exists = 17, NotDirectory = 20, IsDirectory = 21, Invalid = 22, FileTooBig = 27, NoSpace = 28,
        ReadOnly = 30, TooManyLinks = 31, Deadlock = 35, NameTooLong = 36, TooManyLocks = 37, NotEmpty = 39,
        Loop = 40, NoAttribute = 61, NotSupported = 95, Stale = 116, QuotaExceeded = 122, NotLeader = 1001,
        NoLeader = 1002, SessionExpired = 1003, Duplicate = 1004, Unavailable = 1005, Timeout = 1006,
        Malformed = 1007, TooLarge = 1008, WrongCluster = 1009, UnsupportedVersion = 1010,
        InsufficientDatanodes = 1011, Delegated = 1012, ChunkNotFound = 1020, ChunkSealed = 1021,
        ChunkNotOwned = 1022, OffsetMismatch = 1023, OutOfRange = 1024, Corrupt = 1025, Unverified = 1026,
        DiskFull = 1027, DiskFailed = 1028, ChainBroken = 1029, ChunkBusy = 1030, InvalidCapability = 1031 }
    AclScope { Access, Default }
    AclTag { Owner, User(u32), OwningGroup, Group(u32), Mask, Others }
}

fn mixed(round: Round) -> Vec<Vec<u8>> {
    round.mixed
}
