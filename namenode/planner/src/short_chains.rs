//! Open chunks with fewer replicas than they want.
//!
//! Repair has to wait until a chunk is sealed. Its writer sees to that within seconds, unless it is of an earlier version.
//! So the leader counts these chunks, and in the end has the first datanode refuse further bytes: to the writer, that is
//! a failed chain like any other.

use std::collections::{BTreeMap, BTreeSet};

use cairn_metadata::records;
use cairn_proto::fs::{ChunkState, Liveness};
use cairn_proto::store::Chunk;

use super::Nodes;
use super::chunk_health::ChunkView;
use super::placement::takes_copy;

/// Time for which a writer avoids a datanode on which a chain has failed, in milliseconds, with a margin.
const AVOIDED_MS: u64 = 35_000;

/// The open chunks that lack replicas.
#[derive(Debug, Default)]
pub struct ShortChains {
    /// By chunk.
    chains: BTreeMap<u64, ShortChain>,
    /// Time at which each datanode was last ordered to end a chain.
    ended_ms: BTreeMap<u32, u64>,
}

#[derive(Debug)]
struct ShortChain {
    /// The first datanode.
    head: u32,
    /// Since when the chunk has data and a new chain would be longer, or the time of the last order to end it.
    since_ms: Option<u64>,
    /// Whether files have bytes in the chunk.
    is_used: bool,
    /// Whether all its datanodes are dead.
    is_missing: bool,
}

/// Lists the datanodes that can take a new chunk.
fn usable(nodes: &Nodes) -> impl Iterator<Item = u32> {
    nodes.iter().filter(|(_, node)| takes_copy(node, node.for_writers(), 0)).map(|(id, _)| *id)
}

/// Whether the repair of an open chunk cannot wait for a silent writer: a decommission needs it, or committed bytes have one
/// replica left and could have more. Only below feature level 13, where a seal takes the end of the session.
pub fn needs_seal(chunk: &Chunk, nodes: &Nodes) -> bool {
    let holders = || chunk.replicas.iter().filter_map(|node| nodes.get(node));
    let left = holders().filter(|node| node.liveness != Liveness::Dead).count();
    let is_in_danger = left == 1 && chunk.replication > 1 && !records::is_dead(chunk);
    holders().any(|node| node.is_leaving())
        || (is_in_danger && usable(nodes).any(|node| !chunk.replicas.contains(&node)))
}

impl ShortChains {
    /// Evaluates a chunk that was just read; `None`: it is gone.
    pub fn update(&mut self, id: u64, record: Option<&Chunk>, nodes: &Nodes, now_ms: u64) {
        let before = self.chains.remove(&id).and_then(|chain| chain.since_ms);
        let Some(chunk) = record.filter(|chunk| chunk.state() == ChunkState::Open) else { return };
        let is_left = |node: u32| nodes.get(&node).is_some_and(|node| node.liveness != Liveness::Dead);
        let redundancy = ChunkView::of_any(chunk, |_| false).redundancy(is_left);
        let Some(&head) = chunk.replicas.first().filter(|_| !redundancy.is_enough) else { return };
        let (replicas, is_used) = (chunk.replicas.len(), !records::is_dead(chunk));
        // A chain with a dead datanode fails by itself.
        let may_grow = is_used && replicas < chunk.replication as usize && usable(nodes).count() > replicas;
        let since_ms = may_grow.then(|| before.unwrap_or(now_ms));
        self.chains
            .insert(id, ShortChain { head, since_ms, is_used, is_missing: redundancy.survives.is_none() });
    }

    /// Lists the chunks to read again: they may get data, or the cluster datanodes.
    pub fn chunks(&self) -> impl Iterator<Item = u64> {
        self.chains.keys().copied()
    }

    /// Returns the number of open chunks with data that have fewer replicas than they want.
    pub fn under_replicated(&self) -> u64 {
        self.chains.values().filter(|chain| chain.is_used).count() as u64
    }

    /// Lists the chunks with data, each with whether it has no live replica.
    pub fn used(&self) -> impl Iterator<Item = (u64, bool)> {
        self.chains.iter().filter(|(_, chain)| chain.is_used).map(|(id, chain)| (*id, chain.is_missing))
    }

