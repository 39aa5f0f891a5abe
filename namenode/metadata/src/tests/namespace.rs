use bytes::Bytes;
use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    AtimeUpdate, CreateFile, GetXattr, Link, ListDirectory, ListXattr, RaiseFeatureLevel, Rename, RenameMode,
    Rmdir, SetAttr, SetXattr, Stat, Symlink, Unlink, UpdateAtimes, XattrMode, XattrNames,
};

use super::*;
use crate::levels::BLOCK_SIZES;

fn rename(cluster: &mut TestCluster, from: &str, to: &str, mode: RenameMode) -> Result<(), ErrorCode> {
    let request = Rename { from: at(from), to: at(to), mode: mode.into() };
    cluster.run(Op::Rename(request)).map(|_| ()).map_err(|error| error.code)
}

fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorCode {
    result.unwrap_err().code
}

#[test]
fn a_refused_command_leaves_no_trace() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let before = cluster.stat("").unwrap();
    assert_eq!(code(cluster.mkdir("d")), ErrorCode::Exists);
    assert_eq!(code(cluster.create("d/missing/f")), ErrorCode::NotFound);
    assert_eq!(code(cluster.create("d/..")), ErrorCode::Invalid);
    assert_eq!(cluster.stat("").unwrap(), before);
    cluster.assert_sound();
}

#[test]
fn mkdir_with_parents_makes_what_is_missing() {
    let mut cluster = TestCluster::new();
    let request = Mkdir { at: at("a/b/c"), mode: 0o755, parents: true, ..Mkdir::default() };
    cluster.run(Op::Mkdir(request.clone())).unwrap();
    cluster.run(Op::Mkdir(request)).expect("an existing directory is no error");
    cluster.create("f").unwrap();
    let through = Mkdir { at: at("f/x"), mode: 0o755, parents: true, ..Mkdir::default() };
    assert_eq!(code(cluster.run(Op::Mkdir(through))), ErrorCode::NotDirectory);
    let onto = Mkdir { at: at("f"), mode: 0o755, parents: true, ..Mkdir::default() };
    assert_eq!(code(cluster.run(Op::Mkdir(onto))), ErrorCode::Exists);
    cluster.assert_sound();
}

#[test]
fn rename_replaces_moves_and_refuses_loops() {
    let mut cluster = TestCluster::new();
    for path in ["a", "a/b", "c"] {
        cluster.mkdir(path).unwrap();
    }
    let file = cluster.create("a/f").unwrap();
    cluster.create("c/f").unwrap();
    use RenameMode::{Exchange, NoReplace, Replace};
    assert_eq!(rename(&mut cluster, "a", "a/b/x", Replace), Err(ErrorCode::Invalid));
    assert_eq!(rename(&mut cluster, "a/f", "c/f", NoReplace), Err(ErrorCode::Exists));
    assert_eq!(rename(&mut cluster, "a/f", "c", Replace), Err(ErrorCode::IsDirectory));
    assert_eq!(rename(&mut cluster, "c", "a", Replace), Err(ErrorCode::NotEmpty));
    assert_eq!(rename(&mut cluster, "a/f", "c/f", Replace), Ok(()));
    assert_eq!(cluster.stat("c/f").unwrap().inode, file.inode);
    assert_eq!(rename(&mut cluster, "a/b", "c/f", Exchange), Ok(()));
    assert_eq!(cluster.stat("a/b").unwrap().inode, file.inode);
    assert_eq!(rename(&mut cluster, "c/f", "b", Replace), Ok(()));
    assert_eq!(rename(&mut cluster, "b", "b", Replace), Ok(()));
    cluster.assert_sound();
}

#[test]
fn exchanging_within_one_directory_keeps_its_counts() {
    let mut cluster = TestCluster::new();
    let directory = cluster.mkdir("d").unwrap();
    let file = cluster.create("f").unwrap();
    assert_eq!(rename(&mut cluster, "d", "f", RenameMode::Exchange), Ok(()));
    assert_eq!(cluster.stat("f").unwrap().inode, directory.inode);
    assert_eq!(cluster.stat("d").unwrap().inode, file.inode);
    cluster.assert_sound();
}

