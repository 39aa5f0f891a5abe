//! Determines which changes a sealed chunk needs.

use std::sync::Arc;

use bytes::Bytes;
use cairn_metadata::stripe::wanted_replicas;
use cairn_proto::coding::Coding;
use cairn_proto::fs::{ChunkState, Classes, Liveness};
use cairn_proto::redundancy::{OtherParts, Redundancy, Topology};
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::{Chunk, Stripe};

use super::garbage::Held;
use super::misplacement;
use super::placement::{crowding, takes_copy};
use super::trash::Claim;
use super::{Node, Nodes};

/// The fields of a sealed chunk's record that planners need, and which of its replicas the leader knows to be
/// bad.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChunkView {
    /// Sealed length, in bytes.
    pub length: u64,
    /// Wanted replicas.
    pub wanted: usize,
    /// Whether a file or a snapshot references bytes of the chunk.
    pub live: bool,
    /// BLAKE3 hash of the content, which every copy must match; empty while unknown.
    pub blake3: Bytes,
    /// Datanodes that are counted as holding a replica.
    pub replicas: Vec<u32>,
    /// Datanodes whose replica is marked for deletion.
    pub dropping: Vec<u32>,
    /// Members of `replicas` whose replica is known to be short, corrupt or gone.
    pub bad: Vec<u32>,
    /// The stripe that the chunk is in, if the others restore it when all its replicas are lost.
    pub stripe: Option<Stripe>,
    /// Datanodes with other parts of the stripe: a replica there would be lost together with them.
    pub avoid: Vec<u32>,
    /// Those of them whose part comes before this one in the stripe. Of two parts on one datanode, the later one moves.
    pub earlier: Vec<u32>,
    /// The other parts of the stripe; empty while the leader has not read them all.
    pub others: Vec<OtherPart>,
    /// Replicas that the chunk wants if its stripe fails it.
    pub replication: usize,
    /// Whether only its stripe needs the chunk: it is parity, or its files are gone.
    pub only_for_stripe: bool,
    /// The strongest user of the chunk, or of any part of its stripe.
    pub claim: Claim,
    /// Its own bytes are all of files in the trash.
    pub is_removed: bool,
    /// Only a backup needs the chunk, and it gets no replica on a datanode that is short of space.
    pub held: Option<Held>,
    /// Such a datanode that has a replica.
    pub evicted: Option<u32>,
    /// The racks and hosts of the cluster; without any, the placement is not judged.
    pub topology: Option<Arc<Topology>>,
    /// The storage classes that its replicas belong on.
    pub classes: Classes,
    /// The datanodes whose replica's class is known, each with that class.
    pub replica_classes: Vec<(u32, StorageClass)>,
}

/// The datanodes with replicas of another part of a chunk's stripe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OtherPart {
    /// Those whose replica is not known to be bad.
    pub good: Vec<u32>,
    /// The others.
    pub bad: Vec<u32>,
    /// Those whose replica is marked for deletion.
    pub dropping: Vec<u32>,
    /// Length of the part, in bytes.
    pub length: u64,
}

impl ChunkView {
    /// Returns the view of a sealed chunk's record; `None` while the chunk is open, as its writer takes care
    /// of it.
    pub fn of(chunk: &Chunk, is_bad: impl Fn(u32) -> bool) -> Option<ChunkView> {
        (chunk.state() == ChunkState::Sealed).then(|| ChunkView::of_any(chunk, is_bad))
    }

    /// As [`ChunkView::of`], also for an open chunk, which can be lost but not repaired.
    pub fn of_any(chunk: &Chunk, is_bad: impl Fn(u32) -> bool) -> ChunkView {
        ChunkView {
            length: chunk.length,
            wanted: wanted_replicas(chunk) as usize,
            live: !cairn_metadata::records::is_dead(chunk),
            blake3: chunk.blake3.clone(),
            replicas: chunk.replicas.clone(),
            dropping: chunk.pending_deletion.clone(),
            bad: chunk.replicas.iter().copied().filter(|node| is_bad(*node)).collect(),
            stripe: chunk.stripe.clone(),
            avoid: Vec::new(),
            earlier: Vec::new(),
            others: Vec::new(),
            replication: chunk.replication.max(1) as usize,
            only_for_stripe: chunk.stripe.is_some() && chunk.live_bytes == 0 && chunk.kept_bytes == 0,
            claim: Claim::Files,
            is_removed: false,
            held: None,
            evicted: None,
            topology: None,
            classes: chunk.classes.unwrap_or_default(),
            replica_classes: chunk
                .replica_classes
                .iter()
                .map(|replica| (replica.node, StorageClass::from_number(replica.storage_class)))
                .collect(),
        }
    }

