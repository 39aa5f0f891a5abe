//! Writers that began a chunk while datanodes were away.

use std::fs::OpenOptions;
use std::io::Write;

use serde_json::Value;

use crate::support::one_mount::can_mount;
use crate::support::two_mounts::MountPoint;
use crate::support::{Cluster, text};

/// Returns the number of replicas of each chunk of the log.
fn replicas(cluster: &Cluster) -> Vec<usize> {
    let files: Value = serde_json::from_str(&cluster.ok(&["chunks", "--json", "/log"])).unwrap();
    let chunks = files[0]["chunks"].as_array().unwrap();
    chunks.iter().map(|chunk| chunk["replicas"].as_array().unwrap().len()).collect()
}

#[test]
fn a_steady_writer_gets_all_replicas_back_after_an_outage() {
    if !can_mount() {
        return;
    }
    let point = MountPoint::new();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3", "--mount", text(&point)]);
    let mut log = OpenOptions::new().append(true).create(true).open(point.join("log")).unwrap();
    let mut lines = 0;
    let mut write_line = || {
        log.write_all(b"a line\n").unwrap();
        log.sync_all().unwrap();
        lines += 1;
    };
    write_line();
    // The mount fails on both, and avoids them from then on.
    cluster.cluster_verb(&["kill", "dn2", "dn3"]);
    write_line();
    assert!(replicas(&cluster).contains(&1));
    cluster.cluster_verb(&["start", "dn2", "dn3"]);
    cluster.wait_for("three replicas of each chunk", |status| {
        write_line();
        status["repair"]["under_replicated"] == 0 && replicas(&cluster).iter().all(|&count| count == 3)
    });
    cluster.kill("dn1");
    assert_eq!(cluster.ok(&["cat", "/log"]), "a line\n".repeat(lines));
}
