//! Schedules: snapshots of a directory, or backups of the metadata, at regular times.
//!
//! One command creates a scheduled snapshot, removes the surplus ones and records the run, so a change of leader cannot
//! come between them. A run of the metadata's schedule is only recorded: each namenode that applies it writes a backup.

mod locking;
pub mod timing;

use std::ops::ControlFlow;

use cairn_proto::fs::{
    Cred, Event, EventKind, FileKind, NodeRef, RemoveSnapshot, RunSchedule, ScheduleInfo, ScheduleList,
    ScheduledBackup, SetSchedule, answer, outcome,
};
use cairn_proto::limits::{MAX_SCHEDULE_KEEP, MAX_SCHEDULES};
use cairn_proto::sort::SharedSort;
use cairn_proto::store::{Schedule, ScheduledSnapshot};
use cairn_proto::{ErrorCode, path};

use crate::accounting::dir_usage;
use crate::error::{ApplyResult, NOTHING, split_error};
use crate::levels::LEVEL_0_2;
use crate::namespace::permission::require_owner;
use crate::namespace::resolve::resolve;
use crate::snapshot::lock;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{events, key, records, require_level, snapshot};

/// The directory of the metadata's schedule: no inode has this number.
pub const METADATA: u64 = 0;

/// The start of the keys of schedules in [`Table::Meta`], and the first key after them.
const KEYS: (&[u8], &[u8]) = (b"schedule/", b"schedule0");
/// Minimum and maximum interval, in milliseconds.
const INTERVALS_MS: (u64, u64) = (1_000, 366 * 86_400_000);
/// Maximum number of snapshots that one run removes.
const MAX_REMOVED: usize = 32;
/// Maximum number of namenodes whose last backups are recorded.
const MAX_NAMENODES: usize = 16;
/// Maximum number of characters in the cause of a failed backup.
const MAX_FAILURE: usize = 255;

fn key_of(directory: u64, every_ms: u64) -> Vec<u8> {
    [KEYS.0, &key::two(directory, every_ms)].concat()
}

fn between(view: &dyn View, start: &[u8], end: &[u8]) -> Result<Vec<Schedule>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::Meta, start, end, &mut |_, value| {
        found.push(records::decode(Table::Meta, value));
        ControlFlow::Continue(())
    })?;
    found.into_iter().collect()
}

/// Returns all schedules; the metadata's comes first.
pub fn all(view: &dyn View) -> Result<Vec<Schedule>, StoreError> {
    between(view, KEYS.0, KEYS.1)
}

/// Returns the schedules of a directory, or that of the [`METADATA`].
pub fn of(view: &dyn View, directory: u64) -> Result<Vec<Schedule>, StoreError> {
    between(view, &key_of(directory, 0), &key_of(directory, u64::MAX))
}

fn save(batch: &mut Batch, schedule: &Schedule) {
    batch.set_record(Table::Meta, &key_of(schedule.directory, schedule.every_ms), schedule);
}

/// Ends the schedules of a directory that is being removed, and returns them.
pub(crate) fn take(batch: &mut Batch, directory: u64) -> Result<Vec<Schedule>, StoreError> {
    let schedules = of(batch, directory)?;
    for schedule in &schedules {
        batch.remove(Table::Meta, &key_of(directory, schedule.every_ms));
    }
    Ok(schedules)
}

/// Begins a schedule of a removed directory anew, for the one that is restored in its place.
pub(crate) fn resume(batch: &mut Batch, directory: u64, former: &Schedule) -> ApplyResult<()> {
    let &Schedule { every_ms, keep, .. } = former;
    let at = Some(NodeRef { inode: directory, ..NodeRef::default() });
    check(batch, &SetSchedule { at, every_ms, keep, ..SetSchedule::default() })?;

    save(batch, &Schedule { directory, every_ms, keep, set_ns: batch.date, ..Schedule::default() });
    Ok(())
}

