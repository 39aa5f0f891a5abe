//! Retains the inodes of removed names, and drops both: on request, by age, at the limit, and for space.

use std::collections::BTreeSet;

use cairn_proto::coding::Coding;
use cairn_proto::fs::{Cred, ExpireRemoved, RemovedNames, RemovedStep, outcome};
use cairn_proto::limits::LEVEL_0_5;
use cairn_proto::store::{EarlyPurgeCause, Inode, Meta, RemovedName, RemovedTotals, Retained};
use cairn_proto::trash::{MAX_NAMES_SETTING, YOUNG_KEEP_NS};

use super::early;
use crate::data::tiers::Demand;
use crate::error::ApplyResult;
use crate::namespace::open;
use crate::records::{self, InodeRef};
use crate::settings;
use crate::snapshot::coverage;
use crate::store::{StoreError, View};
use crate::trash::names::table::{self, Entry, Index};
use crate::trash::names::{DEFAULT_MAX_NAMES, gaps};
use crate::txn::batch::Batch;

/// The limit on the names also allows so many bytes of records for each: paths and attributes may be long.
const RECORD_BYTES_PER_NAME: u64 = 1024;
/// Young names may always be as many as the limit divided by this.
const YOUNG_SHARE: u64 = 4;

/// Hides a file that would be deleted but for its removed names.
pub(crate) fn retain(batch: &mut Batch, id: u64, mut inode: Inode) -> ApplyResult<()> {
    let tier = Demand::of(&inode, batch.date).tier;
    let bytes = inode.allocated;
    let raw_bytes = match Coding::from_number(tier.coding) {
        // A snapshot would keep them.
        _ if coverage::of_inode(batch, id, &inode, 0)? != 0 => 0,
        Some(coding) => (bytes / coding.data() as u64).saturating_mul(coding.parts() as u64),
        None => bytes.saturating_mul(u64::from(tier.replication)),
    };

    let totals = batch.meta.removed.get_or_insert_default();
    totals.bytes = totals.bytes.saturating_add(bytes);
    totals.raw_bytes = totals.raw_bytes.saturating_add(raw_bytes);
    batch.meta.files -= 1;

    // No client can reach it to return its delegation.
    inode.delegated_to = 0;
    inode.former_directories.clear();
    inode.former_private_directories.clear();
    inode.retained = Some(Retained { bytes, raw_bytes });
    batch.set_inode(id, &inode);
    Ok(())
}

/// Undoes [`retain`], if the inode is retained. The caller gives it a name, or deletes it.
pub(in crate::trash) fn revive(batch: &mut Batch, inode: &mut Inode) {
    let Some(retained) = inode.retained.take() else { return };
    let totals = batch.meta.removed.get_or_insert_default();
    totals.bytes = totals.bytes.saturating_sub(retained.bytes);
    totals.raw_bytes = totals.raw_bytes.saturating_sub(retained.raw_bytes);
    batch.meta.files += 1;
}

/// Drops a removed name, and deletes its inode if nothing else keeps that.
fn drop_name(batch: &mut Batch, entry: &Entry) -> ApplyResult<()> {
    table::remove(batch, entry);
    let id = entry.record.inode;
    if id == 0 {
        return Ok(());
    }
    let mut inode = table::inode_of(batch, &entry.record)?;
    inode.removed_names -= 1;
    if inode.removed_names == 0 && inode.retained.is_some() {
        revive(batch, &mut inode);
        return open::destroy(batch, InodeRef { id, inode });
    }
    batch.without_copy_on_write(|batch| batch.set_inode(id, &inode));
    Ok(())
}

fn drop_names(batch: &mut Batch, entries: &[Entry]) -> ApplyResult<RemovedStep> {
    entries.iter().try_for_each(|entry| drop_name(batch, entry))?;
    let bytes = entries.iter().map(|entry| entry.record.bytes).fold(0, u64::saturating_add);
    Ok(RemovedStep { names: entries.len() as u64, bytes, ..RemovedStep::default() })
}

/// As [`drop_names`], for the oldest. The next search begins behind them, since a scan pays for recently removed keys.
fn drop_oldest(batch: &mut Batch, entries: &[Entry]) -> ApplyResult<RemovedStep> {
    if let Some(last) = entries.last() {
        batch.meta.removed.get_or_insert_default().expired = last.number();
    }
    drop_names(batch, entries)
}

/// Takes a step of a user's purge.
pub(crate) fn purge(batch: &mut Batch, cred: &Cred, request: &RemovedNames) -> ApplyResult<outcome::Result> {
    let (entries, next) = table::select(batch, cred, request)?;
    Ok(outcome::Result::RemovedStep(RemovedStep { next, ..drop_names(batch, &entries)? }))
}

/// Ends the first young names: drops those that were removed alone, and makes the others ordinary ones.
fn settle_young(batch: &mut Batch, entries: &[Entry]) -> ApplyResult<()> {
    for entry in entries {
        batch.meta.removed.get_or_insert_default().young_expired = entry.number();
        if gaps::went_with_directory(batch, entry)? {
            table::replace(batch, entry, &RemovedName { is_young: false, ..entry.record.clone() });
        } else {
            drop_name(batch, entry)?;
        }
    }
    Ok(())
}

fn max_names(meta: &Meta) -> u64 {
    settings::value(meta, MAX_NAMES_SETTING).unwrap_or(DEFAULT_MAX_NAMES)
}

fn exceeds(names: u64, record_bytes: u64, most: u64) -> bool {
    names > most || record_bytes > most * RECORD_BYTES_PER_NAME
}

