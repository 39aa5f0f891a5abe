//! Calls for which the kernel uses its cached names, sizes and pages without asking, after another mount's change.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::{ptr, thread};

use crate::support::prerequisites::has_linux;
use crate::support::text;
use crate::support::two_mounts::{MountPoint, TwoMounts, detach, open};

/// Long enough that no session expires on a busy machine.
const LEASE: &str = "20";
const PAGE: usize = 4096;
/// The name of a thread that waits for a datanode.
const READER: &str = "stalled-reader";

/// One directory, through the mount that changes it and through the one whose kernel is tested.
struct Pair {
    writer: PathBuf,
    reader: PathBuf,
}

impl Pair {
    fn new(mounts: &TwoMounts, reader: &Path, name: &str) -> Pair {
        fs::create_dir(mounts.first.join(name)).unwrap();
        Pair { writer: mounts.first.join(name), reader: reader.join(name) }
    }

    fn both(&self, name: &str) -> (PathBuf, PathBuf) {
        (self.writer.join(name), self.reader.join(name))
    }

    /// Writes a file, and has the reader's kernel cache it.
    fn seen(&self, name: &str, content: &[u8]) -> (PathBuf, PathBuf) {
        let (there, here) = self.both(name);
        fs::write(&there, content).unwrap();
        assert_eq!(fs::read(&here).unwrap(), content);
        (there, here)
    }
}

#[test]
fn by_default_the_kernel_has_nothing_that_another_mount_has_changed() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    let pair = Pair::new(&mounts, &mounts.second, "default");
    stat_shows_every_change(&mounts);
    opens_follow_no_lost_name(&pair);
    new_names_work_in_every_call(&pair);
    splice_copies_all_after_an_open(&pair);
    a_lock_brings_the_size(&pair);
    a_mapping_follows_by_itself(&mounts, &pair);
    if has_linux([6, 18], "a `munmap` that waits for its pages") {
        munmap_after_the_close_shows_the_writes(&pair);
    }
    renames_are_won_once(&pair);
    renames_of_directories_are_won_once(&pair);
    a_path_through_several_renamed_directories_opens(&pair);
    a_moved_directory_is_moved_on_with_its_descriptors(&pair);
    a_rename_splits_no_pipe_and_no_lock_of_a_directory(&pair);
    a_failed_asynchronous_write_cuts_nothing_off(&mounts);
}

#[test]
fn with_long_timeouts_opens_and_locks_are_still_exact() {
    let Some(mounts) = TwoMounts::up_with(LEASE, "entry_timeout=5,attr_timeout=5") else { return };
    let pair = Pair::new(&mounts, &mounts.second, "long");
    opens_follow_no_lost_name(&pair);
    new_names_work_in_every_call(&pair);
    renames_are_won_once(&pair);
    a_cached_name_does_not_rename_a_directory_again(&pair);
    splice_copies_all_after_an_open(&pair);
    a_lock_brings_the_size(&pair);
}

#[test]
fn a_mount_in_its_own_pid_namespace_keeps_the_promises() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    let unshare = |arguments: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--kill-child"]).args(arguments);
        command
    };
    if !unshare(&["true"]).output().is_ok_and(|output| output.status.success()) {
        eprintln!("skipped: no PID namespace can be made");
        return;
    }
    let (point, config) = (MountPoint::new(), mounts.cluster.dir().join("cairn.toml"));
    let mount = [env!("CARGO_BIN_EXE_cairn"), "--config", text(&config), "mount", text(&point)];
    let mut serving = unshare(&mount).spawn().unwrap();
    let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        mounts.wait_for("the mount", || fs::read_to_string("/proc/mounts").unwrap().contains(text(&point)));
        let pair = Pair::new(&mounts, &point, "hidden");
        opens_follow_no_lost_name(&pair);
        renames_are_won_once(&pair);
        renames_of_directories_are_won_once(&pair);
        a_moved_directory_is_moved_on_with_its_descriptors(&pair);
        a_file_that_is_always_replaced_always_opens(&pair);
    }));
    let _ = serving.kill();
    let _ = serving.wait();
    detach(&point);
    checked.unwrap();
}

