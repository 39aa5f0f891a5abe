//! Files that are delegated without their directory.

use super::*;
use crate::levels::LEVEL_0_2;

fn request(file: u64) -> Op {
    Op::DelegateTree(DelegateTree { inodes: vec![file], only_file: true, ..Default::default() })
}

/// Returns a cluster with the file `d/f`, and its number.
fn with_file(level: u32) -> (TestCluster, u64) {
    let mut cluster = TestCluster::new();
    cluster.upgrade(level);
    cluster.mkdir("d").unwrap();
    let file = cluster.create("d/f").unwrap().inode;
    (cluster, file)
}

fn answer_to(cluster: &TestCluster, session: u64, op: query::Op) -> answer::Result {
    let query = Query { op: Some(op) };
    cluster.view(|view| crate::answer_to(view, session, &root(), &query).unwrap()).result.unwrap()
}

fn listed(cluster: &TestCluster, session: u64) -> Attr {
    let answer::Result::Listing(listing) = answer_to(cluster, session, list("d")) else {
        panic!("no listing")
    };
    listing.entries[0].attr.unwrap()
}

#[test]
fn others_use_the_directory_and_wait_for_the_file_until_its_session_ends() {
    let (mut cluster, file) = with_file(FEATURE_LEVEL);
    cluster.run(Op::Link(Link { from: at("d/f"), at: at("alias") })).unwrap();
    cluster.run(request(file)).unwrap();
    let owner = cluster.session;
    (cluster.session, cluster.seq) = (cluster.begin(), 0);
    cluster.create("d/g").unwrap();
    for op in [
        Op::Open(OpenInode { inode: file }),
        Op::SetAttr(SetAttr { at: inode(file), size: Some(0), ..Default::default() }),
        Op::SetAttr(SetAttr { at: at("alias"), mode: Some(0), ..Default::default() }),
        Op::Create(CreateFile { at: at("d/f"), truncate: true, ..Default::default() }),
        Op::Rename(Rename { from: at("d/f"), to: at("moved"), mode: 0 }),
        Op::Rename(Rename { from: at("d/g"), to: at("d/f"), mode: 0 }),
        Op::Link(Link { from: inode(file), at: at("link") }),
        Op::Unlink(Unlink { at: at("d/f"), skip_trash: false, remover: 0, is_journal: false }),
    ] {
        assert_eq!(cluster.run(op.clone()).unwrap_err().code, ErrorCode::Delegated, "{op:?}");
    }
    assert_eq!(cluster.commit(file, Vec::new()).unwrap_err().code, ErrorCode::Delegated);
    let conflict = DelegationConflict { directory: file, session: owner, tail_chunk: 0 };
    assert_eq!(answer_to(&cluster, 0, stat("d/f")), answer::Result::Error(conflict.into()));
    let committed =
        query::Op::Stat(cairn_proto::fs::Stat { at: inode(file), follow: false, skips_buffered: true });
    assert!(matches!(answer_to(&cluster, 0, committed), answer::Result::Attr(_)));
    assert!(
        listed(&cluster, 0).has_tail && !listed(&cluster, 0).delegated && !listed(&cluster, owner).has_tail
    );
    cluster.leader(Op::ExpireSession(ExpireSession { session: owner, ..Default::default() })).unwrap();
    assert!(!listed(&cluster, 0).has_tail);
    cluster.commit(file, Vec::new()).unwrap();
    cluster.assert_sound();
}

#[test]
fn no_two_sessions_have_one_file() {
    for (first, second) in [(true, true), (true, false), (false, true)] {
        let (mut cluster, file) = with_file(FEATURE_LEVEL);
        let ask = |only_file| {
            Op::DelegateTree(DelegateTree { inodes: vec![file], only_file, ..Default::default() })
        };
        cluster.run(ask(first)).unwrap();
        (cluster.session, cluster.seq) = (cluster.begin(), 0);
        assert_eq!(cluster.run(ask(second)).unwrap_err().code, ErrorCode::NotSupported, "{first} {second}");
    }
}

#[test]
fn a_user_gets_only_own_files_without_set_id_bits() {
    for (uid, mode, is_granted) in [(7, 0o644, true), (8, 0o666, false), (7, 0o4755, false)] {
        let (mut cluster, file) = with_file(FEATURE_LEVEL);
        let rights = SetAttr { at: inode(file), uid: Some(uid), mode: Some(mode), ..Default::default() };
        cluster.run(Op::SetAttr(rights)).unwrap();
        cluster.cred = user(7);
        assert_eq!(cluster.run(request(file)).is_ok(), is_granted, "{uid} {mode:o}");
    }
}

#[test]
fn beside_released_namenodes_the_flag_is_ignored_as_they_ignore_it() {
    let (mut cluster, file) = with_file(LEVEL_0_2);
    assert!(matches!(cluster.run(request(file)), Ok(outcome::Result::DelegatedTree(_))));
}

#[test]
fn the_holder_commits_while_another_session_has_the_directory_without_its_entries() {
    let (mut cluster, file) = with_file(FEATURE_LEVEL);
    cluster.run(request(file)).unwrap();
    let (other, inodes) = (cluster.begin(), vec![cluster.stat("d").unwrap().inode]);
    let ask = DelegateTree { inodes, shared: true, or_partial: true, ..Default::default() };
    let granted = opened(cluster.submit(other, 1, 0, Op::DelegateTree(ask)));
    assert!(matches!(granted, Ok(outcome::Result::DelegatedTree(tree)) if tree.is_partial));
    cluster.commit(file, Vec::new()).unwrap();
}
