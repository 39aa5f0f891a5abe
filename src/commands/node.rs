//! `cairn node`: taking datanodes out of service and back in.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::quoting::one_line;
use cairn_engine::{control, fs};
use cairn_ops::health::{is_drained, liveness_name, repair_obstacle, replaced};
use cairn_proto::datanode_name;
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
    /// Remove permanently lost datanodes, and give up the data in the trash that is lost with them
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
    /// Continue even if data would be unreadable, or writes would stop
    #[arg(short, long)]
    force: bool,
}

/// The datanodes that a command is about.
#[derive(Args)]
pub struct Datanodes {
    /// Datanodes, by number, address or host as `cairn status` shows them
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

/// Datanodes by number, each with its name in messages.
type Named = BTreeMap<u32, String>;

/// Says whether a command can mean a datanode. A reinstalled machine has two under one name.
type Applies = fn(&fs::ClusterStatus, &fs::DatanodeInfo) -> bool;

const ANY: Applies = |_, _| true;
const DEAD: Applies = |_, node| node.liveness() == Liveness::Dead;
const NOT_REPLACED: Applies = |status, node| !replaced(status, node);
const OUT_OF_SERVICE: Applies = |status, node| match node.admin() {
    AdminState::Normal => false,
    AdminState::Maintenance => true,
    AdminState::Decommissioning => !replaced(status, node),
};

/// Takes datanodes out of service.
pub async fn decommission(client: Client, args: Decommission) -> Result<()> {
    let nodes = find(&client, &args.nodes, ANY).await?;
    let state = AdminState::Decommissioning.into();
    let request = control::SetDatanodeRequest { state, force: args.force, ..Default::default() };
    let nodes = change(&client, &nodes, request, "is being decommissioned").await?;
    if args.wait && !nodes.is_empty() {
        return drained(&client, &nodes).await;
    }
    Ok(())
}

/// Puts datanodes into maintenance.
pub async fn maintenance(client: Client, args: Maintenance) -> Result<()> {
    let maintenance_ms = u64::try_from(args.time.as_millis()).unwrap_or(u64::MAX);
    let state = AdminState::Maintenance.into();
    let request =
        control::SetDatanodeRequest { state, maintenance_ms, force: args.force, ..Default::default() };
    let nodes = find(&client, &args.nodes, NOT_REPLACED).await?;
    change(&client, &nodes, request, "is in maintenance").await.map(drop)
}

/// Returns datanodes to normal service.
pub async fn recommission(client: Client, nodes: Datanodes) -> Result<()> {
    let request = control::SetDatanodeRequest { state: AdminState::Normal.into(), ..Default::default() };
    let nodes = find(&client, &nodes, OUT_OF_SERVICE).await?;
    change(&client, &nodes, request, "is recommissioned").await.map(drop)
}

/// Removes dead datanodes from the records.
pub async fn forget(client: Client, nodes: Datanodes) -> Result<()> {
    for (node, name) in find(&client, &nodes, DEAD).await? {
        let (bar, mut replicas) = (indicatif::ProgressBar::new_spinner(), 0);
        let progress = |more| {
            replicas += more;
            bar.set_message(format!("{name}: {} forgotten", counted(replicas, "replica")));
        };
        let request = control::ForgetDatanodeRequest { node, uid: Some(client.cred().uid) };
        let done = client.cluster().forget_datanode(request, progress).await;
        bar.finish_and_clear();
        match done {
            Err(error) => client.report.failed(one_line(&format!("{name}: {error}"))),
            Ok(()) => output::print_line(format!("{name} is forgotten"))?,
        }
    }
    Ok(())
}

/// As [`set_all`], and prints each datanode that was changed with its new `state`.
async fn change(
    client: &Client,
    nodes: &Named,
    request: control::SetDatanodeRequest,
    state: &str,
) -> Result<Vec<u32>> {
    let changed = set_all(client, nodes, request).await;
    for name in changed.iter().filter_map(|node| nodes.get(node)) {
        output::print_line(format!("{name} {state}"))?;
    }
    Ok(changed)
}

/// Changes all of `named` or, if the leader rejects that, none. Returns those that it has changed.
async fn set_all(client: &Client, named: &Named, request: control::SetDatanodeRequest) -> Vec<u32> {
    let nodes = Vec::from_iter(named.keys().copied());
    let Some((&node, others)) = nodes.split_first() else { return nodes };
    let uid = Some(client.cred().uid);
    let request = control::SetDatanodeRequest { node, others: others.to_vec(), uid, ..request };

    let why = match client.cluster().set_datanodes(request).await {
        Ok(changed) if !changed.is_empty() => return changed,
        // `--wait` must not take that for a finished decommissioning.
        Ok(_) => "the leader has not confirmed the change; upgrade it, and see `cairn status`".into(),
        Err(error) => error.to_string(),
    };
    let names = Vec::from_iter(named.values().map(String::as_str)).join(", ");
    client.report.failed(one_line(&format!("{names}: {why}")));
    Vec::new()
}

/// Returns the datanodes that a command is about.
async fn find(client: &Client, Datanodes { nodes: names }: &Datanodes, applies: Applies) -> Result<Named> {
    let status = client.cluster().status().await?;
    let mut found = Named::new();
    let mut wrong = Vec::new();
    for name in names {
        match lookup(&status, name, applies) {
            Ok(node) => _ = found.insert(node.node, describe(node)),
            Err(why) => wrong.push(format!("{name}: {why}")),
        }
    }
    // If one name is wrong, none is used: the others may be mistakes, too.
    if wrong.is_empty() { Ok(found) } else { Err(Usage(wrong.join("; ")).into()) }
}

/// Returns the number of the datanode `name`, for a command that needs it to run.
pub fn resolve(status: &fs::ClusterStatus, name: &str) -> Result<u32, String> {
    lookup(status, name, NOT_REPLACED).map(|node| node.node)
}

/// Returns the datanode with this number, address or host. A name is refused if the command applies to several that have it.
fn lookup<'a>(
    status: &'a fs::ClusterStatus,
    name: &str,
    applies: Applies,
) -> Result<&'a fs::DatanodeInfo, String> {
    if let Some(node) = status.datanodes.iter().find(|node| name.parse() == Ok(node.node)) {
        return Ok(node);
    }

    // If it applies to none of them, the choice does no harm, and the leader gives the answer.
    let among = |applies: Applies| {
        let named = status.datanodes.iter().filter(|node| node.address == name || node.host == name);
        Vec::from_iter(named.filter(|node| applies(status, node)))
    };
    let meant = [applies, NOT_REPLACED, ANY].into_iter().map(among).find(|nodes| !nodes.is_empty());
    match meant.as_deref() {
        None => Err("no such datanode (`cairn status` lists them)".into()),
        Some([one]) => Ok(*one),
        Some(several) => {
            let choices = Vec::from_iter(several.iter().map(|node| {
                format!("{} ({}, {})", node.node, one_line(&node.address), liveness_name(node.liveness()))
            }));
            Err(format!("several datanodes go by this name; give its number: {}", choices.join(" or ")))
        }
    }
}

