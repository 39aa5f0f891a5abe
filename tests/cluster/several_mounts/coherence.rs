//! Visibility of one mount's changes through another mount.

use std::ffi::CString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Barrier, Mutex};
use std::thread;
use std::time::{Duration, SystemTime};

use crate::mounts::mount_command::mount_helper;
use crate::support::text;
use crate::support::two_mounts::{MountPoint, TwoMounts, detach};

/// Long enough that no session expires on a busy machine.
const LEASE: &str = "20";

/// A third mount, whose kernel caches neither names nor attributes.
struct Eager {
    path: MountPoint,
}

impl Eager {
    fn mount(mounts: &TwoMounts) -> Eager {
        let path = MountPoint::new();
        let output = mount_helper(&mounts.cluster, &path, "attr_timeout=0,entry_timeout=0");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Eager { path }
    }
}

impl Drop for Eager {
    fn drop(&mut self) {
        detach(&self.path);
    }
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_mount_sees_the_changes_of_another_one() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    closed_data_is_read_whole_while_another_mount_polls_the_file(&mounts);
    a_change_under_an_open_file_is_seen_though_its_time_was_put_back(&mounts);
    a_write_takes_set_id_bits_away_at_once(&mounts);
    a_write_by_a_non_member_clears_the_set_group_id_bit(&mounts);
}

#[test]
fn a_rename_is_won_by_one() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    a_name_that_the_kernel_knows_is_not_claimed_twice(&mounts);
    a_file_that_another_mount_moved_can_be_used_at_once(&mounts);
    let eager = Eager::mount(&mounts);
    a_mount_never_returns_attributes_older_than_a_finished_change(&mounts, &eager.path);
    a_race_for_a_name_is_won_once(&mounts, &eager.path);
    a_file_that_is_always_replaced_can_always_be_read(&mounts, &eager.path);
}

/// A mount answers lookups from its memory, but not after the system call of another mount has changed the answer.
fn a_mount_never_returns_attributes_older_than_a_finished_change(mounts: &TwoMounts, eager: &Path) {
    let (here, there) = (mounts.first.join("leased"), eager.join("leased"));
    fs::create_dir(&here).unwrap();
    fs::write(here.join("file"), "").unwrap();
    for round in 0..100 {
        let (name, next) = (format!("a{round}"), format!("b{round}"));
        let is_there = |name: &str| there.join(name).exists();
        assert!(!is_there(&name) && !is_there(&next));
        fs::write(here.join(&name), "").unwrap();
        assert!(is_there(&name), "round {round}: created");
        fs::rename(here.join(&name), here.join(&next)).unwrap();
        assert!(!is_there(&name) && is_there(&next), "round {round}: renamed");
        fs::remove_file(here.join(&next)).unwrap();
        assert!(!is_there(&next), "round {round}: removed");
        let mode = 0o600 + round % 8;
        fs::set_permissions(here.join("file"), Permissions::from_mode(mode)).unwrap();
        assert_eq!(fs::metadata(there.join("file")).unwrap().mode() & 0o777, mode, "round {round}");
    }
}

/// Requests attributes past the kernel's cache.
fn stat_past_the_cache(path: &Path) {
    let path = CString::new(path.as_os_str().as_bytes()).unwrap();
    // SAFETY: a path that ends with a zero, and room for the answer.
    unsafe {
        let mut found = std::mem::zeroed::<libc::statx>();
        libc::statx(libc::AT_FDCWD, path.as_ptr(), libc::AT_STATX_FORCE_SYNC, libc::STATX_SIZE, &mut found);
    }
}

fn closed_data_is_read_whole_while_another_mount_polls_the_file(mounts: &TwoMounts) {
    let (here, there) = (mounts.first.join("looked-at"), mounts.second.join("looked-at"));
    fs::write(&here, "").unwrap();
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    stat_past_the_cache(&there);
                }
            });
        }
        let read = || {
            for round in 0..400 {
                let size = 100 + (round * 37) % 6000;
                fs::write(&here, vec![b'x'; size]).map_err(|error| error.to_string())?;
                let found = fs::read(&there).map_err(|error| error.to_string())?.len();
                if found != size {
                    return Err(format!("round {round}: closed with {size} bytes, read {found}"));
                }
            }
            Ok(())
        };
        let seen = read();
        done.store(true, Ordering::Relaxed);
        seen.unwrap();
    });
}

