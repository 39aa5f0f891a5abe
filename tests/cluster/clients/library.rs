//! The client library against real processes.

use std::fs::TryLockError;
use std::io::SeekFrom;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use cairn_client::filesystem::{File, Transaction};
use cairn_client::{
    Admin, Change, Config, Error, ErrorCode, FileSystem, OpenOptions, Protection, TreeState, User,
};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::support::one_mount::mounted_with;
use crate::support::{Cluster, over_tls};

#[expect(dead_code, reason = "its `main` takes the arguments of the process")]
#[path = "../../../client/examples/changes.rs"]
mod changes;
#[expect(dead_code, reason = "its `main` takes the arguments of the process")]
#[path = "../../../client/examples/health.rs"]
mod health;
#[expect(dead_code, reason = "its `main` takes the arguments of the process")]
#[path = "../../../client/examples/hello.rs"]
mod hello;

#[expect(dead_code, reason = "its `main` takes the arguments of the process")]
#[path = "../../../client/tests/released/1ccd2ee/program.rs"]
mod released_program;
#[expect(dead_code, reason = "some functions only have to compile")]
#[path = "../../../client/tests/released/1ccd2ee/storage_policies.rs"]
mod released_storage_policies;

/// Time after which a call counts as waiting.
const A_WHILE: Duration = Duration::from_millis(500);

/// Starts a cluster and returns its address, unless the tests use TLS: these programs have no certificate.
fn plain_cluster() -> Option<(Cluster, String)> {
    if over_tls() {
        return None;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1"]);
    let address = address_of(&cluster);
    Some((cluster, address))
}

fn address_of(cluster: &Cluster) -> String {
    let status = cluster.status().expect("a status");
    status["namenodes"][0]["address"].as_str().expect("an address").to_owned()
}

async fn connect(address: &str) -> FileSystem {
    let config = Config { namenodes: vec![address.to_owned()], ..Config::default() };
    FileSystem::connect(config, &User::root()).await.expect("a connection")
}

async fn open_to_update(files: &FileSystem, path: &str) -> File {
    OpenOptions::new().read(true).write(true).open(files, path).await.expect("an open file")
}

#[test]
fn the_examples_of_the_library_do_what_they_say() {
    let Some((cluster, address)) = plain_cluster() else { return };
    let config = || Config { namenodes: vec![address.clone()], ..Config::default() };
    let runtime = tokio::runtime::Runtime::new().unwrap();

    runtime.block_on(hello::hello(config(), "/home")).unwrap();
    assert_eq!(cluster.ok(&["cat", "/home/hello.txt"]), "hello, world\n");

    cluster.ok(&["snapshot", "create", "/home", "monday"]);
    cluster.ok(&["mv", "/home/hello.txt", "/home/moved.txt"]);
    let changed = runtime.block_on(changes::changes(config(), "/home")).unwrap();
    assert_eq!(changed, ["+ moved.txt", "- hello.txt"]);

    let health = runtime.block_on(health::health(config())).unwrap();
    assert_eq!(health, "1 of 1 datanodes live, 0 chunks lack replicas, 0 are missing");
}

#[test(smoke)]
fn programs_written_for_the_last_release_of_the_library_work() {
    let Some((cluster, address)) = plain_cluster() else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();

    runtime.block_on(released_program::run(address.clone())).unwrap();
    assert_eq!(cluster.ok(&["cat", "/d/report"]), "one\ntwo\nthree\n");
    runtime.block_on(released_storage_policies::run(address.clone())).unwrap();

    let files = runtime.block_on(connect(&address));
    runtime.block_on(errors_and_callbacks(&files)).unwrap();
    runtime.block_on(files.close()).unwrap();
}

async fn errors_and_callbacks(files: &FileSystem) -> anyhow::Result<()> {
    files.create_dir("/e").await?;
    let before = files.create_snapshot("/e", "empty").await?;
    files.write("/e/hidden", "").await?;
    let mut file = files.create("/e/shown").await?;
    let failures = [
        file.read_u8().await.unwrap_err(),
        file.seek(SeekFrom::Current(-1)).await.unwrap_err(),
        files.open("/e/shown").await?.write_u8(0).await.unwrap_err(),
    ];
    for failure in failures {
        assert_eq!(failure.kind(), failure.downcast::<Error>()?.code.io_kind());
    }
    assert_eq!(file.metadata().await?.policy(), Protection::Replicas(1));

    let states = [(&before).into(), TreeState::Present];
    let mut changes = files.changes("/e", states, |entry| entry.path != b"hidden").await?;
    changes.retain(|change| !matches!(change, Change::Modified(..)));
    assert!(matches!(&changes[..], [Change::Created(entry, _)] if entry.path == b"shown"), "{changes:?}");

    let stranger = FileSystem::new(files.cluster(), &User::new(4711, 4711));
    assert_eq!(stranger.remove_file("/e/shown").await.unwrap_err().code, ErrorCode::PermissionDenied);
    Ok(())
}

#[test]
fn locks_of_the_library_and_of_a_mount_exclude_each_other_and_pass_the_content_on() {
    if over_tls() {
        return;
    }
    let Some((cluster, point)) = mounted_with(&["--namenodes", "1"]) else { return };
    std::fs::write(point.join("f"), "first").unwrap();
    let mounted = std::fs::File::options().read(true).write(true).open(point.join("f")).unwrap();
    let content_on_mount = || {
        let mut content = [0; 64];
        let length = mounted.read_at(&mut content, 0).unwrap();
        String::from_utf8_lossy(&content[..length]).into_owned()
    };

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let files = connect(&address_of(&cluster)).await;
        let mut file = open_to_update(&files, "/f").await;
        assert_eq!(file.read_at(0, 64).await.unwrap(), "first");

        mounted.lock().unwrap();
        mounted.write_all_at(b"of the mount", 0).unwrap();
        assert!(matches!(file.try_lock_shared().await, Err(TryLockError::WouldBlock)));
        let mut waiting = Box::pin(file.lock());
        assert!(timeout(A_WHILE, &mut waiting).await.is_err());
        mounted.unlock().unwrap();
        waiting.await.unwrap();
        assert_eq!(file.read_at(0, 64).await.unwrap(), "of the mount");

        file.write_all(b"of the library").await.unwrap();
        assert!(matches!(mounted.try_lock_shared(), Err(TryLockError::WouldBlock)));
        file.lock_shared().await.unwrap();
        mounted.try_lock_shared().unwrap();
        assert_eq!(content_on_mount(), "of the library");
        mounted.unlock().unwrap();

        file.try_lock().await.unwrap();
        file.write_all(b", dropped").await.unwrap();
        drop(file);
        mounted.lock().unwrap();
        assert_eq!(content_on_mount(), "of the library, dropped");
        files.close().await.unwrap();
    });
}

