//! A set of byte ranges.

use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Default)]
pub(crate) struct RangeSet {
    /// The end of each range, by its start. No two overlap.
    ends: BTreeMap<u64, u64>,
    bytes: u64,
}

impl RangeSet {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn end(&self) -> u64 {
        self.ends.last_key_value().map_or(0, |(_, &end)| end)
    }

    fn touching(&self, Range { start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        self.ends.range(..end).rev().map(|(&from, &to)| from..to).take_while(move |own| own.end > start)
    }

    /// Returns the number of bytes of `range` that are in the set.
    pub fn overlap(&self, range: Range<u64>) -> u64 {
        self.touching(range.clone()).map(|own| own.end.min(range.end) - own.start.max(range.start)).sum()
    }

    pub fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        self.remove(range.clone());
        let before = self.ends.range(..range.start).next_back().filter(|(_, end)| **end == range.start);
        self.ends.insert(before.map_or(range.start, |(&start, _)| start), range.end);
        self.bytes += range.end - range.start;
    }

    pub fn remove(&mut self, range: Range<u64>) {
        self.bytes -= self.overlap(range.clone());
        for own in Vec::from_iter(self.touching(range.clone())) {
            self.ends.remove(&own.start);
            let rests = [(own.start, range.start), (range.end, own.end)];
            self.ends.extend(rests.into_iter().filter(|(start, end)| start < end));
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn it_agrees_with_a_bitmap() {
        let (mut set, mut bits, mut random) = (RangeSet::default(), 0u64, StdRng::seed_from_u64(1));
        for _ in 0..2000 {
            let (start, length) = (random.random_range(0..50u64), random.random_range(0..12u64));
            let (range, mask) = (start..start + length, ((1 << length) - 1) << start);
            assert_eq!(set.overlap(range.clone()), u64::from((bits & mask).count_ones()));
            if random.random() {
                set.insert(range);
                bits |= mask;
            } else {
                set.remove(range);
                bits &= !mask;
            }
            assert_eq!(
                [set.bytes(), set.end()],
                [bits.count_ones(), 64 - bits.leading_zeros()].map(u64::from)
            );
        }
    }
}
