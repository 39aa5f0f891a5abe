//! Quotas of directories, through the command line and a mount.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::statvfs::statvfs;
use serde_json::Value;

use crate::support::http_client::{metrics, servers};
use crate::support::one_mount::mounted;
use crate::support::two_mounts::{TwoMounts, wait_until};
use crate::support::{Cluster, Killed, make_file, text};

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

fn is_over_quota(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EDQUOT)
}

#[test]
fn a_quota_holds_across_commands_leaders_and_restarts() {
    let cluster = Cluster::for_failover();
    let file = cluster.scratch("file");
    make_file(&file, 300_000, 1);
    cluster.ok(&["mkdir", "-p", "/team/a/b"]);
    cluster.ok(&["put", text(&file), "/team/a/one"]);
    assert!(cluster.fails(&["quota", "set", "/team"]).contains("a limit is missing"));
    let set = json(&cluster.ok(&["quota", "set", "/team", "--inodes", "5", "--bytes", "1M", "--json"]));
    assert_eq!((&set[0]["names"], &set[0]["bytes"]), (&3.into(), &300_000.into()), "counted as it was");
    cluster.ok(&["put", text(&file), "/team/a/b/two"]);
    cluster.ok(&["cp", "/team/a/one", "/team/three"]);
    let printed = cluster.fails(&["put", text(&file), "/team/four"]);
    assert!(
        printed.contains("/team would have 6 names of at most 5") && printed.contains("quota set"),
        "{printed}"
    );
    cluster.ok(&["rm", "/team/three"]);
    cluster.ok(&["append", text(&file), "/team/a/one"]);
    let printed = cluster.fails(&["append", text(&file), "/team/a/one"]);
    assert!(printed.contains("KiB more than its limit of 1.0 MiB"), "{printed}");
    cluster.ok(&["mkdir", "/elsewhere"]);
    cluster.ok(&["put", text(&file), "/elsewhere/big"]);
    assert!(cluster.fails(&["mv", "/elsewhere/big", "/team/a"]).contains("quota exceeded"));
    cluster.ok(&["stat", "/elsewhere/big"]);
    let before = cluster.ok(&["quota", "get", "/team/a", "/", "--json"]);
    assert_eq!(json(&before)[0]["above"][0]["path"], "/team");
    cluster.kill(&cluster.leader());
    assert_eq!(cluster.ok(&["quota", "get", "/team/a", "/", "--json"]), before);
    assert!(cluster.fails(&["mv", "/elsewhere/big", "/team/a"]).contains("quota exceeded"));
    cluster.cluster_verb(&["down"]);
    cluster.cluster_verb(&["up"]);
    assert_eq!(cluster.ok(&["quota", "get", "/team/a", "/", "--json"]), before);
    assert!(cluster.ok(&["quota", "ls"]).contains("/team"));
    cluster.ok(&["quota", "clear", "/team", "--bytes"]);
    cluster.ok(&["mv", "/elsewhere/big", "/team/a"]);
    cluster.ok(&["quota", "clear", "/team"]);
    assert_eq!(json(&cluster.ok(&["quota", "ls", "--json"])), json("[]"));
}

#[test(smoke)]
fn a_mount_tells_its_programs() {
    let Some((cluster, mount)) = mounted() else { return };
    let team = mount.join("team");
    fs::create_dir(&team).unwrap();
    cluster.ok(&["quota", "set", "/team", "--inodes", "3", "--bytes", "8M"]);
    let space = statvfs(&team).unwrap();
    assert_eq!((space.blocks() * space.fragment_size(), space.files_free()), (8 << 20, 3));

    // A writer that never syncs gets the error at the limit, and keeps what it has written.
    let mut endless = File::create(team.join("one")).unwrap();
    let piece = vec![2; 1 << 20];
    let (written, stopped) = (0..64).find_map(|done| Some((done, endless.write_all(&piece).err()?))).unwrap();
    assert!(is_over_quota(&stopped) && written == 8, "{stopped} after {written} MiB");
    // As SQLite extends its index under a lock.
    endless.lock().unwrap();
    assert!(is_over_quota(&endless.write_all_at(b"x", 9 << 20).unwrap_err()));
    endless.unlock().unwrap();
    endless.sync_all().unwrap();
    assert!(fs::read(team.join("one")).unwrap() == vec![2; 8 << 20]);
    endless.set_len(0).unwrap();
    endless.write_all_at(&vec![3; 8 << 20], 0).unwrap();
    endless.sync_all().unwrap();
    assert_eq!(nix::fcntl::posix_fallocate(&endless, 0, 9 << 20), Err(nix::errno::Errno::EDQUOT));
    drop(endless);
    cluster.ok(&["quota", "set", "/team", "--bytes", "7M"]);
    fs::write(team.join("one"), vec![4; 8 << 20]).expect("a rewrite has the room of the old content");
    assert!(fs::read(team.join("one")).unwrap() == vec![4; 8 << 20]);
    cluster.ok(&["quota", "set", "/team", "--bytes", "8M"]);

    fs::create_dir(team.join("two")).unwrap();
    fs::hard_link(team.join("one"), team.join("two/three")).unwrap();
    assert!(is_over_quota(&File::create(team.join("four")).unwrap_err()));
    assert!(is_over_quota(&fs::hard_link(team.join("one"), team.join("four")).unwrap_err()));
    fs::write(mount.join("outside"), "x").unwrap();
    assert!(is_over_quota(&fs::rename(mount.join("outside"), team.join("four")).unwrap_err()));
    fs::rename(mount.join("outside"), team.join("two/three")).unwrap_err();
    fs::remove_file(team.join("two/three")).unwrap();
    fs::remove_file(team.join("one")).unwrap();
    fs::rename(mount.join("outside"), team.join("four")).unwrap();
    let get: Value = json(&cluster.ok(&["quota", "get", "/team", "--json"]));
    assert_eq!((&get[0]["names"], &get[0]["bytes"]), (&2.into(), &1.into()), "{get}");
    assert!(cluster.ok(&["fsck"]).contains("HEALTHY"));
}

