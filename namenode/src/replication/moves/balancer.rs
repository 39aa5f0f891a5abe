//! Moves replicas from full datanodes to empty ones, while an operator requests it.
//!
//! The operator's command repeats its request every second, with threshold and rate; without requests the
//! leader soon stops. So a change of leaders costs nothing, and balancing ends with the command.

use std::collections::BTreeMap;

use cairn_planner::balance::{Partners, Pools, Scope};
use cairn_planner::chunk_health::ChunkView;
use cairn_planner::placement::Target;
use cairn_planner::repair::Copy;
use cairn_planner::scheduler::TransferLimiter;
use cairn_planner::scheduler::{Role, Work};
use cairn_planner::{Nodes, space};
use cairn_proto::control::{BalanceReply, BalanceRequest};
use cairn_proto::fs::{ChunkState, SpaceStep};
use cairn_proto::sort::SharedSort;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Chunk;

use super::order_move;
use crate::replication::datanodes::orders::{OrderKind, SEALS_PER_NODE};
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::scans::reading::{Records, ScannedRange};
use crate::replication::space::compaction::Compactor;

/// Time for which one request is valid, in milliseconds.
const LEASE_MS: u64 = 10_000;
/// Time after its copy at which an unfinished move is forgotten, in milliseconds.
const MOVE_TIMEOUT_MS: u64 = 600_000;

/// Maximum number of sources whose chunks one round reads, and of chunks of each.
const READS_PER_ROUND: (usize, usize) = (16, 128);
/// Maximum number of replicas whose class one source is asked for at a time. These queries share the limit of seals.
const MAX_CLASS_QUERIES: usize = SEALS_PER_NODE / 2;

/// The current request, and the moves in flight.
#[derive(Debug, Default)]
pub struct Balancer {
    threshold: u32,
    scope: Scope,
    partners: Partners,
    bytes_per_second: u64,
    until_ms: u64,
    budget: TransferLimiter,
    moves: BTreeMap<u64, Move>,
    moved_chunks: u64,
    moved_bytes: u64,
    /// By source.
    searches: BTreeMap<u32, Search>,
    /// The source with which the next round begins.
    turn: usize,
}

/// The search for chunks to move among those of one datanode.
#[derive(Debug, Default)]
struct Search {
    /// The chunk id to continue from.
    from: u64,
    found_one: bool,
    /// All its chunks were considered, and none could be moved.
    is_stuck: bool,
    /// The next chunks whose class the datanode was asked for, with its answers. Records have none without a class policy.
    classes: BTreeMap<u64, Option<StorageClass>>,
}

impl Search {
    /// Asks the source for the classes of its replicas of these chunks.
    fn query_classes(
        &mut self,
        replicas: &mut Replicas,
        source: u32,
        chunks: impl Iterator<Item = u64>,
        now_ms: u64,
    ) {
        for chunk in chunks.take(MAX_CLASS_QUERIES) {
            let query = OrderKind::Relocate { class: StorageClass::NONE, length: 0 };
            let is_due = !self.classes.contains_key(&chunk) && !replicas.is_busy(chunk, source);
            if is_due && replicas.send(source, chunk, query, 0, now_ms) {
                self.classes.insert(chunk, None);
            }
        }
    }
}

#[derive(Debug)]
struct Move {
    from: u32,
    to: u32,
    class: StorageClass,
    length: u64,
    since_ms: u64,
    /// The log records the new replica.
    arrived: bool,
}

impl Balancer {
    /// Updates the moves from a chunk record that was just read.
    pub fn update(&mut self, id: u64, record: Option<&Chunk>) {
        let Some(moving) = self.moves.get_mut(&id) else { return };
        let Some(record) = record else {
            self.moves.remove(&id);
            return;
        };
        moving.arrived |= record.replicas.contains(&moving.to);
        if !record.replicas.contains(&moving.from) && !record.pending_deletion.contains(&moving.from) {
            if moving.arrived {
                self.moved_chunks += 1;
                self.moved_bytes += moving.length;
            }
            self.moves.remove(&id);
        }
    }

    /// Takes the class that a datanode has reported for its replica, if the search has asked for it.
    pub fn class_reported(&mut self, chunk: u64, node: u32, class: u64) {
        if let Some(answer) = self.searches.get_mut(&node).and_then(|search| search.classes.get_mut(&chunk)) {
            *answer = Some(StorageClass::from_number(class));
        }
    }

    /// Returns the datanode that a chunk is being moved from, and whose replica becomes surplus.
    pub fn source_of(&self, chunk: u64) -> Option<u32> {
        self.moves.get(&chunk).map(|moving| moving.from)
    }

