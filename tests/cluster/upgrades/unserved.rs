//! Clusters and programs of the release before the last, which `CAIRN_UNSERVED` names; `tests/scripts/upgrade.sh` runs it.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_proto::limits::{FEATURE_LEVEL, MIN_FEATURE_LEVEL};
use cairn_proto::version::VERSION;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::one_mount::can_mount;
use crate::support::{Cluster, keep_checking, text};
use crate::upgrades::rolling::under_load;
use crate::upgrades::upgrade::{directory_version, is_at_work, program_in, restart, version_of, versions};

const NAMENODES: [&str; 3] = ["nn1", "nn2", "nn3"];
const DATANODES: [&str; 3] = ["dn1", "dn2", "dn3"];
const NEW: &str = env!("CARGO_BIN_EXE_cairn");

fn up_by(program: &Path) -> Cluster {
    Cluster::up_by(program, &["--namenodes", "3", "--datanodes", "3", "--no-hdfs", "--no-s3"])
}

/// Adds the node `mount`, which runs `program`, and returns its mount point.
fn mount_by(cluster: &Cluster, program: &Path) -> PathBuf {
    assert!(can_mount(), "this needs a mount");
    let point = cluster.scratch("point");
    fs::create_dir(&point).unwrap();
    cluster.ok_by(program, &["cluster", "up", "--mount", text(&point), "--dir", text(&cluster.dir())]);
    point
}

fn stop(cluster: &Cluster, nodes: &[&str]) {
    cluster.cluster_verb(&[&["stop"], nodes].concat());
}

/// Starts nodes with this program. The command may give up on those that cannot get to work.
fn launch(cluster: &Cluster, nodes: &[&str]) {
    cluster.run(&[&["cluster", "start", "--dir", text(&cluster.dir())], nodes].concat());
}

/// Waits until a namenode has logged a line with all these parts.
fn wait_for_log(cluster: &Cluster, parts: &[&str]) {
    let has_line = |node: &str| {
        let log = fs::read_to_string(cluster.dir().join(format!("logs/{node}.log"))).unwrap();
        log.lines().any(|line| parts.iter().all(|part| line.contains(part)))
    };
    cluster.wait_for(&parts.join(" … "), |_| NAMENODES.into_iter().any(has_line));
}

#[test]
fn one_upgraded_namenode_harms_nothing_and_a_majority_raises_the_level() {
    let Some(old) = program_in("CAIRN_UNSERVED") else { return };
    let old_version = version_of(&old);
    let cluster = up_by(&old);
    cluster.ok_by(&old, &["mkdir", "/before"]);
    let before = cluster.wait_for("all nodes at work", is_at_work);
    assert!(
        String::from_utf8_lossy(&cluster.run(&["status"]).stdout).contains("opens no session below level")
    );
    let settings = cluster.ok(&["config", "ls", "--json"]);

    // Alone, it neither leads nor disturbs the leader, and can be taken back.
    let leader = cluster.leader();
    let followers: Vec<&str> = NAMENODES.into_iter().filter(|node| *node != leader).collect();
    let directory = directory_version(&cluster, followers[0]);
    stop(&cluster, &followers[..1]);
    launch(&cluster, &followers[..1]);
    wait_for_log(&cluster, &[&format!("it has version {old_version}"), &format!("install {VERSION}")]);
    let mut made = 0;
    keep_checking(Duration::from_secs(5), || {
        made += 1;
        cluster.ok_by(&old, &["mkdir", &format!("/before/{made}")]);
        assert_eq!(cluster.leader(), leader);
    });
    assert_eq!(directory_version(&cluster, followers[0]), directory);
    assert_eq!(restart(&cluster, followers[0], &old)["feature_level"], before["feature_level"]);

    // Two are a majority, and refuse all that is old.
    stop(&cluster, &followers);
    launch(&cluster, &followers);
    cluster.wait_for("the rise", |status| status["feature_level"] == MIN_FEATURE_LEVEL);
    let refused = cluster.command_of(&old, &["mkdir", "/refused"]).output().unwrap();
    let printed = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && printed.contains(&format!("it has {old_version}")), "{printed}");
    wait_for_log(&cluster, &["client", "refused", &old_version]);
    wait_for_log(&cluster, &["datanode", "refused", &old_version]);
    cluster.wait_for("the cause in the status", |status| {
        status.to_string().contains(&format!("version {old_version} is refused; install {VERSION}"))
    });

    let others = [&[leader.as_str()], &DATANODES[..]].concat();
    cluster.run(&[&["cluster", "stop", "--dir", text(&cluster.dir())], &others[..]].concat());
    launch(&cluster, &others);
    let after =
        cluster.wait_for("all upgraded", |status| is_at_work(status) && versions(status) == [VERSION]);
    assert_eq!(after["feature_level"], MIN_FEATURE_LEVEL);
    assert_eq!(cluster.ok(&["ls", "/before"]).lines().count(), made);
    assert_eq!(cluster.ok(&["config", "ls", "--json"]), settings);
}

