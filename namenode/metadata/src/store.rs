//! The store that holds the namespace: ordered tables of bytes, behind three small traits.
//!
//! This crate reads through [`View`] and changes through [`Txn`]; the namenode owns transactions, durability
//! and snapshots ([`Store`]). Keys are big-endian, so that byte order is numeric order.

use std::ops::ControlFlow;

/// A table of the store. Keys and values are described in `docs/internals/formats/store.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Table {
    /// `""` -> `Meta`.
    Meta = 0,
    /// inode -> `Inode`.
    Inode = 1,
    /// (parent inode, name) -> `Dentry`.
    Dentry = 2,
    /// (inode, end of the extent in the file) -> `ExtentTail`, for files with more extents than fit the
    /// inode. Keyed by its end, so that a forward scan from any offset meets the extent that covers it first.
    Extent = 3,
    /// chunk -> `Chunk`.
    Chunk = 4,
    /// (chunk, chunk offset, inode, file offset) -> length: the extents of files in a chunk.
    ChunkRef = 5,
    /// (node, chunk) -> `""`: replicas that a datanode holds, or has to delete.
    NodeChunk = 6,
    /// node -> `Datanode`.
    Datanode = 7,
    /// datanode uuid -> node.
    DatanodeUuid = 8,
    /// session -> `Session`.
    Session = 9,
    /// (session, seq) -> `Outcome`.
    Outcome = 10,
    /// (session, chunk) -> `""`: open chunks of a session.
    SessionChunk = 11,
    /// (inode, session) -> count of opens.
    OpenInode = 12,
    /// (session, inode) -> `""`: the reverse index.
    SessionInode = 13,
    /// (inode, name) -> value of an extended attribute.
    Xattr = 14,
    /// Owned by the namenode: applied log id, membership, snapshot id.
    Raft = 15,
    /// (inode, session, owner, kind) -> `Locks`.
    Lock = 16,
    /// (session, inode) -> count of locked ranges in the file; (session) -> count of all its locked ranges.
    SessionLock = 17,
    /// directory -> `DirUsage`: the sums over everything below it.
    DirUsage = 18,
    /// (inode, directory) -> count of the file's names in the directory, for files with several names.
    HardLinkParent = 19,
    /// directory -> `Portions`: directories with a quota.
    Quota = 20,
    /// directory -> `Trash`: the directories that hold the items of the trash.
    Trash = 21,
    /// snapshot, descending -> `Snapshot`.
    Snapshot = 22,
    /// (directory, name) -> snapshot: all but removed ones.
    SnapshotName = 23,
    /// (table, key, snapshot) -> the record under the key before its first change after that snapshot.
    SnapshotHistory = 24,
    /// (list, chunk) -> `""`: the chunks that may need work, by its kind.
    ChunkList = 25,
    /// (node, range of chunks) -> digest of its replicas there; (node) -> bytes of all its sealed replicas.
    NodeSummary = 26,
    /// inode -> `""`: files with a backlog.
    Backlog = 27,
    /// (snapshot, table, key) -> the first byte of the kept value; (0, snapshot, descending) -> `""`: removed snapshots.
    SnapshotIndex = 28,
    /// slot -> snapshot, if the two differ, or the slot is to stay free for another round.
    SnapshotSlot = 29,
    /// The certificate authority, the holders of its certificates, and tokens.
    Authority = 30,
    /// (chunk, chunk offset, length, key in [`Table::SnapshotHistory`]) -> `""`: the kept extents in a chunk.
    KeptRef = 31,
    /// (path, number, descending) -> `RemovedName`; (1, number) -> that key.
    Removed = 32,
}

impl Table {
    /// Every table, in order of number.
    pub const ALL: [Table; 33] = [
        Table::Meta,
        Table::Inode,
        Table::Dentry,
        Table::Extent,
        Table::Chunk,
        Table::ChunkRef,
        Table::NodeChunk,
        Table::Datanode,
        Table::DatanodeUuid,
        Table::Session,
        Table::Outcome,
        Table::SessionChunk,
        Table::OpenInode,
        Table::SessionInode,
        Table::Xattr,
        Table::Raft,
        Table::Lock,
        Table::SessionLock,
        Table::DirUsage,
        Table::HardLinkParent,
        Table::Quota,
        Table::Trash,
        Table::Snapshot,
        Table::SnapshotName,
        Table::SnapshotHistory,
        Table::ChunkList,
        Table::NodeSummary,
        Table::Backlog,
        Table::SnapshotIndex,
        Table::SnapshotSlot,
        Table::Authority,
        Table::KeptRef,
        Table::Removed,
    ];

