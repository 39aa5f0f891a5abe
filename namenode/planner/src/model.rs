//! A simulated cluster for the planners: datanodes die, return, lose and corrupt replicas, orders fail, and
//! once the faults stop, every chunk must end at the wanted number of replicas. The real state machine
//! changes the records.

mod classes;

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::control::ReplicaReport;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    AddReplica, AdminState, AllocateChunk, ChunkState, Command, CommandBatch, InitializeCluster, Liveness,
    MarkReplicaForDeletion, Mutation, OpenSession, RaiseFeatureLevel, RegisterDatanode, ReplicaDeleted,
    SealChunk, SetDatanodeState, outcome,
};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Chunk;
use proptest::prelude::*;
use prost::Message;

use super::backoff::Backoff;
use super::chunk_health::ChunkView;
use super::placement::{PlacementRequest, choose};
use super::reconcile::{Action, InventorySlice, reconcile};
use super::repair::{Copy, InFlightCopies, PlanContext, plan};
use super::repair_queue::RepairQueue;
use super::scheduler::{Scheduler, TaskId};
use super::{Node, Nodes};
use cairn_metadata::memory::Tables;
use cairn_metadata::store::{Table, Txn, View};
use cairn_metadata::{apply, key, records};

const LENGTH: u64 = 1000;

/// Events of the simulation.
#[derive(Debug, Clone)]
enum Event {
    Kill(u32),
    Suspect(u32),
    Return(u32),
    Wipe(u32),
    /// Corrupts one block.
    Corrupt(u32, u64, u8),
    Leave(u32),
    /// Makes the next orders fail.
    Fail(u8),
    /// Runs ticks without a fault.
    Run(u8),
}

#[derive(Default)]
struct Disk {
    /// By chunk: a bit for each good block.
    replicas: BTreeMap<u64, u8>,
    /// By chunk: the storage class of its replica.
    classes: BTreeMap<u64, StorageClass>,
}

/// The bits of a chunk whose blocks are all good.
const WHOLE: u8 = 0b111;

struct Cluster {
    store: Tables,
    nodes: Nodes,
    disks: BTreeMap<u32, Disk>,
    known_bad: BTreeSet<(u64, u32)>,
    queue: RepairQueue,
    in_flight: InFlightCopies,
    scheduler: Scheduler,
    backoff: Backoff,
    resume: Option<super::repair_queue::Priority>,
    now_ms: u64,
    failing: u8,
    /// Number of replicas that were copied or relocated.
    transfers: usize,
}

impl Cluster {
    fn new(nodes: u32, chunks: u64, wanted: u32) -> Cluster {
        let mut cluster = Cluster {
            store: Tables::default(),
            nodes: Nodes::new(),
            disks: BTreeMap::new(),
            known_bad: BTreeSet::new(),
            queue: RepairQueue::default(),
            in_flight: InFlightCopies::default(),
            scheduler: Scheduler::default(),
            backoff: Backoff::default(),
            resume: None,
            now_ms: 0,
            failing: 0,
            transfers: 0,
        };
        let form = InitializeCluster {
            cluster_id: "toy".into(),
            default_replication: wanted,
            ..InitializeCluster::default()
        };
        cluster.propose(0, Op::InitializeCluster(form));
        cluster.propose(0, Op::RaiseFeatureLevel(RaiseFeatureLevel { level: FEATURE_LEVEL }));
        for number in 1..=nodes {
            cluster.add_node(number);
        }
        let session = match cluster.propose(0, Op::OpenSession(OpenSession::default())) {
            Some(outcome::Result::Session(opened)) => opened.session,
            other => panic!("no session: {other:?}"),
        };
        for _ in 0..chunks {
            cluster.add_chunk(session, wanted);
        }
        cluster
    }

    fn add_node(&mut self, number: u32) {
        let register = RegisterDatanode {
            uuid: format!("n{number}"),
            address: format!("n{number}:1"),
            ..RegisterDatanode::default()
        };
        let Some(outcome::Result::Datanode(registered)) = self.propose(0, Op::RegisterDatanode(register))
        else {
            panic!("node {number} is not registered");
        };
        let node = Node {
            liveness: Liveness::Live,
            admin: AdminState::Normal,
            host: format!("h{number}"),
            rack: format!("r{}", number % 2),
            available: 1 << 40,
            kept: 0,
            capacity: 1 << 41,
            non_replica: 0,
            best_disk: None,
            is_awaited: false,
            has_disks: true,
            classes: Vec::new(),
        };
        self.nodes.insert(registered.node, node);
        self.disks.insert(registered.node, Disk::default());
    }

