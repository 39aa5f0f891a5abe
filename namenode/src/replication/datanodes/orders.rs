//! Orders that were sent and not answered yet.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_planner::repair::Copy;
use cairn_planner::scheduler::TaskId;
use cairn_proto::ErrorCode;
use cairn_proto::control::{self, InventoryPage, order};
use cairn_proto::storage_class::StorageClass;

/// Maximum number of unanswered `SealReplica` orders for four disks of a datanode, or for fewer.
pub const SEALS_PER_NODE: usize = 32;
/// The same for `DeleteReplica`.
pub const DELETES_PER_NODE: usize = 64;

/// Operation that a datanode was ordered to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OrderKind {
    Seal {
        length: u64,
        verify: bool,
    },
    Delete,
    Copy(Copy),
    /// A move of `length` bytes to the datanode's disks of this class. Without a class, it only tells the present one.
    Relocate {
        class: StorageClass,
        length: u64,
    },
    /// The number of the leader's compaction run, and the length of its chunk in bytes.
    Gather {
        run: u64,
        length: u64,
    },
    Inventory(InventoryPage),
    /// An empty list stands for all chunks.
    Scrub {
        chunks: Vec<u64>,
    },
    ReadCommits,
    /// A connection to this datanode.
    Probe {
        target: u32,
    },
    /// Part `index` of a stripe, of `length` bytes, for the leader's `run`.
    Compute {
        run: u64,
        index: usize,
        length: u64,
    },
}

/// Progress of a replica that a datanode makes from other chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Making {
    /// The order was sent to the datanode.
    Ordered,
    /// The datanode has the replica, with this BLAKE3 digest; the log does not record it yet.
    Made(Bytes),
    /// The log records the replica.
    Recorded,
}

/// An order that is not answered yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingOrder {
    pub node: u32,
    pub chunk: u64,
    pub kind: OrderKind,
    pub deadline_ms: u64,
}

impl PendingOrder {
    /// Returns the task of the scheduler that may end with the order.
    pub fn task(&self) -> Option<TaskId> {
        let makes = match self.kind {
            OrderKind::Copy(_) | OrderKind::Gather { .. } | OrderKind::Compute { .. } => true,
            OrderKind::Relocate { class, .. } => !class.is_none(),
            _ => false,
        };
        makes.then_some(TaskId::Replica(self.chunk, self.node))
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    seals: usize,
    deletes: usize,
}

/// All pending orders by id. Ids are unique across leaders, so a late answer never matches another's order.
#[derive(Debug)]
pub struct Orders {
    next: u64,
    pending: BTreeMap<u64, PendingOrder>,
    replicas: BTreeMap<(u32, u64), u64>,
    counts: BTreeMap<u32, Counts>,
    pages: usize,
}

impl Orders {
    pub fn new(term: u64) -> Orders {
        Orders {
            next: term << 32,
            pending: BTreeMap::new(),
            replicas: BTreeMap::new(),
            counts: BTreeMap::new(),
            pages: 0,
        }
    }

    /// Returns the id of the next order.
    pub fn next_id(&self) -> u64 {
        self.next
    }

    /// Records an order that was sent under `next_id`.
    pub fn record(&mut self, order: PendingOrder) {
        if let Some(count) = self.count(&order) {
            *count += 1;
        }
        if !matches!(order.kind, OrderKind::Inventory(_) | OrderKind::Scrub { .. } | OrderKind::Probe { .. })
        {
            self.replicas.insert((order.node, order.chunk), self.next);
        }
        self.pending.insert(self.next, order);
        self.next += 1;
    }

    /// Returns the order `id` to `node`, while it is pending.
    pub fn get(&self, id: u64, node: u32) -> Option<&PendingOrder> {
        self.pending.get(&id).filter(|order| order.node == node)
    }

    /// Removes the order `id` after `node` has answered it, or after it timed out.
    pub fn take(&mut self, id: u64, node: u32) -> Option<PendingOrder> {
        if self.pending.get(&id)?.node != node {
            return None;
        }
        let order = self.pending.remove(&id)?;
        if self.replicas.get(&(node, order.chunk)) == Some(&id) {
            self.replicas.remove(&(node, order.chunk));
        }
        if let Some(count) = self.count(&order) {
            *count = count.saturating_sub(1);
        }
        Some(order)
    }

    /// Returns the number of pending orders like this one, where that has a limit.
    fn count(&mut self, order: &PendingOrder) -> Option<&mut usize> {
        match order.kind {
            OrderKind::Seal { .. } | OrderKind::Relocate { class: StorageClass::NONE, .. } => {
                Some(&mut self.counts.entry(order.node).or_default().seals)
            }
            OrderKind::Delete => Some(&mut self.counts.entry(order.node).or_default().deletes),
            OrderKind::Inventory(_) => Some(&mut self.pages),
            _ => None,
        }
    }

    /// Lets these orders to `node` time out no earlier than `until_ms`.
    pub fn postpone(&mut self, node: u32, ids: &[u64], until_ms: u64) {
        for id in ids {
            if let Some(order) = self.pending.get_mut(id).filter(|order| order.node == node) {
                order.deadline_ms = order.deadline_ms.max(until_ms);
            }
        }
    }

    /// Removes overdue orders; they may be sent again while still queued at their datanode. Deletions are
    /// never overdue: a late one would remove a replica that was created again meanwhile. Datanodes answer
    /// them.
    pub fn take_overdue(&mut self, now_ms: u64) -> Vec<PendingOrder> {
        self.take_where(|order| order.deadline_ms <= now_ms && order.kind != OrderKind::Delete)
    }