#[test]
fn changed_pages_of_a_mapping_end_with_the_lock_of_their_program() {
    let Some(mounts) = TwoMounts::up("4") else { return };
    let (there, here) = Pair::new(&mounts, &mounts.second, "expired").seen("page", b"OLD");
    let file = open(&here);
    let mapping = Mapping::new(&file, libc::PROT_READ | libc::PROT_WRITE);
    // Only the mapping is left: a program that the test starts would write the page back when it closes the descriptor.
    drop(file);
    let (lock, held) = mounts.both("lock");
    held.lock().unwrap();
    mapping.store(b'A');
    mounts.signal(libc::SIGSTOP);
    let replaced = lock.lock().and_then(|()| open(&there).write_all_at(b"NEW", 0));
    mounts.signal(libc::SIGCONT);
    replaced.unwrap();
    mounts.wait_for("the end of the page", || mapping.byte(0) != Some(b'A'));
    assert_eq!(mapping.byte(0), None, "the program must not see other bytes than its own");
    crate::mount_failures::succession::assert_eio(File::open(&here));
    // SAFETY: the mapping has this page.
    assert_eq!(unsafe { libc::msync(mapping.0, PAGE, libc::MS_SYNC) }, -1, "the loss is reported");
    assert_eq!(fs::read(&there).unwrap(), b"NEW");
    drop((mapping, held));
    let output = mounts.cluster.run(&["umount", text(&mounts.second)]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("lost an exclusive lock"), "{output:?}");
}

#[test]
fn changed_pages_are_written_back_before_an_unlock() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    let (there, here) = mounts.both("turns");
    here.write_all_at(b"....", 0).unwrap();
    let mapping = Mapping::new(&here, libc::PROT_READ | libc::PROT_WRITE);
    here.lock().unwrap();
    mapping.store(b'A');
    here.unlock().and_then(|()| there.lock()).unwrap();
    assert_eq!(fs::read(mounts.first.join("turns")).unwrap(), b"A...");
    there.write_all_at(b"NEW", 1).and_then(|()| there.unlock()).unwrap();
    // Programs use one byte, also beyond the end, as a lock for the whole file.
    for (offset, byte) in [(0, b'B'), (1 << 30, b'C')] {
        crate::several_mounts::locking::set(&here, libc::F_WRLCK, offset, 1).unwrap();
        mapping.store(byte);
        crate::several_mounts::locking::set(&here, libc::F_UNLCK, offset, 1).unwrap();
        assert_eq!(fs::read(mounts.first.join("turns")).unwrap(), [byte, b'N', b'E', b'W']);
    }
    drop((mapping, here));
    assert_eq!(fs::read(mounts.first.join("turns")).unwrap(), b"CNEW");
}

/// The process is killed when it wants the kernel to drop pages whose read waits for a datanode.
#[test]
fn a_killed_mount_ends_while_it_invalidates_pages() {
    let Some(mounts) = TwoMounts::up_with(LEASE, "noshortcircuit") else { return };
    let pair = Pair::new(&mounts, &mounts.second, "killed");
    let (there, here) = pair.both("data");
    fs::write(&there, vec![7; 1 << 20]).unwrap();
    let (reader, locker) = (File::open(&here).unwrap(), File::open(&here).unwrap());
    let datanodes = ["dn1", "dn2", "dn3"].map(|name| mounts.cluster.pid(name) as libc::pid_t);
    // SAFETY: the cluster's processes live until it is dropped.
    let send = |signal| datanodes.map(|pid| unsafe { libc::kill(pid, signal) });
    send(libc::SIGSTOP);
    let (done, read) = mpsc::channel();
    thread::Builder::new()
        .name(READER.into())
        .spawn(move || done.send(reader.read_at(&mut [0; PAGE], 0)))
        .unwrap();
    mounts.wait_for("the read", is_waiting_for_a_page);
    let writer = open(&there);
    // A change of the content that needs no datanode. After a change of the attributes, the pages would stay.
    writer.set_len(2 << 20).unwrap();
    thread::spawn(move || locker.lock_shared());
    mounts.wait_for("the lock", || {
        let is_free = writer.try_lock().is_ok();
        writer.unlock().unwrap();
        !is_free
    });
    mounts.signal(libc::SIGKILL);
    let read = read.recv_timeout(crate::support::two_mounts::TIMEOUT);
    send(libc::SIGCONT);
    let _abort = Abort(mounts.second.to_path_buf());
    read.expect("the read ends").expect_err("no datanode has answered");
    mounts.wait_for_death();
}

