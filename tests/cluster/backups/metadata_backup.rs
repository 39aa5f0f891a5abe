//! All namenodes are lost, and a new group is started from a backup of the metadata.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::backups::snapshots::{delegated_log, sync_lines};
use crate::support::two_mounts::TwoMounts;
use crate::support::{Cluster, digests, make_file, make_tree, text, voters};

#[test]
fn a_lost_group_of_namenodes_begins_anew_from_a_backup() {
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes", "3", "--dead-after", "3"]);
    let (before, after, again) =
        (cluster.scratch("before"), cluster.scratch("after"), cluster.scratch("again"));
    make_tree(&before, 60, 1 << 18, 1);
    make_tree(&after, 60, 1 << 18, 2);
    make_tree(&again, 60, 1 << 18, 3);
    cluster.ok(&["put", text(&before), "/before"]);
    let backup = cluster.scratch("backup");
    let printed = cluster.ok(&["metadata", "backup", text(&backup)]);
    assert!(printed.contains("verified"), "{printed}");
    assert_eq!(mode(&backup), 0o600, "it holds the keys of the cluster");
    // Changes by the lost group after the backup, including newly allocated numbers, must do no harm.
    cluster.ok(&["put", text(&after), "/after"]);
    let namenodes = ["nn1", "nn2", "nn3"];
    namenodes.iter().for_each(|name| cluster.kill(name));
    cluster.cluster_verb(&["wipe", "nn1", "nn2", "nn3"]);

    let address = &first_address(&cluster);
    let home = cluster.dir().join("nn1");
    let restore_as = |from: &Path, address: &str| {
        cluster.run(&["metadata", "restore", text(from), "--dir", text(&home), "--advertise", address])
    };
    let refused = restore_as(&backup, "nowhere");
    assert!(refused.status.code() == Some(2) && !home.exists(), "{refused:?}");
    let restore = |from: &Path| restore_as(from, address);
    let damaged = cluster.scratch("damaged");
    let mut bytes = fs::read(&backup).expect("the backup");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&damaged, &bytes).expect("a file");
    let refused = restore(&damaged);
    assert!(!refused.status.success() && !home.exists(), "{refused:?}");
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(why.contains("damaged is no complete backup") && !why.contains("repaired"), "{why}");
    let done = restore(&backup);
    assert!(done.status.success(), "{done:?}");
    let refused = restore(&backup);
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && why.contains("not empty"), "{why}");

    namenodes.iter().for_each(|name| cluster.start(name));
    cluster.wait_for("three voters", |status| voters(status) == 3);
    cluster.wait_healed();
    let back = cluster.scratch("back");
    cluster.ok(&["get", "/before", text(&back)]);
    assert_eq!(digests(&before), digests(&back));
    cluster.fails(&["stat", "/after"]);
    cluster.ok(&["put", text(&again), "/again"]);
    cluster.wait_healed();
    cluster.ok(&["fsck", "/"]);
    // The other namenodes have all the metadata, too.
    let leader = cluster.leader();
    cluster.kill(&leader);
    for (path, tree) in [("/before", &before), ("/again", &again)] {
        let copy = cluster.scratch(&format!("copy{}", path.replace('/', "-")));
        cluster.ok(&["get", path, text(&copy)]);
        assert_eq!(digests(tree), digests(&copy), "{path}");
    }
}

/// Returns the address of `nn1`.
fn first_address(cluster: &Cluster) -> String {
    let settings = fs::read_to_string(cluster.dir().join("cairn.toml")).expect("the client's configuration");
    settings.split('"').nth(1).expect("an address").to_owned()
}

