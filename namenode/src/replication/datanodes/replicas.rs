//! Replicas on the datanodes: which are bad, and which operations on them are pending.
//!
//! Repair, purges, compaction and balancing each keep their own state, and act on replicas through
//! [`Replicas`] alone. So none of them disturbs a replica on which another has an operation pending.

use std::collections::{BTreeMap, BTreeSet};

use cairn_planner::backoff::Backoff;
use cairn_planner::chunk_health::{ChunkView, OtherPart};
use cairn_planner::garbage::UncommittedChunks;
use cairn_planner::lost_part::{occupied, occupied_for_replicated};
use cairn_planner::repair::InFlightCopies;
use cairn_planner::scheduler::Scheduler;
use cairn_planner::trash::Claim;
use cairn_proto::control::{
    CopyReplica, DeleteReplica, ProbeDatanode, ReadCommitRecords, RelocateReplica, ScrubReplicas,
    SealReplica, SendInventory, order::Kind,
};
use cairn_proto::fs::{ChunkState, Liveness};
use cairn_proto::store::{Chunk, Stripe};

use super::kept_replicas::KeptReplicas;
use super::orders::{OrderKind, Orders, PendingOrder, message};
use super::proposal::{Proposal, Proposals};
use super::registry::{DatanodeEntry, DatanodeRegistry};
use super::replica_classes::LearnedClasses;
use super::trash_space::TrashSpace;
use crate::replication::scans::reading::Records;
use crate::replication::settings::{Settings, millis};

/// Maximum number of chunks queued to be read again; the scans reach the rest.
const MAX_RECHECKS: usize = 100_000;
/// Maximum number of replicas remembered as bad; the rest are found again by inventories, or when they are read.
const MAX_BAD_REPLICAS: usize = 1_000_000;

/// Maximum number of chunks that one round considers for each kind of order.
pub const CHUNKS_PER_ROUND: usize = 512;

/// Why a replica is bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadReplicaCause {
    /// The datanode read the replica and the checksums did not match. An earlier seal does not disprove that.
    Corrupt,
    /// The replica is short, missing or of other content. A later check that succeeds clears the mark; the
    /// leader orders one when the datanode reports the replica whole.
    Unfit,
}

/// The datanodes, the known faults of their replicas, and the pending operations on them.
#[derive(Debug)]
pub struct Replicas {
    pub settings: Settings,
    pub registry: DatanodeRegistry,
    /// The most replicas that a chunk wants ([`cairn_planner::chunk_health::replica_limit`]).
    pub replica_limit: usize,
    /// Replicas known to be bad, by (chunk, node).
    pub bad: BTreeMap<(u64, u32), BadReplicaCause>,
    /// Chunks that are being restored, perhaps over a replica that is to be removed.
    pub restoring: BTreeSet<u64>,
    /// Chunks to read again.
    pub rechecks: BTreeSet<u64>,
    /// Replicas that are verified before others are given up.
    pub kept_replicas: KeptReplicas,
    pub learned_classes: LearnedClasses,
    pub uncommitted: UncommittedChunks,
    pub trash: TrashSpace,
    pub proposals: Proposals,
    pub orders: Orders,
    pub in_flight: InFlightCopies,
    pub scheduler: Scheduler,
    /// Failed copies, by (chunk, target).
    pub copy_failures: Backoff,
    /// Other failures, by (chunk, node).
    pub failures: Backoff,
}

impl Replicas {
    pub fn new(term: u64, settings: Settings) -> Replicas {
        Replicas {
            registry: DatanodeRegistry::new(millis(settings.inventory_delay)),
            settings,
            replica_limit: usize::MAX,
            bad: BTreeMap::new(),
            restoring: BTreeSet::new(),
            rechecks: BTreeSet::new(),
            kept_replicas: KeptReplicas::default(),
            learned_classes: LearnedClasses::default(),
            uncommitted: UncommittedChunks::default(),
            trash: TrashSpace::default(),
            proposals: Proposals::default(),
            orders: Orders::new(term),
            in_flight: InFlightCopies::default(),
            scheduler: Scheduler::default(),
            copy_failures: Backoff::default(),
            failures: Backoff::default(),
        }
    }

    pub fn is_bad(&self, chunk: u64, node: u32) -> bool {
        self.bad.contains_key(&(chunk, node))
    }

    /// Returns the planners' view of a chunk; `None` while the chunk is open. `read` has the other parts of its stripe.
    pub fn view(&self, id: u64, record: &Chunk, read: &Records) -> Option<ChunkView> {
        (record.state() == ChunkState::Sealed).then(|| self.view_of_any(id, record, read))
    }

