//! What the dashboard shows of repair beyond the status: which chunks are in trouble, and which copies have just finished.

use std::collections::VecDeque;

use cairn_planner::repair_queue::Totals;
use cairn_planner::scheduler::{Role, Task};

use crate::replication::ReplicationManager;

/// Maximum number of finished copies that are remembered.
const MAX_COPIES: usize = 128;
/// Time for which a finished copy is reported, in milliseconds: a page may miss a sample or two.
const RECENT_MS: u64 = 3_000;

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

/// A replica that a datanode has copied, or computed from a stripe.
#[derive(Debug, Clone)]
pub struct FinishedCopy {
    /// Counts from 1 under each leader.
    pub number: u64,
    /// The datanodes that it was ordered to read from.
    pub sources: Vec<u32>,
    /// The datanode that has the replica now.
    pub target: u32,
    finished_ms: u64,
}

/// The latest copies. Most take less than the time between two samples, so a page never sees them in flight.
#[derive(Debug, Default)]
pub struct RecentCopies(VecDeque<FinishedCopy>);

impl RecentCopies {
    /// Notes that `target` has finished its task.
    pub fn record(&mut self, task: &Task, target: u32, now_ms: u64) {
        let number = self.0.back().map_or(1, |last| last.number + 1);
        let sources = task.shares.iter().filter(|(_, role, _)| matches!(role, Role::Source));
        let sources = sources.map(|(node, ..)| *node).collect();
        if self.0.len() == MAX_COPIES {
            self.0.pop_front();
        }
        self.0.push_back(FinishedCopy { number, sources, target, finished_ms: now_ms });
    }

    fn at(&self, now_ms: u64) -> Vec<FinishedCopy> {
        self.0.iter().filter(|copy| now_ms < copy.finished_ms + RECENT_MS).cloned().collect()
    }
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
            let open =
                leader.short_chains.used().filter(|(_, is_missing)| count(u64::from(*is_missing), 1, 0) > 0);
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

#[cfg(test)]
mod tests {
    use cairn_planner::scheduler::Work;

    use super::*;

    #[test]
    fn only_the_latest_copies_are_reported_and_only_for_a_while() {
        let mut recent = RecentCopies::default();
        for _ in 0..=MAX_COPIES {
            recent.record(&Task::transfer(Work::Balance, 4, 5, 1), 5, 0);
        }
        let copies = recent.at(RECENT_MS - 1);
        assert_eq!((copies.len(), copies[0].number, copies[0].target), (MAX_COPIES, 2, 5));
        assert_eq!(copies[0].sources, [4]);
        assert!(recent.at(RECENT_MS).is_empty());
    }
}
