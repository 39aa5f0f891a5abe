//! The keys of [`Table::Removed`], and pages of its records.
//!
//! A record's key is its path with NUL for each slash, two NULs, and its inverted number. So a tree is one range, in which
//! a directory precedes its entries, and the newest version of a name precedes the older ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, RemovedCursor, RemovedNames};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::path;
use cairn_proto::store::{Inode, RemovedName, RemovedTotals, Tombstone};
use prost::Message;

use super::rights;
use crate::error::ApplyResult;
use crate::levels::{LEVEL_0_4, LEVEL_0_5};
use crate::namespace::system_dirs::is_in;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records, require_level};

/// Length of what follows the path in a key.
const SUFFIX: usize = 10;
/// Maximum number of records in a step or a page, as the log waits for it.
const MAX_RECORDS: usize = if cfg!(test) { 4 } else { 1024 };
/// Size of the records at which a step or a page ends.
const MAX_BYTES: usize = 512 << 10;

/// An index, which leads from a number to the key of its record. Its keys begin with this byte.
#[derive(Clone, Copy)]
pub(in crate::trash) enum Index {
    All = 1,
    /// Of the records with `is_young`.
    Young = 2,
}

/// The first byte of the keys that lead from a remover to the number of its last name that was not young.
const OLD_BY_REMOVER: u8 = 3;

fn remover_key(remover: u64) -> Vec<u8> {
    [&[OLD_BY_REMOVER][..], &key::one(remover)].concat()
}

impl Index {
    fn key(self, number: u64) -> [u8; 9] {
        let mut at = [self as u8; 9];
        at[1..].copy_from_slice(&key::one(number));
        at
    }

    /// Returns the number up to which it has no records.
    fn expired(self, view: &dyn View) -> Result<u64, StoreError> {
        let totals = records::meta(view)?.and_then(|meta| meta.removed).unwrap_or_default();
        Ok(match self {
            Index::All => totals.expired,
            Index::Young => totals.young_expired,
        })
    }

    /// Returns its oldest record with a number above `after`.
    fn first_after(self, view: &dyn View, after: u64) -> Result<Option<Entry>, StoreError> {
        let mut found = None;
        view.scan(Table::Removed, &self.key(after + 1), &[self as u8 + 1], &mut |_, at| {
            found = Some(at.to_vec());
            ControlFlow::Break(())
        })?;
        found.map(|key| load(view, key)).transpose()
    }
}

/// A record with its key.
pub(crate) struct Entry {
    pub key: Vec<u8>,
    pub record: RemovedName,
}

impl Entry {
    pub fn new(path: &[u8], number: u64, record: RemovedName) -> Entry {
        Entry { key: key_of(path, number), record }
    }

    pub fn number(&self) -> u64 {
        number_in(&self.key)
    }

    pub fn path(&self) -> Vec<u8> {
        path_in(&self.key)
    }

    pub fn stored_bytes(&self) -> u64 {
        (self.key.len() + self.record.encoded_len()) as u64
    }

    /// Whether it can come back with what is at and below `path`.
    pub fn returns_with(&self, path: &[u8]) -> bool {
        self.record.tombstone.is_none() && (!self.record.is_journal || self.path() == path)
    }
}

/// Returns the path in the key of a record.
pub(in crate::trash) fn path_in(at: &[u8]) -> Vec<u8> {
    let encoded = &at[..at.len().saturating_sub(SUFFIX)];
    encoded.iter().map(|&byte| if byte == 0 { b'/' } else { byte }).collect()
}

fn number_in(at: &[u8]) -> u64 {
    at.last_chunk::<8>().map_or(0, |inverted| !u64::from_be_bytes(*inverted))
}

/// Returns the path with these names. That of the root is empty.
pub(in crate::trash) fn path_of(names: &[&[u8]]) -> Vec<u8> {
    let mut path = Vec::new();
    for name in names {
        path.push(b'/');
        path.extend_from_slice(name);
    }
    path
}

fn path_key(path: &[u8], suffix: &[u8]) -> Vec<u8> {
    path.iter().map(|&byte| if byte == b'/' { 0 } else { byte }).chain(suffix.iter().copied()).collect()
}

fn key_of(path: &[u8], number: u64) -> Vec<u8> {
    let mut at = path_key(path, &[0, 0]);
    at.extend_from_slice(&key::descending(number));
    at
}

/// Returns the path of the directory that a path is in.
pub(in crate::trash) fn parent_of(path: &[u8]) -> &[u8] {
    &path[..path.iter().rposition(|&byte| byte == b'/').unwrap_or(0)]
}

