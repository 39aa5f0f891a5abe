//! File handles, as NFS servers keep them. A handle opens its file even after the kernel has dropped the
//! inode, or is stale.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Error, Read};
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::support::one_mount::{mounted, unmount};
use crate::support::{Cluster, text};

/// A buffer for the largest handle, after the two fields of `struct file_handle`.
#[repr(C)]
#[derive(Clone, Copy)]
struct Handle {
    length: u32,
    kind: i32,
    bytes: [u8; 128],
}

fn handle_of(path: &Path) -> Handle {
    let mut handle = Handle { length: 128, kind: 0, bytes: [0; 128] };
    let (name, mut mount) = (CString::new(path.as_os_str().as_bytes()).unwrap(), 0);
    // SAFETY: `handle` has the room that it says it has, and everything lives through the call.
    let result = unsafe {
        libc::name_to_handle_at(libc::AT_FDCWD, name.as_ptr(), (&raw mut handle).cast(), &raw mut mount, 0)
    };
    assert_eq!(result, 0, "{}: {}", path.display(), Error::last_os_error());
    handle
}

fn open(mount: &Path, handle: &Handle, flags: i32) -> io::Result<File> {
    let (mount, mut handle) = (File::open(mount)?, *handle);
    // SAFETY: the handle is one that the kernel gave, and lives through the call.
    let opened = unsafe { libc::open_by_handle_at(mount.as_raw_fd(), (&raw mut handle).cast(), flags) };
    if opened < 0 {
        return Err(Error::last_os_error());
    }
    // SAFETY: it was opened just now, for this file alone.
    Ok(unsafe { File::from_raw_fd(opened) })
}

fn content(mount: &Path, handle: &Handle) -> String {
    let mut found = String::new();
    open(mount, handle, libc::O_RDONLY).unwrap().read_to_string(&mut found).unwrap();
    found
}

#[track_caller]
fn assert_stale(result: io::Result<File>) {
    assert_eq!(result.unwrap_err().raw_os_error(), Some(libc::ESTALE));
}

fn mount_again(cluster: &Cluster, mount: &Path) {
    cluster.cluster_verb(&["kill", "mount"]);
    cluster.cluster_verb(&["start", "mount"]);
    assert!(fs::read_dir(mount).unwrap().next().is_some());
}

#[test]
fn a_handle_leads_to_its_file_after_another_mount() {
    // SAFETY: it takes nothing and changes nothing.
    if unsafe { libc::geteuid() } != 0 {
        return eprintln!("skipped: only root opens by handle");
    }
    let Some((cluster, mount)) = mounted() else { return };
    let deep = mount.join("a/b/c");
    fs::create_dir_all(&deep).unwrap();
    let file = deep.join("file");
    fs::write(&file, "content").unwrap();
    fs::write(deep.join("gone"), "gone").unwrap();
    nix::unistd::sync();
    File::open(&deep).unwrap().sync_all().unwrap();
    cluster.ok(&["snapshot", "create", "/a/b", "one"]);
    let past = mount.join("a/b/.snapshot/one/c");
    let kept = [&file, &deep, &past.join("file"), &past, &mount.join("a/b/.snapshot"), &mount].map(|path| {
        let inode = fs::metadata(path).unwrap().ino();
        (path.to_path_buf(), inode, handle_of(path))
    });
    let gone = handle_of(&deep.join("gone"));

    mount_again(&cluster, &mount);
    // Before any lookup by name.
    assert_eq!(content(&mount, &kept[0].2), "content");
    assert_eq!(content(&mount, &kept[2].2), "content");
    for (path, inode, handle) in &kept {
        let flags = if path.is_dir() { libc::O_RDONLY | libc::O_DIRECTORY } else { libc::O_RDONLY };
        let opened =
            open(&mount, handle, flags).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        assert_eq!(opened.metadata().unwrap().ino(), *inode, "{}", path.display());
        let known = fs::read_link(format!("/proc/self/fd/{}", opened.as_raw_fd())).unwrap();
        if path.is_dir() {
            assert_eq!(&known, path, "the kernel finds the way up");
        }
    }
    let written = open(&mount, &kept[0].2, libc::O_WRONLY | libc::O_TRUNC).unwrap();
    io::Write::write_all(&mut { written }, b"new").unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), "new");
    assert_eq!(content(&mount, &kept[2].2), "content");

    // A file without a name is not found, unless it is open on this mount.
    let held = File::open(&file).unwrap();
    fs::rename(&file, mount.join("moved")).unwrap();
    assert_eq!(content(&mount, &kept[0].2), "new");
    fs::remove_file(mount.join("moved")).unwrap();
    assert_eq!(content(&mount, &kept[0].2), "new");
    drop(held);
    fs::remove_file(deep.join("gone")).unwrap();
    mount_again(&cluster, &mount);
    assert_stale(open(&mount, &gone, libc::O_RDONLY));
    assert_stale(open(&mount, &kept[0].2, libc::O_RDONLY));

    // A handle of another cluster is stale here, even if an inode has its number.
    let mut strange = kept[1].2;
    strange.bytes[8] ^= 1;
    assert_stale(open(&mount, &strange, libc::O_RDONLY));
    cluster.ok(&["snapshot", "rm", "/a/b", "one"]);
    drop(cluster);
    fs::remove_dir(&mount).unwrap_or_else(|error| panic!("{}: {error}", text(&mount)));
}

#[test]
fn for_ganesha_a_name_removed_during_its_listing_gives_eagain() {
    let Some((cluster, point)) = mounted() else { return };
    let exported = cluster.scratch("exported");
    fs::create_dir(&exported).unwrap();
    cluster.ok(&["mount", "--daemon", "-o", "ganesha,entry_timeout=0", text(&exported)]);
    fs::write(point.join("removed"), "").unwrap();
    let mut listing = fs::read_dir(&exported).unwrap();
    assert!(listing.any(|entry| entry.unwrap().file_name() == "removed"));
    fs::remove_file(point.join("removed")).unwrap();

    let errno = |name: &str| fs::metadata(exported.join(name)).unwrap_err().raw_os_error();
    assert_eq!(errno("removed"), Some(libc::EAGAIN));
    assert_eq!(errno("never-listed"), Some(libc::ENOENT));
    let of_other_thread = std::thread::scope(|scope| scope.spawn(|| errno("removed")).join().unwrap());
    assert_eq!(of_other_thread, Some(libc::ENOENT));

    drop(listing);
    unmount(&cluster, &exported);
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}
