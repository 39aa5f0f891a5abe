//! The rules of a mount that hold on every kernel: for silent mounts, locks, cached pages and crashes.

use std::fs::{self, File, TryLockError};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use serde_json::Value;

use crate::backups::snapshots::{delegated_log, sync_lines};
use crate::mount_failures::succession::Mounts;
use crate::several_mounts::kernel_caches::Mapping;
use crate::support::two_mounts::{TwoMounts, open};
use crate::support::{Killed, text};

/// Long enough that no lease ends on a busy machine.
const LONG_LEASE: &str = "60";
const SHORT_LEASE: &str = "4";
const PAGE: usize = 4096;
const WRITABLE: i32 = libc::PROT_READ | libc::PROT_WRITE;

fn session(mounts: &TwoMounts) -> Value {
    mounts.cluster.session_of(&mounts.second)
}

/// Stops the second mount until its session is revocable. This process must have no file open there: each command
/// would close a copy of the descriptor, and wait for the mount.
fn pause(mounts: &TwoMounts) {
    mounts.signal(libc::SIGSTOP);
    mounts.wait_for("a revocable session", || session(mounts)["state"] == "revocable");
}

/// A paused mount with a program that holds `lock`, and has written "first" to `data` without a sync.
struct Paused {
    /// Dropped first: the program cannot end while its mount is stopped.
    mounts: TwoMounts,
    program: Killed,
}

impl Paused {
    fn up() -> Option<Paused> {
        let mounts = TwoMounts::up(SHORT_LEASE)?;
        let mut command = Command::new("flock");
        command.args(["--no-fork", "lock", "dd", "of=data", "bs=100", "conv=fsync"]);
        let program = Killed(command.current_dir(&*mounts.second).stdin(Stdio::piped()).spawn().unwrap());
        let mut paused = Paused { mounts, program };
        paused.write("first");
        let data = paused.mounts.second.join("data");
        paused.mounts.wait_for("the write", || fs::metadata(&data).is_ok_and(|file| file.len() > 0));
        pause(&paused.mounts);
        Some(paused)
    }

    fn write(&mut self, words: &str) {
        self.program.0.stdin.as_mut().unwrap().write_all(words.as_bytes()).unwrap();
    }

    /// Has the program write once more, sync and end. Returns whether it has succeeded.
    fn finish(&mut self) -> bool {
        self.write(" and last");
        self.program.0.wait().unwrap().success()
    }
}

#[test]
fn a_paused_mount_resumes_with_its_writes_and_its_lock() {
    let Some(mut paused) = Paused::up() else { return };
    let mounts = &paused.mounts;
    let before = session(mounts);
    assert!(mounts.cluster.ok(&["sessions"]).contains("revocable"));
    mounts.signal(libc::SIGCONT);
    mounts.wait_for("an active session", || session(mounts)["state"] == "active");
    assert_eq!(session(mounts)["session"], before["session"]);
    assert!(matches!(open(&mounts.first.join("lock")).try_lock(), Err(TryLockError::WouldBlock)));
    assert!(paused.finish());
    assert_eq!(paused.mounts.cluster.ok(&["cat", "/data"]), "first and last");
}

#[test]
fn the_first_attempt_gets_the_lock_of_a_revocable_session_and_only_its_holder_fails() {
    let Some(mut paused) = Paused::up() else { return };
    let mounts = &paused.mounts;
    let lock = open(&mounts.first.join("lock"));
    assert_eq!(session(mounts)["state"], "revocable", "an open is no conflict");
    lock.try_lock().unwrap();
    mounts.signal(libc::SIGCONT);
    fs::write(mounts.second.join("other"), "new").expect("a write beside the lost lock");
    assert_eq!(fs::read(mounts.first.join("other")).unwrap(), b"new");
    assert!(!paused.finish());
    assert!(!paused.mounts.cluster.ok(&["cat", "/data"]).contains("last"));
}

#[test]
fn a_snapshot_has_the_synced_writes_of_a_silent_mount_and_leaves_its_session() {
    let Some(mounts) = TwoMounts::up(SHORT_LEASE) else { return };
    let cluster = &mounts.cluster;
    let synced = sync_lines(&mut delegated_log(&mounts), 50);
    pause(&mounts);
    cluster.ok(&["snapshot", "create", "/top", "s"]);
    assert_eq!(cluster.ok(&["cat", "/top/.snapshot/s/db/log"]), synced);
    mounts.wait_for("the seals of its chunks", || session(&mounts)["open_chunks"] == 0);
    assert_eq!(session(&mounts)["state"], "revocable");
}

