//! Decides where the trash gives way, by how much, and with what.
//!
//! A place is *short* if it has little room, and a write, a repair or a move cannot do without it. The trash gives way there in
//! *waves*, since the space of each takes seconds to show.

use std::collections::{BTreeMap, BTreeSet};

use cairn_metadata::store::{StoreError, View};
use cairn_metadata::trash::expiry::Victims;
use cairn_metadata::trash::walk::Walk;
use cairn_proto::storage_class::StorageClass;

use super::survey::Survey;
use super::tally::Tally;
use super::{Claim, Place};
use crate::chunk_health::ChunkView;
use crate::placement::{FULL_BELOW, PlacementRequest, has_room_for_writers};
use crate::{Node, Nodes};

/// A place has little room below its size divided by this. So the trash can give way before a writer has to wait.
const MARGIN_PART: u64 = 100;
/// Number of times that the size of a wave doubles while they follow each other.
const MAX_DOUBLINGS: u32 = 3;
/// Time until the space of a wave has reached the writers, in milliseconds.
const WAVE_MS: u64 = 6_000;
/// Time for which a short place waits for its garbage, in milliseconds. Compaction may not find that worth its work.
const GARBAGE_WAIT_MS: u64 = 10_000;
/// Time for which a note counts, in milliseconds.
const NOTE_MS: u64 = 30_000;

/// Returns the bytes that replicas can have in a place.
fn size(node: &Node, class: StorageClass) -> u64 {
    node.space_of(class)
        .filter(|_| !class.is_none())
        .map_or(u64::MAX, |space| space.capacity)
        .min(node.for_replicas())
}

/// Returns those that are free for writers.
fn room(node: &Node, class: StorageClass) -> u64 {
    let own = node.space_of(class).filter(|_| !class.is_none());
    own.map_or(u64::MAX, |space| space.available.saturating_sub(space.kept)).min(node.for_writers())
}

/// Returns the bytes that a place lacks to have room for a replica of this length, and its margin.
fn lack(node: &Node, class: StorageClass, length: u64) -> u64 {
    let least = FULL_BELOW + length.max(size(node, class) / MARGIN_PART);

    // A replica has to fit on one disk, whatever their sum is.
    let fits = has_room_for_writers(node) && node.has_room_on(class, length);
    least.saturating_sub(room(node, class)).max(u64::from(!fits))
}

/// Lists the datanodes that take replicas on a class.
fn offering(nodes: &Nodes, class: StorageClass) -> impl Iterator<Item = (&u32, &Node)> {
    let has_class = move |node: &Node| class.is_none() || node.space_of(class).is_some();
    nodes.iter().filter(move |(_, node)| node.takes_replicas() && node.capacity > 0 && has_class(node))
}

/// Whether a new chunk with so many replicas on a class needs a place that has little room.
pub fn is_short(nodes: &Nodes, class: StorageClass, replicas: usize) -> bool {
    let roomy = offering(nodes, class).filter(|(_, node)| lack(node, class, 0) == 0);
    roomy.take(replicas).count() < offering(nodes, class).take(replicas).count()
}

/// Whether the trash has bytes in a place of a class that lacks room for a replica of this length.
pub fn can_give_way(nodes: &Nodes, survey: &Survey, class: StorageClass, length: u64) -> bool {
    let freed = survey.freed(nodes);
    offering(nodes, class)
        .any(|(&id, node)| lack(node, class, length) > 0 && freed.contains_key(&Place { node: id, class }))
}

#[derive(Debug, Clone, Copy)]
struct Note {
    /// Of the longest replica that has found no room.
    length: u64,
    first_ms: u64,
    last_ms: u64,
}

/// The places that are short, and the chunks that are in the way.
#[derive(Debug, Default)]
pub struct Shortage {
    places: BTreeMap<Place, Note>,
    /// Chunks of the trash that keep a datanode from going, each with the time of its last note.
    obstacles: BTreeMap<u64, u64>,
    last_wave_ms: Option<u64>,
    doublings: u32,
}

impl Shortage {
    /// Notes a request for a new chunk.
    pub fn note_write(&mut self, nodes: &Nodes, request: &PlacementRequest<'_>, now_ms: u64) {
        let slots = request.classes.slots(request.replicas);
        for class in BTreeSet::from_iter(slots.iter().copied().chain([StorageClass::NONE])) {
            let wanted = slots.iter().filter(|slot| class.is_none() || **slot == class).count();
            if !is_short(nodes, class, wanted) {
                continue;
            }

            for (&node, _) in offering(nodes, class).filter(|(_, node)| lack(node, class, 0) > 0) {
                self.note(Place { node, class }, 0, now_ms);
            }
        }
    }

    /// Notes a chunk for whose next replica no datanode has room on a class.
    pub fn note_copy(&mut self, nodes: &Nodes, chunk: &ChunkView, class: StorageClass, now_ms: u64) {
        for (&id, node) in offering(nodes, class) {
            // A replica on another class may move within its datanode.
            let is_met = chunk.replicas.contains(&id)
                && !chunk.bad.contains(&id)
                && (class.is_none() || chunk.class_on(id) == Some(class));
            if !is_met && lack(node, class, chunk.length) > 0 {
                self.note(Place { node: id, class }, chunk.length, now_ms);
            }
        }
    }

