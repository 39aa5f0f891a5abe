//! The stage of a run in which datanodes gather the replicas of its new chunk, and the log records them.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_planner::compact::{Candidates, choose_gatherer};
use cairn_planner::placement::Target;
use cairn_planner::scheduler::{Role, Task, TaskId, Work};
use cairn_proto::Error;
use cairn_proto::control::{GatherPiece, GatherReplica, GatherSource, OrderResult, order};
use cairn_proto::fs::Liveness;
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::storage_class::StorageClass;

use super::{Compactor, Run, Stage};
use crate::replication::datanodes::orders::{Making, OrderKind, doubts_sources};
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::registry::DatanodeRegistry;
use crate::replication::datanodes::replicas::Replicas;

/// Maximum number of datanodes that may fail in one run.
const FAILED_TARGETS: usize = 3;

impl Run {
    /// Returns the length of a source, and the datanodes that hold its replicas.
    fn source<'a>(&'a self, candidates: &'a Candidates, id: u64) -> Option<(u64, &'a [u32])> {
        self.defragmentation
            .as_ref()
            .map_or(candidates, |defragmentation| &defragmentation.sources)
            .replicas(id)
    }

    /// Returns the bytes that a gather takes from the budgets, and those for which it gets time. Each piece of a defragmentation
    /// may need a seek or a round trip.
    fn cost(&self) -> (u64, u64) {
        match &self.defragmentation {
            Some(defragmentation) => {
                (defragmentation.bytes_read, self.length + (self.pieces.len() * BLOCK_SIZE) as u64)
            }
            None => (self.length, self.length),
        }
    }

    /// Returns the storage class of the next replica to gather.
    fn next_class(&self) -> StorageClass {
        let ordered = self.targets.keys().filter_map(|node| self.ordered_classes.get(node).copied());
        self.group.classes.unmet(self.group.needed, ordered).first().copied().unwrap_or_default()
    }

    /// Builds the order to gather the next replica.
    fn order(
        &self,
        candidates: &Candidates,
        registry: &DatanodeRegistry,
        bytes_per_second: u64,
    ) -> order::Kind {
        let mut numbers: BTreeMap<u64, u32> = BTreeMap::new();
        let mut order = GatherReplica {
            chunk: self.chunk,
            length: self.length,
            bytes_per_second,
            storage_class: self.next_class().number(),
            ..Default::default()
        };
        for piece in &self.pieces {
            let next = numbers.len() as u32;
            let source = *numbers.entry(piece.chunk).or_insert(next);
            if source == next {
                // Of a chunk that is no candidate any more, the replicas are probably where they were.
                let holders = self
                    .source(candidates, piece.chunk)
                    .map_or(&self.group.holders[..], |(_, holders)| holders);
                let alive = holders.iter().filter(|node| registry.liveness(**node) != Liveness::Dead);
                let addresses = alive.filter_map(|node| registry.datanodes.get(node));
                let addresses = addresses.map(|entry| entry.record.address.clone()).collect();
                order.sources.push(GatherSource { chunk: piece.chunk, addresses });
            }
            order.pieces.push(GatherPiece { source, offset: piece.offset, length: piece.length });
        }
        order::Kind::Gather(order)
    }

    /// Returns the nodes whose replicas the log records.
    fn recorded(&self) -> impl Iterator<Item = u32> + '_ {
        self.targets.iter().filter(|(_, gather)| **gather == Making::Recorded).map(|(node, _)| *node)
    }
}

impl Compactor {
    /// Proposes the gathered replicas to the log, and continues once enough are recorded.
    pub(super) fn record(&mut self, replicas: &mut Replicas, id: u64, now_ms: u64) {
        self.drop_lost_targets(replicas, id, now_ms);
        let Some(run) = self.runs.get(&id) else { return };
        let (chunk, needed) = (run.chunk, run.group.needed);
        let recorded = run.recorded().filter(|node| replicas.is_confirmed(chunk, *node, now_ms)).count();
        if recorded >= needed {
            if let Some(run) = self.runs.get_mut(&id) {
                run.stage = Stage::Swap(0);
            }
            return;
        }
        let made: Vec<(u32, Bytes)> = run
            .targets
            .iter()
            .filter_map(|(node, gather)| match gather {
                Making::Made(blake3) => Some((*node, blake3.clone())),
                _ => None,
            })
            .collect();
        for (node, blake3) in made {
            replicas.propose(Proposal { chunk, node, change: Change::Gathered { run: id, blake3 } }, now_ms);
        }
    }

