//! A mount is cut off while another one touches some of its things. It must lose nothing else.
//!
//! Each kind of thing exists once for each way of touching it, and [`is_lost`] is the invariant.

use std::sync::Arc;
use std::time::Duration;

use super::calls::Fd;
use super::kernel::{Linux, Sys};
use super::process::{FILE_SERVER, Process, TIMEOUT};
use super::{EXPIRY_MS, must, put};
use crate::client::{at, root};
use crate::cluster::stage::Stage;
use crate::nodes::namenode::LEASE_MS;
use crate::random::Random;
use crate::scenarios::actor::Actor;
use crate::scenarios::{Outcome, pause};

/// Long enough that no commit begins before the outage.
const COMMIT_AFTER: Duration = Duration::from_secs(30);
const APPEND: i32 = libc::O_WRONLY | libc::O_APPEND;
/// The directories above the mount's own ones, which are not delegated.
const TOP: &str = "top";

/// What the other mount does in a delegated directory.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Touch {
    Nothing,
    Read,
    Change,
}

/// What the other mount does with the locks.
#[derive(Clone, Copy, PartialEq)]
enum Locks {
    Kept,
    OneTaken,
}

/// The order in which the mount creates files during the outage.
const TOUCHES: [Touch; 3] = [Touch::Read, Touch::Change, Touch::Nothing];

/// The invariant: whether the unsent creation of a file is lost. The bytes of open files never are.
fn is_lost(touch: Touch, locks: Locks) -> bool {
    let conflicts = |touch| touch == Touch::Change || (touch == Touch::Read && locks == Locks::OneTaken);
    conflicts(touch) || TOUCHES.into_iter().take_while(|earlier| *earlier != touch).any(conflicts)
}

/// A delegated directory, with the files that are open in it.
struct Directory {
    touch: Touch,
    data: Fd,
    log: Fd,
}

/// A program with a lock, and another file that it writes under it.
struct Locker {
    uid: u32,
    locked: Fd,
    covered: Fd,
}

fn path(touch: Touch, name: &str) -> String {
    format!("{TOP}/{touch:?}/{name}")
}

pub async fn a_cut_off_mount_loses_only_the_names_from_its_first_conflict_on(stage: &Stage) -> Outcome {
    outage(stage, Locks::Kept).await
}

pub async fn a_cut_off_mount_loses_only_what_a_taken_lock_covers(stage: &Stage) -> Outcome {
    outage(stage, Locks::OneTaken).await
}

async fn outage(stage: &Stage, locks: Locks) -> Outcome {
    let (other, observer) = (Process::mount(stage, "b").await, Actor::new(stage).await?);
    let sleeper = Process::mount_with(stage, "a", |config| {
        config.commit_after = COMMIT_AFTER;
        config.delegate_existing = false;
    })
    .await;
    observer.make_directory(TOP).await?;
    let (directories, lockers) = must(&sleeper, begin_work).await?;

    // The last changes are acknowledged, and never leave the machine. A suspended one does not know how long it has slept.
    stage.separate(sleeper.place, &stage.servers());
    must(&sleeper, create_files).await?;
    if Random::new(stage.seed, "revocations").chance(50) {
        stage.freeze(sleeper.place, Duration::from_millis(EXPIRY_MS));
    }
    pause(EXPIRY_MS).await;

    // Repair and snapshots take nothing.
    observer.create_snapshot(&root(), at(TOP), "s".into()).await?;
    let sessions = observer.all_sessions().await?;
    let is_sealed = sessions.iter().any(|it| it.is_revocable && it.open_chunks == 0);
    ensure!(is_sealed, "the silent session has ended, or holds up repair: {sessions:?}");

    let taken_uid = lockers[0].uid;
    must(&other, touch_directories).await?;
    if locks == Locks::OneTaken {
        must(&other, move |linux| take_lock(linux, taken_uid)).await?;
    }

    stage.net.heal_all();
    for directory in directories {
        check_directory(&sleeper, &other, directory, locks).await?;
    }
    for locker in lockers {
        let expected = if locker.uid == taken_uid { locks } else { Locks::Kept };
        check_locker(&sleeper, &other, locker, expected).await?;
    }
    Ok(())
}

