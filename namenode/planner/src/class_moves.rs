//! Plans the moves of replicas to their storage class, one replica of a chunk at a time.
//!
//! A replica moves to another disk of its datanode if it can. Otherwise it is copied, and repair drops the surplus one. No
//! move spreads a chunk worse over racks and hosts, and each meets one more of its classes, so moves come to an end.

use cairn_proto::fs::Liveness;
use cairn_proto::storage_class::StorageClass;

use super::chunk_health::{ChunkView, Obstacle, evaluate};
use super::placement::{Filter, crowding, draw, takes_copy};
use super::random::Random;
use super::repair::Copy;
use super::trash::Place;
use super::{Node, Nodes, misplacement};

/// What brings a chunk closer to its classes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Finding out the classes that its record lacks.
    Learn,
    /// Moving the replica on this datanode to its disks of this class.
    Relocate(u32, StorageClass),
    /// Copying it to this class on another datanode.
    Copy(StorageClass),
    /// Nothing, until this class has more room or more datanodes.
    Blocked(StorageClass, Obstacle),
}

impl ChunkView {
    /// Returns the class of the replica on a datanode, if it is known.
    pub fn class_on(&self, node: u32) -> Option<StorageClass> {
        self.replica_classes.iter().find(|(holder, _)| *holder == node).map(|(_, class)| *class)
    }

    /// Returns the class for one more replica, while copies to the classes `coming` are in progress.
    pub fn class_to_add(&self, nodes: &Nodes, coming: &[StorageClass]) -> StorageClass {
        let unmet = self.unmet(&self.staying(nodes), coming);
        unmet.first().copied().unwrap_or(self.classes.of_rest())
    }

    /// Returns the classes that it lacks with its replicas on `holders`, and further ones on the classes `added`.
    pub(super) fn unmet(&self, holders: &[u32], added: &[StorageClass]) -> Vec<StorageClass> {
        let present = holders.iter().filter_map(|node| self.class_on(*node));
        self.classes.unmet(self.wanted, present.chain(added.iter().copied()))
    }

    /// Returns the datanodes whose replicas fill its classes. A short absence moves nothing.
    pub(super) fn staying(&self, nodes: &Nodes) -> Vec<u32> {
        self.good(nodes, |node| !node.is_given_up() && !node.is_leaving()).collect()
    }

    /// Returns the datanodes whose replica would be of more use on `class`.
    fn movable_to(&self, class: StorageClass, nodes: &Nodes) -> Vec<u32> {
        let holders = self.staying(nodes);
        let unmet = self.unmet(&holders, &[]).len();
        let helps = |from: &u32| self.unmet(&without(&holders, *from), &[class]).len() < unmet;
        holders.iter().copied().filter(helps).collect()
    }
}

/// Returns the next step for a sealed chunk; `None` if it is as close to its classes as its stripe allows, or if repair
/// comes first.
pub fn next_step(chunk: &ChunkView, nodes: &Nodes) -> Option<Step> {
    next_step_among(chunk, nodes, &|_| true)
}

/// As [`next_step`], as if only the places that `may_enter` accepts had room.
pub(super) fn next_step_among(
    chunk: &ChunkView,
    nodes: &Nodes,
    may_enter: &dyn Fn(Place) -> bool,
) -> Option<Step> {
    if chunk.classes.is_any() || !chunk.live {
        return None;
    }
    let holders = chunk.staying(nodes);
    let mut unmet = chunk.unmet(&holders, &[]);
    unmet.dedup();
    unmet.retain(|class| !chunk.movable_to(*class, nodes).is_empty());
    let first = *unmet.first()?;

    // Any replica whose class is unknown may be the one that seems to be lacking.
    let unknown: Vec<u32> = holders.iter().copied().filter(|node| chunk.class_on(*node).is_none()).collect();
    if !unknown.is_empty() {
        return unknown.iter().any(|node| is_live(nodes, *node)).then_some(Step::Learn);
    }

    if repair_comes_first(chunk, nodes) {
        return None;
    }
    let has_room =
        |node: u32, class| takes(&nodes[&node], class, chunk.length) && may_enter(Place { node, class });

    // The choice ignores the load, so that the next leader repeats a relocation whose result was lost.
    for &class in &unmet {
        let mut movable = chunk.movable_to(class, nodes).into_iter();
        if let Some(node) = movable.find(|node| has_room(*node, class)) {
            return Some(Step::Relocate(node, class));
        }
    }

    if !is_complete(chunk, nodes) {
        return None;
    }
    let possible = unmet
        .into_iter()
        .find(|class| places(chunk, nodes, *class, |to, _| has_room(to, *class)).next().is_some());
    possible.map(Step::Copy).or_else(|| blocked(chunk, nodes, first))
}

