//! The stored cluster of each release opens with this version, at the feature level of the last release.
//!
//! `tests/fixtures/released/` has these clusters, each with the list of what was in it.

mod backups;
mod killed;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use cairn_proto::limits::{FEATURE_LEVEL, MIN_FEATURE_LEVEL};
use cairn_proto::version::VERSION;
use serde_json::Value;

use crate::gateways::s3::client::S3;
use crate::space::storage_classes::wait_for_replicas;
use crate::support::http_client::{metrics, servers};
use crate::support::one_mount::can_mount;
use crate::support::{Cluster, all_reachable, make_file, text};
use crate::upgrades::upgrade::{DIRECTORY_VERSION, directory_version, versions};

/// Format version of a namenode's directory at `MIN_FEATURE_LEVEL`, which the last release still opens.
const MIN_DIRECTORY_VERSION: u64 = 11;

/// The settings that `make.sh` stores, in the order of the releases that added them.
const SETTINGS: [&str; 6] = [
    "trash_keep_ms",
    "repair_bytes_per_second",
    "min_replicas",
    "range_capabilities",
    "trash_min_age_ms",
    "trash_unlinks",
];

/// Returns the SHA-256 of each file.
fn sha256(root: &Path, files: &[&str]) -> BTreeMap<String, String> {
    let output = Command::new("sha256sum").current_dir(root).args(files).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    let entry = |line: &str| line.split_once("  ").map(|(sum, path)| (path.to_owned(), sum.to_owned()));
    lines.lines().filter_map(entry).collect()
}

/// Returns whether this user can read all files of a stored cluster.
pub fn can_open() -> bool {
    let is_root = nix::unistd::geteuid().is_root();
    if !is_root {
        eprintln!("skipped: the stored clusters belong to root");
    }
    is_root && can_mount()
}

fn fixture(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released").join(release).join(name)
}

/// Starts the stored cluster of a release. Returns it with its mount point.
pub fn start(release: &str) -> (Cluster, PathBuf) {
    let point = tempfile::tempdir().unwrap().keep();
    (Cluster::unpacked(&fixture(release, "cluster.tar.gz"), &["--mount", text(&point)]), point)
}

/// As [`start`], and compares its files with the manifest.
fn open(release: &str) -> (Cluster, PathBuf) {
    let (cluster, point) = start(release);
    check_manifest(&cluster, &point, release);
    (cluster, point)
}