fn a_change_under_an_open_file_is_seen_though_its_time_was_put_back(mounts: &TwoMounts) {
    let (here, there) = (mounts.first.join("put-back"), mounts.second.join("put-back"));
    fs::write(&here, "old ".repeat(2000)).unwrap();
    let reader = File::open(&there).unwrap();
    let start = || {
        let mut start = [0; 4];
        reader.read_exact_at(&mut start, 0).unwrap();
        String::from_utf8_lossy(&start).into_owned()
    };
    assert_eq!(start(), "old ");
    let time = fs::metadata(&here).unwrap().modified().unwrap();
    for round in 0..3 {
        let content = format!("new{round}");
        let writer = OpenOptions::new().write(true).open(&here).unwrap();
        writer.write_all_at(content.repeat(2000).as_bytes(), 0).unwrap();
        writer.set_modified(time).unwrap();
        drop(writer);
        mounts.wait_for("the new content", || start() == content);
        assert_eq!(fs::metadata(&there).unwrap().modified().unwrap(), time, "nobody is shown another time");
    }
}

/// Runs `work` in a thread with the credentials of another user, who is only in this group.
pub fn as_user<T: Send>(id: libc::c_long, group: libc::c_long, work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            // SAFETY: the bare system calls take numbers only, and concern this thread alone.
            unsafe {
                assert_eq!(libc::syscall(libc::SYS_setgroups, 0, std::ptr::null::<libc::gid_t>()), 0);
                assert_eq!(libc::syscall(libc::SYS_setresgid, group, group, group), 0);
                assert_eq!(libc::syscall(libc::SYS_setresuid, id, id, id), 0);
            }
            work()
        });
        thread.join().unwrap()
    })
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

fn a_write_takes_set_id_bits_away_at_once(mounts: &TwoMounts) {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("skipped in part: only root can act as other users");
        return;
    }
    let path = mounts.first.join("program");
    for how in ["write", "append", "truncate"] {
        fs::write(&path, "x").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o6777)).unwrap();
        assert_eq!(mode(&path), 0o6777);
        let after = as_user(65_534, 65_534, || {
            let mut options = OpenOptions::new();
            match how {
                "append" => options.append(true),
                "truncate" => options.write(true).truncate(true),
                _ => options.write(true),
            };
            let mut file = options.open(&path).unwrap();
            if how != "truncate" {
                file.write_all(b"y").unwrap();
            }
            mode(&path)
        });
        assert_eq!(after, 0o777, "{how}");
    }
}

/// Without group execution permission, a write keeps the set-group-ID bit if the writer could have set it, as
/// on ext4.
fn a_write_by_a_non_member_clears_the_set_group_id_bit(mounts: &TwoMounts) {
    if !nix::unistd::geteuid().is_root() {
        return eprintln!("skipped: only root can act as somebody else");
    }
    const GROUP: libc::c_long = 4242;
    let path = mounts.first.join("group");
    let write = || OpenOptions::new().write(true).open(&path).unwrap().write_all(b"y").unwrap();
    let truncate = || OpenOptions::new().write(true).open(&path).unwrap().set_len(0).unwrap();
    let allocate = || {
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        nix::fcntl::fallocate(&file, nix::fcntl::FallocateFlags::empty(), 0, 9000).unwrap();
    };
    let ways: [(&str, &(dyn Fn() + Sync)); 3] =
        [("write", &write), ("truncate", &truncate), ("allocate", &allocate)];
    for (how, change) in ways {
        for (group, left) in [(GROUP, 0o2666), (65_534, 0o666)] {
            fs::write(&path, "x").unwrap();
            std::os::unix::fs::chown(&path, None, Some(GROUP as u32)).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o2666)).unwrap();
            as_user(65_534, group, change);
            assert_eq!(mode(&path), left, "{how} by somebody of group {group}");
        }
    }
}

