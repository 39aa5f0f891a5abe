//! Carries out the schedules: the leader proposes the runs that are due, and every namenode writes the backups.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_host::blocking::run_blocking;
use cairn_host::clock::Clock;
use cairn_host::timer::next_tick;
use cairn_metadata::backup_hold::Hold;
use cairn_metadata::records;
use cairn_metadata::schedule::{self, METADATA, timing};
use cairn_metadata::store::Store;
use cairn_proto::fs::{
    BackupsInfo, Cred, NodeRef, RecordBackup, RunSchedule, ScheduleInfo, ScheduledBackup, mutation, outcome,
};
use cairn_proto::store::Schedule;
use cairn_proto::{Error, ErrorCode};
use futures::StreamExt;
use tokio::time::Instant;

use super::files::BackupFiles;
use super::revocable_view::RevocableView;
use crate::leader::commit_barrier::{self, Scope};
use crate::leader::recalls::Recalls;
use crate::membership::member::Member;
use crate::propose::own;
use crate::repeated_log::RepeatedLog;

/// Interval between two checks for work.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a run that was rejected is proposed again.
const REJECTION_DELAY: Duration = Duration::from_secs(5);
/// Time after which a backup that has failed is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Maximum number of runs that wait for clients at a time.
const CONCURRENT_RUNS: usize = 32;

/// Proposes the runs that are due while this namenode leads. Ends with the member.
pub async fn propose_runs(member: Weak<Member>, recalls: Arc<Recalls>) {
    // When each schedule was last rejected.
    let mut rejected: BTreeMap<(u64, u64), Instant> = BTreeMap::new();
    loop {
        next_tick(CHECK_INTERVAL).await;
        let Some(member) = member.upgrade() else { return };
        if member.refusal().is_some() {
            continue;
        }
        let Ok(schedules) = member.view(schedule::all) else { return };
        rejected.retain(|_, since| since.elapsed() < REJECTION_DELAY);
        let now_ns = member.clock.now_ns();
        let due = |schedule: &Schedule| {
            let &Schedule { directory, every_ms, .. } = schedule;
            // In safe mode nothing changes, and the snapshots from before it must not be pushed out.
            let is_paused = rejected.contains_key(&(directory, every_ms))
                || (directory != METADATA && member.replication.is_in_safe_mode());
            let due_ns = timing::due(schedule, now_ns).filter(|_| !is_paused)?;
            Some(RunSchedule { directory, every_ms, due_ns })
        };
        let runs: Vec<RunSchedule> = schedules.iter().filter_map(due).collect();
        let (member, recalls) = (&member, &*recalls);
        let runs =
            futures::stream::iter(runs).map(|run| async move { (run, propose(member, recalls, run).await) });
        let mut results = runs.buffer_unordered(CONCURRENT_RUNS);
        while let Some((run, result)) = results.next().await {
            let Err(error) = result else { continue };
            static LINES: RepeatedLog = RepeatedLog::new();
            if LINES.admit(&error.to_string()) {
                tracing::warn!(directory = run.directory, %error, "scheduled run failed; retrying");
            }
            if !matches!(
                error.code,
                ErrorCode::Delegated | ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::Unavailable
            ) {
                rejected.insert((run.directory, run.every_ms), Instant::now());
            }
        }
    }
}

/// Proposes a run, once the namespace has all that was synced before it.
async fn propose(member: &Arc<Member>, recalls: &Recalls, run: RunSchedule) -> Result<(), Error> {
    member.group.ensure_readable().await?;
    let scope = match run.directory {
        METADATA => Scope::Everything,
        inode => Scope::Tree(Cred::root(), Some(NodeRef { inode, ..NodeRef::default() })),
    };
    commit_barrier::pass(member, recalls, scope).await?;
    match member.proposer.propose(own(mutation::Op::RunSchedule(run))).await?.result {
        Some(outcome::Result::Error(error)) => {
            error
                .delegation
                .into_iter()
                .for_each(|conflict| recalls.resolve(conflict, &member.sessions, &member.replication));
            Err(error.into())
        }
        _ => Ok(()),
    }
}

