//! Answers "what if these datanodes were gone?": what is readable, whether writes go on, and whether all data fits.
//!
//! It changes a copy of the datanodes, and asks placement and repair's evaluation about that. The caller passes the chunks
//! one by one, so it can read them in slices and needs no lock meanwhile.
//!
//! Repair draws its targets at random, and so does the trial here. The two can differ, so the trial keeps a margin.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{AdminState, Classes, Liveness};
use cairn_proto::storage_class::StorageClass;
use cairn_proto::units::size;

use super::chunk_health::{ChunkView, evaluate, replica_limit};
use super::placement::{self, PlacementRequest, Target, choose_free_target_on, has_room_for_writers};
use super::trash::Claim;
use super::{Node, Nodes, space};

/// In the trial, a copy takes more room than its length: by one part in so many.
const MARGIN_DIVISOR: u64 = 8;

/// The way in which datanodes go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// At once and for a while: nothing is copied first.
    Stop,
    /// For good, after their replicas are copied to the others.
    Removal,
}

/// The cluster's settings for new chunks.
#[derive(Debug, Clone, Copy)]
pub struct WritePolicy {
    /// The default replication.
    pub replicas: usize,
    /// The setting `min_replicas`.
    pub min_replicas: usize,
}

impl WritePolicy {
    /// Returns how many more datanodes have to be in service before writes go on.
    pub fn lacking_datanodes(self, nodes: &Nodes) -> usize {
        placement::minimum(nodes, self.replicas, self.min_replicas).saturating_sub(in_service(nodes))
    }

    /// Places a new chunk.
    fn place(self, nodes: &Nodes) -> Result<Vec<u32>, ErrorCode> {
        let request = PlacementRequest {
            replicas: self.replicas.max(1),
            min_replicas: self.min_replicas,
            is_owed: false,
            room: 0,
            host: "",
            avoid: &BTreeSet::new(),
            seed: 0,
            classes: Classes::default(),
        };
        placement::choose(nodes, &request)
    }
}

/// Why the cluster cannot do without the datanodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Objection {
    /// So many chunks would become unreadable.
    Unreadable(u64),
    /// Writes would wait for so many more datanodes.
    WritesWait(usize),
    /// Writes would get `ENOSPC`.
    WritesFail,
    /// The datanodes that are left, and the larger number of replicas that they would have to hold.
    TooFewForReplicas(usize, usize),
    /// The same for the parts of a stripe.
    TooFewForStripes(usize, usize),
    /// So many bytes of replicas would find no datanode with room.
    NoRoom(u64),
    /// So many bytes of replicas would have to leave this storage class.
    OffClass(StorageClass, u64),
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |is_one: bool| if is_one { "" } else { "s" };
        match *self {
            Objection::Unreadable(chunks) => write!(
                f,
                "{chunks} chunk{} would have no live replica; stop fewer datanodes at a time, or wait for a repair in \
                 progress (`cairn status`)",
                plural(chunks == 1)
            ),
            Objection::WritesWait(lacking) => write!(
                f,
                "writes would wait for {lacking} more datanode{} (see the setting min_replicas); start or recommission \
                 others first",
                plural(lacking == 1)
            ),
            Objection::WritesFail => {
                f.write_str("writes would fail: too few of the other datanodes have room; add space first")
            }
            Objection::TooFewForReplicas(left, wanted) => write!(
                f,
                "{left} datanode{} would be left for {wanted} replica{}; add datanodes or lower the replication first",
                plural(left == 1),
                plural(wanted == 1)
            ),
            Objection::TooFewForStripes(left, parts) => write!(
                f,
                "{left} datanode{} would be left for stripes of {parts} parts; add datanodes or change the policy first",
                plural(left == 1)
            ),
            Objection::NoRoom(bytes) => write!(
                f,
                "{} would not fit: each replica of a chunk needs room on a different datanode; add space first",
                size(bytes)
            ),
            Objection::OffClass(class, bytes) => write!(
                f,
                "{} would have to leave the storage class {class}; add disks of that class or change the policy first",
                size(bytes)
            ),
        }
    }
}

/// What would become of the chunks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Forecast {
    /// Chunks that cannot be read in full even now.
    pub missing: u64,
    /// Chunks that one more failure during a stop would make unreadable.
    pub endangered: u64,
    unreadable: u64,
    unplaced_bytes: u64,
}

