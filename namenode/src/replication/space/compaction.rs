//! Execution of compactions.
//!
//! A run takes a group of chunks through four steps: read which of their bytes files use, allocate a new
//! chunk (`BeginCompaction`), have datanodes gather its replicas (`GatherReplica`, then `AddReplica`), and
//! move the extents to it (`SwapExtents`). If a step fails, the run ends: moved extents stay, a new chunk
//! without live bytes is garbage, and the old chunks become candidates again.
//! `docs/internals/decisions/0010-compaction.md` says why.

mod defragmentation;
mod gathering;
mod split;

use std::collections::{BTreeMap, BTreeSet};

use cairn_planner::backoff::Backoff;
use cairn_planner::compact::{Candidates, Group, PlanContext, Policy, awaited_parts, plan};
use cairn_planner::repair::free_targets;
use cairn_planner::scheduler::Work;
use cairn_planner::space::Scarcity;
use cairn_planner::usage::Usage;
use cairn_proto::Error;
use cairn_proto::fs::{ChunkPiece, CompactionInfo, Outcome, outcome};
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::{Chunk, ChunkIndex};

use self::defragmentation::Defragmenting;
use super::fragment_search::FragmentSearch;
use crate::replication::datanodes::orders::Making;
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::settings::{Settings, millis};

/// Number of concurrent runs in a small cluster; a larger one has one for two disks. Half as many defragmentations come on top.
const MIN_RUNS: usize = 4;
/// Maximum number of runs whose pieces one round reads.
const READS_PER_ROUND: usize = 8;
/// Maximum number of runs that find no free datanode in one round before the others are not tried.
const MAX_WAITS: usize = 32;
/// Maximum number of pieces in one `SwapExtents` command.
const PIECES_PER_COMMAND: usize = 512;
/// Minimum interval between two plans, in milliseconds.
const PLAN_EVERY_MS: u64 = 500;
/// Time from the end of a run until a full datanode reports the space of its sources as free, in milliseconds.
const REPAYMENT_MS: u64 = 3_500;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Read the pieces to gather.
    Read,
    /// Allocate the new chunk.
    Begin,
    /// Gather the replicas.
    Gather,
    /// Move the extents, from this piece on.
    Swap(usize),
}

#[derive(Debug)]
struct Run {
    group: Group,
    stage: Stage,
    pieces: Vec<ChunkPiece>,
    length: u64,
    /// The new chunk; 0 before it is allocated.
    chunk: u64,
    targets: BTreeMap<u32, Making>,
    /// The storage class in the order to each datanode.
    ordered_classes: BTreeMap<u32, StorageClass>,
    failed: BTreeSet<u32>,
    /// `None`: it empties or splits its chunks.
    defragmentation: Option<Defragmenting>,
}

/// A leader's compactions.
#[derive(Debug, Default)]
pub struct Compactor {
    candidates: Candidates,
    runs: BTreeMap<u64, Run>,
    /// The run of each new chunk.
    new_chunks: BTreeMap<u64, u64>,
    next_run: u64,
    failures: Backoff,
    planned_ms: u64,
    bytes_copied: u64,
    chunks_emptied: u64,
    search: FragmentSearch,
    /// The sources of a defragmentation that waits for compactions to end. No further ones begin with them.
    awaited: BTreeSet<u64>,
    bytes_defragmented: u64,
    /// Runs whose sources may still take space, with the time of their end.
    finished: Vec<(u64, Group)>,
    /// Lost parts without which the next stripes cannot be compacted.
    pub awaited_parts: BTreeSet<u64>,
    /// New chunks that are [degraded](cairn_planner::striping). Under the next leader, they keep their replicas.
    degraded: BTreeSet<u64>,
}

impl Run {
    fn new(group: Group) -> Run {
        Run {
            group,
            stage: Stage::Read,
            pieces: Vec::new(),
            length: 0,
            chunk: 0,
            targets: BTreeMap::new(),
            ordered_classes: BTreeMap::new(),
            failed: BTreeSet::new(),
            defragmentation: None,
        }
    }
}

impl Compactor {
    /// Returns a compactor that still moves extents into this chunk.
    #[cfg(test)]
    pub fn filling(chunk: u64) -> Compactor {
        Compactor { new_chunks: [(chunk, 0)].into(), ..Compactor::default() }
    }

    /// Whether the chunk is the new chunk of a run, which moves extents into it later.
    pub fn is_new_chunk(&self, chunk: u64) -> bool {
        self.new_chunks.contains_key(&chunk)
    }

    /// Whether the chunk is the new chunk of a run, and the log does not record its replica on `node` yet.
    pub fn is_unrecorded(&self, chunk: u64, node: u32) -> bool {
        let run = self.new_chunks.get(&chunk).and_then(|run| self.runs.get(run));
        run.is_some_and(|run| run.targets.get(&node) != Some(&Making::Recorded))
    }

