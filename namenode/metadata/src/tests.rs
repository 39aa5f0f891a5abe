//! Tests of the state machine as a whole; the model tests are in their own file.

mod acl;
mod backlogs;
mod backups;
mod chunk_index;
mod chunks;
mod commit_records;
mod compact;
mod confinement;
mod delegation;
mod forgetting;
mod fsck;
mod levels;
mod listing_details;
mod locks;
mod model;
mod namespace;
mod owners;
mod quota;
mod ranges;
mod removed_names;
mod replacing;
mod schedules;
mod sessions;
mod settings;
mod snapshot;
mod snapshot_model;
mod stripes;
mod tails;
mod transactions;
mod trash;
mod user_limits;
mod writers;

use std::cell::Cell;

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    AllocateChunk, Attr, Command, CommandBatch, CommitExtents, CreateFile, Cred, Extent, FileCommit,
    InitializeCluster, Mkdir, Mutation, NodeRef, OpenSession, Outcome, Query, RegisterDatanode, answer,
    file_commit, file_outcome, outcome, query,
};
use cairn_proto::{Error, ROOT_INODE};

use crate::memory::MemoryStore;
use crate::store::{Durability, Found, Store, StoreError, Table, Txn, View, Visit};

/// While all inodes have lower numbers, the owners' totals are checked after each command.
const MAX_JUDGED_INODE: u64 = 128;

/// A formed cluster with three datanodes and one session.
struct TestCluster {
    store: MemoryStore,
    time_ns: i64,
    session: u64,
    seq: u64,
    cred: Cred,
    /// Number of records that the last command has read and written.
    cost: u64,
}

/// Counts the records that are read and written.
struct Counting<T>(T, Cell<u64>);

impl<T: std::ops::Deref<Target: View>> View for Counting<T> {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        self.1.set(self.1.get() + 1);
        self.0.get_with(table, key, found)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        self.0.scan(table, start, end, &mut |key, value| {
            self.1.set(self.1.get() + 1);
            visit(key, value)
        })
    }
}

impl<T: std::ops::DerefMut<Target: Txn>> Txn for Counting<T> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        *self.1.get_mut() += 1;
        self.0.put(table, key, value)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        *self.1.get_mut() += 1;
        self.0.delete(table, key)
    }
}

fn root() -> Cred {
    Cred::root()
}

fn user(uid: u32) -> Cred {
    Cred { uid, gid: uid, groups: Vec::new() }
}

fn at(path: &str) -> Option<NodeRef> {
    Some(NodeRef { inode: ROOT_INODE, path: path.as_bytes().to_vec().into() })
}

impl TestCluster {
    fn new() -> TestCluster {
        let store = MemoryStore::default();
        let mut cluster = TestCluster { store, time_ns: 1_000, session: 0, seq: 0, cred: root(), cost: 0 };
        let form = InitializeCluster {
            cluster_id: "c".into(),
            default_replication: 3,
            ..InitializeCluster::default()
        };
        cluster.leader(Op::InitializeCluster(form)).unwrap();
        for node in 1..=3 {
            let register = RegisterDatanode {
                uuid: format!("uuid{node}"),
                address: format!("host{node}:1"),
                ..RegisterDatanode::default()
            };
            cluster.leader(Op::RegisterDatanode(register)).unwrap();
        }
        cluster.session = cluster.begin();
        cluster
    }

    fn begin(&mut self) -> u64 {
        match self.leader(Op::OpenSession(OpenSession::default())).unwrap() {
            outcome::Result::Session(opened) => opened.session,
            other => panic!("{other:?}"),
        }
    }

    fn submit(&mut self, session: u64, seq: u64, acked: u64, op: Op) -> Outcome {
        self.submit_command(Command {
            session,
            seq,
            acked,
            mutation: Some(Mutation { op: Some(op) }),
            ..Command::default()
        })
    }

    fn submit_command(&mut self, command: Command) -> Outcome {
        self.time_ns += 10;
        let command = Command { cred: Some(self.cred.clone()), ..command };
        let batch = CommandBatch { time_ns: self.time_ns, log_time_ns: None, commands: vec![command] };
        let mut outcomes = Vec::new();
        self.store
            .write(Durability::Applied, &mut |txn| {
                let mut txn = Counting(txn, Cell::new(0));
                outcomes = crate::apply(&mut txn, &batch)?;
                self.cost = txn.1.get();
                Ok(())
            })
            .unwrap();
        self.judge_owners();
        outcomes.remove(0)
    }

    /// Compares the owners' totals with a walk over the inodes, unless that would make the test slow.
    fn judge_owners(&self) {
        let problems = self.view(|view| {
            let meta = crate::records::meta(view).unwrap().unwrap_or_default();
            let is_judged = meta.owners_counted_below > 0 && meta.next_inode < MAX_JUDGED_INODE;
            if is_judged { crate::check::check_owners(view).unwrap() } else { Vec::new() }
        });
        assert!(problems.is_empty(), "{problems:#?}");
    }

    fn leader(&mut self, op: Op) -> Result<outcome::Result, Error> {
        opened(self.submit(0, 0, 0, op))
    }

