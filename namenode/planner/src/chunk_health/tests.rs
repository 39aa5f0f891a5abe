use cairn_proto::fs::AdminState;

use super::*;

fn nodes(states: &[Liveness]) -> Nodes {
    let node = |liveness| Node {
        liveness,
        admin: AdminState::Normal,
        host: String::new(),
        rack: "r".into(),
        available: 100 << 30,
        kept: 0,
        capacity: 200 << 30,
        non_replica: 0,
        best_disk: None,
        is_awaited: false,
        has_disks: true,
        classes: Vec::new(),
    };
    (1..).zip(states.iter().map(|liveness| node(*liveness))).collect()
}

fn chunk(replicas: &[u32]) -> ChunkView {
    ChunkView { length: 100, wanted: 3, live: true, replicas: replicas.to_vec(), ..ChunkView::default() }
}

use Liveness::{Dead, Live, Suspect, Unknown};

#[test]
fn three_live_replicas_are_fine() {
    assert!(evaluate(&chunk(&[1, 2, 3]), &nodes(&[Live, Live, Live])).is_fine());
    assert!(evaluate(&chunk(&[1, 2, 3]), &nodes(&[Live, Unknown, Unknown])).is_fine());
}

#[test]
fn a_chunk_is_beyond_repair_only_if_no_other_datanode_may_bring_it_back() {
    let is_lost = |nodes: &Nodes| is_beyond_repair(&chunk(&[1, 2]), nodes, 1);
    for other in [Live, Unknown, Suspect, Dead] {
        assert!(!is_lost(&nodes(&[Dead, other])), "{other:?}");
    }

    for (other, expected) in [(Suspect, false), (Dead, true)] {
        let mut nodes = nodes(&[Dead, other]);
        nodes.get_mut(&2).unwrap().admin = AdminState::Decommissioning;
        assert_eq!(is_lost(&nodes), expected, "{other:?}");
    }
}

#[test]
fn two_live_wait_for_dead_and_one_live_does_not() {
    let lack = |states: &[Liveness]| evaluate(&chunk(&[1, 2, 3]), &nodes(states)).lack;
    assert_eq!(lack(&[Live, Live, Suspect]), 0);
    assert_eq!(lack(&[Live, Live, Dead]), 1);
    assert_eq!(lack(&[Live, Suspect, Suspect]), 2);
    assert_eq!(lack(&[Live, Suspect, Dead]), 2);
}

#[test]
fn a_coded_chunk_is_restored_once_its_datanode_is_dead() {
    let coded = ChunkView { wanted: 1, stripe: Some(Stripe::default()), ..chunk(&[1]) };
    let actions = |state| evaluate(&coded, &nodes(&[state, Live]));
    assert!(actions(Live).is_fine() && actions(Suspect).is_fine(), "a reboot starts no repair");
    assert!(actions(Dead).restore && !actions(Dead).missing);
}

#[test]
fn a_chunk_nobody_holds_is_missing_and_suspects_are_not_nobody() {
    let actions = evaluate(&chunk(&[1, 2]), &nodes(&[Dead, Dead]));
    assert!(actions.missing);
    assert!(!evaluate(&chunk(&[1, 2]), &nodes(&[Suspect, Dead])).missing);
    assert!(evaluate(&ChunkView { bad: vec![1], ..chunk(&[1, 2]) }, &nodes(&[Live, Dead])).missing);
}

#[test]
fn a_dead_chunk_needs_nothing() {
    let garbage = ChunkView { live: false, ..chunk(&[1]) };
    assert!(evaluate(&garbage, &nodes(&[Dead])).is_fine());
}

#[test]
fn leaving_nodes_are_sources_but_not_counted_and_give_up_first() {
    let mut five = nodes(&[Live; 5]);
    five.get_mut(&1).unwrap().admin = AdminState::Decommissioning;
    let actions = evaluate(&chunk(&[1, 2, 3]), &five);
    assert_eq!((actions.lack, actions.survivors, actions.surplus), (1, 3, None));
    assert!(actions.is_moving && actions.obstacle.is_none());
    assert!(!evaluate(&chunk(&[1, 2]), &five).is_moving, "it lacks a replica in any case");
    assert_eq!(chunk(&[1, 2, 3]).sources(&five), [1, 2, 3]);
    assert_eq!(evaluate(&chunk(&[1, 2, 3, 4]), &five).surplus, Some(1));
}

