//! What `cairn cluster kill` reports, and how `--watch` ends.

use std::io::{BufRead, BufReader};

use crate::support::{Cluster, make_file, text};

#[test]
fn watching_ends_with_the_repair_or_when_that_is_impossible() {
    let shape = ["--datanodes", "3", "--replication", "2", "--chunk-size", "1M", "--dead-after", "3"];
    let cluster = Cluster::up(&shape);
    let (file, dir) = (cluster.scratch("file"), cluster.dir());
    make_file(&file, 3 << 20, 1);
    cluster.ok(&["put", text(&file), "/file"]);
    cluster.wait_healed();

    let first = cluster.busiest_datanode();
    let printed = cluster.cluster_verb(&["kill", &first, "--watch"]);
    assert!(printed.contains("is dead to the cluster") && printed.contains("replicas again"), "{printed}");
    assert!(!printed.contains('\r'), "a pipe gets whole lines: {printed:?}");
    let status = cluster.status().expect("a status");
    assert!(
        status["repair"]["under_replicated"] == 0 && status["repair"]["chunks_repaired"] != 0,
        "{status}"
    );

    let second = if first == "dn1" { "dn2" } else { "dn1" };
    let printed = cluster.fails(&["cluster", "kill", second, "--watch", "--dir", text(&dir)]);
    assert!(printed.contains("cannot finish") && printed.contains("only 1 datanode"), "{printed}");
}

#[test]
fn a_watched_datanode_can_be_started_again_and_a_plain_kill_leaves_stdout_empty() {
    let cluster = Cluster::up(&["--datanodes", "1", "--dead-after", "600"]);
    let dir = cluster.dir();
    let mut watching = cluster.spawn(&["cluster", "kill", "dn1", "--watch", "--dir", text(&dir)]);
    // The reader leaves after one line, as `head -1` does.
    let line = BufReader::new(watching.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    assert!(line.contains("] dn1 "), "{line}");
    cluster.start("dn1");
    let output = watching.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("dn1 was started again"), "{output:?}");

    for (name, expected) in [("nn1", "nn1 "), ("dn1", "no leader answered"), ("dn1", "dn1 was not running")] {
        let output = cluster.run(&["cluster", "kill", name, "--dir", text(&dir)]);
        assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}
