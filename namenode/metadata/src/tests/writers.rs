//! What HDFS gateways need: locks that guard the writers of files, and calls that are repeated in another session.

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    CloneRange, Command, CommitExtents, CreateFile, Created, ExpireSession, FileCommit, GetCall, LockHolder,
    LockKind, LockMode, LockRange, Mutation, RaiseFeatureLevel, Rename, SetLock, answer, clone_range,
    file_commit, file_outcome, outcome, query,
};
use cairn_proto::limits::CALL_KEEP_SECONDS;
use cairn_proto::lock::END_OF_FILE;

use super::{TestCluster, at, opened};
use crate::levels::{LEVEL_0_2, LEVEL_0_3, REPEATED_CALLS, WRITER_LOCKS};
use crate::sessions::repeated_call;
use crate::snapshot::copy_on_write;
use crate::store::{Durability, Store};
use crate::txn::batch::Batch;

fn cluster() -> TestCluster {
    let mut cluster = TestCluster::new();
    let level = WRITER_LOCKS.max(REPEATED_CALLS);
    cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level })).unwrap();
    cluster
}

fn create(cluster: &mut TestCluster, path: &str, lock_owner: u64) -> Created {
    let create = CreateFile { at: at(path), mode: 0o644, lock_owner, ..CreateFile::default() };
    match cluster.run(Op::Create(create)).unwrap() {
        outcome::Result::Created(created) => created,
        other => panic!("{other:?}"),
    }
}

fn grow(cluster: &mut TestCluster, inode: u64, lock_owner: u64) -> Result<u64, ErrorCode> {
    let target = Some(file_commit::Target::Inode(inode));
    let file = FileCommit { target, size: Some(9), lock_owner, ..FileCommit::default() };
    match cluster.run(Op::Commit(CommitExtents { files: vec![file] })).unwrap() {
        outcome::Result::Commit(mut done) => match done.files.remove(0).result.unwrap() {
            file_outcome::Result::Attr(attr) => Ok(attr.size),
            file_outcome::Result::Error(error) => Err(cairn_proto::Error::from(error).code),
        },
        other => panic!("{other:?}"),
    }
}

pub(super) fn lock(inode: u64, owner: u64, replaces: Option<LockHolder>) -> Op {
    let range = LockRange { start: 0, end: END_OF_FILE, mode: LockMode::Exclusive.into(), pid: 0 };
    Op::SetLock(SetLock { inode, kind: LockKind::Flock.into(), owner, range: Some(range), replaces })
}

#[test]
fn a_new_file_is_locked_and_a_lock_that_passes_on_ends_the_writer() {
    let mut cluster = cluster();
    let created = create(&mut cluster, "a", 7);
    let (inode, first) = (created.attr.unwrap().inode, cluster.session);
    assert_eq!(created.lock_session, first);
    assert_eq!(grow(&mut cluster, inode, 7), Ok(9));
    assert_eq!(grow(&mut cluster, inode, 8), Err(ErrorCode::Busy));
    let second = cluster.begin();
    let conflict = |outcome| match opened(outcome).unwrap() {
        outcome::Result::Lock(conflict) => conflict.range.map(|_| (conflict.session, conflict.owner)),
        other => panic!("{other:?}"),
    };
    assert_eq!(conflict(cluster.submit(second, 1, 0, lock(inode, 3, None))), Some((first, 7)));
    let stranger = Some(LockHolder { session: first, owner: 9 });
    assert_eq!(conflict(cluster.submit(second, 2, 0, lock(inode, 3, stranger))), Some((first, 7)));
    let holder = Some(LockHolder { session: first, owner: 7 });
    assert_eq!(conflict(cluster.submit(second, 3, 0, lock(inode, 3, holder))), None);
    assert_eq!(grow(&mut cluster, inode, 7), Err(ErrorCode::Busy), "another one writes the file");
    cluster.assert_sound();
    cluster.leader(Op::ExpireSession(ExpireSession { session: first, ..Default::default() })).unwrap();
    cluster.session = second;
    cluster.seq = 3;
    assert_eq!(grow(&mut cluster, inode, 3), Ok(9));
    cluster.assert_sound();
}

#[test]
fn below_their_level_locks_of_new_files_are_ignored() {
    let mut cluster = TestCluster::new();
    let created = create(&mut cluster, "a", 7);
    assert_eq!(created.lock_session, 0);
    assert_eq!(grow(&mut cluster, created.attr.unwrap().inode, 7), Ok(9));
}

#[test]
fn a_call_that_another_session_repeats_gets_the_first_outcome() {
    let mut cluster = cluster();
    cluster.create("a").unwrap();
    let (first, second) = (cluster.begin(), cluster.begin());
    let rename = |session, seq, acked, call| Command {
        session,
        seq,
        acked,
        call,
        mutation: Some(Mutation {
            op: Some(Op::Rename(Rename { from: at("a"), to: at("b"), ..Rename::default() })),
        }),
        ..Command::default()
    };
    opened(cluster.submit_command(rename(first, 1, 0, 5))).unwrap();
    assert!(is_done(&cluster, 5) && !is_done(&cluster, 6));
    opened(cluster.submit_command(rename(second, 1, 0, 5))).unwrap();
    let failed = opened(cluster.submit_command(rename(second, 2, 0, 6))).unwrap_err();
    assert_eq!(failed.code, ErrorCode::NotFound);
    assert!(!is_done(&cluster, 6), "only a success is final");
    // The first session ends, and the second one has the outcome still.
    cluster.leader(Op::ExpireSession(ExpireSession { session: first, ..Default::default() })).unwrap();
    opened(cluster.submit_command(rename(second, 3, 0, 5))).unwrap();
    opened(cluster.submit_command(rename(second, 4, 3, 0))).unwrap_err();
    assert!(!is_done(&cluster, 5), "it is acknowledged");
    cluster.assert_sound();
}

