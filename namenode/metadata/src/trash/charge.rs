//! At feature level 12, items of the trash stay charged to the quotas that they came from, and give way to new files there. Later
//! ones are charged to no quota, like removed names.
//!
//! No change is refused for the trash's sake, so limits and reservations need not know of it. Growth into the room of the
//! items only marks the quota, and the leader purges its oldest items until the rest fits. A removal or a lower limit marks
//! nothing, so a mistake can be undone also in a directory that is over its limit.
//!
//! As with a soft limit, there is a grace period: the growth may be a copy out of the trash, or an upload that fails.
//!
//! An item's [`DirUsage`] names its quotas. Each quota has the sum of its items and an index of them, so no operation
//! costs more with more items.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::ROOT_INODE;
use cairn_proto::store::{DirUsage, TrashCharge};

use crate::accounting::{dir_usage, limits, portion};
use crate::levels::LEVEL_0_4;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::txn::usage_deltas::UsageDelta;
use crate::{key, records};

/// The starts of the keys in [`Table::Meta`]: quota -> `TrashCharge`, and (quota, item) -> `""`.
const SUMS: &[u8] = b"trash-sum/";
const ITEMS: &[u8] = b"trash-item/";
/// Selects the limit of names and that of bytes.
const BOTH_LIMITS: (bool, bool) = (true, true);
/// Time after the last growth for which files and items together may have up to [`GRACE_FACTOR`] times the limit.
pub(crate) const GRACE_NS: i64 = 3_600_000_000_000;
const GRACE_FACTOR: u64 = 2;

fn sum_key(quota: u64) -> Vec<u8> {
    [SUMS, &key::one(quota)[..]].concat()
}

fn item_key(quota: u64, item: u64) -> Vec<u8> {
    [ITEMS, &key::two(quota, item)[..]].concat()
}

fn sum_of(view: &dyn View, quota: u64) -> Result<TrashCharge, StoreError> {
    let value = view.get(Table::Meta, &sum_key(quota))?;
    value.map_or(Ok(TrashCharge::default()), |value| records::decode(Table::Meta, &value))
}

fn all_sums(view: &dyn View) -> Result<Vec<(u64, TrashCharge)>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::Meta, &sum_key(0), &sum_key(u64::MAX), &mut |at, value| {
        let quota = key::number(&at[SUMS.len()..], 0).unwrap_or(0);
        found.push(records::decode::<TrashCharge>(Table::Meta, value).map(|sum| (quota, sum)));
        ControlFlow::Continue(())
    })?;
    found.into_iter().collect()
}

fn store(batch: &mut Batch, quota: u64, sum: &TrashCharge) {
    match (sum.names, sum.bytes) {
        (0, 0) => batch.remove(Table::Meta, &sum_key(quota)),
        _ => batch.set_record(Table::Meta, &sum_key(quota), sum),
    }
}

/// Returns the sum of a quota with a change added.
fn changed_sum(view: &dyn View, quota: u64, names: i64, bytes: i64) -> Result<TrashCharge, StoreError> {
    let mut sum = sum_of(view, quota)?;
    sum.names = sum.names.saturating_add_signed(names);
    sum.bytes = sum.bytes.saturating_add_signed(bytes);
    Ok(sum)
}

/// Whether a directory and its items together exceed `factor` times `which` of its limits. It may be gone.
fn exceeds(
    view: &dyn View,
    quota: u64,
    sum: &TrashCharge,
    which: (bool, bool),
    factor: u64,
) -> Result<bool, StoreError> {
    Ok(records::tree(view, quota)?.is_some_and(|tree| {
        let names = tree.inodes.saturating_add(sum.names).div_ceil(factor);
        let bytes = tree.bytes.saturating_add(sum.bytes).div_ceil(factor);
        portion::exceeds(&tree, (names, bytes), which)
    }))
}

/// Charges a new item to the quotas at and above the directory that it came from.
pub(crate) fn charge(batch: &mut Batch, item: u64, origin: u64) -> Result<(), StoreError> {
    if batch.meta.feature_level != LEVEL_0_4 {
        return Ok(());
    }

    // The usage of the root includes the trash.
    let mut tree = dir_usage::tree(batch, item)?;
    let quotas = limits::directories_above(batch, origin)?.into_iter().map(|(id, _)| id);
    tree.charged_quotas = quotas.filter(|id| *id != ROOT_INODE).collect();
    dir_usage::set_tree(batch, item, &tree);

    for &quota in &tree.charged_quotas {
        let sum = changed_sum(batch, quota, tree.inodes as i64, tree.bytes as i64)?;
        store(batch, quota, &sum);
        batch.set(Table::Meta, &item_key(quota, item), Vec::new());
    }
    Ok(())
}

