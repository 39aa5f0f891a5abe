//! A mount outlives its process: programs go on with their files and locks after a restart, and after a crash.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt, chown};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use cairn_host::keeper::Keeper;
use cairn_host::sd_notify::Stored;

use crate::several_mounts::coherence::as_user;
use crate::several_mounts::kernel_caches::Mapping;
use crate::support::one_mount::{can_mount, unmount};
use crate::support::prerequisites::has_linux;
use crate::support::two_mounts::{MountPoint, TIMEOUT, open, wait_until};
use crate::support::{Cluster, Killed, text};

mod blocked_users;
mod directories;
mod replay;

/// So long that a successor which waited for the lease would fail the test.
const LONG_LEASE: &str = "120";
const SHORT_LEASE: &str = "6";
/// A user who loses changes, and is blocked.
const LOSER: u32 = 1001;

/// A cluster with an ordinary mount, and one whose process is replaced.
pub struct Mounts {
    pub cluster: Cluster,
    pub other: MountPoint,
    pub point: MountPoint,
}

impl Mounts {
    pub fn up() -> Option<Mounts> {
        Mounts::with_lease(LONG_LEASE)
    }

    fn with_lease(lease: &str) -> Option<Mounts> {
        let (other, point) = can_mount().then(|| (MountPoint::new(), MountPoint::new()))?;
        let shape =
            ["--namenodes", "1", "--datanodes", "3", "--session-lease", lease, "--mount", text(&other)];
        Some(Mounts { cluster: Cluster::up(&shape), other, point })
    }

    /// As [`Mounts::up`], with the mount under a keeper.
    fn kept(lease: &str) -> Option<Mounts> {
        let mounts = Mounts::with_lease(lease)?;
        mounts.cluster.ok(&["mount", "--daemon", text(&mounts.point)]);
        Some(mounts)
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

    /// Kills the process before it can store what `write` writes: the datanodes are stopped in between. The keeper, whose id
    /// `meanwhile` gets, starts the successor only after that call.
    pub fn crash_after(
        &self,
        write: impl FnOnce() -> io::Result<()>,
        meanwhile: impl FnOnce(i32) -> io::Result<()>,
    ) {
        let (server, datanodes) =
            (self.server(), ["dn1", "dn2", "dn3"].map(|name| self.cluster.pid(name) as i32));
        let status = fs::read_to_string(format!("/proc/{server}/status")).unwrap();
        let keeper = status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()).unwrap();
        File::open(&*self.point).unwrap().sync_all().unwrap();
        // SAFETY: no memory is passed.
        let send = |pids: &[i32], signal| pids.iter().for_each(|&pid| _ = unsafe { libc::kill(pid, signal) });
        send(&[keeper], libc::SIGSTOP);
        send(&datanodes, libc::SIGSTOP);
        let written = write();
        send(&[server], libc::SIGKILL);
        send(&datanodes, libc::SIGCONT);
        let done = meanwhile(keeper);
        send(&[keeper], libc::SIGCONT);
        written.and(done).unwrap();
        wait_until("a successor", || self.server() != server);
    }

    /// Has a crash lose what `write` writes, because the session expires before the successor comes.
    fn lose(&self, write: impl FnOnce() -> io::Result<()>) {
        let (held, awaited) = (open(&self.point.join("session")), open(&self.other.join("session")));
        held.lock().unwrap();
        self.crash_after(write, |_| awaited.lock());
    }

    /// Runs a script in the mount, in a process that has lost nothing. Returns its output if it succeeds.
    fn newcomer(&self, script: &str) -> Option<String> {
        let output = Command::new("sh").args(["-c", script]).current_dir(&*self.point).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    fn unmount_with_loss(&self) {
        let output = self.cluster.run(&["umount", text(&self.point)]);
        let is_reported = String::from_utf8_lossy(&output.stderr).contains("may be lost");
        assert!(is_reported && !output.status.success(), "{output:?}");
    }

    fn is_locked(&self, name: &str) -> bool {
        matches!(open(&self.other.join(name)).try_lock(), Err(TryLockError::WouldBlock))
    }
}

impl Drop for Mounts {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["-f", "-l", "-c", "-i", text(&self.point)]).output();
        crate::support::two_mounts::detach(&self.point);
    }
}

fn can_act_as_others() -> bool {
    let is_root = nix::unistd::geteuid().is_root();
    if !is_root {
        eprintln!("skipped: only root can act as other users");
    }
    is_root
}

fn as_loser<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    as_user(LOSER.into(), LOSER.into(), work)
}

/// Whether the kernel repeats the calls that are under way at a crash. Older ones fail them.
fn kernel_resends() -> bool {
    has_linux([6, 9], "a call that outlasts a crash")
}

