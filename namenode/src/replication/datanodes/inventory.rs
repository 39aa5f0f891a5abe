//! Compares the inventories of datanodes with the records, a slice at a time.

use std::collections::BTreeMap;

use cairn_metadata::store::{Store, StoreError, Table};
use cairn_metadata::{chunk_index, records, restore};
use cairn_planner::inventory_walk;
use cairn_planner::reconcile::{Action, InventoryDiff, InventorySlice, reconcile};
use cairn_proto::control::{Inventory, InventoryPage, ReplicaReport};
use cairn_proto::inventory::{first_of, range_of};
use cairn_proto::store::Chunk;

use super::proposal::{Change, Proposal};
use super::replicas::{BadReplicaCause, Replicas};

/// Maximum number of replicas compared at once.
const SLICE_REPLICAS: usize = 1024;

/// A part of an inventory page with the records it is compared with.
#[derive(Debug, Default)]
pub struct InventoryPart {
    pub first: u64,
    /// 0: to the end.
    pub next: u64,
    pub replicas: Vec<ReplicaReport>,
    pub records: BTreeMap<u64, Chunk>,
    pub next_chunk: u64,
    /// Unknown chunks with a lower id are kept: they may have data that a restored state lacks.
    pub kept_below: u64,
    /// The highest reported chunk which shows that the records are an old copy.
    pub rollback: Option<u64>,
}

impl InventoryPart {
    /// Compares this part of the inventory of `node` with its records and the known replicas at `now_ms`.
    pub fn compare(&self, replicas: &Replicas, node: u32, now_ms: u64) -> InventoryDiff {
        let slice = InventorySlice {
            node,
            first: self.first,
            next: self.next,
            replicas: &self.replicas,
            records: &self.records,
            next_chunk: self.next_chunk,
            is_bad: &|chunk, node| replicas.is_bad(chunk, node),
            is_confirmed: &|chunk, node| replicas.is_confirmed(chunk, node, now_ms),
        };
        let mut diff = reconcile(&slice, &replicas.registry.nodes);
        diff.actions.retain(|action| !matches!(action, Action::Delete { chunk } if *chunk < self.kept_below));
        InventoryDiff { rollback: self.rollback, ..diff }
    }
}

/// The replicas that are kept although their chunks have no record, counted in the inventories after a restore.
#[derive(Debug, Default)]
pub struct UnknownReplicas {
    /// Replicas and bytes, by datanode and first such chunk in a part of its inventory.
    counted: BTreeMap<(u32, u64), (u64, u64)>,
}

impl UnknownReplicas {
    /// Counts a part of the inventory of `node`, in place of what earlier inventories had in its range.
    pub fn count(&mut self, node: u32, part: &InventoryPart) {
        self.forget(node, (part.first, part.next), |_| true);
        let is_unknown = |report: &&ReplicaReport| {
            report.chunk < part.kept_below && !part.records.contains_key(&report.chunk)
        };
        let unknown = || part.replicas.iter().filter(is_unknown);
        if let Some(first) = unknown().next() {
            let bytes = unknown().map(|report| report.length).fold(0, u64::saturating_add);
            self.counted.insert((node, first.chunk), (unknown().count() as u64, bytes));
        }
    }

    /// Forgets what was counted on `node` from the chunk id `first` on and below `next`, where `is_outdated` says so.
    pub fn forget(&mut self, node: u32, (first, next): (u64, u64), is_outdated: impl Fn(u64) -> bool) {
        let ids = (node, first)..=(node, next.wrapping_sub(1).max(first));
        self.counted.extract_if(ids, |(_, chunk), _| is_outdated(*chunk)).for_each(drop);
    }

    /// Returns the number of replicas, and their bytes.
    pub fn total(&self) -> (u64, u64) {
        let add = |sum: (u64, u64), one: &(u64, u64)| (sum.0 + one.0, sum.1.saturating_add(one.1));
        self.counted.values().fold((0, 0), add)
    }
}

/// Returns the ranges in which a page of digests differs from the records, in ascending order.
pub fn differing(store: &dyn Store, node: u32, page: &Inventory) -> Result<Vec<u64>, StoreError> {
    let mut recorded = BTreeMap::new();
    store.read(&mut |view| {
        chunk_index::digests(view, node, page.first, page.next).map(|found| recorded = found)
    })?;
    Ok(inventory_walk::differing(&page.digests, recorded))
}

