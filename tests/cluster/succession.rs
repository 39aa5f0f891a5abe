//! A mount outlives its process: programs go on with their files and locks after a restart, and after a crash.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use cairn_host::keeper::Keeper;
use cairn_host::sd_notify::Stored;

use crate::mounting::{can_mount, unmount};
use crate::support::{Cluster, Killed, text};
use crate::two_mounts::{MountPoint, TIMEOUT, open, wait_until};

/// A cluster with an ordinary mount, and one whose process is replaced.
struct Mounts {
    cluster: Cluster,
    other: MountPoint,
    point: MountPoint,
}

impl Mounts {
    fn up() -> Option<Mounts> {
        let (other, point) = can_mount().then(|| (MountPoint::new(), MountPoint::new()))?;
        // So long that a successor which waited for the lease would fail the test.
        let shape =
            ["--namenodes", "1", "--datanodes", "3", "--session-lease", "120", "--mount", text(&other)];
        Some(Mounts { cluster: Cluster::up(&shape), other, point })
    }

    /// Returns the process that serves the mount, as the namenodes know it.
    fn server(&self) -> i32 {
        let mut found = None;
        wait_until("the one session of the mount", || {
            let sessions = self.cluster.ok(&["sessions", "--json"]);
            let clients = sessions
                .split('"')
                .filter(|it| it.starts_with("cairn-mount@") && it.ends_with(text(&self.point)));
            let clients: Vec<&str> = clients.collect();
            found = clients.first().and_then(|it| it.split(' ').next()?.rsplit(':').next()?.parse().ok());
            clients.len() == 1
        });
        found.expect("a process id")
    }

    fn crash(&self) {
        let server = self.server();
        // SAFETY: no memory is passed.
        assert_eq!(unsafe { libc::kill(server, libc::SIGKILL) }, 0);
        wait_until("a successor", || self.server() != server);
    }

    fn is_locked(&self, name: &str) -> bool {
        matches!(open(&self.other.join(name)).try_lock(), Err(TryLockError::WouldBlock))
    }
}

impl Drop for Mounts {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["-f", "-l", "-c", "-i", text(&self.point)]).output();
    }
}

fn content(file: &File) -> String {
    let mut bytes = [0; 64];
    let length = file.read_at(&mut bytes, 0).unwrap();
    String::from_utf8_lossy(&bytes[..length]).into_owned()
}

/// Has `replace` called while files are open, removed, locked, waited for and half listed, and checks that all of it goes on.
fn programs_go_on(mounts: &Mounts, replace: impl Fn()) {
    let (point, other) = (&*mounts.point, &*mounts.other);
    fs::create_dir(point.join("many")).unwrap();
    let mut names: BTreeSet<String> = (0..700).map(|number| format!("{number:0100}")).collect();
    names.iter().for_each(|name| drop(File::create(point.join("many").join(name)).unwrap()));
    let mut listing = fs::read_dir(point.join("many")).unwrap();
    let mut remove_next = || {
        let entry = listing.next()?.unwrap();
        assert!(names.remove(entry.file_name().to_str().unwrap()), "listed twice");
        fs::remove_file(entry.path()).unwrap();
        Some(())
    };
    (0..100).for_each(|_| remove_next().unwrap());
    let (locked, removed, awaited) =
        (open(&point.join("locked")), open(&point.join("removed")), open(&other.join("awaited")));
    removed.write_all_at(b"no name", 0).unwrap();
    removed.sync_all().unwrap();
    fs::remove_file(other.join("removed")).unwrap();
    locked.lock().unwrap();
    awaited.lock().unwrap();
    File::open(point.join("many")).unwrap().sync_all().unwrap();
    let waiting = open(&point.join("awaited"));
    // Not joined after a failure, which would hang.
    let waiter = thread::spawn(move || waiting.lock().map(|()| waiting));
    for _ in 0..2 {
        replace();
        assert!(mounts.is_locked("locked") && !waiter.is_finished());
    }
    assert_eq!(content(&removed), "no name");
    locked.write_all_at(b"under the lock", 0).unwrap();
    locked.sync_all().unwrap();
    assert_eq!(fs::read_to_string(other.join("locked")).unwrap(), "under the lock");
    while remove_next().is_some() {}
    assert_eq!(names.len(), 0, "not listed");
    awaited.unlock().unwrap();
    let granted = waiter.join().unwrap().expect("the wait for the lock goes on");
    assert!(mounts.is_locked("awaited"));
    drop((locked, granted));
    wait_until("the locks to end with their files", || {
        !mounts.is_locked("locked") && !mounts.is_locked("awaited")
    });
}

