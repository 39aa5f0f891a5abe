//! Deletes items for good, in bounded steps.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Cred, FreeTrash, TrashPurged, outcome};
use cairn_proto::store::{EarlyPurgeCause, Trash};

use super::{early, traces};
use crate::accounting::dir_usage;
use crate::error::ApplyResult;
use crate::key;
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::namespace::removal::{MAX_REMOVED, Rule, Step};
use crate::namespace::resolve::existing;
use crate::store::{StoreError, Table};
use crate::trash::charge;
use crate::trash::expiry::{self, is_due};
use crate::trash::items::{expiring_user, hide, is_in_place, own, record};
use crate::txn::batch::Batch;

/// Removes a part of an item before it expires, for the user who discarded it.
pub(crate) fn purge_own(batch: &mut Batch, cred: &Cred, item: u64) -> ApplyResult<outcome::Result> {
    let record = own(batch, cred, item)?;
    let mut left = MAX_REMOVED;
    let user = Some(cred).filter(|cred| cred.uid != 0 && batch.meta.feature_level >= LEVEL_0_3);
    purge(batch, item, record, user, &mut left).map(outcome::Result::TrashPurged)
}

/// Removes a part of the items that are due. One that is gone, or is not due after all, is left alone: an earlier
/// leader may have sent the command, or the retention may just have changed. If an item was moved out of the trash, only
/// its record is removed.
pub(crate) fn purge_due(batch: &mut Batch, items: &[u64], for_space: bool) -> ApplyResult<outcome::Result> {
    let (mut done, mut left) = (TrashPurged { names: 0, end: true }, MAX_REMOVED);
    for &item in items {
        let Some(record) = record(batch, item)? else { continue };
        if !is_due(&batch.meta, &record, batch.now, for_space)
            && !charge::gives_way(batch, item, record.deleting, batch.now)?
        {
            continue;
        }
        if left == 0 {
            done.end = false;
        } else if is_in_place(batch, item, &record)? {
            if for_space && !is_due(&batch.meta, &record, batch.now, false) {
                early::record(batch, EarlyPurgeCause::Datanodes)?;
            }
            if !record.deleting {
                traces::leave_of_item(batch, item, &record)?;
            }
            let part = match record.uid != 0 && batch.meta.feature_level >= LEVEL_0_3 {
                true => expire(batch, item, record, &mut left)?,
                false => purge(batch, item, record, None, &mut left)?,
            };
            done = TrashPurged { names: done.names + part.names, end: part.end };
        } else {
            batch.remove(Table::Trash, &key::one(item));
            discharge(batch, item)?;
            // The record counts as a name, so that the leader continues at once.
            done.names += 1;
        }
    }
    Ok(outcome::Result::TrashPurged(done))
}

/// Takes a step of the leader, as [`expiry::Search`] has chosen it.
pub(crate) fn free(batch: &mut Batch, request: &FreeTrash) -> ApplyResult<outcome::Result> {
    if batch.meta.feature_level < LEVEL_0_2 {
        return Err(ErrorCode::NotSupported.because("some namenodes are older: upgrade them first").into());
    }
    if request.leftovers
        && let Some(place) = expiry::leftovers(batch, batch.now)?
    {
        let trees = existing(batch, &place)?;
        hide(batch, &Cred::root(), &place, &trees)?;
    }
    purge_due(batch, &request.items, request.for_space)
}

/// Removes at most `left` names and snapshots of an item, and subtracts them. `user`: who empties an own item early.
fn purge(
    batch: &mut Batch,
    item: u64,
    record: Trash,
    user: Option<&Cred>,
    left: &mut usize,
) -> ApplyResult<TrashPurged> {
    let record = Trash { deleting: true, ..record };
    batch.set_record(Table::Trash, &key::one(item), &record);
    let rule = user.map_or(Rule::Purge(record.remover.as_ref()), Rule::PurgeOwn);
    let step = Step::take(batch, rule, item, b"", *left)?;
    *left = step.left;
    let is_refused = !step.done.kept.is_empty();
    if is_refused {
        // The tree has changed since it was checked. The rest is an item of root.
        let is_kept = batch.meta.feature_level >= LEVEL_0_3;
        batch.set_record(Table::Trash, &key::one(item), &Trash { remover: None, is_kept, ..record.clone() });
    }
    Ok(TrashPurged { names: step.names, end: step.done.end && !is_refused })
}

/// As [`purge`], for a user's item that is due. A rename has brought it here, which needs no right to what is below.
fn expire(batch: &mut Batch, item: u64, record: Trash, left: &mut usize) -> ApplyResult<TrashPurged> {
    let user = expiring_user(batch, item, &record)?.expect("the item is a user's");
    let step = Step::take(batch, Rule::Expire(&user), item, &record.cursor, *left)?;
    *left = step.left;
    if self::record(batch, item)?.is_some() {
        let rest = Trash { deleting: true, cursor: step.done.cursor, is_kept: step.done.end, ..record };
        batch.set_record(Table::Trash, &key::one(item), &rest);
        if rest.is_kept {
            discharge(batch, item)?;
        }
    }
    Ok(TrashPurged { names: step.names, end: step.done.end })
}

/// Ends the charge of an item that the leader cannot purge: it would displace all later ones.
fn discharge(batch: &mut Batch, item: u64) -> Result<(), StoreError> {
    let mut tree = dir_usage::tree(batch, item)?;
    charge::discharge(batch, item, &mut tree)
}
