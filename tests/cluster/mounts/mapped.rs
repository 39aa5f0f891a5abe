//! Files that a program writes through a memory mapping.

use std::fs::{self, File, OpenOptions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::Command;
use std::ptr;

use nix::fcntl::{Flock, FlockArg};

use crate::space::overdraft::UserMount;
use crate::support::one_mount::{mounted, unmount};
use crate::support::text;
use crate::support::two_mounts::{TwoMounts, open, wait_until};

const MIB: usize = 1 << 20;

/// A writable memory mapping of a file.
pub struct Mapping {
    start: *mut u8,
    length: usize,
}

impl Mapping {
    pub fn of(file: &File, length: usize) -> Mapping {
        file.set_len(length as u64).unwrap();
        let (access, shared) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED);
        // SAFETY: the kernel chooses a free range of addresses.
        let start = unsafe { libc::mmap(ptr::null_mut(), length, access, shared, file.as_raw_fd(), 0) };
        assert_ne!(start, libc::MAP_FAILED);
        Mapping { start: start.cast(), length }
    }

    /// Returns a mapping whose holes were read before, so that the mount cannot refuse them.
    pub fn of_cached(file: &File, length: usize) -> Mapping {
        file.set_len(length as u64).and_then(|()| file.read_exact_at(&mut vec![0; length], 0)).unwrap();
        Mapping::of(file, length)
    }

    fn has_first_page(&self) -> bool {
        let mut resident = 0;
        // SAFETY: one byte is written for the one page.
        assert_eq!(unsafe { libc::mincore(self.start.cast(), 1, &raw mut resident) }, 0);
        resident & 1 == 1
    }

    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        assert!(offset + bytes.len() <= self.length);
        // SAFETY: the range lies in the mapping, which is writable and nobody else's in this process.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), self.start.add(offset), bytes.len()) };
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the range was mapped in `of`, and nothing points into it any more.
        unsafe { libc::munmap(self.start.cast(), self.length) };
    }
}

fn run(program: &str, args: &[&str]) {
    let status = Command::new(program).args(args).status().expect("the program starts");
    assert!(status.success(), "{program} {args:?}");
}

fn seek(file: &File, offset: usize, whence: i32) -> i64 {
    // SAFETY: the descriptor is open while `file` is borrowed.
    unsafe { libc::lseek(file.as_raw_fd(), offset as i64, whence) }
}

#[test]
fn copies_have_what_readers_see() {
    let Some((cluster, mount)) = mounted() else { return };
    let (path, copy) = (mount.join("mapped"), cluster.scratch("copy"));
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
    let mut mapping = Mapping::of(&file, 64 * MIB);

    // `tar` must not treat a file without committed bytes as empty.
    mapping.write(3 * MIB, b"first");
    let archive = cluster.scratch("archive");
    let (out, folder) = (cluster.scratch("out"), text(&mount).to_owned());
    run("tar", &["-S", "-C", &folder, "-cf", text(&archive), "mapped"]);
    fs::create_dir(&out).unwrap();
    run("tar", &["-C", text(&out), "-xf", text(&archive)]);
    assert_same(&path, &out.join("mapped"));

    for round in 1..=4 {
        mapping.write(round * 9 * MIB, format!("round {round}").as_bytes());
        run("cp", &[text(&path), text(&copy)]);
        assert_same(&path, &copy);
    }
    let reader = File::open(&path).unwrap();
    assert_eq!(seek(&reader, 4 * MIB, libc::SEEK_DATA), 9 * MIB as i64);
    mapping.write(5 * MIB - 2, b"over the edge of two pages");
    assert_eq!(seek(&reader, 4 * MIB, libc::SEEK_DATA), (5 * MIB - 4096) as i64);
    assert_eq!(seek(&reader, 5 * MIB, libc::SEEK_HOLE), (5 * MIB + 4096) as i64);
    assert_eq!(seek(&reader, 40 * MIB, libc::SEEK_DATA), -1);
    assert_eq!(seek(&reader, 40 * MIB, libc::SEEK_HOLE), 40 * MIB as i64);

    // Within the mount, where copies share extents.
    let within = mount.join("within");
    for how in ["--reflink=auto", "--sparse=never"] {
        mapping.write(50 * MIB, how.as_bytes());
        run("cp", &[how, text(&path), text(&within)]);
        assert_same(&path, &within);
    }
    mapping.write(55 * MIB, b"shared");
    let target = File::create(&within).unwrap();
    let shared = std::io::copy(&mut File::open(&path).unwrap(), &mut { target }).unwrap();
    assert_eq!(shared, 64 * MIB as u64);
    assert_same(&path, &within);
    assert!(fs::metadata(&path).unwrap().blocks() * 512 < MIB as u64, "its holes are holes");
    drop(cluster);
    fs::remove_dir(&mount).expect("the mount point is free again");
}