    /// Removes all orders to a datanode whose stream has ended.
    pub fn take_node(&mut self, node: u32) -> Vec<PendingOrder> {
        self.take_where(|order| order.node == node)
    }

    fn take_where(&mut self, mut which: impl FnMut(&PendingOrder) -> bool) -> Vec<PendingOrder> {
        let ids: Vec<(u64, u32)> = self
            .pending
            .iter()
            .filter(|(_, order)| which(order))
            .map(|(id, order)| (*id, order.node))
            .collect();
        ids.into_iter().filter_map(|(id, node)| self.take(id, node)).collect()
    }

    /// Whether an order for this replica is pending.
    pub fn is_pending(&self, chunk: u64, node: u32) -> bool {
        self.replicas.contains_key(&(node, chunk))
    }

    pub fn seals(&self, node: u32) -> usize {
        self.counts.get(&node).map_or(0, |counts| counts.seals)
    }

    pub fn deletes(&self, node: u32) -> usize {
        self.counts.get(&node).map_or(0, |counts| counts.deletes)
    }

    /// Returns the number of pages of inventories that all datanodes together are to send.
    pub fn pages(&self) -> usize {
        self.pages
    }

    /// Lists all pending orders.
    pub fn all(&self) -> impl Iterator<Item = &PendingOrder> {
        self.pending.values()
    }

    /// Returns the target, the storage class and the bytes of each pending copy or relocation.
    pub fn promised(&self) -> impl Iterator<Item = (u32, StorageClass, u64)> + '_ {
        self.pending.values().filter_map(|order| match order.kind {
            OrderKind::Copy(Copy { class, length, .. }) | OrderKind::Relocate { class, length } => {
                Some((order.node, class, length))
            }
            _ => None,
        })
    }

    /// Returns the target and the bytes of each pending copy or gather order.
    pub fn copies(&self) -> impl Iterator<Item = (u32, u64)> + '_ {
        self.pending.values().filter_map(|order| match &order.kind {
            OrderKind::Copy(copy) => Some((order.node, copy.length)),
            OrderKind::Gather { length, .. } | OrderKind::Compute { length, .. } => {
                Some((order.node, *length))
            }
            _ => None,
        })
    }
}

/// Whether the error means that the datanode has no such replica.
pub fn is_gone(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::ChunkNotFound | ErrorCode::NotFound)
}

/// Whether an error of a copy or gather order calls for a check of its sources. `DiskFailed` does not: it may
/// concern the target's own disk, and a source with a failed disk reports that itself.
pub fn doubts_sources(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::Corrupt | ErrorCode::OutOfRange) || is_gone(code)
}

/// Builds the message that carries an order.
pub fn message(id: u64, kind: order::Kind) -> control::NamenodeMessage {
    let order = control::Order { id, kind: Some(kind) };
    control::NamenodeMessage {
        kind: Some(control::namenode_message::Kind::Order(order)),
        ..control::NamenodeMessage::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(node: u32, chunk: u64, kind: OrderKind, deadline_ms: u64) -> PendingOrder {
        PendingOrder { node, chunk, kind, deadline_ms }
    }

    #[test]
    fn an_order_is_answered_once_and_only_by_its_node() {
        let mut orders = Orders::new(3);
        let id = orders.next_id();
        orders.record(order(1, 7, OrderKind::Delete, 10));
        assert!(orders.is_pending(7, 1) && !orders.is_pending(7, 2));
        assert_eq!(orders.deletes(1), 1);
        assert!(orders.take(id, 2).is_none());
        assert!(orders.take(id, 1).is_some() && orders.take(id, 1).is_none());
        assert!(!orders.is_pending(7, 1));
        assert_eq!(orders.deletes(1), 0);
    }

    #[test]
    fn orders_go_with_their_time_and_with_their_stream() {
        let mut orders = Orders::new(1);
        orders.record(order(1, 1, OrderKind::Seal { length: 1, verify: false }, 10));
        orders.record(order(1, 2, OrderKind::Seal { length: 1, verify: false }, 20));
        orders.record(order(2, 1, OrderKind::Inventory(InventoryPage::default()), 30));
        assert_eq!(orders.take_overdue(10).len(), 1);
        assert_eq!(orders.seals(1), 1);
        assert_eq!(orders.take_node(1).len(), 1);
        assert_eq!(orders.take_overdue(30).len(), 1);
    }

    #[test]
    fn a_deletion_is_on_its_way_until_it_is_answered_or_its_stream_ends() {
        let mut orders = Orders::new(1);
        let id = orders.next_id();
        orders.record(order(1, 7, OrderKind::Delete, 10));
        orders.record(order(1, 8, OrderKind::Delete, 10));
        assert!(orders.take_overdue(1_000_000).is_empty());
        assert!(orders.is_pending(7, 1) && orders.is_pending(8, 1) && orders.deletes(1) == 2);
        assert!(orders.take(id, 1).is_some() && !orders.is_pending(7, 1));
        assert_eq!(orders.take_node(1).len(), 1);
        assert!(!orders.is_pending(8, 1) && orders.deletes(1) == 0);
    }

    #[test]
    fn a_transfer_times_out_only_when_its_datanode_stops_reporting_it() {
        let mut orders = Orders::new(1);
        let id = orders.next_id();
        orders.record(order(1, 7, OrderKind::Copy(Copy::default()), 10));
        for now_ms in 0..100 {
            orders.postpone(1, &[id], now_ms + 5);
            assert!(orders.take_overdue(now_ms).is_empty());
        }
        orders.postpone(2, &[id], 1000);
        assert_eq!(orders.take_overdue(104).len(), 1);
    }
}
