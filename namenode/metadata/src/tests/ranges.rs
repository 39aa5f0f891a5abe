use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    ClearRange, CloneRange, RaiseFeatureLevel, RangeDone, SealChunk, SetReplication, Unlink, clone_range,
};

use super::*;
use crate::data::ranges::MAX_EXTENTS;
use crate::levels::SHARED_CHUNKS;

fn range(result: Result<outcome::Result, Error>) -> Result<RangeDone, Error> {
    match result? {
        outcome::Result::Range(done) => Ok(done),
        other => panic!("{other:?}"),
    }
}

fn clear(cluster: &mut TestCluster, inode: u64, offset: u64, length: u64) -> Result<RangeDone, Error> {
    range(cluster.run(Op::ClearRange(ClearRange { inode, offset, length, ..ClearRange::default() })))
}

fn clone(
    cluster: &mut TestCluster,
    (source, source_offset): (u64, u64),
    (inode, offset): (u64, u64),
    length: u64,
) -> Result<RangeDone, Error> {
    let target = Some(clone_range::Target::Inode(inode));
    let request = CloneRange { source, source_offset, length, target, offset, ..CloneRange::default() };
    range(cluster.run(Op::CloneRange(request)))
}

fn copy(cluster: &mut TestCluster, source: u64, to: &str) -> Result<RangeDone, Error> {
    let create = CreateFile { at: at(to), mode: 0o644, truncate: true, ..CreateFile::default() };
    let target = Some(clone_range::Target::Create(create));
    range(cluster.run(Op::CloneRange(CloneRange {
        source,
        length: u64::MAX,
        target,
        ..CloneRange::default()
    })))
}

/// Creates a file of `count` extents of 10 bytes with holes of 10 bytes between them.
fn scattered(cluster: &mut TestCluster, path: &str, count: u64) -> u64 {
    let inode = cluster.create(path).unwrap().inode;
    let chunk = cluster.allocate();
    let extents: Vec<Extent> = (0..count).map(|n| extent(n * 20, chunk, (count - n) * 10, 10)).collect();
    for batch in extents.chunks(4096) {
        cluster.commit(inode, batch.to_vec()).unwrap();
    }
    inode
}

#[test]
fn a_cleared_range_gives_its_bytes_back() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    let chunk = cluster.allocate();
    let before = cluster.commit(file, vec![extent(0, chunk, 0, 1000)]).unwrap();
    let done = clear(&mut cluster, file, 100, 300).unwrap();
    let attr = done.attr.unwrap();
    assert_eq!((done.length, attr.size, attr.allocated), (300, 1000, 700));
    assert!(attr.version > before.version && attr.mtime_ns > before.mtime_ns);
    assert_eq!(cluster.extents(file), vec![extent(0, chunk, 0, 100), extent(400, chunk, 400, 600)]);
    assert_eq!(cluster.chunk(chunk).unwrap().live_bytes, 700);
    // Past the end there is nothing to clear, and the size stays unless the request sets it.
    assert_eq!(clear(&mut cluster, file, 2000, 50).unwrap().attr.unwrap().size, 1000);
    let grow =
        ClearRange { inode: file, offset: 900, length: 600, size: Some(1500), ..ClearRange::default() };
    let attr = range(cluster.run(Op::ClearRange(grow))).unwrap().attr.unwrap();
    assert_eq!((attr.size, attr.allocated), (1500, 600));
    cluster.assert_sound();
}

#[test]
fn one_command_does_a_bounded_part_of_a_range() {
    let mut cluster = TestCluster::new();
    let count = MAX_EXTENTS as u64 + 10;
    let file = scattered(&mut cluster, "f", count);
    let size = cluster.stat("f").unwrap().size;
    let done = clear(&mut cluster, file, 0, size).unwrap();
    assert_eq!(done.length, MAX_EXTENTS as u64 * 20);
    assert_eq!(cluster.extents(file).len(), 10);
    let rest = clear(&mut cluster, file, done.length, size - done.length).unwrap();
    assert_eq!((rest.length, rest.attr.unwrap().allocated), (size - done.length, 0));
    cluster.assert_sound();
}

