//! A replication manager over the real state machine and a store in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_host::clock::{Clock, RealClock};
use cairn_metadata::memory::MemoryStore;
use cairn_metadata::store::{Durability, Store};
use cairn_metadata::{apply, records};
use cairn_proto::control::{DiskSpace, Register};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    self, AllocateChunk, Command, CommandBatch, CommitExtents, CreateFile, Cred, Extent, FileCommit,
    InitializeCluster, Mutation, NodeRef, OpenSession, RaiseFeatureLevel, SealChunk, Unlink, file_commit,
    outcome,
};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ROOT_INODE};
use parking_lot::Mutex;

use super::fake_datanode::FakeDatanode;
use crate::fatal::FatalSignal;
use crate::propose::own;
use crate::replication::round::leader_state::LeaderState;
use crate::replication::service::shared::Propose;
use crate::replication::{ReplicationManager, Settings};

pub const LENGTH: u64 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replica {
    pub length: u64,
    pub sealed: bool,
    pub good: bool,
}

pub type Disk = Arc<Mutex<BTreeMap<u64, Replica>>>;

/// A cluster's log, store and leader.
pub struct TestLeader {
    pub store: Arc<MemoryStore>,
    pub replication: ReplicationManager,
    pub disks: Arc<Mutex<BTreeMap<String, Disk>>>,
    pub session: u64,
    pub seq: u64,
}

pub fn settings() -> Settings {
    Settings {
        suspect_after: Duration::from_millis(600),
        dead_after: Duration::from_millis(1200),
        garbage_grace: Duration::from_millis(100),
        round: Duration::from_millis(20),
        scan_interval: Duration::from_millis(20),
        scan_slice: 3,
        inventory_delay: Duration::from_millis(100),
        compaction: false,
        // It would hide work that the other scans miss.
        audit: false,
        ..Settings::default()
    }
}

pub fn apply_one(store: &MemoryStore, command: Command) -> fs::Outcome {
    let batch = CommandBatch { time_ns: RealClock.now_ns(), log_time_ns: None, commands: vec![command] };
    let mut outcome = fs::Outcome::default();
    let work = &mut |txn: &mut dyn cairn_metadata::store::Txn| {
        outcome = apply(txn, &batch)?.remove(0);
        Ok(())
    };
    store.write(Durability::Applied, work).unwrap();
    outcome
}

impl TestLeader {
    pub async fn new(settings: Settings) -> TestLeader {
        let cluster = TestLeader::unraised(settings);
        cluster.raise_level();
        cluster.replication.lead(1).await;
        cluster
    }

    /// Returns a cluster with the state that the first release has stored, and no leader yet.
    pub fn unraised(settings: Settings) -> TestLeader {
        let store = Arc::new(MemoryStore::default());
        let log = store.clone();
        let propose: Propose = Arc::new(move |command| {
            let log = log.clone();
            Box::pin(async move { Ok(apply_one(&log, command)) })
        });
        let datanodes = ReplicationManager::with(
            store.clone(),
            propose,
            Arc::new(RealClock),
            settings,
            FatalSignal::default(),
        );
        let mut cluster =
            TestLeader { store, replication: datanodes, disks: Arc::default(), session: 0, seq: 0 };
        cluster.run(Op::InitializeCluster(InitializeCluster {
            cluster_id: "toy".into(),
            default_replication: 3,
            ..InitializeCluster::default()
        }));
        let Some(outcome::Result::Session(opened)) = cluster.run(Op::OpenSession(OpenSession::default()))
        else {
            panic!("no session");
        };
        cluster.session = opened.session;
        cluster
    }

