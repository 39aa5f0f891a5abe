//! Compares locks with a model that keeps the holders of every byte.

use std::collections::BTreeMap;

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{ExpireSession, GetLock, LockConflict, LockKind, LockMode, LockRange, SetLock, Unlink};
use cairn_proto::limits::{MAX_FILE_LOCKS, MAX_FILE_SIZE};
use proptest::prelude::*;

use super::*;

use LockKind::{Fcntl, Flock};
use LockMode::{Exclusive, Shared, Unlocked};

fn range(start: u64, end: u64, mode: LockMode) -> LockRange {
    LockRange { start, end, mode: mode.into(), pid: 7 }
}

impl TestCluster {
    fn set_lock(&mut self, session: u64, seq: u64, request: SetLock) -> Result<LockConflict, Error> {
        match opened(self.submit(session, seq, 0, Op::SetLock(request)))? {
            outcome::Result::Lock(conflict) => Ok(conflict),
            other => panic!("{other:?}"),
        }
    }

    fn lock(&mut self, inode: u64, owner: u64, kind: LockKind, range: LockRange) -> Result<bool, Error> {
        self.seq += 1;
        let request = SetLock { inode, kind: kind.into(), owner, range: Some(range), ..SetLock::default() };
        self.set_lock(self.session, self.seq, request).map(|conflict| conflict.range.is_none())
    }

    fn get_lock(
        &self,
        inode: u64,
        session: u64,
        owner: u64,
        kind: LockKind,
        range: LockRange,
    ) -> LockConflict {
        let request = GetLock { inode, kind: kind.into(), session, owner, range: Some(range) };
        match self.query(query::Op::GetLock(request)).unwrap() {
            answer::Result::Lock(conflict) => conflict,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_lock_excludes_others_and_says_who_holds_it() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    assert!(cluster.lock(file, 1, Fcntl, range(10, 19, Exclusive)).unwrap());
    assert!(!cluster.lock(file, 2, Fcntl, range(19, 30, Shared)).unwrap());
    assert!(cluster.lock(file, 2, Fcntl, range(20, 30, Shared)).unwrap());
    assert!(cluster.lock(file, 2, Flock, range(0, 0, Exclusive)).unwrap(), "the kinds do not see each other");
    let found = cluster.get_lock(file, cluster.session, 2, Fcntl, range(0, MAX_FILE_SIZE, Shared));
    assert_eq!((found.session, found.owner), (cluster.session, 1));
    assert_eq!(found.range, Some(range(10, 19, Exclusive)));
    let found = cluster.get_lock(file, cluster.session, 1, Fcntl, range(0, 19, Exclusive));
    assert_eq!(found, LockConflict::default());
    cluster.assert_sound();
}

#[test]
fn a_repeated_request_is_granted_once() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    let lock = |mode| SetLock {
        inode: file,
        kind: Fcntl.into(),
        owner: 1,
        range: Some(range(0, 9, mode)),
        ..SetLock::default()
    };
    cluster.set_lock(cluster.session, 100, lock(Exclusive)).unwrap();
    cluster.set_lock(cluster.session, 101, lock(Unlocked)).unwrap();
    cluster.set_lock(cluster.session, 100, lock(Exclusive)).unwrap();
    let found = cluster.get_lock(file, 0, 0, Fcntl, range(0, 9, Exclusive));
    assert_eq!(found, LockConflict::default(), "the late duplicate must not lock again");
    cluster.assert_sound();
}

#[test]
fn a_flock_that_changes_its_mode_lets_go_first_even_if_it_is_refused() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    assert!(cluster.lock(file, 1, Flock, range(0, 0, Shared)).unwrap());
    assert!(cluster.lock(file, 2, Flock, range(0, 0, Shared)).unwrap());
    assert!(!cluster.lock(file, 1, Flock, range(0, 0, Exclusive)).unwrap());
    assert!(cluster.lock(file, 2, Flock, range(0, 0, Exclusive)).unwrap(), "owner 1 has nothing any more");
    assert!(cluster.lock(file, 2, Flock, range(5, 6, Exclusive)).unwrap(), "having it already is success");
    cluster.assert_sound();
}

