//! `cairn node`: taking datanodes out of service and back in.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::quoting::one_line;
use cairn_engine::{control, fs};
use cairn_ops::health::{is_drained, repair_obstacle};
use clap::{Args, Subcommand};
use fs::{AdminState, Liveness};

use crate::commands::status_text::{counted, repair_status};

/// Time between two looks at the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Commands of `cairn node`.
#[derive(Subcommand)]
pub enum Node {
    /// Copy the replicas of datanodes to others, so that the datanodes can be removed
    Decommission(WithConnection<Decommission>),
    /// Remove permanently lost datanodes from the cluster
    Forget(WithConnection<Datanodes>),
    /// Pause the repair of datanodes' replicas for a planned downtime
    Maintenance(WithConnection<Maintenance>),
    /// Ask whether hosts or nodes may be stopped now (exit code 0 yes, 1 no)
    OkToStop(WithConnection<cairn_setup::ok_to_stop::OkToStop>),
    /// Wait until this machine's nodes may stop; systemd runs this at a shutdown
    #[command(hide = true)]
    PrepareShutdown(WithConnection<cairn_setup::shutdown::PrepareShutdown>),
    /// Cancel decommissioning or maintenance of datanodes
    Recommission(WithConnection<Datanodes>),
}

/// Arguments of `cairn node decommission`.
#[derive(Args)]
pub struct Decommission {
    #[command(flatten)]
    nodes: Datanodes,
    /// Continue even if too few datanodes or too little space would remain
    #[arg(short, long)]
    force: bool,
    /// Wait until no replicas are left on them
    #[arg(short, long)]
    wait: bool,
}

/// Arguments of `cairn node maintenance`.
#[derive(Args)]
pub struct Maintenance {
    #[command(flatten)]
    nodes: Datanodes,
    /// Length of the downtime, as 30m, 2h or 1d
    #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = output::parse_span)]
    time: Duration,
}

/// The datanodes that a command is about.
#[derive(Args)]
pub struct Datanodes {
    /// Datanodes, by number, address or host as `cairn status` shows them
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

/// Takes datanodes out of service.
pub async fn decommission(client: Client, args: Decommission) -> Result<()> {
    let nodes = find(&client, &args.nodes, resolve).await?;
    let state = AdminState::Decommissioning.into();
    let request = control::SetDatanodeRequest { state, force: args.force, ..Default::default() };
    let nodes = set_all(&client, nodes, request).await;
    if args.wait && !nodes.is_empty() {
        return drained(&client, &nodes).await;
    }
    Ok(())
}

/// Puts datanodes into maintenance.
pub async fn maintenance(client: Client, args: Maintenance) -> Result<()> {
    let maintenance_ms = u64::try_from(args.time.as_millis()).unwrap_or(u64::MAX);
    let state = AdminState::Maintenance.into();
    let request = control::SetDatanodeRequest { state, maintenance_ms, ..Default::default() };
    set_all(&client, find(&client, &args.nodes, resolve).await?, request).await;
    Ok(())
}

/// Returns datanodes to normal service.
pub async fn recommission(client: Client, nodes: Datanodes) -> Result<()> {
    let request = control::SetDatanodeRequest { state: AdminState::Normal.into(), ..Default::default() };
    set_all(&client, find(&client, &nodes, resolve).await?, request).await;
    Ok(())
}

/// Removes dead datanodes from the records.
pub async fn forget(client: Client, nodes: Datanodes) -> Result<()> {
    let nodes = BTreeSet::from_iter(find(&client, &nodes, resolve_strictly).await?);
    let several = nodes.len() > 1;
    for node in nodes {
        let (bar, mut replicas) = (indicatif::ProgressBar::new_spinner(), 0);
        let progress = |more| {
            replicas += more;
            bar.set_message(format!("datanode {node}: {} forgotten", counted(replicas, "replica")));
        };
        let request = control::ForgetDatanodeRequest { node, uid: Some(client.cred().uid) };
        let done = client.cluster().forget_datanode(request, progress).await;
        bar.finish_and_clear();
        match done {
            Err(error) => client.report.failed(one_line(&format!("datanode {node}: {error}"))),
            // Another one may be refused, and this cannot be undone.
            Ok(_) if several => client.report.note(format!("datanode {node} forgotten")),
            Ok(_) => {}
        }
    }
    Ok(())
}

/// Changes all of `nodes` or, if the leader rejects that, none. Returns those that it has changed.
async fn set_all(client: &Client, nodes: Vec<u32>, request: control::SetDatanodeRequest) -> Vec<u32> {
    let Some((&node, others)) = nodes.split_first() else { return nodes };
    let request = control::SetDatanodeRequest { uid: Some(client.cred().uid), ..request };
    let all = control::SetDatanodeRequest { node, others: others.to_vec(), ..request.clone() };
    let mut done = match client.cluster().set_datanodes(all).await {
        Ok(changed) => changed,
        Err(error) => {
            let names = Vec::from_iter(nodes.iter().map(u32::to_string)).join(", ");
            let noun = if others.is_empty() { "datanode" } else { "datanodes" };
            client.report.failed(one_line(&format!("{noun} {names}: {error}")));
            return Vec::new();
        }
    };
    if !done.is_empty() {
        return done;
    }
    // A leader of an earlier version changes one at a time, and has changed the first.
    done.push(node);
    for &node in others {
        match client.cluster().set_datanode(control::SetDatanodeRequest { node, ..request.clone() }).await {
            Ok(()) => done.push(node),
            Err(error) => client.report.failed(one_line(&format!("datanode {node}: {error}"))),
        }
    }
    done
}

/// Returns the numbers of datanodes.
async fn find(
    client: &Client,
    Datanodes { nodes: names }: &Datanodes,
    resolve: fn(&fs::ClusterStatus, &str) -> Result<u32, &'static str>,
) -> Result<Vec<u32>> {
    let status = client.cluster().status().await?;
    let (mut found, mut wrong) = (Vec::new(), Vec::new());
    for name in names {
        match resolve(&status, name) {
            Ok(node) => found.push(node),
            Err(why) => wrong.push(format!("{name}: {why}")),
        }
    }
    // If one name is wrong, none is used: the others may be mistakes, too.
    if wrong.is_empty() { Ok(found) } else { Err(Usage(wrong.join("; ")).into()) }
}

/// Returns the number of the datanode `name`. Of several on one host or address, dead ones do not count.
pub fn resolve(status: &fs::ClusterStatus, name: &str) -> Result<u32, &'static str> {
    resolve_strictly(status, name).or_else(|why| {
        let alive =
            status.datanodes.iter().filter(|node| goes_by(node, name) && node.liveness() != Liveness::Dead);
        if let [one] = Vec::from_iter(alive)[..] { Ok(one.node) } else { Err(why) }
    })
}