    /// Orders the replicas that a run still lacks. Returns whether it has to wait for a datanode.
    pub(super) fn gather(&mut self, replicas: &mut Replicas, pace: u64, id: u64, now_ms: u64) -> bool {
        while let Some(run) = self.runs.get_mut(&id).filter(|run| run.targets.len() < run.group.needed) {
            let (chunk, length, scheduler) = (run.chunk, run.length, &replicas.scheduler);
            let holders: Vec<u32> = run.targets.keys().copied().collect();
            // A datanode that has none of the sources reads from one that does.
            let source = run
                .group
                .holders
                .iter()
                .copied()
                .find(|node| scheduler.admits(Work::Compaction, Role::Source, *node));
            let is_near = |node: u32| run.group.holders.binary_search(&node).is_ok();
            let may = |node: u32| !run.failed.contains(&node) && !replicas.is_busy(chunk, node);
            let is_free = |node| {
                scheduler.admits(Work::Compaction, Role::Target, node) && (source.is_some() || is_near(node))
            };
            let nodes = &replicas.registry.nodes;
            let class = run.next_class();
            let target =
                choose_gatherer(class, nodes, &run.group, &holders, length, rand::random(), (&may, &is_free));
            let target = match target.filter(|_| run.failed.len() <= FAILED_TARGETS) {
                Some(Target::Free(node)) => node,
                Some(Target::Busy) => return true,
                None => {
                    self.abandon(replicas, id, "no datanode can gather it", now_ms);
                    break;
                }
            };
            let (share, timed_bytes) = run.cost();
            let far_source = source.filter(|_| !is_near(target)).map(|source| (source, Role::Source, share));
            let shares = far_source.into_iter().chain([(target, Role::Target, share)]).collect();
            let request = run.order(&self.candidates, &replicas.registry, pace);
            if replicas.send_request(
                target,
                chunk,
                OrderKind::Gather { run: id, length },
                request,
                timed_bytes,
                now_ms,
            ) {
                replicas
                    .scheduler
                    .start(TaskId::Replica(chunk, target), Task { work: Work::Compaction, shares });
                run.targets.insert(target, Making::Ordered);
                run.ordered_classes.insert(target, class);
            } else {
                run.failed.insert(target);
            }
        }
        false
    }

    /// Gives up recorded replicas that turned out bad, or whose datanode is gone, before the extents are
    /// moved.
    fn drop_lost_targets(&mut self, replicas: &mut Replicas, id: u64, now_ms: u64) {
        let Some(run) = self.runs.get(&id) else { return };
        let is_lost = |node: u32| {
            replicas.registry.liveness(node) == Liveness::Dead || replicas.is_bad(run.chunk, node)
        };
        let gone: Vec<u32> = run.recorded().filter(|node| is_lost(*node)).collect();
        gone.into_iter().for_each(|node| self.target_failed(&mut replicas.registry, id, node, now_ms));
    }

    /// Processes a datanode's answer to a gather order.
    pub fn gather_done(
        &mut self,
        replicas: &mut Replicas,
        (id, node): (u64, u32),
        done: &OrderResult,
        error: Option<Error>,
        now_ms: u64,
    ) {
        let Some(run) = self.runs.get_mut(&id) else {
            // The run has ended; an inventory decides about the replica.
            return replicas.registry.request_inventory(node, now_ms);
        };
        match error {
            None if done.length == run.length && done.blake3.len() == 32 => {
                run.targets.insert(node, Making::Made(done.blake3.clone()));
            }
            error => {
                tracing::warn!(chunk = run.chunk, node, ?error, "gathering a compacted chunk failed");
                if error.is_some_and(|error| doubts_sources(error.code)) {
                    self.check_sources(replicas, id, now_ms);
                }
                self.target_failed(&mut replicas.registry, id, node, now_ms);
            }
        }
    }