/// A trial of the cluster without some datanodes.
#[derive(Debug)]
pub struct WhatIf {
    absence: Absence,
    policy: WritePolicy,
    before: Nodes,
    /// The datanodes afterwards, less the room for the copies so far.
    after: Nodes,
    sources: Vec<u32>,
    /// Number of datanodes that stay in service.
    left: usize,
    /// The most replicas that a chunk wants afterwards.
    replica_limit: usize,
    /// One of the datanodes that go takes writes now.
    is_used: bool,
    /// The first objection that is no sum over chunks.
    objection: Option<Objection>,
    forecast: Forecast,
    /// Where parts have gone, by the first chunk of their stripe.
    moved_parts: BTreeMap<u64, Vec<u32>>,
    /// Bytes that would have to leave each storage class.
    displaced: BTreeMap<StorageClass, u64>,
}

impl WhatIf {
    /// Begins a trial. The free space of `nodes` includes the garbage and the trash, which give way.
    pub fn new(nodes: Nodes, gone: &BTreeSet<u32>, absence: Absence, policy: WritePolicy) -> WhatIf {
        let mut after = nodes.clone();
        for (id, node) in &mut after {
            let is_in_maintenance = node.admin == AdminState::Maintenance;
            match absence {
                // One in maintenance may be stopped at any moment.
                Absence::Stop if gone.contains(id) || is_in_maintenance => node.liveness = Liveness::Dead,
                Absence::Removal if gone.contains(id) => node.admin = AdminState::Decommissioning,
                _ => {}
            }

            // Nothing may rely on a datanode that a new leader has not heard, or on an unplanned return.
            if node.liveness == Liveness::Unknown {
                node.liveness = Liveness::Suspect;
            }
            node.is_awaited &= node.admin == AdminState::Maintenance;
        }

        // Repairs and removals in progress need the same room.
        let is_emptied = |node: &Node| node.is_leaving() || node.liveness == Liveness::Dead;
        let sources = match absence {
            Absence::Stop => gone.iter().copied().collect(),
            Absence::Removal => {
                after.iter().filter(|(_, node)| is_emptied(node)).map(|(id, _)| *id).collect()
            }
        };

        // Datanodes that take no writes now are not to blame if writes wait.
        let is_used = gone.iter().filter_map(|id| nodes.get(id)).any(is_in_service);
        let left = in_service(&after);
        let lacking = policy.lacking_datanodes(&after);
        let objection = if absence == Absence::Removal && left < policy.replicas {
            Some(Objection::TooFewForReplicas(left, policy.replicas))
        } else if !is_used {
            None
        } else {
            (lacking > 0).then_some(Objection::WritesWait(lacking))
        };
        let members = after.values().filter(|node| !node.is_leaving()).count();
        WhatIf {
            absence,
            policy,
            before: nodes,
            after,
            sources,
            left,
            replica_limit: replica_limit(members, policy.replicas as u32),
            is_used,
            objection,
            forecast: Forecast::default(),
            moved_parts: BTreeMap::new(),
            displaced: BTreeMap::new(),
        }
    }

    /// Returns the datanodes whose chunks have to be [added](WhatIf::add), each chunk once.
    pub fn sources(&self) -> &[u32] {
        &self.sources
    }

    /// Adds a chunk to the trial.
    pub fn add(&mut self, id: u64, chunk: ChunkView) {
        if !chunk.live || chunk.claim == Claim::Trash {
            return;
        }
        if survives(&chunk, &self.before, |node| node.liveness != Liveness::Dead).is_none() {
            self.forecast.missing += 1;
            return;
        }
        match self.absence {
            Absence::Stop => match survives(&chunk, &self.after, Node::is_present) {
                None => self.forecast.unreadable += 1,
                Some(0) => self.forecast.endangered += 1,
                Some(_) => {}
            },
            Absence::Removal => {
                let wanted = chunk.wanted.min(self.replica_limit);
                // A removal does not wait for a better spread over racks.
                self.repair(id, &ChunkView { wanted, topology: None, ..chunk });
            }
        }
    }

    /// Says whether the cluster can do without the datanodes.
    pub fn verdict(&self) -> Result<Forecast, Objection> {
        let Forecast { unreadable, unplaced_bytes, .. } = self.forecast;
        let takes_writes = |nodes| self.policy.place(nodes).is_ok();
        match self.objection {
            _ if unreadable > 0 => Err(Objection::Unreadable(unreadable)),
            Some(objection) => Err(objection),
            None if unplaced_bytes > 0 => Err(Objection::NoRoom(unplaced_bytes)),
            None if self.is_used && takes_writes(&self.before) && !takes_writes(&self.after) => {
                Err(Objection::WritesFail)
            }
            None => match self.displaced.first_key_value() {
                Some((class, bytes)) => Err(Objection::OffClass(*class, *bytes)),
                None => Ok(self.forecast),
            },
        }
    }