/// Both kernels have cached the old name, and the new one exists after the first rename.
fn a_name_that_the_kernel_knows_is_not_claimed_twice(mounts: &TwoMounts) {
    let both = |name: &str| (mounts.first.join(name), mounts.second.join(name));
    for (kind, round) in ["file", "directory", "link"].into_iter().flat_map(|kind| [(kind, 0), (kind, 1)]) {
        let (job, taken) = (format!("job-{kind}{round}"), format!("taken-{kind}{round}"));
        let ((job, seen), (taken, too)) = (both(&job), both(&taken));
        match kind {
            "directory" => fs::create_dir(&job).unwrap(),
            _ => fs::write(&job, "work").unwrap(),
        }
        if kind == "link" {
            fs::hard_link(&job, mounts.first.join(format!("kept{round}"))).unwrap();
        }
        fs::metadata(&seen).unwrap();
        if round == 1 && kind != "directory" {
            // The kernel has cached the previous file of the new name, too.
            fs::write(&taken, "earlier work").unwrap();
            fs::metadata(&too).unwrap();
        }
        fs::rename(&job, &taken).unwrap();
        let second = fs::rename(&seen, &too);
        assert_eq!(second.unwrap_err().kind(), ErrorKind::NotFound, "{kind}, round {round}");
        fs::metadata(&too).unwrap();
        let third = fs::rename(&seen, &too);
        assert_eq!(third.unwrap_err().kind(), ErrorKind::NotFound, "{kind}, round {round}, after a look");
    }
}

/// The kernel has cached the file under its old name, and uses the new name in every kind of operation.
fn a_file_that_another_mount_moved_can_be_used_at_once(mounts: &TwoMounts) {
    type Use = fn(&Path);
    let uses: [(&str, Use); 7] = [
        ("stat", |path| assert_eq!(fs::metadata(path).unwrap().len(), 4)),
        ("read", |path| assert_eq!(fs::read_to_string(path).unwrap(), "work")),
        ("write", |path| fs::write(path, "done").unwrap()),
        ("truncate", |path| nix::unistd::truncate(path, 0).unwrap()),
        ("chmod", |path| fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap()),
        ("link", |path| fs::hard_link(path, path.with_extension("link")).unwrap()),
        ("rename", |path| fs::rename(path, path.with_extension("moved")).unwrap()),
    ];
    for (name, run) in uses {
        let (old, new) = (format!("old-{name}"), format!("new-{name}"));
        fs::write(mounts.first.join(&old), "work").unwrap();
        let held = File::open(mounts.second.join(&old)).unwrap();
        fs::rename(mounts.first.join(&old), mounts.first.join(&new)).unwrap();
        run(&mounts.second.join(&new));
        assert_eq!(held.metadata().unwrap().nlink(), if name == "link" { 2 } else { 1 }, "{name}");
    }
    fs::create_dir_all(mounts.first.join("old-tree/below")).unwrap();
    fs::write(mounts.first.join("old-tree/below/file"), "content").unwrap();
    assert_eq!(fs::read_to_string(mounts.second.join("old-tree/below/file")).unwrap(), "content");
    fs::rename(mounts.first.join("old-tree"), mounts.first.join("new-tree")).unwrap();
    assert_eq!(fs::read_to_string(mounts.second.join("new-tree/below/file")).unwrap(), "content");
    fs::write(mounts.second.join("new-tree/below/more"), "more").unwrap();
}

fn a_race_for_a_name_is_won_once(mounts: &TwoMounts, eager: &Path) {
    const ROUNDS: usize = 60;
    let won: Vec<AtomicUsize> = (0..ROUNDS).map(|_| AtomicUsize::new(0)).collect();
    for round in 0..ROUNDS {
        fs::write(mounts.first.join(format!("race{round}")), "x").unwrap();
    }
    let both = Barrier::new(2);
    thread::scope(|scope| {
        for point in [&*mounts.first, eager] {
            let (won, both) = (&won, &both);
            scope.spawn(move || {
                for (round, won) in won.iter().enumerate() {
                    both.wait();
                    let (from, to) = (point.join(format!("race{round}")), point.join(format!("won{round}")));
                    match fs::rename(from, to) {
                        Ok(()) => _ = won.fetch_add(1, Ordering::Relaxed),
                        Err(error) => assert_eq!(error.kind(), ErrorKind::NotFound, "{error}"),
                    }
                }
            });
        }
    });
    assert!(won.iter().all(|won| won.load(Ordering::Relaxed) == 1), "{won:?}");
}

fn a_file_that_is_always_replaced_can_always_be_read(mounts: &TwoMounts, eager: &Path) {
    let version = |number: usize| format!("version {number}\n").repeat(100);
    fs::write(mounts.first.join("conf"), version(0)).unwrap();
    let (done, failed) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for writer in 0..3 {
            let (done, mounts) = (&done, &mounts);
            scope.spawn(move || {
                let next = mounts.first.join(format!("conf.{writer}"));
                for number in 1.. {
                    if done.load(Ordering::Relaxed) {
                        return;
                    }
                    fs::write(&next, version(number)).unwrap();
                    fs::rename(&next, mounts.first.join("conf")).unwrap();
                }
            });
        }
        for _ in 0..400 {
            let mut content = String::new();
            let read = File::open(eager.join("conf")).and_then(|mut file| file.read_to_string(&mut content));
            let first = content.lines().next().unwrap_or_default();
            if read.is_err() || content.lines().count() != 100 || content.lines().any(|line| line != first) {
                failed.lock().unwrap().push(format!("{read:?}, {} lines", content.lines().count()));
            }
        }
        done.store(true, Ordering::Relaxed);
    });
    assert_eq!(failed.into_inner().unwrap(), Vec::<String>::new());
}