#[test]
fn a_clone_shares_the_chunks() {
    let mut cluster = TestCluster::new();
    let from = cluster.create("from").unwrap().inode;
    let to = cluster.create("to").unwrap().inode;
    let chunk = cluster.allocate();
    cluster.commit(from, vec![extent(0, chunk, 0, 1000), extent(2000, chunk, 1000, 500)]).unwrap();
    cluster.commit(to, vec![extent(0, chunk, 1500, 3000)]).unwrap();
    let done = clone(&mut cluster, (from, 900), (to, 100), 1200).unwrap();
    assert_eq!((done.length, done.attr.unwrap().size), (1200, 3000));
    let expected = vec![
        extent(0, chunk, 1500, 100),
        extent(100, chunk, 900, 100),
        extent(1200, chunk, 1000, 100),
        extent(1300, chunk, 2800, 1700),
    ];
    assert_eq!(cluster.extents(to), expected);
    assert_eq!(cluster.chunk(chunk).unwrap().live_bytes, 1000 + 500 + 100 + 100 + 100 + 1700);
    cluster.assert_sound();
    // The chunk lives for as long as either file needs it.
    cluster
        .run(Op::Unlink(Unlink { at: at("from"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().live_bytes, 2000);
    cluster
        .run(Op::Unlink(Unlink { at: at("to"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().live_bytes, 0);
    cluster.assert_sound();
}

#[test]
fn a_clone_ends_where_its_source_ends() {
    let mut cluster = TestCluster::new();
    let from = cluster.create("from").unwrap().inode;
    let to = cluster.create("to").unwrap().inode;
    let chunk = cluster.allocate();
    cluster.commit(from, vec![extent(0, chunk, 0, 100)]).unwrap();
    assert_eq!(clone(&mut cluster, (from, 60), (to, 5), u64::MAX).unwrap().length, 40);
    let before = cluster.stat("to").unwrap();
    assert_eq!(before.size, 45);
    assert_eq!(clone(&mut cluster, (from, 100), (to, 0), 10).unwrap().length, 0);
    assert_eq!(cluster.stat("to").unwrap(), before);
    let error = clone(&mut cluster, (from, 0), (to, i64::MAX as u64 - 10), 20).unwrap_err();
    assert_eq!(error.code, ErrorCode::FileTooBig);
    cluster.assert_sound();
}

#[test]
fn a_file_may_be_cloned_into_itself_where_the_ranges_are_apart() {
    let mut cluster = TestCluster::new();
    let file = cluster.create("f").unwrap().inode;
    let chunk = cluster.allocate();
    cluster.commit(file, vec![extent(0, chunk, 0, 100)]).unwrap();
    assert_eq!(clone(&mut cluster, (file, 0), (file, 50), 60).unwrap_err().code, ErrorCode::Invalid);
    assert_eq!(clone(&mut cluster, (file, 50), (file, 0), 51).unwrap().length, 50);
    assert_eq!(clone(&mut cluster, (file, 0), (file, 100), 100).unwrap().length, 100);
    let halves: Vec<Extent> = (0..4).map(|half| extent(half * 50, chunk, 50, 50)).collect();
    assert_eq!(cluster.extents(file), halves);
    cluster.assert_sound();
}

#[test]
fn a_clone_is_bounded_by_both_files() {
    let mut cluster = TestCluster::new();
    let count = MAX_EXTENTS as u64 + 5;
    let many = scattered(&mut cluster, "many", count);
    let few = cluster.create("few").unwrap().inode;
    let chunk = cluster.allocate();
    cluster.commit(few, vec![extent(0, chunk, 0, count * 20)]).unwrap();
    let bound = MAX_EXTENTS as u64 * 20;
    assert_eq!(clone(&mut cluster, (few, 0), (many, 0), u64::MAX).unwrap().length, bound);
    assert_eq!(clone(&mut cluster, (few, bound), (many, bound), u64::MAX).unwrap().length, 100);
    assert_eq!(cluster.extents(many), cluster.extents(few));
    let many = scattered(&mut cluster, "again", count);
    assert_eq!(clone(&mut cluster, (many, 0), (few, 0), u64::MAX).unwrap().length, bound);
    assert_eq!(copy(&mut cluster, many, "copy").unwrap_err().code, ErrorCode::TooLarge);
    assert!(cluster.stat("copy").is_err(), "a refused copy leaves nothing behind");
    cluster.assert_sound();
}

#[test]
fn a_copy_appears_whole() {
    let mut cluster = TestCluster::new();
    let from = scattered(&mut cluster, "from", 30);
    let attr = copy(&mut cluster, from, "to").unwrap().attr.unwrap();
    assert_eq!((attr.size, attr.allocated), (590, 300));
    assert_eq!(cluster.extents(attr.inode), cluster.extents(from));
    // A file copied onto itself would be emptied before it is read.
    assert_eq!(copy(&mut cluster, from, "from").unwrap_err().code, ErrorCode::Invalid);
    assert_eq!(cluster.extents(from).len(), 30);
    let empty = cluster.create("empty").unwrap().inode;
    assert_eq!(copy(&mut cluster, empty, "to").unwrap().attr.unwrap().size, 0);
    assert!(cluster.extents(attr.inode).is_empty());
    cluster.assert_sound();
}

#[test]
fn shared_chunks_have_the_replicas_of_whoever_wants_most() {
    let mut cluster = TestCluster::new();
    let from = cluster.create("from").unwrap().inode;
    let to = cluster.create("to").unwrap().inode;
    let chunk = cluster.allocate();
    cluster.commit(from, vec![extent(0, chunk, 0, 100)]).unwrap();
    cluster.run(Op::Seal(SealChunk { chunk, length: 100 })).unwrap();
    let replicas = |path, replication| {
        Op::SetReplication(SetReplication { at: at(path), replication, coding: None, ..Default::default() })
    };
    cluster.run(replicas("to", 5)).unwrap();
    clone(&mut cluster, (from, 0), (to, 0), 100).unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().replication, 5);
    cluster.run(replicas("from", 1)).unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().replication, 5, "the other file still wants them");
    cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: SHARED_CHUNKS })).unwrap();
    cluster.run(replicas("to", 3)).unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().replication, 3, "nobody wants more");
    cluster.run(replicas("from", 4)).unwrap();
    cluster.run(replicas("to", 1)).unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().replication, 4, "the other file wants them");
    cluster.assert_sound();
}

#[test]
fn ranges_need_the_rights_of_reading_and_writing() {
    let mut cluster = TestCluster::new();
    let mine = scattered(&mut cluster, "mine", 3);
    cluster.cred = user(7);
    assert_eq!(clear(&mut cluster, mine, 0, 10).unwrap_err().code, ErrorCode::PermissionDenied);
    assert_eq!(
        clone(&mut cluster, (mine, 0), (mine, 100), 10).unwrap_err().code,
        ErrorCode::PermissionDenied
    );
    cluster.cred = root();
    let directory = cluster.mkdir("d").unwrap().inode;
    assert_eq!(clear(&mut cluster, directory, 0, 10).unwrap_err().code, ErrorCode::IsDirectory);
    assert_eq!(clear(&mut cluster, 999, 0, 10).unwrap_err().code, ErrorCode::Stale);
    let nowhere = CloneRange { source: mine, length: 1, ..CloneRange::default() };
    assert_eq!(range(cluster.run(Op::CloneRange(nowhere))).unwrap_err().code, ErrorCode::Malformed);
    cluster.assert_sound();
}
