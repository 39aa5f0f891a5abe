//! Counts what the failure of one more datanode would cost, as the audit passes all chunks.

use std::collections::{BTreeMap, BTreeSet};

/// Chunks that need one datanode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NeededNode {
    pub node: u32,
    pub chunks: u64,
    pub bytes: u64,
}

/// The datanode whose failure would cost the most.
#[derive(Debug, Default)]
pub struct AtRisk {
    /// By datanode: the chunks and bytes that the current pass has found so far.
    counted: BTreeMap<u32, (u64, u64)>,
    worst: NeededNode,
}

impl AtRisk {
    /// Counts a chunk that needs each of these datanodes.
    pub fn count(&mut self, nodes: BTreeSet<u32>, length: u64) {
        for node in nodes {
            let (chunks, bytes) = self.counted.entry(node).or_default();
            (*chunks, *bytes) = (*chunks + 1, *bytes + length);
        }
    }

    /// Ends a pass over all chunks.
    pub fn finish(&mut self) {
        let counted = std::mem::take(&mut self.counted);
        let worst = counted.into_iter().max_by_key(|(_, (chunks, bytes))| (*bytes, *chunks));
        self.worst = worst.map_or_else(NeededNode::default, |(node, (chunks, bytes))| NeededNode {
            node,
            chunks,
            bytes,
        });
    }

    /// Returns the datanode whose failure would cost the most, as of the last pass.
    pub fn worst(&self) -> NeededNode {
        self.worst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_datanode_that_most_bytes_need_is_named() {
        let mut at_risk = AtRisk::default();
        at_risk.count(BTreeSet::from([1, 2]), 10);
        at_risk.count(BTreeSet::from([2]), 5);
        at_risk.count(BTreeSet::new(), 99);
        assert_eq!(at_risk.worst(), NeededNode::default(), "the pass has not ended");
        at_risk.finish();
        assert_eq!(at_risk.worst(), NeededNode { node: 2, chunks: 2, bytes: 15 });
        at_risk.finish();
        assert_eq!(at_risk.worst(), NeededNode::default());
    }
}
