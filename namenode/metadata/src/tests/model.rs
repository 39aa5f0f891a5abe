//! Compares the namespace with a model that is too simple to be wrong.
//!
//! The model keeps every path in a map, and every file as a list of where each of its bytes was first
//! written.

mod steps;

use std::collections::BTreeMap;

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    AddReplica, BeginCompaction, ChunkPiece, ChunkState, ClearRange, CloneRange, Link, MoveToTrash,
    PurgeChunk, PurgeTrash, Rename, RenameMode, RestoreFromTrash, Rmdir, SealChunk, SetAttr, SetQuota,
    SetTrash, SetXattr, SwapExtents, Unlink, clone_range,
};
use proptest::prelude::*;

use self::steps::{Step, step};
use super::acl::list_of;
use super::*;
use crate::live_pieces;

/// Where a byte of a file lies: (chunk, offset), or nowhere in a hole.
type Byte = Option<(u64, u64)>;

/// Limits on names and bytes.
type Limits = (Option<u64>, Option<u64>);

#[derive(Debug, Clone, Default)]
struct Model {
    /// Path to file number, or `None` for a directory.
    paths: BTreeMap<String, Option<usize>>,
    /// Directories with their age: how many were made before. The root, which is `""`, is older than all.
    ages: BTreeMap<String, usize>,
    made: usize,
    /// Directories with a quota.
    quotas: BTreeMap<String, Limits>,
    files: Vec<Vec<Byte>>,
    /// Where each byte of a gathered chunk was first written.
    gathered: BTreeMap<u64, Vec<(u64, u64)>>,
    /// The compaction in progress: the new chunk, and the pieces to swap into it.
    under_way: Option<(u64, Vec<ChunkPiece>)>,
}

impl Model {
    /// Returns where a byte was first written, wherever it lies now.
    fn origin(&self, byte: Byte) -> Byte {
        let (chunk, offset) = byte?;
        Some(self.gathered.get(&chunk).map_or((chunk, offset), |origins| origins[offset as usize]))
    }

    fn is_directory(&self, path: &str) -> bool {
        path.is_empty() || self.paths.get(path) == Some(&None)
    }

    fn has_room(&self, path: &str) -> bool {
        !self.paths.contains_key(path) && self.is_directory(parent(path))
    }

    fn is_empty_directory(&self, path: &str) -> bool {
        self.is_directory(path) && !self.paths.keys().any(|other| other.starts_with(&format!("{path}/")))
    }

    fn rename(&mut self, from: &str, to: &str) -> bool {
        let Some(&moved) = self.paths.get(from) else { return false };
        if !self.is_directory(parent(to)) || to.starts_with(&format!("{from}/")) {
            return false;
        }
        match (moved, self.paths.get(to)) {
            (Some(file), Some(Some(other))) if file == *other => return true,
            (None, Some(None)) if from == to => return true,
            (_, None) | (Some(_), Some(Some(_))) => {}
            (None, Some(None)) if self.is_empty_directory(to) => {}
            _ => return false,
        }
        self.remove(to);
        move_keys(&mut self.paths, from, to);
        move_keys(&mut self.ages, from, to);
        move_keys(&mut self.quotas, from, to);
        true
    }

    fn remove(&mut self, path: &str) {
        self.paths.remove(path);
        self.ages.remove(path);
        self.quotas.remove(path);
    }

    fn make_directory(&mut self, path: &str) {
        self.paths.insert(path.into(), None);
        self.ages.insert(path.into(), self.made);
        self.made += 1;
    }

    /// Creates the directory of a new item of the trash, and those above it. Returns the new path of `path`.
    fn trash_item(&mut self, next_inode: u64, path: &str) -> String {
        let mut number = next_inode;
        for directory in [".trash", ".trash/0"] {
            if !self.paths.contains_key(directory) {
                self.make_directory(directory);
                number += 1;
            }
        }
        let item = format!(".trash/0/{number}");
        self.make_directory(&item);
        format!("{item}/{}", path.rsplit('/').next().unwrap())
    }

    /// Returns the names below a directory, and the bytes of the files that have their oldest directory
    /// there.
    fn usage(&self, directory: &str) -> (u64, u64) {
        let names =
            self.paths.keys().filter(|path| *path != directory && lies_in(path, directory)).count() as u64;
        let homes = self.homes();
        let here = homes.iter().filter(|(_, home)| lies_in(home, directory));
        (names, here.map(|(file, _)| self.held(*file)).sum())
    }