/// Ends a mount that hangs, and with it the processes that have inherited its descriptors.
pub struct Abort(pub PathBuf);

impl Drop for Abort {
    fn drop(&mut self) {
        // No program is started for this: it would wait for the mount, too.
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_FORCE);
    }
}

fn is_waiting_for_a_page() -> bool {
    let stat = |task: fs::DirEntry| fs::read_to_string(task.path().join("stat")).unwrap_or_default();
    fs::read_dir("/proc/self/task")
        .unwrap()
        .flatten()
        .any(|task| stat(task).contains(&format!("({READER}) D")))
}

/// In a new directory each time, which the reader has delegated or leased: no earlier change has stopped its loans.
fn stat_shows_every_change(mounts: &TwoMounts) {
    for round in 0..20 {
        let name = format!("stat{round}");
        let pair = Pair { writer: mounts.first.join(&name), reader: mounts.second.join(&name) };
        let maker = if round % 2 == 0 { &pair.writer } else { &pair.reader };
        fs::create_dir(maker).unwrap();
        fs::write(maker.join("lock"), "").unwrap();
        let (there, here) = pair.both("lock");
        let held = File::open(&here).unwrap();
        fs::metadata(&here).unwrap();
        fs::remove_file(&there).unwrap();
        assert_eq!(fs::metadata(&here).unwrap_err().kind(), ErrorKind::NotFound, "round {round}");
        assert_eq!(held.metadata().unwrap().nlink(), 0, "round {round}");
        File::open(format!("/proc/self/fd/{}", held.as_raw_fd())).unwrap();
    }
}

fn opens_follow_no_lost_name(pair: &Pair) {
    let (there, here) = pair.seen("out", b"first");
    fs::rename(&there, pair.writer.join("kept")).unwrap();
    fs::write(&here, "second").unwrap();
    assert_eq!(fs::read(pair.writer.join("kept")).unwrap(), b"first");

    fs::create_dir(pair.writer.join("current")).unwrap();
    let (there, here) = pair.seen("current/log", b"yesterday");
    fs::rename(pair.writer.join("current"), pair.writer.join("archive")).unwrap();
    fs::create_dir(pair.writer.join("current")).unwrap();
    fs::write(&here, "today").unwrap();
    assert_eq!(fs::read(pair.writer.join("archive/log")).unwrap(), b"yesterday");
    assert_eq!(fs::read(&there).unwrap(), b"today");

    fs::remove_dir_all(pair.writer.join("current")).unwrap();
    fs::create_dir(pair.writer.join("current")).unwrap();
    assert_eq!(fs::read_dir(pair.reader.join("current")).unwrap().map(Result::unwrap).count(), 0);
}

