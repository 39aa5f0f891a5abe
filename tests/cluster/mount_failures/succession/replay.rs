//! A successor stores what a crashed process has acknowledged, and answers the requests that were under way.

use cairn_proto::owner_quota::FREE_FILE_BYTES;

use super::*;

fn append(path: &Path, line: &str) -> io::Result<()> {
    OpenOptions::new().append(true).create(true).open(path)?.write_all(line.as_bytes())
}

/// Makes changes of which none can be made twice without an error or a wrong result, and syncs nothing.
fn round(top: &Path, number: u64) -> io::Result<()> {
    let directory = top.join(number.to_string());
    fs::create_dir(&directory)?;
    // The first is delegated; the second is not, or not always.
    for directory in [&directory, top] {
        let [new, link, state] = ["new", "link", "state"].map(|name| directory.join(name));
        File::create_new(&new)?.write_all(b"to be truncated")?;
        fs::hard_link(&new, &link)?;
        fs::write(&new, number.to_string())?;
        fs::rename(new, state)?;
        fs::remove_file(link)?;
        append(&directory.join("log"), &format!("{number}\n"))?;
    }
    Ok(())
}

#[test(smoke)]
fn programs_notice_none_of_several_kills() {
    if !kernel_resends() {
        return;
    }
    let Some(mounts) = Mounts::kept(LONG_LEASE) else { return };
    let (rounds, is_done) = ([0, 0].map(AtomicU64::new), AtomicBool::new(false));
    let work = |index: usize| {
        let top = mounts.point.join(index.to_string());
        fs::create_dir(&top).unwrap();
        while !is_done.load(Ordering::Acquire) {
            round(&top, rounds[index].fetch_add(1, Ordering::AcqRel)).unwrap();
        }
    };
    thread::scope(|scope| {
        let workers = [0, 1].map(|index| scope.spawn(move || work(index)));
        let killed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            // The keeper gives up if more processes in a short time end before they are ready.
            for _ in 0..6 {
                let before = rounds[0].load(Ordering::Acquire);
                wait_until("another round", || {
                    rounds[0].load(Ordering::Acquire) > before + 1 || workers[0].is_finished()
                });
                mounts.crash();
            }
        }));
        is_done.store(true, Ordering::Release);
        killed.unwrap();
    });
    for (index, rounds) in rounds.map(AtomicU64::into_inner).into_iter().enumerate() {
        let read = |name: &str| fs::read_to_string(mounts.other.join(format!("{index}/{name}"))).unwrap();
        assert_eq!(read("log"), (0..rounds).map(|number| format!("{number}\n")).collect::<String>());
        for number in 0..rounds {
            assert_eq!(
                ["state", "log"].map(|name| read(&format!("{number}/{name}"))),
                [format!("{number}"), format!("{number}\n")]
            );
        }
    }
    unmount(&mounts.cluster, &mounts.point);
}

