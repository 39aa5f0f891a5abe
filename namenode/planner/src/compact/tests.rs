use cairn_proto::store::{ChunkTiers, Tier};

use super::*;
use crate::ClassSpace;

const POLICY: Policy = Policy { live_percent: 50, chunk_size: 1000, quiet_ms: 100, is_pressed: false };

fn nodes(count: u32) -> Nodes {
    Node::live(count)
}

fn sealed(length: u64, live: u64) -> Chunk {
    Chunk {
        state: ChunkState::Sealed as i32,
        length,
        live_bytes: live,
        replication: 3,
        replicas: vec![1, 2, 3],
        blake3: vec![0; 32].into(),
        ..Chunk::default()
    }
}

impl Candidates {
    fn note(&mut self, id: u64, chunk: &Chunk, policy: Policy, now_ms: u64) {
        let usage = Usage::new(chunk.live_bytes, chunk.length);
        self.update((id, chunk), usage, policy, Scarcity::default(), now_ms);
    }
}

fn filed(chunks: &[(u64, Chunk)]) -> Candidates {
    let mut candidates = Candidates::default();
    chunks.iter().for_each(|(id, chunk)| candidates.note(*id, chunk, POLICY, 0));
    candidates
}

fn planned(candidates: &Candidates, nodes: &Nodes) -> Vec<Vec<u64>> {
    let failures = Backoff::default();
    let context = PlanContext {
        nodes,
        is_bad: &|_, _| false,
        is_busy: &|_| false,
        failures: &failures,
        lent: &BTreeMap::new(),
        groups: 100,
        now_ms: 100,
    };
    plan(candidates, POLICY, context).into_iter().map(|group| group.sources).collect()
}

#[test]
fn sparse_chunks_go_together_as_far_as_they_fit_and_full_ones_stay() {
    let candidates = filed(&[
        (1, sealed(1000, 499)),
        (2, sealed(1000, 500)),
        (3, sealed(1000, 400)),
        (4, sealed(1000, 0)),
        (5, Chunk { state: ChunkState::Open as i32, ..sealed(1000, 1) }),
        (6, Chunk { blake3: Default::default(), ..sealed(1000, 1) }),
        (7, sealed(1000, 101)),
    ]);
    assert_eq!(planned(&candidates, &nodes(4)), [vec![7, 3, 1]]);
    assert_eq!(planned(&filed(&[(9, sealed(1000, 1))]), &nodes(4)), [vec![9]]);
}

#[test]
fn a_chunk_on_a_full_class_is_compacted_with_less_garbage() {
    let mut candidates = filed(&[(1, sealed(1000, 700))]);
    candidates.update((2, &sealed(1000, 700)), Usage::new(700, 1000), POLICY, Scarcity::greatest(), 0);
    assert_eq!(planned(&candidates, &nodes(4)), [vec![2]]);
}

#[test]
fn small_chunks_wait_for_company_and_no_byte_is_copied_for_less_than_a_doubling() {
    let few: Vec<_> = (1..=7).map(|id| (id, sealed(10, 10))).collect();
    assert!(planned(&filed(&few), &nodes(4)).is_empty());
    let mut more: Vec<_> = (1..=8).map(|id| (id, sealed(10, 10))).collect();
    more.push((20, sealed(240, 240)));
    assert_eq!(planned(&filed(&more), &nodes(4)), [(1..=8).collect::<Vec<_>>()]);
    let large: Vec<_> = (1..=3).map(|id| (id, sealed(200, 200))).collect();
    assert_eq!(planned(&filed(&large), &nodes(4)), [vec![1, 2, 3]]);
}

