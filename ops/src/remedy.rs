//! The command that helps with a problem of a cluster. It is meant to be pasted, so it never removes data or nodes.

use cairn_proto::fs;

use crate::health::{concerned, is_mostly_snapshots};
use crate::health_code::HealthCode;
use crate::names;

/// Returns the command for a code that the cluster has now.
pub(crate) fn command(status: &fs::ClusterStatus, code: HealthCode) -> String {
    let fixed = |command: &str| Some(command.to_owned());
    let specific = match code {
        HealthCode::ChunksMissing | HealthCode::ChunksUnderReplicated | HealthCode::RestoreUnaccepted => {
            fixed("cairn fsck /")
        }
        HealthCode::ChunksMisplaced | HealthCode::ChunksCounting => fixed("cairn top"),
        HealthCode::DatanodesDead | HealthCode::DatanodesSuspect => start_datanodes(status, code),
        HealthCode::DatanodesTooFew => start_datanodes(status, HealthCode::DatanodesDead),
        HealthCode::WritesBlocked => {
            end_maintenance(status).or_else(|| start_datanodes(status, HealthCode::DatanodesDead))
        }
        HealthCode::DatanodesUnreachable | HealthCode::DirectoriesFailed => {
            on_hosts("cairn doctor", &hosts(status, code))
        }
        HealthCode::NamenodesUnreachable => start_namenodes(status),
        HealthCode::SafeMode => fixed("cairn config set safe_mode off"),
        HealthCode::PolicyUnmet | HealthCode::ClassUnmet => fixed("cairn policy ls"),
        HealthCode::SpaceLow if status.fs.as_ref().is_some_and(is_mostly_snapshots) => {
            fixed("cairn snapshot ls")
        }
        // The largest files may be in a locked snapshot, and then their removal frees nothing.
        HealthCode::SpaceLow if status.snapshot_locks.is_some() => None,
        HealthCode::SpaceLow => fixed("cairn du --largest 20 -h /"),
        HealthCode::SessionsBlocking => fixed("cairn sessions"),
        HealthCode::BackupOverdue => fixed("cairn metadata schedule"),
        HealthCode::SnapshotsOverdue => fixed("cairn snapshot schedule"),
        _ => None,
    };
    specific.unwrap_or_else(|| format!("cairn doctor --explain {}", code.name()))
}

fn start_datanodes(status: &fs::ClusterStatus, code: HealthCode) -> Option<String> {
    let hosts = hosts(status, code);
    if is_local(status) && !hosts.is_empty() {
        return Some(format!("cairn cluster start {}", hosts.join(" ")));
    }
    on_hosts("systemctl start cairn-datanode", &hosts)
}

/// Only a datanode that runs takes writes again at once.
fn end_maintenance(status: &fs::ClusterStatus) -> Option<String> {
    let mut live = status.datanodes.iter().filter(|node| node.liveness() == fs::Liveness::Live);
    let node = live.find(|node| node.admin() == fs::AdminState::Maintenance)?;
    let is_unique = status.datanodes.iter().filter(|other| other.host == node.host).count() == 1;
    let is_name = is_unique && is_plain(&node.host) && node.host.starts_with(char::is_alphabetic);
    let name = if is_name { node.host.clone() } else { node.node.to_string() };
    Some(format!("cairn node recommission {name}"))
}

fn start_namenodes(status: &fs::ClusterStatus) -> Option<String> {
    if is_local(status) {
        return Some("cairn cluster up".into());
    }
    let down = status.namenodes.iter().filter(|node| !node.reachable && !node.leader);
    let hosts = down.filter_map(|node| Some(node.address.rsplit_once(':')?.0.to_owned()));
    on_hosts("systemctl start cairn-namenode", &Vec::from_iter(hosts))
}

fn hosts(status: &fs::ClusterStatus, code: HealthCode) -> Vec<String> {
    concerned(status, code).map(|node| node.host.clone()).collect()
}

/// Adds the machines on which to run a command.
fn on_hosts(command: &str, hosts: &[String]) -> Option<String> {
    let are_plain = hosts.iter().map(String::as_str).all(is_plain);
    (are_plain && !hosts.is_empty()).then(|| format!("{command}  # on {}", names::listed(hosts)))
}

/// Whether a name may reach a shell. Nodes choose their own.
fn is_plain(host: &str) -> bool {
    !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// Whether the datanodes are those of `cairn cluster up`: `dn1`, `dn2` and so on, on the loopback interface.
fn is_local(status: &fs::ClusterStatus) -> bool {
    let is_local_node = |node: &fs::DatanodeInfo| {
        node.host.strip_prefix("dn").is_some_and(|number| number.parse::<u32>().is_ok())
            && names::ip(&node.address).is_some_and(|ip| ip.is_loopback())
    };
    !status.datanodes.is_empty() && status.datanodes.iter().all(is_local_node)
}
