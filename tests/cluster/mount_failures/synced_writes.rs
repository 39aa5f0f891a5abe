//! Synced writes that the namenodes do not know yet, also when their mount dies.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread;

use serde_json::Value;

use crate::support::two_mounts::TwoMounts;

/// Number of lines that are written and synced, each by itself.
const LINES: usize = 200;

fn line(number: usize) -> String {
    format!("line {number}\n")
}

/// Appends lines to a log in a new directory of the second mount, and kills the mount right after the last `fsync`.
/// `blow` comes before that.
fn write_and_die(mounts: &TwoMounts, blow: impl FnOnce()) {
    let directory = mounts.second.join("own");
    fs::create_dir(&directory).unwrap();
    let mut log = OpenOptions::new().append(true).create(true).open(directory.join("log")).unwrap();
    for number in 0..LINES {
        log.write_all(line(number).as_bytes()).unwrap();
        log.sync_data().unwrap();
    }
    blow();
    log.write_all(line(LINES).as_bytes()).unwrap();
    log.sync_all().unwrap();
    mounts.signal(libc::SIGKILL);
}

/// Reads the log through the other mount, which waits until the lease of the first one is over.
fn assert_complete(mounts: &TwoMounts) {
    let expected: String = (0..=LINES).map(line).collect();
    let mut found = String::new();
    mounts.wait_for("the dead mount's directory", || {
        match fs::read_to_string(mounts.first.join("own/log")) {
            Ok(content) => {
                found = content;
                true
            }
            Err(_) => false,
        }
    });
    assert!(found == expected, "{} of {} bytes are there", found.len(), expected.len());
}

#[test]
fn they_are_there_when_its_session_has_expired() {
    let Some(mounts) = TwoMounts::up("2") else { return };
    write_and_die(&mounts, || ());
    assert_complete(&mounts);
    // The file can be used like any other.
    let mut log: File = OpenOptions::new().append(true).open(mounts.first.join("own/log")).unwrap();
    log.write_all(b"more").unwrap();
    log.sync_all().unwrap();
    mounts.cluster.ok(&["fsck", "/"]);
}

#[test]
fn a_datanode_and_the_leader_may_die_with_it() {
    let Some(mounts) = TwoMounts::for_failover("2") else { return };
    let leader = mounts.cluster.leader();
    write_and_die(&mounts, || mounts.cluster.kill("dn2"));
    mounts.cluster.kill(&leader);
    assert_complete(&mounts);
    mounts.cluster.start(&leader);
    mounts.cluster.start("dn2");
    mounts.cluster.wait_for("all datanodes", |status| {
        status["datanodes"].as_array().is_some_and(|all| all.iter().all(|node| node["liveness"] == "live"))
    });
    mounts.cluster.wait_healed();
    mounts.cluster.ok(&["fsck", "/"]);
}

fn waits_for(status: &Value, reason: &str) -> bool {
    status["waits"][0]["reason"] == reason
}

/// Asks for the end of the dead mount's session, which has to wait for datanodes. Returns its number.
fn begin_to_end_session(mounts: &TwoMounts) -> String {
    let session = mounts.cluster.session_of(&mounts.second)["session"].to_string();
    let refusal = mounts.cluster.fails(&["sessions", "end", &session]);
    assert!(refusal.contains("--force"), "{refusal}");
    session
}

fn replica_files(mounts: &TwoMounts, datanode: &str, suffix: &str) -> Vec<PathBuf> {
    let below = |directory: &Path| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = below(&mounts.cluster.dir().join(datanode).join("chunks")).flat_map(|part| below(&part));
    files.filter(|path| path.extension().is_some_and(|found| found == suffix)).collect()
}

/// Changes the first byte of each replica on a datanode that is down.
fn damage_replicas(mounts: &TwoMounts, datanode: &str) {
    for path in replica_files(mounts, datanode, "data") {
        OpenOptions::new().write(true).open(path).unwrap().write_all_at(b"?", 0).unwrap();
    }
}

#[test]
fn a_damaged_replica_does_not_outvote_a_late_one() {
    // A mount sends no append near the end of its lease, so the lease has to outlast the kills on a busy machine.
    let Some(mounts) = TwoMounts::for_failover("20") else { return };
    let cluster = &mounts.cluster;
    // Without namenodes, the last commit is known to the datanodes only.
    write_and_die(&mounts, || drop(cluster.cluster_verb(&["kill", "nn1", "nn2", "nn3"])));
    ["dn1", "dn2", "dn3"].into_iter().for_each(|name| cluster.kill(name));
    damage_replicas(&mounts, "dn1");
    cluster.cluster_verb(&["start", "nn1", "nn2", "nn3", "dn1"]);
    begin_to_end_session(&mounts);
    let status = cluster.wait_for("the wait for the late datanodes", |status| {
        waits_for(status, "commit_records") && status["waits"][0]["nodes"].as_array().unwrap().len() == 2
    });
    assert!(status["codes"].as_array().unwrap().contains(&"SESSIONS_BLOCKING".into()), "{status}");
    assert!(cluster.logs().contains("silent session keeps its directories"));
    cluster.start("dn3");
    assert_complete(&mounts);
}

