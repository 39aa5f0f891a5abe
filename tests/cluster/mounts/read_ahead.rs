//! What a listing saves a mount that has not seen the files, and what it must not hide.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{XattrFlags, getxattr, listxattr, setxattr};
use rustix::io::Errno;

use crate::support::http_client::total;
use crate::support::one_mount::can_mount;
use crate::support::prerequisites::is_installed;
use crate::support::raw_connection::use_certificate;
use crate::support::two_mounts::{MountPoint, Mounted, TIMEOUT, TwoMounts, open};
use crate::support::{Cluster, Killed, text};

const FILE_BYTES: usize = 3000;

fn content(number: usize) -> Vec<u8> {
    format!("{number:05}").repeat(FILE_BYTES / 5).into_bytes()
}

fn write_files(directory: &Path, count: usize) {
    fs::create_dir(directory).unwrap();
    (0..count).for_each(|number| fs::write(directory.join(format!("{number:03}")), content(number)).unwrap());
}

#[test]
fn a_new_file_needs_no_query_for_its_attributes_and_hides_no_change() {
    let Some(mounts) = TwoMounts::up_with("60", "noatime") else { return };
    let queries =
        || total(&mounts.cluster, &["cairn_namenode_query_duration_seconds_count{operation=\"stat\""]);
    let cost = |name: String, looks: bool| {
        let before = queries();
        let file = fs::File::create(mounts.first.join(&name)).unwrap();
        assert!(!looks || file.metadata().unwrap().len() == 0);
        let cost = queries() - before;
        open(&mounts.second.join(&name)).set_len(7).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 7);
        cost
    };
    // The lease on a new file has lapsed if its creation took long, as it does on a busy machine. So one file that is cheap
    // proves the lease: without it, none would be.
    let deadline = Instant::now() + TIMEOUT;
    for number in 0.. {
        let [without, with] = [false, true].map(|looks| cost(format!("{looks}{number}"), looks));
        if with == 0 {
            break;
        }
        assert!(Instant::now() < deadline, "{with} queries with fstat, {without} without");
    }
}

#[test]
fn the_delegation_of_a_tree_reads_no_symbolic_link_ahead() {
    let Some(mounts) = TwoMounts::up_with("60", "noatime") else { return };
    let (made, changed) = (mounts.first.join("d"), mounts.second.join("d"));
    fs::create_dir(&made).unwrap();
    for name in (0..100).map(|number| number.to_string()) {
        std::os::unix::fs::symlink(format!("to-{name}"), made.join(name)).unwrap();
    }
    (0..50).for_each(|number| fs::remove_file(changed.join(number.to_string())).unwrap());
    let read =
        || total(&mounts.cluster, &["cairn_namenode_query_duration_seconds_count{operation=\"read_link\""]);
    assert_eq!(read(), 0);
    fs::rename(changed.join("99"), changed.join("moved")).unwrap();
    assert_eq!(fs::read_link(changed.join("moved")).unwrap(), Path::new("to-99"));
    assert!(read() > 0);
}

#[test]
fn a_closed_file_stays_cached_until_its_content_changes() {
    let Some(mounts) = TwoMounts::up_with("60", "noshortcircuit") else { return };
    let (written, read, mut data) = (mounts.first.join("f"), mounts.second.join("f"), vec![7; 4 << 20]);
    fs::write(&written, &data).unwrap();
    assert!(fs::read(&read).unwrap() == data);
    let fetched = || total(&mounts.cluster, &["cairn_datanode_read_bytes_total"]);
    let before = fetched();
    setxattr(&written, "user.colour", b"red", XattrFlags::empty()).unwrap();
    fs::hard_link(&written, mounts.first.join("link")).unwrap();
    assert!(fs::read(&read).unwrap() == data);
    assert!(fetched() - before < data.len() / 2);

    let (file, mtime) = (open(&written), fs::metadata(&written).unwrap().modified().unwrap());
    data[0] = 8;
    file.write_all_at(&data[..1], 0).unwrap();
    file.set_modified(mtime).unwrap();
    drop(file);
    assert!(fs::read(&read).unwrap() == data);
}