#[test]
fn thousands_of_tiny_chunks_end_as_a_few_and_no_byte_moves_often() {
    let mut chunks: BTreeMap<u64, Chunk> = (1..=3000).map(|id| (id, sealed(2, 2))).collect();
    let mut moved: BTreeMap<u64, u32> = BTreeMap::new();
    let mut next = 10_000;
    for _ in 0..100 {
        let all: Vec<_> = chunks.clone().into_iter().collect();
        let groups = planned(&filed(&all), &nodes(4));
        if groups.is_empty() {
            break;
        }
        for sources in groups {
            let gone: Vec<(u64, Chunk)> =
                sources.iter().map(|id| (*id, chunks.remove(id).unwrap())).collect();
            let length: u64 = gone.iter().map(|(_, chunk)| chunk.length).sum();
            let most = gone.iter().map(|(id, _)| moved.get(id).copied().unwrap_or(0)).max().unwrap();
            assert!(gone.iter().all(|(_, chunk)| chunk.length * 2 <= length));
            moved.insert(next, most + 1);
            chunks.insert(next, sealed(length, length));
            next += 1;
        }
    }
    assert!(chunks.len() <= 16, "{} chunks", chunks.len());
    assert_eq!(chunks.values().map(|chunk| chunk.length).sum::<u64>(), 6000);
    assert!(moved.values().all(|times| *times <= 10), "{moved:?}");
}

#[test]
fn chunks_that_change_wait_longer_but_not_for_ever() {
    let nodes = nodes(4);
    let failures = Backoff::default();
    let mut candidates = Candidates::default();
    let mut taken_at = None;
    for now_ms in (0..2000).step_by(50) {
        candidates.note(1, &sealed(1000, 400 - now_ms / 50), POLICY, now_ms);
        let context = PlanContext {
            nodes: &nodes,
            is_bad: &|_, _| false,
            is_busy: &|_| false,
            failures: &failures,
            lent: &BTreeMap::new(),
            groups: 1,
            now_ms,
        };
        if !plan(&candidates, POLICY, context).is_empty() {
            taken_at = Some(now_ms);
            break;
        }
    }
    assert_eq!(taken_at, Some(1000));
}

#[test]
fn endangered_bad_and_busy_chunks_are_left_to_repair() {
    let short = Chunk { replicas: vec![1, 2], ..sealed(1000, 1) };
    let candidates = filed(&[(1, short.clone())]);
    assert!(planned(&candidates, &nodes(4)).is_empty(), "repair can make a third replica");
    assert_eq!(planned(&candidates, &nodes(2)), [vec![1]], "nobody can");
    let candidates = filed(&[(1, sealed(1000, 1)), (2, sealed(1000, 1)), (3, sealed(1000, 1))]);
    let (nodes, mut failures) = (nodes(4), Backoff::default());
    failures.fail(3, 0, 100);
    let context = PlanContext {
        nodes: &nodes,
        is_bad: &|chunk, node| (chunk, node) == (1, 2),
        is_busy: &|chunk| chunk == 2,
        failures: &failures,
        lent: &BTreeMap::new(),
        groups: 9,
        now_ms: 100,
    };
    assert!(plan(&candidates, POLICY, context).is_empty());
}

#[test]
fn a_defragmentation_needs_sound_sources_and_room_and_pays_for_whole_blocks() {
    let piece = |chunk, offset, length| ChunkPiece { chunk, offset, length, new_offset: 0 };
    let pieces = vec![piece(1, 0, 100), piece(2, 65_500, 100), piece(1, 500, 100)];
    assert_eq!(bytes_read(&pieces), 3 * 65_536);
    let elsewhere = Chunk { replicas: vec![2, 3, 4], ..sealed(70_000, 70_000) };
    let defragmentation =
        Defragmentation { pieces, sources: [(1, sealed(1000, 1000)), (2, elsewhere)].into() };
    let (mut nodes, failures) = (nodes(4), Backoff::default());
    let planned = |nodes: &Nodes, bad: (u64, u32)| {
        let is_bad = &|chunk, node| (chunk, node) == bad;
        let context = PlanContext {
            nodes,
            is_bad,
            is_busy: &|_| false,
            failures: &failures,
            lent: &BTreeMap::new(),
            groups: 1,
            now_ms: 0,
        };
        plan_defragmentation(&defragmentation, context).map(|(group, _)| group)
    };
    let expected = Group {
        sources: vec![1, 2],
        holders: vec![1, 2, 3, 4],
        bytes: 300,
        replication: 3,
        needed: 3,
        spares_dead: false,
        is_degraded: false,
        classes: Classes::default(),
        is_split: false,
    };
    assert_eq!(planned(&nodes, (0, 0)), Some(expected));
    assert_eq!(planned(&nodes, (2, 4)), None);
    let mut two = nodes.clone();
    [1, 4].iter().for_each(|node| two.get_mut(node).unwrap().liveness = Liveness::Dead);
    assert_eq!(planned(&two, (0, 0)), None);
    nodes.values_mut().for_each(|node| node.available = 299);
    assert_eq!(planned(&nodes, (0, 0)), None);
}

