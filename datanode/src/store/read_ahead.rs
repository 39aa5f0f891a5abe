//! Finds the streams among the reads of a replica, and what the disk should read ahead of them.
//!
//! The requests of a stream arrive on several connections and overtake each other, and all readers share one descriptor.
//! So the kernel takes many of them for random reads, and a hard disk would seek for each.

use std::ops::Range;

use parking_lot::Mutex;

/// Length of a sequence that counts as a stream, and of the pieces that are read ahead of it.
const STEP_BYTES: u64 = 4 << 20;
/// Shorter reads are left to the kernel: many of them would displace the streams.
const MIN_READ_BYTES: u64 = 128 << 10;
/// Number of sequences that are remembered. With more, random reads would often join by chance.
const MAX_SEQUENCES: usize = 8;

/// The recent sequences of one replica, the latest one last.
#[derive(Debug, Default)]
pub(super) struct ReadAhead(Mutex<Vec<Sequence>>);

/// Reads that adjoin each other, in whatever order they arrived.
#[derive(Debug)]
struct Sequence {
    read: Range<u64>,
    /// End of what was read ahead.
    advised: u64,
}

impl ReadAhead {
    /// Records a read of a replica of `length` bytes, and returns the range to read ahead now.
    pub(super) fn note(&self, read: Range<u64>, length: u64) -> Option<Range<u64>> {
        if read.end - read.start < MIN_READ_BYTES {
            return None;
        }
        let mut sequences = self.0.lock();
        let before =
            sequences.iter().rposition(|it| it.read.end == read.start).map(|at| sequences.remove(at));
        let after = sequences.iter().rposition(|it| it.read.start == read.end).map(|at| sequences.remove(at));
        let start = before.as_ref().map_or(read.start, |it| it.read.start);
        let end = after.as_ref().map_or(read.end, |it| it.read.end);
        let advised = before.iter().chain(&after).map(|it| it.advised).max().unwrap_or(0);
        // The read itself is included, or it would wait behind the bytes that follow it.
        let wanted = advised.max(read.start)..(end + STEP_BYTES).next_multiple_of(STEP_BYTES).min(length);
        let is_due = before.is_some() && end - start >= STEP_BYTES && !wanted.is_empty();
        if sequences.len() == MAX_SEQUENCES {
            sequences.remove(0);
        }
        sequences.push(Sequence { read: start..end, advised: if is_due { wanted.end } else { advised } });
        is_due.then_some(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what is read ahead for reads of 1 MiB at `offsets`. All numbers are MiB.
    fn advice(length: u64, offsets: impl IntoIterator<Item = u64>) -> Vec<Range<u64>> {
        let ahead = ReadAhead::default();
        let advised =
            offsets.into_iter().filter_map(|at| ahead.note((at << 20)..((at + 1) << 20), length << 20));
        advised.map(|range| (range.start >> 20)..(range.end >> 20)).collect()
    }

    #[test]
    fn a_stream_is_read_ahead_in_order_even_if_its_requests_overtake_each_other() {
        assert_eq!(advice(18, 0..18), [3..8, 8..12, 12..16, 16..18]);
        assert_eq!(advice(18, (0..18).map(|at| at ^ 1)), [2..8, 8..12, 12..16, 16..18]);
    }

    #[test]
    fn each_stream_of_a_replica_has_its_own_read_ahead() {
        assert_eq!(advice(64, (0..5).flat_map(|at| [at, 32 + at])), [3..8, 35..40, 8..12, 40..44]);
        assert_eq!(advice(12, (0..12).chain(0..12)), [3..8, 8..12, 3..8, 8..12]);
    }

    #[test]
    fn nothing_is_read_ahead_of_scattered_or_backward_reads() {
        assert!(advice(64, (0..640).map(|at| at * 27 % 64)).is_empty());
        assert!(advice(64, (0..32).rev()).is_empty());
    }

    #[test]
    fn small_reads_do_not_displace_a_stream() {
        let ahead = ReadAhead::default();
        assert_eq!(ahead.note(0..STEP_BYTES / 2, u64::MAX), None);
        assert!((0..100).all(|at| ahead.note(at * 8192..at * 8192 + 4096, u64::MAX).is_none()));
        assert!(ahead.note(STEP_BYTES / 2..STEP_BYTES, u64::MAX).is_some());
    }
}
