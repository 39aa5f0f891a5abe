//! One piece of work on a stripe: forming it, or restoring a lost part.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_planner::chunk_health::{ChunkView, preference};
use cairn_planner::lost_part::{LostPart, choose_home};
use cairn_planner::placement::Target;
use cairn_planner::scheduler::{Role, Task, TaskId, Work};
use cairn_planner::striping::Group;
use cairn_proto::coding::Coding;
use cairn_proto::control::{ComputeReplica, order};
use cairn_proto::fs::{Liveness, StripeInfo, StripePart};
use cairn_proto::sort::SharedSort;
use cairn_proto::storage_class::StorageClass;

use crate::replication::datanodes::orders::Making;
use crate::replication::datanodes::replicas::Replicas;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Read the records of the chunks.
    Read,
    /// Allocate the parity chunks.
    Begin,
    Compute,
    Form,
}

/// A part of a stripe.
#[derive(Debug, Clone, Default)]
pub struct Part {
    pub chunk: u64,
    pub length: u64,
    /// The datanode that keeps it, or is to compute it.
    pub node: u32,
    /// Datanodes that have it.
    pub holders: Vec<u32>,
    /// Datanodes that are to delete their replica.
    pub dropping: Vec<u32>,
}

#[derive(Debug)]
pub struct Run {
    pub coding: Coding,
    /// The storage class of the parts to compute.
    pub class: StorageClass,
    pub stage: Stage,
    pub parts: Vec<Part>,
    /// Index of the lost part; `None`: the stripe is being formed.
    pub restored: Option<usize>,
    blake3: Bytes,
    /// The datanodes that are to compute the parity of a new stripe.
    pub parity_nodes: Vec<u32>,
    /// Limit of the rate at which each computes its part; 0: none.
    bytes_per_second: u64,
    pub computed: BTreeMap<usize, Making>,
    /// Time at which all parity was recorded, in milliseconds.
    pub recorded_ms: Option<u64>,
}

impl Run {
    pub fn new(coding: Coding, parts: Vec<Part>, bytes_per_second: u64) -> Run {
        Run {
            coding,
            class: StorageClass::NONE,
            stage: Stage::Read,
            parts,
            restored: None,
            blake3: Bytes::new(),
            parity_nodes: Vec::new(),
            bytes_per_second,
            computed: BTreeMap::new(),
            recorded_ms: None,
        }
    }

    /// Returns the run that forms the stripe of a group.
    pub fn forming(group: Group, bytes_per_second: u64) -> Run {
        let parts =
            group.data.iter().map(|&(chunk, length, node)| Part { chunk, length, node, ..Part::default() });
        Run {
            class: group.class,
            parity_nodes: group.parity,
            ..Run::new(group.coding, parts.collect(), bytes_per_second)
        }
    }

    /// Returns the run that restores a lost chunk, still without a datanode for it.
    pub fn restoring(lost: &ChunkView, bytes_per_second: u64) -> Option<Run> {
        let stripe = lost.stripe.as_ref().filter(|stripe| stripe.chunks.len() == lost.others.len() + 1)?;
        let index = Some(stripe.index as usize).filter(|index| *index < stripe.chunks.len())?;
        let part = |length, holders, dropping| Part { length, holders, dropping, ..Part::default() };
        let others = lost
            .others
            .iter()
            .map(|other| part(other.length, [&other.good[..], &other.bad].concat(), other.dropping.clone()));
        let mut parts: Vec<Part> = others.collect();
        parts.insert(index, part(lost.length, lost.replicas.clone(), lost.dropping.clone()));
        parts.iter_mut().zip(&stripe.chunks).for_each(|(part, chunk)| part.chunk = *chunk);
        let run = Run::new(Coding::from_number(stripe.coding)?, parts, bytes_per_second);
        Some(Run { stage: Stage::Compute, restored: Some(index), blake3: lost.blake3.clone(), ..run })
    }