async fn begin_work(linux: Arc<Linux>) -> Sys<(Vec<Directory>, Vec<Locker>)> {
    let mut lockers = Vec::new();
    for uid in [1001, 1002] {
        let [locked, covered] = ["locked", "covered"].map(|name| format!("{name}{uid}"));
        put(linux.clone(), &locked, libc::O_CREAT, b"old").await?;
        put(linux.clone(), &covered, libc::O_CREAT, b"old").await?;
        let locked = linux.open_as(uid, &locked, libc::O_RDWR).await?;
        let covered = linux.open_as(uid, &covered, libc::O_RDWR).await?;
        locked.lock(libc::F_WRLCK).await?;
        lockers.push(Locker { uid, locked, covered });
    }

    let mut directories = Vec::new();
    for touch in TOUCHES {
        linux.mkdir(&format!("{TOP}/{touch:?}")).await?;
        let data = linux.open(&path(touch, "data"), libc::O_RDWR | libc::O_CREAT).await?;
        let log = linux.open(&path(touch, "log"), APPEND | libc::O_CREAT).await?;
        data.write(0, b"old").await.and(data.sync().await)?;
        directories.push(Directory { touch, data, log });
    }

    // The last of these syncs are only on record at the datanodes.
    for line in [b"1", b"2"] {
        for Directory { log, .. } in &directories {
            log.append(line).await.and(log.sync().await)?;
        }
    }

    for Directory { data, log, .. } in &directories {
        data.write(0, b"OWN").await.and(log.append(b"3").await)?;
    }
    for Locker { locked, covered, .. } in &lockers {
        locked.write(0, b"OWN").await.and(covered.write(0, b"OWN").await)?;
    }
    Ok((directories, lockers))
}

async fn create_files(linux: Arc<Linux>) -> Sys {
    for touch in TOUCHES {
        put(linux.clone(), &path(touch, "new"), libc::O_CREAT, b"OWN").await?;
    }
    Ok(())
}

async fn touch_directories(linux: Arc<Linux>) -> Sys {
    linux.read_file(&path(Touch::Read, "log")).await?;

    put(linux.clone(), &path(Touch::Change, "other"), libc::O_CREAT, b"NEW").await?;
    let log = linux.open(&path(Touch::Change, "log"), APPEND).await?;
    log.append(b"NEW").await.and(log.close().await)
}

async fn take_lock(linux: Arc<Linux>, uid: u32) -> Sys {
    let locked = linux.open(&format!("locked{uid}"), libc::O_RDWR).await?;
    locked.lock(libc::F_WRLCK).await?;
    put(linux.clone(), &format!("covered{uid}"), 0, b"NEW").await?;
    locked.write(0, b"NEW").await.and(locked.close().await)
}

async fn read(mount: &Process, path: String) -> Outcome<Sys<Vec<u8>>> {
    Ok(mount.linux.spawn(async move |linux| linux.read_file(&path).await).await?)
}

async fn check_directory(sleeper: &Process, other: &Process, directory: Directory, locks: Locks) -> Outcome {
    let Directory { touch, data, log } = directory;
    let finish = async move |_| {
        data.sync().await.and(log.append(b"4").await)?;
        log.close().await.and(data.close().await)
    };
    let finished = sleeper.linux.spawn(finish).await?;
    ensure!(finished.is_ok(), "the open files of {touch:?} report a loss: {finished:?}");

    let log: &[u8] = if touch == Touch::Change { b"12NEW34" } else { b"1234" };
    for mount in [other, sleeper] {
        for (name, expected) in [("data", &b"OWN"[..]), ("log", log)] {
            let found = read(mount, path(touch, name)).await?;
            ensure!(found.as_deref() == Ok(expected), "{touch:?}/{name} on {} has {found:?}", mount.name);
        }
    }

    let found = (read(other, path(touch, "new")).await?, read(sleeper, path(touch, "new")).await?);
    let expected = match is_lost(touch, locks) {
        true => (Err(libc::ENOENT), Err(libc::EIO)),
        false => (Ok(b"OWN".to_vec()), Ok(b"OWN".to_vec())),
    };
    ensure!(found == expected, "{touch:?}/new has {found:?} on the two mounts, not {expected:?}");
    Ok(())
}

async fn check_locker(sleeper: &Process, other: &Process, locker: Locker, locks: Locks) -> Outcome {
    let Locker { uid, locked, covered } = locker;
    let finish = async move |_| [covered.sync().await, locked.sync().await, locked.lock(libc::F_UNLCK).await];
    let results = sleeper.linux.spawn(finish).await?;
    let is_kept = locks == Locks::Kept;
    ensure!(results.iter().all(|result| result.is_ok() == is_kept), "user {uid} gets {results:?}");

    for name in ["locked", "covered"] {
        let found = read(other, format!("{name}{uid}")).await?;
        ensure!(found.as_deref() == Ok(if is_kept { b"OWN" } else { b"NEW" }), "{name}{uid} has {found:?}");
    }
    Ok(())
}

