//! Mirrors: what others see of them, and who may change them.

use cairn_proto::fs::change_mirror::Step;
use cairn_proto::fs::{
    ChangeMirror, ClaimMirror, ClearRange, DelegateTree, Empty, ExpireSession, MirrorRound, MirrorSource,
    MirroredSnapshot,
};

use super::*;
use crate::levels::LEVEL_0_2;

fn claim(directory: u64, take_over: bool) -> Step {
    let source = MirrorSource { cluster_id: "other".into(), directory, path: "/data".into() };
    Step::Claim(ClaimMirror { source: Some(source), take_over })
}

fn begin() -> Step {
    Step::Begin(MirrorRound::default())
}

fn publish() -> Step {
    Step::Publish(MirroredSnapshot::default())
}

impl TestCluster {
    fn step(&mut self, path: &str, step: Step) -> Result<(), Error> {
        self.run(Op::ChangeMirror(ChangeMirror { at: at(path), step: Some(step) })).map(drop)
    }

    /// Returns a cluster with the mirror `/up/m`, which shows the file `d/old` and is in a round that has created `new`.
    /// Also returns those two inodes.
    fn in_round() -> (TestCluster, u64, u64) {
        let mut cluster = TestCluster::new();
        cluster.upgrade(LEVEL_0_2);
        cluster.mkdir("/up").unwrap();
        cluster.mkdir("/up/m").unwrap();
        cluster.step("/up/m", claim(7, false)).unwrap();
        cluster.step("/up/m", begin()).unwrap();
        cluster.mkdir("/up/m/d").unwrap();
        let old = cluster.create("/up/m/d/old").unwrap().inode;
        cluster.step("/up/m", publish()).unwrap();
        cluster.step("/up/m", begin()).unwrap();
        cluster.truncate("/up/m/d/old", 5).unwrap();
        let new = cluster.create("/up/m/new").unwrap().inode;
        (cluster, old, new)
    }
}

fn by_number(inode: u64) -> Option<NodeRef> {
    Some(NodeRef { inode, path: Default::default() })
}

#[test]
fn others_see_a_round_only_when_it_is_published() {
    let (mut cluster, old, new) = TestCluster::in_round();
    let top = cluster.stat("/up/m").unwrap();
    assert!(!is_inside(top.inode) && is_inside(cluster.stat("/up/m/d").unwrap().inode));
    assert_eq!(cluster.list_at(at("/up"), b"", 0).unwrap().entries[0].attr, Some(top));
    assert_eq!(cluster.names_in("/up/m"), ["d"]);
    let stat = |at| match cluster.query(query::Op::Stat(Stat { at, follow: false, skips_buffered: false }))? {
        answer::Result::Attr(attr) => Ok(attr),
        other => panic!("{other:?}"),
    };
    assert_eq!(stat(by_number(old)).unwrap().size, 0);
    assert_eq!(code(stat(by_number(new))), ErrorCode::Stale);
    let above = NodeRef { inode: cluster.stat("/up/m/d").unwrap().inode, path: "..".into() };
    assert_eq!(stat(Some(above)).unwrap(), top);

    cluster.step("/up/m", publish()).unwrap();
    assert_eq!(cluster.names_in("/up/m"), ["d", "new"]);
    let now = cluster.stat("/up/m").unwrap();
    assert!(now.inode == top.inode && now.version > top.version);
    cluster.assert_sound();
}

