//! Reads the store's records by their keys.

use std::ops::ControlFlow;

use cairn_proto::fs::{Attr, FileKind};
use cairn_proto::store::{Chunk, Datanode, Dentry, DirUsage, Inode, Meta, Session, Snapshot};
use prost::Message;

use crate::key;
use crate::store::{StoreError, Table, View};

/// An inode with its number.
#[derive(Clone)]
pub(crate) struct InodeRef {
    pub id: u64,
    pub inode: Inode,
}

/// Decodes a record of `table`; a record that does not decode is damage.
pub fn decode<M: Message + Default>(table: Table, bytes: &[u8]) -> Result<M, StoreError> {
    M::decode(bytes).map_err(|error| StoreError::Damaged(format!("table {}: {error}", table.name())))
}

/// Returns the record under a key.
pub(crate) fn record<M: Message + Default>(
    view: &dyn View,
    table: Table,
    key: &[u8],
) -> Result<Option<M>, StoreError> {
    let mut record = None;
    view.get_with(table, key, &mut |bytes| record = Some(decode(table, bytes)))?;
    record.transpose()
}

/// Returns identity, allocator marks and totals; `None` until the cluster is formed.
pub fn meta(view: &dyn View) -> Result<Option<Meta>, StoreError> {
    record(view, Table::Meta, b"")
}

/// Returns an inode.
pub fn inode(view: &dyn View, id: u64) -> Result<Option<Inode>, StoreError> {
    Ok(restorable_inode(view, id)?.filter(|inode| inode.retained.is_none()))
}

/// Returns an inode, also one that only removed names keep. Its bytes need their protection like any others.
pub fn restorable_inode(view: &dyn View, id: u64) -> Result<Option<Inode>, StoreError> {
    Ok(stored_inode(view, id)?.filter(|inode| !is_deleted(inode)))
}

/// Returns the record of an inode, also that of a deleted file whose extents are not freed yet.
pub(crate) fn stored_inode(view: &dyn View, id: u64) -> Result<Option<Inode>, StoreError> {
    record(view, Table::Inode, &key::one(id))
}

/// Whether a record is that of a deleted file.
pub(crate) fn is_deleted(inode: &Inode) -> bool {
    inode.backlog.as_ref().is_some_and(|backlog| backlog.deleted)
}

/// Returns the entry under a name in a directory.
pub fn dentry(view: &dyn View, parent: u64, name: &[u8]) -> Result<Option<Dentry>, StoreError> {
    record(view, Table::Dentry, &key::named(parent, name))
}

/// Returns the usage record of a directory.
pub fn tree(view: &dyn View, id: u64) -> Result<Option<DirUsage>, StoreError> {
    record(view, Table::DirUsage, &key::one(id))
}

/// Returns a chunk.
pub fn chunk(view: &dyn View, id: u64) -> Result<Option<Chunk>, StoreError> {
    record(view, Table::Chunk, &key::one(id))
}

/// Chunks with their ids, in the order of these.
pub type Chunks = Vec<(u64, Chunk)>;

/// Returns up to `limit` chunks from the id `from` on, and the id of the next one, if there is one.
pub fn chunks_from(view: &dyn View, from: u64, limit: usize) -> Result<(Chunks, Option<u64>), StoreError> {
    let (mut read, mut next) = (Vec::new(), None);
    view.scan(Table::Chunk, &key::one(from), &[], &mut |at, value| {
        let id = key::number(at, 0).unwrap_or(0);
        if read.len() == limit {
            next = Some(id);
            return ControlFlow::Break(());
        }
        read.push(decode(Table::Chunk, value).map(|chunk| (id, chunk)));
        ControlFlow::Continue(())
    })?;
    Ok((read.into_iter().collect::<Result<_, _>>()?, next))
}

