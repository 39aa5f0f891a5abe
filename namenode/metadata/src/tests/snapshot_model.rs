//! Compares snapshots with a model that copies the whole tree.
//!
//! Whatever happens to the namespace, a snapshot must have what its directory had when it was created: names,
//! attributes, extended attributes, and where each byte was first written.

use std::collections::BTreeMap;

use cairn_proto::fs::{
    AddReplica, BeginCompaction, ChunkState, ClearRange, CloneRange, CloseInodes, FileKind, GetXattr, Link,
    ListXattr, MoveToTrash, OpenInode, PurgeChunk, PurgeSnapshot, PurgeTrash, RemoveXattr, Rename,
    RenameMode, RestoreFromTrash, Rmdir, SealChunk, SetAttr, SetReplication, SetTrash, SetXattr, SwapExtents,
    Symlink, Unlink, clone_range,
};
use cairn_proto::snapshot::{MAX_SNAPSHOTS, number, parts};
use proptest::prelude::*;

use super::*;
use crate::live_pieces;

/// Where a byte of a file was first written, or nowhere in a hole.
type Byte = Option<(u64, u64)>;

/// State of the inode under a name.
#[derive(Debug, Clone, PartialEq)]
struct Found {
    attr: Attr,
    bytes: Vec<Byte>,
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    target: Vec<u8>,
}

type Tree = BTreeMap<String, Found>;

/// The model's copy of a snapshot.
struct Copied {
    seq: u64,
    directory: u64,
    name: String,
    tree: Tree,
}

#[derive(Default)]
struct State {
    copies: Vec<Copied>,
    /// The chunk being written, and its length so far.
    tail: (u64, u64),
    /// Where each byte of a gathered chunk was first written.
    gathered: BTreeMap<u64, Vec<(u64, u64)>>,
    opened: Vec<u64>,
    made: usize,
}

#[derive(Debug, Clone)]
enum Step {
    Create(String),
    Mkdir(String),
    Unlink(String),
    Rmdir(String),
    Link(String, String),
    Rename(String, String, bool),
    /// If the last value is set, many small writes, for a file of many extents.
    Write(String, u64, u64, bool),
    Truncate(String, u64),
    Clear(String, u64, u64),
    Clone(String, u64, u64, String, u64),
    Chmod(String, u32),
    Xattr(String, u8, bool),
    Symlink(String, String),
    Open(String),
    CloseAll,
    Compact(u64, usize),
    PurgeChunks,
    Discard(String),
    Restore(usize),
    Empty(usize),
    Snapshot(String),
    Remove(usize),
    /// One purge step of the leader.
    Purge,
    /// Clones a file back from a snapshot.
    PutBack(usize, usize),
    Replicate(String, u32),
    /// One step of the leader on the backlogs.
    Reduce,
    /// The leader deletes the files without names.
    CloseUnlinked,
}

fn path() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(vec!["a", "b", "c"]), 1..4).prop_map(|parts| parts.join("/"))
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => path().prop_map(Step::Create),
        4 => path().prop_map(Step::Mkdir),
        2 => path().prop_map(Step::Unlink),
        1 => path().prop_map(Step::Rmdir),
        2 => (path(), path()).prop_map(|(from, to)| Step::Link(from, to)),
        4 => (path(), path(), any::<bool>()).prop_map(|(from, to, swap)| Step::Rename(from, to, swap)),
        6 => (path(), 0u64..200, 1u64..80, any::<bool>())
            .prop_map(|(path, offset, length, many)| Step::Write(path, offset, length, many)),
        2 => (path(), 0u64..200).prop_map(|(path, size)| Step::Truncate(path, size)),
        1 => (path(), 0u64..200, 1u64..80).prop_map(|(path, at, length)| Step::Clear(path, at, length)),
        2 => (path(), 0u64..200, 1u64..80, path(), 0u64..200)
            .prop_map(|(from, offset, length, to, at)| Step::Clone(from, offset, length, to, at)),
        1 => (path(), 0u32..0o1000).prop_map(|(path, mode)| Step::Chmod(path, mode)),
        1 => (path(), any::<u8>(), any::<bool>()).prop_map(|(path, value, set)| Step::Xattr(path, value, set)),
        1 => (path(), path()).prop_map(|(path, target)| Step::Symlink(path, target)),
        1 => path().prop_map(Step::Open),
        1 => Just(Step::CloseAll),
        2 => (any::<u64>(), 1usize..12).prop_map(|(which, count)| Step::Compact(which, count)),
        1 => Just(Step::PurgeChunks),
        1 => path().prop_map(Step::Discard),
        1 => (0usize..3).prop_map(Step::Restore),
        1 => (0usize..3).prop_map(Step::Empty),
        4 => prop_oneof![1 => Just(String::new()), 4 => path()].prop_map(Step::Snapshot),
        2 => (0usize..6).prop_map(Step::Remove),
        2 => Just(Step::Purge),
        1 => (0usize..6, 0usize..10).prop_map(|(which, file)| Step::PutBack(which, file)),
        2 => Just(Step::Reduce),
        1 => Just(Step::CloseUnlinked),
    ]
}

