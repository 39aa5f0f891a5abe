//! The mounts of file servers. The test makes the system calls that NFS-Ganesha and Samba make.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use crate::succession::{assert_eio, assert_fails_for_good};
use crate::two_mounts::{TwoMounts, open};

/// Has the first mount take `lock` from the second, on which `write` has left uncommitted bytes.
fn take_lock_during_outage(mounts: &TwoMounts, lock: &File, write: impl FnOnce() -> std::io::Result<()>) {
    let datanodes = ["dn1", "dn2", "dn3"].map(|name| mounts.cluster.pid(name) as libc::pid_t);
    // SAFETY: the cluster's processes live until it is dropped.
    let send = |signal| datanodes.map(|pid| unsafe { libc::kill(pid, signal) });

    // So that no commit comes in between.
    send(libc::SIGSTOP);
    let written = write();
    mounts.signal(libc::SIGSTOP);
    send(libc::SIGCONT);

    let taken = lock.lock();
    mounts.signal(libc::SIGCONT);
    written.and(taken).unwrap();
}

/// Checks what holds for all file servers, and returns the mounts with the descriptor that has lost its writes to `book`.
fn lose_lock_of_one_client(options: &str) -> Option<(TwoMounts, File)> {
    let mounts = TwoMounts::up_with("4", options)?;
    let ((lock, book), other) = (mounts.both("book"), open(&mounts.second.join("other")));
    for file in [&book, &other] {
        file.write_all_at(b"old", 0).and_then(|()| file.sync_all()).unwrap();
    }
    book.lock().unwrap();
    let write = || book.write_all_at(b"newer", 0).and_then(|()| other.write_all_at(b"newer", 0));
    take_lock_during_outage(&mounts, &lock, write);
    assert_fails_for_good(&book);

    // The other clients go on, and keep what they had written.
    other.sync_all().unwrap();
    assert_eq!(mounts.cluster.ok(&["cat", "/other"]), "newer");
    fs::create_dir(mounts.second.join("directory")).unwrap();
    fs::write(mounts.second.join("directory/new"), "text").unwrap();

    // The file has attributes, but no new descriptor hides the loss: a server may sync through any.
    let path = mounts.second.join("book");
    assert_eq!((fs::metadata(&path).unwrap().len(), book.metadata().unwrap().len()), (3, 3));
    assert_eio(File::options().write(true).open(&path));
    assert_eio(fs::read(&path));
    assert_fails_for_good(&book);
    Some((mounts, book))
}

#[test]
fn a_lock_that_samba_loses_fails_only_its_file() {
    let Some((mounts, _book)) = lose_lock_of_one_client("nodelegate,snapshot_times") else { return };
    assert_eio(File::open(mounts.second.join("book")));
}

#[test]
fn ganesha_can_open_a_file_with_lost_writes_for_its_attributes_and_remove_it() {
    let Some((mounts, _book)) = lose_lock_of_one_client("nodelegate,ganesha") else { return };
    let path = mounts.second.join("book");

    let file = File::open(&path).unwrap();
    assert_eq!(file.metadata().unwrap().len(), 3);
    assert_eio(file.read_at(&mut [0; 4], 3));
    assert_eio(file.sync_all());

    fs::remove_file(&path).unwrap();
    fs::write(&path, "again").unwrap();
    assert_eq!(mounts.cluster.ok(&["cat", "/book"]), "again");
}