    /// As [`Replicas::view`], also for an open chunk.
    pub fn view_of_any(&self, id: u64, record: &Chunk, read: &Records) -> ChunkView {
        let mut view = ChunkView::of_any(record, |node| self.is_bad(id, node));
        view.wanted = view.wanted.min(self.replica_limit);
        view.live |= self.uncommitted.contains(id, record);
        view.topology = Some(self.registry.topology.clone());

        let parts = record.stripe.iter().flat_map(|stripe| read.parts(stripe));
        let claims = parts.chain([(id, record)]).filter_map(|(id, part)| self.claim_on(id, part));
        view.claim = claims.max().unwrap_or_default();
        view.is_removed = self.claim_on(id, record) == Some(Claim::Trash);

        let Some(Stripe { index, chunks, .. }) = &record.stripe else { return view };
        let (mut all, mut earlier) = (Vec::new(), 0);
        for (at, &other) in chunks.iter().enumerate().filter(|(_, other)| **other != id) {
            let Some(part) = read.get(other) else { continue };
            all.push(&part.replicas[..]);
            earlier += usize::from(at < *index as usize);
            let (bad, good) = part.replicas.iter().partition(|node| self.is_bad(other, **node));
            view.others.push(OtherPart {
                good,
                bad,
                dropping: part.pending_deletion.clone(),
                length: part.length,
            });
        }
        let stays = |node: u32| {
            self.registry.nodes.get(&node).is_some_and(|node| node.is_present() && !node.is_leaving())
        };
        let is_good = |part: usize, node: u32| stays(node) && view.others[part].good.contains(&node);
        let occupied = if view.wanted > 1 {
            let mut own = record.replicas.clone();
            own.retain(|node| stays(*node) && !view.bad.contains(node));
            occupied_for_replicated(&own, &all, is_good)
        } else {
            occupied(&record.replicas, &all, is_good)
        };
        (view.avoid, view.earlier) = (occupied.concat(), occupied[..earlier].concat());
        if view.others.len() + 1 < chunks.len() {
            view.others.clear();
        }
        view
    }

    /// Returns the strongest user of a chunk, if it has one.
    fn claim_on(&self, id: u64, record: &Chunk) -> Option<Claim> {
        match self.uncommitted.contains(id, record) {
            true => Some(Claim::Files),
            false => self.trash.survey.claim_on(id, record.live_bytes, record.kept_bytes),
        }
    }

    /// Whether a chunk's stripe lets it give up its replica on `node`: all other parts are known to exist, or the chunk keeps
    /// enough replicas to do without them.
    pub fn stripe_spares(&self, chunk: u64, view: &ChunkView, node: u32, now_ms: u64) -> bool {
        let Some(stripe) = view.stripe.as_ref().filter(|_| view.wanted == 1 && !view.only_for_stripe) else {
            return true;
        };
        let exists = |(other, part): (&u64, &OtherPart)| {
            let is_left = |holder: &&u32| self.registry.liveness(**holder) != Liveness::Dead;
            part.good.iter().filter(is_left).any(|holder| self.is_confirmed(*other, *holder, now_ms))
        };
        let mut others = stripe.chunks.iter().filter(|other| **other != chunk).zip(&view.others);
        (!view.others.is_empty() && others.all(exists))
            || self.confirmed_elsewhere(chunk, view, node, now_ms) >= view.replication
    }

    /// Whether a proposal, a copy or an order for this replica is pending.
    pub fn is_busy(&self, chunk: u64, node: u32) -> bool {
        self.proposals.is_pending(chunk, node)
            || self.in_flight.has(chunk, node)
            || self.orders.is_pending(chunk, node)
    }

    /// Whether a replica in the chunk's record is known to exist: the full report of its datanode was
    /// compared, and no operation on the replica is pending and no doubt about it open.
    pub fn is_confirmed(&self, chunk: u64, node: u32, now_ms: u64) -> bool {
        let is_reported =
            |entry: &DatanodeEntry| entry.inventory.is_whole() && !entry.checks.contains_key(&chunk);
        self.registry.datanodes.get(&node).is_some_and(is_reported)
            && !self.is_bad(chunk, node)
            && !self.is_busy(chunk, node)
            && !self.failures.is_delayed(chunk, node, now_ms)
    }

    /// Returns the number of good replicas beside the one on `node` that are known to exist.
    pub fn confirmed_elsewhere(&self, chunk: u64, view: &ChunkView, node: u32, now_ms: u64) -> usize {
        view.confirmed_elsewhere(&self.registry.nodes, node, |holder| {
            self.is_confirmed(chunk, holder, now_ms)
        })
    }

    /// Queues a chunk to be read again soon; if the queue is full, a scan reaches it.
    pub fn recheck(&mut self, chunk: u64) {
        if self.rechecks.len() < MAX_RECHECKS {
            self.rechecks.insert(chunk);
        }
    }

    /// Marks the replica as bad.
    pub fn mark(&mut self, chunk: u64, node: u32, cause: BadReplicaCause) {
        if self.bad.len() >= MAX_BAD_REPLICAS {
            // The mark is not stored, so no replica on this datanode may justify the removal of another.
            if let Some(entry) = self.registry.datanodes.get_mut(&node) {
                entry.inventory.distrust();
            }
            return;
        }
        if let Some(entry) = self.registry.datanodes.get_mut(&node) {
            entry.had_bad_replicas = true;
        }
        let marked = self.bad.entry((chunk, node)).or_insert(cause);
        if cause == BadReplicaCause::Corrupt {
            *marked = cause;
        }
        self.rechecks.insert(chunk);
    }

