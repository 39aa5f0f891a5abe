//! Waits until a local cluster is ready.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use cairn_cli::client::machine;
use cairn_engine::fs::{ClusterStatus, DatanodeInfo, Liveness, SettingInfo};
use cairn_engine::{Cluster, Config};

use super::local::LocalCluster;
use super::spec::{ClusterSpec, Node, Role};
use super::{certificates, mounts, process};

/// Time for a cluster to start, and for its mount.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two checks while datanodes join, each of which waits for the one before.
const JOIN_INTERVAL: Duration = Duration::from_millis(15);
/// Time for which a node is watched after its start.
const WATCH_TIME: Duration = Duration::from_millis(500);

/// Connects a client whose operations time out after `timeout`.
pub async fn connect(dir: &Path, layout: &ClusterSpec, timeout: Duration) -> Result<Cluster> {
    let config = Config {
        namenodes: layout.namenodes(),
        name: format!("cairn-cluster@localhost:{}", std::process::id()),
        operation_timeout: timeout,
        machine: machine(layout.shape.secure.then(|| certificates::of_client(dir)).as_deref())?,
        ..Config::default()
    };
    Ok(Cluster::connect(config).await?)
}

/// What the leader says about its cluster.
#[derive(Debug, Default, Clone)]
pub struct View {
    /// Its status.
    pub status: ClusterStatus,
    /// Its settings; none if it has answered only for its status.
    pub settings: Vec<SettingInfo>,
}

impl View {
    /// Asks the leader.
    pub async fn of(client: &Cluster) -> Result<View> {
        let (status, settings) = tokio::join!(client.status(), client.settings());
        Ok(View { status: status?, settings: settings.unwrap_or_default() })
    }

    /// Returns the datanode at an address. A wiped one has joined again with a higher number.
    pub fn datanode(&self, address: &str) -> Option<&DatanodeInfo> {
        self.status.datanodes.iter().filter(|known| known.address == address).max_by_key(|known| known.node)
    }
}

/// Returns the view of a cluster that may not run, if a leader answers in time.
pub async fn view(dir: &Path, layout: &ClusterSpec, timeout: Duration) -> Option<View> {
    let view = async { View::of(&connect(dir, layout, timeout).await.ok()?).await.ok() };
    tokio::time::timeout(timeout, view).await.ok()?
}

/// Returns the names of the datanodes that were never started.
pub fn new_datanodes(cluster: &LocalCluster) -> Vec<String> {
    let new = cluster.layout.of_role(Role::Datanode).filter(|node| node.process.is_none());
    new.map(|node| node.name.clone()).collect()
}

/// Starts the next new datanode once the others have their numbers, so that `dn2` becomes datanode 2. Returns
/// whether it has started one.
fn start_next(cluster: &mut LocalCluster, status: &ClusterStatus) -> Result<bool> {
    let is_joining = |node: &Node| {
        node.process.is_some() && !status.datanodes.iter().any(|known| known.address == node.address)
    };
    if cluster.layout.of_role(Role::Datanode).any(is_joining) {
        return Ok(false);
    }
    let new = new_datanodes(cluster);
    new.first().map_or(Ok(false), |name| cluster.start(name))
}

/// Waits for a leader, starts the new datanodes, and waits for all to be live. If a process ends meanwhile, the
/// error shows the end of its log.
pub async fn wait_for_nodes(cluster: &mut LocalCluster) -> Result<Cluster> {
    let mut deadline = Instant::now() + START_TIMEOUT;
    let mut client: Option<Cluster> = None;
    loop {
        // Mount and gateways are started after these nodes; their recorded processes may be of an earlier run.
        check_processes(cluster, |node| node.role.has_data())?;
        let left = deadline.saturating_duration_since(Instant::now());
        let step = Duration::from_secs(2).min(left.max(CHECK_INTERVAL));
        if client.is_none() {
            let connected = connect(cluster.dir(), &cluster.layout, step);
            client = tokio::time::timeout(step, connected).await.ok().and_then(Result::ok);
        }
        let mut why = "the namenodes have no leader".to_string();
        let mut pause = CHECK_INTERVAL;
        if let Some(client) = &client
            && let Ok(Ok(status)) = tokio::time::timeout(step, client.status()).await
        {
            if start_next(cluster, &status)? {
                deadline = Instant::now() + START_TIMEOUT;
            }
            pause = JOIN_INTERVAL;
            match missing_datanodes(cluster, &status) {
                None => return Ok(client.clone()),
                Some(lack) => why = lack,
            }
        }
        if Instant::now() >= deadline {
            let logs = cluster.dir().join("logs");
            bail!("after {} s {why}; the logs are in {}", START_TIMEOUT.as_secs(), logs.display());
        }
        tokio::time::sleep(pause).await;
    }
}

fn missing_datanodes(cluster: &LocalCluster, status: &ClusterStatus) -> Option<String> {
    let live = || status.datanodes.iter().filter(|known| known.liveness() == Liveness::Live);
    let missing =
        cluster.layout.of_role(Role::Datanode).filter(|node| !live().any(|it| it.address == node.address));
    let missing = Vec::from_iter(missing.map(|node| node.name.as_str()));
    (!missing.is_empty()).then(|| format!("{} did not report", missing.join(", ")))
}

/// Waits until the cluster is mounted.
pub async fn wait_for_mount(cluster: &LocalCluster) -> Result<()> {
    let Some(dir) = cluster.layout.mount_point() else { return Ok(()) };
    let deadline = Instant::now() + START_TIMEOUT;
    while !mounts::is_ours(&dir) {
        check_processes(cluster, |node| node.role.has_data() || node.role == Role::Mount)?;
        if Instant::now() >= deadline {
            bail!("{} is not mounted after {} s", dir.display(), START_TIMEOUT.as_secs());
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Checks that nodes keep running after their start: one that cannot work ends at once.
pub async fn check_still_running(cluster: &LocalCluster, names: &[String]) -> Result<()> {
    let until = Instant::now() + WATCH_TIME;
    while Instant::now() < until {
        check_processes(cluster, |node| names.contains(&node.name))?;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Checks that the wanted nodes run. The error shows the end of the log of one that has ended.
pub fn check_processes(cluster: &LocalCluster, wanted: impl Fn(&Node) -> bool) -> Result<()> {
    for node in cluster.layout.nodes.iter().filter(|node| wanted(node)) {
        if node.process.is_some() && !cluster.alive(node) {
            let log = cluster.log(&node.name);
            bail!("{} has ended; {} says:\n{}", node.name, log.display(), process::last_lines(&log, 5));
        }
    }
    Ok(())
}