#[test]
fn the_locks_of_a_session_end_with_it() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    let (mine, other) = (cluster.session, cluster.begin());
    assert!(cluster.lock(file, 1, Fcntl, range(0, 9, Exclusive)).unwrap());
    assert!(cluster.lock(file, 1, Flock, range(0, 0, Exclusive)).unwrap());
    cluster.leader(Op::ExpireSession(ExpireSession { session: mine, ..Default::default() })).unwrap();
    cluster.assert_sound();
    let request = |kind: LockKind| SetLock {
        inode: file,
        kind: kind.into(),
        owner: 1,
        range: Some(range(0, 9, Exclusive)),
        ..SetLock::default()
    };
    assert_eq!(cluster.set_lock(other, 1, request(Fcntl)).unwrap().range, None);
    assert_eq!(cluster.set_lock(other, 2, request(Flock)).unwrap().range, None);
    assert_eq!(cluster.set_lock(mine, 900, request(Fcntl)).unwrap_err().code, ErrorCode::SessionExpired);
    cluster.assert_sound();
}

#[test]
fn a_successor_gets_the_locks_of_a_session_and_of_its_predecessors() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(crate::levels::LEVEL_0_2);
    let file = cluster.create("f").unwrap().inode;
    assert!(cluster.lock(file, 1, Fcntl, range(0, 9, Exclusive)).unwrap());
    assert!(cluster.lock(file, 2, Flock, range(0, 0, Shared)).unwrap());
    let (first, second, third, other) = (cluster.session, cluster.begin(), cluster.begin(), cluster.begin());
    let mut expire = |session, successor| {
        cluster.leader(Op::ExpireSession(ExpireSession { session, successor, commits: Vec::new() })).unwrap();
        cluster.assert_sound();
        [Fcntl, Flock]
            .map(|kind| cluster.get_lock(file, other, 1, kind, range(5, 5, Exclusive)))
            .map(|it| (it.session, it.owner))
    };
    assert_eq!(expire(first, second), [(second, 1), (second, 2)]);
    assert_eq!(expire(second, third), [(third, 1), (third, 2)]);
    assert_eq!(expire(first, other), [(third, 1), (third, 2)], "a late repetition");
    assert_eq!(expire(third, first), [(0, 0), (0, 0)], "a successor that has ended gets nothing");
}