    /// Places the replicas that a chunk would lack, and takes their room.
    fn repair(&mut self, id: u64, chunk: &ChunkView) {
        let actions = evaluate(chunk, &self.after);
        if actions.lack == 0 || actions.waits {
            return;
        }

        // Repair would put a part beside another one, but the stripe would then survive too few failures.
        let stripe = chunk.stripe.as_ref().filter(|_| chunk.wanted == 1 && actions.lack == 1);
        let first_part = stripe.and_then(|stripe| stripe.chunks.first().copied());
        let mut barred = Vec::from_iter(chunk.good(&self.after, |_| true));
        if let Some(first) = first_part {
            barred.extend(&chunk.avoid);
            barred.extend(self.moved_parts.get(&first).into_iter().flatten());
        }

        // Each copy goes where placement sends it.
        let mut holders = match actions.restore && stripe.is_some() {
            true => chunk.avoid.clone(),
            false => Vec::from_iter(chunk.good(&self.after, Node::is_present)),
        };
        let mut added = Vec::new();
        for _ in 0..actions.lack {
            let class = chunk.class_to_add(&self.after, &added);
            let may = |node: u32| !barred.contains(&node);
            let target = choose_free_target_on(class, &self.after, &holders, chunk.length, id, may, |_| true);
            let Some(target) = target.and_then(Target::free) else {
                self.count_unplaced(chunk);
                continue;
            };
            holders.push(target);
            let class =
                if self.after[&target].has_room_on(class, chunk.length) { class } else { StorageClass::NONE };
            added.push(class);
            space::fill(&mut self.after, target, class, chunk.length + chunk.length / MARGIN_DIVISOR);
            if let Some(first) = first_part {
                self.moved_parts.entry(first).or_default().push(target);
            }
        }
        if chunk.claim == Claim::Files {
            self.count_displaced(chunk, &holders, &added);
        }
    }

    /// Counts the replicas that are on their class now, and would not be on `holders` with copies on the classes `added`.
    fn count_displaced(&mut self, chunk: &ChunkView, holders: &[u32], added: &[StorageClass]) {
        let unmet = chunk.unmet(&chunk.staying(&self.after), added);
        let unmet_before = chunk.unmet(&chunk.staying(&self.before), &[]).len();

        // With two classes, a holder of the other one may move its replica between its disks.
        let can_swap = |class: StorageClass| {
            let mut others =
                holders.iter().filter(|id| chunk.class_on(**id).is_some_and(|other| other != class));
            others.any(|id| {
                self.after
                    .get(id)
                    .is_some_and(|node| is_in_service(node) && node.has_room_on(class, chunk.length))
            })
        };
        for class in unmet.into_iter().skip(unmet_before).filter(|class| !can_swap(*class)) {
            *self.displaced.entry(class).or_default() += chunk.length;
        }
    }

    /// Counts a replica for which there is no datanode.
    fn count_unplaced(&mut self, chunk: &ChunkView) {
        self.forecast.unplaced_bytes += chunk.length;
        let parts = chunk.stripe.as_ref().map_or(0, |stripe| stripe.chunks.len());
        let is_everywhere =
            || self.after.iter().all(|(id, node)| !is_in_service(node) || chunk.replicas.contains(id));
        if parts > self.left {
            self.objection.get_or_insert(Objection::TooFewForStripes(self.left, parts));
        } else if chunk.wanted > self.left && is_everywhere() {
            self.objection.get_or_insert(Objection::TooFewForReplicas(self.left, chunk.wanted));
        }
    }
}

/// Whether a chunk has yet to replace its replica on a datanode that leaves.
pub fn needs(chunk: &ChunkView, nodes: &Nodes, leaving: u32) -> bool {
    chunk.replicas.contains(&leaving) && {
        let actions = evaluate(chunk, nodes);
        !actions.is_quiet && (actions.missing || (actions.lack > 0 && !actions.is_misplaced))
    }
}

/// Returns how many of the datanodes that count can fail while a chunk stays readable; `None` if it is not.
fn survives(chunk: &ChunkView, nodes: &Nodes, counts: fn(&Node) -> bool) -> Option<usize> {
    chunk.redundancy(|id| nodes.get(&id).is_some_and(counts)).survives
}

/// Whether placement counts on a datanode, be it full or not.
fn is_in_service(node: &Node) -> bool {
    node.takes_replicas() && (node.has_disks || has_room_for_writers(node))
}

fn in_service(nodes: &Nodes) -> usize {
    nodes.values().filter(|node| is_in_service(node)).count()
}

#[cfg(test)]
mod tests;
