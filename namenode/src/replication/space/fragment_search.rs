//! The leader's way through all files with many extents, in search of ranges to defragment: where it is, and how fast it goes.
//!
//! It keeps a position and nothing about files. What a pass has to leave, the next one finds again.

use cairn_metadata::fragments::{Position, Step};

/// Number of records that the search reads in a millisecond, on average. That limits the extents that defragmentations move, too,
/// for which the log waits.
const RECORDS_PER_MS: u64 = 50;

/// Position and pace of the search.
#[derive(Debug, Default)]
pub struct FragmentSearch {
    has_begun: bool,
    /// `None`: between two passes.
    position: Option<Position>,
    next_step_ms: u64,
    next_pass_ms: u64,
}

impl FragmentSearch {
    /// Returns where the next step begins, if it is time for one.
    ///
    /// A leader begins at `first_inode`, so that leaders that change often do not all search the same files, and after
    /// `interval_ms`, when it knows its datanodes. Passes begin that far apart, and not while `is_defragmenting`: they would find
    /// the same range again.
    pub fn next(
        &mut self,
        first_inode: u64,
        is_defragmenting: bool,
        interval_ms: u64,
        now_ms: u64,
    ) -> Option<Position> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.position = Some(Position { inode: first_inode, offset: 0 });
            self.next_step_ms = now_ms.saturating_add(interval_ms);
        }
        if now_ms < self.next_step_ms {
            return None;
        }
        if self.position.is_none() && !is_defragmenting && now_ms >= self.next_pass_ms {
            self.position = Some(Position::default());
            self.next_pass_ms = now_ms.saturating_add(interval_ms);
        }
        self.position
    }

    /// Notes a step. Unless it `is_done`, it is taken again.
    pub fn stepped(&mut self, step: &Step, is_done: bool, now_ms: u64) {
        self.next_step_ms = now_ms + step.records as u64 / RECORDS_PER_MS;
        if is_done {
            self.position = step.next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_wait_by_their_cost_and_passes_for_their_time_and_their_defragmentations() {
        let at = |inode| Some(Position { inode, offset: 0 });
        let step = |next, records| Step { next, records, found: None };
        let mut search = FragmentSearch::default();
        assert_eq!(search.next(7, false, 1000, 0), None);
        assert_eq!(search.next(8, false, 1000, 1000), at(7));
        search.stepped(&step(at(9), 5000), false, 1000);
        assert_eq!([1099, 1100].map(|now_ms| search.next(7, true, 1000, now_ms)), [None, at(7)]);
        search.stepped(&step(None, 0), true, 1100);
        assert_eq!(
            [true, false].map(|is_defragmenting| search.next(7, is_defragmenting, 1000, 1200)),
            [None, at(0)]
        );
        search.stepped(&step(None, 0), true, 1200);
        assert_eq!([2199, 2200].map(|now_ms| search.next(7, false, 1000, now_ms)), [None, at(0)]);
    }
}
