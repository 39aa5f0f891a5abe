//! What a listing saves a reader of a snapshot, and what it must not hide or grant.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Instant;

use crate::support::http_client::total;
use crate::support::one_mount::can_mount;
use crate::support::raw_connection::use_certificate;
use crate::support::two_mounts::{MountPoint, Mounted, TwoMounts, wait_until};
use crate::support::{Cluster, digests, make_file, text};

const FILES: usize = 200;
const FILE_BYTES: usize = 4096;
/// Time for which a client trusts its leases after a request, in milliseconds. They lapse at most once in this time.
const LEASE_TRUST_MS: usize = 400;
/// Number of queries that one lapse may cost: it can overtake the lookup, the check and the open of a file.
const QUERIES_PER_LAPSE: usize = 3;

/// Writes small files, whose content depends on `seed`.
pub fn make_files(directory: &Path, seed: u64) {
    fs::create_dir_all(directory).unwrap();
    for number in 0..FILES {
        make_file(&directory.join(format!("{number:03}")), FILE_BYTES, seed << 32 | number as u64);
    }
}

/// Runs `read`, and fails if that takes as many requests as a quarter of the files, apart from those for lapsed leases. A slow
/// machine only raises the limit, and never to more than a request for each file.
#[track_caller]
pub fn with_few_requests<T>(cluster: &Cluster, read: impl FnOnce() -> T) -> T {
    let queries = ["stat", "access", "layout", "open_file", "list", "get_xattr"]
        .map(|name| format!("cairn_namenode_query_duration_seconds_count{{operation=\"{name}"));
    let mut series = Vec::from_iter(queries.iter().map(String::as_str));
    series.push("cairn_datanode_read_duration_seconds_count");

    let before = total(cluster, &series);
    let started = Instant::now();
    let result = read();
    let lapses = started.elapsed().as_millis() as usize / LEASE_TRUST_MS;
    let requests = total(cluster, &series) - before;

    let limit = FILES.min(FILES / 4 + lapses * QUERIES_PER_LAPSE);
    assert!(requests < limit, "{requests} requests, with up to {lapses} lapses of the leases");
    result
}

#[test]
fn a_snapshot_takes_few_requests_and_its_name_never_leads_to_an_earlier_one() {
    let Some(mounts) = TwoMounts::up_with("60", "noshortcircuit") else { return };
    let (cluster, snapshot) = (&mounts.cluster, mounts.second.join("d/.snapshot/s"));
    let (old, new, copy) = (cluster.scratch("old"), cluster.scratch("new"), cluster.scratch("copy"));
    make_files(&old, 1);
    make_file(&new, FILE_BYTES, 2);
    cluster.ok(&["put", text(&old), "/d"]);
    cluster.ok(&["snapshot", "create", "/d", "s"]);
    cluster.ok(&["put", "-f", text(&new), "/d/000"]);

    assert_eq!(with_few_requests(cluster, || digests(&snapshot)), digests(&old));
    with_few_requests(cluster, || cluster.ok(&["get", "/d/.snapshot/s", text(&copy)]));
    assert_eq!(digests(&copy), digests(&old));

    let held = fs::File::open(&snapshot).unwrap();
    cluster.ok(&["snapshot", "rm", "/d", "s"]);
    let opened = rustix::fs::openat(&held, "001", rustix::fs::OFlags::RDONLY, rustix::fs::Mode::empty());
    assert!(matches!(opened, Err(rustix::io::Errno::STALE | rustix::io::Errno::NOENT)), "{opened:?}");
    assert_eq!(fs::read(snapshot.join("000")).unwrap_err().kind(), ErrorKind::NotFound);

    // With another snapshot, `.snapshot` stays, and so does the lease on the absence of a name in it.
    cluster.ok(&["snapshot", "create", "/d", "other"]);
    wait_until("the next snapshot", || snapshot.with_file_name("other").exists());
    assert!(!snapshot.exists());
    cluster.ok(&["snapshot", "create", "/d", "s"]);
    assert!(fs::read(snapshot.join("000")).unwrap() == fs::read(&new).unwrap());

    for seed in 3..6 {
        make_file(&new, FILE_BYTES, seed);
        cluster.ok(&["put", "-f", text(&new), "/d/000"]);
        digests(&snapshot);
        cluster.ok(&["snapshot", "rm", "/d", "s"]);
        cluster.ok(&["snapshot", "create", "/d", "s"]);
        assert!(fs::read(snapshot.join("000")).unwrap() == fs::read(&new).unwrap(), "{seed}");
    }
}

