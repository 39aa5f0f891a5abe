//! Defragmentations: runs whose pieces are the fragments of a file, in the order of the file
//! (`docs/internals/decisions/0039-defragmentation.md`).

use std::collections::BTreeMap;

use cairn_metadata::fragments::{Position, Step};
use cairn_planner::compact::{Candidates, PlanContext, bytes_read, plan_defragmentation};

use super::{Compactor, Run, Stage, most_runs};
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::settings::millis;

/// What a run has only if it is a defragmentation.
#[derive(Debug)]
pub(super) struct Defragmenting {
    /// The chunks that it reads from, which need not be worth compacting.
    pub sources: Candidates,
    /// What a datanode reads from the disks for it.
    pub bytes_read: u64,
}

impl Compactor {
    pub(super) fn defragmentations(&self) -> usize {
        self.runs.values().filter(|run| run.defragmentation.is_some()).count()
    }

    /// Returns where the search for fragmented files goes on, if it is time for that and another defragmentation could begin.
    pub fn next_search(&mut self, replicas: &Replicas, first_inode: u64, now_ms: u64) -> Option<Position> {
        let (defragmentations, settings) = (self.defragmentations(), &replicas.settings);
        if defragmentations >= most_runs(replicas) / 2 {
            return None;
        }
        let interval_ms = millis(settings.compaction_after.max(settings.scan_interval));
        self.search.next(first_inode, defragmentations > 0, interval_ms, now_ms)
    }

    /// Keeps no chunk from compaction for a defragmentation that may not begin.
    pub fn pause_search(&mut self) {
        self.awaited.clear();
    }

    /// Begins the defragmentation that a step of the search has found. One whose sources are not fit is left to the next pass.
    pub fn searched(&mut self, replicas: &Replicas, step: &Step, now_ms: u64) {
        self.awaited.clear();
        if let Some(found) = &step.found {
            // Bytes that move meanwhile would be gathered in vain. Other defragmentations move other bytes.
            let is_moving = |run: &Run| {
                let emptied = run.group.sources.iter().filter(|_| run.defragmentation.is_none());
                emptied.chain([&run.chunk]).any(|chunk| found.sources.contains_key(chunk))
            };
            let context = PlanContext {
                nodes: &replicas.registry.nodes,
                is_bad: &|chunk, node| replicas.is_bad(chunk, node),
                is_busy: &|_| false,
                failures: &self.failures,
                lent: &BTreeMap::new(),
                groups: 1,
                now_ms,
            };
            if self.runs.values().any(is_moving) {
                self.awaited.extend(found.sources.keys());
            } else if let Some((group, sources)) = plan_defragmentation(found, context) {
                tracing::debug!(pieces = found.pieces.len(), bytes = group.bytes, "defragmentation started");
                self.add(Run {
                    stage: Stage::Begin,
                    pieces: found.pieces.clone(),
                    length: group.bytes,
                    defragmentation: Some(Defragmenting { sources, bytes_read: bytes_read(&found.pieces) }),
                    ..Run::new(group)
                });
            }
        }
        self.search.stepped(step, self.awaited.is_empty(), now_ms);
    }
}
