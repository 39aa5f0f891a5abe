use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{ChunkState, CloseInodes, ExpireSession, OpenInode, RaiseFeatureLevel, Unlink};

use super::*;
use crate::levels::OPEN_BY_QUERY;

#[test]
fn a_repeated_request_gets_the_first_outcome_and_does_nothing() {
    let mut cluster = TestCluster::new();
    let op = Op::Mkdir(Mkdir { at: at("d"), mode: 0o755, ..Mkdir::default() });
    let first = cluster.submit(cluster.session, 7, 0, op.clone());
    let again = cluster.submit(cluster.session, 7, 0, op);
    assert_eq!(first, again);
    assert_eq!(cluster.stat("").unwrap().nlink, 3);
    cluster.assert_sound();
}

#[test]
fn a_refusal_is_remembered_too() {
    let mut cluster = TestCluster::new();
    let unlink = Op::Unlink(Unlink { at: at("f"), skip_trash: false, remover: 0, is_journal: false });
    let first = cluster.submit(cluster.session, 1, 0, unlink.clone());
    let create = CreateFile { at: at("f"), mode: 0o644, ..CreateFile::default() };
    opened(cluster.submit(cluster.session, 2, 0, Op::Create(create))).unwrap();
    let again = cluster.submit(cluster.session, 1, 0, unlink);
    assert_eq!(first, again, "the late duplicate must not remove the file");
    assert!(cluster.stat("f").is_ok());
}

#[test]
fn an_acknowledged_request_is_never_run_again() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("a").unwrap();
    cluster.mkdir("b").unwrap();
    let late = cluster.submit(cluster.session, 1, 0, Op::Mkdir(Mkdir { at: at("z"), ..Mkdir::default() }));
    assert_eq!(opened(late).unwrap_err().code, ErrorCode::Duplicate);
    assert_eq!(cluster.stat("z").unwrap_err().code, ErrorCode::NotFound);
}

#[test]
fn expiry_fences_seals_at_the_committed_length_and_frees_unlinked_files() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap();
    let doomed = cluster.create("doomed").unwrap();
    cluster.run(Op::Open(OpenInode { inode: doomed.inode })).unwrap();
    cluster
        .run(Op::Unlink(Unlink { at: at("doomed"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    let chunk = cluster.allocate();
    cluster.commit(file.inode, vec![extent(0, chunk, 0, 100)]).unwrap();
    cluster
        .leader(Op::ExpireSession(ExpireSession { session: cluster.session, ..Default::default() }))
        .unwrap();
    let sealed = cluster.chunk(chunk).unwrap();
    assert_eq!((sealed.state(), sealed.length), (ChunkState::Sealed, 100));
    let late = cluster.commit(file.inode, vec![extent(100, chunk, 100, 50)]).unwrap_err();
    assert_eq!(late.code, ErrorCode::SessionExpired);
    assert_eq!(cluster.stat("f").unwrap().size, 100);
    cluster.assert_sound();
}

#[test]
fn an_unlinked_file_lives_until_its_last_opener_closes_it() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap();
    let chunk = cluster.allocate();
    cluster.run(Op::Open(OpenInode { inode: file.inode })).unwrap();
    cluster.run(Op::Open(OpenInode { inode: file.inode })).unwrap();
    cluster
        .run(Op::Unlink(Unlink { at: at("f"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    cluster.commit(file.inode, vec![extent(0, chunk, 0, 10)]).unwrap();
    let close = Op::Close(cairn_proto::fs::CloseInodes { inodes: vec![file.inode] });
    cluster.run(close.clone()).unwrap();
    assert_eq!(cluster.extents(file.inode).len(), 1);
    cluster.assert_sound();
    cluster.run(close).unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().live_bytes, 0);
    let gone = cluster.commit(file.inode, vec![extent(10, chunk, 10, 10)]).unwrap_err();
    assert_eq!(gone.code, ErrorCode::Stale);
    cluster.assert_sound();
}

#[test]
fn a_client_cannot_do_what_only_the_leader_does() {
    let mut cluster = TestCluster::new();
    let other = cluster.begin();
    let error =
        cluster.run(Op::ExpireSession(ExpireSession { session: other, ..Default::default() })).unwrap_err();
    assert_eq!(error.code, ErrorCode::NotPermitted);
}

/// A session may have a file open by a query, which the log does not record.
#[test]
fn a_file_without_names_is_left_to_the_leader() {
    let mut cluster = TestCluster::new();
    cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: OPEN_BY_QUERY })).unwrap();
    let (removed, closed) = (cluster.create("removed").unwrap(), cluster.create("closed").unwrap());
    cluster.run(Op::Open(OpenInode { inode: closed.inode })).unwrap();
    for path in ["removed", "closed"] {
        cluster
            .run(Op::Unlink(Unlink { at: at(path), skip_trash: false, remover: 0, is_journal: false }))
            .unwrap();
    }
    let close = |inode: u64| Op::Close(CloseInodes { inodes: vec![inode] });
    let unlinked = |cluster: &TestCluster| cluster.view(|view| crate::unlinked(view, 0, 10).unwrap());
    assert_eq!(unlinked(&cluster), [removed.inode]);
    cluster.run(close(closed.inode)).unwrap();
    assert_eq!(unlinked(&cluster), [removed.inode, closed.inode]);
    cluster.assert_sound();
    for inode in [removed.inode, closed.inode] {
        cluster.leader(close(inode)).unwrap();
        assert!(cluster.view(|view| crate::records::inode(view, inode).unwrap()).is_none());
    }
    assert!(unlinked(&cluster).is_empty());
    cluster.assert_sound();
}