#[test]
fn a_node_in_maintenance_is_counted_and_gets_nothing_new() {
    let mut four = nodes(&[Live, Live, Suspect, Live]);
    four.get_mut(&3).unwrap().admin = AdminState::Maintenance;
    assert_eq!(evaluate(&chunk(&[1, 2, 3]), &four).lack, 0);
    assert!(!four[&3].takes_replicas());
    four.get_mut(&2).unwrap().liveness = Dead;
    assert_eq!(evaluate(&chunk(&[1, 2, 3]), &four).lack, 2, "down to its last");
    four.values_mut().for_each(|node| node.liveness = Live);
    assert_eq!(evaluate(&chunk(&[1, 2, 3, 4]), &four).lack, 0);
    assert!(evaluate(&chunk(&[1, 2, 3, 4]), &four).surplus.is_some());
}

#[test]
fn surplus_counts_only_nodes_heard_just_now() {
    let four = |last| evaluate(&chunk(&[1, 2, 3, 4]), &nodes(&[Live, Live, Live, last])).surplus;
    assert!(four(Live).is_some());
    assert_eq!(four(Suspect), None);
    assert_eq!(four(Unknown), None);
    assert_eq!(four(Dead), None);
}

#[test]
fn surplus_goes_from_the_crowded_rack_and_there_from_the_fullest_node() {
    let mut four = nodes(&[Live; 4]);
    four.get_mut(&1).unwrap().rack = "other".into();
    four.get_mut(&1).unwrap().available = 0;
    four.get_mut(&3).unwrap().available = 1;
    assert_eq!(evaluate(&chunk(&[1, 2, 3, 4]), &four).surplus, Some(3));
}

#[test]
fn surplus_of_many_chunks_goes_from_all_nodes_alike() {
    let four = nodes(&[Live; 4]);
    let mut given_up = [0; 5];
    for n in 0..400_u64 {
        let blake3 = Bytes::copy_from_slice(&n.wrapping_mul(0x0123_4567_89ab_cdef).to_be_bytes());
        let surplus = evaluate(&ChunkView { blake3, ..chunk(&[1, 2, 3, 4]) }, &four).surplus;
        given_up[surplus.unwrap() as usize] += 1;
    }
    assert!(given_up[1..].iter().all(|count| *count > 50), "{given_up:?}");
}

#[test]
fn parts_of_a_stripe_that_share_a_datanode_separate_when_another_one_is_free() {
    let stripe = Some(Stripe::default());
    let later = ChunkView { wanted: 1, stripe, avoid: vec![1, 2], earlier: vec![1], ..chunk(&[1]) };
    let actions = evaluate(&later, &nodes(&[Live; 3]));
    assert!(actions.is_crowded && actions.is_moving && actions.lack == 1 && actions.obstacle.is_none());
    assert!(evaluate(&later, &nodes(&[Live; 2])).is_fine(), "there is no better place");
    assert!(evaluate(&later, &nodes(&[Live, Live, Dead])).is_fine());
    let earlier = ChunkView { earlier: vec![], ..later.clone() };
    assert!(evaluate(&earlier, &nodes(&[Live; 3])).is_fine(), "the other one moves");
    let copied = ChunkView { replicas: vec![1, 3], ..later };
    let actions = evaluate(&copied, &nodes(&[Live; 3]));
    assert_eq!((actions.lack, actions.surplus), (0, Some(1)));
}

#[test]
fn a_chunk_that_cannot_be_repaired_says_why() {
    let mut four = nodes(&[Live, Live, Live, Dead]);
    let obstacle = |nodes: &Nodes| evaluate(&chunk(&[1, 2]), nodes).obstacle;
    assert_eq!(obstacle(&four), None);
    four.get_mut(&3).unwrap().available = 0;
    assert_eq!(obstacle(&four), Some(Obstacle::Space));
    four.get_mut(&3).unwrap().admin = AdminState::Maintenance;
    assert_eq!(obstacle(&four), Some(Obstacle::Datanodes));
    let more = ChunkView { wanted: 5, ..chunk(&[1, 2, 3]) };
    assert_eq!(evaluate(&more, &nodes(&[Live; 3])).obstacle, Some(Obstacle::Datanodes));
}

#[test]
fn a_bad_replica_goes_when_enough_good_ones_are_there() {
    let bad = ChunkView { bad: vec![2], ..chunk(&[1, 2]) };
    let lacking = evaluate(&bad, &nodes(&[Live, Live]));
    assert_eq!((lacking.drop_bad, lacking.lack, lacking.survivors), (None, 2, 1));
    let enough = ChunkView { wanted: 1, ..bad.clone() };
    assert_eq!(evaluate(&enough, &nodes(&[Live, Live])).drop_bad, Some(2));
    assert_eq!(evaluate(&enough, &nodes(&[Suspect, Live])).drop_bad, None);
}

