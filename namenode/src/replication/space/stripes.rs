//! Erasure coding: joins chunks to stripes, and restores lost parts.
//!
//! A run reads the records of its chunks, has parity chunks allocated (`BeginStripe`), has datanodes compute them
//! (`ComputeReplica`, then `AddReplica`), and joins all to a stripe (`FormStripe`). The restoration of a lost part only
//! computes it. If a step fails, the run ends: parity without a stripe is garbage, and the chunks keep their replicas.

use std::collections::{BTreeMap, BTreeSet};

use cairn_metadata::chunk_index::SMALL_PART;
use cairn_planner::backoff::Backoff;
use cairn_planner::placement::Target;
use cairn_planner::repair::free_targets;
use cairn_planner::repair_queue::RepairQueue;
use cairn_planner::scheduler::{Role, Work};
use cairn_planner::space::Scarcity;
use cairn_planner::striping::{Candidates, Forecast, plan};
use cairn_proto::Error;
use cairn_proto::control::OrderResult;
use cairn_proto::fs::{Outcome, StripeReplica, StripesInfo, outcome};
use cairn_proto::store::{Chunk, ChunkIndex};

use super::stripe_run::{Part, Run, Stage};
use crate::replication::datanodes::orders::{Making, OrderKind};
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::registry::DatanodeRegistry;
use crate::replication::datanodes::replicas::{CHUNKS_PER_ROUND, Replicas};
use crate::replication::scans::reading::{Records, StripeReading};
use crate::replication::settings::millis;

/// Minimum interval between two plans of new stripes, in milliseconds.
const PLAN_EVERY_MS: u64 = 500;
/// Maximum number of runs whose chunks one round reads.
const READS_PER_ROUND: usize = 16;

/// Which lost parts to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostParts {
    /// Those whose data the next failure would destroy.
    Endangered,
    Others,
}

/// The leader's stripes.
#[derive(Debug, Default)]
pub struct Stripes {
    candidates: Candidates,
    /// Minimum length of a candidate: smaller chunks are compacted first.
    min_length: u64,
    /// As of the last plan; `None`: no stripes are formed.
    forecast: Option<Forecast>,
    /// The chunks with data of the stripes that are being formed.
    joining: BTreeSet<u64>,
    runs: BTreeMap<u64, Run>,
    /// The chunks that runs compute.
    computing: BTreeSet<u64>,
    next_run: u64,
    failures: Backoff,
    /// Lost parts for which no datanode had room outside of its reserve.
    homeless: Backoff,
    /// By lost chunk: the datanodes that have failed to restore it.
    failed_homes: BTreeMap<u64, Vec<u32>>,
    /// Chunk ids from which the next round looks for lost parts: for those that are not in danger, and for the others.
    restores_from: [u64; 2],
    planned_ms: u64,
}

impl Stripes {
    /// Whether a run computes this chunk, so that it must not be purged.
    pub fn is_computing(&self, chunk: u64) -> bool {
        self.computing.contains(&chunk)
    }

    /// Returns the number of stripes that are being formed, and of parts that are being restored.
    pub fn running(&self) -> usize {
        self.runs.len()
    }

    /// Lists some runs whose chunks are to be read, with these, and the coding that all their files must have.
    pub fn to_read(&self) -> impl Iterator<Item = (u64, Vec<u64>, u32)> {
        let unread = self.runs.iter().filter(|(_, run)| run.stage == Stage::Read).take(READS_PER_ROUND);
        unread.map(|(id, run)| (*id, run.parts.iter().map(|part| part.chunk).collect(), run.coding.number()))
    }

    /// Continues a run whose chunks were read.
    pub fn set_records(
        &mut self,
        replicas: &mut Replicas,
        stripe: StripeReading,
        read: &Records,
        now_ms: u64,
    ) {
        let id = stripe.run;
        let Some(run) = self.runs.get_mut(&id).filter(|run| run.stage == Stage::Read) else { return };
        run.stage = Stage::Begin;
        for part in &mut run.parts {
            let Some(record) = read.get(part.chunk).filter(|_| stripe.files_agree) else {
                return self.abandon(
                    replicas,
                    id,
                    "some files of its chunks do not want this coding",
                    now_ms,
                );
            };
            (part.length, part.holders) = (record.length, record.replicas.clone());
            part.dropping = record.pending_deletion.clone();
        }
    }

