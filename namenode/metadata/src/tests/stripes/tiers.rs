//! Chunks follow the storage classes and the ages of their files.

use cairn_proto::fs::{
    BeginCompaction, ClassOfReplica, DatanodeClasses, GetPolicyProgress, RecordClasses, ReviewPolicy,
    SetAttr, SwapExtents, Tiering,
};
use cairn_proto::policy::{Policy, Tier};
use cairn_proto::protection::Protection;
use cairn_proto::storage_class::StorageClass;
use proptest::prelude::*;

use super::*;
use crate::levels::LEVEL_0_3;
use crate::{aging, classes, records};

const HOUR: i64 = 3_600_000_000_000;
/// Its files wait two hours for the others in their chunk.
const AGING: &str = "3x@ssd,16h:2x@hdd";
const HOT: &str = "3x@ssd";
const COLD: &str = "2x@hdd";

fn cluster_with(policy: &str) -> TestCluster {
    let mut cluster = TestCluster::with_policies();
    set(&mut cluster, "d", policy);
    cluster
}

fn request(path: &str, policy: &str) -> SetReplication {
    let policy: Policy = policy.parse().unwrap();
    let (replication, coding) = policy.tier.protection.numbers();
    let plain =
        SetReplication { at: at(path), replication, coding: Some(coding), ..SetReplication::default() };
    SetReplication { tiering: Some(policy.tiering().unwrap_or_default()), ..plain }
}

fn set(cluster: &mut TestCluster, path: &str, policy: &str) {
    cluster.run(Op::SetReplication(request(path, policy))).unwrap();
}

fn policy(cluster: &TestCluster, path: &str) -> String {
    Policy::of(&cluster.stat(path).unwrap()).to_string()
}

/// Sets the mtime of a file to so many hours ago.
fn touch(cluster: &mut TestCluster, path: &str, hours: i64) {
    let mtime_ns = Some(cluster.time_ns - hours * HOUR);
    cluster.run(Op::SetAttr(SetAttr { at: at(path), mtime_ns, ..SetAttr::default() })).unwrap();
}

fn due(cluster: &TestCluster) -> Vec<u64> {
    cluster.view(|view| aging::due(view, cluster.time_ns, 100).unwrap())
}

fn review(cluster: &mut TestCluster, chunk: u64) {
    cluster.leader(Op::ReviewPolicy(ReviewPolicy { chunk, outdated: Vec::new() })).unwrap();
}

/// Lets hours pass, and then reviews what is due. Returns the number of steps.
fn pass(cluster: &mut TestCluster, hours: i64) -> usize {
    cluster.time_ns += hours * HOUR;
    cluster.end_backlogs();

    let mut steps = 0;
    while let Some(chunk) = due(cluster).pop() {
        review(cluster, chunk);
        steps += 1;
        assert!(steps < 1000, "chunk {chunk} stays due");
    }

    cluster.assert_sound();
    assert_eq!(cluster.weak_chunks(), Vec::<String>::new());
    steps
}

fn tier(cluster: &TestCluster, chunk: u64) -> String {
    let chunk = cluster.chunk(chunk).unwrap();
    let protection = Protection::from_numbers(chunk.replication, chunk.coding);
    Tier { protection, classes: chunk.classes.unwrap_or_default() }.to_string()
}

fn tier_after(cluster: &mut TestCluster, hours: i64, chunk: u64) -> String {
    pass(cluster, hours);
    tier(cluster, chunk)
}

fn chunk_of(cluster: &TestCluster, path: &str) -> u64 {
    cluster.extents(cluster.stat(path).unwrap().inode)[0].chunk
}

/// Splits a chunk as the leader does, if it is divided. Returns the new one.
fn split(cluster: &mut TestCluster, chunk: u64) -> Option<u64> {
    let aging::Split { tier, pieces } = cluster.view(|view| aging::split(view, chunk).unwrap())?;
    let length = pieces.iter().map(|piece| piece.length).sum();
    let begin = BeginCompaction { length, replication: 3, classes: Some(tier.classes) };
    cluster.leader(Op::BeginCompaction(begin)).unwrap();

    let into = cluster.chunks().pop().unwrap().0;
    for node in 1..=3 {
        cluster.leader(Op::AddReplica(AddReplica { chunk: into, node, ..AddReplica::default() })).unwrap();
    }
    cluster.leader(Op::SwapExtents(SwapExtents { into, pieces, enough_replicas: None })).unwrap();
    Some(into)
}