    pub fn raise_level(&self) {
        apply_one(&self.store, own(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: FEATURE_LEVEL })));
    }

    /// Starts datanodes 1 to `nodes`, each with a stream.
    pub async fn with_nodes(nodes: u32) -> (TestLeader, Vec<FakeDatanode>) {
        TestLeader::with_settings(nodes, settings()).await
    }

    pub async fn with_settings(nodes: u32, settings: Settings) -> (TestLeader, Vec<FakeDatanode>) {
        let cluster = TestLeader::new(settings).await;
        let mut fakes = Vec::new();
        for number in 1..=nodes {
            fakes.push(cluster.start(number).await.unwrap());
        }
        cluster.until("all are live", |cluster| cluster.live() == nodes as usize).await;
        (cluster, fakes)
    }

    pub fn run(&mut self, op: Op) -> Option<outcome::Result> {
        self.seq += 1;
        let (session, seq) = if self.session == 0 { (0, 0) } else { (self.session, self.seq) };
        let cred = Some(Cred::root());
        let mutation = Some(Mutation { op: Some(op) });
        apply_one(
            &self.store,
            Command {
                session,
                seq,
                acked: 0,
                cred,
                mutation,
                call: 0,
                is_one_user: false,
                lapsed_sessions: Vec::new(),
                revocations: None,
            },
        )
        .result
    }

    pub fn live(&self) -> usize {
        let count = |leader: &mut LeaderState, _| leader.replicas.registry.live() as usize;
        self.replication.0.with(None, count).unwrap_or(0)
    }

    /// Writes a chunk of `LENGTH` bytes through its datanodes, commits it as a file, and seals it.
    pub fn write(&mut self) -> u64 {
        let chunk = self.write_open();
        self.run(Op::Seal(SealChunk { chunk, length: LENGTH }));
        chunk
    }

    /// As [`TestLeader::write`], but the chunk stays open.
    pub fn write_open(&mut self) -> u64 {
        let targets = self.replication.choose_targets(&AllocateChunk::default(), 3).unwrap();
        let allocate = AllocateChunk { targets: targets.clone(), ..AllocateChunk::default() };
        let Some(outcome::Result::Allocated(made)) = self.run(Op::Allocate(allocate)) else {
            panic!("no chunk");
        };
        let chunk = made.chunk.unwrap().chunk;
        for node in targets {
            // Some replicas hold more than was acknowledged.
            let length = LENGTH + u64::from(node) * 10;
            let replica = Replica { length, sealed: false, good: true };
            self.disk(node).lock().insert(chunk, replica);
        }
        let at = Some(NodeRef { inode: ROOT_INODE, path: format!("f{chunk}").into_bytes().into() });
        let file = FileCommit {
            target: Some(file_commit::Target::Create(CreateFile {
                at,
                mode: 0o644,
                ..CreateFile::default()
            })),
            extents: vec![Extent { file_offset: 0, chunk, chunk_offset: 0, length: LENGTH }],
            ..FileCommit::default()
        };
        self.run(Op::Commit(CommitExtents { files: vec![file] }));
        chunk
    }

    /// Removes the file of a chunk, and deletes it as the leader's task for files without names would.
    pub fn remove(&mut self, chunk: u64) {
        let view = self.store.snapshot().unwrap();
        let entry = records::dentry(&*view, ROOT_INODE, format!("f{chunk}").as_bytes()).unwrap().unwrap();

        let at = Some(NodeRef { inode: ROOT_INODE, path: format!("f{chunk}").into_bytes().into() });
        self.run(Op::Unlink(Unlink { at, skip_trash: false, remover: 0, is_journal: false }));
        apply_one(&self.store, own(Op::Close(fs::CloseInodes { inodes: vec![entry.inode] })));
    }

    pub fn chunk(&self, id: u64) -> Option<Chunk> {
        self.replication.0.read_chunk(id).unwrap()
    }

    pub fn disk(&self, node: u32) -> Disk {
        self.disks.lock().entry(format!("dn{node}:1")).or_default().clone()
    }

    pub fn holders(&self, chunk: u64) -> BTreeSet<u32> {
        let disks = self.disks.lock();
        let number = |address: &str| address[2..address.len() - 2].parse().unwrap();
        disks
            .iter()
            .filter(|(_, disk)| disk.lock().contains_key(&chunk))
            .map(|(address, _)| number(address))
            .collect()
    }

    /// Whether the records and the disks agree on three good, sealed replicas, all on `nodes`.
    pub fn is_whole(&self, chunk: u64, nodes: &[u32]) -> bool {
        let Some(record) = self.chunk(chunk) else { return false };
        let counted: Vec<u32> = record.replicas.iter().copied().filter(|node| nodes.contains(node)).collect();
        let sealed = Replica { length: LENGTH, sealed: true, good: true };
        counted.len() == 3
            && record.blake3.len() == 32
            && counted.iter().all(|node| self.disk(*node).lock().get(&chunk) == Some(&sealed))
    }

    /// Whether, moreover, no other datanode has a replica, or has to delete one.
    pub fn is_tidy(&self, chunk: u64, nodes: &[u32]) -> bool {
        let record = self.chunk(chunk).unwrap_or_default();
        self.is_whole(chunk, nodes) && record.pending_deletion.is_empty() && {
            self.holders(chunk) == record.replicas.iter().copied().collect()
        }
    }

    pub async fn until(&self, what: &str, mut is_so: impl FnMut(&TestLeader) -> bool) {
        // A machine may be slow; only a condition that never holds fails.
        for _ in 0..3000 {
            if is_so(self) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let state = self.replication.0.with(None, |leader, _| format!("{leader:#?}"));
        panic!("never came: {what}\n{}", state.unwrap_or_default());
    }

    pub async fn start(&self, number: u32) -> Result<FakeDatanode, Error> {
        FakeDatanode::start(self, number, register(number)).await
    }

    pub fn repair(&self) -> fs::RepairInfo {
        let status = fs::answer::Result::Status(fs::ClusterStatus::default());
        let mut answer = fs::Answer { result: Some(status) };
        self.replication.complete_answer(&mut answer);
        match answer.result {
            Some(fs::answer::Result::Status(status)) => status.repair.unwrap_or_default(),
            _ => fs::RepairInfo::default(),
        }
    }
}

pub fn register(number: u32) -> Register {
    Register {
        uuid: format!("uuid{number}"),
        cluster_id: "toy".into(),
        address: format!("dn{number}:1"),
        rack: "r".into(),
        host: format!("h{number}"),
        space: Some(space()),
        version: cairn_proto::version::VERSION.into(),
        ..Register::default()
    }
}

pub fn space() -> DiskSpace {
    DiskSpace { capacity: 1 << 40, available: 1 << 39, ..DiskSpace::default() }
}
