//! How many removed names the store may have. Young names and tombstones have shares of their own, so they displace no others.

use cairn_proto::store::{Meta, RemovedTotals, Tombstone};
use cairn_proto::trash::MAX_NAMES_SETTING;

use super::DEFAULT_MAX_NAMES;
use crate::settings;

/// The limit on the names also allows so many bytes of records for each: paths and attributes may be long.
const RECORD_BYTES_PER_NAME: u64 = 1024;
/// Young names may always be as many as the limit divided by this, and so may their tombstones.
const YOUNG_SHARE: u64 = 4;

fn max_names(meta: &Meta) -> u64 {
    settings::value(meta, MAX_NAMES_SETTING).unwrap_or(DEFAULT_MAX_NAMES)
}

fn exceeds(names: u64, record_bytes: u64, most: u64) -> bool {
    names > most || record_bytes > most * RECORD_BYTES_PER_NAME
}

/// Whether there are too many ordinary names.
pub(super) fn exceeds_limit(meta: &Meta, totals: &RemovedTotals) -> bool {
    let names = totals.names.saturating_sub(totals.young_names + totals.tombstones);
    let record_bytes =
        totals.record_bytes.saturating_sub(totals.young_record_bytes + totals.tombstone_record_bytes);
    exceeds(names, record_bytes, max_names(meta))
}

/// Whether there are too many young names. They have the room that the others leave, and their share.
pub(super) fn exceeds_young_limit(meta: &Meta, totals: &RemovedTotals) -> bool {
    let most = max_names(meta);
    exceeds(totals.names - totals.tombstones, totals.record_bytes - totals.tombstone_record_bytes, most)
        && exceeds(totals.young_names, totals.young_record_bytes, most.div_ceil(YOUNG_SHARE))
}

/// Whether there is room for a further tombstone.
pub(super) fn has_room_for(meta: &Meta, tombstone: Tombstone) -> bool {
    let totals = meta.removed.unwrap_or_default();
    let most = if tombstone.is_early { max_names(meta) } else { max_names(meta).div_ceil(YOUNG_SHARE) };
    !exceeds(totals.tombstones + 1, totals.tombstone_record_bytes, most)
}