/// Adds a record to the totals, or with a `sign` of -1 takes it out.
pub(in crate::trash) fn count(totals: &mut RemovedTotals, entry: &Entry, sign: i64) {
    let bytes = entry.stored_bytes() as i64 * sign;
    totals.names = totals.names.saturating_add_signed(sign);
    totals.record_bytes = totals.record_bytes.saturating_add_signed(bytes);

    if entry.record.is_young {
        totals.young_names = totals.young_names.saturating_add_signed(sign);
        totals.young_record_bytes = totals.young_record_bytes.saturating_add_signed(bytes);
    }
    if entry.record.tombstone.is_some() {
        totals.tombstones = totals.tombstones.saturating_add_signed(sign);
        totals.tombstone_record_bytes = totals.tombstone_record_bytes.saturating_add_signed(bytes);
    }
}

/// Adds a record with the next number, and returns that.
pub(in crate::trash) fn insert(batch: &mut Batch, path: &[u8], record: RemovedName) -> u64 {
    let mut number = batch.meta.removed.unwrap_or_default().last + 1;
    if batch.meta.feature_level >= LEVEL_0_5 {
        // Items have the numbers of inodes. With one sequence for both, a number selects one thing in the trash.
        number = number.max(batch.meta.next_inode);
        batch.meta.next_inode = number + 1;
    }

    add(batch, &Entry::new(path, number, record));
    number
}

/// Adds a record whose number is free, and has not expired.
pub(in crate::trash) fn add(batch: &mut Batch, entry: &Entry) {
    let number = entry.number();
    let totals = batch.meta.removed.get_or_insert_default();
    totals.last = totals.last.max(number);
    count(totals, entry, 1);

    batch.set_record(Table::Removed, &entry.key, &entry.record);
    if entry.record.is_young {
        batch.set(Table::Removed, &Index::Young.key(number), entry.key.clone());
    }
    batch.set(Table::Removed, &Index::All.key(number), entry.key.clone());
}

/// Notes that a remover has taken the name with this number, which was not young.
pub(in crate::trash) fn note_old(batch: &mut Batch, remover: u64, number: u64) {
    batch.set(Table::Removed, &remover_key(remover), key::one(number).to_vec());
}

/// Returns the number that [`note_old`] has noted last for a remover, if that name is still there.
pub(in crate::trash) fn last_old(view: &dyn View, remover: u64) -> Result<Option<u64>, StoreError> {
    Ok(view.get(Table::Removed, &remover_key(remover))?.and_then(|value| key::number(&value, 0)))
}

/// Changes a record. It cannot become young.
pub(in crate::trash) fn replace(batch: &mut Batch, entry: &Entry, record: &RemovedName) {
    let totals = batch.meta.removed.get_or_insert_default();
    count(totals, entry, -1);
    count(totals, &Entry { key: entry.key.clone(), record: record.clone() }, 1);

    batch.set_record(Table::Removed, &entry.key, record);
    if entry.record.is_young && !record.is_young {
        batch.remove(Table::Removed, &Index::Young.key(entry.number()));
    }
}

/// Removes a record. The caller updates its inode.
pub(in crate::trash) fn remove(batch: &mut Batch, entry: &Entry) -> Result<(), StoreError> {
    count(batch.meta.removed.get_or_insert_default(), entry, -1);

    batch.remove(Table::Removed, &entry.key);
    batch.remove(Table::Removed, &Index::All.key(entry.number()));
    if entry.record.is_young {
        batch.remove(Table::Removed, &Index::Young.key(entry.number()));
    } else if last_old(batch, entry.record.remover())? == Some(entry.number()) {
        batch.remove(Table::Removed, &remover_key(entry.record.remover()));
    }
    Ok(())
}

/// Returns a record that an index names.
fn load(view: &dyn View, key: Vec<u8>) -> Result<Entry, StoreError> {
    let missing = || StoreError::Damaged(format!("table removed lacks name {}", number_in(&key)));
    let value = view.get(Table::Removed, &key)?.ok_or_else(missing)?;
    Ok(Entry { record: records::decode(Table::Removed, &value)?, key })
}

/// Returns the record with a number.
pub(crate) fn by_number(view: &dyn View, number: u64) -> Result<Option<Entry>, StoreError> {
    view.get(Table::Removed, &Index::All.key(number))?.map(|key| load(view, key)).transpose()
}

