//! A round of the leader's reconcile loop: read, evaluate, order.

pub mod leader_state;
pub mod order_results;

use std::collections::BTreeMap;

use cairn_metadata::chunk_index::{self, List};
use cairn_metadata::fragments::Position;
use cairn_planner::chunk_health;
use cairn_planner::class_scarcity::ClassScarcity;
use cairn_planner::repair_queue::Problem;
use cairn_planner::scheduler::Work;
use cairn_planner::space::{self, GarbageKind, Scarcity};
use cairn_proto::fs::ChunkState;
use cairn_proto::limits::LEVEL_0_2;
use cairn_proto::store::PolicyState;

use self::leader_state::LeaderState;
use crate::replication::datanodes::orders::OrderKind;
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::registry::DatanodeChange;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::scans::reading::{Reading, Records, Request, ScannedRange};
use crate::replication::scans::{Purpose, Slice, Source};
use crate::replication::settings::millis;
use crate::replication::space::garbage_count;
use crate::replication::space::reclaim::RECLAIM_TIMEOUT_MS;

/// Maximum number of touched chunks read in one round.
const RECHECKS_PER_ROUND: usize = 4096;
/// Maximum number of chunks whose policy is reviewed in one round: the log may read thousands of files for each.
const REVIEWS_PER_ROUND: usize = 8;
/// Factor that turns consecutive numbers into ones that lie far apart.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;

/// First part of a round: updates the datanodes and selects the records to read. `due` is false if an event started it.
pub fn begin(leader: &mut LeaderState, due: bool, now_ms: u64, now_ns: i64) -> (Request, Vec<(u64, u32)>) {
    leader.purges.clock_stability.sample(now_ms, now_ns);
    evaluate_datanodes(leader, now_ms, now_ns);
    if due {
        leader
            .short_chains
            .chunks()
            .chain(leader.polls.undecided())
            .for_each(|chunk| leader.replicas.recheck(chunk));
    }
    let reads_due = leader.sums().tiered_chunks > 0 && (due || leader.reviews.may_hurry(now_ms));
    let request = Request {
        rechecks: std::iter::from_fn(|| leader.replicas.rechecks.pop_first())
            .take(RECHECKS_PER_ROUND)
            .collect(),
        slices: Purpose::ALL.into_iter().filter_map(|purpose| slice(leader, purpose, due, now_ms)).collect(),
        pieces: leader.compactor.pieces_to_read().collect(),
        splits: leader.compactor.splits_to_read().collect(),
        due_at_ns: reads_due.then_some(now_ns),
        search: if due { search(leader, now_ms, now_ns) } else { None },
        stripes: leader.stripes.to_read().collect(),
        move_sources: if due { leader.balancer.next_sources(&leader.replicas, now_ms) } else { Vec::new() },
    };
    // Only reading a chunk shows whether it was purged, so the proposals about others stay pending.
    let (answered, later) = std::mem::take(&mut leader.replicas.proposals.answered)
        .into_iter()
        .partition(|(chunk, _)| request.rechecks.binary_search(chunk).is_ok());
    leader.replicas.proposals.answered = later;
    (request, answered)
}

