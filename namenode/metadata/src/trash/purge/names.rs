//! Retains the inodes of removed names, and drops both.

use std::collections::BTreeSet;

use cairn_proto::coding::Coding;
use cairn_proto::fs::{Cred, ExpireRemoved, RemovedNames, RemovedStep, outcome};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::store::{EarlyPurgeCause, Inode, RemovedName, RemovedTotals, Retained, Tombstone};

use super::early;
use super::traces::{self, Horizon};
use crate::data::tiers::Demand;
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_5;
use crate::namespace::open;
use crate::records::InodeRef;
use crate::snapshot::coverage;
use crate::store::StoreError;
use crate::trash::expiry::{expired_young, has_expired};
use crate::trash::limits::{exceeds_limit, exceeds_young_limit};
use crate::trash::names::gaps;
use crate::trash::names::table::{self, Entry, Index};
use crate::txn::batch::Batch;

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
    table::remove(batch, entry)?;
    release_inode(batch, entry)
}

/// As [`drop_name`], but leaves a tombstone if there is room for one.
fn bury(batch: &mut Batch, entry: &Entry, tombstone: Tombstone) -> ApplyResult<()> {
    if entry.record.is_journal || !traces::admits(batch, tombstone, entry.record.time_ns) {
        return drop_name(batch, entry);
    }

    let rest =
        RemovedName { inode: 0, bytes: 0, directory: None, xattrs: Vec::new(), ..entry.record.clone() };
    table::replace(batch, entry, &RemovedName { is_young: false, tombstone: Some(tombstone), ..rest });
    release_inode(batch, entry)
}

fn release_inode(batch: &mut Batch, entry: &Entry) -> ApplyResult<()> {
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
    Ok(sum_of(entries))
}

fn sum_of(entries: &[Entry]) -> RemovedStep {
    let bytes = entries.iter().map(|entry| entry.record.bytes).fold(0, u64::saturating_add);
    RemovedStep { names: entries.len() as u64, bytes, ..RemovedStep::default() }
}

/// As [`drop_names`], for the oldest. The next search begins behind them, since a scan pays for recently removed keys.
fn drop_oldest(batch: &mut Batch, entries: &[Entry]) -> ApplyResult<RemovedStep> {
    if let Some(last) = entries.last() {
        batch.meta.removed.get_or_insert_default().expired = last.number();
        traces::advance(batch, Horizon::Oldest, last.record.time_ns);
    }
    drop_names(batch, entries)
}

/// Takes a step of a user's purge.
pub(crate) fn purge(batch: &mut Batch, cred: &Cred, request: &RemovedNames) -> ApplyResult<outcome::Result> {
    if !request.numbers.is_empty() && batch.meta.feature_level >= LEVEL_0_6 {
        let found = table::select_numbers(batch, cred, request)?;
        let passed = found.len() as u32;
        let entries = Vec::from_iter(found.into_iter().flatten());
        return Ok(outcome::Result::RemovedStep(RemovedStep { passed, ..drop_names(batch, &entries)? }));
    }

    let (entries, next) = table::select(batch, cred, request)?;
    Ok(outcome::Result::RemovedStep(RemovedStep { next, ..drop_names(batch, &entries)? }))
}

/// Ends the first young names: drops those that were removed alone, and makes the others ordinary ones. Returns how many it has dropped.
fn settle_young(batch: &mut Batch, entries: &[Entry]) -> ApplyResult<usize> {
    let mut dropped = 0;
    for entry in entries {
        batch.meta.removed.get_or_insert_default().young_expired = entry.number();
        if gaps::went_with_directory(batch, &batch.meta, entry)? {
            keep_in_full(batch, entry);
            continue;
        }

        // Most are temporary files, which no restore of an old file would have selected.
        dropped += 1;
        if entry.record.overlaps_old || table::last_old(batch, entry.record.remover())?.is_some() {
            bury(batch, entry, table::tombstone_for(batch, &entry.record)?)?;
        } else {
            traces::advance(batch, Horizon::Young, entry.record.time_ns);
            drop_name(batch, entry)?;
        }
    }
    Ok(dropped)
}

fn keep_in_full(batch: &mut Batch, entry: &Entry) {
    table::replace(batch, entry, &RemovedName { is_young: false, ..entry.record.clone() });
}

/// Notes that an item has taken what was at a path, so that the young names below it stay, as those of any removed tree.
pub(in crate::trash) fn follow_item(batch: &mut Batch, path: &[u8]) -> Result<(), StoreError> {
    if batch.meta.feature_level < LEVEL_0_6 {
        return Ok(());
    }
    let totals = batch.meta.removed.get_or_insert_default();
    totals.last_old_ns = batch.now;

    if totals.young_names > 0 {
        let young = table::below(batch, path)?.into_iter().filter(|entry| entry.record.is_young);
        young.for_each(|entry| keep_in_full(batch, &entry));
    }
    Ok(())
}

/// Drops the oldest name if there are too many. Each removal does, so clients cannot outrun the leader.
pub(crate) fn evict(batch: &mut Batch) -> ApplyResult<()> {
    // Two for each new one, since those of a tree stay.
    for _ in 0..2 {
        let is_exceeded = |totals: &RemovedTotals| exceeds_young_limit(&batch.meta, totals);
        let Some(before) = batch.meta.removed.filter(is_exceeded) else { break };
        let oldest = table::young_after(batch, before.young_expired)?;
        if settle_young(batch, oldest.as_slice())? > 0 {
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
        entries.extend(table::by_number(batch, number)?.filter(|entry| entry.record.tombstone.is_none()));
    }

    if !entries.is_empty() {
        early::record(batch, EarlyPurgeCause::Datanodes)?;
    }
    for entry in &entries {
        bury(batch, entry, Tombstone { is_early: true, ..table::tombstone_for(batch, &entry.record)? })?;
    }
    Ok(sum_of(&entries))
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
