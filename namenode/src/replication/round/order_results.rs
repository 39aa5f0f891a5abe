//! Handles datanodes' answers to orders, and the log's answers to proposals.

use cairn_planner::garbage::ClockStability;
use cairn_proto::control::OrderResult;
use cairn_proto::fs::{Outcome, outcome};
use cairn_proto::{Error, ErrorCode};

use super::leader_state::LeaderState;
use crate::replication::datanodes::orders::{OrderKind, PendingOrder};
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::BadReplicaCause;
use crate::replication::repair::polls::SilentDatanodes;
use crate::replication::repair::tails;
use crate::replication::scans::reading::Records;

/// Processes an answer. `read` has the chunk's current record.
pub fn order_done(
    leader: &mut LeaderState,
    order: PendingOrder,
    done: OrderResult,
    read: &Records,
    now_ms: u64,
) {
    let record = read.get(order.chunk);
    if done.error.is_none()
        && matches!(order.kind, OrderKind::Copy(_) | OrderKind::Compute { .. })
        && let Some(task) = order.task().and_then(|id| leader.replicas.scheduler.task(id))
    {
        leader.repair.recent.record(task, order.node, now_ms);
    }
    order.task().into_iter().for_each(|task| leader.replicas.scheduler.end(task));
    let error = done.error.clone().map(Error::from);
    if let Some(error) = &error {
        let (node, chunk, kind) = (order.node, order.chunk, &order.kind);
        tracing::debug!(node, chunk, order = ?kind, %error, "order failed");
    }
    if let Some(record) = record.filter(|_| error.is_none())
        && (order.task().is_some()
            || matches!(order.kind, OrderKind::Seal { .. } | OrderKind::Relocate { .. }))
    {
        leader.replicas.learned_classes.reported(order.chunk, record, order.node, done.storage_class);
        leader.moves.balancer.class_reported(order.chunk, order.node, done.storage_class);
    }
    match order.kind.clone() {
        OrderKind::Seal { verify, .. } => {
            if verify {
                leader.repair.lost_checksums.order_done(&order, &done, now_ms);
            }
            leader.replicas.check_done(&order, &done, error, read, now_ms);
        }
        OrderKind::Delete => {
            leader.space.reclaim.deleted_on(order.node, now_ms);
            leader.replicas.delete_done(&order, error, record, now_ms);
        }
        OrderKind::Copy(copy) => {
            leader.repair.copy_done(&mut leader.replicas, copy, &done, error, record, now_ms)
        }
        OrderKind::Relocate { class, .. } => {
            leader.replicas.relocation_done(&order, class, error, record, now_ms)
        }
        OrderKind::Gather { run, .. } => {
            leader.space.compactor.gather_done(&mut leader.replicas, (run, order.node), &done, error, now_ms)
        }
        OrderKind::Compute { run, index, .. } => {
            let part = (run, index, order.node);
            leader.space.stripes.compute_done(&mut leader.replicas, part, &done, error, now_ms);
        }
        OrderKind::ReadCommits => {
            if leader.repair.polls.order_done(&order, done, error.as_ref())
                && let Some(record) = record.filter(|record| record.tail_of != 0)
            {
                let LeaderState { repair, replicas, .. } = leader;
                tails::advance(
                    &mut repair.polls,
                    replicas,
                    order.chunk,
                    record,
                    SilentDatanodes::Awaited,
                    now_ms,
                );
            }
        }
        OrderKind::Probe { target } => leader.replicas.probe_done(order.node, target, error, now_ms),
        OrderKind::Inventory(_) | OrderKind::Scrub { .. } => {}
    }
}

/// Processes the log's answer to a proposal.
pub fn proposal_done(
    leader: &mut LeaderState,
    proposal: &Proposal,
    answer: Result<Outcome, Error>,
    now_ms: u64,
) {
    let (chunk, node) = (proposal.chunk, proposal.node);
    let replicas = &mut leader.replicas;
    replicas.mark_answered(chunk, node);
    if matches!(proposal.change, Change::Begin { .. } | Change::Gathered { .. } | Change::Swap { .. }) {
        return leader.space.compactor.proposal_done(replicas, proposal, answer, now_ms);
    }
    if let Change::BeginStripe { .. } | Change::Computed { .. } | Change::FormStripe { .. } = proposal.change
    {
        return leader.space.stripes.proposal_done(replicas, proposal, answer, now_ms);
    }
    let refused = match answer {
        Err(error) => Some(error),
        Ok(Outcome { result: Some(outcome::Result::Error(error)) }) => Some(error.into()),
        Ok(_) => None,
    };
    // The purge was committed before, and its answer was lost.
    let is_purged = matches!(proposal.change, Change::Purge { .. })
        && refused.as_ref().is_some_and(|error| error.code == ErrorCode::ChunkNotFound);
    let Some(error) = refused.filter(|_| !is_purged) else {
        accepted(leader, proposal, now_ms);
        return;
    };
    tracing::debug!(chunk, node, change = ?proposal.change, %error, "command rejected");
    replicas.failures.fail(chunk, node, now_ms);
    if error.code == ErrorCode::NoLeader {
        // While this leader reaches no majority, writers cannot commit the chunks they sealed, either.
        leader.space.purges.clock_stability = ClockStability::new(now_ms);
    }
    match &proposal.change {
        Change::Digest(_) if error.code == ErrorCode::Corrupt => {
            replicas.mark(chunk, node, BadReplicaCause::Unfit)
        }
        // If the chunk was purged meanwhile, the next round reads that and has this replica deleted.
        Change::Add { .. } if error.code != ErrorCode::ChunkNotFound => {
            replicas.copy_failures.fail(chunk, node, now_ms);
            replicas.registry.request_inventory(node, now_ms);
        }
        // If no record names the replica, only its datanode can report it again.
        Change::Drop { bad: false } => replicas.registry.request_inventory(node, now_ms),
        // The purge may still be committed, and then no record names the replicas to delete.
        Change::Purge { holders } if error.code == ErrorCode::Unavailable => {
            leader.space.purges.outcome_unknown(&mut replicas.registry, chunk, holders, now_ms);
        }
        _ => {}
    }
}

