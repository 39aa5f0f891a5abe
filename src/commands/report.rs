//! `cairn report`: the cluster in the order of `hdfs dfsadmin -report`, for people and scripts used to that.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_engine::fs::{AdminState, ClusterStatus, DatanodeInfo, Liveness, NamenodeInfo, RepairInfo};
use cairn_ops::classes;
use cairn_ops::health::is_drained;
use cairn_ops::upgrade::namenode_version;
use clap::Args;

use super::status_text::{judge, present, printable};

/// Arguments of `cairn report`.
#[derive(Args)]
pub struct Report {
    /// Only datanodes that are live
    #[arg(long, conflicts_with = "dead")]
    live: bool,
    /// Only datanodes that are dead
    #[arg(long)]
    dead: bool,
}

/// Prints the report.
pub async fn run(client: Client, args: Report) -> Result<()> {
    let status = client.cluster().status().await?;
    output::print(text(&status, !args.dead, !args.live))
}

fn text(status: &ClusterStatus, live: bool, dead: bool) -> String {
    let status = &printable(status);

    let fs = status.fs.clone().unwrap_or_default();
    let repair = status.repair.unwrap_or_default();
    let used = present(status).map(|node| node.used).sum();
    let usable = fs.available.saturating_add(used);
    let verdict = judge(status);
    let mut text = format!("Cluster: {}\nHealth: {}\n", fs.cluster_id, verdict.health.name());
    verdict.reasons.iter().for_each(|reason| text.push_str(&format!("\t{reason}\n")));
    text.push_str(&bytes("Configured Capacity", fs.capacity));
    text.push_str(&bytes("Present Capacity", usable));
    text.push_str(&bytes("Remaining", fs.available));
    text.push_str(&bytes("Used", used));
    text.push_str(&format!("Used%: {}\n", percent(used, usable)));
    text.push_str("Replicated Chunks:\n");
    text.push_str(&format!("\tUnder replicated chunks: {}\n", repair.under_replicated));
    text.push_str(&format!("\tMissing chunks: {}\n", repair.missing));
    text.push_str(&format!("\tChunks with too many replicas: {}\n", repair.surplus));
    text.push_str(&format!("\tReplicas being copied: {}\n", repair.in_flight));
    text.push_str(&format!("\n{}\n", "-".repeat(49)));
    let shows_classes = !classes::listed(&fs).is_empty();
    let groups = [(live, "Live", false), (dead, "Dead", true)];
    for (_, word, is_dead) in groups.into_iter().filter(|(wanted, ..)| *wanted) {
        let nodes: Vec<&DatanodeInfo> =
            status.datanodes.iter().filter(|node| (node.liveness() == Liveness::Dead) == is_dead).collect();
        text.push_str(&format!("{word} datanodes ({}):\n\n", nodes.len()));
        nodes.into_iter().for_each(|node| text.push_str(&datanode(node, &repair, shows_classes)));
    }
    if live && dead {
        text.push_str(&format!("Namenodes ({}):\n\n", status.namenodes.len()));
        status.namenodes.iter().for_each(|node| text.push_str(&namenode(node)));
    }
    text
}

/// No line begins as one of a datanode that scripts count.
fn namenode(node: &NamenodeInfo) -> String {
    let role = match (node.leader, node.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) => "learner",
    };
    let away = if node.leader || node.reachable { "" } else { " (unreachable)" };
    let version = namenode_version(node).map(|version| format!("Version: {version}\n")).unwrap_or_default();
    format!("Namenode: {} ({})\nRole: {role}{away}\n{version}\n", node.address, node.id)
}

