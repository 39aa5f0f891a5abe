//! Two mounts of one cluster on this machine.

use std::fs::{self, File, OpenOptions};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::one_mount::can_mount;
use crate::support::{Cluster, text};

/// Time after which a test fails if an expected state has not been reached.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// An empty directory for a mount, removed at the end. If something is still mounted there, it stays.
pub struct MountPoint(PathBuf);

impl MountPoint {
    pub fn new() -> MountPoint {
        // Not a `TempDir`, which would delete the content of the mount.
        MountPoint(tempfile::tempdir().expect("a mount point").keep())
    }
}

impl Deref for MountPoint {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Drop for MountPoint {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// Removes a mount, also after a panic.
pub struct Mounted(pub MountPoint);

impl Drop for Mounted {
    fn drop(&mut self) {
        detach(&self.0);
    }
}

/// A cluster with two mounts. The second mount can be killed and stopped.
pub struct TwoMounts {
    pub cluster: Cluster,
    pub first: MountPoint,
    pub second: MountPoint,
    pub serving: Child,
}

impl TwoMounts {
    /// Starts the cluster and both mounts. `lease` is the duration of a session's lease, in seconds. Returns
    /// `None` where mounting is not possible.
    pub fn up(lease: &str) -> Option<TwoMounts> {
        TwoMounts::up_with(lease, "defaults")
    }

    /// Like [`TwoMounts::up`], with these options for the second mount.
    pub fn up_with(lease: &str, options: &str) -> Option<TwoMounts> {
        TwoMounts::up_of("1", lease, options)
    }

    /// Like [`TwoMounts::up`], with three namenodes.
    pub fn for_failover(lease: &str) -> Option<TwoMounts> {
        TwoMounts::up_of("3", lease, "defaults")
    }

    fn up_of(namenodes: &str, lease: &str, options: &str) -> Option<TwoMounts> {
        if !can_mount() {
            return None;
        }
        let (first, second) = (MountPoint::new(), MountPoint::new());
        let shape = ["--namenodes", namenodes, "--datanodes", "3", "--session-lease", lease];
        let cluster = Cluster::up(&[shape.as_slice(), &["--mount", text(&first)]].concat());
        // Not a pipe, which would block the mount once it is full.
        let log = File::create(cluster.dir().join("logs/second-mount.log")).expect("a log");
        let mut mount = cluster.command(&["mount", "-o", options, text(&second)]);
        let serving = mount.stdout(Stdio::null()).stderr(log).spawn().expect("cairn starts");
        let mounts = TwoMounts { cluster, first, second, serving };
        mounts.wait_for("the second mount", || {
            fs::read_to_string("/proc/mounts").is_ok_and(|table| table.contains(text(&mounts.second)))
        });
        Some(mounts)
    }

    #[track_caller]
    pub fn wait_for(&self, what: &str, mut there: impl FnMut() -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !there() {
            assert!(Instant::now() < deadline, "waited in vain for {what}\n{}", self.cluster.logs());
            thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn signal(&self, signal: i32) {
        // SAFETY: the child has not been waited for, so its number is its own.
        assert_eq!(unsafe { libc::kill(self.serving.id() as i32, signal) }, 0);
    }

    /// Waits until the second mount, which was killed, has no threads left and the kernel has disconnected it.
    #[track_caller]
    pub fn wait_for_death(&self) {
        let tasks = format!("/proc/{}/task", self.serving.id());
        self.wait_for("the end of all threads", || fs::read_dir(&tasks).unwrap().count() == 1);
        // A request that reaches the kernel before it has closed the connection fails with ECONNABORTED.
        self.wait_for("the end of the mount", || {
            fs::read_dir(&*self.second).unwrap_err().raw_os_error() == Some(libc::ENOTCONN)
        });
    }

    /// Creates a file and opens it on both mounts.
    pub fn both(&self, name: &str) -> (File, File) {
        let one = open(&self.first.join(name));
        self.wait_for("the file to be seen", || self.second.join(name).exists());
        (one, open(&self.second.join(name)))
    }
}

impl Drop for TwoMounts {
    fn drop(&mut self) {
        let _ = self.serving.kill();
        let _ = self.serving.wait();
        detach(&self.second);
    }
}

/// Takes a mount away, if there is one, whether or not a process serves it.
pub fn detach(point: &Path) {
    let (program, flag) =
        if nix::unistd::geteuid().is_root() { ("umount", "-l") } else { ("fusermount3", "-uz") };
    let _ = Command::new(program).arg(flag).arg(point).output();
}

pub fn open(path: &Path) -> File {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path).expect("the file opens")
}

#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + 2 * TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}
