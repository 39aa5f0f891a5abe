//! Purges the records kept for a removed snapshot, a limited number at a time.
//!
//! A record that was kept for it also serves older snapshots that have none of their own for the same key. So
//! each one passes to the newest of these that really has the inode; if there is none, the record is deleted.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use cairn_proto::ROOT_INODE;
use cairn_proto::fs::{FileKind, SnapshotPurged, outcome};
use cairn_proto::store::Snapshot;
use prost::Message;

use crate::accounting::accounting_dir;
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_3;
use crate::snapshot::lineage::Lineage;
use crate::snapshot::view::SnapshotView;
use crate::snapshot::{copy_on_write, coverage, history_index, slots};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Maximum number of kept records that one command examines without an index, and that it moves or deletes, as the log waits
/// for it.
const MAX_SEEN: usize = 8192;
const MAX_DONE: usize = 1024;
/// Maximum number of older snapshots that are checked for an inode, before the next one is assumed to have
/// it. From level 11 on, those of unrelated directories are skipped.
const MAX_EXAMINED: usize = 16;
/// Maximum number of directories examined on the way up.
pub(crate) const MAX_DEPTH: usize = if cfg!(test) { 32 } else { 4096 };

/// A record that was kept for the snapshot.
struct SavedValue {
    table: Table,
    key: Vec<u8>,
    value: Vec<u8>,
    /// The newest older snapshot that has a record of its own for the key, or 0; `None`: not known.
    before: Option<u64>,
}

impl SavedValue {
    /// Whether the older snapshot `at` reads this record of snapshot `seq`: there is none between them.
    fn serves(&self, view: &dyn View, at: u64, seq: u64) -> Result<bool, StoreError> {
        if let Some(before) = self.before {
            return Ok(at > before);
        }
        let [from, to] = [at, seq].map(|seq| key::old(self.table as u8, &self.key, seq));
        let mut serves = true;
        view.scan(Table::SnapshotHistory, &from, &to, &mut |_, _| {
            serves = false;
            ControlFlow::Break(())
        })?;
        Ok(serves)
    }
}

/// Returns the removed snapshot to purge next: the newest, if there is any. Those from before the index come last.
pub fn next(view: &dyn View) -> Result<Option<u64>, StoreError> {
    if records::meta(view)?.is_none_or(|meta| meta.snapshots_deleting == 0) {
        return Ok(None);
    }
    if let Some(marked) = history_index::keys(view, 0, 1)?.first() {
        return Ok(key::number(marked, 1).map(|number| !number));
    }
    let mut found = Ok(None);
    view.scan(Table::Snapshot, &[], &[], &mut |at, value| {
        match records::decode::<Snapshot>(Table::Snapshot, value) {
            Ok(snapshot) if !snapshot.deleting => return ControlFlow::Continue(()),
            Ok(_) => found = Ok(key::number(at, 0).map(|number| !number)),
            Err(error) => found = Err(error),
        }
        ControlFlow::Break(())
    })?;
    found
}

/// Purges some records. A snapshot that is gone, or was not removed, is left alone: an earlier leader may
/// have sent the command.
pub(crate) fn purge(batch: &mut Batch, seq: u64) -> ApplyResult<outcome::Result> {
    let record = records::snapshot(batch, seq)?.filter(|snapshot| snapshot.deleting);
    let Some(record) = record else {
        return Ok(outcome::Result::SnapshotPurged(SnapshotPurged { records: 0, end: true }));
    };
    if history_index::extend(batch)? {
        return Ok(outcome::Result::SnapshotPurged(SnapshotPurged { records: 0, end: false }));
    }
    let (found, reached) = match batch.meta.history_indexed {
        true => read_indexed(batch, seq)?,
        false => read_saved(batch, seq, &record.delete_cursor)?,
    };
    let done = found.len() as u64;
    let mut inheritors = Inheritors::default();
    for kept in found {
        let inheritor = inheritors.of(batch, seq, &kept)?;
        copy_on_write::release(batch, kept.table, &kept.key, seq, &kept.value)?;
        if inheritor != 0 {
            copy_on_write::put(batch, kept.table, &kept.key, inheritor, kept.value)?;
        }
    }
    let end = reached.is_none();
    match reached {
        Some(reached) => {
            let rest = records::snapshot(batch, seq)?.unwrap_or_default();
            let rest = Snapshot { delete_cursor: reached.into(), ..rest };
            batch.set(Table::Snapshot, &key::descending(seq), rest.encode_to_vec());
        }
        None => {
            batch.remove(Table::Snapshot, &key::descending(seq));
            history_index::remove(batch, &history_index::removed(seq));
            slots::release(batch, seq);
            batch.meta.snapshots_deleting = batch.meta.snapshots_deleting.saturating_sub(1);
        }
    }
    batch.coverage.forget();
    Ok(outcome::Result::SnapshotPurged(SnapshotPurged { records: done, end }))
}

/// As [`read_saved`], from the index, which needs no key to go on from: it loses those of purged records.
fn read_indexed(view: &dyn View, seq: u64) -> Result<(Vec<SavedValue>, Option<Vec<u8>>), StoreError> {
    let mut found = Vec::new();
    for at in history_index::keys(view, seq, MAX_DONE)? {
        let damaged = || StoreError::Damaged(format!("table snapshot_index: key {at:?}"));
        let (table, key) = history_index::parts(&at).ok_or_else(damaged)?;
        let value =
            view.get(Table::SnapshotHistory, &key::old(table as u8, key, seq))?.ok_or_else(damaged)?;
        found.push(SavedValue { table, key: key.to_vec(), value, before: None });
    }
    let reached = (found.len() == MAX_DONE).then(Vec::new);
    Ok((found, reached))
}

