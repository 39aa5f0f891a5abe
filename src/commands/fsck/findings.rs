//! The results of a check, as its parts find them and the report shows them.

use std::collections::{BTreeMap, BTreeSet};

use cairn_engine::fs::{AdminState, ChunkInfo, ChunkState, DatanodeInfo, Liveness};
use cairn_ops::health::was_dead;
use cairn_proto::coding::Coding;
use cairn_proto::redundancy::Topology;

use super::damage::{CheckResult, DamagedRanges, Seen, State, Tally, classify};

/// Maximum number of problems kept for the report.
pub const MAX_REPORTED: usize = 10_000;
/// Maximum number of under-replicated files that are named without `--files`.
pub const MAX_NAMED: u64 = 20;

/// Kinds of problems besides lost chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Find {
    /// Records contradict each other.
    Record,
    /// A replica that no record knows.
    StrayReplica,
    /// A record whose replica is missing or too short.
    AbsentReplica,
}

/// One problem.
#[derive(Debug, Clone)]
pub struct Found {
    /// Its kind.
    pub find: Find,
    /// 0 if it concerns a file.
    pub chunk: u64,
    /// 0 if it concerns no datanode.
    pub node: u32,
    /// Text for the report.
    pub what: String,
}

/// Garbage, which no file refers to.
#[derive(Debug, Default, Clone, Copy)]
pub struct Garbage {
    /// Bytes in one replica of each sealed chunk.
    pub bytes: u64,
    /// Chunks without a live byte that no stripe needs.
    pub dead_chunks: u64,
}

impl Garbage {
    /// Adds the garbage in a chunk.
    pub fn add(&mut self, chunk: &ChunkInfo) {
        if chunk.state() == ChunkState::Sealed && !is_parity(chunk) {
            let named = chunk.live_bytes.saturating_add(chunk.kept_bytes);
            self.bytes += chunk.length.saturating_sub(named);
            self.dead_chunks += u64::from(named == 0 && chunk.coding == 0);
        }
    }
}

/// Whether the chunk was computed from the others of its stripe.
fn is_parity(chunk: &ChunkInfo) -> bool {
    let stripe = chunk.computed_by.first().and_then(|datanode| datanode.stripe.as_ref());
    stripe
        .zip(Coding::from_number(chunk.coding))
        .is_some_and(|(stripe, coding)| stripe.index as usize >= coding.data())
}

/// Whether a datanode does not report, although the leader has not declared it dead.
fn is_silent(node: &DatanodeInfo) -> bool {
    // No death is recorded during a maintenance, so a new leader cannot tell whether the datanode runs.
    let may_be_stopped = node.liveness() == Liveness::Unknown && node.admin() == AdminState::Maintenance;
    node.liveness() == Liveness::Suspect || was_dead(node) || may_be_stopped
}

/// All results of a check.
#[derive(Default)]
pub struct Findings {
    /// Counts of entries, chunks and replicas.
    pub tally: Tally,
    /// Chunks that are in the counts.
    pub seen: Seen,
    /// Files with lost chunks.
    pub damage: Vec<(String, DamagedRanges)>,
    /// Number of files that can be read, but have an under-replicated chunk.
    pub under_replicated_files: u64,
    /// Problems besides lost chunks, up to [`MAX_REPORTED`].
    pub found: Vec<Found>,
    /// Number of problems of each kind.
    pub counts: BTreeMap<Find, u64>,
    /// Only if the whole cluster was checked.
    pub garbage: Option<Garbage>,
    /// Entries and chunks that were checked, for the display of progress.
    pub dots: u64,
    /// The racks and hosts by which the placement is judged.
    pub topology: Topology,
    /// Datanodes that are silent, but not yet dead for the leader, which still counts their replicas.
    silent: BTreeSet<u32>,
    /// Those of them that hold a part of what was checked.
    pub silent_holders: BTreeSet<u32>,
}

