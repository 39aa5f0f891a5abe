//! The processes of a local cluster as a table and as JSON.

use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use cairn_cli::output::Table;
use cairn_engine::fs::ClusterStatus;
use serde_json::{Value, json};

use super::local::{alive, log_path, processes};
use super::spec::{CLIENT_CONFIG, ClusterSpec, Node, Role};

/// Time limit for questions to a cluster that may not run.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// State of a node's process in one word.
fn state(dir: &Path, node: &Node) -> &'static str {
    match (&node.process, alive(dir, node)) {
        (_, true) => "running",
        (Some(_), false) => "stopped",
        (None, false) => "never started",
    }
}

fn leader(status: &ClusterStatus) -> Option<&str> {
    status.namenodes.iter().find(|node| node.leader).map(|node| node.address.as_str())
}

/// Returns the ID under which `cairn status` lists a node. A wiped node has joined again with a higher one.
fn id(status: &ClusterStatus, node: &Node) -> Option<u64> {
    let namenodes = status.namenodes.iter().map(|known| (&known.address, known.id));
    let datanodes = status.datanodes.iter().map(|known| (&known.address, known.node.into()));
    namenodes.chain(datanodes).filter(|(address, _)| **address == node.address).map(|(_, id)| id).max()
}

/// Returns the URL of the cluster's own dashboard, or without one, that of a namenode.
///
/// With TLS, the secret goes only to a terminal, because other users may read a log. Without, they can act as root anyway.
pub fn dashboard(dir: &Path, layout: &ClusterSpec) -> Option<String> {
    let own = super::dashboard::url(dir);
    if own.is_some() && layout.shape.secure && !std::io::stdout().is_terminal() {
        super::note(
            "the dashboard's secret address is not printed: stdout is no terminal; run `cairn cluster status` on one",
        );
        return namenode_dashboard(dir, layout);
    }
    own.or_else(|| namenode_dashboard(dir, layout))
}

/// Returns the URL of the dashboard at a namenode that runs.
fn namenode_dashboard(dir: &Path, layout: &ClusterSpec) -> Option<String> {
    let mut running = layout.clone();
    running.nodes.retain(|node| alive(dir, node));
    running.dashboard()
}

/// Renders the nodes as a table.
pub fn table(dir: &Path, layout: &ClusterSpec, status: &ClusterStatus) -> String {
    let leader = leader(status);
    let mut table = Table::new(&["name", "role", "address", "http", ">pid", "state", ">id", "log"]);
    for node in &layout.nodes {
        let pid = processes(dir, node).last().map_or("-".into(), |process| process.pid.to_string());
        let leads = node.role == Role::Namenode && leader == Some(node.address.as_str());
        let role = if leads { "namenode, leader" } else { node.role.name() };
        table.row(vec![
            node.name.clone(),
            role.into(),
            node.address.clone(),
            if node.http.is_empty() { "-".into() } else { node.http.clone() },
            pid,
            state(dir, node).into(),
            id(status, node).map_or("-".into(), |id| id.to_string()),
            log_path(dir, &node.name).display().to_string(),
        ]);
    }
    table.render(0)
}

/// Returns the nodes as JSON.
pub fn as_json(dir: &Path, layout: &ClusterSpec, status: &ClusterStatus) -> Value {
    let leader = leader(status);
    let nodes: Vec<Value> = layout
        .nodes
        .iter()
        .map(|node| {
            let running = alive(dir, node);
            json!({
                "name": node.name, "role": node.role.name(), "address": node.address, "http": Some(&node.http).filter(|http| !http.is_empty()), "rack": node.rack,
                "state": state(dir, node), "running": running, "id": id(status, node),
                "pid": processes(dir, node).last().map(|process| process.pid),
                "keeper_pid": processes(dir, node).iter().rev().nth(1).map(|process| process.pid),
                "leader": node.role == Role::Namenode && leader == Some(node.address.as_str()),
                "dir": if node.role.has_data() { dir.join(&node.name).to_string_lossy().into() } else { Value::Null },
                "log": log_path(dir, &node.name).to_string_lossy(),
            })
        })
        .collect();
    // Not the address with the secret: scripts append paths such as `/metrics` to this one.
    let dashboard = namenode_dashboard(dir, layout).or_else(|| layout.dashboard());
    json!({
        "dir": dir.to_string_lossy(), "config": dir.join(CLIENT_CONFIG).to_string_lossy(), "namenodes": layout.namenodes(),
        "mount": layout.mount_point(), "dashboard": dashboard, "leader": leader, "nodes": nodes,
    })
}