#[test]
fn a_bad_replica_makes_room_where_there_is_no_other() {
    let bad = ChunkView { bad: vec![2], ..chunk(&[1, 2]) };
    let mut full = nodes(&[Live, Live]);
    full.values_mut().for_each(|node| node.available = 1000);
    assert_eq!(evaluate(&bad, &full).drop_bad, Some(2));
    let mut reserved = nodes(&[Live, Live]);
    reserved.values_mut().for_each(|node| node.kept = node.available);
    assert_eq!(evaluate(&bad, &reserved).drop_bad, Some(2), "repair may not use the space of compaction");
    let mut with_another = nodes(&[Live, Live, Live]);
    with_another.get_mut(&2).unwrap().available = 0;
    assert_eq!(evaluate(&bad, &with_another).drop_bad, None);
    full.get_mut(&1).unwrap().liveness = Suspect;
    assert_eq!(evaluate(&bad, &full).drop_bad, None, "nobody good was heard just now");
}

#[test]
fn bad_replicas_go_one_after_the_other() {
    let all = nodes(&[Live, Live, Dead, Live, Live]);
    let bad = ChunkView { wanted: 1, bad: vec![3, 1, 2], ..chunk(&[1, 2, 3, 4]) };
    assert_eq!(evaluate(&bad, &all).drop_bad, Some(1));
    let going = ChunkView { dropping: vec![5], ..bad.clone() };
    assert_eq!(evaluate(&going, &all).drop_bad, None, "one is on its way out");
    let waits_for_the_dead = ChunkView { dropping: vec![3], bad: vec![1, 2], ..bad };
    assert_eq!(evaluate(&waits_for_the_dead, &all).drop_bad, Some(1));
}

#[test]
fn a_chunk_whose_replicas_are_all_bad_is_put_together_from_them() {
    let bad = ChunkView { bad: vec![1, 2, 3], ..chunk(&[1, 2, 3]) };
    let actions = evaluate(&bad, &nodes(&[Live, Live, Live]));
    assert!(actions.missing && actions.salvage);
    assert_eq!((actions.lack, actions.drop_bad, actions.survivors), (3, None, 0));
    assert!(!evaluate(&bad, &nodes(&[Dead, Dead, Dead])).salvage);
    let some = ChunkView { bad: vec![1, 3], ..chunk(&[1, 2, 3, 4]) };
    assert_eq!(some.sources(&nodes(&[Live, Suspect, Dead, Live])), [4, 2, 1]);
}

#[test]
fn a_bad_or_dropped_replica_is_the_last_source() {
    let given_up = ChunkView { bad: vec![1], dropping: vec![2], ..chunk(&[1]) };
    let actions = evaluate(&given_up, &nodes(&[Live, Live, Live]));
    assert!(actions.missing && actions.salvage);
    assert!(actions.delete.is_empty(), "nobody has it good");
    assert_eq!(given_up.sources(&nodes(&[Live, Live])), [1, 2]);
    assert_eq!(ChunkView { bad: vec![], ..given_up.clone() }.sources(&nodes(&[Suspect, Live])), [1, 2]);
    assert!(evaluate(&given_up, &nodes(&[Dead, Live])).salvage);
    assert!(!evaluate(&given_up, &nodes(&[Dead, Dead])).salvage);
}

#[test]
fn only_good_replicas_that_somebody_vouches_for_back_a_loss() {
    let some = ChunkView { bad: vec![3], ..chunk(&[1, 2, 3, 4, 5]) };
    let all = nodes(&[Live, Live, Live, Suspect, Live]);
    assert_eq!(some.confirmed_elsewhere(&all, 3, |_| true), 3);
    assert_eq!(some.confirmed_elsewhere(&all, 1, |_| true), 2);
    assert_eq!(some.confirmed_elsewhere(&all, 1, |node| node == 5), 1);
}

#[test]
fn dropped_replicas_are_deleted_only_while_a_good_one_is_live() {
    let dropped = ChunkView { dropping: vec![4], ..chunk(&[1]) };
    assert_eq!(evaluate(&dropped, &nodes(&[Live, Dead, Dead, Live])).delete, [4]);
    assert!(evaluate(&dropped, &nodes(&[Dead, Dead, Dead, Live])).delete.is_empty());
    assert!(evaluate(&dropped, &nodes(&[Live, Dead, Dead, Dead])).delete.is_empty(), "nobody to tell");
}

