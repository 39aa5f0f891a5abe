//! The leader's work on the trash: it purges what has expired and what has to give way, and surveys the rest.

use std::sync::Arc;
use std::time::Duration;

use cairn_host::clock::Clock;
use cairn_metadata::store::{StoreError, View};
use cairn_metadata::trash::expiry::{Expiry, MetadataSpace, NO_ITEM, Victims};
use cairn_metadata::{records, trash};
use cairn_planner::trash::shortage::Wave;
use cairn_planner::trash::survey::Surveying;
use cairn_proto::fs::{ReviewPolicy, mutation, outcome};
use cairn_proto::store::Meta;
use tokio::time::Instant;

use super::PeriodicTask;
use crate::raft::RaftHandle;
use crate::replication::{ReplicationManager, TrashSpace, Urgency};

/// Rest after a survey, for each record that it has read. So a large trash takes only a small share of a core.
const REST_PER_RECORD: Duration = Duration::from_micros(200);
/// Further rest while nothing is known to have changed: replicas may have moved.
const IDLE_REST: Duration = Duration::from_secs(60);
/// Maximum number of chunks that one step makes due for a review.
const MAX_OUTDATED: usize = 256;

/// A step with the number of its item.
type Step = Option<(u64, mutation::Op)>;

/// The totals whose change calls for a new survey.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Totals {
    trash_bytes: u64,
    sealed_chunks: u64,
    snapshot_changes: u64,
}

impl Totals {
    fn read(view: &dyn View, meta: &Meta) -> Result<Totals, StoreError> {
        let Meta { sealed_chunks, snapshot_changes, .. } = *meta;
        let trash_bytes = trash::bytes(view)? + meta.removed.map_or(0, |totals| totals.bytes);
        Ok(Totals { trash_bytes, sealed_chunks, snapshot_changes })
    }
}

/// Keeps the survey of the trash up to date.
#[derive(Default)]
struct Surveyor {
    /// The last result, as the leader gets it.
    space: TrashSpace,
    /// The survey in progress, and the bytes that have left the trash since it began.
    running: Option<(Surveying, u64)>,
    /// The totals at the start of the last survey, and the time of its end.
    begun_with: Totals,
    ended: Option<Instant>,
    /// Chunks that are yet to be made due for a review.
    outdated: Vec<u64>,
}

impl Surveyor {
    /// Notes the present size of the trash.
    fn follow(&mut self, trash_bytes: u64) {
        let departed = self.space.follow(trash_bytes);
        self.running.iter_mut().for_each(|(_, bytes)| *bytes += departed);
    }

    /// Whether the next survey begins.
    fn is_due(&self, totals: Totals, urgency: Urgency) -> bool {
        let rest = REST_PER_RECORD * self.space.survey.cost as u32;
        let rest = match urgency {
            Urgency::WriterWaits if totals != self.begun_with => Duration::ZERO,
            Urgency::None if totals == self.begun_with => rest + IDLE_REST,
            _ => rest,
        };
        self.ended.is_none_or(|ended| ended.elapsed() >= rest)
    }

    fn step(&mut self, view: &dyn View, totals: Totals, urgency: Urgency) -> Result<(), StoreError> {
        if totals.trash_bytes == 0 {
            *self = Surveyor::default();
            return Ok(());
        }
        if self.running.is_none() && self.is_due(totals, urgency) {
            self.running = Some((Surveying::default(), 0));
            self.begun_with = totals;
        }

        let Some((surveying, departed_bytes)) = &mut self.running else { return Ok(()) };
        if let Some(mut survey) = surveying.step(view)? {
            self.outdated = std::mem::take(&mut survey.outdated);
            self.space.replace(Arc::new(survey), self.begun_with.trash_bytes, *departed_bytes);
            self.running = None;
            self.ended = Some(Instant::now());
        }
        Ok(())
    }
}

/// The task.
pub struct EmptyTrash {
    clock: Arc<dyn Clock>,
    datanodes: ReplicationManager,
    group: RaftHandle,
    expiry: Expiry,
    surveyor: Surveyor,
    wave: Option<Wave>,
    victims: Victims,
}

impl EmptyTrash {
    /// Creates the task.
    pub fn new(clock: Arc<dyn Clock>, datanodes: ReplicationManager, group: RaftHandle) -> EmptyTrash {
        EmptyTrash {
            clock,
            datanodes,
            group,
            expiry: Expiry::default(),
            surveyor: Surveyor::default(),
            wave: None,
            victims: Victims::default(),
        }
    }

    /// Searches for what has to give way, and purges it.
    fn give_way(&mut self, view: &dyn View) -> Result<Step, StoreError> {
        if self.wave.is_none() && self.victims.is_empty() {
            self.wave = self.datanodes.next_wave();
        }
        if let Some(wave) = &mut self.wave
            && let Some(victims) = wave.step(view)?
        {
            if !victims.is_empty() {
                tracing::info!("purging the oldest of the trash: datanodes need the space");
            }
            self.victims = victims;
            self.wave = None;
        }
        Ok(self.victims.next(view)?.map(|op| (NO_ITEM, op)))
    }

    /// Has the classes of chunks decided anew whose files are partly in the trash.
    fn review(&mut self) -> Step {
        let left = &mut self.surveyor.outdated;
        let outdated = left.split_off(left.len().saturating_sub(MAX_OUTDATED));
        let is_due = !outdated.is_empty();
        is_due.then_some((NO_ITEM, mutation::Op::ReviewPolicy(ReviewPolicy { chunk: 0, outdated })))
    }
}

impl PeriodicTask for EmptyTrash {
    fn step(&mut self, view: &dyn View, after: u64) -> Result<Step, StoreError> {
        let meta = records::meta(view)?.unwrap_or_default();

        // A survey between the steps of a purge would be out of date at once.
        let totals = Totals::read(view, &meta)?;
        self.surveyor.follow(totals.trash_bytes);
        if self.victims.is_empty() {
            self.surveyor.step(view, totals, self.datanodes.urgency())?;
        }
        self.datanodes.set_trash_space(self.surveyor.space.clone());

        // Writers may wait for the first of these. What was rejected is chosen again by a later wave.
        if after == NO_ITEM {
            self.victims = Victims::default();
        }
        if let Some(step) = self.give_way(view)?.or_else(|| self.review()) {
            return Ok(Some(step));
        }

        let space =
            if self.group.full_member().is_some() { MetadataSpace::Full } else { MetadataSpace::Enough };
        self.expiry.next(view, self.clock.now_ns(), after, space)
    }

    fn is_completed(&self, outcome: &outcome::Result) -> Option<bool> {
        match outcome {
            // An item that is not due by the log's time needs no step yet.
            outcome::Result::TrashPurged(done) => Some(done.names > 0 || !done.end),
            outcome::Result::RemovedStep(done) => Some(done.names > 0),
            outcome::Result::Nothing(_) => Some(true),
            _ => None,
        }
    }

    fn is_reading(&self) -> bool {
        self.wave.is_some() || self.surveyor.running.is_some()
    }

    fn stop(&mut self) {
        self.surveyor = Surveyor::default();
        self.wave = None;
        self.victims = Victims::default();
    }
}
