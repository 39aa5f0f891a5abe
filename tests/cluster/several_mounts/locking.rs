//! Locks across mounts, and signals that interrupt waiting programs.

use std::fs::{self, File};
use std::io::{self, Error};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use crate::mount_failures::succession::{accept_loss, assert_eio};
use crate::support::one_mount::can_mount;
use crate::support::two_mounts::{TIMEOUT, TwoMounts, open};
use crate::support::{Cluster, text};

/// Duration of a session's lease, in seconds: short, so that sessions expire soon after their mounts end.
const LEASE: &str = "2";
/// Time after which an operation counts as blocked.
const A_WHILE: Duration = Duration::from_millis(700);

fn done(result: i32) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(Error::last_os_error()) }
}

fn flock(file: &File, operation: i32) -> io::Result<()> {
    // SAFETY: the descriptor is open while `file` is borrowed.
    done(unsafe { libc::flock(file.as_raw_fd(), operation) })
}

fn record(kind: i32, start: i64, length: i64) -> libc::flock {
    libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: start,
        l_len: length,
        l_pid: 0,
    }
}

fn fcntl(file: &File, command: i32, kind: i32, start: i64, length: i64) -> io::Result<libc::flock> {
    let mut lock = record(kind, start, length);
    // SAFETY: the descriptor is open while `file` is borrowed, and the record lives through the call.
    done(unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) })?;
    Ok(lock)
}

pub fn set(file: &File, kind: i32, start: i64, length: i64) -> io::Result<()> {
    fcntl(file, libc::F_SETLK, kind, start, length).map(drop)
}

#[track_caller]
fn assert_blocked(result: io::Result<()>) {
    assert_eq!(result.unwrap_err().raw_os_error(), Some(libc::EAGAIN));
}

/// Runs an operation that may block in a separate thread.
fn waiting<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Receiver<T> {
    let (sender, receiver) = channel();
    thread::spawn(move || sender.send(work()));
    receiver
}

#[track_caller]
fn assert_waits<T>(outcome: &Receiver<T>) {
    assert!(matches!(outcome.recv_timeout(A_WHILE), Err(RecvTimeoutError::Timeout)), "it should wait");
}

#[track_caller]
fn came<T>(outcome: &Receiver<T>) -> T {
    outcome.recv_timeout(TIMEOUT).expect("it ends")
}

#[test]
fn locks_hold_across_mounts() {
    let Some(mounts) = TwoMounts::up("20") else { return };
    flocks_exclude_and_share(&mounts);
    ranges_exclude_and_share(&mounts);
    a_waiter_gets_what_is_given_back(&mounts);
    data_written_under_a_lock_is_visible_under_the_next_one(&mounts);
    a_signal_gets_a_waiter_out(&mounts);
    two_processes_of_one_mount_exclude_each_other(&mounts);
    a_lock_is_gone_when_its_last_descriptor_is_closed(&mounts);
    a_wal_index_is_used_through_one_mount_at_a_time(&mounts);
}

fn a_wal_index_is_used_through_one_mount_at_a_time(mounts: &TwoMounts) {
    let lock = |file: &File, kind| fcntl(file, libc::F_OFD_SETLK, kind, 128, 1).map(drop);
    let opened = |name: &str| [mounts.first.join(name), mounts.second.join(name)].map(|path| open(&path));
    opened("db").iter().for_each(|file| lock(file, libc::F_RDLCK).unwrap());

    let ([one, other], [neighbour, _]) = (opened("db-shm"), opened("db-shm"));
    lock(&one, libc::F_WRLCK).unwrap();
    lock(&one, libc::F_RDLCK).unwrap();
    lock(&neighbour, libc::F_RDLCK).unwrap();
    for file in [&one, &neighbour] {
        assert_blocked(lock(&other, libc::F_RDLCK));
        lock(file, libc::F_UNLCK).unwrap();
    }
    lock(&other, libc::F_RDLCK).unwrap();
    mounts.cluster.ok(&["mount", "--restart", text(&mounts.first)]);
    assert_blocked(lock(&one, libc::F_RDLCK));
    for _ in 0..20 {
        [&one, &other].into_iter().for_each(|file| lock(file, libc::F_UNLCK).unwrap());
        let granted = thread::scope(|scope| {
            let requests = [&one, &other].map(|file| scope.spawn(move || lock(file, libc::F_RDLCK).is_ok()));
            requests.map(|request| request.join().unwrap())
        });
        assert_ne!(granted, [true, true]);
    }
}

