//! `cairn node ok-to-stop`: whether all data can still be read and written while hosts or nodes are stopped.
//!
//! The command runs the planner itself, so it also works with the older leader during a rolling upgrade.

use std::collections::BTreeSet;
use std::net::ToSocketAddrs;

use anyhow::{Result, anyhow, bail};
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_engine::fs::{ClusterStatus, DatanodeInfo, Liveness, NamenodeInfo, PlacedReplica};
use cairn_ops::health::counted;
use cairn_planner::Node;
use cairn_planner::chunk_health::{ChunkView, OtherPart};
use cairn_planner::what_if::{Absence, WhatIf, WritePolicy};
use cairn_proto::coding::Coding;
use cairn_proto::settings::in_force;
use cairn_proto::store::Stripe;
use clap::Args;

/// Arguments of `cairn node ok-to-stop`.
#[derive(Args)]
pub struct OkToStop {
    /// Hosts, with all their datanodes and namenodes; or single nodes, by address or a datanode's number
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
}

/// The nodes that are to be stopped.
#[derive(Debug, Default, PartialEq, Eq)]
struct Stopping {
    datanodes: BTreeSet<u32>,
    namenodes: BTreeSet<u64>,
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Whether two hosts are the same machine: one node may advertise a name, and another its address.
fn is_same_host(one: &str, other: &str) -> bool {
    let resolved = |host| Vec::from_iter((host, 0).to_socket_addrs().into_iter().flatten());
    one == other || {
        let addresses = resolved(one);
        resolved(other).iter().any(|address| addresses.contains(address))
    }
}

impl Stopping {
    /// Adds the nodes that `name` stands for; false: there is none.
    fn add(&mut self, status: &ClusterStatus, name: &str, is_same_host: fn(&str, &str) -> bool) -> bool {
        let datanodes = || status.datanodes.iter();
        if let Some(node) = datanodes().find(|node| name.parse() == Ok(node.node)) {
            self.datanodes.insert(node.node);
            return true;
        }
        let on_host = || datanodes().filter(|node| node.host == name || host_of(&node.address) == name);
        // Datanodes of one address with different hosts stand for different machines, as in a local cluster.
        let is_own = |host: &&str| {
            let mut present = datanodes().filter(|other| other.liveness() != Liveness::Dead);
            !present.any(|other| host_of(&other.address) == *host && other.host != name)
        };
        let mut hosts: BTreeSet<&str> = on_host().map(|node| host_of(&node.address)).filter(is_own).collect();
        if hosts.is_empty() && !datanodes().any(|node| node.address == name || node.host == name) {
            hosts.insert(name);
        }
        let is_meant = |node: &&NamenodeInfo| {
            let host = host_of(&node.address);
            node.address == name || host == name || hosts.iter().any(|own| is_same_host(own, host))
        };
        let namenodes: Vec<u64> = status.namenodes.iter().filter(is_meant).map(|node| node.id).collect();
        let at_address = datanodes().filter(|node| node.address == name);
        let found: Vec<u32> = on_host().chain(at_address).map(|node| node.node).collect();
        self.namenodes.extend(&namenodes);
        self.datanodes.extend(&found);
        !(found.is_empty() && namenodes.is_empty())
    }

