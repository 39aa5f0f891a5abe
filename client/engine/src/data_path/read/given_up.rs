//! Dead datanodes for which a read has waited in vain, so that the next reads do not wait for them again.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::fs;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time after the last failed read for which a datanode is remembered. It may return and fail again unnoticed.
const TTL: Duration = Duration::from_secs(600);

/// The datanodes for which reads have failed.
#[derive(Default)]
pub(crate) struct GivenUp(Mutex<BTreeMap<u32, Waits>>);

/// The reads that have failed for one datanode.
struct Waits {
    /// Number of those that have waited one after the other.
    count: u32,
    /// When the last of these has failed.
    counted: Instant,
    /// When any read has last failed.
    failed: Instant,
}

impl GivenUp {
    /// Records that a read of these replicas has failed for good, if all their datanodes are dead.
    pub(crate) fn note(&self, replicas: &[fs::ReplicaInfo], begun: Instant) {
        if !are_dead(replicas) {
            return;
        }

        let (mut nodes, now) = (self.0.lock(), Instant::now());
        nodes.retain(|_, waits| waits.failed.elapsed() < TTL);
        for replica in replicas {
            let waits = nodes.entry(replica.node).or_insert(Waits { count: 0, counted: begun, failed: now });
            waits.failed = now;
            if begun >= waits.counted {
                (waits.count, waits.counted) = (waits.count.saturating_add(1), now);
            }
        }
    }

    /// Removes a datanode, since it has answered.
    pub(crate) fn forget(&self, node: u32) {
        self.0.lock().remove(&node);
    }

    /// Returns whether all these replicas are on dead datanodes for which `least` reads in a row have waited.
    pub(crate) fn holds(&self, replicas: &[fs::ReplicaInfo], least: u32) -> bool {
        let nodes = self.0.lock();
        let is_given_up = |replica: &fs::ReplicaInfo| {
            nodes.get(&replica.node).is_some_and(|waits| waits.count >= least && waits.failed.elapsed() < TTL)
        };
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
        given_up.note(&[dead(1), dead(2)], Instant::now());
        given_up.note(&[dead(3), suspect(4)], Instant::now());

        assert!(given_up.holds(&[dead(1), dead(2)], 1) && given_up.holds(&[dead(2)], 1));
        assert!(!given_up.holds(&[dead(1), dead(3)], 1) && !given_up.holds(&[], 1));
        assert!(!given_up.holds(&[suspect(1)], 1) && !given_up.holds(&[dead(1), computer], 1));

        given_up.forget(1);
        assert!(!given_up.holds(&[dead(1)], 1));
        tokio::time::advance(TTL).await;
        assert!(!given_up.holds(&[dead(2)], 1));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_wait_at_the_same_time_count_as_one() {
        let (given_up, begun) = (GivenUp::default(), Instant::now());
        tokio::time::advance(Duration::from_secs(60)).await;
        given_up.note(&[dead(1)], begun);
        given_up.note(&[dead(1)], begun);
        assert!(given_up.holds(&[dead(1)], 1) && !given_up.holds(&[dead(1)], 2));

        let repeated = Instant::now();
        tokio::time::advance(Duration::from_secs(60)).await;
        given_up.note(&[dead(1)], repeated);
        assert!(given_up.holds(&[dead(1)], 2));
    }
}
