//! Tails: who waits for one, and what its end leaves.

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    AllocateChunk, Attr, ClearRange, CloseSession, CreateFile, ExpireSession, Extent, FileCommit, Link,
    Query, SealChunk, SetAttr, SetQuota, Stat, Unlink, answer, file_commit, outcome, query,
};
use cairn_proto::{Error, ErrorCode};

use super::writers::lock;
use super::{TestCluster, at, root};
use crate::data::tail;
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::store::Store;

const OWNER: u64 = 7;

/// A locked file `d/f`.
struct Log {
    cluster: TestCluster,
    inode: u64,
    chunk: u64,
}

impl Log {
    fn new(level: u32) -> Log {
        let mut cluster = TestCluster::new();
        cluster.upgrade(level);
        cluster.mkdir("d").unwrap();
        let inode = cluster.create("d/f").unwrap().inode;
        cluster.run(lock(inode, OWNER, None)).unwrap();
        let mut log = Log { cluster, inode, chunk: 0 };
        log.allocate();
        log
    }

    /// As [`Log::new`], with 10 bytes and a tail.
    fn with_tail() -> Log {
        let mut log = Log::new(LEVEL_0_2);
        assert!(log.commit(0, &[(0, log.chunk, 0, 10)], false).unwrap().has_tail);
        log
    }

    fn allocate(&mut self) {
        let request = AllocateChunk { targets: vec![1, 2, 3], without_records: true, ..Default::default() };
        let Ok(outcome::Result::Allocated(made)) = self.cluster.run(Op::Allocate(request)) else { panic!() };
        self.chunk = made.chunk.unwrap().chunk;
    }

    /// Commits extents to a file of `size` bytes, and asks for a tail.
    fn commit(
        &mut self,
        size: u64,
        extents: &[(u64, u64, u64, u64)],
        ends_tail: bool,
    ) -> Result<Attr, Error> {
        let extent =
            |&(file_offset, chunk, chunk_offset, length)| Extent { file_offset, chunk, chunk_offset, length };
        self.cluster.commit_file(FileCommit {
            target: Some(file_commit::Target::Inode(self.inode)),
            extents: extents.iter().map(extent).collect(),
            lock_owner: OWNER,
            expected_size: Some(size),
            begins_tail: true,
            tail_ends_chunk: true,
            ends_tail,
            ..FileCommit::default()
        })
    }

    fn seal(&mut self, length: u64) {
        self.cluster.leader(Op::Seal(SealChunk { chunk: self.chunk, length })).unwrap();
        self.cluster.assert_sound();
    }

    /// Returns the size that a client gets, or the chunk that it waits for.
    fn size(&self) -> Result<u64, u64> {
        let query =
            Query { op: Some(query::Op::Stat(Stat { at: at("d/f"), follow: false, skips_buffered: false })) };
        let mut result = None;
        let mut read = |view: &dyn crate::store::View| {
            result = crate::answer_to(view, self.cluster.session, &root(), &query)?.result;
            Ok(())
        };
        self.cluster.store.read(&mut read).unwrap();
        match result.unwrap() {
            answer::Result::Attr(attr) => Ok(attr.size),
            answer::Result::Error(error) => Err(error.delegation.unwrap().tail_chunk),
            other => panic!("{other:?}"),
        }
    }

    fn limit(&mut self, bytes: u64) {
        let quota = SetQuota { at: at("d"), max_bytes: Some(bytes), ..SetQuota::default() };
        self.cluster.run(Op::SetQuota(quota)).unwrap();
    }
}

#[test]
fn all_that_depends_on_the_size_waits_until_the_seal_has_committed_the_tail() {
    let mut log = Log::with_tail();
    let (inode, session) = (log.inode, log.cluster.session);
    assert_eq!(log.size(), Err(log.chunk));
    for op in [
        lock(inode, 8, None),
        Op::SetAttr(SetAttr { at: at("d/f"), size: Some(12), ..SetAttr::default() }),
        Op::Create(CreateFile { at: at("d/f"), truncate: true, ..CreateFile::default() }),
        Op::ClearRange(ClearRange { inode, length: 1, ..ClearRange::default() }),
        Op::Link(Link { from: at("d/f"), at: at("g") }),
        Op::CloseSession(CloseSession {}),
    ] {
        assert_eq!(log.cluster.run(op.clone()).unwrap_err().code, ErrorCode::Delegated, "{op:?}");
    }
    let expire = Op::ExpireSession(ExpireSession { session, ..Default::default() });
    assert_eq!(log.cluster.leader(expire.clone()).unwrap_err().code, ErrorCode::Delegated);
    assert_eq!(log.cluster.commit(inode, Vec::new()).unwrap_err().code, ErrorCode::Delegated);
    let dropped = log.commit(10, &[], false).unwrap_err();
    assert_eq!(dropped.code, ErrorCode::Delegated, "a writer that has dropped bytes waits, too");
    log.seal(25);
    log.seal(30);
    assert_eq!(log.size(), Ok(25));
    log.cluster.leader(expire).unwrap();
}