/// Steps on two files, which get more extents than one command deals with.
fn fragmenting_step() -> impl Strategy<Value = Step> {
    let file = || prop::sample::select(vec!["a/c".to_owned(), "b/c".to_owned()]);
    prop_oneof![
        8 => (file(), 0u64..100, 1u64..6).prop_map(|(path, offset, length)| Step::Write(path, offset, length, true)),
        3 => (file(), 0u64..100, 1u64..80).prop_map(|(path, offset, length)| Step::Write(path, offset, length, false)),
        3 => (file(), 0u64..130).prop_map(|(path, size)| Step::Truncate(path, size)),
        2 => (file(), 0u64..100, 1u64..80).prop_map(|(path, at, length)| Step::Clear(path, at, length)),
        2 => (file(), 0u64..100, 1u64..80, file(), 0u64..100)
            .prop_map(|(from, offset, length, to, at)| Step::Clone(from, offset, length, to, at)),
        2 => (file(), 1u32..6).prop_map(|(path, replication)| Step::Replicate(path, replication)),
        1 => file().prop_map(Step::Unlink),
        2 => file().prop_map(Step::Create),
        1 => (file(), file()).prop_map(|(from, to)| Step::Rename(from, to, false)),
        2 => Just(Step::CloseUnlinked),
        6 => Just(Step::Reduce),
        2 => (any::<u64>(), 1usize..30).prop_map(|(which, count)| Step::Compact(which, count)),
        1 => Just(Step::PurgeChunks),
        2 => prop::sample::select(vec!["", "a", "b"]).prop_map(|path| Step::Snapshot(path.into())),
        2 => (0usize..3).prop_map(Step::Remove),
        2 => Just(Step::Purge),
        1 => (0usize..3, 0usize..4).prop_map(|(which, file)| Step::PutBack(which, file)),
    ]
}

/// Steps that move files and directories between trees whose snapshots come and go.
fn moving_step() -> impl Strategy<Value = Step> {
    let one_of = |paths: &'static [&str]| prop::sample::select(paths).prop_map(str::to_owned);
    let file = || one_of(&["a/c", "b/c", "f", "a/a/b", "b/a/c", "a/a/c", "b/a/b", "d/b", "d/c"]);
    let directory = || one_of(&["a/a", "b/a", "d"]);
    prop_oneof![
        6 => (file(), file(), any::<bool>()).prop_map(|(from, to, swap)| Step::Rename(from, to, swap)),
        4 => (directory(), directory(), any::<bool>()).prop_map(|(from, to, swap)| Step::Rename(from, to, swap)),
        2 => (file(), file()).prop_map(|(from, to)| Step::Link(from, to)),
        1 => file().prop_map(Step::Unlink),
        4 => (file(), 0u64..50).prop_map(|(path, offset)| Step::Write(path, offset, 5, false)),
        2 => (file(), any::<u8>()).prop_map(|(path, value)| Step::Xattr(path, value, true)),
        6 => one_of(&["a", "b", "a/a", "d"]).prop_map(Step::Snapshot),
        4 => (1usize..5).prop_map(Step::Remove),
        4 => Just(Step::Purge),
    ]
}

/// First steps, so that later ones have an effect: two directories with files, one of them with a snapshot.
fn furnish() -> Vec<Step> {
    let owned = |paths: [&str; 4], step: fn(String) -> Step| paths.map(|path| step(path.to_owned()));
    let files = ["a/c", "a/a/b", "b/c", "b/a/c"];
    let mut steps = owned(["a", "a/a", "b", "b/a"], Step::Mkdir).to_vec();
    steps.extend(owned(files, Step::Create));
    steps.extend(files.map(|path| Step::Write(path.to_owned(), 0, 50, path.starts_with("a/a"))));
    steps.push(Step::Snapshot("a".into()));
    steps
}

