//! Random requests of all kinds that name inodes, by any number and path: nothing outside changes or shows, and each kind
//! works inside.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::query::Op as Ask;
use cairn_proto::fs::{self, Mutation, NodeRef, clone_range, file_commit};
use cairn_proto::snapshot::number;
use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::{SUBDIR, Teams, below, delegated, lock, snapshot, symlink};
use crate::store::Table;
use crate::tests::{at, extent};
use crate::{key, records};

/// Owner of all inodes outside, and part of the values that only they have.
const SECRET: u32 = 424_242;
const OUTSIDE: [&str; 7] =
    ["/", "/teams", "/teams/ab", "/teams/ab/d", "/teams/ab/f", "/teams/ab/l", "/teams/ab/gone"];
const PATHS: [&str; 20] = [
    "",
    "",
    "",
    "",
    "f",
    "f",
    "d",
    "l",
    "new",
    "new",
    "d/f",
    "..",
    "a/f",
    "teams/a/d",
    "teams/ab/f",
    "up/ab/f",
    "up/new",
    "out",
    "out/f",
    ".snapshot/s/f",
];

struct Run {
    teams: Teams,
    random: TestRng,
    /// The inodes outside, and the chunk that only they have.
    outside: BTreeSet<u64>,
    secret_chunk: u64,
    own_chunk: u64,
    top: u64,
    last_inode: u64,
}