    /// Updates the candidates from a chunk record that was just read.
    pub fn update(&mut self, id: u64, record: Option<&Chunk>, chunk_size: u64, now_ms: u64) {
        let Some(record) = record else { return self.candidates.forget(id) };
        self.min_length = chunk_size / SMALL_PART + 1;
        self.candidates.update(id, record, self.min_length, now_ms);
    }

    /// Whether a chunk will soon be in a stripe, after which only one of its replicas has to move to its storage class.
    pub fn expects_stripe(&self, id: u64, record: &Chunk, now_ms: u64) -> bool {
        let expects = |forecast: &Forecast| forecast.expects(&self.candidates, (id, record), self.min_length);
        self.joining.contains(&id)
            || (!self.failures.is_delayed(id, 0, now_ms) && self.forecast.as_ref().is_some_and(expects))
    }

    /// Marks a chunk that was just updated as [degraded](cairn_planner::striping).
    pub fn set_degraded(&mut self, id: u64) {
        self.candidates.set_degraded(id);
    }

    /// Lists the candidates from the id `from` on.
    pub fn candidates(&self, from: u64) -> impl Iterator<Item = u64> {
        self.candidates.ids(from)
    }

    /// Starts to form stripes, and advances all runs.
    pub fn step(&mut self, replicas: &mut Replicas, queue: &RepairQueue, scarcity: Scarcity, now_ms: u64) {
        if now_ms >= self.planned_ms + PLAN_EVERY_MS {
            self.planned_ms = now_ms;
            self.failures.prune(now_ms);
            self.homeless.prune(now_ms);
            self.failed_homes.retain(|chunk, _| queue.get(*chunk).is_some_and(|lost| lost.actions.restore));
            self.forecast = None;
            if replicas.settings.compaction {
                self.begin_forming(replicas, scarcity, now_ms);
            }
        }
        for id in self.runs.keys().copied().collect::<Vec<_>>() {
            self.advance(replicas, id, now_ms);
        }
    }

    pub fn info(&self, sums: &ChunkIndex, registry: &DatanodeRegistry) -> StripesInfo {
        let usable = registry.nodes.values().filter(|node| !node.is_given_up() && !node.is_leaving());
        let lack_datanodes = sums.unstriped_chunks.iter().skip(usable.count() + 1).sum();
        let restoring = self.runs.values().filter(|run| run.restored.is_some()).count() as u64;
        StripesInfo {
            stripes: sums.stripes,
            candidates: sums.uncoded_chunks,
            forming: self.runs.len() as u64 - restoring,
            restoring,
            lack_datanodes,
            most_parts: if lack_datanodes == 0 { 0 } else { sums.unstriped_chunks.len() as u32 - 1 },
        }
    }

