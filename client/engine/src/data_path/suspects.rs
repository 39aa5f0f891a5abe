//! Datanodes on which chains failed a moment ago, so that other requests do not wait long for them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Time for which a datanode is suspect, unless it answers before.
const SUSPECT_TTL: Duration = Duration::from_secs(10);
/// Maximum number of datanodes remembered; all are forgotten when there are more.
const MAX_NODES: usize = 256;

/// Suspect datanodes, each with the end of its suspicion.
#[derive(Default)]
pub(crate) struct Suspects(Mutex<BTreeMap<u32, Instant>>);

impl Suspects {
    /// Records that a chain failed on this datanode.
    pub(crate) fn note(&self, node: u32) {
        let mut nodes = self.nodes();
        if nodes.len() >= MAX_NODES {
            nodes.clear();
        }
        nodes.insert(node, Instant::now() + SUSPECT_TTL);
    }

    /// Removes a datanode, since it has answered.
    pub(crate) fn forget(&self, node: u32) {
        self.nodes().remove(&node);
    }

    /// Returns whether the datanode is not expected to answer.
    pub(crate) fn holds(&self, node: u32) -> bool {
        self.nodes().get(&node).is_some_and(|until| *until > Instant::now())
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<u32, Instant>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_datanode_is_held_to_be_silent_until_it_answers_and_for_a_while_at_most() {
        let suspects = Suspects::default();
        suspects.note(7);
        assert!(suspects.holds(7) && !suspects.holds(8));
        suspects.forget(7);
        assert!(!suspects.holds(7));
        suspects.note(7);
        tokio::time::advance(SUSPECT_TTL).await;
        assert!(!suspects.holds(7));
        (0..10_000).for_each(|node| suspects.note(node));
        assert!(suspects.nodes().len() <= MAX_NODES);
    }
}
