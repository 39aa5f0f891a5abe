//! Commands on files with many extents: their cost, and what they leave for the leader.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{
    CloseInodes, FsckChunks, FsckFile, OpenInode, ReduceBacklogs, SealChunk, SetAttr, SetReplication, Unlink,
};

use super::*;
use crate::levels::LEVEL_0_2;

impl TestCluster {
    /// Takes a step as the leader does, and returns its cost; `None`: no file has a backlog.
    pub(super) fn reduce_backlogs(&mut self) -> Option<u64> {
        let inodes = self.view(|view| crate::backlog::next(view, 0).unwrap());
        (!inodes.is_empty()).then(|| {
            self.leader(Op::ReduceBacklogs(ReduceBacklogs { inodes })).unwrap();
            self.cost
        })
    }

    /// Takes all steps, and returns the cost of the most expensive one.
    pub(super) fn end_backlogs(&mut self) -> u64 {
        std::iter::from_fn(|| self.reduce_backlogs()).max().unwrap_or(0)
    }

    /// Asserts that `cairn fsck` finds nothing wrong with the chunks, nor with this file.
    #[track_caller]
    pub(super) fn assert_fsck_passes(&self, path: &str) {
        let chunks = self.query(query::Op::FsckChunks(FsckChunks::default()));
        let Ok(answer::Result::ChunksCheck(chunks)) = chunks else { panic!("{chunks:?}") };
        assert_eq!(chunks.problems, []);
        let file = self.query(query::Op::FsckFile(FsckFile { at: at(path), ..FsckFile::default() }));
        if let Ok(answer::Result::FileCheck(file)) = file {
            assert_eq!(file.problems, Vec::<String>::new());
        }
    }
}

/// A file `d/log` of lines of 10 bytes, each an extent, which alternate between two chunks.
struct Log {
    cluster: TestCluster,
    inode: u64,
    chunks: [u64; 2],
    size: u64,
}

impl Log {
    /// A line begins every `pitch` bytes.
    fn new(level: u32, lines: u64, pitch: u64) -> Log {
        let mut cluster = TestCluster::new();
        cluster.upgrade(level);
        cluster.mkdir("d").unwrap();
        let (inode, chunks) =
            (cluster.create("d/log").unwrap().inode, [cluster.allocate(), cluster.allocate()]);
        let extents = (0..lines).map(|n| extent(n * pitch, chunks[n as usize % 2], n / 2 * 10, 10));
        let size = cluster.commit(inode, extents.collect()).unwrap().size;
        for chunk in chunks {
            cluster.run(Op::Seal(SealChunk { chunk, length: lines * 5 })).unwrap();
        }
        Log { cluster, inode, chunks, size }
    }

    fn truncate(&mut self, size: u64) {
        self.cluster
            .run(Op::SetAttr(SetAttr { at: at("d/log"), size: Some(size), ..SetAttr::default() }))
            .unwrap();
    }

    fn delete(&mut self) {
        self.cluster
            .run(Op::Unlink(Unlink { at: at("d/log"), skip_trash: false, remover: 0, is_journal: false }))
            .unwrap();
        self.cluster.leader(Op::Close(CloseInodes { inodes: vec![self.inode] })).unwrap();
    }

    fn replicate(&mut self, replication: u32) {
        let request = SetReplication { at: at("d/log"), replication, coding: None, ..Default::default() };
        self.cluster.run(Op::SetReplication(request)).unwrap();
    }

    fn replicas(&self) -> [u32; 2] {
        self.chunks.map(|chunk| self.cluster.chunk(chunk).unwrap().replication)
    }

    fn live_bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| self.cluster.chunk(*chunk).unwrap().live_bytes).sum()
    }

    fn counted_bytes(&self) -> u64 {
        self.cluster.usage("d").unwrap().tree.unwrap().bytes
    }
}

