//! Revocations, and the rules for the operations of a client that does not say which are late.

use cairn_proto::fs::{GetLock, LockKind, LockMode, LockRange, Revocations, RevokeState, SetLock};

use super::*;

mod late_ops;

/// The session of a [`DelegatedDir`], with a client that says which revocations it knows.
struct Silent {
    dir: DelegatedDir,
    session: u64,
    seq: u64,
    known: u64,
}

impl Silent {
    /// Has the files `a` and `b` in `d`.
    fn new() -> Silent {
        Silent::at_level(FEATURE_LEVEL)
    }

    fn at_level(level: u32) -> Silent {
        let mut dir = DelegatedDir::new();
        dir.cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level })).unwrap();
        // The session's operations are older than any revocation.
        dir.time_ns = 0;
        dir.create("a");
        dir.create("b");

        // From here on, the cluster's own session is the other client.
        let other = dir.cluster.begin();
        let session = std::mem::replace(&mut dir.cluster.session, other);
        let mut silent = Silent { dir, session, seq: 1000, known: 0 };
        silent.run(Op::Close(Default::default()));
        silent
    }

    fn run(&mut self, op: Op) -> outcome::Result {
        self.seq += 1;
        let (session, seq, mutation) = (self.session, self.seq, Some(Mutation { op: Some(op) }));
        let command = Command { session, seq, mutation, revocations: Some(self.known), ..Command::default() };
        self.dir.cluster.submit_command(command).result.unwrap()
    }

    fn revoke(&mut self, request: RevokeState) {
        let request = RevokeState { session: self.session, ..request };
        self.dir.cluster.leader(Op::RevokeState(Box::new(request))).unwrap();
    }

    fn learn(&mut self) -> Revocations {
        let outcome::Result::Revocations(found) = self.run(Op::Close(Default::default())) else {
            panic!("a command is executed although its client lacks a revocation");
        };
        self.known = found.count;
        *found
    }

    /// Returns for each operation whether it is applied.
    fn send(&mut self, ops: Vec<Op>) -> Vec<bool> {
        let ops = ops.into_iter().map(|op| self.dir.delegated_op(op)).collect();
        match self.run(Op::ApplyDelegatedOps(ApplyDelegatedOps { ops, last: 1 })) {
            outcome::Result::DelegatedOps(done) => {
                done.outcomes.into_iter().map(|it| opened(it).is_ok()).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    fn lock(&mut self, file: u64, start: u64) -> LockRange {
        let range = LockRange { start, end: start, mode: LockMode::Exclusive.into(), pid: 0 };
        let kind = LockKind::Fcntl.into();
        self.run(Op::SetLock(SetLock {
            inode: file,
            kind,
            owner: 9,
            range: Some(range),
            ..SetLock::default()
        }));
        range
    }
}

fn rename(from: Option<NodeRef>, to: Option<NodeRef>) -> Op {
    Op::Rename(Rename { from, to, ..Rename::default() })
}

fn wanted(file: u64, range: LockRange) -> Vec<GetLock> {
    vec![GetLock { inode: file, kind: LockKind::Fcntl.into(), range: Some(range), ..GetLock::default() }]
}

#[test]
fn a_directory_that_was_only_read_takes_the_unsent_operations() {
    let mut silent = Silent::new();
    let d = silent.dir.directory;
    silent.revoke(RevokeState { delegations: vec![d], ..RevokeState::default() });
    silent.dir.cluster.stat("d/a").unwrap();

    silent.learn();
    let returned = Op::ReturnDelegations(ReturnDelegations { directories: vec![d] });
    assert_eq!(silent.send(vec![rename(child(d, "a"), child(d, "c")), returned]), [true, true]);
    silent.dir.cluster.stat("d/c").unwrap();
}

#[test]
fn an_unsent_operation_undoes_no_later_change_of_a_file() {
    let chmod = |file, mode| Op::SetAttr(SetAttr { at: inode(file), mode: Some(mode), ..SetAttr::default() });
    for case in 0..3 {
        let mut silent = Silent::new();
        let (d, b) = (silent.dir.directory, silent.dir.next - 1);
        silent.revoke(RevokeState { delegations: vec![d], ..RevokeState::default() });
        silent.dir.cluster.run(chmod(b, 0o600)).unwrap();

        silent.learn();
        let unsent = match case {
            0 => Op::Unlink(Unlink { at: child(d, "b"), ..Unlink::default() }),
            1 => rename(child(d, "a"), child(d, "b")),
            _ => chmod(b, 0o666),
        };
        let returned = Op::ReturnDelegations(ReturnDelegations { directories: vec![d] });
        assert_eq!(silent.send(vec![unsent, returned]), [false, true]);
        let found = silent.dir.cluster.stat("d/b").unwrap();
        assert_eq!((found.inode, found.mode & 0o777), (b, 0o600));
    }
}

#[test]
fn no_operation_rests_on_one_that_a_changed_directory_has_refused() {
    let mut silent = Silent::new();
    let (d, inner) = (silent.dir.directory, silent.dir.next);
    silent.send(vec![Op::Mkdir(Mkdir {
        at: child(d, "inner"),
        mode: 0o755,
        delegate: true,
        ..Mkdir::default()
    })]);
    silent.revoke(RevokeState { delegations: vec![inner], ..RevokeState::default() });
    let other = CreateFile { at: child(inner, "other"), mode: 0o644, ..CreateFile::default() };
    silent.dir.cluster.run(Op::Create(other)).unwrap();

    // The second move would replace the file that the first has not moved away.
    silent.learn();
    assert_eq!(silent.send(vec![rename(child(d, "a"), child(inner, "a"))]), [false]);
    let returned = Op::ReturnDelegations(ReturnDelegations { directories: vec![d, inner] });
    assert_eq!(silent.send(vec![rename(child(d, "b"), child(d, "a")), returned]), [false, true]);
    for path in ["d/a", "d/b", "d/inner/other"] {
        silent.dir.cluster.stat(path).unwrap();
    }
}

#[test]
fn only_the_conflicting_range_is_taken_and_then_no_directory_is_regained() {
    let mut silent = Silent::new();
    let (d, file) = (silent.dir.directory, silent.dir.next - 1);
    let (taken, _kept) = (silent.lock(file, 0), silent.lock(file, 5));
    silent.revoke(RevokeState { delegations: vec![d], locks: wanted(file, taken), ..RevokeState::default() });

    let lost: Vec<_> = silent.learn().locks.into_iter().map(|lock| (lock.owner, lock.range)).collect();
    assert_eq!(lost, [(9, Some(taken))]);
    assert_eq!(silent.send(vec![rename(child(d, "a"), child(d, "c"))]), [false]);
}

#[test]
fn a_successor_gets_no_locks_while_a_revocation_is_unacknowledged() {
    for (is_acknowledged, inherited) in [(false, 0), (true, 1)] {
        let mut silent = Silent::new();
        let file = silent.dir.next - 1;
        let (taken, _kept) = (silent.lock(file, 0), silent.lock(file, 5));
        silent.revoke(RevokeState { locks: wanted(file, taken), ..RevokeState::default() });
        if is_acknowledged {
            silent.learn();
            silent.run(Op::Close(Default::default()));
        }

        let (session, successor) = (silent.session, silent.dir.cluster.session);
        let cluster = &mut silent.dir.cluster;
        cluster.leader(Op::ExpireSession(ExpireSession { session, successor, commits: Vec::new() })).unwrap();
        let mut locks = 0;
        cluster
            .store
            .read(&mut |view| crate::sessions::lock::of_session(view, successor).map(|n| locks = n))
            .unwrap();
        assert_eq!(locks, inherited);
    }
}