#[test]
fn the_locks_of_a_file_end_with_it() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    assert!(cluster.lock(file, 1, Fcntl, range(0, 9, Shared)).unwrap());
    assert!(cluster.lock(file, 1, Fcntl, range(20, 29, Shared)).unwrap());
    cluster
        .run(Op::Unlink(Unlink { at: at("f"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    cluster.assert_sound();
    assert_eq!(cluster.lock(file, 1, Fcntl, range(0, 9, Shared)).unwrap_err().code, ErrorCode::Stale);
}

#[test]
fn malformed_locks_are_refused() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    let directory = cluster.mkdir("d").unwrap().inode;
    assert_eq!(cluster.lock(file, 1, Fcntl, range(9, 0, Shared)).unwrap_err().code, ErrorCode::Invalid);
    assert_eq!(cluster.lock(directory, 1, Flock, range(0, 0, Shared)).unwrap_err().code, ErrorCode::Invalid);
    let unspecified = LockKind::Unspecified;
    assert_eq!(
        cluster.lock(file, 1, unspecified, range(0, 0, Shared)).unwrap_err().code,
        ErrorCode::Malformed
    );
    let request = SetLock { inode: file, kind: Fcntl.into(), owner: 1, range: None, ..SetLock::default() };
    assert_eq!(cluster.set_lock(cluster.session, 999, request).unwrap_err().code, ErrorCode::Malformed);
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_file_has_only_so_many_locks() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    for number in 0..MAX_FILE_LOCKS {
        assert!(
            cluster.lock(file, number % 3, Fcntl, range(number * 10, number * 10 + 1, Exclusive)).unwrap()
        );
    }
    let beyond = range(MAX_FILE_LOCKS * 10, MAX_FILE_LOCKS * 10, Exclusive);
    assert_eq!(cluster.lock(file, 1, Fcntl, beyond).unwrap_err().code, ErrorCode::TooManyLocks);
    assert!(cluster.lock(file, 0, Fcntl, range(0, 9, Unlocked)).unwrap());
    assert!(cluster.lock(file, 1, Fcntl, beyond).unwrap());
    cluster.assert_sound();
}

const BYTES: u64 = 24;
type Who = (usize, u64, LockKind);

#[derive(Debug, Clone)]
enum Step {
    Lock(Who, u64, u64, LockMode),
    Expire(usize),
}

fn who() -> impl Strategy<Value = Who> {
    (0usize..2, 0u64..2, prop::sample::select(vec![Fcntl, Fcntl, Flock]))
}

fn step() -> impl Strategy<Value = Step> {
    let lock = (who(), 0..BYTES, 0..BYTES, prop::sample::select(vec![Shared, Exclusive, Unlocked]));
    prop_oneof![
        20 => lock.prop_map(|(who, a, b, mode)| Step::Lock(who, a.min(b), a.max(b), mode)),
        1 => (0usize..2).prop_map(Step::Expire),
    ]
}

/// For every byte, its holders and their modes.
#[derive(Default)]
struct Bytes(BTreeMap<(Who, u64), LockMode>);

impl Bytes {
    fn clear(&mut self, who: Who, start: u64, end: u64) {
        self.0.retain(|(holder, byte), _| *holder != who || !(start..=end).contains(byte));
    }

    fn in_the_way(&self, who: Who, start: u64, end: u64, mode: LockMode) -> bool {
        self.0.iter().any(|((holder, byte), held)| {
            *holder != who
                && holder.2 == who.2
                && (start..=end).contains(byte)
                && mode != Unlocked
                && (mode == Exclusive || *held == Exclusive)
        })
    }

    fn lock(&mut self, who: Who, start: u64, end: u64, mode: LockMode) -> bool {
        let (start, end) = if who.2 == Flock { (0, BYTES - 1) } else { (start, end) };
        if who.2 == Flock && self.0.get(&(who, 0)) != Some(&mode) {
            self.clear(who, start, end);
        }
        if self.in_the_way(who, start, end, mode) {
            return false;
        }
        self.clear(who, start, end);
        if mode != Unlocked {
            self.0.extend((start..=end).map(|byte| ((who, byte), mode)));
        }
        true
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn locks_behave_as_if_every_byte_had_its_own(steps in prop::collection::vec(step(), 1..60)) {
        let mut cluster = TestCluster::new();
        let file = cluster.create("f").unwrap().inode;
        let mut model = Bytes::default();
        let mut sessions = [cluster.begin(), cluster.begin()];
        for (seq, step) in steps.iter().enumerate() {
            match *step {
                Step::Lock(who, start, end, mode) => {
                    let (session, owner, kind) = who;
                    let (session, range) = (sessions[session], range(start, end, mode));
                    let in_the_way = cluster.get_lock(file, session, owner, kind, range);
                    let (from, until) = if kind == Flock { (0, BYTES - 1) } else { (start, end) };
                    prop_assert_eq!(in_the_way.range.is_some(), model.in_the_way(who, from, until, mode));
                    let request = SetLock { inode: file, kind: kind.into(), owner, range: Some(range), ..SetLock::default() };
                    let conflict = cluster.set_lock(session, seq as u64 + 1, request).unwrap();
                    prop_assert_eq!(conflict.range.is_none(), model.lock(who, start, end, mode), "{:?}", step);
                }
                Step::Expire(index) => {
                    cluster.leader(Op::ExpireSession(ExpireSession { session: sessions[index], ..Default::default() })).unwrap();
                    sessions[index] = cluster.begin();
                    model.0.retain(|((session, ..), _), _| *session != index);
                }
            }
            cluster.assert_sound();
        }
    }
}
