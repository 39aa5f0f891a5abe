//! Open chunks with fewer replicas than they want.
//!
//! Repair has to wait until a chunk is sealed, which its writer does once a longer chain can be had. The leader only counts
//! these chunks.

use std::collections::BTreeMap;

use cairn_metadata::records;
use cairn_proto::fs::{ChunkState, Liveness};
use cairn_proto::store::Chunk;

use super::Nodes;
use super::chunk_health::ChunkView;

/// The open chunks that lack replicas.
#[derive(Debug, Default)]
pub struct ShortChains {
    /// By chunk.
    chains: BTreeMap<u64, ShortChain>,
}

#[derive(Debug)]
struct ShortChain {
    /// Whether files have bytes in the chunk.
    is_used: bool,
    /// Whether all its datanodes are dead.
    is_missing: bool,
}

impl ShortChains {
    /// Evaluates a chunk that was just read; `None`: it is gone.
    pub fn update(&mut self, id: u64, record: Option<&Chunk>, nodes: &Nodes) {
        self.chains.remove(&id);
        let Some(chunk) = record.filter(|chunk| chunk.state() == ChunkState::Open) else { return };
        let is_left = |node: u32| nodes.get(&node).is_some_and(|node| node.liveness != Liveness::Dead);
        let redundancy = ChunkView::of_any(chunk, |_| false).redundancy(is_left);
        if !redundancy.is_enough && !chunk.replicas.is_empty() {
            let chain =
                ShortChain { is_used: !records::is_dead(chunk), is_missing: redundancy.survives.is_none() };
            self.chains.insert(id, chain);
        }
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
    fn an_open_chunk_with_data_counts_while_it_lacks_replicas() {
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
            chains.update(7, Some(&short()), &Node::live(3));
            assert_eq!(chains.under_replicated(), 1);
            chains.update(7, record.as_ref(), &nodes);
            assert_eq!((chains.under_replicated(), chains.missing()), counts, "{record:?}");
        }
    }
}
