use bytes::Bytes;
use cairn_proto::acl::{ACCESS, DEFAULT};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    ApplyDelegatedOps, CreateFile, DelegateTree, DelegatedOp, DelegatedOpsOutcome, ExpireSession, Link,
    Mutation, OpenInode, RaiseFeatureLevel, RemoveXattr, Rename, ReserveInodes, ReturnDelegations, Rmdir,
    SetAttr, SetQuota, SetXattr, Unlink,
};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::{DelegationConflict, ErrorCode};

use super::acl::list_of;
use super::*;
use crate::sessions::delegation::UNIFORM_DELEGATIONS;

mod files;
mod revocation;
mod shared;

/// A cluster with a directory `d` that is delegated to its session, and reserved inode numbers.
pub(super) struct DelegatedDir {
    pub(super) cluster: TestCluster,
    directory: u64,
    next: u64,
    time_ns: i64,
}

fn child(directory: u64, name: &str) -> Option<NodeRef> {
    Some(NodeRef { inode: directory, path: name.as_bytes().to_vec().into() })
}

pub(super) fn inode(inode: u64) -> Option<NodeRef> {
    child(inode, "")
}

impl DelegatedDir {
    pub(super) fn new() -> DelegatedDir {
        let mut cluster = TestCluster::new();
        let made = delegate(&mut cluster, "d").unwrap();
        assert!(made.delegated);
        let next = match cluster.run(Op::ReserveInodes(ReserveInodes { count: 100 })).unwrap() {
            outcome::Result::Reserved(reserved) => reserved.first,
            other => panic!("{other:?}"),
        };
        DelegatedDir { cluster, directory: made.inode, next, time_ns: 5_000 }
    }

    pub(super) fn delegated_op(&mut self, op: Op) -> DelegatedOp {
        let makes = matches!(op, Op::Create(_) | Op::Mkdir(_));
        self.time_ns += 1;
        let inode = if makes { self.next } else { 0 };
        self.next += u64::from(makes);
        DelegatedOp {
            time_ns: self.time_ns,
            inode,
            mutation: Some(Mutation { op: Some(op) }),
            ..Default::default()
        }
    }

    fn send(&mut self, delegated_ops: Vec<DelegatedOp>) -> DelegatedOpsOutcome {
        self.send_up_to(0, delegated_ops)
    }

    /// Sends operations, the last of which has this number.
    pub(super) fn send_up_to(&mut self, last: u64, ops: Vec<DelegatedOp>) -> DelegatedOpsOutcome {
        match self.cluster.run(Op::ApplyDelegatedOps(ApplyDelegatedOps { ops, last })).unwrap() {
            outcome::Result::DelegatedOps(done) => done,
            other => panic!("{other:?}"),
        }
    }

    fn perform(&mut self, op: Op) -> Result<outcome::Result, Error> {
        let delegated_op = self.delegated_op(op);
        opened(self.send(vec![delegated_op]).outcomes.remove(0))
    }

    pub(super) fn create(&mut self, name: &str) -> u64 {
        let number = self.next;
        let at = child(self.directory, name);
        self.perform(Op::Create(CreateFile { at, mode: 0o644, ..CreateFile::default() })).unwrap();
        number
    }

    fn hand_back(&mut self) {
        self.perform(Op::ReturnDelegations(ReturnDelegations { directories: vec![self.directory] })).unwrap();
    }

    /// Answers a query of a client without a session.
    fn stranger(&self, op: query::Op) -> Result<answer::Result, Error> {
        let query = Query { op: Some(op) };
        let found = self.cluster.view(|view| crate::answer_to(view, 0, &root(), &query).unwrap());
        match found.result.unwrap() {
            answer::Result::Error(error) => Err(error.into()),
            other => Ok(other),
        }
    }
}

fn delegate(cluster: &mut TestCluster, path: &str) -> Result<Attr, Error> {
    let request = Mkdir { at: at(path), mode: 0o755, delegate: true, ..Mkdir::default() };
    match cluster.run(Op::Mkdir(request))? {
        outcome::Result::Attr(attr) => Ok(attr),
        other => panic!("{other:?}"),
    }
}