/// Has `replace` called while numbered lines are appended to `path` and synced. Returns what the file must have.
fn under_a_writer(path: &Path, replace: impl Fn()) -> String {
    let (lines, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let mut file = OpenOptions::new().append(true).create(true).open(path).unwrap();
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            while !is_done.load(Ordering::Acquire) {
                file.write_all(format!("{}\n", lines.load(Ordering::Acquire)).as_bytes()).unwrap();
                file.sync_all().unwrap();
                lines.fetch_add(1, Ordering::AcqRel);
            }
        });
        let replaced = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for _ in 0..3 {
                let before = lines.load(Ordering::Acquire);
                wait_until("further lines", || {
                    lines.load(Ordering::Acquire) > before + 5 || writer.is_finished()
                });
                replace();
            }
        }));
        is_done.store(true, Ordering::Release);
        replaced.unwrap();
    });
    (0..lines.into_inner()).map(|line| format!("{line}\n")).collect()
}

#[test]
fn programs_only_wait_while_a_mount_restarts() {
    let Some(mounts) = Mounts::up() else { return };
    let (cluster, point) = (&mounts.cluster, &*mounts.point);
    let config = cluster.config_with_timeout(60);
    cluster.ok(&["mount", "--daemon", "--config", text(&config), text(point)]);
    let restart = || drop(cluster.ok(&["mount", "--restart", text(point)]));
    programs_go_on(&mounts, restart);
    // In a delegated directory and outside, where each append is a mutation.
    fs::create_dir(point.join("own")).unwrap();
    for name in ["own/log", "log"] {
        let expected = under_a_writer(&point.join(name), restart);
        assert_eq!(cluster.ok(&["cat", &format!("/{name}")]), expected);
    }
    let unsynced = open(&point.join("unsynced"));
    unsynced.write_all_at(b"kept", 0).unwrap();
    restart();
    assert_eq!(cluster.ok(&["cat", "/unsynced"]), "kept");
    fs::write(&config, "no = key").unwrap();
    let refusal = cluster.fails(&["mount", "--restart", text(point)]);
    assert!(refusal.contains("goes on as before") && refusal.contains("could not go on"), "{refusal}");
    unsynced.sync_all().unwrap();
    drop(unsynced);
    unmount(cluster, point);
}

#[test]
fn programs_go_on_after_a_crash_and_hear_what_is_lost() {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    if release.split(['.', '-']).map_while(|number| number.parse::<u32>().ok()).lt([6, 9]) {
        return eprintln!("skipped: needs Linux 6.9");
    }
    let Some(mounts) = Mounts::up() else { return };
    let (cluster, point) = (&mounts.cluster, &*mounts.point);
    cluster.ok(&["mount", "--daemon", text(point)]);
    programs_go_on(&mounts, || mounts.crash());

    fs::create_dir(point.join("own")).unwrap();
    let synced = open(&point.join("own/synced"));
    for line in 0..20 {
        // The commits of the last ones are only on record at the datanodes.
        synced.write_all_at(b"x", line).unwrap();
        synced.sync_all().unwrap();
    }
    let unsynced = open(&point.join("unsynced"));
    unsynced.sync_all().unwrap();
    unsynced.write_all_at(b"at risk", 0).unwrap();
    mounts.crash();
    assert_eq!(cluster.ok(&["cat", "/own/synced"]), "x".repeat(20));
    // A slow machine may have committed the bytes before the crash.
    if cluster.ok(&["cat", "/unsynced"]) != "at risk" {
        assert_eq!(unsynced.sync_all().unwrap_err().raw_os_error(), Some(libc::EIO));
        assert_eq!(content(&unsynced), "", "the kernel's pages go with the loss");
        assert!(fs::rename(point.join("unsynced"), point.join("own/synced")).is_err());
    }
    // Each descriptor reports a loss once, also one that may only have been.
    drop([&synced, &unsynced].map(File::sync_all));
    unsynced.write_all_at(b"again", 0).unwrap();
    unsynced.sync_all().unwrap();

    fs::create_dir(point.join("names")).unwrap();
    let (directory, server) = (File::open(point.join("names")).unwrap(), mounts.server());
    fs::write(point.join("names/closed"), "closed").unwrap();
    // SAFETY: no memory is passed.
    unsafe { libc::kill(server, libc::SIGKILL) };
    let is_reported = directory.sync_all().is_err();
    if cluster.run(&["cat", "/names/closed"]).stdout != b"closed" {
        // Another descriptor still has the loss to report after a restart, and only that one.
        cluster.ok(&["mount", "--restart", text(point)]);
        assert_eq!(
            (is_reported, synced.sync_all().is_err(), directory.sync_all().is_err()),
            (true, true, false)
        );
    }
    drop(synced.sync_all());

    // A read that waits for the successor gets no zeros for lost bytes.
    let (server, path) = (mounts.server(), point.join("rear/log"));
    fs::create_dir(point.join("rear")).unwrap();
    let mut log = OpenOptions::new().append(true).create(true).open(&path).unwrap();
    log.write_all(b"synced").and_then(|()| log.sync_all()).and_then(|()| log.write_all(b" or not")).unwrap();
    let reader = File::open(&path).unwrap();
    reader.metadata().unwrap();
    // SAFETY: no memory is passed.
    unsafe { libc::kill(server, libc::SIGSTOP) };
    let read = thread::spawn(move || content(&reader));
    // Only for the read to get there first; its result must be right in any order.
    thread::sleep(Duration::from_millis(100));
    // SAFETY: no memory is passed.
    unsafe { libc::kill(server, libc::SIGKILL) };
    let read = read.join().unwrap();
    assert!(read == "synced" || read == "synced or not", "{read:?}");
    wait_until("a successor", || mounts.server() != server);
    drop(([&log, &synced, &unsynced, &directory].map(File::sync_all), log));

    // A database must recover before it goes on.
    let (server, database) = (mounts.server(), open(&point.join("database")));
    database.sync_all().and_then(|()| database.lock_shared()).unwrap();
    database.write_all_at(b"page", 0).unwrap();
    // SAFETY: no memory is passed.
    unsafe { libc::kill(server, libc::SIGKILL) };
    wait_until("a successor", || mounts.server() != server);
    if cluster.ok(&["cat", "/database"]) != "page" {
        drop(database.sync_all());
        assert!(database.write_all_at(b"next", 4).is_err() && File::open(point.join("database")).is_err());
    }
    drop((database.sync_all(), database));
    wait_until("an open after the last close", || File::open(point.join("database")).is_ok());

    // A program that never syncs must not end with success.
    fs::create_dir(point.join("rsync")).unwrap();
    let server = mounts.server();
    fs::create_dir(point.join("rsync/first")).unwrap();
    // SAFETY: no memory is passed.
    unsafe { libc::kill(server, libc::SIGKILL) };
    wait_until("a successor", || mounts.server() != server);
    let is_reported = fs::create_dir(point.join("rsync/second")).is_err();
    assert!(is_reported || mounts.other.join("rsync/first").exists());
    drop(directory.sync_all());
    fs::create_dir(point.join("rsync/third")).unwrap();
    drop((synced, unsynced, directory));
    unmount(cluster, point);
}

