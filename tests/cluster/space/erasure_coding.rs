//! Erasure coding: half the space, and the loss of as many datanodes as parity chunks.

use std::io::Write;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::support::one_mount::can_mount;
use crate::support::two_mounts::MountPoint;
use crate::support::{Cluster, digest, digests, make_file, make_tree, text};

/// Returns the bytes that all replicas take.
fn used(status: &Value) -> u64 {
    let nodes = status["datanodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    nodes.iter().filter_map(|node| node["used"].as_u64()).sum()
}

#[test]
fn a_coded_tree_takes_half_the_space_and_survives_two_datanodes() {
    let shape = ["--datanodes", "6", "--chunk-size", "4M", "--compact-after", "1", "--dead-after", "3"];
    let cluster = Cluster::up(&[&shape[..], &["--garbage-grace", "30", "--no-short-circuit"]].concat());
    let (tree, large) = (cluster.scratch("tree"), cluster.scratch("large"));
    make_tree(&tree, 1_000, 20_000, 1);
    make_file(&large, 90 << 20, 2);
    cluster.ok(&["mkdir", "/cold"]);
    cluster.ok(&["put", text(&tree), text(&large), "/cold"]);
    // What is there already follows.
    cluster.ok(&["policy", "set", "ec-4+2", "/cold"]);
    assert!(cluster.ok(&["policy", "get", "/cold/large"]).contains("ec-4+2"));
    let data = (90 << 20) + 1_000 * 10_000;
    cluster.wait_for("the replicas to go", |status| used(status) * 10 < data * 19);
    let checked = cluster.ok(&["fsck", "--files", "/"]);
    assert!(checked.contains("/cold/large 94371840 bytes, erasure-coded: policy=ec-4+2"), "{checked}");

    let is_same = |name: &str| {
        let back = cluster.scratch(name);
        cluster.ok(&["get", "/cold", text(&back)]);
        assert_eq!(digest(&large), digest(&back.join("large")));
        assert_eq!(digests(&tree), digests(&back.join("tree")));
    };
    let victims = [cluster.busiest_datanode(), "dn6".to_owned()];
    let victims = if victims[0] == "dn6" { ["dn5".to_owned(), "dn6".to_owned()] } else { victims };
    victims.iter().for_each(|victim| cluster.kill(victim));
    is_same("while they are away");
    cluster.wait_for("the lost parts to be computed", |status| {
        let repair = &status["repair"];
        let dead = status["datanodes"]
            .as_array()
            .map_or(0, |nodes| nodes.iter().filter(|node| node["liveness"] == "dead").count());
        let is_restored = |chunk: &Value| {
            chunk["replicas"].as_array().unwrap().iter().any(|replica| replica["error"].is_null())
        };
        // Six parts on four datanodes do not survive two more failures, and `status` says so.
        dead == 2
            && repair["missing"] == 0
            && status.to_string().contains("but only 4 datanodes can have one")
            && chunks(&cluster, "/cold/large").iter().all(is_restored)
    });
    is_same("healed");
    victims.iter().for_each(|victim| cluster.start(victim));

    cluster.ok(&["policy", "set", "3x", "/cold"]);
    cluster.wait_for("three replicas", |status| used(status) > data * 28 / 10);
    std::thread::sleep(Duration::from_millis(500));
    cluster.wait_healed();
    is_same("replicated again");
    cluster.ok(&["fsck", "/"]);
}

#[test]
fn a_copy_has_the_policy_that_it_was_put_with_and_status_names_what_is_at_risk() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3", "--dead-after", "3"]);
    let (tree, file) = (cluster.scratch("tree"), cluster.scratch("file"));
    make_tree(&tree, 5, 20_000, 3);
    make_file(&file, 3 << 20, 4);
    cluster.ok(&["put", "--policy", "ec-2+1", text(&tree), text(&file), "/"]);
    cluster.ok(&["put", "--policy", "1x", text(&file), "/once"]);
    cluster.ok(&["touch", "/tree/new", "/other"]);
    // A file that is replaced keeps its policy.
    cluster.ok(&["put", "-f", text(&file), "/file"]);
    for (path, policy) in
        [("/tree", "ec-2+1"), ("/tree/new", "ec-2+1"), ("/file", "ec-2+1"), ("/other", "3x")]
    {
        let shown = cluster.ok(&["policy", "get", path]);
        assert!(shown.lines().any(|line| line.split_whitespace().eq([policy, path])), "{shown}");
    }
    let space = cluster.ok(&["df", "/tree", "/once"]);
    assert!(space.contains("\nec-2+1 ") && space.contains("\n1 replicas "), "{space}");
    // The only replica of a chunk makes its datanode one that is needed.
    let at_risk = |status: &Value| status["repair"]["at_risk_bytes"].as_u64().unwrap_or(0);
    cluster.wait_for("the file at risk", |status| at_risk(status) >= 3 << 20);
    let shown = cluster.run(&["status"]);
    let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
    assert!(shown.contains("failed now, 1 chunk (3.0 MiB) could not be read"), "{shown}");
    cluster.ok(&["policy", "set", "3x", "/once"]);
    cluster.wait_for("nothing at risk", |status| at_risk(status) == 0);
}