fn a_lock_is_gone_when_its_last_descriptor_is_closed(mounts: &TwoMounts) {
    let path = mounts.first.join("closed");
    let other = open(&path);
    let range = |command, file: &File, kind| fcntl(file, command, kind, 0, 0);
    for round in 0..50 {
        let file = open(&path);
        flock(&file, libc::LOCK_EX).unwrap();
        range(libc::F_OFD_SETLK, &file, libc::F_WRLCK).unwrap();
        let copy = file.try_clone().unwrap();
        drop(file);
        if round % 10 == 0 {
            assert_blocked(flock(&other, libc::LOCK_EX | libc::LOCK_NB));
            assert_blocked(range(libc::F_OFD_SETLK, &other, libc::F_RDLCK).map(drop));
        }
        drop(copy);
        flock(&other, libc::LOCK_EX | libc::LOCK_NB).expect("free at once");
        let seen = range(libc::F_OFD_GETLK, &other, libc::F_WRLCK).unwrap();
        assert_eq!(i32::from(seen.l_type), libc::F_UNLCK);
        range(libc::F_OFD_SETLK, &other, libc::F_WRLCK).expect("free at once");
        range(libc::F_OFD_SETLK, &other, libc::F_UNLCK).unwrap();
        flock(&other, libc::LOCK_UN).unwrap();
    }
}

fn flocks_exclude_and_share(mounts: &TwoMounts) {
    let (one, two) = mounts.both("flock");
    flock(&one, libc::LOCK_SH).unwrap();
    flock(&two, libc::LOCK_SH | libc::LOCK_NB).unwrap();
    assert_blocked(flock(&two, libc::LOCK_EX | libc::LOCK_NB));
    flock(&one, libc::LOCK_EX | libc::LOCK_NB).expect("the refused change gave the other's lock back");
    assert_blocked(flock(&two, libc::LOCK_SH | libc::LOCK_NB));
    set(&two, libc::F_WRLCK, 0, 0).expect("the kinds do not see each other");
    flock(&one, libc::LOCK_UN).unwrap();
    flock(&two, libc::LOCK_EX | libc::LOCK_NB).unwrap();
    drop(two);
    mounts.wait_for("the close to give the lock back", || flock(&one, libc::LOCK_EX | libc::LOCK_NB).is_ok());
}

fn ranges_exclude_and_share(mounts: &TwoMounts) {
    let (one, two) = mounts.both("ranges");
    set(&one, libc::F_WRLCK, 100, 100).unwrap();
    assert_blocked(set(&two, libc::F_RDLCK, 199, 1));
    set(&two, libc::F_WRLCK, 200, 10).unwrap();
    let seen = fcntl(&two, libc::F_GETLK, libc::F_WRLCK, 0, 0).unwrap();
    assert_eq!((i32::from(seen.l_type), seen.l_start, seen.l_len), (libc::F_WRLCK, 100, 100));
    assert_eq!(seen.l_pid, 0, "a process of another mount has no number here");
    set(&one, libc::F_UNLCK, 140, 20).unwrap();
    set(&two, libc::F_RDLCK, 140, 20).unwrap();
    set(&one, libc::F_RDLCK, 140, 20).unwrap();
    assert_blocked(set(&one, libc::F_WRLCK, 140, 1));
    drop(open(&mounts.first.join("ranges")));
    mounts.wait_for("any close to give a process's locks back", || set(&two, libc::F_WRLCK, 0, 0).is_ok());
}

fn a_waiter_gets_what_is_given_back(mounts: &TwoMounts) {
    let (one, two) = mounts.both("waited");
    flock(&one, libc::LOCK_EX).unwrap();
    let waiter = waiting(move || flock(&two, libc::LOCK_EX).map(|()| two));
    assert_waits(&waiter);
    flock(&one, libc::LOCK_UN).unwrap();
    let two = came(&waiter).unwrap();
    assert_blocked(flock(&one, libc::LOCK_SH | libc::LOCK_NB));
    set(&two, libc::F_WRLCK, 0, 10).unwrap();
    let waiter = waiting(move || fcntl(&one, libc::F_SETLKW, libc::F_WRLCK, 5, 10).map(drop));
    assert_waits(&waiter);
    drop(two);
    came(&waiter).unwrap();
    // A killed holder releases its lock.
    let (_one, two) = mounts.both("ends");
    let path = mounts.first.join("ends");
    let mut holder =
        Command::new("flock").arg("-x").arg(&path).args(["sleep", "60"]).process_group(0).spawn().unwrap();
    mounts.wait_for("the holder", || {
        flock(&two, libc::LOCK_EX | libc::LOCK_NB).is_err() || flock(&two, libc::LOCK_UN).is_err()
    });
    let waiter = waiting(move || flock(&two, libc::LOCK_EX));
    assert_waits(&waiter);
    // The lock belongs to an open file description that the holder's child shares, so both have to end.
    // SAFETY: the holder has not been waited for, so no other process group has its number.
    assert_eq!(unsafe { libc::kill(-(holder.id() as i32), libc::SIGKILL) }, 0);
    holder.wait().unwrap();
    came(&waiter).unwrap();
}