fn record(cluster: &mut TestCluster, chunk: u64, classes: [StorageClass; 3]) {
    let replicas =
        (1..).zip(classes).map(|(node, class)| ClassOfReplica { chunk, node, storage_class: class.number() });
    cluster
        .leader(Op::RecordClasses(RecordClasses { replicas: replicas.collect(), datanode: None }))
        .unwrap();
}

#[test]
fn tiering_is_inherited_and_survives_requests_that_name_only_a_protection() {
    let cluster = &mut cluster_with(AGING);
    cluster.mkdir("d/e").unwrap();
    cluster.create("d/e/f").unwrap();
    assert_eq!(policy(cluster, "d/e/f"), AGING);

    let setrep = SetReplication { at: at("d/e/f"), replication: 5, ..SetReplication::default() };
    cluster.run(Op::SetReplication(setrep)).unwrap();
    assert_eq!(policy(cluster, "d/e/f"), "5x@ssd,16h:2x@hdd");
    assert_eq!(cluster.set_policy("d/e", 0, 0).unwrap().tiering, None);

    for (path, tiering, expected) in [("d/a", None, AGING), ("d/b", Some(Tiering::default()), "3x")] {
        cluster
            .run(Op::Create(CreateFile { at: at(path), replication: 3, tiering, ..CreateFile::default() }))
            .unwrap();
        assert_eq!(policy(cluster, path), expected);
    }
}

#[test]
fn invalid_tiering_changes_nothing() {
    let cluster = &mut cluster_with(HOT);
    let tiering = Some(Tiering { age_s: 1, ..Tiering::default() });
    for op in [
        Op::SetReplication(SetReplication { tiering, ..request("d", COLD) }),
        Op::SetReplication(SetReplication { replication: 0, ..request("d", COLD) }),
        Op::Create(CreateFile { at: at("d/f"), replication: 3, tiering, ..CreateFile::default() }),
    ] {
        assert_eq!(cluster.run(op).unwrap_err().code, ErrorCode::Invalid);
    }
    assert_eq!(policy(cluster, "d"), HOT);
}

#[test]
fn released_feature_levels_store_no_classes() {
    let cluster = &mut TestCluster::coded();
    cluster.upgrade(LEVEL_0_3);
    set(cluster, "d", AGING);
    assert_eq!(policy(cluster, "d"), "3x");

    let classes = Some("ssd".parse().unwrap());
    cluster
        .run(Op::Allocate(AllocateChunk { targets: vec![1], classes, ..AllocateChunk::default() }))
        .unwrap();
    let (_, chunk) = cluster.chunks().pop().unwrap();
    assert_eq!((chunk.classes, chunk.tiers), (None, None));
}

#[test]
fn a_chunk_follows_the_mtime_of_its_file_in_both_directions() {
    for extents in [1, 9] {
        let cluster = &mut cluster_with(AGING);
        let chunk = cluster.shared_chunk(&["d/f"], extents);
        assert_eq!(pass(cluster, 15), 0);
        touch(cluster, "d/f", 0);
        assert_eq!(pass(cluster, 0), 0, "a write to a young file costs no review");
        assert_eq!(tier_after(cluster, 15, chunk), HOT);
        assert_eq!(tier_after(cluster, 2, chunk), COLD);
        assert_eq!(pass(cluster, 1000), 0);

        touch(cluster, "d/f", 0);
        assert_eq!(tier_after(cluster, 0, chunk), HOT);
        touch(cluster, "d/f", 15);
        assert_eq!(tier_after(cluster, 0, chunk), HOT);
        assert_eq!(tier_after(cluster, 2, chunk), COLD);

        set(cluster, "d/f", "3x");
        assert_eq!(tier_after(cluster, 0, chunk), "3x");
        assert_eq!(cluster.chunk(chunk).unwrap().tiers, None);
    }
}