impl Run {
    fn new(seed: u8) -> Run {
        let mut teams = Teams::new();
        teams.as_admin(|cluster| cluster.mkdir("/teams/ab/d").and(cluster.create("/teams/ab/gone")));
        teams.as_admin(|cluster| cluster.mkdir("/teams/a/e"));
        let marker = format!("{SECRET}");
        for (path, target) in [("ab/l", &marker[..]), ("a/l", "f"), ("a/up", ".."), ("a/out", "/teams/ab")] {
            teams.admin(symlink(&format!("/teams/{path}"), target));
        }
        let (secret_chunk, _) = (teams.fill("/teams/ab/f"), teams.fill("/teams/a/f"));
        for path in OUTSIDE {
            teams.admin(Op::SetAttr(fs::SetAttr { at: at(path), uid: Some(SECRET), ..Default::default() }));
            teams.admin(set_xattr(at(path), marker.clone()));
        }
        teams.admin(set_xattr(at(SUBDIR), "own".into()));
        let outside = OUTSIDE.iter().map(|path| teams.id(path)).collect();
        teams.admin(super::unlink("/teams/ab/gone"));
        for path in ["/", "/teams/ab", SUBDIR] {
            teams.admin(snapshot(path, "s"));
        }
        let (own_chunk, top, last_inode) =
            (teams.cluster.allocate(), teams.id(SUBDIR), teams.id("/teams/a/out"));
        Run {
            teams,
            random: TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]),
            outside,
            secret_chunk,
            own_chunk,
            top,
            last_inode,
        }
    }

    fn number(&mut self) -> u64 {
        let inode = self.random.random_range(1..self.last_inode + 3);
        match self.random.random_range(0..8) {
            0 | 1 => number(self.random.random_range(0..5), inode),
            2 | 3 => self.top,
            _ => inode,
        }
    }

    fn place(&mut self) -> Option<NodeRef> {
        if self.random.random_ratio(1, 3) {
            return below(self.top, ["", "f", "e", "l", "new"][self.random.random_range(0..5)]);
        }
        below(self.number(), PATHS[self.random.random_range(0..PATHS.len())])
    }

    fn mutation(&mut self) -> Op {
        let (at, other, inode, source) = (self.place(), self.place(), self.number(), self.number());
        let (flag, name) = (self.random.random(), "s".into());
        let create = fs::CreateFile { at: at.clone(), truncate: flag, ..Default::default() };
        let commit = |target, chunk| {
            let file = fs::FileCommit {
                target: Some(target),
                extents: vec![extent(0, chunk, 0, 5)],
                ..Default::default()
            };
            Op::Commit(fs::CommitExtents { files: vec![file] })
        };
        let clone = |target| {
            Op::CloneRange(fs::CloneRange { source, length: 5, target: Some(target), ..Default::default() })
        };
        match self.random.random_range(0..29) {
            0 => Op::Create(create),
            1 => Op::Mkdir(fs::Mkdir { at, parents: flag, ..Default::default() }),
            2 => Op::Mknod(fs::Mknod { at, kind: fs::FileKind::Fifo.into(), ..Default::default() }),
            3 => Op::Symlink(fs::Symlink { at, target: "../ab/f".into(), ..Default::default() }),
            4 => Op::Link(fs::Link { from: other, at }),
            5 => Op::Rename(fs::Rename { from: other, to: at, mode: self.random.random_range(0..3) }),
            6 => Op::Unlink(fs::Unlink { at, skip_trash: false, remover: 0, is_journal: false }),
            7 => Op::Rmdir(fs::Rmdir { at, remover: 0 }),
            8 => Op::RemoveTree(fs::RemoveTree {
                at,
                mode: self.random.random_range(0..5),
                ..Default::default()
            }),
            9 => Op::SetAttr(fs::SetAttr { at, follow: flag, mode: Some(0o700), ..Default::default() }),
            10 => set_xattr(at, "own".into()),
            11 => Op::RemoveXattr(fs::RemoveXattr { at, name: "trusted.x".into() }),
            12 => Op::SetReplication(fs::SetReplication {
                at,
                replication: 2,
                coding: Some(0),
                ..Default::default()
            }),
            13 => Op::SetQuota(fs::SetQuota { at, max_names: Some(99), ..Default::default() }),
            14 => Op::CreateSnapshot(fs::CreateSnapshot { at, name: "t".into() }),
            15 => Op::RemoveSnapshot(fs::RemoveSnapshot { at, name }),
            16 => Op::RenameSnapshot(fs::RenameSnapshot { at, name, new_name: "u".into() }),
            17 => commit(file_commit::Target::Inode(inode), self.own_chunk),
            18 => commit(
                file_commit::Target::Create(create),
                if flag { self.own_chunk } else { self.secret_chunk },
            ),
            19 => Op::ClearRange(fs::ClearRange { inode, length: 1, ..Default::default() }),
            20 => clone(clone_range::Target::Inode(inode)),
            21 => clone(clone_range::Target::Create(create)),
            22 => Op::Open(fs::OpenInode { inode }),
            23 => lock(inode, fs::LockMode::Shared),
            24 => Op::DelegateTree(fs::DelegateTree {
                inodes: vec![inode],
                shared: true,
                or_partial: flag,
                max_names: 0,
                only_file: false,
            }),
            25 => Op::UpdateAtimes(fs::UpdateAtimes {
                files: vec![fs::AtimeUpdate { inode, atime_ns: i64::MAX, version: 0 }],
            }),
            26 => Op::SetSchedule(fs::SetSchedule { at, every_ms: 60_000, keep: 1, ..Default::default() }),
            27 => delegated(0, self.mutation()),
            _ => Op::Transaction(fs::Transaction {
                expected: Vec::new(),
                mutations: vec![Mutation { op: Some(self.mutation()) }],
            }),
        }
    }

    fn query(&mut self) -> Ask {
        let (at, inode, follow, name) =
            (self.place(), self.number(), self.random.random(), "trusted.x".into());
        let list = fs::ListDirectory { at: at.clone(), details: true, ..Default::default() };
        let access = fs::Access { at: at.clone(), follow, mask: 4 };
        let range = Some(fs::LockRange { mode: fs::LockMode::Shared.into(), ..Default::default() });
        match self.random.random_range(0..17) {
            0 => Ask::Stat(fs::Stat { at, follow, skips_buffered: false }),
            1 => Ask::Access(access),
            2 => Ask::AccessWithXattr(fs::AccessWithXattr { access: Some(access), name }),
            3 => Ask::ReadLink(fs::ReadLink { at }),
            4 => Ask::List(list),
            5 => Ask::ListWithXattr(fs::ListWithXattr { list: Some(list), name, all: true }),
            6 => Ask::ListInodes(fs::ListInodes { list: Some(list), inodes: (1..20).collect() }),
            7 => Ask::GetXattr(fs::GetXattr { at, name }),
            8 => Ask::ListXattr(fs::ListXattr { at }),
            9 => Ask::Layout(fs::GetLayout { at, follow, length: 99, ..Default::default() }),
            10 => Ask::FsckFile(fs::FsckFile { at, ..Default::default() }),
            11 => Ask::Usage(fs::GetUsage { at }),
            12 => Ask::ListSnapshots(fs::ListSnapshots { at, ..Default::default() }),
            13 => Ask::StatFs(fs::StatFs { inode, check: None }),
            14 => Ask::OpenFile(fs::OpenFile { inode, length: 99 }),
            15 => Ask::GetLock(fs::GetLock {
                inode,
                kind: fs::LockKind::Flock.into(),
                range,
                ..Default::default()
            }),
            _ => Ask::HashNames(fs::HashNames { directory: inode, ..Default::default() }),
        }
    }

    /// Returns all records of the inodes outside, but for the usage that directories count.
    fn outside_state(&self) -> Vec<String> {
        use Table::{Dentry, Inode, Lock, OpenInode, SnapshotName, Xattr};
        self.teams.cluster.view(|view| {
            let mut state = vec![format!("{:?}", records::chunk(view, self.secret_chunk))];
            for &id in &self.outside {
                let limits = records::tree(view, id).unwrap().map(|tree| (tree.max_inodes, tree.max_bytes));
                state.push(format!("{limits:?}"));
                for table in [Inode, Dentry, Xattr, Lock, OpenInode, SnapshotName] {
                    let mut add = |at: &[u8], value: &[u8]| {
                        state.push(format!("{table:?} {at:?} {value:?}"));
                        ControlFlow::Continue(())
                    };
                    view.scan(table, &key::one(id), &key::after(id), &mut add).unwrap();
                }
            }
            state
        })
    }
}

