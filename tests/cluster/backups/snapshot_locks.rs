//! Root on a client machine overwrites a tree, and cannot remove its locked snapshots.

use std::fs;

use crate::access::security::user;
use crate::support::isolation::become_cluster_root;
use crate::support::{Cluster, digests, make_tree, text};

#[test]
fn a_tree_is_recovered_after_ransomware_with_a_client_certificate() {
    become_cluster_root();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3", "--secure"]);
    let (tree, garbled) = (cluster.scratch("tree"), cluster.scratch("garbled"));
    make_tree(&tree, 20, 2000, 1);
    make_tree(&garbled, 20, 2000, 2);
    cluster.ok(&["mkdir", "/up"]);
    cluster.ok(&["put", text(&tree), "/up/data"]);

    cluster.ok(&["snapshot", "create", "/up/data", "good"]);
    cluster.ok(&["snapshot", "lock", "/up/data", "good", "--for", "90d"]);
    cluster.ok(&["snapshot", "schedule", "/up/data", "--every", "1h", "--keep", "48", "--lock", "2d"]);
    assert!(cluster.ok(&["snapshot", "ls"]).contains("Locked until"));

    let certificate = user(&cluster, "desk", &["--uid", "0", "--gid", "0", "--right", "proxy"]);
    let on_desk = |args: &[&str]| cluster.run(&[args, &["--tls", text(&certificate)]].concat());
    let overwritten = on_desk(&["sync", "--delete", "--checksum", text(&garbled), "cairn:/up/data"]);
    assert!(overwritten.status.success(), "{overwritten:?}");

    for (line, cause) in [
        ("snapshot rm /up/data good", "is locked until"),
        ("snapshot mv /up/data good bad", "is locked until"),
        ("snapshot rm /up/data good --break-lock", "the right `admin`"),
        ("snapshot schedule /up/data --off", "locks its snapshots"),
        ("snapshot schedule /up/data --every 1h --keep 1", "locks its snapshots"),
        ("snapshot schedule /up/data --off --break-lock", "the right `admin`"),
        ("mv /up /down", "locked snapshot"),
        ("rm -r /up", "locked snapshot"),
        ("rm -r --skip-trash /up", "snapshot"),
    ] {
        let refused = on_desk(&Vec::from_iter(line.split(' ')));
        let report = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && report.contains(cause), "{line}: {report}");
    }

    // A snapshot of its own is in the way of the restore.
    assert!(on_desk(&["mkdir", "/up/data/note"]).status.success());
    assert!(on_desk(&["snapshot", "create", "/up/data/note", "s"]).status.success());
    let restore = ["snapshot", "restore", "--delete", "/up/data", "good"];
    assert!(cluster.fails(&restore).contains("note has snapshots"));
    cluster.ok(&["snapshot", "rm", "/up/data/note", "s"]);

    cluster.ok(&restore);
    fs::remove_dir_all(&garbled).unwrap();
    cluster.ok(&["get", "/up/data", text(&garbled)]);
    assert_eq!(digests(&garbled), digests(&tree));

    cluster.ok(&["snapshot", "rm", "/up/data", "good", "--break-lock"]);
    assert!(cluster.ok(&["events"]).contains("lock broken on /up/data/.snapshot/good"));
}