/// Begins, changes or ends a schedule.
pub(crate) fn set(batch: &mut Batch, cred: &Cred, request: &SetSchedule) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    let (directory, name) = subject(batch, cred, &request.at)?;
    let &SetSchedule { every_ms, keep, .. } = request;
    let is_meant = |old: &Schedule| old.every_ms == every_ms || every_ms == 0 || directory == METADATA;
    let meant: Vec<Schedule> = of(batch, directory)?.into_iter().filter(is_meant).collect();
    let lock_ms = locking::lock_of(batch, cred, request, &meant)?;
    let was_locking = meant.iter().any(|old| old.lock_ms != 0);

    for old in &meant {
        lock::unpin_schedule(batch, old)?;
        batch.remove(Table::Meta, &key_of(directory, old.every_ms));
    }
    let value = if keep == 0 {
        if meant.is_empty() {
            return Err(ErrorCode::NotFound.because(format!("no such schedule of {name}")).into());
        }
        let intervals: Vec<String> = meant.iter().map(|old| timing::interval_text(old.every_ms)).collect();
        format!("every {}: ended", intervals.join(", "))
    } else {
        check(batch, &SetSchedule { lock_ms: Some(lock_ms), ..request.clone() })?;
        let mut schedule = meant.into_iter().next().unwrap_or_default();
        if schedule.every_ms != every_ms {
            schedule = Schedule { directory, every_ms, set_ns: batch.date, ..Schedule::default() };
        }
        let schedule = Schedule { keep, lock_ms, ..schedule };
        save(batch, &schedule);
        lock::pin_schedule(batch, &schedule)?;
        format!("every {}, keep {keep}", timing::interval_text(every_ms))
    };
    let value = match lock_ms {
        0 if was_locking => format!("{value}, lock broken"),
        0 => value,
        _ => format!("{value}, lock {}", timing::interval_text(lock_ms)),
    };

    // Every user can read the events, so they have no paths.
    let name = if directory == METADATA { name } else { format!("snapshots of inode {directory}") };
    let uid = Some(request.uid.unwrap_or(cred.uid));
    events::record(
        batch,
        Event { kind: EventKind::ScheduleChanged.into(), name, value, uid, ..Event::default() },
    )?;
    Ok(NOTHING)
}

/// Returns the directory of a request and its name, if the caller may change its schedules.
fn subject(batch: &Batch, cred: &Cred, at: &Option<NodeRef>) -> ApplyResult<(u64, String)> {
    if at.is_none() {
        if cred.uid != 0 {
            return Err(ErrorCode::NotPermitted.because("only root may schedule backups").into());
        }
        return Ok((METADATA, "the metadata's backups".into()));
    }
    let found = resolve(batch, cred, at, true)?;
    if found.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.because("snapshots are a directory's").into());
    }
    require_owner(cred, &found.inode)?;
    Ok((found.id, path::shown(&dir_usage::path_of(batch, found.id)?)))
}

fn check(batch: &Batch, request: &SetSchedule) -> ApplyResult<()> {
    if !(INTERVALS_MS.0..=INTERVALS_MS.1).contains(&request.every_ms) {
        return Err(ErrorCode::Invalid.because("the interval is not between a second and 366 days").into());
    }
    if request.keep > MAX_SCHEDULE_KEEP {
        return Err(ErrorCode::Invalid
            .because(format!("a schedule keeps at most {MAX_SCHEDULE_KEEP}"))
            .into());
    }
    // Users cannot keep root from scheduling backups, or snapshots with a lock.
    if request.at.is_some()
        && request.lock_ms() == 0
        && all(batch)?.iter().filter(|old| old.directory != METADATA).count() >= MAX_SCHEDULES
    {
        return Err(ErrorCode::TooLarge
            .because(format!("there are {MAX_SCHEDULES} schedules already"))
            .into());
    }
    Ok(())
}

/// Does a run of a schedule, unless it is done.
pub(crate) fn run(batch: &mut Batch, request: &RunSchedule) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    let &RunSchedule { directory, every_ms, due_ns } = request;
    let is_meant = |schedule: &Schedule| schedule.every_ms == every_ms && timing::is_open(schedule, due_ns);
    let Some(mut schedule) = of(batch, directory)?.into_iter().find(is_meant) else { return Ok(NOTHING) };
    if directory != METADATA {
        if records::inode(batch, directory)?.is_none_or(|inode| inode.nlink == 0) {
            batch.remove(Table::Meta, &key_of(directory, every_ms));
            return Ok(NOTHING);
        }
        // As for any client, a delegation of the directory has to be returned first.
        batch.caller_session = Some(0);
        create_snapshot(batch, &mut schedule)?;
        remove_surplus(batch, &mut schedule)?;
        schedule.done_ns = due_ns;
    }
    schedule.run_ns = due_ns;
    save(batch, &schedule);
    Ok(NOTHING)
}

fn place(schedule: &Schedule) -> Option<NodeRef> {
    Some(NodeRef { inode: schedule.directory, ..NodeRef::default() })
}

fn create_snapshot(batch: &mut Batch, schedule: &mut Schedule) -> ApplyResult<()> {
    let name = free_name(batch, schedule)?;
    let made = snapshot::create_scheduled(batch, schedule, name.into_bytes())?;
    schedule.snapshots.push(ScheduledSnapshot { seq: made.seq, name: made.name });
    Ok(())
}