#[test]
fn replications_do_not_mix() {
    let two = Chunk { replication: 2, replicas: vec![1, 2], ..sealed(1000, 100) };
    let candidates = filed(&[(1, sealed(1000, 100)), (2, two)]);
    assert_eq!(planned(&candidates, &nodes(4)), [vec![2], vec![1]]);
}

#[test]
fn nearly_full_disks_are_emptied_in_small_steps() {
    let candidates = filed(&[(1, sealed(1000, 300)), (2, sealed(1000, 200)), (3, sealed(1000, 100))]);
    let mut nodes = nodes(4);
    for node in [1, 2] {
        nodes.get_mut(&node).unwrap().available = 250;
    }
    assert_eq!(planned(&candidates, &nodes), [vec![3], vec![2]]);
    nodes.values_mut().for_each(|node| node.available = 0);
    assert!(planned(&candidates, &nodes).is_empty());
}

#[test]
fn candidates_that_were_purged_are_removed() {
    let mut candidates = filed(&[(1, sealed(10, 1)), (5, sealed(10, 1)), (9, sealed(10, 1))]);
    candidates.forget(1);
    assert_eq!(candidates.ids(0).collect::<Vec<_>>(), [5, 9]);
    candidates.note(5, &sealed(10, 0), POLICY, 1);
    assert_eq!(candidates.count(), 1);
}

#[test]
fn gatherers_are_near_the_bytes_unless_that_crowds_a_rack() {
    let mut nodes = nodes(4);
    nodes.get_mut(&4).unwrap().rack = "other".into();
    let group = Group { holders: vec![1, 2], ..Group::default() };
    for seed in 0..20 {
        let choose = |holders: &[u32], may: Filter<'_>, is_free: Filter<'_>| {
            choose_gatherer(StorageClass::NONE, &nodes, &group, holders, 10, seed, (may, is_free)).unwrap()
        };
        let first = choose(&[], &|_| true, &|_| true).free().unwrap();
        assert!(group.holders.contains(&first));
        assert_eq!(choose(&[first], &|_| true, &|_| true), Target::Free(4));
        assert_eq!(choose(&[first], &|_| true, &|node| node != 4), Target::Busy);
        assert_eq!(choose(&[], &|node| node == 3, &|_| true), Target::Free(3));
    }
}

#[test]
fn compaction_moves_no_bytes_from_a_large_disk_to_small_ones() {
    let mut nodes = nodes(4);
    nodes.values_mut().zip([10, 10, 12, 30]).for_each(|(node, gib)| node.available = gib << 30);
    let group = Group { holders: vec![1, 2, 3, 4], needed: 3, ..Group::default() };
    for seed in 0..50 {
        let choose = |holders: &[u32], may: Filter<'_>, is_free: Filter<'_>| {
            choose_gatherer(StorageClass::NONE, &nodes, &group, holders, 10, seed, (may, is_free)).unwrap()
        };
        assert_eq!(choose(&[1, 2], &|_| true, &|_| true), Target::Free(4));
        assert_eq!(choose(&[1, 2], &|_| true, &|node| node != 4), Target::Busy);
        assert_eq!(choose(&[1, 2], &|node| node != 4, &|_| true), Target::Free(3), "it has failed there");
    }
}

/// Returns datanodes that have only their reserve left.
fn full(count: u32, kept: u64) -> Nodes {
    nodes(count).into_iter().map(|(id, node)| (id, Node { available: kept, kept, ..node })).collect()
}