/// Adds the ranges of a page in which `node` has unfit replicas: equal digests say that these may be in order again.
pub fn add_unfit(replicas: &Replicas, node: u32, page: &Inventory, ranges: &mut Vec<u64>) {
    if replicas.registry.datanodes.get(&node).is_some_and(|entry| entry.had_bad_replicas) {
        let marks = replicas.bad.range((page.first, 0)..=(page.next.wrapping_sub(1), u32::MAX));
        let unfit = marks.filter(|((_, holder), cause)| *holder == node && **cause == BadReplicaCause::Unfit);
        ranges.extend(unfit.map(|((chunk, _), _)| range_of(*chunk)));
        ranges.sort_unstable();
        ranges.dedup();
    }
}

/// Whether a page answers the order for `called`. One that ends too early is fine, but it has to make progress.
pub fn answers(page: &Inventory, called: InventoryPage) -> bool {
    let is_inside = |id: u64| id >= page.first && (page.next == 0 || id < page.next);
    page.first == called.first
        && (called.next == 0 || (page.next != 0 && page.next <= called.next))
        && is_inside(page.first)
        && (!called.digests || page.next == first_of(range_of(page.next)))
        && page.digests.iter().all(|one| one.range <= range_of(u64::MAX) && is_inside(first_of(one.range)))
}

/// Reads the records for the next slice of `page`, from chunk id `from` on. `page.replicas` is sorted.
pub fn read(store: &dyn Store, node: u32, page: &Inventory, from: u64) -> Result<InventoryPart, StoreError> {
    let inside =
        |report: &&ReplicaReport| report.chunk >= from && (page.next == 0 || report.chunk < page.next);
    let start = page.replicas.partition_point(|report| report.chunk < from);
    let reported: Vec<ReplicaReport> =
        page.replicas.iter().skip(start).filter(inside).take(SLICE_REPLICAS).cloned().collect();
    let mut part = InventoryPart { first: from, next: page.next, ..InventoryPart::default() };
    if reported.len() == SLICE_REPLICAS {
        part.next = reported.last().map_or(page.next, |last| last.chunk.saturating_add(1));
    }
    store.read(&mut |view| {
        part.records.clear();
        let listed = records::seconds_between(
            view,
            (Table::NodeChunk, node.into()),
            (from, part.next),
            SLICE_REPLICAS,
        )?;
        if listed.len() == SLICE_REPLICAS {
            let after = listed.last().map_or(0, |last| last.saturating_add(1));
            part.next = if part.next == 0 { after } else { part.next.min(after) };
        }
        let next = part.next;
        part.replicas = reported.iter().filter(|report| next == 0 || report.chunk < next).cloned().collect();
        for chunk in listed.into_iter().chain(part.replicas.iter().map(|report| report.chunk)) {
            if let Some(record) = records::chunk(view, chunk)? {
                part.records.insert(chunk, record);
            }
        }
        let meta = records::meta(view)?.unwrap_or_default();
        part.next_chunk = meta.next_chunk;
        part.kept_below = restore::unaccepted(&meta).map_or(0, |restore| restore.first_chunk);
        let mut ids = part.replicas.iter().map(|report| report.chunk);
        part.rollback = ids.rfind(|id| restore::shows_rollback(&meta, *id));
        Ok(())
    })?;
    Ok(part)
}

/// The chunks that jobs are still making. The records do not tell yet which replicas these should have.
pub trait NewChunks {
    /// Whether a job is making the chunk.
    fn is_being_made(&self, chunk: u64) -> bool;

    /// Whether it is, and its replica on `node` may be unfinished or unrecorded.
    fn is_unfinished(&self, chunk: u64, node: u32) -> bool;
}