/// None of these calls is retried after `ESTALE`, or not twice.
fn new_names_work_in_every_call(pair: &Pair) {
    let inode_by_path = |path: &Path| {
        let handle = OpenOptions::new().read(true).custom_flags(libc::O_PATH).open(path).unwrap();
        handle.metadata().unwrap().ino()
    };
    fs::create_dir(pair.writer.join("ckpt.tmp")).unwrap();
    let (part, seen) = pair.seen("ckpt.tmp/model.part", b"weights");
    let inode = inode_by_path(&seen);
    fs::rename(&part, part.with_extension("")).unwrap();
    fs::rename(pair.writer.join("ckpt.tmp"), pair.writer.join("ckpt")).unwrap();
    let model = pair.reader.join("ckpt/model");
    assert_eq!((inode_by_path(&model), fs::read(&model).unwrap()), (inode, b"weights".to_vec()));

    let link = pair.reader.join("link");
    fs::hard_link(&model, &link).unwrap();
    fs::write(&model, "other weights").unwrap();
    assert_eq!((inode_by_path(&link), fs::read(&link).unwrap()), (inode, b"other weights".to_vec()));

    let listed =
        Command::new("find").arg(pair.reader.join("ckpt")).args(["-printf", "%i "]).output().unwrap();
    let directory = fs::metadata(pair.writer.join("ckpt")).unwrap().ino();
    assert_eq!(String::from_utf8_lossy(&listed.stdout), format!("{directory} {inode} "));
}

/// The kernel keeps both by itself, so the new name has to lead to its old inode.
fn a_rename_splits_no_pipe_and_no_lock_of_a_directory(pair: &Pair) {
    nix::unistd::mkfifo(&pair.writer.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    fs::create_dir(pair.writer.join("spool")).unwrap();
    let end = |name: &str, write: bool| {
        OpenOptions::new()
            .read(!write)
            .write(write)
            .custom_flags(libc::O_NONBLOCK)
            .open(pair.reader.join(name))
    };
    let (_reader, spool) = (end("pipe", false).unwrap(), end("spool", false).unwrap());
    spool.lock().unwrap();
    for name in ["pipe", "spool"] {
        fs::rename(pair.writer.join(name), pair.writer.join(format!("{name}2"))).unwrap();
    }
    end("pipe2", true).expect("it has a reader");
    assert!(end("spool2", false).unwrap().try_lock().is_err());
}

fn renames_are_won_once(pair: &Pair) {
    for _ in 0..30 {
        pair.seen("job", b"work");
        claim_on_both_mounts(pair, "job", "taken");
    }
}

/// In the later rounds, the reader's kernel has an earlier directory under the new name.
fn renames_of_directories_are_won_once(pair: &Pair) {
    for round in 0..20 {
        let (job, running) = (format!("job{round}"), format!("running{}", round % 10));
        fs::create_dir(pair.writer.join(&job)).unwrap();
        fs::metadata(pair.reader.join(&job)).unwrap();
        claim_on_both_mounts(pair, &job, &running);

        fs::metadata(pair.reader.join(&running)).unwrap();
        fs::remove_dir(pair.writer.join(&running)).unwrap();
    }
}

fn claim_on_both_mounts(pair: &Pair, job: &str, taken: &str) {
    let barrier = std::sync::Barrier::new(2);
    let claim = |directory: &Path| {
        barrier.wait();
        fs::rename(directory.join(job), directory.join(taken)).map_err(|error| error.kind())
    };
    let mut results = thread::scope(|scope| {
        let other = scope.spawn(|| claim(&pair.writer));
        [claim(&pair.reader), other.join().unwrap()]
    });
    results.sort();
    assert_eq!(results, [Ok(()), Err(ErrorKind::NotFound)], "{job}");
}

/// The kernel has the old name, so this is the race in which the other mount wins between the two lookups.
fn a_cached_name_does_not_rename_a_directory_again(pair: &Pair) {
    for job in ["first", "second"] {
        fs::create_dir(pair.writer.join(job)).unwrap();
        fs::metadata(pair.reader.join(job)).unwrap();
        fs::rename(pair.writer.join(job), pair.writer.join("claimed")).unwrap();
        let renamed = fs::rename(pair.reader.join(job), pair.reader.join("claimed"));
        assert_eq!(renamed.map_err(|error| error.kind()), Err(ErrorKind::NotFound), "{job}");

        // The second time, it also has this directory under the new name.
        fs::metadata(pair.reader.join("claimed")).unwrap();
        fs::remove_dir(pair.writer.join("claimed")).unwrap();
    }
}

/// The kernel restarts an open only once.
fn a_path_through_several_renamed_directories_opens(pair: &Pair) {
    fs::create_dir_all(pair.writer.join("run.tmp/step.tmp")).unwrap();
    pair.seen("run.tmp/step.tmp/out", b"result");
    fs::rename(pair.writer.join("run.tmp/step.tmp"), pair.writer.join("run.tmp/step")).unwrap();
    fs::rename(pair.writer.join("run.tmp"), pair.writer.join("run")).unwrap();
    assert_eq!(fs::read(pair.reader.join("run/step/out")).unwrap(), b"result");
}

fn a_moved_directory_is_moved_on_with_its_descriptors(pair: &Pair) {
    for stage in ["in", "in/job", "busy", "done"] {
        fs::create_dir(pair.writer.join(stage)).unwrap();
    }
    let held = File::open(pair.reader.join("in/job")).unwrap();
    held.lock().unwrap();

    // Also back to the parent under which the kernel has it, and twice in a row.
    for stages in [&["in", "busy", "in"][..], &["in", "busy", "done", "busy"]] {
        let job = |point: &Path, stage: usize| point.join(stages[stage]).join("job");
        fs::rename(job(&pair.writer, 0), job(&pair.writer, 1)).unwrap();
        for stage in 2..stages.len() {
            fs::rename(job(&pair.reader, stage - 1), job(&pair.reader, stage)).unwrap();
        }

        let end = job(&pair.reader, stages.len() - 1);
        assert!(File::open(&end).unwrap().try_lock().is_err(), "{stages:?}");
        assert_eq!(fs::read_link(format!("/proc/self/fd/{}", held.as_raw_fd())).unwrap(), end);
    }
}

fn a_file_that_is_always_replaced_always_opens(pair: &Pair) {
    let (state, here) = pair.seen("state", b"x");
    let done = AtomicBool::new(false);
    let failed = thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                fs::write(pair.writer.join("next"), "x").unwrap();
                fs::rename(pair.writer.join("next"), &state).unwrap();
            }
        });
        let failed = (0..300).find_map(|_| File::open(&here).err());
        done.store(true, Ordering::Relaxed);
        failed
    });
    assert!(failed.is_none(), "{failed:?}");
}