    /// Fails unless the other namenodes are a majority; returns what to say about them.
    fn check_namenodes(&self, status: &ClusterStatus) -> Result<String> {
        if self.namenodes.is_empty() {
            return Ok(String::new());
        }
        let voters = || status.namenodes.iter().filter(|node| node.voter);
        let stays =
            |node: &&NamenodeInfo| (node.reachable || node.leader) && !self.namenodes.contains(&node.id);
        let (left, all) = (voters().filter(stays).count(), voters().count());
        let text = format!("{left} of {} would run", counted(all as u64, "namenode"));
        if left <= all / 2 {
            bail!("not now: {text}, which is no majority (to ask about a datanode alone, give its number)");
        }
        Ok(format!("; {text}"))
    }
}

/// Returns the planner's view of a datanode. A stop copies nothing, so it matters only whether there is any room.
fn node_view(info: &DatanodeInfo) -> Node {
    Node {
        liveness: info.liveness(),
        admin: info.admin(),
        available: if info.full { 0 } else { info.capacity },
        has_disks: info.capacity > 0 || !info.disks.is_empty(),
        ..Node::default()
    }
}

/// Returns the planner's view of a replica's chunk.
fn chunk_view(replica: PlacedReplica) -> ChunkView {
    let parity = (replica.others.len() as u32 + 1).saturating_sub(replica.restored_by);
    let coding = Coding::new(replica.restored_by, parity);
    let others =
        replica.others.into_iter().map(|part| OtherPart { good: part.holders, ..OtherPart::default() });
    ChunkView {
        live: !replica.dropping,
        replicas: replica.holders,
        stripe: coding.map(|coding| Stripe { coding: coding.number(), ..Stripe::default() }),
        others: others.collect(),
        ..ChunkView::default()
    }
}

/// Tries the cluster without these datanodes.
async fn try_without(client: &Client, status: &ClusterStatus, gone: &BTreeSet<u32>) -> Result<WhatIf> {
    let settings = client.cluster().settings().await?;
    let policy = WritePolicy {
        replicas: status.fs.as_ref().map_or(1, |stats| stats.default_replication as usize),
        min_replicas: in_force(&settings, "min_replicas").unwrap_or(1) as usize,
    };
    let nodes = status.datanodes.iter().map(|info| (info.node, node_view(info))).collect();
    let mut trial = WhatIf::new(nodes, gone, Absence::Stop, policy);

    // A chunk may be on several of the datanodes.
    let mut seen = BTreeSet::new();
    for &node in gone {
        let mut from = 0;
        loop {
            let page = client.cluster().check_node(client.cred(), node, from, 0).await?;
            for replica in page.replicas {
                if !replica.dropping && seen.insert(replica.chunk) {
                    trial.add(replica.chunk, chunk_view(replica));
                }
            }
            from = page.next;
            if from == 0 {
                break;
            }
        }
    }
    Ok(trial)
}

/// Says whether the nodes may be stopped now; if not, the exit code is 1.
pub async fn run(client: Client, args: OkToStop) -> Result<()> {
    let status = client.cluster().status().await?;
    let mut stopping = Stopping::default();
    if let Some(name) = args.nodes.iter().find(|name| !stopping.add(&status, name, is_same_host)) {
        bail!(Usage(format!("{name}: no such host, datanode or namenode (`cairn status` lists them)")));
    }
    let namenodes = stopping.check_namenodes(&status)?;
    let trial = try_without(&client, &status, &stopping.datanodes).await?;
    let forecast = trial.verdict().map_err(|objection| anyhow!("not now: {objection}"))?;

    let all = match forecast.missing {
        0 => "all chunks".to_owned(),
        count => format!("{} missing already (`cairn fsck /`); all others", counted(count, "chunk")),
    };
    let last = match forecast.endangered {
        0 => String::new(),
        count => format!(", {} only one", counted(count, "chunk")),
    };
    output::print_line(format!("ok: {all} have live replicas on other datanodes{last}{namenodes}"))
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::PlacedPart;
    use cairn_planner::what_if::Objection;

    use super::*;

    /// Stops some of five datanodes. Returns the numbers of missing and of endangered chunks.
    fn stop(gone: &[u32], replica: PlacedReplica) -> Result<(u64, u64), Objection> {
        let info = DatanodeInfo { liveness: Liveness::Live.into(), capacity: 1 << 30, ..Default::default() };
        let nodes = (1..=5).map(|node| (node, node_view(&info))).collect();
        let policy = WritePolicy { replicas: 3, min_replicas: 2 };
        let mut trial = WhatIf::new(nodes, &gone.iter().copied().collect(), Absence::Stop, policy);
        trial.add(1, chunk_view(replica));
        trial.verdict().map(|forecast| (forecast.missing, forecast.endangered))
    }

    fn on(holders: &[u32]) -> PlacedReplica {
        PlacedReplica { holders: holders.to_vec(), ..PlacedReplica::default() }
    }

    #[test]
    fn a_chunk_needs_a_replica_on_a_datanode_that_stays() {
        assert_eq!(stop(&[1], on(&[1, 2, 3])), Ok((0, 0)));
        assert_eq!(stop(&[1], on(&[1, 2])), Ok((0, 1)));
        assert_eq!(stop(&[1], on(&[1, 9])), Err(Objection::Unreadable(1)));
        assert_eq!(stop(&[1], PlacedReplica { dropping: true, ..on(&[1]) }), Ok((0, 0)));
    }

    #[test]
    fn a_chunk_with_only_damaged_replicas_is_reported_as_missing() {
        assert_eq!(stop(&[1], on(&[])), Ok((1, 0)));
    }

    #[test]
    fn the_other_parts_of_a_stripe_replace_a_replica() {
        let others = [2_u32, 3, 4].map(|node| PlacedPart { chunk: u64::from(node), holders: vec![node] });
        let part = || PlacedReplica { restored_by: 2, others: others.to_vec(), ..on(&[1]) };
        assert_eq!(stop(&[1], part()), Ok((0, 0)));
        assert_eq!(stop(&[1, 2], part()), Ok((0, 1)));
        assert_eq!(stop(&[1, 2, 3], part()), Err(Objection::Unreadable(1)));
    }

    fn cluster(datanodes: &[(&str, &str)], namenodes: &[&str]) -> ClusterStatus {
        let datanode = |(node, (host, address)): (u32, &(&str, &str))| DatanodeInfo {
            node,
            host: (*host).into(),
            address: (*address).into(),
            ..Default::default()
        };
        let namenode = |(id, address): (u64, &&str)| NamenodeInfo {
            id,
            address: (*address).into(),
            voter: true,
            reachable: true,
            ..Default::default()
        };
        ClusterStatus {
            datanodes: (1..).zip(datanodes).map(datanode).collect(),
            namenodes: (1..).zip(namenodes).map(namenode).collect(),
            ..Default::default()
        }
    }

    fn meant(status: &ClusterStatus, name: &str) -> Option<(Vec<u32>, Vec<u64>)> {
        let mut stopping = Stopping::default();
        let is_same =
            |one: &str, other: &str| one.replace("h3", "10.0.0.3") == other.replace("h3", "10.0.0.3");
        stopping
            .add(status, name, is_same)
            .then(|| (Vec::from_iter(stopping.datanodes), Vec::from_iter(stopping.namenodes)))
    }

    #[test]
    fn a_host_stands_for_its_namenodes_too() {
        let datanodes = [("h2", "10.0.0.2:75"), ("h2", "10.0.0.2:76"), ("h3", "10.0.0.3:75")];
        let status = cluster(&datanodes, &["h1:74", "10.0.0.2:74", "h3:74"]);
        for (name, datanodes, namenodes) in [
            ("h1", &[][..], &[1][..]),
            ("h2", &[1, 2], &[2]),
            ("10.0.0.2", &[1, 2], &[2]),
            ("h3", &[3], &[3]),
            ("10.0.0.3", &[3], &[3]),
            ("2", &[2], &[]),
            ("10.0.0.2:75", &[1], &[]),
            ("10.0.0.2:74", &[], &[2]),
        ] {
            assert_eq!(meant(&status, name), Some((datanodes.into(), namenodes.into())), "{name}");
        }
        assert_eq!(meant(&status, "h9"), None);
        let local = cluster(&[("dn1", "127.0.0.1:1"), ("dn2", "127.0.0.1:2")], &["127.0.0.1:3"]);
        assert_eq!(meant(&local, "dn1"), Some((vec![1], vec![])));
    }

    #[test]
    fn the_namenodes_that_stay_must_be_a_majority() {
        let stopping = Stopping { namenodes: [2].into(), ..Stopping::default() };
        let mut status = cluster(&[], &["a:1", "b:1", "c:1"]);
        assert_eq!(stopping.check_namenodes(&status).unwrap(), "; 2 of 3 namenodes would run");
        status.namenodes[2].reachable = false;
        assert!(stopping.check_namenodes(&status).is_err());
        status.namenodes.pop();
        assert!(stopping.check_namenodes(&status).unwrap_err().to_string().contains("1 of 2 namenodes"));
    }
}