fn is_done(cluster: &TestCluster, call: u64) -> bool {
    matches!(cluster.query(query::Op::Call(GetCall { call })), Ok(answer::Result::Call(status)) if status.done)
}

/// Creates the file of a call, in a session that ends right after it.
fn create_once(cluster: &mut TestCluster, call: u64) -> outcome::Result {
    let create = CreateFile { at: at(&format!("f{call}")), exclusive: true, ..CreateFile::default() };
    let (session, mutation) = (cluster.begin(), Some(Mutation { op: Some(Op::Create(create)) }));
    let outcome = cluster.submit_command(Command { session, seq: 1, call, mutation, ..Command::default() });
    cluster.leader(Op::ExpireSession(ExpireSession { session, ..Default::default() })).unwrap();
    opened(outcome).unwrap()
}

#[test]
fn the_outcome_of_a_call_outlives_its_session_for_ten_minutes() {
    let mut cluster = cluster();
    create_once(&mut cluster, 99);
    assert!(!is_done(&cluster, 99), "not below the level");
    cluster.upgrade(LEVEL_0_2);
    let outcomes: Vec<_> = (1..=6).map(|call| create_once(&mut cluster, call)).collect();
    cluster.time_ns += (CALL_KEEP_SECONDS as i64 - 1) * 1_000_000_000;
    assert_eq!(create_once(&mut cluster, 1), outcomes[0]);
    assert!((1..=6).all(|call| is_done(&cluster, call)));
    cluster.time_ns += 1_000_000_000;
    let mut left_after = |call| {
        create_once(&mut cluster, call);
        (1..=8).filter(|call| is_done(&cluster, *call)).collect::<Vec<_>>()
    };
    assert_eq!(left_after(7), [1, 5, 6, 7], "a few at a time, and the first was repeated");
    assert_eq!(left_after(8), [1, 7, 8]);
    cluster.assert_sound();
}

#[test]
fn the_oldest_outcomes_go_when_there_are_too_many() {
    let cluster = cluster();
    let mut keep_all = |txn: &mut dyn crate::store::Txn| {
        let mut batch = Batch::new(txn, 1, None, copy_on_write::before_write)?;
        // Each has 107 bytes.
        (1..=20).try_for_each(|call| repeated_call::keep(&mut batch, call, Vec::new(), 350))?;
        batch.finish()
    };
    cluster.store.write(Durability::Applied, &mut keep_all).unwrap();
    assert_eq!((1..=20).filter(|call| is_done(&cluster, *call)).collect::<Vec<_>>(), [18, 19, 20]);
}

#[test]
fn a_commit_is_refused_if_the_file_has_another_size_than_its_writer_expects() {
    let mut cluster = cluster();
    let target = Some(file_commit::Target::Inode(cluster.create("a").unwrap().inode));
    let grow = |cluster: &mut TestCluster, from, to| {
        let (expected_size, size) = (Some(from), Some(to));
        let file = FileCommit { target: target.clone(), size, expected_size, ..FileCommit::default() };
        cluster.commit_file(file).map(|attr| attr.size).map_err(|error| error.code)
    };
    assert_eq!(grow(&mut cluster, 1, 5), Ok(5), "ignored below the level");
    cluster.upgrade(LEVEL_0_2);
    assert_eq!([4, 6].map(|from| grow(&mut cluster, from, 9)), [Err(ErrorCode::Busy); 2]);
    assert_eq!(grow(&mut cluster, 5, 9), Ok(9));
}

#[test]
fn an_overwrite_mark_lasts_until_each_session_has_ended_it_or_has_expired() {
    let mut cluster = cluster();
    let [inode, copy] = ["a", "b"].map(|path| create(&mut cluster, path, 0).attr.unwrap().inode);
    let commit = |continues_rewrite, ends_rewrite| {
        let target = Some(file_commit::Target::Inode(inode));
        let files = vec![FileCommit { target, continues_rewrite, ends_rewrite, ..FileCommit::default() }];
        Op::Commit(CommitExtents { files })
    };
    let is_marked = |cluster: &mut TestCluster| {
        let target = Some(clone_range::Target::Inode(copy));
        let clone = CloneRange { source: inode, target, refuses_rewrite: true, ..CloneRange::default() };
        let is_refused = cluster.run(Op::CloneRange(clone)).is_err();
        assert_eq!(cluster.stat("a").unwrap().in_rewrite, is_refused);
        is_refused
    };
    cluster.run(commit(true, false)).unwrap();
    assert!(!is_marked(&mut cluster), "older namenodes would not record it");
    cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: LEVEL_0_3 })).unwrap();
    cluster.run(commit(true, false)).unwrap();
    cluster.run(commit(false, false)).unwrap();
    assert!(is_marked(&mut cluster));
    let second = cluster.begin();
    opened(cluster.submit(second, 1, 0, commit(true, false))).unwrap();
    let before = cluster.stat("a").unwrap();
    cluster.run(commit(false, true)).unwrap();
    assert_eq!(cluster.stat("a").unwrap(), before);
    let successor = cluster.begin();
    cluster
        .leader(Op::ExpireSession(ExpireSession { session: second, successor, ..Default::default() }))
        .unwrap();
    assert!(is_marked(&mut cluster));
    cluster.leader(Op::ExpireSession(ExpireSession { session: successor, ..Default::default() })).unwrap();
    assert!(!is_marked(&mut cluster));
    cluster.assert_sound();
}