/// Updates the liveness, the space and the budgets of the datanodes.
fn evaluate_datanodes(leader: &mut LeaderState, now_ms: u64, now_ns: i64) {
    let uses_classes = leader.sums().tiered_chunks > 0;
    let Replicas { registry, settings, scheduler, orders, replica_limit, .. } = &mut leader.replicas;
    let mut reserved: BTreeMap<u32, u64> = BTreeMap::new();
    for (node, bytes) in orders.copies() {
        *reserved.entry(node).or_default() += bytes;
    }
    for (node, change) in registry.evaluate_liveness(leader.since_ms, (now_ms, now_ns), settings, &reserved) {
        let may_be_lost = matches!(change, DatanodeChange::Liveness);
        if may_be_lost {
            tracing::info!(node, liveness = ?registry.liveness(node), "datanode liveness changed");
        }
        leader.scans.node_changed(may_be_lost);
    }
    registry.evaluate_classes(now_ms);
    for (node, class, bytes) in orders.promised() {
        registry.promise(node, class, bytes);
    }
    let replication = leader.meta.default_replication;
    // It is 0 until the cluster's record is read.
    if replication > 0 {
        *replica_limit = chunk_health::replica_limit(registry.members, replication);
    }
    // A writer that waits may want more replicas than the default.
    let is_pressed = space::is_pressed(&registry.nodes, replication)
        || leader.purges.writer_waited_ms.is_some_and(|at_ms| now_ms < at_ms + RECLAIM_TIMEOUT_MS);
    let scarcity =
        if is_pressed { Scarcity::greatest() } else { Scarcity::for_files(&registry.nodes, replication) };
    (leader.reclaim.scarcity, leader.reclaim.is_pressed) = (scarcity, is_pressed);

    let counts = |id: &u32| uses_classes && registry.nodes.get(id).is_some_and(|node| node.takes_replicas());
    let counted = registry.datanodes.iter().filter(|(id, _)| counts(id));
    leader.reclaim.class_scarcity = ClassScarcity::new(counted.flat_map(|(_, entry)| &entry.disks));

    let disks =
        registry.datanodes.iter().map(|(node, entry)| (*node, entry.space.map_or(1, |space| space.disks)));
    scheduler.begin_round(disks.map(|(node, disks)| (node, settings.budget(disks, scarcity))), now_ms);
    leader.repair.queue.begin_round(scheduler.capacity(Work::Repair), now_ms);
}

/// Returns what a scan reads in this round, if anything.
fn slice(leader: &mut LeaderState, purpose: Purpose, due: bool, now_ms: u64) -> Option<Slice> {
    let settings = &leader.replicas.settings;
    if purpose == Purpose::Audit && !settings.audit {
        return None;
    }
    let mut interval_ms = millis(settings.scan_interval);
    if purpose == Purpose::Classes && due {
        let listed = leader.sums().off_class_chunks;
        let chunk_size = leader.chunk_size();
        let nodes = &leader.replicas.registry.nodes;
        interval_ms = interval_ms.max(leader.class_moves.scan_interval_ms(listed, nodes, chunk_size)?);
    }
    let from = leader.scans.next(purpose, due, interval_ms, now_ms)?;
    let is_urgent = matches!(purpose, Purpose::Repair | Purpose::Purge);
    let limit = if is_urgent { settings.scan_slice } else { settings.scan_slice / 2 }.max(1);
    let remembered = |ids: &mut dyn Iterator<Item = u64>| Source::Remembered(ids.take(limit).collect());
    let (lists, mut sources): (Vec<List>, _) = match purpose {
        Purpose::Repair => {
            let ids = [
                remembered(&mut leader.repair.queue.ids(from)),
                remembered(&mut leader.replicas.bad_chunks(from)),
            ];
            let nodes = leader.replicas.registry.troubled().map(Source::Node);
            (vec![List::Irregular, List::Crowded], ids.into_iter().chain(nodes).collect())
        }
        Purpose::Purge => (vec![List::Dead], vec![remembered(&mut leader.purges.pending_deletes.ids(from))]),
        Purpose::Compaction => {
            let small = settings.compaction.then_some(List::Small);
            let divided = (settings.compaction && leader.sums().tiered_chunks > 0).then_some(List::Divided);
            let policy = leader.compaction_policy().for_scarcity(leader.reclaim.class_scarcity.highest());
            let below = if settings.compaction { policy.live_percent } else { 0 };
            let lists = List::sparse_below(below).chain(small).chain(divided).chain([List::SparePart]);
            (lists.collect(), vec![remembered(&mut leader.compactor.candidates(from))])
        }
        Purpose::Survey => {
            let source =
                if leader.reclaim.scarcity == Scarcity::greatest() { Source::All } else { Source::Kept };
            (Vec::new(), Vec::from_iter(settings.compaction.then_some(source)))
        }
        Purpose::Coding => {
            let uncoded = settings.compaction.then_some(List::Uncoded);
            (uncoded.into_iter().collect(), vec![remembered(&mut leader.stripes.candidates(from))])
        }
        Purpose::Classes => (vec![List::OffClass], Vec::new()),
        Purpose::Audit => (Vec::new(), vec![Source::All]),
    };
    match chunk_index::complete(&leader.meta) {
        Some(_) => sources.extend(lists.into_iter().map(Source::List)),
        // Losses are on the datanodes that are away, and must not wait for a pass over all chunks.
        None if purpose == Purpose::Repair
            && leader.scans.passes(purpose) > 0
            && leader.scans.may_find_losses() => {}
        None => sources.extend(lists.first().map(|_| Source::All)),
    }
    Some(Slice { purpose, from, limit, sources })
}

