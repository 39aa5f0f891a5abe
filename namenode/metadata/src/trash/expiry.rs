//! Determines which items and removed names the leader purges, and turns those that it has chosen for their space into steps.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cairn_proto::ROOT_INODE;
use cairn_proto::fs::{ExpireRemoved, FileKind, FreeTrash, mutation};
use cairn_proto::store::{Meta, RemovedTotals, Trash};

use super::limits::exceeds_limit;
use super::names::table::{self, Index};
use super::walk::Entry;
use super::{REACH_NS, items};
use crate::accounting::dir_usage::TRASH_DIR_NAME;
use crate::levels::LEVEL_0_5;
use crate::namespace::resolve::EntryRef;
use crate::records::InodeRef;
use crate::store::{StoreError, Table, View};
use crate::trash::charge;
use crate::{key, records, time};

/// Directory in the trash's, into which clients move the trees that they delete below feature level 10.
const LEFTOVERS: &[u8] = b".removed";
/// Time without a change after which that directory is freed, in nanoseconds: a gateway that has just made its own
/// directory there does not expect to lose it.
const LEFTOVERS_AGE_NS: i64 = 600_000_000_000;
/// Maximum number of items in one step.
const MAX_ITEMS: usize = 256;
/// Maximum number of records that one search reads.
const MAX_READ: usize = 16 << 10;

/// Whether the time of something that was removed at `time_ns` is over.
pub(super) fn has_expired(meta: &Meta, time_ns: i64, now_ns: i64) -> bool {
    meta.trash_keep_ns > 0 && now_ns.saturating_sub(time_ns) >= meta.trash_keep_ns
}

/// Returns the first young names, up to the number `last`, whose shorter time is over.
pub(super) fn expired_young(
    view: &dyn View,
    last: u64,
    now_ns: i64,
) -> Result<Vec<table::Entry>, StoreError> {
    let is_due = |entry: &table::Entry| entry.number() <= last && now_ns - entry.record.time_ns >= REACH_NS;
    table::oldest(view, Index::Young, is_due)
}

/// Whether the namenodes have room for removed names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataSpace {
    /// They have.
    Enough,
    /// A namenode's disk is full.
    Full,
}

/// Returns the leader's next step for removed names: by age, by the limit, or for a namenode's disk.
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

/// Whether the leader may purge an item. `for_space`: its room is needed.
pub(crate) fn is_due(meta: &Meta, record: &Trash, now_ns: i64, for_space: bool) -> bool {
    let has_expired = has_expired(meta, record.time_ns, now_ns);
    !record.is_kept && (has_expired || record.remover.is_some() || (for_space && gives_way(meta, record)))
}

/// Whether an item is purged when its room is needed.
pub(super) fn gives_way(meta: &Meta, record: &Trash) -> bool {
    let is_expendable = record.expendable || record.remover.is_some() || meta.feature_level >= LEVEL_0_5;
    is_expendable && !record.is_kept
}

/// Returns the first item with a number above `after`.
pub(super) fn item_after(view: &dyn View, after: u64) -> Result<Option<(u64, Trash)>, StoreError> {
    let mut found = None;
    visit(view, after, |item, record| {
        found = Some((item, record.clone()));
        false
    })?;
    Ok(found)
}

/// Returns the next expired items with numbers above `after`. Numbers only grow and time never runs backwards in the log,
/// so the first item is the oldest.
pub(crate) fn expired(view: &dyn View, now_ns: i64, after: u64) -> Result<Vec<u64>, StoreError> {
    let (meta, mut items) = (records::meta(view)?.unwrap_or_default(), Vec::new());
    visit(view, after, |item, record| {
        let is_due = is_due(&meta, record, now_ns, false);
        items.extend(is_due.then_some(item));
        (is_due || record.is_kept) && items.len() < MAX_ITEMS
    })?;
    Ok(items)
}

/// Returns the oldest items of a quota that needs their room, if they are above `after`. A step stops when the rest fits.
fn displaced(view: &dyn View, now_ns: i64, after: u64) -> Result<Vec<u64>, StoreError> {
    for quota in charge::marked_quotas(view)? {
        let Some(item) = charge::oldest(view, quota, 1)?.pop() else { continue };
        let is_begun = items::record(view, item)?.is_some_and(|record| record.deleting);
        if item > after && charge::needs_room(view, quota, is_begun, now_ns)? {
            return charge::oldest(view, quota, MAX_ITEMS);
        }
    }
    Ok(Vec::new())
}

