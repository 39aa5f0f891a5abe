//! Synced files after a power failure of all nodes: each range has its old or its new content.
//!
//! The whole cluster is stored on its own file system, in an image file. To simulate a power failure, that
//! file system is shut down without writing anything back. Synced data survives, everything else is lost.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use crate::mounting::can_mount;
use crate::prerequisites::missing;
use crate::support::{Cluster, text};

/// `EXT4_IOC_SHUTDOWN`, and its flag for leaving the journal unwritten.
const SHUTDOWN: libc::Ioctl = 0x8004_587d_u32 as libc::Ioctl;
const WITHOUT_FLUSH: u32 = 2;
/// Longer than a mount delays the commit of written data.
const UNTIL_COMMITTED: Duration = Duration::from_secs(6);

/// A file system in a file, whose power can be cut.
struct Disk {
    image: PathBuf,
    at: PathBuf,
    _dir: tempfile::TempDir,
}

impl Disk {
    /// Returns `None` if no loop device is available. On CI one must be.
    fn new() -> Option<Disk> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let disk = Disk { image: dir.path().join("image"), at: dir.path().join("disk"), _dir: dir };
        File::create(&disk.image).and_then(|image| image.set_len(2 << 30)).expect("an image");
        fs::create_dir(&disk.at).expect("a mount point");
        let made = Command::new("mkfs.ext4").args(["-q", "-F", text(&disk.image)]).status();
        if made.is_ok_and(|status| status.success()) && disk.mount() {
            return Some(disk);
        }
        missing("no ext4 image can be mounted, which takes root, mkfs.ext4 and loop devices");
        None
    }

    fn mount(&self) -> bool {
        let args = ["-t", "ext4", "-o", "loop", text(&self.image), text(&self.at)];
        Command::new("mount").args(args).status().is_ok_and(|status| status.success())
    }

    /// Discards everything that was not synced and fails all later writes.
    fn cut_power(&self) {
        let root = File::open(&self.at).expect("the disk");
        // SAFETY: the request takes a pointer to a number, which lives until it returns.
        let done = unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN, &WITHOUT_FLUSH) };
        assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
    }

    /// Mounts what the disk has kept. The old file system may stay mounted for a while: in killed processes, and in other
    /// tests with mount namespaces of their own. So this is a copy.
    fn restore_power(&self) {
        let kept = self.image.with_extension("kept");
        let copied = Command::new("cp").arg("--sparse=always").args([&self.image, &kept]).status();
        assert!(copied.is_ok_and(|status| status.success()), "no copy of the disk");
        fs::rename(&kept, &self.image).expect("a disk");
        let _ = Command::new("umount").args(["-l", text(&self.at)]).status();
        assert!(self.mount());
    }

    fn unmount(&self) -> bool {
        Command::new("umount")
            .arg(&self.at)
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if !self.unmount() {
            let _ = Command::new("umount").args(["-l", text(&self.at)]).status();
        }
    }
}

/// A mounted cluster on such a disk. The cluster is dropped before the disk.
struct Site {
    cluster: Cluster,
    point: PathBuf,
    disk: Disk,
}

impl Site {
    fn up() -> Option<Site> {
        if !can_mount() {
            return None;
        }
        let disk = Disk::new()?;
        let point = tempfile::tempdir().expect("a mount point").keep();
        let shape = ["--namenodes", "3", "--datanodes", "3", "--no-short-circuit", "--mount", text(&point)];
        Some(Site { cluster: Cluster::up_on(&disk.at, &shape), point, disk })
    }

    /// Cuts the power of all nodes and their disks, and restores it.
    fn lose_power(&self) {
        let status: serde_json::Value =
            serde_json::from_str(&self.cluster.cluster_verb(&["status", "--json"])).expect("JSON");
        let nodes = status["nodes"].as_array().expect("nodes");
        let pids: Vec<i32> = nodes
            .iter()
            .flat_map(|node| ["keeper_pid", "pid"].map(|key| node[key].as_i64()))
            .flatten()
            .map(|pid| pid as i32)
            .collect();
        assert!(pids.len() >= 7, "three namenodes, three datanodes and a mount: {status}");
        self.disk.cut_power();
        for pid in &pids {
            // SAFETY: sends a signal to a process of this test's own cluster.
            unsafe { libc::kill(*pid, libc::SIGKILL) };
        }
        let _ = Command::new("umount").args(["-l", text(&self.point)]).status();
        self.disk.restore_power();
        self.cluster.cluster_verb(&["up"]);
    }
}

