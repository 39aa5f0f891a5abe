//! The gateways of the cluster, as the datanodes that clients see.
//!
//! Each gateway has all blocks. Clients want as many datanodes for a block as its file has replicas: they append only
//! then, and a pipeline of one ends with its first error. So a gateway appears under several names, called slots, if
//! there are fewer gateways.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::task::AbortHandle;

use super::peers::{self, Host};
use crate::config::Config;
use crate::proto::datanode_info::AdminState;
use crate::proto::{DatanodeId, DatanodeInfo};

/// Number of slots of each gateway that are recognised.
const MAX_SLOTS: u32 = 64;
/// The one rack.
const RACK: &str = "/default-rack";

/// A gateway under one of its names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Datanode {
    /// Position of the gateway in the settings; this one is 0.
    pub gateway: usize,
    /// Which of its names.
    pub slot: u32,
}

/// All gateways, this one first.
pub struct Datanodes {
    hosts: Arc<RwLock<Arc<Vec<Host>>>>,
    data_port: u16,
    http_port: u16,
    rpc_port: u16,
    watching: Option<AbortHandle>,
}

impl Drop for Datanodes {
    fn drop(&mut self) {
        if let Some(task) = &self.watching {
            task.abort();
        }
    }
}

impl Datanodes {
    /// Resolves the names of all gateways, and watches the others from then on.
    pub async fn load(config: &Config) -> Datanodes {
        let own = config.host();
        let others = config.gateways.iter().filter(|name| **name != own);
        let names: Vec<String> = std::iter::once(&own).chain(others).cloned().collect();
        let mut datanodes = Datanodes::new(peers::resolve(&names).await, config);
        let watch = peers::watch(Arc::clone(&datanodes.hosts), datanodes.http_port);
        datanodes.watching = Some(cairn_host::spawn(watch).abort_handle());
        datanodes
    }

    fn new(hosts: Vec<Host>, config: &Config) -> Datanodes {
        Datanodes {
            hosts: Arc::new(RwLock::new(Arc::new(hosts))),
            data_port: config.data.port(),
            http_port: config.http.port(),
            rpc_port: config.rpc.port(),
            watching: None,
        }
    }

    /// Returns how clients reach a datanode; `None` if its name cannot be resolved now.
    pub fn info(&self, datanode: Datanode) -> Option<DatanodeInfo> {
        let hosts = self.hosts();
        let host = hosts.get(datanode.gateway)?;
        let id = DatanodeId {
            ip_addr: host.address?.to_string(),
            host_name: host.name.clone(),
            datanode_uuid: uuid(&host.name, datanode.slot),
            xfer_port: self.data_port.into(),
            info_port: self.http_port.into(),
            ipc_port: self.rpc_port.into(),
            info_secure_port: Some(0),
        };
        let admin_state = Some(AdminState::Normal.into());
        Some(DatanodeInfo { id, location: Some(RACK.into()), admin_state, ..DatanodeInfo::default() })
    }

    /// Returns the name of this gateway.
    pub fn own_name(&self) -> String {
        self.hosts()[0].name.clone()
    }

    /// Returns the number of gateways.
    pub fn gateways(&self) -> usize {
        self.hosts().len()
    }

    /// Returns the gateways that can be reached, with the best one for a reader first: those that answer, on its own
    /// machine, then on machines that hold many of the bytes. `bytes_on` returns those for a host name or address. Equal ones are in
    /// another order for each `seed`, which spreads the load.
    pub fn nearest(&self, reader: IpAddr, seed: u64, bytes_on: impl Fn(&str) -> u64) -> Vec<usize> {
        let hosts = self.hosts();
        let reachable = hosts.iter().enumerate().filter(|(_, host)| host.address.is_some());
        let mut gateways: Vec<usize> = reachable.map(|(gateway, _)| gateway).collect();
        gateways.sort_by_cached_key(|&gateway| {
            let Host { name, address, is_silent } = &hosts[gateway];
            let is_local = *address == Some(reader) || (reader.is_loopback() && gateway == 0);
            let by_address = address.map_or(0, |address| bytes_on(&address.to_string()));
            let turn = (gateway as u64 + seed) % hosts.len() as u64;
            (*is_silent, Reverse(is_local), Reverse(by_address.max(bytes_on(name))), turn)
        });
        gateways
    }