fn goes_by(node: &fs::DatanodeInfo, name: &str) -> bool {
    node.address == name || node.host == name
}

/// As [`resolve`], for a command that may mean a dead datanode rather than its replacement.
fn resolve_strictly(status: &fs::ClusterStatus, name: &str) -> Result<u32, &'static str> {
    if let Some(node) = status.datanodes.iter().find(|node| name.parse() == Ok(node.node)) {
        return Ok(node.node);
    }
    match Vec::from_iter(status.datanodes.iter().filter(|node| goes_by(node, name)))[..] {
        [one] => Ok(one.node),
        [] => Err("no such datanode (`cairn status` lists them)"),
        _ => Err("several datanodes go by this name (give a number of `cairn status`)"),
    }
}

/// Waits until no replica is left on `nodes`, and shows the progress.
async fn drained(client: &Client, nodes: &[u32]) -> Result<()> {
    let began = Instant::now();
    let (bar, mut told) = (indicatif::ProgressBar::new_spinner(), false);
    loop {
        let status = client.cluster().status().await?;
        let ours = || status.datanodes.iter().filter(|node| nodes.contains(&node.node));
        if let Some(node) = ours().find(|node| node.admin() != AdminState::Decommissioning) {
            bail!("datanode {} was taken in again", node.node);
        }
        let repair = status.repair.unwrap_or_default();
        if ours().all(|node| is_drained(node, &repair)) {
            bar.finish_and_clear();
            return Ok(());
        }
        // Without a terminal there is no bar, and this wait may have no end.
        if !told && (repair.paused || repair.lack_datanodes + repair.lack_space > 0) {
            let why = repair_obstacle(&status).unwrap_or_default();
            bar.suspend(|| client.report.note(format!("repair waits: {why}")));
            told = true;
        }
        let left = ours().map(|node| node.replicas).sum();
        let mut message = format!("{} left on them, {}", counted(left, "replica"), repair_status(&status));
        message += &format!(", {} so far", output::duration(began.elapsed()));
        bar.set_message(message);
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datanode_goes_by_number_address_and_host() {
        let node = |node, address: &str, host: &str, liveness: Liveness| fs::DatanodeInfo {
            node,
            address: address.into(),
            host: host.into(),
            liveness: liveness.into(),
            ..Default::default()
        };
        let datanodes = vec![
            node(1, "a:1", "a", Liveness::Dead),
            node(2, "a:1", "a", Liveness::Live),
            node(3, "b:1", "b", Liveness::Live),
            node(4, "b:2", "b", Liveness::Live),
            node(5, "c:1", "c", Liveness::Dead),
        ];
        let status = fs::ClusterStatus { datanodes, ..Default::default() };
        let found = |name| resolve(&status, name).ok();
        assert_eq!(
            [found("1"), found("a"), found("a:1"), found("b:2"), found("c")],
            [1, 2, 2, 4, 5].map(Some)
        );
        assert_eq!([found("b"), found("d"), found("7")], [None; 3]);
        assert_eq!(
            ["a", "1", "c"].map(|name| resolve_strictly(&status, name).ok()),
            [None, Some(1), Some(5)]
        );
    }
}
