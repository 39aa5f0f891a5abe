//! The index of kept records by snapshot, and of the snapshots that wait for their purge.
//!
//! A state from before the index gets it in steps, when its first snapshot is purged.

use std::ops::ControlFlow;

use crate::key;
use crate::levels::LEVEL_0_2;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Number of kept records that one command adds to the index.
const RECORDS_PER_STEP: usize = if cfg!(test) { 8 } else { 4096 };

/// Returns the key in the index for a key of the table of kept records: the snapshot moves to the front.
pub(crate) fn key_of(old: &[u8]) -> Vec<u8> {
    let mut at = old.to_vec();
    at.rotate_right(old.len().min(8));
    at
}

/// Returns the table and the key of a kept record, from its key in the index.
pub(crate) fn parts(at: &[u8]) -> Option<(Table, &[u8])> {
    Some((Table::from_number(*at.get(8)?)?, at.get(9..)?))
}

/// Returns the key that marks a removed snapshot. No snapshot has the number 0.
pub(crate) fn removed(seq: u64) -> [u8; 16] {
    key::two(0, !seq)
}

/// Adds a key to the index, if the cluster has one. Of a `kept` value, it has the byte that tells whether there was a record.
pub(super) fn add(batch: &mut Batch, at: &[u8], kept: &[u8]) {
    if batch.meta.feature_level >= LEVEL_0_2 {
        batch.set(Table::SnapshotIndex, at, Vec::from_iter(kept.first().copied()));
    }
}

/// Removes a key from the index, if the cluster has one.
pub(super) fn remove(batch: &mut Batch, at: &[u8]) {
    if batch.meta.feature_level >= LEVEL_0_2 {
        batch.remove(Table::SnapshotIndex, at);
    }
}

/// Returns at most `limit` keys of the index that begin with a number.
pub(super) fn keys(view: &dyn View, first: u64, limit: usize) -> Result<Vec<Vec<u8>>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::SnapshotIndex, &key::one(first), &key::after(first), &mut |at, _| {
        found.push(at.to_vec());
        if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

/// Adds the next kept records to the index, if the cluster can have it and any are missing. Returns whether it did.
pub(crate) fn extend(batch: &mut Batch) -> Result<bool, StoreError> {
    if batch.meta.feature_level < LEVEL_0_2 || batch.meta.history_indexed {
        return Ok(false);
    }
    let mut found = Vec::new();
    batch.scan(Table::SnapshotHistory, &batch.meta.history_cursor, &[], &mut |at, kept| {
        found.push((at.to_vec(), kept.first().copied()));
        if found.len() <= RECORDS_PER_STEP { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    let next = if found.len() > RECORDS_PER_STEP { found.pop().map(|(at, _)| at) } else { None };
    found.iter().for_each(|(old, mark)| add(batch, &key_of(old), mark.as_slice()));
    batch.meta.history_indexed = next.is_none();
    batch.meta.history_cursor = next.unwrap_or_default().into();
    Ok(true)
}
