//! A whole CairnFS cluster in one thread, driven by a seed.
//!
//! The code that ships - namespace, Raft, log, store, sessions, planners, chunk stores, heartbeats, client
//! library - runs on simulated [machines](machine) with a simulated [network] and disks, under a [plan] of
//! faults. [Clients](client) run random operations and check every result; at the end the [invariants] are
//! checked. Two runs of a seed are the same, to the last event. `docs/internals/decisions/0009-simulation.md` lists
//! what is simulated and what is not. In [scenarios], a script takes the place of the plan and the clients.

pub mod aging;
pub mod archive;
pub mod check;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod delegated_directory;
pub mod delegation_workload;
pub mod history;
pub mod invariants;
pub mod libc_override;
pub mod machine;
pub mod model;
pub mod network;
pub mod nodes;
pub mod outages;
pub mod plan;
#[cfg(test)]
mod planted_bugs;
pub mod programs;
pub mod random;
pub mod runner;
pub mod scenarios;
pub mod trace;
pub mod upgrade;

use std::sync::atomic::Ordering;

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// Digest of all events. Two runs of a seed have the same digest.
    pub digest: u64,
    /// Number of events.
    pub events: u64,
    /// Virtual time, in seconds.
    pub seconds: u64,
    /// Number of operations that were started, and of those whose outcome stayed unknown.
    pub operations: (u64, u64),
    /// Violations of invariants.
    pub violations: Vec<String>,
}

/// What is simulated.
#[derive(Debug, Clone, Copy)]
pub struct Run {
    /// The source of all random choices.
    pub seed: u64,
    /// `None`: operations and faults are random, too.
    pub scenario: Option<&'static scenarios::Scenario>,
}

impl std::fmt::Display for Run {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.scenario {
            Some(scenario) => write!(out, "scenario {}", scenario.name),
            None => write!(out, "seed {}", self.seed),
        }
    }
}

/// Simulates in this thread. For a repeatable run the process and the thread must be fresh.
pub fn simulate(Run { seed, scenario }: Run) -> Report {
    let history = match scenario {
        Some(scenario) => cluster::Cluster::new(plan::Plan::scripted(seed)).play(scenario),
        None => cluster::Cluster::new(plan::Plan::of(seed)).run(),
    };
    let (digest, events) = trace::digest();
    let count = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    Report {
        digest,
        events,
        seconds: machine::now() / 1_000_000_000,
        operations: (count(&history.started), count(&history.unknown)),
        violations: history.records().violations.clone(),
    }
}