fn data_written_under_a_lock_is_visible_under_the_next_one(mounts: &TwoMounts) {
    let (one, two) = mounts.both("counter");
    one.write_all_at(&0u64.to_le_bytes(), 0).unwrap();
    one.sync_all().unwrap();
    const ROUNDS: u64 = 20;
    let count = |file: File| {
        for _ in 0..ROUNDS {
            fcntl(&file, libc::F_SETLKW, libc::F_WRLCK, 0, 0)?;
            let mut number = [0; 8];
            file.read_exact_at(&mut number, 0)?;
            file.write_all_at(&(u64::from_le_bytes(number) + 1).to_le_bytes(), 0)?;
            fcntl(&file, libc::F_SETLK, libc::F_UNLCK, 0, 0)?;
        }
        io::Result::Ok(file)
    };
    let (left, right) = (waiting(move || count(one)), waiting(move || count(two)));
    let file = came(&left).unwrap();
    came(&right).unwrap();
    set(&file, libc::F_RDLCK, 0, 0).unwrap();
    let mut number = [0; 8];
    file.read_exact_at(&mut number, 0).unwrap();
    assert_eq!(u64::from_le_bytes(number), 2 * ROUNDS);
}

fn a_signal_gets_a_waiter_out(mounts: &TwoMounts) {
    let (one, _two) = mounts.both("signal");
    flock(&one, libc::LOCK_EX).unwrap();
    // Not SIGINT, which is ignored if the tests were started in the background.
    for (signal, path) in
        [(libc::SIGTERM, mounts.second.join("signal")), (libc::SIGKILL, mounts.first.join("signal"))]
    {
        let mut program = Command::new("flock").arg("-x").arg(path).arg("true").spawn().unwrap();
        thread::sleep(A_WHILE);
        assert!(program.try_wait().unwrap().is_none(), "it waits");
        // SAFETY: the child has not been waited for, so its number is its own.
        assert_eq!(unsafe { libc::kill(program.id() as i32, signal) }, 0);
        mounts.wait_for("the program to end", || program.try_wait().unwrap().is_some());
    }
    flock(&one, libc::LOCK_UN).unwrap();
    flock(&open(&mounts.second.join("signal")), libc::LOCK_EX | libc::LOCK_NB).expect("nobody is left");
}

fn two_processes_of_one_mount_exclude_each_other(mounts: &TwoMounts) {
    let path = mounts.first.join("turns");
    let script = format!(
        "for round in 1 2 3 4 5 6 7 8 9 10; do flock -x {0}.lock sh -c 'n=$(cat {0}); echo $((n + 1)) > {0}'; done",
        text(&path)
    );
    fs::write(&path, "0\n").unwrap();
    let mut shells: Vec<Child> =
        (0..3).map(|_| Command::new("sh").arg("-c").arg(&script).spawn().unwrap()).collect();
    for shell in &mut shells {
        mounts.wait_for("a shell to end", || shell.try_wait().unwrap().is_some());
        assert!(shell.wait().unwrap().success());
    }
    assert_eq!(fs::read_to_string(&path).unwrap(), "30\n");
}

#[test]
fn a_lock_outlives_its_mount_by_a_lease_and_no_longer() {
    let Some(mut mounts) = TwoMounts::up(LEASE) else { return };
    let (one, two) = mounts.both("held");
    two.write_all_at(b"committed", 0).unwrap();
    two.sync_all().unwrap();
    flock(&two, libc::LOCK_EX).unwrap();
    set(&two, libc::F_WRLCK, 0, 0).unwrap();
    let waiter = waiting(move || {
        flock(&one, libc::LOCK_EX)?;
        fcntl(&one, libc::F_SETLKW, libc::F_WRLCK, 0, 0)?;
        let mut content = vec![0; 9];
        one.read_exact_at(&mut content, 0)?;
        io::Result::Ok(content)
    });
    assert_waits(&waiter);
    mounts.serving.kill().unwrap();
    mounts.serving.wait().unwrap();
    assert_eq!(came(&waiter).unwrap(), b"committed");
}