#[test]
fn a_backup_has_what_a_killed_mount_had_synced() {
    let Some(mounts) = TwoMounts::for_failover("5") else { return };
    let cluster = &mounts.cluster;
    let mut log = delegated_log(&mounts);
    let synced = sync_lines(&mut log, 50);
    mounts.signal(libc::SIGKILL);
    let (backup, home) = (cluster.scratch("backup"), cluster.dir().join("nn1"));
    cluster.ok(&["metadata", "backup", text(&backup)]);
    ["nn1", "nn2", "nn3"].iter().for_each(|name| cluster.kill(name));
    cluster.cluster_verb(&["wipe", "nn1", "nn2", "nn3"]);
    let address = first_address(cluster);
    cluster.ok(&["metadata", "restore", text(&backup), "--dir", text(&home), "--advertise", &address]);
    cluster.start("nn1");
    assert_eq!(cluster.ok(&["cat", "/top/db/log"]), synced);
}

fn mode(file: &Path) -> u32 {
    fs::metadata(file).expect("a file").permissions().mode() & 0o7777
}

#[test]
fn a_backup_takes_the_place_of_a_file_and_of_nothing_else() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let dir = cluster.scratch("backups");
    fs::create_dir(&dir).unwrap();
    let (file, own, fifo) = (dir.join("b"), dir.join("b.partial"), dir.join("fifo"));
    fs::write(&file, "old").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    fs::write(&own, "somebody's").unwrap();
    cluster.ok(&["metadata", "backup", text(&file)]);
    assert_eq!((mode(&file), fs::read_to_string(&own).unwrap().as_str()), (0o600, "somebody's"));
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let printed = cluster.fails(&["metadata", "backup", text(&fifo)]);
    assert!(printed.contains("neither a regular file"), "{printed}");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 3, "no temporary file stays");
}

const NAMENODES: [&str; 3] = ["nn1", "nn2", "nn3"];

fn has_code(status: &Value, code: &str) -> bool {
    status["codes"].as_array().is_some_and(|codes| codes.iter().any(|found| found == code))
}

/// Returns the number of replicas that the datanodes report.
fn replicas(status: &Value) -> u64 {
    status["datanodes"].as_array().into_iter().flatten().filter_map(|node| node["replicas"].as_u64()).sum()
}

#[test]
fn untouched_files_outlive_compaction_and_unknown_chunks_a_restore() {
    let timeouts = ["--compact-after", "3", "--session-lease", "2", "--garbage-grace", "2"];
    let cluster = Cluster::up(&[&["--namenodes", "1", "--datanodes", "3"], &timeouts[..]].concat());
    let (file, backup, home) =
        (cluster.scratch("file"), cluster.scratch("backup"), cluster.dir().join("nn1"));
    make_file(&file, 50_000, 1);
    // Each command fills a small chunk of its own, and compaction joins them.
    cluster.ok(&["config", "set", "compaction_bytes_per_second", "1"]);
    let paths: Vec<String> = (0..10).map(|number| format!("/f{number}")).collect();
    paths.iter().for_each(|path| drop(cluster.ok(&["put", text(&file), path])));
    cluster.ok(&["metadata", "backup", text(&backup)]);
    cluster.ok(&["config", "unset", "compaction_bytes_per_second"]);
    cluster.wait_for("compaction", |status| status["compaction"]["chunks_emptied"].as_u64() >= Some(2));
    // Garbage that is younger than that of compaction shows when the grace period is over.
    cluster.ok(&["put", text(&file), "/scratch"]);
    let chunks = cluster.wait_healed()["sealed_chunks"].as_u64();
    cluster.ok(&["rm", "--skip-trash", "/scratch"]);
    cluster.wait_for("a purge", |status| status["sealed_chunks"].as_u64() < chunks);
    cluster.ok(&["put", text(&file), "/newer"]);

    let (spare, address) = (cluster.scratch("spare"), first_address(&cluster));
    let restore = |dir| ["metadata", "restore", text(&backup), "--dir", text(dir), "--advertise", &address];
    assert!(cluster.fails(&restore(&spare)).contains("the group lives") && !spare.exists());
    cluster.kill("nn1");
    cluster.cluster_verb(&["wipe", "nn1"]);
    cluster.ok(&restore(&home));
    cluster.start("nn1");
    cluster.wait_for("all inventories", |status| status["restore"]["unreported"] == 0);
    let status = cluster.wait_healed();
    assert!(has_code(&status, "RESTORE_UNACCEPTED"), "{status}");
    assert!(status["restore"]["unknown_bytes"].as_u64() >= Some(3 * 50_000), "{status}");
    for path in &paths {
        assert!(cluster.run(&["cat", path]).stdout == fs::read(&file).unwrap(), "{path}");
    }
    assert!(cluster.ok(&["events"]).contains("restored from a backup"));
    assert!(cluster.ok(&["metadata", "accept"]).contains("restore accepted"));
    cluster.wait_for("the end of the unknown replicas", |status| {
        status["restore"].is_null()
            && Some(replicas(status)) == status["sealed_chunks"].as_u64().map(|chunks| 3 * chunks)
    });
}

