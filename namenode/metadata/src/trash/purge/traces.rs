//! What a purge leaves, from feature level 14 on, so that no restore takes a loss for a success. A user's own purge leaves nothing.

use cairn_proto::limits::{LEVEL_0_6, MAX_PATH};
use cairn_proto::store::{InodeRights, RemovedName, Tombstone, Trash};

use crate::store::StoreError;
use crate::trash::expiry::has_expired;
use crate::trash::limits;
use crate::trash::names::table::{self, Entry};
use crate::txn::batch::Batch;

/// A field of `TrashHorizon`.
#[derive(Clone, Copy)]
pub(super) enum Horizon {
    Oldest,
    Young,
    Overflow,
}

/// Notes that something which was removed at `time_ns` is gone without a tombstone.
pub(super) fn advance(batch: &mut Batch, which: Horizon, time_ns: i64) {
    if batch.meta.feature_level < LEVEL_0_6 {
        return;
    }

    let horizon = batch.meta.removed.get_or_insert_default().horizon.get_or_insert_default();
    let field = match which {
        Horizon::Oldest => &mut horizon.oldest_ns,
        Horizon::Young => &mut horizon.young_ns,
        Horizon::Overflow => &mut horizon.overflow_ns,
    };
    *field = Some(time_ns).max(*field);
}

/// Returns whether what was removed at `time_ns` may leave a tombstone. Otherwise it moves the horizon.
pub(super) fn admits(batch: &mut Batch, tombstone: Tombstone, time_ns: i64) -> bool {
    let is_admitted = batch.meta.feature_level >= LEVEL_0_6 && limits::has_room_for(&batch.meta, tombstone);
    if !is_admitted {
        advance(batch, if tombstone.is_early { Horizon::Oldest } else { Horizon::Overflow }, time_ns);
    }
    is_admitted
}

/// Leaves the trace of an item whose purge the leader begins.
pub(super) fn leave_of_item(batch: &mut Batch, number: u64, item: &Trash) -> Result<(), StoreError> {
    // Below feature level 13, a name may have got the same number.
    let is_number_free = number > batch.meta.removed.map_or(0, |totals| totals.expired)
        && table::by_number(batch, number)?.is_none();
    if has_expired(&batch.meta, item.time_ns, batch.now) || !is_number_free || item.path.len() > MAX_PATH {
        advance(batch, Horizon::Oldest, item.time_ns);
        return Ok(());
    }

    let mtime_ns = item.time_ns.saturating_add(item.date_offset_ns);
    let tombstone = Tombstone { created_ms: 0, mtime_ns, is_early: true };
    if !admits(batch, tombstone, item.time_ns) {
        return Ok(());
    }

    // Only those see it who have seen the item, and it is a removal of its own.
    let private = InodeRights { uid: item.uid, mode: 0o700, ..InodeRights::default() };
    let record = RemovedName {
        time_ns: item.time_ns,
        kind: item.kind,
        uid: item.uid,
        size: 1,
        parent: Some(private.clone()),
        guards: vec![private],
        remover: Some(number),
        tombstone: Some(tombstone),
        ..RemovedName::default()
    };
    table::add(batch, &Entry::new(&item.path, number, record));
    Ok(())
}
