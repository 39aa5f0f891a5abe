//! The figures that the audit counts as it passes all chunks.

use cairn_metadata::chunk_index;
use cairn_planner::at_risk::needed_nodes;
use cairn_planner::repair_queue::Problem;
use cairn_proto::store::{ChunkIndex, Meta};

use super::at_risk::AtRisk;
use super::health_map::ChunkHealthMap;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::scans::reading::{Records, ScannedRange};

/// Results of the last pass, and of the current one so far.
#[derive(Debug, Default)]
pub struct Audit {
    pub health_map: ChunkHealthMap,
    pub at_risk: AtRisk,
    /// The sums of the index, for a cluster that has none.
    sums: ChunkIndex,
    counting: ChunkIndex,
}

impl Audit {
    /// Counts a range of chunks that were just evaluated; `problem` returns the result.
    pub fn count<'a>(
        &mut self,
        range: &ScannedRange,
        records: &Records,
        meta: &Meta,
        replicas: &Replicas,
        problem: impl Fn(u64) -> Option<&'a Problem>,
    ) {
        if range.from == 0 {
            self.health_map.begin(meta.next_chunk);
        }
        for (id, record) in range.chunks(records) {
            self.health_map.count(id, record, problem(id));
            let length = if record.length == 0 { record.live_bytes } else { record.length };
            let view = replicas.view_of_any(id, record, records);
            self.at_risk.count(needed_nodes(&view, &replicas.registry.nodes), length);
            chunk_index::count(&mut self.counting, record, meta.chunk_size, 1);
        }
        self.health_map.advance(range.next);
        if range.next == 0 {
            self.at_risk.finish();
            self.sums = std::mem::take(&mut self.counting);
        }
    }

    /// Returns the sums over all chunks.
    pub fn sums<'a>(&'a self, meta: &'a Meta) -> &'a ChunkIndex {
        chunk_index::complete(meta).unwrap_or(&self.sums)
    }
}
