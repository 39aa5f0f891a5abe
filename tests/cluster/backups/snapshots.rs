//! Snapshots of directories keep their content, through the command line and a mount.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::isolation::become_cluster_root;
use crate::support::one_mount::mounted_for_failover;
use crate::support::two_mounts::TwoMounts;
use crate::support::{Cluster, digest, digests, keep_checking, make_file, make_tree, text};

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

fn is_read_only<T: std::fmt::Debug>(result: io::Result<T>) -> bool {
    result.unwrap_err().raw_os_error() == Some(libc::EROFS)
}

fn replace(path: &Path, content: &[u8]) {
    let fresh = path.with_extension("fresh");
    fs::write(&fresh, content).unwrap();
    fs::rename(&fresh, path).unwrap();
}

/// Waits until no bytes are kept by snapshots.
fn wait_released(cluster: &Cluster) {
    let began = Instant::now();
    loop {
        let df = json(&cluster.ok(&["df", "--json"]));
        if df["kept_bytes"] == 0 {
            return;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "{df}\n{}", cluster.logs());
        std::thread::sleep(Duration::from_millis(300));
    }
}

#[test]
fn a_snapshot_stays_what_it_was() {
    become_cluster_root();
    let Some((cluster, mount)) = mounted_for_failover() else { return };
    let dir = mount.join("dir");
    fs::create_dir(&dir).unwrap();
    make_tree(&dir, 120, 60_000, 5);
    make_file(&dir.join("large"), 3 << 20, 6);
    make_file(&dir.join("appended"), 100_000, 7);
    make_file(&dir.join("cut"), 100_000, 8);
    fs::hard_link(dir.join("cut"), dir.join("linked")).unwrap();
    symlink("large", dir.join("link")).unwrap();
    // The snapshot must contain all changes so far. The syncs guarantee that they have reached the cluster.
    File::open(&dir).unwrap().sync_all().unwrap();
    nix::unistd::sync();
    let expected = digests(&dir);
    let before = cluster.scratch("before");
    cluster.ok(&["get", "/dir", text(&before)]);
    assert_eq!(cluster.ok(&["snapshot", "create", "/dir", "one"]), "/dir/.snapshot/one\n");

    // All kinds of changes to files.
    let large = OpenOptions::new().write(true).open(dir.join("large")).unwrap();
    large.write_all_at(&[1; 100_000], 1 << 20).unwrap();
    large.sync_all().unwrap();
    drop(large);
    OpenOptions::new().append(true).open(dir.join("appended")).unwrap().write_all(&[2; 5000]).unwrap();
    OpenOptions::new().write(true).open(dir.join("cut")).unwrap().set_len(10).unwrap();
    replace(&dir.join("d00/e0/f00000"), b"replaced");
    fs::remove_file(dir.join("d01/e1/f00001")).unwrap();
    fs::rename(dir.join("d02"), dir.join("moved")).unwrap();
    fs::rename(dir.join("d03"), mount.join("out")).unwrap();
    fs::write(dir.join("new"), "new").unwrap();
    fs::remove_dir_all(dir.join("d04")).unwrap();
    nix::unistd::sync();

    let inside = dir.join(".snapshot/one");
    assert_eq!(digests(&inside), expected);
    assert_eq!(fs::read_link(inside.join("link")).unwrap(), Path::new("large"));
    assert_eq!(fs::metadata(inside.join("linked")).unwrap().nlink(), 2);
    assert!(fs::read_dir(&dir).unwrap().all(|entry| entry.unwrap().file_name() != ".snapshot"));
    let names: Vec<_> =
        fs::read_dir(dir.join(".snapshot")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["one"]);
    // An unchanged file has the same inode number in all snapshots, so that a backup program recognizes it.
    cluster.ok(&["snapshot", "create", "/dir", "two"]);
    let numbers = |name: &str| {
        ["one", "two"].map(|seen| fs::metadata(dir.join(".snapshot").join(seen).join(name)).unwrap().ino())
    };
    let [one, two] = numbers("d05");
    assert_eq!(one, two);
    let [one, two] = numbers("large");
    assert_ne!(one, two, "it was changed: `diff` must not take both for one file");
    cluster.ok(&["snapshot", "rm", "/dir", "two"]);
    cluster.kill(&cluster.leader());
    let taken = cluster.scratch("taken");
    cluster.ok(&["get", "/dir/.snapshot/one", text(&taken)]);
    assert_eq!(digests(&taken), digests(&before));
    assert_eq!(cluster.ok(&["ls", "/dir/.snapshot"]), "one\n");

    // A snapshot is read-only.
    assert!(is_read_only(fs::write(inside.join("x"), "x")));
    assert!(is_read_only(OpenOptions::new().write(true).open(inside.join("large"))));
    assert!(is_read_only(fs::remove_file(inside.join("large"))));
    assert!(is_read_only(fs::create_dir(dir.join(".snapshot/two"))));
    assert!(is_read_only(fs::rename(inside.join("large"), dir.join("large2"))));
    assert!(is_read_only(fs::set_permissions(inside.join("large"), fs::Permissions::from_mode(0o777))));
    assert!(fs::create_dir(dir.join(".snapshot")).is_err());
    assert!(fs::create_dir(mount.join("out/.snapshot")).is_err());
    assert!(cluster.fails(&["rm", "/dir/.snapshot/one/large"]).contains("read-only"));
    assert!(cluster.fails(&["mkdir", "/dir/.snapshot/one/x"]).contains("read-only"));
    assert!(cluster.fails(&["mv", "/dir", "/elsewhere"]).contains("has snapshots"));
    assert_eq!(digests(&inside), expected);

    // A mount may delay changes of names in a delegated directory. The comparison recalls them.
    let diff = cluster.ok(&["snapshot", "diff", "/dir", "one"]);
    for line in [
        "M .",
        "M ./large",
        "M ./appended",
        "M ./cut",
        "- ./d01/e1/f00001",
        "- ./d03",
        "- ./d04",
        "R ./d02 -> ./moved",
        "+ ./new",
    ] {
        assert!(diff.lines().any(|found| found == line), "{line} is missing in\n{diff}");
    }
    assert!(!diff.contains("./link\n") && !diff.contains("d05"), "{diff}");

    cluster.ok(&["snapshot", "restore", "-q", "--delete", "/dir", "one"]);
    let restored = cluster.scratch("restored");
    cluster.ok(&["get", "/dir", text(&restored)]);
    assert_eq!(digests(&restored), digests(&before));
    assert_eq!(json(&cluster.ok(&["stat", "/dir/linked", "--json"]))[0]["links"], 2);
    assert!(cluster.ok(&["fsck"]).contains("HEALTHY"));

    // Space used only by the snapshot is freed.
    cluster.ok(&["snapshot", "rm", "/dir", "one"]);
    assert!(cluster.fails(&["ls", "/dir/.snapshot"]).contains("no such file"));
    cluster.ok(&["rm", "-r", "--skip-trash", "/dir"]);
    wait_released(&cluster);
    assert!(cluster.ok(&["fsck"]).contains("HEALTHY"));
}