fn accepted(leader: &mut LeaderState, proposal: &Proposal, now_ms: u64) {
    let (chunk, node) = (proposal.chunk, proposal.node);
    let replicas = &mut leader.replicas;
    replicas.failures.clear(chunk, node);
    match &proposal.change {
        Change::Add { copied, .. } if *copied > 0 => leader.repair.rate.copied(*copied),
        Change::Add { .. } => {}
        Change::RecordClasses { replicas: classes, datanode } => {
            replicas.classes_recorded(classes, datanode.as_ref())
        }
        Change::Drop { .. } | Change::Forget => replicas.unmark(chunk, node),
        Change::Purge { holders } => leader.space.purges.purged(replicas, chunk, holders, now_ms),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use cairn_planner::chunk_health::ChunkView;
    use cairn_planner::repair::Copy;
    use cairn_proto::fs::ChunkState;
    use cairn_proto::store::Chunk;
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::replication::datanodes::registry::Stream;
    use crate::replication::now::Now;
    use crate::replication::settings::Settings;

    /// A leader with streams to these datanodes, which do not read their orders.
    fn attended_by(nodes: &[u32]) -> (LeaderState, impl Sized + use<>) {
        let mut leader = LeaderState::new(1, 1, 0, Settings::default());
        let mut guards = Vec::new();
        for node in nodes {
            let (outgoing, order) = mpsc::channel(8);
            let (alive, displaced) = oneshot::channel();
            let entry = leader.replicas.registry.datanodes.entry(*node).or_default();
            entry.stream = Some(Stream { id: 1, outgoing, _alive: alive });
            guards.push((order, displaced));
        }
        (leader, guards)
    }

    /// Chunk 9, of 7 bytes.
    fn sealed(replicas: &[u32]) -> Chunk {
        Chunk { state: ChunkState::Sealed as i32, length: 7, replicas: replicas.to_vec(), ..Chunk::default() }
    }

    fn failed(code: ErrorCode) -> OrderResult {
        OrderResult { error: Some(code.because("on purpose").into()), ..OrderResult::default() }
    }

    fn checked(leader: &mut LeaderState, node: u32, done: OrderResult, record: &Chunk) {
        let order = PendingOrder {
            node,
            chunk: 9,
            kind: OrderKind::Seal { length: 7, verify: false },
            deadline_ms: 0,
        };
        order_done(leader, order, done, &Records::one(9, Some(record)), 0);
    }

    fn is_checked(leader: &LeaderState, node: u32) -> bool {
        leader.replicas.registry.datanodes[&node].checks.contains_key(&9)
    }

    fn is_deleted(leader: &LeaderState, node: u32) -> bool {
        leader.replicas.registry.datanodes[&node].deletes.contains(&9)
    }

    #[test]
    fn the_first_digest_has_the_other_replicas_sealed_and_their_answers_nothing_more() {
        let whole = OrderResult { length: 7, blake3: vec![1; 32].into(), ..OrderResult::default() };
        let record = sealed(&[4, 5, 6]);
        let (mut leader, _guards) = attended_by(&[4, 5, 6]);
        checked(&mut leader, 4, whole.clone(), &record);
        assert!(!is_checked(&leader, 4) && is_checked(&leader, 5) && is_checked(&leader, 6));
        // The log has not answered yet.
        checked(&mut leader, 5, whole.clone(), &record);
        let known = Chunk { blake3: whole.blake3.clone(), ..record.clone() };
        checked(&mut leader, 6, whole.clone(), &known);
        assert!([4, 5, 6].iter().all(|node| !is_checked(&leader, *node)), "all have answered");
        // A replica with a pending check gets no second one.
        let (mut leader, _guards) = attended_by(&[4, 5, 6]);
        assert!(leader.replicas.send(5, 9, OrderKind::Seal { length: 7, verify: false }, 7, 0));
        checked(&mut leader, 4, whole, &record);
        assert!(!is_checked(&leader, 5) && is_checked(&leader, 6));
    }

    #[test]
    fn a_replica_on_a_disk_that_does_not_answer_is_unfit_and_one_that_was_not_asked_is_in_doubt() {
        let record = Chunk { live_bytes: 7, replication: 3, ..sealed(&[4, 5, 6]) };
        for (code, is_unfit) in [(ErrorCode::DiskFailed, true), (ErrorCode::Unavailable, false)] {
            let (mut leader, _guards) = attended_by(&[4, 5, 6]);
            leader.replicas.queue_check(4, 9, 7, 0);
            checked(&mut leader, 4, failed(code), &record);
            assert_eq!(leader.replicas.bad.get(&(9, 4)), is_unfit.then_some(&BadReplicaCause::Unfit));
            assert_eq!(is_checked(&leader, 4), !is_unfit);
            let is_bad = |node: u32| leader.replicas.bad.contains_key(&(9, node));
            assert_eq!(ChunkView::of(&record, is_bad).unwrap().bad, if is_unfit { vec![4] } else { vec![] });
            assert_eq!(leader.replicas.rechecks.contains(&9), is_unfit, "it is evaluated at once");
        }
    }

    #[test]
    fn after_a_copy_that_failed_its_target_is_asked_and_its_sources_unless_only_its_own_disk_failed() {
        for (code, is_doubted) in [
            (ErrorCode::DiskFailed, false),
            (ErrorCode::Unavailable, false),
            (ErrorCode::Corrupt, true),
            (ErrorCode::OutOfRange, true),
        ] {
            let (mut leader, _guards) = attended_by(&[4, 5]);
            let copy = Copy { chunk: 9, length: 7, target: 4, sources: vec![5], ..Copy::default() };
            leader.replicas.in_flight.start(copy.clone());
            let order = PendingOrder { node: 4, chunk: 9, kind: OrderKind::Copy(copy), deadline_ms: 0 };
            order_done(&mut leader, order, failed(code), &Records::one(9, Some(&sealed(&[5]))), 0);
            assert!(is_checked(&leader, 4), "{code:?}");
            assert_eq!(is_checked(&leader, 5), is_doubted, "{code:?}");
            // The datanode had no replica.
            checked(&mut leader, 4, failed(ErrorCode::ChunkNotFound), &sealed(&[5]));
            assert!(!is_checked(&leader, 4) && leader.replicas.proposals.pending.is_empty());
        }
    }

    fn purge(leader: &mut LeaderState, holders: &[u32], code: ErrorCode) {
        let change = Change::Purge { holders: holders.to_vec() };
        let proposal = Proposal { chunk: 9, node: 0, change };
        proposal_done(leader, &proposal, Err(code.because("on purpose")), 0);
    }

    #[test]
    fn replicas_of_a_purge_whose_answer_was_lost_are_deleted_when_the_chunk_is_gone() {
        let dead = sealed(&[4, 5]);
        let alive = Chunk { live_bytes: 1, blake3: Bytes::from(vec![1; 32]), ..dead.clone() };
        for (then, deleted) in [(&dead, BTreeSet::from([4, 5])), (&alive, BTreeSet::new())] {
            let (mut leader, _guards) = attended_by(&[4, 5]);
            purge(&mut leader, &[4, 5], ErrorCode::Unavailable);
            leader.update(9, &Records::one(9, Some(then)), Now::default());
            assert!(!is_deleted(&leader, 4) && !is_deleted(&leader, 5), "it is still there");
            leader.update(9, &Records::one(9, None), Now::default());
            let found = [4, 5].into_iter().filter(|node| is_deleted(&leader, *node));
            assert_eq!(found.collect::<BTreeSet<_>>(), deleted);
        }
    }

    #[test]
    fn a_stray_that_is_recorded_while_a_purge_is_pending_is_deleted_with_the_rest() {
        let (mut leader, _guards) = attended_by(&[4, 5]);
        let proposal = Proposal { chunk: 9, node: 0, change: Change::Purge { holders: vec![4] } };
        assert!(leader.replicas.propose(proposal.clone(), 0));
        let with_stray = Chunk { pending_deletion: vec![5], ..sealed(&[4]) };
        leader.update(9, &Records::one(9, Some(&with_stray)), Now::default());
        assert!(!is_deleted(&leader, 4) && !is_deleted(&leader, 5), "the log may refuse the purge");
        proposal_done(&mut leader, &proposal, Ok(Outcome::default()), 0);
        assert!(is_deleted(&leader, 4) && is_deleted(&leader, 5));
    }

    #[test]
    fn a_purge_that_finds_no_chunk_has_been_carried_out_before() {
        let (mut leader, _guards) = attended_by(&[4, 5]);
        purge(&mut leader, &[4], ErrorCode::Unavailable);
        purge(&mut leader, &[5], ErrorCode::ChunkNotFound);
        assert!(is_deleted(&leader, 4) && is_deleted(&leader, 5));
        let (mut leader, _guards) = attended_by(&[4]);
        purge(&mut leader, &[4], ErrorCode::Invalid);
        leader.update(9, &Records::one(9, None), Now::default());
        assert!(!is_deleted(&leader, 4), "it was refused, and whoever purged it then knows who has it");
    }
}
