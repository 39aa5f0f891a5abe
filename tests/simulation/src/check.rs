//! The checks at the end of a run: wait until the cluster is healthy, check all data as a client, then check
//! the disks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_engine::Cluster;
use cairn_host::Env;
use cairn_proto::control::EndSessionRequest;
use cairn_proto::fs::session_wait::Reason;
use cairn_simulated_disk::SimulatedDisk;

use crate::history::History;
use crate::invariants::silence::Silence;
use crate::machine::now;
use crate::nodes::datanode::DiskClasses;
use crate::{client, event, invariants};

/// Time after which a cluster must be healthy again once faults have ended.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

/// Parameters of the checker.
pub struct Setup {
    /// All namenodes.
    pub namenodes: Vec<String>,
    /// The network and clock of the checker.
    pub env: Env,
    /// The history of the run.
    pub history: Arc<History>,
    /// Addresses and disks of all datanodes.
    pub datanodes: Vec<(String, SimulatedDisk)>,
    /// The storage classes of the first of them.
    pub classes: Vec<DiskClasses>,
    /// The datanodes that fall silent after the other checks.
    pub silence: Silence,
    /// The size of chunks, in bytes.
    pub chunk_size: u64,
    /// Whether a backup or a restore may hold garbage.
    pub holds_garbage: bool,
}

/// Connects the checker. `None`: that has failed, which is recorded as a violation.
pub async fn connect(setup: &Setup) -> Option<Cluster> {
    let deadline = now() + RECOVERY_TIMEOUT.as_nanos() as u64;
    loop {
        match Cluster::connect(client::config("checker", &setup.namenodes, setup.env.clone())).await {
            Ok(cluster) => return Some(cluster),
            Err(error) if now() >= deadline => {
                setup.history.violation(format!("no client can connect: {error}"));
                return None;
            }
            Err(_) => {}
        }
    }
}

/// Does what root does once all faults are over: ends the waits for replicas that will not come back. The invariants still
/// demand every acknowledged byte.
pub async fn give_up_lost_replicas(cluster: &Cluster, history: &History) {
    const PATIENCE_MS: u64 = 30_000;
    if !history.stop.load(Ordering::Relaxed) {
        return;
    }
    for wait in cluster.status().await.unwrap_or_default().waits {
        if wait.reason() == Reason::CommitRecords && wait.waited_ms >= PATIENCE_MS {
            let ended = cluster
                .end_session(EndSessionRequest { session: wait.session, force: true, uid: None })
                .await;
            event!("root gives up {wait:?}: {ended:?}");
        }
    }
}

/// Waits until the cluster says that it is healthy, and its disks agree.
pub async fn await_healing(cluster: &Cluster, setup: &Setup) {
    let deadline = now() + RECOVERY_TIMEOUT.as_nanos() as u64;
    loop {
        let mut problems = invariants::healing::check(cluster).await;
        if problems.is_empty() {
            problems = invariants::garbage::check(cluster, &setup.datanodes, setup.holds_garbage).await;
        }
        if problems.is_empty() {
            problems = invariants::protection::check(cluster, &setup.datanodes).await;
        }
        if problems.is_empty() && !setup.classes.is_empty() {
            problems = invariants::classes::check(cluster, &setup.datanodes, &setup.classes).await;
        }
        if problems.is_empty() {
            return event!("healed");
        }
        give_up_lost_replicas(cluster, &setup.history).await;
        event!("not healthy yet: {}", problems.join("; "));
        if now() >= deadline {
            for problem in problems {
                setup.history.violation(format!("the cluster did not heal: {problem}"));
            }
            return;
        }
        tokio::time::sleep(Duration::from_millis(1_000)).await;
    }
}

/// Checks everything that a client can see, and records violations in the history.
pub async fn run(setup: Setup) {
    let Some(cluster) = connect(&setup).await else { return };
    await_healing(&cluster, &setup).await;
    let history = setup.history.clone();
    invariants::durability::check(&cluster, &history).await;
    invariants::exclusive_create::check(&cluster, &history).await;
    invariants::registers::check(&cluster, &history).await;
    invariants::exactly_once::check(&cluster, &history).await;
    invariants::turns::check(&cluster, &history).await;
    invariants::streams::check(&cluster, &history).await;
    invariants::tails::check(&cluster, &history).await;
    crate::delegation_workload::check(&cluster, &history).await;
    if !setup.silence.datanodes.is_empty() && history.records().violations.is_empty() {
        invariants::silence::check(&cluster, &setup).await;
        await_healing(&cluster, &setup).await;
    }
    if let Err(error) = cluster.close().await {
        history.violation(format!("a healthy cluster did not close a session: {error}"));
    }
}

/// Checks the contents of the disks after all processes have stopped.
pub fn offline(
    history: &History,
    namenodes: Vec<(String, SimulatedDisk)>,
    datanodes: Vec<(String, SimulatedDisk)>,
) {
    if !history.records().violations.is_empty() {
        // Violations found here would mostly be consequences of the earlier ones.
        return;
    }
    let views = invariants::namespace::check(history, &namenodes);
    if let Some(chunks) = views {
        invariants::replicas::check(history, &chunks, &datanodes);
    }
}