#[test]
fn a_copy_with_an_old_mtime_ages_when_its_chunk_is_sealed() {
    let cluster = &mut cluster_with(AGING);
    let inode = cluster.create("d/f").unwrap().inode;
    let chunk = cluster.allocate();
    cluster.commit(inode, vec![extent(0, chunk, 0, 10)]).unwrap();
    touch(cluster, "d/f", 100);
    assert_eq!(tier_after(cluster, 1, chunk), HOT);

    cluster.run(Op::Seal(SealChunk { chunk, length: 10 })).unwrap();
    assert_eq!(tier_after(cluster, 0, chunk), COLD);
}

#[test]
fn data_that_aged_by_a_wrong_clock_returns() {
    let cluster = &mut cluster_with(AGING);
    let chunk = cluster.shared_chunk(&["d/f"], 1);
    assert_eq!(tier_after(cluster, 1000, chunk), COLD);

    let batch = CommandBatch { time_ns: HOUR, log_time_ns: Some(cluster.time_ns), commands: Vec::new() };
    cluster.store.write(Durability::Applied, &mut |txn| crate::apply(txn, &batch).map(drop)).unwrap();
    cluster.time_ns = HOUR;
    assert_eq!(tier_after(cluster, 0, chunk), HOT);
    assert_eq!(tier_after(cluster, 16, chunk), COLD);
}

#[test]
fn a_review_of_many_files_takes_bounded_steps_and_misses_no_change() {
    let cluster = &mut cluster_with(AGING);
    let names: Vec<String> = (0..600).map(|n| format!("d/{n}")).collect();
    let chunk = cluster.shared_chunk(&names.iter().map(String::as_str).collect::<Vec<_>>(), 1);
    cluster.time_ns += 17 * HOUR;
    review(cluster, chunk);
    assert!(cluster.cost < 100, "{} records", cluster.cost);

    // The review has passed this file.
    set(cluster, "d/0", "5x@hdd");
    assert_eq!(tier_after(cluster, 0, chunk), "5x@hdd");
    cluster.delete("d/0");
    assert_eq!(tier_after(cluster, 1, chunk), COLD);
}

#[test]
fn a_busy_file_leaves_the_chunk_of_cold_ones_once() {
    let cluster = &mut cluster_with(AGING);
    let chunk = cluster.shared_chunk(&["d/a", "d/log", "d/b"], 1);
    pass(cluster, 15);
    touch(cluster, "d/log", 0);
    assert_eq!(tier_after(cluster, 2, chunk), HOT);
    assert_eq!(split(cluster, chunk), None, "the others wait for it");

    pass(cluster, 2);
    let hot = split(cluster, chunk).unwrap();
    assert_eq!(tier_after(cluster, 1, chunk), COLD);
    assert_eq!(chunk_of(cluster, "d/log"), hot);
    assert_eq!(tier(cluster, hot), HOT);

    let keys = [chunk, hot].map(|id| aging::gather_key(&cluster.chunk(id).unwrap()).unwrap());
    assert_ne!(keys[0], keys[1]);
    assert_eq!(tier_after(cluster, 16, hot), COLD);
}

#[test]
fn a_clone_shares_the_tier_of_its_youngest_file_and_divides_no_chunk() {
    let cluster = &mut cluster_with(AGING);
    let chunk = cluster.shared_chunk(&["part"], 1);
    cluster.copy_file("part", "d/object");
    assert_eq!(tier_after(cluster, 0, chunk), HOT);
    cluster.delete("part");
    assert_eq!(tier_after(cluster, 20, chunk), COLD);

    cluster.copy_file("d/object", "d/copy");
    assert_eq!(cluster.wanted(chunk), 3, "protection rises at once");
    pass(cluster, 0);
    assert_eq!(tier_after(cluster, 8, chunk), HOT);
    assert!(!aging::is_divided(&cluster.chunk(chunk).unwrap()));
}

