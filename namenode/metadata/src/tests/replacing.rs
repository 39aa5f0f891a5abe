//! Creates that replace a file.

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{CreateFile, CreateSnapshot, Created, Link, SetAttr, SetQuota, Symlink, outcome};

use super::{TestCluster, at, root, user};
use crate::levels::REPLACING_CREATES;

fn replace(cluster: &mut TestCluster, path: &str) -> Result<Created, ErrorCode> {
    let (uid, gid) = (cluster.cred.uid, cluster.cred.gid);
    let create =
        CreateFile { at: at(path), uid, gid, exclusive: true, replace: true, ..CreateFile::default() };
    match cluster.run(Op::Create(create)).map_err(|error| error.code)? {
        outcome::Result::Created(created) => Ok(created),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_inode_takes_the_name_while_links_and_snapshots_keep_the_old_one() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let old = cluster.filled("d/f", 70).unwrap();
    assert_eq!(replace(&mut cluster, "d/f"), Err(ErrorCode::Exists), "below the feature level");
    cluster.upgrade(REPLACING_CREATES);
    cluster.run(Op::Link(Link { from: at("d/f"), at: at("link") })).unwrap();
    cluster.run(Op::CreateSnapshot(CreateSnapshot { at: at("d"), name: "s".into() })).unwrap();
    cluster.run(Op::SetQuota(SetQuota { at: at("d"), max_names: Some(1), ..SetQuota::default() })).unwrap();
    let created = replace(&mut cluster, "d/f").expect("it needs no second name");
    assert_eq!((created.replaced, created.existed), (old, false));
    assert_eq!(["d/f", "link"].map(|path| cluster.stat(path).unwrap().size), [0, 70]);
    assert_eq!(replace(&mut cluster, "link").unwrap().replaced, old);
    assert_eq!(cluster.stat("d/.snapshot/s/f").unwrap().size, 70);
    assert_eq!(replace(&mut cluster, "new").unwrap().replaced, 0);
    cluster.assert_sound();
}

#[test]
fn only_a_regular_file_that_the_user_may_write_and_remove_is_replaced() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(REPLACING_CREATES);
    cluster.mkdir("d").unwrap();
    let old = cluster.create("d/f").unwrap().inode;
    cluster.run(Op::Symlink(Symlink { at: at("link"), target: "d/f".into(), ..Symlink::default() })).unwrap();
    for path in ["d", "link"] {
        assert_eq!(replace(&mut cluster, path), Err(ErrorCode::Exists), "{path}");
    }
    let refused = Err(ErrorCode::Exists);
    for (directory, file, expected) in
        [(0o755, 0o666, refused), (0o777, 0o644, refused), (0o1777, 0o666, refused), (0o777, 0o666, Ok(old))]
    {
        cluster.cred = root();
        for (path, mode) in [("d", directory), ("d/f", file)] {
            cluster
                .run(Op::SetAttr(SetAttr { at: at(path), mode: Some(mode), ..SetAttr::default() }))
                .unwrap();
        }
        cluster.cred = user(7);
        assert_eq!(
            replace(&mut cluster, "d/f").map(|created| created.replaced),
            expected,
            "{directory:o} {file:o}"
        );
    }
    cluster.assert_sound();
}
