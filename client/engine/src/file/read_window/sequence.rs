//! Tells from the reads of a descriptor whether they are sequential, and how far to read ahead of them.

/// Reads that follow each other. The kernel and streams have many under way, which arrive in any order.
#[derive(Debug, Default)]
pub(super) struct Sequence {
    start: u64,
    /// End of the read that goes farthest.
    pub(super) end: u64,
    bytes: u64,
}

impl Sequence {
    /// Records a read, which may come `slack` bytes early, or twice as many late. False: it begins a new sequence.
    pub(super) fn note(&mut self, offset: u64, length: u64, slack: u64) -> bool {
        let continues =
            (self.end.saturating_sub(2 * slack)..=self.end.saturating_add(slack)).contains(&offset);
        if !continues {
            *self = Sequence { start: offset, end: offset, bytes: 0 };
        }
        self.start = self.start.min(offset);
        self.end = self.end.max(offset.saturating_add(length));
        self.bytes = self.bytes.saturating_add(length);
        continues
    }

    /// Returns the number of bytes to read ahead: none before `least` were read, or if the reader skips most bytes. Who starts
    /// in the middle of a file is likely to stop soon, and wastes no more than was read.
    pub(super) fn reach(&self, least: u64) -> u64 {
        let covered = self.bytes.min(self.end - self.start);
        if covered < least || covered < (self.end - self.start) / 2 {
            return 0;
        }
        if self.start == 0 { covered.saturating_mul(4) } else { covered }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reach_after(reads: impl IntoIterator<Item = (u64, u64)>) -> u64 {
        let mut sequence = Sequence::default();
        reads.into_iter().for_each(|(offset, length)| _ = sequence.note(offset, length, 80));
        sequence.reach(40)
    }

    #[test]
    fn the_reach_grows_with_reads_that_follow_each_other_in_any_order() {
        assert_eq!(reach_after([(0, 10), (10, 10), (20, 10)]), 0);
        assert_eq!(reach_after([(30, 10), (0, 10), (20, 10), (10, 10)]), 160);
        assert_eq!(reach_after((100..110).map(|n| (n * 10, 10))), 100);
    }

    #[test]
    fn seeks_strides_and_repeated_reads_have_no_reach() {
        assert_eq!(reach_after([(0, 100), (1000, 10)]), 0);
        assert_eq!(reach_after([(1000, 100), (0, 10)]), 0);
        assert_eq!(reach_after((0..100).map(|n| (n * 10, 1))), 0);
        assert_eq!(reach_after([(0, 10); 100]), 0);
        assert_eq!(reach_after([(u64::MAX, 100)]), 0);
    }
}