#[test]
fn a_mount_that_slept_through_its_lease_knows_that_its_locks_are_lost() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    let (one, two) = mounts.both("slept");
    let bystander = open(&mounts.second.join("bystander"));
    flock(&two, libc::LOCK_EX).unwrap();
    two.write_all_at(b"old and never committed", 0).unwrap();
    mounts.signal(libc::SIGSTOP);
    let waiter = waiting(move || {
        flock(&one, libc::LOCK_EX)?;
        one.write_all_at(b"new", 0)?;
        one.sync_all()?;
        io::Result::Ok(one)
    });
    let one = came(&waiter).unwrap();
    mounts.signal(libc::SIGCONT);
    let refused = two.write_all_at(b"late", 0).unwrap_err();
    assert_eq!(refused.raw_os_error(), Some(libc::EIO));
    assert_eq!(two.read_at(&mut [0; 4], 0).unwrap_err().raw_os_error(), Some(libc::EIO));
    drop(two);
    bystander.write_all_at(b"files without locks go on", 0).unwrap();
    bystander.sync_all().unwrap();
    thread::sleep(A_WHILE);
    fs::remove_file(mounts.first.join("bystander")).unwrap();
    bystander.write_all_at(b", open under the next session", 25).unwrap();
    bystander.sync_all().unwrap();
    assert_eio(File::open(mounts.second.join("slept")));
    accept_loss(&mounts.second.join("slept")).unwrap();
    let again = open(&mounts.second.join("slept"));
    assert_blocked(flock(&again, libc::LOCK_EX | libc::LOCK_NB));
    flock(&one, libc::LOCK_UN).unwrap();
    flock(&again, libc::LOCK_EX).expect("a new open has new locks");
    let mut content = Vec::new();
    io::Read::read_to_end(&mut { again }, &mut content).unwrap();
    assert_eq!(content, b"new");
}

#[test]
fn a_lock_stays_until_the_writes_under_it_are_committed() {
    let Some(mounts) = TwoMounts::up_with("60", "nodelegate,timeout=5") else { return };
    let ((one, two), data) = (mounts.both("lock"), open(&mounts.second.join("data")));
    data.write_all_at(b"old", 0).and_then(|()| data.sync_all()).and_then(|()| two.lock()).unwrap();
    let datanodes = ["dn1", "dn2", "dn3"].map(|name| mounts.cluster.pid(name) as libc::pid_t);
    // SAFETY: the cluster's processes live until it is dropped.
    let send = |signal| datanodes.map(|pid| unsafe { libc::kill(pid, signal) });
    send(libc::SIGSTOP);
    let (written, unlocked) = (data.write_all_at(b"new", 0), two.unlock());
    let taken = flock(&one, libc::LOCK_EX | libc::LOCK_NB);
    send(libc::SIGCONT);
    assert!(written.is_ok() && unlocked.is_err(), "{written:?}, {unlocked:?}");
    assert_blocked(taken);
    drop(two);
    one.lock().unwrap();
    assert_eq!(fs::read(mounts.first.join("data")).unwrap(), b"new");
}

#[test]
fn a_program_can_be_killed_while_no_namenode_answers() {
    let Some(mounts) = TwoMounts::for_failover(LEASE) else { return };
    fs::write(mounts.first.join("there"), "content").unwrap();
    let script = format!("exec 3>>{0}; cat >&3; echo more > {0}.more", text(&mounts.first.join("there")));
    let mut writer = Command::new("sh").arg("-c").arg(&script).stdin(Stdio::piped()).spawn().unwrap();
    thread::sleep(A_WHILE);
    for name in ["nn1", "nn2", "nn3"] {
        mounts.cluster.kill(name);
    }
    let mut reader =
        Command::new("ls").arg(mounts.first.join("elsewhere")).stderr(Stdio::null()).spawn().unwrap();
    let mut interrupted =
        Command::new("ls").arg(mounts.first.join("nowhere")).stderr(Stdio::null()).spawn().unwrap();
    io::Write::write_all(writer.stdin.as_mut().unwrap(), b"line\n").unwrap();
    drop(writer.stdin.take());
    thread::sleep(A_WHILE);
    for (program, signal) in
        [(&mut writer, libc::SIGKILL), (&mut reader, libc::SIGKILL), (&mut interrupted, libc::SIGTERM)]
    {
        assert!(program.try_wait().unwrap().is_none(), "it waits for the cluster");
        // SAFETY: the child has not been waited for, so its number is its own.
        assert_eq!(unsafe { libc::kill(program.id() as i32, signal) }, 0);
        mounts.wait_for("the program to end", || program.try_wait().unwrap().is_some());
    }
    for name in ["nn1", "nn2", "nn3"] {
        mounts.cluster.start(name);
    }
    mounts.wait_for("the mount to go on", || {
        fs::read_to_string(mounts.first.join("there")).is_ok_and(|content| content.starts_with("content"))
    });
}