/// Returns the sources and the needed replicas of each group that a full cluster begins.
fn pressed(chunks: &[Chunk], nodes: &Nodes, lent: u64) -> Vec<(Vec<u64>, usize)> {
    let (policy, mut candidates) = (POLICY.pressed(), Candidates::default());
    (1..).zip(chunks).for_each(|(id, chunk)| candidates.note(id, chunk, policy, 0));
    let (failures, lent) = (&Backoff::default(), &[(1, lent)].into());
    let context = PlanContext {
        nodes,
        is_bad: &|_, _| false,
        is_busy: &|_| false,
        failures,
        lent,
        groups: 9,
        now_ms: 100,
    };
    plan(&candidates, policy, context).into_iter().map(|group| (group.sources, group.needed)).collect()
}

#[test]
fn a_full_cluster_takes_the_most_garbage_first_and_borrows_no_more_than_its_reserve() {
    let chunks = [980, 900, 950, 1000].map(|live| sealed(1000, live));
    assert_eq!(pressed(&chunks, &full(3, 9000), 0).len(), 3);
    assert_eq!(pressed(&chunks, &full(3, 2000), 0), [(vec![2], 3), (vec![3], 3)]);
    assert_eq!(pressed(&chunks, &full(3, 2000), 1500), []);
}

#[test]
fn only_a_full_cluster_does_without_a_dead_datanode_and_never_with_one_replica() {
    let (chunks, mut nodes) = ([sealed(1000, 300)], full(3, 2000));
    nodes.get_mut(&3).unwrap().liveness = Liveness::Suspect;
    assert_eq!(pressed(&chunks, &nodes, 0), []);
    nodes.get_mut(&3).unwrap().liveness = Liveness::Dead;
    assert_eq!(pressed(&chunks, &nodes, 0), [(vec![1], 2)]);
    assert!(planned(&filed(&[(1, chunks[0].clone())]), &nodes).is_empty());
    nodes.get_mut(&2).unwrap().liveness = Liveness::Dead;
    assert_eq!(pressed(&chunks, &nodes, 0), []);
}

#[test]
fn no_stripe_is_begun_that_cannot_be_finished() {
    let parts = [0, 1].map(|index| {
        let stripe = Some(cairn_proto::store::Stripe { coding: 0x201, index, chunks: vec![1, 2, 3] });
        Chunk { stripe, coding: 0x201, replication: 2, replicas: vec![index + 1], ..sealed(1000, 800) }
    });
    assert_eq!(pressed(&parts, &full(3, 1600), 0), [(vec![1], 2), (vec![2], 2)]);
    assert_eq!(pressed(&parts, &full(3, 1500), 0), []);
}

#[test]
fn a_stripe_that_cannot_be_coded_again_goes_only_if_its_replicas_are_smaller() {
    let goes = |live, datanodes| {
        let stripe = Some(cairn_proto::store::Stripe { coding: 0x402, index: 0, chunks: (1..=6).collect() });
        let part = Chunk { stripe, coding: 0x402, replicas: vec![1], ..sealed(1000, live) };
        !pressed(&[part], &full(datanodes, 9000), 0).is_empty()
    };
    assert_eq!([goes(500, 6), goes(500, 5), goes(400, 5)], [true, false, true]);
}

#[test]
fn beside_a_dead_datanode_a_stripe_gets_its_lost_part_first_and_stays_coded() {
    let (policy, mut nodes) = (POLICY.pressed(), full(6, 9000));
    nodes.get_mut(&6).unwrap().liveness = Liveness::Dead;
    let context = PlanContext {
        nodes: &nodes,
        is_bad: &|_, _| false,
        is_busy: &|_| false,
        failures: &Backoff::default(),
        lent: &BTreeMap::new(),
        groups: 9,
        now_ms: 100,
    };
    let planned = |live, holders: [u32; 4]| {
        let mut candidates = Candidates::default();
        for (index, node) in (0..).zip(holders) {
            let stripe = Some(cairn_proto::store::Stripe { coding: 0x402, index, chunks: (0..6).collect() });
            let part = Chunk { stripe, coding: 0x402, replicas: vec![node], ..sealed(1000, live) };
            candidates.note(index.into(), &part, policy, 0);
        }
        let groups = plan(&candidates, policy, context);
        assert!(groups.iter().all(|group| group.is_degraded && group.needed == 3));
        (groups.len(), Vec::from_iter(awaited_parts(&candidates, policy, context)))
    };
    assert_eq!(planned(800, [1, 2, 3, 6]), (0, vec![3]));
    assert_eq!(planned(800, [1, 2, 3, 1]), (4, vec![]));
    assert_eq!(planned(850, [1, 2, 3, 6]), (0, vec![]), "six new parts would be larger than five old ones");
}