    fn held(&self, file: usize) -> u64 {
        self.files[file].iter().flatten().count() as u64
    }

    /// Returns the oldest directory of each file.
    fn homes(&self) -> BTreeMap<usize, &str> {
        let mut homes: BTreeMap<usize, (usize, &str)> = BTreeMap::new();
        for (path, node) in &self.paths {
            let Some(file) = node else { continue };
            let home = parent(path);
            let age = self.ages.get(home).map_or(0, |age| age + 1);
            let oldest = homes.entry(*file).or_insert((age, home));
            *oldest = (*oldest).min((age, home));
        }
        homes.into_iter().map(|(file, (_, home))| (file, home)).collect()
    }

    /// Returns the bytes below a directory, which was called `old`, that lie there only because their file
    /// has lost its name elsewhere since the state `before`.
    fn inherited(&self, before: &Model, old: &str, directory: &str) -> u64 {
        let was = before.homes();
        let had_name = |file: usize, home: &str| {
            let mut names =
                before.paths.iter().filter(|(path, node)| **node == Some(file) && parent(path) == home);
            names.any(|(path, node)| self.paths.get(path) == Some(node))
        };
        let homes = self.homes().into_iter().filter(|(file, home)| {
            let came = was.get(file).is_some_and(|was| !lies_in(was, old));
            came && lies_in(home, directory) && had_name(*file, home)
        });
        homes.map(|(file, _)| self.held(file)).sum()
    }

    /// Whether a directory has exceeded its quota by growing since the state `before`.
    fn exceeds(&self, before: &Model) -> bool {
        before.quotas.iter().any(|(old, (max_names, max_bytes))| {
            let age = before.ages.get(old);
            let now = match age {
                None => Some(""),
                Some(age) => self.ages.iter().find(|(_, other)| *other == age).map(|(path, _)| path.as_str()),
            };
            let Some(now) = now else { return false };
            let (was, is) = (before.usage(old), self.usage(now));
            let over = |was: u64, is: u64, most: &Option<u64>| is > was && most.is_some_and(|most| is > most);
            let inherited = self.inherited(before, old, now);
            over(was.0, is.0, max_names) || over(was.1 + inherited, is.1, max_bytes)
        })
    }
}

/// Renames `from` and everything below it.
fn move_keys<V>(map: &mut BTreeMap<String, V>, from: &str, to: &str) {
    let moved = |path: &String| path == from || path.starts_with(&format!("{from}/"));
    let paths: Vec<String> = map.keys().filter(|path| moved(path)).cloned().collect();
    for path in paths {
        let value = map.remove(&path).unwrap();
        map.insert(format!("{to}{}", &path[from.len()..]), value);
    }
}

