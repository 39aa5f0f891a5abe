//! The client library against real processes.

use std::io::SeekFrom;

use cairn_client::{Change, Config, Error, ErrorCode, FileSystem, Protection, TreeState, User};
use futures::TryStreamExt;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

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

#[expect(dead_code, reason = "some functions only have to compile")]
#[path = "../../../client/tests/released/3906967/program.rs"]
mod of_3906967;
#[expect(dead_code, reason = "some functions only have to compile")]
#[path = "../../../client/tests/released/3ac985c/program.rs"]
mod of_3ac985c;
#[expect(deprecated)]
#[path = "../../../client/tests/released/first_release.rs"]
mod of_6729d0d;
#[path = "../../../client/tests/released/77ca5ea/program.rs"]
mod of_77ca5ea;
#[expect(dead_code, reason = "its `main` takes the arguments of the process")]
#[path = "../../../client/tests/released/c4d9b22/program.rs"]
mod of_c4d9b22;
#[expect(dead_code, deprecated)]
#[path = "../../../client/tests/released/d235845/with_defaults.rs"]
mod of_d235845;

/// Starts a cluster and returns its address, unless the tests use TLS: these programs have no certificate.
fn plain_cluster() -> Option<(Cluster, String)> {
    if over_tls() {
        return None;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1"]);
    let status = cluster.status().expect("a status");
    Some((cluster, status["namenodes"][0]["address"].as_str().expect("an address").to_owned()))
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
fn programs_written_for_earlier_releases_of_the_library_work() {
    let Some((cluster, address)) = plain_cluster() else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();

    runtime.block_on(of_6729d0d::run(address.clone())).unwrap();
    runtime.block_on(of_d235845::run(address.clone())).unwrap();
    assert_eq!(cluster.ok(&["cat", "/d/f"]), "hello\n");
    runtime.block_on(of_c4d9b22::run(address.clone())).unwrap();
    assert_eq!(cluster.ok(&["cat", "/d/report"]), "one\ntwo\nthree\n");
    runtime.block_on(of_3ac985c::run(address.clone())).unwrap();
    runtime.block_on(of_3906967::run(address.clone())).unwrap();
    runtime.block_on(of_77ca5ea::run(address.clone())).unwrap();

    let config = Config { namenodes: vec![address.clone()], ..Config::default() };
    let files = runtime.block_on(FileSystem::connect(config, &User::root())).unwrap();
    runtime.block_on(errors_and_callbacks(&files)).unwrap();
    runtime.block_on(deprecated_calls(&files, &address)).unwrap();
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

#[expect(deprecated)]
async fn deprecated_calls(files: &FileSystem, address: &str) -> anyhow::Result<()> {
    use cairn_client::{Locked, control, fs};

    let (cluster, root) = (files.cluster(), files.cred());
    let create =
        cluster.store_small(files.new_file(&"/small".into(), 0o644)?, "content".into(), None).await?;
    let outcomes = cluster.transact(root, vec![], vec![create]).await?;
    assert!(matches!(outcomes[..], [fs::outcome::Result::Commit(_)]), "{outcomes:?}");

    let inode = files.metadata("/small").await?.inode;
    let range = Some(fs::LockRange { start: 0, end: 9, mode: fs::LockMode::Exclusive.into(), pid: 1 });
    let lock = |owner| fs::SetLock { inode, kind: fs::LockKind::Fcntl.into(), owner, range, replaces: None };
    assert!(matches!(cluster.set_lock(lock(1), None).await?, Locked::Done { .. }));
    assert!(matches!(cluster.set_lock(lock(2), None).await?, Locked::Refused(by) if by.owner == 1));

    let handle = cluster.open_handle(inode).await?;
    files.remove_file("/small").await?;
    let pieces: Vec<_> = cluster.read_stream(&handle.attr(), 0, 100).try_collect().await?;
    assert_eq!(pieces.concat(), b"content");

    let mut stub = control::namenode_client::NamenodeClient::connect(format!("http://{address}")).await?;
    let leader = stub.get_leader(control::GetLeaderRequest {}).await?.into_inner();
    assert_eq!(leader.cluster_id, cluster.cluster_id());
    Ok(())
}