fn check_manifest(cluster: &Cluster, point: &Path, release: &str) {
    let manifest = fs::read_to_string(fixture(release, "manifest.txt")).unwrap();
    let entries: Vec<Vec<&str>> =
        manifest.lines().filter(|line| line.contains('|')).map(|line| line.split('|').collect()).collect();
    let files: Vec<&str> =
        entries.iter().filter(|entry| entry[1].starts_with("regular")).map(|entry| entry[0]).collect();
    assert!(files.len() > 30, "the manifest lists {} files", files.len());
    let sums = sha256(point, &files);
    for entry in &entries {
        let path = entry[0];
        let found = fs::symlink_metadata(point.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        let owner =
            [format!("{:o}", found.mode() & 0o7777), found.uid().to_string(), found.gid().to_string()];
        assert_eq!(owner, entry[2..5], "{path}");
        if let [links, size, time, sum] = entry[5..] {
            let is = [found.nlink().to_string(), found.len().to_string(), found.mtime().to_string()];
            assert_eq!(is, [links, size, time], "{path}");
            assert_eq!(sums[path], sum, "{path}");
        } else if let [target] = entry[5..] {
            assert_eq!(fs::read_link(point.join(path)).unwrap(), Path::new(target), "{path}");
        }
    }
    let snapshots = manifest
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter(|(path, _)| path.contains(".snapshot"));
    for (path, sum) in snapshots {
        assert_eq!(sha256(point, &[path])[path], sum, "{path}");
    }
    cluster.wait_healed();
    cluster.ok(&["fsck", "/"]);
}

/// Checks that the cluster has the feature level and the directories of the last release, and returns its status.
fn check_level(cluster: &Cluster) -> Value {
    let status = cluster.wait_for("all versions", |status| versions(status) == [VERSION]);
    assert_eq!(status["feature_level"], MIN_FEATURE_LEVEL);
    assert_eq!(status["finalize_due"], true);

    // A follower applies the rise after the leader.
    cluster.wait_for("a directory that only the last release opens", |_| {
        directory_version(cluster, "nn1") == MIN_DIRECTORY_VERSION
    });
    status
}

/// Checks what the leader's own rise of the feature level has left, and finalizes the upgrade.
fn finalize(cluster: &Cluster) {
    let status = check_level(cluster);
    let leader = &servers(cluster)[&cluster.leader()];
    let levels = || {
        let metrics = metrics(leader);
        (metrics["cairn_feature_level"], metrics["cairn_upgrade_finalize_due"])
    };
    assert_eq!(levels(), (MIN_FEATURE_LEVEL.into(), 1.0));
    let is_version = |name: &&String| name.starts_with("cairn_node_version{") && name.contains(VERSION);
    let nodes = ["namenodes", "datanodes"].map(|role| status[role].as_array().unwrap().len());
    assert_eq!(metrics(leader).keys().filter(is_version).count(), nodes[0] + nodes[1]);

    check_owner_totals(cluster);

    let printed = cluster.ok(&["admin", "finalize-upgrade"]);
    assert_eq!(
        printed,
        format!("upgrade finalized: feature level {FEATURE_LEVEL}, was {MIN_FEATURE_LEVEL}\n")
    );
    assert!(cluster.ok(&["admin", "finalize-upgrade"]).starts_with("nothing to finalize"));
    assert_eq!(cluster.ok(&["events"]).matches(&format!("upgrade to {VERSION} finalized")).count(), 1);
    assert_eq!(levels(), (FEATURE_LEVEL.into(), 0.0));
    cluster.wait_for("a directory that no release opens", |_| {
        directory_version(cluster, "nn1") == DIRECTORY_VERSION
    });
}

/// Checks that the cluster has its own value for exactly these settings, besides the number of replicas.
#[track_caller]
fn check_changed_settings(cluster: &Cluster, stored: &[&str]) {
    let settings: Vec<Value> = serde_json::from_str(&cluster.ok(&["config", "ls", "--json"])).unwrap();
    let changed = settings.iter().filter(|setting| setting["changed"] == true);
    let names: BTreeSet<&str> = changed.map(|setting| setting["name"].as_str().unwrap()).collect();

    assert_eq!(names, stored.iter().copied().chain(["default_replication"]).collect());
}

/// Returns the bytes and inodes of each owner, such as `user 7`, from a walk over all names.
fn walked_totals(cluster: &Cluster) -> BTreeMap<String, [u64; 2]> {
    // It enters the cluster's own directories only if they are named. The earliest releases lack them.
    let paths = cluster.run(&["find", "/", "/.trash", "/.s3", "-print0"]).stdout;
    let paths = paths.split(|byte| *byte == 0).filter(|path| !path.is_empty()).map(OsStr::from_bytes);
    let listed = cluster.command(&["stat", "-c", "%i %u %g %b"]).args(paths).output().unwrap();
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));

    // The names of one inode have equal lines.
    let mut totals = BTreeMap::<String, [u64; 2]>::new();
    for line in BTreeSet::from_iter(String::from_utf8(listed.stdout).unwrap().lines()) {
        let [_, uid, gid, bytes] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        for owner in [format!("user {uid}"), format!("group {gid}")] {
            let total = totals.entry(owner).or_default();
            *total = [total[0] + bytes.parse::<u64>().unwrap(), total[1] + 1];
        }
    }
    totals
}

/// Waits for the count of the stored inodes, and compares its totals with a walk.
fn check_owner_totals(cluster: &Cluster) {
    let json = |args: &[&str]| serde_json::from_slice::<Value>(&cluster.run(args).stdout).unwrap();
    cluster.wait_for("the count", |_| json(&["quota", "get", "--me", "--json"])[0]["counting"] == false);

    let counted = || {
        let mut counted = BTreeMap::new();
        let rows = json(&["quota", "ls", "--owners", "--json"]);
        // The default for users has no ID.
        for row in rows.as_array().unwrap().iter().filter(|row| !row["id"].is_null()) {
            let owner = format!("{} {}", row["kind"].as_str().unwrap(), row["id"]);
            counted.insert(owner, ["bytes", "inodes"].map(|key| row[key].as_u64().unwrap()));
        }
        counted
    };
    assert!(counted().len() >= 4, "each stored cluster has a user and a group besides root");

    // A file that the mount has read and removed counts until the mount reports its close.
    cluster.wait_for("totals that equal a walk", |_| counted() == walked_totals(cluster));
    assert_eq!(json(&["fsck", "/", "--json"])["records"], Value::Array(Vec::new()));
}

