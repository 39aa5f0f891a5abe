//! Calls for the inventories of datanodes, a few pages at a time, and knows whose inventory has been compared.
//!
//! A page is called for only after the one before it was compared, so the leader sets the pace and heartbeats never queue up
//! behind pages.

use cairn_metadata::chunk_index;
use cairn_planner::inventory_walk::InventoryWalk;
use cairn_proto::control::InventoryPage;
use cairn_proto::fs::Liveness;
use cairn_proto::store::Meta;

use super::orders::OrderKind;
use super::registry::MAX_QUEUED_CHECKS;
use super::replicas::Replicas;

/// Maximum number of pages that all datanodes together are asked for at a time.
const PAGES_AT_ONCE: usize = 16;
/// Least interval between two inventories of a datanode when nothing is in doubt, in milliseconds.
const INTERVAL_MS: u64 = 600_000;
/// Interval for each of its replicas, in milliseconds, so that inventories cost no more CPU time on a full datanode.
const INTERVAL_PER_REPLICA_MS: u64 = 5;

/// A walk that lists all replicas, because the digests of ranges do not cover storage classes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Listing {
    #[default]
    Idle,
    /// It began when the datanode had this class digest.
    Running(u64),
    Done(u64),
}

/// How much of a datanode's inventory was compared with the records since its stream opened, and what is asked for next.
#[derive(Debug, Default)]
pub struct InventoryState {
    /// All replicas were compared. Before that, one that the log places there may be missing.
    is_whole: bool,
    walk: InventoryWalk,
    /// A walk has to begin at once.
    must_begin: bool,
    /// The walk was begun on this stream, and has not ended.
    is_walking: bool,
    /// A finding was dropped since the walk began, so its end does not make the inventory whole.
    has_gap: bool,
    /// The page that was ordered and is not compared yet.
    called: Option<InventoryPage>,
    listing: Listing,
    /// When to ask for the inventory again.
    pub due_ms: Option<u64>,
}

impl InventoryState {
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    #[cfg(test)]
    pub fn assume_whole(&mut self) {
        self.is_whole = true;
    }

    /// Begins a stream. `again_ms`: when to ask for a second inventory.
    pub fn connect(&mut self, again_ms: Option<u64>) {
        self.must_begin = true;
        self.due_ms = again_ms;
    }

    /// Ends a stream. Only the place of the walk stays.
    pub fn disconnect(&mut self) {
        *self = InventoryState { walk: std::mem::take(&mut self.walk), ..InventoryState::default() };
    }

    /// Asks for the inventory at `at_ms`, or earlier if that was planned already.
    pub fn schedule(&mut self, at_ms: u64) {
        self.due_ms = Some(self.due_ms.map_or(at_ms, |already| already.min(at_ms)));
    }

    /// Notes that the leader does not know of all faults of the datanode's replicas, until the next inventory.
    pub fn distrust(&mut self) {
        self.is_whole = false;
        self.has_gap = true;
    }

    /// Begins anew, because the datanode says that what it has reported is outdated.
    pub fn outdated(&mut self) {
        self.distrust();
        (self.is_walking, self.must_begin) = (false, true);
    }

    /// Notes that an ordered page was compared below `next`, and the ranges whose digests differ.
    pub fn compared(&mut self, page: InventoryPage, next: u64, differing: &[u64]) {
        self.called = None;
        if self.is_walking && self.walk.page() == Some(page) {
            self.walk.advance(next, differing);
            self.is_whole |= self.walk.page().is_none() && !self.has_gap;
            if let (Listing::Running(class_digest), None) = (self.listing, self.walk.page()) {
                self.listing = Listing::Done(class_digest);
            }
        }
    }

    /// Notes that an ordered page has not come, so that it is ordered again.
    pub fn timed_out(&mut self) {
        self.called = None;
    }