#[track_caller]
pub fn assert_eio<T: std::fmt::Debug>(result: io::Result<T>) {
    assert_eq!(result.unwrap_err().raw_os_error(), Some(libc::EIO));
}

/// Accepts the loss of a file, or all losses of a mount.
pub fn accept_loss(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::setxattr(path, "user.cairn.accept_loss", b"", rustix::fs::XattrFlags::empty())?)
}

/// Changes the first of these bytes in the replay log that a keeper holds.
fn damage_log(keeper: i32, bytes: &[u8]) -> io::Result<()> {
    let mut files = fs::read_dir(format!("/proc/{keeper}/fd"))?.flatten().map(|entry| entry.path());
    let path =
        files.find(|path| fs::read_link(path).is_ok_and(|target| text(&target).contains("cairn-ledger")));
    let (ledger, mut start) = (open(&path.ok_or(io::ErrorKind::NotFound)?), vec![0; 1 << 16]);
    ledger.read_exact_at(&mut start, 0)?;
    let at = start.windows(bytes.len()).position(|found| found == bytes).ok_or(io::ErrorKind::NotFound)?;
    ledger.write_all_at(b"?", at as u64)
}

/// Checks that a descriptor still fails after it has reported a loss.
pub fn assert_fails_for_good(file: &File) {
    for _ in 0..2 {
        assert_eio(file.sync_all());
        assert_eio(file.write_all_at(b"on", 100));
        assert_eio(file.set_len(200));
        assert_eio(file.read_at(&mut [0; 4], 0));
        assert_eio(file.lock());
    }
}

fn synced(path: &Path, content: &str) -> File {
    let file = open(path);
    file.write_all_at(content.as_bytes(), 0).and_then(|()| file.sync_all()).unwrap();
    file
}

