//! A round of the leader's reconcile loop.
//!
//! [`begin`] judges the datanodes and selects the records to read. The caller reads them without the lock. [`end`] has the jobs
//! evaluate them and send their orders. Between rounds, [`order_results`] hands each answer to its job.

mod invariants;
pub mod leader_state;
pub mod order_results;
mod request;
mod unanswered;

use std::collections::BTreeMap;

use cairn_planner::chunk_health;
use cairn_planner::repair_queue::Problem;
use cairn_planner::scheduler::Work;
use cairn_planner::space::GarbageKind;

use self::leader_state::LeaderState;
use self::unanswered::time_out_orders;
use crate::replication::datanodes::registry::DatanodeChange;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::moves::aging::review_stale_policies;
use crate::replication::now::Now;
use crate::replication::scans::reading::{Reading, Records, Request, ScannedRange};
use crate::replication::scans::{Purpose, Trigger};
use crate::replication::settings::chunk_size;
use crate::replication::space::stripes::LostParts;

/// The first half of a round. Returns the records to read, and the replicas whose proposals that reading settles.
pub fn begin(leader: &mut LeaderState, trigger: Trigger, now: Now) -> (Request, Vec<(u64, u32)>) {
    leader.space.purges.clock_stability.sample(now.ms, now.ns);

    // Datanodes first: their liveness and free space decide the budgets, and which chunks are worth reading.
    evaluate_datanodes(leader, now);
    set_budgets(leader, now.ms);
    let request = request::select(leader, trigger, now);

    // Only reading a chunk shows whether it was purged, so the proposals about others stay pending.
    let is_read = |(chunk, _): &mut (u64, u32)| request.rechecks.binary_search(chunk).is_ok();
    let answered = leader.replicas.proposals.answered.extract_if(.., is_read).collect();
    (request, answered)
}

/// The second half. `answered` comes from [`begin`]. Returns whether more is waiting to be read.
pub fn end(leader: &mut LeaderState, mut read: Reading, answered: Vec<(u64, u32)>, now: Now) -> bool {
    // The records show the outcome of these operations, so they must not keep the jobs from deciding anew.
    settle(leader, &read, &answered, now.ms);

    // What follows from one record, such as a purge, is proposed at once. Work that needs a budget waits until all are seen.
    evaluate_chunks(leader, &read, &answered, now);
    leader.space.continue_runs(&mut leader.replicas, &mut read, now.ms);

    // Before new work, which can then have the budgets and the replicas of the overdue.
    time_out_orders(leader, now.ms);

    // Seals, checks and deletions need no budget for transfers. Their orders keep transfers away from their replicas.
    order_upkeep(leader, now.ms);
    order_transfers(leader, &read, now.ms);

    // Only one proposal about a whole chunk is pending at a time, and these are the least urgent.
    leader.replicas.record_classes(&leader.meta, now.ms);
    leader.moves.reviews.step(&mut leader.replicas, &leader.space.compactor, &read.due, now.ms);

    tidy_up(leader, now.ms);
    invariants::check(leader);
    !leader.scans.is_up_to_date() || leader.space.awaits_reading()
}

/// Updates the liveness and the free space of the datanodes.
fn evaluate_datanodes(leader: &mut LeaderState, now: Now) {
    let Replicas { registry, settings, orders, replica_limit, .. } = &mut leader.replicas;

    // Heartbeats do not show the space that pending copies will take.
    let mut reserved: BTreeMap<u32, u64> = BTreeMap::new();
    for (node, bytes) in orders.copies() {
        *reserved.entry(node).or_default() += bytes;
    }

    for (node, change) in registry.evaluate_liveness(leader.since_ms, now, settings, &reserved) {
        let may_be_lost = matches!(change, DatanodeChange::Liveness);
        if may_be_lost {
            tracing::info!(node, liveness = ?registry.liveness(node), "datanode liveness changed");
        }
        leader.scans.node_changed(may_be_lost);
    }

    registry.evaluate_classes(now.ms);
    for (node, class, bytes) in orders.promised() {
        registry.promise(node, class, bytes);
    }

    // It is 0 until the cluster's record is read.
    if leader.meta.default_replication > 0 {
        *replica_limit = chunk_health::replica_limit(registry.members, leader.meta.default_replication);
    }
}

/// Tells the scheduler what each datanode may do in this round.
fn set_budgets(leader: &mut LeaderState, now_ms: u64) {
    let LeaderState { meta, replicas, repair, space, .. } = leader;
    let Replicas { registry, settings, scheduler, .. } = replicas;

    // Jobs that free space get more when it is scarce.
    space.evaluate_scarcity(registry, meta, repair.audit.sums(meta), now_ms);
    let budgets = registry.datanodes.iter().map(|(node, entry)| {
        let disks = entry.space.map_or(1, |space| space.disks);
        (*node, settings.budget(disks, space.reclaim.scarcity))
    });
    scheduler.begin_round(budgets, now_ms);

    repair.queue.begin_round(scheduler.capacity(Work::Repair), now_ms);
}

