//! Repair of chunks: copies for lost replicas, and the removal of bad and surplus ones.
//!
//! A scan reads the chunk's record, the planner evaluates it into the queue, and this job orders what the
//! planner chooses. The log's answer to the proposal that follows a copy leads to the next reading of the
//! chunk.

pub mod at_risk;
pub mod audit;
pub mod commit_recovery;
pub mod health_map;
pub mod lost_checksums;
pub mod polls;
pub mod rate;
pub mod tails;

use cairn_planner::repair::{Copy, PlanContext, plan};
use cairn_planner::repair_queue::{Priority, Problem, RepairQueue};
use cairn_planner::scheduler::TaskId;
use cairn_proto::Error;
use cairn_proto::control::OrderResult;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Chunk;

use self::rate::RepairRate;
use crate::replication::datanodes::kept_replicas::Removal;
use crate::replication::datanodes::orders::{OrderKind, doubts_sources};
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::{CHUNKS_PER_ROUND, Replicas};
use crate::replication::moves::balancer::Balancer;
use crate::replication::service::observation::RecentCopies;

/// Chunks to repair, and the pace of their repair.
#[derive(Debug, Default)]
pub struct Repair {
    pub queue: RepairQueue,
    pub rate: RepairRate,
    pub recent: RecentCopies,
    /// Place in the queue from which the next round plans copies.
    resume: Option<Priority>,
    /// Chunk id from which the next round looks for surplus and dropped replicas.
    removals_from: u64,
}

impl Repair {
    /// Drops bad and surplus replicas, and orders the deletion of dropped ones. Each step needs a verified replica that
    /// stays: a deletion may come long after the drop, or under another leader.
    pub fn remove_replicas(&mut self, replicas: &mut Replicas, balancer: &Balancer, now_ms: u64) {
        replicas
            .kept_replicas
            .prune(|chunk| self.queue.removals(chunk).next().is_some_and(|(id, _)| id == chunk), now_ms);
        let found: Vec<_> = self
            .queue
            .removals(self.removals_from)
            .take(CHUNKS_PER_ROUND)
            .map(|(id, problem)| (id, problem.clone()))
            .collect();
        self.removals_from =
            if found.len() < CHUNKS_PER_ROUND { 0 } else { found.last().map_or(0, |(id, _)| id + 1) };
        for (chunk, Problem { chunk: view, actions }) in found {
            if replicas.restoring.contains(&chunk) {
                continue;
            }
            // A bad replica that is being replaced in place may be good soon.
            if let Some(node) = actions.drop_bad.filter(|node| !replicas.in_flight.has(chunk, *node))
                && replicas.confirmed_elsewhere(chunk, &view, node, now_ms) > 0
                && replicas.proof_of_kept_replica(chunk, &view, Removal::Replica(node), now_ms).is_some()
            {
                replicas.propose(Proposal { chunk, node, change: Change::Drop { bad: true } }, now_ms);
            }
            let is_idle = replicas.in_flight.targets_of(chunk).next().is_none();
            if let Some(node) = actions.surplus.filter(|_| is_idle) {
                let node = balancer.surplus(&replicas.registry.nodes, chunk, &view, node);
                if replicas.confirmed_elsewhere(chunk, &view, node, now_ms) >= view.wanted
                    && replicas.stripe_spares(chunk, &view, node, now_ms)
                    && replicas.proof_of_kept_replica(chunk, &view, Removal::Replica(node), now_ms).is_some()
                {
                    // These chunks may want fewer replicas than their records say, which the log allows for bad ones only.
                    let is_limited = view.wanted == replicas.replica_limit && view.wanted < view.replication;
                    let change = Change::Drop { bad: view.held.is_some() || is_limited };
                    replicas.propose(Proposal { chunk, node, change }, now_ms);
                }
            }
            for node in actions.delete {
                let is_spare = replicas.confirmed_elsewhere(chunk, &view, node, now_ms) > 0
                    && replicas.stripe_spares(chunk, &view, node, now_ms);
                // Also for garbage: a backup or a late commit may need it until it is purged.
                if is_spare
                    && let Some(proof) =
                        replicas.proof_of_kept_replica(chunk, &view, Removal::Replica(node), now_ms)
                {
                    replicas.delete(node, chunk, proof, now_ms);
                }
            }
        }
    }