#[test]
fn edquot_takes_a_removed_file_from_a_silent_mount_only_below_that_quota() {
    let Some(mounts) = TwoMounts::up(SHORT_LEASE) else { return };
    let (cluster, large) = (&mounts.cluster, mounts.cluster.scratch("large"));
    fs::write(&large, vec![1; 600 << 10]).unwrap();
    for directory in ["/own", "/other"] {
        cluster.ok(&["mkdir", directory]);
        cluster.ok(&["quota", "set", directory, "--bytes", "1M"]);
        cluster.ok(&["put", text(&large), &format!("{directory}/file")]);
    }
    let file = File::open(mounts.second.join("own/file")).unwrap();
    let program = Killed(Command::new("sleep").arg("infinity").stdin(file).spawn().unwrap());
    let paused = Paused { mounts, program };
    let (mounts, cluster) = (&paused.mounts, &paused.mounts.cluster);
    fs::remove_file(mounts.first.join("own/file")).unwrap();
    // Before the pause: the leader hears of an open under a lease only afterwards.
    mounts.wait_for("the charge of the removed file", || {
        rustix::fs::statvfs(mounts.first.join("own"))
            .is_ok_and(|space| space.f_bavail * space.f_frsize < 600 << 10)
    });
    pause(mounts);

    cluster.fails(&["put", text(&large), "/other/more"]);
    assert_eq!(session(mounts)["open_files"], 1);
    fs::copy(&large, mounts.first.join("own/more")).expect("the first attempt gets the room");
    assert_eq!(session(mounts)["state"], "revocable");
}

/// Creates a page of zeros, and opens it on both mounts.
fn zeros(mounts: &TwoMounts, name: &str) -> (File, File) {
    fs::write(mounts.first.join(name), [0; PAGE]).unwrap();
    mounts.both(name)
}

fn open_direct(path: &Path) -> File {
    File::options().read(true).write(true).custom_flags(libc::O_DIRECT).open(path).unwrap()
}

#[test]
fn locks_and_syncs_reach_mappings() {
    let Some(mounts) = TwoMounts::up(LONG_LEASE) else { return };
    a_lock_covers_an_inherited_descriptor(&mounts);
    a_counter_that_is_mapped_under_a_lock_loses_no_update(&mounts);
    a_sync_of_the_root_stores_open_files_and_mappings(&mounts);
}

fn a_lock_covers_an_inherited_descriptor(mounts: &TwoMounts) {
    let (writer, reader) = zeros(mounts, "inherited");
    let mapping = Mapping::new(&reader, libc::PROT_READ);
    // Several times, because the periodic check of open files may bring one change.
    for byte in 0..10 {
        writer.write_all_at(&[byte], 0).and_then(|()| writer.sync_all()).unwrap();
        let mut child = Command::new("flock");
        child.arg(mounts.second.join("lock")).arg("true").stdin(reader.try_clone().unwrap());
        assert!(child.status().unwrap().success());
        assert_eq!(mapping.byte(0), Some(byte));
    }
}

fn a_counter_that_is_mapped_under_a_lock_loses_no_update(mounts: &TwoMounts) {
    const ROUNDS: u8 = 50;
    let (one, other) = zeros(mounts, "counter");
    thread::scope(|scope| {
        for file in [one, other] {
            scope.spawn(move || {
                for _ in 0..ROUNDS {
                    file.lock().unwrap();
                    let mapping = Mapping::new(&file, WRITABLE);
                    mapping.store(mapping.byte(0).unwrap() + 1);
                    drop(mapping);
                    file.unlock().unwrap();
                }
            });
        }
    });
    assert_eq!(fs::read(mounts.first.join("counter")).unwrap()[0], 2 * ROUNDS);
}

