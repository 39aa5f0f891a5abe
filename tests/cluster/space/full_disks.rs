//! Writing to full disks, and free space after deletions.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::mounts::mapped::Mapping;
use crate::support::one_mount::can_mount;
use crate::support::two_mounts::{open, wait_until};
use crate::support::{Cluster, Killed, text};

const MIB: usize = 1 << 20;

/// A small cluster with a mount.
struct Small {
    cluster: Cluster,
    point: PathBuf,
}

impl Small {
    fn up(args: &[&str]) -> Option<Small> {
        if !can_mount() {
            return None;
        }
        let point = tempfile::tempdir().expect("a mount point").keep();
        let shape = ["--namenodes", "1", "--chunk-size", "4M", "--mount", text(&point)];
        Some(Small { cluster: Cluster::up(&[shape.as_slice(), args].concat()), point })
    }

    fn create(&self, name: &str) -> File {
        let mut how = OpenOptions::new();
        how.read(true).write(true).create(true).open(self.point.join(name)).expect("a file")
    }

    fn down(self) {
        let Small { cluster, point } = self;
        drop(cluster);
        fs::remove_dir(&point).expect("the mount point is free again");
    }
}

/// Writes with frequent syncs until the disks are full. Returns the number of bytes written.
fn fill(path: &Path) -> usize {
    let mut file = File::create(path).expect("a file");
    let block = vec![b'z'; MIB];
    for written in 0.. {
        match file.write_all(&block).and_then(|()| file.sync_data()) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::StorageFull => return written * MIB,
            Err(error) => panic!("after {written} MiB: {error}"),
        }
    }
    unreachable!("there is an end to it")
}

/// Replaced data becomes garbage at once. When space is needed, it is purged long before the end of its grace
/// period.
#[test]
fn overwriting_a_file_does_not_fill_the_disks() {
    let Some(small) = Small::up(&["--datanodes", "1", "--capacity", "256M"]) else { return };
    let file = small.create("busy");
    for round in 0..80u8 {
        let content = vec![round; 8 * MIB];
        file.write_all_at(&content, 0).and_then(|()| file.sync_data()).expect("there is room");
    }
    let mut content = vec![0; 8 * MIB];
    file.read_exact_at(&mut content, 0).expect("it can be read");
    assert!(content.iter().all(|byte| *byte == 79));
    small.down();
}

/// Overwrites like a database: no chunk becomes garbage as a whole, but soon all of them are mostly garbage.
#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_file_that_is_overwritten_at_random_does_not_fill_the_disks() {
    const BLOCK: usize = 64 << 10;
    const BLOCKS: usize = 96 * MIB / BLOCK;
    let Some(small) = Small::up(&["--datanodes", "1", "--capacity", "256M"]) else { return };
    let file = small.create("database");
    let mut random = SmallRng::seed_from_u64(7);
    let mut newest = vec![0u32; BLOCKS];
    let put = |at: usize, number: u32| {
        let content = number.to_be_bytes().repeat(BLOCK / 4);
        file.write_all_at(&content, (at * BLOCK) as u64).expect("there is room");
    };
    (0..BLOCKS).for_each(|at| put(at, 0));
    for number in 1..=(6 * BLOCKS as u32) {
        let at = random.random_range(0..BLOCKS);
        put(at, number);
        newest[at] = number;
        if number % 32 == 0 {
            file.sync_data().expect("there is room");
        }
    }
    file.sync_all().expect("there is room");
    let mut content = vec![0; BLOCK];
    for (at, number) in newest.into_iter().enumerate() {
        file.read_exact_at(&mut content, (at * BLOCK) as u64).expect("it can be read");
        assert!(content == number.to_be_bytes().repeat(BLOCK / 4), "block {at}");
    }
    small.down();
}

/// The free space reported by `df` can be written, and removed data makes room for the next write at once.
#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn the_space_that_df_shows_can_be_written_and_a_removal_frees_it_at_once() {
    let shape = ["--datanodes", "3", "--replication", "2", "--capacity", "256M"];
    let Some(small) = Small::up(&shape) else { return };
    let free = |small: &Small| {
        let shown: Value = serde_json::from_str(&small.cluster.ok(&["df", "--json"])).expect("JSON");
        shown["available_to_files"].as_u64().expect("a number") as usize
    };
    small.cluster.wait_for("reports of free space", |_| free(&small) > 250 * MIB);
    let promised = free(&small);
    let written = fill(&small.point.join("all"));
    assert!(written.abs_diff(promised) < promised / 10, "{written} of {promised} bytes");
    assert!(free(&small) < 16 * MIB, "{} bytes are left", free(&small));
    let status = small.cluster.status().expect("a status");
    assert!(status["codes"].as_array().is_some_and(|codes| codes.contains(&"SPACE_LOW".into())), "{status}");
    for _ in 0..3 {
        fs::remove_file(small.point.join("all")).expect("removed");
        let again = fill(&small.point.join("all"));
        assert!(again.abs_diff(promised) < promised / 10, "{again} of {promised} bytes");
    }
    let last_user = File::open(small.point.join("all")).expect("a file");
    fs::remove_file(small.point.join("all")).expect("removed");
    assert!(free(&small) < 16 * MIB, "{} bytes are left while the file is open", free(&small));
    drop(last_user);
    let again = fill(&small.point.join("all"));
    assert!(again.abs_diff(promised) < promised / 10, "{again} of {promised} bytes after the last close");
    small.down();
}

