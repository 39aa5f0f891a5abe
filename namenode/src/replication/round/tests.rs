//! Tests of single rounds, on a leader without a log.

use bytes::Bytes;
use cairn_planner::Node;
use cairn_planner::chunk_health::ChunkView;
use cairn_planner::reconcile::InventoryDiff;
use cairn_proto::ErrorCode;
use cairn_proto::control::OrderResult;
use cairn_proto::fs::{AdminState, ChunkState, Liveness};
use cairn_proto::store::{Chunk, PolicyState, Stripe};
use tokio::sync::{mpsc, oneshot};

use super::order_results::{order_done, proposal_done};
use super::*;
use crate::replication::datanodes::inventory;
use crate::replication::datanodes::kept_replicas::Removal;
use crate::replication::datanodes::orders::OrderKind;
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::registry::Stream;
use crate::replication::datanodes::replicas::BadReplicaCause;
use crate::replication::scans::Source;
use crate::replication::settings::Settings;
use crate::replication::space::compaction::Compactor;

#[test]
fn a_deletion_waits_for_what_is_on_its_way_about_the_replica() {
    let mut leader = LeaderState::new(1, 1, 0, Settings::default());
    let (outgoing, mut order) = mpsc::channel(8);
    let (alive, _displaced) = oneshot::channel();
    let entry = leader.replicas.registry.datanodes.entry(4).or_default();
    entry.stream = Some(Stream { id: 1, outgoing, _alive: alive });
    // The chunk is purged while the proposal to record the digest of one of its replicas is pending.
    let change = Change::Digest(vec![1; 32].into());
    assert!(leader.replicas.propose(Proposal { chunk: 5, node: 4, change }, 0));
    leader.replicas.registry.queue_delete(4, 5, 0);
    leader.replicas.registry.queue_delete(4, 6, 0);
    dispatch(&mut leader.replicas, 0);
    assert!(order.try_recv().is_ok() && order.try_recv().is_err(), "one of them waits");
    leader.replicas.proposals.pending.clear();
    dispatch(&mut leader.replicas, 0);
    assert!(order.try_recv().is_ok() && order.try_recv().is_err());
    assert!(leader.replicas.orders.is_pending(5, 4) && leader.replicas.orders.is_pending(6, 4));
    assert!(leader.replicas.registry.datanodes[&4].deletes.is_empty());
}

/// A leader with one datanode, number 4, that does not read its orders.
fn leader() -> (LeaderState, impl Sized) {
    let mut leader = LeaderState::new(1, 1, 0, Settings::default());
    let (outgoing, order) = mpsc::channel(8);
    let (alive, displaced) = oneshot::channel();
    let entry = leader.replicas.registry.datanodes.entry(4).or_default();
    entry.stream = Some(Stream { id: 1, outgoing, _alive: alive });
    (leader, (order, displaced))
}

fn live_node() -> Node {
    Node {
        liveness: Liveness::Live,
        admin: AdminState::Normal,
        host: String::new(),
        rack: String::new(),
        available: 1 << 40,
        kept: 0,
        capacity: 1 << 40,
        non_replica: 0,
        best_disk: None,
        is_awaited: false,
        has_disks: true,
        classes: Vec::new(),
    }
}