/// Starts no command, which would store both files when it closes their descriptors.
fn a_sync_of_the_root_stores_open_files_and_mappings(mounts: &TwoMounts) {
    let names = ["written", "mapped"];
    let [written, mapped] = names.map(|name| zeros(mounts, name).0);
    let mapping = Mapping::new(&mapped, WRITABLE);
    written.write_all_at(&[7], 0).unwrap();
    mapping.store(7);
    File::open(&*mounts.first).unwrap().sync_all().unwrap();
    assert_eq!(names.map(|name| fs::read(mounts.second.join(name)).unwrap()[0]), [7, 7]);
}

#[test]
fn cached_and_uncached_descriptors_agree() {
    let Some(mounts) = TwoMounts::up(LONG_LEASE) else { return };
    a_direct_read_returns_what_another_mount_has_synced(&mounts);
    a_direct_write_shows_in_a_mapping_and_outlasts_a_later_store(&mounts);
    a_cached_reader_sees_the_appends_of_its_own_mount(&mounts);
}

fn a_direct_read_returns_what_another_mount_has_synced(mounts: &TwoMounts) {
    let writer = zeros(mounts, "direct").0;
    let (reader, mut found) = (open_direct(&mounts.second.join("direct")), [0; PAGE]);
    for byte in 1..20u8 {
        // Overwrites and growth take turns.
        let offset = u64::from(byte / 2) * PAGE as u64;
        writer.write_all_at(&[byte; PAGE], offset).and_then(|()| writer.sync_all()).unwrap();
        reader.read_exact_at(&mut found, offset).unwrap();
        assert!(found == [byte; PAGE], "write {byte}");
    }
}

fn a_direct_write_shows_in_a_mapping_and_outlasts_a_later_store(mounts: &TwoMounts) {
    let file = zeros(mounts, "mixed").0;
    let (mapping, direct) = (Mapping::new(&file, WRITABLE), open_direct(&mounts.first.join("mixed")));
    // The second write meets a changed page.
    for byte in 1..=2 {
        assert_eq!(mapping.byte(1), Some(byte - 1));
        direct.write_all_at(&[byte; PAGE], 0).unwrap();
        assert_eq!([mapping.byte(0), mapping.byte(1)], [Some(byte); 2]);
        mapping.store(9);
    }
    file.sync_all().unwrap();
    assert_eq!(fs::read(mounts.second.join("mixed")).unwrap()[..2], [9, 2]);
}

fn a_cached_reader_sees_the_appends_of_its_own_mount(mounts: &TwoMounts) {
    const RECORD: usize = 1000;
    let path = mounts.first.join("log");
    let mut log = File::options().append(true).create(true).open(&path).unwrap();
    let (reader, mut found) = (File::open(&path).unwrap(), [0; RECORD]);
    for byte in 1..20u8 {
        log.write_all(&[byte; RECORD]).unwrap();
        reader.read_exact_at(&mut found, u64::from(byte - 1) * RECORD as u64).unwrap();
        assert!(found == [byte; RECORD], "record {byte}");
    }
}

#[test]
fn a_crash_loses_no_closed_file_and_does_not_uncover_the_mount_point() {
    let Some(mounts) = Mounts::up() else { return };
    let (point, names) = (&*mounts.point, ["own/a", "own/b"]);
    let covered = File::open(point).unwrap();
    mounts.cluster.ok(&["mount", "--daemon", text(point)]);
    // The mount gets its grant of space while the datanodes answer.
    fs::create_dir(point.join("own")).and_then(|()| fs::write(point.join("own/early"), "early")).unwrap();
    let (directory, mut writer) = (File::open(point.join("own")).unwrap(), None);
    mounts.crash_after(
        || names.iter().try_for_each(|name| fs::write(point.join(name), name)),
        |_| {
            let path = point.join("meanwhile");
            writer = Some(thread::spawn(move || fs::write(path, "waited")));
            Ok(())
        },
    );
    match writer.unwrap().join().unwrap() {
        Ok(()) => assert_eq!(mounts.cluster.ok(&["cat", "/meanwhile"]), "waited"),
        // Before Linux 6.9, if the dying process has still taken a request.
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionAborted),
    }
    directory.sync_all().expect("it is the same mount, and has lost nothing");
    for name in names {
        assert_eq!(fs::read_to_string(mounts.other.join(name)).unwrap(), name);
    }
    assert_eq!(rustix::fs::Dir::new(covered).unwrap().count(), 2, "only `.` and `..`");
}
