//! `cairn cluster`: common mistakes of new users.

use std::fs;
use std::path::Path;

use crate::support::{Cluster, text};

/// An invalid option is rejected before anything of it is stored, and a shape that differs from the cluster's
/// is reported.
#[test]
fn a_cluster_is_made_with_options_that_work_and_keeps_them() {
    let options = ["--namenodes", "1", "--datanodes", "1", "--session-lease", "5", "--dead-after", "0.5"];
    let cluster = Cluster::up(&options);
    let other = cluster.scratch("other");
    let up = ["cluster", "up", "--dir", text(&other), "--session-lease", "60"];
    let printed = cluster.fails(&[&up[..], &["--garbage-grace", "10"]].concat());
    assert!(printed.contains("garbage_grace_ms"), "{printed}");
    assert!(!other.exists(), "nothing is made of what cannot work");

    let dir = cluster.dir();
    let up = ["cluster", "up", "--dir", text(&dir)];
    cluster.ok(&[&up[..], &["--datanodes", "1", "--session-lease", "5"]].concat());
    let printed = cluster.fails(&[&up[..], &["--datanodes", "2", "--chunk-size", "1m"]].concat());
    assert!(printed.contains("--datanodes, --chunk-size") && printed.contains("cluster add"), "{printed}");
    assert!(!printed.contains("starting"), "{printed}");
}

#[test]
fn a_cluster_takes_over_no_files_that_it_would_delete() {
    let cluster = Cluster::up(&["--datanodes", "1"]);
    let refuses = |file: &Path, args: &[&str]| {
        fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(file, "mine")).unwrap();
        let printed = cluster.fails(args);
        assert!(printed.contains("would be deleted with the cluster"), "{printed}");
        assert_eq!(fs::read_to_string(file).unwrap(), "mine");
    };
    for (number, name) in
        ["dn1/file", "nn1/file", "cairn.toml", "cluster.lock", "logs/nn1.log", "ca/ca.key"].iter().enumerate()
    {
        let dir = cluster.scratch(&format!("other{number}"));
        refuses(&dir.join(name), &["cluster", "up", "--secure", "--dir", text(&dir)]);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }
    let dir = cluster.dir();
    refuses(&dir.join("dn2/file"), &["cluster", "add", "datanode", "--dir", text(&dir)]);
    cluster.cluster_verb(&["rm", "-y"]);
    assert!(dir.join("dn2/file").exists());
}

#[test]
fn a_mount_that_cannot_be_is_taken_out_again() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1"]);
    let dir = cluster.dir();
    let up = ["cluster", "up", "--dir", text(&dir)];
    let printed = cluster.fails(&[&up[..], &["--mount", text(&dir)]].concat());
    assert!(printed.contains("hide the files of the cluster"), "{printed}");
    // `/proc` is always a mount point.
    let printed = cluster.fails(&[&up[..], &["--mount", "/proc"]].concat());
    assert!(printed.contains("something is mounted on /proc") && printed.contains("--no-mount"), "{printed}");
    cluster.fails(&up);
    cluster.ok(&[&up[..], &["--no-mount"]].concat());
    cluster.ok(&up);
}

#[test]
fn nodes_have_the_numbers_in_their_names_and_the_dashboard_is_one_that_runs() {
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes", "4"]);
    let shown: serde_json::Value =
        serde_json::from_str(&cluster.cluster_verb(&["status", "--json"])).unwrap();
    let nodes = &shown["nodes"].as_array().unwrap()[..7];
    for node in nodes {
        assert!(node["name"].as_str().unwrap().ends_with(&node["id"].to_string()), "{shown:#}");
    }

    cluster.kill("nn1");
    let expected = format!("://{}\",", nodes[1]["http"].as_str().unwrap());
    assert!(cluster.cluster_verb(&["status", "--json"]).contains(&expected));
}

#[test]
fn of_nodes_that_are_named_wrongly_none_is_touched() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1"]);
    let dir = cluster.dir();
    for verb in ["kill", "stop"] {
        let printed = cluster.fails(&["cluster", verb, "--dir", text(&dir), "dn1", "nosuch"]);
        assert!(printed.contains("no node nosuch"), "{printed}");
    }
    let shown = cluster.cluster_verb(&["status"]);
    assert!(!shown.contains("stopped"), "{shown}");
}
