//! Snapshots: a directory, with all below it, as it was at one moment.
//!
//! Creating a snapshot writes its record and nothing else. From then on, records below the directory are kept
//! before they change ([`copy_on_write`], [`coverage`]), and a [`view`] of the snapshot has the kept records
//! in place of the current ones. Inodes in a snapshot have numbers of their own ([`slots`])
//! and are found below `DIRECTORY/.snapshot/NAME` ([`lookup`], [`index`]). A removed snapshot disappears at
//! once; the records kept for it are purged in steps ([`purge`], [`history_index`]). The kept records also tell where two snapshots
//! differ ([`changed`]). A [`mirror`] is a directory that shows one of its snapshots. A [`lock`] keeps one until a certain time.
//!
//! `docs/internals/decisions/0020-snapshots.md` gives the reasons.

pub(crate) mod changed;
pub(crate) mod copy_on_write;
pub(crate) mod coverage;
pub(crate) mod history_index;
pub(crate) mod index;
pub mod kept_refs;
mod lineage;
pub(crate) mod lock;
pub(crate) mod lookup;
pub(crate) mod membership;
pub(crate) mod mirror;
pub(crate) mod name;
pub mod purge;
pub(crate) mod slots;
pub(crate) mod view;

use cairn_proto::fs::{
    CreateSnapshot, Cred, FileKind, ListSnapshots, NodeRef, RemoveSnapshot, RenameSnapshot, SnapshotInfo,
    SnapshotList, answer, outcome,
};
use cairn_proto::snapshot::{MAX_INODE, SNAPSHOT_DIR_NAME, number};
use cairn_proto::store::{Schedule, Snapshot};
use cairn_proto::{ErrorCode, path};
use prost::Message;

use crate::accounting::dir_usage;
use crate::error::ApplyResult;
use crate::key;
use crate::namespace::permission::{READ, SEARCH, require, require_owner};
use crate::namespace::resolve::{resolve, resolve_with_mirror};
use crate::records::{self, InodeRef};
use crate::schedule::timing;
use crate::snapshot::index::{existing, names, newest_of};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Maximum number of snapshots that exist at a time.
const MAX_LIVE_SNAPSHOTS: u64 = 65_536;
/// Number of further ones for schedules that lock, so that no flood of snapshots stops them.
const RESERVED_SNAPSHOTS: u64 = 16_384;
/// Maximum number of snapshots in one page.
const PAGE: usize = 1024;

/// Creates a snapshot of a directory.
pub(crate) fn create(
    batch: &mut Batch,
    cred: &Cred,
    request: &CreateSnapshot,
) -> ApplyResult<outcome::Result> {
    let found = directory(batch, cred, &request.at)?;
    let name =
        if request.name.is_empty() { name::of_time(batch.date).into_bytes() } else { request.name.to_vec() };
    path::check_name(&name)?;
    mirror::refuse_snapshot_above(batch, found.id)?;
    Ok(outcome::Result::Snapshot(take(batch, found.id, name, 0)?))
}

/// Creates the snapshot of a schedule's run.
pub(crate) fn create_scheduled(
    batch: &mut Batch,
    schedule: &Schedule,
    name: Vec<u8>,
) -> ApplyResult<SnapshotInfo> {
    let at = Some(NodeRef { inode: schedule.directory, ..NodeRef::default() });
    let found = directory(batch, &Cred::root(), &at)?;

    // Root on any client can leave a mirror in the middle of a round.
    if schedule.lock_ms == 0 || !timing::is_half_an_interval_late(schedule, batch.date) {
        mirror::refuse_snapshot_above(batch, found.id)?;
    }
    take(batch, found.id, name, schedule.lock_ms)
}