fn splice_copies_all_after_an_open(pair: &Pair) {
    let (there, here) = pair.seen("grown", &[1; 100]);
    fs::write(&there, [2; 5000]).unwrap();
    let (source, target) = (File::open(&here).unwrap(), tempfile::tempfile().unwrap());
    // SAFETY: both descriptors are open, and no offset is given.
    while unsafe { libc::sendfile(target.as_raw_fd(), source.as_raw_fd(), ptr::null_mut(), 1 << 20) } > 0 {}
    let mut copied = [0; 5000];
    target.read_exact_at(&mut copied, 0).unwrap();
    assert_eq!(copied, [2; 5000]);
}

/// Two pages of a file, which may have fewer.
pub struct Mapping(*mut libc::c_void);

impl Mapping {
    /// Changes the first byte.
    pub fn store(&self, byte: u8) {
        // SAFETY: the mapping has this byte.
        unsafe { self.0.cast::<u8>().write_volatile(byte) };
    }

    pub fn new(file: &File, access: i32) -> Mapping {
        // SAFETY: a new mapping at an address that the kernel chooses.
        let at =
            unsafe { libc::mmap(ptr::null_mut(), 2 * PAGE, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        assert_ne!(at, libc::MAP_FAILED);
        Mapping(at)
    }

    /// Returns a byte, or `None` where a program would get `SIGBUS`.
    pub fn byte(&self, offset: usize) -> Option<u8> {
        let (mut from, to) = std::io::pipe().unwrap();
        // SAFETY: the kernel checks the address.
        let written = unsafe { libc::write(to.as_raw_fd(), self.0.byte_add(offset), 1) };
        let mut byte = [0];
        (written == 1).then(|| std::io::Read::read_exact(&mut from, &mut byte).map(|()| byte[0]).unwrap())
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: nothing refers to the mapping any more.
        unsafe { libc::munmap(self.0, 2 * PAGE) };
    }
}

fn a_lock_brings_the_size(pair: &Pair) {
    let (there, here) = pair.seen("table", &[1; 100]);
    let (writer, reader) = (open(&there), open(&here));
    let mapping = Mapping::new(&reader, libc::PROT_READ);
    assert_eq!((mapping.byte(0), mapping.byte(PAGE)), (Some(1), None));
    writer.lock().unwrap();
    writer.write_all_at(&[2; 2 * PAGE], 0).unwrap();
    writer.unlock().unwrap();
    reader.lock().unwrap();
    assert_eq!([0, 100, 2 * PAGE - 1].map(|offset| mapping.byte(offset)), [Some(2); 3]);

    let (there, here) = pair.seen("records", b"");
    let mut logs = [there, here].map(|path| OpenOptions::new().append(true).open(path).unwrap());
    for record in 0..10 {
        let log = &mut logs[record % 2];
        log.lock().unwrap();
        log.write_all(b"0123456789").unwrap();
        assert_eq!(log.stream_position().unwrap(), 10 * (record as u64 + 1));
        log.unlock().unwrap();
    }
}

fn a_mapping_follows_by_itself(mounts: &TwoMounts, pair: &Pair) {
    let (there, here) = pair.seen("watched", &[1; PAGE]);
    let mapping = Mapping::new(&File::open(here).unwrap(), libc::PROT_READ);
    assert_eq!(mapping.byte(0), Some(1));
    open(&there).write_all_at(&[2; 2 * PAGE], 0).unwrap();
    mounts.wait_for("the change in the mapping", || [mapping.byte(0), mapping.byte(PAGE)] == [Some(2); 2]);
}

fn munmap_after_the_close_shows_the_writes(pair: &Pair) {
    let (there, here) = pair.seen("array", &[0; PAGE]);
    for round in 1..10 {
        let mapping = Mapping::new(&open(&there), libc::PROT_WRITE);
        // SAFETY: the file has this page.
        unsafe { mapping.0.cast::<u8>().write(round) };
        drop(mapping);
        assert_eq!(fs::read(&here).unwrap()[0], round);
    }
}

/// The kernel undoes such a write with a truncation to the size that it knew.
fn a_failed_asynchronous_write_cuts_nothing_off(mounts: &TwoMounts) {
    let pair = Pair::new(mounts, &mounts.second, "quota");
    mounts.cluster.ok(&["quota", "set", "/quota", "--bytes", "1M"]);
    let (there, here) = pair.seen("shared", b"");
    let direct = OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(&here).unwrap();
    open(&there).write_all_at(&vec![1; 1 << 20], 0).unwrap();
    assert_eq!(write_asynchronously(&direct, 1 << 20), -i64::from(libc::EDQUOT));
    assert_eq!(fs::metadata(&there).unwrap().len(), 1 << 20);
    direct.set_len(0).unwrap();
    assert_eq!(fs::metadata(&there).unwrap().len(), 0, "the program's own truncation is done");

    // The kernel undoes all parts of a write, also those that have succeeded behind another mount's bytes.
    let write_and_fail = |file: &File| {
        file.write_all_at(&[2; PAGE], PAGE as u64).unwrap();
        let failed = file.write_all_at(&vec![2; 2 << 20], 2 * PAGE as u64);
        assert_eq!(failed.unwrap_err().raw_os_error(), Some(libc::EDQUOT));
    };
    open(&there).write_all_at(&[1; PAGE], 0).unwrap();
    write_and_fail(&direct);
    assert_eq!(direct.set_len(0).unwrap_err().raw_os_error(), Some(libc::EBUSY));
    assert_eq!(fs::read(&there).unwrap()[..PAGE], [1; PAGE]);
    direct.set_len(0).unwrap();
    let alone = OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(&here).unwrap();
    write_and_fail(&alone);
    alone.set_len(0).expect("without another writer, nothing is refused");
}

/// Writes a page with `io_submit`, and returns the result.
fn write_asynchronously(file: &File, offset: i64) -> i64 {
    let page = [7u8; PAGE];
    // SAFETY: the request, its page and the event outlive the context, which is waited for and destroyed.
    unsafe {
        let mut request = std::mem::zeroed::<libc::iocb>();
        // 1 is IOCB_CMD_PWRITE.
        (request.aio_lio_opcode, request.aio_fildes) = (1, file.as_raw_fd() as u32);
        (request.aio_buf, request.aio_nbytes, request.aio_offset) =
            (page.as_ptr() as u64, PAGE as u64, offset);
        let (mut context, mut event) = (0u64, [0i64; 4]);
        assert_eq!(libc::syscall(libc::SYS_io_setup, 1i64, &raw mut context), 0);
        assert_eq!(libc::syscall(libc::SYS_io_submit, context, 1i64, [&raw mut request].as_ptr()), 1);
        let forever = ptr::null::<libc::timespec>();
        assert_eq!(
            libc::syscall(libc::SYS_io_getevents, context, 1i64, 1i64, event.as_mut_ptr(), forever),
            1
        );
        libc::syscall(libc::SYS_io_destroy, context);
        event[2]
    }
}

#[test]
fn a_page_without_room_never_reads_as_its_older_bytes() {
    for name in ["evicted", "unlocked"] {
        let Some(mount) = crate::space::overdraft::UserMount::up(&[name]) else { return };
        let path = mount.point().join("full").join(name);
        let (file, lock) = (open(&path), File::open(&path).unwrap());
        file.set_len(PAGE as u64).and_then(|()| lock.lock()).unwrap();
        file.read_exact_at(&mut [0], 0).unwrap();
        let mapping = Mapping::new(&file, libc::PROT_WRITE);
        mapping.store(b'N');
        mount.exhaust_overdraft();
        if name == "unlocked" {
            assert_eq!(lock.unlock().unwrap_err().raw_os_error(), Some(libc::EDQUOT));
        }
        drop(mapping);
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        let mut byte = [0];
        assert!(file.read_at(&mut byte, 0).is_err() || byte == *b"N", "{name}");
    }
}

#[test]
fn a_file_that_another_mount_has_shortened_ends_without_zeros() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    shorten_and_read(mounts.both("f"));
}

#[test]
fn a_shortened_file_ends_without_zeros_in_a_detached_mount() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    let (plain, (changed, _)) = (mounts.both("f"), mounts.both("g"));
    // Its reads bypass the pages, but `sendfile` may use them.
    let appending = File::options().read(true).append(true).open(mounts.second.join("g")).unwrap();
    crate::support::two_mounts::detach(&mounts.second);
    shorten_and_read(plain);
    shorten_and_read((changed, appending));
}

fn shorten_and_read((changed, file): (File, File)) {
    let refresh = || file.lock_shared().and_then(|()| file.unlock()).unwrap();
    for size in (1..=10).map(|round| round * 1000) {
        changed.write_all_at(&vec![7; 3 << 20], 0).and_then(|()| changed.sync_all()).unwrap();
        refresh();
        changed.set_len(size).unwrap();
        refresh();
        // These requests ask for no size first, and the reply to one makes the kernel ignore the sizes of the others.
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::WillNeed).unwrap();
        let copy = tempfile::tempfile().unwrap();
        assert_eq!(rustix::fs::sendfile(&copy, &file, Some(&mut 0), 1 << 20), Ok(size as usize));
    }
}

#[test]
fn a_write_behind_the_bytes_of_another_mount_leaves_no_zeros() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    let (other, file) = mounts.both("f");
    for size in (0..1000).step_by(200) {
        other.write_all_at(&[7; 100], size).and_then(|()| other.sync_all()).unwrap();
        let mut found = [0; 200];
        file.write_all_at(&[7; 100], size + 100).and_then(|()| file.read_exact_at(&mut found, size)).unwrap();
        assert_eq!(found, [7; 200]);
    }
}
