//! Soft state that the leader keeps about datanodes and replicas beyond the log. It is lost with the
//! leadership, and the next leader rebuilds it from the records and from the datanodes' reports.

use cairn_metadata::restore;
use cairn_planner::compact::Policy;
use cairn_planner::garbage;
use cairn_planner::repair_queue::Problem;
use cairn_planner::short_chains::ShortChains;
use cairn_planner::space::Scarcity;
use cairn_planner::usage::{Survey, Usage};
use cairn_proto::fs::RestoreInfo;
use cairn_proto::limits::CHUNK_SIZE;
use cairn_proto::store::{Chunk, ChunkIndex, Datanode, Meta};

use crate::replication::datanodes::inventory::UnknownReplicas;
use crate::replication::datanodes::inventory_calls::InventoryCalls;
use crate::replication::datanodes::orders::OrderKind;
use crate::replication::datanodes::registry::DatanodeEntry;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::moves::aging::{self, Reviews};
use crate::replication::moves::balancer::Balancer;
use crate::replication::moves::class_moves::ClassMoves;
use crate::replication::repair::Repair;
use crate::replication::repair::audit::Audit;
use crate::replication::repair::lost_checksums::LostChecksums;
use crate::replication::repair::polls::Polls;
use crate::replication::scans::Scans;
use crate::replication::scans::reading::Records;
use crate::replication::settings::Settings;
use crate::replication::space::compaction::{self, Compactor};
use crate::replication::space::dissolution::Dissolution;
use crate::replication::space::purges::Purges;
use crate::replication::space::reclaim::SpaceReclaim;
use crate::replication::space::stripes::Stripes;

/// Soft state of one leadership: the replicas, and a part for each job that works on them.
#[derive(Debug)]
pub struct LeaderState {
    /// Incremented with every leadership of this namenode, so that results of earlier ones are ignored.
    pub generation: u64,
    pub term: u64,
    pub since_ms: u64,
    pub next_stream: u64,
    pub meta: Meta,
    pub scans: Scans,
    pub replicas: Replicas,
    pub repair: Repair,
    pub short_chains: ShortChains,
    pub purges: Purges,
    /// Space that is being reclaimed.
    pub reclaim: SpaceReclaim,
    pub survey: Survey,
    pub reviews: Reviews,
    pub compactor: Compactor,
    pub class_moves: ClassMoves,
    pub balancer: Balancer,
    pub audit: Audit,
    pub inventory_calls: InventoryCalls,
    pub dissolution: Dissolution,
    pub polls: Polls,
    pub lost_checksums: LostChecksums,
    pub stripes: Stripes,
    pub unknown: UnknownReplicas,
}

impl LeaderState {
    pub fn new(term: u64, generation: u64, now_ms: u64, settings: Settings) -> LeaderState {
        LeaderState {
            generation,
            term,
            since_ms: now_ms,
            next_stream: 1,
            meta: Meta::default(),
            scans: Scans::default(),
            replicas: Replicas::new(term, settings),
            repair: Repair::default(),
            short_chains: ShortChains::default(),
            purges: Purges::new(now_ms),
            reclaim: SpaceReclaim::default(),
            survey: Survey::default(),
            reviews: Reviews::default(),
            compactor: Compactor::default(),
            class_moves: ClassMoves::default(),
            balancer: Balancer::default(),
            audit: Audit::default(),
            inventory_calls: InventoryCalls::default(),
            dissolution: Dissolution::default(),
            polls: Polls::default(),
            lost_checksums: LostChecksums::default(),
            stripes: Stripes::default(),
            unknown: UnknownReplicas::default(),
        }
    }

    /// Records that a session will commit no more bytes of a chunk.
    pub fn release(&mut self, chunk: u64, session: u64) {
        self.purges.released.insert(chunk, session);
        self.replicas.uncommitted.remove(chunk, session);
    }

    /// Returns the size of a full chunk in bytes.
    pub fn chunk_size(&self) -> u64 {
        if self.meta.chunk_size == 0 { CHUNK_SIZE } else { self.meta.chunk_size }
    }

    /// Returns compaction's policy in this round.
    pub fn compaction_policy(&self) -> Policy {
        let policy = compaction::policy(&self.replicas.settings, self.chunk_size(), self.reclaim.scarcity);
        if self.reclaim.is_pressed { policy.pressed(self.meta.feature_level) } else { policy }
    }

    /// Returns the usage of a chunk, if compaction can free its space.
    pub fn usage(&self, id: u64, record: &Chunk, read: &Records) -> Option<Usage> {
        let parts = record.stripe.iter().flat_map(|stripe| read.parts(stripe));
        self.survey.usage((id, record), parts, self.reclaim.scarcity == Scarcity::greatest())
    }

    /// Returns the sums over all chunks.
    pub fn sums(&self) -> &ChunkIndex {
        self.audit.sums(&self.meta)
    }

    /// Follows the records of all datanodes, which were read when the next one was to get the number `next_node`.
    pub fn set_datanodes(&mut self, records: Vec<(u32, Datanode)>, next_node: u32, now_ms: u64) {
        let known = self.replicas.registry.datanodes.range(..next_node).map(|(node, _)| *node);
        let is_gone = |node: &u32| records.binary_search_by_key(node, |(node, _)| *node).is_err();
        for node in known.filter(is_gone).collect::<Vec<_>>() {
            self.disconnect(node, now_ms);
            self.replicas.registry.forget(node);
            self.replicas.scheduler.forget(node);
            self.replicas.bad.retain(|(_, holder), _| *holder != node);
            self.unknown.forget(node, (0, 0), |_| true);
        }
        self.replicas.registry.load(records);
    }