#[test]
fn nothing_is_given_up_for_a_replica_that_may_not_be_there() {
    let (mut leader, _guards) = leader();
    leader.replicas.registry.nodes = [4, 5, 6].map(|id| (id, live_node())).into();
    let hashed = ChunkView { blake3: vec![1; 32].into(), ..ChunkView::default() };
    let bad = ChunkView { wanted: 1, live: true, replicas: vec![4, 5], bad: vec![5], ..hashed.clone() };
    let surplus = ChunkView { wanted: 2, live: true, replicas: vec![4, 5, 6], ..hashed };
    let dropped = ChunkView { wanted: 1, live: true, replicas: vec![5], dropping: vec![4], ..bad.clone() };
    let dropped = ChunkView { bad: vec![], ..dropped };
    // All were read lately, which does not show that they are still there.
    for (chunk, node) in [(9, 4), (10, 4), (10, 5), (10, 6), (11, 5)] {
        let view = ChunkView { replicas: vec![node], ..surplus.clone() };
        leader.replicas.proof_of_kept_replica(chunk, &view, Removal::Replica(0), 0);
        leader.replicas.kept_replicas.verified(chunk, node);
    }
    leader.repair.queue.update(9, bad, &leader.replicas.registry.nodes);
    leader.repair.queue.update(10, surplus, &leader.replicas.registry.nodes);
    leader.repair.queue.update(11, dropped, &leader.replicas.registry.nodes);
    leader.repair.remove_replicas(&mut leader.replicas, |_| None, 0);
    assert!(leader.replicas.proposals.pending.is_empty(), "nobody has said what it has");
    let account = |leader: &mut LeaderState, node| {
        leader.replicas.registry.datanodes.entry(node).or_default().inventory.assume_whole();
    };
    account(&mut leader, 4);
    leader.replicas.queue_check(4, 9, 100, 0);
    leader.repair.remove_replicas(&mut leader.replicas, |_| None, 0);
    assert!(!leader.replicas.proposals.pending.contains(&(9, 5)), "it is in doubt");
    leader.replicas.registry.datanodes.get_mut(&4).unwrap().checks.clear();
    leader.replicas.mark(9, 4, BadReplicaCause::Unfit);
    leader.repair.remove_replicas(&mut leader.replicas, |_| None, 0);
    assert!(!leader.replicas.proposals.pending.contains(&(9, 5)), "it is bad");
    leader.replicas.unmark(9, 4);
    leader.repair.remove_replicas(&mut leader.replicas, |_| None, 0);
    assert!(leader.replicas.proposals.pending.contains(&(9, 5)));
    assert!(
        !leader.replicas.proposals.pending.iter().any(|(chunk, _)| *chunk == 10),
        "only one of the others is there"
    );
    assert!(!leader.replicas.orders.is_pending(11, 4), "5 has said nothing");
    account(&mut leader, 5);
    account(&mut leader, 6);
    leader.repair.remove_replicas(&mut leader.replicas, |_| None, 0);
    assert!(leader.replicas.orders.is_pending(11, 4));
    assert_eq!(leader.replicas.proposals.pending.iter().filter(|(chunk, _)| *chunk == 10).count(), 1);
}

#[test]
fn a_replica_is_in_doubt_until_an_answer_says_how_it_is() {
    let (mut leader, _guards) = leader();
    leader.replicas.registry.datanodes.get_mut(&4).unwrap().inventory.assume_whole();
    let record = Chunk { state: ChunkState::Sealed as i32, length: 7, replicas: vec![4], ..Chunk::default() };
    assert!(leader.replicas.is_confirmed(9, 4, 0));
    leader.replicas.queue_check(4, 9, 7, 0);
    let busy = Some(ErrorCode::Unavailable.because("too many orders wait").into());
    let good = Some(Bytes::from(vec![1; 32]));
    for (now_ms, error, blake3) in [(0, busy, None), (100_000, None, good)] {
        dispatch(&mut leader.replicas, now_ms);
        assert!(leader.replicas.orders.is_pending(9, 4), "it is asked for again");
        assert!(!leader.replicas.is_confirmed(9, 4, now_ms));
        let order = leader.replicas.orders.take_node(4).remove(0);
        let is_over = error.is_none();
        let done =
            OrderResult { error, length: 7, blake3: blake3.unwrap_or_default(), ..OrderResult::default() };
        order_done(&mut leader, order, done, &Records::one(9, Some(&record)), now_ms);
        leader.replicas.proposals.pending.clear();
        assert_eq!(leader.replicas.is_confirmed(9, 4, now_ms + 50_000), is_over);
    }
    // In doubt again while the check is pending: the answer may be older than the doubt.
    leader.replicas.queue_check(4, 9, 7, 200_000);
    dispatch(&mut leader.replicas, 200_000);
    leader.replicas.queue_check(4, 9, 7, 200_000);
    for is_over in [false, true] {
        let order = leader.replicas.orders.take_node(4).remove(0);
        let done = OrderResult { length: 7, blake3: vec![1; 32].into(), ..OrderResult::default() };
        order_done(&mut leader, order, done, &Records::one(9, Some(&record)), 200_000);
        leader.replicas.proposals.pending.clear();
        assert_eq!(leader.replicas.is_confirmed(9, 4, 200_000), is_over);
        dispatch(&mut leader.replicas, 200_000);
    }
}