/// Returns the first record of a path with a number above `after`.
pub(in crate::trash) fn next_at(
    view: &dyn View,
    path: &[u8],
    after: u64,
) -> Result<Option<Entry>, StoreError> {
    // A scan finds only the newest version in a range, and a script may remove one path thousands of times.
    let newest_up_to = |most: u64| -> Result<Option<Entry>, StoreError> {
        Ok(read(view, &key_of(path, most), &key_of(path, after), 1)?.0.pop())
    };
    let Some(mut found) = newest_up_to(u64::MAX)? else { return Ok(None) };

    // No version lies between `after` and `low`. The first probe settles the usual case of a single one.
    let mut low = after;
    let mut probe = found.number() - 1;
    while low + 1 < found.number() {
        match newest_up_to(probe)? {
            Some(older) => found = older,
            None => low = probe,
        }
        probe = low.midpoint(found.number());
    }
    Ok(Some(found))
}

/// Returns the inode of a record that is not a directory's.
pub(in crate::trash) fn inode_of(view: &dyn View, record: &RemovedName) -> Result<Inode, StoreError> {
    records::restorable_inode(view, record.inode)?
        .ok_or_else(|| StoreError::Damaged(format!("table removed names missing inode {}", record.inode)))
}

/// Returns the tombstone that a record has, or would leave. It has the times of the file or directory.
pub(in crate::trash) fn tombstone_for(
    view: &dyn View,
    record: &RemovedName,
) -> Result<Tombstone, StoreError> {
    let of =
        |inode: &Inode| Tombstone { created_ms: inode.created_ms, mtime_ns: inode.mtime_ns, is_early: false };
    match (record.tombstone, &record.directory) {
        (Some(tombstone), _) => Ok(tombstone),
        (None, Some(directory)) => Ok(of(directory)),
        (None, None) => Ok(of(&inode_of(view, record)?)),
    }
}

/// Returns the directory at a path that held the name with this number: the first one removed after it, or else the last.
pub(in crate::trash) fn directory_at(
    view: &dyn View,
    path: &[u8],
    number: u64,
) -> Result<Option<RemovedName>, StoreError> {
    const MAX_VERSIONS: usize = 8;
    let (mut versions, _) = read(view, &path_key(path, &[0, 0]), &path_key(path, &[0, 1]), MAX_VERSIONS)?;
    versions.retain(|entry| entry.record.directory.is_some());
    let index = versions.iter().rposition(|entry| entry.number() > number).unwrap_or(0);
    Ok(versions.into_iter().nth(index).map(|entry| entry.record))
}

/// Returns the first records of a range, and the number of the next one.
fn read(
    view: &dyn View,
    start: &[u8],
    end: &[u8],
    most: usize,
) -> Result<(Vec<Entry>, Option<u64>), StoreError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut next = None;
    if start < end {
        view.scan(Table::Removed, start, end, &mut |at, value| {
            if entries.len() >= most || bytes >= MAX_BYTES {
                next = Some(number_in(at));
                return ControlFlow::Break(());
            }
            bytes += at.len() + value.len();
            entries.push(
                records::decode(Table::Removed, value).map(|record| Entry { key: at.to_vec(), record }),
            );
            ControlFlow::Continue(())
        })?;
    }
    Ok((entries.into_iter().collect::<Result<_, _>>()?, next))
}

/// Returns the selected ones of the next records, and where to go on.
pub(in crate::trash) fn select(
    view: &dyn View,
    cred: &Cred,
    selection: &RemovedNames,
) -> ApplyResult<(Vec<Entry>, Option<RemovedCursor>)> {
    let meta = records::meta(view)?.unwrap_or_default();
    require_level(&meta, LEVEL_0_4)?;
    let names = path::components(&selection.path)?;
    let path = path_of(&names);

    // A cursor comes from the client, and must not lead out of the tree.
    let cursor = selection.cursor.clone().unwrap_or_default();
    let reached = view.get(Table::Removed, &Index::All.key(cursor.number))?;
    let reached = reached.unwrap_or_else(|| cursor.after.iter().copied().chain([0]).collect());
    let start = reached.max(path_key(&path, &[0]));
    let (mut entries, next) = read(view, &start, &path_key(&path, &[1]), MAX_RECORDS)?;

    let last = if selection.last == 0 { u64::MAX } else { selection.last };
    let remover = selection.remover.filter(|_| meta.feature_level >= LEVEL_0_5);
    entries.retain(|entry| {
        (selection.first..=last).contains(&entry.number())
            && selection.owner.is_none_or(|owner| owner == entry.record.uid)
            && remover.is_none_or(|remover| remover == entry.record.remover())
            && rights::could_remove(cred, &entry.record, names.len())
    });
    let after = entries.last().map_or(cursor.after, |entry| entry.key.clone().into());
    Ok((entries, next.map(|number| RemovedCursor { after, number, ..RemovedCursor::default() })))
}