    /// Returns the protection that the chunk has by good replicas on the datanodes that `counts` accepts.
    pub fn redundancy(&self, counts: impl Fn(u32) -> bool) -> Redundancy {
        let counted =
            |nodes: &[u32]| -> Vec<u32> { nodes.iter().copied().filter(|node| counts(*node)).collect() };
        let mut holders = counted(&self.replicas);
        holders.retain(|node| !self.bad.contains(node));
        let others: Vec<Vec<u32>> = self.others.iter().map(|part| counted(&part.good)).collect();
        let stripe = self.coding().map(|coding| OtherParts { coding, holders: &others });
        Redundancy::of(self.wanted, &holders, stripe)
    }

    /// Lists the datanodes of the chunk, and those with a good replica of another part of its stripe.
    pub fn holders(&self) -> impl Iterator<Item = u32> {
        self.replicas.iter().chain(self.others.iter().flat_map(|part| &part.good)).copied()
    }

    /// Returns the coding of the chunk's stripe, if its other parts are known.
    pub(super) fn coding(&self) -> Option<Coding> {
        Coding::from_number(self.stripe.as_ref()?.coding).filter(|_| !self.others.is_empty())
    }

    /// Returns the datanodes with a good replica that satisfy `of`.
    pub(super) fn good<'a>(
        &'a self,
        nodes: &'a Nodes,
        of: impl Fn(&Node) -> bool + 'a,
    ) -> impl Iterator<Item = u32> + 'a {
        self.replicas
            .iter()
            .copied()
            .filter(|node| !self.bad.contains(node))
            .filter(move |node| nodes.get(node).is_some_and(&of))
    }

    /// Returns whether the datanode is free of replicas of the chunk and of other parts of its stripe.
    pub(super) fn has_nothing_on(&self, node: u32) -> bool {
        ![&self.replicas, &self.dropping, &self.avoid].iter().any(|nodes| nodes.contains(&node))
    }

    /// Counts the good replicas on live datanodes other than `node` that `is_confirmed` confirms.
    pub fn confirmed_elsewhere(&self, nodes: &Nodes, node: u32, is_confirmed: impl Fn(u32) -> bool) -> usize {
        let live = self.good(nodes, |node| node.liveness == Liveness::Live);
        live.filter(|holder| *holder != node && is_confirmed(*holder)).count()
    }

    /// Whether a copy reads from the datanode's replica only blocks that are corrupt elsewhere: the replica
    /// is bad, or marked for deletion.
    pub fn is_last_resort(&self, node: u32) -> bool {
        self.bad.contains(&node) || !self.replicas.contains(&node)
    }

    /// Returns the datanodes to copy from: those with a good replica first, ordered by liveness. Those whose
    /// replica is bad or marked for deletion come last: a copy reads from them only blocks that no other
    /// datanode has intact.
    pub fn sources(&self, nodes: &Nodes) -> Vec<u32> {
        let mut sources: Vec<(bool, u8, u32)> = self
            .replicas
            .iter()
            .chain(&self.dropping)
            .filter_map(|id| Some((*id, nodes.get(id)?)))
            .filter(|(_, node)| node.liveness != Liveness::Dead)
            .map(|(id, node)| (self.is_last_resort(id), preference(node.liveness), id))
            .collect();
        sources.sort_unstable();
        sources.into_iter().map(|(.., id)| id).collect()
    }
}

/// Returns the most replicas that a chunk wants in a cluster with so many datanodes that stay, dead ones included.
///
/// Any user can ask for more, and must not degrade the cluster by that. Too few datanodes for the default replication are
/// the administrator's concern.
pub fn replica_limit(members: usize, default_replication: u32) -> usize {
    members.max(default_replication as usize).max(1)
}

/// Returns the order in which readers and copies try datanodes: live ones first, dead ones last.
pub fn preference(liveness: Liveness) -> u8 {
    match liveness {
        Liveness::Live => 0,
        Liveness::Unknown => 1,
        Liveness::Suspect => 2,
        Liveness::Dead => 3,
    }
}

/// Why no datanode can take one more replica of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// Each live datanode has a replica already, or takes none.
    Datanodes,
    /// The others have no room.
    Space,
}