#[track_caller]
fn assert_same(one: &Path, other: &Path) {
    let (one, other) = (File::open(one).unwrap(), File::open(other).unwrap());
    assert_eq!(one.metadata().unwrap().len(), other.metadata().unwrap().len());
    let (mut left, mut right) = (vec![0; MIB], vec![0; MIB]);
    for at in 0..one.metadata().unwrap().len() / MIB as u64 {
        one.read_exact_at(&mut left, at * MIB as u64).unwrap();
        other.read_exact_at(&mut right, at * MIB as u64).unwrap();
        assert!(left == right, "they differ in MiB {at}");
    }
}

/// Stores into a hole of `/full/sparse`, and has the leader reject that page. Returns the file.
fn write_over_quota(mount: &UserMount) -> File {
    let path = mount.point().join("full/sparse");
    let file = open(&path);
    let mut mapping = Mapping::of_cached(&file, MIB);
    mapping.write(0, &[7; 100]);
    mount.exhaust_overdraft();
    drop(mapping);
    // The kernel gives its error to this close, and none to that of the writer.
    drop(File::open(&path).unwrap());
    file
}

#[test]
fn the_unmount_reports_why_writes_through_a_mapping_are_lost_also_after_a_restart() {
    let Some(mount) = UserMount::up(&["sparse", "other"]) else { return };
    let (cluster, point) = (&mount.cluster, mount.point());
    let lock = open(&point.join("lock"));
    let mut mapping = Mapping::of_cached(&open(&point.join("full/other")), MIB);
    lock.lock().unwrap();
    mapping.write(MIB / 2, &[7; 100]);

    drop(write_over_quota(&mount));
    drop(mapping);
    assert_eq!(lock.unlock().unwrap_err().raw_os_error(), Some(libc::EDQUOT), "`munmap` reports nothing");
    drop(lock);

    cluster.ok(&["mount", "--restart", text(point)]);
    assert_eq!(cluster.ok(&["cat", "/full/sparse"]).find('\u{7}'), None);
    let unmounted = cluster.run(&["umount", text(point)]);
    let printed = String::from_utf8_lossy(&unmounted.stderr);
    assert!(!unmounted.status.success() && printed.contains("quota exceeded"), "{printed}");
}

#[test]
fn the_writer_of_a_mapping_goes_on_after_a_quota_has_failed_its_sync() {
    let Some(mount) = UserMount::up(&["sparse"]) else { return };
    let file = write_over_quota(&mount);
    // SQLite takes such locks on its shared memory, and never syncs that.
    drop(Flock::lock(file.try_clone().unwrap(), FlockArg::LockShared).expect("a lock"));
    file.sync_all().expect_err("the bytes are lost");

    mount.cluster.ok(&["quota", "set", "/full", "--bytes", "8G"]);
    wait_until("the hole has room", || file.read_exact_at(&mut [0], MIB as u64 / 2).is_ok());
    Mapping::of(&file, MIB).write(MIB / 2, &[9; 100]);
    file.sync_all().unwrap();
    assert_eq!(mount.cluster.ok(&["cat", "/full/sparse"]).find('\u{9}'), Some(MIB / 2));
    drop(file);
    unmount(&mount.cluster, mount.point());
}

#[test]
fn a_lock_on_another_file_orders_stores_and_writes() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    let [mapped, written]: [[File; 2]; 2] = ["mapped", "written"].map(|name| {
        fs::write(mounts.first.join(name), [0]).unwrap();
        mounts.both(name).into()
    });
    let mappings = mapped.each_ref().map(|file| {
        crate::several_mounts::kernel_caches::Mapping::new(file, libc::PROT_READ | libc::PROT_WRITE)
    });
    for turn in 0..12 {
        let (side, mut found) = (usize::from(turn % 2), [0]);
        let lock = open(&[&mounts.first, &mounts.second][side].join("lock"));
        lock.lock().unwrap();
        written[side].read_exact_at(&mut found, 0).unwrap();
        assert_eq!((mappings[side].byte(0), found), (Some(turn), [turn]));
        mappings[side].store(turn + 1);
        written[side].write_all_at(&[turn + 1], 0).unwrap();
        // Otherwise the close releases it.
        if turn % 3 == 0 {
            lock.unlock().unwrap();
        }
    }
}

#[test]
fn a_lock_shows_a_mapping_what_was_written_through_an_alias() {
    let Some(mounts) = TwoMounts::up_with("30", "entry_timeout=30") else { return };
    fs::write(mounts.first.join("old"), [1]).unwrap();
    let file = open(&mounts.second.join("old"));
    let mapping = crate::several_mounts::kernel_caches::Mapping::new(&file, libc::PROT_READ);
    fs::rename(mounts.first.join("old"), mounts.first.join("new")).unwrap();
    let alias = open(&mounts.second.join("new"));
    for turn in 1..4 {
        file.lock_shared().unwrap();
        assert_eq!(mapping.byte(0), Some(turn));
        file.unlock().unwrap();
        alias.write_all_at(&[turn + 1], 0).unwrap();
    }
}

