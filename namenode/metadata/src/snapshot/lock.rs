//! Locked snapshots: until its lock ends, a snapshot keeps its name and its path, and is not removed.
//!
//! No removal has an exception for administrators: they break the lock first, by a request that needs the right `admin`.
//! A lock ends by the log time, which no step of a clock moves.
//!
//! A lock, or a schedule that locks, *pins* its directory and all above it, or they could take it into the trash. Each of
//! them gets a key in [`Table::Meta`], so a rename looks at one key, however many locks there are.

use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, LockSnapshot, SnapshotLocks, outcome};
use cairn_proto::limits::MAX_SNAPSHOT_LOCK_MS;
use cairn_proto::store::{Meta, Schedule, Snapshot};
use cairn_proto::{ErrorCode, ROOT_INODE, path};

use super::{index, mirror, name};
use crate::accounting::dir_usage;
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_5;
use crate::records::{self, InodeRef};
use crate::sessions::delegation;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, require_level, time};

/// Beginning of the keys of pins.
const KEY_PREFIX: &[u8] = b"pin/";
/// The end of the pins of a schedule.
const NEVER: i64 = i64::MAX;

/// What keeps directories from being moved.
#[derive(Clone, Copy)]
struct Pin {
    /// The log time at which it ends.
    until_ns: i64,
    /// The directory of the snapshot or the schedule.
    directory: u64,
    /// The number of the snapshot, or the interval of the schedule.
    number: u64,
}

impl Pin {
    fn of_snapshot(seq: u64, snapshot: &Snapshot) -> Pin {
        Pin { until_ns: snapshot.locked_until_ns, directory: snapshot.directory, number: seq }
    }

    fn of_schedule(schedule: &Schedule) -> Pin {
        Pin { until_ns: NEVER, directory: schedule.directory, number: schedule.every_ms }
    }

    fn key(self, pinned: u64) -> Vec<u8> {
        let pinned_until = key::two(pinned, self.until_ns.cast_unsigned());
        [KEY_PREFIX, &pinned_until, &key::two(self.directory, self.number)].concat()
    }

    fn add(self, batch: &mut Batch, directories: &[u64]) {
        directories.iter().for_each(|&pinned| batch.set(Table::Meta, &self.key(pinned), Vec::new()));
    }

    fn remove(self, batch: &mut Batch, directories: &[u64]) {
        directories.iter().for_each(|&pinned| batch.remove(Table::Meta, &self.key(pinned)));
    }
}

