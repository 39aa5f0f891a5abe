//! The shipped namenode on a simulated machine.

use std::path::PathBuf;

use cairn_host::Env;
use cairn_host::disk::SharedDisk;
use cairn_namenode::Config;
use cairn_proto::Error;
use tokio::sync::watch;

use crate::plan::{Fault, Plan};

/// Minimum time in which a namenode that has lost the leadership is elected again, in milliseconds.
pub const MIN_ELECTION_MS: u64 = 250;
/// Duration of a leader's lease, which is the longest election timeout, in milliseconds.
pub const LEADER_LEASE_MS: u64 = 1_200;
/// Interval between a leader's heartbeats, in milliseconds.
pub const HEARTBEAT_MS: u64 = 200;
/// Duration of a client's lease, in milliseconds.
pub const LEASE_MS: u64 = 3_000;
/// Time without changes after which a chunk may be compacted, in milliseconds.
pub const COMPACT_AFTER_MS: u64 = 2_000;
/// Grace period of a chunk without live bytes, in milliseconds.
pub const GRACE_MS: u64 = 4_000;

/// Returns the directory of all namenode data.
pub fn directory() -> PathBuf {
    PathBuf::from("/namenode")
}

/// Returns the options of the namenode at `address`, with smaller sizes and shorter times than in a real
/// cluster.
pub fn config(address: &str, peers: &[String], disk: SharedDisk, env: Env, plan: &Plan) -> Config {
    let log_entries = plan.log_retain_entries;
    // A successor that is elected early meets a leader that has not noticed yet.
    let min_election_ms = if plan.faults.contains(&Fault::LateAnswers) { MIN_ELECTION_MS } else { 600 };
    let config = Config {
        dir: directory(),
        listen: address.parse().expect("an address of the simulation"),
        advertise: address.to_owned(),
        peers: peers.to_vec(),
        chunk_size: plan.chunk_size,
        cache_bytes: 1 << 20,
        election_timeout_ms: (min_election_ms, LEADER_LEASE_MS),
        heartbeat_ms: HEARTBEAT_MS,
        session_lease_ms: LEASE_MS,
        suspect_after_ms: 2_500,
        dead_after_ms: 5_000,
        garbage_grace_ms: GRACE_MS,
        compaction_after_ms: COMPACT_AFTER_MS,
        checkpoint_ms: 1_500,
        snapshot_interval_entries: log_entries * 2,
        log_retain_entries: log_entries,
        // Otherwise the short runs would hardly ever send a store.
        log_retain_bytes: (log_entries != 40).then_some(0),
        log_segment_bytes: 256 << 10,
        log_cache_bytes: 16 << 10,
        // Only the audit finds misplaced chunks.
        audits_chunks: !plan.racks.is_empty(),
        max_initial_level: plan.initial_level,
        disk,
        host: env,
        ..Config::default()
    };

    let Config { election_timeout_ms, heartbeat_ms, .. } = Config::default();
    if plan.has_default_timeouts { Config { election_timeout_ms, heartbeat_ms, ..config } } else { config }
}

/// Runs the namenode until `stop` is set or the namenode fails.
pub async fn run(config: Config, stop: watch::Receiver<bool>) -> Result<(), Error> {
    // `cairn_namenode::run` would reject this segment size, because a record of the maximum size does not
    // fit.
    cairn_namenode::run_checked(config, stop).await
}
