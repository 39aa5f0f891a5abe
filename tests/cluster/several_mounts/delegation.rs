//! Directories that are delegated to a mount until another client accesses them.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use crate::support::http_client::{metrics, servers};
use crate::support::two_mounts::TwoMounts;

/// Long enough that no session expires on a busy machine.
const LEASE: &str = "20";

/// Returns everything below a directory that must be the same on all mounts.
fn read_tree(directory: &Path) -> Vec<(PathBuf, String, Vec<u8>)> {
    let mut found = Vec::new();
    let mut rest = vec![PathBuf::new()];
    while let Some(path) = rest.pop() {
        let here = directory.join(&path);
        let what = fs::symlink_metadata(&here).unwrap();
        let content = match () {
            () if what.is_dir() => Vec::new(),
            () if what.is_symlink() => fs::read_link(&here).unwrap().into_os_string().as_bytes().to_vec(),
            () if what.is_file() => fs::read(&here).unwrap(),
            () => Vec::new(),
        };
        if what.is_dir() {
            rest.extend(fs::read_dir(&here).unwrap().map(|entry| path.join(entry.unwrap().file_name())));
        }
        let attributes = format!(
            "{} {:o} {} {} {} {} {}.{} {}.{}",
            what.ino(),
            what.mode(),
            what.uid(),
            what.gid(),
            what.nlink(),
            what.size(),
            what.mtime(),
            what.mtime_nsec(),
            what.ctime(),
            what.ctime_nsec()
        );
        found.push((path, attributes, content));
    }
    found.sort();
    found
}

/// Runs all kinds of operations on names.
fn work(directory: &Path) {
    fs::create_dir(directory).unwrap();
    for number in 0..60 {
        fs::write(directory.join(format!("f{number}")), format!("content {number}").repeat(number)).unwrap();
    }
    fs::create_dir_all(directory.join("a/b/c")).unwrap();
    for number in 0..20 {
        fs::rename(directory.join(format!("f{number}")), directory.join(format!("a/b/g{number}"))).unwrap();
    }
    fs::rename(directory.join("f20"), directory.join("f21")).unwrap();
    fs::remove_file(directory.join("f22")).unwrap();
    fs::rename(directory.join("a/b/c"), directory.join("moved")).unwrap();
    fs::remove_dir(directory.join("moved")).unwrap();
    symlink("a/b/g1", directory.join("link")).unwrap();
    fs::hard_link(directory.join("f23"), directory.join("hard")).unwrap();
    fs::set_permissions(directory.join("f24"), PermissionsExt::from_mode(0o600)).unwrap();
    let old = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
    let mut file = OpenOptions::new().write(true).open(directory.join("f25")).unwrap();
    file.write_all(b"new").unwrap();
    file.set_modified(old).unwrap();
    drop(file);
    File::create(directory.join("f26")).unwrap();
    let pipe = CString::new(directory.join("pipe").as_os_str().as_bytes()).unwrap();
    // SAFETY: the path is a string that ends with a zero, and lives as long as the call.
    assert_eq!(unsafe { libc::mkfifo(pipe.as_ptr(), 0o644) }, 0);
}

#[test]
fn another_mount_sees_all_changes_in_a_delegated_directory() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    work(&mounts.first.join("one"));
    let own = read_tree(&mounts.first.join("one"));
    for (there, own) in read_tree(&mounts.second.join("one")).iter().zip(&own) {
        assert_eq!((&there.0, &there.1), (&own.0, &own.1));
        assert!(there.2 == own.2, "the content of {}", own.0.display());
    }
    assert_eq!(read_tree(&mounts.second.join("one")).len(), own.len());
    // A hard link outside the delegated directory is visible to other clients.
    fs::hard_link(mounts.first.join("one/f31"), mounts.first.join("elsewhere")).unwrap();
    assert_eq!(
        fs::read(mounts.second.join("elsewhere")).unwrap(),
        fs::read(mounts.second.join("one/f31")).unwrap()
    );
    // The command line and `fsck` see the same.
    assert!(mounts.cluster.ok(&["ls", "/one"]).contains("f59"));
    mounts.cluster.ok(&["fsck", "/"]);
    // Changes by other mounts are visible here, too.
    fs::remove_file(mounts.second.join("one/f30")).unwrap();
    mounts.wait_for("the removal to be seen", || !mounts.first.join("one/f30").exists());
    assert_eq!(fs::create_dir(mounts.first.join("one")).unwrap_err().kind(), ErrorKind::AlreadyExists);
}