fn check_6729d0d(cluster: &Cluster, _point: &Path) {
    check_changed_settings(cluster, &SETTINGS[..1]);
}

#[test]
fn the_stored_cluster_of_6729d0d_opens_whole() {
    if !can_open() {
        return;
    }
    let (cluster, point) = open("6729d0d");
    check_6729d0d(&cluster, &point);
    // The features of all releases need no finalized upgrade.
    cluster.ok(&["quota", "set", "--user", "1234", "--bytes", "1G"]);
    cluster.ok(&["policy", "set", "2x", "/tree"]);

    finalize(&cluster);
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

/// Checks that a command prints a line with all these words.
#[track_caller]
fn check_line(cluster: &Cluster, args: &[&str], words: &[&str]) {
    let printed = cluster.ok(args);
    let has_words = |line: &str| words.iter().all(|word| line.split_whitespace().any(|found| found == *word));
    assert!(printed.lines().any(has_words), "no {words:?} in {args:?}:\n{printed}");
}

/// Kills `holder`, which has the only replica of a coded chunk, and checks that the stored parity replaces it.
fn check_parity(cluster: &Cluster, point: &Path, holder: &str) {
    let coded = fs::read_to_string(point.join("cold/large")).unwrap();
    assert_eq!(cluster.status().unwrap()["stripes"]["stripes"], 1);
    cluster.kill(holder);
    assert!(cluster.ok(&["cat", "/cold/large"]) == coded);
}

/// Checks the attributes, settings and accounts that `make.sh` has stored.
fn check_state(cluster: &Cluster, point: &Path) {
    assert_eq!(fs::read(point.join(OsStr::from_bytes(b"caf\xe9"))).unwrap(), b"latin\n");
    let has_line = |args: &[&str], words: &[&str]| check_line(cluster, args, words);
    has_line(&["dfs", "-getfattr", "-d", "/tree/big"], &["user.colour=\"blue\""]);
    has_line(&["dfs", "-getfacl", "/tree/big"], &["user:1234:r--"]);
    has_line(&["policy", "get", "/cold"], &["ec-2+1"]);
    has_line(&["policy", "get", "/cold/large"], &["ec-2+1"]);
    has_line(&["policy", "get", "/twice/f"], &["2x"]);
    has_line(&["user", "ls"], &["tester", "4321", "4322"]);
    has_line(&["quota", "ls"], &["77", "/team"]);
    has_line(&["trash", "ls", "--all"], &["/team/gone"]);
    has_line(&["config", "ls"], &["repair_bytes_per_second", "50.0"]);
    has_line(&["events"], &["repair_bytes_per_second", "="]);
}

/// Returns a client with the key that `make.sh` has made.
fn s3_client(cluster: &Cluster) -> S3 {
    s3_client_with(cluster, "s3-key")
}

fn s3_client_with(cluster: &Cluster, key_file: &str) -> S3 {
    let key = fs::read_to_string(cluster.dir().join(key_file)).unwrap();
    let (id, secret) = key.trim().split_once(':').unwrap();
    let nodes: Value = serde_json::from_str(&cluster.cluster_verb(&["status", "--json"])).unwrap();
    let gateway = nodes["nodes"].as_array().unwrap().iter().find(|node| node["name"] == "s3-1").unwrap();
    let address = gateway["address"].as_str().unwrap().into();
    S3 { name: "s3-1".into(), address, id: id.into(), secret: secret.into(), clock_offset: 0 }
}

/// Checks the objects that `make.sh` has stored.
fn check_objects(cluster: &Cluster) {
    let s3 = s3_client(cluster);
    assert_eq!(s3.get("/bucket?list-type=2").ok().all("Key"), ["a/b.txt", "empty/", "parts"]);
    let small = s3.get("/bucket/a/b.txt").ok();
    assert_eq!((small.text(), small.etag()), ("hello".into(), "5d41402abc4b2a76b9719d911017c592".into()));
    assert_eq!((small.header("content-type"), small.header("x-amz-meta-m")), (Some("text/plain"), Some("1")));
    let tags = s3.get("/bucket/a/b.txt?tagging=").ok();
    assert_eq!([tags.all("Key"), tags.all("Value")], [["t"], ["2"]]);
    let parts = s3.get("/bucket/parts").ok();
    assert_eq!(parts.etag(), "9e41a06011698bd905c41dfb180700f0-2");
    assert!(parts.body == [vec![b'1'; 5 << 20], vec![b'2'; 70]].concat());
}

fn check_d235845(cluster: &Cluster, point: &Path) {
    check_changed_settings(cluster, &SETTINGS[..2]);
    check_state(cluster, point);
    check_objects(cluster);
}

#[test]
fn the_stored_cluster_of_d235845_opens_whole() {
    if !can_open() {
        return;
    }
    let (cluster, point) = open("d235845");
    check_d235845(&cluster, &point);

    let leader = cluster.leader();
    let follower = ["nn1", "nn2", "nn3"].into_iter().find(|name| *name != leader).unwrap();
    cluster.kill(follower);
    let refusal = cluster.fails(&["admin", "finalize-upgrade"]);
    assert!(
        refusal.contains("is not finalized: namenode") && refusal.contains("does not answer"),
        "{refusal}"
    );
    cluster.start(follower);
    cluster.wait_for("a healthy cluster", |status| all_reachable(status) && status["health"] == "healthy");
    assert!(cluster.ok(&["status"]).contains("run `cairn admin finalize-upgrade`"), "with exit code 0");
    finalize(&cluster);
    check_parity(&cluster, &point, "dn1");
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

/// Checks what `make.sh` stores since version 0.2.0.
fn check_state_of_0_2(cluster: &Cluster) {
    check_line(cluster, &["user", "limit"], &["tester", "555"]);
    check_line(cluster, &["snapshot", "schedule"], &["/twice", "7"]);
    check_line(cluster, &["snapshot", "ls"], &["/twice"]);
}

fn check_c4d9b22(cluster: &Cluster, point: &Path) {
    check_changed_settings(cluster, &SETTINGS[..2]);
    check_state(cluster, point);
    check_objects(cluster);
    check_state_of_0_2(cluster);
}

#[test]
fn the_stored_cluster_of_c4d9b22_opens_whole() {
    if !can_open() {
        return;
    }
    let (cluster, point) = open("c4d9b22");
    check_c4d9b22(&cluster, &point);
    cluster.wait_for("all namenodes", all_reachable);
    finalize(&cluster);
    check_parity(&cluster, &point, "dn1");
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

/// Checks what `make.sh` stores since version 0.3.0. The ETag of the overwritten object depends on its inode and mtime.
fn check_state_of_0_3(cluster: &Cluster, etag: &str) {
    check_line(cluster, &["config", "ls"], &["min_replicas", "2", "cluster"]);
    check_line(cluster, &["config", "ls"], &["range_capabilities", "on", "cluster"]);
    check_line(cluster, &["quota", "ls"], &["2000%", "/tree/overdrawn"]);
    assert_eq!(cluster.ok(&["cat", "/tree/kept/.snapshot/before/old"]), "old 0\n".repeat(500));

    let overwritten = s3_client(cluster).get("/marked/overwritten").ok();
    assert_eq!(overwritten.text(), "Jello");
    assert_eq!(overwritten.etag(), etag);
    assert_eq!(overwritten.header("x-amz-meta-m"), None);
}

fn check_3ac985c(cluster: &Cluster, point: &Path) {
    check_changed_settings(cluster, &SETTINGS[..4]);
    check_state(cluster, point);
    check_objects(cluster);
    check_state_of_0_2(cluster);
    check_state_of_0_3(cluster, "8aa11ed1ea3ebf6e856773ff9fab0ced-1");
}

#[test]
fn the_stored_cluster_of_3ac985c_opens_whole() {
    if !can_open() {
        return;
    }
    let (cluster, point) = open("3ac985c");
    check_3ac985c(&cluster, &point);
    cluster.wait_for("all namenodes", all_reachable);
    finalize(&cluster);
    check_3ac985c(&cluster, &point);
    check_parity(&cluster, &point, "dn3");
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

/// Checks what `make.sh` stores since version 0.4.0.
fn check_state_of_0_4(cluster: &Cluster) {
    check_line(cluster, &["config", "ls"], &["trash_unlinks", "on", "cluster"]);
    check_line(cluster, &["config", "ls"], &["trash_min_age_ms", "off", "cluster"]);
    for path in ["/tree/removed/", "/marked/deleted", "/tree/charged/displaced"] {
        check_line(cluster, &["trash", "ls", "--all"], &[path]);
    }

    check_line(cluster, &["policy", "get", "/tree/fast/f"], &["3x@ssd+hdd"]);
    check_line(cluster, &["policy", "get", "/tree/aging/aged"], &["3x@ssd,15000d:2x@hdd"]);
    wait_for_replicas(cluster, &["/tree/fast/f"], &["ssd", "hdd", "hdd"]);
    wait_for_replicas(cluster, &["/tree/aging/young"], &["ssd"; 3]);
    wait_for_replicas(cluster, &["/tree/aging/aged"], &["hdd"; 2]);
}

fn is_in_trash(cluster: &Cluster, path: &str) -> bool {
    cluster.ok(&["trash", "ls", "--all"]).split_whitespace().any(|word| word == path)
}

/// Checks that the features of version 0.4.0 work before the upgrade is finalized.
fn use_features_of_0_4(cluster: &Cluster, point: &Path) {
    cluster.ok(&["policy", "set", "2x@ssd", "/twice/f"]);
    wait_for_replicas(cluster, &["/twice/f"], &["ssd"; 2]);

    fs::remove_file(point.join("tree/a/f3")).unwrap();
    cluster.wait_for("the removed name in the trash", |_| is_in_trash(cluster, "/tree/a/f3"));
}

/// Restores the names that a mount and the S3 gateway have removed.
fn check_removed_names(cluster: &Cluster, point: &Path) {
    cluster.ok(&["trash", "restore", "/tree/removed"]);
    let file = fs::metadata(point.join("tree/removed/sub/f")).unwrap();
    assert_eq!([file.mode() & 0o7777, file.uid(), file.gid()], [0o640, 1000, 100]);
    assert_eq!(fs::read_to_string(point.join("tree/removed/soft")).unwrap(), "removed 0\n".repeat(500));
    check_line(cluster, &["dfs", "-getfattr", "-d", "/tree/removed/sub/f"], &["user.colour=\"red\""]);

    cluster.ok(&["trash", "restore", "/marked/deleted"]);
    assert_eq!(s3_client(cluster).get("/marked/deleted").ok().text(), "deleted");
}

/// Checks that the stored item of 60,000 bytes is still charged to its quota.
fn check_trash_charge(cluster: &Cluster) {
    // Together they exceed twice the limit, so there is no grace period.
    let file = cluster.scratch("new");
    make_file(&file, 30_000, 1);
    cluster.ok(&["quota", "set", "--bytes", "40000", "/tree/charged"]);
    cluster.ok(&["put", text(&file), "/tree/charged/new"]);

    cluster.wait_for("the item displaced", |_| !is_in_trash(cluster, "/tree/charged/displaced"));
    assert!(is_in_trash(cluster, "/team/gone"));
}

/// Checks that the stored tiers of a chunk follow its file's mtime.
fn check_aging(cluster: &Cluster, point: &Path) {
    fs::File::open(point.join("tree/aging/aged")).unwrap().set_modified(SystemTime::now()).unwrap();
    wait_for_replicas(cluster, &["/tree/aging/aged"], &["ssd"; 3]);
}

fn check_3906967(cluster: &Cluster, point: &Path) {
    check_changed_settings(cluster, &SETTINGS);
    check_state(cluster, point);
    check_objects(cluster);
    check_state_of_0_2(cluster);
    check_state_of_0_3(cluster, "f61e77a4ca6820670f064ece4e36a669-1");
    check_state_of_0_4(cluster);
}

#[test(smoke)]
fn the_stored_cluster_of_3906967_opens_whole() {
    if !can_open() {
        return;
    }
    let (cluster, point) = open("3906967");
    check_3906967(&cluster, &point);
    use_features_of_0_4(&cluster, &point);

    cluster.wait_for("all namenodes", all_reachable);
    finalize(&cluster);
    check_state_of_0_4(&cluster);
    check_removed_names(&cluster, &point);
    check_trash_charge(&cluster);
    check_aging(&cluster, &point);

    check_parity(&cluster, &point, "dn3");
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

/// Checks what `make.sh` stores since version 0.5.0.
fn check_state_of_0_5(cluster: &Cluster) {
    for (line, cause) in [
        ("snapshot rm /locked/below safe", "is locked until"),
        ("mv /locked /moved", "locked snapshot"),
        ("snapshot schedule /scheduled --off", "locks its snapshots"),
    ] {
        let refusal = cluster.fails(&Vec::from_iter(line.split(' ')));
        assert!(refusal.contains(cause), "{line}: {refusal}");
    }

    let limited = s3_client_with(cluster, "s3-limited-key");
    assert_eq!(limited.get("/bucket/a/b.txt").ok().text(), "hello");
    assert_eq!(limited.get("/marked/overwritten").status, 403);
    assert_eq!(limited.send("PUT", "/bucket/new", &[], b"").status, 403);
}

/// Restores a removed tree with its quota, its schedule and its empty file.
fn check_removed_tree(cluster: &Cluster, point: &Path) {
    cluster.ok(&["trash", "restore", "/whole"]);

    assert_eq!(fs::read_to_string(point.join("whole/limited/new")).unwrap(), "new 0\n".repeat(100));
    assert_eq!(fs::read(point.join("whole/empty")).unwrap(), b"");
    check_line(cluster, &["quota", "ls"], &["88", "/whole/limited"]);
    check_line(cluster, &["snapshot", "schedule"], &["/whole/limited", "9"]);
}

/// Uses the directory that was revoked from a silent mount, before and after the end of that mount's session.
fn check_revoked_session(cluster: &Cluster, point: &Path) {
    let silent = Path::new("/mnt/silent");
    fs::rename(point.join("revoked/other"), point.join("revoked/renamed")).unwrap();

    cluster.ok(&["sessions", "end", &cluster.session_of(silent)["session"].to_string()]);
    cluster.wait_for("the end of the session", |_| cluster.session_of(silent).is_null());

    cluster.ok(&["stat", "/revoked/f", "/revoked/renamed"]);
    cluster.ok(&["rm", "-r", "/revoked"]);
}

fn check_77ca5ea(cluster: &Cluster, point: &Path) {
    check_changed_settings(cluster, &SETTINGS);
    check_state(cluster, point);
    check_objects(cluster);
    check_state_of_0_2(cluster);
    check_state_of_0_3(cluster, "b2e8beec7863e014502e94370caeae82-1");
    check_state_of_0_4(cluster);
    check_state_of_0_5(cluster);
}

#[test]
fn the_stored_cluster_of_77ca5ea_opens_whole() {
    if !can_open() {
        return;
    }
    let (cluster, point) = open("77ca5ea");
    check_77ca5ea(&cluster, &point);
    cluster.ok(&["snapshot", "lock", "/snap", "first", "--for", "1h"]);

    cluster.wait_for("all namenodes", all_reachable);
    finalize(&cluster);
    check_state_of_0_5(&cluster);
    check_removed_names(&cluster, &point);
    check_removed_tree(&cluster, &point);
    check_revoked_session(&cluster, &point);

    check_parity(&cluster, &point, "dn2");
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

/// Checks what `make.sh` stores since version 0.6.0.
fn check_state_of_0_6(cluster: &Cluster) {
    check_line(cluster, &["quota", "get", "--user", "1000"], &["7.0", "GiB", "ok"]);
    check_line(cluster, &["quota", "get", "--group", "100"], &["4711", "ok"]);
    check_line(cluster, &["quota", "get", "--user", "4400"], &["300%", "over"]);
    check_line(cluster, &["quota", "ls", "--owners"], &["9.0", "GiB", "default"]);
}

fn check_1ccd2ee(cluster: &Cluster, point: &Path) {
    check_changed_settings(cluster, &SETTINGS);
    check_state(cluster, point);
    check_objects(cluster);
    check_state_of_0_2(cluster);
    check_state_of_0_3(cluster, "f847cbeb3d929866f99b66c1fc9cf0c1-1");
    check_state_of_0_4(cluster);
    check_state_of_0_5(cluster);
    check_state_of_0_6(cluster);
}

#[test]
fn the_stored_cluster_of_1ccd2ee_opens_whole() {
    if !can_open() {
        return;
    }
    let (cluster, point) = open("1ccd2ee");
    check_1ccd2ee(&cluster, &point);

    cluster.wait_for("all namenodes", all_reachable);
    finalize(&cluster);
    check_state_of_0_6(&cluster);
    check_removed_names(&cluster, &point);
    check_removed_tree(&cluster, &point);
    check_revoked_session(&cluster, &point);

    check_parity(&cluster, &point, "dn3");
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}
