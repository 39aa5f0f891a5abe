//! The setting `require_encryption`. Disks count as encrypted by `assume_encrypted`, since dm-crypt may be missing.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::gateways::s3::client::S3;
use crate::support::isolation::become_cluster_root;
use crate::support::prerequisites::missing;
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
    assert!(shown.contains("DISK_NOT_ENCRYPTED") && shown.contains("dn1 has no encryption"), "{shown}");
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
            // The cause stays on record from the last start, so only the capacity shows that this one has refused the disk.
            let has_cause = node["failed"][0]["cause"].to_string().contains("not encrypted");
            node["address"] != address && has_cause && node["capacity"] == 0
        });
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

/// Starts a node anew, with a configuration by which its disks count as encrypted.
fn restart_as_encrypted(cluster: &Cluster, name: &str) -> Killed {
    let config = cluster.scratch("assuming.toml");
    fs::write(&config, "[namenode]\nassume_encrypted = true\n[datanode]\nassume_encrypted = true\n").unwrap();
    let line = fs::read_to_string(format!("/proc/{}/cmdline", cluster.pid(name))).unwrap();
    let words = Vec::from_iter(line.split_terminator('\0'));

    cluster.kill(name);
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).env("CAIRN_CONFIG", config).stdout(Stdio::null()).stderr(Stdio::null());
    Killed(command.spawn().unwrap())
}

#[test]
fn the_s3_gateway_confirms_aes256_only_while_all_disks_are_encrypted() {
    const HEADER: &str = "x-amz-server-side-encryption";
    become_cluster_root();
    let Some(cluster) = up_on_plain_disk() else { return };
    let s3 = S3::numbered(&cluster, 1);
    s3.put("/data", b"");
    let put = |algorithm| s3.send("PUT", "/data/k", &[(HEADER, algorithm)], b"x");
    assert!(put("AES256").text().contains("require_encryption"));
    assert_eq!(s3.get("/data?encryption").status, 404);

    cluster.ok(&["config", "set", "require_encryption", "on"]);
    let _namenode = restart_as_encrypted(&cluster, "nn1");
    cluster.wait_for("the plain datanode", |status| {
        status["reasons"].to_string().contains("dn1 has no encryption")
    });
    cluster.wait_for("the other refusal", |_| put("AES256").text().contains("cairn doctor"));
    assert_eq!(s3.get("/data/k").status, 404);

    let _datanode = restart_as_encrypted(&cluster, "dn1");
    cluster.wait_for("AES256", |_| put("AES256").status == 200);
    assert_eq!(put("AES256").header(HEADER), Some("AES256"));
    assert_eq!(s3.get("/data?encryption").all("SSEAlgorithm"), ["AES256"]);
    s3.send("PUT", "/data/k", &[(HEADER, "AES256"), ("x-amz-copy-source", "/data/k")], b"").ok();
    assert_eq!(put("aws:kms").status, 501);
}