    fn add_chunk(&mut self, session: u64, wanted: u32) {
        let none = BTreeSet::new();
        let request = PlacementRequest {
            classes: Default::default(),
            replicas: wanted as usize,
            min_replicas: 1,
            is_owed: false,
            room: LENGTH,
            host: "",
            avoid: &none,
            seed: self.now_ms,
        };
        self.now_ms += 1;
        let targets = choose(&self.nodes, &request).unwrap();
        let allocate =
            AllocateChunk { replication: wanted, targets: targets.clone(), ..AllocateChunk::default() };
        let Some(outcome::Result::Allocated(made)) = self.propose(session, Op::Allocate(allocate)) else {
            panic!("no chunk");
        };
        let id = made.chunk.unwrap().chunk;
        self.propose(session, Op::Seal(SealChunk { chunk: id, length: LENGTH }));
        // As if a file referenced the chunk.
        let mut chunk = self.chunk(id);
        chunk.live_bytes = 1;
        self.store.put(Table::Chunk, &key::one(id), &chunk.encode_to_vec()).unwrap();
        for target in targets {
            self.disks.get_mut(&target).unwrap().replicas.insert(id, WHOLE);
        }
    }

    fn propose(&mut self, session: u64, op: Op) -> Option<outcome::Result> {
        static SEQ: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(1);
        let seq = if session == 0 { 0 } else { SEQ.fetch_add(1, std::sync::atomic::Ordering::Relaxed) };
        let command =
            Command { session, seq, mutation: Some(Mutation { op: Some(op) }), ..Command::default() };
        let batch =
            CommandBatch { time_ns: 1 + self.now_ms as i64, log_time_ns: None, commands: vec![command] };
        apply(&mut self.store, &batch).unwrap().remove(0).result
    }

    fn chunk(&self, id: u64) -> Chunk {
        records::chunk(&self.store, id).unwrap().unwrap()
    }

