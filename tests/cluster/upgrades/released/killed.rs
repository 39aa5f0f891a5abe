//! A cluster that was killed under load with each release opens with all that it had acknowledged as durable.
//!
//! Its namenodes have applied different parts of the log, its clients still have sessions, and the last synced appends
//! exist only as commit records on the datanodes.

use std::fs::{self, File};
use std::path::Path;

use super::{can_open, check_level, check_line, fixture, sha256};
use crate::support::{Cluster, all_reachable, text};

/// Copies all files that the load has made, and the snapshots of its commands.
fn fetch(cluster: &Cluster, copy: &Path) {
    fs::create_dir(copy).unwrap();
    for top in ["one", "two", "shared", "database", "commands", "commands/.snapshot"] {
        cluster.ok(&["get", &format!("/{top}"), text(&copy.join(top))]);
    }
}

/// Compares a copy of the files with the manifest's lines, whose paths are absolute.
fn check_facts(cluster: &Cluster, copy: &Path, facts: &[Vec<&str>]) {
    let mut files = Vec::new();
    for fact in facts {
        let path = fact[1];
        let local = copy.join(&path[1..]);
        let length = || fs::metadata(&local).unwrap_or_else(|error| panic!("{path}: {error}")).len();

        match fact[..] {
            ["file" | "trash", _, size, _] => {
                assert_eq!(length().to_string(), size, "{path}");
                files.push(fact);
            }
            ["prefix", _, size, _] => {
                let synced: u64 = size.parse().unwrap();
                assert!(length() >= synced, "{path} has {} of {synced} synced bytes", length());
                File::options().write(true).open(&local).unwrap().set_len(synced).unwrap();
                files.push(fact);
            }
            ["absent", _] => assert!(fs::symlink_metadata(&local).is_err(), "{path} has returned"),
            ["quota", _, inodes] => check_line(cluster, &["quota", "ls"], &[inodes, path]),
            _ => panic!("unknown line in the manifest: {fact:?}"),
        }
    }

    assert!(files.len() > 100, "the manifest lists {} files", files.len());
    let sums = sha256(copy, &Vec::from_iter(files.iter().map(|fact| &fact[1][1..])));
    for fact in files {
        assert_eq!(sums[&fact[1][1..]], fact[3], "{}", fact[1]);
    }
}

fn check_killed(release: &str) {
    if !can_open() {
        return;
    }
    let manifest = fs::read_to_string(fixture(release, "killed.txt")).unwrap();
    let facts: Vec<Vec<&str>> = manifest.lines().map(|line| line.split('|').collect()).collect();

    let cluster = Cluster::unpacked(&fixture(release, "killed.tar.gz"), &[]);
    cluster.wait_for("all namenodes", all_reachable);
    check_level(&cluster);

    for fact in facts.iter().filter(|fact| fact[0] == "trash") {
        cluster.ok(&["trash", "restore", fact[1]]);
    }
    let copy = cluster.scratch("copy");
    fetch(&cluster, &copy);
    check_facts(&cluster, &copy, &facts);

    // The stored garbage is overdue until the leader has purged it.
    cluster.wait_healed();
    cluster.wait_for("a sound file system", |_| cluster.run(&["fsck", "/"]).status.success());
}

#[test]
fn the_killed_cluster_of_6729d0d_opens_whole() {
    check_killed("6729d0d");
}

#[test]
fn the_killed_cluster_of_d235845_opens_whole() {
    check_killed("d235845");
}

#[test]
fn the_killed_cluster_of_c4d9b22_opens_whole() {
    check_killed("c4d9b22");
}

#[test]
fn the_killed_cluster_of_3ac985c_opens_whole() {
    check_killed("3ac985c");
}

#[test]
fn the_killed_cluster_of_3906967_opens_whole() {
    check_killed("3906967");
}

#[test]
fn the_killed_cluster_of_77ca5ea_opens_whole() {
    check_killed("77ca5ea");
}

#[test]
fn the_killed_cluster_of_1ccd2ee_opens_whole() {
    check_killed("1ccd2ee");
}