/// Ends the claims of writers that are gone, and the proposals that were answered before the reading.
fn settle(leader: &mut LeaderState, read: &Reading, answered: &[(u64, u32)], now_ms: u64) {
    leader.replicas.uncommitted.expire(now_ms);
    for &(chunk, session) in &read.orphans {
        leader.release(chunk, session);
    }

    for &(chunk, node) in answered {
        leader.replicas.proposals.pending.remove(&(chunk, node));
        leader.replicas.in_flight.end(chunk, node);
    }
}

/// Has the jobs follow the records, and moves the scans on.
fn evaluate_chunks(leader: &mut LeaderState, read: &Reading, answered: &[(u64, u32)], now: Now) {
    // Compaction judges the chunks by these measurements.
    for &(id, bytes) in &read.measured {
        if let Some(chunk) = read.records.get(id) {
            leader.space.survey.record(id, chunk, bytes);
        }
    }

    let mut unqueued = BTreeMap::new();
    for &id in read.records.0.keys() {
        if let Some(problem) = leader.update(id, &read.records, now) {
            unqueued.insert(id, problem);
        }
    }

    // A purge did not know of a replica whose proposal was pending beside it, and no record of the chunk remains.
    for &(chunk, node) in answered {
        if node != 0 && read.records.0.get(&chunk) == Some(&None) {
            leader.replicas.registry.queue_delete(node, chunk, now.ms);
        }
    }

    // Repair comes last, because it takes the problems away.
    for (purpose, range) in read.ranges.iter().rev() {
        leader.scans.advance(*purpose, range.next);
        count(leader, *purpose, range, &read.records, &mut unqueued, now);
    }
}

/// Counts a range that a scan has passed. `unqueued`: the problems for which the queue of repair had no room.
fn count(
    leader: &mut LeaderState,
    purpose: Purpose,
    range: &ScannedRange,
    read: &Records,
    unqueued: &mut BTreeMap<u64, Problem>,
    now: Now,
) {
    let LeaderState { meta, replicas, repair, space, moves, .. } = leader;
    match purpose {
        Purpose::Repair => {
            // No list has the parts that only lack the protection of a lost one.
            let stripes = range.chunks(read).filter_map(|(_, chunk)| chunk.stripe.as_ref());
            let parts = stripes.flat_map(|stripe| &stripe.chunks);
            let problems = range.ids.iter().chain(parts).filter_map(|id| unqueued.remove(id)).collect();
            repair.queue.scanned(range.from, range.next, problems);

            review_stale_policies(replicas, &space.compactor, range, read, now.ms);
        }
        Purpose::Purge => space.count_garbage(replicas, meta, GarbageKind::Dead, range, read, now),
        Purpose::Compaction => space.count_garbage(replicas, meta, GarbageKind::Sparse, range, read, now),
        Purpose::Survey => space.count_garbage(replicas, meta, GarbageKind::Surveyed, range, read, now),
        Purpose::Coding => {}
        Purpose::Classes => moves.class_moves.scanned(range, &replicas.registry.nodes, chunk_size(meta)),
        Purpose::Displacement => moves.displacements.scanned(range),
        Purpose::Audit => {
            let problem = |id| repair.queue.get(id).or_else(|| unqueued.get(&id));
            repair.audit.count(range, read, meta, replicas, problem);
        }
    }
}

/// Sends the orders that move no data between datanodes.
fn order_upkeep(leader: &mut LeaderState, now_ms: u64) {
    let LeaderState { meta, replicas, inventory_calls, repair, moves, .. } = leader;

    // Removals queue the checks that they need, so they come before the queues are sent.
    repair.remove_replicas(replicas, |chunk| moves.source_of(chunk), now_ms);
    dispatch(replicas, now_ms);

    inventory_calls.step(replicas, meta, now_ms);
}

/// Has each job start the transfers that the scheduler admits. Whoever asks first gets the budget.
fn order_transfers(leader: &mut LeaderState, read: &Reading, now_ms: u64) {
    let LeaderState { meta, replicas, repair, space, moves, .. } = leader;

    // Safety first. A restore reads a whole stripe, so it goes before copies only if the next failure would lose its data.
    space.restore(replicas, &repair.queue, LostParts::Endangered, now_ms);
    repair.copy(replicas, now_ms);
    space.restore(replicas, &repair.queue, LostParts::Others, now_ms);

    // Writers may wait for space, but nobody waits for a move.
    space.step(replicas, meta, &repair.queue, now_ms);
    moves.step(replicas, &repair.queue, &space.compactor, read, now_ms);
}

/// Updates the rate of repair, and forgets what has expired.
fn tidy_up(leader: &mut LeaderState, now_ms: u64) {
    let LeaderState { replicas, repair, .. } = leader;
    repair.rate.update(replicas.in_flight.total() > 0, now_ms);

    repair.polls.prune(now_ms);
    replicas.failures.prune(now_ms);
    replicas.copy_failures.prune(now_ms);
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