/// Returns what the search for fragmented files reads in this round, if anything.
fn search(leader: &mut LeaderState, now_ms: u64, now_ns: i64) -> Option<(Position, i64)> {
    let LeaderState { compactor, replicas, meta, .. } = leader;
    // A defragmentation takes space until the old chunks are compacted.
    let is_allowed = replicas.settings.compaction
        && meta.feature_level >= LEVEL_0_2
        && leader.reclaim.scarcity < Scarcity::greatest();
    if !is_allowed {
        compactor.pause_search();
        return None;
    }
    let first_inode = leader.term.wrapping_mul(SCATTER) % meta.next_inode.max(1);
    let from = compactor.next_search(replicas, first_inode, now_ms)?;
    let quiet_ns = i64::try_from(replicas.settings.compaction_after.as_nanos()).unwrap_or(i64::MAX);
    Some((from, crate::replication::moves::aging::date(meta, now_ns).saturating_sub(quiet_ns)))
}

/// Second part: processes the records, and orders what follows from them. `answered` are the replicas whose
/// proposals had been answered before the reading. Returns whether more is waiting to be read.
pub fn end(
    leader: &mut LeaderState,
    read: Reading,
    answered: Vec<(u64, u32)>,
    now_ms: u64,
    now_ns: i64,
) -> bool {
    leader.replicas.uncommitted.expire(now_ms);
    for &(chunk, session) in &read.orphans {
        leader.release(chunk, session);
    }
    for &(chunk, node) in &answered {
        leader.replicas.proposals.pending.remove(&(chunk, node));
        leader.replicas.in_flight.end(chunk, node);
    }
    for &(id, bytes) in &read.measured {
        read.records.get(id).into_iter().for_each(|chunk| leader.survey.record(id, chunk, bytes));
    }
    let update = |&id| Some((id, leader.update(id, &read.records, now_ms, now_ns)?));
    let mut unqueued: BTreeMap<u64, Problem> = read.records.0.keys().filter_map(update).collect();
    delete_purged(leader, &read.records, &answered, now_ms);
    // Repair comes last, because it takes the problems away.
    for (purpose, range) in read.ranges.iter().rev() {
        leader.scans.advance(*purpose, range.next);
        count(leader, *purpose, (range, &read.records), &mut unqueued, (now_ms, now_ns));
    }
    for (run, pieces) in read.pieces {
        leader.compactor.set_pieces(run, pieces);
    }
    for (run, split) in read.splits {
        leader.compactor.set_split(run, split, now_ms);
    }
    if let Some(step) = read.search {
        leader.compactor.searched(&leader.replicas, &step, now_ms);
    }
    for run in read.stripes {
        leader.stripes.set_records(&mut leader.replicas, run, &read.records, now_ms);
    }
    time_out_orders(leader, now_ms);
    end_short_chains(leader, now_ms);
    leader.repair.remove_replicas(&mut leader.replicas, &leader.balancer, now_ms);
    dispatch(&mut leader.replicas, now_ms);
    leader.inventory_calls.step(&mut leader.replicas, &leader.meta, now_ms);
    schedule(leader, (&read.move_candidates, &read.records), now_ms);
    leader.replicas.record_classes(&leader.meta, now_ms);
    leader.reviews.step(&mut leader.replicas, &leader.compactor, &read.due, now_ms);
    leader.repair.rate.update(leader.replicas.in_flight.total() > 0, now_ms);
    leader.polls.prune(now_ms);
    leader.replicas.failures.prune(now_ms);
    leader.replicas.copy_failures.prune(now_ms);
    !leader.scans.is_up_to_date()
        || leader.compactor.pieces_to_read().next().is_some()
        || leader.compactor.splits_to_read().next().is_some()
        || leader.stripes.to_read().next().is_some()
}

