//! `cairn mirror` between two clusters. The client's own tests have the random trees and interruptions.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};
use serde_json::Value;

use crate::backups::snapshot_reads::{make_files, with_few_requests};
use crate::support::http_client::{metrics, servers};
use crate::support::one_mount::can_mount;
use crate::support::raw_connection::use_certificate;
use crate::support::two_mounts::{MountPoint, Mounted};
use crate::support::{Cluster, Killed, digests, make_file, make_tree, text};

const SMALL: [&str; 4] = ["--namenodes", "1", "--datanodes", "3"];

/// The directory `/data` of one cluster, and its mirror `/copy` in another.
struct Pair {
    source: Cluster,
    target: Cluster,
}

impl Pair {
    /// Returns `None` where tests do not run as root.
    fn up(both: &[&str], target: &[&str]) -> Option<Pair> {
        if !geteuid().is_root() {
            eprintln!("skipped: only root keeps mirrors");
            return None;
        }
        let source = Cluster::up(&[&SMALL, both].concat());
        source.ok(&["mkdir", "/data"]);
        Some(Pair { source, target: Cluster::up(&[&SMALL, both, target].concat()) })
    }

    /// Calls `run` with the arguments of a `mirror run` in the source's cluster.
    fn mirror<R>(&self, options: &[&str], run: impl FnOnce(&Cluster, &[&str]) -> R) -> R {
        let status = self.target.wait_for("the namenode", |_| true);
        let to = format!("cairn://{}/copy", status["namenodes"][0]["address"].as_str().unwrap());
        let certificate = certificate(&self.target);
        let mut args = [&["mirror", "run", "cairn:/data", &to], options].concat();
        args.extend(certificate.iter().flat_map(|dir| ["--to-tls", text(dir)]));
        run(&self.source, &args)
    }

    /// Starts a mirror, and waits until it is in a round.
    fn start_round(&self, options: &[&str]) -> Killed {
        let start =
            |cluster: &Cluster, args: &[&str]| cluster.command(args).stderr(Stdio::null()).spawn().unwrap();
        let running = Killed(self.mirror(options, start));
        self.wait_until("copying");
        running
    }

    fn wait_until(&self, state: &str) {
        self.target.wait_for(&format!("a mirror that is {state}"), |_| self.listed()["state"] == state);
    }

    fn listed(&self) -> Value {
        serde_json::from_str::<Value>(&self.target.ok(&["mirror", "ls", "--json"])).unwrap()[0].clone()
    }

    fn put(&self, path: &str, length: usize) {
        let local = self.source.scratch("file");
        make_file(&local, length, length as u64);
        self.source.ok(&["put", "-f", text(&local), path]);
    }
}

fn certificate(cluster: &Cluster) -> Option<PathBuf> {
    Some(cluster.dir().join("ca/users/client")).filter(|dir| dir.exists())
}

fn content(cluster: &Cluster, path: &str) -> BTreeMap<PathBuf, String> {
    let local = tempfile::tempdir().unwrap();
    cluster.ok(&["get", path, text(&local.path().join("tree"))]);
    digests(&local.path().join("tree"))
}

fn namenode_metrics(cluster: &Cluster) -> BTreeMap<String, f64> {
    use_certificate(certificate(cluster));
    metrics(&servers(cluster)["nn1"])
}

