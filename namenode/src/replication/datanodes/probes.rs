//! Has datanodes connect to each other's addresses. The leader tries that itself only if nobody else can: it needs no
//! route to their ports.

use cairn_proto::Error;

use super::orders::OrderKind;
use super::replicas::Replicas;
use crate::replication::settings::millis;

/// Distance between the datanodes that probe in turn: neighbours by number often share a rack. A prime, so that all get a turn.
const STRIDE: usize = 104_729;
/// Maximum number of characters that are kept of an error.
const MAX_CAUSE: usize = 200;
/// Stands for the leader as a prober; no datanode has this number.
const LEADER: u32 = 0;

impl Replicas {
    /// Orders the probes that are due.
    pub fn send_probes(&mut self, now_ms: u64) {
        let (mut probers, mut due) = (Vec::new(), Vec::new());
        for (&node, entry) in self.registry.datanodes.iter_mut().filter(|(_, entry)| entry.stream.is_some()) {
            probers.extend(entry.probes.then_some(node));
            due.extend(entry.reachability.begin_probe(now_ms).map(|number| (node, number)));
        }
        for (target, number) in due {
            let turn = (target as usize + number).wrapping_mul(STRIDE) % probers.len().max(1);
            let other = probers[turn..].iter().chain(&probers).find(|node| **node != target);
            if let Some(&prober) = other {
                self.send(prober, 0, OrderKind::Probe { target }, 0, now_ms);
            } else if let Some(entry) = self.registry.datanodes.get_mut(&target).filter(|entry| entry.probes)
            {
                entry.reachability.leave_to_leader();
            }
        }
    }

    /// The leader learns only that the port is open, so a cluster's only datanode goes on to check who answers there.
    /// Others do not: behind address translation, a datanode may be the only one that cannot reach itself.
    pub fn leader_probe_done(&mut self, target: u32, error: Option<Error>, now_ms: u64) {
        if error.is_none() && self.registry.datanodes.len() == 1 {
            self.send(target, 0, OrderKind::Probe { target }, 0, now_ms);
        } else {
            self.probe_done(LEADER, target, error, now_ms);
        }
    }

    /// Processes the result of a probe.
    pub fn probe_done(&mut self, prober: u32, target: u32, error: Option<Error>, now_ms: u64) {
        let Some(entry) = self.registry.datanodes.get_mut(&target) else { return };
        let Some(error) = error else { return entry.reachability.succeeded(now_ms) };
        let was_known = entry.reachability.failure().is_some();
        let cause =
            error.detail.chars().filter(|character| !character.is_control()).take(MAX_CAUSE).collect();
        entry.reachability.failed(prober, cause, millis(self.settings.dead_after), now_ms);
        if let Some(error) = entry.reachability.failure().filter(|_| !was_known) {
            tracing::error!(
                node = target,
                error,
                "datanode unreachable at its address; check its `advertise` and the firewall"
            );
        }
    }
}