/// Returns the name for a run. Users cannot stop a schedule that locks by taking its names first.
fn free_name(batch: &Batch, schedule: &Schedule) -> Result<String, StoreError> {
    let usual = format!("auto-{}-{}", timing::interval_text(schedule.every_ms), timing::stamp(batch.date));
    let is_taken = |name: &str| -> Result<bool, StoreError> {
        Ok(batch.get(Table::SnapshotName, &key::named(schedule.directory, name.as_bytes()))?.is_some())
    };
    if !is_taken(&usual)? {
        return Ok(usual);
    }

    let mut number = batch.meta.next_snapshot;
    while schedule.lock_ms != 0 && is_taken(&format!("{usual}.{number}"))? {
        number += 1;
    }
    Ok(format!("{usual}.{number}"))
}

/// Returns the schedule's snapshots, oldest first. It knows them by number and name: one that a user has renamed, or has
/// created under the name of a removed one, is not among them.
fn own_snapshots(view: &dyn View, schedule: &Schedule) -> Result<Vec<ScheduledSnapshot>, StoreError> {
    let mut own = Vec::new();
    for made in &schedule.snapshots {
        if records::snapshot(view, made.seq)?.is_some_and(|found| !found.deleting && found.name == made.name)
        {
            own.push(made.clone());
        }
    }
    Ok(own)
}

/// Removes the schedule's oldest snapshots.
fn remove_surplus(batch: &mut Batch, schedule: &mut Schedule) -> Result<(), StoreError> {
    let own = own_snapshots(batch, schedule)?;
    schedule.snapshots.clear();
    let mut surplus = own.len().saturating_sub(schedule.keep as usize);
    let mut attempts = 0;
    for made in own {
        // Locked ones count as no attempts, or old ones with long locks would keep all later ones.
        let is_locked =
            records::snapshot(batch, made.seq)?.is_some_and(|found| found.locked_until_ns > batch.now);
        let is_due = surplus > 0 && attempts < MAX_REMOVED && !is_locked;
        surplus = surplus.saturating_sub(1);
        attempts += usize::from(is_due);

        let request = RemoveSnapshot { at: place(schedule), name: made.name.clone() };
        // One that cannot be removed now must not stop the schedule.
        if !is_due || split_error(snapshot::remove(batch, &Cred::root(), &request))?.is_err() {
            schedule.snapshots.push(made);
        }
    }
    Ok(())
}

/// Records how a namenode's scheduled backup has ended.
pub(crate) fn backup_ended(batch: &mut Batch, result: &ScheduledBackup) -> Result<(), StoreError> {
    let Some(mut schedule) = of(batch, METADATA)?.pop() else { return Ok(()) };
    if result.failure.is_empty() {
        schedule.done_ns = schedule.done_ns.max(result.due_ns).min(schedule.run_ns);
    }
    schedule.backups.retain(|old| old.namenode != result.namenode);
    let failure = result.failure.chars().take(MAX_FAILURE).collect();
    schedule.backups.push(ScheduledBackup { failure, ..result.clone() });
    // Ids are never used again, so the lowest ones are of namenodes that have left.
    schedule.backups.shared_sort_by_key(|last| last.namenode);
    schedule.backups.drain(..schedule.backups.len().saturating_sub(MAX_NAMENODES));
    save(batch, &schedule);
    Ok(())
}

/// Describes a schedule, without its path. The leader adds whether it is overdue.
pub fn describe(schedule: &Schedule) -> ScheduleInfo {
    ScheduleInfo {
        directory: schedule.directory,
        every_ms: schedule.every_ms,
        keep: schedule.keep,
        lock_ms: schedule.lock_ms,
        done_ns: schedule.done_ns,
        next_ns: timing::next(schedule),
        backups: schedule.backups.clone(),
        ..ScheduleInfo::default()
    }
}

/// Returns the metadata's schedule, and those of the directories that the caller owns.
pub(crate) fn list(view: &dyn View, cred: &Cred) -> ApplyResult<answer::Result> {
    let mut schedules = Vec::new();
    for schedule in all(view)? {
        if schedule.directory == METADATA {
            schedules.push(describe(&schedule));
        } else if let Some(inode) = records::inode(view, schedule.directory)?
            && inode.nlink > 0
            && (cred.uid == 0 || cred.uid == inode.uid)
        {
            let path = dir_usage::path_of(view, schedule.directory)?.into();
            let snapshots = own_snapshots(view, &schedule)?.iter().map(|made| made.seq).collect();
            schedules.push(ScheduleInfo { path, snapshots, ..describe(&schedule) });
        }
    }
    Ok(answer::Result::Schedules(ScheduleList { schedules }))
}
