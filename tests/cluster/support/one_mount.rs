//! A cluster with one mount on this machine.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};

use crate::support::prerequisites::{is_installed, missing};
use crate::support::{Cluster, text};

/// Returns whether this user can mount, and reports what is [`missing`] if not.
pub fn can_mount() -> bool {
    if let Err(error) = OpenOptions::new().read(true).write(true).open("/dev/fuse") {
        missing(&format!("/dev/fuse cannot be opened: {error}"));
        return false;
    }
    nix::unistd::geteuid().is_root() || is_installed("fusermount3")
}

/// Starts a cluster with a mount. Returns both.
pub fn mounted() -> Option<(Cluster, PathBuf)> {
    mounted_with(&[])
}

/// Like [`mounted`], with the nodes of [`Cluster::for_failover`].
pub fn mounted_for_failover() -> Option<(Cluster, PathBuf)> {
    mounted_with(&["--namenodes", "3", "--dead-after", "3"])
}

/// Like [`mounted`], with more arguments for `cairn cluster up`.
pub fn mounted_with(args: &[&str]) -> Option<(Cluster, PathBuf)> {
    if !can_mount() {
        return None;
    }
    let point = tempfile::tempdir().expect("a mount point").keep();
    let cluster = Cluster::up(&[args, &["--datanodes", "4", "--mount", text(&point)]].concat());
    Some((cluster, point))
}

/// Runs `cairn umount`, which must succeed.
#[track_caller]
pub fn unmount(cluster: &Cluster, point: &Path) {
    let output = cluster.run(&["umount", text(point)]);
    assert!(output.status.success(), "{output:?}");
}