#[test]
fn not_even_root_changes_a_mirror_until_it_is_promoted() {
    let (mut cluster, old, _) = TestCluster::in_round();
    let first_session = cluster.session;
    cluster.session = cluster.begin();
    cluster.run(Op::SetTrash(SetTrash { keep_ns: 1 << 40 })).unwrap();
    for op in [
        Op::Mkdir(Mkdir { at: at("/up/m/x"), ..Default::default() }),
        Op::Unlink(Unlink { at: at("/up/m/d/old"), skip_trash: false, remover: 0, is_journal: false }),
        Op::Link(Link { from: by_number(old), at: at("/out") }),
        Op::SetAttr(SetAttr { at: at("/up/m"), mode: Some(0), ..Default::default() }),
        Op::SetAttr(SetAttr { at: by_number(old), mode: Some(0), ..Default::default() }),
        Op::ClearRange(ClearRange { inode: old, length: 1, ..Default::default() }),
        Op::RemoveSnapshot(RemoveSnapshot { at: at("/up/m"), name: "mirror-2".into() }),
    ] {
        assert_eq!(code(cluster.run(op.clone())), ErrorCode::ReadOnly, "{op:?}");
    }
    assert_eq!(code(cluster.commit(old, Vec::new())), ErrorCode::ReadOnly);
    for path in ["/up", "/up/m"] {
        assert_eq!(code(cluster.moved(path, "/elsewhere")), ErrorCode::Busy);
        assert_eq!(
            code(cluster.run(Op::MoveToTrash(MoveToTrash { at: at(path), ..Default::default() }))),
            ErrorCode::Busy
        );
        let inodes = vec![cluster.stat(path).unwrap().inode];
        assert_eq!(
            code(cluster.run(Op::DelegateTree(DelegateTree { inodes, ..Default::default() }))),
            ErrorCode::NotSupported
        );
    }
    assert_eq!(code(cluster.snapshot("/up", "s")), ErrorCode::Busy, "it would have half of a round");

    let other = std::mem::replace(&mut cluster.session, first_session);
    assert_eq!(code(cluster.remove_snapshot("/up/m", "mirror-2")), ErrorCode::Busy, "it is shown");
    assert_eq!(code(cluster.step("/up/m", Step::Promote(Empty {}))), ErrorCode::Busy);
    cluster.step("/up/m", publish()).unwrap();
    cluster.snapshot("/up", "s").unwrap();
    cluster.step("/up/m", Step::Promote(Empty {})).unwrap();
    cluster.session = other;
    cluster.commit(old, Vec::new()).unwrap();
    cluster.moved("/up/m/d", "/d").unwrap();
    cluster.assert_sound();
}

#[test]
fn one_session_at_a_time_keeps_a_mirror_of_one_source() {
    let (mut cluster, ..) = TestCluster::in_round();
    let first = cluster.session;
    cluster.session = cluster.begin();
    assert_eq!(code(cluster.step("/up/m", claim(7, false))), ErrorCode::Busy);
    assert_eq!(code(cluster.step("/up/m", claim(8, true))), ErrorCode::Invalid);
    cluster.step("/up/m", claim(7, true)).unwrap();
    let second = std::mem::replace(&mut cluster.session, first);
    assert_eq!(code(cluster.create("/up/m/late")), ErrorCode::SessionExpired);
    cluster.session = cluster.begin();
    assert_eq!(code(cluster.step("/up/m", publish())), ErrorCode::Busy);
    cluster.leader(Op::ExpireSession(ExpireSession { session: second, ..Default::default() })).unwrap();
    cluster.step("/up/m", claim(7, false)).unwrap();
}

#[test]
fn only_root_makes_a_mirror_and_only_of_an_empty_directory() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("/m").unwrap();
    assert_eq!(code(cluster.step("/m", claim(7, false))), ErrorCode::NotSupported);
    cluster.upgrade(LEVEL_0_2);
    cluster.create("/m/f").unwrap();
    assert_eq!(code(cluster.step("/m", claim(7, true))), ErrorCode::NotEmpty);
    assert_eq!(code(cluster.step("/m/f", claim(7, true))), ErrorCode::NotDirectory);
    assert_eq!(code(cluster.step("/m", Step::Promote(Empty {}))), ErrorCode::Invalid);
    cluster.removed("/m/f").unwrap();
    cluster.cred = user(5);
    assert_eq!(code(cluster.step("/m", claim(7, false))), ErrorCode::NotPermitted);
}
