//! The dashboard's buttons and its switch for slow motion. They have the rights of `cairn cluster`.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_namenode::{NodeAction, NodeControl};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::process::Command;

use super::list::running_cluster;
use super::local::alive;
use super::spec::{ClusterSpec, Node, Role};
use super::{process, ready, repair_rate};

/// Time for a change of the repair's rate; longer than an election.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

struct Control {
    dir: PathBuf,
}

/// Returns the control of this user's local cluster with these namenodes, if there is one.
pub fn node_control(namenodes: &[String]) -> Option<Arc<dyn NodeControl>> {
    let (dir, _) = running_cluster(namenodes)?;
    Some(of_dir(dir))
}

/// Returns the control of the cluster in `dir`.
pub fn of_dir(dir: PathBuf) -> Arc<dyn NodeControl> {
    Arc::new(Control { dir })
}

impl NodeControl for Control {
    fn processes(&self) -> Vec<Value> {
        let nodes = ClusterSpec::read(&self.dir).map(|layout| layout.nodes).unwrap_or_default();
        let describe = |node: &Node| {
            let running = alive(&self.dir, node);
            json!({ "name": node.name, "role": node.role.name(), "address": node.address, "running": running })
        };
        nodes.iter().filter(|node| node.role != Role::Mount).map(describe).collect()
    }

    fn apply(&self, action: NodeAction, name: &str) -> BoxFuture<'static, Result<(), String>> {
        let running = run(self.dir.clone(), action, name.to_owned());
        Box::pin(async move { running.await.map_err(|error| format!("{error:#}")) })
    }

    fn limit_repair(&self, bytes_per_second: Option<u64>) -> BoxFuture<'static, Result<(), String>> {
        let dir = self.dir.clone();
        Box::pin(
            async move { limit_repair(&dir, bytes_per_second).await.map_err(|error| format!("{error:#}")) },
        )
    }
}

async fn limit_repair(dir: &Path, bytes_per_second: Option<u64>) -> Result<()> {
    let layout = ClusterSpec::read(dir)?;
    let client = ready::connect(dir, &layout, CHANGE_TIMEOUT).await?;
    let changed = repair_rate::limit(&client, &layout, bytes_per_second).await;
    let _ = client.close().await;
    changed
}

async fn run(dir: PathBuf, action: NodeAction, name: String) -> Result<()> {
    let verb = match action {
        NodeAction::Kill => "kill",
        NodeAction::Start => "start",
    };
    let mut command = Command::new(process::program()?);
    command.args(["cluster", verb, "--dir"]).arg(dir).arg("--").arg(name).stdin(Stdio::null());
    let output = command.output().await.with_context(|| format!("cannot run `cairn cluster {verb}`"))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim_end());
    Ok(())
}