#[test]
fn another_mount_waits_for_the_replay_and_sees_all_of_it() {
    let Some(mounts) = Mounts::kept(LONG_LEASE) else { return };
    let (here, there) = (mounts.point.join("own"), mounts.other.join("own"));
    fs::create_dir(&here).unwrap();
    drop(["log", "rewritten"].map(|name| synced(&here.join(name), "older|")));
    let (shared, time, mut other) =
        (synced(&mounts.point.join("shared"), "old"), std::time::UNIX_EPOCH, None);
    get_grant_for_rewrites(&here);
    let write = || {
        append(&here.join("log"), "first|")?;
        let mut rewritten = File::create(here.join("rewritten"))?;
        rewritten.write_all(b"new").and_then(|()| rewritten.set_modified(time))?;
        fs::rename(here.join("rewritten"), here.join("moved"))?;
        shared.write_all_at(b"NEW", 2)
    };
    mounts.crash_after(write, |_| {
        let log = there.join("log");
        other = Some(thread::spawn(move || append(&log, "other|")));
        Ok(())
    });
    other.unwrap().join().unwrap().unwrap();
    append(&here.join("log"), "last").unwrap();
    assert_eq!(fs::read_to_string(there.join("log")).unwrap(), "older|first|other|last");
    assert_eq!(fs::read_to_string(there.join("moved")).unwrap(), "new");
    assert_eq!(fs::metadata(there.join("moved")).unwrap().modified().unwrap(), time);
    let printed = mounts.cluster.run(&["cat", "/shared"]);
    assert_eq!((&printed.stdout[..], printed.status.code()), (&b"olNEW"[..], Some(24)), "its writer goes on");
    shared.sync_all().unwrap();
    assert_eq!(mounts.cluster.ok(&["cat", "/shared"]), "olNEW");

    // The successor does not take the cluster's size for the kernel's, by which `sendfile` goes.
    let grown = synced(&mounts.other.join("grown"), "old");
    let reader = File::open(mounts.point.join("grown")).unwrap();
    mounts.crash_after(|| Ok(()), |_| grown.write_all_at(b"more", 3).and_then(|()| grown.sync_all()));
    reader.lock_shared().unwrap();
    let sink = File::create(mounts.cluster.scratch("sink")).unwrap();
    assert_eq!(rustix::fs::sendfile(&sink, &reader, Some(&mut 3), 9), Ok(4));

    check_replay_over_quota(&mounts);
}

/// Checks that an acknowledged write is stored, although the file's owner has gone over the quota before the replay.
fn check_replay_over_quota(mounts: &Mounts) {
    let file = synced(&mounts.point.join("limited"), "old");
    let probe = synced(&mounts.other.join("probe"), "old");
    mounts.cluster.ok(&["chown", "7000", "/limited", "/probe"]);
    mounts.cluster.ok(&["quota", "set", "--user", "7000", "--bytes", "1000"]);
    let is_refused = |file: &File| {
        let written = file.write_all_at(b"x", 2 * FREE_FILE_BYTES);
        written.is_err_and(|error| error.kind() == io::ErrorKind::QuotaExceeded)
    };

    // No command can start meanwhile: it would close its copy of `file`, and wait for the successor.
    let pass_limit = |_| {
        probe.write_all_at(&[1; 1001], 0).and_then(|()| probe.sync_all())?;
        wait_until("the other mount's refusal", || is_refused(&probe));
        Ok(())
    };
    mounts.crash_after(|| file.write_all_at(b"acknowledged", FREE_FILE_BYTES), pass_limit);

    file.sync_all().unwrap();
    assert_eq!(&mounts.cluster.ok(&["cat", "/limited"])[FREE_FILE_BYTES as usize..], "acknowledged");
    wait_until("the successor's refusal", || is_refused(&file));
}

#[test]
fn the_mount_of_a_local_cluster_has_a_keeper() {
    let Some(mounts) = Mounts::kept(LONG_LEASE) else { return };
    let (cluster, path) = (&mounts.cluster, mounts.other.join("own/file"));
    // SAFETY: no memory is passed.
    let kill = |pid: i32| assert_eq!(unsafe { libc::kill(pid, libc::SIGKILL) }, 0);
    let server = cluster.pid("mount") as i32;
    let keeper = nix::unistd::getsid(Some(nix::unistd::Pid::from_raw(server))).unwrap().as_raw();
    fs::create_dir(mounts.other.join("own")).and_then(|()| fs::write(&path, "unsynced")).unwrap();
    kill(server);
    if !kernel_resends() {
        // A dying process can still take a request.
        wait_until("the end of the process", || !Path::new(&format!("/proc/{server}")).exists());
    }
    assert_eq!(fs::read(&path).unwrap(), b"unsynced");
    // The mount can be stopped without its keeper.
    kill(keeper);
    cluster.cluster_verb(&["stop", "mount"]);
    assert!(fs::read_dir(&*mounts.other).unwrap().next().is_none());
}
