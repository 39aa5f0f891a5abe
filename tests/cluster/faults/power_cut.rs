//! Synced files after a power failure of all nodes: each range has its old or its new content.
//!
//! The whole cluster is stored on its own file system, in an image file. To simulate a power failure, that
//! file system is shut down without writing anything back. Synced data survives, everything else is lost.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::support::loop_disk::{Format, LoopDisk};
use crate::support::one_mount::can_mount;
use crate::support::{Cluster, text};

/// Longer than a mount delays the commit of written data.
const UNTIL_COMMITTED: Duration = Duration::from_secs(6);

/// A mounted cluster on a disk whose power can be cut. The cluster is dropped before the disk.
struct Site {
    cluster: Cluster,
    point: PathBuf,
    disk: LoopDisk,
}

impl Site {
    fn up() -> Option<Site> {
        if !can_mount() {
            return None;
        }
        let disk = LoopDisk::new(Format::Ext4, 2 << 30)?;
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