fn here(inode: u64) -> Option<NodeRef> {
    Some(NodeRef { inode, path: Default::default() })
}

impl State {
    fn bytes(&self, cluster: &TestCluster, attr: &Attr) -> Vec<Byte> {
        let mut bytes = vec![None; attr.size as usize];
        for extent in cluster.extents(attr.inode) {
            for step in 0..extent.length {
                let (chunk, offset) = (extent.chunk, extent.chunk_offset + step);
                let first = self.gathered.get(&chunk).map_or((chunk, offset), |from| from[offset as usize]);
                bytes[(extent.file_offset + step) as usize] = Some(first);
            }
        }
        bytes
    }

    /// As [`State::bytes`], with chunks counted among the written ones: those do not depend on what was gathered.
    fn written(&self, cluster: &TestCluster, attr: &Attr) -> Vec<Byte> {
        let counted =
            |(chunk, offset): (u64, u64)| (chunk - self.gathered.range(..chunk).count() as u64, offset);
        self.bytes(cluster, attr).into_iter().map(|byte| byte.map(counted)).collect()
    }

    /// Returns the state of an inode, current or in a snapshot.
    fn inspect(&self, cluster: &TestCluster, attr: Attr) -> Found {
        let at = here(attr.inode);
        let listed = cluster.query(query::Op::ListXattr(ListXattr { at: at.clone() })).unwrap();
        let answer::Result::Names(names) = listed else { panic!("{listed:?}") };
        let value = |name: &bytes::Bytes| {
            let request = GetXattr { at: at.clone(), name: name.clone() };
            match cluster.query(query::Op::GetXattr(request)).unwrap() {
                answer::Result::Bytes(value) => (name.to_vec(), value.to_vec()),
                other => panic!("{other:?}"),
            }
        };
        let target = match attr.kind() {
            FileKind::Symlink => {
                let request = cairn_proto::fs::ReadLink { at: at.clone() };
                match cluster.query(query::Op::ReadLink(request)).unwrap() {
                    answer::Result::Bytes(target) => target.to_vec(),
                    other => panic!("{other:?}"),
                }
            }
            _ => Vec::new(),
        };
        let bytes = if attr.kind() == FileKind::File { self.bytes(cluster, &attr) } else { Vec::new() };
        let inode = parts(attr.inode).map_or(attr.inode, |(_, inode)| inode);
        let xattrs = names.names.iter().map(value).collect();
        Found { attr: Attr { inode, ..attr }, bytes, xattrs, target }
    }

    fn tree(&self, cluster: &TestCluster, top: u64) -> Tree {
        let mut found = Tree::new();
        let mut left = vec![(String::new(), top)];
        while let Some((path, inode)) = left.pop() {
            let mut after = Vec::new();
            loop {
                let page = cluster.list_at(here(inode), &after, 2).unwrap();
                if after.is_empty() {
                    found.insert(path.clone(), self.inspect(cluster, page.directory.unwrap()));
                }
                for entry in page.entries {
                    after = entry.name.to_vec();
                    let path = format!("{path}/{}", String::from_utf8_lossy(&entry.name));
                    let attr = entry.attr.unwrap();
                    if attr.kind() == FileKind::Directory {
                        left.push((path, attr.inode));
                    } else {
                        found.insert(path, self.inspect(cluster, attr));
                    }
                }
                if page.end {
                    break;
                }
            }
        }
        found
    }

    fn check(&self, cluster: &TestCluster) {
        cluster.assert_sound();
        for copy in &self.copies {
            let found = self.tree(cluster, number(copy.seq, copy.directory));
            assert_eq!(found, copy.tree, "snapshot {} of {}", copy.seq, copy.directory);
        }
    }

    fn write(&mut self, cluster: &mut TestCluster, path: &str, offset: u64, length: u64) {
        let Ok(attr) = cluster.stat(path) else { return };
        let (chunk, at) = self.tail;
        self.tail.1 += length;
        let _ = cluster.commit(attr.inode, vec![extent(offset, chunk, at, length)]);
    }

