//! Invariants of snapshots, for the state checker.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::snapshot::MAX_SNAPSHOTS;
use cairn_proto::sort::SharedSort;
use cairn_proto::store::{Chunk, DirUsage, Snapshot};

use crate::snapshot::{copy_on_write, history_index, kept_refs, slots};
use crate::store::{StoreError, Table, View};
use crate::{key, records};

/// A key and its value.
type Row = (Vec<u8>, Vec<u8>);

/// Returns all rows of a table.
fn rows(view: &dyn View, table: Table) -> Result<Vec<Row>, StoreError> {
    let mut rows = Vec::new();
    view.scan(table, &[], &[], &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

/// Compares the records of snapshots with their names, their directories and the values kept for them.
pub(crate) fn check(
    view: &dyn View,
    chunks: &BTreeMap<u64, Chunk>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let mut snapshots: BTreeMap<u64, Snapshot> = BTreeMap::new();
    for (at, value) in rows(view, Table::Snapshot)? {
        snapshots.insert(!key::number(&at, 0).unwrap_or(0), records::decode(Table::Snapshot, &value)?);
    }
    check_kept(view, chunks, &snapshots, problems)?;
    check_names(view, &snapshots, problems)?;
    check_indexes(view, &snapshots, problems)?;
    let meta = records::meta(view)?.unwrap_or_default();
    let going = snapshots.values().filter(|snapshot| snapshot.deleting).count() as u64;
    let kept: u64 = chunks.values().map(|chunk| chunk.kept_bytes).sum();
    let counted = (snapshots.len() as u64 - going, going, kept);
    let recorded = (meta.snapshots, meta.snapshots_deleting, meta.kept_bytes);
    if counted != recorded {
        problems.push(format!("totals of snapshots are {counted:?} but the record says {recorded:?}"));
    }
    if snapshots.keys().any(|seq| *seq >= meta.next_snapshot) {
        problems.push("a snapshot has a number that is not given away yet".into());
    }
    Ok(())
}

fn check_kept(
    view: &dyn View,
    chunks: &BTreeMap<u64, Chunk>,
    snapshots: &BTreeMap<u64, Snapshot>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let mut kept: BTreeMap<u64, u64> = BTreeMap::new();
    let mut sums: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    let meta = records::meta(view)?.unwrap_or_default();
    let (indexed, mut derived) = (super::keys(view, Table::KeptRef)?, BTreeSet::new());
    for (at, value) in rows(view, Table::SnapshotHistory)? {
        let parts =
            key::parts_of_old(&at).and_then(|(table, _, seq)| Some((Table::from_number(table)?, seq)));
        let Some((table, seq)) = parts.filter(|(table, _)| copy_on_write::is_kept(*table)) else {
            problems.push(format!("something is kept under {at:?}"));
            continue;
        };
        let sum = sums.entry(seq).or_default();
        sum.0 += 1;
        for extent in copy_on_write::extents(table, copy_on_write::record(&value))? {
            let reference = kept_refs::key_of(&extent, &at);
            if meta.kept_refs_indexed || at[..] < meta.kept_refs_cursor[..] || indexed.contains(&reference) {
                derived.insert(reference);
            }
            sum.1 += extent.length;
            *kept.entry(extent.chunk).or_default() += extent.length;
            let held = chunks.get(&extent.chunk).map_or(0, |chunk| chunk.length);
            if extent.chunk_offset + extent.length > held {
                problems.push(format!("snapshot {seq}: extent past the end of chunk {}", extent.chunk));
            }
        }
    }
    if indexed != derived {
        problems.push("table kept_ref does not match the kept extents".into());
    }
    for (&id, chunk) in chunks {
        let counted = kept.get(&id).copied().unwrap_or(0);
        if counted != chunk.kept_bytes {
            problems.push(format!("chunk {id} has {counted} kept bytes but says {}", chunk.kept_bytes));
        }
    }
    for (seq, snapshot) in snapshots {
        let counted = sums.remove(seq).unwrap_or_default();
        if counted != (snapshot.records, snapshot.bytes) {
            let recorded = (snapshot.records, snapshot.bytes);
            problems.push(format!("snapshot {seq} keeps {counted:?} but says {recorded:?}"));
        }
    }
    problems.extend(sums.keys().map(|seq| format!("something is kept for snapshot {seq}, which is gone")));
    Ok(())
}

fn check_indexes(
    view: &dyn View,
    snapshots: &BTreeMap<u64, Snapshot>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let meta = records::meta(view)?.unwrap_or_default();
    let mut indexed: BTreeSet<Vec<u8>> = super::keys(view, Table::SnapshotIndex)?;
    for (&seq, snapshot) in snapshots {
        if snapshot.deleting {
            indexed.remove(&history_index::removed(seq)[..]);
        }
        if slots::seq_of(view, seq % MAX_SNAPSHOTS)? != seq {
            problems.push(format!("the slot of snapshot {seq} leads to another one"));
        }
    }
    for old in super::keys(view, Table::SnapshotHistory)? {
        let is_due = meta.history_indexed || old[..] < meta.history_cursor[..];
        if !indexed.remove(&history_index::key_of(&old)) && is_due {
            problems.push(format!("the index of snapshots lacks the record under {old:?}"));
        }
    }
    problems
        .extend(indexed.iter().map(|at| format!("the index of snapshots has {at:?}, which is not there")));
    Ok(())
}

fn check_names(
    view: &dyn View,
    snapshots: &BTreeMap<u64, Snapshot>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let mut newest: BTreeMap<u64, u64> = BTreeMap::new();
    let mut names = Vec::new();
    for (&seq, snapshot) in snapshots.iter().filter(|(_, snapshot)| !snapshot.deleting) {
        // In ascending order: the last one is the newest.
        newest.insert(snapshot.directory, seq);
        names.push((key::named(snapshot.directory, &snapshot.name).into_vec(), seq.to_be_bytes().to_vec()));
    }
    names.shared_sort();
    if rows(view, Table::SnapshotName)? != names {
        problems.push("the names of snapshots do not match their records".into());
    }
    for (at, value) in rows(view, Table::DirUsage)? {
        let id = key::number(&at, 0).unwrap_or(0);
        let tree: DirUsage = records::decode(Table::DirUsage, &value)?;
        let counted = newest.remove(&id).unwrap_or(0);
        if counted != tree.snapshot {
            problems.push(format!("the newest snapshot of {id} is {counted} but it says {}", tree.snapshot));
        }
    }
    problems.extend(newest.keys().map(|id| format!("a snapshot is of {id}, which is no directory")));
    Ok(())
}
