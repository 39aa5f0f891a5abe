//! Whether a chunk survives the loss of a rack or a host, where the cluster allows that.

use std::collections::BTreeMap;

use super::{OtherParts, judge};
use crate::fs::{AdminState, ChunkInfo, ChunkState, Liveness};

/// The number of replicas or parts that have to leave a chunk's rack, and its host. Less is better, and racks come first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Excess([usize; 2]);

impl Excess {
    /// That of a chunk that is placed well.
    pub const NONE: Excess = Excess([0; 2]);
}

/// The failure domains of a cluster: its racks, and its hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology([Domains; 2]);

/// All racks, or all hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Domains {
    /// The domain of each datanode.
    of: BTreeMap<u32, usize>,
    /// By domain: the datanodes that take replicas, if there are any.
    takers: BTreeMap<usize, usize>,
}

impl Topology {
    /// Builds it from the number, the rack and host, and the state of each datanode.
    pub fn new<'a>(nodes: impl IntoIterator<Item = (u32, [&'a str; 2], Liveness, AdminState)>) -> Topology {
        let (mut topology, mut numbers) = (Topology::default(), BTreeMap::new());
        for (node, [rack, host], liveness, admin) in nodes {
            for (domains, name) in topology.0.iter_mut().zip([(rack, None), (rack, Some(host))]) {
                let next = numbers.len();
                let domain = *numbers.entry(name).or_insert(next);
                domains.of.insert(node, domain);
                if liveness == Liveness::Live && admin == AdminState::Normal {
                    *domains.takers.entry(domain).or_default() += 1;
                }
            }
        }
        topology
    }

    /// Judges the placement of a chunk, with the arguments of [`super::Redundancy::of`]. It has an excess if the loss of one
    /// domain would make it unreadable, and the cluster has enough domains to prevent that.
    pub fn excess(&self, wanted: usize, holders: &[u32], stripe: Option<OtherParts<'_>>) -> Excess {
        Excess(self.0.each_ref().map(|domains| domains.excess(wanted, holders, stripe)))
    }

    /// Whether a sealed chunk, as the leader describes it, has an excess.
    pub fn is_misplaced(&self, chunk: &ChunkInfo) -> bool {
        chunk.state() == ChunkState::Sealed
            && judge(chunk, |wanted, holders, stripe| self.excess(wanted, holders, stripe)) != Excess::NONE
    }
}

impl Domains {
    /// Returns the domain that has all of these datanodes, if one has.
    fn common(&self, nodes: &[u32]) -> Option<usize> {
        let first = self.of.get(nodes.first()?)?;
        nodes.iter().all(|node| self.of.get(node) == Some(first)).then_some(*first)
    }

    fn excess(&self, wanted: usize, holders: &[u32], stripe: Option<OtherParts<'_>>) -> usize {
        let Some(own) = self.common(holders) else { return 0 };
        let Some(OtherParts { coding, holders: others }) = stripe.filter(|_| wanted <= 1) else {
            return usize::from(wanted > 1 && self.takers.keys().any(|domain| *domain != own));
        };
        let here = 1 + others.iter().filter(|part| self.common(part) == Some(own)).count();
        let places: usize =
            self.takers.values().take(coding.parts()).map(|takers| coding.parity().min(*takers)).sum();
        if places >= coding.parts() { here.saturating_sub(coding.parity()) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coding::Coding;

    /// Datanodes from 1 on, each with a letter for its rack and a digit for its host.
    fn topology(places: &str, dead: u32) -> Topology {
        Topology::new((1..).zip(places.split(' ')).map(|(node, place)| {
            let liveness = if node == dead { Liveness::Dead } else { Liveness::Live };
            (node, [&place[..1], &place[1..]], liveness, AdminState::Normal)
        }))
    }

    #[test]
    fn replicas_are_misplaced_in_one_domain_if_another_takes_some() {
        let of = |dead, holders: &[u32]| topology("a1 a1 a2 b1", dead).excess(holders.len(), holders, None).0;
        assert_eq!(
            [of(0, &[1, 2]), of(0, &[1, 3]), of(0, &[1, 2, 4]), of(0, &[1])],
            [[1, 1], [1, 0], [0, 0], [0, 0]]
        );
        assert_eq!([of(4, &[1, 2]), of(4, &[1, 3])], [[0, 1], [0, 0]]);
    }

    #[test]
    fn a_stripe_is_misplaced_only_if_another_placement_would_survive() {
        let holders = [vec![2], vec![3], vec![4]];
        let stripe = Some(OtherParts { coding: Coding::new(2, 2).unwrap(), holders: &holders });
        let of = |places| topology(places, 0).excess(1, &[1], stripe).0;
        assert_eq!(of("a1 a2 a3 a4 b1 b2"), [2, 0]);
        assert_eq!(of("a1 a2 b1 b2 c1"), [0, 0]);
        assert_eq!(of("a1 a2 a3 a4 b1"), [0, 0], "three parts would stay");
        assert_eq!(of("a1 a1 a1 a2 a3"), [0, 1]);
    }
}
