//! Limits that both sides of a connection agree on.

/// Size of a block of a chunk in bytes. Each block has a checksum.
pub const BLOCK_SIZE: usize = 64 << 10;
/// Maximum size of the payload of a data-plane frame, in bytes.
pub const MAX_PAYLOAD: usize = 1 << 20;
/// Maximum size of the header of a data-plane frame, in bytes.
pub const MAX_HEADER: usize = 64 << 10;
/// Default chunk size in bytes; a cluster may be formed with another size.
pub const CHUNK_SIZE: u64 = 64 << 20;
/// Maximum chunk size that a cluster may be formed with, in bytes.
pub const MAX_CHUNK_SIZE: u64 = 1 << 30;
/// Number of datanodes, live or not, from which the setting `min_replicas` holds. A smaller cluster could not lose one.
pub const MIN_REPLICAS_DATANODES: usize = 3;
/// Default number of replicas of a chunk.
pub const DEFAULT_REPLICATION: u32 = 3;
/// Maximum number of replicas of a chunk.
pub const MAX_REPLICATION: u32 = 16;
/// Maximum length of a name in bytes (`NAME_MAX`).
pub const MAX_NAME: usize = 255;
/// Maximum length of a path in bytes (`PATH_MAX`, without its NUL).
pub const MAX_PATH: usize = 4095;
/// Maximum size of a file in bytes: the largest `off_t`.
pub const MAX_FILE_SIZE: u64 = i64::MAX as u64;
/// Maximum size of an extended attribute's value in bytes (`XATTR_SIZE_MAX`).
pub const MAX_XATTR_VALUE: usize = 64 << 10;
/// Maximum size of a control-plane message in bytes.
pub const MAX_MESSAGE: usize = 8 << 20;
/// Maximum number of calls in one batch on a client's stream.
pub const MAX_BATCH_CALLS: usize = 4096;
/// Maximum number of extents in one commit of a file.
pub const MAX_COMMIT_EXTENTS: usize = 16 << 10;
/// Maximum number of entries in one page of a listing.
pub const MAX_LIST_PAGE: u32 = 4096;
/// Maximum number of extents in one page of a layout.
pub const MAX_LAYOUT_PAGE: u32 = 4096;
/// Lease of a session in milliseconds: a session that is not renewed for this time expires. Its client stops
/// writing after half of it.
pub const SESSION_LEASE_MS: u64 = 30_000;
/// Interval between a datanode's heartbeats, in milliseconds.
pub const HEARTBEAT_MS: u64 = 1_000;
/// Time in which a datanode computes one frame of a read from the other parts of a stripe, or else answers with an error,
/// in milliseconds. A reader waits so much longer for such a frame than for another.
pub const COMPUTED_READ_MS: u64 = 4_000;
/// Maximum number of locked ranges in one file, over all owners.
pub const MAX_FILE_LOCKS: u64 = 4096;
/// Maximum number of locked ranges of one session, over all files.
pub const MAX_SESSION_LOCKS: u64 = 65_536;
/// Maximum number of names of one inode.
pub const MAX_LINKS: u32 = 65_000;
/// Maximum number of mutations in one transaction.
pub const MAX_TRANSACTION: usize = 256;
/// Maximum number of delegated operations in one request.
pub const MAX_DELEGATED_OPS: usize = 2048;
/// Maximum number of names below an existing directory that is delegated.
pub const MAX_DELEGATED_TREE: u64 = 8192;
/// The same for a client that is removing them. The command reads each, and others wait for it.
pub const MAX_REMOVED_TREE: u64 = 64 << 10;
/// Maximum number of inodes in one request to delegate the directory around them.
pub const MAX_TREE_HINTS: usize = 8;
/// Maximum number of inode numbers in one reservation.
pub const MAX_RESERVED_INODES: u32 = 64 << 10;
/// Maximum number of files that one request closes.
pub const MAX_CLOSED_INODES: usize = 4096;
/// Maximum length of the description that a client gives of itself, in bytes.
pub const MAX_CLIENT_NAME: usize = 256;
/// Maximum number of files in one report of access times.
pub const MAX_ATIME_UPDATES: usize = 4096;