impl Findings {
    /// Takes note of the racks and hosts, and of the silent datanodes.
    pub fn set_datanodes(&mut self, nodes: &[DatanodeInfo]) {
        let places =
            nodes.iter().map(|node| (node.node, [&*node.rack, &*node.host], node.liveness(), node.admin()));
        self.topology = Topology::new(places);
        self.silent = nodes.iter().filter(|node| is_silent(node)).map(|node| node.node).collect();
    }

    /// Adds a chunk to the counts, once.
    pub fn count(&mut self, chunk: &ChunkInfo) {
        if self.seen.insert(chunk.chunk) && !chunk.is_removed {
            self.tally.chunk(chunk);
            self.tally.misplaced +=
                u64::from(classify(chunk) == State::Fine && self.topology.is_misplaced(chunk));
            self.silent_holders.extend(holders(chunk).filter(|node| self.silent.contains(node)));
        }
    }

    /// Returns the state to print for a chunk. It is not called OK while one of its datanodes is silent.
    pub fn state_of(&self, chunk: &ChunkInfo) -> State {
        let is_in_doubt = !chunk.is_removed && holders(chunk).any(|node| self.silent.contains(node));
        classify(chunk).max(if is_in_doubt { State::Unconfirmed } else { State::Fine })
    }

    /// Adds problems.
    pub fn add(&mut self, found: impl IntoIterator<Item = Found>) {
        for one in found {
            *self.counts.entry(one.find).or_default() += 1;
            if self.found.len() < MAX_REPORTED {
                self.found.push(one);
            }
        }
    }

    /// Returns the result of the whole check.
    pub fn verdict(&self) -> CheckResult {
        let tally = &self.tally;
        if tally.damaged_files > 0 || tally.missing > 0 || tally.corrupt > 0 {
            return CheckResult::Corrupt;
        }
        let is_odd = tally.under > 0
            || tally.misplaced > 0
            || tally.bad_replicas > 0
            || tally.unreadable > 0
            || !self.silent_holders.is_empty()
            || !self.counts.is_empty();
        if is_odd { CheckResult::Degraded } else { CheckResult::Healthy }
    }
}

/// Returns the datanodes of a chunk, and of the other parts of its stripe.
fn holders(chunk: &ChunkInfo) -> impl Iterator<Item = &u32> {
    let own = chunk.replicas.iter().map(|replica| &replica.node);
    own.chain(chunk.others.iter().flat_map(|part| &part.holders))
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::ReplicaInfo;

    use super::*;

    #[test]
    fn a_chunk_on_a_silent_datanode_is_not_reported_as_healthy() {
        let verdict = |liveness: Liveness, silent_since_ns, holder| {
            let mut findings = Findings::default();
            findings.set_datanodes(&[
                DatanodeInfo { node: 1, liveness: liveness.into(), silent_since_ns, ..Default::default() },
                DatanodeInfo { node: 2, liveness: Liveness::Live.into(), ..Default::default() },
            ]);

            let replicas = vec![ReplicaInfo { node: holder, ..Default::default() }];
            let state = ChunkState::Sealed.into();
            let chunk = ChunkInfo { chunk: 1, state, replication: 1, replicas, ..Default::default() };
            findings.count(&chunk);
            (findings.verdict(), findings.state_of(&chunk))
        };
        let (degraded, healthy) =
            ((CheckResult::Degraded, State::Unconfirmed), (CheckResult::Healthy, State::Fine));

        assert_eq!(verdict(Liveness::Suspect, 0, 1), degraded);
        assert_eq!(verdict(Liveness::Unknown, 7, 1), degraded, "it was dead before the failover");
        assert_eq!(verdict(Liveness::Unknown, 0, 1), healthy, "only the leader is new");
        assert_eq!(verdict(Liveness::Suspect, 0, 2), healthy, "it has none of these chunks");
    }

    #[test]
    fn a_datanode_in_maintenance_is_silent_until_a_new_leader_has_heard_of_it() {
        let node = |liveness: Liveness| DatanodeInfo {
            liveness: liveness.into(),
            admin: AdminState::Maintenance.into(),
            ..Default::default()
        };

        assert!(is_silent(&node(Liveness::Unknown)));
        assert!(!is_silent(&node(Liveness::Live)));
    }
}
