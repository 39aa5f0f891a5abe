//! Checks of replicas: a datanode seals and hashes the replica (`SealReplica`), or reports it missing.

use cairn_planner::chunk_health;
use cairn_planner::reconcile::is_unneeded;
use cairn_proto::control::OrderResult;
use cairn_proto::fs::ChunkState;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ErrorCode};

use super::orders::{OrderKind, PendingOrder, SEALS_PER_NODE, is_gone};
use super::proposal::{Change, Proposal};
use super::registry::MAX_QUEUED_CHECKS;
use super::replicas::{BadReplicaCause, CHUNKS_PER_ROUND, Replicas};
use crate::replication::scans::reading::Records;

impl Replicas {
    /// Queues a check of every replica of a chunk, except those with a pending operation.
    pub fn queue_checks(&mut self, chunk: u64, record: &Chunk, now_ms: u64) {
        for &node in &record.replicas {
            if !self.is_busy(chunk, node) {
                self.queue_check(node, chunk, record.length, now_ms);
            }
        }
    }

    /// Queues a check of a replica: its datanode seals and hashes it, or reports it missing. The replica is
    /// in doubt until the datanode answers. Returns false if the queue is full.
    pub fn queue_check(&mut self, node: u32, chunk: u64, length: u64, now_ms: u64) -> bool {
        if self.is_bad(chunk, node) {
            return true;
        }
        let is_pending = self.orders.is_pending(chunk, node);
        let Some(entry) = self.registry.datanodes.get_mut(&node) else { return true };
        if entry.stream.is_none() {
            return true;
        }
        if entry.checks.contains_key(&chunk) {
            if is_pending {
                // The pending answer may be older than this doubt.
                entry.rechecked.insert(chunk);
            }
            return true;
        }
        let has_room = entry.checks.len() < MAX_QUEUED_CHECKS;
        if has_room {
            entry.checks.insert(chunk, length);
        } else {
            entry.inventory.distrust();
            self.registry.request_inventory(node, now_ms);
        }
        has_room
    }

    /// Queues a check of a replica that was marked unfit and that its datanode now reports whole, or long
    /// enough to be sealed: the disk may have been unavailable. Without such a report, missing replicas would
    /// be checked for ever. If the queue is full, the next inventory leads to the check.
    pub fn recheck_unfit(&mut self, node: u32, chunk: u64, length: u64) {
        if self.bad.get(&(chunk, node)) != Some(&BadReplicaCause::Unfit) {
            return;
        }
        if let Some(entry) = self.registry.datanodes.get_mut(&node)
            && entry.stream.is_some()
            && entry.checks.len() < MAX_QUEUED_CHECKS
        {
            entry.checks.entry(chunk).or_insert(length);
        }
    }

    /// Ends the check of a replica after its answer, unless it came into doubt again meanwhile.
    fn end_check(&mut self, chunk: u64, node: u32) {
        if let Some(entry) = self.registry.datanodes.get_mut(&node)
            && !entry.rechecked.remove(&chunk)
        {
            entry.checks.remove(&chunk);
        }
    }

    /// Sends queued checks. A replica in doubt stays queued until its datanode has answered.
    pub fn send_checks(&mut self, node: u32, now_ms: u64) {
        if self.orders.seals(node) >= self.registry.order_limit(node, SEALS_PER_NODE) {
            return;
        }
        let Some(entry) = self.registry.datanodes.get_mut(&node) else { return };
        let next = entry.checks.range(entry.checks_from..).map(|(chunk, length)| (*chunk, *length));
        let next: Vec<(u64, u64)> = next.take(CHUNKS_PER_ROUND).collect();
        let mut from =
            if next.len() < CHUNKS_PER_ROUND { 0 } else { next.last().map_or(0, |(last, _)| last + 1) };
        for (chunk, length) in next {
            if self.is_busy(chunk, node) || self.failures.is_delayed(chunk, node, now_ms) {
                continue;
            }
            let verify = self.kept_replicas.is_wanted(chunk, node);
            if self.orders.seals(node) >= self.registry.order_limit(node, SEALS_PER_NODE)
                || !self.send(node, chunk, OrderKind::Seal { length, verify }, length, now_ms)
            {
                from = chunk;
                break;
            }
        }
        self.registry.datanodes.entry(node).or_default().checks_from = from;
    }

