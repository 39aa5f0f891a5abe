//! Whether the disks of a cluster are encrypted, for the status, the health and the metrics.

use std::path::Path;

use cairn_host::disk::Disk;
use cairn_proto::fs::{self, Encryption, Liveness};
use serde_json::{Value, json};

use crate::health::{Reason, counted, is_removed};
use crate::health_code::HealthCode;
use crate::metrics::MetricsWriter;
use crate::names;

/// How far a cluster meets the setting `require_encryption`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// The setting is off.
    NotRequired,
    /// A disk is not encrypted, or a node is of a version that cannot tell.
    Incomplete,
    /// No disk is known to be plain, but a node has not reported to this leader: it is down, or the leader is new.
    Unconfirmed,
    /// All disks of all nodes that may hold data are encrypted.
    Complete,
}

impl Coverage {
    /// Returns the coverage in words.
    pub fn name(self) -> &'static str {
        match self {
            Coverage::NotRequired => "not required",
            Coverage::Incomplete => "incomplete",
            Coverage::Unconfirmed => "unconfirmed",
            Coverage::Complete => "complete",
        }
    }
}

/// What the leader knows of a node's disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeState {
    Encrypted,
    Plain,
    /// It answers, but its version does not report encryption.
    Outdated,
    Silent,
}

/// Finds out whether a directory is encrypted.
pub fn detect(disk: &dyn Disk, dir: &Path) -> Encryption {
    if disk.is_encrypted(dir) { Encryption::DmCrypt } else { Encryption::Plain }
}

/// Returns the name of a directory's encryption.
pub fn name(encryption: Encryption) -> &'static str {
    match encryption {
        Encryption::Unknown => "unknown",
        Encryption::Plain => "plain",
        Encryption::DmCrypt => "dm-crypt",
        Encryption::Assumed => "assumed",
    }
}

/// Returns whether `require_encryption` is on, and whether all nodes meet it. Every right may read what this needs.
pub fn coverage(status: &fs::ClusterStatus) -> Coverage {
    if !is_required(status) {
        return Coverage::NotRequired;
    }

    let has = |wanted| states(status).any(|state| state == wanted);
    if has(NodeState::Plain) || has(NodeState::Outdated) {
        Coverage::Incomplete
    } else if has(NodeState::Silent) || status.namenodes.is_empty() {
        Coverage::Unconfirmed
    } else {
        Coverage::Complete
    }
}

/// Says in one line how many nodes are encrypted, and whether they have to be.
pub fn describe(status: &fs::ClusterStatus) -> String {
    let count = |wanted| states(status).filter(|state| *state == wanted).count();
    let nodes = counted(states(status).count() as u64, "node");
    let mut text = format!("{} of {nodes} store data only on encrypted disks", count(NodeState::Encrypted));

    let unknown = count(NodeState::Outdated) + count(NodeState::Silent);
    if unknown > 0 {
        text += &format!(", {unknown} unknown");
    }
    format!("{text}; require_encryption is {}", if is_required(status) { "on" } else { "off" })
}

fn is_required(status: &fs::ClusterStatus) -> bool {
    status.fs.as_ref().is_some_and(|fs| fs.require_encryption)
}

/// Lists the datanodes that may hold data.
fn datanodes(status: &fs::ClusterStatus) -> impl Iterator<Item = &fs::DatanodeInfo> {
    status.datanodes.iter().filter(move |node| !is_removed(status, node))
}

fn states(status: &fs::ClusterStatus) -> impl Iterator<Item = NodeState> {
    status.namenodes.iter().map(of_namenode).chain(datanodes(status).map(of_datanode))
}

fn of_namenode(node: &fs::NamenodeInfo) -> NodeState {
    match node.disk.map(|disk| disk.encryption()) {
        Some(Encryption::DmCrypt | Encryption::Assumed) => NodeState::Encrypted,
        Some(Encryption::Plain) => NodeState::Plain,
        Some(Encryption::Unknown) => NodeState::Outdated,
        None => NodeState::Silent,
    }
}

fn of_datanode(node: &fs::DatanodeInfo) -> NodeState {
    match node.plain_dirs {
        Some(0) => NodeState::Encrypted,
        Some(_) => NodeState::Plain,
        None if node.liveness() == Liveness::Live => NodeState::Outdated,
        None => NodeState::Silent,
    }
}

/// Returns a reason for each node that violates `require_encryption`. Silent nodes have reasons of their own.
pub(crate) fn reasons(status: &fs::ClusterStatus) -> Vec<Reason> {
    if coverage(status) != Coverage::Incomplete {
        return Vec::new();
    }

    let of_namenodes = status.namenodes.iter().filter_map(|node| {
        let fault = fault(of_namenode(node), &[])?;
        Some(format!("namenode {} {fault}", names::namenode(status, node)))
    });
    let of_datanodes = datanodes(status).filter_map(|node| {
        let fault = fault(of_datanode(node), &node.disks)?;
        Some(format!("datanode {} {fault}", names::datanode(status, node.node)))
    });
    of_namenodes.chain(of_datanodes).map(|text| Reason { code: HealthCode::DiskNotEncrypted, text }).collect()
}