    /// Returns the name of its task in the scheduler.
    pub fn task_id(&self) -> TaskId {
        match self.restored.map(|index| &self.parts[index]) {
            Some(lost) => TaskId::Replica(lost.chunk, lost.node),
            None => TaskId::Stripe(self.parts.first().map_or(0, |part| part.chunk)),
        }
    }

    /// Returns the task to read the others for the lost part `index`, from the first datanodes that have a good replica.
    pub fn reads(&self, index: usize, replicas: &Replicas) -> Task {
        let others = self.parts.iter().enumerate().filter(|(at, _)| *at != index).map(|(_, part)| part);
        let source = |part: &Part| {
            let is_good = |node: &&u32| {
                replicas.registry.liveness(**node) != Liveness::Dead && !replicas.is_bad(part.chunk, **node)
            };
            part.holders.iter().find(is_good).map(|node| (*node, Role::Source, part.length))
        };
        Task { work: Work::Repair, shares: others.filter_map(source).take(self.coding.data()).collect() }
    }

    /// Returns the datanode for the lost part `index`.
    pub fn target(
        &self,
        index: usize,
        replicas: &Replicas,
        failed: &[u32],
        frees_space: bool,
    ) -> Option<Target> {
        let Part { chunk, length, ref holders, .. } = self.parts[index];
        let others = self.parts.iter().enumerate().filter(|(at, _)| *at != index);
        let others: Vec<u32> = others.flat_map(|(_, part)| part.holders.iter().copied()).collect();
        // A bad replica is replaced in place.
        let excluded: Vec<u32> =
            holders.iter().copied().filter(|node| !replicas.is_bad(chunk, *node)).collect();
        let part =
            LostPart { length, class: self.class, excluded: &excluded, others: &others, failed, frees_space };
        let is_free = |node| {
            replicas.scheduler.admits(Work::Repair, Role::Target, node) && !replicas.is_busy(chunk, node)
        };
        choose_home(&replicas.registry.nodes, part, rand::random(), &is_free)
    }

    /// Returns the parts to compute.
    pub fn targets(&self) -> std::ops::Range<usize> {
        match self.restored {
            Some(index) => index..index + 1,
            None => self.coding.data()..self.coding.parts(),
        }
    }

    /// Builds the order to compute a part.
    pub fn order(&self, index: usize, replicas: &Replicas) -> order::Kind {
        let registry = &replicas.registry;
        let on = |part: &Part, mut nodes: Vec<u32>| {
            nodes.retain(|node| registry.liveness(*node) != Liveness::Dead);
            nodes.shared_sort_by_key(|node| preference(registry.liveness(*node)));
            let datanodes = nodes.iter().filter_map(|node| registry.datanodes.get(node));
            let addresses = datanodes.map(|entry| entry.record.address.clone()).collect();
            StripePart { chunk: part.chunk, length: part.length, addresses }
        };
        let (mut parts, mut last_resort) = (Vec::new(), Vec::new());
        for (at, part) in self.parts.iter().enumerate() {
            let (bad, good): (Vec<u32>, Vec<u32>) =
                part.holders.iter().partition(|node| replicas.is_bad(part.chunk, **node));
            parts.push(on(part, if at == index { Vec::new() } else { good }));
            last_resort.push(on(part, [bad, part.dropping.clone()].concat()));
        }
        // Such a replica may have other content, which only the digest of a restored part would show.
        last_resort.retain(|part| self.restored.is_some() && !part.addresses.is_empty());
        let coding = self.coding.number();
        order::Kind::Compute(ComputeReplica {
            chunk: self.parts[index].chunk,
            length: self.parts[index].length,
            blake3: self.blake3.clone(),
            stripe: Some(StripeInfo { coding, index: index as u32, parts, ..StripeInfo::default() }),
            bytes_per_second: self.bytes_per_second,
            last_resort,
            storage_class: self.class.number(),
        })
    }
}