/// Runs a shell command in a directory and returns whether it succeeded.
fn shell(directory: &Path, line: &str) -> bool {
    let ran = std::process::Command::new("sh").args(["-c", line]).current_dir(directory).output();
    ran.expect("sh starts").status.success()
}

/// A shell does not look at the error of a `close`, so the write has to fail.
#[test]
fn a_small_write_without_space_fails_and_the_old_content_stays() {
    let Some(small) = Small::up(&["--datanodes", "1", "--capacity", "40M"]) else { return };
    let room =
        small.cluster.wait_for("the datanode", |status| status["available"] != 0)["available"].as_u64();
    // Not through the mount, whose open chunk would have room for the new content.
    let old = small.cluster.scratch("old");
    fs::write(&old, "old content\n").expect("a file");
    small.cluster.ok(&["put", text(&old), "/settings"]);
    let large = small.cluster.scratch("large");
    fs::write(&large, vec![7; 6 * MIB]).expect("a file");
    fs::write(small.point.join("rotated"), vec![7; 64 << 10]).expect("a file");
    for number in 0..3 {
        small.cluster.ok(&["put", text(&large), &format!("/{number}")]);
    }
    // A failed copy does not prove that the disk is full: its grants and its garbage come back later.
    fs::write(&large, vec![7; MIB]).expect("a file");
    small.cluster.wait_for("files in all of the room", |status| {
        let is_filled = status["live_bytes"].as_u64() >= room;
        if !is_filled {
            small.cluster.run(&["put", text(&large), &format!("/{}", status["live_bytes"])]);
        }
        is_filled && status["available"] == 0
    });
    assert!(small.create("settings").set_len(0).is_err(), "a rewrite may follow");
    assert!(!shell(&small.point, "echo 'new content' > settings"), "there is no space");
    assert_eq!(fs::read(small.point.join("settings")).expect("a file"), b"old content\n");
    assert!(!shell(&small.point, "sort -o rotated rotated"), "it empties the file with ftruncate");
    assert_eq!(fs::read(small.point.join("rotated")).expect("a file"), vec![7; 64 << 10]);
    assert!(shell(&small.point, "truncate -s 0 rotated"), "this frees space");
    // Each write that succeeds is there, also for other clients.
    for number in 0..40 {
        let line = format!("head -c 200000 /dev/zero | tr '\\0' x >> log{number}");
        let done = shell(&small.point, &line);
        let stored = small.cluster.run(&["cat", &format!("/log{number}")]).stdout.len();
        assert!(!done || stored == 200_000, "{stored} bytes of file {number}");
        if !done {
            break;
        }
        assert!(number < 39, "8 MB fit");
    }
    small.cluster.ok(&["rm", "--skip-trash", "/0", "/1"]);
    small.cluster.wait_for("space", |status| status["available"].as_u64() > Some(MIB as u64));
    // The space stays available while the garbage is purged, deleted and reported as free.
    small.cluster.wait_for("the deletion", |status| {
        assert!(shell(&small.point, "echo 'new content' > settings"), "{status}");
        status["used"].as_u64() < Some(22 * MIB as u64)
    });
    assert_eq!(fs::read(small.point.join("settings")).expect("a file"), b"new content\n");
    small.down();
}

#[test]
fn a_stopped_mount_names_the_files_that_wait_for_space_and_stores_them() {
    if !can_mount() {
        return;
    }
    let cluster = Cluster::up(&["--datanodes", "1", "--capacity", "16M"]);
    let [point, log, filler] = ["mount", "log", "filler"].map(|name| cluster.scratch(name));
    let mut mount = cluster.command(&["mount", "--mkdir", text(&point)]);
    let mut mount = Killed(mount.stderr(File::create(&log).unwrap()).spawn().unwrap());
    let has_logged = |words: &[&str]| {
        fs::read_to_string(&log).unwrap().lines().any(|line| words.iter().all(|word| line.contains(word)))
    };
    wait_until("the mount", || has_logged(&["mount ready"]));
    fs::write(&filler, vec![1; 5 * MIB]).unwrap();
    cluster.ok(&["put", text(&filler), "/filler"]);
    // Too much even for the reserve.
    let (path, content) = (point.join("mapped"), vec![7; 12 * MIB]);
    let mut mapping = Mapping::of(&open(&path), content.len());
    assert_eq!(fs::read(&path).unwrap().len(), content.len(), "no page fault is left to fail");
    mapping.write(0, &content);
    drop(mapping);
    kill(Pid::from_raw(mount.0.id() as i32), Signal::SIGTERM).unwrap();
    wait_until("the last commit", || has_logged(&["waiting for space"]));
    wait_until("the file's name", || has_logged(&["not committed yet", text(&path)]));
    cluster.ok(&["rm", "/filler"]);
    assert!(mount.0.wait().unwrap().success(), "{}", fs::read_to_string(&log).unwrap());
    assert!(cluster.run(&["cat", "/mapped"]).stdout == content);
}