fn stat(path: &str) -> query::Op {
    query::Op::Stat(cairn_proto::fs::Stat { at: at(path), follow: false, skips_buffered: false })
}

fn list(path: &str) -> query::Op {
    query::Op::List(cairn_proto::fs::ListDirectory { at: at(path), ..Default::default() })
}

#[test]
fn nobody_else_comes_to_it_until_it_is_handed_back() {
    let mut dir = DelegatedDir::new();
    dir.create("f");
    let held = DelegationConflict { directory: dir.directory, session: dir.cluster.session, tail_chunk: 0 };
    for op in [stat("d"), stat("d/f"), list("d")] {
        assert_eq!(dir.stranger(op), Err(held.error()));
    }
    assert!(dir.stranger(list("")).is_ok(), "its name is no secret");
    let other = dir.cluster.begin();
    for op in [
        Op::Rmdir(Rmdir { at: at("d"), remover: 0 }),
        Op::Unlink(Unlink { at: at("d/f"), skip_trash: false, remover: 0, is_journal: false }),
    ] {
        let refused = opened(dir.cluster.submit(other, 1, 0, op)).unwrap_err();
        assert_eq!(refused, held.error());
    }
    dir.hand_back();
    assert!(dir.stranger(stat("d/f")).is_ok());
    // The refusal because of the delegation was not recorded as the command's outcome.
    opened(dir.cluster.submit(
        other,
        1,
        0,
        Op::Unlink(Unlink { at: at("d/f"), skip_trash: false, remover: 0, is_journal: false }),
    ))
    .unwrap();
    dir.cluster.assert_sound();
}

#[test]
fn delegated_ops_have_their_own_numbers_and_times_and_happen_in_order() {
    let mut dir = DelegatedDir::new();
    let number = dir.create("f");
    let made = dir.cluster.stat("d/f").unwrap();
    assert_eq!((made.inode, made.mtime_ns, made.ctime_ns), (number, 5_001, 5_001));
    assert_eq!(dir.cluster.stat("d").unwrap().mtime_ns, 5_001);
    let directory = dir.directory;
    let delegated_ops = [
        Op::Mkdir(Mkdir { at: child(directory, "sub"), mode: 0o700, delegate: true, ..Mkdir::default() }),
        Op::Rename(Rename { from: child(directory, "f"), to: child(number + 1, "g"), mode: 0 }),
        Op::SetAttr(SetAttr { at: inode(number), mode: Some(0o600), ..SetAttr::default() }),
    ];
    let delegated_ops = delegated_ops.map(|op| dir.delegated_op(op)).to_vec();
    let done = dir.send(delegated_ops);
    assert!(done.outcomes.iter().all(|outcome| opened(outcome.clone()).is_ok()), "{done:?}");
    let moved = dir.cluster.stat("d/sub/g").unwrap();
    assert_eq!((moved.inode, moved.mode, moved.ctime_ns), (number, 0o600, 5_004));
    assert!(dir.cluster.stat("d/sub").unwrap().delegated, "a directory in it is delegated, too");
    dir.cluster.assert_sound();
}

#[test]
fn a_series_that_comes_twice_happens_once() {
    let mut dir = DelegatedDir::new();
    let directory = dir.directory;
    let create = CreateFile { at: child(directory, "f"), mode: 0o644, ..CreateFile::default() };
    let delegated_ops = [
        Op::Create(create),
        Op::Unlink(Unlink { at: child(directory, "f"), skip_trash: false, remover: 0, is_journal: false }),
    ];
    let delegated_ops = delegated_ops.map(|op| dir.delegated_op(op)).to_vec();
    let (session, seq) = (dir.cluster.session, dir.cluster.seq + 1);
    let first = dir.cluster.submit(
        session,
        seq,
        0,
        Op::ApplyDelegatedOps(ApplyDelegatedOps { ops: delegated_ops.clone(), last: 0 }),
    );
    let again = dir.cluster.submit(
        session,
        seq,
        0,
        Op::ApplyDelegatedOps(ApplyDelegatedOps { ops: delegated_ops, last: 0 }),
    );
    assert_eq!(first, again);
    dir.cluster.assert_sound();
}