#[test]
fn a_clone_leaves_the_class_of_its_source_while_that_is_in_the_trash() {
    let cluster = &mut cluster_with(HOT);
    cluster.upgrade(crate::levels::LEVEL_0_5);
    cluster.run(Op::SetTrash(cairn_proto::fs::SetTrash { keep_ns: 100 * HOUR })).unwrap();
    let chunk = cluster.shared_chunk(&["d/source"], 1);
    cluster.copy_file("d/source", "d/clone");
    set(cluster, "d/clone", COLD);
    assert_eq!(tier_after(cluster, 1, chunk), HOT);

    // The leader's survey of the trash finds such chunks.
    let item = cluster.discard("d/source").unwrap().item;
    cluster.leader(Op::ReviewPolicy(ReviewPolicy { chunk: 0, outdated: vec![chunk] })).unwrap();
    assert_eq!(tier_after(cluster, 1, chunk), "3x@hdd", "the source keeps its protection");

    cluster.restore(item, None, false).unwrap();
    assert_eq!(tier_after(cluster, 2, chunk), HOT);
}

#[test]
fn data_that_only_a_snapshot_holds_ages_also_after_compaction() {
    for extents in [1, 9] {
        let cluster = &mut cluster_with(AGING);
        let chunk = cluster.shared_chunk(&["d/f"], extents);
        cluster.snapshot("d", "s").unwrap();
        cluster.delete("d/f");
        pass(cluster, 1);

        cluster.compact_chunk(chunk);
        assert_eq!(tier_after(cluster, 1, chunk + 1), HOT);
        assert_eq!(tier_after(cluster, 16, chunk + 1), COLD);
    }
}

#[test]
fn a_snapshot_keeps_its_protection_but_not_its_class() {
    for extents in [1, 9] {
        let cluster = &mut cluster_with(HOT);
        let chunk = cluster.shared_chunk(&["d/f"], extents);
        cluster.snapshot("d", "s").unwrap();
        set(cluster, "d/f", COLD);
        assert_eq!(tier_after(cluster, 0, chunk), "3x@hdd");

        cluster.remove_snapshot("d", "s").unwrap();
        cluster.purge_snapshots();
        assert_eq!(tier_after(cluster, 25, chunk), COLD);
    }
}

#[test]
fn parity_and_emptied_parts_follow_the_data() {
    let cluster = &mut cluster_with("ec-2+1@ssd");
    let parts = [cluster.whole_file("d/a", 20), cluster.whole_file("d/b", 20), cluster.parity(20)];
    record(cluster, parts[0], [StorageClass::SSD; 3]);
    cluster.form(parts).unwrap();
    assert_eq!(tier_after(cluster, 0, parts[2]), "1x@ssd");

    set(cluster, "d/b", "ec-2+1@hdd");
    cluster.delete("d/a");
    pass(cluster, 1);
    assert_eq!(parts.map(|part| tier(cluster, part)), ["ec-2+1@hdd", "ec-2+1@hdd", "1x@hdd"]);
}

#[test]
fn a_chunk_is_off_its_class_until_its_replicas_are_recorded_there() {
    let (ssd, hdd) = (StorageClass::SSD, StorageClass::HDD);
    let cluster = &mut cluster_with("3x@ssd+hdd");
    let chunk = cluster.whole_file("d/f", 20);
    let off_class = |cluster: &TestCluster| {
        cluster.assert_sound();
        cluster.view(|view| records::meta(view).unwrap().unwrap().chunk_index.unwrap().off_class_chunks)
    };
    record(cluster, chunk, [hdd; 3]);
    assert_eq!(off_class(cluster), 1);
    record(cluster, chunk, [hdd, ssd, hdd]);
    assert_eq!(off_class(cluster), 0);

    cluster.leader(Op::MarkReplicaForDeletion(MarkReplicaForDeletion { chunk, node: 2, bad: true })).unwrap();
    record(cluster, chunk, [hdd, ssd, hdd]);
    record(cluster, chunk + 1, [hdd; 3]);
    assert_eq!(off_class(cluster), 1);
    assert_eq!(classes::unmet(&cluster.chunk(chunk).unwrap()), [ssd]);
}