    /// Gathers the chunks whose bit is set into a new one, as far as that is allowed, and swaps some of the
    /// pieces.
    fn compact(&mut self, cluster: &mut TestCluster, which: u64, count: usize) {
        cluster.run(Op::Seal(SealChunk { chunk: self.tail.0, length: self.tail.1 })).unwrap();
        self.tail = (cluster.allocate(), 0);
        let sealed = cluster.chunks().into_iter().filter(|(_, chunk)| chunk.state() == ChunkState::Sealed);
        let sources: Vec<u64> = sealed.map(|(id, _)| id).filter(|id| which >> (id % 64) & 1 == 1).collect();
        let pieces = cluster.view(|view| live_pieces::pieces(view, &sources, 500)).unwrap();
        let length: u64 = pieces.iter().map(|piece| piece.length).sum();
        if length == 0 {
            return;
        }
        let begun = cluster
            .leader(Op::BeginCompaction(BeginCompaction { length, replication: 3, ..Default::default() }))
            .unwrap();
        let outcome::Result::Allocated(made) = begun else { panic!("{begun:?}") };
        let into = made.chunk.unwrap().chunk;
        let mut origins = Vec::new();
        for piece in &pieces {
            for offset in piece.offset..piece.offset + piece.length {
                let first = self
                    .gathered
                    .get(&piece.chunk)
                    .map_or((piece.chunk, offset), |from| from[offset as usize]);
                origins.push(first);
            }
        }
        self.gathered.insert(into, origins);
        for node in 1..=3 {
            cluster
                .leader(Op::AddReplica(AddReplica { chunk: into, node, ..AddReplica::default() }))
                .unwrap();
        }
        let pieces = pieces.into_iter().take(count).collect();
        // Refused if a swap of the same chunk had to keep records for a snapshot.
        let _ = cluster.leader(Op::SwapExtents(SwapExtents { into, pieces, enough_replicas: None }));
    }

    fn take(&mut self, cluster: &mut TestCluster, step: &Step) {
        let inode =
            |cluster: &TestCluster, path: &str| cluster.stat(path).map_or(u64::MAX >> 1, |attr| attr.inode);
        match step {
            Step::Create(path) => _ = cluster.create(path),
            Step::Mkdir(path) => _ = cluster.mkdir(path),
            Step::Unlink(path) => {
                _ = cluster.run(Op::Unlink(Unlink {
                    at: at(path),
                    skip_trash: false,
                    remover: 0,
                    is_journal: false,
                }))
            }
            Step::Rmdir(path) => _ = cluster.run(Op::Rmdir(Rmdir { at: at(path), remover: 0 })),
            Step::Link(from, to) => _ = cluster.run(Op::Link(Link { from: at(from), at: at(to) })),
            Step::Rename(from, to, swap) => {
                let mode = if *swap { RenameMode::Exchange } else { RenameMode::Replace };
                _ = cluster.run(Op::Rename(Rename { from: at(from), to: at(to), mode: mode.into() }));
            }
            Step::Write(path, offset, length, many) => {
                let parts = if *many { 5 } else { 1 };
                for part in 0..parts {
                    self.write(cluster, path, offset + part * 2 * length, *length);
                }
            }
            Step::Truncate(path, size) => {
                let request = SetAttr { at: at(path), size: Some(*size), ..SetAttr::default() };
                _ = cluster.run(Op::SetAttr(request));
            }
            Step::Clear(path, offset, length) => {
                let inode = inode(cluster, path);
                let request = ClearRange { inode, offset: *offset, length: *length, ..ClearRange::default() };
                _ = cluster.run(Op::ClearRange(request));
            }
            Step::Clone(from, offset, length, to, target) => {
                let request = CloneRange {
                    source: inode(cluster, from),
                    source_offset: *offset,
                    length: *length,
                    target: Some(clone_range::Target::Inode(inode(cluster, to))),
                    offset: *target,
                    ..CloneRange::default()
                };
                _ = cluster.run(Op::CloneRange(request));
            }
            Step::Chmod(path, mode) => {
                let request = SetAttr { at: at(path), mode: Some(*mode), ..SetAttr::default() };
                _ = cluster.run(Op::SetAttr(request));
            }
            Step::Xattr(path, value, true) => {
                let value = vec![*value].into();
                let request = SetXattr { at: at(path), name: "user.x".into(), value, ..SetXattr::default() };
                _ = cluster.run(Op::SetXattr(request));
            }
            Step::Xattr(path, _, false) => {
                _ = cluster.run(Op::RemoveXattr(RemoveXattr { at: at(path), name: "user.x".into() }));
            }
            Step::Symlink(path, target) => {
                let target = target.clone().into_bytes().into();
                _ = cluster.run(Op::Symlink(Symlink { at: at(path), target, ..Symlink::default() }));
            }
            Step::Open(path) => {
                let inode = inode(cluster, path);
                if cluster.run(Op::Open(OpenInode { inode })).is_ok() {
                    self.opened.push(inode);
                }
            }
            Step::CloseAll => {
                let inodes = std::mem::take(&mut self.opened);
                cluster.run(Op::Close(CloseInodes { inodes })).unwrap();
            }
            Step::Compact(which, count) => self.compact(cluster, *which, *count),
            Step::PurgeChunks => {
                for (chunk, record) in cluster.chunks() {
                    if record.state() == ChunkState::Sealed && crate::records::is_dead(&record) {
                        cluster.leader(Op::PurgeChunk(PurgeChunk { chunk })).unwrap();
                    }
                }
            }
            Step::Discard(path) => {
                _ = cluster.run(Op::MoveToTrash(MoveToTrash { at: at(path), no_directory: false }))
            }
            Step::Restore(which) => {
                if let Some(item) = cluster.trash(false).unwrap().items.get(*which).map(|item| item.item) {
                    _ = cluster.run(Op::RestoreFromTrash(RestoreFromTrash {
                        item,
                        to: None,
                        parents: false,
                    }));
                }
            }
            Step::Empty(which) => {
                if let Some(item) = cluster.trash(false).unwrap().items.get(*which).map(|item| item.item) {
                    cluster.run(Op::PurgeTrash(PurgeTrash { item })).unwrap();
                }
                let left = |copy: &Copied| cluster.view(|view| is_there(view, copy));
                self.copies.retain(left);
            }
            Step::Snapshot(path) => self.snapshot(cluster, path),
            Step::Remove(which) => {
                if *which < self.copies.len() {
                    let Copied { directory, name, .. } = self.copies.remove(*which);
                    let name = name.into_bytes().into();
                    let request = cairn_proto::fs::RemoveSnapshot { at: here(directory), name };
                    cluster.run(Op::RemoveSnapshot(request)).unwrap();
                }
            }
            Step::Purge => {
                if let Some(seq) = cluster.view(|view| crate::snapshot_purge::next(view).unwrap()) {
                    cluster.leader(Op::PurgeSnapshot(PurgeSnapshot { seq })).unwrap();
                }
            }
            Step::PutBack(which, file) => self.put_back(cluster, *which, *file),
            Step::Replicate(path, replication) => {
                let request = SetReplication {
                    at: at(path),
                    replication: *replication,
                    coding: None,
                    ..Default::default()
                };
                _ = cluster.run(Op::SetReplication(request));
            }
            Step::Reduce => _ = cluster.reduce_backlogs(),
            Step::CloseUnlinked => {
                let inodes = cluster.view(|view| crate::unlinked(view, 0, 100).unwrap());
                cluster.leader(Op::Close(CloseInodes { inodes })).unwrap();
            }
        }
    }