#[test]
fn a_mirror_between_two_authorities_is_killed_in_a_round_and_promoted() {
    let Some(pair) = Pair::up(&["--secure"], &[]) else { return };
    let Pair { source, target } = &pair;
    make_tree(&source.scratch("tree"), 30, 50_000, 1);
    source.ok(&["put", text(&source.scratch("tree")), "/data/tree"]);
    pair.mirror(&[], Cluster::ok);
    let first = content(source, "/data");
    assert_eq!(content(target, "/copy"), first);
    assert!(target.fails(&["touch", "/copy/tree/new"]).contains("/copy is a mirror"));
    assert!(target.fails(&["rm", "-r", "/copy"]).contains("/copy is a mirror"));

    source.ok(&["rm", "-r", "/data/tree/d01"]);
    source.ok(&["mv", "/data/tree/d02", "/data/moved"]);
    pair.put("/data/large", 1 << 20);
    let running = pair.start_round(&["--rate", "1K"]);
    let second = pair.mirror(&[], Cluster::fails);
    assert!(second.contains("cairn-mirror@") && second.contains("--take-over"), "{second}");
    assert_eq!(content(target, "/copy"), first);
    drop(running);

    source.cluster_verb(&["down"]);
    let age = || namenode_metrics(target)["cairn_mirror_age_seconds{directory=\"/copy\"}"];
    let earlier = age();
    target.wait_for("the age to grow without a process", |_| age() > earlier);
    assert!(target.ok(&["mirror", "promote", "/copy"]).contains("/copy is writable"));
    assert_eq!(content(target, "/copy"), first);
    assert_eq!(pair.listed(), Value::Null);
    target.ok(&["touch", "/copy/tree/new"]);

    source.cluster_verb(&["up"]);
    assert!(pair.mirror(&["--every", "1s"], Cluster::fails).contains("begins in an empty directory"));
    target.ok(&["stat", "/copy/tree/new"]);
}

#[test]
fn each_round_of_a_mirror_is_read_with_few_requests() {
    let Some(pair) = Pair::up(&[], &[]).filter(|_| can_mount()) else { return };
    let Pair { source, target } = &pair;
    let (tree, point) = (source.scratch("tree"), Mounted(MountPoint::new()));
    target.ok(&["mount", "--daemon", "-o", "noshortcircuit", text(&point.0)]);
    use_certificate(certificate(target));

    for round in 1..=2 {
        make_files(&tree, round);
        source.ok(&["sync", "--checksum", text(&tree), "cairn:/data"]);
        pair.mirror(&[], Cluster::ok);
        assert_eq!(with_few_requests(target, || digests(&point.0.join("copy"))), digests(&tree));
        assert_eq!(with_few_requests(target, || content(target, "/copy")), digests(&tree));
    }
}

#[test]
fn a_continuous_mirror_resumes_after_its_source_was_away() {
    let Some(pair) = Pair::up(&[], &[]) else { return };
    pair.put("/data/large", 6 << 20);
    let mut running = pair.start_round(&["--every", "1s", "--rate", "1M", "--timeout", "2"]);
    pair.source.cluster_verb(&["down"]);
    pair.wait_until("interrupted");
    assert!(content(&pair.target, "/copy").is_empty());
    pair.source.cluster_verb(&["up"]);
    pair.put("/data/later", 100);
    pair.target.wait_for("the later file", |_| pair.target.run(&["stat", "/copy/later"]).status.success());
    assert_eq!(content(&pair.target, "/copy"), content(&pair.source, "/data"));
    kill(Pid::from_raw(running.0.id() as i32), Signal::SIGTERM).unwrap();
    assert!(running.0.wait().unwrap().success());
    pair.mirror(&[], Cluster::ok);
}

#[test]
fn a_mount_shows_each_round_at_once_and_cannot_write() {
    if !can_mount() {
        return;
    }
    let point = tempfile::tempdir().unwrap().keep();
    let Some(pair) = Pair::up(&[], &["--mount", text(&point)]) else { return };
    let copy = point.join("copy");
    pair.source.ok(&["mkdir", "/data/sub"]);
    let mut opened = Vec::new();
    for length in [10, 20, 30] {
        pair.put("/data/sub/f", length);
        pair.mirror(&[], Cluster::ok);
        assert_eq!(digests(&copy), content(&pair.source, "/data"));
        opened.push((fs::File::open(copy.join("sub/f")).unwrap(), length));
        for path in ["new", "sub/f"] {
            assert_eq!(fs::write(copy.join(path), "x").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);
        }
    }
    for (file, length) in opened {
        assert_eq!(std::io::copy(&mut &file, &mut std::io::sink()).unwrap(), length as u64);
    }
    pair.target.ok(&["mirror", "promote", "/copy"]);
    fs::write(copy.join("sub/f"), "x").unwrap();
}