/// Whether a path is that of a directory, or of something below it.
fn lies_in(path: &str, directory: &str) -> bool {
    directory.is_empty() || path == directory || path.starts_with(&format!("{directory}/"))
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Runs a step on the cluster and on the model, and compares whether it was allowed.
fn take(cluster: &mut TestCluster, model: &mut Model, tail: &mut (u64, u64), step: &Step) {
    let before = model.clone();
    let (done, mut expected) = match step {
        Step::Create(path) => {
            let expected = model.has_room(path);
            if expected {
                model.files.push(Vec::new());
                model.paths.insert(path.clone(), Some(model.files.len() - 1));
            }
            (cluster.create(path).is_ok(), expected)
        }
        Step::Mkdir(path) => {
            let expected = model.has_room(path);
            if expected {
                model.make_directory(path);
            }
            (cluster.mkdir(path).is_ok(), expected)
        }
        Step::Unlink(path) => {
            let expected = matches!(model.paths.get(path), Some(Some(_)));
            if expected {
                model.remove(path);
            }
            (
                cluster
                    .run(Op::Unlink(Unlink {
                        at: at(path),
                        skip_trash: false,
                        remover: 0,
                        is_journal: false,
                    }))
                    .is_ok(),
                expected,
            )
        }
        Step::Rmdir(path) => {
            let expected = model.paths.contains_key(path) && model.is_empty_directory(path);
            if expected {
                model.remove(path);
            }
            (cluster.run(Op::Rmdir(Rmdir { at: at(path), remover: 0 })).is_ok(), expected)
        }
        Step::Link(from, to) => {
            let file = model.paths.get(from).copied().flatten();
            let expected = file.is_some() && model.has_room(to);
            if expected {
                model.paths.insert(to.clone(), file);
            }
            (cluster.run(Op::Link(Link { from: at(from), at: at(to) })).is_ok(), expected)
        }
        Step::Rename(from, to) => {
            let expected = model.rename(from, to);
            let request = Rename { from: at(from), to: at(to), mode: RenameMode::Replace.into() };
            (cluster.run(Op::Rename(request)).is_ok(), expected)
        }
        Step::Write(path, offset, length) => write(cluster, model, tail, (path, *offset, *length)),
        Step::Truncate(path, size) => {
            let file = model.paths.get(path).copied().flatten();
            if let Some(file) = file {
                model.files[file].resize(*size as usize, None);
            }
            let request = SetAttr { at: at(path), size: Some(*size), ..SetAttr::default() };
            (cluster.run(Op::SetAttr(request)).is_ok(), file.is_some())
        }
        Step::Clear(path, offset, length, grow) => clear(cluster, model, path, (*offset, *length), *grow),
        Step::Clone(from, offset, length, to, target) => {
            clone(cluster, model, (from, *offset), (to, *target), *length)
        }
        Step::Copy(from, to) => copy(cluster, model, from, to),
        Step::Chmod(path, mode) => {
            let request = SetAttr { at: at(path), mode: Some(*mode), ..SetAttr::default() };
            (cluster.run(Op::SetAttr(request)).is_ok(), model.paths.contains_key(path))
        }
        Step::Acl(path, default, bits) => {
            let node = model.paths.get(path);
            let expected = if *default { node == Some(&None) } else { node.is_some() };
            let name = if *default { "system.posix_acl_default" } else { "system.posix_acl_access" };
            let request = SetXattr {
                at: at(path),
                name: name.into(),
                value: list_of(*bits).into(),
                ..SetXattr::default()
            };
            (cluster.run(Op::SetXattr(request)).is_ok(), expected)
        }
        Step::Compact(which) => {
            compact(cluster, model, tail, *which);
            return;
        }
        Step::Swap(count) => {
            swap(cluster, model, *count);
            return;
        }
        Step::Purge => {
            let dead = cluster.chunks().into_iter().filter(|(id, chunk)| {
                // The chunk that is being gathered is kept while its leader lives.
                let is_gathered = model.under_way.as_ref().is_some_and(|(into, _)| into == id);
                chunk.state() == ChunkState::Sealed && chunk.live_bytes == 0 && !is_gathered
            });
            for (id, _) in dead.collect::<Vec<_>>() {
                cluster.leader(Op::PurgeChunk(PurgeChunk { chunk: id })).unwrap();
            }
            return;
        }
        Step::Quota(path, max_names, max_bytes) => {
            let expected = model.is_directory(path);
            let limits = (*max_names, *max_bytes);
            if expected && limits == (None, None) {
                model.quotas.remove(path);
            } else if expected {
                model.quotas.insert(path.clone(), limits);
            }
            let request = SetQuota {
                uid: None,
                at: at(path),
                max_names: *max_names,
                max_bytes: *max_bytes,
                clear_names: max_names.is_none(),
                clear_bytes: max_bytes.is_none(),
            };
            (cluster.run(Op::SetQuota(request)).is_ok(), expected)
        }
        Step::Discard(path) => {
            let expected = model.paths.contains_key(path);
            if expected {
                let item = model.trash_item(cluster.next_inode(), path);
                assert!(model.rename(path, &item));
            }
            (
                cluster.run(Op::MoveToTrash(MoveToTrash { at: at(path), no_directory: false })).is_ok(),
                expected,
            )
        }
        Step::Restore(which) => {
            let Some((item, name, was)) = item_of(cluster, *which) else { return };
            let expected = model.has_room(&was);
            if expected {
                assert!(model.rename(&name, &was));
                model.remove(parent(&name));
            }
            let request = RestoreFromTrash { item, to: None, parents: false };
            (cluster.run(Op::RestoreFromTrash(request)).is_ok(), expected)
        }
        Step::Empty(which) => {
            let Some((item, name, _)) = item_of(cluster, *which) else { return };
            let going = format!("{}/", parent(&name));
            let paths: Vec<String> =
                model.paths.keys().filter(|path| path.starts_with(&going)).cloned().collect();
            paths.iter().for_each(|path| model.remove(path));
            model.remove(parent(&name));
            (cluster.run(Op::PurgeTrash(PurgeTrash { item })).is_ok(), true)
        }
    };
    if expected && model.exceeds(&before) {
        expected = false;
        *model = before;
    }
    assert_eq!(done, expected, "{step:?}");
}

/// Returns an item of the trash, its path there, and its original path.
fn item_of(cluster: &TestCluster, which: usize) -> Option<(u64, String, String)> {
    let items = cluster.trash(false).unwrap().items;
    let item = items.iter().rev().nth(which)?;
    let was = String::from_utf8(item.path[1..].to_vec()).unwrap();
    let name = was.rsplit('/').next().unwrap();
    Some((item.item, format!(".trash/0/{}/{name}", item.item), was))
}

/// Begins a compaction. One that was in progress is abandoned, as by a leader that died.
fn compact(cluster: &mut TestCluster, model: &mut Model, tail: &mut (u64, u64), which: u64) {
    cluster.run(Op::Seal(SealChunk { chunk: tail.0, length: tail.1 })).unwrap();
    *tail = (cluster.allocate(), 0);
    let sealed = cluster.chunks().into_iter().filter(|(_, chunk)| chunk.state() == ChunkState::Sealed);
    let sources: Vec<u64> = sealed.map(|(id, _)| id).filter(|id| which >> (id % 64) & 1 == 1).collect();
    let pieces = cluster.view(|view| live_pieces::pieces(view, &sources, 500)).unwrap();
    let length = pieces.iter().map(|piece| piece.length).sum();
    if length == 0 {
        return;
    }
    let begun = cluster
        .leader(Op::BeginCompaction(BeginCompaction { length, replication: 3, ..Default::default() }))
        .unwrap();
    let outcome::Result::Allocated(made) = begun else { panic!("{begun:?}") };
    let into = made.chunk.unwrap().chunk;
    let bytes = |piece: &ChunkPiece| {
        let chunk = piece.chunk;
        (piece.offset..piece.offset + piece.length).map(move |offset| (chunk, offset)).collect::<Vec<_>>()
    };
    let origins =
        pieces.iter().flat_map(bytes).map(|byte| model.origin(Some(byte)).unwrap()).collect::<Vec<_>>();
    model.gathered.insert(into, origins);
    for node in 1..=3 {
        cluster.leader(Op::AddReplica(AddReplica { chunk: into, node, ..AddReplica::default() })).unwrap();
    }
    model.under_way = Some((into, pieces));
}

fn swap(cluster: &mut TestCluster, model: &mut Model, count: usize) {
    let Some((into, pieces)) = &mut model.under_way else { return };
    let request = SwapExtents {
        into: *into,
        pieces: pieces.drain(..count.min(pieces.len())).collect(),
        enough_replicas: None,
    };
    let requested = request.pieces.len();
    match cluster.leader(Op::SwapExtents(request)).unwrap() {
        outcome::Result::Swapped(done) => assert_eq!(done.pieces as usize, requested),
        other => panic!("{other:?}"),
    }
    if pieces.is_empty() {
        model.under_way = None;
    }
}

fn clear(
    cluster: &mut TestCluster,
    model: &mut Model,
    path: &str,
    (offset, length): (u64, u64),
    grow: bool,
) -> (bool, bool) {
    let Some(file) = model.paths.get(path).copied().flatten() else { return (false, false) };
    let bytes = &mut model.files[file];
    let end = (offset + length) as usize;
    if grow && bytes.len() < end {
        bytes.resize(end, None);
    }
    let until = end.min(bytes.len());
    bytes[(offset as usize).min(until)..until].fill(None);
    let inode = cluster.stat(path).unwrap().inode;
    let size = grow.then_some(offset + length);
    let request = ClearRange { inode, offset, length, size, ..ClearRange::default() };
    (cluster.run(Op::ClearRange(request)).is_ok(), true)
}

fn clone(
    cluster: &mut TestCluster,
    model: &mut Model,
    (from, offset): (&str, u64),
    (to, target): (&str, u64),
    length: u64,
) -> (bool, bool) {
    let file = |path: &str| model.paths.get(path).copied().flatten();
    let (Some(source), Some(copy)) = (file(from), file(to)) else { return (false, false) };
    let length = length.min((model.files[source].len() as u64).saturating_sub(offset));
    let expected = source != copy || offset.abs_diff(target) >= length;
    if expected && length > 0 {
        let shared = model.files[source][offset as usize..(offset + length) as usize].to_vec();
        let bytes = &mut model.files[copy];
        let end = (target + length) as usize;
        bytes.resize(bytes.len().max(end), None);
        bytes[target as usize..end].copy_from_slice(&shared);
    }
    let inode = |path| cluster.stat(path).unwrap().inode;
    let request = CloneRange {
        source: inode(from),
        source_offset: offset,
        length,
        target: Some(clone_range::Target::Inode(inode(to))),
        offset: target,
        ..CloneRange::default()
    };
    (cluster.run(Op::CloneRange(request)).is_ok(), expected)
}

/// Clones a whole file at once, over an existing one if there is any.
fn copy(cluster: &mut TestCluster, model: &mut Model, from: &str, to: &str) -> (bool, bool) {
    let Some(source) = model.paths.get(from).copied().flatten() else { return (false, false) };
    let expected = match model.paths.get(to) {
        Some(Some(file)) => *file != source,
        Some(None) => false,
        None => model.has_room(to),
    };
    if expected {
        let content = model.files[source].clone();
        match model.paths.get(to).copied().flatten() {
            Some(file) => model.files[file] = content,
            None => {
                model.files.push(content);
                model.paths.insert(to.to_string(), Some(model.files.len() - 1));
            }
        }
    }
    let create = CreateFile { at: at(to), mode: 0o644, truncate: true, ..CreateFile::default() };
    let request = CloneRange {
        source: cluster.stat(from).unwrap().inode,
        length: u64::MAX,
        target: Some(clone_range::Target::Create(create)),
        ..CloneRange::default()
    };
    (cluster.run(Op::CloneRange(request)).is_ok(), expected)
}

fn write(
    cluster: &mut TestCluster,
    model: &mut Model,
    tail: &mut (u64, u64),
    (path, offset, length): (&str, u64, u64),
) -> (bool, bool) {
    let Some(file) = model.paths.get(path).copied().flatten() else { return (false, false) };
    let (chunk, at) = *tail;
    tail.1 += length;
    let bytes = &mut model.files[file];
    if bytes.len() < (offset + length) as usize {
        bytes.resize((offset + length) as usize, None);
    }
    for step in 0..length {
        bytes[(offset + step) as usize] = Some((chunk, at + step));
    }
    let inode = cluster.stat(path).unwrap().inode;
    (cluster.commit(inode, vec![extent(offset, chunk, at, length)]).is_ok(), true)
}

/// Returns the bytes of a file according to its layout.
fn bytes_of(cluster: &TestCluster, attr: &Attr) -> Vec<Byte> {
    let mut bytes = vec![None; attr.size as usize];
    for extent in cluster.extents(attr.inode) {
        for step in 0..extent.length {
            bytes[(extent.file_offset + step) as usize] = Some((extent.chunk, extent.chunk_offset + step));
        }
    }
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn the_namespace_behaves_like_the_model(steps in prop::collection::vec(step(), 1..60)) {
        let mut cluster = TestCluster::new();
        cluster.run(Op::SetTrash(SetTrash { keep_ns: 1 << 60 })).unwrap();
        let mut model = Model::default();
        let mut tail = (cluster.allocate(), 0);
        for step in &steps {
            take(&mut cluster, &mut model, &mut tail, step);
        }
        cluster.assert_sound();
        for (path, node) in &model.paths {
            let attr = cluster.stat(path).unwrap();
            if let Some(file) = node {
                let bytes: Vec<Byte> =
                    bytes_of(&cluster, &attr).into_iter().map(|byte| model.origin(byte)).collect();
                prop_assert_eq!(&bytes, &model.files[*file], "{}", path);
            }
        }
        for path in model.ages.keys().map(String::as_str).chain([""]) {
            let usage = cluster.usage(path).unwrap().tree.unwrap();
            prop_assert_eq!((usage.names, usage.bytes), model.usage(path), "{}", path);
            let limits = model.quotas.get(path).copied().unwrap_or_default();
            prop_assert_eq!((usage.max_names, usage.max_bytes), limits, "{}", path);
            prop_assert_eq!(String::from_utf8_lossy(&usage.path), format!("/{path}"));
        }
    }

    #[test]
    fn the_same_log_gives_the_same_store(steps in prop::collection::vec(step(), 1..30)) {
        let run = || {
            let mut cluster = TestCluster::new();
            cluster.run(Op::SetTrash(SetTrash { keep_ns: 1 << 60 })).unwrap();
            let mut tail = (cluster.allocate(), 0);
            let mut model = Model::default();
            for step in &steps {
                take(&mut cluster, &mut model, &mut tail, step);
            }
            format!("{:?}", cluster.store)
        };
        prop_assert_eq!(run(), run());
    }
}