/// Acts on the result of a comparison. Returns false if more replicas are in doubt than can be queued.
pub fn act(
    replicas: &mut Replicas,
    new_chunks: &impl NewChunks,
    node: u32,
    diff: InventoryDiff,
    now_ms: u64,
) -> bool {
    let (mut is_complete, mut is_queued) = (diff.unchecked + diff.unclear == 0, true);
    if let Some(chunk) = diff.rollback {
        tracing::warn!(
            node,
            chunk,
            "replica of a chunk that was never allocated: the metadata may be an old copy"
        );
        replicas.propose(Proposal { chunk, node: 0, change: Change::Rollback }, now_ms);
        is_complete = false;
    }
    for (chunk, length) in diff.recheckable {
        replicas.recheck_unfit(node, chunk, length);
    }
    for (chunk, length) in diff.settled {
        replicas.propose(Proposal { chunk, node, change: Change::Settle { length } }, now_ms);
        // The replica is compared once the log has the length.
        is_complete = false;
    }
    for action in diff.actions {
        let chunk = action.chunk();
        if let Action::Check { length, .. } = action
            && !new_chunks.is_unfinished(chunk, node)
        {
            is_queued &= replicas.queue_check(node, chunk, length, now_ms);
            continue;
        }
        if replicas.proposals.is_pending(chunk, node) {
            // The proposal is older than this page, so its answer does not make up for the page.
            is_complete = false;
            continue;
        }
        if new_chunks.is_being_made(chunk) {
            // Until the log records a gathered replica, it looks unneeded.
            is_complete = false;
            continue;
        }
        if replicas.is_busy(chunk, node) {
            // The pending answer is newer than this page, and without an answer the inventory is requested
            // again. After a failed copy, the replica is checked.
            continue;
        }
        match action {
            Action::Check { .. } => {}
            Action::Delete { .. } => replicas.registry.queue_delete(node, chunk, now_ms),
            Action::Review { .. } => replicas.recheck(chunk),
            Action::Drop { .. } => {
                let change = Change::Drop { bad: false };
                is_complete &= replicas.propose(Proposal { chunk, node, change }, now_ms);
            }
            Action::Forget { .. } => {
                is_complete &= replicas.propose(Proposal { chunk, node, change: Change::Forget }, now_ms);
            }
        }
    }
    if !is_complete {
        replicas.registry.request_inventory(node, now_ms);
    }
    is_queued
}

#[cfg(test)]
mod tests {
    use cairn_metadata::key;
    use cairn_metadata::memory::MemoryStore;
    use cairn_metadata::store::{Durability, Txn};
    use prost::Message;

    use super::*;

    fn report(chunk: u64) -> ReplicaReport {
        ReplicaReport { chunk, length: 1, sealed: true, ..ReplicaReport::default() }
    }

    fn parts(store: &dyn Store, page: &Inventory) -> Vec<InventoryPart> {
        let (mut parts, mut from) = (Vec::new(), page.first);
        loop {
            let part = read(store, 1, page, from).unwrap();
            from = part.next;
            parts.push(part);
            if from == page.next {
                return parts;
            }
        }
    }

    #[test]
    fn parts_tile_a_page_and_hold_every_report_and_every_listed_chunk() {
        let store = MemoryStore::default();
        let fill = &mut |txn: &mut dyn Txn| {
            for id in (0..5000).step_by(2) {
                txn.put(Table::Chunk, &key::one(id), &Chunk::default().encode_to_vec())?;
                txn.put(Table::NodeChunk, &key::node_chunk(1, id), &[])?;
            }
            Ok(())
        };
        store.write(Durability::Applied, fill).unwrap();
        for (first, next) in [(0, 0), (10, 4000), (4000, 0)] {
            let page = Inventory {
                first,
                next,
                replicas: (0..5000).step_by(3).map(report).collect(),
                ..Inventory::default()
            };
            let parts = parts(&store, &page);
            assert_eq!(parts[0].first, first);
            assert!(parts.windows(2).all(|pair| pair[0].next == pair[1].first));
            let end = if next == 0 { 5000 } else { next };
            let reports: usize = parts.iter().map(|part| part.replicas.len()).sum();
            let records: usize = parts.iter().map(|part| part.records.len()).sum();
            assert_eq!(reports, (0..5000).step_by(3).filter(|id| (first..end).contains(id)).count());
            assert_eq!(records, (0..5000).step_by(2).filter(|id| (first..end).contains(id)).count());
            assert!(parts.iter().all(
                |part| part.replicas.len() <= SLICE_REPLICAS && part.records.len() <= 2 * SLICE_REPLICAS
            ));
        }
    }
}
