//! Moves replicas to their storage class, with the budget that repair leaves ([`cairn_planner::class_moves`] plans).
//!
//! A scan brings the chunks whose records do not show their classes as met, and pauses while the queue has enough work. A
//! chunk leaves the queue with each order, and returns when its changed record is read. Chunks that cannot move take no
//! place in it, and the more of them a pass finds, the later the next one begins.

use std::collections::{BTreeMap, BTreeSet};

use cairn_planner::Nodes;
use cairn_planner::chunk_health::{ChunkView, Obstacle};
use cairn_planner::class_moves::{Step, plan_copy, takes};
use cairn_planner::displacement::Pressure;
use cairn_planner::repair::Copy;
use cairn_planner::repair_queue::RepairQueue;
use cairn_planner::scheduler::{Role, Work};
use cairn_planner::trash::{Claim, Place};
use cairn_proto::fs::Liveness;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ErrorCode};

use super::{order_move, order_relocation};
use crate::replication::datanodes::orders::{OrderKind, PendingOrder, SEALS_PER_NODE, doubts_sources};
use crate::replication::datanodes::replicas::{CHUNKS_PER_ROUND, Replicas};
use crate::replication::scans::reading::ScannedRange;

/// Maximum number of queued chunks. The scan pauses at half of it.
const MAX_QUEUED: usize = 8192;
/// Time after which a chunk whose datanodes stay busy makes room for others, in milliseconds.
const TURN_MS: u64 = 60_000;
/// Interval between two passes for each chunk that could not move, in milliseconds.
const REST_PER_CHUNK_MS: u64 = 20;
/// The same if further chunks have been listed since.
const SHORT_REST_PER_CHUNK_MS: u64 = 1;

/// Numbers of chunks that cannot move to one class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Blocked {
    /// The class is full.
    pub lack_space: u64,
    /// It is on too few live datanodes, hosts or racks.
    pub lack_datanodes: u64,
}

/// What a pass of the scan has found.
#[derive(Debug, Default)]
struct Pass {
    /// The [`openings`] at its start.
    openings: Vec<(u32, StorageClass)>,
    /// Number of chunks that it has not queued.
    idle: u64,
    /// Of those, the ones that only snapshots have, and that find no room.
    parked: u64,
    blocked: BTreeMap<StorageClass, Blocked>,
}

#[derive(Debug)]
struct Queued {
    chunk: ChunkView,
    step: Step,
    since_ms: u64,
}

/// Chunks that can come closer to their classes.
#[derive(Debug, Default)]
pub struct ClassMoves {
    queue: BTreeMap<u64, Queued>,
    /// Chunk id from which the next round goes through the queue.
    from: u64,
    /// The blocked chunks of files among those that were read in this round.
    obstacles: BTreeMap<u64, (StorageClass, Obstacle)>,
    /// The same of snapshots.
    parked: BTreeSet<u64>,
    current: Pass,
    last: Pass,
    /// What the last pass means for the data of snapshots.
    pub pressure: Pressure,
}

impl ClassMoves {
    /// Returns the chunks that could not move in the last pass, by the class that they lack.
    pub fn blocked(&self) -> &BTreeMap<StorageClass, Blocked> {
        &self.last.blocked
    }

    /// Returns the number of chunks of snapshots that stayed off their class in the last pass. Nobody waits for them.
    pub fn parked(&self) -> u64 {
        self.last.parked
    }

    /// Returns the class on which a chunk that was just read finds no room.
    pub fn full_class_of(&self, id: u64) -> Option<StorageClass> {
        self.obstacles.get(&id).filter(|(_, obstacle)| *obstacle == Obstacle::Space).map(|(class, _)| *class)
    }