    /// Lists some runs whose pieces are still to be read, each with its chunks.
    pub fn pieces_to_read(&self) -> impl Iterator<Item = (u64, Vec<u64>)> {
        let unread = self.runs.iter().filter(|(_, run)| run.stage == Stage::Read && !run.group.is_split);
        unread.take(READS_PER_ROUND).map(|(id, run)| (*id, run.group.sources.clone()))
    }

    /// Lists the candidates from the id `from` on.
    pub fn candidates(&self, from: u64) -> impl Iterator<Item = u64> {
        self.candidates.ids(from)
    }

    /// Stores the pieces that were read for a run.
    pub fn set_pieces(&mut self, id: u64, pieces: Vec<ChunkPiece>) {
        let Some(run) = self.runs.get_mut(&id).filter(|run| run.stage == Stage::Read) else { return };
        run.length = pieces.iter().map(|piece| piece.length).sum();
        run.pieces = pieces;
        run.stage = Stage::Begin;
        if run.length == 0 {
            // All bytes of the group have become garbage meanwhile.
            self.runs.remove(&id);
        }
    }

    /// Updates the candidates from a chunk record that was just read. `scarcity`: of its storage classes.
    pub fn update(
        &mut self,
        id: u64,
        record: Option<(&Chunk, Usage)>,
        policy: Policy,
        scarcity: Scarcity,
        now_ms: u64,
    ) {
        match record {
            Some((record, usage)) => self.candidates.update((id, record), usage, policy, scarcity, now_ms),
            None => self.candidates.forget(id),
        }
    }

    /// Returns whether a chunk that was just updated is still degraded.
    pub fn update_degraded(&mut self, id: u64, record: Option<&Chunk>) -> bool {
        if record.is_none_or(|record| record.stripe.is_some()) {
            self.degraded.remove(&id);
        }
        let is_degraded = self.degraded.contains(&id);
        if is_degraded {
            self.candidates.set_degraded(id);
        }
        is_degraded
    }

    /// Returns the state for `cairn status`.
    pub fn info(&self, settings: &Settings, sums: &ChunkIndex) -> CompactionInfo {
        CompactionInfo {
            enabled: settings.compaction,
            garbage_bytes: sums.garbage_bytes,
            dead_chunks: sums.dead_chunks,
            candidates: self.candidates.count() as u64,
            in_flight: self.runs.len() as u64,
            bytes_copied: self.bytes_copied,
            chunks_emptied: self.chunks_emptied,
            bytes_rewritten: self.bytes_defragmented,
        }
    }

    /// Starts new runs and advances the current ones.
    pub fn step(&mut self, replicas: &mut Replicas, policy: Policy, scarcity: Scarcity, now_ms: u64) {
        self.finished.retain(|(at_ms, _)| now_ms < at_ms + REPAYMENT_MS);
        self.begin(replicas, policy, now_ms);
        let (pace, mut waits) = (replicas.settings.saving_pace(scarcity, 1), 0);
        let ids: Vec<u64> = self.runs.keys().copied().collect();
        for id in ids {
            if self.runs.get(&id).is_some_and(|run| run.stage == Stage::Gather) {
                self.record(replicas, id, now_ms);
                waits += usize::from(waits < MAX_WAITS && self.gather(replicas, pace, id, now_ms));
            }
            let Some(run) = self.runs.get(&id) else { continue };
            match run.stage {
                Stage::Read | Stage::Gather => {}
                Stage::Begin => {
                    let (length, replication) = (run.length, run.group.replication);
                    let chunk = run.group.sources.first().copied().unwrap_or(0);
                    let change = Change::Begin { run: id, length, replication, classes: run.group.classes };
                    replicas.propose(Proposal { chunk, node: 0, change }, now_ms);
                }
                Stage::Swap(from) => {
                    let pieces = run.pieces.iter().skip(from).take(PIECES_PER_COMMAND).copied().collect();
                    let (chunk, enough_replicas) =
                        (run.chunk, run.group.spares_dead.then_some(run.group.needed as u32));
                    replicas.propose(
                        Proposal {
                            chunk,
                            node: 0,
                            change: Change::Swap { run: id, pieces, enough_replicas },
                        },
                        now_ms,
                    );
                }
            }
        }
    }

    /// Returns the bytes that runs have taken on the holders of their sources, and not given back yet.
    pub fn lent(&self) -> BTreeMap<u32, u64> {
        let mut lent = BTreeMap::new();
        for group in
            self.runs.values().map(|run| &run.group).chain(self.finished.iter().map(|(_, group)| group))
        {
            group.holders.iter().for_each(|node| *lent.entry(*node).or_default() += group.bytes);
        }
        lent
    }