fn set_xattr(at: Option<NodeRef>, value: String) -> Op {
    Op::SetXattr(fs::SetXattr { at, name: "trusted.x".into(), value: value.into(), ..Default::default() })
}

#[test]
fn no_request_reaches_outside_and_each_kind_works_inside() {
    // By kind of request: whether one has succeeded, and whether one was refused for the confinement.
    let mut kinds: BTreeMap<String, (bool, bool)> = BTreeMap::new();
    for seed in 0..40 {
        let mut run = Run::new(seed);
        let before = run.outside_state();
        for _ in 0..100 {
            let (ask, op) = (run.query(), run.mutation());
            let asked = (format!("{ask:?}"), format!("{:?}", run.teams.ask(ask)));
            let changed = (format!("{op:?}"), format!("{:?}", run.teams.cluster.run(op)));
            assert_eq!(run.outside_state(), before, "seed {seed}: {changed:?}");
            for (request, result) in [asked, changed] {
                let secrets =
                    [SECRET.to_string(), format!("chunk: {},", run.secret_chunk), "\"/teams/ab".into()];
                // A listing has the text of the directory's own links, too.
                let result = result.replace("link_target: b\"/teams/ab\"", "");
                let is_own_link = request.starts_with("ReadLink") && result.contains("/teams/ab");
                assert!(
                    is_own_link || !secrets.iter().any(|it| result.contains(it)),
                    "seed {seed}: {request}: {result}"
                );
                let (works, is_refused) = kinds.entry(request.split('(').next().unwrap().into()).or_default();
                *works |= result.starts_with("Ok") && !result.contains("Error");
                *is_refused |= result.contains("is confined to");
            }
        }
        run.teams.cluster.assert_sound();
    }
    // Access times outside are skipped without an error.
    kinds.retain(|kind, seen| *seen != (true, kind != "UpdateAtimes"));
    assert!(kinds.is_empty(), "{kinds:?}");
}