#[test]
fn a_mount_of_a_subdirectory_passes_from_keeper_to_keeper() {
    let Some(mounts) = Mounts::up() else { return };
    let (cluster, point) = (&mounts.cluster, &*mounts.point);
    cluster.ok(&["mkdir", "-p", "/teams/a/inner"]);
    cluster.ok(&["quota", "set", "/teams/a", "--bytes", "1G"]);
    fs::write(mounts.other.join("teams/file"), "").unwrap();
    for (subdir, cause) in
        [("/none", "no such file"), ("/teams/file", "only a directory"), ("teams", "begins with /")]
    {
        let refusal = cluster.fails(&["mount", "--subdir", subdir, text(point)]);
        assert!(refusal.contains(cause), "{refusal}");
    }
    let keep = |stored| {
        let model = cluster.command(&["mount", "--kept", "--subdir", "/teams/a", text(point)]);
        let command = move |_: Option<&Path>| {
            let mut command = Command::new(model.get_program());
            for (name, value) in model.get_envs() {
                match value {
                    Some(value) => command.env(name, value),
                    None => command.env_remove(name),
                };
            }
            command.args(model.get_args()).stderr(Stdio::null());
            command
        };
        let keeper = Keeper::start(command, stored).unwrap();
        keeper.wait_until_ready(Some(2 * TIMEOUT)).unwrap();
        keeper
    };
    let first = keep(Stored::new());
    assert_eq!(fs::metadata(point).unwrap().ino(), fs::metadata(mounts.other.join("teams/a")).unwrap().ino());
    let space = nix::sys::statvfs::statvfs(point).unwrap();
    assert!(space.blocks() * space.fragment_size() <= 1 << 30);
    // Not open in this process: the start of the successor would close a copy of it, and wait for the successor.
    let script = r#"exec 3> "$0/inner/file"; printf un >&3; echo; read line; printf synced >&3 && sync "$0/inner/file""#;
    let mut writer = Command::new("sh");
    writer.args(["-c", script, text(point)]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = Killed(writer.spawn().unwrap());
    writer.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    // The mount stays with its directory.
    cluster.ok(&["mv", "/teams/a", "/teams/b"]);
    first.stop(libc::SIGHUP);
    first.wait(Some(2 * TIMEOUT)).expect("it leaves");
    let second = keep(first.take_stored());
    assert!(writer.0.wait().unwrap().success());
    fs::rename(point.join("inner/file"), point.join("top")).unwrap();
    fs::hard_link(point.join("top"), point.join("link")).unwrap();
    assert_eq!(cluster.ok(&["cat", "/teams/b/link"]), "unsynced");
    second.stop(libc::SIGTERM);
    assert_eq!(second.wait(Some(2 * TIMEOUT)), Some(true));
    assert!(second.take_stored().is_empty() && fs::read_dir(point).unwrap().next().is_none());
}
