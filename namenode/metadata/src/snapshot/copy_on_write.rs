//! Keeps records for the snapshots that have them, before they change.
//!
//! All changes go through [`Batch::set`] and [`Batch::remove`], which call [`before_write`] first. A record
//! is kept once for its newest snapshot, when it first changes after that. A reader of a snapshot finds the
//! first record that was kept for it or for a later one; if there is none, the record has not changed since.

use std::ops::ControlFlow;

use cairn_proto::fs::Extent;
use cairn_proto::store::{ExtentTail, Inode};
use prost::Message;

use crate::data::chunk;
use crate::levels::LEVEL_0_2;
use crate::snapshot::{coverage, history_index, kept_refs};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// First byte of a kept value: whether there was a record.
const ABSENT: u8 = 0;
const PRESENT: u8 = 1;

/// Whether records of this table are kept for snapshots.
pub(crate) fn is_kept(table: Table) -> bool {
    matches!(table, Table::Inode | Table::Dentry | Table::Extent | Table::Xattr)
}

/// Keeps the record under `key` if a snapshot has it and it is about to become another `value`.
pub(crate) fn before_write(
    batch: &mut Batch,
    table: Table,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(), StoreError> {
    if !is_kept(table) {
        return Ok(());
    }
    let old = batch.get(table, key)?;
    if old.as_deref() == value {
        return Ok(());
    }
    let Some(owner) = key::number(key, 0) else { return Ok(()) };
    let newest = match table {
        Table::Dentry => coverage::of_directory(batch, owner)?,
        Table::Inode => {
            // A new inode is in no snapshot.
            let Some(old) = &old else { return Ok(()) };
            let inode: Inode = records::decode(table, old)?;
            let next = value.map(|value| records::decode::<Inode>(table, value)).transpose()?;
            // The new record of a file that just lost a name has the last snapshot that it stays in.
            let carried = next.as_ref().map_or(0, |next| next.last_snapshot);
            let newest = coverage::of_inode(batch, owner, &inode, carried)?;
            // The list of a file's directories ends with its second name: only the new record has the one that is left.
            match next.filter(|next| inode.nlink > 1 && next.nlink == 1) {
                Some(next) if batch.meta.feature_level >= LEVEL_0_2 => {
                    newest.max(coverage::of_inode(batch, owner, &next, carried)?)
                }
                _ => newest,
            }
        }
        _ => match records::stored_inode(batch, owner)? {
            Some(inode) => coverage::of_inode(batch, owner, &inode, 0)?,
            None => 0,
        },
    };
    if newest == 0 || first(batch, table, key, newest)?.is_some() {
        return Ok(());
    }
    let mut kept = Vec::with_capacity(1 + old.as_ref().map_or(0, Vec::len));
    kept.push(if old.is_some() { PRESENT } else { ABSENT });
    kept.extend_from_slice(old.as_deref().unwrap_or_default());
    put(batch, table, key, newest, kept)
}

/// Returns the value kept under a key for a snapshot: the first one for it or for a later one.
pub(crate) fn first(
    view: &dyn View,
    table: Table,
    key: &[u8],
    seq: u64,
) -> Result<Option<Vec<u8>>, StoreError> {
    let mut found = None;
    // Longer names that begin with this one come after it.
    let (start, end) = (key::old(table as u8, key, seq), key::old(table as u8, key, key::SEQ_END));
    view.scan(Table::SnapshotHistory, &start, &end, &mut |_, value| {
        found = Some(value.to_vec());
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Returns the record in a kept value, if there was one.
pub(crate) fn record(kept: &[u8]) -> Option<&[u8]> {
    kept.split_first().filter(|(mark, _)| **mark == PRESENT).map(|(_, record)| record)
}

/// Keeps a value for a snapshot, and counts the bytes that it references.
pub(crate) fn put(
    batch: &mut Batch,
    table: Table,
    key: &[u8],
    seq: u64,
    kept: Vec<u8>,
) -> Result<(), StoreError> {
    let (at, mut bytes) = (key::old(table as u8, key, seq), 0);
    for extent in extents(table, record(&kept))? {
        kept_refs::add(batch, &extent, &at);
        chunk::count_kept(batch, extent.chunk, extent.length as i64)?;
        bytes += extent.length;
    }
    history_index::add(batch, &history_index::key_of(&at), &kept);
    batch.set(Table::SnapshotHistory, &at, kept);
    count(batch, seq, 1, bytes as i64)
}

/// Deletes a kept value.
pub(crate) fn release(
    batch: &mut Batch,
    table: Table,
    key: &[u8],
    seq: u64,
    kept: &[u8],
) -> Result<(), StoreError> {
    let (at, mut bytes) = (key::old(table as u8, key, seq), 0);
    for extent in extents(table, record(kept))? {
        kept_refs::remove(batch, &extent, &at);
        chunk::count_kept(batch, extent.chunk, -(extent.length as i64))?;
        bytes += extent.length;
    }
    batch.remove(Table::SnapshotHistory, &at);
    history_index::remove(batch, &history_index::key_of(&at));
    count(batch, seq, -1, -(bytes as i64))
}

fn count(batch: &mut Batch, seq: u64, records: i64, bytes: i64) -> Result<(), StoreError> {
    let Some(mut snapshot) = records::snapshot(batch, seq)? else {
        return Err(StoreError::Damaged(format!("something is kept for snapshot {seq}, which is gone")));
    };
    snapshot.records = snapshot.records.saturating_add_signed(records);
    snapshot.bytes = snapshot.bytes.saturating_add_signed(bytes);
    batch.set(Table::Snapshot, &key::descending(seq), snapshot.encode_to_vec());
    Ok(())
}

/// Returns the extents inside a record.
pub(crate) fn extents(table: Table, record: Option<&[u8]>) -> Result<Vec<Extent>, StoreError> {
    let Some(record) = record else { return Ok(Vec::new()) };
    Ok(match table {
        Table::Inode => {
            let inode: Inode = records::decode(table, record)?;
            if inode.spilled { Vec::new() } else { inode.extents }
        }
        Table::Extent => {
            let ExtentTail { chunk, chunk_offset, length } = records::decode(table, record)?;
            vec![Extent { file_offset: 0, chunk, chunk_offset, length }]
        }
        _ => Vec::new(),
    })
}
