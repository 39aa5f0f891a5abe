//! Restores by ranges of numbers, as clients up to version 0.5.0 have requested them. Logs of level 14 can hold these, too.

use std::collections::BTreeMap;

use cairn_proto::fs::{Cred, Gap, RemovedCursor, RemovedNames, RemovedStep};

use super::names::restoration::{self, Restore};
use super::names::table::{self, Entry};
use super::names::{gaps, rights};
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_5;
use crate::txn::batch::Batch;

/// Takes a step of a restore that has no list of numbers.
pub(super) fn restore_range(
    batch: &mut Batch,
    restore: &Restore<'_>,
    selection: &RemovedNames,
) -> ApplyResult<RemovedStep> {
    let (mut entries, mut next) = table::select(batch, restore.cred, selection)?;
    let top = table::path_of(&restore.from);
    entries.retain(|entry| entry.returns_with(&top));

    let mut step = restoration::Step::default();
    let mut previous = selection.cursor.as_ref().map(|cursor| table::path_in(&cursor.after));
    for entry in &entries {
        let former = entry.path();
        let target = restore.target_of(&former)?;

        // A program may have removed one name several times. The last version comes first, and the others stay.
        let is_repeated = previous.replace(former.clone()).as_ref() == Some(&former);
        let is_superseded =
            is_repeated && entry.record.directory.is_none() && batch.meta.feature_level >= LEVEL_0_5;
        let stays = is_superseded || is_placeholder(batch, restore, entry, selection.first)?;
        if !stays && restore.take(batch, entry, &target, &mut step)?.is_break() {
            break;
        }

        step.done.gaps.extend(gaps_of(batch, restore.cred, entry));
        if !step.pass(target.len()) {
            break;
        }
    }

    if step.passed < entries.len() {
        let after = entries[step.passed - 1].key.clone().into();
        next = Some(RemovedCursor { after, ..RemovedCursor::default() });
    }
    let next = next.map(|cursor| RemovedCursor { first_inode: restore.first_inode, ..cursor });
    Ok(RemovedStep { next, gaps: summed(step.done.gaps), ..step.done })
}

/// Whether a name is a new, empty directory in the place of one that the same removal had taken with its entries.
fn is_placeholder(batch: &Batch, restore: &Restore<'_>, entry: &Entry, first: u64) -> ApplyResult<bool> {
    if !entry.record.is_young || entry.record.directory.is_none() {
        return Ok(false);
    }

    let oldest = table::next_at(batch, &entry.path(), first.saturating_sub(1))?;
    Ok(oldest.is_some_and(|Entry { record, .. }| {
        record.entries.is_some()
            && record.remover == entry.record.remover
            && rights::could_remove(restore.cred, &record, restore.from.len())
    }))
}

/// Lists what a name adds to the gaps of a restore: it fills one in its directory, and opens one for each of its own entries.
fn gaps_of(batch: &Batch, cred: &Cred, name: &Entry) -> Vec<Gap> {
    let Some(remover) = name.record.remover else { return Vec::new() };
    let path = name.path();

    let filled = Gap { path: table::parent_of(&path).to_vec().into(), remover, entries: -1, cause: 0 };
    let opened = name.record.entries.map(|taken| Gap {
        path: path.into(),
        remover,
        entries: taken.count as i64,
        cause: gaps::cause(&batch.meta, cred, &name.record).into(),
    });
    [filled].into_iter().chain(opened).collect()
}

/// Adds up the gaps of each directory, and leaves out those that cancel.
pub(crate) fn summed(gaps: impl IntoIterator<Item = Gap>) -> Vec<Gap> {
    let mut sums: BTreeMap<_, Gap> = BTreeMap::new();
    for gap in gaps {
        let sum =
            sums.entry((gap.path.clone(), gap.remover)).or_insert_with(|| Gap { entries: 0, ..gap.clone() });
        sum.entries += gap.entries;
        if sum.cause == 0 {
            sum.cause = gap.cause;
        }
    }
    sums.into_values().filter(|sum| sum.entries != 0).collect()
}