/// Whether repair is about to add or remove a replica.
pub(super) fn repair_comes_first(chunk: &ChunkView, nodes: &Nodes) -> bool {
    let actions = evaluate(chunk, nodes);
    let can_be_repaired = actions.lack > 0 && actions.obstacle.is_none();
    can_be_repaired || actions.surplus.is_some() || !actions.delete.is_empty()
}

/// Whether all replicas and all parts of the stripe are live. Otherwise the old replica would not be dropped after a copy.
pub(super) fn is_complete(chunk: &ChunkView, nodes: &Nodes) -> bool {
    let holders = chunk.staying(nodes);
    holders.len() == chunk.wanted
        && holders.iter().all(|node| is_live(nodes, *node))
        && chunk.stripe.is_some() == chunk.coding().is_some()
        && chunk.others.iter().all(|part| part.good.iter().any(|node| is_live(nodes, *node)))
}

/// Returns [`Step::Blocked`], unless only its former stripe holds a replica back: the cluster lacks nothing then.
fn blocked(chunk: &ChunkView, nodes: &Nodes, class: StorageClass) -> Option<Step> {
    let found = obstacle(chunk, nodes, class);
    let is_held_by_stripe = found == Obstacle::Datanodes
        && chunk.wanted > 1
        && obstacle(&ChunkView { avoid: Vec::new(), ..chunk.clone() }, nodes, class) != found;

    (!is_held_by_stripe).then_some(Step::Blocked(class, found))
}

/// Plans the copy for [`Step::Copy`]; `None` while the filters accept no source or no target.
pub fn plan_copy(
    id: u64,
    chunk: &ChunkView,
    nodes: &Nodes,
    class: StorageClass,
    seed: u64,
    may_send: Filter<'_>,
    may_receive: Filter<'_>,
) -> Option<Copy> {
    let source = chunk.staying(nodes).into_iter().find(|node| may_send(*node))?;
    let mut sources = chunk.sources(nodes);
    sources.sort_by_key(|node| *node != source);

    let targets: Vec<_> =
        places(chunk, nodes, class, |to, node| takes(node, class, chunk.length) && may_receive(to)).collect();
    let target = draw(&targets, class, &mut Random::new(seed))?;
    Some(Copy {
        chunk: id,
        length: chunk.length,
        target,
        sources,
        blake3: chunk.blake3.clone(),
        replaces: false,
        class,
    })
}

/// Whether a datanode can take `length` bytes on the class.
pub fn takes(node: &Node, class: StorageClass, length: u64) -> bool {
    node.has_room_on(class, length) && takes_copy(node, node.for_writers(), length)
}

/// Returns why no replica can move to `class`.
fn obstacle(chunk: &ChunkView, nodes: &Nodes, class: StorageClass) -> Obstacle {
    let has_class = |node: &Node| node.takes_replicas() && node.space_of(class).is_some();
    let has_place = chunk.movable_to(class, nodes).iter().any(|node| has_class(&nodes[node]))
        || places(chunk, nodes, class, |_, node| has_class(node)).next().is_some();
    if has_place { Obstacle::Space } else { Obstacle::Datanodes }
}