    /// Returns the table's name on disk.
    pub fn name(self) -> &'static str {
        match self {
            Table::Meta => "meta",
            Table::Inode => "inode",
            Table::Dentry => "dentry",
            Table::Extent => "extent",
            Table::Chunk => "chunk",
            Table::ChunkRef => "chunk_ref",
            Table::NodeChunk => "node_chunk",
            Table::Datanode => "datanode",
            Table::DatanodeUuid => "datanode_uuid",
            Table::Session => "session",
            Table::Outcome => "outcome",
            Table::SessionChunk => "session_chunk",
            Table::OpenInode => "open_inode",
            Table::SessionInode => "session_inode",
            Table::Xattr => "xattr",
            Table::Raft => "raft",
            Table::Lock => "lock",
            Table::SessionLock => "session_lock",
            Table::DirUsage => "tree",
            Table::HardLinkParent => "link",
            Table::Quota => "quota",
            Table::Trash => "trash",
            Table::Snapshot => "snapshot",
            Table::SnapshotName => "snapshot_name",
            Table::SnapshotHistory => "old",
            Table::ChunkList => "chunk_list",
            Table::NodeSummary => "node_summary",
            Table::Backlog => "backlog",
            Table::SnapshotIndex => "snapshot_index",
            Table::SnapshotSlot => "snapshot_slot",
            Table::Authority => "authority",
            Table::KeptRef => "kept_ref",
            Table::Removed => "removed",
        }
    }

    /// Returns the table with this number.
    pub fn from_number(number: u8) -> Option<Table> {
        Table::ALL.get(usize::from(number)).copied()
    }
}

/// The store could not read or write, or holds bytes that do not decode. This stops the namenode.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The storage engine failed.
    #[error("store: {0}")]
    Engine(String),
    /// A record does not decode, or an index and its record disagree.
    #[error("store is damaged: {0}")]
    Damaged(String),
}

/// Function that a scan calls with each key and value, until it breaks.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Function that a lookup calls with the value, if there is one.
pub type Found<'a> = &'a mut dyn FnMut(&[u8]);

/// A consistent view of the tables.
pub trait View {
    /// Calls `found` with the value under `key`, without copying it.
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError>;

    /// Returns the value under `key`.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let mut copy = None;
        self.get_with(table, key, &mut |value| copy = Some(value.to_vec()))?;
        Ok(copy)
    }

    /// Visits every pair with `start <= key < end` in key order until `visit` breaks.
    /// An empty `end` means the table's end.
    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError>;

    /// Returns the session that reads; 0: a client without one; `None`: the cluster itself, which no
    /// delegation restricts.
    fn caller_session(&self) -> Option<u64> {
        None
    }

    /// Whether the reader does without what another session has buffered for a file that is delegated by itself.
    fn skips_buffered(&self) -> bool {
        false
    }

    /// Returns the directory that the reader is confined to.
    fn confinement(&self) -> Option<&crate::Confinement> {
        None
    }

    /// Returns the snapshot whose state this view has; `None`: the current state.
    fn snapshot(&self) -> Option<u64> {
        None
    }
}

/// Visits a range of `base`, with changed values in place of its own (`None`: removed). `changed` has those of the
/// range, in key order.
pub fn scan_changed<'a>(
    base: &dyn View,
    (table, start, end): (Table, &[u8], &[u8]),
    changed: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    visit: Visit<'_>,
) -> Result<ControlFlow<()>, StoreError> {
    let mut changed = changed.peekable();
    let mut flow = ControlFlow::Continue(());
    base.scan(table, start, end, &mut |key, value| {
        while let Some((own, new)) = changed.next_if(|(own, _)| *own <= key) {
            if let Some(new) = new {
                flow = visit(own, new);
            }
            if flow.is_break() || own == key {
                return flow;
            }
        }
        flow = visit(key, value);
        flow
    })?;
    for (own, new) in changed {
        if flow.is_break() {
            break;
        }
        if let Some(new) = new {
            flow = visit(own, new);
        }
    }
    Ok(flow)
}

/// A view that can be changed. Changes are seen by later reads of the same transaction.
pub trait Txn: View {
    /// Sets the value under `key`.
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError>;
    /// Removes `key`; a missing key is no error.
    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError>;
}

/// Durability of a committed transaction when `write` returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Later views see the transaction, but a crash may lose it. The Raft log has it.
    Applied,
    /// The transaction is synced to disk, and so is every earlier one.
    Durable,
}

/// A body run inside a read transaction.
pub type ReadBody<'a> = &'a mut dyn FnMut(&dyn View) -> Result<(), StoreError>;
/// A body run inside a write transaction; an error rolls back.
pub type WriteBody<'a> = &'a mut dyn FnMut(&mut dyn Txn) -> Result<(), StoreError>;

/// A storage engine.
pub trait Store: Send + Sync + 'static {
    /// Runs `body` over a consistent view.
    fn read(&self, body: ReadBody<'_>) -> Result<(), StoreError>;
    /// Runs `body` in a transaction and commits it if it succeeds. There is one writer at a time.
    fn write(&self, durability: Durability, body: WriteBody<'_>) -> Result<(), StoreError>;
    /// Returns a consistent view that stays valid while writing goes on.
    fn snapshot(&self) -> Result<Box<dyn View + Send>, StoreError>;
}
