//! Jobs that move healthy replicas, with the budget that repair leaves.
//!
//! A move is a copy ([`order_move`]), after which repair removes the replica that has become surplus. Each reason to move is a job
//! in [`Moves`]: [`class_moves`] for storage classes, which [`aging`] changes, [`displacements`] for snapshots on a full class,
//! and [`balancer`] for full datanodes. Decommissioning needs no job: to repair, the replicas on a leaving datanode do not count.
//!
//! A job asks for its chunks in `round/request.rs`, orders copies in [`Moves::step`], and names the replica that is to go in
//! [`Moves::source_of`].

pub mod aging;
mod balancer;
mod class_moves;
mod displacements;

use cairn_planner::chunk_health::ChunkView;
use cairn_planner::repair::Copy;
use cairn_planner::repair_queue::RepairQueue;
use cairn_planner::scheduler::{Task, TaskId, Work};
use cairn_planner::trash::Place;
use cairn_proto::store::{Chunk, Meta};

use self::aging::Reviews;
use self::balancer::Balancer;
pub use self::class_moves::Blocked;
use self::class_moves::ClassMoves;
use self::displacements::Displacements;
use crate::replication::datanodes::orders::OrderKind;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::now::Now;
use crate::replication::scans::reading::Reading;
use crate::replication::space::compaction::Compactor;
use crate::replication::space::stripes::Stripes;

/// The state of the jobs that move replicas.
#[derive(Debug, Default)]
pub struct Moves {
    pub reviews: Reviews,
    pub class_moves: ClassMoves,
    pub displacements: Displacements,
    pub balancer: Balancer,
}

/// A sealed chunk that was just read.
#[derive(Debug, Clone, Copy)]
pub struct SealedChunk<'a> {
    pub record: &'a Chunk,
    pub view: &'a ChunkView,
}

impl Moves {
    /// Decides whether a chunk that was just read is to move. `chunk` is `None` if it is open or gone.
    pub fn update(
        &mut self,
        replicas: &Replicas,
        meta: &Meta,
        stripes: &Stripes,
        id: u64,
        chunk: Option<SealedChunk<'_>>,
        now: Now,
    ) {
        // A move would be in vain just before a stripe replaces the replicas, or a review their classes.
        let may_move = |SealedChunk { record, .. }: &SealedChunk<'_>| {
            record.classes.is_some()
                && !record.blake3.is_empty()
                && !stripes.expects_stripe(id, record, now.ms)
                && !aging::expects_new_classes(&replicas.settings, meta, record, now.ns)
        };
        let (chunk, nodes) = (chunk.filter(may_move), &replicas.registry.nodes);
        self.class_moves.update(id, chunk.map(|chunk| chunk.view), nodes, now.ms);

        // Only a survey tells that the files of a chunk, or of its stripe, are in the trash.
        let is_claim_sure = |SealedChunk { record, .. }: &SealedChunk<'_>| {
            !replicas.trash.has_shrunk() || (record.live_bytes == 0 && record.stripe.is_none())
        };
        let view = chunk.filter(is_claim_sure).map(|chunk| chunk.view);
        self.displacements.update(id, view, &self.class_moves.pressure, nodes);
    }

    /// Returns the datanode that is to give up its replica after a move. Without one, repair chooses by placement and class.
    pub fn source_of(&self, chunk: u64) -> Option<u32> {
        self.displacements.source_of(chunk).or_else(|| self.balancer.source_of(chunk))
    }

    /// Orders the moves that the scheduler admits.
    pub fn step(
        &mut self,
        replicas: &mut Replicas,
        queue: &RepairQueue,
        compactor: &Compactor,
        read: &Reading,
        now_ms: u64,
    ) {
        // Classes first: they change how full the datanodes are.
        self.class_moves.step(replicas, queue, now_ms);
        self.displacements.step(replicas, queue, &mut self.class_moves.pressure, now_ms);
        self.balancer.step(replicas, compactor, &read.move_candidates, &read.records, now_ms);
    }
}

/// Orders the copy of a move, and charges it to `source` and the target. Returns whether the order was sent.
fn order_move(replicas: &mut Replicas, copy: Copy, source: u32, now_ms: u64) -> bool {
    let Copy { chunk, target, length, .. } = copy;
    if !replicas.send(target, chunk, OrderKind::Copy(copy.clone()), length, now_ms) {
        return false;
    }

    let task = Task::transfer(Work::Balance, source, target, length);
    replicas.scheduler.start(TaskId::Replica(chunk, target), task);
    replicas.in_flight.start(copy);
    true
}

/// Orders the move of a replica to another class of its datanode. Returns whether the order was sent.
fn order_relocation(replicas: &mut Replicas, id: u64, to: Place, length: u64, now_ms: u64) -> bool {
    let Place { node, class } = to;
    if !replicas.send(node, id, OrderKind::Relocate { class, length }, length, now_ms) {
        return false;
    }

    tracing::debug!(chunk = id, node, %class, length, "relocation ordered");
    replicas.scheduler.start(TaskId::Replica(id, node), Task::transfer(Work::Balance, node, node, length));
    replicas.registry.promise(node, class, length);
    true
}