/// Describes how a node violates the setting, with those of its `disks` that are plain.
fn fault(state: NodeState, disks: &[fs::DiskInfo]) -> Option<String> {
    let plain = disks.iter().filter(|disk| disk.encryption() == Encryption::Plain);
    let paths = Vec::from_iter(plain.map(|disk| disk.path.as_str()));
    match state {
        NodeState::Encrypted | NodeState::Silent => None,
        NodeState::Outdated => Some("is too old to report whether its disks are encrypted".into()),
        NodeState::Plain if paths.is_empty() => Some("has a disk that is not encrypted".into()),
        NodeState::Plain => Some(format!("has no encryption on {}", paths.join(", "))),
    }
}

/// Returns the setting and the coverage as JSON.
pub(crate) fn as_json(status: &fs::ClusterStatus) -> Value {
    json!({"required": is_required(status), "coverage": coverage(status).name()})
}

/// Writes for each node that has reported it whether its disks are encrypted.
pub fn write_metrics(status: &fs::ClusterStatus, page: &mut MetricsWriter<'_>) {
    let of_namenodes = status.namenodes.iter().map(|node| ("namenode", &node.address, of_namenode(node)));
    let of_datanodes = datanodes(status).map(|node| ("datanode", &node.address, of_datanode(node)));
    page.gauges(
        "cairn_disks_encrypted",
        "Whether all disks of a node are encrypted; absent if that is not known",
        of_namenodes.chain(of_datanodes).filter_map(|(role, address, state)| {
            let value: f64 = match state {
                NodeState::Encrypted => 1.0,
                NodeState::Plain => 0.0,
                NodeState::Outdated | NodeState::Silent => return None,
            };
            Some((vec![("role", role.to_owned()), ("address", address.clone())], value))
        }),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a cluster that meets the setting.
    fn cluster() -> fs::ClusterStatus {
        let disk = Some(fs::NamenodeDisk { encryption: Encryption::Assumed.into(), ..Default::default() });
        let datanode = |node: u32| fs::DatanodeInfo {
            node,
            address: format!("host:{node}"),
            liveness: Liveness::Live.into(),
            plain_dirs: Some(0),
            ..Default::default()
        };
        fs::ClusterStatus {
            fs: Some(fs::FsStats { require_encryption: true, ..Default::default() }),
            namenodes: vec![fs::NamenodeInfo { id: 1, reachable: true, disk, ..Default::default() }],
            datanodes: vec![datanode(1), datanode(2)],
            ..Default::default()
        }
    }

    fn texts(status: &fs::ClusterStatus) -> Vec<String> {
        reasons(status).into_iter().map(|reason| reason.text).collect()
    }

    #[test]
    fn plain_disks_are_named_only_while_encryption_is_required() {
        let mut status = cluster();
        assert_eq!(coverage(&status), Coverage::Complete);

        let disk = |path: &str, encryption: Encryption| fs::DiskInfo {
            path: path.into(),
            encryption: encryption.into(),
            ..Default::default()
        };
        status.datanodes[1].plain_dirs = Some(1);
        status.datanodes[1].disks = vec![disk("/a", Encryption::DmCrypt), disk("/b", Encryption::Plain)];
        assert_eq!(coverage(&status), Coverage::Incomplete);
        assert_eq!(texts(&status), ["datanode host:2 has no encryption on /b"]);

        status.fs = None;
        assert_eq!(coverage(&status), Coverage::NotRequired);
        assert!(texts(&status).is_empty());
    }

    #[test]
    fn a_node_that_has_not_reported_never_counts_as_encrypted() {
        let mut status = cluster();
        status.datanodes[0].plain_dirs = None;
        assert_eq!(texts(&status), ["datanode host:1 is too old to report whether its disks are encrypted"]);

        status.datanodes[0].set_liveness(Liveness::Dead);
        assert_eq!(coverage(&status), Coverage::Unconfirmed);
        assert_eq!(
            describe(&status),
            "2 of 3 nodes store data only on encrypted disks, 1 unknown; require_encryption is on"
        );

        status.datanodes[0].set_admin(fs::AdminState::Decommissioning);
        status.datanodes[0].drained = Some(true);
        assert_eq!(coverage(&status), Coverage::Complete, "it holds no data any more");

        status.namenodes[0].disk = Some(fs::NamenodeDisk::default());
        assert_eq!(coverage(&status), Coverage::Incomplete);
    }
}
