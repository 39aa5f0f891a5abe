//! Datanodes that stop responding without closing their connections.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::Cluster;
use crate::support::one_mount::mounted_with;
use crate::support::wait::wait_for;

/// A process that is stopped, as on a hanging machine, until this is dropped.
struct Frozen(Pid);

impl Frozen {
    fn node(cluster: &Cluster, name: &str) -> Frozen {
        let pid = Pid::from_raw(cluster.pid(name) as i32);
        kill(pid, Signal::SIGSTOP).expect("a process");
        Frozen(pid)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

/// Appends records to a file and syncs each of them, until `stop` is set.
fn record(path: &Path, stop: &AtomicBool, written: &AtomicU64) {
    let mut log = OpenOptions::new().create(true).append(true).open(path).expect("a file");
    while !stop.load(Ordering::Relaxed) {
        log.write_all(b"record\n").expect("an append");
        log.sync_data().expect("a sync");
        written.fetch_add(1, Ordering::Relaxed);
    }
}

/// Stops the writer, even if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the mount's log lines about failed write chains.
fn failures(cluster: &Cluster) -> Vec<String> {
    let log = fs::read_to_string(cluster.dir().join("logs/mount.log")).expect("the log of the mount");
    log.lines().filter(|line| line.contains("write chain failed")).map(str::to_owned).collect()
}

#[test]
fn a_datanode_that_vanishes_during_a_sync_is_not_taken_for_a_slow_disk() {
    let Some((cluster, point)) = mounted_with(&["--dead-after", "3"]) else { return };
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    let path = point.join("log");
    let reach = |what: &str, count: u64| {
        let records = || Some(written.load(Ordering::Relaxed).into());
        let reached = |records: &serde_json::Value| records.as_u64() >= Some(count);
        wait_for(what, Duration::from_secs(90), records, reached, || cluster.logs());
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        scope.spawn(|| record(&path, &stop, &written));
        reach("records", 20);
        // One of the datanodes is not in the chain, and the writer does not miss it.
        for name in ["dn1", "dn2", "dn3", "dn4"] {
            let _frozen = Frozen::node(&cluster, name);
            reach("records without it", written.load(Ordering::Relaxed) + 20);
            if !failures(&cluster).is_empty() {
                break;
            }
        }
    });
    let failed = failures(&cluster);
    assert!(!failed.is_empty(), "one of them was in the chain");
    // A slow disk would have had 15 s for its sync.
    assert!(failed.iter().all(|line| !line.contains("15000 ms")), "{failed:?}");
    let lines = fs::read_to_string(&path).expect("the file").lines().count() as u64;
    assert_eq!(lines, written.load(Ordering::Relaxed), "each record once");
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}