#[test]
fn the_writer_goes_on_after_a_seal_unless_another_one_has_changed_the_size() {
    let mut log = Log::with_tail();
    let old = log.chunk;
    assert!(log.commit(10, &[(10, old, 10, 5)], true).unwrap().has_tail);
    log.seal(25);
    log.allocate();
    // The datanodes had two bytes more than they had acknowledged.
    let file = log.commit(15, &[(15, old, 15, 8), (23, log.chunk, 0, 7)], true).unwrap();
    assert_eq!((file.size, file.allocated, file.overwrites, file.has_tail), (30, 30, 0, true));
    log.seal(9);
    assert_eq!(log.size(), Ok(32));
    log.cluster.run(Op::SetAttr(SetAttr { at: at("d/f"), size: Some(31), ..SetAttr::default() })).unwrap();
    assert_eq!(log.commit(30, &[(30, log.chunk, 7, 2)], true).unwrap_err().code, ErrorCode::Busy);
}

#[test]
fn the_writers_own_seal_commits_a_tail_and_that_of_a_deleted_file_is_garbage() {
    let mut log = Log::with_tail();
    log.cluster.run(Op::Seal(SealChunk { chunk: log.chunk, length: 11 })).unwrap();
    assert_eq!(log.size(), Ok(11));
    let mut log = Log::with_tail();
    log.cluster
        .run(Op::Unlink(Unlink { at: at("d/f"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    log.cluster.leader(Op::Close(cairn_proto::fs::CloseInodes { inodes: vec![log.inode] })).unwrap();
    log.seal(11);
    assert_eq!(log.cluster.chunk(log.chunk).unwrap().live_bytes, 0);
}

#[test]
fn no_tail_begins_under_a_quota_or_below_its_level_but_a_new_quota_cuts_none() {
    let mut log = Log::new(LEVEL_0_2 - 1);
    assert!(!log.commit(0, &[(0, log.chunk, 0, 10)], false).unwrap().has_tail);
    let mut log = Log::with_tail();
    log.limit(20);
    assert!(log.commit(10, &[(10, log.chunk, 10, 5)], true).unwrap().has_tail);
    assert_eq!(log.commit(15, &[(15, log.chunk, 15, 10)], true).unwrap_err().code, ErrorCode::QuotaExceeded);
    log.seal(25);
    assert_eq!((log.size(), log.cluster.usage("d").unwrap().tree.unwrap().bytes), (Ok(25), 25));
    log.limit(99);
    log.allocate();
    assert!(!log.commit(25, &[(25, log.chunk, 0, 5)], false).unwrap().has_tail);
}

#[test]
fn a_restored_state_takes_a_tail_only_if_no_other_file_can_follow_it() {
    for (level, size) in [(LEVEL_0_2, 10), (LEVEL_0_3, 25)] {
        let mut log = Log::new(level);
        assert!(log.commit(0, &[(0, log.chunk, 0, 10)], false).unwrap().has_tail);
        let doubt = &mut |txn: &mut dyn crate::store::Txn| crate::restore::doubt_chunks(txn, 0).map(drop);
        log.cluster.store.write(crate::store::Durability::Applied, doubt).unwrap();
        log.seal(25);
        assert_eq!(log.size(), Ok(size));
    }
}

#[test]
fn a_snapshot_waits_only_for_the_tails_in_its_tree() {
    let mut log = Log::with_tail();
    log.cluster.mkdir("other").unwrap();
    let mut read = |view: &dyn crate::store::View| {
        let found = ["", "d", "other"].map(|path| tail::chunks_in(view, Some((&root(), &at(path)))).unwrap());
        assert_eq!(found, [vec![log.chunk], vec![log.chunk], vec![]]);
        assert_eq!(tail::chunks_in(view, None)?, [log.chunk]);
        Ok(())
    };
    log.cluster.store.read(&mut read).unwrap();
}

#[test]
fn a_recovery_names_the_files_whose_tails_it_cannot_commit() {
    for (level, expected) in [(LEVEL_0_2, &["/d/f"][..]), (LEVEL_0_3, &[])] {
        let mut log = Log::new(level);
        assert!(log.commit(0, &[(0, log.chunk, 0, 10)], false).unwrap().has_tail);
        assert_eq!(log.cluster.view(|view| tail::lost_in_recovery(view).unwrap()), expected);
    }
}
