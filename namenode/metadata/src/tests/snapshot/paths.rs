//! Names and links that lead into snapshots and out of them.

use super::*;

#[test]
fn the_way_up_leads_out_of_the_past() {
    let mut cluster = TestCluster::new();
    let directory = cluster.mkdir("/d").unwrap().inode;
    let below = cluster.mkdir("/d/e").unwrap().inode;
    let file = cluster.create("/d/e/f").unwrap().inode;
    let seq = cluster.snapshot("/d", "s").unwrap().seq;
    let above = |inode| {
        let request =
            Stat { at: Some(NodeRef { inode, path: "..".into() }), follow: false, skips_buffered: false };
        match cluster.query(query::Op::Stat(request)) {
            Ok(answer::Result::Attr(attr)) => Ok(attr.inode),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.code),
        }
    };
    assert_eq!(above(below), Ok(directory));
    assert_eq!(above(directory), Ok(1));
    assert_eq!(above(number(seq, below)), Ok(number(seq, directory)));
    assert_eq!(above(number(seq, directory)), Ok(number(0, directory)));
    assert_eq!(above(number(0, directory)), Ok(directory));
    assert_eq!(above(file), Err(ErrorCode::NotDirectory));
    assert_eq!(above(file + 1), Err(ErrorCode::Stale));
    assert_eq!(cluster.stat("/d/..").unwrap_err().code, ErrorCode::Invalid, "not within a path");
}

#[test]
fn the_name_is_nobodys_and_leads_nowhere_without_snapshots() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    assert_eq!(code(cluster.stat("d/.snapshot")), ErrorCode::NotFound);
    assert_eq!(code(cluster.mkdir("d/.snapshot")), ErrorCode::Invalid);
    assert_eq!(code(cluster.create("d/.snapshot")), ErrorCode::Invalid);
    cluster.create("d/f").unwrap();
    assert_eq!(code(cluster.moved("d/f", "d/.snapshot")), ErrorCode::Invalid);
    cluster.snapshot("d", "s").unwrap();
    assert_eq!(cluster.names_in("d"), ["f"]);
    assert_eq!(cluster.names_in("d/.snapshot"), ["s"]);
    assert_eq!(code(cluster.stat("d/.snapshot/t")), ErrorCode::NotFound);
    assert_eq!(code(cluster.stat("d/.snapshot/s/.snapshot")), ErrorCode::NotFound);
    assert_eq!(code(cluster.snapshot("d", "s")), ErrorCode::Exists);
    assert_eq!(code(cluster.snapshot("d/f", "s")), ErrorCode::NotDirectory);
    let unnamed = cluster.snapshot("d", "").unwrap();
    assert!(unnamed.name.starts_with(b"s1970"), "{unnamed:?}");
    cluster.assert_sound();
}

#[test]
fn links_lead_into_snapshots_and_stay_in_them() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    cluster.mkdir("d/sub").unwrap();
    cluster.create("d/f").unwrap();
    let link = |path: &str, target: &str| {
        let target = target.as_bytes().to_vec().into();
        Op::Symlink(Symlink { at: at(path), target, ..Symlink::default() })
    };
    cluster.run(link("d/sub/up", "../f")).unwrap();
    cluster.run(link("d/sub/out", "../..")).unwrap();
    cluster.snapshot("d", "s").unwrap();
    cluster.removed("d/f").unwrap();
    cluster.run(link("yesterday", "d/.snapshot/s")).unwrap();
    let follow = |path: &str| {
        let request = cairn_proto::fs::Stat { at: at(path), follow: true, skips_buffered: false };
        match cluster.query(query::Op::Stat(request)).unwrap() {
            answer::Result::Attr(attr) => attr.inode,
            other => panic!("{other:?}"),
        }
    };
    let file = cluster.stat("d/.snapshot/s/f").unwrap().inode;
    assert_eq!(follow("yesterday/sub/up"), file);
    let d = cluster.stat("d").unwrap().inode;
    assert_eq!(follow("yesterday/sub/out"), number(0, d));
    assert_eq!(code(cluster.create("yesterday/x")), ErrorCode::ReadOnly);
}

#[test]
fn numbers_that_somebody_made_up_lead_nowhere() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    cluster.snapshot("d", "s").unwrap();
    let d = cluster.stat("d").unwrap().inode;
    let stat = |cluster: &TestCluster, inode: u64| {
        let at = Some(NodeRef { inode, path: Default::default() });
        cluster
            .query(query::Op::Stat(cairn_proto::fs::Stat { at, follow: false, skips_buffered: false }))
            .map(drop)
    };
    stat(&cluster, number(1, d)).unwrap();
    for made_up in [number(2, d), number(1, 99), number(0, 99), number(0, ROOT_INODE), u64::MAX] {
        assert_eq!(code(stat(&cluster, made_up)), ErrorCode::Stale, "{made_up:x}");
    }
    cluster.remove_snapshot("d", "s").unwrap();
    assert_eq!(code(stat(&cluster, number(1, d))), ErrorCode::Stale);
    assert_eq!(code(stat(&cluster, number(0, d))), ErrorCode::Stale);
}

#[test]
fn a_renamed_snapshot_is_found_by_its_new_name_only() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    cluster.create("d/old").unwrap();
    let one = cluster.snapshot("d", "one").unwrap();
    cluster.snapshot("d", "two").unwrap();
    cluster.create("d/new").unwrap();
    let mut rename = |name: &'static str, new_name: &'static str| {
        let request = RenameSnapshot { at: at("d"), name: name.into(), new_name: new_name.into() };
        cluster.run(Op::RenameSnapshot(request)).map(drop).map_err(|error| error.code)
    };
    assert_eq!(rename("one", "two"), Err(ErrorCode::Exists));
    assert_eq!(rename("three", "four"), Err(ErrorCode::NotFound));
    assert_eq!(rename("one", "a/b"), Err(ErrorCode::Invalid));
    assert_eq!(rename("one", "one"), Ok(()));
    assert_eq!(rename("one", "first"), Ok(()));
    assert_eq!(cluster.names_in("d/.snapshot"), ["first", "two"]);
    assert_eq!(cluster.names_in("d/.snapshot/first"), ["old"]);
    assert_eq!(cluster.stat("d/.snapshot/first").unwrap().inode, one.inode);
    assert!(cluster.stat("d/.snapshot/one/old").is_err());
    cluster.remove_snapshot("d", "first").unwrap();
    cluster.assert_sound();
}