#[test]
fn an_unlock_keeps_the_pages_that_it_writes_back() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    let (file, lock) = (open(&mounts.first.join("mapped")), open(&mounts.first.join("lock")));
    let mut mapping = Mapping::of(&file, 1);
    for turn in 1..4 {
        lock.lock().unwrap();
        mapping.write(0, &[turn]);
        lock.unlock().unwrap();
        assert!(mapping.has_first_page());
        assert_eq!(fs::read(mounts.second.join("mapped")).unwrap(), [turn]);
    }
    // The child process has the descriptor, and no mapping.
    file.lock().unwrap();
    assert!(Command::new("flock").args(["-u", "0"]).stdin(file).status().unwrap().success());
    assert!(mapping.has_first_page());
}

#[test]
fn own_changes_of_a_mapped_file_drop_no_page() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    let [path, moved, lock] = ["mapped", "moved", "lock"].map(|name| mounts.first.join(name));
    let (file, lock) = (open(&path), open(&lock));
    let mut mapping = Mapping::of(&file, MIB);
    let changes: [(&str, &dyn Fn()); 6] = [
        ("the truncation", &|| ()),
        ("a write", &|| file.write_all_at(b"x", MIB as u64).unwrap()),
        ("a rename", &|| fs::rename(&path, &moved).and_then(|()| fs::rename(&moved, &path)).unwrap()),
        ("a new mode", &|| run("chmod", &["600", text(&path)])),
        ("a restart", &|| drop(mounts.cluster.ok(&["mount", "--restart", text(&mounts.first)]))),
        ("another mount's new mode", &|| run("chmod", &["640", text(&mounts.second.join("mapped"))])),
    ];
    mapping.write(0, &[0]);
    file.write_all_at(b"x", 1).unwrap();
    (0..200).for_each(|_| assert_eq!(file.read_at(&mut [0], 2 * MIB as u64).unwrap(), 0));
    assert!(mapping.has_first_page(), "before the first write-back");
    for (turn, (name, change)) in (1..).zip(changes) {
        mapping.write(0, &[turn]);
        change();
        file.sync_all().unwrap();
        lock.lock_shared().and_then(|()| lock.unlock()).unwrap();
        let times =
            [&path, &mounts.second.join("mapped")].map(|path| path.metadata().unwrap().modified().unwrap());
        assert_eq!(times[0], times[1], "after {name}");
        assert_eq!(open(&path).read_at(&mut [0], 2 * MIB as u64).unwrap(), 0);
        assert!(mapping.has_first_page(), "after {name}");
    }
    let cached = rustix::fs::AtFlags::EMPTY_PATH | rustix::fs::AtFlags::STATX_DONT_SYNC;
    assert_eq!(
        rustix::fs::statx(&file, "", cached, rustix::fs::StatxFlags::MODE).unwrap().stx_mode & 0o777,
        0o640
    );
    open(&mounts.second.join("mapped")).write_all_at(&[9], 0).unwrap();
    assert_eq!(fs::read(&path).unwrap()[0], 9);
}

#[test]
fn refused_pages_that_no_sync_reports_are_a_loss_of_the_file() {
    let Some(user_mount) = UserMount::up(&["sparse", "unlocked"]) else { return };
    let (cluster, mount) = (&user_mount.cluster, user_mount.point());
    let (lock, path) = (open(&mount.join("lock")), mount.join("full/unlocked"));
    let file = open(&path);
    let mut mapping = Mapping::of_cached(&file, MIB);
    lock.lock().unwrap();
    mapping.write(0, &[7; 100]);

    assert_eq!(nix::unistd::close(write_over_quota(&user_mount)), Err(nix::errno::Errno::EDQUOT));
    drop(mapping);
    assert_eq!(lock.unlock().unwrap_err().raw_os_error(), Some(libc::EDQUOT));
    assert!((0..3).all(|_| file.sync_all().is_err()), "no sync ends it");
    for refused in [File::open(&path).map(drop), fs::rename(&path, mount.join("full/done"))] {
        assert_eq!(refused.unwrap_err().raw_os_error(), Some(libc::EIO));
    }
    drop((lock, file));
    assert!(cluster.fails(&["umount", text(mount)]).contains("quota exceeded"));
    assert!(cluster.logs().contains("full/unlocked"));
}

#[test]
fn a_mount_without_a_keeper_ends_if_it_is_killed_during_a_write_back() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    let file = open(&mounts.second.join("mapped"));
    let mut mapping = Mapping::of(&file, 32 * MIB);
    file.lock().unwrap();
    mapping.write(0, &vec![7; 32 * MIB]);
    let unlock = std::thread::spawn(move || file.unlock());
    let tasks = || fs::read_dir(format!("/proc/{}/task", mounts.serving.id())).unwrap().flatten();
    let waits = |task: fs::DirEntry| {
        fs::read_to_string(task.path().join("stat")).is_ok_and(|stat| stat.contains(") D "))
    };
    mounts.wait_for("the write-back", || tasks().any(waits) || unlock.is_finished());
    let _abort = crate::several_mounts::kernel_caches::Abort(mounts.second.to_path_buf());
    mounts.signal(libc::SIGKILL);
    mounts.wait_for_death();
}