fn set_xattr(path: &Path, name: &str, value: &[u8]) {
    let (path, name) = (CString::new(path.as_os_str().as_bytes()).unwrap(), CString::new(name).unwrap());
    // SAFETY: both strings end with a zero, the value is as long as is said, and all live as long as the call.
    let set = unsafe { libc::setxattr(path.as_ptr(), name.as_ptr(), value.as_ptr().cast(), value.len(), 0) };
    assert_eq!(set, 0, "{}", std::io::Error::last_os_error());
}

fn get_xattr(path: &Path, name: &str) -> Option<Vec<u8>> {
    let (path, name) = (CString::new(path.as_os_str().as_bytes()).unwrap(), CString::new(name).unwrap());
    let mut value = vec![0; 64 << 10];
    // SAFETY: as above; the buffer has room for as much as is said.
    let length =
        unsafe { libc::getxattr(path.as_ptr(), name.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
    value.truncate(usize::try_from(length).ok()?);
    Some(value)
}

/// Returns an access control list for owner, owning group and others, and one that also lets user 7 read.
fn lists() -> [Vec<u8>; 2] {
    let entry =
        |tag: u8, permissions: u8, id: u32| [&[tag, 0, permissions, 0][..], &id.to_le_bytes()].concat();
    let [owner, group, others] = [(1, 7), (4, 4), (0x20, 0)].map(|(tag, bits)| entry(tag, bits, u32::MAX));
    let (user, mask) = (entry(2, 4, 7), entry(0x10, 5, u32::MAX));
    let of = |entries: &[&Vec<u8>]| {
        entries.iter().fold(vec![2, 0, 0, 0], |list, entry| [list.as_slice(), entry.as_slice()].concat())
    };
    [of(&[&owner, &group, &others]), of(&[&owner, &user, &group, &mask, &others])]
}

/// Does the same as `cp -a`, `rsync -aHAX` and `git clone` of a local repository.
#[test]
fn attributes_lists_and_links_are_found_by_whoever_comes() {
    const LIST: &str = "system.posix_acl_access";
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    let top = mounts.first.join("top");
    for name in ["a", "b/c", "d"] {
        fs::create_dir_all(top.join(name)).unwrap();
    }
    let [plain, longer] = lists();
    let long = vec![b'x'; 20_000];
    for number in 0..20 {
        let file = top.join(format!("a/{number}"));
        fs::write(&file, "content").unwrap();
        set_xattr(&file, LIST, if number % 2 == 0 { &plain } else { &longer });
        set_xattr(&file, "user.number", number.to_string().as_bytes());
        fs::hard_link(&file, top.join(format!("b/c/{number}"))).unwrap();
        fs::rename(top.join(format!("b/c/{number}")), top.join(format!("d/{number}"))).unwrap();
    }
    set_xattr(&top.join("a/0"), "user.long", &long);
    fs::remove_file(top.join("a/1")).unwrap();
    fs::set_permissions(top.join("d/3"), PermissionsExt::from_mode(0o700)).unwrap();
    let check = |top: &Path| {
        assert_eq!(fs::read_dir(top.join("b/c")).unwrap().count(), 0);
        for number in 0..20 {
            let file = top.join(format!("d/{number}"));
            let what = fs::metadata(&file).unwrap();
            let mode = [0o740, 0o750][number % 2];
            assert_eq!(what.mode() & 0o777, if number == 3 { 0o700 } else { mode }, "{number}");
            assert_eq!(what.nlink(), if number == 1 { 1 } else { 2 });
            assert_eq!(get_xattr(&file, LIST).is_some(), number % 2 == 1);
            assert_eq!(get_xattr(&file, "user.number"), Some(number.to_string().into_bytes()));
        }
        assert_eq!(get_xattr(&top.join("d/0"), "user.long").as_ref(), Some(&long));
        assert_eq!(get_xattr(&top.join("d/5"), LIST).as_ref(), Some(&longer));
    };
    check(&top);
    let own = read_tree(&top);
    check(&mounts.second.join("top"));
    for (there, own) in read_tree(&mounts.second.join("top")).iter().zip(&own) {
        assert_eq!((&there.0, &there.1), (&own.0, &own.1));
    }
    // The file has names in two directories. Neither directory is delegated any more.
    fs::write(mounts.second.join("top/a/7"), "changed").unwrap();
    mounts.wait_for("the change", || fs::read(top.join("d/7")).is_ok_and(|content| content == b"changed"));
    fs::remove_dir_all(&top).unwrap();
    mounts.wait_for("the removal to be seen", || !mounts.second.join("top").exists());
    mounts.cluster.ok(&["fsck", "/"]);
}

#[test]
fn two_mounts_may_work_in_one_directory_from_its_beginning() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    for round in 0..6 {
        let name = format!("d{round}");
        fs::create_dir(mounts.first.join(&name)).unwrap();
        let made: Vec<BTreeSet<String>> = thread::scope(|scope| {
            let both = [&mounts.first, &mounts.second].map(|point| {
                let directory = point.join(&name);
                scope.spawn(move || {
                    let mut made = BTreeSet::new();
                    for number in 0..40 {
                        let name = format!("n{number}");
                        match OpenOptions::new().write(true).create_new(true).open(directory.join(&name)) {
                            Ok(mut file) => {
                                file.write_all(name.as_bytes()).unwrap();
                                made.insert(name);
                            }
                            Err(error) => assert_eq!(error.kind(), ErrorKind::AlreadyExists, "{error}"),
                        }
                    }
                    made
                })
            });
            both.map(|made| made.join().unwrap()).into()
        });
        assert!(made[0].is_disjoint(&made[1]), "{made:?}");
        for point in [&mounts.first, &mounts.second] {
            for name in (0..40).map(|number| format!("n{number}")) {
                assert_eq!(fs::read_to_string(point.join(format!("d{round}/{name}"))).unwrap(), name);
            }
        }
    }
}

#[test]
fn appends_from_both_sides_are_all_there_once() {
    const EACH: usize = 200;
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    let line = |writer: usize, number: usize| format!("{writer} {number} {}\n", "x".repeat(number % 100));
    for round in 0..3 {
        let name = format!("d{round}");
        fs::create_dir(mounts.first.join(&name)).unwrap();
        File::create(mounts.first.join(&name).join("log")).unwrap();
        let writers = [&mounts.first, &mounts.first, &mounts.second];
        thread::scope(|scope| {
            for (writer, point) in writers.iter().enumerate() {
                let path = point.join(&name).join("log");
                scope.spawn(move || {
                    let mut log = OpenOptions::new().append(true).open(path).unwrap();
                    for number in 0..EACH {
                        let text = line(writer, number);
                        assert_eq!(log.write(text.as_bytes()).unwrap(), text.len());
                    }
                });
            }
        });
        let expected: BTreeSet<String> =
            (0..writers.len()).flat_map(|writer| (0..EACH).map(move |number| line(writer, number))).collect();
        for point in [&mounts.first, &mounts.second] {
            let content = fs::read_to_string(point.join(&name).join("log")).unwrap();
            let found: Vec<String> = content.lines().map(|line| format!("{line}\n")).collect();
            assert_eq!(found.len(), expected.len());
            assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), expected);
        }
    }
}