#[test]
fn numbers_that_are_not_reserved_or_were_used_are_refused() {
    let mut dir = DelegatedDir::new();
    let first = dir.create("a");
    dir.create("b");
    for number in [first, dir.next + 1_000, 0] {
        let create = CreateFile { at: child(dir.directory, "c"), mode: 0o644, ..CreateFile::default() };
        let delegated_op = DelegatedOp { inode: number, ..dir.delegated_op(Op::Create(create)) };
        dir.next -= 1;
        let refused = opened(dir.send(vec![delegated_op]).outcomes.remove(0)).unwrap_err();
        assert_eq!(refused.code, ErrorCode::Invalid, "{number}");
    }
    dir.create("c");
    let greedy = dir.cluster.run(Op::ReserveInodes(ReserveInodes { count: u32::MAX })).unwrap_err();
    assert_eq!(greedy.code, ErrorCode::Invalid);
    let refused = (0..10).find_map(|_| dir.cluster.run(Op::ReserveInodes(ReserveInodes { count: 1 })).err());
    assert_eq!(refused.unwrap().code, ErrorCode::TooLarge);
    dir.cluster.assert_sound();
}

#[test]
fn delegated_ops_are_only_done_where_the_session_is_alone() {
    let mut dir = DelegatedDir::new();
    dir.cluster.mkdir("public").unwrap();
    let public = dir.cluster.stat("public").unwrap().inode;
    let create = |at| Op::Create(CreateFile { at, mode: 0o644, ..CreateFile::default() });
    let refused = dir.perform(create(child(public, "f"))).unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotPermitted);
    let nested = Op::ApplyDelegatedOps(ApplyDelegatedOps::default());
    assert_eq!(dir.perform(nested).unwrap_err().code, ErrorCode::Invalid);
    let size = SetAttr { at: inode(public), size: Some(7), ..SetAttr::default() };
    assert_eq!(dir.perform(Op::SetAttr(size)).unwrap_err().code, ErrorCode::Invalid);
    dir.hand_back();
    let refused = dir.perform(create(child(dir.directory, "f"))).unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotPermitted);
    dir.cluster.assert_sound();
}

#[test]
fn attributes_are_set_by_delegated_ops_but_none_that_a_directory_hands_down() {
    let mut dir = DelegatedDir::new();
    let number = dir.create("f");
    let set = |inode: u64, name: &'static [u8], value: Vec<u8>| {
        let at = Some(NodeRef { inode, path: Bytes::new() });
        Op::SetXattr(SetXattr { at, name: name.into(), value: value.into(), ..SetXattr::default() })
    };
    dir.perform(set(number, b"user.colour", b"red".to_vec())).unwrap();
    dir.perform(set(number, ACCESS, list_of(0o640))).unwrap();
    let made = dir.cluster.stat("d/f").unwrap();
    assert_eq!((made.mode, made.acl, made.ctime_ns), (0o640, true, 5_003));
    let at = inode(number);
    dir.perform(Op::RemoveXattr(RemoveXattr { at, name: "user.colour".into() })).unwrap();
    let refused = dir.perform(set(dir.directory, DEFAULT, list_of(0o750))).unwrap_err();
    assert_eq!(refused.code, ErrorCode::Invalid);
    dir.cluster.assert_sound();
}

#[test]
fn one_refused_delegated_operation_leaves_no_trace_and_the_others_are_done() {
    let mut dir = DelegatedDir::new();
    let directory = dir.directory;
    let create = |name: &str| {
        let at = child(directory, name);
        Op::Create(CreateFile { at, mode: 0o644, exclusive: true, ..CreateFile::default() })
    };
    let delegated_ops = ["a", "a", "b"].map(|name| dir.delegated_op(create(name))).to_vec();
    let done = dir.send(delegated_ops).outcomes;
    let codes: Vec<_> =
        done.into_iter().map(|outcome| opened(outcome).err().map(|error| error.code)).collect();
    assert_eq!(codes, [None, Some(ErrorCode::Exists), None]);
    assert_eq!(dir.cluster.usage("d").unwrap().tree.unwrap().names, 2);
    dir.cluster.assert_sound();
}

