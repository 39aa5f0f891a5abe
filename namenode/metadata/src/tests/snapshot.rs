//! Tests of snapshots: what they contain, and the records kept for them.

mod changed;
mod lock;
mod mirror;
mod paths;
mod purge;
mod rules;
mod slots;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{
    AtimeUpdate, CloneRange, CloseInodes, CreateSnapshot, GetXattr, Link, ListDirectory, ListSnapshots,
    Listing, MoveToTrash, OpenInode, PurgeSnapshot, RemoveSnapshot, Rename, RenameSnapshot, Rmdir, SetAttr,
    SetReplication, SetTrash, SetXattr, SnapshotInfo, Stat, Symlink, Unlink, UpdateAtimes, clone_range,
};
use cairn_proto::snapshot::{is_inside, number, parts};

use super::*;

impl TestCluster {
    pub(super) fn snapshot(&mut self, path: &str, name: &str) -> Result<SnapshotInfo, Error> {
        let request = CreateSnapshot { at: at(path), name: name.as_bytes().to_vec().into() };
        match self.run(Op::CreateSnapshot(request))? {
            outcome::Result::Snapshot(info) => Ok(info),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn remove_snapshot(&mut self, path: &str, name: &str) -> Result<(), Error> {
        let request = RemoveSnapshot { at: at(path), name: name.as_bytes().to_vec().into() };
        self.run(Op::RemoveSnapshot(request)).map(drop)
    }

    /// Purges all records kept for removed snapshots. Returns the cost of all steps.
    pub(super) fn purge_snapshots(&mut self) -> u64 {
        let mut cost = 0;
        while let Some(seq) = self.view(|view| crate::snapshot_purge::next(view).unwrap()) {
            self.leader(Op::PurgeSnapshot(PurgeSnapshot { seq })).unwrap();
            cost += self.cost;
        }
        cost
    }

    pub(super) fn list_at(&self, at: Option<NodeRef>, after: &[u8], limit: u32) -> Result<Listing, Error> {
        let request = ListDirectory { at, after: after.to_vec().into(), limit, details: false };
        match self.query(query::Op::List(request))? {
            answer::Result::Listing(listing) => Ok(listing),
            other => panic!("{other:?}"),
        }
    }

    fn names_in(&self, path: &str) -> Vec<String> {
        let mut names: Vec<String> = Vec::new();
        loop {
            let after = names.last().cloned().unwrap_or_default();
            let page = self.list_at(at(path), after.as_bytes(), 100).unwrap();
            names.extend(page.entries.iter().map(|entry| String::from_utf8(entry.name.to_vec()).unwrap()));
            if page.end {
                return names;
            }
        }
    }

    fn file(&mut self, path: &str, extents: Vec<Extent>) -> u64 {
        let inode = self.create(path).unwrap().inode;
        self.commit(inode, extents).unwrap();
        inode
    }

    fn moved(&mut self, from: &str, to: &str) -> Result<(), Error> {
        self.run(Op::Rename(Rename { from: at(from), to: at(to), ..Rename::default() })).map(drop)
    }

    fn removed(&mut self, path: &str) -> Result<(), Error> {
        self.run(Op::Unlink(Unlink { at: at(path), skip_trash: false, remover: 0, is_journal: false }))
            .map(drop)
    }

    fn truncate(&mut self, path: &str, size: u64) -> Result<(), Error> {
        let request = SetAttr { at: at(path), size: Some(size), ..SetAttr::default() };
        self.run(Op::SetAttr(request)).map(drop)
    }

    fn bytes_at(&self, path: &str) -> Vec<(u64, u64, u64, u64)> {
        let inode = self.stat(path).unwrap().inode;
        let shown = |extent: Extent| (extent.file_offset, extent.chunk, extent.chunk_offset, extent.length);
        self.extents(inode).into_iter().map(shown).collect()
    }

    fn seal(&mut self, chunk: u64, length: u64) {
        self.run(Op::Seal(cairn_proto::fs::SealChunk { chunk, length })).unwrap();
    }
}

fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorCode {
    result.unwrap_err().code
}

#[test]
fn a_snapshot_has_what_was_there_whatever_happens() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    cluster.mkdir("d/sub").unwrap();
    cluster.file("d/kept", vec![extent(0, chunk, 0, 10)]);
    cluster.file("d/gone", vec![extent(0, chunk, 10, 10)]);
    cluster.file("d/moved", vec![extent(0, chunk, 20, 10)]);
    cluster.file("d/sub/cut", vec![extent(0, chunk, 30, 10)]);
    let before = cluster.stat("d/sub/cut").unwrap();
    let info = cluster.snapshot("d", "one").unwrap();
    assert_eq!((&info.path[..], &info.name[..]), (&b"/d"[..], &b"one"[..]));

    let kept = cluster.stat("d/kept").unwrap().inode;
    cluster.commit(kept, vec![extent(5, chunk, 40, 10)]).unwrap();
    cluster.removed("d/gone").unwrap();
    cluster.moved("d/moved", "elsewhere").unwrap();
    cluster.truncate("elsewhere", 3).unwrap();
    cluster.truncate("d/sub/cut", 0).unwrap();
    cluster.moved("d/sub", "sub").unwrap();
    cluster.create("sub/new").unwrap();
    cluster.create("d/new").unwrap();
    cluster.assert_sound();

    assert_eq!(cluster.names_in("d"), ["kept", "new"]);
    assert_eq!(cluster.names_in("d/.snapshot"), ["one"]);
    assert_eq!(cluster.names_in("d/.snapshot/one"), ["gone", "kept", "moved", "sub"]);
    assert_eq!(cluster.names_in("d/.snapshot/one/sub"), ["cut"]);
    assert_eq!(cluster.bytes_at("d/.snapshot/one/kept"), [(0, chunk, 0, 10)]);
    assert_eq!(cluster.bytes_at("d/.snapshot/one/gone"), [(0, chunk, 10, 10)]);
    assert_eq!(cluster.bytes_at("d/.snapshot/one/moved"), [(0, chunk, 20, 10)]);
    let cut = cluster.stat("d/.snapshot/one/sub/cut").unwrap();
    assert!(is_inside(cut.inode));
    assert_eq!(Attr { inode: before.inode, ..cut }, before);
    // By inode number, as a mount does.
    let by_number = Some(NodeRef { inode: info.inode, path: b"sub/cut".to_vec().into() });
    let stat = cairn_proto::fs::Stat { at: by_number, follow: false, skips_buffered: false };
    let answer::Result::Attr(found) = cluster.query(query::Op::Stat(stat)).unwrap() else { panic!() };
    assert_eq!(found, cut);
}

fn rows(view: &dyn View, table: crate::store::Table) -> usize {
    let mut count = 0;
    view.scan(table, &[], &[], &mut |_, _| {
        count += 1;
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    count
}

#[test]
fn a_file_with_names_inside_and_outside_is_kept() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    // The older directory, which counts the file's bytes, is not the one with the snapshot.
    cluster.mkdir("out").unwrap();
    cluster.mkdir("in").unwrap();
    cluster.file("out/f", vec![extent(0, chunk, 0, 10)]);
    cluster.run(Op::Link(Link { from: at("out/f"), at: at("in/f") })).unwrap();
    cluster.snapshot("in", "s").unwrap();
    cluster.removed("in/f").unwrap();
    cluster.truncate("out/f", 0).unwrap();
    cluster.removed("out/f").unwrap();
    cluster.assert_sound();
    assert_eq!(cluster.bytes_at("in/.snapshot/s/f"), [(0, chunk, 0, 10)]);
    assert_eq!(cluster.stat("in/.snapshot/s/f").unwrap().nlink, 2);
}

#[test]
fn an_open_file_without_a_name_stays_in_its_snapshot() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    let inode = cluster.file("d/f", vec![extent(0, chunk, 0, 10)]);
    cluster.run(Op::Open(OpenInode { inode })).unwrap();
    cluster.snapshot("d", "s").unwrap();
    cluster.removed("d/f").unwrap();
    cluster.commit(inode, vec![extent(0, chunk, 10, 10)]).unwrap();
    cluster.run(Op::Close(CloseInodes { inodes: vec![inode] })).unwrap();
    cluster.assert_sound();
    assert_eq!(cluster.bytes_at("d/.snapshot/s/f"), [(0, chunk, 0, 10)]);
}

#[test]
fn files_of_many_extents_and_attributes_are_kept() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    let many = |base: u64| (0..20).map(|n| extent(n * 20, chunk, base + n * 10, 10)).collect::<Vec<_>>();
    let inode = cluster.file("d/f", many(0));
    let set = |value: &str| {
        let value = value.as_bytes().to_vec().into();
        Op::SetXattr(SetXattr { at: at("d/f"), name: "user.x".into(), value, ..SetXattr::default() })
    };
    cluster.run(set("then")).unwrap();
    let before = cluster.bytes_at("d/f");
    cluster.snapshot("d", "s").unwrap();
    cluster.commit(inode, vec![extent(25, chunk, 500, 100)]).unwrap();
    cluster.run(set("now")).unwrap();
    cluster.truncate("d/f", 7).unwrap();
    cluster.snapshot("d", "t").unwrap();
    cluster.truncate("d/f", 0).unwrap();
    cluster.assert_sound();
    assert_eq!(cluster.bytes_at("d/.snapshot/s/f"), before);
    assert_eq!(cluster.bytes_at("d/.snapshot/t/f"), [(0, chunk, 0, 7)]);
    let value = |path: &str| match cluster
        .query(query::Op::GetXattr(GetXattr { at: at(path), name: "user.x".into() }))
        .unwrap()
    {
        answer::Result::Bytes(value) => String::from_utf8(value.to_vec()).unwrap(),
        other => panic!("{other:?}"),
    };
    assert_eq!((value("d/f"), value("d/.snapshot/s/f")), ("now".into(), "then".into()));
}

