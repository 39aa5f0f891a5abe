//! Tells from the reads of a descriptor which of them are sequential, and how far to read ahead of them.

use std::ops::Range;

/// Maximum number of sequences of one descriptor, which threads and mappings may share.
const MAX_SEQUENCES: usize = 16;
/// Number of reads that may overtake each other. So many in a row are no coincidence, and hardly one system call.
const DEPTH: u64 = 8;

/// The way in which a reader moves through a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    /// As `memcpy` does through a mapping, for some alignments.
    Backward,
}

/// Reads that follow each other.
#[derive(Debug)]
pub(super) struct Sequence<T> {
    pub(super) start: u64,
    /// End of the read that goes farthest.
    pub(super) end: u64,
    bytes: u64,
    /// Length of its longest read.
    longest: u64,
    /// Number of reads in a row that have lowered its start.
    descents: u64,
    /// Set once it is long enough to be read ahead of. From then on, it also continues across small gaps.
    pub(super) direction: Option<Direction>,
    /// The range around it that no other such sequence has read. The kernel probably has the rest.
    pub(super) unread: Range<u64>,
    /// The value of [`Sequences::bytes`] at its last read.
    used_at: u64,
    /// What is read ahead for it.
    pub(super) ahead: Option<T>,
}

/// The sequences of one descriptor. Reads arrive in any order, so sequences join when the gap between them is read.
#[derive(Debug)]
pub(super) struct Sequences<T> {
    /// The one that was read last comes last.
    all: Vec<Sequence<T>>,
    /// Length of all reads so far.
    bytes: u64,
}

impl<T> Default for Sequences<T> {
    fn default() -> Sequences<T> {
        Sequences { all: Vec::new(), bytes: 0 }
    }
}

impl<T> Sequences<T> {
    /// Records a read, and returns its sequence. `base` is the size of a window. A sequence gets a direction after `least` bytes
    /// from the beginning of the file, and later elsewhere.
    pub(super) fn note(&mut self, offset: u64, length: u64, base: u64, least: u64) -> &mut Sequence<T> {
        self.all.retain(|it| self.bytes - it.used_at < 4 * base);
        self.bytes += length;
        let read = Sequence::of_read(offset, length);
        let earlier = self.all.iter().rposition(|it| it.is_continued_by(&read, base));
        let mut sequence =
            earlier.map_or_else(|| Sequence::of_read(offset, 0), |index| self.all.remove(index));
        (sequence.used_at, sequence.descents) = (self.bytes, 0);
        sequence.absorb(&read);
        loop {
            let is_long = sequence.covered() >= sequence.slack(base).max(base / 8).max(least);
            sequence.direction = sequence.direction.or(match sequence.start {
                0 if sequence.covered() >= least => Some(Direction::Forward),
                _ if is_long && earlier.is_some() => Some(Direction::Forward),
                _ if is_long && sequence.descents >= DEPTH => Some(Direction::Backward),
                _ => None,
            });
            let follows = |it: &Sequence<T>| {
                it.direction.is_none() && offset < it.start && it.start <= sequence.last_offset(base)
            };
            let Some(index) = self.all.iter().position(follows) else { break };
            let later = self.all.remove(index);
            sequence.absorb(&later);
            sequence.descents = later.descents + 1;
        }
        let others = || self.all.iter().filter(|it| it.direction.is_some());
        let before = others().map(|it| it.end).filter(|end| *end <= sequence.start).max();
        let after = others().map(|it| it.start).filter(|start| *start >= sequence.end).min();
        sequence.unread = before.unwrap_or(0)..after.unwrap_or(u64::MAX);
        if self.all.len() == MAX_SEQUENCES {
            // Random reads do not displace a scan.
            self.all.remove(self.all.iter().position(|it| it.direction.is_none()).unwrap_or(0));
        }
        let index = self.all.len();
        self.all.push(sequence);
        &mut self.all[index]
    }

    /// Returns what is read ahead for the latest sequence for which `wanted` holds, or else for that of the last read.
    pub(super) fn find(&mut self, wanted: impl Fn(&T) -> bool) -> Option<&mut T> {
        let last = self.all.len().checked_sub(1)?;
        let index = self.all.iter().rposition(|it| it.ahead.as_ref().is_some_and(&wanted));
        self.all[index.unwrap_or(last)].ahead.as_mut()
    }

    /// Ends the sequences that were not read since the call that returned `since`. `None`: nothing is read ahead any more.
    pub(super) fn end_idle(&mut self, since: u64) -> Option<u64> {
        self.all.retain(|it| it.used_at > since);
        self.all.iter().any(|it| it.ahead.is_some()).then_some(self.bytes)
    }
}