#[test]
fn a_survivor_becomes_a_new_group_and_the_old_members_stay_out() {
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes", "3"]);
    let (tree, back) = (cluster.scratch("tree"), cluster.scratch("back"));
    make_tree(&tree, 20, 1 << 16, 1);
    cluster.ok(&["put", text(&tree), "/tree"]);
    let survivor = cluster.leader();
    let lost: Vec<&str> = NAMENODES.into_iter().filter(|name| *name != survivor).collect();
    let home = cluster.dir().join(&survivor);
    let recover = ["metadata", "recover", text(&home)];
    assert!(cluster.fails(&recover).contains("stop the namenode"));
    // The first one to be lost lacks a change.
    cluster.kill(lost[0]);
    cluster.ok(&["mkdir", "/last"]);
    let behind = cluster.dir().join(lost[0]);
    assert!(cluster.fails(&["metadata", "recover", text(&behind)]).contains("the group lives"));
    cluster.kill(lost[1]);
    cluster.kill(&survivor);
    cluster.ok(&recover);
    assert!(cluster.ok(&recover).contains("stays as it is"));
    cluster.start(&survivor);
    cluster.ok(&["stat", "/last"]);
    cluster.ok(&["mkdir", "/new"]);

    // They were not gone after all, and are a majority of the old group.
    for name in &lost {
        // Whether the start is reported as failed depends on how soon the namenode learns of the new group.
        cluster.run(&["cluster", "start", name, "--dir", text(&cluster.dir())]);
        cluster.wait_for("its end", |_| cluster.dir().join(name).join("replaced").exists());
    }
    cluster.wait_for("their reason", |_| cluster.logs().matches("namenode replaced").count() >= 2);
    for name in &lost {
        cluster.cluster_verb(&["wipe", name]);
        cluster.start(name);
    }
    cluster.wait_for("three voters", |status| voters(status) == 3 && status["restore"]["unreported"] == 0);
    cluster.kill(&survivor);
    cluster.ok(&["stat", "/new"]);
    cluster.ok(&["get", "/tree", text(&back)]);
    assert_eq!(digests(&tree), digests(&back));
    cluster.wait_for("the wait for an administrator", |status| has_code(status, "RESTORE_UNACCEPTED"));
}

#[test]
fn a_survivor_has_what_a_mount_had_synced_to_the_datanodes_only() {
    let Some(mounts) = TwoMounts::for_failover("5") else { return };
    let cluster = &mounts.cluster;
    let survivor = cluster.leader();
    let mut log = delegated_log(&mounts);
    let synced = sync_lines(&mut log, 50);
    mounts.signal(libc::SIGKILL);
    NAMENODES.iter().for_each(|name| cluster.kill(name));
    cluster.ok(&["metadata", "recover", text(&cluster.dir().join(&survivor))]);
    cluster.start(&survivor);
    assert_eq!(cluster.ok(&["cat", "/top/db/log"]), synced);
    cluster.wait_healed();
}