#[test]
fn a_listing_saves_the_requests_for_each_file_and_hides_no_change() {
    const FILES: usize = 200;
    let Some(mounts) = TwoMounts::up_with("60", "noshortcircuit,noatime") else { return };
    let (written, read) = (mounts.first.join("d"), mounts.second.join("d"));
    write_files(&written, FILES + 2);
    let queries = || {
        let of = |name| format!("cairn_namenode_query_duration_seconds_count{{operation=\"{name}\"");
        let names = ["stat", "layout", "open_file", "get_xattr", "list_xattr"].map(of);
        total(&mounts.cluster, &names.each_ref().map(String::as_str))
    };
    // The delegation is returned first, so that no answer has to be sent twice.
    mounts.cluster.ok(&["ls", "/d"]);
    let before = queries();
    assert_eq!(fs::read_dir(&read).unwrap().count(), FILES + 2);
    for number in 0..FILES {
        let path = read.join(format!("{number:03}"));
        assert_eq!(getxattr(&path, "security.selinux", &mut [0u8; 8]), Err(Errno::NODATA));
        assert_eq!(listxattr(&path, &mut [0u8; 64]), Ok(0));
        assert!(fs::read(&path).unwrap() == content(number), "{number}");
    }
    // Each of the three calls would take a query for each file. On a slow machine, some renew the leases.
    let asked = queries() - before;
    assert!(asked < FILES * 3 / 4, "{asked} queries");
    let reads = total(&mounts.cluster, &["cairn_datanode_read_duration_seconds_count"]);
    assert!((1..FILES / 10).contains(&reads), "{reads} reads");

    let [changed, marked] = [FILES, FILES + 1].map(|number| number.to_string());
    open(&written.join(&changed)).write_all_at(b"fresh", 0).unwrap();
    assert!(fs::read(read.join(&changed)).unwrap() == [b"fresh", &content(FILES)[5..]].concat());
    for (directory, name) in [(&written, marked.as_str()), (&read, "000")] {
        setxattr(directory.join(name), "user.colour", b"red", XattrFlags::empty()).unwrap();
        assert_eq!(getxattr(read.join(name), "user.colour", &mut [0u8; 8]), Ok(3), "{name}");
    }
    assert_eq!(getxattr(read.join("001"), "colour", &mut [0u8; 8]), Err(Errno::OPNOTSUPP));
    if !is_installed("setfacl") {
        return;
    }
    let list_of = |directory: &Path| {
        let shown = Command::new("getfacl").args(["-n", "002"]).current_dir(directory).output().unwrap();
        String::from_utf8(shown.stdout).unwrap()
    };
    for entry in ["user:61000:r--", "user:61000:rw-"] {
        assert!(
            Command::new("setfacl").args(["-m", entry]).arg(written.join("002")).status().unwrap().success()
        );
        assert!(list_of(&read).contains(entry), "before a listing");
        assert_eq!(fs::read_dir(&read).unwrap().count(), FILES + 2);
        assert_eq!(list_of(&read), list_of(&written));
    }
}

#[test]
fn the_mount_of_one_user_reads_ahead_only_what_that_user_may_read() {
    const FILES: usize = 40;
    if !can_mount() {
        return;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1", "--secure"]);
    let (tree, ca) = (cluster.scratch("tree"), cluster.dir().join("ca"));
    write_files(&tree, FILES);
    cluster.ok(&["put", text(&tree), "/d"]);
    cluster.ok(&["chmod", "-R", "755", "/d"]);
    cluster.ok(&["chmod", "600", "/d/020"]);
    cluster.ok(&["ca", "user", "anna", "--ca", text(&ca), "--uid", "61000", "--gid", "61000"]);
    let point = Mounted(MountPoint::new());
    let mut mount = cluster.command(&["mount", "-o", "noshortcircuit,noatime,noallow_other", text(&point.0)]);
    let _serving = Killed(mount.env("CAIRN_TLS", ca.join("users/anna")).spawn().unwrap());
    let (directory, deadline) = (point.0.join("d"), Instant::now() + TIMEOUT);
    while !directory.exists() {
        assert!(Instant::now() < deadline, "no mount\n{}", cluster.logs());
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(fs::read_dir(&directory).unwrap().count(), FILES);
    for number in (0..FILES).filter(|number| *number != 20) {
        assert!(fs::read(directory.join(format!("{number:03}"))).unwrap() == content(number), "{number}");
    }
    assert_eq!(fs::read(directory.join("020")).unwrap_err().kind(), ErrorKind::PermissionDenied);
    use_certificate(Some(ca.join("users/client")));
    // A datanode counts after it has sent.
    while total(&cluster, &["cairn_datanode_read_bytes"]) < (FILES - 1) * FILE_BYTES {
        assert!(Instant::now() < deadline + TIMEOUT, "the reads are not counted");
    }
    assert_eq!(total(&cluster, &["cairn_datanode_read_bytes"]), (FILES - 1) * FILE_BYTES);
    let reads = total(&cluster, &["cairn_datanode_read_duration_seconds_count"]);
    assert!(reads < FILES / 4, "{reads} reads");
}
