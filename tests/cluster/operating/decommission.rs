//! Decommissioning, maintenance and recommissioning of datanodes.

use std::path::Path;
use std::process::Child;

use serde_json::Value;

use crate::support::{Cluster, digests, make_file, make_tree, text};

/// A client that writes files until it is stopped.
struct Writer {
    child: Child,
    files: Vec<String>,
}

impl Writer {
    fn start(cluster: &Cluster, local: &Path) -> Writer {
        let files: Vec<String> = (0..6).map(|number| format!("/written{number}")).collect();
        let mut script = String::from("set -e\n");
        for file in &files {
            script += &format!("{} put {} {file}\n", env!("CARGO_BIN_EXE_cairn"), text(local));
        }
        let mut command = std::process::Command::new("sh");
        command.args(["-c", &script]).env("CAIRN_CONFIG", cluster.dir().join("cairn.toml"));
        Writer { child: command.spawn().expect("sh starts"), files }
    }

    fn finish(mut self) -> Vec<String> {
        assert!(self.child.wait().expect("it ends").success(), "no write fails while a datanode leaves");
        self.files
    }
}

fn datanode(status: &Value, host: &str) -> Value {
    let nodes = status["datanodes"].as_array().cloned().unwrap_or_default();
    nodes.into_iter().find(|node| node["host"] == host).unwrap_or_default()
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_datanode_leaves_under_load_and_nobody_misses_it() {
    // A datanode counts as drained only when its garbage is purged, too.
    let flags = "--namenodes 1 --datanodes 4 --dead-after 3 --chunk-size 4M --garbage-grace 30";
    let cluster = Cluster::up(&flags.split(' ').collect::<Vec<_>>());
    let (tree, file) = (cluster.scratch("tree"), cluster.scratch("file"));
    make_tree(&tree, 60, 1 << 19, 70);
    make_file(&file, 10 << 20, 71);
    cluster.ok(&["put", text(&tree), "/tree"]);
    let writer = Writer::start(&cluster, &file);
    cluster.ok(&["node", "decommission", "--wait", "dn2"]);
    let status = cluster.status().expect("a status");
    assert_eq!(datanode(&status, "dn2")["drained"], true, "{status}");
    let written = writer.finish();
    // Files written meanwhile went to other datanodes.
    let status = cluster.wait_healed();
    assert_eq!(datanode(&status, "dn2")["drained"], true, "{status}");
    cluster.wait_for("nothing on its disk", |status| datanode(status, "dn2")["replicas"] == 0);
    assert!(cluster.ok(&["status"]).contains("live, drained"));
    cluster.kill("dn2");
    cluster.wait_for("it is dead, and that is well", |status| {
        datanode(status, "dn2")["liveness"] == "dead" && status["health"] == "healthy"
    });
    let back = cluster.scratch("back");
    cluster.ok(&["get", "/tree", text(&back)]);
    assert_eq!(digests(&tree), digests(&back));
    for path in written {
        assert!(cluster.run(&["cat", &path]).stdout == std::fs::read(&file).unwrap(), "{path}");
    }
    cluster.start("dn2");
    cluster.ok(&["node", "recommission", "dn2"]);
    cluster.wait_for("it takes chunks again", |status| {
        cluster.ok(&["put", "--force", text(&file), "/more"]);
        datanode(status, "dn2")["replicas"].as_u64() > Some(0)
    });
}

#[test]
fn a_decommission_that_would_lose_replicas_is_rejected() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
    let printed = cluster.fails(&["node", "decommission", "dn1"]);
    assert!(
        printed.contains("2 datanodes would be left for 3 replicas") && printed.contains("--force"),
        "{printed}"
    );
    assert!(cluster.fails(&["node", "decommission", "77"]).contains("77: no such datanode"));
    assert!(cluster.fails(&["node", "maintenance", "nobody"]).contains("no such datanode"));
    assert!(cluster.fails(&["node", "maintenance", "dn1", "--for", "99d"]).contains("30 days"));
    cluster.ok(&["node", "decommission", "--force", "dn1"]);
    cluster.wait_for("it leaves", |status| datanode(status, "dn1")["decommissioning"] == true);
    cluster.ok(&["node", "recommission", "dn1"]);
    cluster.wait_for("all is well", |status| status["health"] == "healthy");
}