#[test]
fn an_unfit_replica_that_is_reported_whole_is_asked_about_again() {
    let record = Chunk { state: ChunkState::Sealed as i32, length: 7, replicas: vec![4], ..Chunk::default() };
    let gone = Some(ErrorCode::ChunkNotFound.because("not mounted").into());
    for (fault, error, is_asked, is_cleared) in [
        (BadReplicaCause::Unfit, None, true, true),
        (BadReplicaCause::Unfit, gone, true, false),
        (BadReplicaCause::Corrupt, None, false, false),
    ] {
        let (mut leader, _guards) = leader();
        leader.replicas.mark(9, 4, fault);
        leader.replicas.queue_check(4, 9, 7, 0);
        dispatch(&mut leader.replicas, 0);
        assert!(!leader.replicas.orders.is_pending(9, 4), "nothing speaks for it");
        inventory::act(
            &mut leader.replicas,
            &leader.space,
            4,
            InventoryDiff { recheckable: vec![(9, 7)], ..InventoryDiff::default() },
            0,
        );
        dispatch(&mut leader.replicas, 0);
        assert_eq!(leader.replicas.orders.is_pending(9, 4), is_asked);
        for order in leader.replicas.orders.take_node(4) {
            let done = OrderResult {
                error: error.clone(),
                length: 7,
                blake3: vec![1; 32].into(),
                ..OrderResult::default()
            };
            order_done(&mut leader, order, done, &Records::one(9, Some(&record)), 0);
        }
        assert_eq!(leader.replicas.bad.is_empty(), is_cleared);
        leader.replicas.proposals.pending.clear();
        dispatch(&mut leader.replicas, 100_000);
        assert!(!leader.replicas.orders.is_pending(9, 4), "not in a loop");
    }
}

#[test]
fn a_replica_checked_while_its_chunk_was_purged_is_deleted_even_if_bad() {
    let error = |code: ErrorCode| Some(code.because("on purpose").into());
    for (error, is_deleted) in
        [(None, true), (error(ErrorCode::Corrupt), true), (error(ErrorCode::ChunkNotFound), false)]
    {
        let (mut leader, _guards) = leader();
        leader.replicas.queue_check(4, 9, 7, 0);
        dispatch(&mut leader.replicas, 0);
        let order = leader.replicas.orders.take_node(4).remove(0);
        order_done(
            &mut leader,
            order,
            OrderResult { error, ..OrderResult::default() },
            &Records::one(9, None),
            0,
        );
        assert_eq!(leader.replicas.registry.datanodes[&4].deletes.contains(&9), is_deleted);
    }
}

/// Only its datanode knows of the replica, and the chunk may be purged before the next inventory.
#[test]
fn a_stray_that_could_not_be_dropped_is_asked_about_again() {
    let record = Chunk { state: ChunkState::Sealed as i32, length: 7, replicas: vec![5], ..Chunk::default() };
    for is_turned_away in [false, true] {
        let (mut leader, _guards) = leader();
        leader.replicas.queue_check(4, 9, 7, 0);
        dispatch(&mut leader.replicas, 0);
        let order = leader.replicas.orders.take_node(4).remove(0);
        if is_turned_away {
            leader.replicas.proposals.pending.insert((9, 4));
        }
        let short = OrderResult { length: 3, ..OrderResult::default() };
        order_done(&mut leader, order, short, &Records::one(9, Some(&record)), 0);
        for proposal in std::mem::take(&mut leader.replicas.proposals.outbox) {
            let refused = Err(ErrorCode::NoLeader.because("on purpose"));
            proposal_done(&mut leader, &proposal, refused, 0);
        }
        assert!(leader.replicas.registry.datanodes[&4].inventory.due_ms.is_some(), "{is_turned_away}");
    }
}

#[test]
fn faults_of_chunks_that_are_gone_are_forgotten() {
    let (mut leader, _guards) = leader();
    leader.replicas.mark(9, 4, BadReplicaCause::Corrupt);
    leader.replicas.mark(10, 4, BadReplicaCause::Corrupt);
    leader.update(9, &Records::one(9, None), Now::default());
    assert_eq!(leader.replicas.bad.keys().copied().collect::<Vec<_>>(), [(10, 4)]);
}