    /// Plans copies and orders them.
    pub fn copy(&mut self, replicas: &mut Replicas, now_ms: u64) {
        let Replicas { registry, proposals, orders, copy_failures, in_flight, scheduler, .. } = replicas;
        let is_barred = &|chunk, node| {
            copy_failures.is_delayed(chunk, node, now_ms)
                || proposals.is_pending(chunk, node)
                || orders.is_pending(chunk, node)
        };
        let (nodes, seed) = (&registry.nodes, rand::random());
        let context = PlanContext { nodes, is_barred, looks: CHUNKS_PER_ROUND, from: self.resume, seed };
        let plan = plan(&self.queue, in_flight, scheduler, context);
        self.resume = plan.resume;
        for copy in plan.copies {
            let (chunk, target, length) = (copy.chunk, copy.target, copy.length);
            tracing::debug!(chunk, target, sources = ?copy.sources, length, "copy ordered");
            if !replicas.send(target, chunk, OrderKind::Copy(copy), length, now_ms) {
                replicas.in_flight.end(chunk, target);
                replicas.scheduler.end(TaskId::Replica(chunk, target));
                replicas.copy_failures.fail(chunk, target, now_ms);
            }
        }
    }

    /// Processes the answer to a copy. `record` is the chunk's current record.
    pub fn copy_done(
        &mut self,
        replicas: &mut Replicas,
        copy: Copy,
        done: &OrderResult,
        error: Option<Error>,
        record: Option<&Chunk>,
        now_ms: u64,
    ) {
        let (chunk, node) = (copy.chunk, copy.target);
        let Some(record) = record else {
            replicas.in_flight.end(chunk, node);
            replicas.registry.queue_delete(node, chunk, now_ms);
            return;
        };
        let is_same = record.blake3.is_empty() || done.blake3.is_empty() || record.blake3 == done.blake3;
        let is_whole = error.is_none() && done.length == record.length && is_same;
        let class =
            record.classes.map_or(StorageClass::NONE, |_| StorageClass::from_number(done.storage_class));
        if is_whole && !copy.class.is_none() && done.storage_class != copy.class.number() {
            replicas.registry.class_refused(node, copy.class, now_ms);
        }
        if is_whole {
            // Clears the mark of the previous replica. Faults of the new one are reported after this answer.
            replicas.unmark(chunk, node);
        }
        if is_whole && record.replicas.contains(&node) {
            // It replaced a bad replica in place. The log counted that replica all the time, and it is good
            // now.
            replicas.in_flight.end(chunk, node);
            replicas.copy_failures.clear(chunk, node);
            self.rate.copied(copy.length);
            replicas.rechecks.insert(chunk);
            return;
        }
        let add = Proposal { chunk, node, change: Change::Add { copied: copy.length, class } };
        // The copy stays in flight until the log has answered, so that it is not planned again meanwhile.
        if is_whole && replicas.propose(add, now_ms) {
            replicas.copy_failures.clear(chunk, node);
            return;
        }
        replicas.in_flight.end(chunk, node);
        replicas.copy_failures.fail(chunk, node, now_ms);
        replicas.rechecks.insert(chunk);
        if is_whole {
            replicas.registry.request_inventory(node, now_ms);
            return;
        }
        tracing::warn!(
            chunk,
            node,
            sources = ?copy.sources,
            error = ?error,
            "copying a replica failed; retrying"
        );
        // The target may still have its old replica: its inventory was ignored while this copy was to replace
        // it.
        replicas.queue_check(node, chunk, record.length, now_ms);
        // The target does not know which source failed, and why, but the sources can be checked.
        if error.is_some_and(|error| doubts_sources(error.code)) {
            for source in copy.sources {
                replicas.queue_check(source, chunk, record.length, now_ms);
            }
        }
    }
}
