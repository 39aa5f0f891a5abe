//! `cairn doctor` on a machine of a running cluster.

use std::fs;
use std::net::TcpListener;

use serde_json::Value;

use crate::support::{Cluster, text};

/// Returns the exit code and the findings.
fn doctor(cluster: &Cluster, arguments: &[&str]) -> (i32, Value) {
    let mut all = vec!["doctor", "--json"];
    all.extend(arguments);
    let output = cluster.run(&all);
    let found = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"));
    (output.status.code().expect("an exit code"), found)
}

fn codes(found: &Value) -> Vec<&str> {
    let mut codes: Vec<&str> =
        found["findings"].as_array().unwrap().iter().filter_map(|one| one["code"].as_str()).collect();
    // Other tests stop and kill their mounts.
    codes.retain(|code| !code.starts_with("MOUNT_"));
    codes.sort_unstable();
    codes
}

#[test]
fn a_machine_is_checked_with_its_cluster() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3", "--dead-after", "2"]);
    cluster.wait_for("a healthy cluster", |status| status["health"] == "healthy");
    let listing: Value = serde_json::from_str(&cluster.cluster_verb(&["status", "--json"])).unwrap();
    let address = |name: &str| {
        let nodes = listing["nodes"].as_array().unwrap();
        nodes.iter().find(|node| node["name"] == name).unwrap()["address"].as_str().unwrap().to_owned()
    };
    let (namenode, datanode) = (address("nn1"), address("dn1"));
    let (disk, config) = (cluster.scratch("disk"), cluster.scratch("doctor.toml"));
    fs::create_dir(&disk).unwrap();
    let write = |listen: &str, dirs: &str| {
        let content = format!(
            "[client]\nnamenodes = [\"{namenode}\"]\n[datanode]\ndirs = [{dirs}]\nlisten = \"{listen}\"\nreserve_bytes = 0\n"
        );
        fs::write(&config, content).unwrap();
    };
    let named = ["--config", text(&config)];
    let quoted = format!("{:?}", text(&disk));

    // The port is in use by the machine's own datanode.
    write(&datanode, &quoted);
    let (code, found) = doctor(&cluster, &[named[0], named[1], "--role", "datanode"]);
    assert_eq!((code, codes(&found)), (0, vec![]), "{found:#}");
    assert!(found.to_string().contains("in use by our own process"), "{found:#}");
    assert!(found.to_string().contains("reaches 3 of 3 live datanodes"), "{found:#}");
    assert_eq!(fs::read_dir(&disk).unwrap().count(), 0, "something was left behind");

    // The port is in use by another program, and a data directory is a file.
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let file = cluster.scratch("file");
    fs::write(&file, "").unwrap();
    write(&other.local_addr().unwrap().to_string(), &format!("{quoted}, {:?}", text(&file)));
    let (code, found) = doctor(&cluster, &named);
    assert_eq!((code, codes(&found)), (2, vec!["DIRECTORY_UNUSABLE", "PORT_TAKEN"]), "{found:#}");
    let (code, local) = doctor(&cluster, &[named[0], named[1], "--local"]);
    assert_eq!((code, codes(&local)), (2, codes(&found)));

    fs::write(&config, "[mount]\noptions = \"noatme\"\n").unwrap();
    let (code, found) = doctor(&cluster, &[named[0], named[1], "--local"]);
    assert!(code == 2 && found.to_string().contains("noatme"), "{found:#}");

    // Problems of the cluster are warnings, with the same names as elsewhere.
    write("127.0.0.1:0", &quoted);
    cluster.kill("dn2");
    let status = cluster.wait_for("a dead datanode", |status| {
        status["health"] == "degraded" && status["reasons"].to_string().contains("dead")
    });
    let (code, found) = doctor(&cluster, &named);
    assert_eq!((code, found["result"].as_str()), (1, Some("warning")), "{found:#}");
    assert!(codes(&found).contains(&"DATANODES_DEAD"), "{found:#}");
    assert!(status["codes"].to_string().contains("DATANODES_DEAD"), "{status:#}");

    // No namenode responds.
    cluster.kill("nn1");
    let output = cluster.run(&["doctor", "--config", text(&config), "-q", "--timeout", "2"]);
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(2), "{printed}");
    assert!(
        printed.contains("CLUSTER_UNREACHABLE: Start namenodes") && !printed.contains("ok  "),
        "{printed}"
    );
}