#[test]
fn clients_that_count_under_a_lock_lose_no_increment() {
    const CLIENTS: u64 = 3;
    const INCREMENTS: u64 = 20;
    let Some((_cluster, address)) = plain_cluster() else { return };

    let count = async |files: FileSystem| {
        let mut counter = open_to_update(&files, "/counter").await;
        for _ in 0..INCREMENTS {
            counter.lock().await.unwrap();
            counter.rewind().await.unwrap();
            let value = counter.read_u64().await.unwrap();
            counter.rewind().await.unwrap();
            counter.write_u64(value + 1).await.unwrap();
            counter.unlock().await.unwrap();
        }
        files.close().await.unwrap();
    };

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let files = connect(&address).await;
        files.write("/counter", [0; 8]).await.unwrap();
        futures::future::join_all((0..CLIENTS).map(|_| async { count(connect(&address).await).await })).await;
        assert_eq!(files.read("/counter").await.unwrap(), (CLIENTS * INCREMENTS).to_be_bytes());
    });
}

#[test]
fn a_frozen_holder_loses_its_lock_and_its_writes_and_is_told() {
    if over_tls() {
        return;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--session-lease", "2"]);
    let address = address_of(&cluster);

    // This runtime runs only within `block_on`, so its client is frozen at all other times.
    let freezer = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut frozen = freezer.block_on(async {
        let files = connect(&address).await;
        files.write("/f", "").await.unwrap();
        let mut file = open_to_update(&files, "/f").await;
        file.lock().await.unwrap();
        file.write_all(b"late").await.unwrap();
        file
    });

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let files = connect(&address).await;
        let mut next = open_to_update(&files, "/f").await;
        next.lock().await.unwrap();
        next.write_all(b"next").await.unwrap();
        next.unlock().await.unwrap();
    });

    freezer.block_on(async {
        assert_eq!(frozen.unlock().await.unwrap_err().code, ErrorCode::SessionExpired);
        assert_eq!(frozen.write_at(0, "late".into()).await.unwrap_err().code, ErrorCode::SessionExpired);
        assert!(matches!(frozen.try_lock().await, Err(TryLockError::Error(_))));
    });
    assert_eq!(cluster.ok(&["cat", "/f"]), "next");
}

#[test]
fn a_transaction_is_applied_whole_or_not_at_all_and_a_layout_names_the_datanodes() {
    let Some((cluster, address)) = plain_cluster() else { return };

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let files = connect(&address).await;
        files.create_dir("/old").await.unwrap();
        for path in ["/old/data", "/old/note", "/index"] {
            files.write(path, "first").await.unwrap();
        }
        let index = files.metadata("/index").await.unwrap();
        let publish = Transaction::new()
            .create_dir("/new")
            .rename("/old/data", "/new/data")
            .hard_link("/new/data", "/latest")
            .remove_file("/old/note")
            .remove_dir("/old")
            .write("/index", "second")
            .set_xattr("/index", "user.round", "2");

        let refused = files.transact(publish.clone().expect_absent("/index")).await;
        assert_eq!(refused.unwrap_err().code, ErrorCode::Exists);
        let failed = files.transact(publish.clone().remove_dir("/new")).await;
        assert_eq!(failed.unwrap_err().code, ErrorCode::NotEmpty);
        assert_eq!(cluster.ok(&["cat", "/index", "/old/data"]), "firstfirst");

        let publish = publish.expect_absent("/new").expect_unchanged("/index", &index);
        files.transact(publish).await.unwrap();
        assert_eq!(cluster.ok(&["cat", "/index", "/latest"]), "secondfirst");
        assert_eq!(files.get_xattr("/index", "user.round").await.unwrap().unwrap(), b"2");
        assert!(!files.try_exists("/old").await.unwrap());
        let outdated = Transaction::new().expect_unchanged("/index", &index).remove_file("/index");
        assert_eq!(files.transact(outdated).await.unwrap_err().code, ErrorCode::Stale);

        let status = Admin::new(files.cluster(), &User::root()).status().await.unwrap();
        let datanode = &status.datanodes[0];
        let extents = files.layout("/index", 1, u64::MAX).await.unwrap();
        let [extent] = &extents[..] else { panic!("{extents:?}") };
        let [replica] = &extent.replicas[..] else { panic!("{extent:?}") };
        assert_eq!((extent.offset, extent.length), (1, 5));
        assert_eq!(
            (replica.datanode, &replica.address, &replica.rack),
            (datanode.id, &datanode.address, &datanode.rack)
        );
    });
}
