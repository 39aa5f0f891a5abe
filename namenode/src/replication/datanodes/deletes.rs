//! Deletion of replicas that no record counts.

use cairn_planner::proof::{self, BackupClaim, Destruction, Proof};
use cairn_proto::Error;
use cairn_proto::store::Chunk;

use super::orders::{DELETES_PER_NODE, OrderKind, PendingOrder, is_gone};
use super::proposal::{Change, Proposal};
use super::replicas::{CHUNKS_PER_ROUND, Replicas};

impl Replicas {
    /// Returns the proof for the removal of a chunk that nothing in the log references.
    pub fn proof_of_garbage(&self, chunk: u64, backup: BackupClaim) -> Option<Proof> {
        proof::demand(Destruction::Garbage { backup, awaits_acceptance: chunk < self.settings.kept_below })
    }

    /// Orders a deletion, unless another operation on the replica is pending, or one failed recently, or the chunk is
    /// from before a restore that is not accepted yet.
    pub fn delete(&mut self, node: u32, chunk: u64, proof: Proof, now_ms: u64) -> bool {
        let is_sent = chunk >= self.settings.kept_below
            && self.orders.deletes(node) < self.registry.order_limit(node, DELETES_PER_NODE)
            && !self.is_busy(chunk, node)
            && !self.failures.is_delayed(chunk, node, now_ms)
            && self.send(node, chunk, OrderKind::Delete, 0, now_ms);
        if is_sent {
            tracing::debug!(chunk, node, ?proof, "deletion ordered");
        }
        is_sent
    }

    /// Sends queued deletions. The others stay queued: no record names the replicas of purged chunks.
    pub fn send_deletes(&mut self, node: u32, now_ms: u64) {
        let Some(entry) = self.registry.datanodes.get_mut(&node) else { return };
        let next: Vec<u64> =
            entry.deletes.range(entry.deletes_from..).copied().take(CHUNKS_PER_ROUND).collect();
        entry.deletes_from =
            if next.len() < CHUNKS_PER_ROUND { 0 } else { next.last().map_or(0, |last| last + 1) };
        for chunk in next {
            if let Some(proof) = self.proof_of_garbage(chunk, BackupClaim::None)
                && self.delete(node, chunk, proof, now_ms)
            {
                self.registry.datanodes.entry(node).or_default().deletes.remove(&chunk);
            }
        }
    }

    /// Processes the answer to a deletion. `record` is the chunk's current record.
    pub fn delete_done(
        &mut self,
        order: &PendingOrder,
        error: Option<Error>,
        record: Option<&Chunk>,
        now_ms: u64,
    ) {
        let (chunk, node) = (order.chunk, order.node);
        if error.is_some_and(|error| !is_gone(error.code)) {
            self.failures.fail(chunk, node, now_ms);
            self.registry.request_inventory(node, now_ms);
        } else if record.is_some_and(|record| record.pending_deletion.contains(&node)) {
            self.propose(Proposal { chunk, node, change: Change::Forget }, now_ms);
        }
    }
}