    fn snapshot(&mut self, cluster: &mut TestCluster, path: &str) {
        self.made += 1;
        let name = format!("s{}", self.made);
        let Ok(info) = cluster.snapshot(path, &name) else { return };
        let tree = self.tree(cluster, info.directory);
        self.copies.push(Copied { seq: info.seq, directory: info.directory, name, tree });
    }

    /// Restores the content of a file from a snapshot, if its inode still exists.
    fn put_back(&mut self, cluster: &mut TestCluster, which: usize, file: usize) {
        let Some(copy) = self.copies.get(which) else { return };
        let files = copy.tree.values().filter(|found| found.attr.kind() == FileKind::File);
        let Some(found) = files.into_iter().nth(file) else { return };
        let inode = found.attr.inode;
        let stat = cairn_proto::fs::Stat { at: here(inode), follow: false, skips_buffered: false };
        let Ok(answer::Result::Attr(now)) = cluster.query(query::Op::Stat(stat)) else { return };
        let truncate = SetAttr { at: here(inode), size: Some(0), ..SetAttr::default() };
        cluster.run(Op::SetAttr(truncate)).unwrap();
        let request = CloneRange {
            source: number(copy.seq, inode),
            length: u64::MAX,
            target: Some(clone_range::Target::Inode(inode)),
            whole: true,
            ..CloneRange::default()
        };
        cluster.run(Op::CloneRange(request)).unwrap();
        let size = found.bytes.len() as u64;
        assert_eq!(self.bytes(cluster, &Attr { size, ..now }), found.bytes);
    }
}