fn datanode(node: &DatanodeInfo, repair: &RepairInfo, shows_classes: bool) -> String {
    let total = node.used.saturating_add(node.available);
    let state = match node.admin() {
        AdminState::Decommissioning if is_drained(node, repair) => "Decommissioned",
        AdminState::Decommissioning => "Decommission in progress",
        AdminState::Maintenance => "In maintenance",
        AdminState::Normal => "Normal",
    };
    let mut text =
        format!("Name: {} ({})\nHostname: {}\nRack: {}\n", node.address, node.node, node.host, node.rack);
    text.push_str(&format!("Decommission Status : {state}\n"));
    text.push_str(&bytes("Configured Capacity", node.capacity));
    text.push_str(&bytes("Used", node.used));
    text.push_str(&bytes("Non Cairn Used", node.capacity.saturating_sub(total)));
    text.push_str(&bytes("Remaining", node.available));
    text.push_str(&format!("Used%: {}\n", percent(node.used, total)));
    text.push_str(&format!("Remaining%: {}\n", percent(node.available, total)));
    if node.liveness() == Liveness::Unknown {
        text.push_str("Last contact: never, with this leader\n");
    } else {
        let suspect = if node.liveness() == Liveness::Suspect { " (suspect)" } else { "" };
        text.push_str(&format!("Last contact: {} ago{suspect}\n", output::span(node.last_heard_ms)));
    }
    for disk in &node.disks {
        let [used, available, capacity] = [disk.used, disk.available, disk.capacity].map(output::size);
        let (path, replicas) = (&disk.path, disk.replicas);
        let class = if shows_classes {
            format!(", class: {}", classes::label(disk.storage_class))
        } else {
            String::new()
        };
        text.push_str(&format!(
            "Directory: {path} ({used} used, {available} of {capacity} free, replicas: {replicas}{class})\n"
        ));
    }
    for failed in &node.failed {
        text.push_str(&format!("Failed directory: {} ({})\n", failed.path, failed.cause));
    }
    if !node.version.is_empty() {
        text.push_str(&format!("Version: {}\n", node.version));
    }
    text.push_str(&format!("Num of Replicas: {}\n\n", node.replicas));
    text
}

fn bytes(name: &str, count: u64) -> String {
    format!("{name}: {count} ({})\n", output::size(count))
}

fn percent(part: u64, whole: u64) -> String {
    if whole == 0 { "0.00%".into() } else { format!("{:.2}%", 100.0 * part as f64 / whole as f64) }
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::{DiskInfo, FsStats};

    use super::*;

    #[test]
    fn live_and_dead_are_told_apart() {
        let node = |number: u32, liveness: Liveness| DatanodeInfo {
            node: number,
            address: format!("dn{number}:1"),
            liveness: liveness.into(),
            used: 25,
            available: 75,
            capacity: 200,
            disks: vec![DiskInfo {
                path: "/a\nb".into(),
                capacity: 200,
                available: 75,
                used: 25,
                replicas: 2,
                ..DiskInfo::default()
            }],
            ..DatanodeInfo::default()
        };
        let status = ClusterStatus {
            fs: Some(FsStats { capacity: 200, available: 75, ..FsStats::default() }),
            repair: Some(RepairInfo { under_replicated: 3, ..RepairInfo::default() }),
            datanodes: vec![node(1, Liveness::Live), node(2, Liveness::Dead)],
            namenodes: vec![NamenodeInfo { voter: true, version: "0.3.0".into(), ..NamenodeInfo::default() }],
            ..ClusterStatus::default()
        };
        let all = text(&status, true, true);
        for line in [
            "Configured Capacity: 200 (200 B)",
            "Used%: 25.00%",
            "\tUnder replicated chunks: 3",
            "Live datanodes (1):",
            "Name: dn2:1 (2)",
            "Non Cairn Used: 100 (100 B)",
            "Directory: /a\\nb (25 B used, 75 B of 200 B free, replicas: 2)",
            "Role: follower (unreachable)",
            "Version: 0.3.0",
        ] {
            assert!(all.lines().any(|found| found == line), "no {line} in\n{all}");
        }
        assert!(!text(&status, true, false).contains("Dead datanodes"));
        let suspect = DatanodeInfo { last_heard_ms: 5_000, ..node(3, Liveness::Suspect) };
        let status = ClusterStatus { datanodes: vec![suspect], ..status };
        assert!(text(&status, true, true).contains("Last contact: 5 s ago (suspect)"));
        assert_eq!(percent(1, 0), "0.00%");
    }
}