/// Runs a round in which none of the chunks exists any more.
fn round(leader: &mut LeaderState) {
    let (request, answered) = begin(leader, Trigger::Timer, Now::default());
    let remembered = request.slices.iter().flat_map(|slice| &slice.sources).flat_map(|source| match source {
        Source::Remembered(ids) => &ids[..],
        _ => &[],
    });
    let records = Records(request.rechecks.iter().chain(remembered).map(|chunk| (*chunk, None)).collect());
    end(leader, Reading { records, ..Reading::default() }, answered, Now::default());
}

#[test]
fn a_replica_that_was_changed_while_its_chunk_was_purged_is_deleted() {
    for change in
        [Change::Drop { bad: false }, Change::Forget, Change::Add { copied: 0, class: Default::default() }]
    {
        let (mut leader, _guards) = leader();
        assert!(leader.replicas.propose(Proposal { chunk: 5, node: 4, change: change.clone() }, 0));
        // The purge was proposed before, and named no replica.
        leader.replicas.mark_answered(5, 4);
        round(&mut leader);
        assert!(leader.replicas.orders.is_pending(5, 4), "its deletion is ordered after {change:?}");
    }
}

#[test]
fn a_purge_that_is_carried_out_after_its_answer_was_lost_leaves_no_replica() {
    let (mut leader, _guards) = leader();
    assert!(leader.space.purges.pending_deletes.insert(5, &[4]));
    let dead = Chunk { state: ChunkState::Sealed as i32, replicas: vec![4], ..Chunk::default() };
    end(
        &mut leader,
        Reading { records: Records::one(5, Some(&dead)), ..Reading::default() },
        vec![],
        Now::default(),
    );
    assert!(!leader.replicas.orders.is_pending(5, 4), "it is still there");
    round(&mut leader);
    assert!(leader.replicas.orders.is_pending(5, 4));
}

#[test]
fn a_deletion_that_takes_long_keeps_the_replica_busy_until_its_stream_ends() {
    let (mut leader, _guards) = leader();
    leader.replicas.registry.queue_delete(4, 5, 0);
    dispatch(&mut leader.replicas, 0);
    time_out_orders(&mut leader, u64::MAX);
    assert!(leader.replicas.is_busy(5, 4), "it may be carried out yet");
    leader.disconnect(4, 0);
    assert!(!leader.replicas.is_busy(5, 4));
}

#[test]
fn a_scrub_that_is_not_answered_is_ordered_again_on_the_next_stream() {
    let (mut leader, _guards) = leader();
    let scrubs = |leader: &LeaderState| leader.replicas.registry.datanodes[&4].scrubs.clone();
    leader.replicas.registry.datanodes.entry(4).or_default().queue_scrub(vec![7]);
    dispatch(&mut leader.replicas, 0);
    assert!(scrubs(&leader).is_empty(), "it was sent");
    leader.disconnect(4, 0);
    leader.replicas.send_scrubs(4, 0);
    assert_eq!(scrubs(&leader), [[7]]);
    (0..100).for_each(|_| leader.replicas.registry.datanodes.entry(4).or_default().queue_scrub(vec![8]));
    assert!(scrubs(&leader).len() < 20 && scrubs(&leader).contains(&vec![]), "all chunks instead");
}

#[test]
fn a_replica_stays_settled_until_its_chunk_is_read() {
    let (mut leader, _guards) = leader();
    let change = Change::Drop { bad: false };
    assert!(leader.replicas.propose(Proposal { chunk: 9_000, node: 4, change }, 0));
    leader.replicas.mark_answered(9_000, 4);
    // More chunks than a round reads, all with lower ids.
    leader.replicas.rechecks.extend(0..6_000);
    round(&mut leader);
    assert!(
        leader.replicas.proposals.pending.contains(&(9_000, 4)),
        "nobody has looked yet whether it is there"
    );
    round(&mut leader);
    assert!(
        !leader.replicas.proposals.pending.contains(&(9_000, 4))
            && leader.replicas.orders.is_pending(9_000, 4)
    );
}

/// A leader with the full datanodes 1 to 4, which have reported their replicas.
fn full_cluster() -> (LeaderState, impl Sized) {
    let mut leader = LeaderState::new(1, 1, 0, Settings::default());
    let guards = [1, 2, 3, 4].map(|id| {
        let ((outgoing, order), (alive, displaced)) = (mpsc::channel(8), oneshot::channel());
        let entry = leader.replicas.registry.datanodes.entry(id).or_default();
        entry.stream = Some(Stream { id: 1, outgoing, _alive: alive });
        entry.inventory.assume_whole();
        leader.replicas.registry.nodes.insert(id, Node { available: 0, ..live_node() });
        (order, displaced)
    });
    (leader, guards)
}