    /// Marks a datanode as failed in a run: its replica will not be gathered.
    pub fn target_failed(&mut self, registry: &mut DatanodeRegistry, id: u64, node: u32, now_ms: u64) {
        if let Some(run) = self.runs.get_mut(&id) {
            run.targets.remove(&node);
            run.failed.insert(node);
        }
        registry.request_inventory(node, now_ms);
    }

    /// Queues checks of all sources of a run: the datanode does not know which of them failed, and why.
    fn check_sources(&self, replicas: &mut Replicas, id: u64, now_ms: u64) {
        let Some(run) = self.runs.get(&id) else { return };
        let sources: Vec<(u64, u64, Vec<u32>)> = run
            .group
            .sources
            .iter()
            .filter_map(|source| {
                let (length, holders) = run.source(&self.candidates, *source)?;
                Some((*source, length, holders.to_vec()))
            })
            .collect();
        for (source, length, holders) in sources {
            for node in &holders {
                replicas.queue_check(*node, source, length, now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_planner::compact::Group;
    use cairn_proto::fs::AdminState;
    use cairn_proto::store::Datanode;

    use super::*;
    use crate::replication::now::Now;
    use crate::replication::round::leader_state::LeaderState;
    use crate::replication::settings::{Settings, millis};

    #[test]
    fn the_replacement_of_a_failed_gatherer_gets_its_class() {
        let mut run = Run::new(Group { classes: "ssd+hdd".parse().unwrap(), needed: 3, ..Group::default() });
        for (node, class) in (1..).zip([StorageClass::SSD, StorageClass::HDD, StorageClass::HDD]) {
            assert_eq!(run.next_class(), class);
            run.targets.insert(node, Making::Ordered);
            run.ordered_classes.insert(node, class);
        }
        run.targets.remove(&1);
        assert_eq!(run.next_class(), StorageClass::SSD);
    }

    #[test]
    fn a_run_does_not_wait_for_the_end_of_a_maintenance() {
        let mut leader = LeaderState::new(1, 1, 0, Settings::default());
        let run = Run {
            stage: Stage::Gather,
            length: 7,
            chunk: 9,
            targets: [(4, Making::Recorded), (5, Making::Recorded)].into(),
            ..Run::new(Group::default())
        };
        leader.space.compactor.runs.insert(0, run);
        let admin = AdminState::Maintenance.into();
        let record = |address: &str| Datanode {
            address: address.into(),
            admin,
            until_ns: i64::MAX,
            ..Datanode::default()
        };
        leader.replicas.registry.load(vec![(4, record("d4")), (5, record("d5"))]);
        let away = leader.replicas.registry.datanodes.entry(4).or_default();
        (away.last_message_ms, away.lost_ms) = (Some(0), Some(0));
        let dead_after_ms = millis(leader.replicas.settings.dead_after);
        for (now_ms, is_lost) in [(dead_after_ms - 1, false), (dead_after_ms, true)] {
            leader.replicas.registry.datanodes.entry(5).or_default().last_message_ms = Some(now_ms);
            leader.replicas.registry.evaluate_liveness(
                0,
                Now { ms: now_ms, ns: 0 },
                &Settings::default(),
                &BTreeMap::new(),
            );
            assert_eq!(leader.replicas.registry.nodes[&4].is_excused(), is_lost);
            leader.space.compactor.drop_lost_targets(&mut leader.replicas, 0, now_ms);
            let run = &leader.space.compactor.runs[&0];
            assert_eq!((run.failed.contains(&4), run.targets.contains_key(&4)), (is_lost, !is_lost));
            assert!(run.targets.contains_key(&5));
        }
    }
}
