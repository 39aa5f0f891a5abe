//! Selects the replicas to move from full datanodes to empty ones.
//!
//! A move is a copy to the emptier datanode; the fuller one's replica is then surplus and is dropped like any
//! other ([`super::chunk_health`]). So a chunk never has fewer replicas than before, even if a move is
//! interrupted.

mod pools;

use cairn_proto::fs::{AdminState, Liveness};
use cairn_proto::ladder::{self, Ladder, Supply};
use cairn_proto::redundancy::Excess;
use cairn_proto::sort::SharedSort;

pub use self::pools::{Pools, Scope};
use super::chunk_health::{ChunkView, evaluate};
use super::misplacement;
use super::placement::{FULL_BELOW, Filter, Target, choose_free_target, crowding};
use super::{Node, Nodes};

/// Scale of fill levels: hundredths of a percent.
const FULL_SCALE: u64 = 10_000;

/// Fill levels of the datanodes that take part in balancing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FillLevels {
    /// Used share of their total space, in hundredths of a percent.
    pub mean: u64,
    /// Used share of the emptiest datanode.
    pub lowest: u64,
    /// Used share of the fullest datanode.
    pub highest: u64,
    /// Bytes above the upper threshold, or missing below the lower one, whichever is more: the minimum to
    /// move.
    pub excess: u64,
}

/// Returns the datanodes that take part: those that are away or leaving do not, nor do they count for the
/// mean.
fn participants(nodes: &Nodes) -> impl Iterator<Item = (u32, &Node)> {
    let takes_part = |node: &Node| {
        node.liveness == Liveness::Live && node.admin == AdminState::Normal && node.capacity > 0
    };
    nodes.iter().map(|(id, node)| (*id, node)).filter(move |(_, node)| takes_part(node))
}

fn used(node: &Node) -> u64 {
    node.capacity.saturating_sub(node.available)
}

fn share(used: u64, capacity: u64) -> u64 {
    (u128::from(used) * u128::from(FULL_SCALE) / u128::from(capacity.max(1))) as u64
}

fn fullness(node: &Node) -> u64 {
    share(used(node), node.capacity)
}

/// Returns the fill levels, with `threshold` percent allowed to either side of the mean; `None` without any
/// datanode.
pub fn spread(nodes: &Nodes, threshold: u32) -> Option<FillLevels> {
    let slack = u64::from(threshold) * (FULL_SCALE / 100);
    let sum =
        |of: fn(&Node) -> u64| participants(nodes).fold(0_u64, |sum, (_, node)| sum.saturating_add(of(node)));
    let mean = share(sum(used), sum(|node| node.capacity));
    let bytes = |share: u64, node: &Node| {
        (u128::from(share) * u128::from(node.capacity) / u128::from(FULL_SCALE)) as u64
    };
    let (mut above, mut below) = (0_u64, 0_u64);
    for (_, node) in participants(nodes) {
        let most = bytes((mean + slack).min(FULL_SCALE), node);
        let least = bytes(mean.saturating_sub(slack), node);
        above = above.saturating_add(used(node).saturating_sub(most));
        below = below.saturating_add(least.saturating_sub(used(node)));
    }
    Some(FillLevels {
        mean,
        lowest: participants(nodes).map(|(_, node)| fullness(node)).min()?,
        highest: participants(nodes).map(|(_, node)| fullness(node)).max()?,
        excess: above.max(below),
    })
}

/// Which datanodes may exchange replicas. One of the two is always beyond the threshold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Partners {
    /// Those on different sides of the mean, so that no byte moves twice.
    #[default]
    AcrossMean,
    /// Any two: racks may keep a group of datanodes on one side of the mean.
    Any,
}

/// What one round of balancing aims at.
#[derive(Debug, Clone, Copy)]
pub struct Goal {
    mean: u64,
    slack: u64,
    partners: Partners,
}

impl Goal {
    /// Aims at fill levels within `threshold` percent of the mean.
    pub fn new(nodes: &Nodes, threshold: u32, partners: Partners) -> Goal {
        let mean = spread(nodes, threshold).unwrap_or_default().mean;
        Goal { mean, slack: u64::from(threshold) * (FULL_SCALE / 100), partners }
    }

    /// Returns the datanodes that should give replicas away, the fullest first; none in a balanced cluster.
    pub fn sources(self, nodes: &Nodes) -> Vec<u32> {
        let mut sorted: Vec<(u32, &Node)> = participants(nodes).collect();
        sorted.shared_sort_by_key(|(id, node)| (fullness(node), *id));
        sorted.iter().rev().filter(|(_, node)| self.is_worth(node, sorted[0].1)).map(|(id, _)| *id).collect()
    }