#[test]
fn replicas_are_replaced_only_after_a_maintenance_and_then_the_datanode_can_be_forgotten() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "4", "--dead-after", "2"]);
    let tree = cluster.scratch("tree");
    make_tree(&tree, 40, 1 << 18, 72);
    cluster.ok(&["put", text(&tree), "/tree"]);
    let before = cluster.wait_healed();
    let victim = cluster.busiest_datanode();
    cluster.ok(&["node", "maintenance", "--for", "1h", &victim]);
    cluster.kill(&victim);
    // Longer than the usual time until a silent datanode counts as dead.
    let status = cluster.wait_for("a long silence", |status| {
        datanode(status, &victim)["last_heard_ms"].as_u64() > Some(4_500)
    });
    assert_eq!(datanode(&status, &victim)["liveness"], "dead");
    assert_eq!(status["health"], "healthy", "{status}");
    assert_eq!(status["repair"]["chunks_repaired"], before["repair"]["chunks_repaired"]);
    let back = cluster.scratch("back");
    cluster.ok(&["get", "/tree", text(&back)]);
    assert_eq!(digests(&tree), digests(&back));
    assert!(cluster.fails(&["node", "forget", &victim]).contains("end its maintenance"));
    // The maintenance ends.
    cluster.ok(&["node", "recommission", &victim]);
    let status = cluster.wait_healed();
    assert!(status["repair"]["chunks_repaired"].as_u64() > before["repair"]["chunks_repaired"].as_u64());
    // It is forgotten, and returns as a new datanode.
    let number = datanode(&status, &victim)["node"].clone();
    cluster.ok(&["node", "forget", &victim]);
    cluster.wait_for("it is forgotten", |status| {
        datanode(status, &victim).is_null() && status["health"] == "healthy"
    });
    assert!(cluster.ok(&["events"]).contains(&format!("datanode {number} ({victim}) forgotten")));
    cluster.start(&victim);
    let status = cluster.wait_for("its replicas are deleted", |status| {
        datanode(status, &victim)["liveness"] == "live" && datanode(status, &victim)["replicas"] == 0
    });
    assert_ne!(datanode(&status, &victim)["node"], number);
    cluster.ok(&["fsck", "/"]);
}

#[test]
fn a_datanode_is_forgotten_with_the_lost_files_of_the_trash_and_no_others() {
    let cluster = Cluster::up(&["--datanodes", "2", "--replication", "2", "--dead-after", "2"]);
    let (file, back) = (cluster.scratch("file"), cluster.scratch("back"));
    make_file(&file, 300_000, 73);
    cluster.ok(&["mkdir", "-p", "/project/scratch"]);
    cluster.ok(&["policy", "set", "1x", "/project/scratch"]);
    cluster.ok(&["put", text(&file), "/project/thesis"]);
    cluster.ok(&["put", text(&file), "/project/scratch/lost"]);
    let status = cluster.wait_for("three replicas are sealed", |status| {
        let replicas = |host| datanode(status, host)["replicas"].as_u64().unwrap();
        status["open_chunks"] == 0 && replicas("dn1") + replicas("dn2") == 3
    });
    let victim = ["dn1", "dn2"].into_iter().find(|host| datanode(&status, host)["replicas"] == 2).unwrap();

    cluster.kill(victim);
    cluster.wait_for("a file is missing", |status| status["repair"]["missing"] == 1);
    let refusal = cluster.fails(&["node", "forget", victim]);
    assert!(refusal.contains("no other replica"), "{refusal}");

    cluster.ok(&["rm", "-r", "/project"]);
    cluster.ok(&["node", "forget", victim]);
    cluster.wait_for("no file is missing", |status| status["repair"]["missing"] == 0);

    let failure = cluster.fails(&["trash", "restore", "/project"]);
    assert!(failure.contains("/project/scratch/lost") && !failure.contains("thesis"), "{failure}");
    let checked = cluster.run(&["fsck"]);
    assert!(!checked.status.success() && String::from_utf8_lossy(&checked.stdout).contains("/scratch/lost"));
    cluster.ok(&["get", "/project/thesis", text(&back)]);
    assert!(std::fs::read(&back).unwrap() == std::fs::read(&file).unwrap());
    cluster.wait_for("the restored file is missing", |status| status["repair"]["missing"] == 1);

    // A forgotten datanode that returns after all brings its replicas along.
    cluster.start(victim);
    cluster.wait_for("the file is back", |status| status["repair"]["missing"] == 0);
    assert!(cluster.run(&["cat", "/project/scratch/lost"]).stdout == std::fs::read(&file).unwrap());
}