    fn chunks(&self) -> BTreeMap<u64, Chunk> {
        let mut chunks = BTreeMap::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            chunks.insert(key::number(key, 0).unwrap(), records::decode(Table::Chunk, value).unwrap());
            std::ops::ControlFlow::Continue(())
        };
        self.store.scan(Table::Chunk, &[], &[], &mut visit).unwrap();
        chunks
    }

    fn view(&self, id: u64, chunk: &Chunk) -> ChunkView {
        // Moves to a class and moves to another rack must not undo each other.
        let topology = chunk.classes.map(|_| super::misplacement::topology(&self.nodes).into());
        ChunkView { topology, ..ChunkView::of_any(chunk, |node| self.known_bad.contains(&(id, node))) }
    }

    fn is_live(&self, node: u32) -> bool {
        self.nodes[&node].liveness == Liveness::Live
    }

    fn apply_event(&mut self, event: &Event) {
        match *event {
            Event::Kill(node) => self.set_liveness(node, Liveness::Dead),
            Event::Suspect(node) => self.set_liveness(node, Liveness::Suspect),
            Event::Return(node) => self.set_liveness(node, Liveness::Live),
            // Only replicas are lost whose blocks other datanodes hold, too: no system could survive more.
            Event::Wipe(node) => {
                let held: Vec<u64> = self.disks[&node].replicas.keys().copied().collect();
                let others = |id: &u64| (0..3).map(|block| self.holders(*id, block, Some(node))).min();
                let spared = held.into_iter().filter(|id| others(id) == Some(0)).collect();
                let spared: BTreeSet<u64> = spared;
                self.disks.get_mut(&node).unwrap().replicas.retain(|id, _| spared.contains(id));
            }
            Event::Corrupt(node, chunk, block) => {
                // A corrupt block is not known before it is read. Two good ones stay, so that one of them may
                // be dropped.
                if self.holders(chunk, block, Some(node)) > 1
                    && let Some(good) = self.disks.get_mut(&node).unwrap().replicas.get_mut(&chunk)
                {
                    *good &= !(1 << block);
                }
            }
            Event::Leave(node) => {
                let state = AdminState::Decommissioning;
                self.nodes.get_mut(&node).unwrap().admin = state;
                self.propose(
                    0,
                    Op::SetDatanodeState(SetDatanodeState {
                        node,
                        state: state.into(),
                        ..SetDatanodeState::default()
                    }),
                );
            }
            Event::Fail(times) => self.failing = times,
            Event::Run(ticks) => (0..ticks).for_each(|_| self.tick()),
        }
    }

    fn set_liveness(&mut self, node: u32, liveness: Liveness) {
        self.nodes.get_mut(&node).unwrap().liveness = liveness;
    }

    /// Counts the replicas in the record that have `block` intact, on datanodes dead or alive.
    fn holders(&self, id: u64, block: u8, except: Option<u32>) -> usize {
        let listed = self.chunk(id).replicas;
        listed.iter().filter(|node| Some(**node) != except && self.good(**node, id) & 1 << block != 0).count()
    }

    /// Returns the good blocks of the replica on a disk.
    fn good(&self, node: u32, id: u64) -> u8 {
        self.disks[&node].replicas.get(&id).copied().unwrap_or(0)
    }

    /// Runs one round of the replication manager: reconcile, finish the last round's copies, evaluate, drop and
    /// delete, order copies.
    fn tick(&mut self) {
        self.now_ms += 5_000;
        self.reconcile_all();
        let copies: Vec<Copy> = self.chunks().keys().flat_map(|id| self.copies_of(*id)).collect();
        copies.into_iter().for_each(|copy| self.finish_copy(copy));
        for (id, chunk) in self.chunks() {
            let view = self.view(id, &chunk);
            self.queue.update(id, view, &self.nodes);
        }
        self.remove_replicas();
        self.scheduler.begin_round(self.nodes.keys().map(|node| (*node, Scheduler::ONE_DISK)), self.now_ms);
        let is_barred = &|chunk, node| self.backoff.is_delayed(chunk, node, self.now_ms);
        let context =
            PlanContext { nodes: &self.nodes, is_barred, looks: 8, from: self.resume, seed: self.now_ms };
        let plan = plan(&self.queue, &mut self.in_flight.clone(), &mut self.scheduler, context);
        self.resume = plan.resume;
        for copy in plan.copies {
            assert!(
                !self.chunk(copy.chunk).pending_deletion.contains(&copy.target),
                "copied to where it is dropped"
            );
            assert!(!self.in_flight.has(copy.chunk, copy.target), "copied twice to the same node");
            self.in_flight.start(copy);
        }
        self.move_to_classes();
        self.check_limits();
        self.backoff.prune(self.now_ms);
    }

    fn check_limits(&self) {
        let mut targets: BTreeMap<u32, usize> = BTreeMap::new();
        for id in self.chunks().keys() {
            for target in self.in_flight.targets_of(*id) {
                *targets.entry(target).or_default() += 1;
            }
        }
        assert!(targets.values().all(|count| *count <= Scheduler::ONE_DISK.copies), "{targets:?}");
    }

    fn reconcile_all(&mut self) {
        let live: Vec<u32> = self.nodes.keys().copied().filter(|node| self.is_live(*node)).collect();
        let records = self.chunks();
        for node in live {
            let replicas: Vec<ReplicaReport> = self.disks[&node]
                .replicas
                .keys()
                .map(|id| ReplicaReport {
                    chunk: *id,
                    length: LENGTH,
                    sealed: true,
                    ..ReplicaReport::default()
                })
                .collect();
            let mine: BTreeMap<u64, Chunk> = records
                .iter()
                .filter(|(id, chunk)| {
                    let holders = chunk.replicas.iter().chain(&chunk.pending_deletion);
                    self.disks[&node].replicas.contains_key(id) || holders.clone().any(|at| *at == node)
                })
                .map(|(id, chunk)| (*id, chunk.clone()))
                .collect();
            let slice = InventorySlice {
                node,
                first: 0,
                next: 0,
                replicas: &replicas,
                records: &mine,
                next_chunk: u64::MAX,
                is_bad: &|chunk, node| self.known_bad.contains(&(chunk, node)),
                is_confirmed: &|_, _| true,
            };
            let actions = reconcile(&slice, &self.nodes).actions;
            for action in actions {
                self.act(node, action);
            }
        }
    }

    fn act(&mut self, node: u32, action: Action) {
        let chunk = action.chunk();
        if self.in_flight.has(chunk, node) {
            return;
        }
        match action {
            Action::Check { .. } => match self.disks[&node].replicas.get(&chunk) {
                Some(&WHOLE) => {
                    drop(self.propose(0, Op::AddReplica(AddReplica { chunk, node, ..Default::default() })))
                }
                _ => drop(self.known_bad.insert((chunk, node))),
            },
            Action::Drop { .. } => {
                self.propose(
                    0,
                    Op::MarkReplicaForDeletion(MarkReplicaForDeletion { chunk, node, bad: false }),
                );
            }
            Action::Delete { .. } => panic!("no chunk of this model is purged"),
            // Every chunk is evaluated again at every tick.
            Action::Review { .. } => {}
            Action::Forget { .. } => {
                self.propose(0, Op::ReplicaDeleted(ReplicaDeleted { chunk, node }));
            }
        }
    }

    fn remove_replicas(&mut self) {
        let removals: Vec<_> =
            self.queue.removals(0).map(|(id, problem)| (id, problem.actions.clone())).collect();
        for (chunk, actions) in removals {
            if self.in_flight.targets_of(chunk).next().is_some() {
                continue;
            }
            if let Some(node) = actions.drop_bad {
                self.propose(
                    0,
                    Op::MarkReplicaForDeletion(MarkReplicaForDeletion { chunk, node, bad: true }),
                );
                self.known_bad.remove(&(chunk, node));
            }
            if let Some(node) = actions.surplus {
                self.propose(
                    0,
                    Op::MarkReplicaForDeletion(MarkReplicaForDeletion { chunk, node, bad: false }),
                );
            }
            actions.delete.iter().for_each(|node| self.delete(chunk, *node));
        }
    }

    fn delete(&mut self, chunk: u64, node: u32) {
        if !self.is_live(node) {
            return;
        }
        let record = self.chunk(chunk);
        assert!(record.pending_deletion.contains(&node), "deleted while it is counted on");
        for block in (0..3).filter(|block| self.good(node, chunk) & 1 << block != 0) {
            assert!(
                self.holders(chunk, block, None) > 0,
                "the last good block {block} of {chunk} was deleted"
            );
        }
        self.disks.get_mut(&node).unwrap().replicas.remove(&chunk);
        self.propose(0, Op::ReplicaDeleted(ReplicaDeleted { chunk, node }));
    }

    fn copies_of(&self, id: u64) -> Vec<Copy> {
        let copy = |target| Copy { chunk: id, length: LENGTH, target, ..Copy::default() };
        self.in_flight.targets_of(id).map(copy).collect()
    }

    fn finish_copy(&mut self, copy: Copy) {
        let Some(copy) = self.in_flight.end(copy.chunk, copy.target) else { return };
        self.scheduler.end(TaskId::Replica(copy.chunk, copy.target));
        let live = copy.sources.iter().copied().filter(|source| self.is_live(*source));
        let blocks = live.fold(0, |blocks, source| blocks | self.good(source, copy.chunk));
        // A replica that could not be read whole is known to be bad from then on.
        for source in &copy.sources {
            if self.is_live(*source) && self.good(*source, copy.chunk) != WHOLE {
                self.known_bad.insert((copy.chunk, *source));
            }
        }
        if self.failing > 0 || blocks != WHOLE || !self.is_live(copy.target) {
            self.failing = self.failing.saturating_sub(1);
            self.backoff.fail(copy.chunk, copy.target, self.now_ms);
            return;
        }
        self.disks.get_mut(&copy.target).unwrap().replicas.insert(copy.chunk, WHOLE);
        self.known_bad.remove(&(copy.chunk, copy.target));
        let storage_class = self.put_on_class(copy.chunk, copy.target, copy.class).number();
        self.propose(
            0,
            Op::AddReplica(AddReplica {
                chunk: copy.chunk,
                node: copy.target,
                storage_class,
                ..Default::default()
            }),
        );
        self.backoff.clear(copy.chunk, copy.target);
    }

    fn heal(&mut self) {
        self.failing = 0;
        let all: Vec<u32> = self.nodes.keys().copied().collect();
        all.iter().for_each(|node| self.set_liveness(*node, Liveness::Live));
        (0..100).for_each(|_| self.tick());
        self.scrub();
        (0..100).for_each(|_| self.tick());
    }

    /// Reads every replica, and reports the corrupt ones as bad.
    fn scrub(&mut self) {
        for (node, disk) in &self.disks {
            let corrupt = disk.replicas.iter().filter(|(_, good)| **good != WHOLE);
            self.known_bad.extend(corrupt.map(|(chunk, _)| (*chunk, *node)));
        }
    }

    fn assert_whole(&self, wanted: usize) {
        let staying = self.nodes.values().filter(|node| node.admin == AdminState::Normal).count();
        for (id, chunk) in self.chunks() {
            assert_eq!(chunk.state(), ChunkState::Sealed);
            let good = chunk
                .replicas
                .iter()
                .filter(|node| self.nodes[node].admin == AdminState::Normal)
                .filter(|node| self.good(**node, id) == WHOLE)
                .count();
            assert_eq!(good, wanted.min(staying), "chunk {id}: {chunk:?}");
            assert!(chunk.pending_deletion.is_empty(), "chunk {id}: {chunk:?}");
        }
        assert_eq!(self.in_flight.total(), 0);
    }
}

