//! How well a chunk is protected against the loss of datanodes, and whether that is enough.
//!
//! The leader's counts, `fsck` and `ok-to-stop` all ask [`Redundancy::of`]. They differ only in the datanodes that they
//! count on. [`Topology`] extends the judgement to racks and hosts.

mod topology;

use std::collections::BTreeMap;

pub use self::topology::{Excess, Topology};
use crate::coding::Coding;
use crate::fs::{ChunkInfo, Liveness};

/// The rest of a chunk's stripe.
#[derive(Debug, Clone, Copy)]
pub struct OtherParts<'a> {
    /// The stripe's coding.
    pub coding: Coding,
    /// For each other part, the datanodes with a good replica of it.
    pub holders: &'a [Vec<u32>],
}

/// The protection that a chunk has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Redundancy {
    /// Number of datanodes that can fail, whichever they are, while the chunk can still be read; `None`: it cannot be read
    /// now.
    pub survives: Option<usize>,
    /// Whether that is what its files ask for.
    pub is_enough: bool,
}

impl Redundancy {
    /// Judges a chunk that wants `wanted` replicas and has good ones on the datanodes `holders`. One that is in a stripe and
    /// wants a single replica relies on the stripe: it has to survive as many failures as the stripe has parity.
    pub fn of(wanted: usize, holders: &[u32], stripe: Option<OtherParts<'_>>) -> Redundancy {
        let fatal = holders.len() + stripe.map_or(0, |stripe| stripe.fatal_failures(holders));
        let is_enough = match stripe {
            Some(stripe) if wanted <= 1 => fatal > stripe.coding.parity(),
            _ => holders.len() >= wanted.max(1),
        };
        Redundancy { survives: fatal.checked_sub(1), is_enough }
    }

    /// Judges a chunk as the leader describes it. Replicas count unless they are bad or their datanodes are dead.
    pub fn of_chunk(chunk: &ChunkInfo) -> Redundancy {
        judge(chunk, Redundancy::of)
    }
}

/// Applies a judgement to the good replicas and the stripe of a chunk as the leader describes it.
fn judge<T>(chunk: &ChunkInfo, by: impl FnOnce(usize, &[u32], Option<OtherParts<'_>>) -> T) -> T {
    let good = chunk.replicas.iter().filter(|replica| !replica.bad && replica.liveness() != Liveness::Dead);
    let holders: Vec<u32> = good.map(|replica| replica.node).collect();
    let others: Vec<Vec<u32>> = chunk.others.iter().map(|part| part.holders.clone()).collect();
    let stripe = Coding::from_number(chunk.coding).map(|coding| OtherParts { coding, holders: &others });
    by(chunk.replication as usize, &holders, stripe)
}

impl OtherParts<'_> {
    /// Returns how many datanodes have to fail beside `failed` until too few parts are left to compute another one. A part
    /// with several replicas counts on one datanode only, so the number is never too high.
    fn fatal_failures(self, failed: &[u32]) -> usize {
        let mut parts: Vec<&Vec<u32>> = self.holders.iter().collect();
        parts.sort_by_key(|holders| holders.len());
        let mut parts_on: BTreeMap<u32, usize> = BTreeMap::new();
        for holders in parts {
            let left = holders.iter().filter(|node| !failed.contains(node));
            if let Some(&node) = left.min_by_key(|node| parts_on.get(*node).copied().unwrap_or(0)) {
                *parts_on.entry(node).or_default() += 1;
            }
        }
        let mut losses: Vec<usize> = parts_on.into_values().collect();
        losses.sort_unstable();
        let (mut left, mut failures) = (losses.iter().sum::<usize>(), 0);
        while left >= self.coding.data()
            && let Some(lost) = losses.pop()
        {
            left -= lost;
            failures += 1;
        }
        failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn coded(wanted: usize, own: &[u32], others: &[&[u32]]) -> (Option<usize>, bool) {
        let holders: Vec<Vec<u32>> = others.iter().map(|part| part.to_vec()).collect();
        let coding = Coding::new(2, others.len() as u32 - 1).unwrap();
        let judged = Redundancy::of(wanted, own, Some(OtherParts { coding, holders: &holders }));
        (judged.survives, judged.is_enough)
    }

    #[test]
    fn replicas_survive_all_but_one() {
        let of = |holders: &[u32]| Redundancy::of(3, holders, None);
        assert_eq!(of(&[1, 2, 3]), Redundancy { survives: Some(2), is_enough: true });
        assert_eq!(of(&[1, 2]), Redundancy { survives: Some(1), is_enough: false });
        assert_eq!(of(&[]), Redundancy { survives: None, is_enough: false });
    }

    #[test]
    fn a_stripe_is_enough_with_each_part_on_its_own_datanode() {
        assert_eq!(coded(1, &[1], &[&[2], &[3], &[4]]), (Some(2), true));
        assert_eq!(coded(1, &[1], &[&[2], &[3], &[]]), (Some(1), false));
        assert_eq!(coded(1, &[], &[&[2], &[3], &[4]]), (Some(1), false));
        assert_eq!(coded(1, &[], &[&[2], &[], &[]]), (None, false));
        assert_eq!(coded(1, &[1], &[&[2], &[3], &[3]]), (Some(1), false));
        assert_eq!(coded(1, &[1], &[&[1, 2, 3], &[3], &[4]]), (Some(2), true));
        assert_eq!(coded(3, &[1], &[&[2], &[3], &[4]]), (Some(2), false), "its files want replicas");
        assert_eq!(coded(1, &[1, 2, 3], &[&[], &[], &[4]]), (Some(2), true), "replicas do as well");
    }

    #[test]
    fn every_placement_of_a_stripe_survives_exactly_what_is_said() {
        // Each of four parts is on one of four datanodes, or lost (0).
        for placement in 0..5_u32.pow(4) {
            let place = |part: u32| Some(placement / 5_u32.pow(part) % 5).filter(|node| *node != 0);
            let parts: Vec<Vec<u32>> = (0..4).map(|part| place(part).into_iter().collect()).collect();
            let is_readable = |failed: u32| {
                let is_left = |part: &&Vec<u32>| part.iter().any(|node| failed & (1 << (node - 1)) == 0);
                is_left(&&parts[0]) || parts[1..].iter().filter(is_left).count() >= 2
            };
            let fatal =
                (0..16_u32).filter(|failed| !is_readable(*failed)).map(u32::count_ones).min().unwrap();
            let (survives, _) = coded(1, &parts[0], &[&parts[1], &parts[2], &parts[3]]);
            assert_eq!(survives, (fatal as usize).checked_sub(1), "{parts:?}");
        }
    }
}