    /// Lists the chunks with a bad replica from the id `from` on.
    pub fn bad_chunks(&self, from: u64) -> impl Iterator<Item = u64> {
        let mut last = None;
        self.bad
            .range((from, 0)..)
            .map(|((chunk, _), _)| *chunk)
            .filter(move |chunk| last.replace(*chunk) != Some(*chunk))
    }

    /// Clears the mark of a replica that proved good or is no longer counted.
    pub fn unmark(&mut self, chunk: u64, node: u32) {
        if self.bad.remove(&(chunk, node)).is_some() {
            self.rechecks.insert(chunk);
        }
    }

    /// Clears the marks of all replicas of a chunk that no longer exists.
    pub fn forget(&mut self, chunk: u64) {
        let gone: Vec<_> = self.bad.range((chunk, 0)..=(chunk, u32::MAX)).map(|(key, _)| *key).collect();
        for key in gone {
            self.bad.remove(&key);
        }
    }

    /// Proposes a change. Returns false if a proposal about the same replica is pending or failed recently,
    /// or if too many are pending. A rejected change is proposed again later, because its cause remains.
    pub fn propose(&mut self, proposal: Proposal, now_ms: u64) -> bool {
        !self.failures.is_delayed(proposal.chunk, proposal.node, now_ms) && self.proposals.add(proposal)
    }

    /// Marks a proposal as answered: the chunk is read again before any further decision about it.
    pub fn mark_answered(&mut self, chunk: u64, node: u32) {
        self.proposals.answered.push((chunk, node));
        self.rechecks.insert(chunk);
    }

    /// Sends an order on a datanode's stream. Returns false if there is no stream, or it is full.
    pub fn send(&mut self, node: u32, chunk: u64, kind: OrderKind, bytes: u64, now_ms: u64) -> bool {
        let request = self.request(&kind, chunk);
        request.is_some_and(|request| self.send_request(node, chunk, kind, request, bytes, now_ms))
    }

    /// Sends an order whose request is built already.
    pub fn send_request(
        &mut self,
        node: u32,
        chunk: u64,
        kind: OrderKind,
        request: Kind,
        bytes: u64,
        now_ms: u64,
    ) -> bool {
        let Some(stream) = self.registry.datanodes.get(&node).and_then(|entry| entry.stream.as_ref()) else {
            return false;
        };
        if stream.outgoing.try_send(Ok(message(self.orders.next_id(), request))).is_err() {
            return false;
        }
        let pace = self.settings.copy_slowest_bytes_per_second.max(1);
        let timeout_ms =
            millis(self.settings.order_timeout).saturating_add(bytes.saturating_mul(1000) / pace);
        let deadline_ms = now_ms.saturating_add(timeout_ms);
        self.orders.record(PendingOrder { node, chunk, kind, deadline_ms });
        true
    }

    /// Postpones the timeouts of the orders that a datanode reports as under way.
    pub fn transfers_reported(&mut self, node: u32, orders: &[u64], now_ms: u64) {
        self.orders.postpone(node, orders, now_ms.saturating_add(millis(self.settings.order_timeout)));
    }

    fn request(&self, kind: &OrderKind, chunk: u64) -> Option<Kind> {
        Some(match kind {
            &OrderKind::Seal { length, verify } => Kind::Seal(SealReplica { chunk, length, verify }),
            OrderKind::Delete => Kind::Delete(DeleteReplica { chunk }),
            OrderKind::Inventory(page) => Kind::Inventory(SendInventory { page: Some(*page) }),
            OrderKind::ReadCommits => Kind::ReadCommits(ReadCommitRecords { chunk }),
            &OrderKind::Probe { target } => {
                let address = self.registry.datanodes.get(&target)?.record.address.clone();
                Kind::Probe(ProbeDatanode { node: target, address })
            }
            // Only the job that orders it knows where it comes from.
            OrderKind::Gather { .. } | OrderKind::Compute { .. } => return None,
            OrderKind::Scrub { chunks } => Kind::Scrub(ScrubReplicas { chunks: chunks.clone() }),
            OrderKind::Relocate { class, .. } => Kind::Relocate(RelocateReplica {
                chunk,
                storage_class: class.number(),
                bytes_per_second: self.settings.copy_pace(),
            }),
            OrderKind::Copy(copy) => {
                let address = |node: &u32| Some(self.registry.datanodes.get(node)?.record.address.clone());
                let sources: Vec<String> = copy.sources.iter().filter_map(address).collect();
                if sources.is_empty() {
                    return None;
                }
                Kind::Copy(CopyReplica {
                    chunk,
                    length: copy.length,
                    blake3: copy.blake3.clone(),
                    sources,
                    bytes_per_second: self.settings.copy_pace(),
                    replace: copy.replaces,
                    storage_class: copy.class.number(),
                })
            }
        })
    }
}