/// Returns up to `limit` second numbers of the keys of `table` whose first number is `first`, from `from` on and below
/// `next`; 0 is no end.
pub fn seconds_between(
    view: &dyn View,
    (table, first): (Table, u64),
    (from, next): (u64, u64),
    limit: usize,
) -> Result<Vec<u64>, StoreError> {
    let end = if next == 0 { key::after(first) } else { key::two(first, next).to_vec() };
    let mut found = Vec::new();
    view.scan(table, &key::two(first, from), &end, &mut |at, _| {
        if found.len() >= limit {
            return ControlFlow::Break(());
        }
        found.extend(key::number(at, 1));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Whether nothing needs a chunk: no file or snapshot references a byte of it, and it is in no stripe.
pub fn is_dead(chunk: &Chunk) -> bool {
    chunk.live_bytes == 0 && chunk.kept_bytes == 0 && chunk.stripe.is_none()
}

/// Returns a snapshot by its number, also a removed one that is not purged yet.
pub fn snapshot(view: &dyn View, seq: u64) -> Result<Option<Snapshot>, StoreError> {
    record(view, Table::Snapshot, &key::descending(seq))
}

/// Returns a datanode by its number.
pub fn datanode(view: &dyn View, node: u32) -> Result<Option<Datanode>, StoreError> {
    record(view, Table::Datanode, &key::node(node))
}

/// Returns a datanode by its uuid, with its number.
pub fn datanode_by_uuid(view: &dyn View, uuid: &str) -> Result<Option<(u32, Datanode)>, StoreError> {
    let number = view.get(Table::DatanodeUuid, uuid.as_bytes())?.and_then(|bytes| key::number(&bytes, 0));
    let Some(node) = number.map(|number| number as u32) else { return Ok(None) };
    Ok(datanode(view, node)?.map(|record| (node, record)))
}

/// Returns a session.
pub fn session(view: &dyn View, id: u64) -> Result<Option<Session>, StoreError> {
    record(view, Table::Session, &key::one(id))
}

/// Returns every datanode that is registered and not forgotten, by number.
pub fn datanodes(view: &dyn View) -> Result<Vec<(u32, Datanode)>, StoreError> {
    let mut raw = Vec::new();
    view.scan(Table::Datanode, &[], &[], &mut |key, value| {
        raw.push((key::number(key, 0).unwrap_or(0) as u32, value.to_vec()));
        ControlFlow::Continue(())
    })?;
    raw.into_iter().map(|(node, value)| Ok((node, decode(Table::Datanode, &value)?))).collect()
}

/// Returns the id of every session.
pub fn sessions(view: &dyn View) -> Result<Vec<u64>, StoreError> {
    let mut ids = Vec::new();
    view.scan(Table::Session, &[], &[], &mut |key, _| {
        ids.extend(key::number(key, 0));
        ControlFlow::Continue(())
    })?;
    Ok(ids)
}

/// Returns the open chunks of a session.
pub fn chunks_of_session(view: &dyn View, session: u64) -> Result<Vec<u64>, StoreError> {
    seconds(view, Table::SessionChunk, session)
}

/// Returns the second numbers of all keys of `table` whose first number is `first`.
pub(crate) fn seconds(view: &dyn View, table: Table, first: u64) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    view.scan(table, &key::one(first), &key::after(first), &mut |key, _| {
        found.extend(key::number(key, 1));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Returns the attributes of an inode as clients see them.
pub fn attr(id: u64, inode: &Inode) -> Attr {
    Attr {
        inode: id,
        kind: inode.kind,
        mode: inode.mode,
        uid: inode.uid,
        gid: inode.gid,
        nlink: inode.nlink,
        size: if inode.kind() == FileKind::Symlink { inode.target.len() as u64 } else { inode.size },
        allocated: inode.allocated,
        atime_ns: inode.atime_ns,
        mtime_ns: inode.mtime_ns,
        ctime_ns: inode.ctime_ns,
        rdev: inode.rdev,
        replication: inode.replication,
        coding: inode.coding,
        tiering: inode.tiering,
        version: inode.version,
        acl: !inode.access_acl.is_empty() || !inode.default_acl.is_empty(),
        // Clients of version 0.2.0 take an inode with this flag for a directory.
        delegated: inode.delegated_to != 0 && inode.kind() == FileKind::Directory,
        block_size: inode.block_size,
        overwrites: inode.overwrites,
        has_tail: inode.tail.is_some_and(|tail| tail.chunk != 0),
        has_snapshots: false,
        in_rewrite: !inode.rewriters.is_empty(),
    }
}
