//! Jobs that free space.
//!
//! [`purges`] deletes chunks that no file uses, and [`compaction`] rewrites those of which files use little. [`stripes`] replaces
//! replicas by parity and restores lost parts, and [`dissolution`] ends a stripe. [`reclaim`] has writers wait for all of these
//! when the disks are full.

pub mod compaction;
mod dissolution;
mod fragment_search;
mod garbage_count;
mod pending_deletes;
mod purges;
pub mod reclaim;
mod stripe_run;
pub mod stripes;

use cairn_metadata::fragments::Position;
use cairn_planner::class_scarcity::ClassScarcity;
use cairn_planner::compact::Policy;
use cairn_planner::repair_queue::RepairQueue;
use cairn_planner::space::{self, Scarcity};
use cairn_planner::usage::{Survey, Usage};
use cairn_proto::store::{Chunk, ChunkIndex, Meta};

use self::compaction::Compactor;
use self::dissolution::Dissolution;
use self::purges::{Purges, Writing};
use self::reclaim::{RECLAIM_TIMEOUT_MS, SpaceReclaim};
use self::stripes::{LostParts, Stripes};
use crate::replication::datanodes::inventory::NewChunks;
use crate::replication::datanodes::registry::DatanodeRegistry;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::now::{Now, date};
use crate::replication::scans::reading::{Reading, Records};
use crate::replication::settings::{Settings, chunk_size};

/// Factor that turns consecutive numbers into ones that lie far apart.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The state of the jobs that free space.
#[derive(Debug)]
pub struct Space {
    pub purges: Purges,
    pub reclaim: SpaceReclaim,
    /// How many bytes files use of the chunks that the index cannot tell about.
    pub survey: Survey,
    pub compactor: Compactor,
    pub stripes: Stripes,
    dissolution: Dissolution,
}

impl Space {
    pub fn new(now_ms: u64) -> Space {
        Space {
            purges: Purges::new(now_ms),
            reclaim: SpaceReclaim::default(),
            survey: Survey::default(),
            compactor: Compactor::default(),
            stripes: Stripes::default(),
            dissolution: Dissolution::default(),
        }
    }

    /// Decides how scarce space is in this round, which sets the pace of all these jobs.
    pub fn evaluate_scarcity(
        &mut self,
        registry: &DatanodeRegistry,
        meta: &Meta,
        sums: &ChunkIndex,
        now_ms: u64,
    ) {
        // A writer that waits may want more replicas than the default.
        let has_waiter = self.has_waiting_writer(now_ms);
        self.reclaim.is_pressed = space::is_pressed(&registry.nodes, meta.default_replication) || has_waiter;
        self.reclaim.scarcity = match self.reclaim.is_pressed {
            true => Scarcity::greatest(),
            false => Scarcity::for_files(&registry.nodes, meta.default_replication),
        };

        // One storage class can be full while the cluster is not.
        let uses_classes = sums.tiered_chunks > 0;
        let counts =
            |id: &u32| uses_classes && registry.nodes.get(id).is_some_and(|node| node.takes_replicas());
        let counted = registry.datanodes.iter().filter(|(id, _)| counts(id));
        self.reclaim.class_scarcity = ClassScarcity::new(counted.flat_map(|(_, entry)| &entry.disks));
    }

    /// Whether a writer was recently told to wait for space.
    pub fn has_waiting_writer(&self, now_ms: u64) -> bool {
        self.purges.writer_waited_ms.is_some_and(|at_ms| now_ms < at_ms + RECLAIM_TIMEOUT_MS)
    }

    /// Returns compaction's policy in this round.
    pub fn compaction_policy(&self, settings: &Settings, meta: &Meta) -> Policy {
        let policy = compaction::policy(settings, chunk_size(meta), self.reclaim.scarcity);
        if self.reclaim.is_pressed { policy.pressed() } else { policy }
    }

    /// Returns the usage of a chunk, if compaction can free its space.
    fn usage(&self, id: u64, record: &Chunk, read: &Records) -> Option<Usage> {
        let parts = record.stripe.iter().flat_map(|stripe| read.parts(stripe));
        self.survey.usage((id, record), parts, self.reclaim.scarcity == Scarcity::greatest())
    }