/// Returns part `index` of an ec-2+1 stripe whose parts are on these datanodes.
fn part(index: usize, homes: [u32; 3]) -> ChunkView {
    let others: Vec<u32> = (0..3).filter(|other| *other != index).map(|other| homes[other]).collect();
    ChunkView {
        wanted: 1,
        replication: 2,
        stripe: Some(Stripe { coding: 0x201, index: index as u32, chunks: vec![1, 2, 3] }),
        earlier: homes[..index].to_vec(),
        others: others.iter().map(|node| OtherPart { good: vec![*node], ..OtherPart::default() }).collect(),
        avoid: others,
        only_for_stripe: index == 2,
        ..chunk(&[homes[index]])
    }
}

#[test]
fn more_losses_than_parity_are_missing_and_the_rest_gets_replicas() {
    let four = nodes(&[Dead, Live, Dead, Live]);
    let [lost, left, parity] = [0, 1, 2].map(|index| evaluate(&part(index, [1, 2, 3]), &four));
    assert!(lost.missing && !lost.restore && !lost.salvage);
    assert!(left.lack == 1 && left.is_exposed && !left.missing);
    assert!(parity.is_fine(), "no file has bytes in it");
    let copied = ChunkView { replicas: vec![2, 4], ..part(1, [1, 2, 3]) };
    assert!(evaluate(&copied, &four).is_fine());
    assert!(evaluate(&copied, &nodes(&[Live; 4])).surplus.is_some(), "the stripe is back");
}

#[test]
fn a_stripe_with_damage_in_too_many_parts_is_still_restored() {
    let mut damaged = ChunkView { bad: vec![1], ..part(0, [1, 2, 3]) };
    damaged.others[0] = OtherPart { bad: vec![2], ..OtherPart::default() };
    let actions = evaluate(&damaged, &nodes(&[Live; 3]));
    assert!(actions.missing && actions.restore);
    assert!(evaluate(&damaged, &nodes(&[Dead, Live, Live])).restore);
    assert!(!evaluate(&damaged, &nodes(&[Dead, Dead, Live])).restore);
}

#[test]
fn parts_that_have_to_share_a_datanode_are_reported_with_the_reason() {
    let actions = evaluate(&part(1, [1, 2, 2]), &nodes(&[Live, Live, Dead]));
    assert!(actions.is_exposed && actions.obstacle == Some(Obstacle::Datanodes));
    let actions = evaluate(&part(1, [1, 2, 2]), &nodes(&[Live; 3]));
    assert!(actions.is_exposed && actions.obstacle.is_none());
}

#[test]
fn whatever_a_stripe_lacks_is_counted_and_under_repair() {
    for case in 0..3_usize.pow(3) * 8 {
        let homes = [0, 1, 2].map(|part| (case / 8 / 3_usize.pow(part) % 3 + 1) as u32);
        let state = |node: usize| if case >> node & 1 == 1 { Dead } else { Live };
        let nodes = nodes(&[state(0), state(1), state(2), Live, Live]);
        let is_left = |node: u32| nodes[&node].liveness != Dead;
        let mut queue = crate::repair_queue::RepairQueue::default();
        (0..3).for_each(|index| drop(queue.update(index as u64, part(index, homes), &nodes)));
        let data = [0, 1].map(|index| part(index, homes).redundancy(is_left));
        let unreadable = data.iter().filter(|chunk| chunk.survives.is_none()).count();
        let weak = data.iter().filter(|chunk| !chunk.is_enough).count();
        assert_eq!(queue.totals().missing, unreadable as u64, "{case}");
        assert!(queue.totals().under_replicated >= weak as u64, "{case}");
        assert_eq!(queue.totals().under_replicated == 0, weak == 0, "{case}");
        let is_at_work = [true, false].map(|danger| queue.restores(danger, 0).count()).iter().sum::<usize>()
            + queue.repairs((0, 0)).count()
            > 0;
        assert_eq!(is_at_work, weak > unreadable, "{case}");
    }
}

#[test]
fn maintenance_delays_copies_but_hides_no_unreadable_chunk() {
    let away = |count: usize| {
        let mut four = nodes(&[Live; 4]);
        for node in four.values_mut().take(count) {
            node.liveness = Dead;
            node.admin = AdminState::Maintenance;
            node.is_awaited = true;
        }
        four
    };
    let [one, two, all] = [1, 2, 3].map(|count| evaluate(&chunk(&[1, 2, 3]), &away(count)));
    assert!(one.is_fine());
    assert!(two.lack == 2 && !two.waits && !two.missing);
    assert!(all.missing);

    let [one, two] = [1, 2].map(|count| evaluate(&part(0, [1, 2, 3]), &away(count)));
    assert!(one.restore && !one.missing, "its only parity is used up");
    assert!(two.missing);
}