/// Time for which the outcome of a call is kept, in seconds, as in HDFS: its clients give up earlier.
pub const CALL_KEEP_SECONDS: u64 = 600;
/// Maximum size of the kept outcomes of calls, in bytes: those of a million calls or so. The oldest go first.
pub const MAX_KEPT_CALL_BYTES: u64 = 128 << 20;
/// Maximum length of the cursor of a tree's removal, in bytes: a path in the tree.
pub const MAX_REMOVAL_CURSOR: usize = 1 << 20;

/// Maximum number of mirrors in one cluster.
pub const MAX_MIRRORS: usize = 256;
/// Maximum number of claims in one reservation.
pub const MAX_CLAIMS: usize = 4096;
/// Maximum overdraft of a quota by callers who could not raise it. The leader cannot verify that bytes were admitted.
pub const MAX_OVERDRAFT: u64 = 4 << 30;
/// Overdraft from which on mappings get no holes. The rest is for the pages that they have changed by then.
pub const MAX_OVERDRAFT_FOR_HOLES: u64 = MAX_OVERDRAFT / 2;

/// Maximum number of users and groups in one answer about their quotas.
pub const MAX_OWNER_PAGE: usize = 4096;
/// Maximum number of users and groups over their quotas that clients are told of.
pub const MAX_OWNERS_OVER_QUOTA: usize = 65_536;

/// Maximum number of users with a limit of their requests or bytes.
pub const MAX_USER_LIMITS: usize = 4096;
/// Lowest limit of a user's bytes a second: below it, a single read would outlast the timeouts of programs.
pub const MIN_USER_BYTES_PER_SECOND: u64 = 100 << 10;
/// Maximum time for which a user's limit holds up one request, or one MiB, in milliseconds.
pub const MAX_PACE_WAIT_MS: u64 = 10_000;
/// Maximum number of users whose traffic a leader or a client keeps apart.
pub const MAX_COUNTED_USERS: usize = 4096;

/// Maximum number of files that one session keeps open by the query `OpenFile`.
pub const MAX_OPEN_FILES: usize = 1 << 20;

/// As the group of a new inode: that of its directory. POSIX has no group with this number. Not for delegated operations.
pub const DIRECTORY_GID: u32 = u32::MAX;

/// Level of the commands that this program supports. A client sends a command only if the cluster has its level. Each
/// release has one level, which all its additions share; `docs/upgrading.md` has the table.
pub const FEATURE_LEVEL: u32 = LEVEL_0_7;
/// The lowest level that is served: that of the last release. A leader raises a lower one before it serves, so only the
/// state machine, which replays stored logs, knows the levels below.
pub const MIN_FEATURE_LEVEL: u32 = LEVEL_0_6;
/// Feature level of version 0.7.0.
pub const LEVEL_0_7: u32 = 15;
/// Feature level of version 0.6.0.
pub const LEVEL_0_6: u32 = 14;

/// Maximum size of a commit record's operation, in bytes.
pub const MAX_COMMIT_RECORD: usize = 1024;
/// Maximum number of commit records of a session that are not applied yet, and of those that a replica keeps.
pub const MAX_COMMIT_RECORDS: usize = 256;
/// Maximum number of schedules in a cluster.
pub const MAX_SCHEDULES: usize = 1024;
/// Maximum number of snapshots or backups that one schedule keeps.
pub const MAX_SCHEDULE_KEEP: u32 = 1000;
/// Maximum time for which a snapshot is locked, in milliseconds: 100 years.
pub const MAX_SNAPSHOT_LOCK_MS: u64 = 36_525 * 86_400_000;