    /// Whether the last request is still valid.
    pub fn is_active(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms
    }

    /// Returns the pools after the moves in flight.
    fn pools(&self, nodes: &Nodes) -> Pools {
        let leaving =
            Vec::from_iter(self.moves.values().map(|moving| (moving.from, moving.class, moving.length)));
        Pools::new(nodes, &leaving, self.scope, self.threshold, self.partners)
    }

    /// Returns the sources whose chunks are to be read in this round, each with the chunk id to continue from and the number.
    pub fn next_sources(&mut self, replicas: &Replicas, now_ms: u64) -> Vec<(u32, u64, usize)> {
        if !self.is_active(now_ms) {
            return Vec::new();
        }
        if self.partners == Partners::AcrossMean && self.is_stuck() {
            self.partners = Partners::Any;
            self.searches.clear();
        }

        let mut sources = self.pools(&replicas.registry.nodes).sources();
        let mut before = std::mem::take(&mut self.searches);
        self.searches = sources.iter().map(|from| (*from, before.remove(from).unwrap_or_default())).collect();

        sources.retain(|from| self.admits(replicas, *from, now_ms));
        self.turn = (self.turn + READS_PER_ROUND.0) % sources.len().max(1);
        sources.rotate_left(self.turn);
        sources.truncate(READS_PER_ROUND.0);
        sources.iter().map(|from| (*from, self.searches[from].from, READS_PER_ROUND.1)).collect()
    }

    /// Whether no source has a chunk that can move.
    fn is_stuck(&self) -> bool {
        self.moves.is_empty()
            && !self.searches.is_empty()
            && self.searches.values().all(|search| search.is_stuck)
    }

    fn admits(&self, replicas: &Replicas, from: u32, now_ms: u64) -> bool {
        self.budget.has_room(self.bytes_per_second, now_ms)
            && replicas.scheduler.admits(Work::Balance, Role::Source, from)
    }

    /// Orders moves of the chunks that were read for each source.
    pub fn step(
        &mut self,
        replicas: &mut Replicas,
        compactor: &Compactor,
        candidates: &[(u32, ScannedRange)],
        read: &Records,
        now_ms: u64,
    ) {
        self.forget_failed(replicas, now_ms);
        if candidates.is_empty() || !self.is_active(now_ms) {
            return;
        }
        let mut pools = self.pools(&replicas.registry.nodes);
        for (from, range) in candidates {
            let Some(mut search) = self.searches.remove(from) else { continue };
            let stop = range.ids.iter().copied().find(|&chunk| {
                let answer = search.classes.get(&chunk).copied();
                let awaits_answer = answer == Some(None) && replicas.orders.is_pending(chunk, *from);
                if awaits_answer || !self.admits(replicas, *from, now_ms) {
                    return true;
                }
                let is_busy = self.moves.contains_key(&chunk)
                    || replicas.in_flight.targets_of(chunk).next().is_some()
                    || compactor.is_new_chunk(chunk)
                    || replicas.is_busy(chunk, *from);
                let record = read.get(chunk).filter(|_| !is_busy);
                let Some(view) = record.and_then(|record| replicas.view(chunk, record, read)) else {
                    return false;
                };

                // The search waits for the class of a replica, unless the query has failed.
                let known = self.scope.class_to_keep(&view, &replicas.registry.nodes, *from);
                let Some(class) = known.or(answer.flatten()) else {
                    if answer.is_some() || !view.replicas.contains(from) {
                        return false;
                    }
                    let is_unrecorded =
                        |id: u64| read.get(id).is_some_and(|record| has_unrecorded_class(record, *from));
                    let later = range.ids.iter().copied().filter(|id| *id > chunk && is_unrecorded(*id));
                    search.query_classes(replicas, *from, std::iter::once(chunk).chain(later), now_ms);
                    return true;
                };

                // A chunk whose targets have other work waits for them.
                let may = |to| may_receive(replicas, chunk, to, class, now_ms);
                let is_free = |to| replicas.scheduler.admits(Work::Balance, Role::Target, to);
                let target = pools.target(&view, *from, class, rand::random(), &may, &is_free);
                if target.is_some() {
                    search.found_one = true;
                    search.is_stuck = false;
                }
                if let Some(Target::Free(to)) = target
                    && self.order(
                        replicas,
                        copy_of(chunk, &view, *from, to, class, &replicas.registry.nodes),
                        *from,
                        now_ms,
                    )
                {
                    pools.record_move(*from, to, class, view.length);
                }
                target == Some(Target::Busy)
            });
            // The next round begins with the chunks that were not considered.
            search.from = stop.unwrap_or(range.next);
            search.classes.retain(|chunk, _| stop.is_some_and(|stop| *chunk >= stop));
            if search.from == 0 {
                search.is_stuck = !std::mem::take(&mut search.found_one) && self.moves.is_empty();
            }
            self.searches.insert(*from, search);
        }
    }