/// Records a new snapshot, which is locked unless `lock_ms` is 0.
fn take(batch: &mut Batch, directory: u64, name: Vec<u8>, lock_ms: u64) -> ApplyResult<SnapshotInfo> {
    let shown = path::shown(&dir_usage::path_of(batch, directory)?);
    if records::dentry(batch, directory, SNAPSHOT_DIR_NAME)?.is_some() {
        let detail = format!("{shown} has an entry named .snapshot: give it another name first");
        return Err(ErrorCode::Exists.because(detail).into());
    }
    if shown == "/.trash" || shown.starts_with("/.trash/") {
        return Err(ErrorCode::Invalid.because("cannot snapshot a directory in the trash").into());
    }
    let at = key::named(directory, &name);
    if batch.get(Table::SnapshotName, &at)?.is_some() {
        return Err(ErrorCode::Exists.because(path::shown(&name)).into());
    }
    let most = MAX_LIVE_SNAPSHOTS + if lock_ms == 0 { 0 } else { RESERVED_SNAPSHOTS };
    let has_room = batch.meta.snapshots < most && batch.meta.next_inode < MAX_INODE;
    let Some(seq) = (if has_room { slots::take(batch)? } else { None }) else {
        return Err(ErrorCode::NoSpace.because("there are, or were, too many snapshots").into());
    };
    batch.meta.snapshots += 1;
    batch.meta.snapshot_changes += 1;
    let snapshot = Snapshot {
        directory,
        name: name.into(),
        time_ns: batch.date,
        next_inode: batch.meta.next_inode,
        ..Snapshot::default()
    };
    let snapshot = lock::set(batch, seq, snapshot, lock_ms)?;
    batch.set(Table::SnapshotName, &at, seq.to_be_bytes().to_vec());
    set_newest(batch, directory, seq)?;
    Ok(describe(batch, seq, &snapshot)?)
}

/// Removes a snapshot.
pub(crate) fn remove(
    batch: &mut Batch,
    cred: &Cred,
    request: &RemoveSnapshot,
) -> ApplyResult<outcome::Result> {
    let found = directory(batch, cred, &request.at)?;
    let (seq, snapshot) = existing(batch, found.id, &request.name)?;
    if let Some(mirror) = mirror::of(batch, &found.inode)?.filter(|mirror| mirror.shown == seq) {
        return Err(ErrorCode::Busy.because(mirror::is_mirror(&mirror)).into());
    }
    let info = describe(batch, seq, &snapshot)?;
    remove_snapshot(batch, seq, snapshot)?;
    Ok(outcome::Result::Snapshot(info))
}

/// Gives a snapshot another name.
pub(crate) fn rename(
    batch: &mut Batch,
    cred: &Cred,
    request: &RenameSnapshot,
) -> ApplyResult<outcome::Result> {
    let found = directory(batch, cred, &request.at)?;
    path::check_name(&request.new_name)?;
    let (seq, mut snapshot) = existing(batch, found.id, &request.name)?;
    lock::refuse_to_change(batch, &snapshot)?;

    let (old, new) = (key::named(found.id, &request.name), key::named(found.id, &request.new_name));
    if old != new {
        if batch.get(Table::SnapshotName, &new)?.is_some() {
            return Err(ErrorCode::Exists.because(path::shown(&request.new_name)).into());
        }
        snapshot.name = request.new_name.clone();
        batch.remove(Table::SnapshotName, &old);
        batch.set(Table::SnapshotName, &new, seq.to_be_bytes().to_vec());
        batch.set(Table::Snapshot, &key::descending(seq), snapshot.encode_to_vec());
        batch.meta.snapshot_changes += 1;
    }
    Ok(outcome::Result::Snapshot(describe(batch, seq, &snapshot)?))
}

/// Removes at most `most` snapshots of a directory that is deleted. Returns how many; if fewer, none is left.
pub(crate) fn remove_all_of(batch: &mut Batch, directory: u64, most: usize) -> ApplyResult<usize> {
    if batch.meta.snapshots == 0 {
        return Ok(0);
    }
    let (names, _) = names(batch, directory, b"", usize::MAX)?;
    // From the oldest on, so that those left after a part of them have the same newest one.
    let mut seqs: Vec<u64> = names.into_iter().map(|(_, seq)| seq).collect();
    seqs.sort_unstable();
    let count = seqs.len().min(most);
    for &seq in &seqs[..count] {
        let gone = || StoreError::Damaged(format!("the name of snapshot {seq} leads nowhere"));
        let snapshot = records::snapshot(batch, seq)?.ok_or_else(gone)?;
        mark_for_purging(batch, seq, snapshot)?;
    }
    if count > 0 && count == seqs.len() {
        set_newest(batch, directory, 0)?;
    }
    Ok(count)
}