/// Counts a range that a scan has passed. `unqueued`: the problems for which the queue of repair had no room.
fn count(
    leader: &mut LeaderState,
    purpose: Purpose,
    (range, read): (&ScannedRange, &Records),
    unqueued: &mut BTreeMap<u64, Problem>,
    now: (u64, i64),
) {
    match purpose {
        Purpose::Repair => {
            // No list has the parts that only lack the protection of a lost one.
            let parts = range
                .chunks(read)
                .filter_map(|(_, chunk)| chunk.stripe.as_ref())
                .flat_map(|stripe| &stripe.chunks);
            let problems = range.ids.iter().chain(parts).filter_map(|id| unqueued.remove(id)).collect();
            leader.repair.queue.scanned(range.from, range.next, problems);
            review_policies(&mut leader.replicas, range, read, now.0);
        }
        Purpose::Purge => count_garbage(leader, GarbageKind::Dead, (range, read), now),
        Purpose::Compaction => count_garbage(leader, GarbageKind::Sparse, (range, read), now),
        Purpose::Survey => count_garbage(leader, GarbageKind::Surveyed, (range, read), now),
        Purpose::Coding => {}
        Purpose::Classes => {
            let chunk_size = leader.chunk_size();
            leader.class_moves.scanned(range, &leader.replicas.registry.nodes, chunk_size);
        }
        Purpose::Audit => {
            let problem = |id| leader.repair.queue.get(id).or_else(|| unqueued.get(&id));
            leader.audit.count((range, read), &leader.meta, &leader.replicas, problem);
        }
    }
}

/// Has the policy of chunks derived again that may have lost their most demanding file.
fn review_policies(replicas: &mut Replicas, range: &ScannedRange, read: &Records, now_ms: u64) {
    let stale = range.chunks(read).filter(|(_, chunk)| {
        chunk.policy_state() == PolicyState::Stale && chunk.state() == ChunkState::Sealed
    });
    for (chunk, _) in stale.take(REVIEWS_PER_ROUND) {
        replicas.propose(Proposal { chunk, node: 0, change: Change::ReviewPolicy }, now_ms);
    }
}

fn count_garbage(
    leader: &mut LeaderState,
    kind: GarbageKind,
    (range, read): (&ScannedRange, &Records),
    (now_ms, now_ns): (u64, i64),
) {
    let own = range.chunks(read).filter(|(_, chunk)| garbage_count::kind_of(chunk) == kind);
    let garbage: Vec<_> = own
        .map(|(id, chunk)| (&chunk.replicas[..], garbage_count::freed(leader, (id, chunk), read, now_ns)))
        .collect();
    leader.reclaim.count_range((kind, range), &garbage, (&leader.meta, &leader.replicas), now_ms);
}

/// Has each job start what the scheduler admits, the most urgent first.
fn schedule(leader: &mut LeaderState, move_candidates: (&[(u32, ScannedRange)], &Records), now_ms: u64) {
    let (level, scarcity) = (leader.meta.feature_level, leader.reclaim.scarcity);
    let policy = leader.compaction_policy();
    let LeaderState { replicas, repair, stripes, compactor, class_moves, balancer, reclaim, .. } = leader;
    stripes.restore(replicas, &repair.queue, (true, level), &compactor.awaited_parts, now_ms);
    repair.copy(replicas, now_ms);
    stripes.restore(replicas, &repair.queue, (false, level), &compactor.awaited_parts, now_ms);
    compactor.step(replicas, policy, scarcity, now_ms);
    reclaim.compacting_on(compactor.lent().into_keys(), now_ms);
    stripes.step(replicas, &repair.queue, scarcity, now_ms);
    class_moves.step(replicas, &repair.queue, now_ms);
    balancer.step(replicas, compactor, move_candidates, now_ms);
}

