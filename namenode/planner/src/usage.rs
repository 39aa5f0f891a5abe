//! Determines how much of a chunk is in use, and so what compacting it costs and frees.
//!
//! A chunk's record counts a byte once for each clone and each snapshot. The leader's *survey* measures the chunks whose
//! records may hide garbage in this way.

use std::collections::BTreeMap;

use cairn_metadata::stripe::is_parity;
use cairn_proto::store::Chunk;

/// Maximum number of measurements that are remembered; the survey brings more as these chunks are compacted.
const MAX_MEASURED: usize = 1_000_000;

/// The use of a chunk that compaction can empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Bytes to copy.
    pub bytes: u64,
    /// Used share of the space that becomes free together: the chunk, or its stripe. In thousandths.
    pub share: u64,
    /// Half of the parts of its stripe are empty, so it counts as sparse at any share.
    is_remnant: bool,
}

impl Usage {
    /// Returns the usage of `bytes` in a chunk of `length` bytes.
    pub fn new(bytes: u64, length: u64) -> Usage {
        Usage {
            bytes: bytes.min(length),
            share: bytes.min(length).saturating_mul(1000) / length.max(1),
            is_remnant: false,
        }
    }

    /// Whether less than `live_percent` is used.
    pub fn is_sparse(self, live_percent: u64) -> bool {
        self.is_remnant || self.share < live_percent * 10
    }
}

fn counted(chunk: &Chunk) -> u64 {
    chunk.live_bytes.saturating_add(chunk.kept_bytes)
}

/// What the leader knows about the use of chunks beyond their records.
#[derive(Debug, Default)]
pub struct Survey {
    /// Whether the extents of snapshots can move.
    pub moves_kept: bool,
    /// By chunk: the bytes that its record counted, and the fewer ones that were measured then.
    measured: BTreeMap<u64, (u64, u64)>,
}

impl Survey {
    /// Records that `bytes` of a chunk are referenced.
    pub fn record(&mut self, id: u64, chunk: &Chunk, bytes: u64) {
        self.forget(id);
        if bytes < counted(chunk).min(chunk.length)
            && self.can_move(chunk)
            && self.measured.len() < MAX_MEASURED
        {
            self.measured.insert(id, (counted(chunk), bytes));
        }
    }

    /// Removes a chunk that was purged.
    pub fn forget(&mut self, id: u64) {
        self.measured.remove(&id);
    }

    fn can_move(&self, chunk: &Chunk) -> bool {
        self.moves_kept || chunk.kept_bytes == 0
    }

    fn own(&self, id: u64, chunk: &Chunk) -> Usage {
        let now = counted(chunk);
        let measured = self.measured.get(&id).map_or(now, |(then, bytes)| bytes + now.saturating_sub(*then));
        Usage::new(measured.min(now), chunk.length)
    }

    /// Returns the usage of a chunk whose stripe has these `parts`; `None` if compaction cannot free its space.
    ///
    /// An emptied part stays as long as its stripe. So all parts go once half of them are empty, and while space
    /// `is_scarce`, none goes without the others.
    pub fn usage<'a>(
        &self,
        (id, chunk): (u64, &Chunk),
        parts: impl Iterator<Item = (u64, &'a Chunk)>,
        is_scarce: bool,
    ) -> Option<Usage> {
        let has_data = |part: &Chunk| !part.stripe.as_ref().is_some_and(is_parity);
        let own = (has_data(chunk) && self.can_move(chunk)).then(|| self.own(id, chunk))?;
        let data: Vec<_> = parts.filter(|(_, part)| has_data(part)).collect();
        if !data.iter().all(|(_, part)| self.can_move(part)) {
            return None;
        }
        let is_remnant = data.iter().filter(|(_, part)| counted(part) == 0).count() * 2 >= data.len();
        if data.is_empty() || !(is_remnant || is_scarce) {
            return Some(own);
        }
        let used = data.iter().map(|(id, part)| self.own(*id, part).bytes).sum();
        let length = data.iter().map(|(_, part)| part.length).sum();
        Some(Usage { bytes: own.bytes, is_remnant, ..Usage::new(used, length) })
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::store::Stripe;

    use super::*;

    #[test]
    fn a_measurement_shows_the_garbage_that_shared_bytes_hide() {
        let chunk = |live_bytes| Chunk { length: 1000, live_bytes, kept_bytes: 2400, ..Chunk::default() };
        let used = |survey: &Survey, live| {
            survey.usage((7, &chunk(live)), [].into_iter(), false).map(|usage| usage.bytes)
        };
        let mut survey = Survey::default();
        assert_eq!(used(&survey, 100), None, "the extents of snapshots are not indexed yet");
        survey.moves_kept = true;
        assert_eq!(used(&survey, 100), Some(1000));
        survey.record(7, &chunk(100), 100);
        assert_eq!([0, 100, 150].map(|live| used(&survey, live)), [100, 100, 150].map(Some));
    }

    #[test]
    fn the_parts_of_a_stripe_are_judged_together_when_space_is_scarce_or_half_are_empty() {
        let shares = |live: [u64; 3], is_scarce| {
            let parts = [0, 1, 2].map(|index| {
                let stripe = Some(Stripe { coding: 0x201, index, chunks: vec![0, 1, 2] });
                Chunk { length: 1000, live_bytes: live[index as usize], stripe, ..Chunk::default() }
            });
            let usage = |part| Survey::default().usage((0, part), (0..).zip(&parts), is_scarce);
            parts.each_ref().map(|part| usage(part).map(|usage| usage.share))
        };
        assert_eq!(shares([400, 1000, 0], false), [Some(400), Some(1000), None]);
        assert_eq!(shares([400, 1000, 0], true), [Some(700), Some(700), None]);
        assert_eq!(shares([0, 1000, 0], false), [Some(500), Some(500), None]);
    }
}
