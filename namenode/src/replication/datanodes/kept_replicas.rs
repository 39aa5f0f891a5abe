//! Has a replica read from its disk before other copies of its bytes are given up.
//!
//! A datanode reports a replica whose files were damaged or removed behind its back until a read or a scrub meets it. So any
//! other replica, even a bad one, and the parity of a stripe may have the last good copy of a block.

use std::collections::BTreeMap;

use cairn_planner::chunk_health::ChunkView;
use cairn_planner::proof::{self, Destruction, Proof};
use cairn_proto::fs::Liveness;

use super::replicas::Replicas;

/// Maximum number of replicas that are remembered; the removals of other chunks wait.
const MAX_KEPT_REPLICAS: usize = 4096;
/// Time after which a request or its result is forgotten, in milliseconds.
const KEPT_MS: u64 = 300_000;

/// Replicas that are being verified, or were lately, by (chunk, node).
#[derive(Debug, Default)]
pub struct KeptReplicas(BTreeMap<(u64, u32), KeptReplica>);

#[derive(Debug)]
struct KeptReplica {
    requested_ms: u64,
    is_verified: bool,
    /// First chunk of the stripe whose dissolution waits for it.
    stripe: Option<u64>,
}

/// What a chunk is about to give up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// Its replica on this datanode.
    Replica(u32),
    /// Its stripe, which begins with this chunk.
    Stripe(u64),
}

impl KeptReplicas {
    /// Whether the next check of a replica has to read it.
    pub fn is_wanted(&self, chunk: u64, node: u32) -> bool {
        self.0.get(&(chunk, node)).is_some_and(|kept| !kept.is_verified)
    }

    /// Records that a replica was read, and is good. Returns the first chunk of the stripe that waits for that.
    pub fn verified(&mut self, chunk: u64, node: u32) -> Option<u64> {
        let kept = self.0.get_mut(&(chunk, node))?;
        kept.is_verified = true;
        kept.stripe
    }

    /// Records that the chunk's stripe waits no longer.
    pub fn release(&mut self, chunk: u64) {
        self.0.range_mut((chunk, 0)..=(chunk, u32::MAX)).for_each(|(_, kept)| kept.stripe = None);
    }

    /// Forgets old entries, and those of chunks that have nothing to remove any more.
    pub fn prune(&mut self, has_removals: impl Fn(u64) -> bool, now_ms: u64) {
        self.0.retain(|(chunk, _), kept| {
            now_ms < kept.requested_ms + KEPT_MS && (kept.stripe.is_some() || has_removals(*chunk))
        });
    }
}

impl Replicas {
    /// Returns the proof for a removal: a replica of the chunk that outlasts it was verified. If none was, that is ordered.
    pub fn proof_of_kept_replica(
        &mut self,
        chunk: u64,
        view: &ChunkView,
        removal: Removal,
        now_ms: u64,
    ) -> Option<Proof> {
        // Without a digest, the length may not be final after a restore, and a check would cut the replica to it.
        if view.blake3.is_empty() {
            return None;
        }
        let stays = |node: &u32| {
            removal != Removal::Replica(*node)
                && self.registry.liveness(*node) == Liveness::Live
                && !self.is_bad(chunk, *node)
                && !view.held.is_some_and(|held| held.burdens(&self.registry.nodes, *node))
        };
        let rank = |node: u32| {
            let progress = self.kept_replicas.0.get(&(chunk, node)).map(|kept| kept.is_verified);
            (progress, self.is_confirmed(chunk, node, now_ms))
        };
        let node = view.replicas.iter().copied().filter(stays).max_by_key(|node| rank(*node))?;
        let (progress, is_confirmed) = rank(node);
        if progress.is_none()
            && (self.kept_replicas.0.len() >= MAX_KEPT_REPLICAS
                || !self.scheduler.admit_verification(node, view.length))
        {
            return None;
        }
        let new = KeptReplica { requested_ms: now_ms, is_verified: false, stripe: None };
        let kept = self.kept_replicas.0.entry((chunk, node)).or_insert(new);
        if let Removal::Stripe(first) = removal {
            kept.stripe = Some(first);
        }
        let is_kept_verified = kept.is_verified;
        // One that is not confirmed has a check queued or pending already.
        if is_confirmed && !is_kept_verified {
            self.queue_check(node, chunk, view.length, now_ms);
        }
        proof::demand(Destruction::Copy { is_kept_verified, is_kept_confirmed: is_confirmed })
    }
}
