//! Commits that the datanodes have on record when their client dies.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    CommitExtents, CommitRecord, DelegatedOp, ExpireSession, Extent, FileCommit, Mutation, RaiseFeatureLevel,
    file_commit,
};
use prost::Message;

use super::delegation::{DelegatedDir, inode};
use super::*;
use crate::commit_records::{recording_sessions, with_delegation_in};
use crate::levels::COMMIT_RECORDS;

/// A delegated directory `d` with the file `f`, and an open chunk.
fn cluster() -> (DelegatedDir, u64, u64) {
    let mut dir = DelegatedDir::new();
    dir.cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: COMMIT_RECORDS })).unwrap();
    let file = dir.create("f");
    let chunk = dir.cluster.allocate();
    (dir, file, chunk)
}

/// The commit of 10 bytes at this offset of the file, with the same place in the chunk.
fn commit(file: u64, chunk: u64, offset: u64) -> Op {
    let extents = vec![Extent { file_offset: offset, chunk, chunk_offset: offset, length: 10 }];
    let target = Some(file_commit::Target::Inode(file));
    Op::Commit(CommitExtents { files: vec![FileCommit { target, extents, ..FileCommit::default() }] })
}

fn record(number: u64, op: Op) -> CommitRecord {
    let delegated_op = DelegatedOp {
        time_ns: 9_000,
        inode: 0,
        mutation: Some(Mutation { op: Some(op) }),
        ..Default::default()
    };
    CommitRecord { number, operation: delegated_op.encode_to_vec().into(), ..CommitRecord::default() }
}

fn expire(cluster: &mut TestCluster, commits: Vec<CommitRecord>) {
    let session = cluster.session;
    cluster.leader(Op::ExpireSession(ExpireSession { session, commits, successor: 0 })).unwrap();
}

#[test]
fn they_are_applied_in_order_unless_they_were_before() {
    let (mut dir, file, chunk) = cluster();
    let first = dir.delegated_op(commit(file, chunk, 0));
    let truncation = dir.delegated_op(Op::SetAttr(cairn_proto::fs::SetAttr {
        at: inode(file),
        size: Some(0),
        ..Default::default()
    }));
    dir.send_up_to(7, vec![first, truncation]);
    let commits = vec![
        record(9, commit(file, chunk, 20)),
        record(6, commit(file, chunk, 0)),
        record(8, commit(file, chunk, 10)),
    ];
    expire(&mut dir.cluster, commits.clone());
    let attr = dir.cluster.stat("d/f").unwrap();
    assert_eq!((attr.size, attr.allocated), (30, 20), "the truncated bytes stay away");
    assert_eq!(dir.cluster.chunk(chunk).unwrap().length, 30);
    // The leader repeats the command if it has lost the answer.
    expire(&mut dir.cluster, commits);
    assert_eq!(dir.cluster.stat("d/f").unwrap(), attr);
    dir.cluster.assert_sound();
}

#[test]
fn only_commits_of_files_that_the_session_had_to_itself_count() {
    let (mut dir, _, chunk) = cluster();
    dir.cluster.mkdir("public").unwrap();
    let other = dir.cluster.create("public/f").unwrap().inode;
    let unlink = Op::Unlink(cairn_proto::fs::Unlink {
        at: at("public/f"),
        skip_trash: false,
        remover: 0,
        is_journal: false,
    });
    let commits = vec![
        record(1, commit(other, chunk, 0)),
        record(2, unlink),
        record(3, commit(4_711, chunk, 0)),
        CommitRecord { number: 4, operation: vec![255; 9].into(), ..CommitRecord::default() },
    ];
    expire(&mut dir.cluster, commits);
    assert_eq!(dir.cluster.stat("public/f").unwrap().size, 0);
    dir.cluster.assert_sound();
}

#[test]
fn those_of_a_user_change_only_its_own_files() {
    let (mut dir, foreign, chunk) = cluster();
    dir.cluster.upgrade(crate::levels::LEVEL_0_3);
    let own = dir.create("own");
    let chown = cairn_proto::fs::SetAttr { at: inode(own), uid: Some(7), ..Default::default() };
    dir.cluster.run(Op::SetAttr(chown)).unwrap();
    dir.cluster.cred = user(7);
    dir.send_up_to(0, Vec::new());
    expire(&mut dir.cluster, vec![record(1, commit(own, chunk, 0)), record(2, commit(foreign, chunk, 10))]);
    assert_eq!(["d/own", "d/f"].map(|path| dir.cluster.stat(path).unwrap().size), [10, 0]);
}

fn recording(cluster: &TestCluster) -> BTreeMap<u64, u64> {
    cluster.view(|view| recording_sessions(view).unwrap())
}

#[test]
fn only_a_session_with_delegated_files_and_an_open_chunk_may_have_some() {
    let mut dir = DelegatedDir::new();
    dir.cluster.upgrade(COMMIT_RECORDS);
    let chunk = dir.cluster.allocate();
    dir.send_up_to(7, Vec::new());
    let mut cluster = dir.cluster;
    assert_eq!(recording(&cluster), BTreeMap::from([(cluster.session, 7)]));
    cluster.run(Op::Seal(cairn_proto::fs::SealChunk { chunk, ..Default::default() })).unwrap();
    assert!(recording(&cluster).is_empty());

    cluster.session = cluster.begin();
    let inodes = vec![cluster.mkdir("existing").unwrap().inode];
    cluster.allocate();
    assert!(recording(&cluster).is_empty(), "a client without delegations answers no recall");
    cluster.run(Op::DelegateTree(cairn_proto::fs::DelegateTree { inodes, ..Default::default() })).unwrap();
    assert_eq!(recording(&cluster), BTreeMap::from([(cluster.session, 0)]));
    expire(&mut cluster, Vec::new());
    assert!(recording(&cluster).is_empty());
}

#[test]
fn a_tree_is_searched_for_the_delegations_of_sessions_unless_it_is_too_large() {
    let (DelegatedDir { mut cluster, .. }, ..) = cluster();
    for path in ["a", "a/b", "other", "other/c"] {
        cluster.mkdir(path).unwrap();
    }
    cluster.run(Op::Rename(cairn_proto::fs::Rename { from: at("d"), to: at("a/b/d"), mode: 0 })).unwrap();
    let all = BTreeSet::from([cluster.session, cluster.begin()]);
    let found = |path, max_names| {
        cluster.view(|view| with_delegation_in(view, (&root(), &at(path)), &all, max_names).unwrap())
    };
    for path in ["", "a", "a/b/d"] {
        assert_eq!(found(path, 100), BTreeSet::from([cluster.session]), "{path}");
    }
    for path in ["other", "missing", "a/b/d/f"] {
        assert!(found(path, 100).is_empty(), "{path}");
    }
    assert_eq!(found("other", 0), all);
}