    /// Orders the move of a chunk. Returns whether the order was sent.
    fn order(&mut self, replicas: &mut Replicas, copy: Copy, from: u32, now_ms: u64) -> bool {
        let Copy { chunk, target: to, class, length, .. } = copy;
        if !order_move(replicas, copy, from, now_ms) {
            replicas.copy_failures.fail(chunk, to, now_ms);
            return false;
        }
        tracing::debug!(chunk, from, to, length, "replica move ordered");

        // At once, not with the next heartbeat, because the next choice depends on it.
        space::fill(&mut replicas.registry.nodes, to, class, length);
        self.budget.spend(length, self.bytes_per_second, now_ms);
        self.moves.insert(chunk, Move { from, to, class, length, since_ms: now_ms, arrived: false });
        true
    }

    /// Forgets moves that failed or take too long; their chunks stay as they were.
    fn forget_failed(&mut self, replicas: &Replicas, now_ms: u64) {
        self.moves.retain(|chunk, moving| {
            if replicas.in_flight.has(*chunk, moving.to) {
                moving.since_ms = now_ms;
            }
            let is_pending = moving.arrived || replicas.is_busy(*chunk, moving.to);
            is_pending && now_ms.saturating_sub(moving.since_ms) <= MOVE_TIMEOUT_MS
        });
    }

    /// Takes the operator's request. `uses_classes`: a chunk has a policy with a storage class or aging.
    pub fn request(&mut self, request: &BalanceRequest, uses_classes: bool, now_ms: u64) {
        if !self.is_active(now_ms) {
            (self.moved_chunks, self.moved_bytes) = (0, 0);
            self.searches.clear();
            self.partners = Partners::AcrossMean;
        }
        self.scope = if uses_classes { Scope::Classes } else { Scope::Datanodes };
        self.threshold = request.threshold_percent;
        self.bytes_per_second = request.bytes_per_second;
        self.until_ms = if request.threshold_percent == 0 { 0 } else { now_ms + LEASE_MS };
    }

    /// Returns the progress. `waiting` is the number of chunks to repair first, and `is_up_to_date` whether it
    /// is known.
    pub fn report(&self, nodes: &Nodes, waiting: u64, is_up_to_date: bool) -> BalanceReply {
        let pools = self.pools(nodes);
        let spread = pools.levels();
        BalanceReply {
            mean: spread.mean as u32,
            lowest: spread.lowest as u32,
            highest: spread.highest as u32,
            bytes_left: spread.excess,
            moving: self.moves.len() as u64,
            moved_chunks: self.moved_chunks,
            moved_bytes: self.moved_bytes,
            balanced: is_up_to_date && self.moves.is_empty() && pools.sources().is_empty(),
            // Chunks that lack replicas are not moved until they have them.
            stuck: waiting == 0 && self.partners == Partners::Any && self.is_stuck(),
            waiting,
            ..BalanceReply::default()
        }
    }
}

/// Returns the copy that moves a replica. It reads from the datanode that gives the replica up, if it can.
fn copy_of(chunk: u64, view: &ChunkView, from: u32, to: u32, class: StorageClass, nodes: &Nodes) -> Copy {
    let mut sources = view.sources(nodes);
    sources.shared_sort_by_key(|node| *node != from);
    Copy {
        chunk,
        length: view.length,
        target: to,
        sources,
        blake3: view.blake3.clone(),
        replaces: false,
        class,
    }
}

/// Whether the datanode has a sealed replica of a chunk whose record keeps no classes.
fn has_unrecorded_class(record: &Chunk, node: u32) -> bool {
    record.state() == ChunkState::Sealed && record.classes.is_none() && record.replicas.contains(&node)
}

/// Whether a copy of the chunk may be ordered to the datanode now.
fn may_receive(replicas: &Replicas, chunk: u64, to: u32, class: StorageClass, now_ms: u64) -> bool {
    // Only the datanode knows of its inodes.
    let entry = replicas.registry.datanodes.get(&to);
    let disks = entry.into_iter().flat_map(|entry| &entry.disks);
    let best_disk = disks
        .filter(|disk| class.is_none() || disk.storage_class == class.number())
        .map(|disk| disk.step())
        .min();
    best_disk < Some(SpaceStep::Restricted)
        && !replicas.is_busy(chunk, to)
        && !replicas.copy_failures.is_delayed(chunk, to, now_ms)
}
