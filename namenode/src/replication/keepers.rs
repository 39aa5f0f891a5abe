//! Has a replica read from its disk before it becomes the only one of its chunk.
//!
//! A datanode reports a replica whose files were damaged or removed behind its back until a read or a scrub meets it. That is
//! harmless beside other replicas, but lowering the replication and forming a stripe delete those.

use std::collections::BTreeMap;

use cairn_planner::chunk_health::ChunkView;
use cairn_proto::fs::Liveness;

use super::replicas::Replicas;

/// Maximum number of replicas that are remembered; the removals of other chunks wait.
const MAX_KEEPERS: usize = 4096;
/// Time after which a request or its result is forgotten, in milliseconds.
const KEPT_MS: u64 = 300_000;

/// Replicas that are being verified, or were lately: by (chunk, node), when that was requested and whether it is done.
#[derive(Debug, Default)]
pub(super) struct Keepers(BTreeMap<(u64, u32), (u64, bool)>);

impl Keepers {
    /// Whether the next check of a replica has to read it.
    pub fn is_wanted(&self, chunk: u64, node: u32) -> bool {
        self.0.get(&(chunk, node)).is_some_and(|(_, is_done)| !is_done)
    }

    /// Records that a replica was read, and is good.
    pub fn verified(&mut self, chunk: u64, node: u32) {
        self.0.entry((chunk, node)).and_modify(|(_, is_done)| *is_done = true);
    }

    /// Forgets old entries, and those of chunks that have nothing to remove any more.
    pub fn prune(&mut self, has_removals: impl Fn(u64) -> bool, now_ms: u64) {
        self.0.retain(|(chunk, _), (at_ms, _)| now_ms < *at_ms + KEPT_MS && has_removals(*chunk));
    }
}

impl Replicas {
    /// Whether a replica of the chunk beside the one on `surplus` was verified. If none was, that is ordered.
    pub fn has_keeper(&mut self, chunk: u64, view: &ChunkView, surplus: u32, now_ms: u64) -> bool {
        let is_other = |node: &u32| {
            *node != surplus && self.registry.liveness(*node) == Liveness::Live && !self.is_bad(chunk, *node)
        };
        let others: Vec<u32> = view.replicas.iter().copied().filter(is_other).collect();
        let known = others.iter().find_map(|node| Some((*node, self.keepers.0.get(&(chunk, *node))?.1)));
        let node = match (known, others.last()) {
            (Some((node, true)), _) => return self.is_confirmed(chunk, node, now_ms),
            (Some((node, false)), _) => node,
            (None, Some(&node)) if self.keepers.0.len() < MAX_KEEPERS => node,
            (None, _) => return false,
        };
        self.keepers.0.entry((chunk, node)).or_insert((now_ms, false));
        // Otherwise the check is queued or pending already.
        if self.is_confirmed(chunk, node, now_ms) {
            self.queue_check(node, chunk, view.length, now_ms);
        }
        false
    }
}
