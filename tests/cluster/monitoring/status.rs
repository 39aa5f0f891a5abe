//! What `status`, `df` and the commands beside them say: the truth, also where nothing can be done.

use std::fs;

use serde_json::Value;

use crate::support::{Cluster, make_file, text};

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("no number: {value}"))
}

#[test]
fn space_that_datanodes_share_counts_once_and_others_data_is_not_used() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "4"]);
    let file = cluster.scratch("file");
    make_file(&file, 3 << 20, 90);
    cluster.ok(&["put", text(&file), "/file"]);
    let status = cluster.wait_for("reports of the replicas", |status| {
        status["used"].as_u64() > Some(8 << 20) && status["open_chunks"] == 0
    });
    let disk = nix::sys::statvfs::statvfs(&cluster.dir()).expect("the disk");
    let size = disk.blocks() * disk.fragment_size();
    assert!(number(&status["capacity"]) <= size, "{} of a disk of {size}: {status}", status["capacity"]);
    let free = disk.blocks_available() * disk.fragment_size();
    assert!(number(&status["available"]) <= free + (64 << 20), "{free}: {status}");
    let df: Value = serde_json::from_str(&cluster.ok(&["df", "--json"])).expect("JSON");
    assert!(number(&df["used"]) < 100 << 20, "{df}");
}

#[test]
fn a_cluster_without_space_for_files_says_so() {
    // Datanodes keep 8 MiB free in any case.
    let up = ["--namenodes", "1", "--datanodes", "1", "--capacity", "4M", "--chunk-size", "1M"];
    let cluster = Cluster::up(&up);
    let status = cluster.run(&["status", "--json"]);
    let shown: Value = serde_json::from_slice(&status.stdout).expect("JSON");
    assert_eq!((status.status.code(), &shown["health"]), (Some(1), &Value::from("degraded")), "{shown}");
    assert!(shown["codes"].as_array().is_some_and(|codes| codes.contains(&"SPACE_LOW".into())), "{shown}");
}

#[test]
fn repair_that_cannot_end_says_why() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "4", "--dead-after", "3"]);
    fs::write(cluster.scratch("file"), "content").expect("a file");
    cluster.ok(&["put", text(&cluster.scratch("file")), "/file"]);
    let printed = cluster.fails(&["setrep", "-w", "5", "/file"]);
    assert!(printed.contains("5 replicas need as many datanodes, and there are 4"), "{printed}");
    cluster.wait_for("a replica on each datanode, which is enough", |status| {
        status["repair"]["chunks_repaired"] == 1 && status["health"] == "healthy"
    });
    let found = cluster.ok(&["fsck", "/", "--files", "--blocks"]);
    assert!(!found.contains("UNDER"), "{found}");

    cluster.kill("dn4");
    let status = cluster.wait_for("three replicas, and no fourth", |status| {
        status["repair"]["lack_datanodes"] == 1 && status["repair"]["in_flight"] == 0
    });
    let why = "1 chunk wants 4 replicas, but only 3 datanodes can have one";
    assert_eq!(status["repair"]["obstacle"], why, "{status}");
    let shown = String::from_utf8_lossy(&cluster.run(&["status"]).stdout).into_owned();
    assert!(shown.contains(&format!("repair waiting: {why}")), "{shown}");
    let found = String::from_utf8_lossy(&cluster.run(&["fsck"]).stdout).into_owned();
    assert!(found.contains(why), "{found}");
}

#[test]
fn datanodes_leave_together_or_not_at_all_and_the_cluster_stays_healthy() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "4", "--chunk-size", "1M"]);
    let file = cluster.scratch("file");
    make_file(&file, 30 << 20, 91);
    cluster.ok(&["put", text(&file), "/file"]);
    cluster.wait_healed();
    let printed = cluster.fails(&["node", "decommission", "dn1", "dn2"]);
    assert!(printed.contains("2 datanodes would be left for 3 replicas"), "{printed}");
    let leaving = |status: &Value| {
        let nodes = status["datanodes"].as_array().cloned().unwrap_or_default();
        nodes.iter().filter(|node| node["decommissioning"] == true).count()
    };
    assert_eq!(leaving(&cluster.status().expect("a status")), 0, "neither leaves");
    cluster.ok(&["node", "decommission", "dn1"]);
    let status = cluster.wait_for("the end of the copies", |status| {
        assert_eq!((&status["health"], leaving(status)), (&Value::from("healthy"), 1), "{status}");
        status["datanodes"].as_array().is_some_and(|nodes| nodes.iter().any(|node| node["drained"] == true))
            || status["repair"]["decommissioning"] == 0 && status["repair"]["chunks_repaired"] != 0
    });
    let traffic = |node: &Value| node["traffic"]["written"].as_u64().unwrap_or(0);
    let written: u64 = status["datanodes"].as_array().expect("datanodes").iter().map(traffic).sum();
    assert!(written > 3 * (30 << 20), "copies count as written: {status}");
}