/// Writes a backup of this namenode's store for each run of the metadata's schedule. Ends with the member.
pub async fn write_backups(member: Weak<Member>, files: BackupFiles) {
    // The last attempt, which the log may lack yet.
    let mut last: Option<(ScheduledBackup, Instant)> = None;
    loop {
        next_tick(CHECK_INTERVAL).await;
        let Some(member) = member.upgrade() else { return };
        let Ok(mut found) = member.view(|view| schedule::of(view, METADATA)) else { return };
        let Some(schedule) = found.pop().filter(|schedule| schedule.run_ns != 0) else { continue };
        let namenode = member.group.id();
        let done = ScheduledBackup { namenode, due_ns: schedule.run_ns, failure: String::new() };
        if schedule.backups.contains(&done) {
            continue;
        }
        let is_valid = |(result, at): &(ScheduledBackup, Instant)| {
            result.due_ns == done.due_ns && (result.failure.is_empty() || at.elapsed() < RETRY_DELAY)
        };
        let (result, at) = match last.take().filter(is_valid) {
            Some(attempt) => attempt,
            None => match write_backup(&member, &files, schedule.keep as usize).await {
                Ok(failure) => (ScheduledBackup { failure, ..done }, Instant::now()),
                Err(error) => {
                    tracing::debug!(%error, "scheduled backup deferred");
                    continue;
                }
            },
        };
        if !schedule.backups.contains(&result) {
            let report = RecordBackup { result: Some(result.clone()), ..RecordBackup::default() };
            if let Err(error) = super::record(&member, report).await {
                tracing::debug!(%error, "result of a scheduled backup not recorded; retrying");
            }
        }
        last = Some((result, at));
    }
}

/// Writes one backup. Returns why that has failed, or nothing; an error if no leader holds its chunks.
async fn write_backup(member: &Member, files: &BackupFiles, keep: usize) -> Result<String, Error> {
    let view = member.store.snapshot().map_err(|error| ErrorCode::Io.because(error.to_string()))?;
    let hold = super::hold_of(&*view)?;
    let time_ns =
        cairn_metadata::time::date_at(&member.view(records::meta)?.unwrap_or_default(), hold.time_ns);
    super::record(member, hold).await?;
    let (files, disk, space) = (files.clone(), member.store.disk().clone(), member.space.clone());
    let view = RevocableView::new(view);
    let shared = view.clone();
    let mut writing = Box::pin(run_blocking(member.store.disk(), move || {
        files.add(&*disk, &|path| space.room_for_backups(path), &shared, time_ns, keep)
    }));

    // The store grows while the view is held. Half of the room alone is no sign of that: the backup may take it.
    let shortage = async {
        member.space.until_room_is_halved().await;
        member.space.until_restricted().await;
    };
    let written = tokio::select! {
        biased;
        written = &mut writing => written,
        () = shortage => {
            drop(run_blocking(member.store.disk(), move || view.revoke()).await);
            writing.await
        }
    };
    let failure = match written {
        Ok(Ok(path)) => {
            tracing::info!(path = %path.display(), "scheduled backup written");
            return Ok(String::new());
        }
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::error!(error = failure, "scheduled backup failed; retrying");
    Ok(failure)
}

/// Adds whether a schedule is overdue, and leaves out the backups of namenodes that have left the group.
pub fn complete(member: &Member, info: &mut ScheduleInfo) {
    if !info.backups.is_empty() {
        let members = member.group.namenodes();
        info.backups.retain(|last| members.iter().any(|namenode| namenode.id == last.namenode));
    }
    info.overdue = timing::is_overdue(info, member.clock.now_ns());
}

/// Describes the backups and the schedules for the cluster's status.
pub fn summary(member: &Member) -> Result<BackupsInfo, Error> {
    let (meta, schedules) =
        member.view(|view| Ok((records::meta(view)?.unwrap_or_default(), schedule::all(view)?)))?;
    let hold = meta.backup_hold.unwrap_or_default();
    let date = |time_ns: i64| if time_ns == 0 { 0 } else { time_ns.saturating_add(hold.date_offset_ns) };
    let mut summary = BackupsInfo { last_backup_ns: date(hold.last_ns), ..BackupsInfo::default() };
    if Hold::of(&meta).lasts(hold.broken_ns.min(hold.last_ns), member.log_clock.now_ns()) {
        summary.hold_broken_ns = date(hold.broken_ns);
    }
    for mut info in schedules.iter().map(schedule::describe) {
        complete(member, &mut info);
        if info.directory == METADATA {
            summary.schedule = Some(info);
        } else {
            summary.snapshot_schedules += 1;
            summary.snapshots_overdue += u32::from(info.overdue);
        }
    }
    Ok(summary)
}