#[test]
fn a_large_directory_is_listed_as_it_was() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let name = |n: usize| format!("{n:04}");
    (0..600).for_each(|n| _ = cluster.create(&format!("d/{}", name(n))).unwrap());
    cluster.snapshot("d", "s").unwrap();
    (0..600).filter(|n| n % 3 != 0).for_each(|n| cluster.removed(&format!("d/{}", name(n))).unwrap());
    (0..600).for_each(|n| _ = cluster.create(&format!("d/{}+", name(n))).unwrap());
    let expected: Vec<String> = (0..600).map(name).collect();
    assert_eq!(cluster.names_in("d/.snapshot/s"), expected);
    cluster.assert_sound();
    cluster.remove_snapshot("d", "s").unwrap();
    cluster.purge_snapshots();
    cluster.assert_sound();
    assert_eq!(cluster.view(|view| rows(view, crate::store::Table::SnapshotHistory)), 0);
}

#[test]
fn snapshot_saves_no_records_of_newer_inodes() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    cluster.snapshot("d", "s").unwrap();
    cluster.mkdir("d/new").unwrap();
    let before = cluster.view(|view| rows(view, crate::store::Table::SnapshotHistory));
    cluster.file("d/new/f", vec![extent(0, chunk, 0, 10)]);
    cluster.moved("d/new/f", "d/new/g").unwrap();
    cluster.removed("d/new/g").unwrap();
    assert_eq!(cluster.view(|view| rows(view, crate::store::Table::SnapshotHistory)), before);
    let read = cluster.file("d/new/h", vec![extent(0, chunk, 10, 10)]);
    cluster.snapshot("d", "t").unwrap();
    let version = cluster.stat("d/new/h").unwrap().version;
    let files = vec![AtimeUpdate { inode: read, atime_ns: cluster.time_ns + 5, version }];
    cluster.run(Op::UpdateAtimes(UpdateAtimes { files })).unwrap();
    assert_eq!(
        cluster.view(|view| rows(view, crate::store::Table::SnapshotHistory)),
        before,
        "reading is no change"
    );
    cluster.assert_sound();
}