/// Lists the datanodes that `may` accepts, and on which a replica on `class` can replace one on a wrong class.
fn places<'a>(
    chunk: &ChunkView,
    nodes: &'a Nodes,
    class: StorageClass,
    may: impl Fn(u32, &Node) -> bool,
) -> impl Iterator<Item = (u32, &'a Node)> {
    let movable = chunk.movable_to(class, nodes);
    nodes.iter().map(|(to, node)| (*to, node)).filter(move |&(to, node)| {
        may(to, node)
            && !chunk.replicas.contains(&to)
            && !chunk.dropping.contains(&to)
            && movable.iter().any(|from| keeps_spread(chunk, nodes, *from, to))
    })
}

/// Whether the chunk and its stripe are spread at least as well with a replica on `to` instead of `from`.
pub(super) fn keeps_spread(chunk: &ChunkView, nodes: &Nodes, from: u32, to: u32) -> bool {
    let is_no_closer_to = |others: &[u32]| {
        let (rack_before, host_before) = crowding(nodes, others, &nodes[&from]);
        let (rack_after, host_after) = crowding(nodes, others, &nodes[&to]);
        rack_after <= rack_before && host_after <= host_before
    };
    let holders = chunk.staying(nodes);
    let rest = without(&holders, from);
    let mut parts = chunk.avoid.clone();
    parts.retain(|node| is_live(nodes, *node));

    // The stripe relies on one replica that is apart from its other parts. Further ones can be anywhere.
    let keeps_stripe = rest.iter().any(|node| !chunk.avoid.contains(node))
        || (!chunk.avoid.contains(&to) && is_no_closer_to(&parts));

    let excess = |holders: &[u32]| misplacement::excess(chunk, nodes, holders);
    is_no_closer_to(&rest) && keeps_stripe && excess(&[&rest[..], &[to]].concat()) <= excess(&holders)
}

pub(super) fn is_live(nodes: &Nodes, node: u32) -> bool {
    nodes.get(&node).is_some_and(|node| node.liveness == Liveness::Live)
}

fn without(holders: &[u32], node: u32) -> Vec<u32> {
    holders.iter().copied().filter(|holder| *holder != node).collect()
}

#[cfg(test)]
mod tests {
    use cairn_proto::coding::Coding;
    use cairn_proto::store::Stripe;

    use super::*;
    use crate::chunk_health::OtherPart;
    use crate::lost_part::occupied_for_replicated;

    const SSD: StorageClass = StorageClass::SSD;
    const HDD: StorageClass = StorageClass::HDD;

    /// Returns a chunk with all its replicas, on datanodes from 1 on.
    fn chunk(classes: &str, present: &[StorageClass]) -> ChunkView {
        ChunkView {
            wanted: present.len(),
            live: true,
            replicas: (1..=present.len() as u32).collect(),
            classes: classes.parse().unwrap(),
            replica_classes: (1..).zip(present.iter().copied()).collect(),
            ..ChunkView::default()
        }
    }

    #[test]
    fn a_replica_is_copied_only_if_its_own_datanode_has_no_room_on_the_class() {
        let mut nodes = Node::with_classes(&[&[HDD], &[SSD, HDD], &[SSD]]);
        let cold = chunk("ssd+hdd", &[HDD, HDD]);
        assert_eq!(next_step(&chunk("ssd+hdd", &[HDD, SSD]), &nodes), None);
        assert_eq!(next_step(&cold, &nodes), Some(Step::Relocate(2, SSD)));

        nodes.get_mut(&2).unwrap().classes[0].best_room = 0;
        assert_eq!(next_step(&cold, &nodes), Some(Step::Copy(SSD)));

        nodes.get_mut(&3).unwrap().classes[0].best_room = 0;
        assert_eq!(next_step(&cold, &nodes), Some(Step::Blocked(SSD, Obstacle::Space)));
    }