    fn upgrade(&mut self, level: u32) {
        self.leader(Op::RaiseFeatureLevel(cairn_proto::fs::RaiseFeatureLevel { level })).unwrap();
    }

    fn run(&mut self, op: Op) -> Result<outcome::Result, Error> {
        self.seq += 1;
        opened(self.submit(self.session, self.seq, self.seq - 1, op))
    }

    fn query(&self, op: query::Op) -> Result<answer::Result, Error> {
        let mut result = None;
        self.store
            .read(&mut |view| {
                result = crate::answer(view, &self.cred, &Query { op: Some(op.clone()) })?.result;
                Ok(())
            })
            .unwrap();
        match result.unwrap() {
            answer::Result::Error(error) => Err(error.into()),
            other => Ok(other),
        }
    }

    fn stat(&self, path: &str) -> Result<Attr, Error> {
        match self.query(query::Op::Stat(cairn_proto::fs::Stat {
            at: at(path),
            follow: false,
            skips_buffered: false,
        }))? {
            answer::Result::Attr(attr) => Ok(attr),
            other => panic!("{other:?}"),
        }
    }

    fn usage(&self, path: &str) -> Result<cairn_proto::fs::Usage, Error> {
        match self.query(query::Op::Usage(cairn_proto::fs::GetUsage { at: at(path) }))? {
            answer::Result::Usage(usage) => Ok(usage),
            other => panic!("{other:?}"),
        }
    }

    fn create(&mut self, path: &str) -> Result<Attr, Error> {
        let request = CreateFile {
            at: at(path),
            mode: 0o644,
            uid: self.cred.uid,
            gid: self.cred.gid,
            exclusive: true,
            ..CreateFile::default()
        };
        match self.run(Op::Create(request))? {
            outcome::Result::Created(created) => Ok(created.attr.unwrap()),
            other => panic!("{other:?}"),
        }
    }

    fn mkdir(&mut self, path: &str) -> Result<Attr, Error> {
        let (uid, gid) = (self.cred.uid, self.cred.gid);
        let request = Mkdir { at: at(path), mode: 0o755, uid, gid, ..Mkdir::default() };
        match self.run(Op::Mkdir(request))? {
            outcome::Result::Attr(attr) => Ok(attr),
            other => panic!("{other:?}"),
        }
    }

    fn allocate(&mut self) -> u64 {
        let request = AllocateChunk { targets: vec![1, 2, 3], ..AllocateChunk::default() };
        match self.run(Op::Allocate(request)).unwrap() {
            outcome::Result::Allocated(allocated) => allocated.chunk.unwrap().chunk,
            other => panic!("{other:?}"),
        }
    }

    fn commit(&mut self, inode: u64, extents: Vec<Extent>) -> Result<Attr, Error> {
        let target = Some(file_commit::Target::Inode(inode));
        self.commit_file(FileCommit { target, extents, ..FileCommit::default() })
    }

    fn commit_file(&mut self, file: FileCommit) -> Result<Attr, Error> {
        match self.run(Op::Commit(CommitExtents { files: vec![file] }))? {
            outcome::Result::Commit(mut done) => match done.files.remove(0).result.unwrap() {
                file_outcome::Result::Attr(attr) => Ok(attr),
                file_outcome::Result::Error(error) => Err(error.into()),
            },
            other => panic!("{other:?}"),
        }
    }

    fn chunk(&self, id: u64) -> Option<cairn_proto::store::Chunk> {
        let mut found = None;
        self.store
            .read(&mut |view| {
                found = crate::records::chunk(view, id)?;
                Ok(())
            })
            .unwrap();
        found
    }

    fn view<R>(&self, body: impl Fn(&dyn View) -> R) -> R {
        let mut seen = None;
        self.store
            .read(&mut |view| {
                seen = Some(body(view));
                Ok(())
            })
            .unwrap();
        seen.unwrap()
    }

    fn chunks(&self) -> Vec<(u64, cairn_proto::store::Chunk)> {
        let ids = 1..self.view(|view| crate::records::meta(view).unwrap().unwrap().next_chunk);
        ids.filter_map(|id| Some((id, self.chunk(id)?))).collect()
    }

    fn extents(&self, inode: u64) -> Vec<Extent> {
        let at = Some(NodeRef { inode, path: Default::default() });
        let request = cairn_proto::fs::GetLayout { at, length: u64::MAX, ..Default::default() };
        match self.query(query::Op::Layout(request)).unwrap() {
            answer::Result::Layout(layout) => layout.extents,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn assert_sound(&self) {
        let mut wrong = Vec::new();
        self.store
            .read(&mut |view| {
                wrong = crate::check::check(view)?;
                Ok(())
            })
            .unwrap();
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}

fn opened(outcome: Outcome) -> Result<outcome::Result, Error> {
    match outcome.result.unwrap() {
        outcome::Result::Error(error) => Err(error.into()),
        other => Ok(other),
    }
}

fn extent(file_offset: u64, chunk: u64, chunk_offset: u64, length: u64) -> Extent {
    Extent { file_offset, chunk, chunk_offset, length }
}