fn used_chunk(replicas: &[u32], replication: u32) -> Chunk {
    let (state, blake3, replicas) = (ChunkState::Sealed as i32, vec![1; 32].into(), replicas.to_vec());
    Chunk { state, length: 7, live_bytes: 7, blake3, replicas, replication, ..Chunk::default() }
}

/// Runs rounds for chunk 9, and returns whether anything is given up. Only a read finds the damage of a replica.
fn gives_up(leader: &mut LeaderState, read: &Records, is_intact: impl Fn(u64, u32) -> bool) -> bool {
    for _ in 0..8 {
        leader.update(9, read, Now::default());
        leader.repair.remove_replicas(&mut leader.replicas, |_| None, 0);
        dispatch(&mut leader.replicas, 0);
        for order in [1, 2, 3, 4].map(|node| leader.replicas.orders.take_node(node)).into_iter().flatten() {
            let error = match order.kind {
                OrderKind::Delete => return true,
                OrderKind::Seal { verify: true, .. } if !is_intact(order.chunk, order.node) => {
                    Some(ErrorCode::Corrupt.because("on purpose").into())
                }
                _ => None,
            };
            let done = OrderResult { error, length: 7, blake3: vec![1; 32].into(), ..OrderResult::default() };
            order_done(leader, order, done, read, 0);
        }
    }
    !leader.replicas.proposals.pending.is_empty()
}

#[test]
fn a_replica_goes_only_after_one_that_stays_was_read() {
    for (what, record, bad) in [
        ("bad, without room for a copy", used_chunk(&[1, 2, 3], 3), Some(3)),
        ("bad, beside enough others", used_chunk(&[1, 2, 3, 4], 3), Some(3)),
        ("surplus", used_chunk(&[1, 2, 3, 4], 3), None),
        ("dropped earlier", Chunk { pending_deletion: vec![4], ..used_chunk(&[1, 2, 3], 3) }, None),
    ] {
        for intact in [None, Some(1), Some(2)] {
            let (mut leader, _guards) = full_cluster();
            bad.into_iter().for_each(|node| leader.replicas.mark(9, node, BadReplicaCause::Corrupt));
            let goes = gives_up(&mut leader, &Records::one(9, Some(&record)), |_, node| intact == Some(node));
            assert_eq!(goes, intact.is_some(), "{what}, intact: {intact:?}");
        }
    }
}

#[test]
fn a_stripe_is_dissolved_only_after_its_data_was_read() {
    let part = |index: u32| {
        let stripe = Some(Stripe { coding: 0x201, index, chunks: vec![9, 10, 11] });
        let live_bytes = if index < 2 { 7 } else { 0 };
        (9 + u64::from(index), Some(Chunk { stripe, live_bytes, ..used_chunk(&[index + 1], 1) }))
    };
    let read = Records((0..3).map(part).collect());
    for damaged in [None, Some(9), Some(10)] {
        let (mut leader, _guards) = full_cluster();
        assert_eq!(gives_up(&mut leader, &read, |chunk, _| damaged != Some(chunk)), damaged.is_none());
    }
}

#[test]
fn a_stale_policy_is_reviewed_only_after_the_last_swap_into_its_chunk() {
    let stale = Chunk { policy_state: PolicyState::Stale as i32, ..used_chunk(&[1, 2, 3], 3) };
    let read = Records([9, 10].map(|id| (id, Some(stale.clone()))).into());
    let range = ScannedRange { from: 0, next: 0, ids: vec![9, 10] };
    let reviewed = |leader: &mut LeaderState| {
        count(leader, Purpose::Repair, &range, &read, &mut BTreeMap::new(), Now::default());
        let proposals = leader.replicas.proposals.outbox.drain(..);
        Vec::from_iter(proposals.filter(|it| matches!(it.change, Change::ReviewPolicy)).map(|it| it.chunk))
    };

    let (mut leader, _guards) = leader();
    leader.space.compactor = Compactor::filling(9);
    assert_eq!(reviewed(&mut leader), [10]);

    leader.space.compactor = Compactor::default();
    assert_eq!(reviewed(&mut leader), [9]);
}
