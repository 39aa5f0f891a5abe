//! Moves data that only snapshots have off a storage class on which files lack room ([`cairn_planner::displacement`] plans).
//!
//! A scan brings these chunks while that is so. They are not queued: a file can get bytes of a chunk at any time, so an order
//! follows only a record of the same round.

use std::collections::BTreeMap;

use cairn_planner::Nodes;
use cairn_planner::chunk_health::ChunkView;
use cairn_planner::displacement::{Displacement, Pressure};
use cairn_planner::repair::Copy;
use cairn_planner::repair_queue::RepairQueue;
use cairn_planner::scheduler::{Role, Work};
use cairn_planner::trash::Claim;

use super::class_moves::is_settled;
use super::{order_move, order_relocation};
use crate::replication::datanodes::replicas::{CHUNKS_PER_ROUND, Replicas};
use crate::replication::scans::reading::ScannedRange;

/// Interval after a pass that has moved nothing, for each chunk that it has read, in milliseconds.
const REST_PER_CHUNK_MS: u64 = 2;

/// A displacement to another datanode, until the old replica is dropped.
#[derive(Debug, Clone, Copy)]
struct Copying {
    from: u32,
    to: u32,
    /// The log records the new replica.
    has_arrived: bool,
}

/// The chunks that are in the way, and those that are leaving.
#[derive(Debug, Default)]
pub struct Displacements {
    /// Of those that were read in this round.
    candidates: BTreeMap<u64, ChunkView>,
    copying: BTreeMap<u64, Copying>,
    /// Numbers of chunks that the present pass has read, and the one before.
    passed: u64,
    last_passed: u64,
    /// A replica has moved since the last pass began.
    has_moved: bool,
}

impl Displacements {
    /// Follows a record that was just read. `chunk` is `None` if it is not to move now.
    pub fn update(&mut self, id: u64, chunk: Option<&ChunkView>, pressure: &Pressure, nodes: &Nodes) {
        let Some(chunk) = chunk.filter(|chunk| chunk.claim == Claim::Snapshots) else {
            self.copying.remove(&id);
            return;
        };

        if let Some(copying) = self.copying.get_mut(&id) {
            copying.has_arrived = chunk.replicas.contains(&copying.to);
            if !chunk.replicas.contains(&copying.from) {
                self.copying.remove(&id);
            }
        }
        if self.candidates.len() < CHUNKS_PER_ROUND && pressure.in_the_way(chunk, nodes).next().is_some() {
            self.candidates.insert(id, chunk.clone());
        }
    }

    /// Returns the datanode that a chunk is leaving. Repair would drop the new replica, which is on the wrong class.
    pub fn source_of(&self, chunk: u64) -> Option<u32> {
        self.copying.get(&chunk).map(|copying| copying.from)
    }

    /// Returns the least interval between two passes.
    pub fn scan_interval_ms(&self) -> u64 {
        if self.has_moved { 0 } else { self.last_passed * REST_PER_CHUNK_MS }
    }

    /// Counts a range that the scan has passed in this round.
    pub fn scanned(&mut self, range: &ScannedRange) {
        if range.from == 0 {
            self.has_moved = false;
        }
        self.passed += range.ids.len() as u64;
        if range.next == 0 {
            self.last_passed = std::mem::take(&mut self.passed);
        }
    }

    /// Orders the displacements that the scheduler admits, and ends the round.
    pub fn step(
        &mut self,
        replicas: &mut Replicas,
        repairs: &RepairQueue,
        pressure: &mut Pressure,
        now_ms: u64,
    ) {
        self.copying.retain(|id, copying| copying.has_arrived || replicas.in_flight.has(*id, copying.to));

        for (id, chunk) in std::mem::take(&mut self.candidates) {
            let may_send = |node: u32| replicas.scheduler.admits(Work::Balance, Role::Source, node);
            let may_receive = |node: u32| {
                replicas.scheduler.admits(Work::Balance, Role::Target, node)
                    && !replicas.is_busy(id, node)
                    && !replicas.copy_failures.is_delayed(id, node, now_ms)
            };

            if is_settled(replicas, repairs, id, &chunk)
                && let Some(planned) =
                    pressure.plan(&chunk, &replicas.registry.nodes, &may_send, &may_receive)
                && self.order(replicas, id, &chunk, planned, now_ms)
            {
                tracing::debug!(chunk = id, ?planned, "data of snapshots makes room for files");
                pressure.note_arrival(planned.to, chunk.length);
                self.has_moved = true;
            }
        }
    }

    /// Returns whether the order was sent.
    fn order(
        &mut self,
        replicas: &mut Replicas,
        id: u64,
        chunk: &ChunkView,
        Displacement { from, to }: Displacement,
        now_ms: u64,
    ) -> bool {
        if to.node == from {
            return order_relocation(replicas, id, to, chunk.length, now_ms);
        }

        let mut sources = chunk.sources(&replicas.registry.nodes);
        sources.sort_by_key(|node| *node != from);
        let copy = Copy {
            chunk: id,
            length: chunk.length,
            target: to.node,
            sources,
            blake3: chunk.blake3.clone(),
            replaces: false,
            class: to.class,
        };
        if !order_move(replicas, copy, from, now_ms) {
            return false;
        }

        replicas.registry.promise(to.node, to.class, chunk.length);
        self.copying.insert(id, Copying { from, to: to.node, has_arrived: false });
        true
    }
}