/// Changes that a chunk needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChunkActions {
    /// Good replicas on datanodes that are present: the fewer, the closer the chunk is to being lost.
    pub survivors: usize,
    /// Number of replicas to add.
    pub lack: usize,
    /// It lacks replicas, and the failure of one more datanode would make it unreadable, or it is so already.
    pub is_endangered: bool,
    /// It is not endangered, and lacks only replicas on datanodes that are awaited: nothing is copied yet.
    pub waits: bool,
    /// The chunk has all its replicas, and lacks some only because datanodes are being decommissioned, or because it has to
    /// leave a datanode.
    pub is_moving: bool,
    /// The chunk has to leave a datanode that has another part of its stripe.
    pub is_crowded: bool,
    /// It has all its replicas, but depends on one rack or host without need.
    pub is_misplaced: bool,
    /// Why none can be added now, if the chunk lacks any.
    pub obstacle: Option<Obstacle>,
    /// Files have bytes in the chunk, and its stripe survives fewer failures than they ask for.
    pub is_exposed: bool,
    /// Files have bytes in the chunk, and datanodes that are not dead have neither a good replica nor enough other parts.
    pub missing: bool,
    /// The chunk is missing, but a datanode that is not dead has a replica that is bad or marked for
    /// deletion: a whole replica may be assembled from the good blocks of several.
    pub salvage: bool,
    /// Whether the chunk has no good replica left, and the rest of its stripe may restore it, if only block by block.
    pub restore: bool,
    /// Replica to drop, when there are more than wanted.
    pub surplus: Option<u32>,
    /// A bad replica that can be dropped: there are enough good ones, or a good one is live and only the bad
    /// one's space is left for another. Until then, it may still have blocks that turn out to be corrupt
    /// elsewhere. One at a time. "Good" means not known to be bad, so the leader has a replica verified before it acts on
    /// this, on `surplus` or on `delete`. An evicted replica goes the same way.
    pub drop_bad: Option<u32>,
    /// Replicas marked for deletion that can be deleted now.
    pub delete: Vec<u32>,
    /// Only the trash suffers from this: it comes last, and is not reported.
    pub is_quiet: bool,
}

impl ChunkActions {
    /// Whether the chunk needs no change and is not missing.
    pub fn is_fine(&self) -> bool {
        *self == ChunkActions { survivors: self.survivors, ..ChunkActions::default() }
    }
}