    /// Returns what the search for fragmented files reads in this round, if anything.
    pub fn next_search(
        &mut self,
        replicas: &Replicas,
        meta: &Meta,
        term: u64,
        now: Now,
    ) -> Option<(Position, i64)> {
        // A defragmentation takes space until the old chunks are compacted.
        let is_allowed = replicas.settings.compaction && self.reclaim.scarcity < Scarcity::greatest();
        if !is_allowed {
            self.compactor.pause_search();
            return None;
        }

        // Each leader begins elsewhere, so that all files get a turn however often it changes.
        let first_inode = term.wrapping_mul(SCATTER) % meta.next_inode.max(1);
        let from = self.compactor.next_search(replicas, first_inode, now.ms)?;

        let quiet_ns = i64::try_from(replicas.settings.compaction_after.as_nanos()).unwrap_or(i64::MAX);
        Some((from, date(meta, now.ns).saturating_sub(quiet_ns)))
    }

    /// Updates the candidates for coding and compaction from a record that was just read.
    pub fn update(&mut self, replicas: &mut Replicas, meta: &Meta, id: u64, read: &Records, now: Now) {
        let record = read.get(id);
        let policy = self.compaction_policy(&replicas.settings, meta);
        self.stripes.update(id, record, chunk_size(meta), now.ms);
        self.dissolution.update(replicas, id, read, policy, now);

        let usage = record.and_then(|record| self.usage(id, record, read));
        let scarcity = record.map(|record| self.reclaim.class_scarcity.of_chunk(record)).unwrap_or_default();
        self.compactor.update(id, record.zip(usage), policy, scarcity, now.ms);

        if self.compactor.update_degraded(id, record) {
            self.stripes.set_degraded(id);
        }
    }

    /// Purges a sealed chunk that was just read, if it is garbage and its time has come.
    pub fn purge_if_due(&mut self, replicas: &mut Replicas, meta: &Meta, id: u64, record: &Chunk, now: Now) {
        let is_written = replicas.in_flight.targets_of(id).next().is_some() || self.is_being_made(id);
        let writing = if is_written { Writing::InProgress } else { Writing::Idle };

        // A small or shared disk can be full while its reserve is still a large share of its space.
        let is_pressed = self.compaction_policy(&replicas.settings, meta).is_pressed;
        let scarcity = match is_pressed || self.reclaim.shortage.is_obstacle(id) {
            true => Scarcity::greatest(),
            false => self.reclaim.class_scarcity.of_chunk(record),
        };
        self.purges.update(replicas, id, record, writing, scarcity, now);
    }

    /// Forgets a chunk that no longer exists, and has the replicas deleted that its purge has left.
    pub fn chunk_gone(&mut self, registry: &mut DatanodeRegistry, id: u64, now_ms: u64) {
        self.survey.forget(id);
        self.reclaim.shortage.forget(id);
        self.purges.chunk_gone(registry, id, now_ms);
    }

    /// Takes out of a reading what the runs have asked for.
    pub fn continue_runs(&mut self, replicas: &mut Replicas, read: &mut Reading, now_ms: u64) {
        for (run, pieces) in read.pieces.drain(..) {
            self.compactor.set_pieces(run, pieces);
        }
        for (run, split) in read.splits.drain(..) {
            self.compactor.set_split(run, split, now_ms);
        }
        if let Some(step) = read.search.take() {
            self.compactor.searched(replicas, &step, now_ms);
        }

        for stripe in read.stripes.drain(..) {
            self.stripes.set_records(replicas, stripe, &read.records, now_ms);
        }
    }

    /// Starts to restore lost parts of stripes, as far as the scheduler admits.
    pub fn restore(&mut self, replicas: &mut Replicas, queue: &RepairQueue, parts: LostParts, now_ms: u64) {
        let awaited = &self.compactor.awaited_parts;
        self.stripes.restore(replicas, queue, parts, awaited, now_ms);
    }

    /// Starts and advances compactions and stripes, as far as the scheduler admits.
    pub fn step(&mut self, replicas: &mut Replicas, meta: &Meta, queue: &RepairQueue, now_ms: u64) {
        // Compaction first: both spend one budget.
        let policy = self.compaction_policy(&replicas.settings, meta);
        self.compactor.step(replicas, policy, self.reclaim.scarcity, now_ms);
        self.reclaim.compacting_on(self.compactor.lent().into_keys(), now_ms);

        self.stripes.step(replicas, queue, self.reclaim.scarcity, now_ms);
    }

    /// Whether a run waits for records to be read.
    pub fn awaits_reading(&self) -> bool {
        self.compactor.pieces_to_read().next().is_some()
            || self.compactor.splits_to_read().next().is_some()
            || self.stripes.to_read().next().is_some()
    }
}

impl NewChunks for Space {
    fn is_being_made(&self, chunk: u64) -> bool {
        self.compactor.is_new_chunk(chunk) || self.stripes.is_computing(chunk)
    }

    fn is_unfinished(&self, chunk: u64, node: u32) -> bool {
        self.compactor.is_unrecorded(chunk, node) || self.stripes.is_computing(chunk)
    }
}
