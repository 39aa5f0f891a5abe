//! The successor of a mount's process needs no file of that mount, nor the directory in which it was started.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::one_mount::{can_mount, unmount};
use crate::support::two_mounts::{MountPoint, detach, wait_until};
use crate::support::{Cluster, copy_program, text};

/// A mount that was started with a relative `--config` from a directory that is gone, and with libraries and home in itself.
struct Mounted {
    cluster: Cluster,
    point: MountPoint,
}

impl Mounted {
    fn up() -> Option<Mounted> {
        let point = can_mount().then(MountPoint::new)?;
        let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1"]);
        let [start, libraries, config] =
            ["start", "libraries", "mount.toml"].map(|name| cluster.scratch(name));
        fs::create_dir(&start).unwrap();
        symlink(point.join("lib"), &libraries).unwrap();
        fs::copy(cluster.dir().join("cairn.toml"), config).unwrap();
        let mut mount = cluster.command(&["mount", "--daemon", "--config", "../mount.toml", text(&point)]);
        mount.current_dir(&start).env("LD_LIBRARY_PATH", libraries).env("HOME", point.join("home"));
        assert!(mount.status().unwrap().success());
        fs::remove_dir(start).unwrap();
        Some(Mounted { cluster, point })
    }

    /// Returns the processes of the mount that have a session.
    fn servers(&self) -> Vec<i32> {
        let pid = |word: &str| word.strip_prefix("cairn-mount@")?.rsplit(':').next()?.parse().ok();
        self.cluster.ok(&["sessions", "--json"]).split(['"', ' ']).filter_map(pid).collect()
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["-f", "-l", "-c", "-i", text(&self.point)]).output();
        detach(&self.point);
    }
}

#[test]
fn a_successor_starts_without_its_mount_and_without_the_first_directory() {
    let Some(mounted) = Mounted::up() else { return };
    wait_until("the session of the mount", || !mounted.servers().is_empty());
    let first = mounted.servers()[0];
    kill(Pid::from_raw(first), Signal::SIGKILL).unwrap();
    wait_until("a successor", || mounted.servers().iter().any(|&server| server != first));
    wait_until("a mount that serves", || fs::read_dir(&*mounted.point).is_ok());
}

#[test]
fn a_restart_that_needs_a_file_of_the_mount_is_refused() {
    let Some(Mounted { cluster, point }) = &Mounted::up() else { return };
    let restart = ["mount", "--restart", text(point)];
    cluster.ok(&restart);

    copy_program(&point.join("cairn"));
    let output = cluster.command_of(&point.join("cairn"), &restart).output().unwrap();
    let says_why = String::from_utf8_lossy(&output.stderr).contains("cairn is in the mount itself");
    assert!(says_why && !output.status.success(), "{output:?}");

    let config = cluster.scratch("mount.toml");
    fs::copy(&config, point.join("shared.toml")).unwrap();
    fs::remove_file(&config).unwrap();
    symlink(point.join("shared.toml"), config).unwrap();
    let refusal = cluster.fails(&restart);
    assert!(refusal.contains("mount.toml is in the mount itself"), "{refusal}");

    fs::write(point.join("later"), "served").unwrap();
    unmount(cluster, point);
    assert_eq!(cluster.ok(&["cat", "/later"]), "served");
}