/// Determines the changes that a sealed chunk needs.
///
/// How long a silent datanode's replica still counts depends on the risk: if two replicas are live, until the
/// datanode is dead, and the copy waits while it is awaited, so that a reboot starts no repair storm; if only one is
/// left, replicas on suspect datanodes do not count, unless the chunk is in a stripe.
/// A replica on a datanode in maintenance is not replaced, unless the chunk is in danger without it.
/// A replica on a decommissioning datanode is a source and a survivor, but does not
/// count towards the wanted number. While the chunk has live bytes, no replica is dropped or deleted unless a
/// good one is on a live datanode. A chunk whose stripe has lost more parts than it has parity gets replicas instead.
pub fn evaluate(chunk: &ChunkView, nodes: &Nodes) -> ChunkActions {
    let is_present = |node: u32| nodes.get(&node).is_some_and(Node::is_present);
    let is_endangered = || chunk.redundancy(is_present).survives.unwrap_or(0) == 0;
    let is_excused = |node: &Node| node.is_excused() && !is_endangered();

    let survivors = chunk.good(nodes, Node::is_present).count();
    let present = chunk.good(nodes, |node| node.is_present() && !node.is_leaving()).count();
    let suspect = chunk.good(nodes, |node| node.liveness == Liveness::Suspect && !node.is_leaving()).count();
    let excused = chunk.good(nodes, is_excused).count();
    let live = chunk.good(nodes, |node| node.liveness == Liveness::Live).count();
    let is_live = |node: u32| nodes.get(&node).is_some_and(|node| node.liveness == Liveness::Live);

    let mut actions = ChunkActions { survivors, ..ChunkActions::default() };
    if live > 0 || !chunk.live {
        actions.delete = chunk.dropping.iter().copied().filter(|node| is_live(*node)).collect();
    }
    if !chunk.live {
        actions.drop_bad = chunk.evicted;
        return actions;
    }
    let counts = |node: &Node| node.liveness != Liveness::Dead || is_excused(node);
    let is_left = |node: u32| nodes.get(&node).is_some_and(counts);
    let is_lost = chunk.good(nodes, counts).next().is_none();
    let has_remains = chunk.bad.iter().chain(&chunk.dropping).any(|node| is_left(*node));
    let stripe = StripeState::of(chunk, is_lost, &is_left);
    actions.restore = is_lost && chunk.stripe.is_some() && (stripe.may_be_mended || has_remains);
    actions.missing = is_lost && !chunk.only_for_stripe && (chunk.stripe.is_none() || stripe.is_broken);
    actions.salvage = actions.missing && has_remains && !actions.restore;
    let wanted = match (stripe.is_broken, chunk.only_for_stripe) {
        (true, false) => chunk.replication.max(chunk.wanted),
        // Nothing can bring it back, and no file needs it.
        (true, true) if is_lost && !actions.restore => 0,
        _ => chunk.wanted,
    };
    // A coded chunk has one replica, and the other parts of its stripe until a suspect datanode is back.
    let counted =
        if survivors <= 1 && chunk.stripe.is_none() { present } else { present + suspect + excused };
    actions.lack = wanted.saturating_sub(counted);
    if actions.lack > 0 {
        let leaving = chunk.good(nodes, |node| node.is_present() && node.is_leaving()).count();
        actions.is_moving = counted + leaving >= wanted;
        actions.obstacle = obstacle(chunk, nodes);
        actions.is_endangered = is_endangered();
        actions.waits = !actions.is_endangered
            && chunk.good(nodes, |node| node.is_awaited).count() >= actions.lack + excused;
    }
    if actions.lack == 0 && survivors > 0 && is_crowded(chunk, nodes) {
        (actions.lack, actions.is_moving, actions.is_crowded) = (1, true, true);
    }
    actions.is_exposed =
        chunk.coding().is_some() && !chunk.only_for_stripe && !chunk.redundancy(is_left).is_enough;
    if actions.is_exposed && actions.lack == 0 && stripe.is_complete {
        // Parts share a datanode.
        actions.obstacle = obstacle_among(nodes, chunk.length, |node| chunk.has_nothing_on(node));
    }
    if live > 0 && (actions.lack == 0 || actions.obstacle.is_some()) {
        actions.drop_bad = next_bad_to_drop(chunk, nodes);
    }
    if actions.lack == 0 {
        actions.surplus = surplus(chunk, wanted.max(1), nodes);
    }
    if chunk.claim == Claim::Trash || (chunk.is_removed && actions.missing) {
        actions.is_endangered = false;
        actions.is_quiet = !actions.is_fine();
    } else if actions.is_fine() && misplacement::is_misplaced(chunk, nodes) {
        actions.is_misplaced = true;
        if misplacement::can_move(chunk, nodes) {
            (actions.lack, actions.is_moving) = (1, true);
        }
    }
    actions
}

/// Whether a chunk is lost once the dead datanode `gone` is forgotten: neither its stripe nor the return of another datanode can
/// bring it back. The trash does not wait for room to restore a part.
pub fn is_beyond_repair(chunk: &ChunkView, nodes: &Nodes, gone: u32) -> bool {
    let is_awaited = |node: &Node| !(node.is_present() || node.is_given_up() && node.is_leaving());
    let may_return = |id: u32| id != gone && nodes.get(&id).is_some_and(is_awaited);

    let actions = evaluate(chunk, nodes);
    let will_be_restored = actions.restore && (actions.obstacle.is_none() || chunk.claim != Claim::Trash);
    actions.survivors == 0 && !will_be_restored && !chunk.holders().any(may_return)
}

/// What is left of a chunk's stripe.
struct StripeState {
    /// Each part has a good replica.
    is_complete: bool,
    /// More parts have none than the stripe has parity.
    is_broken: bool,
    /// Enough other parts have a replica, if bad ones count: these may be damaged in different blocks.
    may_be_mended: bool,
}

impl StripeState {
    /// `is_lost`: the chunk itself has no good replica. A stripe whose parts are not known gets the benefit of the doubt.
    fn of(chunk: &ChunkView, is_lost: bool, is_left: &dyn Fn(u32) -> bool) -> StripeState {
        let Some(coding) = chunk.coding() else {
            return StripeState { is_complete: false, is_broken: false, may_be_mended: true };
        };
        let any_left = |nodes: &[u32]| nodes.iter().any(|node| is_left(*node));
        let good = chunk.others.iter().filter(|part| any_left(&part.good)).count() + usize::from(!is_lost);
        let readable = chunk.others.iter().filter(|part| any_left(&part.good) || any_left(&part.bad)).count();
        StripeState {
            is_complete: good == coding.parts(),
            is_broken: good < coding.data(),
            may_be_mended: readable >= coding.data(),
        }
    }
}

