//! Decides when a stripe is dissolved, each time that its parts are read.

use std::collections::BTreeMap;

use cairn_metadata::stripe::{is_parity, lacks_replicas, needs_stripe};
use cairn_planner::chunk_health::evaluate;
use cairn_planner::compact::Policy;
use cairn_planner::garbage::must_make_room;
use cairn_proto::coding::Coding;
use cairn_proto::store::{Chunk, Stripe};

use crate::replication::datanodes::kept_replicas::Removal;
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::now::Now;
use crate::replication::scans::reading::Records;

/// Maximum number of stripes whose time of death is remembered; the others are held until there is room.
const MAX_UNNEEDED: usize = 100_000;

/// Stripes that no file needs.
#[derive(Debug, Default)]
pub struct Dissolution {
    /// By first chunk: the number of parts without bytes of files, and since when this leader has seen as many. The records
    /// of a stripe have no such time.
    unneeded: BTreeMap<u64, (usize, i64)>,
}

fn is_empty(part: &Chunk) -> bool {
    part.live_bytes == 0 && part.kept_bytes == 0
}

/// Lists the parts with data whose files are gone.
fn empty_parts<'a>(stripe: &'a Stripe, read: &'a Records) -> impl Iterator<Item = (u64, &'a Chunk)> + Clone {
    read.parts(stripe).filter(|(_, part)| is_empty(part) && !part.stripe.as_ref().is_some_and(is_parity))
}

impl Dissolution {
    /// Dissolves the stripe that begins with this chunk if no file and no backup needs it any more, or if it is broken and
    /// its other chunks have got replicas.
    pub fn update(
        &mut self,
        replicas: &mut Replicas,
        first: u64,
        read: &Records,
        policy: Policy,
        Now { ms: now_ms, ns: now_ns }: Now,
    ) {
        let before = self.unneeded.remove(&first);
        let stripe = read.get(first).and_then(|record| record.stripe.as_ref());
        let Some(stripe) = stripe.filter(|stripe| stripe.index == 0) else { return };
        let mut is_needed = read.parts(stripe).any(|(_, part)| needs_stripe(part));
        if !is_needed {
            let mut empty = empty_parts(stripe, read);
            let count = empty.clone().count();
            let died_ns =
                before.filter(|(earlier, _)| *earlier == count).map_or(now_ns, |(_, died_ns)| died_ns);
            if self.unneeded.len() < MAX_UNNEEDED {
                self.unneeded.insert(first, (count, died_ns));
            }
            // Empty parts that a backup holds have one replica, so their stripe has to stay, unless writers need its space.
            is_needed = !policy.is_pressed
                && empty.any(|(id, part)| {
                    replicas.settings.hold.names(id, died_ns, now_ns)
                        && !must_make_room(part, &replicas.registry.nodes, |node| replicas.is_bad(id, node))
                });
        }
        let is_due = !is_needed || is_useless(stripe, read, replicas);
        if is_due
            && has_kept_replicas(replicas, (first, stripe), read, now_ms)
            && replicas.propose(Proposal { chunk: first, node: 0, change: Change::DissolveStripe }, now_ms)
        {
            stripe.chunks.iter().for_each(|part| replicas.kept_replicas.release(*part));
        }
    }
}

/// Whether each part with bytes of files has a verified replica. Orders all verifications that are missing.
fn has_kept_replicas(
    replicas: &mut Replicas,
    (first, stripe): (u64, &Stripe),
    read: &Records,
    now_ms: u64,
) -> bool {
    let mut has_all = true;
    for (id, part) in read.parts(stripe).filter(|(_, part)| !is_empty(part)) {
        let view = replicas.view_of_any(id, part, read);
        has_all &= replicas.proof_of_kept_replica(id, &view, Removal::Stripe(first), now_ms).is_some();
    }
    has_all
}

/// Whether a stripe has lost more parts than it has parity, and all that files need has its replicas.
fn is_useless(stripe: &Stripe, read: &Records, replicas: &Replicas) -> bool {
    let is_lost = |(id, part): &(u64, &Chunk)| {
        part.replicas.iter().all(|node| replicas.is_bad(*id, *node) || replicas.registry.is_given_up(*node))
    };
    let is_safe = |(id, part): (u64, &Chunk)| {
        !lacks_replicas(part)
            && !evaluate(&replicas.view_of_any(id, part, read), &replicas.registry.nodes).is_exposed
    };
    Coding::from_number(stripe.coding)
        .is_some_and(|coding| read.parts(stripe).filter(is_lost).count() > coding.parity())
        && read.parts(stripe).all(is_safe)
}
