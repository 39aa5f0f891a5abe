//! The feature levels that are replayed, but never served.
//!
//! A stored log can hold commands of any of them, and records no outcomes. So the state machine keeps each level's
//! rules: today's would give other results, such as other inode numbers.

/// Feature level of version 0.5.0.
pub const LEVEL_0_5: u32 = 13;
/// Feature level of version 0.4.0.
pub const LEVEL_0_4: u32 = 12;
/// Feature level of version 0.3.0.
pub const LEVEL_0_3: u32 = 11;
/// Feature level of version 0.2.0.
pub const LEVEL_0_2: u32 = 10;

// Before version 0.2.0, additions had levels of their own, and a cluster may be at any of them.

/// Feature level from which on a file without names is kept until the leader has it deleted, because clients
/// may have it open by the query `OpenFile`.
pub const OPEN_BY_QUERY: u32 = 2;
/// Feature level from which on existing directories can be delegated.
pub const DELEGATED_TREES: u32 = 3;
/// Feature level from which on a file can have a block size for HDFS's clients.
pub const BLOCK_SIZES: u32 = 4;
/// Feature level from which on a new file can begin with a lock, a commit can depend on one, and a lock can pass to
/// another session.
pub const WRITER_LOCKS: u32 = 5;
/// Feature level from which on a command can have a client's own number, by which it is known in another session.
pub const REPEATED_CALLS: u32 = 5;
/// Feature level from which on events are recorded.
pub const EVENTS: u32 = 6;
/// Feature level from which on a chunk of several files loses replicas that none of them wants any more.
pub const SHARED_CHUNKS: u32 = 6;
/// Feature level from which on a commit counts once its record is on the disks of a write chain.
pub const COMMIT_RECORDS: u32 = 7;
/// Feature level from which on files can be erasure-coded, and directories have a policy for what is created in them.
pub const CODINGS: u32 = 7;
/// Feature level from which on mutations can be applied together, and queries return extended attributes with others.
pub const TRANSACTIONS: u32 = 8;
/// Feature level from which on a create can replace a file.
pub const REPLACING_CREATES: u32 = 9;
/// Feature level from which on a move to the trash can refuse a directory.
pub const FILE_DISCARDS: u32 = 9;