/// Whether there are too many names. Young ones do not count, so that they displace no others.
fn exceeds_limit(meta: &Meta, totals: &RemovedTotals) -> bool {
    let names = totals.names.saturating_sub(totals.young_names);
    exceeds(names, totals.record_bytes.saturating_sub(totals.young_record_bytes), max_names(meta))
}

/// Whether there are too many young names. They have the room that the others leave, and a share of their own.
fn exceeds_young_limit(meta: &Meta, totals: &RemovedTotals) -> bool {
    let most = max_names(meta);
    exceeds(totals.names, totals.record_bytes, most)
        && exceeds(totals.young_names, totals.young_record_bytes, most.div_ceil(YOUNG_SHARE))
}

/// Whether the time of a name that was removed at `time_ns` is over.
pub(in crate::trash) fn has_expired(meta: &Meta, time_ns: i64, now_ns: i64) -> bool {
    meta.trash_keep_ns > 0 && now_ns.saturating_sub(time_ns) >= meta.trash_keep_ns
}

/// Returns the first young names, up to the number `last`, whose shorter time is over.
fn expired_young(view: &dyn View, last: u64, now_ns: i64) -> Result<Vec<Entry>, StoreError> {
    let is_due = |entry: &Entry| entry.number() <= last && now_ns - entry.record.time_ns >= YOUNG_KEEP_NS;
    table::oldest(view, Index::Young, is_due)
}

/// Drops the oldest name if there are too many. Each removal does, so clients cannot outrun the leader.
pub(crate) fn evict(batch: &mut Batch) -> ApplyResult<()> {
    // Two for each new one, since those of a tree stay.
    for _ in 0..2 {
        let is_exceeded = |totals: &RemovedTotals| exceeds_young_limit(&batch.meta, totals);
        let Some(before) = batch.meta.removed.filter(is_exceeded) else { break };
        let oldest = table::young_after(batch, before.young_expired)?;
        settle_young(batch, oldest.as_slice())?;
        if batch.meta.removed.is_some_and(|after| after.names < before.names) {
            early::record(batch, EarlyPurgeCause::YoungNameLimit)?;
        }
    }

    if let Some(totals) = batch.meta.removed.filter(|totals| exceeds_limit(&batch.meta, totals)) {
        let oldest = table::first_after(batch, totals.expired)?;
        drop_oldest(batch, oldest.as_slice())?;
        early::record(batch, EarlyPurgeCause::NameLimit)?;
    }
    Ok(())
}

/// Takes a step of the leader.
pub(crate) fn expire(batch: &mut Batch, request: &ExpireRemoved) -> ApplyResult<outcome::Result> {
    let has_new_forms = batch.meta.feature_level >= LEVEL_0_5;
    let done = if has_new_forms && !request.numbers.is_empty() {
        give_way(batch, &request.numbers)?
    } else if has_new_forms && request.is_young {
        let due = expired_young(batch, request.last, batch.now)?;
        settle_young(batch, &due)?;
        RemovedStep { names: due.len() as u64, ..RemovedStep::default() }
    } else {
        expire_oldest(batch, request)?
    };
    Ok(outcome::Result::RemovedStep(done))
}

/// Drops the names that the leader has chosen for their room, unless they were restored meanwhile.
fn give_way(batch: &mut Batch, numbers: &[u64]) -> ApplyResult<RemovedStep> {
    let mut entries = Vec::new();
    for &number in BTreeSet::from_iter(numbers) {
        entries.extend(table::by_number(batch, number)?);
    }

    if !entries.is_empty() {
        early::record(batch, EarlyPurgeCause::Datanodes)?;
    }
    drop_names(batch, &entries)
}

/// The age is checked again: the retention may just have changed.
fn expire_oldest(batch: &mut Batch, request: &ExpireRemoved) -> ApplyResult<RemovedStep> {
    let is_over = |entry: &Entry| has_expired(&batch.meta, entry.record.time_ns, batch.now);
    let is_due = |entry: &Entry| entry.number() <= request.last && (request.is_early || is_over(entry));
    let due = table::oldest(batch, Index::All, is_due)?;

    if !due.iter().all(is_over) {
        let is_for_limit = batch.meta.removed.is_some_and(|totals| exceeds_limit(&batch.meta, &totals));
        let cause = if is_for_limit { EarlyPurgeCause::NameLimit } else { EarlyPurgeCause::Namenode };
        early::record(batch, cause)?;
    }
    drop_oldest(batch, &due)
}

/// Whether the namenodes have room for removed names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataSpace {
    /// They have.
    Enough,
    /// A namenode's disk is full.
    Full,
}

/// Returns the leader's next step by age, by the limit, or for a namenode's disk.
pub fn next_expiry(
    view: &dyn View,
    now_ns: i64,
    space: MetadataSpace,
) -> Result<Option<ExpireRemoved>, StoreError> {
    let meta = records::meta(view)?.unwrap_or_default();
    let mut left = meta.removed.unwrap_or_default();
    let lacks_room = |left: &RemovedTotals| space == MetadataSpace::Full || exceeds_limit(&meta, left);

    let is_early = lacks_room(&left);
    let due = table::oldest(view, Index::All, |entry| {
        let is_in_the_way = lacks_room(&left);
        table::count(&mut left, entry, -1);
        if is_early { is_in_the_way } else { has_expired(&meta, entry.record.time_ns, now_ns) }
    })?;
    if let Some(entry) = due.last() {
        return Ok(Some(ExpireRemoved { last: entry.number(), is_early, ..ExpireRemoved::default() }));
    }

    // While the trash is off, nothing expires.
    let young = if meta.trash_keep_ns > 0 { expired_young(view, u64::MAX, now_ns)? } else { Vec::new() };
    Ok(young.last().map(|entry| ExpireRemoved {
        last: entry.number(),
        is_young: true,
        ..ExpireRemoved::default()
    }))
}
