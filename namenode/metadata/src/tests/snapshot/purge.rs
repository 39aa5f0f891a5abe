//! Removed snapshots: what goes with them, and what stays for others.

use super::*;

#[test]
fn snapshots_go_from_the_trash_in_steps() {
    let mut cluster = TestCluster::new();
    cluster.run(Op::SetTrash(SetTrash { keep_ns: 1 << 60 })).unwrap();
    cluster.mkdir("a").unwrap();
    cluster.mkdir("a/b").unwrap();
    for number in 0..1500 {
        cluster.snapshot("a/b", &format!("{}", number * 7919 % 1500)).unwrap();
    }
    cluster.run(Op::MoveToTrash(MoveToTrash { at: at("a"), no_directory: false })).unwrap();
    let item = cluster.trash(false).unwrap().items[0].item;
    let purge = cairn_proto::fs::PurgeTrash { item };
    let left = |cluster: &TestCluster| cluster.view(|view| crate::meta(view).unwrap().unwrap().snapshots);
    for (end, snapshots) in [(false, 1500 - 1024), (true, 0)] {
        match cluster.run(Op::PurgeTrash(purge)).unwrap() {
            outcome::Result::TrashPurged(done) => assert_eq!(done.end, end),
            other => panic!("{other:?}"),
        }
        assert_eq!(left(&cluster), snapshots);
        cluster.assert_sound();
    }
}

#[test]
fn snapshot_purge_keeps_records_below_its_maximum_depth() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    let mut path = "d".to_string();
    cluster.mkdir(&path).unwrap();
    for _ in 0..crate::snapshot::purge::MAX_DEPTH + 2 {
        path.push_str("/d");
        cluster.mkdir(&path).unwrap();
    }
    let file = cluster.file(&format!("{path}/f"), vec![extent(0, chunk, 0, 10)]);
    cluster.snapshot("d", "old").unwrap();
    cluster.snapshot("d", "new").unwrap();
    let before = cluster.bytes_at(&format!("d/.snapshot/old/{}/f", &path[2..]));
    cluster.commit(file, vec![extent(0, chunk, 20, 10)]).unwrap();
    cluster.remove_snapshot("d", "new").unwrap();
    cluster.purge_snapshots();
    assert_eq!(cluster.bytes_at(&format!("d/.snapshot/old/{}/f", &path[2..])), before);
    cluster.assert_sound();
}

#[test]
fn chunks_of_a_snapshot_are_no_garbage() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    cluster.file("d/f", vec![extent(0, chunk, 0, 10)]);
    cluster.snapshot("d", "s").unwrap();
    cluster.removed("d/f").unwrap();
    cluster.seal(chunk, 10);
    let record = cluster.chunk(chunk).unwrap();
    assert_eq!((record.live_bytes, record.kept_bytes, record.dead_since_ns), (0, 10, 0));
    let purge = cairn_proto::fs::PurgeChunk { chunk };
    assert_eq!(code(cluster.leader(Op::PurgeChunk(purge))), ErrorCode::Invalid);
    cluster.assert_sound();
    cluster.remove_snapshot("d", "s").unwrap();
    cluster.assert_sound();
    assert_eq!(code(cluster.stat("d/.snapshot")), ErrorCode::NotFound);
    cluster.purge_snapshots();
    let record = cluster.chunk(chunk).unwrap();
    assert!(record.kept_bytes == 0 && record.dead_since_ns > 0);
    cluster.leader(Op::PurgeChunk(purge)).unwrap();
    cluster.assert_sound();
}

#[test]
fn older_snapshots_inherit_what_they_need_and_others_do_not() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("a").unwrap();
    cluster.mkdir("b").unwrap();
    cluster.file("a/old", vec![extent(0, chunk, 0, 10)]);
    cluster.snapshot("a", "a1").unwrap();
    cluster.snapshot("b", "b1").unwrap();
    cluster.file("a/new", vec![extent(0, chunk, 10, 10)]);
    cluster.snapshot("a", "a2").unwrap();
    cluster.removed("a/old").unwrap();
    cluster.removed("a/new").unwrap();
    cluster.remove_snapshot("a", "a2").unwrap();
    // The other snapshot is right between the steps, too.
    assert_eq!(cluster.names_in("a/.snapshot/a1"), ["old"]);
    cluster.file("a/old", vec![extent(0, chunk, 20, 5)]);
    cluster.purge_snapshots();
    cluster.assert_sound();
    assert_eq!(cluster.names_in("a/.snapshot/a1"), ["old"]);
    assert_eq!(cluster.bytes_at("a/.snapshot/a1/old"), [(0, chunk, 0, 10)]);
    assert_eq!(cluster.chunk(chunk).unwrap().kept_bytes, 10, "nobody has a/new any more");
    cluster.remove_snapshot("a", "a1").unwrap();
    cluster.purge_snapshots();
    assert_eq!(cluster.chunk(chunk).unwrap().kept_bytes, 0);
    cluster.remove_snapshot("b", "b1").unwrap();
    cluster.purge_snapshots();
    cluster.assert_sound();
    assert_eq!(cluster.view(|view| rows(view, crate::store::Table::SnapshotHistory)), 0);
}
