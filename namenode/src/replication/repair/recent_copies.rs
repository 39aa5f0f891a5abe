//! The copies that have just finished, for the dashboard.

use std::collections::VecDeque;

use cairn_planner::scheduler::{Role, Task};

/// Maximum number of finished copies that are remembered.
const MAX_COPIES: usize = 128;
/// Time for which a finished copy is reported, in milliseconds: a page may miss a sample or two.
const RECENT_MS: u64 = 3_000;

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

    /// Returns the copies of the last few seconds, oldest first.
    pub fn at(&self, now_ms: u64) -> Vec<FinishedCopy> {
        self.0.iter().filter(|copy| now_ms < copy.finished_ms + RECENT_MS).cloned().collect()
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
