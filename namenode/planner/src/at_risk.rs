//! Finds the chunks that could not be read any more if one more datanode failed.

use std::collections::BTreeSet;

use super::chunk_health::ChunkView;
use super::{Node, Nodes};

/// Returns the datanodes on each of which it depends alone whether files can read a chunk. There are none if it cannot be
/// read now.
pub fn needed_nodes(chunk: &ChunkView, nodes: &Nodes) -> BTreeSet<u32> {
    let survives_without = |failed: Option<u32>| {
        chunk
            .redundancy(|node| Some(node) != failed && nodes.get(&node).is_some_and(Node::is_present))
            .survives
    };
    let is_unknown = chunk.stripe.is_some() && chunk.others.is_empty();
    let is_needed = chunk.live && !chunk.only_for_stripe && !chunk.is_removed;
    if !is_needed || is_unknown || survives_without(None) != Some(0) {
        return BTreeSet::new();
    }
    chunk.holders().filter(|node| survives_without(Some(*node)).is_none()).collect()
}

#[cfg(test)]
mod tests {
    use cairn_proto::coding::Coding;
    use cairn_proto::fs::Liveness;
    use cairn_proto::store::Stripe;

    use super::*;
    use crate::chunk_health::OtherPart;

    fn nodes(dead: &[u32]) -> Nodes {
        let node = |id: u32| {
            let liveness = if dead.contains(&id) { Liveness::Dead } else { Liveness::Live };
            (id, Node::roomy(liveness, id.to_string()))
        };
        (1..=6).map(node).collect()
    }

    fn needed(chunk: &ChunkView, others: &[Vec<u32>], dead: &[u32]) -> Vec<u32> {
        let others =
            others.iter().map(|good| OtherPart { good: good.clone(), ..OtherPart::default() }).collect();
        needed_nodes(&ChunkView { others, ..chunk.clone() }, &nodes(dead)).into_iter().collect()
    }

    #[test]
    fn a_chunk_needs_the_datanode_with_its_last_good_replica() {
        let chunk = ChunkView { live: true, replicas: vec![1, 2, 3], bad: vec![3], ..ChunkView::default() };
        assert_eq!(needed(&chunk, &[], &[]), []);
        assert_eq!(needed(&chunk, &[], &[1]), [2]);
        assert_eq!(needed(&chunk, &[], &[1, 2]), [], "nothing is left to lose");
        assert_eq!(needed(&ChunkView { live: false, ..chunk }, &[], &[1]), []);
    }

    #[test]
    fn a_coded_chunk_needs_as_many_parts_as_have_data() {
        let coding: Coding = "ec-2+2".parse().unwrap();
        let stripe = Stripe { coding: coding.number(), ..Stripe::default() };
        let chunk = ChunkView { live: true, replicas: vec![1], stripe: Some(stripe), ..ChunkView::default() };
        let others = [vec![2], vec![3], vec![4]];
        assert_eq!(needed(&chunk, &others, &[]), []);
        assert_eq!(needed(&chunk, &others, &[2]), [], "the other two parts restore it");
        assert_eq!(needed(&chunk, &others, &[2, 3]), [1]);
        assert_eq!(needed(&chunk, &others, &[1]), []);
        assert_eq!(needed(&chunk, &others, &[1, 2]), [3, 4]);
        assert_eq!(needed(&chunk, &others, &[1, 2, 3]), [], "it is lost already");
        // Two parts on one datanode fail together.
        assert_eq!(needed(&chunk, &[vec![1], vec![1], vec![4]], &[]), [1]);
    }
}
