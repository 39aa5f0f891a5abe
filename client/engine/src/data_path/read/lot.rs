//! Chooses among replicas that are equally good, so that a read finds its bytes in a page cache
//! (`docs/internals/protocols/data-path.md`, "Which replica is read").

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use cairn_proto::fs::ReplicaInfo;
use tokio::time::Instant;

/// Time for which the heads on a datanode are not preferred after it has sent this reader away.
const ABSENCE: Duration = Duration::from_secs(5);

/// Time for which a datanode's permission to stay holds without another answer.
const WELCOME: Duration = Duration::from_secs(1);

/// What a datanode has last answered to a read of a head, and until when that holds.
#[derive(Debug, Clone, Copy)]
struct Verdict {
    may_stay: bool,
    until: Instant,
}

/// The choices of one machine.
#[derive(Debug)]
pub(super) struct Lot {
    /// The same in all programs of a machine, and never 0.
    machine: u64,
    verdicts: BTreeMap<u32, Verdict>,
}

impl Lot {
    /// A client without a host name counts as a machine of its own.
    pub(super) fn of_host(host: &str) -> Lot {
        let machine = if host.is_empty() { rand::random() } else { hash(host) };
        Lot { machine: machine.max(1), verdicts: BTreeMap::new() }
    }

    /// Returns the rank of a replica; the lowest one is read.
    pub(super) fn rank(&self, chunk: u64, replica: &ReplicaInfo, now: Instant) -> u64 {
        let is_left = self.verdict(replica.node, now).is_some_and(|verdict| !verdict.may_stay);
        if replica.is_recent_head && !is_left { 0 } else { hash((self.machine, chunk, replica.node)) }
    }

    /// Returns `Read::head_reader` for a replica. A reader that has left still names itself: it shares the datanode's link.
    pub(super) fn head_reader(&self, replica: &ReplicaInfo) -> u64 {
        if replica.is_recent_head { self.machine } else { 0 }
    }

    /// Whether a replica is a recent head whose datanode has not said lately if this reader may stay.
    pub(super) fn is_untried(&self, replica: &ReplicaInfo, now: Instant) -> bool {
        replica.is_recent_head && self.verdict(replica.node, now).is_none()
    }

    /// Records that a head has answered with `Data::may_stay`. That does not end an absence.
    pub(super) fn stay(&mut self, node: u32, now: Instant) {
        if self.verdict(node, now).is_none_or(|verdict| verdict.may_stay) {
            self.verdicts.insert(node, Verdict { may_stay: true, until: now + WELCOME });
        }
    }

    /// Records that a head has answered without it.
    pub(super) fn leave(&mut self, node: u32, now: Instant) {
        self.verdicts.insert(node, Verdict { may_stay: false, until: now + ABSENCE });
    }

    fn verdict(&self, node: u32, now: Instant) -> Option<&Verdict> {
        self.verdicts.get(&node).filter(|verdict| now < verdict.until)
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

    #[test]
    fn a_head_is_untried_unless_it_has_answered_lately() {
        let (mut lot, now) = (Lot::of_host("a"), Instant::now());
        let head = ReplicaInfo { node: 2, is_recent_head: true, ..ReplicaInfo::default() };
        assert!(lot.is_untried(&head, now) && !lot.is_untried(&ReplicaInfo::default(), now));

        lot.stay(2, now);
        assert!(!lot.is_untried(&head, now) && lot.is_untried(&head, now + WELCOME));

        lot.leave(2, now);
        lot.stay(2, now);
        assert_ne!(lot.rank(7, &head, now), 0);
        assert!(!lot.is_untried(&head, now + WELCOME) && lot.is_untried(&head, now + ABSENCE));
    }
}
