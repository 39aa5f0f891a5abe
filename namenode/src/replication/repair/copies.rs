//! Copies for lost replicas: orders those that the planner chooses, and proposes the finished ones to the log.

use cairn_planner::repair::{Copy, PlanContext, plan};
use cairn_planner::scheduler::TaskId;
use cairn_proto::Error;
use cairn_proto::control::OrderResult;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Chunk;

use super::Repair;
use crate::replication::datanodes::orders::{OrderKind, doubts_sources};
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::{CHUNKS_PER_ROUND, Replicas};

impl Repair {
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

        // The copy does not count, so it is planned again after a while.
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
