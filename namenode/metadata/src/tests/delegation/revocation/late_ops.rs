//! Operations that are marked as late.

use cairn_proto::fs::{CommitExtents, CommitMode, FileCommit, Lateness, file_commit};

use super::*;
use crate::levels::LEVEL_0_5;

const APPLIED: Result<(), ErrorCode> = Ok(());
const CONFLICT: Result<(), ErrorCode> = Err(ErrorCode::Busy);
const NOT_ATTEMPTED: Result<(), ErrorCode> = Err(ErrorCode::Interrupted);

impl Silent {
    /// Has the session lapse and lose `d`. Returns that directory, `a` and `b`.
    fn lapse(&mut self) -> [u64; 3] {
        let d = self.dir.directory;
        self.revoke(RevokeState { delegations: vec![d], begins_lapse: true, ..RevokeState::default() });
        [d, self.dir.next - 2, self.dir.next - 1]
    }

    fn late_series(&mut self, lapse: u64, lateness: Lateness, ops: Vec<Op>) -> Op {
        let mark = |op| DelegatedOp { lapse, lateness: lateness.into(), ..self.dir.delegated_op(op) };
        Op::ApplyDelegatedOps(ApplyDelegatedOps { ops: ops.into_iter().map(mark).collect(), last: 1 })
    }

    fn send_late(&mut self, lapse: u64, lateness: Lateness, ops: Vec<Op>) -> Vec<Result<(), ErrorCode>> {
        let series = self.late_series(lapse, lateness, ops);
        let outcome::Result::DelegatedOps(done) = self.run(series) else { panic!("the series is refused") };
        done.outcomes.into_iter().map(|it| opened(it).map(drop).map_err(|error| error.code)).collect()
    }
}

fn chmod(file: u64, mode: u32) -> Op {
    Op::SetAttr(SetAttr { at: inode(file), mode: Some(mode), ..SetAttr::default() })
}

fn unlink(at: Option<NodeRef>) -> Op {
    Op::Unlink(Unlink { at, ..Unlink::default() })
}

fn append_to(file: u64) -> Op {
    let (target, mode) = (Some(file_commit::Target::Inode(file)), CommitMode::Append.into());
    Op::Commit(CommitExtents { files: vec![FileCommit { target, mode, ..FileCommit::default() }] })
}

#[test]
fn nothing_is_attempted_after_a_conflict_and_own_changes_are_none() {
    let mut silent = Silent::new();
    let [d, a, b] = silent.lapse();
    silent.dir.cluster.run(chmod(b, 0o600)).unwrap();

    let lapse = silent.learn().lapse;
    let own = vec![chmod(a, 0o640), rename(child(d, "a"), child(d, "c"))];
    assert_eq!(silent.send_late(lapse, Lateness::Change, own), [APPLIED; 2]);
    let ops = vec![chmod(a, 0o660), rename(child(d, "b"), child(d, "e")), unlink(child(d, "c"))];
    assert_eq!(silent.send_late(lapse, Lateness::Change, ops), [APPLIED, CONFLICT, NOT_ATTEMPTED]);
}

#[test]
fn a_lock_conflicts_after_its_release() {
    let mut silent = Silent::new();
    let [_, a, b] = silent.lapse();
    for mode in [LockMode::Shared, LockMode::Unlocked] {
        let range = Some(LockRange { mode: mode.into(), ..LockRange::default() });
        let lock = SetLock { inode: a, kind: LockKind::Fcntl.into(), owner: 1, range, ..SetLock::default() };
        silent.dir.cluster.run(Op::SetLock(lock)).unwrap();
    }

    let lapse = silent.learn().lapse;
    assert_eq!(silent.send_late(lapse, Lateness::Check, vec![chmod(a, 0), chmod(b, 0)]), [CONFLICT, APPLIED]);
    assert_eq!(silent.dir.cluster.stat("d/b").unwrap().mode & 0o777, 0o644, "a check has no effect");
}

#[test]
fn appends_conflict_only_with_a_removal() {
    let mut silent = Silent::new();
    let [d, a, b] = silent.lapse();
    silent.dir.cluster.run(chmod(a, 0o600)).unwrap();
    silent.dir.cluster.run(unlink(child(d, "b"))).unwrap();

    let lapse = silent.learn().lapse;
    assert_eq!(
        silent.send_late(lapse, Lateness::Append, vec![append_to(a), append_to(b)]),
        [APPLIED, CONFLICT]
    );
}

#[test]
fn a_change_before_the_lapse_is_no_conflict() {
    let mut silent = Silent::new();
    let [_, a, _] = silent.lapse();
    silent.dir.cluster.run(chmod(a, 0o600)).unwrap();
    let first = silent.learn().lapse;
    silent.run(Op::Close(Default::default()));

    silent.revoke(RevokeState { begins_lapse: true, ..RevokeState::default() });
    let second = silent.learn();
    assert!(second.is_acknowledged, "a successor may go on after a lapse that has cost nothing");
    assert_eq!(silent.send_late(first, Lateness::Change, vec![chmod(a, 0)]), [CONFLICT]);
    assert_eq!(silent.send_late(second.lapse, Lateness::Change, vec![chmod(a, 0)]), [APPLIED]);
}

#[test]
fn the_series_waits_for_the_return_of_another_delegation() {
    let mut silent = Silent::new();
    let [d, a, _] = silent.lapse();
    let tree = DelegateTree { inodes: vec![d], ..DelegateTree::default() };
    silent.dir.cluster.run(Op::DelegateTree(tree)).unwrap();

    let lapse = silent.learn().lapse;
    let series = silent.late_series(lapse, Lateness::Change, vec![unlink(child(d, "b")), chmod(a, 0)]);
    let outcome::Result::Error(error) = silent.run(series) else { panic!("the series does not wait") };
    assert_eq!(error.delegation.unwrap().directory, d);

    silent.dir.hand_back();
    assert_eq!(silent.send_late(lapse, Lateness::Change, vec![unlink(child(d, "b"))]), [APPLIED]);
}

#[test]
fn late_changes_get_ascending_times_of_their_arrival_unless_a_program_has_set_them() {
    let mut silent = Silent::new();
    let [_, a, b] = silent.lapse();
    let before_ns = delegate(&mut silent.dir.cluster, "before").unwrap().ctime_ns;
    let touch = |file| Op::SetAttr(SetAttr { at: inode(file), mtime_now: true, ..SetAttr::default() });
    let set_atime = Op::SetAttr(SetAttr { at: inode(a), atime_ns: Some(7), ..SetAttr::default() });

    let lapse = silent.learn().lapse;
    silent.send_late(lapse, Lateness::Change, vec![touch(b), touch(a), set_atime]);
    let [a, b] = ["d/a", "d/b"].map(|path| silent.dir.cluster.stat(path).unwrap());
    assert!(before_ns <= b.mtime_ns && b.mtime_ns < a.mtime_ns && a.mtime_ns < a.ctime_ns, "{b:?} {a:?}");
    assert_eq!(a.atime_ns, 7);
}

#[test]
fn below_feature_level_14_a_lapse_and_the_marks_count_for_nothing() {
    let mut silent = Silent::at_level(LEVEL_0_5);
    let [d, a, _] = silent.lapse();
    silent.dir.cluster.run(chmod(a, 0o600)).unwrap();

    let revocations = silent.learn();
    assert_eq!((revocations.count, revocations.lapse), (1, 0));
    assert_eq!(silent.send_late(1, Lateness::Change, vec![rename(child(d, "a"), child(d, "c"))]), [APPLIED]);
}