#[test(smoke)]
fn snapshots_are_made_listed_and_given_up() {
    let cluster = Cluster::for_failover();
    let (one, two) = (cluster.scratch("one"), cluster.scratch("two"));
    make_file(&one, 200_000, 1);
    make_file(&two, 300_000, 2);
    cluster.ok(&["mkdir", "-p", "/d/sub"]);
    cluster.ok(&["put", text(&one), "/d/sub/f"]);
    cluster.ok(&["snapshot", "create", "/d", "first"]);
    cluster.ok(&["put", "-f", text(&two), "/d/sub/f"]);
    let unnamed = json(&cluster.ok(&["snapshot", "create", "/d", "--json"]));
    let name = unnamed["name"].as_str().expect("a name").to_owned();
    assert!(name.starts_with("s20") && name.len() == "s20261126-211500.123".len(), "{name}");
    cluster.ok(&["rm", "/d/sub/f"]);
    assert!(cluster.fails(&["snapshot", "create", "/d", "first"]).contains("file exists"));
    assert!(cluster.fails(&["snapshot", "diff", "/d", "no"]).contains("snapshot ls"));
    assert!(cluster.fails(&["rm", "-r", "/d"]).contains("has snapshots"));
    cluster.ok(&["mkdir", "-p", "/d/sub"]);

    let fetched = |name: &str| {
        let to = cluster.scratch(&format!("fetched-{name}"));
        cluster.ok(&["get", &format!("/d/.snapshot/{name}/sub/f"), text(&to)]);
        digest(&to)
    };
    assert_eq!((fetched("first"), fetched(&name)), (digest(&one), digest(&two)));
    let listed = json(&cluster.ok(&["snapshot", "ls", "--json"]));
    let names: Vec<_> = listed.as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["first", name.as_str()]);
    assert!(cluster.ok(&["snapshot", "ls", "/d"]).contains("first"));
    assert_eq!(cluster.ok(&["snapshot", "diff", "/d", "first", &name]), "M ./sub/f\n");

    // The older snapshot stays after the removal of the younger one, under a new leader and after a restart.
    cluster.kill(&cluster.leader());
    cluster.ok(&["snapshot", "rm", "/d", &name]);
    cluster.cluster_verb(&["down"]);
    cluster.cluster_verb(&["up"]);
    // Two rounds of the task that releases what the removed snapshot kept.
    keep_checking(Duration::from_secs(4), || {
        fs::remove_file(cluster.scratch("fetched-first")).unwrap();
        assert_eq!(fetched("first"), digest(&one));
    });
    cluster.ok(&["snapshot", "restore", "-q", "/d", "first", "sub/f"]);
    let back = cluster.scratch("back");
    cluster.ok(&["get", "/d/sub/f", text(&back)]);
    assert_eq!(digest(&back), digest(&one));
    cluster.ok(&["snapshot", "rm", "/d", "first"]);
    wait_released(&cluster);
    cluster.ok(&["rm", "-r", "/d"]);
    assert!(cluster.ok(&["fsck"]).contains("HEALTHY"));
}

