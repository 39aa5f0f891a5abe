//! The setting `require_encryption`. Disks count as encrypted by `assume_encrypted`, since dm-crypt may be missing.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::prerequisites::missing;
use crate::support::{Cluster, Killed, digest, make_file, text, voters};

/// Starts a cluster with one datanode; `None` if its disk is encrypted.
fn up_on_plain_disk() -> Option<Cluster> {
    let cluster = Cluster::up(&["--datanodes", "1", "--replication", "1"]);
    let status = cluster.wait_for("the disks", |status| datanode(status, "dn1")["disks"][0].is_object());
    if status["namenodes"][0]["disk"]["encryption"] == "dm-crypt" {
        missing("the temporary directory is on an encrypted disk");
        return None;
    }
    assert_eq!(datanode(&status, "dn1")["disks"][0]["encryption"], "plain");
    assert_eq!(status["encryption"]["coverage"], "not required");
    assert!(!status["codes"].to_string().contains("DISK_NOT_ENCRYPTED"));
    Some(cluster)
}

fn datanode(status: &Value, host: &str) -> Value {
    let mut nodes = status["datanodes"].as_array().into_iter().flatten();
    nodes.find(|node| node["host"] == host).cloned().unwrap_or_default()
}

fn own_datanode(cluster: &Cluster) -> Command {
    let mut command =
        cluster.command(&["datanode", "--listen", "127.0.0.1:0", "--host", "own", "--reserve", "0"]);
    command.args(["--dir", text(&cluster.scratch("own"))]).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

#[test]
fn a_plain_disk_with_data_is_reported_and_stays_in_use_after_a_restart() {
    let Some(cluster) = up_on_plain_disk() else { return };
    let (file, back) = (cluster.scratch("file"), cluster.scratch("back"));
    make_file(&file, 100_000, 1);
    cluster.ok(&["put", text(&file), "/before"]);

    cluster.ok(&["config", "set", "require_encryption", "on"]);
    cluster.kill("dn1");
    cluster.start("dn1");
    cluster.ok(&["put", text(&file), "/after"]);
    cluster.ok(&["get", "/before", text(&back)]);
    assert_eq!(digest(&file), digest(&back));

    let status = cluster.wait_for("the plain directory by name", |status| {
        status["reasons"].to_string().contains("datanode dn1 has no encryption on /")
    });
    assert_eq!(status["encryption"]["coverage"], "incomplete");
    assert_eq!(datanode(&status, "dn1")["failed_dirs"], 0);
    let shown = String::from_utf8(cluster.run(&["doctor"]).stdout).unwrap();
    assert!(shown.contains("DISK_NOT_ENCRYPTED") && shown.contains("0 of 2 nodes are encrypted"), "{shown}");
}

#[test]
fn a_new_plain_disk_is_refused_at_each_start_until_it_counts_as_encrypted() {
    let Some(cluster) = up_on_plain_disk() else { return };
    cluster.ok(&["config", "set", "require_encryption", "on"]);

    let mut address = Value::Null;
    for _ in 0..2 {
        let _process = Killed(own_datanode(&cluster).spawn().unwrap());
        let status = cluster.wait_for("the refusal", |status| {
            let node = datanode(status, "own");
            node["address"] != address && node["failed"][0]["cause"].to_string().contains("not encrypted")
        });
        assert_eq!(datanode(&status, "own")["capacity"], 0);
        address = datanode(&status, "own")["address"].clone();
    }

    let config = cluster.scratch("assuming.toml");
    let shared = fs::read_to_string(cluster.dir().join("cairn.toml")).unwrap();
    fs::write(&config, shared + "\n[datanode]\nassume_encrypted = true\n").unwrap();
    let _process = Killed(own_datanode(&cluster).env("CAIRN_CONFIG", &config).spawn().unwrap());
    cluster.wait_for("the disk in use", |status| {
        let node = datanode(status, "own");
        node["disks"][0]["encryption"] == "assumed" && node["failed_dirs"] == 0
    });
}

#[test]
fn a_namenode_with_a_plain_disk_joins_only_once_the_setting_is_off() {
    let Some(cluster) = up_on_plain_disk() else { return };
    cluster.ok(&["config", "set", "require_encryption", "on"]);

    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let first = cluster.status().unwrap()["namenodes"][0]["address"].as_str().unwrap().to_owned();
    let log = cluster.scratch("joiner.log");
    let mut command =
        cluster.command(&["namenode", "--listen", &free, "--peers", &format!("{first},{free}")]);
    command.args(["--dir", text(&cluster.scratch("joiner"))]).stderr(fs::File::create(&log).unwrap());
    let _process = Killed(command.spawn().unwrap());

    let is_refused = || fs::read_to_string(&log).unwrap().contains("its disk is not encrypted");
    let status = cluster.wait_for("the refusal", |_| is_refused());
    assert_eq!(status["namenodes"].as_array().unwrap().len(), 1);

    cluster.ok(&["config", "unset", "require_encryption"]);
    cluster.wait_for("two voters", |status| voters(status) == 2);
}
