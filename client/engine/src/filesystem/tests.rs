//! The file system over the real state machine and chunks in memory.

use std::io::{self, Cursor, SeekFrom};
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use super::*;
use crate::fake::{Datanode, FaultMode, Group};
use crate::{Protection, TreeState};

/// A cluster, whose servers stop when it is dropped.
pub(super) struct Servers {
    pub(super) group: Group,
    _datanodes: [Datanode; 1],
}

impl Servers {
    pub(super) async fn start() -> Servers {
        let datanodes = [Datanode::start(FaultMode::Well).await];
        let group = Group::start(1, &datanodes).await;
        Servers { group, _datanodes: datanodes }
    }

    /// Returns a file system with a connection of its own.
    pub(super) async fn connect(&self, uid: u32) -> FileSystem {
        FileSystem::connect(
            Config { namenodes: self.group.addresses.clone(), ..Config::default() },
            &User::new(uid, uid),
        )
        .await
        .unwrap()
    }
}

fn code<T: fmt::Debug>(result: Result<T>) -> ErrorCode {
    result.unwrap_err().code
}

#[tokio::test]
async fn reads_writes_and_seeks_agree_with_a_cursor() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    for seed in 0..6 {
        let (mut random, mut model) = (StdRng::seed_from_u64(seed), Cursor::new(Vec::new()));
        let mut options = OpenOptions::new();
        let mut file =
            options.read(true).write(true).create(true).truncate(true).open(&files, "f").await.unwrap();
        for step in 0..60 {
            let most = [10, 100_000, 2_500_000][random.random_range(0..3)];
            let mut bytes = vec![0; random.random_range(1..most)];
            match random.random_range(0..8) {
                0 | 1 => {
                    random.fill_bytes(&mut bytes);
                    file.write_all(&bytes).await.unwrap();
                    model.write_all(&bytes).await.unwrap();
                }
                2..=4 => {
                    let (mut found, mut expected) = (Vec::new(), Vec::new());
                    (&mut file).take(bytes.len() as u64).read_to_end(&mut found).await.unwrap();
                    (&mut model).take(bytes.len() as u64).read_to_end(&mut expected).await.unwrap();
                    assert!(found == expected, "seed {seed}, step {step}");
                }
                5 | 6 => {
                    let by = bytes.len() as i64 * random.random_range(-1..2);
                    let to = [SeekFrom::Start(0), SeekFrom::Current(by), SeekFrom::End(by)]
                        [random.random_range(0..3)];
                    assert_eq!(
                        file.seek(to).await.ok(),
                        model.seek(to).await.ok(),
                        "seed {seed}, step {step}"
                    );
                }
                _ => {
                    file.set_len(bytes.len() as u64).await.unwrap();
                    model.get_mut().resize(bytes.len(), 0);
                }
            }
        }
        file.flush().await.unwrap();
        assert!(servers.connect(0).await.read("f").await.unwrap() == *model.get_ref(), "seed {seed}");
    }
}

#[tokio::test]
async fn a_file_that_is_dropped_loses_no_write() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.create("written").await.unwrap().write_all(b"abc").await.unwrap();
    let mut options = OpenOptions::new();
    for line in ["one\n", "two\n"] {
        let mut log = options.append(true).create(true).open(&files, "log").await.unwrap();
        log.write_all(line.as_bytes()).await.unwrap();
    }
    files.close().await.unwrap();
    let other = servers.connect(0).await;
    assert_eq!(other.read_to_string("written").await.unwrap(), "abc");
    assert_eq!(other.read_to_string("log").await.unwrap(), "one\ntwo\n");
}

#[tokio::test]
async fn an_accepted_append_is_read_back_and_closed_for_also_if_its_file_is_open_or_dropped_elsewhere() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    let mut options = OpenOptions::new();
    let mut open = options.append(true).read(true).create(true).open(&files, "open").await.unwrap();
    open.write_all(b"one").await.unwrap();
    assert_eq!(open.read_at(0, 9).await.unwrap(), "one");
    open.write_all(b"two").await.unwrap();
    let streamed: Vec<Bytes> = open.stream(0, 9).unwrap().try_collect().await.unwrap();
    assert_eq!(streamed.concat(), b"onetwo");
    let mut dropped = options.open(&files, "dropped").await.unwrap();
    dropped.write_all(b"abc").await.unwrap();
    std::thread::spawn(move || drop(dropped)).join().unwrap();
    open.write_all(&[7; 3_000_000]).await.unwrap();
    files.close().await.unwrap();
    let other = servers.connect(0).await;
    assert_eq!(other.metadata("open").await.unwrap().len(), 3_000_006);
    assert_eq!(other.read_to_string("dropped").await.unwrap(), "abc");
}