    #[test]
    fn learning_and_repair_come_before_a_move() {
        let nodes = Node::with_classes(&[&[SSD, HDD], &[SSD, HDD], &[SSD]]);
        let mut cold = chunk("ssd", &[HDD, HDD]);
        assert_eq!(next_step(&ChunkView { wanted: 3, ..cold.clone() }, &nodes), None);

        cold.replica_classes.pop();
        assert_eq!(next_step(&cold, &nodes), Some(Step::Learn));
    }

    #[test]
    fn repair_replaces_the_class_that_was_lost() {
        let nodes = Node::live(3);
        let without = |bad: &[u32]| ChunkView { bad: bad.to_vec(), ..chunk("ssd+hdd", &[SSD, HDD, HDD]) };
        assert_eq!(without(&[1]).class_to_add(&nodes, &[]), SSD);
        assert_eq!(without(&[2]).class_to_add(&nodes, &[]), HDD);
        assert_eq!(without(&[1, 2]).class_to_add(&nodes, &[SSD]), HDD);
    }

    /// Moves a chunk with three replicas to `ssd`, while each of `parts` has another part of its stripe. Datanodes 1 to 3
    /// have that class. Returns where the replicas come to rest.
    fn return_to_ssd(replicas: [u32; 3], parts: &[u32]) -> Vec<u32> {
        let nodes = Node::with_classes(&[&[SSD], &[SSD], &[SSD], &[HDD], &[HDD], &[HDD], &[HDD]]);
        let coding = Coding::new(parts.len() as u32, 1).unwrap().number();
        let others = Vec::from_iter(parts.chunks(1));
        let class_of = |node: &u32| (*node, nodes[node].classes[0].class);

        let mut replicas = replicas.to_vec();
        for seed in 0..10 {
            let part = |good: &&[u32]| OtherPart { good: good.to_vec(), ..OtherPart::default() };
            let view = ChunkView {
                stripe: Some(Stripe { coding, ..Stripe::default() }),
                avoid: occupied_for_replicated(&replicas, &others, |_, _| true).concat(),
                others: others.iter().map(part).collect(),
                replicas: replicas.clone(),
                replica_classes: replicas.iter().map(class_of).collect(),
                ..chunk("ssd", &[HDD; 3])
            };

            if let Some(surplus) = evaluate(&view, &nodes).surplus {
                replicas.retain(|node| *node != surplus);
            } else if let Some(step) = next_step(&view, &nodes) {
                assert_eq!(step, Step::Copy(SSD));
                replicas.push(plan_copy(1, &view, &nodes, SSD, seed, &|_| true, &|_| true).unwrap().target);
            } else {
                replicas.sort_unstable();
                return replicas;
            }
        }
        panic!("the replicas keep moving: {replicas:?}");
    }

    #[test]
    fn a_chunk_that_wants_replicas_again_joins_other_parts_with_all_but_one() {
        assert_eq!(return_to_ssd([4, 5, 6], &[1, 2]), [1, 2, 3]);
        assert_eq!(return_to_ssd([3, 4, 5], &[1, 2, 4, 5]), [1, 2, 3]);
        assert_eq!(return_to_ssd([1, 4, 5], &[1, 2, 3, 4])[2], 5, "the stripe relies on this one");
    }

    #[test]
    fn nothing_moves_to_the_host_of_another_replica_or_part() {
        let coding = Coding::new(2, 1).unwrap().number();
        let part = ChunkView {
            stripe: Some(Stripe { coding, ..Stripe::default() }),
            avoid: vec![2, 3],
            others: [2, 3].map(|node| OtherPart { good: vec![node], ..OtherPart::default() }).into(),
            ..chunk("hdd", &[SSD])
        };
        for view in [chunk("hdd", &[SSD, HDD, HDD]), part] {
            let mut nodes = Node::with_classes(&[&[SSD], &[HDD], &[HDD], &[HDD]]);
            assert_eq!(next_step(&view, &nodes), Some(Step::Copy(HDD)));

            nodes.get_mut(&4).unwrap().host = "h2".into();
            assert_eq!(next_step(&view, &nodes), Some(Step::Blocked(HDD, Obstacle::Datanodes)));
        }
    }
}