#[test]
fn a_removed_file_is_not_given_up_while_another_of_its_datanodes_may_return() {
    let shape = ["--namenodes", "1", "--datanodes", "2", "--replication", "2"];
    let cluster = Cluster::up(&[&shape[..], &["--dead-after", "2"]].concat());
    let (file, back) = (cluster.scratch("file"), cluster.scratch("back"));
    make_file(&file, 300_000, 75);
    cluster.ok(&["put", text(&file), "/file"]);
    cluster.wait_for("the chunk is sealed", |status| status["open_chunks"] == 0);

    cluster.cluster_verb(&["kill", "dn1", "dn2"]);
    cluster.wait_for("the file is missing", |status| status["repair"]["missing"] == 1);
    cluster.ok(&["rm", "/file"]);
    cluster.wait_for("only the trash has it", |status| status["repair"]["missing"] == 0);
    let refusal = cluster.fails(&["node", "forget", "dn2"]);
    assert!(refusal.contains("its other datanodes are down"), "{refusal}");

    cluster.start("dn1");
    cluster.wait_for("dn1 is back", |status| datanode(status, "dn1")["liveness"] == "live");
    cluster.ok(&["trash", "restore", "/file"]);
    cluster.ok(&["get", "/file", text(&back)]);
    assert!(std::fs::read(&back).unwrap() == std::fs::read(&file).unwrap());
}

#[test]
fn the_lost_stripes_of_a_removed_file_are_given_up_once_their_dead_datanodes_are_decommissioned() {
    let shape = ["--namenodes", "1", "--datanodes", "3", "--chunk-size", "1M", "--compact-after", "1"];
    let cluster = Cluster::up(&[&shape[..], &["--dead-after", "2"]].concat());
    let file = cluster.scratch("file");
    make_file(&file, 8 << 20, 74);
    cluster.ok(&["mkdir", "/cold"]);
    cluster.ok(&["policy", "set", "ec-2+1", "/cold"]);
    cluster.ok(&["put", text(&file), "/cold/file"]);
    cluster.wait_for("each datanode has one part of four stripes", |status| {
        status["stripes"]["stripes"] == 4
            && ["dn1", "dn2", "dn3"].iter().all(|host| datanode(status, host)["used"] == 4 << 20)
    });

    cluster.cluster_verb(&["kill", "dn2", "dn3"]);
    cluster.wait_for("the file is lost", |status| {
        ["dn2", "dn3"].iter().all(|host| datanode(status, host)["liveness"] == "dead")
            && status["repair"]["missing"].as_u64() >= Some(4)
    });
    cluster.ok(&["rm", "/cold/file"]);
    cluster.wait_for("no file is missing", |status| status["repair"]["missing"] == 0);
    assert!(cluster.fails(&["node", "forget", "dn2"]).contains("start its other datanodes"));
    assert!(cluster.ok(&["trash", "ls"]).contains("/cold/file"));

    cluster.ok(&["node", "decommission", "--force", "dn2", "dn3"]);
    cluster.ok(&["node", "forget", "dn2", "dn3"]);
    assert!(cluster.ok(&["trash", "ls"]).contains("/cold/file"));
    cluster.ok(&["fsck"]);

    cluster.ok(&["trash", "empty"]);
    cluster.wait_for("the stripes are dissolved", |status| status["stripes"]["stripes"] == 0);
}
