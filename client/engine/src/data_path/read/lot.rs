//! Chooses among replicas that are equally good, so that a read finds its bytes in a page cache
//! (`docs/internals/protocols/data-path.md`, "Which replica is read").

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use cairn_proto::fs::ReplicaInfo;
use tokio::time::Instant;

/// Time for which the heads on a datanode are not preferred after it has sent this reader away.
const ABSENCE: Duration = Duration::from_secs(5);

/// The choices of one machine.
#[derive(Debug)]
pub(super) struct Lot {
    /// The same in all programs of a machine, and never 0.
    machine: u64,
    /// Until when the heads on a datanode are not preferred.
    left: BTreeMap<u32, Instant>,
}

impl Lot {
    /// A client without a host name counts as a machine of its own.
    pub(super) fn of_host(host: &str) -> Lot {
        let machine = if host.is_empty() { rand::random() } else { hash(host) };
        Lot { machine: machine.max(1), left: BTreeMap::new() }
    }

    /// Returns the rank of a replica; the lowest one is read.
    pub(super) fn rank(&self, chunk: u64, replica: &ReplicaInfo, now: Instant) -> u64 {
        let is_left = self.left.get(&replica.node).is_some_and(|until| now < *until);
        if replica.is_recent_head && !is_left { 0 } else { hash((self.machine, chunk, replica.node)) }
    }

    /// Returns `Read::head_reader` for a replica. A reader that has left still names itself: it shares the datanode's link.
    pub(super) fn head_reader(&self, replica: &ReplicaInfo) -> u64 {
        if replica.is_recent_head { self.machine } else { 0 }
    }

    /// Records that a head has answered without `Data::may_stay`, as one of version 0.5.0 always does.
    pub(super) fn leave(&mut self, node: u32, now: Instant) {
        self.left.insert(node, now + ABSENCE);
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the datanode that is read, of 1 to 3. `head` is marked as recent.
    fn choice(lot: &Lot, chunk: u64, head: u32, now: Instant) -> u32 {
        let replica = |node| ReplicaInfo { node, is_recent_head: node == head, ..ReplicaInfo::default() };
        (1..=3).min_by_key(|node| lot.rank(chunk, &replica(*node), now)).unwrap()
    }

    #[test]
    fn a_machine_reads_the_same_replica_again_and_machines_and_chunks_spread() {
        let of = |host: &str, chunk| choice(&Lot::of_host(host), chunk, 0, Instant::now());
        assert!((0..100).all(|chunk| of("a", chunk) == of("a", chunk)));
        assert_eq!(BTreeSet::from_iter((0..100).map(|chunk| of("a", chunk))).len(), 3);
        assert_eq!(BTreeSet::from_iter((0..100).map(|host| of(&format!("h{host}"), 7))).len(), 3);
    }

    #[test]
    fn a_recent_head_is_preferred_except_for_a_while_after_it_was_left() {
        let (mut lot, now) = (Lot::of_host("a"), Instant::now());
        let choices =
            |lot: &Lot, head, now| Vec::from_iter((0..100).map(|chunk| choice(lot, chunk, head, now)));
        assert_eq!(choices(&lot, 2, now), [2; 100]);

        lot.leave(2, now);
        assert_eq!(choices(&lot, 2, now), choices(&lot, 0, now));
        assert_eq!(choices(&lot, 3, now), [3; 100]);
        assert_eq!(choices(&lot, 2, now + ABSENCE), [2; 100]);
    }
}
