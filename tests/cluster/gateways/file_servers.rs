//! The mounts of file servers. The test makes the system calls that NFS-Ganesha and Samba make.

use std::fs::{self, DirBuilder, File, FileTimes, Permissions};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use crate::mount_failures::succession::{assert_eio, assert_fails_for_good};
use crate::support::http_client::total;
use crate::support::prerequisites::is_installed;
use crate::support::two_mounts::{TwoMounts, open};

/// A user that every machine has, and who is not in the group of the test.
const NOBODY: u32 = 65_534;
/// A user that no machine has.
const STRANGER: u32 = 61_001;

fn setfacl(path: &Path, arguments: &[&str]) {
    assert!(Command::new("setfacl").args(arguments).arg(path).status().unwrap().success());
}

fn chmod(path: &Path, mode: u32) -> std::io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

/// Returns the mounts of a cluster whose directory `team` follows the manual's recipe. The second is Ganesha's.
fn with_team() -> Option<TwoMounts> {
    let mounts = is_installed("setfacl").then(|| TwoMounts::up_with("60", "nodelegate,ganesha"))??;
    let team = mounts.first.join("team");
    fs::create_dir(&team).and_then(|()| chmod(&team, 0o2770)).unwrap();
    setfacl(&team, &["-d", "-m", "g::rwx,o::-"]);
    Some(mounts)
}

#[test]
fn ganesha_gets_a_final_error_for_a_directory_with_a_snapshot() {
    let Some(mounts) = TwoMounts::up_with("60", "nodelegate,ganesha") else { return };
    mounts.cluster.ok(&["mkdir", "/kept"]);
    mounts.cluster.ok(&["snapshot", "create", "/kept", "s"]);

    for (mount, errno) in [(&mounts.first, libc::EBUSY), (&mounts.second, libc::EPERM)] {
        let refusals =
            [fs::rename(mount.join("kept"), mount.join("moved")), fs::remove_dir(mount.join("kept"))];
        assert_eq!(refusals.map(|it| it.unwrap_err().raw_os_error()), [Some(errno); 2]);
    }
}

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

#[test]
fn through_ganesha_a_team_keeps_its_rights_and_nobody_gains_any() {
    let Some(mounts) = with_team() else { return };
    let (stored, shown) = (mounts.first.join("team"), mounts.second.join("team"));
    let modes = |name| [mode(&stored.join(name)), mode(&shown.join(name))];

    // The client has applied its umask.
    for (name, mode) in [("notes", 0o644), ("secret", 0o600)] {
        File::options().write(true).create_new(true).mode(mode).open(shown.join(name)).unwrap();
    }
    DirBuilder::new().mode(0o755).create(shown.join("drafts")).unwrap();
    assert_eq!(["notes", "secret", "drafts"].map(modes), [[0o660; 2], [0o600; 2], [0o2770; 2]]);

    // A guest counts as a member unless this machine knows better.
    setfacl(&stored.join("notes"), &["-m", &format!("u:{NOBODY}:r")]);
    assert_eq!(modes("notes"), [0o660, 0o660]);
    setfacl(&stored.join("notes"), &["-m", &format!("u:{STRANGER}:r")]);
    assert_eq!(modes("notes"), [0o660, 0o640]);

    chmod(&shown.join("notes"), 0o740).unwrap();
    assert_eq!(modes("notes"), [0o760, 0o740]);
    chmod(&shown.join("notes"), 0o600).unwrap();
    assert_eq!(modes("notes"), [0o600, 0o600]);

    setfacl(&stored.join("drafts"), &["-m", &format!("u:{NOBODY}:-")]);
    assert_eq!(chmod(&shown.join("drafts"), 0o2700).unwrap_err().raw_os_error(), Some(libc::EPERM));
    assert_eq!(modes("drafts"), [0o2770, 0o2700]);
}

#[test]
fn the_mode_after_an_exclusive_create_of_nfs_4_0_is_that_of_a_new_file() {
    let Some(mounts) = with_team() else { return };
    let path = mounts.second.join("team/notes");
    let verifier = UNIX_EPOCH + Duration::from_secs(7);

    let file = File::options().write(true).create_new(true).mode(0o600).open(&path).unwrap();
    file.set_times(FileTimes::new().set_accessed(verifier).set_modified(verifier)).unwrap();
    chmod(&path, 0o644).unwrap();
    assert_eq!(mode(&path), 0o660);

    chmod(&path, 0o644).unwrap();
    assert_eq!(mode(&path), 0o644, "a later chmod means what it says");
}

#[test]
fn ganesha_lists_a_directory_with_a_default_list_without_a_query_for_each_name() {
    const FILES: usize = 200;
    let Some(mounts) = with_team() else { return };
    let (stored, shown) = (mounts.first.join("team"), mounts.second.join("team"));
    for number in 0..FILES {
        if number == FILES / 2 {
            // From here on, each file has a list of its own.
            setfacl(&stored, &["-d", "-m", &format!("u:{NOBODY}:r")]);
        }
        File::create(stored.join(number.to_string())).unwrap();
    }

    // A lease lapses whenever the machine is busy, so one cheap listing is the proof.
    let queries = || total(&mounts.cluster, &["cairn_namenode_query_duration_seconds_count"]);
    mounts.wait_for("a listing with few queries", || {
        let before = queries();
        let modes = fs::read_dir(&shown).unwrap().map(|entry| mode(&entry.unwrap().path()));
        assert_eq!(Vec::from_iter(modes), [0o660; FILES]);
        queries() - before < FILES / 4
    });
}