    /// Starts to restore lost parts, as far as the scheduler admits. Those that are `awaited` by compaction may use the reserves.
    pub fn restore(
        &mut self,
        replicas: &mut Replicas,
        queue: &RepairQueue,
        parts: LostParts,
        awaited: &BTreeSet<u64>,
        now_ms: u64,
    ) {
        let endangered = parts == LostParts::Endangered;
        let from = std::mem::take(&mut self.restores_from[usize::from(endangered)]);
        let mut free = None;
        for (looked, (chunk, problem)) in queue.restores(endangered, from).enumerate() {
            let free = free.get_or_insert_with(|| {
                free_targets(&replicas.registry.nodes, &replicas.scheduler, Work::Repair)
            });
            if looked >= CHUNKS_PER_ROUND {
                self.restores_from[usize::from(endangered)] = chunk;
            }
            if looked >= CHUNKS_PER_ROUND || *free == 0 {
                return;
            }
            let frees_space = awaited.contains(&chunk);
            // Until it is read again, the queue does not know that a chunk was just restored.
            if self.is_computing(chunk)
                || replicas.rechecks.contains(&chunk)
                || self.failures.is_delayed(chunk, 0, now_ms)
                || (!frees_space && self.homeless.is_delayed(chunk, 0, now_ms))
            {
                continue;
            }
            let Some(mut run) = Run::restoring(&problem.chunk, replicas.settings.copy_pace()) else {
                continue;
            };
            let Some(index) = run.restored else { continue };
            run.class = problem.chunk.class_to_add(&replicas.registry.nodes, &[]);
            let mut task = run.reads(index, replicas);
            // A part in danger does not wait until so many sources are free at once: copies would take each as it comes.
            if !endangered
                && !task
                    .shares
                    .iter()
                    .all(|(node, role, _)| replicas.scheduler.admits(Work::Repair, *role, *node))
            {
                continue;
            }
            let failed = self.failed_homes.get(&chunk).map_or(&[][..], Vec::as_slice);
            let node = match run.target(index, replicas, failed, frees_space) {
                Some(Target::Free(node)) => node,
                Some(Target::Busy) => continue,
                None => {
                    tracing::warn!(chunk, "lost chunk not restored: no datanode has room for it; add one");
                    let backoff = if frees_space { &mut self.failures } else { &mut self.homeless };
                    backoff.fail(chunk, 0, now_ms);
                    continue;
                }
            };
            tracing::debug!(chunk, node, "restoring a lost chunk from its stripe");
            run.parts[index].node = node;
            task.shares.push((node, Role::Target, task.shares.iter().map(|(.., bytes)| bytes).sum()));
            replicas.scheduler.start(run.task_id(), task);
            *free -= usize::from(!replicas.scheduler.admits(Work::Repair, Role::Target, node));
            replicas.restoring.insert(chunk);
            self.computing.insert(chunk);
            self.start(run);
        }
    }

    /// Plans the next stripes.
    fn begin_forming(&mut self, replicas: &mut Replicas, scarcity: Scarcity, now_ms: u64) {
        let busy: BTreeSet<u64> =
            self.runs.values().flat_map(|run| run.parts.iter().map(|part| part.chunk)).collect();
        let mut scheduler = std::mem::take(&mut replicas.scheduler);
        let is_usable = |chunk: u64, node: u32| {
            !busy.contains(&chunk)
                && !replicas.rechecks.contains(&chunk)
                && !self.failures.is_delayed(chunk, 0, now_ms)
                && replicas.is_confirmed(chunk, node, now_ms)
        };
        // Coding frees space, so it hurries as compaction does.
        let quiet_ms = super::compaction::policy(&replicas.settings, 0, scarcity).quiet_ms;
        let when = (quiet_ms, rand::random(), now_ms);
        let nodes = &replicas.registry.nodes;
        let groups = plan(&self.candidates, nodes, &mut scheduler, when, &is_usable);
        self.forecast = Some(Forecast::new(&self.candidates, nodes, (quiet_ms, now_ms), &is_usable));
        replicas.scheduler = scheduler;
        for group in groups {
            self.joining.extend(group.data.iter().map(|(chunk, ..)| *chunk));
            tracing::debug!(coding = %group.coding, chunks = ?group.data, "forming a stripe");
            let pace = replicas.settings.saving_pace(scarcity, group.parity.len());
            self.start(Run::forming(group, pace));
        }
    }

    fn start(&mut self, run: Run) {
        self.runs.insert(self.next_run, run);
        self.next_run += 1;
    }

    fn advance(&mut self, replicas: &mut Replicas, id: u64, now_ms: u64) {
        let Some(run) = self.runs.get_mut(&id) else { return };
        let Some(first) = run.parts.first().map(|part| part.chunk) else { return };
        match run.stage {
            Stage::Read => {}
            Stage::Begin => {
                let length = run.parts.iter().map(|part| part.length).max().unwrap_or(0);
                let change =
                    Change::BeginStripe { run: id, coding: run.coding.number(), length, class: run.class };
                replicas.propose(Proposal { chunk: first, node: 0, change }, now_ms);
            }
            Stage::Compute => self.compute(replicas, id, now_ms),
            Stage::Form => {
                let parts = run.parts.iter().map(|part| StripeReplica { chunk: part.chunk, node: part.node });
                let (coding, parts) = (run.coding.number(), parts.collect());
                let change = Change::FormStripe { run: id, coding, parts };
                replicas.propose(Proposal { chunk: first, node: 0, change }, now_ms);
            }
        }
    }

