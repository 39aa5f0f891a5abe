//! A mount that is cut off for ten minutes, with a lock and with acknowledged writes at each stage before their commit.

use std::sync::Arc;
use std::time::Duration;

use super::calls::Fd;
use super::kernel::{Linux, Sys, sleep};
use super::page_cache::PAGE;
use super::process::Process;
use super::{EXPIRY_MS, end_sessions, must, put};
use crate::cluster::stage::Stage;
use crate::plan::SCRIPTED_CHUNK_BYTES;
use crate::scenarios::actor::{Actor, content};
use crate::scenarios::{Outcome, pause};

const OUTAGE: Duration = Duration::from_secs(600);
/// Long enough that no commit begins before the outage.
const COMMIT_AFTER: Duration = Duration::from_secs(30);
/// Time within which a client seals a chunk that gets no more bytes, in milliseconds.
const SEAL_MS: u64 = 5_000;

/// The last page needs another grant, so the others are sent. They fill a chunk that no file refers to yet.
const SENT_BYTES: u64 = SCRIPTED_CHUNK_BYTES + PAGE;
const SMALL_BYTES: u64 = 100;
/// Closed files in a delegated directory.
const CLOSED: [&str; 2] = ["own/first", "own/second"];
/// All files, each with the length of its acknowledged [`content`].
const FILES: [(&str, u64); 4] =
    [("sent", SENT_BYTES), ("locked", SMALL_BYTES), (CLOSED[0], SMALL_BYTES), (CLOSED[1], SMALL_BYTES)];

/// The descriptors that stay open through the outage.
struct OpenFiles {
    sent: Fd,
    locked: Fd,
}

pub async fn a_mount_loses_nothing_in_a_long_outage(stage: &Stage) -> Outcome {
    let (sleeper, OpenFiles { sent, locked }) = cut_off_mount(stage).await?;
    let late = sleeper.linux.spawn(async move |_| (sent.write(SENT_BYTES, b"late").await, sent));
    stage.idle(OUTAGE).await;
    let (written, sent) = late.await?;
    ensure!(
        matches!(written, Err(libc::ETIMEDOUT | libc::EIO)),
        "a write during the outage returns {written:?}"
    );

    stage.net.heal_all();
    let finished = sleeper.linux.spawn(async move |linux| {
        sent.sync().await?;
        // That fails if the lock is lost.
        locked.lock(libc::F_UNLCK).await?;
        sent.close().await?;
        locked.close().await?;
        linux.syncfs().await
    });
    let finished: Sys = finished.await?;
    ensure!(finished.is_ok(), "the mount reports a loss after the outage: {finished:?}");

    let witness = Process::mount(stage, "b").await;
    for (path, size) in FILES {
        let found = must(&witness, async move |linux| linux.read_file(path).await).await?;
        ensure!(found == content(0..size), "{path} has other bytes than were acknowledged");
    }
    Ok(())
}

pub async fn a_mount_gets_errors_after_the_end_of_its_session(stage: &Stage) -> Outcome {
    let (sleeper, OpenFiles { sent, locked }) = cut_off_mount(stage).await?;
    stage.idle(OUTAGE).await;
    end_sessions(stage, &sleeper).await?;

    let other = Process::mount(stage, "b").await;
    let take_over = async move |linux: Arc<Linux>| {
        let fd = linux.open("locked", libc::O_RDWR).await?;
        fd.lock(libc::F_WRLCK).await?;
        fd.write(0, b"NEW").await.and(fd.close().await)
    };
    must(&other, take_over).await?;
    must(&other, |linux| put(linux, "own/other", libc::O_CREAT, b"NEW")).await?;

    stage.net.heal_all();
    for (fd, (path, size)) in [(sent, FILES[0]), (locked, FILES[1])] {
        let calls = sleeper.linux.spawn(async move |_| (fd.sync().await, fd.read().await, fd.close().await));
        let (synced, found, closed) = calls.await?;
        ensure!(synced.is_err() && closed.is_err(), "the loss of {path} is not reported");
        check_read(path, size, found)?;
    }
    for (path, size) in FILES {
        let found = sleeper.linux.spawn(async move |linux| linux.read_file(path).await).await?;
        check_read(path, size, found)?;
    }

    for path in ["locked", "own/other"] {
        let found = must(&other, async move |linux| linux.read_file(path).await).await?;
        ensure!(found == b"NEW", "the ended session has changed {path}");
    }
    Ok(())
}

/// Checks that a read has returned the acknowledged bytes, or reported their loss.
fn check_read(path: &str, size: u64, found: Sys<Vec<u8>>) -> Outcome {
    let is_allowed = match &found {
        Ok(bytes) => *bytes == content(0..size),
        Err(errno) => matches!(*errno, libc::EIO | libc::ESTALE),
    };
    ensure!(is_allowed, "a read of {path} hides its loss: {:?}", found.map(|bytes| bytes.len()));
    Ok(())
}

/// Returns a mount that has written the [`FILES`], has committed none, and whose session is revocable.
async fn cut_off_mount(stage: &Stage) -> Outcome<(Arc<Process>, OpenFiles)> {
    let sleeper = Process::mount_with(stage, "a", |config| config.commit_after = COMMIT_AFTER).await;
    let files = must(&sleeper, write_files).await?;
    stage.separate(sleeper.place, &stage.servers());
    pause(EXPIRY_MS).await;

    let observer = Actor::new(stage).await?;
    let sessions = observer.all_sessions().await?;
    ensure!(sessions.iter().any(|it| it.is_revocable), "no session is revocable: {sessions:?}");
    let committed = observer.fs_stats().await?.live_bytes;
    ensure!(committed == 0, "{committed} bytes were committed before the outage");
    observer.close().await?;
    Ok((sleeper, files))
}

async fn write_files(linux: Arc<Linux>) -> Sys<OpenFiles> {
    let sent = linux.open("sent", libc::O_RDWR | libc::O_CREAT).await?;
    for offset in (0..SENT_BYTES).step_by(PAGE as usize) {
        sent.write(offset, &content(offset..offset + PAGE)).await?;
    }
    sleep(SEAL_MS).await;

    let small = content(0..SMALL_BYTES);
    let locked = linux.open("locked", libc::O_RDWR | libc::O_CREAT).await?;
    locked.lock(libc::F_WRLCK).await?;
    locked.write(0, &small).await?;

    // Last, because their bytes follow a moment after the close.
    linux.mkdir("own").await?;
    for path in CLOSED {
        put(linux.clone(), path, libc::O_CREAT, &small).await?;
    }
    Ok(OpenFiles { sent, locked })
}