/// Ends the charge of a directory, if it has one, and stores its record then.
pub(crate) fn discharge(batch: &mut Batch, item: u64, tree: &mut DirUsage) -> Result<(), StoreError> {
    if tree.charged_quotas.is_empty() {
        return Ok(());
    }
    for quota in std::mem::take(&mut tree.charged_quotas) {
        let mut sum = changed_sum(batch, quota, -(tree.inodes as i64), -(tree.bytes as i64))?;
        if !exceeds(batch, quota, &sum, BOTH_LIMITS, 1)? {
            sum.displaced_ns = None;
        }
        store(batch, quota, &sum);
        batch.remove(Table::Meta, &item_key(quota, item));
    }
    dir_usage::set_tree(batch, item, tree);
    Ok(())
}

/// Follows the stored change of a directory's usage, if it is an item or has a quota.
pub(crate) fn follow(
    batch: &mut Batch,
    id: u64,
    tree: &DirUsage,
    change: UsageDelta,
) -> Result<(), StoreError> {
    for &quota in &tree.charged_quotas {
        let sum = changed_sum(batch, quota, change.names, change.bytes)?;
        store(batch, quota, &sum);
        note_growth(batch, quota, change)?;
    }
    if limits::is_limited(tree) {
        note_growth(batch, id, change)?;
    }
    Ok(())
}

/// Marks a quota if a change has taken room from its items.
fn note_growth(batch: &mut Batch, quota: u64, change: UsageDelta) -> Result<(), StoreError> {
    let sum = sum_of(batch, quota)?;
    let grows = (change.names > 0 && sum.names > 0, change.bytes > change.inherited && sum.bytes > 0);
    if (grows.0 || grows.1) && exceeds(batch, quota, &sum, grows, 1)? {
        let displaced_ns = Some(batch.now);
        store(batch, quota, &TrashCharge { displaced_ns, ..sum });
    }
    Ok(())
}

/// Whether a quota needs the room of its oldest item. `is_begun`: a part of that is gone, so the rest cannot be restored.
pub(crate) fn needs_room(
    view: &dyn View,
    quota: u64,
    is_begun: bool,
    now_ns: i64,
) -> Result<bool, StoreError> {
    let sum = sum_of(view, quota)?;
    let Some(displaced_ns) = sum.displaced_ns else { return Ok(false) };
    let factor = if now_ns.saturating_sub(displaced_ns) < GRACE_NS { GRACE_FACTOR } else { 1 };
    Ok(is_begun || exceeds(view, quota, &sum, BOTH_LIMITS, factor)?)
}

/// Whether an item is the oldest of a quota that [`needs_room`].
pub(crate) fn gives_way(view: &dyn View, item: u64, is_begun: bool, now_ns: i64) -> Result<bool, StoreError> {
    for quota in records::tree(view, item)?.unwrap_or_default().charged_quotas {
        if needs_room(view, quota, is_begun, now_ns)? && oldest(view, quota, 1)? == [item] {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the quotas that may need the room of their items.
pub(crate) fn marked_quotas(view: &dyn View) -> Result<Vec<u64>, StoreError> {
    Ok(all_sums(view)?
        .into_iter()
        .filter(|(_, sum)| sum.displaced_ns.is_some())
        .map(|(quota, _)| quota)
        .collect())
}

/// Returns the oldest items of a quota.
pub(crate) fn oldest(view: &dyn View, quota: u64, most: usize) -> Result<Vec<u64>, StoreError> {
    let mut items = Vec::new();
    view.scan(Table::Meta, &item_key(quota, 0), &item_key(quota, u64::MAX), &mut |at, _| {
        items.extend(key::number(&at[ITEMS.len()..], 1));
        if items.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(items)
}

/// Returns the nearest quota that counts the files of a directory, also in the trash; 0: there is none.
pub(crate) fn nearest_quota(view: &dyn View, directory: u64) -> Result<u64, StoreError> {
    let mut at = directory;
    loop {
        let tree = dir_usage::tree(view, at)?;
        match tree.charged_quotas.first() {
            _ if limits::is_limited(&tree) => return Ok(at),
            Some(&quota) => return Ok(quota),
            None if at == ROOT_INODE => return Ok(0),
            None => at = tree.parent,
        }
    }
}

/// Reports where the sums and the index differ from the records of all directories.
pub(crate) fn check_all(
    view: &dyn View,
    trees: &BTreeMap<u64, DirUsage>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let mut sums: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    let mut items = BTreeSet::new();
    for (&item, tree) in trees {
        for &quota in &tree.charged_quotas {
            if view.get(Table::Trash, &key::one(item))?.is_none() {
                problems.push(format!("directory {item} is charged to {quota}, but is no item of the trash"));
            }
            let sum = sums.entry(quota).or_default();
            sum.0 += tree.inodes;
            sum.1 += tree.bytes;
            items.insert(item_key(quota, item));
        }
    }
    sums.retain(|_, sum| *sum != (0, 0));

    let mut indexed = BTreeSet::new();
    view.scan(Table::Meta, &item_key(0, 0), &item_key(u64::MAX, 0), &mut |at, _| {
        indexed.insert(at.to_vec());
        ControlFlow::Continue(())
    })?;
    let recorded = all_sums(view)?.into_iter().map(|(quota, sum)| (quota, (sum.names, sum.bytes)));
    if indexed != items || recorded.ne(sums) {
        problems.push("the charges of quotas do not match the items of the trash".into());
    }
    Ok(())
}