/// Interrupts this thread all the time while `work` runs, as a timer would.
fn interrupted<T>(work: impl FnOnce() -> T) -> T {
    extern "C" fn tick(_signal: libc::c_int) {}
    let done = AtomicBool::new(false);
    // SAFETY: the handler does nothing, and the thread that is sent signals outlives the one that sends them.
    unsafe {
        let mut action = std::mem::zeroed::<libc::sigaction>();
        action.sa_sigaction = tick as extern "C" fn(libc::c_int) as usize;
        assert_eq!(libc::sigaction(libc::SIGURG, &action, std::ptr::null_mut()), 0);
    }
    // SAFETY: it takes nothing.
    let worker = unsafe { libc::pthread_self() };
    thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                // SAFETY: as above.
                unsafe { libc::pthread_kill(worker, libc::SIGURG) };
                thread::sleep(Duration::from_millis(20));
            }
        });
        let result = work();
        done.store(true, Ordering::Relaxed);
        result
    })
}

#[test]
fn a_program_with_a_timer_is_told_what_happened_however_long_the_leader_is_silent() {
    let Some(mounts) = TwoMounts::for_failover(LEASE) else { return };
    let namenodes = ["nn1", "nn2", "nn3"].map(|name| mounts.cluster.pid(name) as libc::pid_t);
    let send = |signal| {
        for pid in namenodes {
            // SAFETY: the cluster's processes live until it is dropped.
            assert_eq!(unsafe { libc::kill(pid, signal) }, 0);
        }
    };
    let (log, names) = (mounts.first.join("log"), mounts.first.join("names"));
    fs::create_dir(&names).unwrap();
    // The other mount reads the directory, so that it is no longer delegated to the first one.
    fs::read_dir(mounts.second.join("names")).unwrap().count();
    let until = SystemTime::now() + Duration::from_secs(6);
    let written = interrupted(|| {
        thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(Duration::from_secs(1));
                send(libc::SIGSTOP);
                thread::sleep(Duration::from_secs(3));
                send(libc::SIGCONT);
            });
            let mut file = OpenOptions::new()
                .append(true)
                .create(true)
                .custom_flags(libc::O_CLOEXEC)
                .open(&log)
                .unwrap();
            let mut written = 0;
            while SystemTime::now() < until {
                // `write_all` retries after EINTR, as most programs do.
                file.write_all(format!("line {written}\n").as_bytes()).unwrap();
                let (one, other) = (names.join(format!("{written}")), names.join(format!("{written}b")));
                // These operations are not retried after EINTR.
                fs::create_dir(&one).unwrap();
                fs::rename(&one, &other).unwrap();
                fs::remove_dir(&other).unwrap();
                written += 1;
            }
            written
        })
    });
    let expected: String = (0..written).map(|number| format!("line {number}\n")).collect();
    assert_eq!(fs::read_to_string(&log).unwrap(), expected);
    assert_eq!(fs::read_dir(&names).unwrap().count(), 0);
}

#[test]
fn a_direct_write_that_finds_no_room_says_so() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    let team = mounts.first.join("team");
    fs::create_dir(&team).unwrap();
    mounts.cluster.ok(&["quota", "set", "/team", "--bytes", "1M"]);
    for flags in [libc::O_DIRECT, libc::O_DSYNC, libc::O_SYNC | libc::O_DIRECT] {
        let path = team.join(format!("{flags:o}"));
        let file = OpenOptions::new().write(true).create(true).truncate(true).custom_flags(flags).open(&path);
        let file = file.unwrap();
        let piece = vec![7; 64 << 10];
        let written =
            (0..64).take_while(|at| file.write_all_at(&piece, at * piece.len() as u64).is_ok()).count();
        assert_eq!(written, 16, "{}", text(&path));
        drop(file);
        assert_eq!(fs::metadata(&path).unwrap().len(), 1 << 20, "{}", text(&path));
        fs::remove_file(&path).unwrap();
    }
}
