//! Adds up what the deletion of removed files would free of each chunk.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use cairn_metadata::store::{StoreError, View};
use cairn_metadata::trash::walk::RemovedData;
use cairn_metadata::{classes, records};
use cairn_proto::coding::Coding;
use cairn_proto::fs::ChunkState;
use cairn_proto::store::Chunk;

use super::Place;

/// Maximum number of chunks in a tally. Further ones count as those of files.
const MAX_CHUNKS: usize = 1 << 20;

/// A sealed chunk as it was when the walk first met it, and what the walk has found in it.
#[derive(Debug)]
pub(super) struct Counted {
    pub length: u64,
    pub live_bytes: u64,
    kept_bytes: u64,
    pub replicas: Vec<Place>,
    pub is_off_class: bool,
    /// The parts of the stripe that it waits for; 0: none.
    pub wanted_parts: usize,
    /// If its users differ in their tiers: the removed bytes that its last review knew of.
    pub reviewed_bytes: Option<u64>,
    /// Of the live bytes, those of files in the trash, and those of them that a snapshot has, too.
    pub removed_bytes: u64,
    pub shared_bytes: u64,
}

impl Counted {
    pub fn new(chunk: &Chunk) -> Counted {
        let place = |&node: &u32| Place { node, class: classes::of_replica(chunk, node).unwrap_or_default() };
        let coding = Coding::from_number(chunk.coding).filter(|_| chunk.stripe.is_none());
        Counted {
            length: chunk.length,
            live_bytes: chunk.live_bytes,
            kept_bytes: chunk.kept_bytes,
            replicas: chunk.replicas.iter().map(place).collect(),
            is_off_class: classes::is_off_class(chunk),
            wanted_parts: coding.map_or(0, Coding::parts),
            reviewed_bytes: chunk
                .tiers
                .as_ref()
                .filter(|tiers| tiers.is_mixed)
                .map(|tiers| tiers.removed_bytes),
            removed_bytes: 0,
            shared_bytes: 0,
        }
    }

    /// Returns the most bytes that would stay in use. Clones name the same bytes, so the sum can exceed the length.
    pub fn bytes_left(&self) -> u64 {
        let staying = self.live_bytes.saturating_sub(self.removed_bytes - self.shared_bytes);
        self.length.min(staying + self.kept_bytes)
    }

    /// Returns the bytes that each replica would free.
    pub fn freed_bytes(&self) -> u64 {
        self.length.min(self.live_bytes + self.kept_bytes) - self.bytes_left()
    }
}

/// The chunks that a walk has met. Open ones are left out: nothing of them can be freed yet.
#[derive(Debug, Default)]
pub(super) struct Tally(pub BTreeMap<u64, Counted>);

impl Tally {
    /// Adds the extents of a file. Returns their chunks, each with the further bytes that its replicas would free.
    pub fn add(&mut self, view: &dyn View, data: &RemovedData) -> Result<Vec<(u64, u64)>, StoreError> {
        let mut gains = Vec::new();
        for &(id, length) in &data.extents {
            let has_room = self.0.len() < MAX_CHUNKS;
            let counted = match self.0.entry(id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => match records::chunk(view, id)? {
                    Some(chunk) if chunk.state() == ChunkState::Sealed && has_room => {
                        unknown.insert(Counted::new(&chunk))
                    }
                    _ => continue,
                },
            };

            let before = counted.freed_bytes();
            counted.removed_bytes += length;
            counted.shared_bytes += if data.is_in_snapshot { length } else { 0 };
            gains.push((id, counted.freed_bytes() - before));
        }
        Ok(gains)
    }
}
