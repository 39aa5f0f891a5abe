//! Dead datanodes for which a read has waited in vain, so that the next reads do not wait for them again.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::fs;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time after the last failed read for which a datanode is remembered. It may return and fail again unnoticed.
const TTL: Duration = Duration::from_secs(600);

/// The datanodes, each with the time of the last read that has failed for it.
#[derive(Default)]
pub(crate) struct GivenUp(Mutex<BTreeMap<u32, Instant>>);

impl GivenUp {
    /// Records that a read of these replicas has failed for good, if all their datanodes are dead.
    pub(crate) fn note(&self, replicas: &[fs::ReplicaInfo]) {
        if are_dead(replicas) {
            let mut nodes = self.0.lock();
            nodes.retain(|_, failed| failed.elapsed() < TTL);
            nodes.extend(replicas.iter().map(|replica| (replica.node, Instant::now())));
        }
    }

    /// Removes a datanode, since it has answered.
    pub(crate) fn forget(&self, node: u32) {
        self.0.lock().remove(&node);
    }

    /// Returns whether all these replicas are on dead datanodes that were given up.
    pub(crate) fn holds(&self, replicas: &[fs::ReplicaInfo]) -> bool {
        let nodes = self.0.lock();
        let is_given_up =
            |replica: &fs::ReplicaInfo| nodes.get(&replica.node).is_some_and(|failed| failed.elapsed() < TTL);
        are_dead(replicas) && replicas.iter().all(is_given_up)
    }
}

/// Never true for a coded chunk: whether it can be computed depends on other datanodes, which may only be restarting.
fn are_dead(replicas: &[fs::ReplicaInfo]) -> bool {
    !replicas.is_empty()
        && replicas.iter().all(|replica| replica.stripe.is_none() && replica.liveness() == fs::Liveness::Dead)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dead(node: u32) -> fs::ReplicaInfo {
        fs::ReplicaInfo { node, liveness: fs::Liveness::Dead.into(), ..Default::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_waits_unless_all_its_datanodes_are_dead_and_were_waited_for() {
        let given_up = GivenUp::default();
        let suspect = |node| fs::ReplicaInfo { liveness: fs::Liveness::Suspect.into(), ..dead(node) };
        let computer = fs::ReplicaInfo { stripe: Some(Default::default()), ..dead(2) };
        given_up.note(&[dead(1), dead(2)]);
        given_up.note(&[dead(3), suspect(4)]);

        assert!(given_up.holds(&[dead(1), dead(2)]) && given_up.holds(&[dead(2)]));
        assert!(!given_up.holds(&[dead(1), dead(3)]) && !given_up.holds(&[]));
        assert!(!given_up.holds(&[suspect(1)]) && !given_up.holds(&[dead(1), computer]));

        given_up.forget(1);
        assert!(!given_up.holds(&[dead(1)]));
        tokio::time::advance(TTL).await;
        assert!(!given_up.holds(&[dead(2)]));
    }
}