#[test]
fn an_old_mount_loses_no_unsynced_write_when_its_servers_are_upgraded() {
    let Some(old) = program_in("CAIRN_UNSERVED") else { return };
    let cluster = up_by(&old);
    let dir = mount_by(&cluster, &old).join("dir");
    fs::create_dir(&dir).unwrap();
    let mut open = File::create(dir.join("open")).unwrap();
    open.write_all(b"synced,").and_then(|()| open.sync_all()).unwrap();

    // Frozen datanodes store none of these writes, but the mount still has their grants.
    for node in DATANODES {
        kill(Pid::from_raw(cluster.pid(node) as i32), Signal::SIGSTOP).unwrap();
    }
    open.write_all(b"unsynced").unwrap();
    (0..20).for_each(|number| fs::write(dir.join(number.to_string()), number.to_string()).unwrap());
    DATANODES.into_iter().for_each(|node| cluster.kill(node));
    stop(&cluster, &NAMENODES);
    cluster.cluster_verb(&[&["start"], &NAMENODES[..], &DATANODES[..]].concat());
    cluster.wait_for("all upgraded", |status| is_at_work(status) && versions(status) == [VERSION]);

    // The mount goes on, also where it would ask for a delegation.
    fs::create_dir(dir.with_file_name("later")).unwrap();
    fs::write(dir.with_file_name("later/file"), "later").unwrap();
    open.sync_all().unwrap();
    drop(open);
    stop(&cluster, &["mount"]);

    assert_eq!(cluster.ok(&["cat", "/dir/open"]), "synced,unsynced");
    assert_eq!(cluster.ok(&["cat", "/later/file"]), "later");
    for number in 0..20 {
        assert_eq!(cluster.ok(&["cat", &format!("/dir/{number}")]), number.to_string());
    }
}

#[test]
fn a_cluster_of_the_last_release_that_was_never_finalized_is_upgraded_under_load() {
    let Some((old, last)) = program_in("CAIRN_UNSERVED").zip(program_in("CAIRN_RELEASED")) else { return };
    let cluster = up_by(&old);
    let nodes = [DATANODES, NAMENODES].concat();
    nodes.iter().for_each(|node| drop(restart(&cluster, node, &last)));
    let point = mount_by(&cluster, &last);

    // This program opens no session there, but can do what leads out of that.
    assert_eq!(cluster.status().unwrap()["feature_level"], MIN_FEATURE_LEVEL - 1);
    let file = cluster.scratch("file");
    fs::write(&file, "refused").unwrap();
    // With this timeout, a command that took the refusal for an outage would outlast the test.
    let config = cluster.config_with_timeout(3600);
    for args in [&["mkdir", "/refused"][..], &["put", text(&file), "/f"], &["dfs", "-put", text(&file), "/f"]]
    {
        let refused = cluster.command(args).env("CAIRN_CONFIG", &config).output().unwrap();
        let printed = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && printed.contains("cairn admin finalize-upgrade"), "{printed}");
    }
    cluster.ok(&["metadata", "backup", text(&cluster.scratch("backup"))]);

    under_load(&point, || {
        nodes.iter().for_each(|node| drop(restart(&cluster, node, Path::new(NEW))));
        assert_eq!(cluster.status().unwrap()["feature_level"], MIN_FEATURE_LEVEL);
        cluster.ok(&["mkdir", "/served"]);
        cluster.ok(&["admin", "finalize-upgrade"]);
    });
    assert_eq!(cluster.status().unwrap()["feature_level"], FEATURE_LEVEL);
    cluster.wait_for("a sound file system", |_| cluster.run(&["fsck", "/"]).status.success());
}