    /// Orders the parts to compute, proposes those that are there, and continues once all are recorded.
    fn compute(&mut self, replicas: &mut Replicas, id: u64, now_ms: u64) {
        let Some(run) = self.runs.get_mut(&id) else { return };
        let mut recorded = 0;
        for index in run.targets() {
            let Part { chunk, length, node, .. } = run.parts[index];
            match run.computed.get(&index) {
                None if replicas.is_busy(chunk, node) => {}
                None => {
                    let (request, kind) =
                        (run.order(index, replicas), OrderKind::Compute { run: id, index, length });
                    if !replicas.send_request(node, chunk, kind, request, length, now_ms) {
                        return self.abandon(replicas, id, "a datanode takes no orders", now_ms);
                    }
                    run.computed.insert(index, Making::Ordered);
                }
                Some(Making::Ordered) => {}
                Some(Making::Made(blake3)) => {
                    let change = Change::Computed { run: id, index, blake3: blake3.clone() };
                    replicas.propose(Proposal { chunk, node, change }, now_ms);
                }
                Some(Making::Recorded) => recorded += 1,
            }
        }
        if recorded < run.targets().len() {
            return;
        }
        if run.restored.is_some() {
            return self.finish(replicas, id);
        }
        let is_there = |part: &Part| replicas.is_confirmed(part.chunk, part.node, now_ms);
        if run.parts.iter().all(is_there) {
            run.stage = Stage::Form;
        } else if now_ms - *run.recorded_ms.get_or_insert(now_ms) >= millis(replicas.settings.order_timeout) {
            self.abandon(replicas, id, "a datanode does not have its part any more", now_ms);
        }
    }

