//! Locks between two clients, and between two files of one.

use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::*;
use crate::filesystem::tests::Servers;
use crate::{FileSystem, OpenOptions};

/// Time after which a call counts as waiting.
const A_WHILE: Duration = Duration::from_millis(100);
/// Time within which a lock that is free has to be granted.
const TIMEOUT: Duration = Duration::from_secs(20);

async fn open(files: &FileSystem) -> File {
    OpenOptions::new().read(true).write(true).create(true).open(files, "f").await.unwrap()
}

#[tokio::test]
async fn an_exclusive_lock_excludes_all_others_and_a_shared_one_only_those() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    let holder = open(&files).await;

    for other in [open(&files).await, open(&servers.connect(0).await).await] {
        holder.lock().await.unwrap();
        assert!(holder.try_lock().await.unwrap());
        other.unlock().await.unwrap();
        assert!(!other.try_lock().await.unwrap());
        assert!(!other.try_lock_shared().await.unwrap());

        holder.lock_shared().await.unwrap();
        assert!(!other.try_lock().await.unwrap());
        assert!(other.try_lock_shared().await.unwrap());

        // A change of the mode that is refused leaves no lock.
        assert!(!holder.try_lock().await.unwrap());
        assert!(other.try_lock().await.unwrap());
        other.unlock().await.unwrap();
    }
}

#[tokio::test]
async fn the_next_holder_reads_what_the_last_one_has_not_flushed() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.write("f", "old old").await.unwrap();
    let mut writer = open(&files).await;
    let mut reader = open(&servers.connect(0).await).await;
    assert_eq!(reader.read_u8().await.unwrap(), b'o');

    writer.lock().await.unwrap();
    writer.write_all(b"new and longer").await.unwrap();
    let mut waiting = Box::pin(reader.lock_shared());
    assert!(timeout(A_WHILE, &mut waiting).await.is_err());
    writer.unlock().await.unwrap();
    timeout(TIMEOUT, waiting).await.unwrap().unwrap();

    let mut rest = String::new();
    reader.read_to_string(&mut rest).await.unwrap();
    assert_eq!(rest, "ew and longer");
}

#[tokio::test]
async fn a_drop_commits_and_unlocks_and_so_does_the_end_of_the_connection() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    let neighbour = open(&files).await;
    let other = open(&servers.connect(0).await).await;

    let mut dropped = open(&files).await;
    dropped.lock().await.unwrap();
    dropped.write_all(b"dropped").await.unwrap();
    drop(dropped);
    timeout(TIMEOUT, other.lock()).await.unwrap().unwrap();
    assert_eq!(other.read_at(0, 99).await.unwrap(), "dropped");
    other.unlock().await.unwrap();

    // Within one client, the lock is free as soon as the drop has returned.
    let dropped = open(&files).await;
    dropped.lock().await.unwrap();
    drop(dropped);
    assert!(neighbour.try_lock().await.unwrap());

    files.close().await.unwrap();
    assert!(other.try_lock().await.unwrap());
}

#[tokio::test]
async fn a_cancelled_call_leaves_no_lock() {
    let servers = Servers::start().await;
    let file = open(&servers.connect(0).await).await;
    let other = open(&servers.connect(0).await).await;
    let is_locked = async || {
        other.files.cluster.lock_conflict(other.lock.message(LockMode::Exclusive)).await.unwrap().is_some()
    };

    // Before the request is sent.
    assert!(file.lock().now_or_never().is_none());
    drop(file.lock.next_turn().await.unwrap());
    assert!(!is_locked().await);

    // After the leader has granted it.
    let mut cancelled = Box::pin(file.lock());
    assert!(futures::poll!(&mut cancelled).is_pending());
    timeout(TIMEOUT, async { while !is_locked().await {} }).await.unwrap();
    drop(cancelled);
    timeout(TIMEOUT, other.lock()).await.unwrap().unwrap();
    other.unlock().await.unwrap();

    // Its release does not take the lock of the next call away.
    assert!(file.lock().now_or_never().is_none());
    file.lock().await.unwrap();
    sleep(A_WHILE).await;
    assert!(is_locked().await);
}

#[tokio::test]
async fn a_file_whose_lock_is_lost_fails_and_overwrites_nothing() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    let other_files = servers.connect(0).await;
    let mut loser = open(&files).await;
    loser.lock().await.unwrap();
    loser.write_all(b"late").await.unwrap();

    servers.group.expire(files.cluster().session_id().unwrap(), Vec::new());
    let mut winner = open(&other_files).await;
    assert!(winner.try_lock().await.unwrap());
    winner.write_all(b"next").await.unwrap();
    winner.unlock().await.unwrap();

    assert_eq!(loser.unlock().await.unwrap_err().code, ErrorCode::SessionExpired);
    // The client goes on in a new session, but the file does not.
    files.create_dir("d").await.unwrap();
    assert_eq!(loser.write_at(0, "late".into()).await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(loser.read_at(0, 4).await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(loser.set_len(0).await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(loser.sync_all().await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(loser.lock().await.unwrap_err().code, ErrorCode::SessionExpired);
    assert!(loser.write_all(b"late").await.is_err() && loser.flush().await.is_err());
    drop(loser);

    let reopened = open(&files).await;
    assert!(reopened.try_lock().await.unwrap());
    assert_eq!(reopened.read_at(0, 99).await.unwrap(), "next");
}

#[tokio::test]
async fn the_loss_of_a_lock_without_writes_is_reported_by_the_unlock() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    let file = open(&files).await;
    file.lock_shared().await.unwrap();

    servers.group.expire(files.cluster().session_id().unwrap(), Vec::new());
    assert_eq!(file.unlock().await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(file.read_at(0, 1).await.unwrap_err().code, ErrorCode::SessionExpired);
}

#[tokio::test]
async fn a_file_in_a_snapshot_grants_every_lock() {
    let servers = Servers::start().await;
    let files = servers.connect(0).await;
    files.create_dir("d").await.unwrap();
    files.write("d/f", "kept").await.unwrap();
    files.create_snapshot("d", "s").await.unwrap();

    let first = files.open("d/.snapshot/s/f").await.unwrap();
    let second = files.open("d/.snapshot/s/f").await.unwrap();
    assert!(first.try_lock().await.unwrap() && second.try_lock().await.unwrap());
    first.unlock().await.unwrap();
}
