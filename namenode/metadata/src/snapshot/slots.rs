//! The slots by which inode numbers name snapshots ([`cairn_proto::snapshot`]).
//!
//! Numbers of snapshots only grow, so slots come round again. A new snapshot skips the numbers whose slot is taken, or
//! was until lately: a mount may still have inode numbers of the removed snapshot.

use cairn_proto::snapshot::MAX_SNAPSHOTS;

use crate::levels::LEVEL_0_2;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Minimum count of numbers between the end of a snapshot and the next one in its slot.
const REST: u64 = MAX_SNAPSHOTS / 2;

/// Returns the number of the snapshot in a slot, or of none that exists.
pub(crate) fn seq_of(view: &dyn View, slot: u64) -> Result<u64, StoreError> {
    Ok(view.get(Table::SnapshotSlot, &key::one(slot))?.and_then(|seq| key::number(&seq, 0)).unwrap_or(slot))
}

/// Returns the number for a new snapshot, if there is one.
pub(super) fn take(batch: &mut Batch) -> Result<Option<u64>, StoreError> {
    let first = batch.meta.next_snapshot.max(1);
    let end = if batch.meta.feature_level < LEVEL_0_2 { MAX_SNAPSHOTS } else { key::SEQ_END };
    for seq in first..end.min(first.saturating_add(2 * MAX_SNAPSHOTS)) {
        let slot = seq % MAX_SNAPSHOTS;
        if seq != slot {
            if slot == 0 || records::snapshot(batch, seq_of(batch, slot)?)?.is_some() {
                continue;
            }
            if batch.get(Table::SnapshotSlot, &key::one(slot))?.is_some() {
                batch.remove(Table::SnapshotSlot, &key::one(slot));
                continue;
            }
            batch.set(Table::SnapshotSlot, &key::one(slot), key::one(seq).to_vec());
        }
        batch.meta.next_snapshot = seq + 1;
        return Ok(Some(seq));
    }
    Ok(None)
}

/// Frees the slot of a purged snapshot. If its turn comes too soon, a record stays in it, for which it is skipped once.
pub(super) fn release(batch: &mut Batch, seq: u64) {
    if batch.meta.feature_level < LEVEL_0_2 {
        return;
    }
    let at = key::one(seq % MAX_SNAPSHOTS);
    if seq.wrapping_sub(batch.meta.next_snapshot) % MAX_SNAPSHOTS < REST {
        batch.set(Table::SnapshotSlot, &at, key::one(seq).to_vec());
    } else {
        batch.remove(Table::SnapshotSlot, &at);
    }
}