#[test]
fn a_session_takes_its_delegations_with_it() {
    let mut dir = DelegatedDir::new();
    let held = dir.create("f");
    dir.perform(Op::Open(OpenInode { inode: held })).unwrap();
    dir.perform(Op::Unlink(Unlink {
        at: child(dir.directory, "f"),
        skip_trash: false,
        remover: 0,
        is_journal: false,
    }))
    .unwrap();
    dir.create("g");
    dir.cluster
        .leader(Op::ExpireSession(ExpireSession { session: dir.cluster.session, ..Default::default() }))
        .unwrap();
    assert!(dir.stranger(stat("d/g")).is_ok());
    dir.cluster.session = dir.cluster.begin();
    dir.cluster.seq = 0;
    let late = dir
        .perform(Op::Unlink(Unlink {
            at: child(dir.directory, "g"),
            skip_trash: false,
            remover: 0,
            is_journal: false,
        }))
        .unwrap_err();
    assert_eq!(late.code, ErrorCode::NotPermitted, "another session has no right to it");
    dir.cluster.assert_sound();
}

#[test]
fn where_more_than_the_session_has_a_say_nothing_is_delegated() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("limited").unwrap();
    let quota = SetQuota { at: at("limited"), max_names: Some(3), ..SetQuota::default() };
    cluster.run(Op::SetQuota(quota)).unwrap();
    assert!(!delegate(&mut cluster, "limited/d").unwrap().delegated);
    let set_gid = Mkdir { at: at("group"), mode: 0o2755, delegate: true, ..Mkdir::default() };
    cluster.run(Op::Mkdir(set_gid)).unwrap();
    assert!(!cluster.stat("group").unwrap().delegated);
}

#[test]
fn a_quota_that_comes_later_holds_once_it_is_handed_back() {
    let mut dir = DelegatedDir::new();
    dir.create("a");
    let quota = SetQuota { at: at("d"), max_names: Some(1), ..SetQuota::default() };
    dir.cluster.run(Op::SetQuota(quota)).unwrap();
    let create = CreateFile { at: child(dir.directory, "b"), mode: 0o644, ..CreateFile::default() };
    let delegated_op = dir.delegated_op(Op::Create(create));
    let done = dir.send(vec![delegated_op]);
    assert!(done.must_return && opened(done.outcomes[0].clone()).is_ok(), "it was promised already");
    dir.hand_back();
    assert_eq!(dir.cluster.create("d/c").unwrap_err().code, ErrorCode::QuotaExceeded);
    dir.cluster.assert_sound();
}

#[test]
fn quota_holds_for_delegated_writes_outside_of_the_delegated_directory() {
    let mut dir = DelegatedDir::new();
    dir.cluster.mkdir("q").unwrap();
    let elsewhere = dir.cluster.filled("q/f", 10).unwrap();
    let own = dir.create("f");
    for path in ["q", "d"] {
        let quota = SetQuota { at: at(path), max_bytes: Some(10), ..SetQuota::default() };
        dir.cluster.run(Op::SetQuota(quota)).unwrap();
    }
    let chunk = dir.cluster.allocate();
    let file = |inode, offset| FileCommit {
        target: Some(file_commit::Target::Inode(inode)),
        extents: vec![extent(10, chunk, offset, 20)],
        ..FileCommit::default()
    };
    let files = vec![file(own, 0), file(elsewhere, 20), file(own, 40)];
    let done = dir.perform(Op::Commit(CommitExtents { files })).unwrap();
    let outcome::Result::Commit(done) = done else { panic!("{done:?}") };
    let refused = done.files.iter().map(|file| matches!(file.result, Some(file_outcome::Result::Error(_))));
    assert_eq!(refused.collect::<Vec<_>>(), [false, true, false]);
    assert_eq!(dir.cluster.usage("q").unwrap().tree.unwrap().bytes, 10);
    dir.cluster.assert_sound();
}

