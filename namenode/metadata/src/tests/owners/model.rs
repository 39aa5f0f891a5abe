//! Random commands of several users before, during and after the count of an upgrade. The judge is a walk over the inodes.

use cairn_proto::fs::{RenameMode, clone_range};
use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    Create,
    Mkdir,
    /// So many extents, which may be more than a command frees.
    Write(u64),
    Truncate(u64),
    Chown(u32, u32),
    Link(String),
    Rename(String),
    Copy(String),
    Open,
    Unlink,
    Rmdir,
    RemoveTree,
    RestoreRemoved,
    PurgeRemoved,
    Discard,
    RestoreItem,
    PurgeItem,
    Snapshot,
    /// The following commands are rolled back after they have changed inodes.
    LimitDirectory(u64),
    LimitUser(u64),
    NewSession,
    DeleteUnlinked,
    ReduceBacklogs,
    Count,
}

/// A step, its caller, and the path that it is about.
type Call = (Step, u32, String);

fn path() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["/a", "/b", "/c", "/d", "/d/a", "/d/b"]).prop_map(String::from)
}

fn id() -> impl Strategy<Value = u32> {
    prop::sample::select(vec![0, ANNA, BEN])
}

fn call() -> impl Strategy<Value = Call> {
    use Step::*;
    let plain = vec![
        Mkdir,
        Open,
        Unlink,
        Unlink,
        Rmdir,
        RemoveTree,
        RestoreRemoved,
        PurgeRemoved,
        Discard,
        RestoreItem,
        PurgeItem,
        Snapshot,
        NewSession,
        DeleteUnlinked,
        DeleteUnlinked,
        ReduceBacklogs,
        Count,
    ];
    let step = prop_oneof![
        17 => prop::sample::select(plain),
        5 => Just(Create),
        5 => (1u64..12).prop_map(Write),
        2 => (0u64..100).prop_map(Truncate),
        3 => (id(), id()).prop_map(|(uid, gid)| Chown(uid, gid)),
        1 => path().prop_map(Link),
        2 => path().prop_map(Rename),
        2 => path().prop_map(Copy),
        1 => (0u64..200).prop_map(LimitDirectory),
        1 => (0u64..200).prop_map(LimitUser),
    ];
    (step, id(), path())
}

/// Makes a call, which may be refused.
fn make(cluster: &mut TestCluster, (step, uid, path): &Call) {
    // Root acts for the user, as a mount does, so that few calls lack a permission.
    let (uid, gid, inode) = (*uid, *uid, cluster.stat(path).map_or(0, |attr| attr.inode));
    let file = |path| CreateFile { at: at(path), uid, gid, truncate: true, ..CreateFile::default() };
    let item = cluster.trash(true).unwrap().items.last().map_or(0, |item| item.item);
    let op = match step {
        Step::Create => Op::Create(file(path)),
        Step::Mkdir => Op::Mkdir(Mkdir { at: at(path), uid, gid, parents: true, ..Mkdir::default() }),
        Step::Write(count) => {
            let chunk = cluster.allocate();
            let extents = (0..*count).map(|number| extent(number * 10, chunk, number * 5, 5)).collect();
            let target = Some(file_commit::Target::Create(CreateFile { truncate: false, ..file(path) }));
            Op::Commit(CommitExtents { files: vec![FileCommit { target, extents, ..FileCommit::default() }] })
        }
        Step::Truncate(size) => {
            Op::SetAttr(SetAttr { at: at(path), size: Some(*size), ..SetAttr::default() })
        }
        Step::Chown(uid, gid) => chown(path, *uid, *gid),
        Step::Link(to) => Op::Link(fs::Link { from: at(path), at: at(to) }),
        Step::Rename(to) => {
            Op::Rename(fs::Rename { from: at(path), to: at(to), mode: RenameMode::Replace.into() })
        }
        Step::Copy(to) => {
            let target = Some(clone_range::Target::Create(file(to)));
            Op::CloneRange(fs::CloneRange { source: inode, length: u64::MAX, target, ..Default::default() })
        }
        Step::Open => Op::Open(fs::OpenInode { inode }),
        Step::Unlink => unlink(path),
        Step::Rmdir => Op::Rmdir(fs::Rmdir { at: at(path), remover: 0 }),
        Step::RemoveTree => Op::RemoveTree(fs::RemoveTree { at: at(path), ..Default::default() }),
        Step::RestoreRemoved => {
            let names = Some(fs::RemovedNames { path: "/".into(), ..Default::default() });
            Op::RestoreRemoved(fs::RestoreRemoved { names, parents: true, ..Default::default() })
        }
        Step::PurgeRemoved => Op::PurgeRemoved(fs::RemovedNames { path: "/".into(), ..Default::default() }),
        Step::Discard => Op::MoveToTrash(fs::MoveToTrash { at: at(path), no_directory: false }),
        Step::RestoreItem => Op::RestoreFromTrash(fs::RestoreFromTrash { item, to: None, parents: true }),
        Step::PurgeItem => Op::PurgeTrash(fs::PurgeTrash { item }),
        Step::Snapshot => return drop(cluster.snapshot("/", &format!("s{}", cluster.seq))),
        Step::LimitDirectory(bytes) => {
            Op::SetQuota(fs::SetQuota { at: at("/"), max_bytes: Some(*bytes), ..Default::default() })
        }
        Step::LimitUser(bytes) => quota(Owner::user(uid), Some(*bytes), None),
        Step::NewSession => {
            cluster.run(Op::CloseSession(Default::default())).unwrap();
            cluster.session = cluster.begin();
            return;
        }
        Step::DeleteUnlinked => return delete_unlinked(cluster),
        Step::ReduceBacklogs => {
            cluster.reduce_backlogs();
            return;
        }
        Step::Count => return drop(cluster.leader(Op::IndexChunks(fs::IndexChunks {})).unwrap()),
    };
    _ = cluster.run(op);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn the_totals_equal_a_walk_after_each_command(
        before in prop::collection::vec(call(), 0..40),
        after in prop::collection::vec(call(), 1..60),
        during_audit in prop::collection::vec(call(), 0..8),
        has_trash in any::<bool>(),
    ) {
        let mut cluster = shared(LEVEL_0_5);
        if has_trash {
            turn_on_trash(&mut cluster);
        }
        before.iter().for_each(|call| make(&mut cluster, call));
        cluster.upgrade(LEVEL_0_6);
        after.iter().for_each(|call| make(&mut cluster, call));

        // Changes between its pages raise no false alarm.
        let mut calls = during_audit.iter();
        let busy = audit(&mut cluster, |cluster| calls.next().into_iter().for_each(|call| make(cluster, call)));
        prop_assert!(busy.problems.is_empty(), "{:?}", busy.problems);

        while list(&cluster, named(&[])).unwrap().is_counting {
            cluster.leader(Op::IndexChunks(fs::IndexChunks {})).unwrap();
        }
        cluster.assert_sound();
        let quiet = audit(&mut cluster, |_| {});
        prop_assert_eq!((quiet.problems.len(), quiet.skipped), (0, 0));
    }
}
