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

#[test]
fn snapshots_of_other_directories_keep_no_removed_or_moved_file() {
    for has_older in [false, true] {
        let mut cluster = TestCluster::new();
        cluster.upgrade(crate::levels::LEVEL_0_3);
        let chunk = cluster.allocate();
        ["a", "a/sub", "other", "out"].iter().for_each(|path| _ = cluster.mkdir(path).unwrap());
        let files = [(0, "removed"), (10, "moved"), (20, "sub/below")];
        for (offset, name) in files {
            cluster.file(&format!("a/{name}"), vec![extent(0, chunk, offset, 10)]);
        }
        if has_older {
            cluster.snapshot("a", "older").unwrap();
        }
        (0..40).for_each(|number| _ = cluster.snapshot("other", &number.to_string()).unwrap());
        cluster.snapshot("a", "newer").unwrap();
        cluster.removed("a/removed").unwrap();
        cluster.moved("a/moved", "out/moved").unwrap();
        cluster.moved("a/sub", "out/sub").unwrap();
        cluster.remove_snapshot("a", "newer").unwrap();
        cluster.purge_snapshots();
        cluster.truncate("out/moved", 0).unwrap();
        cluster.truncate("out/sub/below", 0).unwrap();
        if has_older {
            for (offset, name) in files {
                assert_eq!(cluster.bytes_at(&format!("a/.snapshot/older/{name}")), [(0, chunk, offset, 10)]);
            }
            cluster.remove_snapshot("a", "older").unwrap();
            cluster.purge_snapshots();
        }
        assert_eq!(cluster.chunk(chunk).unwrap().kept_bytes, 0, "{has_older}");
        cluster.assert_sound();
    }
}

#[test]
fn only_the_snapshots_of_its_directories_keep_a_file_with_hard_links() {
    for has_older in [false, true] {
        let mut cluster = TestCluster::new();
        cluster.upgrade(crate::levels::LEVEL_0_3);
        let chunk = cluster.allocate();
        ["a", "b", "other"].iter().for_each(|path| _ = cluster.mkdir(path).unwrap());
        cluster.file("a/f", vec![extent(0, chunk, 0, 10)]);
        cluster.run(Op::Link(cairn_proto::fs::Link { from: at("a/f"), at: at("b/f") })).unwrap();
        if has_older {
            cluster.snapshot("b", "older").unwrap();
        }
        (0..40).for_each(|number| _ = cluster.snapshot("other", &number.to_string()).unwrap());
        cluster.snapshot("a", "newer").unwrap();
        cluster.truncate("a/f", 0).unwrap();
        cluster.removed("b/f").unwrap();
        cluster.remove_snapshot("a", "newer").unwrap();
        cluster.purge_snapshots();
        if has_older {
            assert_eq!(cluster.bytes_at("b/.snapshot/older/f"), [(0, chunk, 0, 10)]);
            cluster.remove_snapshot("b", "older").unwrap();
            cluster.purge_snapshots();
        }
        assert_eq!(cluster.chunk(chunk).unwrap().kept_bytes, 0, "{has_older}");
        cluster.assert_sound();
    }
}

/// Returns a cluster with so many snapshots of `d`, of which the one named `n` has 10 files of `n` bytes.
fn history(level: u32, snapshots: u64) -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.upgrade(level);
    cluster.mkdir("d").unwrap();
    (0..10).for_each(|file| _ = cluster.create(&format!("d/{file}")).unwrap());
    for size in 0..snapshots {
        cluster.snapshot("d", &size.to_string()).unwrap();
        (0..10).for_each(|file| cluster.truncate(&format!("d/{file}"), size + 1).unwrap());
    }
    cluster
}

#[test]
fn a_removal_costs_the_same_among_ten_times_the_snapshots() {
    let [few, many] = [4, 40].map(|snapshots| {
        let mut cluster = history(cairn_proto::limits::FEATURE_LEVEL, snapshots);
        [0, snapshots - 2].map(|name| {
            cluster.remove_snapshot("d", &name.to_string()).unwrap();
            let cost = cluster.cost + cluster.purge_snapshots();
            cluster.assert_sound();
            cost
        })
    });
    assert_eq!(few, many);
}

#[test]
fn an_upgraded_state_gets_its_index_while_snapshots_come_and_go() {
    let mut cluster = history(crate::levels::LEVEL_0_2 - 1, 6);
    let seq = parts(cluster.stat("d/.snapshot/2").unwrap().inode).unwrap().0;
    cluster.remove_snapshot("d", "2").unwrap();
    assert_eq!(cluster.view(|view| rows(view, Table::SnapshotIndex)), 0);
    cluster.upgrade(crate::levels::LEVEL_0_2);
    cluster.snapshot("d", "6").unwrap();
    for file in 0..4 {
        cluster.leader(Op::PurgeSnapshot(PurgeSnapshot { seq })).unwrap();
        [file, 9 - file].iter().for_each(|file| cluster.truncate(&format!("d/{file}"), 7).unwrap());
        cluster.assert_sound();
    }
    cluster.remove_snapshot("d", "4").unwrap();
    cluster.purge_snapshots();
    cluster.assert_sound();
    for size in [0, 1, 3, 5, 6] {
        assert!(
            (0..10).all(|file| cluster.stat(&format!("d/.snapshot/{size}/{file}")).unwrap().size == size)
        );
    }
    assert_eq!(cluster.view(|view| rows(view, Table::SnapshotIndex)), 4 * 10 + 8);
}
