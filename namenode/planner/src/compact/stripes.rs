//! Decides which stripes are compacted. A stripe frees nothing until all its bytes have replicas elsewhere, so none is begun
//! that cannot be finished.

use std::collections::BTreeSet;

use cairn_proto::coding::Coding;
use cairn_proto::fs::Liveness;
use cairn_proto::sort::SharedSort;

use super::{Candidate, Candidates, PlanContext, Policy, Source, takers};
use crate::Nodes;
use crate::striping::shared_datanodes;

impl Candidate {
    fn stripe_coding(&self) -> Option<Coding> {
        Coding::from_number(self.coding).filter(|_| self.stripe.is_some())
    }

    /// Returns the coding of its stripe, if that has more parts than there are datanodes.
    pub(super) fn short_coding(&self, nodes: &Nodes) -> Option<Coding> {
        self.stripe_coding().filter(|coding| takers(nodes).nth(coding.parts() - 1).is_none())
    }

    /// Whether a new chunk with its bytes is [degraded](crate::striping).
    pub(super) fn stays_degraded(&self, nodes: &Nodes, spares_dead: bool) -> bool {
        self.is_degraded
            || (spares_dead
                && self.wanted == 1
                && self.stripe_coding().is_some_and(|coding| shared_datanodes(coding, nodes) > 0))
    }

    /// Whether its bytes end up in less space than their stripe takes on the datanodes that are left.
    pub(super) fn gains(&self, nodes: &Nodes, spares_dead: bool) -> bool {
        self.short_coding(nodes).is_none_or(|coding| {
            let chunks = if self.stays_degraded(nodes, spares_dead) {
                coding.parts()
            } else {
                coding.data() * self.held()
            };
            self.usage.share * (chunks as u64) < 1000 * takers(nodes).count() as u64
        })
    }

    /// Returns the space that so many bytes of a part need on their way: for replicas, and then for new parity.
    fn room_for(&self, bytes: u64) -> u64 {
        bytes * (self.held() as u64 + 1)
    }

    /// Returns that space for all of its stripe, if the other parts are as long.
    pub(super) fn room_for_stripe(&self) -> u64 {
        let parts = self.stripe_coding().map_or(0, Coding::data) as u64;
        self.room_for(parts * self.length * self.usage.share / 1000)
    }
}

/// The candidates for which there are datanodes and space.
#[derive(Default)]
pub(super) struct Admitted<'a> {
    /// By ascending live share.
    pub ready: Vec<Source<'a>>,
    /// Parts without a readable replica, which hold up their stripes.
    lost: BTreeSet<u64>,
}

pub(super) fn admit<'a>(
    candidates: &'a Candidates,
    policy: Policy,
    context: PlanContext<'_>,
) -> Admitted<'a> {
    let (nodes, mut admitted) = (context.nodes, Admitted::default());
    let mut sorted: Vec<Source<'a>> = candidates.0.iter().map(|(id, candidate)| (*id, candidate)).collect();
    sorted.retain(|(_, candidate)| candidate.needed(nodes, policy.is_pressed).is_some());
    sorted.shared_sort_by_key(|(id, candidate)| (candidate.usage.share, candidate.stripe, *id));
    let is_lost = |(id, part): &&Source<'_>| {
        part.replicas.iter().all(|node| {
            (context.is_bad)(*id, *node) || nodes.get(node).is_none_or(|node| node.liveness != Liveness::Live)
        })
    };
    let mut free = takers(nodes).map(|node| node.available).fold(0, u64::saturating_add);
    // Counted apart, so that a stripe which cannot be restored holds up no complete one.
    let mut awaiting = 0;
    for parts in sorted.chunk_by(|one, next| one.1.stripe == next.1.stripe) {
        if parts[0].1.stripe.is_none() {
            admitted.ready.extend(parts);
            continue;
        }
        let lost = || parts.iter().filter(is_lost);
        let restored: u64 = lost().map(|(_, part)| part.length).sum();
        let need = restored + parts.iter().map(|(_, part)| part.room_for(part.weight())).sum::<u64>();
        if restored == 0 && need <= free {
            free -= need;
            admitted.ready.extend(parts);
        } else if awaiting + need <= free {
            awaiting += need;
            admitted.lost.extend(lost().map(|(id, _)| *id));
        }
    }
    admitted
}

/// Returns the lost parts that a pressed cluster has to restore in order to compact their stripes next.
pub fn awaited_parts(candidates: &Candidates, policy: Policy, context: PlanContext<'_>) -> BTreeSet<u64> {
    if policy.is_pressed { admit(candidates, policy, context).lost } else { BTreeSet::new() }
}