/// Returns for the first of `selection.numbers` their records, unless they are gone or not the user's to take.
pub(in crate::trash) fn select_numbers(
    view: &dyn View,
    cred: &Cred,
    selection: &RemovedNames,
) -> ApplyResult<Vec<Option<Entry>>> {
    require_level(&records::meta(view)?.unwrap_or_default(), LEVEL_0_6)?;
    let names = path::components(&selection.path)?;
    let top = path_of(&names);
    let is_open =
        |entry: &Entry| is_in(&entry.path(), &top) && rights::could_remove(cred, &entry.record, names.len());

    let mut entries = Vec::new();
    let mut seen = BTreeSet::new();
    let mut bytes = 0;
    for &number in selection.numbers.iter().take(MAX_RECORDS) {
        let entry = by_number(view, number)?.filter(|entry| seen.insert(number) && is_open(entry));
        bytes += entry.as_ref().map_or(0, Entry::stored_bytes);
        entries.push(entry);
        if bytes >= MAX_BYTES as u64 {
            break;
        }
    }
    Ok(entries)
}

/// Returns the first records below a directory, up to those of one step.
pub(in crate::trash) fn below(view: &dyn View, directory: &[u8]) -> Result<Vec<Entry>, StoreError> {
    Ok(read(view, &path_key(directory, &[0, 1]), &path_key(directory, &[1]), MAX_RECORDS)?.0)
}

/// Returns the oldest records for as long as they are wanted, up to those of one step.
pub(in crate::trash) fn oldest(
    view: &dyn View,
    index: Index,
    mut is_wanted: impl FnMut(&Entry) -> bool,
) -> Result<Vec<Entry>, StoreError> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut bytes = 0;
    let mut after = index.expired(view)?;
    while entries.len() < MAX_RECORDS
        && bytes < MAX_BYTES as u64
        && let Some(entry) = index.first_after(view, after)?
        && is_wanted(&entry)
    {
        after = entry.number();
        bytes += entry.stored_bytes();
        entries.push(entry);
    }
    Ok(entries)
}

/// Returns the oldest record with a number above `after`.
pub(crate) fn first_after(view: &dyn View, after: u64) -> Result<Option<Entry>, StoreError> {
    Index::All.first_after(view, after)
}

/// As [`first_after`], among the young records.
pub(crate) fn young_after(view: &dyn View, after: u64) -> Result<Option<Entry>, StoreError> {
    Index::Young.first_after(view, after)
}

/// Compares the records with their index, their inodes and the totals.
pub(crate) fn check(
    view: &dyn View,
    inodes: &BTreeMap<u64, Inode>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let recorded = records::meta(view)?.and_then(|meta| meta.removed).unwrap_or_default();
    let RemovedTotals { last, expired, young_expired, last_old_ns, horizon, .. } = recorded;
    let mut counted =
        RemovedTotals { last, expired, young_expired, last_old_ns, horizon, ..RemovedTotals::default() };
    let mut removers = 0;
    let mut names: BTreeMap<u64, u32> = BTreeMap::new();
    let mut after = recorded.expired;
    while let Some(entry) = first_after(view, after)?.filter(|entry| entry.number() > after) {
        after = entry.number();
        count(&mut counted, &entry, 1);
        removers += u64::from(last_old(view, entry.record.remover())? == Some(after));
        let is_indexed =
            after > young_expired && view.get(Table::Removed, &Index::Young.key(after))?.is_some();
        if is_indexed != entry.record.is_young {
            problems.push(format!("removed name {after} does not match the index of young names"));
        }
        if entry.record.inode != 0 {
            *names.entry(entry.record.inode).or_default() += 1;
        }
    }

    for (id, inode) in inodes {
        let own = names.remove(id).unwrap_or(0);
        if own != inode.removed_names || (inode.retained.is_some() && (own == 0 || inode.nlink > 0)) {
            problems.push(format!("inode {id} does not match its {own} removed names"));
        }
        let retained = inode.retained.unwrap_or_default();
        counted.bytes += retained.bytes;
        counted.raw_bytes += retained.raw_bytes;
    }
    problems.extend(names.keys().map(|id| format!("a removed name leads to missing inode {id}")));

    let mut rows = 0u64;
    view.scan(Table::Removed, &[], &[], &mut |_, _| {
        rows += 1;
        ControlFlow::Continue(())
    })?;
    if counted != recorded || rows != 2 * counted.names + counted.young_names + removers {
        problems
            .push(format!("table removed has {rows} rows and {counted:?} but the record says {recorded:?}"));
    }
    Ok(())
}