#[test]
fn a_program_can_be_killed_in_any_call_while_no_datanode_answers() {
    let Some(mounts) = TwoMounts::up_with("60", "nodelegate") else { return };
    let start = |name: &str, flags: &str| {
        let output = format!("of={}", text(&mounts.second.join(name)));
        let mut command = Command::new("dd");
        command.args(["if=/dev/zero", "count=1", &output, flags]).spawn().unwrap()
    };
    assert!(start("first", "conv=fsync").wait().unwrap().success());

    let datanodes = ["dn1", "dn2", "dn3"].map(|name| mounts.cluster.pid(name) as libc::pid_t);
    // SAFETY: the cluster's processes live until it is dropped.
    let send = |signal| datanodes.map(|pid| unsafe { libc::kill(pid, signal) });
    send(libc::SIGSTOP);
    let mut programs =
        [start("close", "conv=notrunc"), start("fsync", "conv=fsync"), start("write", "oflag=append")];
    thread::sleep(A_WHILE);

    for program in &mut programs {
        assert!(program.try_wait().unwrap().is_none(), "it waits for the datanodes");
        program.kill().unwrap();
    }
    mounts.wait_for("the programs to end", || {
        programs.iter_mut().all(|program| program.try_wait().unwrap().is_some())
    });
    send(libc::SIGCONT);
}

/// The kernel closes inherited files during exec, and blocks access to the process until that is done.
#[test]
fn programs_that_are_started_while_no_namenode_answers_hold_nobody_up() {
    let Some(mounts) = TwoMounts::for_failover(LEASE) else { return };
    let programs: Vec<(String, File)> = (0..8)
        .map(|number| {
            let path = format!("file{number}");
            let file = File::create(mounts.first.join(&path)).unwrap();
            file.write_all_at(b"content", 0).unwrap();
            (path, file)
        })
        .collect();
    for name in ["nn1", "nn2", "nn3"] {
        mounts.cluster.kill(name);
    }
    let (started, all) = channel();
    for (path, file) in programs {
        let started = started.clone();
        thread::spawn(move || {
            let ended = Command::new("true").status();
            drop(file);
            started.send((path, ended.is_ok_and(|status| status.success())))
        });
    }
    // Longer than the mount waits before it checks whether the programs are alive.
    thread::sleep(4 * A_WHILE);
    for name in ["nn1", "nn2", "nn3"] {
        mounts.cluster.start(name);
    }
    for _ in 0..8 {
        let (path, ended) = all.recv_timeout(TIMEOUT).expect("the program is started, and ends");
        assert!(ended);
        assert_eq!(fs::read_to_string(mounts.first.join(path)).unwrap(), "content");
    }
}

#[test]
fn a_wait_for_a_lock_ends_before_the_kernel_ends_the_mount() {
    const SETTING: &str = "/proc/sys/fs/fuse/max_request_timeout";
    // SAFETY: it takes nothing and changes nothing.
    if !can_mount() || unsafe { libc::geteuid() } != 0 || !Path::new(SETTING).exists() {
        return eprintln!("skipped: this takes root and a kernel that can limit how long a mount takes");
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let (limit, point) = (cluster.scratch("limit"), cluster.scratch("point"));
    fs::write(&limit, "15\n").unwrap();
    fs::create_dir(&point).unwrap();
    // The setting applies to the whole machine, so the mount sees another value in a separate mount
    // namespace. The mount has the kernel enforce that value for it.
    let script = r#"
        mount --bind "$1" "$2"; "$0" mount --daemon "$3"; cd "$3"; : > held; exec 8< held; flock -x 8
        refused=0; timeout 60 flock -x held true 8<&- || refused=$?
        test -e held; cd /; exec 8<&-; "$0" umount "$3"; exit $refused"#;
    let mut program = Command::new("unshare");
    program.args(["-m", "sh", "-ec", script, env!("CARGO_BIN_EXE_cairn")]);
    program.args([text(&limit), SETTING, text(&point)]);
    for (name, value) in cluster.command(&["mount"]).get_envs() {
        if let Some(value) = value {
            program.env(name, value);
        }
    }
    /// Exit code of flock(1) for a system error, as opposed to a lock held elsewhere.
    const SYSTEM_ERROR: i32 = 71;
    assert_eq!(program.status().unwrap().code(), Some(SYSTEM_ERROR), "{}", cluster.logs());
}
