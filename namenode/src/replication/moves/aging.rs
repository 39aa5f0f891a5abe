//! Proposes the review of chunks whose files have aged or changed their policy
//! (`docs/internals/decisions/0048-storage-classes.md`).
//!
//! The state machine lists them by due date and decides their tier, so the leader only sets the pace.

use std::collections::BTreeSet;

use cairn_metadata::aging;
use cairn_proto::fs::ChunkState;
use cairn_proto::store::{Chunk, Meta, PolicyState};

use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::now::date;
use crate::replication::scans::reading::{Records, ScannedRange};
use crate::replication::settings::Settings;
use crate::replication::space::compaction::Compactor;

/// Maximum number of reviews in the log at a time: each may read thousands of inodes.
const REVIEWS_PER_BATCH: usize = 8;
/// A batch that takes longer is followed by a pause that leaves the log to clients, in milliseconds.
const QUICK_BATCH_MS: u64 = 25;
/// Maximum time for which a chunk with files of different tiers waits for its split before it moves whole, in nanoseconds.
const SPLIT_WAIT_NS: i64 = 900_000_000_000;

/// The last batch of reviews.
#[derive(Debug, Default)]
pub struct Reviews {
    batch: BTreeSet<u64>,
    proposed_ms: u64,
}

impl Reviews {
    /// Whether to read further due chunks before the next periodic round.
    pub fn may_hurry(&self, now_ms: u64) -> bool {
        self.batch.len() == REVIEWS_PER_BATCH && now_ms < self.proposed_ms + QUICK_BATCH_MS
    }

    /// Proposes the next batch of the `due` chunks, once the last one is applied.
    pub fn step(&mut self, replicas: &mut Replicas, compactor: &Compactor, due: &[u64], now_ms: u64) {
        if due.is_empty() || self.batch.iter().any(|chunk| replicas.proposals.is_pending(*chunk, 0)) {
            return;
        }

        // A chunk that keeps changing is always among the first, and must not starve the others.
        let (again, others): (Vec<u64>, Vec<u64>) = due.iter().partition(|chunk| self.batch.contains(*chunk));

        let ready = others.into_iter().chain(again).filter(|chunk| may_review(compactor, *chunk));
        self.batch = ready
            .filter(|&chunk| {
                replicas.propose(Proposal { chunk, node: 0, change: Change::ReviewPolicy }, now_ms)
            })
            .take(REVIEWS_PER_BATCH)
            .collect();
        self.proposed_ms = now_ms;
    }
}

/// Has the policy of chunks derived again that may have lost their most demanding file.
pub fn review_stale_policies(
    replicas: &mut Replicas,
    compactor: &Compactor,
    range: &ScannedRange,
    read: &Records,
    now_ms: u64,
) {
    let stale = range.chunks(read).filter(|(_, chunk)| {
        chunk.policy_state() == PolicyState::Stale && chunk.state() == ChunkState::Sealed
    });
    let ready = stale.map(|(id, _)| id).filter(|id| may_review(compactor, *id));
    for chunk in ready.take(REVIEWS_PER_BATCH) {
        replicas.propose(Proposal { chunk, node: 0, change: Change::ReviewPolicy }, now_ms);
    }
}

/// Not while a compaction fills the chunk: a review between two swaps could drop replicas that the files of the later one need.
fn may_review(compactor: &Compactor, chunk: u64) -> bool {
    !compactor.is_new_chunk(chunk)
}

/// Whether a review or a split may soon change the storage classes of a chunk. Until then, they may be those of one small file.
pub fn expects_new_classes(settings: &Settings, meta: &Meta, chunk: &Chunk, now_ns: i64) -> bool {
    let Some(tiers) = &chunk.tiers else { return false };
    let expects_split = settings.compaction
        && tiers.divided_ns.is_some_and(|since_ns| now_ns.saturating_sub(since_ns) < SPLIT_WAIT_NS);
    expects_split || aging::is_due(chunk, date(meta, now_ns))
}

#[cfg(test)]
mod tests {
    use cairn_proto::store::ChunkTiers;

    use super::*;

    #[test]
    fn reviews_go_one_batch_at_a_time_and_chunks_that_stay_due_take_turns() {
        let mut reviews = Reviews::default();
        let mut replicas = Replicas::new(1, Settings::default());
        let due: Vec<u64> = (1..=10).collect();
        let mut step = |replicas: &mut Replicas| {
            reviews.step(replicas, &Compactor::default(), &due, 0);
            Vec::from_iter(replicas.proposals.outbox.drain(..).map(|proposal| proposal.chunk))
        };
        assert_eq!(step(&mut replicas), [1, 2, 3, 4, 5, 6, 7, 8]);
        assert!(step(&mut replicas).is_empty());

        replicas.proposals.pending.clear();
        assert_eq!(step(&mut replicas), [9, 10, 1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn a_divided_chunk_moves_whole_only_if_no_split_comes() {
        let tiers = ChunkTiers { divided_ns: Some(0), ..ChunkTiers::default() };
        let chunk = Chunk { tiers: Some(Box::new(tiers)), ..Chunk::default() };
        let waits = |compaction: bool, now_ns: i64| {
            expects_new_classes(
                &Settings { compaction, ..Settings::default() },
                &Meta::default(),
                &chunk,
                now_ns,
            )
        };
        assert_eq!([waits(true, 1), waits(true, SPLIT_WAIT_NS), waits(false, 1)], [true, false, false]);
    }
}
