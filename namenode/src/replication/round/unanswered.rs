//! Orders that get no answer: their datanode's stream ends, or they time out.

use super::leader_state::LeaderState;
use crate::replication::datanodes::orders::OrderKind;

impl LeaderState {
    /// Drops the orders of a stream that ended. Copies among them are planned again at once, and scrubs wait for the next
    /// stream; an inventory finds any replicas that they leave behind.
    pub fn disconnect(&mut self, node: u32, now_ms: u64) {
        for order in self.replicas.orders.take_node(node) {
            order.task().into_iter().for_each(|task| self.replicas.scheduler.end(task));
            match order.kind {
                OrderKind::Copy(copy) => drop(self.replicas.in_flight.end(copy.chunk, node)),
                OrderKind::Gather { run, .. } => {
                    self.space.compactor.target_failed(&mut self.replicas.registry, run, node, now_ms);
                }
                OrderKind::Compute { run, .. } => {
                    self.space.stripes.target_failed(&mut self.replicas, run, now_ms)
                }
                OrderKind::Scrub { chunks } => {
                    self.replicas.registry.datanodes.entry(node).or_default().queue_scrub(chunks);
                }
                _ => {}
            }
        }

        if let Some(entry) = self.replicas.registry.datanodes.get_mut(&node) {
            entry.disconnect(now_ms);
        }
    }
}

/// Gives up the overdue orders, so that their work is planned again.
pub fn time_out_orders(leader: &mut LeaderState, now_ms: u64) {
    let replicas = &mut leader.replicas;
    for order in replicas.orders.take_overdue(now_ms) {
        order.task().into_iter().for_each(|task| replicas.scheduler.end(task));

        // These change no replica, and are simply sent again.
        if let Some(entry) = replicas.registry.datanodes.get_mut(&order.node)
            && matches!(order.kind, OrderKind::Inventory(_))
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
                leader.space.compactor.target_failed(&mut replicas.registry, run, order.node, now_ms)
            }
            OrderKind::Compute { run, .. } => leader.space.stripes.target_failed(replicas, run, now_ms),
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