/// Has the mount get the grant for rewrites before the datanodes are stopped. It takes a file of its own, because the next
/// close of a file that was rewritten and synced may wait for the datanodes.
fn get_grant_for_rewrites(directory: &Path) {
    let path = directory.join("granted");
    drop(synced(&path, "old"));
    let mut file = File::create(path).unwrap();
    file.write_all(b"new").and_then(|()| file.sync_all()).unwrap();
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
fn programs_go_on_after_a_crash_that_loses_nothing() {
    let Some(mounts) = Mounts::kept(LONG_LEASE) else { return };
    let (cluster, point) = (&mounts.cluster, &*mounts.point);
    if kernel_resends() {
        programs_go_on(&mounts, || mounts.crash());
    }

    fs::create_dir(point.join("own")).unwrap();
    let synced = open(&point.join("own/synced"));
    File::open(point).unwrap().sync_all().unwrap();
    for line in 0..20 {
        // The commits of the last ones are only on record at the datanodes.
        synced.write_all_at(b"x", line).unwrap();
        synced.sync_all().unwrap();
    }
    mounts.crash();
    assert_eq!(cluster.ok(&["cat", "/own/synced"]), "x".repeat(20));
    assert_eq!(content(&synced), "x".repeat(20));
    drop(synced);
    unmount(cluster, point);
}

#[test]
fn a_crash_that_loses_writes_ends_all_descriptors() {
    let Some(mounts) = Mounts::kept(LONG_LEASE) else { return };
    let (cluster, point) = (&mounts.cluster, &*mounts.point);
    let (table, log) = (synced(&point.join("table"), "old"), synced(&point.join("log"), "intact"));
    let (reader, directory) = (File::open(point.join("table")).unwrap(), File::open(point).unwrap());
    let mapping = Mapping::new(&reader, libc::PROT_READ);
    log.lock().unwrap();
    // The first record names the file, and the second is damaged.
    let write = || table.write_all_at(b"new", 0).and_then(|()| table.write_all_at(b" and longer", 3));
    mounts.crash_after(write, |keeper| damage_log(keeper, b" and longer"));
    assert_eq!(cluster.ok(&["cat", "/table"]), "old");
    let later = synced(&point.join("later"), "later");
    let check = || {
        assert_eq!(mounts.newcomer("cat table || stat table || mv table final"), None);
        [&table, &log].into_iter().for_each(assert_fails_for_good);
        // Beyond the size that is left, where the kernel sends no read.
        assert_eio(reader.read_at(&mut [0; 4], 8));
        assert_eio(directory.sync_all());
        assert!(matches!(mapping.byte(0), None | Some(b'n')));
        assert!(mounts.is_locked("log"));
        assert_eq!(content(&later), "later");
        File::open(point).unwrap().sync_all().unwrap();
    };
    check();
    mounts.crash();
    check();
    cluster.ok(&["mount", "--restart", text(point)]);
    check();

    assert_eio(accept_loss(point));
    // As in PostgreSQL: the table is closed, the server still has its log open, and starts a new process.
    drop((table, reader, mapping, directory));
    assert_eq!(mounts.newcomer("cat table"), None);
    drop(log);
    assert_eio(File::open(point.join("table")));
    assert_eq!(mounts.newcomer("cat log || mv table final"), None, "any file may have lost writes");
    wait_until("the release of the files", || accept_loss(point).is_ok());
    assert_eq!(mounts.newcomer("cat table log").unwrap(), "oldintact");
    drop(later);
    mounts.unmount_with_loss();
}

#[test]
fn no_program_builds_on_a_closed_file_that_a_crash_has_lost() {
    let Some(mounts) = can_act_as_others().then(|| Mounts::kept(SHORT_LEASE)).flatten() else { return };
    let (cluster, point) = (&mounts.cluster, &*mounts.point);
    fs::create_dir(point.join("own")).unwrap();
    let log = synced(&point.join("own/log"), "intact");
    drop(["own/closed", "own/cut", "own/tagged", "own/other"].map(|name| synced(&point.join(name), "old")));
    for name in ["own", "own/closed", "own/cut", "own/tagged"] {
        chown(point.join(name), Some(LOSER), None).unwrap();
    }
    get_grant_for_rewrites(&point.join("own"));
    // The newcomers are of another user, who is not blocked.
    mounts.lose(|| {
        as_loser(|| {
            ["own/closed", "own/cut"].iter().try_for_each(|name| fs::write(point.join(name), "newer"))?;
            rustix::fs::setxattr(
                point.join("own/tagged"),
                "user.tag",
                b"new",
                rustix::fs::XattrFlags::empty(),
            )?;
            fs::create_dir(point.join("own/first"))
        })
    });
    assert_eq!(cluster.ok(&["cat", "/own/closed"]), "old");
    assert_eq!(mounts.newcomer("sync own"), None);
    assert_eq!(mounts.newcomer("mv own final || mv own final"), None);
    cluster.ok(&["mount", "--restart", text(point)]);
    assert_eq!(mounts.newcomer("cat own/closed"), None);
    assert_eq!(fs::metadata(point.join("own/closed")).unwrap().len(), 3, "the stored size");
    assert_eq!(mounts.newcomer("sync own && cat own/other").unwrap(), "old");
    assert_fails_for_good(&log);
    drop(log);
    assert_eq!(mounts.newcomer("cat own/closed || /bin/echo more >> own/closed || ln own/closed link"), None);
    assert_eio(thread::scope(|scope| scope.spawn(|| fs::read(point.join("own/closed"))).join().unwrap()));
    assert_eq!(mounts.newcomer("printf anew > own/closed && cat own/closed").unwrap(), "anew");
    assert_eq!(mounts.newcomer("/bin/echo x | dd of=own/cut conv=notrunc"), None);
    assert_eq!(mounts.newcomer("truncate -s 0 own/cut && cat own/cut").unwrap(), "");

    // What is lost does not read as absent, and other names are not concerned.
    assert_eio(fs::metadata(point.join("own/first")));
    assert_eio(rustix::fs::getxattr(point.join("own/tagged"), "user.tag", &mut [0; 8]).map_err(Into::into));
    assert_eq!(mounts.newcomer("ls own"), None);
    assert_eq!(mounts.newcomer("mkdir own/second").unwrap(), "");
    accept_loss(&point.join("own")).unwrap();
    assert_eq!(mounts.newcomer("mkdir own/first && rm -r own").unwrap(), "");
    mounts.unmount_with_loss();
}

#[test]
fn a_loss_outlasts_its_thread_its_descriptors_a_lookup_and_a_restart() {
    let Some(mounts) = Mounts::kept(SHORT_LEASE) else { return };
    let (cluster, point) = (&mounts.cluster, &*mounts.point);
    drop(synced(&point.join("table"), "old"));
    let mapped = synced(&point.join("mapped"), "old");
    let writer = OpenOptions::new().write(true).open(point.join("table")).unwrap();
    let reader = File::open(point.join("table")).unwrap();
    let mapping = Mapping::new(&mapped, libc::PROT_READ | libc::PROT_WRITE);
    assert_eq!(mapping.byte(0), Some(b'o'));
    mounts.lose(|| {
        mapping.store(b'N');
        thread::scope(|scope| scope.spawn(|| writer.write_all_at(b"new", 3)).join().unwrap())
    });

    // `sendfile` trusts the kernel's size of the file, which a lookup would lower.
    assert_eq!(mounts.newcomer("ls -l; stat table"), None);
    let sink = File::create(cluster.scratch("sink")).unwrap();
    assert_ne!(rustix::fs::sendfile(&sink, &reader, Some(&mut 3), 3), Ok(0));

    drop((writer, reader, mapping, mapped));
    cluster.ok(&["mount", "--restart", text(point)]);
    for name in ["table", "mapped"] {
        assert_eio(File::open(point.join(name)));
        assert_eq!(mounts.newcomer(&format!("mv {name} final")), None, "{name}");
        wait_until("the release of the file", || accept_loss(&point.join(name)).is_ok());
        assert_eq!(fs::read(point.join(name)).unwrap(), b"old");
    }
}

#[test]
fn an_open_file_does_not_keep_other_losses_from_being_accepted() {
    let Some(mounts) = Mounts::kept(SHORT_LEASE) else { return };
    let point = &*mounts.point;
    let [held, closed] = ["held", "closed"].map(|name| synced(&point.join(name), "old"));
    mounts.lose(|| held.write_all_at(b"new", 0).and_then(|()| closed.write_all_at(b"new", 0)));
    drop(closed);
    assert_eio(File::open(point.join("closed")));
    wait_until("the release of the file", || {
        assert_eio(accept_loss(point));
        File::open(point.join("closed")).is_ok()
    });
    assert_eio(File::open(point.join("held")));
    drop(held);
    let accept = |name: &str| {
        rustix::fs::setxattr(
            point,
            "user.cairn.accept_loss",
            name.as_bytes(),
            rustix::fs::XattrFlags::empty(),
        )
    };
    assert_eq!(accept(".."), Err(rustix::io::Errno::INVAL));
    wait_until("the release of the file", || accept("held").is_ok());
    assert_eq!(fs::read(point.join("held")).unwrap(), b"old");
}

#[test]
fn a_read_that_waits_for_the_successor_gets_the_unsynced_bytes() {
    if !kernel_resends() {
        return;
    }
    let Some(mounts) = Mounts::kept(LONG_LEASE) else { return };
    let (server, path) = (mounts.server(), mounts.point.join("rear/log"));
    fs::create_dir(mounts.point.join("rear")).unwrap();
    let mut log = OpenOptions::new().append(true).create(true).open(&path).unwrap();
    log.write_all(b"synced").and_then(|()| log.sync_all()).unwrap();
    let (reader, mut read) = (File::open(&path).unwrap(), None);
    let write = || {
        log.write_all(b" or not")?;
        reader.metadata()?;
        // SAFETY: no memory is passed.
        unsafe { libc::kill(server, libc::SIGSTOP) };
        read = Some(thread::spawn(move || {
            let mut bytes = [0; 64];
            reader.read_at(&mut bytes, 0).map(|length| bytes[..length].to_vec())
        }));
        // Only for the read to get there first; its result must be right in any order.
        thread::sleep(Duration::from_millis(100));
        Ok(())
    };
    mounts.crash_after(write, |_| Ok(()));
    assert_eq!(read.unwrap().join().unwrap().unwrap(), b"synced or not");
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
        keeper.wait_until_ready(Some(TIMEOUT)).unwrap();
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
    first.wait(Some(TIMEOUT)).expect("it leaves");
    let second = keep(first.take_stored());
    assert!(writer.0.wait().unwrap().success());
    fs::rename(point.join("inner/file"), point.join("top")).unwrap();
    fs::hard_link(point.join("top"), point.join("link")).unwrap();
    assert_eq!(cluster.ok(&["cat", "/teams/b/link"]), "unsynced");
    second.stop(libc::SIGTERM);
    assert_eq!(second.wait(Some(TIMEOUT)), Some(true));
    assert!(second.take_stored().is_empty() && fs::read_dir(point).unwrap().next().is_none());
}

#[test]
fn a_program_changes_nothing_until_its_lost_lock_is_closed() {
    let Some(mounts) = Mounts::kept(SHORT_LEASE) else { return };
    let (lock, awaited) = (open(&mounts.point.join("lock")), open(&mounts.other.join("lock")));
    lock.lock().unwrap();
    let data = synced(&mounts.point.join("data"), "old");
    mounts.crash_after(
        || Ok(()),
        |_| awaited.lock().and_then(|()| fs::write(mounts.other.join("data"), "next")),
    );
    let check = || {
        assert_eio(data.write_all_at(b"late", 0));
        assert_eio(File::create(mounts.point.join("data")));
        assert_eio(fs::remove_file(mounts.point.join("data")));
        assert_eio(fs::create_dir(mounts.point.join("new")));
        assert_eq!(mounts.newcomer("touch other && rm other && cat data").unwrap(), "next");
    };
    check();
    mounts.crash();
    check();
    drop(lock);
    wait_until("the release of the file", || data.write_all_at(b"more", 4).is_ok());
    assert_eq!(content(&data), "nextmore");
}