#[test]
fn hard_links_share_an_inode_until_the_last_name_goes() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap();
    cluster.run(Op::Link(Link { from: at("f"), at: at("g") })).unwrap();
    assert_eq!(rename(&mut cluster, "f", "g", RenameMode::Replace), Ok(()));
    assert_eq!(
        cluster.stat("f").unwrap().nlink,
        2,
        "renaming one name over another of the same file does nothing"
    );
    cluster
        .run(Op::Unlink(Unlink { at: at("f"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    assert_eq!(cluster.stat("g").unwrap().inode, file.inode);
    cluster.mkdir("d").unwrap();
    assert_eq!(code(cluster.run(Op::Link(Link { from: at("d"), at: at("e") }))), ErrorCode::NotPermitted);
    assert_eq!(
        code(cluster.run(Op::Unlink(Unlink {
            at: at("d"),
            skip_trash: false,
            remover: 0,
            is_journal: false
        }))),
        ErrorCode::IsDirectory
    );
    assert_eq!(code(cluster.run(Op::Rmdir(Rmdir { at: at("g"), remover: 0 }))), ErrorCode::NotDirectory);
    cluster.assert_sound();
}

#[test]
fn symbolic_links_lead_on_and_loops_end() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("a").unwrap();
    cluster.mkdir("a/b").unwrap();
    let file = cluster.create("a/f").unwrap();
    let link = |path: &str, target: &str| {
        let target = target.as_bytes().to_vec().into();
        Op::Symlink(Symlink { at: at(path), target, uid: 0, gid: 0 })
    };
    cluster.run(link("a/b/up", "../f")).unwrap();
    cluster.run(link("abs", "/a/./b")).unwrap();
    cluster.run(link("loop", "loop")).unwrap();
    let follow = |cluster: &TestCluster, path: &str| {
        cluster.query(query::Op::Stat(Stat { at: at(path), follow: true, skips_buffered: false }))
    };
    match follow(&cluster, "abs/up").unwrap() {
        answer::Result::Attr(attr) => assert_eq!(attr.inode, file.inode),
        other => panic!("{other:?}"),
    }
    assert_eq!(code(follow(&cluster, "loop")), ErrorCode::Loop);
    assert_eq!(cluster.stat("loop").unwrap().size, 4);
}

#[test]
fn listings_come_in_pages_in_order() {
    let mut cluster = TestCluster::new();
    for number in 0..25 {
        cluster.create(&format!("f{number:02}")).unwrap();
    }
    let mut after = Vec::new();
    let mut names = Vec::new();
    loop {
        let request = ListDirectory { at: at(""), after: after.clone().into(), limit: 10, details: false };
        let answer::Result::Listing(page) = cluster.query(query::Op::List(request)).unwrap() else {
            panic!()
        };
        assert!(page.entries.len() <= 10);
        names.extend(page.entries.iter().map(|entry| String::from_utf8_lossy(&entry.name).into_owned()));
        if page.end {
            break;
        }
        after = page.entries.last().unwrap().name.to_vec();
    }
    let expected: Vec<String> = (0..25).map(|number| format!("f{number:02}")).collect();
    assert_eq!(names, expected);
}

#[test]
fn permissions_hold_for_everybody_but_root() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("private").unwrap();
    cluster.mkdir("public").unwrap();
    let mode =
        |path: &str, mode| Op::SetAttr(SetAttr { at: at(path), mode: Some(mode), ..SetAttr::default() });
    cluster.run(mode("private", 0o700)).unwrap();
    cluster.run(mode("public", 0o1777)).unwrap();
    cluster.create("public/roots").unwrap();
    cluster.cred = user(1000);
    assert_eq!(code(cluster.create("private/f")), ErrorCode::PermissionDenied);
    assert_eq!(code(cluster.stat("private/f")), ErrorCode::PermissionDenied);
    cluster.create("public/mine").unwrap();
    assert_eq!(
        code(cluster.run(Op::Unlink(Unlink {
            at: at("public/roots"),
            skip_trash: false,
            remover: 0,
            is_journal: false
        }))),
        ErrorCode::NotPermitted
    );
    assert_eq!(code(cluster.run(mode("public/roots", 0o777))), ErrorCode::NotPermitted);
    let away = SetAttr { at: at("public/mine"), uid: Some(0), ..SetAttr::default() };
    assert_eq!(code(cluster.run(Op::SetAttr(away))), ErrorCode::NotPermitted);
    cluster.cred = user(1001);
    assert_eq!(
        code(cluster.run(Op::Unlink(Unlink {
            at: at("public/mine"),
            skip_trash: false,
            remover: 0,
            is_journal: false
        }))),
        ErrorCode::NotPermitted
    );
    cluster.assert_sound();
}

#[test]
fn a_setgid_directory_hands_its_group_down() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let request = SetAttr { at: at("d"), mode: Some(0o2775), gid: Some(50), ..SetAttr::default() };
    cluster.run(Op::SetAttr(request)).unwrap();
    assert_eq!(cluster.create("d/f").unwrap().gid, 50);
    let below = cluster.mkdir("d/e").unwrap();
    assert_eq!((below.gid, below.mode & 0o2000), (50, 0o2000));
}

#[test]
fn a_new_inode_can_ask_for_the_group_of_its_directory() {
    use crate::levels::LEVEL_0_2;
    use cairn_proto::limits::DIRECTORY_GID;
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let request = SetAttr { at: at("d"), mode: Some(0o777), gid: Some(50), ..SetAttr::default() };
    cluster.run(Op::SetAttr(request)).unwrap();
    let (at, mode, uid, gid) = (at("d/e/f"), 0o755, 7, DIRECTORY_GID);
    let mkdir = Op::Mkdir(cairn_proto::fs::Mkdir { at, mode, uid, gid, parents: true, ..Default::default() });
    cluster.cred = super::user(7);
    assert_eq!(code(cluster.run(mkdir.clone())), ErrorCode::NotPermitted, "below the feature level");
    cluster.upgrade(LEVEL_0_2);
    cluster.run(mkdir).unwrap();
    assert_eq!(cluster.stat("d/e/f").unwrap().gid, 50);
}

