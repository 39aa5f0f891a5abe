//! Certificates that are confined to one directory. These tests always use TLS.

use std::fs::{self, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::isolation::become_cluster_root;
use crate::support::one_mount::{can_mount, unmount};
use crate::support::prerequisites::missing;
use crate::support::two_mounts::{MountPoint, open};
use crate::support::{Cluster, digests, make_tree, text};

/// The holder of a certificate for `/teams/a`.
struct Tenant<'a> {
    cluster: &'a Cluster,
    tls: PathBuf,
}

impl Tenant<'_> {
    fn new<'a>(cluster: &'a Cluster, name: &str, uid: &str) -> Tenant<'a> {
        let ca = cluster.dir().join("ca");
        cluster.ok(&[
            "ca",
            "user",
            name,
            "--uid",
            uid,
            "--gid",
            uid,
            "--subdir",
            "/teams/a/",
            "--ca",
            text(&ca),
        ]);
        Tenant { cluster, tls: ca.join("users").join(name) }
    }

    fn run(&self, args: &[&str]) -> Output {
        self.cluster.command(args).env("CAIRN_TLS", &self.tls).output().expect("cairn starts")
    }

    #[track_caller]
    fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    #[track_caller]
    fn is_refused(&self, args: &[&str], cause: &str) {
        let output = self.run(args);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && printed.contains(cause), "{args:?}: {printed}");
    }
}

/// Detaches a mount that a failed test has left.
struct Detached(MountPoint);

impl Drop for Detached {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["-f", "-l", "-c", "-i", text(&self.0)]).output();
    }
}

#[test]
fn a_confined_certificate_has_its_directory_and_nothing_else() {
    become_cluster_root();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3", "--secure"]);
    let (tree, copy) = (cluster.scratch("tree"), cluster.scratch("copy"));
    make_tree(&tree, 5, 1 << 16, 1);
    cluster.ok(&["mkdir", "-p", "/teams/a"]);
    cluster.ok(&["chown", "1000:1000", "/teams/a"]);
    cluster.ok(&["put", "-r", text(&tree), "/teams/b"]);
    cluster.ok(&["quota", "set", "--bytes", "64M", "/teams/a"]);
    let (anna, root) = (Tenant::new(&cluster, "anna", "1000"), Tenant::new(&cluster, "team", "0"));
    assert!(cluster.ok(&["ca", "show", text(&root.tls)]).contains("only in /teams/a"));

    anna.ok(&["mkdir", "-p", "/teams/a/x/y"]);
    anna.ok(&["put", "-r", text(&tree), "/teams/a/tree"]);
    anna.ok(&["get", "-r", "/teams/a/tree", text(&copy)]);
    assert_eq!(digests(&copy), digests(&tree));
    anna.ok(&["sync", text(&tree), "cairn:/teams/a"]);
    anna.ok(&["cp", "-r", "/teams/a/tree", "/teams/a/x"]);
    anna.ok(&["mv", "/teams/a/x", "/teams/a/z"]);
    anna.ok(&["rm", "-r", "/teams/a/z"]);
    for verb in ["ls", "du", "find", "stat"] {
        anna.ok(&[verb, "/teams/a"]);
    }
    anna.ok(&["status"]);
    let refused: [&[&str]; 9] = [
        &["ls", "/"],
        &["get", "-r", "/teams/b", text(&copy)],
        &["put", "-r", text(&tree), "/teams/c"],
        &["mv", "/teams/a/tree", "/teams/b/tree"],
        &["rm", "-r", "/teams/a"],
        &["quota", "set", "--bytes", "1G", "/teams/a"],
        &["trash", "ls"],
        &["sessions"],
        &["s3"],
    ];
    refused.iter().for_each(|args| root.is_refused(args, "confined to /teams/a"));
    root.is_refused(&["metadata", "backup", text(&cluster.scratch("backup"))], "does not allow");

    // The kernel refuses changes in a directory whose owner does not exist in the user namespace.
    if std::os::unix::fs::chown(&copy, Some(1000), None).is_err() {
        missing("the mount needs more than one user");
    } else if can_mount() {
        let point = Detached(MountPoint::new());
        root.is_refused(&["mount", "--daemon", text(&point.0)], "confined to /teams/a");
        root.ok(&["mount", "--daemon", "--subdir", "/teams/a", text(&point.0)]);
        assert_eq!(digests(&point.0.join("tree")), digests(&tree));
        use_mount(&root, &point.0);
        unmount(&cluster, &point.0);
    }
}

fn use_mount(tenant: &Tenant, point: &Path) {
    let cluster = tenant.cluster;
    let size = Command::new("df").args(["--output=size", "-BM", text(point)]).output().unwrap();
    assert!(String::from_utf8_lossy(&size.stdout).contains("64M"), "{size:?}");
    // In delegated directories, below the quota.
    make_tree(&point.join("own"), 20, 1 << 12, 2);
    let before = digests(&point.join("own"));
    tenant.ok(&["snapshot", "create", "/teams/a", "s"]);
    fs::remove_dir_all(point.join("own")).unwrap();
    assert_eq!(digests(&point.join(".snapshot/s/own")), before);

    tenant.ok(&["snapshot", "restore", "/teams/a", "s"]);
    assert_eq!(digests(&point.join("own")), before);

    fs::create_dir(point.join("d")).unwrap();
    let (removed, locked) = (open(&point.join("d/removed")), open(&point.join("locked")));
    removed.sync_all().unwrap();
    locked.lock().unwrap();
    cluster.ok(&["rm", "-r", "--skip-trash", "/teams/a/d"]);
    removed.write_all_at(b"no name", 0).unwrap();
    removed.sync_all().unwrap();
    tenant.ok(&["mount", "--restart", text(point)]);
    let mut bytes = [0; 7];
    removed.read_exact_at(&mut bytes, 0).unwrap();
    assert_eq!(&bytes, b"no name");
    removed.write_all_at(b"still", 0).unwrap();
    removed.sync_all().unwrap();
    assert!(matches!(open(&point.join("locked")).try_lock(), Err(TryLockError::WouldBlock)));

    // The mount still knows the file by its number.
    cluster.ok(&["mv", "/teams/a/locked", "/teams/b/taken"]);
    let written = locked.write_all_at(b"late", 0).and_then(|()| locked.sync_all());
    assert_eq!(written.unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert_eq!(cluster.ok(&["cat", "/teams/b/taken"]), "");
}
