//! `cairn node ok-to-stop`: whether all data can still be read and written while hosts or nodes are stopped.

use std::collections::BTreeSet;
use std::net::ToSocketAddrs;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_engine::fs::{AdminState, ClusterStatus, FsckNodeReply, Liveness, NamenodeInfo};
use cairn_ops::health::counted;
use cairn_proto::coding::Coding;
use cairn_proto::redundancy::{OtherParts, Redundancy};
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

/// Chunks that would be at risk.
#[derive(Debug, Default, PartialEq, Eq)]
struct Risk {
    /// Chunks without a replica elsewhere.
    unavailable: BTreeSet<u64>,
    /// Chunks with one replica elsewhere, or with just enough other parts of their stripe.
    last: BTreeSet<u64>,
}

impl Risk {
    /// Adds the replicas of a datanode that is to stop; `live` are those that stay.
    fn add(&mut self, page: &FsckNodeReply, live: &BTreeSet<u32>) {
        for replica in page.replicas.iter().filter(|replica| !replica.dropping) {
            let staying = |holders: &[u32]| -> Vec<u32> {
                holders.iter().copied().filter(|node| live.contains(node)).collect()
            };
            let others: Vec<Vec<u32>> = replica.others.iter().map(|part| staying(&part.holders)).collect();
            let parity = (others.len() as u32 + 1).saturating_sub(replica.restored_by);
            let coding = Coding::new(replica.restored_by, parity);
            let stripe = coding.map(|coding| OtherParts { coding, holders: &others });
            match Redundancy::of(1, &staying(&replica.holders), stripe).survives {
                None => _ = self.unavailable.insert(replica.chunk),
                Some(0) => _ = self.last.insert(replica.chunk),
                _ => {}
            }
        }
    }
}

/// Says whether the nodes may be stopped now; if not, the exit code is 1.
pub async fn run(client: Client, args: OkToStop) -> Result<()> {
    let status = client.cluster().status().await?;
    let mut stopping = Stopping::default();
    if let Some(name) = args.nodes.iter().find(|name| !stopping.add(&status, name, is_same_host)) {
        bail!(Usage(format!("{name}: no such host, datanode or namenode (`cairn status` lists them)")));
    }
    let (namenodes, nodes) = (stopping.check_namenodes(&status)?, stopping.datanodes);
    let live = staying(&status, &nodes);
    if live.is_empty() && !nodes.is_empty() {
        bail!("not now: no live datanode would be left that accepts writes");
    }
    let mut risk = Risk::default();
    for &node in &nodes {
        let mut from = 0;
        loop {
            let page = client.cluster().check_node(client.cred(), node, from, 0).await?;
            // A part of a stripe has no holder either while its only replica is bad.
            let mut needed =
                page.replicas.iter().filter(|replica| !replica.dropping && replica.restored_by == 0);
            if needed.any(|replica| replica.holders.is_empty()) {
                bail!("the leader is of an earlier version, which does not say where else the chunks are");
            }
            risk.add(&page, &live);
            from = page.next;
            if from == 0 {
                break;
            }
        }
    }
    if !risk.unavailable.is_empty() {
        let chunks = counted(risk.unavailable.len() as u64, "chunk");
        bail!(
            "not now: {chunks} would have no live replica; stop fewer datanodes at a time, or wait for a repair in progress (`cairn status`)"
        );
    }
    let last = match risk.last.len() as u64 {
        0 => String::new(),
        count => format!(", {} only one", counted(count, "chunk")),
    };
    output::print_line(format!("ok: all chunks have live replicas on other datanodes{last}{namenodes}"))
}

/// Returns the live datanodes that are not to be stopped.
fn staying(status: &ClusterStatus, stopping: &BTreeSet<u32>) -> BTreeSet<u32> {
    let stays = status.datanodes.iter().filter(|node| {
        let is_in_maintenance = node.admin() == AdminState::Maintenance;
        node.liveness() == Liveness::Live && !is_in_maintenance && !stopping.contains(&node.node)
    });
    stays.map(|node| node.node).collect()
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::{DatanodeInfo, PlacedPart, PlacedReplica};

    use super::*;

    #[test]
    fn a_chunk_needs_a_replica_on_a_datanode_that_stays() {
        let replica = |chunk, holders: &[u32], dropping| PlacedReplica {
            chunk,
            holders: holders.to_vec(),
            dropping,
            ..PlacedReplica::default()
        };
        let replicas = vec![
            replica(1, &[1, 2, 3], false),
            replica(2, &[1, 2], false),
            replica(3, &[1, 9], false),
            replica(4, &[1], true),
        ];
        let mut risk = Risk::default();
        risk.add(&FsckNodeReply { replicas, ..FsckNodeReply::default() }, &BTreeSet::from([2, 3]));
        assert_eq!(risk, Risk { unavailable: BTreeSet::from([3]), last: BTreeSet::from([2]) });
    }

    #[test]
    fn the_other_parts_of_a_stripe_replace_a_replica() {
        let risk = |live: &[u32]| {
            let others =
                [2, 3, 4].map(|node| PlacedPart { chunk: u64::from(node), holders: vec![node] }).to_vec();
            let replica = PlacedReplica {
                chunk: 1,
                holders: vec![1],
                restored_by: 2,
                others,
                ..PlacedReplica::default()
            };
            let mut risk = Risk::default();
            let page = FsckNodeReply { replicas: vec![replica], ..FsckNodeReply::default() };
            risk.add(&page, &live.iter().copied().collect());
            (risk.unavailable.len(), risk.last.len())
        };
        assert_eq!([risk(&[2, 3, 4]), risk(&[3, 4]), risk(&[4])], [(0, 0), (0, 1), (1, 0)]);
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