    /// Returns datanodes for a writer: `existing` ones and as many others as there are missing, none of them in
    /// `excluded`.
    pub fn pipeline(&self, existing: &[Datanode], excluded: &[Datanode], count: usize) -> Vec<Datanode> {
        let hosts = self.hosts();
        let mut others: Vec<_> =
            (1..hosts.len()).filter(|gateway| hosts[*gateway].address.is_some()).collect();
        others.sort_by_key(|gateway| hosts[*gateway].is_silent);
        extend_pipeline(&others, existing, excluded, count)
    }

    /// Returns the datanodes that a client names. Unknown ones are left out.
    pub fn named(&self, infos: &[DatanodeInfo]) -> Vec<Datanode> {
        let hosts = self.hosts();
        let find = |info: &DatanodeInfo| {
            let all = (0..hosts.len())
                .flat_map(|gateway| (0..MAX_SLOTS).map(move |slot| Datanode { gateway, slot }));
            let host_name = &info.id.host_name;
            let mut of_host = all.filter(|datanode| hosts[datanode.gateway].name == *host_name);
            of_host.find(|datanode| uuid(host_name, datanode.slot) == info.id.datanode_uuid)
        };
        infos.iter().filter_map(find).collect()
    }

    fn hosts(&self) -> Arc<Vec<Host>> {
        Arc::clone(&self.hosts.read())
    }
}

/// Returns `count` datanodes of gateways, which are in order of preference: each gateway once, then each again.
pub fn spread(gateways: &[usize], count: usize) -> Vec<Datanode> {
    let slots = (0..).flat_map(|slot| gateways.iter().map(move |&gateway| Datanode { gateway, slot }));
    if gateways.is_empty() { Vec::new() } else { slots.take(count).collect() }
}

/// Adds datanodes to a pipeline. The first one is this gateway, which holds the file's lease. It comes a second time
/// before the others, so that a broken connection does not make the writer leave it. Every gateway that is missing comes
/// next, also one that has failed: it may be back when this one fails, and the writer connects to the first one only.
fn extend_pipeline(
    others: &[usize],
    existing: &[Datanode],
    excluded: &[Datanode],
    count: usize,
) -> Vec<Datanode> {
    let is_free = |datanode: &Datanode| !existing.contains(datanode) && !excluded.contains(datanode);
    let of = |gateway| (0..MAX_SLOTS).map(move |slot| Datanode { gateway, slot }).filter(is_free);
    let used = existing.iter().chain(excluded).filter(|datanode| datanode.gateway == 0).count();
    let twice = 2_usize.saturating_sub(used);
    let has = |gateway| existing.iter().any(|datanode| datanode.gateway == gateway);
    let missing = others.iter().filter(|gateway| !has(**gateway)).filter_map(|&gateway| of(gateway).next());
    let candidates = of(0).take(twice).chain(missing).chain(of(0).skip(twice));
    let mut pipeline = existing.to_vec();
    pipeline.extend(candidates.take(count.saturating_sub(existing.len())));
    pipeline
}

