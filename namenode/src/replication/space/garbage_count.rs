//! Decides which garbage counts as available space: that which goes when writers need it.

use cairn_metadata::records;
use cairn_planner::compact::SCARCE_LIVE_PERCENT;
use cairn_planner::space::GarbageKind;
use cairn_planner::usage::Usage;
use cairn_proto::fs::ChunkState;
use cairn_proto::store::{Chunk, Meta};

use super::Space;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::now::Now;
use crate::replication::scans::reading::{Records, ScannedRange};

/// Time within which a writer releases a chunk, in nanoseconds: within 5 s, its data is committed, or its
/// file found to be deleted.
const RELEASE_NS: i64 = 7_000_000_000;

/// Returns the one pass that counts a chunk.
fn kind_of(chunk: &Chunk) -> GarbageKind {
    let is_listed = chunk.kept_bytes == 0
        && chunk.stripe.is_none()
        && Usage::new(chunk.live_bytes, chunk.length).is_sparse(SCARCE_LIVE_PERCENT);
    match (records::is_dead(chunk), is_listed) {
        (true, _) => GarbageKind::Dead,
        (false, true) => GarbageKind::Sparse,
        (false, false) => GarbageKind::Surveyed,
    }
}

impl Space {
    /// Counts the garbage of one kind in a range that its scan has passed.
    pub fn count_garbage(
        &mut self,
        replicas: &Replicas,
        meta: &Meta,
        kind: GarbageKind,
        range: &ScannedRange,
        read: &Records,
        now: Now,
    ) {
        let own = range.chunks(read).filter(|(_, chunk)| kind_of(chunk) == kind);
        let garbage: Vec<_> = own
            .map(|(id, chunk)| (&chunk.replicas[..], self.freed(replicas, meta, id, chunk, read, now.ns)))
            .collect();
        self.reclaim.count_range(kind, range, &garbage, meta, replicas, now.ms);
    }

    /// Returns the bytes that each replica of a chunk frees in a full cluster.
    fn freed(
        &self,
        replicas: &Replicas,
        meta: &Meta,
        id: u64,
        chunk: &Chunk,
        read: &Records,
        now_ns: i64,
    ) -> u64 {
        if chunk.state() != ChunkState::Sealed {
            return 0;
        }

        // A purge frees all of it.
        if records::is_dead(chunk) {
            let is_fresh = now_ns.saturating_sub(chunk.dead_since_ns) < RELEASE_NS;
            return if is_fresh || self.purges.released.contains(id, chunk) { chunk.length } else { 0 };
        }

        // A compaction frees what no file uses.
        let policy = self.compaction_policy(&replicas.settings, meta).pressed();
        let goes = |usage: &Usage| {
            replicas.settings.compaction && policy.frees(chunk, *usage, &replicas.registry.nodes)
        };
        self.usage(id, chunk, read).filter(goes).map_or(0, |usage| chunk.length - usage.bytes)
    }
}

#[cfg(test)]
mod tests {
    use cairn_planner::Node;
    use cairn_proto::fs::Liveness;
    use cairn_proto::store::Stripe;

    use super::*;
    use crate::replication::Settings;
    use crate::replication::round::leader_state::LeaderState;

    #[test]
    fn garbage_counts_that_goes_when_it_must() {
        let mut leader = LeaderState::new(1, 1, 0, Settings::default());
        leader
            .replicas
            .registry
            .nodes
            .insert(1, Node { liveness: Liveness::Live, available: 100, ..Node::default() });
        leader.space.purges.released.insert(7, 0);
        let state = ChunkState::Sealed.into();
        let chunk =
            |live_bytes| Chunk { state, length: 100, live_bytes, replicas: vec![1], ..Chunk::default() };
        let parity = Some(Stripe { coding: 0x201, index: 2, chunks: vec![5, 6, 7] });
        for (chunk, expected) in [
            (chunk(0), 100),
            (chunk(70), 30),
            (chunk(98), 2),
            (chunk(99), 0),
            (Chunk { session: 3, ..chunk(0) }, 0),
            (Chunk { state: ChunkState::Open.into(), ..chunk(0) }, 0),
            (Chunk { kept_bytes: 1, ..chunk(0) }, 0),
            (Chunk { stripe: parity, ..chunk(0) }, 0),
            (Chunk { replicas: vec![1, 2], replication: 2, ..chunk(70) }, 0),
        ] {
            let freed = leader.space.freed(
                &leader.replicas,
                &leader.meta,
                7,
                &chunk,
                &Records::default(),
                RELEASE_NS,
            );
            assert_eq!(freed, expected, "{chunk:?}");
        }
    }
}