fn describe(node: &fs::DatanodeInfo) -> String {
    format!("datanode {} ({})", node.node, one_line(datanode_name(&node.host, &node.address)))
}

/// Waits until no replica is left on `nodes`, and shows the progress.
async fn drained(client: &Client, nodes: &[u32]) -> Result<()> {
    let began = Instant::now();
    let (bar, mut told) = (indicatif::ProgressBar::new_spinner(), false);
    loop {
        let status = client.cluster().status().await?;
        let ours = || status.datanodes.iter().filter(|node| nodes.contains(&node.node));
        if let Some(node) = ours().find(|node| node.admin() != AdminState::Decommissioning) {
            bail!("{} was recommissioned", describe(node));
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
        let mut status = fs::ClusterStatus { datanodes, ..Default::default() };
        let found = |name| resolve(&status, name).ok();
        assert_eq!(
            [found("1"), found("a"), found("a:1"), found("b:2"), found("c")],
            [1, 2, 2, 4, 5].map(Some)
        );
        assert_eq!([found("b"), found("d"), found("7")], [None; 3]);

        // After a disk replacement, each command but `decommission` can mean only one of the two.
        let meant = |status: &fs::ClusterStatus| {
            [ANY, DEAD, NOT_REPLACED, OUT_OF_SERVICE]
                .map(|applies| lookup(status, "a", applies).ok().map(|node| node.node))
        };
        assert_eq!(meant(&status), [None, Some(1), Some(2), Some(2)]);
        status.datanodes[0].set_admin(AdminState::Maintenance);
        assert_eq!(meant(&status), [None, Some(1), Some(2), Some(1)]);

        // The machine is reinstalled with another address.
        status.datanodes[1].address = "z:1".into();
        assert!(lookup(&status, "a", ANY).unwrap_err().ends_with("1 (a:1, dead) or 2 (z:1, live)"));
    }
}