/// SQLite in WAL mode changes its mapped index under such locks, even to read.
#[test]
fn locks_over_pages_without_space_block_no_call_and_are_released_when_there_is_space() {
    let Some(small) = Small::up(&["--datanodes", "1", "--capacity", "16M"]) else { return };
    let filler = small.cluster.scratch("filler");
    fs::write(&filler, vec![1; 5 * MIB]).unwrap();
    small.cluster.ok(&["put", text(&filler), "/filler"]);
    let names = ["unlocked", "downgraded", "retaken", "closed"];
    let ([unlocked, downgraded, retaken, closed], next) =
        (names.map(|name| small.create(name)), names.map(|name| small.create(name)));
    [&unlocked, &downgraded, &retaken, &closed].iter().for_each(|file| file.lock().unwrap());
    // Too much even for the reserve.
    let (mapped, content) = (small.create("mapped"), vec![7; 12 * MIB]);
    Mapping::of_cached(&mapped, content.len()).write(0, &content);
    retaken.unlock().and_then(|()| retaken.lock()).unwrap();
    unlocked.unlock().and_then(|()| downgraded.lock_shared()).unwrap();
    drop(closed);
    let is_held = |file: &File| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
    assert!(next.iter().all(is_held));
    let refused = small.cluster.fails(&["put", text(&filler), "/other"]);
    assert!(refused.contains("no space"), "{refused}");
    fs::remove_file(small.point.join("filler")).unwrap();
    wait_until("the releases", || next.each_ref().map(is_held) == [false, false, true, false]);
    assert!(small.cluster.run(&["cat", "/mapped"]).stdout == content);
    next[1].try_lock().expect_err("the shared lock stays");
    drop((unlocked, downgraded, retaken, next, mapped));
    small.down();
}

#[test]
fn pages_that_wait_for_space_outlast_the_grace_of_garbage_and_scattered_removals_make_room() {
    let args = ["--datanodes", "1", "--capacity", "48M", "--session-lease", "10", "--garbage-grace", "10"];
    let Some(small) = Small::up(&args) else { return };
    let (mapped, content) = (small.create("mapped"), vec![7; 16 * MIB]);
    let mut mapping = Mapping::of_cached(&mapped, content.len());
    let filler = |number: usize| small.point.join(number.to_string());
    let count = (0..).take_while(|number| fs::write(filler(*number), vec![1; MIB / 4]).is_ok()).count();
    File::open(&small.point).unwrap().sync_all().unwrap();
    mapping.write(0, &content);
    drop(mapping);
    mapped.sync_all().expect_err("only a part fits the reserve");
    // The grace is 30 s while writers wait for space.
    std::thread::sleep(std::time::Duration::from_secs(35));
    (0..count).step_by(2).for_each(|number| fs::remove_file(filler(number)).unwrap());
    wait_until("the pages are stored", || mapped.sync_all().is_ok());
    assert!(small.cluster.run(&["cat", "/mapped"]).stdout == content);
    drop(mapped);
    small.down();
}

/// In a delegated directory no `close` waits for the datanodes, and the writer is faster than their reports.
#[test]
fn a_writer_that_fills_the_disks_loses_no_closed_file() {
    let Some(small) = Small::up(&["--datanodes", "1", "--capacity", "96M"]) else { return };
    let closed = close_files_until_full(&small);
    assert!((10..100).contains(&closed), "{closed} files");
    small.down();
}

/// Half of each chunk is garbage, and only the reserve has room to copy the other half.
#[test]
fn garbage_that_is_not_freed_yet_costs_no_closed_file() {
    let Some(small) = Small::up(&["--datanodes", "1", "--capacity", "64M"]) else { return };
    let large = small.cluster.scratch("large");
    fs::write(&large, vec![7; 4 * MIB]).expect("a file");
    let fits =
        |number: &u32| small.cluster.run(&["put", text(&large), &format!("/{number}")]).status.success();
    for number in (0..20).take_while(fits).collect::<Vec<_>>() {
        small.create(&number.to_string()).set_len(2 * MIB as u64).expect("truncated");
    }
    small.cluster.wait_for("the garbage", |status| status["available"].as_u64() > Some(16 * MIB as u64));
    close_files_until_full(&small);
    small.down();
}

/// Writes files in a new directory until one fails, and checks that the others are whole. Returns their number.
fn close_files_until_full(small: &Small) -> usize {
    fs::create_dir(small.point.join("new")).expect("a directory");
    let content = vec![7; 3 * MIB];
    let write = |number: &usize| {
        let mut file = small.create(&format!("new/{number}"));
        let written = file.write_all(&content).and(nix::unistd::close(file).map_err(Into::into));
        written.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::StorageFull)).is_ok()
    };
    let closed = (0..100).take_while(write).count();
    for number in 0..closed {
        let read = small.cluster.run(&["cat", &format!("/new/{number}")]).stdout;
        assert!(read == content, "file {number} of {closed} has {} bytes", read.len());
    }
    closed
}
