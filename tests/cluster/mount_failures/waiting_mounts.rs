//! A mount that waits says why, in its log and in `cairn doctor`.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::support::one_mount::mounted_with;
use crate::support::two_mounts::{TwoMounts, wait_until};
use crate::support::{Cluster, Killed, copy_directory, text};

/// Returns what `cairn doctor` says about the mount at `point` as `MOUNT_SILENT`, or nothing.
fn finding(cluster: &Cluster, point: &Path) -> String {
    let report: Value =
        serde_json::from_slice(&cluster.run(&["doctor", "--local", "--json"]).stdout).unwrap();
    let silent = report["findings"].as_array().unwrap().iter().filter(|it| it["code"] == "MOUNT_SILENT");
    silent.map(Value::to_string).find(|it| it.contains(text(point))).unwrap_or_default()
}

#[track_caller]
fn wait_for_finding(cluster: &Cluster, point: &Path, cause: &str) {
    wait_until(cause, || {
        let found = finding(cluster, point);
        println!("{found}");
        found.contains(cause)
    });
}

#[test]
fn a_mount_says_that_its_namenode_is_down_and_then_that_it_is_of_another_cluster() {
    let Some((cluster, point)) = mounted_with(&[]) else { return };
    assert_eq!(finding(&cluster, &point), "");

    cluster.kill("nn1");
    let mut mkdir = Killed(Command::new("mkdir").arg(point.join("new")).spawn().unwrap());
    wait_for_finding(&cluster, &point, "no leader can be reached");
    let log = || fs::read_to_string(cluster.dir().join("logs/mount.log")).unwrap();
    wait_until("a warning", || log().contains("s: no leader can be reached"));

    let (own, kept) = (cluster.dir().join("nn1"), cluster.scratch("kept"));
    copy_directory(&own, &kept);
    cluster.cluster_verb(&["wipe", "nn1"]);
    cluster.start("nn1");
    wait_for_finding(&cluster, &point, "all namenodes are of another cluster");

    cluster.kill("nn1");
    fs::remove_dir_all(&own).and_then(|()| fs::rename(&kept, &own)).unwrap();
    cluster.start("nn1");
    mkdir.0.wait().unwrap();
    wait_until("the end of the wait", || finding(&cluster, &point).is_empty());
    fs::create_dir_all(point.join("new")).unwrap();
    cluster.ok(&["stat", "/new"]);

    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

#[test]
fn a_mount_says_that_it_waits_for_datanodes_and_a_stopped_one_holds_up_no_doctor() {
    let Some(mounts) = TwoMounts::up_with("30", "noshortcircuit") else { return };
    let (cluster, datanodes) = (&mounts.cluster, ["dn1", "dn2", "dn3"]);
    fs::write(cluster.scratch("f"), "content").unwrap();
    cluster.ok(&["put", text(&cluster.scratch("f")), "/f"]);

    datanodes.iter().for_each(|name| cluster.kill(name));
    let mut grep =
        Killed(Command::new("grep").args(["-q", "content"]).arg(mounts.second.join("f")).spawn().unwrap());
    wait_for_finding(cluster, &mounts.second, "datanodes cannot be used");
    datanodes.iter().for_each(|name| cluster.start(name));
    assert!(grep.0.wait().unwrap().success());

    mounts.signal(libc::SIGSTOP);
    wait_for_finding(cluster, &mounts.second, ": does not answer");
    mounts.signal(libc::SIGCONT);
}