#[test]
fn a_snapshot_is_cloned_back() {
    let mut cluster = TestCluster::new();
    let chunk = cluster.allocate();
    cluster.mkdir("d").unwrap();
    let inode = cluster.file("d/f", vec![extent(0, chunk, 0, 10)]);
    cluster.snapshot("d", "s").unwrap();
    cluster.commit(inode, vec![extent(0, chunk, 10, 10)]).unwrap();
    let source = cluster.stat("d/.snapshot/s/f").unwrap().inode;
    assert_eq!(parts(source), Some((1, inode)));
    let clone =
        |target| CloneRange { source, length: u64::MAX, target: Some(target), ..CloneRange::default() };
    let create = CreateFile { at: at("d/f"), truncate: true, ..CreateFile::default() };
    cluster.run(Op::CloneRange(clone(clone_range::Target::Create(create)))).unwrap();
    assert_eq!(cluster.bytes_at("d/f"), [(0, chunk, 0, 10)]);
    cluster.run(Op::CloneRange(clone(clone_range::Target::Inode(inode)))).unwrap();
    let create = CreateFile { at: at("copy"), mode: 0o644, ..CreateFile::default() };
    cluster.run(Op::CloneRange(clone(clone_range::Target::Create(create)))).unwrap();
    assert_eq!(cluster.bytes_at("copy"), [(0, chunk, 0, 10)]);
    let into = CloneRange { target: Some(clone_range::Target::Inode(source)), ..clone_range_of(inode) };
    assert_eq!(code(cluster.run(Op::CloneRange(into))), ErrorCode::ReadOnly);
    cluster.assert_sound();
}

fn clone_range_of(source: u64) -> CloneRange {
    CloneRange { source, length: u64::MAX, ..CloneRange::default() }
}