    /// Sends queued orders to scrub. If the datanode is away, they stay queued.
    pub fn send_scrubs(&mut self, node: u32, now_ms: u64) {
        let Some(entry) = self.registry.datanodes.get_mut(&node) else { return };
        let mut queued = std::mem::take(&mut entry.scrubs);
        queued.retain(|chunks| !self.send(node, 0, OrderKind::Scrub { chunks: chunks.clone() }, 0, now_ms));
        self.registry.datanodes.entry(node).or_default().scrubs = queued;
    }

    /// Processes the answer to a check. `read` has the chunk's current record.
    pub fn check_done(
        &mut self,
        order: &PendingOrder,
        done: &OrderResult,
        error: Option<Error>,
        read: &Records,
        now_ms: u64,
    ) {
        let (chunk, node) = (order.chunk, order.node);
        let record = read.get(chunk);
        let Some(record) = record.filter(|record| record.state() == ChunkState::Sealed) else {
            self.end_check(chunk, node);
            // The purge may not have known of the replica. It is deleted also if it is bad, or cannot be
            // read.
            if record.is_none() && !error.is_some_and(|error| is_gone(error.code)) {
                self.registry.queue_delete(node, chunk, now_ms);
            }
            return;
        };
        let is_good = match &error {
            None => {
                done.length == record.length && (record.blake3.is_empty() || record.blake3 == done.blake3)
            }
            Some(error) if proves_bad(error.code) => false,
            Some(_) => {
                // The replica is still in doubt and is checked again.
                self.failures.fail(chunk, node, now_ms);
                return;
            }
        };
        self.end_check(chunk, node);
        if record.pending_deletion.contains(&node) {
            return;
        }
        if record.replicas.contains(&node) {
            if !is_good {
                tracing::warn!(chunk, node, "replica unusable: short, missing or with other content");
                self.mark(chunk, node, BadReplicaCause::Unfit);
                return;
            }
            if matches!(order.kind, OrderKind::Seal { verify: true, .. })
                && let Some(stripe) = self.kept_replicas.verified(chunk, node)
            {
                self.recheck(stripe);
            }
            if self.bad.get(&(chunk, node)) == Some(&BadReplicaCause::Unfit) {
                self.unmark(chunk, node);
            }
            if record.blake3.is_empty() && !done.blake3.is_empty() {
                let change = Change::Digest(done.blake3.clone());
                if self.propose(Proposal { chunk, node, change }, now_ms) {
                    // Once the log has a digest, the record no longer shows that some replicas are unsealed.
                    self.queue_checks(chunk, record, now_ms);
                }
            }
            return;
        }
        // A stray replica: added to the record if it is needed, otherwise dropped and then deleted.
        let is_gone = error.is_some_and(|error| is_gone(error.code));
        let view = self.view(chunk, record, read);
        let lacks =
            view.as_ref().is_some_and(|view| chunk_health::evaluate(view, &self.registry.nodes).lack > 0);
        let is_unneeded = !is_good
            || view.is_some_and(|view| {
                let is_confirmed = |holder| self.is_confirmed(chunk, holder, now_ms);
                is_unneeded(&view, &self.registry.nodes, node, is_confirmed)
            });
        let change = match (is_good && lacks, is_unneeded) {
            _ if is_gone => return,
            (true, _) => Change::Add { copied: 0, class: StorageClass::NONE },
            (false, true) => Change::Drop { bad: false },
            (false, false) => return self.registry.request_inventory(node, now_ms),
        };
        if !self.propose(Proposal { chunk, node, change }, now_ms) {
            self.registry.request_inventory(node, now_ms);
        }
    }
}

/// Whether an error of a check means that the replica must not be counted.
fn proves_bad(code: ErrorCode) -> bool {
    is_gone(code)
        || matches!(
            code,
            ErrorCode::OutOfRange | ErrorCode::Corrupt | ErrorCode::ChunkSealed | ErrorCode::DiskFailed
        )
}