#[test]
fn snapshot_times_lists_names_with_a_time_that_lead_to_their_snapshots() {
    let Some(mounts) = TwoMounts::up_with("60", "snapshot_times") else { return };
    mounts.cluster.ok(&["mkdir", "/top"]);
    mounts.cluster.ok(&["touch", "/top/file"]);
    mounts.cluster.ok(&["snapshot", "create", "/top", "before"]);
    let listed = |mount: &Path| fs::read_dir(mount.join("top/.snapshot")).unwrap().next().unwrap().unwrap();
    assert_eq!(listed(&mounts.first).file_name(), "before");

    let timed = listed(&mounts.second);
    assert!(timed.file_name().to_string_lossy().starts_with("before_UTC-20"), "{timed:?}");
    // The first lookup takes the listed name out of the kernel's cache.
    assert_eq!(fs::read(mounts.second.join("top/.snapshot/before/file")).unwrap(), b"");
    assert_eq!(fs::read(timed.path().join("file")).unwrap(), b"");
}

#[test]
fn a_restore_neither_removes_nor_opens_what_was_created_since() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    cluster.ok(&["mkdir", "-p", "/d/was", "/d/closed/below", "/d/idle"]);
    cluster.ok(&["chmod", "-R", "755", "/d"]);
    cluster.ok(&["snapshot", "create", "/d", "then"]);
    cluster.ok(&["rm", "-r", "/d/was"]);
    cluster.ok(&["chmod", "700", "/d/closed", "/d/idle"]);
    cluster.ok(&["touch", "/d/was", "/d/closed/below/secret"]);
    let modes = || cluster.ok(&["stat", "-c", "%a", "/d/closed", "/d/idle"]);

    let printed = cluster.fails(&["snapshot", "restore", "-q", "/d", "then"]);
    assert!(printed.contains("was a directory") && printed.contains("mode is not restored"), "{printed}");
    assert_eq!(cluster.ok(&["cat", "/d/was", "/d/closed/below/secret"]), "");
    assert_eq!(modes(), "700\n755\n");

    cluster.ok(&["snapshot", "restore", "-q", "--delete", "/d", "then"]);
    assert_eq!(modes(), "755\n755\n");
    assert_eq!(cluster.ok(&["find", "/d", "-type", "f"]), "");
}

#[test]
fn a_restore_succeeds_if_its_result_fits_into_the_quota() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let local = cluster.scratch("f");
    fs::write(&local, "x".repeat(700)).unwrap();
    cluster.ok(&["mkdir", "-p", "/d/a", "/d/z"]);
    cluster.ok(&["quota", "set", "/d", "--bytes", "1000"]);
    cluster.ok(&["put", text(&local), "/d/a/f"]);
    cluster.ok(&["snapshot", "create", "/d", "s"]);
    cluster.ok(&["mv", "/d/a/f", "/d/z/f"]);
    let printed = cluster.fails(&["snapshot", "restore", "/d", "s"]);
    assert_eq!(printed.matches("quota exceeded").count(), 1, "{printed}");

    cluster.ok(&["snapshot", "restore", "--delete", "/d", "s", "a", "z"]);
    assert_eq!(cluster.ok(&["find", "/d", "-type", "f"]), "/d/a/f\n");
    assert_eq!(cluster.ok(&["cat", "/d/a/f"]), "x".repeat(700));
    assert!(cluster.fails(&["rm", "-r", "--skip-trash", "/d"]).contains("deleted permanently"));
}