/// Deletes replicas whose proposals were pending together with the purge of their chunk. The purge did not
/// know of such a replica, and no record of the chunk remains.
fn delete_purged(leader: &mut LeaderState, read: &Records, answered: &[(u64, u32)], now_ms: u64) {
    for &(chunk, node) in
        answered.iter().filter(|(chunk, node)| *node != 0 && read.0.get(chunk) == Some(&None))
    {
        leader.replicas.registry.queue_delete(node, chunk, now_ms);
    }
}

/// Ends the short chains that their writers do not end.
fn end_short_chains(leader: &mut LeaderState, now_ms: u64) {
    let timeout_ms = millis(leader.replicas.settings.short_chain_timeout);
    for (chunk, node) in leader.short_chains.take_overdue(timeout_ms, now_ms) {
        // The datanode keeps all bytes and commit records, and takes no more. The writer seals the chunk.
        if !leader.replicas.is_busy(chunk, node)
            && leader.replicas.send(node, chunk, OrderKind::ReadCommits, 0, now_ms)
        {
            tracing::info!(chunk, node, "open chunk lacks replicas: ending its write chain");
        }
    }
}

fn time_out_orders(leader: &mut LeaderState, now_ms: u64) {
    let replicas = &mut leader.replicas;
    for order in replicas.orders.take_overdue(now_ms) {
        order.task().into_iter().for_each(|task| replicas.scheduler.end(task));
        if let Some(entry) = replicas.registry.datanodes.get_mut(&order.node)
            && matches!(order.kind, OrderKind::Inventory(Some(_)))
        {
            entry.inventory.timed_out();
        }
        if matches!(
            order.kind,
            OrderKind::Inventory(_)
                | OrderKind::Scrub { .. }
                | OrderKind::Probe { .. }
                | OrderKind::ReadCommits
        ) {
            continue;
        }
        tracing::warn!(node = order.node, chunk = order.chunk, order = ?order.kind, "order timed out");
        match order.kind {
            OrderKind::Copy(copy) => {
                replicas.in_flight.end(copy.chunk, order.node);
                replicas.copy_failures.fail(copy.chunk, order.node, now_ms);
                replicas.rechecks.insert(copy.chunk);
            }
            OrderKind::Relocate { .. } => replicas.copy_failures.fail(order.chunk, order.node, now_ms),
            OrderKind::Gather { run, .. } => {
                leader.compactor.target_failed(&mut replicas.registry, run, order.node, now_ms)
            }
            OrderKind::Compute { run, .. } => leader.stripes.target_failed(replicas, run, now_ms),
            OrderKind::Seal { .. } => {
                // The replica is still in doubt and is checked again.
                replicas.failures.fail(order.chunk, order.node, now_ms);
                continue;
            }
            OrderKind::Delete
            | OrderKind::Inventory(_)
            | OrderKind::Scrub { .. }
            | OrderKind::Probe { .. }
            | OrderKind::ReadCommits => {}
        }
        // The datanode may still carry out the order after this timeout.
        replicas.registry.request_inventory(order.node, now_ms);
    }
}

/// Sends the queued orders of each datanode.
fn dispatch(replicas: &mut Replicas, now_ms: u64) {
    replicas.send_probes(now_ms);
    let connected: Vec<u32> = replicas.registry.connected().collect();
    for node in connected {
        replicas.send_checks(node, now_ms);
        replicas.send_scrubs(node, now_ms);
        replicas.send_deletes(node, now_ms);
    }
}

#[cfg(test)]
mod tests;