    /// Follows a record that was just read. `chunk` is `None` if it is not to move now.
    pub fn update(&mut self, id: u64, chunk: Option<&ChunkView>, nodes: &Nodes, now_ms: u64) {
        let since_ms = self.queue.remove(&id).map_or(now_ms, |queued| queued.since_ms);
        let Some(chunk) = chunk else { return };
        match self.pressure.next_step(chunk, nodes) {
            Some(Step::Blocked(class, obstacle)) if chunk.claim == Claim::Files => {
                self.obstacles.insert(id, (class, obstacle));
            }
            Some(Step::Blocked(..)) if chunk.claim == Claim::Snapshots => {
                self.parked.insert(id);
            }
            Some(Step::Blocked(..)) => {}
            // Its classes are still learned, so that it can give way on them.
            Some(Step::Relocate(..) | Step::Copy(_)) if chunk.claim == Claim::Trash => {}
            Some(step) if self.queue.len() < MAX_QUEUED => {
                self.queue.insert(id, Queued { chunk: chunk.clone(), step, since_ms });
            }
            _ => {}
        }
    }

    /// Returns the least interval between two passes over the `listed` chunks; `None` while the scan pauses.
    pub fn scan_interval_ms(&mut self, listed: u64, nodes: &Nodes, chunk_size: u64) -> Option<u64> {
        if listed == 0 {
            self.current = Pass::default();
            self.end_pass(chunk_size);
        }
        if listed == 0 || self.queue.len() >= MAX_QUEUED / 2 {
            return None;
        }
        if self.last.idle == 0 || self.last.openings != openings(nodes, chunk_size) {
            return Some(0);
        }
        let rest_ms = if listed == self.last.idle { REST_PER_CHUNK_MS } else { SHORT_REST_PER_CHUNK_MS };
        Some(self.last.idle.min(listed).saturating_mul(rest_ms))
    }

    /// Counts a range that the scan has passed in this round.
    pub fn scanned(&mut self, range: &ScannedRange, nodes: &Nodes, chunk_size: u64) {
        if range.from == 0 {
            self.current.openings = openings(nodes, chunk_size);
        }
        self.current.idle += range.ids.iter().filter(|id| !self.queue.contains_key(*id)).count() as u64;
        self.current.parked += range.ids.iter().filter(|id| self.parked.contains(*id)).count() as u64;

        // A datanode that has yet to report to this leader may have room.
        if nodes.values().all(|node| node.liveness != Liveness::Unknown) {
            for (class, obstacle) in range.ids.iter().filter_map(|id| self.obstacles.get(id)) {
                let blocked = self.current.blocked.entry(*class).or_default();
                match obstacle {
                    Obstacle::Space => blocked.lack_space += 1,
                    Obstacle::Datanodes => blocked.lack_datanodes += 1,
                }
            }
        }

        if range.next == 0 {
            self.end_pass(chunk_size);
        }
    }

    fn end_pass(&mut self, chunk_size: u64) {
        self.last = std::mem::take(&mut self.current);
        let short = self.last.blocked.iter().filter(|(_, blocked)| blocked.lack_space > 0);
        self.pressure.set_short(short.map(|(class, _)| *class), chunk_size);
    }

    /// Orders the steps that the scheduler admits, and ends the round.
    pub fn step(&mut self, replicas: &mut Replicas, repairs: &RepairQueue, now_ms: u64) {
        self.obstacles.clear();
        self.parked.clear();
        self.pressure.prune(now_ms);

        let in_turn = self.queue.range(self.from..).chain(self.queue.range(..self.from));
        let ids: Vec<u64> = in_turn.map(|(id, _)| *id).take(CHUNKS_PER_ROUND).collect();
        self.from = ids.last().map_or(0, |last| last + 1);

        for id in ids {
            let (queued, pressure) = (&self.queue[&id], &mut self.pressure);
            let is_done = is_settled(replicas, repairs, id, &queued.chunk)
                && match queued.step {
                    Step::Learn => learn(replicas, id, &queued.chunk, now_ms),
                    Step::Relocate(node, class) => {
                        relocate(replicas, pressure, id, queued, Place { node, class }, now_ms)
                    }
                    Step::Copy(class) => copy(replicas, pressure, id, queued, class, now_ms),
                    Step::Blocked(..) => true,
                };
            if is_done || now_ms >= queued.since_ms + TURN_MS {
                self.queue.remove(&id);
            }
        }
    }
}