    /// Processes a datanode's answer to an order to compute a part.
    pub fn compute_done(
        &mut self,
        replicas: &mut Replicas,
        (id, index, node): (u64, usize, u32),
        done: &OrderResult,
        error: Option<Error>,
        now_ms: u64,
    ) {
        let Some(run) = self.runs.get_mut(&id) else {
            // The run has ended; an inventory decides about the replica.
            return replicas.registry.request_inventory(node, now_ms);
        };
        if error.is_none() && done.length == run.parts[index].length && done.blake3.len() == 32 {
            // It may have replaced a bad replica. Faults of the new one are reported after this answer.
            replicas.unmark(run.parts[index].chunk, node);
            run.computed.insert(index, Making::Made(done.blake3.clone()));
            return;
        }
        tracing::warn!(chunk = run.parts[index].chunk, node, ?error, "computing a part of a stripe failed");
        replicas.registry.request_inventory(node, now_ms);
        self.abandon(replicas, id, "a datanode has not computed its part", now_ms);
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
            Ok(Outcome { result: Some(outcome::Result::Error(error)) }) => Err(Error::from(error)),
            Ok(Outcome { result }) => Ok(result),
            Err(error) => Err(error),
        };
        let (Change::BeginStripe { run: id, .. }
        | Change::Computed { run: id, .. }
        | Change::FormStripe { run: id, .. }) = proposal.change
        else {
            return;
        };
        let Some(run) = self.runs.get_mut(&id) else { return };
        match (&proposal.change, result) {
            (Change::BeginStripe { length, .. }, Ok(Some(outcome::Result::Allocated(made)))) => {
                let first = made.chunk.map_or(0, |info| info.chunk);
                for (chunk, &node) in (first..).zip(&run.parity_nodes) {
                    run.parts.push(Part { chunk, length: *length, node, ..Part::default() });
                    self.computing.insert(chunk);
                }
                run.stage = Stage::Compute;
            }
            (Change::Computed { index, .. }, Ok(_)) => {
                run.computed.insert(*index, Making::Recorded);
            }
            (Change::FormStripe { .. }, Ok(_)) => self.finish(replicas, id),
            (_, result) => {
                let why = result.err().map_or_else(|| "odd outcome".to_owned(), |error| error.to_string());
                self.abandon(replicas, id, &why, now_ms);
            }
        }
    }

    /// Removes a run, and frees its chunks and its datanodes.
    fn end(&mut self, replicas: &mut Replicas, id: u64) -> Option<Run> {
        let run = self.runs.remove(&id)?;
        replicas.scheduler.end(run.task_id());
        for part in run.targets().filter_map(|index| run.parts.get(index)) {
            self.computing.remove(&part.chunk);
            replicas.restoring.remove(&part.chunk);
        }
        for part in &run.parts {
            self.joining.remove(&part.chunk);
        }
        Some(run)
    }

    fn finish(&mut self, replicas: &mut Replicas, id: u64) {
        let Some(run) = self.end(replicas, id) else { return };
        let chunks: Vec<u64> = run.parts.iter().map(|part| part.chunk).collect();
        match run.restored {
            Some(index) => {
                tracing::info!(chunk = chunks[index], node = run.parts[index].node, "lost chunk restored")
            }
            None => tracing::info!(coding = %run.coding, ?chunks, "stripe formed"),
        }
        replicas.rechecks.extend(chunks);
    }

    /// Ends a run. Parity without a stripe is garbage.
    fn abandon(&mut self, replicas: &mut Replicas, id: u64, why: &str, now_ms: u64) {
        let Some(run) = self.end(replicas, id) else { return };
        let chunks: Vec<u64> = run.parts.iter().map(|part| part.chunk).collect();
        // No warning: a healthy cluster gets here when a chunk is deleted or a policy changes, and tries again.
        tracing::info!(coding = %run.coding, ?chunks, restored = ?run.restored, why, "work on a stripe abandoned");
        match run.restored {
            Some(index) => {
                self.failures.fail(chunks[index], 0, now_ms);
                let (failed, node) =
                    (self.failed_homes.entry(chunks[index]).or_default(), run.parts[index].node);
                // A datanode is chosen again only after all others: the next round of attempts begins.
                if failed.contains(&node) {
                    failed.clear();
                }
                failed.push(node);
            }
            None => chunks.iter().for_each(|chunk| self.failures.fail(*chunk, 0, now_ms)),
        }
    }

    /// Ends the runs that had a part computed by a datanode whose stream has ended.
    pub fn target_failed(&mut self, replicas: &mut Replicas, id: u64, now_ms: u64) {
        self.abandon(replicas, id, "a datanode is gone", now_ms);
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::coding::Coding;

    use super::*;
    use crate::replication::round::leader_state::LeaderState;
    use crate::replication::settings::Settings;

    #[test]
    fn a_stripe_does_not_wait_for_ever_for_a_datanode_that_has_lost_its_part() {
        let mut leader = LeaderState::new(1, 1, 0, Settings::default());
        let part = |chunk| Part { chunk, length: 7, node: chunk as u32, ..Part::default() };
        let coding = Coding::new(2, 1).unwrap();
        let computed = [(2, Making::Recorded)].into();
        let parts = vec![part(1), part(2), part(3)];
        let mut run = Run::new(coding, parts, 0);
        (run.stage, run.computed) = (Stage::Compute, computed);
        leader.space.stripes.computing.insert(3);
        leader.space.stripes.runs.insert(0, run);
        let limit_ms = millis(leader.replicas.settings.order_timeout);
        for (now_ms, is_given_up) in [(1_000, false), (999 + limit_ms, false), (1_000 + limit_ms, true)] {
            leader.space.stripes.compute(&mut leader.replicas, 0, now_ms);
            assert_eq!(leader.space.stripes.runs.is_empty(), is_given_up);
        }
        assert!(!leader.space.stripes.is_computing(3), "the parity is garbage");
    }
}