#[test]
fn commands_and_their_steps_cost_the_same_with_ten_times_the_extents() {
    /// A command; what the directory counts at once, and what stays live in the old chunks, in tenths of the file.
    type Case = (&'static str, fn(&mut Log), u64, u64);
    let cases: [Case; 6] = [
        ("delete", Log::delete, 0, 0),
        ("empty", |log| log.truncate(0), 0, 0),
        ("halve", |log| log.truncate(log.size / 2), 5, 5),
        ("replicate", |log| log.replicate(5), 10, 10),
        (
            "create again",
            |log| {
                let request = CreateFile { at: at("d/log"), truncate: true, ..CreateFile::default() };
                log.cluster.run(Op::Create(request)).unwrap();
            },
            0,
            0,
        ),
        (
            "overwrite",
            |log| {
                let chunk = log.cluster.allocate();
                log.cluster
                    .commit(log.inode, vec![extent(log.size / 10 + 5, chunk, 0, log.size / 2)])
                    .unwrap();
            },
            10,
            5,
        ),
    ];
    for ((name, command, counted, live), has_snapshot) in
        cases.iter().flat_map(|case| [(case, false), (case, true)])
    {
        let [small, large] = [60, 600].map(|lines| {
            let mut log = Log::new(LEVEL_0_2, lines, 10);
            let before = log.cluster.extents(log.inode);
            let snapshot = has_snapshot.then(|| log.cluster.snapshot("d", "s").unwrap().seq);
            command(&mut log);
            let cost = log.cluster.cost;
            assert_eq!(log.counted_bytes(), counted * lines, "{name}");
            log.cluster.assert_sound();
            log.cluster.assert_fsck_passes("d/log");
            let step = log.cluster.end_backlogs();
            assert_eq!((log.counted_bytes(), log.live_bytes()), (counted * lines, live * lines), "{name}");
            if let Some(seq) = snapshot {
                assert_eq!(
                    log.cluster.extents(cairn_proto::snapshot::number(seq, log.inode)),
                    before,
                    "{name}"
                );
            }
            log.cluster.assert_sound();
            (cost, step)
        });
        assert_eq!(small, large, "{name}");
    }
}

#[test]
fn an_earlier_level_has_no_backlogs() {
    let mut log = Log::new(LEVEL_0_2 - 1, 60, 10);
    log.replicate(5);
    log.truncate(300);
    assert_eq!((log.replicas(), log.live_bytes()), ([5, 5], 300));
    log.delete();
    assert_eq!((log.live_bytes(), log.cluster.reduce_backlogs()), (0, None));
}

#[test]
fn a_deleted_file_is_gone_before_its_extents_are() {
    let mut log = Log::new(LEVEL_0_2, 60, 10);
    log.delete();
    assert_eq!(log.live_bytes(), 600);
    assert_eq!(log.cluster.view(|view| crate::meta(view).unwrap().unwrap().files), 0);
    assert_eq!(log.cluster.run(Op::Open(OpenInode { inode: log.inode })).unwrap_err().code, ErrorCode::Stale);
    assert_eq!(log.cluster.commit(log.inode, Vec::new()).unwrap_err().code, ErrorCode::Stale);
    log.cluster.end_backlogs();
    assert_eq!(log.cluster.view(|view| view.get(Table::Inode, &crate::key::one(log.inode)).unwrap()), None);
}

#[test]
fn a_file_that_grows_again_after_a_truncation_shows_none_of_its_old_bytes() {
    let mut log = Log::new(LEVEL_0_2, 60, 10);
    log.truncate(15);
    log.truncate(600);
    let chunk = log.cluster.allocate();
    let attr =
        log.cluster.commit(log.inode, vec![extent(100, chunk, 0, 10), extent(300, chunk, 10, 7)]).unwrap();
    assert_eq!(attr.allocated, 32);
    let [first, second] = log.chunks;
    let expected = [
        extent(0, first, 0, 10),
        extent(10, second, 0, 5),
        extent(100, chunk, 0, 10),
        extent(300, chunk, 10, 7),
    ];
    loop {
        assert_eq!(log.cluster.extents(log.inode), expected);
        assert_eq!(log.cluster.stat("d/log").unwrap(), attr);
        log.cluster.assert_sound();
        if log.cluster.reduce_backlogs().is_none() {
            break;
        }
    }
    assert_eq!(log.live_bytes(), 15);
}

#[test]
fn the_holes_among_many_remaining_extents_count_until_the_steps_are_done() {
    let mut log = Log::new(LEVEL_0_2, 60, 20);
    log.truncate(400);
    assert_eq!(log.counted_bytes(), 400);
    log.cluster.end_backlogs();
    assert_eq!((log.counted_bytes(), log.cluster.stat("d/log").unwrap().allocated), (200, 200));
    log.cluster.assert_sound();
}

#[test]
fn a_policy_falls_for_a_chunk_with_more_extents_of_one_file_than_can_be_searched() {
    let mut log = Log::new(LEVEL_0_2, 2 * crate::data::policy::MAX_REFERENCES as u64 + 20, 10);
    log.replicate(1);
    assert_eq!(log.replicas(), [3, 3]);
    log.cluster.end_backlogs();
    assert_eq!(log.replicas(), [1, 1]);
}

#[test]
fn a_policy_that_only_a_snapshot_has_reaches_the_chunks() {
    let interruptions: [fn(&mut Log); 3] = [Log::delete, |log| log.truncate(0), |log| log.replicate(1)];
    for interrupt in interruptions {
        let mut log = Log::new(LEVEL_0_2, 60, 10);
        let last = log.cluster.allocate();
        log.cluster.commit(log.inode, vec![extent(600, last, 0, 10)]).unwrap();
        log.replicate(5);
        log.cluster.snapshot("d", "s").unwrap();
        assert_eq!(log.cluster.chunk(last).unwrap().replication, 3);
        interrupt(&mut log);
        log.cluster.end_backlogs();
        assert_eq!(log.cluster.chunk(last).unwrap().replication, 5);
    }
}
