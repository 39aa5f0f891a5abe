//! `cairn admin`: changes the namenode group, finalizes upgrades, and starts scrubs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_cli::quoting::one_line;
use cairn_engine::fs::{ClusterStatus, NamenodeInfo};
use cairn_engine::{Error, ErrorCode, control};
use cairn_local_cluster::{ClusterSpec, local_config};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::version;
use cairn_transfer::pattern;
use clap::{Args, Subcommand};
use control::membership_request::Action;

use super::node::resolve;

/// Time that a namenode has to take over the leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between two checks of whether it has.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Commands of `cairn admin`.
#[derive(Subcommand)]
pub enum Admin {
    /// Remove a namenode from the group permanently
    RemoveNamenode(WithConnection<Namenode>),
    /// Transfer the leadership to another namenode
    TransferLeader(WithConnection<Namenode>),
    /// Finalize an upgrade once all namenodes run the new version; afterwards you cannot downgrade
    FinalizeUpgrade(WithConnection<FinalizeUpgrade>),
    /// Verify the checksums of stored data now; `cairn status` shows the progress
    Scrub(WithConnection<Scrub>),
}

/// `cairn admin finalize-upgrade` has no arguments.
#[derive(Args)]
pub struct FinalizeUpgrade {}

/// What to verify; everything if nothing is named.
#[derive(Args)]
pub struct Scrub {
    /// Files whose chunks are verified, on every datanode that has them
    #[arg(value_name = "PATH", conflicts_with = "datanode")]
    paths: Vec<ClusterPath>,
    /// Everything on one datanode, by its number, address or host in `cairn status`
    #[arg(long, value_name = "NODE")]
    datanode: Option<String>,
}

/// Has datanodes scrub their replicas.
pub async fn scrub(client: Client, args: Scrub) -> Result<()> {
    let mut chunks = BTreeSet::new();
    let everything = args.paths.is_empty();
    for path in &pattern::expand(&client, args.paths, false).await {
        chunks.extend(client.layout(path).await.at(path)?.chunks.iter().map(|chunk| chunk.chunk));
    }
    if !everything && chunks.is_empty() {
        // An empty list would mean all chunks.
        return Ok(());
    }
    let node = match &args.datanode {
        Some(name) => {
            resolve(&client.cluster().status().await?, name).map_err(|error| anyhow!("{name}: {error}"))?
        }
        None => 0,
    };
    let chunks = chunks.into_iter().collect();
    let request = control::ScrubRequest { node, chunks, uid: Some(client.cred().uid) };
    client.cluster().scrub(request).await?;
    Ok(())
}

/// A namenode.
#[derive(Args)]
pub struct Namenode {
    /// Its id, address or host, as `cairn status` shows them; in a local cluster also its name, as nn1
    #[arg(value_name = "NODE")]
    name: String,
}

impl Namenode {
    async fn id(&self, client: &Client) -> Result<u64> {
        if let Ok(id) = self.name.parse() {
            return Ok(id);
        }
        let status = client.cluster().status().await?;
        let by_local_name = || {
            let local = ClusterSpec::read(local_config()?.parent()?).ok()?;
            let address = &local.node(&self.name).ok()?.address;
            Some(status.namenodes.iter().filter(|node| node.address == *address).collect())
        };
        let found = Some(namenodes_by(&status, &self.name)).filter(|found| !found.is_empty());
        let listed = |nodes: Vec<&NamenodeInfo>| {
            one_line(
                &Vec::from_iter(nodes.iter().map(|node| format!("{} ({})", node.id, node.address)))
                    .join(", "),
            )
        };
        let found = found.or_else(by_local_name).unwrap_or_default();
        match found[..] {
            [one] => Ok(one.id),
            [] => bail!(
                "{}: no such namenode; there are {}",
                self.name,
                listed(status.namenodes.iter().collect())
            ),
            _ => bail!(
                "{}: several namenodes go by this name; give the id of one: {}",
                self.name,
                listed(found)
            ),
        }
    }
}

/// Returns the namenodes with this address or host. One that advertises an IP address has the host of the datanodes there.
fn namenodes_by<'a>(status: &'a ClusterStatus, name: &str) -> Vec<&'a NamenodeInfo> {
    fn host(address: &str) -> &str {
        address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
    }
    let goes_by = |node: &&NamenodeInfo| {
        let mut beside =
            status.datanodes.iter().filter(|it| host(&it.address) == host(&node.address)).peekable();
        // If they disagree, the address may have passed to another machine.
        let is_there = beside.peek().is_some() && beside.all(|it| it.host == name);
        node.address == name || host(&node.address) == name || is_there
    };
    status.namenodes.iter().filter(goes_by).collect()
}

/// Removes a namenode from the group.
pub async fn remove_namenode(client: Client, args: Namenode) -> Result<()> {
    let id = args.id(&client).await?;
    change(&client, Action::Remove, id).await.map(drop).map_err(refusal)
}

