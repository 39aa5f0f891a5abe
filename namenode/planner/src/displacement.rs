//! Decides where data that only snapshots have may be while files lack room on a storage class.
//!
//! Such a replica is *displaced*: it leaves a nearly full place of that class for another class. Its record keeps the policy, so it
//! returns like any other replica, but only to a place that stays a quarter free. So neither move makes the other one necessary.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::storage_class::StorageClass;

use super::chunk_health::ChunkView;
use super::class_moves::{self, Step, is_complete, is_live, keeps_spread, repair_comes_first, takes};
use super::placement::{FULL_BELOW, Filter};
use super::trash::{Claim, Place};
use super::{ClassSpace, Node, Nodes};

/// A place that takes data of snapshots keeps its size divided by this free.
const FREE_PART: u64 = 4;
/// Snapshots make room for a chunk, and for the size of the place divided by this.
const MARGIN_PART: u64 = 100;
/// Time after which the heartbeats of a datanode show the space of a replica that was ordered, in milliseconds.
const REPORT_MS: u64 = 3_000;

/// The move of one replica out of the way. Within one datanode, it is a relocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Displacement {
    /// The datanode that has the replica.
    pub from: u32,
    /// Where it goes.
    pub to: Place,
}

/// The classes on which files lack room, and the data of snapshots that is on its way.
#[derive(Debug, Default)]
pub struct Pressure {
    short: BTreeSet<StorageClass>,
    chunk_size: u64,
    /// The bytes that were sent to each place since `turned_ms`, and in the period before.
    arrivals: [BTreeMap<Place, u64>; 2],
    turned_ms: u64,
}

impl Pressure {
    /// Sets the classes on which chunks of files find no room.
    pub fn set_short(&mut self, classes: impl IntoIterator<Item = StorageClass>, chunk_size: u64) {
        self.short = classes.into_iter().collect();
        self.chunk_size = chunk_size;
    }

    /// Counts a replica that was sent to a place. A fast move ends before a heartbeat shows it.
    pub fn note_arrival(&mut self, place: Place, length: u64) {
        *self.arrivals[0].entry(place).or_default() += length;
    }

    /// Forgets the arrivals that heartbeats show by now.
    pub fn prune(&mut self, now_ms: u64) {
        if now_ms >= self.turned_ms + REPORT_MS {
            self.arrivals[1] = std::mem::take(&mut self.arrivals[0]);
            self.turned_ms = now_ms;
        }
    }

    /// Whether any place is needed for files, and any other could take a replica from it.
    pub fn can_be_relieved(&self, nodes: &Nodes) -> bool {
        places(nodes).any(|place| self.is_needed(nodes, place))
            && places(nodes).any(|place| self.has_ample_room(&nodes[&place.node], place, 0))
    }

    /// Lists the datanodes on which a chunk keeps files from their class.
    pub fn in_the_way<'a>(
        &'a self,
        chunk: &'a ChunkView,
        nodes: &'a Nodes,
    ) -> impl Iterator<Item = u32> + 'a {
        let is_in_the_way = move |&(node, class): &(u32, StorageClass)| {
            chunk.claim == Claim::Snapshots
                && !chunk.bad.contains(&node)
                && self.is_needed(nodes, Place { node, class })
        };
        chunk.replica_classes.iter().copied().filter(is_in_the_way).map(|(node, _)| node)
    }

    /// Whether a replica may move to a place of one of its own classes.
    pub fn admits(&self, chunk: &ChunkView, nodes: &Nodes, place: Place) -> bool {
        // Data that has aged on a full class leaves it even for a class that is nearly as full.
        chunk.claim != Claim::Snapshots
            || self.has_ample_room(&nodes[&place.node], place, chunk.length)
            || (!self.short.contains(&place.class) && self.in_the_way(chunk, nodes).next().is_some())
    }

    /// As [`class_moves::next_step`], with the places that [`Pressure::admits`].
    pub fn next_step(&self, chunk: &ChunkView, nodes: &Nodes) -> Option<Step> {
        class_moves::next_step_among(chunk, nodes, &|place| self.admits(chunk, nodes, place))
    }

    /// Plans the next displacement of a chunk, between datanodes that the filters accept.
    pub fn plan(
        &self,
        chunk: &ChunkView,
        nodes: &Nodes,
        may_send: Filter<'_>,
        may_receive: Filter<'_>,
    ) -> Option<Displacement> {
        let sources = Vec::from_iter(self.in_the_way(chunk, nodes).filter(|from| may_send(*from)));
        if sources.is_empty() || repair_comes_first(chunk, nodes) {
            return None;
        }

        let can_be_copied = is_complete(chunk, nodes);
        let is_possible = |&Displacement { from, to }: &Displacement| {
            to.node == from
                || (can_be_copied
                    && !chunk.replicas.contains(&to.node)
                    && !chunk.dropping.contains(&to.node)
                    && keeps_spread(chunk, nodes, from, to.node))
        };
        let targets = places(nodes)
            .filter(|to| self.has_ample_room(&nodes[&to.node], *to, chunk.length) && may_receive(to.node));

        // A relocation needs no network.
        targets
            .flat_map(|to| sources.iter().map(move |&from| Displacement { from, to }))
            .filter(is_possible)
            .max_by_key(|&Displacement { from, to }| (to.node == from, nodes[&to.node].room_on(to.class)))
    }

    /// Whether a place is nearly full, and of a class on which files lack room.
    fn is_needed(&self, nodes: &Nodes, place: Place) -> bool {
        let is_full = |node: &Node| {
            node.space_of(place.class).is_some_and(|space| {
                space.available < self.margin(space) || !node.has_room_on(place.class, self.chunk_size)
            })
        };
        self.short.contains(&place.class)
            && is_live(nodes, place.node)
            && nodes[&place.node].takes_replicas()
            && is_full(&nodes[&place.node])
    }

    /// Whether files do not lack room on the class of a place, and it stays a quarter free with `length` more bytes.
    fn has_ample_room(&self, node: &Node, place: Place, length: u64) -> bool {
        let Some(space) = node.space_of(place.class) else { return false };
        let arriving: u64 = self.arrivals.iter().filter_map(|period| period.get(&place)).sum();
        let free = space.capacity.div_ceil(FREE_PART).max(self.margin(space));

        !self.short.contains(&place.class)
            && takes(node, place.class, length + self.chunk_size)
            && space.available >= free + arriving + length
    }

    /// Returns the free bytes below which a place is nearly full.
    fn margin(&self, space: &ClassSpace) -> u64 {
        space.kept + FULL_BELOW + self.chunk_size + space.capacity / MARGIN_PART
    }
}

/// Lists the places that have a class. An order cannot name the disks without one.
fn places(nodes: &Nodes) -> impl Iterator<Item = Place> {
    let all = nodes
        .iter()
        .flat_map(|(&node, own)| own.classes.iter().map(move |space| Place { node, class: space.class }));
    all.filter(|place| !place.class.is_none())
}

#[cfg(test)]
mod tests;