/// Returns records kept for a snapshot from a key of the table on, and the key up to which there are no
/// others; `None`: the end of the table.
fn read_saved(
    view: &dyn View,
    seq: u64,
    from: &[u8],
) -> Result<(Vec<SavedValue>, Option<Vec<u8>>), StoreError> {
    let mut found: Vec<SavedValue> = Vec::new();
    let mut reached: Option<Vec<u8>> = None;
    let mut seen = 0;
    let mut last = Vec::new();
    let mut damaged = None;
    view.scan(Table::SnapshotHistory, from, &[], &mut |at, value| {
        if seen >= MAX_SEEN || found.len() >= MAX_DONE {
            // The next step starts with the last key again, which shows what precedes the one after it.
            reached = Some(std::mem::take(&mut last));
            return ControlFlow::Break(());
        }
        seen += 1;
        let parts = key::parts_of_old(at);
        let parts = parts.and_then(|(table, key, of)| Some((Table::from_number(table)?, key, of)));
        let Some((table, key, of)) = parts else {
            damaged = Some(StoreError::Damaged(format!("table old: key {at:?}")));
            return ControlFlow::Break(());
        };
        if of == seq {
            let before = key::parts_of_old(&last)
                .filter(|(other, own, _)| *other == table as u8 && *own == key)
                .map_or(0, |(_, _, before)| before);
            found.push(SavedValue { table, key: key.to_vec(), value: value.to_vec(), before: Some(before) });
        }
        last = at.to_vec();
        ControlFlow::Continue(())
    })?;
    damaged.map_or(Ok((found, reached)), Err)
}

/// Snapshots that inherit kept records, as far as they were looked up.
#[derive(Default)]
struct Inheritors {
    /// Snapshot to the newest existing one that is not newer.
    newest_existing: BTreeMap<u64, Option<(u64, Snapshot)>>,
    /// Snapshot and directory to whether the snapshot has the directory.
    contains: BTreeMap<(u64, u64), bool>,
    lineage: Lineage,
}

impl Inheritors {
    /// Returns the snapshot that inherits a record of snapshot `seq`; 0: none.
    fn of(&mut self, batch: &Batch, seq: u64, kept: &SavedValue) -> Result<u64, StoreError> {
        let mut most = seq.saturating_sub(1);
        for examined in 0..=MAX_EXAMINED {
            let Some((at, snapshot)) = self.newest_existing(batch, most)? else { return Ok(0) };
            if !kept.serves(batch, at, seq)? {
                return Ok(0);
            }
            if examined == MAX_EXAMINED || has(batch, &mut self.contains, (at, &snapshot), kept)? {
                return Ok(at);
            }
            most = at - 1;
            if batch.meta.feature_level >= LEVEL_0_3 {
                let owner = key::number(&kept.key, 0).unwrap_or(0);
                if owner >= snapshot.next_inode {
                    return Ok(0);
                }
                most = self.lineage.newest(batch, owner, most)?;
            }
        }
        Ok(0)
    }

    fn newest_existing(&mut self, batch: &Batch, most: u64) -> Result<Option<(u64, Snapshot)>, StoreError> {
        if let Some(known) = self.newest_existing.get(&most) {
            return Ok(known.clone());
        }
        let found = coverage::newest_existing(batch, most)?;
        self.newest_existing.insert(most, found.clone());
        Ok(found)
    }
}

/// Whether a snapshot really has the inode of a record: in the state of the snapshot, its directory is above
/// the inode.
fn has(
    batch: &Batch,
    cache: &mut BTreeMap<(u64, u64), bool>,
    (seq, snapshot): (u64, &Snapshot),
    kept: &SavedValue,
) -> Result<bool, StoreError> {
    let owner = key::number(&kept.key, 0).unwrap_or(0);
    if owner >= snapshot.next_inode {
        return Ok(false);
    }
    let view = SnapshotView::new(batch, seq);
    let Some(inode) = records::inode(&view, owner)? else { return Ok(false) };
    if inode.kind() == FileKind::Directory {
        return has_directory(&view, cache, (seq, snapshot), owner);
    }
    let Some(parents) = accounting_dir::parents(&inode) else { return Ok(true) };
    for &parent in parents {
        if has_directory(&view, cache, (seq, snapshot), parent)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_directory(
    view: &SnapshotView<'_>,
    cache: &mut BTreeMap<(u64, u64), bool>,
    (seq, snapshot): (u64, &Snapshot),
    mut at: u64,
) -> Result<bool, StoreError> {
    let mut path = Vec::new();
    let answer = loop {
        if let Some(known) = cache.get(&(seq, at)) {
            break *known;
        }
        // Directories further up than the limit are not examined. A record kept for a snapshot without the
        // inode does no harm.
        if at == snapshot.directory || path.len() >= MAX_DEPTH {
            break true;
        }
        path.push(at);
        if at == ROOT_INODE || at == 0 {
            break false;
        }
        let Some(inode) = records::inode(view, at)? else { break false };
        at = inode.parent;
    };
    path.into_iter().for_each(|at| _ = cache.insert((seq, at), answer));
    Ok(answer)
}