    /// Returns where placement puts the replica that `from` has of a chunk, among the datanodes that `may` accepts; `None`
    /// if the chunk needs another change, or no move helps.
    pub fn target(
        self,
        chunk: &ChunkView,
        nodes: &Nodes,
        from: u32,
        seed: u64,
        may: Filter<'_>,
        is_free: Filter<'_>,
    ) -> Option<Target> {
        let source = nodes.get(&from)?;
        if !chunk.replicas.contains(&from)
            || !chunk.live
            || chunk.length == 0
            || !evaluate(chunk, nodes).is_fine()
        {
            return None;
        }
        let others: Vec<u32> = chunk.replicas.iter().copied().filter(|node| *node != from).collect();
        let helps = |to: u32| {
            self.is_worth(source, &nodes[&to]) && is_harmless(chunk, nodes, &others, source, to) && may(to)
        };
        choose_free_target(nodes, &others, chunk.length, seed, helps, is_free)
    }

    fn is_worth(self, source: &Node, target: &Node) -> bool {
        let (from, to) = (fullness(source), fullness(target));
        let are_partners = match self.partners {
            Partners::AcrossMean => (to..=from).contains(&self.mean),
            Partners::Any => from > to,
        };
        are_partners && (from > self.mean + self.slack || to + self.slack < self.mean)
    }
}