#[test]
fn acknowledged_bytes_outlast_a_first_quota_and_a_restart() {
    let Some((cluster, mount)) = mounted() else { return };
    cluster.ok(&["mkdir", "/team"]);
    let path = mount.join("team/file");
    // In a process of its own: a child of this one would close its copy of the descriptor, which commits the bytes.
    let mut writer = Command::new("dd")
        .args([&format!("of={}", text(&path)), "bs=1000", "conv=fsync"])
        .env("LC_ALL", "C")
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    writer.stdin.as_mut().unwrap().write_all(&[1; 1000]).unwrap();
    wait_until("the write", || fs::metadata(&path).is_ok_and(|file| file.len() == 1000));
    cluster.ok(&["quota", "set", "/team", "--bytes", "10"]);
    cluster.ok(&["mount", "--restart", text(&mount)]);
    let ended = writer.wait_with_output().unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    assert_eq!(cluster.ok(&["cat", "/team/file"]).len(), 1000);
}

/// Writes and closes a file. Returns false if the quota has no room for its name or its bytes.
fn fits(path: &Path, length: usize) -> bool {
    let put = File::create_new(path).and_then(|mut file| {
        file.write_all(&vec![7; length])?;
        Ok(nix::unistd::close(file)?)
    });
    put.inspect_err(|error| assert!(is_over_quota(error), "{}: {error}", path.display())).is_ok()
}

#[test]
fn mounts_work_locally_below_a_quota_and_fill_it_exactly() {
    let Some(mounts) = TwoMounts::for_failover("20") else { return };
    let cluster = &mounts.cluster;
    cluster.ok(&["mkdir", "/team"]);
    cluster.ok(&["quota", "set", "/team", "--inodes", "1000", "--bytes", "260000"]);
    fs::set_permissions(mounts.first.join("team"), PermissionsExt::from_mode(0o2775)).unwrap();
    let own = [mounts.first.join("team/a"), mounts.second.join("team/b")];
    own.iter().for_each(|directory| fs::create_dir(directory).unwrap());
    assert_ne!(fs::metadata(&own[0]).unwrap().mode() & 0o2000, 0);
    let put = |directory: &Path, number: usize| fits(&directory.join(format!("f{number}")), 1000);
    assert!((0..100).all(|number| own.iter().all(|directory| put(directory, number))));
    let creates = "cairn_namenode_mutation_duration_seconds_count{operation=\"create\",result=\"ok\"}";
    let single = metrics(&servers(cluster)[&cluster.leader()]).get(creates).copied().unwrap_or(0.0);
    assert!(single < 20.0, "the leader has made {single} of 200 files one by one");

    // The reservations have to outlast their leader, and each mount has to recall that of the other.
    cluster.kill(&cluster.leader());
    let fill = |directory: &Path| (100..).take_while(|&number| put(directory, number)).count();
    let filled = std::thread::scope(|scope| {
        let other = scope.spawn(|| fill(&own[1]));
        fill(&own[0]) + other.join().unwrap()
    });
    assert_eq!(filled, 60);
    fs::remove_file(own[0].join("f0")).unwrap();
    assert!(fits(&own[1].join("last"), 1000), "the other mount has made room");
    own.iter().for_each(|directory| File::open(directory).unwrap().sync_all().unwrap());
    let usage = json(&cluster.ok(&["quota", "get", "/team", "--json"]));
    assert_eq!(usage[0]["bytes"], 260_000);
}

#[test]
fn fallocate_gives_another_mount_edquot_until_its_own_is_revocable() {
    let Some(mounts) = TwoMounts::up("4") else { return };
    mounts.cluster.ok(&["mkdir", "/team"]);
    mounts.cluster.ok(&["quota", "set", "/team", "--bytes", "1M"]);
    let file = File::create(mounts.second.join("team/claimed")).unwrap();
    nix::fcntl::fallocate(&file, nix::fcntl::FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, 600 << 10).unwrap();
    assert!(fits(&mounts.first.join("team/rest"), 424 << 10));
    assert!(!fits(&mounts.first.join("team/more"), 1));

    // Another process keeps the file open: each command would close a copy, and wait for the stopped mount. That is dropped first.
    let _program = Killed(Command::new("sleep").arg("infinity").stdin(file).spawn().unwrap());
    let stopped = mounts;
    stopped.signal(libc::SIGSTOP);
    stopped.wait_for("a revocable session", || {
        stopped.cluster.session_of(&stopped.second)["state"] == "revocable"
    });
    assert!(fits(&stopped.first.join("team/freed"), 600 << 10));
}
