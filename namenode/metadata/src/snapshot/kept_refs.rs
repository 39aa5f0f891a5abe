//! The index of kept extents by chunk, with which compaction moves the bytes of snapshots.
//!
//! It exists from feature level 11 on. A state from before gets it in steps, and until then its kept bytes stay in place.

use std::ops::ControlFlow;

use cairn_proto::fs::{ChunkPiece, Extent};
use cairn_proto::store::{ExtentTail, Inode, Meta};
use prost::Message;

use crate::data::policy::{self, Policy};
use crate::data::tiers;
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_3;
use crate::snapshot::copy_on_write;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Number of kept records that one command adds to the index.
const RECORDS_PER_STEP: usize = if cfg!(test) { 8 } else { 4096 };
/// Length of the numbers before the kept record's key, in bytes.
const PREFIX: usize = 24;

/// Whether the cluster can have the index, and records may be missing in it.
pub fn is_due(meta: &Meta) -> bool {
    meta.feature_level >= LEVEL_0_3 && !meta.kept_refs_indexed
}

/// Returns at most `limit` chunks with kept extents, from the id `from` on.
pub fn chunks(view: &dyn View, from: u64, limit: usize) -> Result<Vec<u64>, StoreError> {
    let (mut found, mut next) = (Vec::new(), Some(from));
    while let Some(from) = next.take().filter(|_| found.len() < limit) {
        view.scan(Table::KeptRef, &key::one(from), &[], &mut |at, _| {
            found.extend(key::number(at, 0));
            next = key::number(at, 0).and_then(|chunk| chunk.checked_add(1));
            ControlFlow::Break(())
        })?;
    }
    Ok(found)
}

/// Returns the key in the index for an extent of the record that is kept under `old`.
pub(crate) fn key_of(extent: &Extent, old: &[u8]) -> Vec<u8> {
    [&key::two(extent.chunk, extent.chunk_offset)[..], &key::one(extent.length), old].concat()
}

pub(super) fn add(batch: &mut Batch, extent: &Extent, old: &[u8]) {
    if batch.meta.feature_level >= LEVEL_0_3 {
        batch.set(Table::KeptRef, &key_of(extent, old), Vec::new());
    }
}

pub(super) fn remove(batch: &mut Batch, extent: &Extent, old: &[u8]) {
    if batch.meta.feature_level >= LEVEL_0_3 {
        batch.remove(Table::KeptRef, &key_of(extent, old));
    }
}

fn damaged(old: &[u8]) -> StoreError {
    StoreError::Damaged(format!("table old: key {old:?}"))
}

fn parts(old: &[u8]) -> Result<(Table, &[u8], u64), StoreError> {
    let (table, key, seq) = key::parts_of_old(old).ok_or_else(|| damaged(old))?;
    Ok((Table::from_number(table).ok_or_else(|| damaged(old))?, key, seq))
}

/// Returns the table, the file and the snapshot of the kept record that a key of the index leads to.
pub(crate) fn owner(at: &[u8]) -> Result<(Table, u64, u64), StoreError> {
    let old = at.get(PREFIX..).unwrap_or_default();
    let (table, key, seq) = parts(old)?;
    Ok((table, key::number(key, 0).ok_or_else(|| damaged(old))?, seq))
}

/// Adds the next kept records to the index, if any may be missing.
pub(crate) fn extend(batch: &mut Batch) -> Result<(), StoreError> {
    if !is_due(&batch.meta) {
        return Ok(());
    }
    let mut found = Vec::new();
    // Extended attributes follow the tables with extents.
    batch.scan(
        Table::SnapshotHistory,
        &batch.meta.kept_refs_cursor,
        &[Table::Xattr as u8],
        &mut |old, kept| {
            found.push((old.to_vec(), kept.to_vec()));
            if found.len() <= RECORDS_PER_STEP { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        },
    )?;
    let next = if found.len() > RECORDS_PER_STEP { found.pop().map(|(old, _)| old) } else { None };
    for (old, kept) in found {
        for extent in copy_on_write::extents(parts(&old)?.0, copy_on_write::record(&kept))? {
            add(batch, &extent, &old);
        }
    }
    batch.meta.kept_refs_indexed = next.is_none();
    batch.meta.kept_refs_cursor = next.unwrap_or_default().into();
    Ok(())
}

/// Returns where the piece puts a range of a chunk, if it has all of it. A kept extent cannot be cut: its parts would need
/// keys that other snapshots read, too.
fn new_offset(piece: &ChunkPiece, chunk: u64, offset: u64, length: u64) -> Option<u64> {
    let skipped = offset.checked_sub(piece.offset).filter(|_| chunk == piece.chunk)?;
    (skipped + length <= piece.length).then(|| piece.new_offset + skipped)
}

/// Returns the keys of the kept records for at most `limit` extents that lie in a piece.
pub(crate) fn within(view: &dyn View, piece: &ChunkPiece, limit: usize) -> Result<Vec<Vec<u8>>, StoreError> {
    let [start, end] = [0, piece.length].map(|at| key::two(piece.chunk, piece.offset + at));
    let mut found = Vec::new();
    view.scan(Table::KeptRef, &start, &end, &mut |at, _| {
        let number = |index| key::number(at, index).unwrap_or(0);
        if new_offset(piece, piece.chunk, number(1), number(2)).is_some() {
            found.push(at.get(PREFIX..).unwrap_or_default().to_vec());
        }
        if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

/// Moves the extents of a kept record that lie in a piece to the chunk `into`. Returns their length.
pub(crate) fn repoint(batch: &mut Batch, old: &[u8], piece: &ChunkPiece, into: u64) -> ApplyResult<u64> {
    let (table, key, seq) = parts(old)?;
    let kept = batch.get(Table::SnapshotHistory, old)?.ok_or_else(|| damaged(old))?;
    let record = copy_on_write::record(&kept).ok_or_else(|| damaged(old))?;
    let mut bytes = 0;
    let mut shift = |chunk: &mut u64, offset: &mut u64, length: u64| {
        if let Some(new_offset) = new_offset(piece, *chunk, *offset, length) {
            (*chunk, *offset) = (into, new_offset);
            bytes += length;
        }
    };
    let moved = if table == Table::Inode {
        let mut inode: Inode = records::decode(table, record)?;
        inode.extents.iter_mut().for_each(|one| shift(&mut one.chunk, &mut one.chunk_offset, one.length));
        inode.encode_to_vec()
    } else {
        let mut tail: ExtentTail = records::decode(table, record)?;
        shift(&mut tail.chunk, &mut tail.chunk_offset, tail.length);
        tail.encode_to_vec()
    };
    // The old chunk serves every policy that the file has in any snapshot.
    let source = batch.chunk(piece.chunk)?;
    if source.tiers.is_some() {
        tiers::outdate(batch, into)?;
    }
    policy::raise(batch, into, Policy::of_chunk(&source))?;
    copy_on_write::release(batch, table, key, seq, &kept)?;
    copy_on_write::put(batch, table, key, seq, [&kept[..1], &moved].concat())?;
    Ok(bytes)
}
