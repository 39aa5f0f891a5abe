//! A status of the cluster, and its changes since the previous one.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_engine::fs::{ClusterStatus, IoCounters, LeaderStats};

use super::busiest::Busiest;

/// Rate and latency of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Rate {
    /// Operations per second.
    pub per_second: f64,
    /// Average latency in milliseconds; None without operations.
    pub ms: Option<f64>,
}

/// Activity of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Work {
    /// Queries answered.
    pub queries: Rate,
    /// Mutations applied.
    pub mutations: Rate,
    /// Entries committed to the log.
    pub commits: Rate,
}

/// Throughput of a datanode in bytes per second.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Flow {
    /// Sent to readers.
    pub read: f64,
    /// Received from writers.
    pub written: f64,
}

/// A status with the rates since the previous one.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// Status as reported by the leader.
    pub status: ClusterStatus,
    /// None before the second status, and after a change of leader.
    pub work: Option<Work>,
    /// By the datanode's number; without those that have just started.
    pub flows: BTreeMap<u32, Flow>,
    /// Users and clients.
    pub busiest: Busiest,
}

impl Sample {
    /// Computes a sample from a status and the previous one, with the time between them.
    pub fn of(status: ClusterStatus, before: Option<(&ClusterStatus, Duration)>) -> Sample {
        let Some((old, elapsed)) = before.filter(|(_, elapsed)| !elapsed.is_zero()) else {
            return Sample { status, ..Sample::default() };
        };
        let same_leader = leader(&status).is_some() && leader(&status) == leader(old);
        let work = match (status.work.as_deref(), old.work.as_deref()) {
            (Some(now), Some(then)) if same_leader => work(*now, *then, elapsed),
            _ => None,
        };
        let earlier: BTreeMap<u32, IoCounters> =
            old.datanodes.iter().filter_map(|node| Some((node.node, node.traffic?))).collect();
        let flow = |now: IoCounters, then: IoCounters| {
            let grown = |now: u64, then: u64| Some(now.checked_sub(then)? as f64 / elapsed.as_secs_f64());
            Some(Flow {
                read: grown(now.bytes_read, then.bytes_read)?,
                written: grown(now.bytes_written, then.bytes_written)?,
            })
        };
        let flows = status
            .datanodes
            .iter()
            .filter_map(|node| Some((node.node, flow(node.traffic?, *earlier.get(&node.node)?)?)));
        let flows = flows.collect();
        Sample { status, work, flows, busiest: Busiest::default() }
    }

    /// Returns the sum over all datanodes; None if none is known.
    pub fn flow(&self) -> Option<Flow> {
        let sum =
            |sum: Flow, one: &Flow| Flow { read: sum.read + one.read, written: sum.written + one.written };
        (!self.flows.is_empty()).then(|| self.flows.values().fold(Flow::default(), sum))
    }
}

fn leader(status: &ClusterStatus) -> Option<u64> {
    status.namenodes.iter().find(|node| node.leader).map(|node| node.id)
}

/// Returns None if a counter has decreased, because the leader was restarted.
fn work(now: LeaderStats, then: LeaderStats, elapsed: Duration) -> Option<Work> {
    let rate = |count: (u64, u64), ns: (u64, u64)| {
        let (count, ns) = (count.0.checked_sub(count.1)?, ns.0.checked_sub(ns.1)?);
        let ms = (count > 0).then(|| ns as f64 / count as f64 / 1e6);
        Some(Rate { per_second: count as f64 / elapsed.as_secs_f64(), ms })
    };
    Some(Work {
        queries: rate((now.queries, then.queries), (now.query_ns, then.query_ns))?,
        mutations: rate((now.mutations, then.mutations), (now.mutation_ns, then.mutation_ns))?,
        commits: rate((now.commits, then.commits), (now.commit_ns, then.commit_ns))?,
    })
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::{DatanodeInfo, NamenodeInfo};

    use super::*;

    fn status(leader: u64, mutations: u64, read: u64) -> ClusterStatus {
        let traffic = Some(IoCounters { bytes_read: read, bytes_written: 0 });
        ClusterStatus {
            namenodes: vec![NamenodeInfo { id: leader, leader: true, ..NamenodeInfo::default() }],
            datanodes: vec![DatanodeInfo { node: 7, traffic, ..DatanodeInfo::default() }],
            work: Some(Box::new(LeaderStats {
                mutations,
                mutation_ns: mutations * 3_000_000,
                ..LeaderStats::default()
            })),
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn rates_are_over_the_time_between() {
        let two = Duration::from_secs(2);
        let sample = Sample::of(status(1, 30, 4096), Some((&status(1, 10, 0), two)));
        let work = sample.work.unwrap();
        assert_eq!(work.mutations, Rate { per_second: 10.0, ms: Some(3.0) });
        assert_eq!(work.queries, Rate { per_second: 0.0, ms: None });
        assert_eq!(sample.flows[&7], Flow { read: 2048.0, written: 0.0 });
        assert_eq!(sample.flow(), Some(sample.flows[&7]));
    }

    #[test]
    fn counters_that_began_anew_give_no_rate() {
        let second = Duration::from_secs(1);
        assert!(Sample::of(status(2, 30, 0), Some((&status(1, 10, 0), second))).work.is_none());
        let restarted = Sample::of(status(1, 5, 0), Some((&status(1, 10, 99), second)));
        assert!(restarted.work.is_none() && restarted.flows.is_empty() && restarted.flow().is_none());
        assert!(Sample::of(status(1, 5, 0), None).work.is_none());
    }
}