#[test]
fn a_file_stored_whole_waits_like_anybody() {
    let mut dir = DelegatedDir::new();
    let other = dir.cluster.begin();
    let create = CreateFile { at: at("d/f"), mode: 0o644, ..CreateFile::default() };
    let file = FileCommit { target: Some(file_commit::Target::Create(create)), ..FileCommit::default() };
    let commit = Op::Commit(CommitExtents { files: vec![file] });
    let refused = opened(dir.cluster.submit(other, 1, 0, commit.clone())).unwrap_err();
    assert_eq!(refused.code, ErrorCode::Delegated);
    dir.hand_back();
    opened(dir.cluster.submit(other, 1, 0, commit)).unwrap();
    assert!(dir.cluster.stat("d/f").is_ok());
    dir.cluster.assert_sound();
}

/// Has the directory around these paths delegated. Returns its name.
fn delegate_around(cluster: &mut TestCluster, paths: &[&str]) -> Result<Bytes, Error> {
    let inodes = paths.iter().map(|path| cluster.stat(path).unwrap().inode).collect();
    match cluster.run(Op::DelegateTree(DelegateTree { inodes, ..Default::default() }))? {
        outcome::Result::DelegatedTree(tree) => Ok(tree.name),
        other => panic!("{other:?}"),
    }
}

/// A cluster with the files `a/b/f` and `a/c/g`, and all features.
fn with_existing_tree() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: FEATURE_LEVEL })).unwrap();
    for directory in ["a", "a/b", "a/c"] {
        cluster.mkdir(directory).unwrap();
    }
    for file in ["a/b/f", "a/c/g"] {
        cluster.create(file).unwrap();
    }
    cluster
}

#[test]
fn a_file_in_a_new_delegated_directory_is_opened_by_number_as_in_version_0_1_0() {
    let mut dir = DelegatedDir::new();
    let file = dir.cluster.create("outside").unwrap().inode;
    let to = child(dir.directory, "inside");
    let from = child(cairn_proto::ROOT_INODE, "outside");
    dir.cluster.run(Op::Rename(Rename { from, to, ..Rename::default() })).unwrap();
    let other = dir.cluster.begin();
    let opened_there = dir.cluster.submit(other, 1, 0, Op::Open(OpenInode { inode: file }));
    assert!(opened(opened_there).is_ok(), "a group of both versions decides alike");
}

#[test]
fn a_new_directory_has_the_rules_of_an_existing_one_once_all_namenodes_have_them() {
    for (level, is_uniform) in [(UNIFORM_DELEGATIONS - 1, false), (UNIFORM_DELEGATIONS, true)] {
        let mut dir = DelegatedDir::new();
        let file = dir.create("f");
        dir.cluster.upgrade(level);
        let held =
            DelegationConflict { directory: dir.directory, session: dir.cluster.session, tail_chunk: 0 };
        let by_number =
            query::Op::Stat(cairn_proto::fs::Stat { at: inode(file), follow: false, skips_buffered: false });
        let refusal = is_uniform.then(|| held.error());
        assert_eq!(dir.stranger(by_number.clone()).err(), refusal, "level {level}");
        let other = dir.cluster.begin();
        let chmod = Op::SetAttr(SetAttr { at: inode(file), mode: Some(0o600), ..SetAttr::default() });
        assert_eq!(opened(dir.cluster.submit(other, 1, 0, chmod.clone())).err(), refusal, "level {level}");
        dir.perform(chmod).unwrap();

        dir.perform(Op::Unlink(Unlink {
            at: child(dir.directory, "f"),
            skip_trash: false,
            remover: 0,
            is_journal: false,
        }))
        .unwrap();
        let unlinked = dir.cluster.view(|view| crate::unlinked(view, 0, 10).unwrap());
        assert_eq!(unlinked, Vec::from_iter(is_uniform.then_some(file)), "level {level}");
        dir.cluster.assert_sound();
        dir.cluster.leader(Op::Close(cairn_proto::fs::CloseInodes { inodes: unlinked })).unwrap();
        assert_eq!(dir.stranger(by_number).unwrap_err().code, ErrorCode::Stale);
        dir.cluster.assert_sound();
    }
}