/// Shows the items above `after` to `goes_on`, until that returns false.
fn visit(
    view: &dyn View,
    after: u64,
    mut goes_on: impl FnMut(u64, &Trash) -> bool,
) -> Result<(), StoreError> {
    let mut last = Ok(true);
    view.scan(Table::Trash, &key::one(after.saturating_add(1)), &[], &mut |at, value| {
        last = records::decode(Table::Trash, value)
            .map(|record| goes_on(key::number(at, 0).unwrap_or(0), &record));
        if matches!(last, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    last.map(drop)
}

/// Returns the place of the trees that earlier gateways have left, if it is time to free them.
pub(crate) fn leftovers(view: &dyn View, now_ns: i64) -> Result<Option<EntryRef>, StoreError> {
    let of_root = |parent, name| -> Result<Option<InodeRef>, StoreError> {
        let Some(dentry) = records::dentry(view, parent, name)? else { return Ok(None) };
        let inode = records::inode(view, dentry.inode)?;
        let inode = inode.filter(|inode| inode.uid == 0 && inode.kind() == FileKind::Directory);
        Ok(inode.map(|inode| InodeRef { id: dentry.inode, inode }))
    };
    let Some(parent) = of_root(ROOT_INODE, TRASH_DIR_NAME)? else { return Ok(None) };
    let Some(found) = of_root(parent.id, LEFTOVERS)? else { return Ok(None) };
    let date_ns = time::date_at(&records::meta(view)?.unwrap_or_default(), now_ns);
    let is_old = date_ns.saturating_sub(found.inode.mtime_ns) >= LEFTOVERS_AGE_NS;
    Ok(is_old.then(|| EntryRef { parent, name: LEFTOVERS.to_vec() }))
}

/// The number of a step that concerns no item. It is below those of all items.
pub const NO_ITEM: u64 = 1;

/// A leader's search for what expires.
#[derive(Debug, Default)]
pub struct Expiry {
    search: Search,
    /// Items and removed names expire in turns, so that neither waits for all of the others.
    is_turn_of_items: bool,
}

impl Expiry {
    /// Returns the next step with the number of its item, which is above `after`.
    pub fn next(
        &mut self,
        view: &dyn View,
        now_ns: i64,
        after: u64,
        space: MetadataSpace,
    ) -> Result<Option<(u64, mutation::Op)>, StoreError> {
        for _ in 0..2 {
            self.is_turn_of_items = !self.is_turn_of_items;
            if self.is_turn_of_items {
                if let Some(step) = self.search.next(view, now_ns, after)? {
                    return Ok(Some((
                        step.items.first().copied().unwrap_or(0),
                        mutation::Op::FreeTrash(step),
                    )));
                }
            } else if let Some(step) = next_expiry(view, now_ns, space)?.filter(|_| after != NO_ITEM) {
                return Ok(Some((NO_ITEM, mutation::Op::ExpireRemoved(step))));
            }
        }
        Ok(None)
    }
}

/// A leader's search for the items that do not wait for their time. No item becomes one later, so the records before the
/// first of each kind are read only once.
#[derive(Debug, Default)]
pub struct Search {
    /// No item up to this number is a removed tree.
    removed: u64,
    /// All items up to this number are kept.
    kept: u64,
}

impl Search {
    /// Returns the next step, with items above `after`: removed trees first, then what has expired, then what
    /// quotas have no room for.
    pub fn next(
        &mut self,
        view: &dyn View,
        now_ns: i64,
        after: u64,
    ) -> Result<Option<FreeTrash>, StoreError> {
        let mut items = find(view, &mut self.removed, |record| record.remover.is_some())?.unwrap_or_default();
        items.retain(|item| *item > after);
        if items.is_empty() && find(view, &mut self.kept, |record| !record.is_kept)?.is_some() {
            items = expired(view, now_ns, after.max(self.kept))?;
        }
        if items.is_empty() {
            items = displaced(view, now_ns, after)?;
        }
        let leftovers = items.is_empty() && after == 0 && leftovers(view, now_ns)?.is_some();
        Ok((leftovers || !items.is_empty()).then_some(FreeTrash { items, for_space: false, leftovers }))
    }
}

/// What the leader has chosen to give way, and has yet to purge.
#[derive(Debug, Default)]
pub struct Victims {
    names: BTreeSet<u64>,
    items: BTreeSet<u64>,
}

impl Victims {
    /// Adds an entry.
    pub fn add(&mut self, entry: Entry) {
        match entry {
            Entry::Name(number) => self.names.insert(number),
            Entry::Item(number) => self.items.insert(number),
        };
    }

    /// Whether none is left.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.items.is_empty()
    }

    /// Returns the next step of their purge.
    pub fn next(&mut self, view: &dyn View) -> Result<Option<mutation::Op>, StoreError> {
        let meta = records::meta(view)?.unwrap_or_default();

        let is_kept =
            |name| Ok(table::by_number(view, name)?.is_some_and(|name| name.record.tombstone.is_none()));
        let numbers = first_left(&mut self.names, is_kept)?;
        if !numbers.is_empty() {
            let step = ExpireRemoved { numbers, ..ExpireRemoved::default() };
            return Ok(Some(mutation::Op::ExpireRemoved(step)));
        }

        let is_left = |item| Ok(items::record(view, item)?.is_some_and(|record| gives_way(&meta, &record)));
        let items = first_left(&mut self.items, is_left)?;
        let step = FreeTrash { items, for_space: true, leftovers: false };
        Ok((!step.items.is_empty()).then_some(mutation::Op::FreeTrash(step)))
    }
}

/// Returns as many numbers as one step takes, and forgets those before them that are gone.
fn first_left(
    numbers: &mut BTreeSet<u64>,
    is_left: impl Fn(u64) -> Result<bool, StoreError>,
) -> Result<Vec<u64>, StoreError> {
    let mut left = Vec::new();
    while left.len() < MAX_ITEMS
        && let Some(number) = numbers.pop_first()
    {
        left.extend(is_left(number)?.then_some(number));
    }

    numbers.extend(&left);
    Ok(left)
}

/// Returns the first items of a kind, and moves `passed` up to them. `None`: there are more records to read first.
fn find(
    view: &dyn View,
    passed: &mut u64,
    is_wanted: fn(&Trash) -> bool,
) -> Result<Option<Vec<u64>>, StoreError> {
    let (mut items, mut read) = (Vec::new(), 0);
    visit(view, *passed, |item, record| {
        match is_wanted(record) {
            true => items.push(item),
            false if items.is_empty() => *passed = item,
            false => {}
        }
        read += 1;
        read < if items.is_empty() { MAX_READ } else { MAX_ITEMS }
    })?;
    Ok((read < MAX_READ || !items.is_empty()).then_some(items))
}