/// Lists the datanodes that can take a full chunk, each with the classes on which it can.
fn openings(nodes: &Nodes, chunk_size: u64) -> Vec<(u32, StorageClass)> {
    let mut openings = Vec::new();
    for (id, node) in nodes {
        let classes = node.classes.iter().map(|space| space.class).chain([StorageClass::NONE]);
        openings.extend(classes.filter(|class| takes(node, *class, chunk_size)).map(|class| (*id, class)));
    }
    openings
}

/// Whether nothing is about to change the chunk's replicas, or the places of its stripe: two parts could meet on one host.
pub(super) fn is_settled(replicas: &Replicas, repairs: &RepairQueue, id: u64, chunk: &ChunkView) -> bool {
    let is_moving = |part: &u64| {
        replicas.in_flight.targets_of(*part).next().is_some()
            || replicas.rechecks.contains(part)
            || repairs.get(*part).is_some_and(|problem| problem.actions.surplus.is_some())
    };
    !is_moving(&id)
        && !replicas.learned_classes.has(id)
        && !chunk.replicas.iter().any(|node| replicas.is_busy(id, *node))
        && !chunk.stripe.iter().flat_map(|stripe| &stripe.chunks).any(is_moving)
}

/// Asks for the classes that the record lacks. Returns false if the chunk has to wait.
fn learn(replicas: &mut Replicas, id: u64, chunk: &ChunkView, now_ms: u64) -> bool {
    let unknown = chunk
        .replicas
        .iter()
        .copied()
        .filter(|node| chunk.class_on(*node).is_none() && !chunk.bad.contains(node));
    let is_busy =
        |node: u32| replicas.orders.seals(node) >= replicas.registry.order_limit(node, SEALS_PER_NODE);
    if replicas.learned_classes.has_backlog() || unknown.clone().any(is_busy) {
        return false;
    }

    for node in unknown {
        let Some(entry) = replicas.registry.datanodes.get(&node).filter(|entry| entry.stream.is_some())
        else {
            continue;
        };
        if entry.class_digest == 0 {
            // None of its disks has a class.
            replicas.learned_classes.insert(id, node, StorageClass::NONE);
        } else if !replicas.copy_failures.is_delayed(id, node, now_ms) {
            replicas.send(node, id, OrderKind::Relocate { class: StorageClass::NONE, length: 0 }, 0, now_ms);
        }
    }
    true
}

/// Orders a move within a datanode. Returns false if the chunk has to wait.
fn relocate(
    replicas: &mut Replicas,
    pressure: &mut Pressure,
    id: u64,
    queued: &Queued,
    to: Place,
    now_ms: u64,
) -> bool {
    let node = to.node;
    if ![Role::Source, Role::Target]
        .into_iter()
        .all(|role| replicas.scheduler.admits(Work::Balance, role, node))
    {
        return false;
    }

    let length = queued.chunk.length;
    if confirm(replicas, pressure, id, queued)
        && !replicas.copy_failures.is_delayed(id, node, now_ms)
        && order_relocation(replicas, id, to, length, now_ms)
    {
        pressure.note_arrival(to, length);
    }
    true
}

