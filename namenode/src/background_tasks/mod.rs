//! Background tasks of the leader, done in steps: purging items of the trash and removed trees, releasing data that
//! was kept for removed snapshots, reducing the backlogs of files, and indexing the chunks of an upgraded cluster.
//!
//! A function of the metadata crate chooses a step, and the choice is checked again when the step is applied. So two
//! leaders with different clocks, or a repeated step, do no harm, and a new leader continues where the last one ended.

mod trash;

use std::sync::Arc;
use std::time::Duration;

use cairn_metadata::store::{Store, StoreError, View};
use cairn_metadata::{backlog, chunk_index, kept_refs, owners, records, snapshot_purge};
use cairn_proto::fs::{IndexChunks, PurgeSnapshot, ReduceBacklogs, mutation, outcome};

pub use self::trash::EmptyTrash;
use crate::fatal::FatalSignal;
use crate::leader::sessions::Sessions;
use crate::propose::{Proposer, own};

/// Interval between two checks for work.
const TASK_INTERVAL: Duration = Duration::from_secs(2);
/// Delay between two steps, so that client commands get through.
const STEP_DELAY: Duration = Duration::from_millis(20);
/// The longest delay between two steps while the followers have a backlog of entries to apply.
const MAX_STEP_DELAY: Duration = Duration::from_secs(10);

/// A task that is done step by step.
pub trait PeriodicTask: Send + Sync + 'static {
    /// Returns the next step, if there is work, and the number of the item it concerns. The number is above
    /// `after` if the items have an order in which one can be skipped.
    fn step(&mut self, view: &dyn View, after: u64) -> Result<Option<(u64, mutation::Op)>, StoreError>;

    /// Whether the outcome is that of a completed step, so that the next one may follow; `None` if it is not a step's.
    fn is_completed(&self, outcome: &outcome::Result) -> Option<bool>;

    /// Whether it has more to read before it knows its next step.
    fn is_reading(&self) -> bool {
        false
    }

    /// Forgets what only holds while this namenode leads.
    fn stop(&mut self) {}
}

/// Runs a task while this namenode leads, until it is dropped.
pub async fn run_task(
    mut task: impl PeriodicTask,
    sessions: Sessions,
    store: Arc<dyn Store>,
    proposer: Proposer,
    alarm: FatalSignal,
) {
    let mut pause = TASK_INTERVAL;
    // The item rejected last. It is skipped until all items after it had their turn, so that it blocks none of them.
    let mut rejected = 0;
    loop {
        tokio::time::sleep(pause).await;
        pause = TASK_INTERVAL;
        if !sessions.leads() {
            task.stop();
            continue;
        }
        let mut step = None;
        let read = store.read(&mut |view| {
            step = task.step(view, rejected)?;
            Ok(())
        });
        if let Err(error) = read {
            return alarm.raise(error.to_string());
        }
        if task.is_reading() {
            pause = STEP_DELAY;
        }
        let Some((number, op)) = step else {
            rejected = 0;
            continue;
        };
        match proposer.propose(own(op)).await.map(|outcome| outcome.result) {
            Ok(Some(result)) => match task.is_completed(&result) {
                Some(true) => pause = proposer.delay().clamp(STEP_DELAY, MAX_STEP_DELAY),
                Some(false) => {}
                None => {
                    tracing::warn!(?result, number, "background task rejected");
                    rejected = number;
                }
            },
            Ok(None) => tracing::warn!("background task ended without an outcome"),
            Err(error) => tracing::debug!(%error, "background task deferred"),
        }
    }
}

/// Releases data that was kept for removed snapshots.
pub struct ReleaseSnapshots;

impl PeriodicTask for ReleaseSnapshots {
    fn step(&mut self, view: &dyn View, _: u64) -> Result<Option<(u64, mutation::Op)>, StoreError> {
        let removed = snapshot_purge::next(view)?;
        Ok(removed.map(|seq| (seq, mutation::Op::PurgeSnapshot(PurgeSnapshot { seq }))))
    }

    fn is_completed(&self, outcome: &outcome::Result) -> Option<bool> {
        matches!(outcome, outcome::Result::SnapshotPurged(_)).then_some(true)
    }
}

/// Frees and relabels the extents that commands have left in the backlogs of files.
#[derive(Default)]
pub struct WorkOffBacklogs {
    /// The file with which the last step began. The next one begins behind it, so that a large file delays no other.
    first: u64,
}

impl PeriodicTask for WorkOffBacklogs {
    fn step(&mut self, view: &dyn View, _: u64) -> Result<Option<(u64, mutation::Op)>, StoreError> {
        let inodes = backlog::next(view, self.first)?;
        let Some(&first) = inodes.first() else { return Ok(None) };
        self.first = first;
        Ok(Some((first, mutation::Op::ReduceBacklogs(ReduceBacklogs { inodes }))))
    }

    fn is_completed(&self, outcome: &outcome::Result) -> Option<bool> {
        matches!(outcome, outcome::Result::Nothing(_)).then_some(true)
    }
}

/// Builds the indexes of the chunks and the kept extents, and the owners' totals, for what a cluster had before its feature level
/// allowed them.
pub struct BuildChunkIndex;

impl PeriodicTask for BuildChunkIndex {
    fn step(&mut self, view: &dyn View, _: u64) -> Result<Option<(u64, mutation::Op)>, StoreError> {
        let is_due = records::meta(view)?.is_some_and(|meta| {
            chunk_index::is_due(&meta) || kept_refs::is_due(&meta) || owners::is_counting(&meta)
        });
        Ok(is_due.then_some((0, mutation::Op::IndexChunks(IndexChunks {}))))
    }

    fn is_completed(&self, outcome: &outcome::Result) -> Option<bool> {
        matches!(outcome, outcome::Result::Nothing(_)).then_some(true)
    }
}