fn event(nodes: u32, chunks: u64) -> impl Strategy<Value = Event> {
    let node = 1..=nodes;
    prop_oneof![
        3 => node.clone().prop_map(Event::Kill),
        2 => node.clone().prop_map(Event::Suspect),
        3 => node.clone().prop_map(Event::Return),
        1 => node.clone().prop_map(Event::Wipe),
        2 => (node.clone(), 1..=chunks, 0..3u8).prop_map(|(node, chunk, block)| Event::Corrupt(node, chunk, block)),
        1 => (1u8..20).prop_map(Event::Fail),
        6 => (1u8..6).prop_map(Event::Run),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn every_chunk_ends_at_the_wanted_replicas_whatever_happened(
        events in prop::collection::vec(event(6, 12), 1..40),
        leaving in prop::option::of(1u32..=6),
    ) {
        let mut cluster = Cluster::new(6, 12, 3);
        cluster.apply_event(&Event::Run(2));
        for event in &events {
            cluster.apply_event(event);
        }
        if let Some(node) = leaving {
            cluster.apply_event(&Event::Leave(node));
        }
        cluster.heal();
        cluster.assert_whole(3);
    }
}

#[test]
fn a_dead_node_is_made_up_for_and_its_return_is_tidied_up() {
    let mut cluster = Cluster::new(5, 30, 3);
    cluster.apply_event(&Event::Kill(1));
    cluster.apply_event(&Event::Run(60));
    for chunk in cluster.chunks().values() {
        let live = chunk.replicas.iter().filter(|node| **node != 1).count();
        assert!(live >= 3, "{chunk:?}");
    }
    cluster.apply_event(&Event::Return(1));
    cluster.heal();
    cluster.assert_whole(3);
}

#[test]
fn as_many_nodes_as_replicas_heal_in_place() {
    let mut cluster = Cluster::new(3, 10, 3);
    cluster.apply_event(&Event::Wipe(2));
    cluster.apply_event(&Event::Corrupt(1, 4, 2));
    cluster.heal();
    cluster.assert_whole(3);
}

#[test]
fn replicas_damaged_in_different_places_are_put_together() {
    for nodes in [3, 4, 6] {
        let mut cluster = Cluster::new(nodes, 4, 3);
        for id in 1..=4 {
            for (block, node) in (0..).zip(cluster.chunk(id).replicas) {
                cluster.apply_event(&Event::Corrupt(node, id, block));
            }
        }
        cluster.scrub();
        assert!(cluster.known_bad.len() == 12, "none is whole");
        cluster.heal();
        cluster.assert_whole(3);
    }
}

#[test]
fn a_leaving_node_is_emptied() {
    let mut cluster = Cluster::new(5, 20, 3);
    cluster.apply_event(&Event::Leave(2));
    cluster.heal();
    cluster.assert_whole(3);
    assert!(cluster.chunks().values().all(|chunk| !chunk.replicas.contains(&2)));
    assert!(cluster.disks[&2].replicas.is_empty());
}

#[test]
fn fewer_nodes_than_wanted_replicas_is_no_storm() {
    let mut cluster = Cluster::new(2, 10, 3);
    cluster.apply_event(&Event::Run(10));
    assert_eq!(cluster.in_flight.total(), 0);
    assert_eq!(cluster.queue.totals().under_replicated, 10);
    cluster.add_node(3);
    cluster.heal();
    cluster.assert_whole(3);
}
