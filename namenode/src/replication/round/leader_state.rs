//! Soft state that the leader keeps about datanodes and replicas beyond the log. It is lost with the
//! leadership, and the next leader rebuilds it from the records and from the datanodes' reports.

use cairn_metadata::restore;
use cairn_planner::chunk_health::Obstacle;
use cairn_planner::repair_queue::Problem;
use cairn_proto::fs::RestoreInfo;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::{ChunkIndex, Datanode, Meta};

use crate::replication::datanodes::inventory::UnknownReplicas;
use crate::replication::datanodes::inventory_calls::InventoryCalls;
use crate::replication::datanodes::registry::DatanodeEntry;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::moves::{Moves, SealedChunk};
use crate::replication::now::Now;
use crate::replication::repair::Repair;
use crate::replication::scans::Scans;
use crate::replication::scans::reading::Records;
use crate::replication::settings::Settings;
use crate::replication::space::Space;

/// Soft state of one leadership: a part for each layer.
#[derive(Debug)]
pub struct LeaderState {
    /// Incremented with every leadership of this namenode, so that results of earlier ones are ignored.
    pub generation: u64,
    pub term: u64,
    pub since_ms: u64,
    /// The cluster's record, as last read.
    pub meta: Meta,
    pub scans: Scans,
    pub replicas: Replicas,
    pub inventory_calls: InventoryCalls,
    pub unknown: UnknownReplicas,
    pub repair: Repair,
    pub space: Space,
    pub moves: Moves,
}

impl LeaderState {
    pub fn new(term: u64, generation: u64, now_ms: u64, settings: Settings) -> LeaderState {
        LeaderState {
            generation,
            term,
            since_ms: now_ms,
            meta: Meta::default(),
            scans: Scans::default(),
            replicas: Replicas::new(term, settings),
            inventory_calls: InventoryCalls::default(),
            unknown: UnknownReplicas::default(),
            repair: Repair::default(),
            space: Space::new(now_ms),
            moves: Moves::default(),
        }
    }

    /// Records that a session will commit no more bytes of a chunk.
    pub fn release(&mut self, chunk: u64, session: u64) {
        self.space.purges.released.insert(chunk, session);
        self.replicas.uncommitted.remove(chunk, session);
    }

    /// Returns the sums over all chunks.
    pub fn sums(&self) -> &ChunkIndex {
        self.repair.audit.sums(&self.meta)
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
        self.space.survey.moves_kept = meta.kept_refs_indexed;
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

    /// Has each job follow a chunk record that was just read. Returns the chunk's problem if the queue of repair has no room
    /// for it.
    pub fn update(&mut self, id: u64, read: &Records, now: Now) -> Option<Problem> {
        let LeaderState { meta, replicas, repair, space, moves, .. } = self;
        let record = read.get(id);

        // These follow a chunk in any state.
        space.update(replicas, meta, id, read, now);
        moves.balancer.update(id, record);
        repair.update_open(replicas, id, record);

        // Only a sealed chunk has a view. Moves come after space, whose plans for a stripe they respect.
        let view = record.and_then(|record| replicas.view(id, record, read));
        let used = record.filter(|_| view.as_ref().is_some_and(|view| view.live));
        repair.lost_checksums.update(replicas, id, used, now.ms);
        let sealed = record.zip(view.as_ref()).map(|(record, view)| SealedChunk { record, view });
        moves.update(replicas, meta, &space.stripes, id, sealed, now);

        let (Some(record), Some(view)) = (record, view) else {
            repair.queue.forget(id);
            if record.is_none() {
                replicas.forget(id);
                space.chunk_gone(&mut replicas.registry, id, now.ms);
            }
            return None;
        };

        // The trash gives way to the moves and the repairs of other data.
        let shortage = &mut space.reclaim.shortage;
        if let Some(class) = moves.class_moves.full_class_of(id) {
            shortage.note_copy(&replicas.registry.nodes, &view, class, now.ms);
        }
        let unqueued = repair.update_sealed(replicas, id, record, view, now);
        if let Some(Problem { chunk, actions }) = unqueued.as_ref().or(repair.queue.get(id))
            && actions.obstacle == Some(Obstacle::Space)
            && !actions.is_quiet
            && !actions.waits
            && chunk.held.is_none()
        {
            shortage.note_copy(&replicas.registry.nodes, chunk, StorageClass::NONE, now.ms);
        }

        space.purge_if_due(replicas, meta, id, record, now);
        unqueued
    }
}