    fn note(&mut self, place: Place, length: u64, now_ms: u64) {
        let note = self.places.entry(place).or_insert(Note { length, first_ms: now_ms, last_ms: now_ms });
        note.length = note.length.max(length);
        note.last_ms = now_ms;
    }

    /// Notes a chunk of the trash that keeps a datanode from going, with the rest of its stripe if that is the trash's, too.
    pub fn note_obstacle(&mut self, id: u64, chunk: &ChunkView, now_ms: u64) {
        let stripe = chunk.stripe.iter().filter(|_| chunk.claim == Claim::Trash);
        let parts = stripe.flat_map(|stripe| stripe.chunks.iter().copied());
        self.obstacles.extend(parts.chain([id]).map(|part| (part, now_ms)));
    }

    /// Whether a chunk is such an obstacle.
    pub fn is_obstacle(&self, id: u64) -> bool {
        self.obstacles.contains_key(&id)
    }

    /// Forgets a chunk that no longer exists.
    pub fn forget(&mut self, id: u64) {
        self.obstacles.remove(&id);
    }

    /// Whether anything lacks room.
    pub fn is_any(&self) -> bool {
        !self.places.is_empty()
    }

    /// Returns the next wave, if one is due. `without_garbage`: the datanodes as they are once their garbage is gone.
    pub fn next_wave(
        &mut self,
        nodes: &Nodes,
        without_garbage: &Nodes,
        survey: &Survey,
        now_ms: u64,
    ) -> Option<Wave> {
        let lack_in = |place: &Place, note: &Note| {
            nodes.get(&place.node).map_or(0, |node| lack(node, place.class, note.length))
        };
        self.places.retain(|place, note| now_ms < note.last_ms + NOTE_MS && lack_in(place, note) > 0);
        self.obstacles.retain(|_, last_ms| now_ms < *last_ms + NOTE_MS);

        let since_ms = self.last_wave_ms.map_or(u64::MAX, |last_ms| now_ms - last_ms);
        if since_ms < WAVE_MS {
            return None;
        }
        let doublings = if since_ms < NOTE_MS { MAX_DOUBLINGS.min(self.doublings + 1) } else { 0 };

        // Garbage goes first, and a place without any of the trash needs no search.
        let freed = survey.freed(nodes);
        let mut wave = Wave::default();
        for (place, note) in self.places.iter().filter(|(place, _)| freed.contains_key(place)) {
            let (node, lacking) = (&nodes[&place.node], lack_in(place, note));
            let garbage = without_garbage
                .get(&place.node)
                .map_or(0, |later| later.available.saturating_sub(node.available));
            if garbage < lacking || now_ms >= note.first_ms + GARBAGE_WAIT_MS {
                let ahead = (size(node, place.class) / MARGIN_PART).max(FULL_BELOW / 4) << doublings;
                wave.wanted.insert(*place, lacking + ahead);
            }
        }

        // Each note of an obstacle causes one search.
        let is_new = |last_ms: &u64| self.last_wave_ms.is_none_or(|wave_ms| *last_ms > wave_ms);
        wave.obstacles =
            self.obstacles.iter().filter(|(_, last_ms)| is_new(last_ms)).map(|(id, _)| *id).collect();
        if wave.is_met() {
            return None;
        }

        self.places.retain(|place, _| !wave.wanted.contains_key(place));
        self.last_wave_ms = Some(now_ms);
        self.doublings = doublings;
        wave.nodes = nodes.clone();
        Some(wave)
    }
}

/// A search for the oldest entries of the trash that free enough in the short places.
#[derive(Debug, Default)]
pub struct Wave {
    /// The bytes that each place has yet to get.
    pub(super) wanted: BTreeMap<Place, u64>,
    obstacles: BTreeSet<u64>,
    nodes: Nodes,
    walk: Walk,
    tally: Tally,
    victims: Victims,
}

impl Wave {
    fn is_met(&self) -> bool {
        self.wanted.is_empty() && self.obstacles.is_empty()
    }

    /// Takes a bounded step. Returns what has to be purged after the last one.
    pub fn step(&mut self, view: &dyn View) -> Result<Option<Victims>, StoreError> {
        for data in self.walk.step(view)? {
            let mut is_chosen = false;
            for (chunk, bytes) in self.tally.add(view, &data)? {
                is_chosen |= self.obstacles.contains(&chunk) && !data.is_in_snapshot;
                is_chosen |= bytes > 0 && self.credit(chunk, bytes);
            }

            if is_chosen {
                data.entries.iter().for_each(|entry| self.victims.add(*entry));
            }
        }
        Ok((self.is_met() || self.walk.is_done()).then(|| std::mem::take(&mut self.victims)))
    }

    /// Counts bytes of a chunk for the short places that have a replica of it. Returns whether there is any.
    fn credit(&mut self, chunk: u64, bytes: u64) -> bool {
        let mut is_wanted = false;
        for place in self.tally.0[&chunk].replicas.iter().flat_map(|replica| replica.freed(&self.nodes)) {
            let Some(wanted) = self.wanted.get_mut(&place) else { continue };
            is_wanted = true;
            *wanted = wanted.saturating_sub(bytes);
            if *wanted == 0 {
                self.wanted.remove(&place);
            }
        }
        is_wanted
    }
}
