//! What snapshots forbid, and to whom.

use super::*;

#[test]
fn nothing_in_a_snapshot_can_be_changed() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    cluster.file("d/f", vec![extent(0, chunk, 0, 10)]);
    cluster.snapshot("d", "s").unwrap();
    let inside = cluster.stat("d/.snapshot/s/f").unwrap().inode;
    let here = |inode: u64, name: &str| Some(NodeRef { inode, path: name.as_bytes().to_vec().into() });
    let top = cluster.stat("d/.snapshot/s").unwrap().inode;
    assert_eq!(code(cluster.create("d/.snapshot/s/x")), ErrorCode::ReadOnly);
    assert_eq!(code(cluster.mkdir("d/.snapshot/x")), ErrorCode::ReadOnly);
    assert_eq!(code(cluster.mkdir("d/.snapshot")), ErrorCode::ReadOnly);
    assert_eq!(code(cluster.removed("d/.snapshot/s/f")), ErrorCode::ReadOnly);
    assert_eq!(
        code(cluster.run(Op::Unlink(Unlink {
            at: here(top, "f"),
            skip_trash: false,
            remover: 0,
            is_journal: false
        }))),
        ErrorCode::ReadOnly
    );
    assert_eq!(
        code(cluster.run(Op::Rmdir(Rmdir { at: at("d/.snapshot"), remover: 0 }))),
        ErrorCode::ReadOnly
    );
    assert_eq!(code(cluster.moved("d/.snapshot/s/f", "d/x")), ErrorCode::ReadOnly);
    assert_eq!(code(cluster.moved("d/f", "d/.snapshot/s/x")), ErrorCode::ReadOnly);
    assert_eq!(code(cluster.truncate("d/.snapshot/s/f", 0)), ErrorCode::ReadOnly);
    assert_eq!(code(cluster.commit(inside, vec![extent(0, chunk, 10, 1)])), ErrorCode::ReadOnly);
    let link = Link { from: at("d/.snapshot/s/f"), at: at("d/x") };
    assert_eq!(code(cluster.run(Op::Link(link))), ErrorCode::ReadOnly);
    assert_eq!(code(cluster.snapshot("d/.snapshot/s", "t")), ErrorCode::ReadOnly);
    let create = CreateFile { at: here(top, "f"), truncate: true, ..CreateFile::default() };
    assert_eq!(code(cluster.run(Op::Create(create))), ErrorCode::ReadOnly);
    // Operations that change nothing succeed.
    let opened = cluster.run(Op::Open(OpenInode { inode: inside })).unwrap();
    assert!(matches!(opened, outcome::Result::Attr(attr) if attr.inode == inside && attr.size == 10));
    cluster.run(Op::Close(CloseInodes { inodes: vec![inside] })).unwrap();
    let read = AtimeUpdate { inode: inside, atime_ns: i64::MAX, version: 1 };
    cluster.run(Op::UpdateAtimes(UpdateAtimes { files: vec![read] })).unwrap();
    cluster.assert_sound();
}

#[test]
fn only_the_owner_makes_and_removes_snapshots() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let request = SetAttr { at: at("d"), uid: Some(7), mode: Some(0o700), ..SetAttr::default() };
    cluster.run(Op::SetAttr(request)).unwrap();
    cluster.snapshot("d", "roots").unwrap();
    cluster.cred = user(7);
    cluster.snapshot("d", "own").unwrap();
    let listed = |cluster: &TestCluster| {
        let found = cluster.query(query::Op::ListSnapshots(ListSnapshots::default())).unwrap();
        let answer::Result::Snapshots(list) = found else { panic!("{found:?}") };
        list.snapshots
            .into_iter()
            .map(|info| String::from_utf8(info.name.to_vec()).unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!(listed(&cluster), ["own", "roots"]);
    cluster.cred = user(8);
    assert_eq!(code(cluster.snapshot("d", "other")), ErrorCode::NotPermitted);
    assert_eq!(code(cluster.remove_snapshot("d", "own")), ErrorCode::NotPermitted);
    assert_eq!(code(cluster.stat("d/.snapshot/own")), ErrorCode::PermissionDenied);
    assert!(listed(&cluster).is_empty());
    cluster.cred = user(7);
    cluster.remove_snapshot("d", "roots").unwrap();
    assert_eq!(code(cluster.remove_snapshot("d", "roots")), ErrorCode::NotFound);
    cluster.cred = root();
    assert_eq!(listed(&cluster), ["own"]);
}

#[test]
fn a_directory_with_snapshots_stays_where_it_is() {
    let mut cluster = TestCluster::new();
    cluster.run(Op::SetTrash(SetTrash { keep_ns: 1 })).unwrap();
    cluster.mkdir("up").unwrap();
    cluster.mkdir("up/d").unwrap();
    cluster.snapshot("up/d", "s").unwrap();
    let refused = cluster.run(Op::Rmdir(Rmdir { at: at("up/d"), remover: 0 })).unwrap_err();
    assert!(refused.code == ErrorCode::Busy && refused.detail.contains("cairn snapshot"), "{refused}");
    assert_eq!(code(cluster.moved("up/d", "up/e")), ErrorCode::Busy);
    assert_eq!(
        code(cluster.run(Op::MoveToTrash(MoveToTrash { at: at("up/d"), no_directory: false }))),
        ErrorCode::Busy
    );
    cluster.mkdir("up/f").unwrap();
    assert_eq!(code(cluster.moved("up/f", "up/d")), ErrorCode::Busy);
    // The snapshot moves with a directory above it.
    cluster.moved("up", "moved").unwrap();
    assert_eq!(cluster.names_in("moved/d/.snapshot"), ["s"]);
    // A directory above it can go to the trash, and is purged from there with the snapshot.
    cluster.run(Op::MoveToTrash(MoveToTrash { at: at("moved"), no_directory: false })).unwrap();
    let item = cluster.trash(false).unwrap().items.remove(0).item;
    cluster.run(Op::PurgeTrash(cairn_proto::fs::PurgeTrash { item })).unwrap();
    cluster.purge_snapshots();
    cluster.assert_sound();
    assert_eq!(cluster.view(|view| crate::meta(view).unwrap().unwrap().snapshots), 0);
}

#[test]
fn a_refused_command_keeps_nothing() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    cluster.mkdir("small").unwrap();
    cluster.file("d/f", vec![extent(0, chunk, 0, 10)]);
    let quota = cairn_proto::fs::SetQuota { at: at("small"), max_bytes: Some(5), ..Default::default() };
    cluster.run(Op::SetQuota(quota)).unwrap();
    cluster.snapshot("d", "s").unwrap();
    assert_eq!(code(cluster.moved("d/f", "small/f")), ErrorCode::QuotaExceeded);
    assert_eq!(cluster.view(|view| rows(view, crate::store::Table::SnapshotHistory)), 0);
    cluster.assert_sound();
}

#[test]
fn replication_is_not_lowered_under_a_snapshot() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    cluster.file("d/f", vec![extent(0, chunk, 0, 10)]);
    cluster.file("d/g", vec![extent(0, chunk, 10, 10)]);
    cluster.seal(chunk, 20);
    cluster.snapshot("d", "s").unwrap();
    cluster.removed("d/g").unwrap();
    cluster
        .run(Op::SetReplication(SetReplication {
            at: at("d/f"),
            replication: 1,
            coding: None,
            ..Default::default()
        }))
        .unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().replication, 3);
}