/// Returns at most `limit` pins that a directory has at a log time, by their ends.
fn pins(view: &dyn View, pinned: u64, now_ns: i64, limit: usize) -> Result<Vec<Pin>, StoreError> {
    let first = Pin { until_ns: now_ns.saturating_add(1), directory: 0, number: 0 };
    let mut found = Vec::new();
    view.scan(Table::Meta, &first.key(pinned), &[KEY_PREFIX, &key::after(pinned)].concat(), &mut |at, _| {
        let part = |index| key::number(&at[KEY_PREFIX.len()..], index).unwrap_or(0);
        found.push(Pin { until_ns: part(1).cast_signed(), directory: part(2), number: part(3) });
        if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

/// Returns a directory and all above it.
fn way_up(view: &dyn View, directory: u64) -> Result<Vec<u64>, StoreError> {
    let (mut way, mut at) = (vec![directory], directory);
    while at != ROOT_INODE {
        at = dir_usage::tree(view, at)?.parent;
        way.push(at);
    }
    Ok(way)
}

/// Locks a snapshot, extends its lock, or breaks that.
pub(crate) fn change(batch: &mut Batch, cred: &Cred, request: &LockSnapshot) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_5)?;
    let directory = super::directory(batch, cred, &request.at)?;
    check_request(batch, cred, &directory, request.lock_ms)?;
    let (seq, old) = index::existing(batch, directory.id, &request.name)?;

    if request.lock_ms != 0 && end_of(batch, request.lock_ms) < old.locked_until_ns {
        let detail =
            format!("{}, and a lock is never shortened; give a longer time", describe(&batch.meta, &old));
        return Err(ErrorCode::Invalid.because(detail).into());
    }

    let snapshot = set(batch, seq, old, request.lock_ms)?;
    Ok(outcome::Result::Snapshot(super::describe(batch, seq, &snapshot)?))
}

/// Refuses to set or break a lock in a directory where that is not possible.
pub(crate) fn check_request(
    batch: &Batch,
    cred: &Cred,
    directory: &InodeRef,
    lock_ms: u64,
) -> ApplyResult<()> {
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root sets and breaks locks").into());
    }
    if lock_ms > MAX_SNAPSHOT_LOCK_MS {
        return Err(ErrorCode::Invalid.because("a lock lasts at most 100 years").into());
    }
    if let Some(mirror) = mirror::of(batch, &directory.inode)? {
        let detail = format!("{}; lock the snapshots of its source", mirror::is_mirror(&mirror));
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    if dir_usage::is_in_trash(&dir_usage::path_of(batch, directory.id)?) {
        return Err(ErrorCode::Invalid.because("the directory is in the trash; restore it first").into());
    }

    // A mount may have acknowledged a move of one of them.
    way_up(batch, directory.id)?
        .into_iter()
        .try_for_each(|id| delegation::check(batch, id, &batch.inode(id)?))
}

fn end_of(batch: &Batch, lock_ms: u64) -> i64 {
    batch.now.saturating_add(lock_ms.cast_signed().saturating_mul(1_000_000)).min(NEVER - 1)
}

/// Stores a snapshot with a lock from now on; 0: with none.
pub(crate) fn set(batch: &mut Batch, seq: u64, old: Snapshot, lock_ms: u64) -> Result<Snapshot, StoreError> {
    let mut snapshot = without_lock(batch, seq, old);
    if lock_ms != 0 {
        snapshot.locked_until_ns = end_of(batch, lock_ms);
        snapshot.pinned = way_up(batch, snapshot.directory)?;
        Pin::of_snapshot(seq, &snapshot).add(batch, &snapshot.pinned);
    }

    batch.set_record(Table::Snapshot, &key::descending(seq), &snapshot);
    Ok(snapshot)
}

/// Removes the pins of a snapshot, and returns its record without them. The caller stores that.
pub(super) fn without_lock(batch: &mut Batch, seq: u64, snapshot: Snapshot) -> Snapshot {
    Pin::of_snapshot(seq, &snapshot).remove(batch, &snapshot.pinned);
    Snapshot { locked_until_ns: 0, pinned: Vec::new(), ..snapshot }
}

/// Pins the directories of a schedule, if it locks.
pub(crate) fn pin_schedule(batch: &mut Batch, schedule: &Schedule) -> Result<(), StoreError> {
    if schedule.lock_ms != 0 {
        let directories = way_up(batch, schedule.directory)?;
        Pin::of_schedule(schedule).add(batch, &directories);
    }
    Ok(())
}

/// Undoes [`pin_schedule`].
pub(crate) fn unpin_schedule(batch: &mut Batch, schedule: &Schedule) -> Result<(), StoreError> {
    if schedule.lock_ms != 0 {
        let directories = way_up(batch, schedule.directory)?;
        Pin::of_schedule(schedule).remove(batch, &directories);
    }
    Ok(())
}

/// Refuses to remove or rename a locked snapshot.
pub(super) fn refuse_to_change(batch: &Batch, snapshot: &Snapshot) -> ApplyResult<()> {
    if snapshot.locked_until_ns <= batch.now {
        return Ok(());
    }
    let detail =
        format!("{}; wait, or have an administrator break the lock", describe(&batch.meta, snapshot));
    Err(ErrorCode::NotPermitted.because(detail).into())
}

/// Whether a directory cannot be moved because of a lock at or below it.
pub(crate) fn is_pinned(batch: &Batch, directory: u64) -> Result<bool, StoreError> {
    Ok(batch.meta.feature_level >= LEVEL_0_5 && !pins(batch, directory, batch.now, 1)?.is_empty())
}

/// Refuses to move or remove a pinned directory. The error does not name the locked one, which may be secret.
pub(crate) fn refuse_to_move(batch: &Batch, directory: u64, name: &[u8]) -> ApplyResult<()> {
    if !is_pinned(batch, directory)? {
        return Ok(());
    }
    let detail = format!(
        "{} contains a locked snapshot, or a schedule that locks; see `cairn snapshot ls` and `cairn snapshot schedule`",
        path::shown(name)
    );
    Err(ErrorCode::Busy.because(detail).into())
}

fn describe(meta: &Meta, snapshot: &Snapshot) -> String {
    let end = name::utc_text(time::date_at(meta, snapshot.locked_until_ns));
    format!("snapshot {} is locked until {end}", path::shown(&snapshot.name))
}

/// Returns the date at which the lock of a snapshot ends; 0: it is not locked.
pub(super) fn end_date(meta: &Meta, snapshot: &Snapshot) -> i64 {
    if snapshot.locked_until_ns > meta.time_ns { time::date_at(meta, snapshot.locked_until_ns) } else { 0 }
}

/// Sums up the locked snapshots, if there are any.
pub(crate) fn totals(view: &dyn View, meta: &Meta) -> Result<Option<SnapshotLocks>, StoreError> {
    let mut totals = None;
    for pin in pins(view, ROOT_INODE, meta.time_ns, usize::MAX)?.iter().filter(|pin| pin.until_ns != NEVER) {
        let first_ends_in_ns = pin.until_ns - meta.time_ns;
        let totals = totals.get_or_insert(SnapshotLocks { first_ends_in_ns, ..SnapshotLocks::default() });
        totals.snapshots += 1;
        totals.bytes += records::snapshot(view, pin.number)?.map_or(0, |snapshot| snapshot.bytes);
    }
    Ok(totals)
}
