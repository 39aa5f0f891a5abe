//! What the dashboard shows of repair beyond the status: which chunks are in trouble, and which copies have just finished.

use cairn_planner::repair_queue::Totals;

use super::ReplicationManager;
use crate::replication::repair::recent_copies::FinishedCopy;

/// What is wrong with a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkTrouble {
    /// It cannot be read.
    Missing,
    /// It can be read, but survives too few failures.
    UnderReplicated,
    /// It depends on one rack or host.
    Misplaced,
}

impl ReplicationManager {
    /// Returns the copies of the last few seconds, oldest first.
    pub fn recent_copies(&self) -> Vec<FinishedCopy> {
        self.0.with(None, |leader, now_ms| leader.repair.recent.at(now_ms)).unwrap_or_default()
    }

    /// Returns up to `limit` chunks with this trouble, and the number of all; `None` if this namenode does not lead.
    pub fn chunks_in(&self, trouble: ChunkTrouble, limit: usize) -> Option<(Vec<u64>, u64)> {
        self.0.with(None, |leader, _| {
            let count = |missing: u64, under_replicated: u64, misplaced: u64| match trouble {
                ChunkTrouble::Missing => missing,
                ChunkTrouble::UnderReplicated => under_replicated.saturating_sub(missing),
                ChunkTrouble::Misplaced => misplaced,
            };
            let count_in = |sums: Totals| count(sums.missing, sums.under_replicated, sums.misplaced);

            // Open chunks are not in the repair queue.
            let open = leader
                .repair
                .short_chains
                .used()
                .filter(|(_, is_missing)| count(u64::from(*is_missing), 1, 0) > 0);
            let open: Vec<u64> = open.map(|(id, _)| id).collect();
            let queue = &leader.repair.queue;
            let sealed =
                queue.ids(0).filter(|id| queue.get(*id).is_some_and(|it| count_in(Totals::of(it)) > 0));

            let total = open.len() as u64 + count_in(queue.totals());
            let chunks: Vec<u64> = open.into_iter().chain(sealed).take(limit).collect();
            (chunks, total)
        })
    }
}