    /// Has all replicas listed, unless that is under way. Once it is done, returns the `class_digest` with which it began.
    pub fn list_for(&mut self, class_digest: u64) -> Option<u64> {
        // Removals wait for the first walk, which is much shorter.
        if self.listing == Listing::Idle && self.is_whole {
            self.listing = Listing::Running(class_digest);
            self.is_walking = false;
            self.must_begin = true;
        }
        if let Listing::Done(class_digest) = self.listing { Some(class_digest) } else { None }
    }

    /// Forgets the listing, once a class digest is recorded.
    pub fn end_listing(&mut self) {
        self.listing = Listing::Idle;
    }

    /// Returns the page to order now, if any. `again_ms`: the delay of the next walk after a gap, and after none.
    fn next_page(&mut self, digests: bool, again_ms: (u64, u64), now_ms: u64) -> Option<InventoryPage> {
        if self.is_walking && self.walk.page().is_none() {
            self.is_walking = false;
            self.schedule(now_ms + if self.has_gap { again_ms.0 } else { again_ms.1 });
        }
        if self.called.is_some() {
            return None;
        }
        if !self.is_walking {
            let is_due = self.due_ms.take_if(|due_ms| *due_ms <= now_ms).is_some();
            if !std::mem::take(&mut self.must_begin) && !is_due {
                return None;
            }
            self.walk.begin(digests && !matches!(self.listing, Listing::Running(_)));
            (self.is_walking, self.has_gap) = (true, false);
        }
        self.walk.page()
    }
}

/// Whose turn it is.
#[derive(Debug, Default)]
pub struct InventoryCalls {
    /// The datanode with which the next round begins.
    first: u32,
}

impl InventoryCalls {
    /// Orders the pages that are due, to one datanode after the other.
    pub fn step(&mut self, replicas: &mut Replicas, meta: &Meta, now_ms: u64) {
        let digests = chunk_index::complete(meta).is_some();
        let mut connected: Vec<u32> = replicas.registry.connected().collect();
        let turn = connected.partition_point(|node| *node < self.first);
        connected.rotate_left(turn);
        for node in connected {
            let (is_live, delay_ms) =
                (replicas.registry.liveness(node) == Liveness::Live, replicas.registry.inventory_delay_ms);
            let Some(entry) = replicas.registry.datanodes.get_mut(&node) else { continue };
            // The next page would only add to what the datanode has not done yet.
            let has_backlog = entry.checks.len().max(entry.deletes.len()) >= MAX_QUEUED_CHECKS / 2
                || (entry.inventory.listing != Listing::Idle && replicas.learned_classes.has_backlog());
            if !is_live || has_backlog || replicas.orders.pages() >= PAGES_AT_ONCE {
                continue;
            }
            let count = entry.space.map_or(0, |space| space.replicas.min(u32::MAX.into()));
            let again_ms = (delay_ms, INTERVAL_MS.max(count * INTERVAL_PER_REPLICA_MS));
            let Some(page) = entry.inventory.next_page(digests, again_ms, now_ms) else { continue };
            if replicas.send(node, 0, OrderKind::Inventory(page), 0, now_ms) {
                replicas.registry.datanodes.entry(node).or_default().inventory.called = Some(page);
                self.first = node.wrapping_add(1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGAIN_MS: (u64, u64) = (10, 1000);

    #[test]
    fn a_walk_counts_only_if_nothing_was_dropped_or_outdated_meanwhile() {
        type Spoil = fn(&mut InventoryState);
        let cases: [(Spoil, u64); 3] =
            [(|_| {}, 1000), (InventoryState::distrust, 10), (InventoryState::outdated, 0)];
        for (spoil, again_ms) in cases {
            let mut state = InventoryState::default();
            state.connect(None);
            let page = state.next_page(true, AGAIN_MS, 0).unwrap();
            spoil(&mut state);
            state.compared(page, 0, &[]);
            assert_eq!(state.is_whole(), again_ms == 1000);
            assert_eq!(
                (0..).find(|now_ms| state.next_page(true, AGAIN_MS, *now_ms).is_some()),
                Some(again_ms)
            );
            state.compared(page, 0, &[]);
            assert!(state.is_whole());
            state.disconnect();
            assert!(!state.is_whole());
        }
    }
}