#[test]
fn the_existing_directory_around_changes_is_delegated_with_its_content() {
    let mut cluster = with_existing_tree();
    let file = cluster.stat("a/b/f").unwrap().inode;
    assert_eq!(delegate_around(&mut cluster, &["a/b/f", "a/c"]).unwrap(), "a");
    assert!(cluster.stat("a/b").unwrap().delegated);
    let mut dir =
        DelegatedDir { directory: cluster.stat("a/b").unwrap().inode, cluster, next: 0, time_ns: 5_000 };
    let held = DelegationConflict { directory: dir.directory, session: dir.cluster.session, tail_chunk: 0 };
    let by_number =
        query::Op::Stat(cairn_proto::fs::Stat { at: inode(file), follow: false, skips_buffered: false });
    assert_eq!(dir.stranger(by_number), Err(held.error()), "others may know its number");
    let other = dir.cluster.begin();
    let opened_there = dir.cluster.submit(other, 1, 0, Op::Open(OpenInode { inode: file }));
    assert_eq!(opened(opened_there).unwrap_err(), held.error());
    dir.perform(Op::Unlink(Unlink {
        at: child(dir.directory, "f"),
        skip_trash: false,
        remover: 0,
        is_journal: false,
    }))
    .unwrap();
    assert!(dir.cluster.stat("a/b/f").is_err());
    let unlinked = dir.cluster.view(|view| crate::unlinked(view, 0, 10).unwrap());
    assert_eq!(unlinked, [file], "others may have it open");
    dir.cluster.assert_sound();
}

#[test]
fn a_directory_with_content_of_others_is_not_delegated() {
    let refused = |prepare: &dyn Fn(&mut TestCluster)| {
        let mut cluster = with_existing_tree();
        prepare(&mut cluster);
        let refused = delegate_around(&mut cluster, &["a/b", "a/c"]).unwrap_err();
        assert_eq!(refused.code, ErrorCode::NotSupported, "{refused}");
        assert!(!cluster.stat("a").unwrap().delegated);
        cluster.assert_sound();
    };
    refused(&|cluster| _ = cluster.run(Op::Link(Link { from: at("a/b/f"), at: at("h") })).unwrap());
    refused(&|cluster| {
        let mode = Some(0o2755);
        cluster.run(Op::SetAttr(SetAttr { at: at("a/c"), mode, ..SetAttr::default() })).unwrap();
    });
    refused(&|cluster| {
        cluster
            .run(Op::SetQuota(SetQuota { at: at("a/c"), max_names: Some(9), ..SetQuota::default() }))
            .unwrap();
    });
    refused(&|cluster| {
        let (own, other) = (cluster.session, cluster.begin());
        cluster.session = other;
        delegate_around(cluster, &["a/c"]).unwrap();
        cluster.session = own;
    });
    let mut cluster = with_existing_tree();
    assert!(delegate_around(&mut cluster, &["a", ""]).is_err(), "the root is everybody's");
    let inodes = vec![cluster.stat("a").unwrap().inode];
    cluster.cred = user(7);
    let by_user = cluster.run(Op::DelegateTree(DelegateTree { inodes, ..Default::default() })).unwrap_err();
    assert_eq!(by_user.code, ErrorCode::NotPermitted);
}

#[test]
fn a_directory_whose_session_has_ended_can_be_leased() {
    let mut cluster = DelegatedDir::new().cluster;
    let is_delegated = |cluster: &TestCluster| {
        let list = cairn_proto::fs::ListDirectory { at: at(""), ..Default::default() };
        let query = cairn_proto::fs::Query { op: Some(cairn_proto::fs::query::Op::List(list)) };
        match cluster.view(|view| crate::answer_to(view, 0, &cluster.cred, &query).unwrap().result) {
            Some(cairn_proto::fs::answer::Result::Listing(page)) => page.entries[0].attr.unwrap().delegated,
            other => panic!("{other:?}"),
        }
    };
    assert!(is_delegated(&cluster));
    cluster.run(Op::CloseSession(Default::default())).unwrap();
    assert!(!is_delegated(&cluster));
}