    /// Follows the cluster's record that was just read. `configured`: the settings of this namenode.
    pub fn set_meta(&mut self, meta: Meta, configured: &Settings, now_ms: u64) {
        let settings = configured.under(&meta);
        if settings.kept_below != self.replicas.settings.kept_below {
            // A restore was noticed or accepted, and only the datanodes know the replicas that it keeps.
            for node in self.replicas.registry.connected().collect::<Vec<_>>() {
                self.replicas.registry.request_inventory(node, now_ms);
            }
        }
        self.replicas.settings = settings;
        self.survey.moves_kept = meta.kept_refs_indexed;
        self.meta = meta;
    }

    /// Describes the restore that waits for an administrator, if there is one.
    pub fn restore_info(&self) -> Option<RestoreInfo> {
        let restore = restore::unaccepted(&self.meta)?;
        let (unknown_replicas, unknown_bytes) = self.unknown.total();
        let registry = &self.replicas.registry;
        let is_unreported = |(node, entry): &(&u32, &DatanodeEntry)| {
            !entry.inventory.is_whole() && !registry.is_given_up(**node)
        };
        Some(RestoreInfo {
            incarnation: self.meta.incarnation,
            restored_ns: restore.time_ns,
            state_ns: restore.state_ns,
            unknown_replicas,
            unknown_bytes,
            unreported: registry.datanodes.iter().filter(is_unreported).count() as u32,
        })
    }

    /// Updates the state from a chunk record that was just read. Returns the chunk's problem if the queue of repair has no
    /// room for it.
    pub fn update(&mut self, id: u64, read: &Records, now_ms: u64, now_ns: i64) -> Option<Problem> {
        let (record, policy) = (read.get(id), self.compaction_policy());
        self.stripes.update(id, record, self.chunk_size(), now_ms);
        self.dissolution.update(
            &mut self.replicas,
            (id, read),
            (self.meta.feature_level, policy.is_pressed),
            (now_ms, now_ns),
        );
        let usage = record.and_then(|record| self.usage(id, record, read));
        let scarcity = record.map(|record| self.reclaim.class_scarcity.of_chunk(record)).unwrap_or_default();
        self.compactor.update(id, record.zip(usage), policy, scarcity, now_ms);
        if self.compactor.update_degraded(id, record) {
            self.stripes.set_degraded(id);
        }
        self.balancer.update(id, record);
        self.polls.update(id, record);
        let limit = self.replicas.replica_limit;
        let limited = record
            .filter(|record| record.replication as usize > limit)
            .map(|record| Chunk { replication: limit as u32, ..record.clone() });
        self.short_chains.update(id, limited.as_ref().or(record), &self.replicas.registry.nodes, now_ms);
        let view = record.and_then(|record| self.replicas.view(id, record, read));
        let used = record.filter(|_| view.as_ref().is_some_and(|view| view.live));
        self.lost_checksums.update(&mut self.replicas, id, used, now_ms);
        let may_move = record.is_some_and(|record| {
            self.may_move_to_class(id, record, now_ms) && !aging::expects_new_classes(self, record, now_ns)
        });
        self.class_moves.update(
            id,
            view.as_ref().filter(|_| may_move),
            &self.replicas.registry.nodes,
            now_ms,
        );
        let (Some(record), Some(mut view)) = (record, view) else {
            self.repair.queue.forget(id);
            if record.is_none() {
                self.replicas.forget(id);
                self.survey.forget(id);
                self.purges.chunk_gone(&mut self.replicas.registry, id, now_ms);
            }
            return None;
        };
        let is_held = self.replicas.settings.hold.covers(id, record, now_ns);
        if is_held {
            garbage::hold(&mut view, record, &self.replicas.registry.nodes);
        }
        // No replica is removed until another one has matched the digest.
        let needs_digest = view.live || view.evicted.is_some() || (is_held && !view.dropping.is_empty());
        let unqueued = self.repair.queue.update(id, view, &self.replicas.registry.nodes);
        if record.unsettled {
            // The inventories have its length.
            for &node in &record.replicas {
                if !self.replicas.is_bad(id, node) {
                    self.replicas.registry.request_inventory(node, now_ms);
                }
            }
        } else if needs_digest && record.blake3.is_empty() {
            self.replicas.queue_checks(id, record, now_ms);
        }
        let is_wanted = self.replicas.in_flight.targets_of(id).next().is_some()
            || self.compactor.is_new_chunk(id)
            || self.stripes.is_computing(id);

        // A small or shared disk can be full while its reserve is still a large share of its space.
        let scarcity = if policy.is_pressed { Scarcity::greatest() } else { scarcity };
        self.purges.update(&mut self.replicas, id, record, (is_wanted, scarcity), (now_ms, now_ns));
        unqueued
    }

    /// Whether a chunk has storage classes and sealed replicas, which no stripe is about to replace.
    fn may_move_to_class(&self, id: u64, record: &Chunk, now_ms: u64) -> bool {
        record.classes.is_some()
            && !record.blake3.is_empty()
            && !self.stripes.expects_stripe(id, record, now_ms)
    }

    /// Drops the orders of a stream that ended. Copies among them are planned again at once, and scrubs wait for the next
    /// stream; an inventory finds any replicas that they leave behind.
    pub fn disconnect(&mut self, node: u32, now_ms: u64) {
        for order in self.replicas.orders.take_node(node) {
            order.task().into_iter().for_each(|task| self.replicas.scheduler.end(task));
            match order.kind {
                OrderKind::Copy(copy) => drop(self.replicas.in_flight.end(copy.chunk, node)),
                OrderKind::Gather { run, .. } => {
                    self.compactor.target_failed(&mut self.replicas.registry, run, node, now_ms);
                }
                OrderKind::Compute { run, .. } => self.stripes.target_failed(&mut self.replicas, run, now_ms),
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
