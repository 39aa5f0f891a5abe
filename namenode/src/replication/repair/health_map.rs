//! A map of all chunks by their number of good replicas, coarse enough to be drawn.
//!
//! The chunk ids allocated so far are divided into at most [`MAX_SEGMENTS`] ranges of equal width, a power of
//! two. Each is counted again as the audit passes it, so the map needs no reads of its own and
//! takes the same memory for ten chunks as for a hundred million; it is as old as the audit's last pass.

use cairn_metadata::records;
use cairn_planner::repair_queue::Problem;
use cairn_proto::fs::ChunkState;
use cairn_proto::store::Chunk;

/// Maximum number of ranges in the map.
pub const MAX_SEGMENTS: usize = 512;

/// Number of chunks of a range in each state, without sealed ones that no file or snapshot uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HealthCounts {
    /// No good replica is available.
    pub missing: u64,
    /// One good replica where more are wanted.
    pub last: u64,
    /// More than one, but too few; or in a stripe that survives too few failures.
    pub few: u64,
    /// As many as are wanted.
    pub whole: u64,
    /// More than are wanted.
    pub many: u64,
    /// Being written.
    pub open: u64,
}

/// Chunk counts per range, kept up to date by the audit.
#[derive(Debug, Default)]
pub struct ChunkHealthMap {
    /// Number of ids in a range, as a power of two.
    bits: u32,
    ranges: Vec<HealthCounts>,
    /// The range that is being counted, and its counts so far.
    at: usize,
    counted: HealthCounts,
}

impl ChunkHealthMap {
    /// Starts a pass over the chunks. Ids from `next_chunk` on are not allocated yet.
    pub fn begin(&mut self, next_chunk: u64) {
        let last = next_chunk.saturating_sub(1);
        while (last >> self.bits) >= MAX_SEGMENTS as u64 {
            self.bits += 1;
            self.ranges = self
                .ranges
                .chunks(2)
                .map(|pair| pair.iter().copied().fold(HealthCounts::default(), sum))
                .collect();
        }
        let used = (last >> self.bits) as usize + 1;
        self.ranges.resize(used, HealthCounts::default());
        (self.at, self.counted) = (0, HealthCounts::default());
    }

    /// Counts the next chunk, in order of ids, with its problem if it has one.
    pub fn count(&mut self, id: u64, chunk: &Chunk, problem: Option<&Problem>) {
        self.finish_before((id >> self.bits) as usize);
        let counts = &mut self.counted;
        match (chunk.state(), problem.map(|problem| &problem.actions)) {
            (ChunkState::Open, _) => counts.open += 1,
            _ if records::is_dead(chunk) => {}
            (_, Some(actions)) if actions.is_quiet => {}
            (_, Some(actions)) if actions.missing => counts.missing += 1,
            (_, Some(actions)) if actions.is_exposed => counts.few += 1,
            (_, Some(actions)) if actions.is_moving => counts.whole += 1,
            (_, Some(actions)) if actions.lack > 0 && actions.survivors <= 1 => counts.last += 1,
            (_, Some(actions)) if actions.lack > 0 => counts.few += 1,
            (_, Some(actions)) if actions.surplus.is_some() => counts.many += 1,
            _ => counts.whole += 1,
        }
    }

    /// Completes the ranges below the chunk id `next`; 0: all ranges.
    pub fn advance(&mut self, next: u64) {
        match next {
            0 => self.finish_before(self.ranges.len()),
            next => self.finish_before((next >> self.bits) as usize),
        }
    }

    /// Returns all ranges, and the number of ids in one.
    pub fn read(&self) -> (Vec<HealthCounts>, u64) {
        (self.ranges.clone(), 1 << self.bits)
    }

    /// Completes all ranges before this one.
    fn finish_before(&mut self, range: usize) {
        while self.at < range.min(self.ranges.len()) {
            self.ranges[self.at] = std::mem::take(&mut self.counted);
            self.at += 1;
        }
    }
}

fn sum(one: HealthCounts, other: HealthCounts) -> HealthCounts {
    HealthCounts {
        missing: one.missing + other.missing,
        last: one.last + other.last,
        few: one.few + other.few,
        whole: one.whole + other.whole,
        many: one.many + other.many,
        open: one.open + other.open,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(map: &mut ChunkHealthMap, ids: impl Iterator<Item = u64>, next: u64) {
        let chunk = Chunk { state: ChunkState::Sealed.into(), live_bytes: 1, ..Chunk::default() };
        map.begin(next);
        ids.for_each(|id| map.count(id, &chunk, None));
        map.advance(0);
    }

    #[test]
    fn every_chunk_is_in_its_stretch_however_many_there_are() {
        let mut map = ChunkHealthMap::default();
        pass(&mut map, 1..10, 10);
        let (ranges, width) = map.read();
        assert_eq!((ranges.len(), width), (10, 1));
        assert!(ranges[1..].iter().all(|counts| counts.whole == 1) && ranges[0] == HealthCounts::default());
        // The same chunks, after many more ids were allocated: before they are counted again, and after.
        map.begin(1 << 20);
        assert_eq!(map.read().0[0].whole, 9);
        pass(&mut map, 1..10, 1 << 20);
        let (ranges, width) = map.read();
        assert_eq!((ranges.len(), width), (MAX_SEGMENTS, 2048));
        assert_eq!(ranges[0].whole, 9);
        pass(&mut map, std::iter::empty(), 1 << 20);
        assert!(map.read().0.iter().all(|counts| *counts == HealthCounts::default()));
    }

    #[test]
    fn a_pass_in_parts_counts_the_same() {
        let mut map = ChunkHealthMap::default();
        let chunk = Chunk { state: ChunkState::Open.into(), ..Chunk::default() };
        map.begin(2000);
        for id in 0..1000 {
            map.count(id, &chunk, None);
        }
        map.advance(1000);
        for id in 1000..2000 {
            map.count(id, &chunk, None);
        }
        map.advance(0);
        let (ranges, width) = map.read();
        assert_eq!(width, 4);
        assert!(ranges.iter().all(|counts| counts.open == 4), "{ranges:?}");
    }
}