#[test]
fn a_new_cluster_has_the_policy_that_it_was_made_with() {
    let cluster = Cluster::up(&["--datanodes", "0", "--policy", "ec-2+1"]);
    cluster.ok(&["mkdir", "/new"]);
    let shown = cluster.ok(&["policy", "get", "/", "/new"]);
    assert_eq!(shown.matches("ec-2+1").count(), 2, "{shown}");
}

/// Returns the chunks of a file.
fn chunks(cluster: &Cluster, path: &str) -> Vec<Value> {
    let files: Value = serde_json::from_str(&cluster.ok(&["chunks", "--json", path])).unwrap();
    files[0]["chunks"].as_array().unwrap().clone()
}

/// Stores random bytes as `/f`, and waits for a stripe. Returns them, and the datanodes with coded chunks of the file.
fn coded_file(cluster: &Cluster) -> (Vec<u8>, Vec<String>) {
    let file = cluster.scratch("f");
    make_file(&file, 8 << 20, 5);
    cluster.ok(&["put", text(&file), "/f"]);
    let mut hosts = Vec::new();
    cluster.wait_for("a stripe", |_| {
        let coded = chunks(cluster, "/f").into_iter().filter(|chunk| !chunk["coding"].is_null());
        hosts = coded.map(|chunk| chunk["replicas"][0]["host"].as_str().unwrap().to_owned()).collect();
        hosts.sort();
        hosts.dedup();
        hosts.len() >= 2
    });
    (std::fs::read(file).unwrap(), hosts)
}

#[test(smoke)]
fn a_coded_file_is_read_and_synced_while_two_datanodes_are_silent() {
    if !can_mount() {
        return;
    }
    let point = MountPoint::new();
    let shape = ["--namenodes", "1", "--datanodes", "6", "--chunk-size", "1M", "--compact-after", "1"];
    let rest = ["--policy", "ec-4+2", "--no-short-circuit", "--mount", text(&point)];
    let cluster = Cluster::up(&[&shape[..], &rest].concat());
    let (content, hosts) = coded_file(&cluster);
    cluster.ok(&["node", "ok-to-stop", &hosts[0], &hosts[1]]);
    cluster.ok(&["node", "maintenance", &hosts[0], &hosts[1], "--for", "30m"]);
    let pids = [&hosts[0], &hosts[1]].map(|host| Pid::from_raw(cluster.pid(host) as i32));
    pids.iter().for_each(|pid| kill(*pid, Signal::SIGSTOP).unwrap());
    let read = cluster.run(&["cat", "/f"]);
    let synced = std::fs::OpenOptions::new().append(true).open(point.join("f")).and_then(|mut file| {
        file.write_all(b"one more line")?;
        file.sync_all()
    });
    pids.iter().for_each(|pid| kill(*pid, Signal::SIGCONT).unwrap());
    assert!(read.stdout == content, "{}", String::from_utf8_lossy(&read.stderr));
    synced.unwrap();
}

#[test]
fn scattered_damage_is_mended_and_too_many_losses_are_missing_chunks() {
    let shape = ["--namenodes", "1", "--datanodes", "3", "--chunk-size", "1M", "--compact-after", "1"];
    let cluster = Cluster::up(
        &[&shape[..], &["--policy", "ec-2+1", "--dead-after", "3", "--no-short-circuit"]].concat(),
    );
    let (content, hosts) = coded_file(&cluster);
    // Both parts with data of each stripe get a bad block, each another one.
    let coded = chunks(&cluster, "/f").into_iter().filter(|chunk| !chunk["coding"].is_null());
    let mut damaged = Vec::new();
    for (block, chunk) in coded.filter(|chunk| chunk["length"] == 1 << 20).enumerate() {
        let path = chunk["replicas"][0]["file"].as_str().unwrap().to_owned();
        let whole = std::fs::read(&path).unwrap();
        let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, &[!whole[block << 16]], (block << 16) as u64)
            .unwrap();
        damaged.push((path, whole));
    }
    assert!(damaged.len() >= 2 && cluster.run(&["cat", "/f"]).stdout == content);
    let is_mended = |(path, whole): &(String, Vec<u8>)| {
        std::fs::read(path).is_ok_and(|now| now.starts_with(&whole[..1 << 20]))
    };
    cluster.wait_for("the parts to be mended", |_| damaged.iter().all(is_mended));
    cluster.wait_healed();

    cluster.cluster_verb(&["kill", &hosts[0], &hosts[1]]);
    cluster.wait_for("missing chunks", |status| status["repair"]["missing"].as_u64() > Some(0));
    let status = cluster.run(&["status", "--json"]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("CHUNKS_MISSING"));
    assert_eq!((status.status.code(), cluster.run(&["fsck", "/f"]).status.code()), (Some(2), Some(2)));
}
