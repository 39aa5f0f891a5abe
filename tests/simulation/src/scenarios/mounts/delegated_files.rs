//! Logs in the root directory, which is never delegated, so that their writer gets the delegation of each file.

use std::ops::Range;

use bytes::Bytes;

use super::calls::Fd;
use super::kernel::{Sys, sleep};
use super::process::Process;
use super::{EXPIRY_MS, World, must};
use crate::client::{at, root};
use crate::cluster::stage::Stage;
use crate::scenarios::actor::Actor;
use crate::scenarios::{Outcome, pause};

const APPEND: i32 = libc::O_WRONLY | libc::O_APPEND;
/// Number of appends after which the last ones are buffered.
const FIRST: u8 = 20;

pub async fn appends_to_a_delegated_file_are_stored_once(stage: &Stage) -> Outcome {
    let (mut world, observer) = (World::new(stage).await?, Actor::new(stage).await?);
    for (round, path) in ["log0", "log1", "log2", "log3"].into_iter().enumerate() {
        let (writer, other) = (world.mounts[0].clone(), world.mounts[1].clone());
        let fd = begin_log(&writer, &observer, path).await?;
        let own = writer.linux.spawn(async move |_| {
            // Slowly, so that recalls and crashes come between appends.
            for byte in FIRST..60 {
                fd.append(&[byte]).await?;
                sleep(10).await;
            }
            Sys::Ok(fd)
        });
        let delay_ms = world.random.below(60);
        let intrude = async {
            pause(delay_ms).await;
            if round < 2 { append_and_close(&other, path, 100..112).await } else { Ok(()) }
        };
        let crash = async {
            if round % 2 == 1 {
                world.replace_process(0).await;
            }
        };
        tokio::join!(intrude, crash).0?;
        let fd = own.await?.map_err(std::io::Error::from_raw_os_error)?;
        // The writer has neither synced nor closed the file.
        let found = read(&other, path).await?;
        let (own, others): (Vec<u8>, Vec<u8>) = found.iter().partition(|&&byte| byte < 100);
        let has_others = others.into_iter().eq((100..112).filter(|_| round < 2));
        ensure!(own.into_iter().eq(0..60) && has_others, "{path} has {found:?}");
        must(&writer, async move |_| fd.close().await).await?;
    }
    Ok(())
}

pub async fn appends_of_an_expired_session_overwrite_nothing(stage: &Stage) -> Outcome {
    let (sleeper, other) = tokio::join!(Process::mount(stage, "a"), Process::mount(stage, "b"));
    let fd = begin_log(&sleeper, &Actor::new(stage).await?, "log").await?;
    stage.separate(sleeper.place, &stage.servers());
    let fd = must(&sleeper, async move |_| fd.append(&[FIRST]).await.map(|()| fd)).await?;
    pause(EXPIRY_MS).await;
    super::end_sessions(stage, &sleeper).await?;
    append_and_close(&other, "log", 100..130).await?;
    let before = read(&other, "log").await?;
    let expected = (0..FIRST).take(before.len().saturating_sub(30)).chain(100..130);
    ensure!(before.iter().copied().eq(expected), "the log has {before:?}");
    for server in stage.servers() {
        stage.net.heal(sleeper.place, server);
        stage.net.heal(server, sleeper.place);
    }
    let (appended, closed) =
        sleeper.linux.spawn(async move |_| (fd.append(&[99]).await, fd.close().await)).await?;
    ensure!(appended.is_err() && closed.is_err(), "the loss is not reported: {appended:?}, {closed:?}");
    let after = read(&other, "log").await?;
    ensure!(after == before, "the expired session has left {after:?}");
    Ok(())
}

pub async fn an_idle_reader_recalls_a_file_only_at_a_lock(stage: &Stage) -> Outcome {
    let (writer, reader) = tokio::join!(Process::mount(stage, "a"), Process::mount(stage, "b"));
    let observer = Actor::new(stage).await?;
    let log = must(&writer, async |linux| linux.open("log", APPEND | libc::O_CREAT).await).await?;
    let idle = must(&reader, async |linux| linux.open("log", libc::O_RDONLY).await).await?;
    let locked = must(&reader, async |linux| linux.open("lock", libc::O_RDWR | libc::O_CREAT).await).await?;
    let _log = must(&writer, async move |_| append(&log, 0..FIRST).await.map(|()| log)).await?;
    pause(1200).await;
    require_delegated(&observer, "log").await?;
    // A mapping asks for no attributes.
    let found = must(&reader, async move |_| locked.lock(libc::F_WRLCK).await.and(idle.load().await)).await?;
    ensure!(found.iter().copied().eq(0..FIRST), "the log has {found:?}");
    Ok(())
}

pub async fn direct_writes_to_a_delegated_file_reach_the_next_open(stage: &Stage) -> Outcome {
    let (mut world, observer) = (World::new(stage).await?, Actor::new(stage).await?);
    for (path, crashes) in [("kept", false), ("crashed", true)] {
        let fd =
            must(&world.mounts[0], async move |linux| linux.open(path, libc::O_RDWR | libc::O_CREAT).await)
                .await?;
        let fd = must(&world.mounts[0], async move |_| {
            for byte in (0..FIRST).rev() {
                fd.write_direct(byte.into(), &[byte]).await?;
            }
            Ok(fd)
        })
        .await?;
        require_delegated(&observer, path).await?;
        if crashes {
            world.replace_process(0).await;
        }
        let found = read(&world.mounts[1], path).await?;
        ensure!(found.iter().copied().eq(0..FIRST), "{path} has {found:?}");
        let fd = must(&world.mounts[0], async move |_| fd.write_direct(0, &[99]).await.map(|()| fd)).await?;
        let found = read(&world.mounts[1], path).await?;
        ensure!(found.first() == Some(&99), "after its return, {path} has {found:?}");
        must(&world.mounts[0], async move |_| fd.close().await).await?;
    }
    Ok(())
}

/// Creates a log with the bytes up to [`FIRST`], and checks that it is delegated.
async fn begin_log(mount: &Process, observer: &Actor, path: &'static str) -> Outcome<Fd> {
    let fd = must(mount, async move |linux| linux.open(path, APPEND | libc::O_CREAT).await).await?;
    let fd = must(mount, async move |_| append(&fd, 0..FIRST).await.map(|()| fd)).await?;
    require_delegated(observer, path).await?;
    Ok(fd)
}

async fn require_delegated(observer: &Actor, path: &str) -> Outcome {
    let listing = observer.list(&root(), at(""), Bytes::new(), 0).await?;
    let listed = listing.entries.iter().find(|entry| entry.name == path).and_then(|entry| entry.attr);
    ensure!(listed.is_some_and(|attr| attr.has_tail), "{path} is not delegated");
    Ok(())
}

/// Appends each byte by itself.
async fn append(fd: &Fd, bytes: Range<u8>) -> Sys {
    for byte in bytes {
        fd.append(&[byte]).await?;
    }
    Ok(())
}

async fn append_and_close(mount: &Process, path: &'static str, bytes: Range<u8>) -> Outcome {
    let fd = must(mount, async move |linux| linux.open(path, APPEND).await).await?;
    must(mount, async move |_| append(&fd, bytes).await.and(fd.close().await)).await
}

async fn read(mount: &Process, path: &'static str) -> Outcome<Vec<u8>> {
    must(mount, async move |linux| linux.read_file(path).await).await
}
