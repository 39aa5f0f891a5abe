//! State of the data when an unmount returns.

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use cairn_host::mountinfo::mounted_at;
use cairn_mount::MountProcess;
use nix::mount::{MntFlags, MsFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{kill_server, mount, mounted_with, server_of};
use crate::mounts::mapped::Mapping;
use crate::support::one_mount::{can_mount, unmount};
use crate::support::two_mounts::wait_until;
use crate::support::{Cluster, Killed, keep_checking, text};

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn an_unmount_returns_when_everything_is_committed() {
    if !can_mount() || !nix::unistd::geteuid().is_root() {
        eprintln!("skipped: needs root and /dev/fuse");
        return;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
    let parts: [fn(&Cluster, &Path); 8] = [
        nothing_is_lost_by_a_kill_just_after_it,
        a_mount_that_another_namespace_has_is_said,
        a_signal_ends_a_mount_that_another_namespace_has,
        a_signal_stores_the_pages_of_a_mapping,
        a_mount_with_uncommitted_data_stays_mounted,
        a_mount_in_use_goes_lazily,
        a_mount_without_a_process_is_taken_away_and_said,
        a_second_mount_point_keeps_it,
    ];
    for part in parts {
        part(&cluster, tempfile::tempdir().unwrap().path());
    }
}

#[test]
fn a_mount_is_known_by_its_whole_path_and_stops_although_it_has_a_copy() {
    if !can_mount() || !nix::unistd::geteuid().is_root() {
        return eprintln!("skipped: needs root and /dev/fuse");
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let (point, log) = (cluster.scratch("point"), cluster.scratch("log"));
    fs::create_dir(&point).unwrap();
    let mut mount = cluster.command(&["mount", "point"]);
    mount.current_dir(cluster.scratch("")).stderr(File::create(&log).unwrap());
    let mut mount = Killed(mount.spawn().unwrap());
    cluster.wait_for("the mount", |_| {
        fs::read_to_string(&log).unwrap().contains("mount ready")
            && cluster.ok(&["sessions"]).contains(text(&point))
    });
    write_files(&point, "copied");
    let mut holder = copy_mounts();
    kill(Pid::from_raw(mount.0.id() as i32), Signal::SIGTERM).unwrap();
    let (ended, log) = (mount.0.wait().unwrap(), fs::read_to_string(&log).unwrap());
    drop(holder.stdin.take());
    holder.wait().unwrap();
    assert!(ended.success() && !log.contains("still in use"), "{log}");
    assert_eq!(mounted_with(&point), None);
    assert_eq!(cluster.ok(&["ls", "/copied"]).lines().count(), 50);
}

#[test]
fn a_process_that_outlives_its_mount_leaves_the_next_one_in_place() {
    if !can_mount() || !nix::unistd::geteuid().is_root() {
        return eprintln!("skipped: needs root and /dev/fuse");
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let (point, namenode) = (cluster.scratch("point"), Pid::from_raw(cluster.pid("nn1") as i32));
    let mut mount = Killed(cluster.spawn(&["mount", "--mkdir", text(&point)]));
    wait_until("the mount", || mounted_at(&point).is_some());
    let mut file = File::create(point.join("file")).unwrap();
    file.write_all(b"uncommitted").unwrap();
    kill(namenode, Signal::SIGSTOP).unwrap();
    umount2(&point, MntFlags::MNT_FORCE | MntFlags::MNT_DETACH).unwrap();
    drop(file);

    // It gets the device number that has just become free.
    nix::mount::mount(Some("next"), &point, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    kill(Pid::from_raw(mount.0.id() as i32), Signal::SIGTERM).unwrap();
    keep_checking(Duration::from_secs(2), || assert!(mounted_at(&point).is_some()));
    kill(namenode, Signal::SIGCONT).unwrap();
    mount.0.wait().unwrap();
    umount2(&point, MntFlags::empty()).unwrap();
}

#[test]
fn a_mount_that_ends_without_its_cluster_refuses_changes_and_names_the_uncommitted_files() {
    if !can_mount() || !nix::unistd::geteuid().is_root() {
        return eprintln!("skipped: needs root and /dev/fuse");
    }
    let shape = "--namenodes 1 --datanodes 1 --replication 1 --session-lease 600 --garbage-grace 600";
    let cluster = Cluster::up(&Vec::from_iter(shape.split(' ')));
    let namenode = Pid::from_raw(cluster.pid("nn1") as i32);
    for (name, is_shutdown) in [("waits", true), ("given-up", false)] {
        let (point, log) = (cluster.scratch(name), cluster.scratch("log"));
        let mut mount = cluster.command(&["mount", "--mkdir", text(&point)]);
        let mut mount = Killed(mount.stderr(File::create(&log).unwrap()).spawn().unwrap());
        let server = Pid::from_raw(mount.0.id() as i32);
        let has_logged = |event: &str, path: &Path| {
            fs::read_to_string(&log)
                .unwrap()
                .lines()
                .any(|line| line.contains(event) && line.contains(text(path)))
        };
        wait_until("the mount", || has_logged("mount ready", &point));
        let dir = point.join(name);
        fs::create_dir(&dir).unwrap();
        write_files(&dir, "new");
        let (new, last) = (File::open(dir.join("new")).unwrap(), dir.join("new/last"));
        new.sync_all().unwrap();
        kill(namenode, Signal::SIGSTOP).unwrap();
        // A path that begins within a delegated directory needs no answer from the namenode.
        let within = |name| format!("/proc/self/fd/{}/{name}", new.as_raw_fd());
        fs::write(within("draft"), "late").unwrap();
        fs::rename(within("draft"), within("last")).unwrap();
        drop(new);
        if is_shutdown {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                let mount = mounted_at(&point).unwrap();
                MountProcess::of(&mount).await.unwrap().release(Duration::from_secs(60)).await.unwrap();
                // Without a request, which would count as a use of the mount.
                while MountProcess::of(&mount).await.is_some() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            });
            assert_eq!(fs::create_dir(dir.join("refused")).unwrap_err().kind(), ErrorKind::NotConnected);
        }
        kill(server, Signal::SIGTERM).unwrap();
        wait_until("the file's name", || has_logged("not committed yet", &last));
        kill(server, Signal::SIGINT).unwrap();
        if is_shutdown {
            kill(namenode, Signal::SIGCONT).unwrap();
            assert!(mount.0.wait().unwrap().success());
            assert_eq!(cluster.ok(&["cat", "/waits/new/last"]), "late");
            assert_eq!(fs::write(point.join("below"), "").unwrap_err().kind(), ErrorKind::NotConnected);
            cluster.ok(&["umount", text(&point)]);
        } else {
            assert!(!mount.0.wait().unwrap().success());
            kill(namenode, Signal::SIGCONT).unwrap();
        }
        assert_eq!(has_logged("changes lost", &last), !is_shutdown);
    }
}

/// Returns a link to `cairn` with the name of umount(8)'s helper.
fn helper(cluster: &Cluster) -> PathBuf {
    let path = cluster.scratch("umount.fuse.cairn");
    match symlink(env!("CARGO_BIN_EXE_cairn"), &path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => panic!("{}: {error}", path.display()),
        _ => path,
    }
}

fn umount_helper(cluster: &Cluster, args: &[&str]) -> Output {
    Command::new(helper(cluster)).args(args).output().expect("the helper starts")
}

/// Creates many files in a delegated directory. The mount reports them to the cluster later.
fn write_files(point: &Path, directory: &str) {
    let directory = point.join(directory);
    fs::create_dir(&directory).unwrap();
    (0..50).for_each(|number| fs::write(directory.join(number.to_string()), "kept").unwrap());
}

fn nothing_is_lost_by_a_kill_just_after_it(cluster: &Cluster, point: &Path) {
    let by_helper = |point: &Path| umount_helper(cluster, &[text(point), "-n", "-t", "fuse.cairn"]);
    let by_verb = |point: &Path| cluster.run(&["umount", text(point)]);
    // Without a helper. umount(8) calls statfs on the mount before it unmounts.
    let by_itself = |point: &Path| Command::new("umount").arg("-i").arg(point).output().unwrap();
    type Unmount<'a> = &'a dyn Fn(&Path) -> Output;
    let ways: [(&str, Unmount); 3] = [("helper", &by_helper), ("verb", &by_verb), ("itself", &by_itself)];
    for (name, way) in ways {
        mount(cluster, point, "rw");
        let server = server_of(point).expect("somebody serves it");
        write_files(point, name);
        let output = way(point);
        assert!(output.status.success(), "{name}: {output:?}");
        let may_go_on = name == "itself";
        assert!(server_of(point).is_none() || may_go_on, "{name}: the process had not ended: {output:?}");
        // The process may have ended already.
        let _ = kill(server, Signal::SIGKILL);
        assert_eq!(cluster.ok(&["ls", &format!("/{name}")]).lines().count(), 50, "{name}");
        assert_eq!(mounted_with(point), None);
    }
}

/// Whether an unmount has said that another mount namespace still has the mount.
fn is_copied(output: &Output) -> bool {
    String::from_utf8_lossy(&output.stderr).contains("still used in another mount namespace")
}

/// Starts a process with a mount namespace of its own. It ends with its standard input.
fn copy_mounts() -> Child {
    let mut holder = Command::new("unshare")
        .args(["--mount", "sh", "-c", "echo; read line"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("unshare");
    holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    holder
}

fn a_mount_that_another_namespace_has_is_said(cluster: &Cluster, point: &Path) {
    mount(cluster, point, "rw");
    write_files(point, "copied");
    let mut holder = copy_mounts();
    let output = cluster.run(&["umount", text(point)]);
    assert!(output.status.success() && is_copied(&output), "{output:?}");
    assert_eq!(mounted_with(point), None);
    kill_server(point);
    assert_eq!(cluster.ok(&["ls", "/copied"]).lines().count(), 50);
    drop(holder.stdin.take());
    holder.wait().unwrap();
}

fn a_signal_ends_a_mount_that_another_namespace_has(cluster: &Cluster, point: &Path) {
    mount(cluster, point, "rw");
    write_files(point, "stopped");
    let mut holder = copy_mounts();
    kill(server_of(point).expect("somebody serves it"), Signal::SIGTERM).unwrap();
    cluster.wait_for("the end of the mount's process", |_| server_of(point).is_none());
    assert_eq!(cluster.ok(&["ls", "/stopped"]).lines().count(), 50);
    drop(holder.stdin.take());
    holder.wait().unwrap();
}

fn a_signal_stores_the_pages_of_a_mapping(cluster: &Cluster, point: &Path) {
    mount(cluster, point, "rw");
    let mut mapping = Mapping::of(&File::create_new(point.join("mapped")).unwrap(), 4);
    mapping.write(0, b"kept");
    kill(server_of(point).expect("somebody serves it"), Signal::SIGTERM).unwrap();
    cluster.wait_for("the end of the mount's process", |_| server_of(point).is_none());
    assert_eq!(cluster.ok(&["cat", "/mapped"]), "kept");
}

fn a_mount_with_uncommitted_data_stays_mounted(cluster: &Cluster, point: &Path) {
    mount(cluster, point, "rw");
    let namenode = Pid::from_raw(cluster.pid("nn1") as i32);
    write_files(point, "hung");
    kill(namenode, Signal::SIGSTOP).unwrap();
    // In a delegated directory, this needs no answer from the namenode.
    fs::create_dir(point.join("hung/last")).unwrap();
    let printed = cluster.run(&["umount", "--timeout", "1", text(point)]);
    let still = mounted_with(point);
    kill(namenode, Signal::SIGCONT).unwrap();
    let printed = (printed.status.code(), String::from_utf8_lossy(&printed.stderr).into_owned());
    assert!(printed.0 == Some(1) && printed.1.contains("still mounted"), "{printed:?}");
    assert!(still.is_some());
    unmount(cluster, point);
    assert_eq!(cluster.ok(&["ls", "-d", "/hung/last"]), "/hung/last\n");
}

fn a_mount_in_use_goes_lazily(cluster: &Cluster, point: &Path) {
    mount(cluster, point, "rw");
    let mut open = File::create(point.join("open")).unwrap();
    assert!(cluster.fails(&["umount", text(point)]).contains("files are open in it"));
    let refused = umount_helper(cluster, &[text(point)]);
    assert_eq!(refused.status.code(), Some(32), "{refused:?}");
    let read_only = umount_helper(cluster, &[text(point), "-r"]);
    // A file that is open for writing prevents a read-only remount, too.
    assert_eq!(read_only.status.code(), Some(32), "{read_only:?}");
    assert!(umount_helper(cluster, &[text(point), "-l"]).status.success());
    assert_eq!(mounted_with(point), None);
    open.write_all(b"later").unwrap();
    open.sync_all().unwrap();
    drop(open);
    assert_eq!(cluster.ok(&["cat", "/open"]), "later");
}

fn a_mount_without_a_process_is_taken_away_and_said(cluster: &Cluster, point: &Path) {
    mount(cluster, point, "rw");
    kill_server(point);
    super::wait_until("the mount to be dead", || {
        fs::read_dir(point).is_err_and(|error| error.raw_os_error() == Some(libc::ENOTCONN))
    });
    let output = umount_helper(cluster, &[text(point)]);
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("had ended before"), "{output:?}");
    assert_eq!(mounted_with(point), None);
}

fn a_second_mount_point_keeps_it(cluster: &Cluster, point: &Path) {
    let second = tempfile::tempdir().unwrap();
    mount(cluster, point, "rw");
    assert!(Command::new("mount").arg("--bind").arg(point).arg(second.path()).status().unwrap().success());
    write_files(point, "shared");
    unmount(cluster, point);
    assert_eq!(fs::read_dir(second.path().join("shared")).unwrap().count(), 50);
    unmount(cluster, second.path());
    assert_eq!(mounted_with(second.path()), None);
}