#[test]
fn ten_changes_take_the_same_requests_in_a_tree_of_ten_times_the_size() {
    let Some(pair) = Pair::up(&[], &[]) else { return };
    let queries = |cluster: &Cluster| {
        // The others are asked by the clock, or by this test.
        let is_counted = |name: &str| {
            name.starts_with("cairn_namenode_query_duration_seconds_count")
                && !["stat_fs", "status", "chunk"].iter().any(|other| name.contains(other))
        };
        namenode_metrics(cluster)
            .iter()
            .filter(|(name, _)| is_counted(name))
            .map(|(_, count)| count)
            .sum::<f64>()
    };
    let [small, large] = [100, 1000].map(|files| {
        let (local, top) = (pair.source.scratch(&files.to_string()), format!("/data/{files}"));
        make_tree(&local, files, 0, 1);
        pair.source.ok(&["put", text(&local), &top]);
        pair.mirror(&[], Cluster::ok);
        for number in 0..10 {
            pair.source.ok(&["chmod", "600", &format!("{top}/d{number:02}/e{}/f{number:05}", number % 5)]);
        }
        let before = [&pair.source, &pair.target].map(queries);
        let said = pair.mirror(&[], Cluster::run).stderr;
        assert!(String::from_utf8_lossy(&said).contains(" 10 files and directories changed"));
        [queries(&pair.source) - before[0], queries(&pair.target) - before[1]]
    });
    println!("queries at the source and at the target: {small:?}");
    assert_eq!(small, large);
    assert!(small.iter().all(|count| (10.0..100.0).contains(count)), "{small:?}");
}

/// Empties all replicas of a file, and waits until the leader knows.
fn lose(cluster: &Cluster, path: &str) {
    let chunk = || {
        serde_json::from_str::<Value>(&cluster.ok(&["chunks", "--json", path])).unwrap()[0]["chunks"][0]
            .clone()
    };
    cluster.wait_for("the seal", |_| chunk()["blake3"].as_str().is_some_and(|digest| !digest.is_empty()));
    for replica in chunk()["replicas"].as_array().unwrap() {
        fs::write(replica["file"].as_str().unwrap(), "").unwrap();
    }
    cluster.ok(&["admin", "scrub"]);
    cluster.wait_for("the loss", |status| status["repair"]["missing"] == 1);
}

#[test]
fn a_round_mends_the_target_and_gets_past_a_lost_file_that_was_removed() {
    let Some(pair) = Pair::up(&["--replication", "1"], &[]) else { return };
    pair.put("/data/file", 70_000);
    pair.mirror(&[], Cluster::ok);
    lose(&pair.target, "/copy/file");
    pair.put("/data/scratch", 9_000);
    lose(&pair.source, "/data/scratch");
    drop(pair.start_round(&["--rate", "1"]));
    pair.source.ok(&["rm", "/data/scratch"]);
    pair.put("/data/new", 10);
    pair.mirror(&["--take-over"], Cluster::ok);
    let (original, copy) = (pair.source.scratch("original"), pair.target.scratch("copy"));
    pair.source.ok(&["get", "/data", text(&original)]);
    pair.target.ok(&["get", "/copy", text(&copy)]);
    assert_eq!(digests(&original), digests(&copy));

    let checked = pair.target.run(&["fsck", "/"]);
    let said = String::from_utf8([checked.stdout, checked.stderr].concat()).unwrap();
    assert!(
        said.lines().any(|line| line.starts_with("/copy/.snapshot/mirror-") && line.contains("/file")),
        "{said}"
    );
    assert!(said.contains("--keep 1s") && !said.contains("no such file"), "{said}");
    pair.target.wait_for("the end of the loss", |status| {
        pair.mirror(&["--keep", "1s"], Cluster::ok);
        status["repair"]["missing"] == 0
    });
}