/// Orders a copy to another datanode. Returns false if the chunk has to wait.
fn copy(
    replicas: &mut Replicas,
    pressure: &mut Pressure,
    id: u64,
    queued: &Queued,
    class: StorageClass,
    now_ms: u64,
) -> bool {
    let nodes = &replicas.registry.nodes;
    let may_enter = |node: u32| pressure.admits(&queued.chunk, nodes, Place { node, class });
    let may_send = |node: u32| replicas.scheduler.admits(Work::Balance, Role::Source, node);
    let may_receive = |node: u32| {
        replicas.scheduler.admits(Work::Balance, Role::Target, node)
            && !replicas.is_busy(id, node)
            && !replicas.copy_failures.is_delayed(id, node, now_ms)
            && may_enter(node)
    };
    let Some(copy) = plan_copy(id, &queued.chunk, nodes, class, rand::random(), &may_send, &may_receive)
    else {
        // It does not wait for a class that has filled up meanwhile.
        return !nodes.iter().any(|(to, node)| takes(node, class, queued.chunk.length) && may_enter(*to));
    };

    let Copy { target, length, .. } = copy;
    let source = copy.sources[0];
    if confirm(replicas, pressure, id, queued) && order_move(replicas, copy, source, now_ms) {
        tracing::debug!(chunk = id, target, %class, length, "copy to a storage class ordered");
        pressure.note_arrival(Place { node: target, class }, length);
        replicas.registry.promise(target, class, length);
    }
    true
}

/// Returns whether a queued step is still right for the datanodes as they are now. If not, the chunk is read again.
fn confirm(replicas: &mut Replicas, pressure: &Pressure, id: u64, queued: &Queued) -> bool {
    let is_right = pressure.next_step(&queued.chunk, &replicas.registry.nodes) == Some(queued.step);
    if !is_right {
        replicas.recheck(id);
    }
    is_right
}

impl Replicas {
    /// Processes the answer to a relocation to `class`. `record` is the chunk's current record.
    pub fn relocation_done(
        &mut self,
        order: &PendingOrder,
        class: StorageClass,
        error: Option<Error>,
        record: Option<&Chunk>,
        now_ms: u64,
    ) {
        let PendingOrder { chunk, node, .. } = *order;
        self.recheck(chunk);
        let Some(error) = error else { return };
        self.copy_failures.fail(chunk, node, now_ms);

        if error.code == ErrorCode::DiskFull {
            self.registry.class_refused(node, class, now_ms);
        } else if let Some(record) = record {
            tracing::warn!(chunk, node, %class, %error, "relocating a replica failed; retrying");
            if doubts_sources(error.code) {
                self.queue_check(node, chunk, record.length, now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_planner::{ClassSpace, Node};

    use super::*;

    #[test]
    fn blocked_chunks_are_only_counted_and_the_scan_rests_until_something_changes() {
        let full = ClassSpace { class: StorageClass::SSD, available: 1 << 40, ..ClassSpace::default() };
        let node =
            Node { liveness: Liveness::Live, available: 1 << 40, classes: vec![full], ..Node::default() };
        let mut nodes = Nodes::from([(1, node)]);
        let chunk = ChunkView {
            wanted: 1,
            live: true,
            replicas: vec![1],
            classes: "ssd".parse().unwrap(),
            replica_classes: vec![(1, StorageClass::HDD)],
            ..ChunkView::default()
        };

        let mut moves = ClassMoves::default();
        (1..=100).for_each(|id| moves.update(id, Some(&chunk), &nodes, 0));
        moves.scanned(&ScannedRange { from: 0, next: 0, ids: (1..=100).collect() }, &nodes, 1);
        assert!(moves.queue.is_empty());
        assert_eq!(moves.blocked()[&StorageClass::SSD], Blocked { lack_space: 100, lack_datanodes: 0 });
        assert_eq!(moves.scan_interval_ms(100, &nodes, 1), Some(100 * REST_PER_CHUNK_MS));
        assert_eq!(moves.scan_interval_ms(101, &nodes, 1), Some(100 * SHORT_REST_PER_CHUNK_MS));

        nodes.get_mut(&1).unwrap().classes[0].best_room = 1 << 40;
        assert_eq!(moves.scan_interval_ms(100, &nodes, 1), Some(0));
        assert_eq!(moves.scan_interval_ms(0, &nodes, 1), None);
        assert!(moves.blocked().is_empty());
    }
}