#[test]
fn a_datanode_keeps_its_classes_when_it_registers_again() {
    let cluster = &mut cluster_with(HOT);
    let datanode = Some(DatanodeClasses { node: 1, class_digest: 7, classes: vec![2, 1, 2] });
    cluster.leader(Op::RecordClasses(RecordClasses { replicas: Vec::new(), datanode })).unwrap();
    let again =
        RegisterDatanode { uuid: "uuid1".into(), address: "new:1".into(), ..RegisterDatanode::default() };
    cluster.leader(Op::RegisterDatanode(again)).unwrap();

    let stored = cluster.view(|view| records::datanode(view, 1).unwrap().unwrap());
    assert_eq!((stored.class_digest, stored.classes), (7, vec![1, 2]));
}

#[test]
fn the_pages_of_the_progress_count_each_byte_once() {
    let cluster = &mut cluster_with(AGING);
    let placed = cluster.shared_chunk(&["d/a", "d/c"], 9);
    record(cluster, placed, [StorageClass::SSD; 3]);
    cluster.whole_file("d/b", 7);
    touch(cluster, "d/b", 20);
    cluster.whole_file("d/new", 100);

    for (path, expected) in [("d", [287, 7, 107]), ("d/a", [90, 0, 0])] {
        let mut sums = [0_u64; 3];
        let mut from = Some(Default::default());
        while from.is_some() {
            let page = cluster.query(query::Op::PolicyProgress(GetPolicyProgress { at: at(path), from }));
            let Ok(answer::Result::PolicyProgress(page)) = page else { panic!("{page:?}") };
            sums = [sums[0] + page.bytes, sums[1] + page.aged_bytes, sums[2] + page.pending_bytes];
            from = page.next;
        }
        assert_eq!(sums, expected);
    }
}

#[test]
fn a_chunk_on_its_class_that_fills_no_stripe_is_not_pending() {
    let pending_and_uncoded = |cluster: &TestCluster| {
        let page = cluster.query(query::Op::PolicyProgress(GetPolicyProgress { at: at("d"), from: None }));
        let Ok(answer::Result::PolicyProgress(page)) = page else { panic!("{page:?}") };
        [page.pending_bytes, page.uncoded_bytes]
    };
    let cluster = &mut cluster_with("ec-2+1@hdd");
    let chunk = cluster.whole_file("d/a", 7);
    record(cluster, chunk, [StorageClass::SSD; 3]);
    assert_eq!(pending_and_uncoded(cluster), [7, 0]);

    record(cluster, chunk, [StorageClass::HDD; 3]);
    assert_eq!(pending_and_uncoded(cluster), [0, 7]);

    set(cluster, "d/a", COLD);
    assert_eq!(pending_and_uncoded(cluster), [0, 0]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_history_weakens_a_chunk_or_keeps_a_file_off_its_class(
        extents in prop::sample::select(vec![1_u64, 9]),
        steps in prop::collection::vec((0..7_u8, 0..3_usize, 0..4_usize), 1..24),
    ) {
        let paths = ["d/a", "d/b", "d/c"];
        let cluster = &mut cluster_with(AGING);
        cluster.shared_chunk(&paths, extents);
        for (number, (action, file, choice)) in steps.into_iter().enumerate() {
            let chunk = chunk_of(cluster, paths[file]);
            match action {
                0 => set(cluster, paths[file], [AGING, HOT, "4x", "2x,8h:ec-2+1@hdd"][choice]),
                1 => touch(cluster, paths[file], 7 * choice as i64),
                2 => _ = pass(cluster, 7 * choice as i64),
                3 => _ = cluster.snapshot("d", &number.to_string()).unwrap(),
                4 => cluster.compact_chunk(chunk),
                5 => _ = split(cluster, chunk),
                _ => review(cluster, chunk),
            }
            prop_assert_eq!(cluster.weak_chunks(), Vec::<String>::new());
        }

        for _ in 0..5 {
            pass(cluster, 20);
            for (chunk, _) in cluster.chunks() {
                split(cluster, chunk);
            }
        }
        for path in paths {
            let attr = cluster.stat(path).unwrap();
            let wanted = Policy::of(&attr).tier_at(attr.mtime_ns, cluster.time_ns).classes;
            prop_assert_eq!(cluster.chunk(chunk_of(cluster, path)).unwrap().classes.unwrap_or_default(), wanted);
        }
    }
}
