//! Chooses the datanode on which a lost part of a stripe is restored, and tells which ones the other parts occupy.

use std::collections::BTreeSet;

use cairn_proto::storage_class::StorageClass;

use super::Nodes;
use super::placement::{Filter, Target, choose_for_compaction, choose_free_target_on};

/// A part of a stripe without a good replica.
#[derive(Debug, Clone, Copy, Default)]
pub struct LostPart<'a> {
    /// Its length in bytes.
    pub length: u64,
    /// The storage class that it prefers.
    pub class: StorageClass,
    /// Datanodes on which the log would not record a new replica.
    pub excluded: &'a [u32],
    /// Datanodes with other parts, once for each.
    pub others: &'a [u32],
    /// Datanodes that have failed to restore it.
    pub failed: &'a [u32],
    /// Compaction waits for it to free the stripe, so it may use the reserves.
    pub frees_space: bool,
}

/// Returns the datanode for the part; `None` only if none has room that is not excluded. One that has not failed comes first,
/// even beside another part: repair moves the part on with a plain copy, which every datanode can make.
pub fn choose_home(nodes: &Nodes, part: LostPart<'_>, seed: u64, is_free: Filter<'_>) -> Option<Target> {
    let rank =
        |node: u32| (part.failed.contains(&node), part.others.iter().filter(|other| **other == node).count());
    let ranked = part.failed.iter().chain(part.others).map(|node| rank(*node));
    let ranks: BTreeSet<_> = ranked.chain([(false, 0)]).collect();
    ranks.into_iter().find_map(|best @ (_, parts)| {
        let spread_from = if parts == 0 { part.others } else { &[] };
        let may = |node: u32| rank(node) == best && !part.excluded.contains(&node);
        match part.frees_space {
            true => choose_for_compaction(part.class, nodes, spread_from, part.length, seed, may, is_free),
            false => choose_free_target_on(part.class, nodes, spread_from, part.length, seed, may, is_free),
        }
    })
}

/// Returns, for each of the `others`, the datanodes that it keeps from a part whose replicas are on `own`. One with several
/// replicas that `is_good` accepts needs only one of them to itself: else a few such parts would leave no datanode free.
pub fn occupied(own: &[u32], others: &[&[u32]], is_good: impl Fn(usize, u32) -> bool) -> Vec<Vec<u32>> {
    let good = |part: usize| others[part].iter().copied().filter(|node| is_good(part, *node)).collect();
    let mut choices: Vec<(usize, Vec<u32>)> = (0..others.len()).map(|part| (part, good(part))).collect();
    choices.sort_by_key(|(_, good)| good.len());
    let (mut taken, mut occupied) = (own.to_vec(), vec![Vec::new(); others.len()]);
    for (part, good) in choices {
        let free = good.iter().find(|node| good.len() > 1 && !taken.contains(node));
        occupied[part] = free.map_or_else(|| others[part].to_vec(), |node| vec![*node]);
        taken.extend(&occupied[part]);
    }
    occupied
}

/// As [`occupied`], for a part whose files want replicas, of which the good ones are on `own`. The stripe relies on only one
/// of them, so the other parts keep nothing from it while it has two datanodes that it could have to itself.
pub fn occupied_for_replicated(
    own: &[u32],
    others: &[&[u32]],
    is_good: impl Fn(usize, u32) -> bool,
) -> Vec<Vec<u32>> {
    let beside = |own: &[u32]| occupied(own, others, &is_good);
    let homes = Vec::from_iter(own.iter().copied().filter(|node| !beside(&[*node]).concat().contains(node)));

    match homes.len() {
        0 => beside(own),
        1 => beside(&homes),
        _ => vec![Vec::new(); others.len()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Node;

    #[test]
    fn a_part_with_replicas_leaves_datanodes_to_the_others() {
        let others: [&[u32]; 3] = [&[1, 2, 3, 4], &[1], &[5, 6]];
        assert_eq!(occupied(&[1], &others, |_, _| true), [[2], [1], [5]]);
        assert_eq!(occupied(&[1], &others, |_, node| node != 2 && node != 5), [vec![3], vec![1], vec![5, 6]]);
        assert_eq!(occupied(&[5, 6], &others, |_, _| true)[2], [5, 6], "it has no other place");
    }

    #[test]
    fn a_replicated_part_needs_only_one_datanode_to_itself() {
        let avoided =
            |own: &[u32], others: &[&[u32]]| occupied_for_replicated(own, others, |_, _| true).concat();
        assert!(avoided(&[1, 3, 4], &[&[1], &[2]]).is_empty());
        assert_eq!(avoided(&[1, 2, 4], &[&[1], &[2]]), [1, 2]);
        assert!(avoided(&[1, 2, 3], &[&[1, 2, 3], &[1]]).is_empty(), "two such parts share their datanodes");
    }

    #[test]
    fn a_lost_part_gets_the_best_place_that_there_is() {
        let part = LostPart { length: 7, others: &[1, 1, 2], ..LostPart::default() };
        for seed in 0..20 {
            let unless_busy = |part, busy| choose_home(&Node::live(4), part, seed, &|node| node != busy);
            let home = |part| unless_busy(part, 0).and_then(Target::free);
            assert_eq!(unless_busy(part, 3), Some(Target::Free(4)));
            assert_eq!(unless_busy(LostPart { excluded: &[4], ..part }, 3), Some(Target::Busy));
            assert_eq!(home(LostPart { excluded: &[3, 4], ..part }), Some(2), "it has the fewest parts");
            assert_eq!(home(LostPart { excluded: &[3], failed: &[4], ..part }), Some(2), "4 cannot compute");
            assert_eq!(home(LostPart { excluded: &[3], failed: &[1, 2, 4], ..part }), Some(4));
            assert_eq!(home(LostPart { excluded: &[1, 2, 3, 4], ..part }), None);
        }
    }
}
