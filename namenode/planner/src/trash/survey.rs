//! Finds the chunks and the bytes that only the trash keeps.

use std::collections::BTreeMap;

use cairn_metadata::store::{StoreError, View};
use cairn_metadata::trash::walk::Walk;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::ChunkIndex;

use super::tally::{Counted, Tally};
use super::{Claim, Place};
use crate::Nodes;
use crate::compact::PRESSED_LIVE_PERCENT;

/// A survey in progress.
#[derive(Debug, Default)]
pub struct Surveying {
    walk: Walk,
    tally: Tally,
}

impl Surveying {
    /// Takes a bounded step. Returns the result after the last one.
    pub fn step(&mut self, view: &dyn View) -> Result<Option<Survey>, StoreError> {
        for data in self.walk.step(view)? {
            self.tally.add(view, &data)?;
        }
        if !self.walk.is_done() {
            return Ok(None);
        }

        let mut survey = Survey { cost: self.walk.cost(), ..Survey::default() };
        for (id, chunk) in std::mem::take(&mut self.tally.0) {
            survey.add(id, &chunk);
        }
        Ok(Some(survey))
    }
}

/// What a survey has found.
#[derive(Debug, Default)]
pub struct Survey {
    /// The chunks whose files are all in the trash, each with its live bytes at that time.
    unused: BTreeMap<u64, (u64, Claim)>,
    /// The bytes that a purge would free, by the recorded place of their replicas.
    freed: BTreeMap<Place, u64>,
    /// The share of the trash's chunks in the sums of those that miss their class or their stripe.
    sums: ChunkIndex,
    /// Chunks whose classes may still follow a file in the trash, against another one.
    pub outdated: Vec<u64>,
    /// Number of records that it has read.
    pub cost: usize,
}

impl Survey {
    pub(super) fn add(&mut self, id: u64, chunk: &Counted) {
        // No compaction frees a smaller part of a chunk.
        if chunk.bytes_left() * 100 < chunk.length * PRESSED_LIVE_PERCENT {
            for place in &chunk.replicas {
                *self.freed.entry(*place).or_default() += chunk.freed_bytes();
            }
        }

        if chunk.removed_bytes < chunk.live_bytes {
            let is_outdated = chunk.reviewed_bytes.is_some_and(|known| known < chunk.removed_bytes);
            self.outdated.extend(is_outdated.then_some(id));
            return;
        }

        let claim = if chunk.bytes_left() > 0 { Claim::Snapshots } else { Claim::Trash };
        self.unused.insert(id, (chunk.live_bytes, claim));
        if claim == Claim::Trash {
            self.sums.off_class_chunks += u64::from(chunk.is_off_class);
            let unstriped = &mut self.sums.unstriped_chunks;
            unstriped.resize(unstriped.len().max(chunk.wanted_parts + 1), 0);
            unstriped[chunk.wanted_parts] += 1;
        }
    }

    /// Whether only the trash had bytes in a chunk.
    pub fn has(&self, id: u64) -> bool {
        self.unused.get(&id).is_some_and(|(_, claim)| *claim == Claim::Trash)
    }

    /// Lists the chunks from an id on whose files are all in the trash, and that a snapshot has, too.
    pub fn in_snapshots(&self, from: u64) -> impl Iterator<Item = u64> {
        self.unused.range(from..).filter(|(_, (_, claim))| *claim == Claim::Snapshots).map(|(id, _)| *id)
    }

    /// Returns the strongest user of a chunk with these counts, if it has one.
    pub fn claim_on(&self, id: u64, live_bytes: u64, kept_bytes: u64) -> Option<Claim> {
        let of_files = match self.unused.get(&id) {
            _ if live_bytes == 0 => None,
            // More bytes would be those of a new clone.
            Some(&(surveyed, claim)) if live_bytes <= surveyed => Some(claim),
            _ => Some(Claim::Files),
        };
        of_files.max((kept_bytes > 0).then_some(Claim::Snapshots))
    }

    /// Returns the sums over all chunks without the trash's share in what is missed.
    pub fn without_trash(&self, all: &ChunkIndex) -> ChunkIndex {
        let mut sums = all.clone();
        sums.off_class_chunks = sums.off_class_chunks.saturating_sub(self.sums.off_class_chunks);
        for (sum, removed) in sums.unstriped_chunks.iter_mut().zip(&self.sums.unstriped_chunks) {
            *sum = sum.saturating_sub(*removed);
        }
        sums
    }

    /// Returns the bytes that a purge would free in each place.
    pub fn freed(&self, nodes: &Nodes) -> BTreeMap<Place, u64> {
        let mut sums = BTreeMap::new();
        for (recorded, bytes) in self.freed.iter().filter(|(_, bytes)| **bytes > 0) {
            recorded.freed(nodes).for_each(|place| *sums.entry(place).or_default() += bytes);
        }
        sums
    }

    /// Adds the trash's bytes to the free space. `doubtful_bytes` returns how many of those on a datanode may free nothing. It is
    /// not known on which class they are, so each place loses all of them.
    pub fn add_to(&self, nodes: &mut Nodes, doubtful_bytes: impl Fn(u32) -> u64) {
        for (Place { node, class }, bytes) in self.freed(nodes) {
            let bytes = bytes.saturating_sub(doubtful_bytes(node));
            let Some(node) = nodes.get_mut(&node) else { continue };

            if class == StorageClass::NONE {
                node.available = node.capacity.min(node.available + bytes).max(node.available);
                node.best_disk.iter_mut().for_each(|disk| disk.available += bytes);
            } else if let Some(space) = node.classes.iter_mut().find(|space| space.class == class) {
                space.available = space.capacity.min(space.available + bytes);
                space.best_room += bytes;
            }
        }
    }
}