    /// Counts open chunks with data but without a live replica.
    pub fn missing(&self) -> u64 {
        self.chains.values().filter(|chain| chain.is_used && chain.is_missing).count() as u64
    }

    /// Returns the chunks that could have had more for `timeout_ms`, each with the datanode that is to end its chain. One that
    /// stays open is returned again after the same time.
    pub fn take_overdue(&mut self, timeout_ms: u64, now_ms: u64) -> Vec<(u64, u32)> {
        let mut overdue = Vec::new();
        for (&chunk, chain) in &mut self.chains {
            if chain.since_ms.is_some_and(|since_ms| now_ms.saturating_sub(since_ms) >= timeout_ms) {
                chain.since_ms = Some(now_ms);
                self.ended_ms.insert(chain.head, now_ms);
                overdue.push((chunk, chain.head));
            }
        }
        overdue
    }

    /// Returns the datanodes that a new chunk with `wanted` replicas avoids, of those on which its writer has `failed`.
    /// One that has ended a chain on order is not at fault, and is used if the chain would be short without it.
    pub fn avoided(&self, failed: &[u32], wanted: usize, nodes: &Nodes, now_ms: u64) -> BTreeSet<u32> {
        let mut avoided: BTreeSet<u32> = failed.iter().copied().collect();
        if !avoided.is_empty() && usable(nodes).filter(|node| !avoided.contains(node)).count() < wanted {
            avoided.retain(|node| self.ended_ms.get(node).is_none_or(|at_ms| now_ms >= at_ms + AVOIDED_MS));
        }
        avoided
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Node;

    fn short() -> Chunk {
        let state = ChunkState::Open.into();
        Chunk { state, replication: 3, replicas: vec![2, 1], live_bytes: 1, ..Chunk::default() }
    }

    #[test]
    fn an_open_chunk_with_data_counts_and_is_ended_only_if_it_could_have_more_replicas() {
        let mut chains = ShortChains::default();
        let mut full_disk = Node::live(3);
        full_disk.get_mut(&3).unwrap().available = 0;
        let without = |dead: &[u32]| {
            let mut nodes = Node::live(3);
            dead.iter().for_each(|node| nodes.get_mut(node).unwrap().liveness = Liveness::Dead);
            nodes
        };
        let whole = Chunk { replication: 2, ..short() };
        for (record, nodes, counts) in [
            (Some(short()), Node::live(2), (1, 0)),
            (Some(short()), full_disk, (1, 0)),
            (Some(whole.clone()), without(&[1]), (1, 0)),
            (Some(whole.clone()), without(&[1, 2]), (1, 1)),
            (Some(whole), Node::live(3), (0, 0)),
            (Some(Chunk { live_bytes: 0, ..short() }), Node::live(3), (0, 0)),
            (Some(Chunk { state: ChunkState::Sealed.into(), ..short() }), Node::live(3), (0, 0)),
            (None, Node::live(3), (0, 0)),
        ] {
            chains.update(7, Some(&short()), &Node::live(3), 0);
            assert_eq!(chains.under_replicated(), 1);
            chains.update(7, record.as_ref(), &nodes, 0);
            assert_eq!((chains.under_replicated(), chains.missing()), counts, "{record:?}");
            assert_eq!(chains.take_overdue(10, 1000), []);
        }
    }

    #[test]
    fn the_writer_has_time_to_end_its_chain_and_the_next_one_is_whole() {
        let (mut chains, nodes) = (ShortChains::default(), Node::live(3));
        chains.update(7, Some(&short()), &Node::live(2), 0);
        for now_ms in [100, 109] {
            chains.update(7, Some(&short()), &nodes, now_ms);
            assert_eq!(chains.take_overdue(10, now_ms), []);
        }
        assert_eq!(chains.take_overdue(10, 110), [(7, 2)]);
        assert_eq!(chains.take_overdue(10, 119), []);
        assert_eq!(chains.avoided(&[2, 3], 3, &nodes, 119), [3].into());
        assert_eq!(chains.avoided(&[2], 3, &Node::live(4), 119), [2].into(), "there are enough others");
        assert_eq!(chains.avoided(&[2], 3, &nodes, 110 + AVOIDED_MS), [2].into(), "a failure of its own");
    }
}