/// Whether a replica lies as far from the `others` after a move as before, and its target becomes neither restricted nor
/// fuller than the source.
fn is_harmless(chunk: &ChunkView, nodes: &Nodes, others: &[u32], source: &Node, to: u32) -> bool {
    let Some(target) = nodes.get(&to).filter(|_| chunk.has_nothing_on(to)) else { return false };
    let after = |node: &Node, used: u64| share(used, node.capacity);
    let margin = ladder::margin(target.capacity).max(FULL_BELOW);
    Ladder::new(target.available, Supply::default(), target.kept, margin).optional_room() >= chunk.length
        && misplacement::excess(chunk, nodes, &[others, &[to]].concat()) == Excess::NONE
        && crowding(nodes, others, target) <= crowding(nodes, others, source)
        && after(source, used(source).saturating_sub(chunk.length))
            >= after(target, used(target).saturating_add(chunk.length))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(used: &[u64]) -> Nodes {
        let node = |used: &u64| Node {
            available: 1_000 - used,
            kept: 0,
            capacity: 1_000,
            ..Node::roomy(Liveness::Live, format!("h{used}"))
        };
        (1..).zip(used.iter().map(node)).collect()
    }

    /// Like `nodes`, with sizes in MiB, so that no datanode counts as full.
    fn large(used: &[u64]) -> Nodes {
        let mut nodes = nodes(used);
        nodes.values_mut().for_each(|node| {
            node.available <<= 20;
            node.capacity <<= 20;
        });
        nodes
    }

    fn chunk(replicas: &[u32], length: u64) -> ChunkView {
        ChunkView { length, wanted: 3, live: true, replicas: replicas.to_vec(), ..ChunkView::default() }
    }

    /// Returns the first source, and the emptiest datanode.
    fn pair(nodes: &Nodes, threshold: u32) -> Option<(u32, u32)> {
        let from = *Goal::new(nodes, threshold, Partners::AcrossMean).sources(nodes).first()?;
        Some((from, participants(nodes).min_by_key(|(_, node)| fullness(node))?.0))
    }

    fn may_move(chunk: &ChunkView, nodes: &Nodes, from: u32, to: u32) -> bool {
        let goal = Goal::new(nodes, 1, Partners::AcrossMean);
        goal.target(chunk, nodes, from, 0, &|node| node == to, &|_| true) == Some(Target::Free(to))
    }

    #[test]
    fn a_second_datanode_in_a_rack_gets_half_of_the_replicas_of_the_first() {
        let mut four = large(&[300, 300, 300, 0]);
        four.values_mut().zip(["a", "b", "c", "a"]).for_each(|(node, rack)| node.rack = rack.into());
        let chunk = chunk(&[1, 2, 3], 10 << 20);
        for (partners, moved) in [(Partners::AcrossMean, 80), (Partners::Any, 150)] {
            let goal = Goal::new(&four, 5, partners);
            let next = |nodes: &Nodes| {
                let target = |from| goal.target(&chunk, nodes, from, 0, &|_| true, &|_| true);
                goal.sources(nodes).into_iter().find_map(|from| Some((from, target(from)?)))
            };
            while let Some(found) = next(&four) {
                assert_eq!(found, (1, Target::Free(4)));
                four.get_mut(&1).unwrap().available += chunk.length;
                four.get_mut(&4).unwrap().available -= chunk.length;
            }
            assert_eq!(used(&four[&4]) >> 20, moved);
        }
    }

    #[test]
    fn all_datanodes_above_the_mean_work_at_once() {
        let nodes = nodes(&[900, 0, 450, 800, 100, 480]);
        assert_eq!(Goal::new(&nodes, 10, Partners::AcrossMean).sources(&nodes), [1, 4, 6]);
    }

    #[test]
    fn within_the_threshold_there_is_nothing_to_do() {
        assert_eq!(pair(&nodes(&[500, 590, 410]), 10), None);
        assert_eq!(pair(&nodes(&[500, 620, 380]), 10), Some((2, 3)));
        assert_eq!(pair(&nodes(&[]), 10), None);
        assert_eq!(pair(&nodes(&[900]), 10), None);
    }

    #[test]
    fn an_empty_newcomer_is_filled_although_nobody_is_too_full() {
        let nodes = nodes(&[400, 400, 400, 400, 0]);
        assert_eq!(pair(&nodes, 10), Some((4, 5)));
        let spread = spread(&nodes, 10).unwrap();
        assert_eq!((spread.mean, spread.lowest, spread.highest, spread.excess), (3_200, 0, 4_000, 220));
    }

    #[test]
    fn nodes_that_are_away_or_leaving_count_for_nothing() {
        let mut three = nodes(&[500, 500, 0]);
        three.get_mut(&3).unwrap().liveness = Liveness::Suspect;
        assert_eq!(pair(&three, 10), None);
        let mut three = nodes(&[500, 500, 0]);
        three.get_mut(&3).unwrap().admin = AdminState::Decommissioning;
        assert_eq!(pair(&three, 10), None);
    }

    #[test]
    fn a_chunk_moves_if_nothing_is_lost_by_it() {
        let four = large(&[900, 500, 500, 100]);
        assert!(may_move(&chunk(&[1, 2, 3], 1 << 20), &four, 1, 4));
        assert!(!may_move(&chunk(&[1, 2, 4], 1 << 20), &four, 1, 4), "it is there already");
        assert!(!may_move(&chunk(&[1, 2], 1 << 20), &four, 1, 4), "it lacks a replica");
        assert!(!may_move(&ChunkView { bad: vec![1], ..chunk(&[1, 2, 3], 1) }, &four, 1, 4));
        assert!(!may_move(&ChunkView { dropping: vec![4], ..chunk(&[1, 2, 3], 1) }, &four, 1, 4));
        assert!(!may_move(&ChunkView { avoid: vec![4], ..chunk(&[1, 2, 3], 1) }, &four, 1, 4));
        assert!(!may_move(&chunk(&[1, 2, 3], 500 << 20), &four, 1, 4), "they would change places");
    }

    #[test]
    fn a_move_does_not_bring_replicas_closer_together() {
        let mut four = large(&[900, 500, 500, 100]);
        for (id, rack) in [(1, "a"), (2, "b"), (3, "c"), (4, "b")] {
            four.get_mut(&id).unwrap().rack = rack.into();
        }
        assert!(!may_move(&chunk(&[1, 2, 3], 1), &four, 1, 4), "two would be in rack b");
        four.get_mut(&4).unwrap().rack = "a".into();
        assert!(may_move(&chunk(&[1, 2, 3], 1), &four, 1, 4));
    }

    #[test]
    fn moves_come_to_an_end_with_all_within_the_threshold() {
        let mut nodes = large(&[800, 750, 700, 0, 10]);
        let length = 16 << 20;
        let mut moves = 0;
        while let Some((from, to)) = pair(&nodes, 5) {
            let held: Vec<u32> = (1..=5).filter(|id| *id != to).take(3).collect();
            let held = if held.contains(&from) { held } else { vec![from, held[0], held[1]] };
            assert!(may_move(&chunk(&held, length), &nodes, from, to), "{from} to {to}");
            nodes.get_mut(&from).unwrap().available += length;
            nodes.get_mut(&to).unwrap().available -= length;
            moves += 1;
            assert!(moves < 200);
        }
        assert!(spread(&nodes, 5).unwrap().excess == 0);
    }

    #[test]
    fn no_move_makes_its_target_restricted() {
        let chunk =
            ChunkView { length: 1 << 20, wanted: 1, live: true, replicas: vec![1], ..ChunkView::default() };
        assert_eq!([949, 950].map(|used| may_move(&chunk, &large(&[1000, used]), 1, 2)), [true, false]);
    }
}
