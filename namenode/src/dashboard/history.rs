//! The last hour of the cluster's traffic, so that a page has it when it opens.
//!
//! Each namenode that serves the dashboard keeps its own, from the [`Counters`] of whoever leads: a change of leader loses
//! nothing. One that starts takes over what the others have. Times travel as ages, so clocks need not agree.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use cairn_proto::fs::{ClusterStatus, DatanodeInfo};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Interval between two points.
pub const INTERVAL: Duration = Duration::from_secs(5);
/// Age at which a point is dropped.
const KEPT_FOR: Duration = Duration::from_secs(3600);

/// The counters that the leader has at one time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Counters {
    term: u64,
    queries: u64,
    mutations: u64,
    mutation_ns: u64,
    /// Bytes that each datanode has read and written since its start.
    datanodes: BTreeMap<u32, [u64; 2]>,
}

/// Means over the time since the previous point; `None`: not known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Rates {
    /// Bytes per second.
    read: Option<u64>,
    /// Bytes per second, of all replicas.
    written: Option<u64>,
    /// Queries and mutations per minute: a rate per second would round a quiet cluster's to 0.
    operations_per_minute: Option<u64>,
    /// Duration of a mutation.
    mutation_ns: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Point {
    age_ms: u64,
    #[serde(flatten)]
    rates: Rates,
}

/// A history as pages and other namenodes get it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Points {
    interval_ms: u64,
    /// The oldest first.
    points: Vec<Point>,
}

/// The points that a namenode has.
#[derive(Debug, Default)]
pub struct History {
    points: VecDeque<(Instant, Rates)>,
    last: Option<(Instant, Counters)>,
}

impl Counters {
    /// Returns the counters in a leader's status.
    pub fn of(status: &ClusterStatus) -> Counters {
        let work = status.work.as_deref().copied().unwrap_or_default();
        let bytes =
            |node: &DatanodeInfo| node.traffic.map(|all| (node.node, [all.bytes_read, all.bytes_written]));
        Counters {
            term: status.term,
            queries: work.queries,
            mutations: work.mutations,
            mutation_ns: work.mutation_ns,
            datanodes: status.datanodes.iter().filter_map(bytes).collect(),
        }
    }

    /// A counter that has fallen was started anew, and tells nothing. Those of the datanodes go on under the next leader.
    fn since(&self, before: &Counters, elapsed: Duration) -> Rates {
        let seconds = elapsed.as_secs_f64();
        let bytes = |which: usize| {
            let grown =
                |(node, now): (&u32, &[u64; 2])| now[which].checked_sub(before.datanodes.get(node)?[which]);
            let sum = self.datanodes.iter().filter_map(grown).reduce(u64::saturating_add)?;
            Some((sum as f64 / seconds) as u64)
        };
        let work = |counter: fn(&Counters) -> u64| {
            counter(self).checked_sub(counter(before)).filter(|_| self.term == before.term)
        };
        let operations = work(|all| all.queries.saturating_add(all.mutations));
        let mutations = work(|all| all.mutation_ns).zip(work(|all| all.mutations));
        Rates {
            read: bytes(0),
            written: bytes(1),
            operations_per_minute: operations.map(|count| (count as f64 * 60.0 / seconds) as u64),
            mutation_ns: mutations.and_then(|(ns, count)| ns.checked_div(count)),
        }
    }
}

impl History {
    /// Adds a point for the time since the last counters.
    pub fn record(&mut self, now: Instant, counters: Counters) {
        if let Some((then, before)) = &self.last {
            self.points.push_back((now, counters.since(before, now - *then)));
        }
        self.last = Some((now, counters));
        while self.points.front().is_some_and(|(at, _)| now - *at > KEPT_FOR) {
            self.points.pop_front();
        }
    }

    /// Takes over the points of another namenode that are older than all of these.
    pub fn inherit(&mut self, now: Instant, other: Points) {
        for Point { age_ms, rates } in other.points.into_iter().rev() {
            let age = Duration::from_millis(age_ms);
            let Some(at) = now.checked_sub(age).filter(|_| age <= KEPT_FOR) else { break };
            if self.points.front().is_none_or(|(oldest, _)| at + INTERVAL / 2 < *oldest) {
                self.points.push_front((at, rates));
            }
        }
    }

    /// Returns all points.
    pub fn points(&self, now: Instant) -> Points {
        let point = |&(at, rates): &(Instant, Rates)| Point { age_ms: (now - at).as_millis() as u64, rates };
        Points { interval_ms: INTERVAL.as_millis() as u64, points: self.points.iter().map(point).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(term: u64, mutations: u64, read: &[(u32, u64)]) -> Counters {
        let datanodes = read.iter().map(|&(node, read)| (node, [read, 3 * read])).collect();
        Counters { term, queries: mutations, mutations, mutation_ns: 7 * mutations, datanodes }
    }

    #[test]
    fn restarts_and_changes_of_leader_make_no_peaks() {
        let rates = |now: Counters| now.since(&counters(1, 10, &[(1, 100), (2, 5_000)]), INTERVAL);
        let usual = rates(counters(1, 20, &[(1, 150), (2, 5_050)]));
        let (read, written) = (Some(20), Some(60));
        assert_eq!(usual, Rates { read, written, operations_per_minute: Some(240), mutation_ns: Some(7) });
        // Datanode 2 has restarted, and datanode 3 was not heard before.
        let restarted = rates(counters(1, 10, &[(1, 200), (2, 40), (3, 1 << 40)]));
        assert_eq!(restarted, Rates { read, written, operations_per_minute: Some(0), mutation_ns: None });
        let next_leader = rates(counters(2, 9_000, &[(1, 150), (2, 5_050)]));
        assert_eq!(next_leader, Rates { read, written, ..Rates::default() });
        assert_eq!(rates(counters(1, 0, &[])), Rates::default());
    }

    #[test]
    fn an_hour_is_kept_and_a_namenode_that_starts_takes_it_over() {
        let (began, mut old, mut new) = (Instant::now(), History::default(), History::default());
        for round in 0..=1_000 {
            let counters = counters(1, 0, &[(1, 5 * u64::from(round))]);
            old.record(began + INTERVAL * round, counters.clone());
            if round > 997 {
                new.record(began + INTERVAL * round, counters);
            }
        }
        let now = began + INTERVAL * 1_000;
        let text = serde_json::to_string(&old.points(now)).unwrap();
        assert_eq!((old.points.len(), new.points.len()), (721, 2));
        for _each_peer in 0..2 {
            new.inherit(now, serde_json::from_str(&text).unwrap());
            assert_eq!(new.points, old.points);
        }
    }
}