pub async fn the_first_mount_back_takes_no_lock_from_the_others(stage: &Stage) -> Outcome {
    let (holder, standby) = tokio::join!(Process::mount(stage, "a"), Process::mount(stage, "b"));
    let lock = async |linux: Arc<Linux>| {
        let fd = linux.open("lock", libc::O_RDWR).await?;
        fd.lock(libc::F_WRLCK).await.map(|()| fd)
    };
    must(&holder, |linux| put(linux, "lock", libc::O_CREAT, b"old")).await?;
    let fd = must(&holder, lock).await?;
    let mut waiting = standby.linux.spawn(lock);
    pause(500).await;

    for mount in [&holder, &standby] {
        stage.separate(mount.place, &stage.servers());
    }
    pause(EXPIRY_MS).await;

    // The holder needs a part of its grace period to reconnect.
    reconnect(stage, &standby);
    let observer = Actor::new(stage).await?;
    while observer.all_sessions().await?.iter().filter(|it| it.is_revocable).count() > 1 {
        pause(20).await;
    }
    pause(LEASE_MS / 10).await;
    reconnect(stage, &holder);

    pause(EXPIRY_MS).await;
    ensure!(waiting.try_recv().is_err(), "the standby has got the lock");
    must(&holder, async move |_| fd.write(0, b"OWN").await.and(fd.lock(libc::F_UNLCK).await)).await?;
    ensure!(waiting.await?.is_ok(), "the standby does not get the released lock");
    Ok(())
}

pub async fn a_file_server_truncates_nothing_under_a_lock_that_is_taken_meanwhile(stage: &Stage) -> Outcome {
    let server = Process::mount_with(stage, FILE_SERVER, |config| config.delegate = false).await;
    let other = Process::mount(stage, "b").await;
    let lock = async |linux: Arc<Linux>| {
        let fd = linux.open("book", libc::O_RDWR).await?;
        fd.lock(libc::F_WRLCK).await.map(|()| fd)
    };
    must(&server, |linux| put(linux, "book", libc::O_CREAT, b"old")).await?;
    let fd = must(&server, lock).await?;

    // The lease is still good when the calls begin.
    stage.separate(server.place, &stage.servers());
    let truncated = server.linux.spawn(async move |_| (fd.truncate(1).await, fd));
    let made = server.linux.spawn(async |linux| linux.mkdir("other").await);
    pause(EXPIRY_MS).await;
    let next = must(&other, lock).await?;
    must(&other, async move |_| next.write(0, b"NEW").await.and(next.close().await)).await?;

    reconnect(stage, &server);
    let (truncated, fd) = truncated.await?;
    ensure!(truncated == Err(libc::EIO), "the truncation ends with {truncated:?}");
    ensure!(made.await?.is_ok(), "another client's change is refused");
    let _ = server.linux.spawn(async move |_| fd.close().await).await?;
    let content = read(&other, "book".into()).await?;
    ensure!(content == Ok(b"NEW".into()), "the next holder's file has {content:?}");
    Ok(())
}

fn reconnect(stage: &Stage, mount: &Process) {
    for server in stage.servers() {
        stage.net.heal(mount.place, server);
        stage.net.heal(server, mount.place);
    }
}

pub async fn a_commit_that_has_timed_out_is_applied_once(stage: &Stage) -> Outcome {
    let (writer, other) = tokio::join!(Process::mount(stage, "a"), Process::mount(stage, "b"));
    let begin = async |linux: Arc<Linux>| {
        let fd = linux.open("file", libc::O_RDWR | libc::O_CREAT).await?;
        fd.write(0, b"old").await.and(fd.sync().await)?;
        fd.write(0, b"OWN").await.map(|()| fd)
    };
    let fd = must(&writer, begin).await?;

    // The commit arrives, and its outcome does not.
    stage.namenodes.iter().for_each(|&namenode| stage.net.cut(namenode, writer.place));
    let syncing = writer.linux.spawn(async move |_| (fd.sync().await, fd));
    while read(&other, "file".into()).await?.as_deref() != Ok(b"OWN") {
        pause(100).await;
    }
    must(&other, |linux| put(linux, "file", 0, b"NEW")).await?;

    stage.idle(TIMEOUT).await;
    let (synced, fd) = syncing.await?;
    ensure!(synced.is_err(), "the sync has not timed out");

    stage.net.heal_all();
    must(&writer, async move |_| fd.sync().await.and(fd.close().await)).await?;
    let found = read(&other, "file".into()).await?;
    ensure!(found.as_deref() == Ok(b"NEW"), "the repeated commit has left {found:?}");
    Ok(())
}