#[test]
fn extended_attributes_are_kept_and_go_with_the_file() {
    let mut cluster = TestCluster::new();
    cluster.create("f").unwrap();
    let set = |name: &str, mode: XattrMode| {
        let name = name.as_bytes().to_vec().into();
        Op::SetXattr(SetXattr {
            at: at("f"),
            name,
            value: b"v".to_vec().into(),
            mode: mode.into(),
            drop_setgid: false,
        })
    };
    assert_eq!(code(cluster.run(set("user.a", XattrMode::Replace))), ErrorCode::NoAttribute);
    cluster.run(set("user.a", XattrMode::Create)).unwrap();
    assert_eq!(code(cluster.run(set("user.a", XattrMode::Create))), ErrorCode::Exists);
    assert_eq!(code(cluster.run(set("nonsense", XattrMode::Set))), ErrorCode::NotSupported);
    cluster
        .run(Op::Unlink(Unlink { at: at("f"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    cluster.assert_sound();
}

#[test]
fn reading_raises_the_time_of_access_and_nothing_else() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap();
    let read = |atime_ns: i64, version: u64| {
        Op::UpdateAtimes(UpdateAtimes { files: vec![AtimeUpdate { inode: file.inode, atime_ns, version }] })
    };
    cluster.time_ns += 1_000_000;
    let at = file.atime_ns + 1000;
    cluster.run(read(at, file.version)).unwrap();
    let after = cluster.stat("f").unwrap();
    assert_eq!(after, Attr { atime_ns: at, ..file });
    cluster.run(read(at - 10, file.version)).unwrap();
    assert_eq!(cluster.stat("f").unwrap().atime_ns, at, "it never goes back");
    cluster.run(read(i64::MAX, file.version)).unwrap();
    assert!(cluster.stat("f").unwrap().atime_ns <= cluster.time_ns, "nor past the log's own time");
    // Times set after the read stay as they were set.
    let request = SetAttr { at: super::at("f"), atime_ns: Some(7), ..SetAttr::default() };
    cluster.run(Op::SetAttr(request)).unwrap();
    cluster.run(read(at, file.version)).unwrap();
    assert_eq!(cluster.stat("f").unwrap().atime_ns, 7);
    let gone = AtimeUpdate { inode: 999, atime_ns: at, version: 1 };
    cluster
        .run(Op::UpdateAtimes(UpdateAtimes { files: vec![gone] }))
        .expect("a file that is gone is passed over");
    let many = vec![gone; 5000];
    assert_eq!(code(cluster.run(Op::UpdateAtimes(UpdateAtimes { files: many }))), ErrorCode::TooLarge);
    cluster.assert_sound();
}

#[test]
fn a_file_keeps_its_block_size_once_all_namenodes_support_it() {
    let mut cluster = TestCluster::new();
    let create = |name: &str| {
        let at = Some(NodeRef { inode: ROOT_INODE, path: name.as_bytes().to_vec().into() });
        Op::Create(CreateFile { at, mode: 0o644, block_size: 1 << 20, ..CreateFile::default() })
    };
    cluster.run(create("early")).unwrap();
    cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: BLOCK_SIZES })).unwrap();
    cluster.run(create("late")).unwrap();
    assert_eq!(cluster.stat("early").unwrap().block_size, 0);
    assert_eq!(cluster.stat("late").unwrap().block_size, 1 << 20);
}

#[test]
fn trusted_attributes_exist_only_for_root() {
    let mut cluster = TestCluster::new();
    cluster.create("f").unwrap();
    let name = Bytes::from_static(b"trusted.key");
    let set = SetXattr { at: at("f"), name: name.clone(), value: "secret".into(), ..SetXattr::default() };
    cluster.run(Op::SetXattr(set)).unwrap();
    let read = |cluster: &TestCluster| {
        let value = cluster.query(query::Op::GetXattr(GetXattr { at: at("f"), name: name.clone() }));
        let names = cluster.query(query::Op::ListXattr(ListXattr { at: at("f") })).unwrap();
        (value.map_err(|error| error.code), names)
    };
    let listed = |names: &[Bytes]| answer::Result::Names(XattrNames { names: names.to_vec() });
    assert_eq!(
        read(&cluster),
        (Ok(answer::Result::Bytes("secret".into())), listed(std::slice::from_ref(&name)))
    );
    cluster.cred = user(7);
    assert_eq!(read(&cluster), (Err(ErrorCode::NoAttribute), listed(&[])));
}