impl<T> Sequence<T> {
    fn of_read(start: u64, bytes: u64) -> Sequence<T> {
        let end = start.saturating_add(bytes);
        Sequence {
            start,
            end,
            bytes,
            longest: bytes,
            descents: 0,
            direction: None,
            unread: 0..0,
            used_at: 0,
            ahead: None,
        }
    }

    fn absorb(&mut self, other: &Sequence<T>) {
        (self.start, self.end) = (self.start.min(other.start), self.end.max(other.end));
        (self.bytes, self.longest) =
            (self.bytes.saturating_add(other.bytes), self.longest.max(other.longest));
    }

    /// Returns the number of bytes by which a read may come early. It may come twice as many late.
    fn slack(&self, base: u64) -> u64 {
        self.longest.saturating_mul(DEPTH).min(base)
    }

    fn is_continued_by(&self, read: &Sequence<T>, base: u64) -> bool {
        let slack = self.slack(base);
        match self.direction {
            Some(Direction::Backward) => {
                read.start < self.start && self.start.saturating_sub(slack) <= read.end
            }
            _ => (self.start.max(self.end.saturating_sub(2 * slack))..=self.last_offset(base))
                .contains(&read.start),
        }
    }

    /// Returns the highest offset at which a read joins it.
    fn last_offset(&self, base: u64) -> u64 {
        self.end.saturating_add(if self.direction == Some(Direction::Forward) { self.slack(base) } else { 0 })
    }

    fn covered(&self) -> u64 {
        self.bytes.min(self.end - self.start)
    }

    /// Returns the number of bytes to read ahead: none if the reader skips most bytes. A reader that starts in the middle of a
    /// file is likely to stop soon, and wastes no more than it has read; beyond `base`, no more than half of it.
    pub(super) fn reach(&self, base: u64) -> u64 {
        match self.covered() {
            covered if self.direction.is_none() || covered < (self.end - self.start) / 2 => 0,
            covered if self.start == 0 => covered.saturating_mul(4),
            covered => covered.min(base.max(covered / 2)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reaches(reads: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let mut sequences = Sequences::<()>::default();
        reads.into_iter().map(|(offset, length)| sequences.note(offset, length, 80, 40).reach(80)).collect()
    }

    fn reach_after(reads: impl IntoIterator<Item = (u64, u64)>) -> u64 {
        reaches(reads).pop().unwrap()
    }

    #[test]
    fn the_reach_grows_with_reads_that_follow_each_other_in_any_order() {
        assert_eq!(reach_after([(0, 10), (10, 10), (20, 10)]), 0);
        assert_eq!(reach_after([(30, 10), (0, 10), (20, 10), (10, 10)]), 160);
    }

    #[test]
    fn a_long_reader_from_the_middle_reaches_half_as_far_as_it_has_read() {
        let from_middle = |reads: u64| reach_after((100..100 + reads).map(|n| (n * 10, 10)));

        assert_eq!([10, 16, 40].map(from_middle), [80, 80, 200]);
    }

    #[test]
    fn seeks_strides_and_repeated_reads_have_no_reach() {
        assert_eq!(reach_after([(0, 100), (1000, 10)]), 0);
        assert_eq!(reach_after([(1000, 100), (0, 10)]), 0);
        assert_eq!(reach_after((0..100).map(|n| (n * 10, 1))), 0);
        assert_eq!(reach_after([(0, 10); 100]), 0);
        assert_eq!(reach_after([(u64::MAX, 100)]), 0);
        assert_eq!(reach_after([(1000, 50), (1050, 1)]), 0, "one call in two requests");
        assert_eq!(reaches((1..=100).map(|n| (n * 37 % 101 * 10, 10))), [0; 100]);
    }

    #[test]
    fn scans_that_share_a_descriptor_outlast_each_other_and_random_reads() {
        let scans = (0..10).flat_map(|n| (1..=4).map(move |scan| (scan * 1000 + n * 10, 10)));
        assert_eq!(reaches(scans)[36..], [80; 4]);
        let random = |count| (0..count).map(|n| (5000 + n * 10, 1));
        let interrupted = |count| reach_after([(0, 40)].into_iter().chain(random(count)).chain([(40, 10)]));
        assert_eq!([100, 400].map(interrupted), [200, 0]);
    }

    #[test]
    fn a_sequence_that_pauses_gives_up_what_was_read_ahead() {
        let mut sequences = Sequences::default();
        for offset in [0, 1000] {
            sequences.note(offset, 10, 80, 40).ahead = Some(offset);
        }
        let since = sequences.end_idle(0).unwrap();
        sequences.note(10, 10, 80, 40);
        assert_eq!(sequences.find(|it| *it == 1000), Some(&mut 1000));
        let since = sequences.end_idle(since).unwrap();
        assert_eq!(sequences.find(|it| *it == 1000), Some(&mut 0));
        assert_eq!(sequences.end_idle(since), None);
    }
}
