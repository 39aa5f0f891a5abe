//! A program in the style of docs/library.md: I/O traits, streams, public fields and errors.
use std::io::{self, SeekFrom};

use cairn_client::{Admin, Config, Error, ErrorCode, FileSystem, Metadata, OpenOptions, TreeState, User};
use futures::TryStreamExt;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

pub(crate) async fn run(address: String) -> io::Result<()> {
    let user = User { uid: 0, gid: 0, groups: vec![] };
    let files = FileSystem::connect(Config { namenodes: vec![address], ..Config::default() }, &user).await?;
    files.create_dir_all("/d").await?;
    let snapshot = files.create_snapshot("/d", "before").await?;
    println!("{} {:?} {:?} {:?}", snapshot.number, snapshot.name, snapshot.path, snapshot.created);

    let mut options = OpenOptions::new();
    options.read(true).write(true).append(false).truncate(true).create(true).create_new(false).mode(0o640);
    let mut file = options.open(&files, "/d/f").await?;
    file.write_all(b"one\ntwo\n").await?;
    file.write_at(8, "three\n".into()).await?;
    file.set_len(14).await?;
    file.sync_all().await?;
    file.seek(SeekFrom::Start(0)).await?;
    let mut text = String::new();
    file.read_line(&mut text).await?;
    file.read_to_string(&mut text).await?;
    let _: bytes::Bytes = file.read_at(0, 3).await?;
    let _: Vec<bytes::Bytes> = file.stream(0, 14)?.try_collect().await?;
    let Metadata { inode, mode, uid, gid, nlink, size, mtime_ns, .. } = file.metadata().await?;
    let _: (u64, u32, u32, u32, u32, u64, i64) = (inode, mode, uid, gid, nlink, size, mtime_ns);

    let mut report = files.create_atomic("/d/report").await?;
    report.write_all(text.as_bytes()).await?;
    report.commit().await?;

    let entries: Vec<_> = files.read_dir("/d").await?.try_collect().await?;
    files.metadata(&entries[0]).await?;
    let mut walk = files.walk("/d").await?;
    while let Some(entry) = walk.next_entry().await? {
        println!("{}", entry.path().display());
    }
    let mut differences = files.differences("/d", TreeState::from(&snapshot), TreeState::Present).await?;
    while let Some(difference) = differences.try_next().await? {
        println!("{:?}", difference.after.or(difference.before).map(|entry| (entry.path, entry.metadata)));
    }
    let missing = io::Error::from(files.metadata("/d/none").await.expect_err("no such file"));
    assert!(missing.downcast::<Error>().is_ok_and(|error| error.code == ErrorCode::NotFound));

    let admin = Admin::new(files.cluster(), &user);
    admin.change_setting("safe_mode", Some(1)).await?;
    assert!(files.create_dir("/safe").await.is_err_and(|error| error.is_safe_mode()));
    admin.change_setting("safe_mode", None).await?;
    assert!(files.metadata("/safe").await.is_err_and(|error| !error.is_safe_mode()));

    let status = admin.status().await?;
    let _: [u64; 5] =
        [status.capacity, status.available, status.files, status.under_replicated, status.missing];
    assert!(status.namenodes.iter().any(|node| node.is_leader && node.is_reachable));
    assert!(status.datanodes.iter().any(|node| node.is_live && node.is_in_service));
    Ok(files.close().await?)
}

#[tokio::main]
async fn main() -> io::Result<()> {
    run(std::env::args().nth(1).expect("HOST:PORT")).await
}