fn create_synced(path: &Path, content: &[u8]) -> File {
    let mut file = File::create(path).expect("a new file");
    file.write_all(content).expect("room");
    file.sync_all().expect("synced");
    file
}

#[test]
fn a_power_cut_leaves_the_old_or_the_new_content_of_synced_files() {
    let Some(site) = Site::up() else { return };
    let point = &site.point;
    // In the root, which every client may access, and in a delegated directory.
    let own = point.join("own");
    fs::create_dir(&own).unwrap();
    for place in [point, &own] {
        let blocks = create_synced(&place.join("blocks"), &[b'o'; 64 * 4096]);
        let mut log = OpenOptions::new().create(true).append(true).open(place.join("log")).unwrap();
        for number in 0..50 {
            writeln!(log, "record {number:03}").unwrap();
        }
        log.sync_all().unwrap();
        for number in 0..10 {
            create_synced(&place.join(format!("conf{number}")), &[b'o'; 1000]);
            create_synced(&place.join(format!("kept{number}")), &[b'k'; 3000]);
        }
        File::open(place).unwrap().sync_all().unwrap();
        change(place, &blocks, &mut log, 0);
    }
    let session = site.cluster.session_of(point)["session"].to_string();
    thread::sleep(UNTIL_COMMITTED);
    for place in [point, &own] {
        let blocks = OpenOptions::new().write(true).open(place.join("blocks")).unwrap();
        let mut log = OpenOptions::new().append(true).open(place.join("log")).unwrap();
        // The power fails while these changes are in progress.
        change(place, &blocks, &mut log, 5);
    }
    site.lose_power();
    for place in [point, &own] {
        check(place);
    }
    // Its chunks are open until its lease is over.
    site.cluster.run(&["sessions", "end", &session]);
    // Missing replicas of the same chunks are restored.
    site.cluster.wait_healed();
    let Site { cluster, point, disk } = site;
    drop(cluster);
    drop(disk);
    fs::remove_dir(&point).expect("the mount point is free again");
}

/// Overwrites half of the blocks, appends a record, and replaces files, all without a sync.
fn change(place: &Path, blocks: &File, log: &mut File, from: usize) {
    for block in (from..64).step_by(2) {
        blocks.write_all_at(&[b'n'; 4096], block as u64 * 4096).unwrap();
    }
    writeln!(log, "record not synced").unwrap();
    for number in from..from + 5 {
        fs::write(place.join("new"), [b'n'; 2000]).unwrap();
        fs::rename(place.join("new"), place.join(format!("conf{number}"))).unwrap();
    }
}

fn check(place: &Path) {
    let blocks = fs::read(place.join("blocks")).expect("the blocks can be read");
    assert_eq!(blocks.len(), 64 * 4096);
    for (number, block) in blocks.chunks(4096).enumerate() {
        let whole = block.iter().all(|byte| *byte == block[0]) && matches!(block[0], b'o' | b'n');
        assert!(whole, "block {number} is neither the old nor the new one: {:?}", &block[..8]);
    }
    let log = fs::read_to_string(place.join("log")).expect("the log can be read");
    let synced: String = (0..50).map(|number| format!("record {number:03}\n")).collect();
    let rest = log.strip_prefix(&synced).expect("the synced records are there");
    assert!(rest.lines().all(|line| line == "record not synced"), "{rest:?}");
    for number in 0..10 {
        let conf = fs::read(place.join(format!("conf{number}"))).expect("a replaced file can be read");
        assert!(conf == [b'o'; 1000] || conf == [b'n'; 2000], "conf{number} has {} bytes", conf.len());
        assert_eq!(fs::read(place.join(format!("kept{number}"))).unwrap(), [b'k'; 3000]);
    }
}