/// Transfers leadership to a namenode, and waits until it leads.
pub async fn transfer_leader(client: Client, args: Namenode) -> Result<()> {
    let id = args.id(&client).await?;
    change(&client, Action::TransferLeader, id).await.map_err(refusal)?;

    // The leader has only started an election, which another namenode may win.
    let deadline = Instant::now() + TRANSFER_TIMEOUT;
    loop {
        let namenodes = client.cluster().status().await.map_err(refusal)?.namenodes;
        if namenodes.iter().any(|node| node.leader && node.id == id) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!(
                "the leadership is not transferred: namenode {id} has not won the election; check its disk and its log"
            );
        }
        tokio::time::sleep(TRANSFER_POLL_INTERVAL).await;
    }
}

/// Raises the cluster's feature level to that of its namenodes.
pub async fn finalize_upgrade(client: Client, _: FinalizeUpgrade) -> Result<()> {
    let reply = match change(&client, Action::FinalizeUpgrade, 0).await {
        // The leader does not know the request, and reports no versions of the others.
        Err(error) if error.code == ErrorCode::Malformed => {
            let status = client.cluster().status().await.map_err(refusal)?;
            let leader = status.namenodes.into_iter().find(|node| node.leader).unwrap_or_default();
            return Err(old_leader(&leader, &version::of_level(leader.feature_level)));
        }
        reply => reply.map_err(refusal)?,
    };
    let (before, level) = (reply.previous_level, reply.feature_level);
    if before == level {
        // A leader knows no level beyond its own, and takes the upgrade of its followers for finished.
        let namenodes = client.cluster().status().await.map_err(refusal)?.namenodes;
        if is_outdated(level, &namenodes) {
            let leader = namenodes.into_iter().find(|node| node.leader).unwrap_or_default();
            return Err(old_leader(&leader, &leader.version));
        }
    }
    output::print_line(match before == level {
        true => format!("nothing to finalize: the cluster has feature level {level}"),
        false => format!("upgrade finalized: feature level {level}, was {before}"),
    })
}

/// Whether a higher feature level is known. This program's counts, because the leader may not have heard from an
/// upgraded follower yet.
fn is_outdated(level: u32, namenodes: &[NamenodeInfo]) -> bool {
    level < FEATURE_LEVEL || namenodes.iter().any(|node| node.feature_level > level)
}

fn old_leader(leader: &NamenodeInfo, version: &str) -> anyhow::Error {
    anyhow!(
        "the upgrade is not finalized: the leader, namenode {} ({}), has version {}; upgrade all namenodes first",
        leader.id,
        one_line(&leader.address),
        one_line(version)
    )
}

async fn change(client: &Client, action: Action, id: u64) -> Result<control::MembershipReply, Error> {
    let (action, uid) = (action.into(), Some(client.cred().uid));
    client
        .cluster()
        .change_membership(control::MembershipRequest { action, id, uid, ..Default::default() })
        .await
}

fn refusal(error: Error) -> anyhow::Error {
    anyhow!("{}", one_line(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_leader_is_recognized_before_it_hears_from_a_newer_follower() {
        let group = |levels: [u32; 2]| {
            levels.map(|feature_level| NamenodeInfo { feature_level, ..Default::default() })
        };
        let (old, new) = (FEATURE_LEVEL - 1, FEATURE_LEVEL);
        assert!(is_outdated(old, &group([old, 0])) && is_outdated(old, &group([old, old])));
        assert!(is_outdated(new, &group([new, new + 1])));
        assert!(!is_outdated(new, &group([new, 0])));
    }

    #[test]
    fn a_namenode_goes_by_address_and_host() {
        let namenodes = [(1, "h1:1"), (2, "h1:2"), (3, "10.0.0.3:1"), (4, "[fd00::4]:1")]
            .map(|(id, address)| NamenodeInfo { id, address: address.into(), ..Default::default() });
        let datanodes =
            [("h3", "10.0.0.3:5"), ("h4", "[fd00::4]:5"), ("gone", "[fd00::4]:5")].map(|(host, address)| {
                cairn_engine::fs::DatanodeInfo {
                    host: host.into(),
                    address: address.into(),
                    ..Default::default()
                }
            });
        let status =
            ClusterStatus { namenodes: namenodes.into(), datanodes: datanodes.into(), ..Default::default() };
        let ids = |name| Vec::from_iter(namenodes_by(&status, name).iter().map(|node| node.id));
        assert_eq!(["h1:2", "h3", "10.0.0.3", "fd00::4"].map(ids), [[2], [3], [3], [4]]);
        assert_eq!(ids("h1"), [1, 2]);
        assert!(ids("gone").is_empty() && ids("").is_empty());
    }
}