/// One write to a log.
const LINE: &str = "a synced line\n";

/// Creates `/top/db/log` through the second mount, to which only `db` is delegated.
pub fn delegated_log(mounts: &TwoMounts) -> File {
    mounts.cluster.ok(&["mkdir", "/top"]);
    fs::create_dir(mounts.second.join("top/db")).unwrap();
    OpenOptions::new().append(true).create(true).open(mounts.second.join("top/db/log")).unwrap()
}

/// Appends lines and syncs each, so that only the datanodes know of the last ones. Returns them.
pub fn sync_lines(log: &mut File, count: usize) -> String {
    for _ in 0..count {
        log.write_all(LINE.as_bytes()).unwrap();
        log.sync_data().unwrap();
    }
    LINE.repeat(count)
}

#[test]
fn a_snapshot_has_what_a_killed_mount_had_synced_further_down() {
    let Some(mounts) = TwoMounts::up("5") else { return };
    let mut log = delegated_log(&mounts);
    let synced = sync_lines(&mut log, 50);
    mounts.signal(libc::SIGKILL);
    mounts.cluster.ok(&["snapshot", "create", "/top", "s"]);
    assert_eq!(mounts.cluster.ok(&["cat", "/top/.snapshot/s/db/log"]), synced);
}

#[test]
fn a_stopped_mount_holds_up_only_the_snapshots_and_backups_that_have_its_directories() {
    let Some(mounts) = TwoMounts::for_failover("60") else { return };
    let cluster = &mounts.cluster;
    let (leader, impatient) = (cluster.leader(), cluster.config_with_timeout(5));
    let refusal = |args: &[&str]| cluster.fails(&[&["--config", text(&impatient)], args].concat());
    cluster.ok(&["mkdir", "/other"]);
    let synced = sync_lines(&mut delegated_log(&mounts), 50);
    mounts.signal(libc::SIGSTOP);
    cluster.ok(&["snapshot", "create", "/other", "s"]);
    let backup = cluster.scratch("backup");
    let back_up = ["metadata", "backup", text(&backup)];
    // A backup that has timed out is not in the way of the next one.
    for args in [&["snapshot", "create", "/", "never"][..], &back_up, &back_up] {
        let why = refusal(args);
        assert!(why.contains("may have synced writes"), "{why}");
    }

    // The next leader needs to know nothing of the request.
    let mut waiting = cluster.spawn(&["snapshot", "create", "/top", "s"]);
    cluster.kill(&leader);
    cluster.ok(&["snapshot", "create", "/other", "later"]);
    assert_eq!(waiting.try_wait().unwrap(), None);
    mounts.signal(libc::SIGCONT);
    assert!(waiting.wait().unwrap().success(), "{}", cluster.logs());
    assert_eq!(cluster.ok(&["cat", "/top/.snapshot/s/db/log"]), synced);

    mounts.signal(libc::SIGSTOP);
    let why = refusal(&["ls", "/top/db"]);
    assert!(why.contains("delegated"), "the mount keeps its delegation: {why}");
}

#[test]
fn a_mount_that_keeps_syncing_and_making_directories_lets_snapshots_through() {
    let Some(mounts) = TwoMounts::up("60") else { return };
    let mut log = delegated_log(&mounts);
    let synced = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let snapshots = scope.spawn(|| {
            for name in ["a", "b", "c", "d"] {
                let before = synced.load(Ordering::SeqCst);
                mounts.cluster.ok(&["snapshot", "create", "/top", name]);
                let found = mounts.cluster.ok(&["cat", &format!("/top/.snapshot/{name}/db/log")]);
                assert!(found.len() >= before, "{} of {before} bytes", found.len());
            }
        });
        for number in (0..).take_while(|_| !snapshots.is_finished()) {
            fs::create_dir(mounts.second.join(format!("top/{number}"))).unwrap();
            synced.fetch_add(sync_lines(&mut log, 5).len(), Ordering::SeqCst);
        }
    });
}