#[test]
fn listed_files_of_a_snapshot_are_read_after_compaction_has_moved_them() {
    if !can_mount() {
        return;
    }
    let shape = ["--namenodes", "1", "--datanodes", "1", "--chunk-size", "1M", "--session-lease", "5"];
    let cluster = Cluster::up(&[&shape[..], &["--garbage-grace", "6", "--compact-after", "1"]].concat());
    let (tree, point) = (cluster.scratch("tree"), Mounted(MountPoint::new()));
    make_files(&tree, 1);
    cluster.ok(&["put", text(&tree), "/d"]);

    // These leave the chunk mostly dead, once the snapshot that has them is removed.
    cluster.ok(&["snapshot", "create", "/d", "all"]);
    let gone =
        Vec::from_iter((0..FILES).filter(|number| number % 10 != 0).map(|number| format!("{number:03}")));
    gone.iter().for_each(|name| fs::remove_file(tree.join(name)).unwrap());
    let paths = Vec::from_iter(gone.iter().map(|name| format!("/d/{name}")));
    cluster.ok(&Vec::from_iter(["rm", "-skipTrash"].into_iter().chain(paths.iter().map(String::as_str))));
    cluster.ok(&["snapshot", "create", "/d", "s"]);
    cluster.ok(&["rm", "-skipTrash", "/d/000"]);

    cluster.ok(&["mount", "--daemon", "-o", "noshortcircuit", text(&point.0)]);
    let snapshot = point.0.join("d/.snapshot/s");
    assert_eq!(fs::read_dir(&snapshot).unwrap().count(), FILES / 10);
    cluster.ok(&["snapshot", "rm", "/d", "all"]);
    cluster.wait_for("the end of the old chunk", |status| {
        status["compaction"]["chunks_emptied"].as_u64() > Some(0)
            && status["datanodes"][0]["used"].as_u64() < Some((FILES * FILE_BYTES / 2) as u64)
    });

    assert_eq!(digests(&snapshot), digests(&tree));
}

#[test]
fn a_tenant_reads_ahead_only_what_it_could_read_in_the_snapshot() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--secure", "--no-short-circuit"]);
    let (tree, copy, ca) = (cluster.scratch("tree"), cluster.scratch("copy"), cluster.dir().join("ca"));
    make_files(&tree, 1);
    cluster.ok(&["put", text(&tree), "/d"]);
    cluster.ok(&["chmod", "-R", "755", "/d"]);
    cluster.ok(&["chmod", "600", "/d/020"]);
    cluster.ok(&["snapshot", "create", "/d", "s"]);
    cluster.ok(&["chmod", "644", "/d/020"]);
    let user = ["--uid", "61000", "--gid", "61000", "--subdir", "/d"];
    cluster.ok(&[&["ca", "user", "anna", "--ca", text(&ca)][..], &user].concat());
    use_certificate(Some(ca.join("users/client")));

    let mut get = cluster.command(&["get", "/d/.snapshot/s", text(&copy)]);
    let output =
        with_few_requests(&cluster, || get.env("CAIRN_TLS", ca.join("users/anna")).output().unwrap());
    assert!(String::from_utf8_lossy(&output.stderr).contains("020: permission denied"), "{output:?}");
    fs::remove_file(tree.join("020")).unwrap();
    assert_eq!(digests(&copy), digests(&tree));

    // A datanode counts after it has sent.
    let sent = || total(&cluster, &["cairn_datanode_read_bytes"]);
    wait_until("the count of the reads", || sent() >= (FILES - 1) * FILE_BYTES);
    assert_eq!(sent(), (FILES - 1) * FILE_BYTES);
}
