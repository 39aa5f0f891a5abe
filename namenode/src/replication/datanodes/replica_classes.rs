//! Records the storage classes of replicas and of datanodes, in batches.
//!
//! The leader learns the class of a replica from the results of orders and from inventories. A datanode's class digest
//! changes when its disks are relabelled or drained. The leader then clears the recorded digest, has all replicas listed, and
//! records the new digest after their classes. So the next leader repeats a comparison that was interrupted.

use std::collections::BTreeMap;

use cairn_metadata::{chunk_index, classes};
use cairn_planner::Node;
use cairn_proto::fs::{ChunkState, ClassOfReplica, DatanodeClasses};
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::{Chunk, Meta};

use super::inventory::InventoryPart;
use super::proposal::{Change, Proposal};
use super::registry::DatanodeEntry;
use super::replicas::Replicas;

/// Classes that the log does not have yet, by (chunk, node).
#[derive(Debug, Default)]
pub struct LearnedClasses(BTreeMap<(u64, u32), StorageClass>);

impl LearnedClasses {
    /// Notes the class of a replica.
    pub fn insert(&mut self, chunk: u64, node: u32, class: StorageClass) {
        self.0.insert((chunk, node), if class.is_valid() { class } else { StorageClass::NONE });
    }

    /// Notes the class that a datanode has reported, if the chunk's record needs it.
    pub fn reported(&mut self, chunk: u64, record: &Chunk, node: u32, class: u64) {
        let class = StorageClass::from_number(class);
        if record.classes.is_none()
            || record.state() != ChunkState::Sealed
            || !record.replicas.contains(&node)
        {
            return;
        }
        if classes::of_replica(record, node) != Some(class) || self.0.contains_key(&(chunk, node)) {
            self.insert(chunk, node, class);
        }
    }

    /// Notes the classes in a part of a datanode's inventory.
    pub fn listed(&mut self, node: u32, part: &InventoryPart) {
        for report in &part.replicas {
            if let Some(record) = part.records.get(&report.chunk) {
                self.reported(report.chunk, record, node, report.storage_class);
            }
        }
    }

    /// Whether the record of a chunk is about to change.
    pub fn has(&self, chunk: u64) -> bool {
        self.0.range((chunk, 0)..=(chunk, u32::MAX)).next().is_some()
    }

    /// Whether there are more than one command takes.
    pub fn has_backlog(&self) -> bool {
        self.0.len() > classes::MAX_RECORDED
    }
}

impl Replicas {
    /// Proposes the next batch. Only one is pending at a time, so that an older class never overwrites a newer one.
    pub fn record_classes(&mut self, meta: &Meta, now_ms: u64) {
        if self.proposals.is_pending(0, 0) {
            return;
        }
        let batch = self.learned_classes.0.iter().take(classes::MAX_RECORDED);
        let replicas: Vec<ClassOfReplica> = batch
            .map(|(&(chunk, node), class)| ClassOfReplica { chunk, node, storage_class: class.number() })
            .collect();

        // A digest must not reach the log before the classes that it stands for.
        let mut datanode = None;
        if !self.learned_classes.has_backlog() {
            let are_used = chunk_index::complete(meta).is_none_or(|sums| sums.tiered_chunks > 0);
            let nodes = &self.registry.nodes;
            let mut connected =
                self.registry.datanodes.iter_mut().filter(|(_, entry)| entry.stream.is_some());
            datanode = connected.find_map(|(id, entry)| next_record(*id, entry, nodes.get(id)?, are_used));
        }

        if !replicas.is_empty() || datanode.is_some() {
            let change = Change::RecordClasses { replicas, datanode };
            self.propose(Proposal { chunk: 0, node: 0, change }, now_ms);
        }
    }

    /// Processes a batch that the log has accepted.
    pub fn classes_recorded(&mut self, replicas: &[ClassOfReplica], datanode: Option<&DatanodeClasses>) {
        for replica in replicas {
            let key = (replica.chunk, replica.node);
            if self.learned_classes.0.get(&key) == Some(&StorageClass::from_number(replica.storage_class)) {
                self.learned_classes.0.remove(&key);
            }
            self.recheck(replica.chunk);
        }

        // Only timed rounds read the records of datanodes.
        if let Some(datanode) = datanode
            && let Some(entry) = self.registry.datanodes.get_mut(&datanode.node)
        {
            entry.record.class_digest = datanode.class_digest;
            entry.record.classes.clone_from(&datanode.classes);
            if datanode.class_digest != 0 {
                entry.inventory.end_listing();
            }
        }
    }
}

/// Returns the next change of a datanode's record, and has its replicas listed if need be. `are_used`: a chunk has classes.
fn next_record(id: u32, entry: &mut DatanodeEntry, node: &Node, are_used: bool) -> Option<DatanodeClasses> {
    let recorded = entry.record.class_digest;
    let class_digest = if recorded == entry.class_digest || !are_used {
        entry.class_digest
    } else if recorded != 0 {
        // The disks may get their old labels back before the comparison ends.
        0
    } else {
        entry.inventory.list_for(entry.class_digest).unwrap_or(0)
    };

    let named =
        node.classes.iter().map(|space| space.class).filter(|class| !class.is_none() && class.is_valid());
    let classes: Vec<u64> = named.map(StorageClass::number).collect();
    let differs = class_digest != recorded || classes != entry.record.classes;
    differs.then_some(DatanodeClasses { node: id, class_digest, classes })
}