#[test]
fn a_file_that_was_coded_after_the_backup_gets_its_protection_back() {
    let used = |status: &Value| status["used"].as_u64().unwrap_or(0);
    let cluster =
        Cluster::up(&["--namenodes", "1", "--datanodes", "3", "--compact-after", "1", "--chunk-size", "1M"]);
    let (file, backup, home) =
        (cluster.scratch("file"), cluster.scratch("backup"), cluster.dir().join("nn1"));
    make_file(&file, 2 << 20, 1);
    cluster.ok(&["put", text(&file), "/file"]);
    cluster.wait_healed();
    cluster.ok(&["metadata", "backup", text(&backup)]);
    cluster.ok(&["policy", "set", "ec-2+1", "/file"]);
    cluster.wait_for("a stripe in place of replicas", |status| {
        status["stripes"]["stripes"] == 1 && used(status) < 4 << 20
    });
    cluster.kill("nn1");
    cluster.cluster_verb(&["wipe", "nn1"]);
    cluster.ok(&[
        "metadata",
        "restore",
        text(&backup),
        "--dir",
        text(&home),
        "--advertise",
        &first_address(&cluster),
    ]);
    cluster.start("nn1");
    cluster.wait_for("three replicas of each chunk, and the parity", |status| {
        status["restore"]["unknown_replicas"] == 1 && used(status) >= 7 << 20
    });
    assert!(cluster.run(&["cat", "/file"]).stdout == fs::read(&file).unwrap());
}

/// Returns the complete scheduled backups of a namenode, oldest first.
fn scheduled_backups(cluster: &Cluster, name: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.dir().join(name).join("backups")).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(|path| path.extension().is_some()).collect();
    found.sort();
    found
}

#[test]
fn schedules_go_on_under_another_leader_and_every_namenode_has_the_backups() {
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes", "1", "--replication", "1"]);
    let snapshots = || -> Vec<String> {
        let listed: Value = serde_json::from_str(&cluster.ok(&["snapshot", "ls", "/d", "--json"])).unwrap();
        listed.as_array().unwrap().iter().map(|found| found["name"].as_str().unwrap().to_owned()).collect()
    };
    cluster.ok(&["mkdir", "-p", "/d/precious"]);
    cluster.ok(&["snapshot", "create", "/d", "mine"]);
    cluster.ok(&["snapshot", "schedule", "/d", "--every", "1s", "--keep", "2"]);
    cluster.ok(&["metadata", "schedule", "--every", "1s", "--keep", "2"]);
    assert!(cluster.ok(&["snapshot", "schedule"]).contains("/d"));
    cluster.wait_for("two snapshots", |status| status["snapshots"] == 3);
    cluster
        .wait_for("backups", |_| NAMENODES.iter().all(|name| scheduled_backups(&cluster, name).len() == 2));
    let leader = cluster.leader();
    cluster.kill(&leader);
    let other = NAMENODES.into_iter().find(|name| *name != leader).unwrap();
    let (old_snapshots, old_backups) = (snapshots(), scheduled_backups(&cluster, other));
    cluster.wait_for("newer ones in their place", |_| {
        snapshots().iter().all(|name| name == "mine" || !old_snapshots.contains(name))
            && old_backups.iter().all(|path| !path.exists())
    });
    cluster.ok(&["snapshot", "schedule", "/d", "--off"]);
    let left = snapshots();
    assert!(left.len() == 3 && left[0] == "mine", "{left:?}");
    cluster.ok(&["rm", "-r", "--skip-trash", "/d/precious"]);
    cluster.ok(&["snapshot", "restore", "-q", "/d", &left[2], "precious"]);
    cluster.ok(&["stat", "/d/precious"]);

    let backup = scheduled_backups(&cluster, &leader).pop().unwrap();
    assert_eq!(mode(&backup), 0o600);
    let drill = cluster.scratch("drill");
    cluster.ok(&[
        "metadata",
        "restore",
        text(&backup),
        "--dir",
        text(&drill),
        "--advertise",
        "127.0.0.1:1",
        "--force",
    ]);

    // A file takes the place of the directory for the backups.
    let broken = cluster.dir().join(&leader).join("backups");
    fs::remove_dir_all(&broken).unwrap();
    fs::write(&broken, "").unwrap();
    cluster.start(&leader);
    cluster.wait_for("a warning", |status| has_code(status, "BACKUP_OVERDUE"));
    fs::remove_file(&broken).unwrap();
    cluster.wait_for("its end", |status| !has_code(status, "BACKUP_OVERDUE"));
}