#[test]
fn a_killed_mount_loses_only_its_latest_unsynced_changes() {
    let Some(mounts) = TwoMounts::up("2") else { return };
    let directory = mounts.second.join("d");
    fs::create_dir(&directory).unwrap();
    for number in 0..300 {
        let mut file = File::create(directory.join(format!("{number:04}"))).unwrap();
        if number == 100 {
            file.write_all(b"synced").unwrap();
            file.sync_all().unwrap();
        }
        if number == 150 {
            File::open(&directory).unwrap().sync_all().unwrap();
        }
    }
    mounts.signal(libc::SIGKILL);
    let found = mounts.first.join("d");
    // Until the session has expired, a listing has to wait.
    let names: Vec<String> = {
        let entries = fs::read_dir(&found).unwrap();
        let mut names: Vec<String> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    assert!(names.len() > 150, "{} of those that were synced", names.len());
    let expected: Vec<String> = (0..names.len()).map(|number| format!("{number:04}")).collect();
    assert_eq!(names, expected, "no hole in what was done");
    assert_eq!(fs::read(found.join("0100")).unwrap(), b"synced");
    fs::write(found.join("new"), "mine now").unwrap();
    mounts.cluster.ok(&["fsck", "/"]);
}

#[test]
fn a_killed_mount_leaves_rewritten_files_new_up_to_some_point_and_old_after_it() {
    let Some(mounts) = TwoMounts::up_with("2", "delegate_existing") else { return };
    let (found, directory) = (mounts.first.join("d"), mounts.second.join("d"));
    fs::create_dir(&found).unwrap();
    (0..200).for_each(|number| fs::write(found.join(number.to_string()), "old and longer").unwrap());
    for number in 0..200 {
        let mut file = File::create(directory.join(number.to_string())).unwrap();
        // As a shell does.
        drop(file.try_clone().unwrap());
        file.write_all(b"new").unwrap();
        drop(file);
        fs::rename(directory.join(number.to_string()), directory.join(format!("{number}.done"))).unwrap();
        if number == 50 {
            File::open(&directory).unwrap().sync_all().unwrap();
        }
    }
    mounts.signal(libc::SIGKILL);
    let names: BTreeSet<_> = fs::read_dir(&found).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    let done = names.iter().filter(|name| name.as_bytes().ends_with(b".done")).count();
    assert!(done > 50, "{done} of those that were synced");
    for number in 0..200 {
        let name = if number < done { format!("{number}.done") } else { number.to_string() };
        let content = fs::read_to_string(found.join(name)).unwrap();
        let is_right =
            (content == "new" && number <= done) || (content == "old and longer" && number >= done);
        assert!(is_right, "file {number} has {content:?}; {done} are renamed");
    }
}

#[test]
fn a_leader_that_dies_while_a_mount_works_alone_costs_nothing() {
    let Some(mounts) = TwoMounts::for_failover(LEASE) else { return };
    let directory = mounts.first.join("d");
    fs::create_dir(&directory).unwrap();
    for number in 0..1500 {
        if number == 500 {
            mounts.cluster.kill(&mounts.cluster.leader());
        }
        fs::write(directory.join(format!("{number}")), format!("content {number}")).unwrap();
        if number % 3 == 2 {
            fs::remove_file(directory.join(format!("{}", number - 1))).unwrap();
        }
    }
    let found = fs::read_dir(mounts.second.join("d")).unwrap().count();
    assert_eq!(found, 1000);
    for number in (0..1500).filter(|number| number % 3 != 1) {
        let content = fs::read_to_string(mounts.second.join(format!("d/{number}"))).unwrap();
        assert_eq!(content, format!("content {number}"));
    }
    mounts.cluster.ok(&["fsck", "/"]);
}

#[test]
fn an_open_file_stays_whole_when_its_directory_is_handed_back() {
    let Some(mounts) = TwoMounts::up(LEASE) else { return };
    let directory = mounts.first.join("d");
    fs::create_dir(&directory).unwrap();
    let mut kept = File::create(directory.join("kept")).unwrap();
    kept.write_all(b"before ").unwrap();
    let mut removed =
        OpenOptions::new().read(true).write(true).create_new(true).open(directory.join("gone")).unwrap();
    removed.write_all(b"still here").unwrap();
    fs::remove_file(directory.join("gone")).unwrap();
    assert!(!mounts.second.join("d/gone").exists());
    kept.write_all(b"and after").unwrap();
    drop(kept);
    assert_eq!(fs::read(mounts.second.join("d/kept")).unwrap(), b"before and after");
    use std::os::unix::fs::FileExt;
    let mut content = vec![0; 10];
    removed.read_exact_at(&mut content, 0).unwrap();
    assert_eq!(content, b"still here");
    // Another mount may remove a file that is open here.
    let mut open = File::create(directory.join("open")).unwrap();
    open.write_all(b"mine").unwrap();
    fs::remove_file(mounts.second.join("d/open")).unwrap();
    open.write_all(b" still").unwrap();
    open.sync_all().unwrap();
}

#[test]
fn without_delegation_everything_is_done_at_once() {
    let Some(mounts) = TwoMounts::up("2") else { return };
    let third = tempfile::tempdir().expect("a mount point");
    let point = third.path().to_str().unwrap();
    let mut serving = mounts.cluster.spawn(&["mount", "-o", "nodelegate", point]);
    mounts.wait_for("the third mount", || {
        fs::read_to_string("/proc/mounts").is_ok_and(|table| table.contains(point))
    });
    fs::create_dir(third.path().join("d")).unwrap();
    fs::write(third.path().join("d/f"), "content").unwrap();
    serving.kill().unwrap();
    serving.wait().unwrap();
    crate::support::two_mounts::detach(third.path());
    assert!(!fs::read_to_string("/proc/mounts").unwrap().contains(point));
    assert_eq!(fs::read_to_string(mounts.first.join("d/f")).unwrap(), "content");
}

/// A mount that works in a tree of another mount has it delegated, as if it had created it.
#[test]
fn an_existing_tree_is_delegated_to_the_mount_that_changes_it() {
    let Some(mounts) = TwoMounts::up_with(LEASE, "delegate_existing") else { return };
    let (first, second) = (mounts.first.join("tree"), mounts.second.join("tree"));
    for directory in 0..20 {
        let directory = first.join(format!("d{directory}"));
        fs::create_dir_all(&directory).unwrap();
        (0..10).for_each(|file| fs::write(directory.join(format!("f{file}")), format!("{file}")).unwrap());
        symlink("f1", directory.join("link")).unwrap();
    }
    assert_eq!(read_tree(&second).len(), 1 + 20 * 12);
    let mut open_here = File::open(first.join("d7/f7")).unwrap();
    for directory in 0..20 {
        let directory = second.join(format!("d{directory}"));
        for file in 0..10 {
            fs::rename(directory.join(format!("f{file}")), directory.join(format!("g{file}"))).unwrap();
        }
        fs::write(directory.join("g1"), "changed").unwrap();
        fs::remove_file(directory.join("g7")).unwrap();
        assert_eq!(fs::read_link(directory.join("link")).unwrap(), Path::new("f1"));
    }
    let renames = "cairn_namenode_mutation_duration_seconds_count{operation=\"rename\",result=\"ok\"}";
    let single = metrics(&servers(&mounts.cluster)[&mounts.cluster.leader()]).get(renames).copied();
    assert!(single.unwrap_or(0.0) < 100.0, "the leader has made {single:?} of 200 renames one by one");
    let own = read_tree(&second);
    // The kernel's copies of names are valid for a second.
    thread::sleep(Duration::from_millis(1100));
    assert_eq!(read_tree(&first), own, "the first mount sees all changes");
    let mut content = String::new();
    open_here.read_to_string(&mut content).unwrap();
    assert_eq!(content, "7", "a removed file stays as long as another mount has it open");
    fs::remove_dir_all(&second).unwrap();
    mounts.wait_for("the removal to be seen", || !first.exists());
    mounts.cluster.ok(&["fsck", "/"]);
}