#[tokio::test]
async fn a_cancelled_truncation_overtakes_no_later_write() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    for turns in 0..40 {
        let mut file = files.create("f").await.unwrap();
        file.write_all(b"abcdef").await.unwrap();
        let mut truncation = Box::pin(file.set_len(0));
        for _ in 0..=turns {
            if futures::poll!(&mut truncation).is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(truncation);
        file.write_all(b"XY").await.unwrap();
        file.sync_all().await.unwrap();
        assert!(files.read("f").await.unwrap().ends_with(b"XY"), "after {turns} turns");
    }
}

#[tokio::test]
async fn a_file_that_has_lost_a_write_never_replaces_another() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.create_dir("d").await.unwrap();
    files.write("d/keep", "old").await.unwrap();
    crate::Admin::new(files.cluster(), &files.user()).set_quota("d", None, Some(1000)).await.unwrap();
    let mut new = files.create_atomic("d/keep").await.unwrap();
    new.write_all(&[1; 5000]).await.unwrap();
    for _ in 0..2 {
        assert_eq!(new.flush().await.unwrap_err().kind(), io::ErrorKind::QuotaExceeded);
    }
    assert_eq!(code(new.commit().await), ErrorCode::QuotaExceeded);
    assert_eq!(files.read_to_string("d/keep").await.unwrap(), "old");
}

#[tokio::test]
async fn the_path_of_a_directory_changes_no_file_and_a_foreign_snapshot_is_compared_with_nothing() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.create_dir_all("a/below/").await.unwrap();
    files.write("f", "x").await.unwrap();
    for refused in
        [files.write("new/", "x").await, files.remove_file("f/.").await, files.rename("f", "new/").await]
    {
        assert_eq!(code(refused), ErrorCode::NotDirectory);
    }
    files.create_dir("c").await.unwrap();
    files.rename("c/", "b/").await.unwrap();
    let snapshot = files.create_snapshot("a", "s").await.unwrap();
    for (at, error) in [("a", None), ("a/below", None), ("b", Some(ErrorCode::Invalid))] {
        let compared = files.differences(at, &snapshot, TreeState::Present).await;
        assert_eq!(compared.err().map(|error| error.code), error, "{at}");
    }
}

#[tokio::test]
async fn a_user_has_the_rights_of_that_user() {
    let servers = Servers::start().await;
    let (root, user) = (servers.connect(0).await, servers.connect(1000).await.with_umask(0o027));
    root.create_dir("home").await.unwrap();
    assert_eq!(code(user.write("home/f", "x").await), ErrorCode::PermissionDenied);
    root.set_owner("home", Some(1000), None).await.unwrap();
    root.write("home/secret", "x").await.unwrap();
    root.set_permissions("home/secret", 0o602).await.unwrap();
    let mut both = OpenOptions::new();
    both.read(true).write(true).create(true).truncate(true);
    assert_eq!(code(both.open(&user, "home/secret").await), ErrorCode::PermissionDenied);
    assert_eq!(root.read("home/secret").await.unwrap(), b"x", "a refused open truncates nothing");
    let mut blind = OpenOptions::new().write(true).open(&user, "home/secret").await.unwrap();
    assert_eq!(blind.read(&mut [0]).await.unwrap_err().kind(), io::ErrorKind::PermissionDenied);

    let mut file = both.mode(0o444).open(&user, "home/f").await.unwrap();
    file.write_all(b"by its creator").await.unwrap();
    file.sync_all().await.unwrap();
    let found = user.metadata("home/f").await.unwrap();
    assert_eq!((found.uid, found.mode, found.len()), (1000, 0o440, 14));
    assert_eq!(code(user.create("home/f").await), ErrorCode::PermissionDenied);
}

