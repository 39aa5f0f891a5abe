//! What several commands show of a cluster's status.

use cairn_engine::fs::{self, Liveness};
use cairn_ops::health::counted;

use crate::output;
use crate::quoting::one_line;

/// Returns the status with all text from nodes and users escaped, so that none can break or forge a line.
pub fn printable(status: &fs::ClusterStatus) -> fs::ClusterStatus {
    let mut status = status.clone();
    let mut texts: Vec<&mut String> = status.fs.iter_mut().map(|fs| &mut fs.cluster_id).collect();
    texts.extend(status.namenodes.iter_mut().flat_map(|node| [&mut node.address, &mut node.version]));
    texts.extend(status.events.iter_mut().flat_map(|event| [&mut event.name, &mut event.value]));
    for node in &mut status.datanodes {
        texts.extend([&mut node.address, &mut node.host, &mut node.rack, &mut node.rival, &mut node.version]);
        texts.extend(node.failed.iter_mut().flat_map(|failed| [&mut failed.path, &mut failed.cause]));
        texts.extend(node.disks.iter_mut().map(|disk| &mut disk.path));
        texts.extend(node.draining.iter_mut().map(|draining| &mut draining.path));
    }
    for text in texts {
        *text = one_line(text);
    }
    status
}

/// Returns the address of a namenode, with the name of its machine if the datanodes at that IP address agree on one.
pub fn namenode_label(status: &fs::ClusterStatus, node: &fs::NamenodeInfo) -> String {
    let ip = |address: &str| address.parse::<std::net::SocketAddr>().ok().map(|address| address.ip());
    let own = ip(&node.address).filter(|ip| !ip.is_loopback());
    let mut beside = status.datanodes.iter().filter(|other| own.is_some() && ip(&other.address) == own);
    match beside.next() {
        Some(first) if beside.all(|other| other.host == first.host) => {
            format!("{} ({})", node.address, first.host)
        }
        _ => node.address.clone(),
    }
}

/// Returns the datanodes that are not known to be dead.
pub fn present(status: &fs::ClusterStatus) -> impl Iterator<Item = &fs::DatanodeInfo> {
    status.datanodes.iter().filter(|node| node.liveness() != Liveness::Dead)
}

/// Formats the progress of repair: the remaining work, its speed, and the time left.
pub fn repair_line(repair: &fs::RepairInfo) -> String {
    let chunks = repair.under_replicated + repair.decommissioning;
    if repair.counting {
        return format!(
            "counting; {} known to lack replicas so far",
            counted(repair.under_replicated, "chunk")
        );
    }
    if chunks == 0 && repair.in_flight == 0 {
        return match repair.chunks_repaired {
            0 => "idle".into(),
            count => {
                format!("idle; {} repaired, {}", counted(count, "chunk"), output::size(repair.bytes_copied))
            }
        };
    }
    let mut line = format!(
        "{} left ({}), {} in flight, {}/s",
        counted(chunks, "chunk"),
        output::size(repair.bytes_left),
        repair.in_flight,
        output::size(repair.bytes_per_second)
    );
    if let Some(seconds) = repair.seconds_left.filter(|_| repair.bytes_left > 0) {
        line += &format!(", about {} to go", output::span(seconds.saturating_mul(1000)));
    }
    line
}
