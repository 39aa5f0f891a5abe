//! Repair: gives each chunk the replicas that it should have.
//!
//! A scan reads the chunk's record, and the planner evaluates it into the queue. [`copies`] orders what it lacks, and [`removals`]
//! what it has too many of. An open chunk is repaired only once it is sealed. [`tails`] and [`commit_recovery`] end write
//! chains, for waiting requests and for silent sessions.
//!
//! The lost part of a stripe is computed instead of copied, by the job that forms stripes in `space/`.

mod at_risk;
mod audit;
pub mod commit_recovery;
mod copies;
pub mod health_map;
mod lost_checksums;
pub mod polls;
mod rate;
pub mod recent_copies;
mod removals;
pub mod tails;

use cairn_planner::chunk_health::ChunkView;
use cairn_planner::garbage;
use cairn_planner::repair_queue::{Priority, Problem, RepairQueue};
use cairn_planner::short_chains::ShortChains;
use cairn_proto::store::Chunk;

use self::audit::Audit;
use self::lost_checksums::LostChecksums;
use self::polls::Polls;
use self::rate::RepairRate;
use self::recent_copies::RecentCopies;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::now::Now;

/// Chunks to repair, and the pace of their repair.
#[derive(Debug, Default)]
pub struct Repair {
    /// The sealed chunks that lack replicas, or have too many.
    pub queue: RepairQueue,
    /// The open chunks that lack replicas.
    pub short_chains: ShortChains,
    pub polls: Polls,
    pub lost_checksums: LostChecksums,
    pub audit: Audit,
    pub rate: RepairRate,
    pub recent: RecentCopies,
    /// Place in the queue from which the next round plans copies.
    resume: Option<Priority>,
    /// Chunk id from which the next round looks for surplus and dropped replicas.
    removals_from: u64,
}

impl Repair {
    /// Has the open chunks with a problem read again: no index lists them.
    pub fn recheck_open_chunks(&self, replicas: &mut Replicas) {
        for chunk in self.short_chains.chunks().chain(self.polls.undecided()) {
            replicas.recheck(chunk);
        }
    }

    /// Follows a record that was just read, as far as open chunks are concerned.
    pub fn update_open(&mut self, replicas: &Replicas, id: u64, record: Option<&Chunk>) {
        self.polls.update(id, record);

        // A chain is not short of datanodes that the cluster does not have.
        let limit = replicas.replica_limit;
        let limited = record
            .filter(|record| record.replication as usize > limit)
            .map(|record| Chunk { replication: limit as u32, ..record.clone() });
        self.short_chains.update(id, limited.as_ref().or(record), &replicas.registry.nodes);
    }

    /// Evaluates a sealed chunk that was just read. Returns its problem if the queue has no room for it.
    pub fn update_sealed(
        &mut self,
        replicas: &mut Replicas,
        id: u64,
        record: &Chunk,
        mut view: ChunkView,
        now: Now,
    ) -> Option<Problem> {
        let is_held = replicas.settings.hold.covers(id, record, now.ns);
        if is_held {
            garbage::hold(&mut view, record, &replicas.registry.nodes);
        }

        // No replica is removed until another one has matched the digest.
        let needs_digest = view.live || view.evicted.is_some() || (is_held && !view.dropping.is_empty());
        let unqueued = self.queue.update(id, view, &replicas.registry.nodes);

        if record.unsettled {
            // The inventories have its length.
            for &node in &record.replicas {
                if !replicas.is_bad(id, node) {
                    replicas.registry.request_inventory(node, now.ms);
                }
            }
        } else if needs_digest && record.blake3.is_empty() {
            replicas.queue_checks(id, record, now.ms);
        }
        unqueued
    }
}