#[tokio::test]
async fn bad_requests_are_refused_with_the_kinds_of_the_standard_library() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.create_dir_all("/./d/e/").await.unwrap();
    files.write("d/f", [0xff]).await.unwrap();
    let kind = |error: crate::Error| io::Error::from(error).kind();
    assert_eq!(kind(files.metadata("").await.unwrap_err()), io::ErrorKind::NotFound);
    assert_eq!(kind(files.open("d").await.unwrap_err()), io::ErrorKind::IsADirectory);
    assert_eq!(kind(files.read_dir("d/f").await.unwrap_err()), io::ErrorKind::NotADirectory);
    assert_eq!(kind(files.create_dir("d").await.unwrap_err()), io::ErrorKind::AlreadyExists);
    assert_eq!(kind(files.remove_dir("d").await.unwrap_err()), io::ErrorKind::DirectoryNotEmpty);
    assert_eq!(code(files.read_to_string("d/f").await), ErrorCode::Invalid);
    assert_eq!(code(files.metadata("d/../d").await), ErrorCode::Invalid);
    assert_eq!(code(OpenOptions::new().open(&files, "d/f").await), ErrorCode::Invalid);
    assert_eq!(
        code(OpenOptions::new().read(true).truncate(true).open(&files, "d/f").await),
        ErrorCode::Invalid
    );
    assert_eq!(code(files.rename_no_replace("d/f", "d/e").await), ErrorCode::Exists);
    assert!(files.open("d/f").await.unwrap().write_all(b"x").await.is_err());
}

#[tokio::test]
async fn attributes_are_those_of_what_a_link_leads_to() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.create_dir("d").await.unwrap();
    files.write("d/f", "x").await.unwrap();
    files.symlink("../d/f", "d/link").await.unwrap();
    files.symlink("loop", "loop").await.unwrap();
    let early = SystemTime::UNIX_EPOCH - Duration::from_secs(5);
    files.set_times("d/link", None, Some(early)).await.unwrap();
    files.set_xattr("d/link", "user.a", "1").await.unwrap();
    files.set_policy("d/link", Protection::Replicas(2)).await.unwrap();
    let found = files.metadata("d/f").await.unwrap();
    assert_eq!((found.modified(), found.policy()), (early, Protection::Replicas(2)));
    assert_eq!(files.list_xattrs(&found).await.unwrap(), ["user.a"]);
    assert_eq!(files.get_xattr("d/f", "user.b").await.unwrap(), None);
    assert!(files.symlink_metadata("d/link").await.unwrap().is_symlink());
    assert_eq!(files.canonicalize("d/./link").await.unwrap(), Path::new("/d/f"));
    assert_eq!(files.canonicalize_missing("d/new/../x").await.unwrap(), Path::new("/d/x"));
    assert_eq!(code(files.canonicalize("d/new").await), ErrorCode::NotFound);
    assert_eq!(code(files.canonicalize("loop").await), ErrorCode::Loop);
}

async fn paths(mut walk: Walk, pruned: &str) -> Vec<String> {
    let mut found = Vec::new();
    while let Some(entry) = walk.next().await {
        found.push(entry.map_or_else(
            |error| format!("!{}", error.path.display()),
            |entry| entry.path().display().to_string(),
        ));
        if found.last().is_some_and(|last| last == pruned) {
            walk.prune();
        }
    }
    found
}

#[tokio::test]
async fn a_walk_is_in_order_whatever_it_reads_ahead() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    let (mut random, mut directories, mut all) =
        (StdRng::seed_from_u64(1), vec!["t".to_owned()], vec!["t".to_owned()]);
    files.create_dir("t").await.unwrap();
    for number in 0..150 {
        let path = format!("{}/n{number:03}", directories[random.random_range(0..directories.len().min(12))]);
        if number == 0 || random.random() {
            files.create_dir(&path).await.unwrap();
            directories.push(path.clone());
        } else {
            files.symlink("/t", &path).await.unwrap();
        }
        all.push(path);
    }
    all.sort();
    let such = |keeps: fn(&str) -> bool| all.iter().filter(|path| keeps(path)).cloned().collect::<Vec<_>>();
    for ahead in [0, 1, 3, 32] {
        let walk = async || files.walk("t").await.unwrap().read_ahead(ahead);
        assert_eq!(paths(walk().await, "").await, all);
        assert_eq!(paths(walk().await, "t/n000").await, such(|path| !path.starts_with("t/n000/")));
        assert_eq!(paths(walk().await.max_depth(2), "").await, such(|path| path.matches('/').count() <= 2));
    }
}

