//! Purges of garbage: removes the records of chunks that no file uses, then their replicas.

use cairn_metadata::records;
use cairn_planner::garbage::{self, ClockStability, FutureTimestamps, Grace, ReleasedChunks};
use cairn_planner::proof::BackupClaim;
use cairn_planner::space::Scarcity;
use cairn_proto::store::Chunk;

use super::pending_deletes::PendingDeletes;
use super::reclaim::RECLAIM_TIMEOUT_MS;
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::registry::DatanodeRegistry;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::now::Now;

/// Whether another job is writing a replica of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writing {
    InProgress,
    Idle,
}

/// Garbage chunks, and purges with an unknown outcome.
#[derive(Debug)]
pub struct Purges {
    pub clock_stability: ClockStability,
    pub released: ReleasedChunks,
    /// When a writer was last told to wait for space.
    pub writer_waited_ms: Option<u64>,
    pub pending_deletes: PendingDeletes,
    /// Chunks whose time of death lies in the future, and since when that is known.
    future_timestamps: FutureTimestamps,
}

impl Purges {
    pub fn new(now_ms: u64) -> Purges {
        Purges {
            clock_stability: ClockStability::new(now_ms),
            released: ReleasedChunks::default(),
            writer_waited_ms: None,
            pending_deletes: PendingDeletes::default(),
            future_timestamps: FutureTimestamps::default(),
        }
    }

    /// Proposes to purge the chunk if its grace period is over, unless it is being made, or is kept for a
    /// backup or a restore. `scarcity` applies even if its datanodes have room.
    pub fn update(
        &mut self,
        replicas: &mut Replicas,
        id: u64,
        record: &Chunk,
        writing: Writing,
        scarcity: Scarcity,
        Now { ms: now_ms, ns: now_ns }: Now,
    ) {
        let holders = || Vec::from_iter(record.replicas.iter().chain(&record.pending_deletion).copied());
        if !records::is_dead(record) {
            // The log rejects a purge of the chunk that is still pending.
            self.pending_deletes.remove(id);
        } else if replicas.proposals.is_pending(id, 0) {
            // The record may have gained holders since a purge was proposed.
            self.outcome_unknown(&mut replicas.registry, id, &holders(), now_ms);
        }
        let grace_ns = i64::try_from(replicas.settings.garbage_grace.as_nanos()).unwrap_or(i64::MAX);
        let mut grace = Grace { now_ns, grace_ns, steady_ns: self.clock_stability.sample(now_ms, now_ns) };
        if self.released.contains(id, record) {
            let scarcity = Scarcity::on(&replicas.registry.nodes, &record.replicas).max(scarcity);
            grace = grace.of_released(scarcity);
        } else if replicas.uncommitted.may_contain(id, record) {
            return;
        } else if self.writer_waited_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < RECLAIM_TIMEOUT_MS)
        {
            // It cannot commit the bytes that it has appended, and the session of an old client may not report them.
            grace.grace_ns = grace_ns.max(2 * RECLAIM_TIMEOUT_MS as i64 * 1_000_000);
        }
        let is_held = replicas.settings.hold.covers(id, record, now_ns);
        let backup = if is_held { claim(replicas, id, record) } else { BackupClaim::None };
        let is_kept = writing == Writing::InProgress || replicas.proof_of_garbage(id, backup).is_none();
        if self.future_timestamps.is_purgeable(id, record, grace, now_ms) && !is_kept {
            let change = Change::Purge { holders: holders() };
            replicas.propose(Proposal { chunk: id, node: 0, change }, now_ms);
        }
    }

    /// Queues the deletion of the replicas of a chunk that no longer exists.
    pub fn chunk_gone(&mut self, registry: &mut DatanodeRegistry, id: u64, now_ms: u64) {
        self.future_timestamps.forget(id);
        self.released.forget(id);
        for holder in self.pending_deletes.remove(id) {
            registry.queue_delete(holder, id, now_ms);
        }
    }

    /// Queues the deletion of the replicas after the log has purged the chunk.
    pub fn purged(&mut self, replicas: &mut Replicas, chunk: u64, holders: &[u32], now_ms: u64) {
        let earlier = self.pending_deletes.remove(chunk);
        for holder in holders.iter().copied().chain(earlier) {
            replicas.registry.queue_delete(holder, chunk, now_ms);
            // No later event would clear the mark.
            replicas.bad.remove(&(chunk, holder));
        }
    }

    /// Notes a purge that may still be committed: then no record names the replicas to delete.
    pub fn outcome_unknown(
        &mut self,
        registry: &mut DatanodeRegistry,
        chunk: u64,
        holders: &[u32],
        now_ms: u64,
    ) {
        if !self.pending_deletes.insert(chunk, holders) {
            holders.iter().for_each(|holder| registry.request_inventory(*holder, now_ms));
        }
    }
}

/// Returns whether the hold on a chunk can be kept up.
fn claim(replicas: &Replicas, id: u64, record: &Chunk) -> BackupClaim {
    let (nodes, is_bad) = (&replicas.registry.nodes, |node| replicas.is_bad(id, node));
    let must_go =
        garbage::must_make_room(record, nodes, is_bad) || garbage::blocks_leaving(record, nodes, is_bad);
    if must_go { BackupClaim::Untenable } else { BackupClaim::Held }
}