fn remove_snapshot(batch: &mut Batch, seq: u64, snapshot: Snapshot) -> ApplyResult<()> {
    let directory = snapshot.directory;
    mark_for_purging(batch, seq, snapshot)?;
    if dir_usage::tree(batch, directory)?.snapshot != seq {
        return Ok(());
    }
    let newest = newest_of(batch, directory)?;
    set_newest(batch, directory, newest)
}

/// Removes a snapshot's name, and marks the snapshot for purging. Every removal comes here.
fn mark_for_purging(batch: &mut Batch, seq: u64, snapshot: Snapshot) -> ApplyResult<()> {
    lock::refuse_to_change(batch, &snapshot)?;
    let snapshot = lock::without_lock(batch, seq, snapshot);

    batch.remove(Table::SnapshotName, &key::named(snapshot.directory, &snapshot.name));
    let count = Snapshot { deleting: true, ..snapshot };
    batch.set(Table::Snapshot, &key::descending(seq), count.encode_to_vec());
    batch.meta.snapshots = batch.meta.snapshots.saturating_sub(1);
    batch.meta.snapshots_deleting += 1;
    history_index::add(batch, &history_index::removed(seq), &[]);
    batch.meta.snapshot_changes += 1;
    batch.coverage.forget();
    Ok(())
}

fn set_newest(batch: &mut Batch, directory: u64, newest: u64) -> ApplyResult<()> {
    let mut tree = dir_usage::tree(batch, directory)?;
    tree.snapshot = newest;
    dir_usage::set_tree(batch, directory, &tree);
    batch.coverage.forget();
    Ok(())
}

/// Returns the directory of a request, if the caller may create and remove snapshots of it.
fn directory(batch: &Batch, cred: &Cred, at: &Option<NodeRef>) -> ApplyResult<InodeRef> {
    let found = resolve(batch, cred, at, true)?;
    if found.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.because("snapshots are a directory's").into());
    }
    require_owner(cred, &found.inode)?;
    Ok(found)
}

/// Returns a page of the snapshots of a directory, or of all.
pub(crate) fn list(view: &dyn View, cred: &Cred, request: &ListSnapshots) -> ApplyResult<answer::Result> {
    if request.at.is_none() {
        return list_all(view, cred, request.before);
    }
    let found = resolve_with_mirror(view, cred, &request.at)?;
    if found.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.because("snapshots are a directory's").into());
    }
    require(cred, &found.inode, READ | SEARCH, "no read permission in the directory")?;
    let (names, end) = names(view, found.id, &request.after_name, PAGE)?;
    let mut page = SnapshotList { end, ..SnapshotList::default() };
    for (_, seq) in names {
        let snapshot = records::snapshot(view, seq)?.unwrap_or_default();
        page.snapshots.push(describe(view, seq, &snapshot)?);
    }
    Ok(answer::Result::Snapshots(page))
}

fn list_all(view: &dyn View, cred: &Cred, before: u64) -> ApplyResult<answer::Result> {
    let mut page = SnapshotList { end: true, ..SnapshotList::default() };
    let mut most = if before == 0 { key::SEQ_END } else { before.saturating_sub(1) };
    for _ in 0..PAGE {
        let Some((seq, snapshot)) = coverage::newest_existing(view, most)? else {
            return Ok(answer::Result::Snapshots(page));
        };
        let owner = records::inode(view, snapshot.directory)?.map(|inode| inode.uid);
        if cred.uid == 0 || owner == Some(cred.uid) {
            page.snapshots.push(describe(view, seq, &snapshot)?);
        }
        page.next = seq;
        most = seq.saturating_sub(1);
    }
    page.end = false;
    Ok(answer::Result::Snapshots(page))
}

fn describe(view: &dyn View, seq: u64, snapshot: &Snapshot) -> Result<SnapshotInfo, StoreError> {
    Ok(SnapshotInfo {
        seq,
        inode: number(seq, snapshot.directory),
        directory: snapshot.directory,
        path: dir_usage::path_of(view, snapshot.directory)?.into(),
        name: snapshot.name.clone(),
        time_ns: snapshot.time_ns,
        records: snapshot.records,
        bytes: snapshot.bytes,
        locked_until_ns: match snapshot.locked_until_ns {
            0 => 0,
            _ => lock::end_date(&records::meta(view)?.unwrap_or_default(), snapshot),
        },
    })
}