    /// Plans new runs, while datanodes are free.
    fn begin(&mut self, replicas: &Replicas, policy: Policy, now_ms: u64) {
        if !replicas.settings.compaction || now_ms < self.planned_ms + PLAN_EVERY_MS {
            return;
        }
        let free = free_targets(&replicas.registry.nodes, &replicas.scheduler, Work::Compaction);
        let room = most_runs(replicas)
            .saturating_sub(self.runs.len() - self.defragmentations())
            .min(free * MIN_RUNS);
        if room == 0 {
            return;
        }
        self.planned_ms = now_ms;
        self.failures.prune(now_ms);
        let (runs, lent) = (&self.runs, self.lent());
        let busy: BTreeSet<u64> =
            runs.values().flat_map(|run| run.group.sources.iter().copied().chain([run.chunk])).collect();
        let context = PlanContext {
            nodes: &replicas.registry.nodes,
            is_bad: &|chunk, node| replicas.is_bad(chunk, node),
            is_busy: &|chunk| busy.contains(&chunk) || self.awaited.contains(&chunk),
            failures: &self.failures,
            lent: &lent,
            groups: room,
            now_ms,
        };
        self.awaited_parts = awaited_parts(&self.candidates, policy, context);
        for group in plan(&self.candidates, policy, context) {
            tracing::debug!(sources = ?group.sources, bytes = group.bytes, "compaction started");
            self.add(Run::new(group));
        }
    }

    fn add(&mut self, run: Run) {
        self.runs.insert(self.next_run, run);
        self.next_run += 1;
    }

    /// Processes the log's answer to a proposal of a run.
    pub fn proposal_done(
        &mut self,
        replicas: &mut Replicas,
        proposal: &Proposal,
        answer: Result<Outcome, Error>,
        now_ms: u64,
    ) {
        let result = match answer {
            Err(error) => Err(error),
            Ok(Outcome { result: Some(outcome::Result::Error(error)) }) => Err(Error::from(error)),
            Ok(Outcome { result }) => Ok(result),
        };
        match (&proposal.change, result) {
            (Change::Begin { run, .. }, Ok(Some(outcome::Result::Allocated(made)))) => {
                let chunk = made.chunk.map_or(0, |info| info.chunk);
                if let Some(begun) = self.runs.get_mut(run) {
                    (begun.chunk, begun.stage) = (chunk, Stage::Gather);
                    self.new_chunks.insert(chunk, *run);
                }
            }
            (Change::Gathered { run, .. }, Ok(_)) => {
                if let Some(run) = self.runs.get_mut(run) {
                    run.targets.insert(proposal.node, Making::Recorded);
                }
            }
            (Change::Swap { run, .. }, Ok(Some(outcome::Result::Swapped(done)))) => {
                self.swap_done(replicas, *run, done.pieces as usize, now_ms);
            }
            (Change::Begin { run, .. } | Change::Gathered { run, .. } | Change::Swap { run, .. }, result) => {
                let why = result.err().map_or_else(|| "odd outcome".to_string(), |error| error.to_string());
                self.abandon(replicas, *run, &why, now_ms);
            }
            _ => {}
        }
    }

    fn swap_done(&mut self, replicas: &mut Replicas, id: u64, done: usize, now_ms: u64) {
        let Some(run) = self.runs.get_mut(&id) else { return };
        let Stage::Swap(from) = run.stage else { return };
        run.stage = Stage::Swap(from + done);
        self.degraded.extend(run.group.is_degraded.then_some(run.chunk));
        if from + done < run.pieces.len() {
            return;
        }
        let Some(run) = self.runs.remove(&id) else { return };
        self.new_chunks.remove(&run.chunk);
        tracing::info!(
            chunk = run.chunk,
            length = run.length,
            sources = run.group.sources.len(),
            rewrite = run.defragmentation.is_some(),
            split = run.group.is_split,
            "compaction finished"
        );
        self.bytes_copied += run.length;
        match run.defragmentation {
            Some(_) => self.bytes_defragmented += run.length,
            None if run.group.is_split => {}
            None => self.chunks_emptied += run.group.sources.len() as u64,
        }
        replicas.rechecks.insert(run.chunk);
        replicas.rechecks.extend(&run.group.sources);
        self.finished.push((now_ms, run.group));
    }

    /// Ends a run. Completed steps remain; the usual garbage collection and inventories clean up the rest.
    fn abandon(&mut self, replicas: &mut Replicas, id: u64, why: &str, now_ms: u64) {
        let Some(run) = self.runs.remove(&id) else { return };
        self.new_chunks.remove(&run.chunk);
        tracing::warn!(chunk = run.chunk, sources = ?run.group.sources, why, "compaction abandoned");
        for source in &run.group.sources {
            self.failures.fail(*source, 0, now_ms);
        }
        for node in run.targets.keys().chain(&run.failed) {
            replicas.registry.request_inventory(*node, now_ms);
        }
        replicas.rechecks.extend(run.group.sources);
        if run.chunk != 0 {
            replicas.rechecks.insert(run.chunk);
        }
    }
}

/// Returns the number of compactions that may run at a time.
fn most_runs(replicas: &Replicas) -> usize {
    MIN_RUNS.max(replicas.scheduler.capacity(Work::Compaction) / 2)
}

/// Returns the policy at the given scarcity of space.
pub fn policy(settings: &Settings, chunk_size: u64, scarcity: Scarcity) -> Policy {
    let policy = Policy {
        live_percent: u64::from(settings.compaction_live_percent),
        chunk_size,
        quiet_ms: millis(settings.compaction_after),
        is_pressed: false,
    };
    policy.for_scarcity(scarcity)
}