/// Returns a datanode's identity, which is the same at every gateway and after a restart.
fn uuid(host: &str, slot: u32) -> String {
    let hash = blake3::hash(format!("{host} {slot}").as_bytes()).to_hex();
    format!("{}-{}-{}-{}-{}", &hash[..8], &hash[8..12], &hash[12..16], &hash[16..20], &hash[20..32])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(gateway: usize, slot: u32) -> Datanode {
        Datanode { gateway, slot }
    }

    fn datanodes(names: &[(&str, &str)]) -> Datanodes {
        let host = |(name, address): &(&str, &str)| Host {
            name: (*name).into(),
            address: address.parse().ok(),
            is_silent: name.starts_with("silent"),
        };
        Datanodes::new(names.iter().map(host).collect(), &Config::default())
    }

    #[test]
    fn a_block_has_as_many_datanodes_as_replicas() {
        assert_eq!(spread(&[2, 0], 3), [at(2, 0), at(0, 0), at(2, 1)]);
        assert_eq!(spread(&[], 3), []);
        let alone = datanodes(&[("a", "10.0.0.1")]);
        assert_eq!(alone.pipeline(&[], &[], 3), [at(0, 0), at(0, 1), at(0, 2)]);
        let three = datanodes(&[("a", "10.0.0.1"), ("b", "10.0.0.2"), ("c", "?")]);
        assert_eq!(three.pipeline(&[], &[], 4), [at(0, 0), at(0, 1), at(1, 0), at(0, 2)]);
    }

    #[test]
    fn a_writer_gets_other_datanodes_for_failed_ones() {
        let two = datanodes(&[("a", "10.0.0.1"), ("b", "10.0.0.2")]);
        let failed = two.named(&[two.info(at(0, 0)).unwrap(), DatanodeInfo::default()]);
        assert_eq!(failed, [at(0, 0)]);
        assert_eq!(two.pipeline(&[], &failed, 3), [at(0, 1), at(1, 0), at(0, 2)]);
        assert_eq!(two.pipeline(&[at(0, 1), at(1, 0)], &failed, 3), [at(0, 1), at(1, 0), at(0, 2)]);
    }

    #[test]
    fn a_pipeline_keeps_a_gateway_that_has_failed_for_when_the_other_one_fails() {
        let two = datanodes(&[("a", "10.0.0.1"), ("b", "10.0.0.2")]);
        let left = [at(0, 0), at(0, 2)];
        assert_eq!(two.pipeline(&left, &[at(1, 0), at(1, 1)], 3), [at(0, 0), at(0, 2), at(1, 2)]);
    }

    #[test]
    fn datanodes_differ_in_their_identities_only() {
        let alone = datanodes(&[("a", "10.0.0.1")]);
        let (one, two) = (alone.info(at(0, 0)).unwrap(), alone.info(at(0, 1)).unwrap());
        assert_eq!((one.id.ip_addr.as_str(), one.id.xfer_port), ("10.0.0.1", 9866));
        assert_ne!(one.id.datanode_uuid, two.id.datanode_uuid);
        assert_eq!(one.id.datanode_uuid.len(), 36);
    }

    #[test]
    fn a_silent_gateway_comes_last_also_on_the_readers_machine() {
        let all = datanodes(&[("a", "10.0.0.1"), ("silent", "10.0.0.2"), ("c", "10.0.0.3")]);
        assert_eq!(all.nearest("10.0.0.2".parse().unwrap(), 0, |_| 0), [0, 2, 1]);
        assert_eq!(all.pipeline(&[], &[], 3), [at(0, 0), at(0, 1), at(2, 0)]);
    }

    #[test]
    fn readers_are_sent_to_their_own_machine_then_to_the_bytes() {
        let all = datanodes(&[("a", "10.0.0.1"), ("b", "10.0.0.2"), ("c", "10.0.0.3"), ("d", "?")]);
        let nearest = |reader: &str, bytes: fn(&str) -> u64| all.nearest(reader.parse().unwrap(), 0, bytes);
        assert_eq!(nearest("10.0.0.3", |_| 0), [2, 0, 1]);
        assert_eq!(nearest("10.9.9.9", |name| if name == "b" { 7 } else { 0 }), [1, 0, 2]);
        assert_eq!(nearest("10.9.9.9", |name| if name == "10.0.0.3" { 7 } else { 0 }), [2, 0, 1]);
        assert_eq!(nearest("127.0.0.1", |name| if name == "b" { 7 } else { 0 }), [0, 1, 2]);
        let orders: Vec<usize> =
            (0..4).map(|seed| all.nearest("::1".parse().unwrap(), seed, |_| 0)[1]).collect();
        assert!(orders.contains(&1) && orders.contains(&2), "{orders:?}");
    }
}
