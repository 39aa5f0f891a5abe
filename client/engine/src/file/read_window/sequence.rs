//! Tells from the reads of a descriptor which of them are sequential, and how far to read ahead of them.

/// Maximum number of sequences of one descriptor, which threads and mappings may share.
const MAX_SEQUENCES: usize = 16;
/// Number of reads that may overtake each other. So many in a row are no coincidence, and hardly one system call.
const DEPTH: u64 = 8;

/// Reads that follow each other.
#[derive(Debug)]
pub(super) struct Sequence<T> {
    start: u64,
    /// End of the read that goes farthest.
    pub(super) end: u64,
    bytes: u64,
    /// It has been long enough to be read ahead of. From then on, it also continues across small gaps.
    is_established: bool,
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
    /// Records a read, and returns its sequence. `base` is the size of a window. A sequence is established after `least` bytes
    /// from the beginning of the file, and later elsewhere.
    pub(super) fn note(&mut self, offset: u64, length: u64, base: u64, least: u64) -> &mut Sequence<T> {
        self.all.retain(|it| self.bytes - it.used_at < 4 * base);
        self.bytes += length;
        let slack = length.saturating_mul(DEPTH).min(base);
        let earlier = self.all.iter().rposition(|it| {
            (it.start.max(it.end.saturating_sub(2 * slack))..=it.last_offset(slack)).contains(&offset)
        });
        let mut sequence = match earlier {
            Some(index) => self.all.remove(index),
            None => Sequence {
                start: offset,
                end: offset,
                bytes: 0,
                is_established: false,
                used_at: 0,
                ahead: None,
            },
        };
        sequence.used_at = self.bytes;
        sequence.extend(offset.saturating_add(length), length);
        loop {
            // Not by a read at its front: a reader that goes backwards has no use for what follows.
            sequence.is_established |= match sequence.start {
                0 => sequence.covered() >= least,
                _ => earlier.is_some() && sequence.covered() >= slack.max(base / 8).max(least),
            };
            let follows = |it: &Sequence<T>| {
                !it.is_established && offset < it.start && it.start <= sequence.last_offset(slack)
            };
            let Some(index) = self.all.iter().position(follows) else { break };
            let later = self.all.remove(index);
            sequence.extend(later.end, later.bytes);
        }
        if self.all.len() == MAX_SEQUENCES {
            // Random reads do not displace a scan.
            self.all.remove(self.all.iter().position(|it| !it.is_established).unwrap_or(0));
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
    fn extend(&mut self, end: u64, bytes: u64) {
        (self.end, self.bytes) = (self.end.max(end), self.bytes.saturating_add(bytes));
    }

    /// Returns the highest offset at which a read continues it.
    fn last_offset(&self, slack: u64) -> u64 {
        self.end.saturating_add(if self.is_established { slack } else { 0 })
    }

    fn covered(&self) -> u64 {
        self.bytes.min(self.end - self.start)
    }

    /// Returns the number of bytes to read ahead: none if the reader skips most bytes. A reader that starts in the middle of a
    /// file is likely to stop soon, and wastes no more than it has read.
    pub(super) fn reach(&self) -> u64 {
        match self.covered() {
            covered if !self.is_established || covered < (self.end - self.start) / 2 => 0,
            covered if self.start == 0 => covered.saturating_mul(4),
            covered => covered,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reaches(reads: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let mut sequences = Sequences::<()>::default();
        reads.into_iter().map(|(offset, length)| sequences.note(offset, length, 80, 40).reach()).collect()
    }

    fn reach_after(reads: impl IntoIterator<Item = (u64, u64)>) -> u64 {
        reaches(reads).pop().unwrap()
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
        assert_eq!(reaches((1..=50).rev().map(|n| (n * 10, 10))), [0; 50]);
        assert_eq!(reaches((1..=100).map(|n| (n * 37 % 101 * 10, 10))), [0; 100]);
    }

    #[test]
    fn scans_that_share_a_descriptor_outlast_each_other_and_random_reads() {
        let scans = (0..10).flat_map(|n| (1..=4).map(move |scan| (scan * 1000 + n * 10, 10)));
        assert_eq!(reaches(scans)[36..], [100; 4]);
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