#[test]
fn garbage_is_not_promised_while_the_bytes_around_it_have_no_room() {
    let frees = |chunk: &Chunk, kept| POLICY.pressed().frees(chunk, Usage::new(600, 1000), &full(6, kept));
    assert_eq!([599, 600].map(|kept| frees(&sealed(1000, 600), kept)), [false, true]);
    let stripe = Some(cairn_proto::store::Stripe { coding: 0x402, index: 0, chunks: (0..6).collect() });
    let part = Chunk { stripe, coding: 0x402, replicas: vec![1], ..sealed(1000, 600) };
    assert_eq!([1599, 1600].map(|kept| frees(&part, kept)), [false, true]);
}

#[test]
fn chunks_of_different_classes_are_not_joined() {
    let on = |class| Chunk { classes: Some(Classes::new(class, StorageClass::NONE)), ..sealed(1000, 100) };
    let chunks = [on(StorageClass::SSD), on(StorageClass::HDD), on(StorageClass::SSD), sealed(1000, 100)];
    let mut groups = planned(&filed(&Vec::from_iter((1..).zip(chunks))), &nodes(4));
    groups.sort();
    assert_eq!(groups, [vec![1, 3], vec![2], vec![4]]);
}

#[test]
fn divided_chunks_are_split_last_and_not_in_a_full_cluster() {
    let divided = |live| {
        let tiers = ChunkTiers { leaving: Some(Tier::default()), is_mixed: true, ..ChunkTiers::default() };
        Chunk { tiers: Some(Box::new(tiers)), ..sealed(1000, live) }
    };
    let candidates = filed(&[(1, divided(1000)), (2, divided(200)), (3, sealed(1000, 100))]);
    let (nodes, failures, lent) = (nodes(4), Backoff::default(), BTreeMap::new());
    let nodes: Nodes = nodes.into_iter().map(|(id, node)| (id, Node { kept: 1 << 30, ..node })).collect();
    let runs = |policy: Policy, groups: usize| {
        let context = PlanContext {
            nodes: &nodes,
            is_bad: &|_, _| false,
            is_busy: &|_| false,
            failures: &failures,
            lent: &lent,
            groups,
            now_ms: 100,
        };
        Vec::from_iter(
            plan(&candidates, policy, context).into_iter().map(|group| (group.sources, group.is_split)),
        )
    };
    assert_eq!(runs(POLICY, 9), [(vec![3], false), (vec![1], true), (vec![2], true)]);
    assert_eq!(runs(POLICY, 1), [(vec![3], false)]);
    assert_eq!(runs(POLICY.pressed(), 9), [(vec![3], false), (vec![2], false)]);
}

#[test]
fn a_gatherer_with_the_class_outranks_one_with_the_sources() {
    let mut nodes = nodes(4);
    nodes.get_mut(&4).unwrap().classes = vec![ClassSpace::roomy(StorageClass::HDD)];
    let group = Group { holders: vec![1], needed: 3, ..Group::default() };
    for seed in 0..20 {
        let choose = |holders: &[u32]| {
            choose_gatherer(StorageClass::HDD, &nodes, &group, holders, 10, seed, (&|_| true, &|_| true))
        };
        assert_eq!(choose(&[]), Some(Target::Free(4)));
        assert_eq!(choose(&[4]), Some(Target::Free(1)), "protection outranks class");
    }
}