#[tokio::test]
async fn a_walk_goes_on_after_a_closed_directory_and_enters_one_that_its_caller_opens() {
    let servers = Servers::start().await;
    let (root, user) = (servers.connect(0).await, servers.connect(1000).await);
    for name in ["t/a/in", "t/b/in", "t/c/in"] {
        root.create_dir_all(name).await.unwrap();
    }
    root.set_permissions("t/b", 0o700).await.unwrap();
    let found = paths(user.walk("t").await.unwrap(), "").await;
    assert_eq!(found, ["t", "t/a", "t/a/in", "t/b", "!t/b", "t/c", "t/c/in"]);
    let mut walk = user.walk("t").await.unwrap();
    while walk.next_entry().await.unwrap().unwrap().path() != Path::new("t/b") {}
    root.set_permissions("t/b", 0o755).await.unwrap();
    assert_eq!(paths(walk, "").await, ["t/b/in", "t/c", "t/c/in"]);
}

#[tokio::test]
async fn a_walk_skips_what_has_vanished_below_its_start() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    for name in ["t/a", "t/b", "t/c/in", "empty"] {
        files.create_dir_all(name).await.unwrap();
    }

    let mut walk = files.walk("t").await.unwrap().read_ahead(0);
    while walk.next_entry().await.unwrap().unwrap().path() != Path::new("t/a") {}
    files.remove_dir("t/b").await.unwrap();
    assert_eq!(paths(walk, "").await, ["t/b", "t/c", "t/c/in"]);

    let walk = files.walk("empty").await.unwrap();
    files.remove_dir("empty").await.unwrap();
    assert_eq!(paths(walk, "").await, ["empty", "!empty"]);
}

#[tokio::test]
async fn the_policy_of_a_tree_reaches_all_below_it_but_follows_no_link() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.create_dir_all("t/sub").await.unwrap();
    files.write("t/sub/f", "").await.unwrap();
    files.write("outside", "").await.unwrap();
    files.symlink("/outside", "t/link").await.unwrap();

    let policy: crate::Policy = "2x@hdd".parse().unwrap();
    files.set_storage_policy_all("t", policy).await.unwrap();
    for path in ["t", "t/sub", "t/sub/f"] {
        assert_eq!(files.metadata(path).await.unwrap().storage_policy(), policy, "{path}");
    }
    assert_ne!(files.metadata("outside").await.unwrap().storage_policy(), policy);
}

#[tokio::test]
async fn a_listing_has_all_pages() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    let names: Vec<String> = (0..1100).map(|number| format!("{number:04}")).collect();
    futures::future::try_join_all(names.iter().map(|name| files.create_dir(name))).await.unwrap();
    let listed = files.read_dir_after("/", "0009").await.unwrap();
    let listed: Vec<String> =
        listed.map(|entry| entry.unwrap().file_name().display().to_string()).collect().await;
    assert_eq!(listed, names[10..]);
}

#[tokio::test]
async fn a_snapshot_is_read_by_its_path_and_compared() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.create_dir("d").await.unwrap();
    files.write("d/f", "old").await.unwrap();
    let snapshot = files.create_snapshot("d", "s").await.unwrap();
    files.write("d/f", "new").await.unwrap();
    assert_eq!(files.snapshots("d").await.unwrap(), std::slice::from_ref(&snapshot));
    let entry = files.read_dir(&snapshot.path).await.unwrap().next_entry().await.unwrap().unwrap();
    assert_eq!(files.read_to_string(entry.metadata()).await.unwrap(), "old");
    assert_eq!(code(OpenOptions::new().write(true).open(&files, &entry).await), ErrorCode::ReadOnly);
    let differences = files.differences("d", &snapshot, TreeState::Present).await.unwrap();
    let names: Vec<Vec<u8>> = differences.map(|difference| difference.unwrap().name).collect().await;
    assert!(names.contains(&b"f".to_vec()), "{names:?}");
}

// Files and walks can be shared between tasks.
const _: fn() = || {
    fn is_shared<T: Send + Sync + Unpin>() {}
    is_shared::<(FileSystem, File, Walk, ReadDir)>();
};