/// Returns whether the chunk has to move: all its good replicas share datanodes with earlier parts of its stripe, and a
/// datanode without any part can take a copy.
fn is_crowded(chunk: &ChunkView, nodes: &Nodes) -> bool {
    chunk.stripe.is_some()
        && chunk.good(nodes, Node::is_present).all(|node| chunk.earlier.contains(&node))
        && nodes
            .iter()
            .any(|(id, node)| chunk.has_nothing_on(*id) && takes_copy(node, node.for_writers(), chunk.length))
}

/// Returns why one more replica can be placed neither on a datanode without one nor instead of a bad one; `None`
/// if it can.
fn obstacle(chunk: &ChunkView, nodes: &Nodes) -> Option<Obstacle> {
    obstacle_among(nodes, chunk.length, |node| {
        (!chunk.replicas.contains(&node) || chunk.bad.contains(&node)) && !chunk.dropping.contains(&node)
    })
}

/// Returns why none of the datanodes that `may` accepts can take `length` bytes; `None` if one can.
fn obstacle_among(nodes: &Nodes, length: u64, may: impl Fn(u32) -> bool) -> Option<Obstacle> {
    let mut obstacle = Obstacle::Datanodes;
    for (id, node) in nodes {
        if !may(*id) || !takes_copy(node, u64::MAX, 0) {
            continue;
        }
        if takes_copy(node, node.for_writers(), length) {
            return None;
        }
        obstacle = Obstacle::Space;
    }
    Some(obstacle)
}

/// Returns the bad replica to drop next; `None` while a live datanode still has a dropped one to delete.
/// Replicas on live datanodes come first, as they can be deleted at once; the deletion of others delays
/// nothing.
fn next_bad_to_drop(chunk: &ChunkView, nodes: &Nodes) -> Option<u32> {
    let is_away = |node: &u32| nodes.get(node).is_none_or(|node| node.liveness != Liveness::Live);
    let is_deleting = chunk.dropping.iter().any(|node| !is_away(node));
    chunk.bad.iter().copied().min_by_key(|node| (is_away(node), *node)).filter(|_| !is_deleting)
}

/// Returns the surplus replica to drop: one on a decommissioning datanode first, then one beside another part of its stripe,
/// then one without which it is not misplaced, then one where it is most crowded, then one on a wrong storage class,
/// then one on a datanode with the least free space.
fn surplus(chunk: &ChunkView, wanted: usize, nodes: &Nodes) -> Option<u32> {
    let is_live = |node: &Node| node.liveness == Liveness::Live;
    let staying: Vec<u32> = chunk.good(nodes, |node| is_live(node) && !node.is_leaving()).collect();
    let leaving = chunk.good(nodes, |node| is_live(node) && node.is_leaving()).max();
    if staying.len() >= wanted && leaving.is_some() {
        return leaving;
    }
    if staying.len() <= wanted {
        return None;
    }
    let weight = |id: u32| {
        let node = nodes.get(&id)?;
        let fullness = std::cmp::Reverse(fullness_class(node));
        let rest: Vec<u32> = staying.iter().copied().filter(|other| *other != id).collect();
        let spread = std::cmp::Reverse(misplacement::excess(chunk, nodes, &rest));
        Some((
            chunk.avoid.iter().filter(|node| **node == id).count(),
            spread,
            crowding(nodes, &staying, node),
            std::cmp::Reverse(chunk.unmet(&rest, &[]).len()),
            fullness,
            tie_break(chunk, id),
        ))
    };
    staying.iter().copied().max_by_key(|id| weight(*id))
}

/// Returns the free space in sixteenths of the capacity. The reported free space lags behind the deletions
/// that were ordered, so a finer comparison would take a whole batch of surplus replicas from one datanode.
fn fullness_class(node: &Node) -> u64 {
    (u128::from(node.available) * 16 / u128::from(node.capacity.max(1))) as u64
}

/// Returns a hash of the chunk and the datanode, which breaks ties differently for each chunk, but
/// reproducibly.
fn tie_break(chunk: &ChunkView, node: u32) -> u64 {
    let mut digest = [0; 8];
    digest.iter_mut().zip(&chunk.blake3).for_each(|(to, from)| *to = *from);
    let mixed = u64::from_le_bytes(digest) ^ chunk.length ^ (u64::from(node) << 32);
    mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests;