#[test]
fn root_ends_the_wait_for_datanodes_only_by_force() {
    let Some(mounts) = TwoMounts::up("2") else { return };
    let cluster = &mounts.cluster;
    write_and_die(&mounts, || ());
    cluster.cluster_verb(&["kill", "dn1", "dn2", "dn3"]);
    let session = begin_to_end_session(&mounts);
    cluster.wait_for("the wait", |status| waits_for(status, "commit_records"));
    cluster.ok(&["sessions", "end", "--force", &session]);
    assert!(cluster.ok(&["ls", "/own"]).contains("log"));
    assert!(cluster.fails(&["sessions", "end", &session]).contains("no session"));
    cluster.wait_for("no wait", |status| status["waits"] == Value::Array(Vec::new()));
}

#[test]
fn an_open_chunk_without_checksum_files_waits_for_root_and_is_rebuilt() {
    let Some(mounts) = TwoMounts::up("4") else { return };
    let cluster = &mounts.cluster;
    // The listing has all lines but the last committed.
    write_and_die(&mounts, || drop(cluster.ok(&["ls", "/own"])));
    cluster.cluster_verb(&["kill", "dn1", "dn2", "dn3"]);
    for datanode in ["dn1", "dn2", "dn3"] {
        replica_files(&mounts, datanode, "crc").iter().for_each(|path| fs::remove_file(path).unwrap());
        cluster.start(datanode);
    }
    begin_to_end_session(&mounts);
    let status = cluster.wait_for("the wait", |status| waits_for(status, "commit_records"));
    cluster.ok(&["sessions", "end", "--force", &status["waits"][0]["session"].to_string()]);
    let committed: String = (0..LINES).map(line).collect();
    cluster.wait_for("the log", |_| {
        cluster.run(&["cat", "--timeout", "5", "/own/log"]).stdout.starts_with(committed.as_bytes())
    });
    cluster.wait_healed();
}

#[test]
fn the_session_of_a_running_mount_is_ended_with_its_synced_writes() {
    let Some(mounts) = TwoMounts::up("2") else { return };
    fs::create_dir(mounts.second.join("own")).unwrap();
    let mut log = File::create(mounts.second.join("own/log")).unwrap();
    for number in 0..=LINES {
        log.write_all(line(number).as_bytes()).unwrap();
        log.sync_data().unwrap();
    }
    log.lock().unwrap();
    let own = mounts.cluster.session_of(&mounts.second);
    mounts.cluster.ok(&["sessions", "end", &own["session"].to_string()]);
    assert_complete(&mounts);
    File::open(mounts.first.join("own/log")).unwrap().try_lock().expect("the lock has ended");
    // A program changes nothing while the file of its lost lock is open.
    assert!(fs::write(mounts.second.join("later"), "early").is_err());
    drop(log);
    // A change that the mount sends before it has heard of the end fails with the session.
    mounts.wait_for("a write in another session", || fs::write(mounts.second.join("later"), "new").is_ok());
    assert_eq!(fs::read_to_string(mounts.first.join("later")).unwrap(), "new");
}

#[test]
fn a_lost_chunk_without_records_does_not_block_the_directories_of_a_dead_mount() {
    let Some(mounts) = TwoMounts::up("2") else { return };
    let cluster = &mounts.cluster;
    cluster.ok(&["mkdir", "/scratch"]);
    cluster.ok(&["policy", "set", "1x", "/scratch"]);
    fs::write(mounts.second.join("scratch/file"), "x").unwrap();
    let chunks: Value = serde_json::from_str(&cluster.ok(&["chunks", "--json", "/scratch/file"])).unwrap();
    write_and_die(&mounts, || ());
    cluster.kill(chunks[0]["chunks"][0]["replicas"][0]["host"].as_str().unwrap());
    assert_complete(&mounts);
}

/// The commits of several syncs are answered together, and the mount handles their outcomes in any order.
#[test]
fn a_log_that_is_opened_again_goes_on_behind_its_last_synced_line() {
    const LOGS: usize = 200;
    const BURST: usize = 4;
    let Some(mounts) = TwoMounts::up("20") else { return };
    let log = |mount: &Path, number: usize| mount.join(format!("own/{number}"));
    let append = |number: usize, lines: std::ops::Range<usize>| {
        let mut log = OpenOptions::new().append(true).open(log(&mounts.first, number)).unwrap();
        for number in lines {
            log.write_all(line(number).as_bytes()).unwrap();
            log.sync_data().unwrap();
        }
    };
    fs::create_dir(mounts.first.join("own")).unwrap();
    (0..LOGS).for_each(|number| drop(File::create(log(&mounts.first, number)).unwrap()));
    for first in [0, BURST, 2 * BURST] {
        // Two writers, because the commits of one file in a row are joined.
        thread::scope(|scope| {
            for writer in 0..2 {
                let own = (writer..LOGS).step_by(2);
                scope.spawn(move || own.for_each(|number| append(number, first..first + BURST)));
            }
        });
    }
    let expected: String = (0..3 * BURST).map(line).collect();
    for number in 0..LOGS {
        assert_eq!(fs::read_to_string(log(&mounts.second, number)).unwrap(), expected, "log {number}");
    }
}