/// Whether a snapshot exists: its directory may have been purged with the trash.
fn is_there(view: &dyn View, copy: &Copied) -> bool {
    crate::records::snapshot(view, copy.seq).unwrap().is_some_and(|snapshot| !snapshot.deleting)
}

/// Returns a cluster with a trash, at the latest feature level.
fn latest_cluster() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.upgrade(cairn_proto::limits::FEATURE_LEVEL);
    cluster.run(Op::SetTrash(SetTrash { keep_ns: 1 << 60 })).unwrap();
    cluster
}

#[test]
fn a_snapshot_keeps_the_link_count_when_the_name_outside_of_it_goes() {
    let mut cluster = latest_cluster();
    let mut state = State { tail: (cluster.allocate(), 0), ..State::default() };
    let steps =
        [Step::Link("a/c".into(), "b/linked".into()), Step::Snapshot("b".into()), Step::Unlink("a/c".into())];
    for step in furnish().iter().chain(&steps) {
        state.take(&mut cluster, step);
        state.check(&cluster);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn a_snapshot_is_what_was_there(steps in prop::collection::vec(step(), 1..80)) {
        let mut cluster = latest_cluster();
        let mut state = State { tail: (cluster.allocate(), 0), ..State::default() };
        for step in furnish().iter().chain(&steps) {
            state.take(&mut cluster, step);
            state.check(&cluster);
        }
        // No kept record is left when all snapshots are gone.
        for Copied { directory, name, .. } in std::mem::take(&mut state.copies) {
            let request = cairn_proto::fs::RemoveSnapshot { at: here(directory), name: name.into_bytes().into() };
            cluster.run(Op::RemoveSnapshot(request)).unwrap();
        }
        cluster.purge_snapshots();
        cluster.assert_sound();
        let meta = cluster.view(|view| crate::meta(view).unwrap().unwrap());
        prop_assert_eq!((meta.snapshots, meta.snapshots_deleting, meta.kept_bytes), (0, 0, 0));
    }

    #[test]
    fn the_same_log_with_snapshots_gives_the_same_store(steps in prop::collection::vec(step(), 1..40)) {
        let run = || {
            let mut cluster = latest_cluster();
            let mut state = State { tail: (cluster.allocate(), 0), ..State::default() };
            furnish().iter().chain(&steps).for_each(|step| state.take(&mut cluster, step));
            format!("{:?}", cluster.store)
        };
        prop_assert_eq!(run(), run());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn older_snapshots_keep_what_has_moved_away(steps in prop::collection::vec(moving_step(), 40..100)) {
        let mut cluster = latest_cluster();
        let mut state = State { tail: (cluster.allocate(), 0), ..State::default() };
        furnish().iter().chain(&steps).for_each(|step| state.take(&mut cluster, step));
        state.check(&cluster);
    }

    /// The model of the present is a cluster at the level before backlogs.
    #[test]
    fn backlogs_change_nothing_that_is_read(steps in prop::collection::vec(fragmenting_step(), 1..50)) {
        let (mut cluster, mut plain) = (latest_cluster(), TestCluster::new());
        plain.upgrade(crate::levels::LEVEL_0_2 - 1);
        cluster.skip_snapshots(MAX_SNAPSHOTS - 2);
        let [mut state, mut model] =
            [&mut cluster, &mut plain].map(|cluster| State { tail: (cluster.allocate(), 0), ..State::default() });
        let files = |state: &State, cluster: &TestCluster| {
            let attrs = ["a/c", "b/c"].map(|path| cluster.stat(path).ok());
            attrs.map(|attr| attr.map(|attr| (attr.allocated, state.written(cluster, &attr))))
        };
        for step in furnish().iter().chain(&steps) {
            state.take(&mut cluster, step);
            model.take(&mut plain, step);
            state.check(&cluster);
            cluster.assert_fsck_passes("a/c");
            prop_assert_eq!(cluster.view(|view| crate::check::policies(view).unwrap()), Vec::<String>::new());
            let bytes = |files: [Option<(u64, Vec<Byte>)>; 2]| files.map(|file| file.map(|(_, bytes)| bytes));
            prop_assert_eq!(bytes(files(&state, &cluster)), bytes(files(&model, &plain)));
        }
        cluster.end_backlogs();
        state.check(&cluster);
        prop_assert_eq!(cluster.view(|view| crate::check::policies(view).unwrap()), Vec::<String>::new());
        prop_assert_eq!(files(&state, &cluster), files(&model, &plain));
    }
}
