//! Two mounts under random programs and faults. The shipped request handlers serve a model of the [kernel].
//!
//! The oracle is the promise of `docs/reference/mount-failures.md`: what a call has acknowledged is stored, unless a session expires or room
//! runs out. Then programs get errors, never other bytes. Unlike in other scenarios, the seed chooses all calls and faults.

mod calls;
mod delegated_files;
mod kernel;
mod late_chain;
mod long_outage;
mod owner;
mod page_cache;
mod process;
mod program;
mod returns;
mod revocations;
mod shared;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_engine::{control, fs};
use futures::future::try_join_all;
use tokio::sync::oneshot::Receiver;

pub use self::delegated_files::{
    an_idle_reader_recalls_a_file_only_at_a_lock, appends_of_an_expired_session_overwrite_nothing,
    appends_to_a_delegated_file_are_stored_once, direct_writes_to_a_delegated_file_reach_the_next_open,
};
use self::kernel::{Linux, Sys};
pub use self::late_chain::a_chunk_that_is_sealed_before_its_chain_opens_takes_no_bytes;
pub use self::long_outage::{
    a_mount_gets_errors_after_the_end_of_its_session, a_mount_loses_nothing_in_a_long_outage,
};
use self::owner::Owner;
use self::process::Process;
use self::program::{Flags, Program};
pub use self::returns::{
    failed_calls_have_no_effect_after_a_return, killed_calls_have_no_effect_after_a_return,
    long_programs_keep_the_rule_of_a_return, nobody_builds_on_what_a_session_has_lost,
    short_programs_keep_the_rule_of_a_return,
};
pub use self::revocations::{
    a_commit_that_has_timed_out_is_applied_once,
    a_cut_off_mount_loses_only_the_names_from_its_first_conflict_on,
    a_cut_off_mount_loses_only_what_a_taken_lock_covers,
    a_file_server_truncates_nothing_under_a_lock_that_is_taken_meanwhile,
    the_first_mount_back_takes_no_lock_from_the_others,
};
use super::actor::Actor;
use super::{Outcome, pause};
use crate::client::{at, ordinary_user, root};
use crate::cluster::stage::Stage;
use crate::event;
use crate::nodes::namenode::LEASE_MS;
use crate::random::Random;

/// The directories of the owners, who alternate between the mounts.
const HOMES: [&str; 4] = ["a0", "b0", "a1", "b1"];
/// Time after which the session of a silent mount is revocable.
const EXPIRY_MS: u64 = 2 * LEASE_MS;

pub async fn programs_notice_no_crash_of_their_mount(stage: &Stage) -> Outcome {
    let mut world = World::new(stage).await?;
    let programs = world.start_programs();
    for _ in 0..5 {
        let mount = world.next_victim().await;
        world.replace_process(mount).await;
    }
    world.verify(programs).await
}

pub async fn programs_get_no_other_bytes_after_an_expiry(stage: &Stage) -> Outcome {
    let mut world = World::new(stage).await?;
    let programs = world.start_programs();
    for round in 0..2 {
        let mount = world.next_victim().await;
        world.expire(mount, round).await?;
        world.next_victim().await;
        world.replace_process(mount).await;
    }
    world.verify(programs).await
}

pub async fn programs_get_no_other_bytes_without_room(stage: &Stage) -> Outcome {
    let (mut world, administrator) = (World::new(stage).await?, Actor::new(stage).await?);
    let programs = world.start_programs();
    world.flags.iter().for_each(|flags| flags.may_fail.store(true, Ordering::Relaxed));
    for round in 0..5 {
        let (home, bytes) = (*world.random.pick(&HOMES), world.random.below(40_000));
        let capacity = if (1..4).contains(&round) { world.random.below(200 << 10) } else { 1 << 40 };
        event!("fault: a quota of {bytes} bytes on {home}, and disks of {capacity}");
        stage.disks.iter().for_each(|(_, disk)| disk.limit("/data", capacity));
        let quota = fs::SetQuota { at: Some(at(home)), max_bytes: Some(bytes), ..Default::default() };
        administrator.set_quota(&root(), quota).await?;
        let mount = world.next_victim().await;
        let mut replaced = std::pin::pin!(world.replace_process(mount));
        // A replay waits for space, also beyond the grace period of its chunks.
        tokio::select! {
            biased;
            () = &mut replaced => {}
            () = pause(3 * crate::nodes::namenode::GRACE_MS) => {
                stage.disks.iter().for_each(|(_, disk)| disk.limit("/data", 1 << 40));
                replaced.await;
            }
        }
    }
    world.verify(programs).await
}

pub async fn pages_outlast_the_empty_session_of_a_successor(stage: &Stage) -> Outcome {
    let first = Process::mount(stage, "a").await;
    must(&first, |linux| put(linux, "mapped", libc::O_CREAT, b"OLD")).await?;
    let store = async move |linux: Arc<Linux>| {
        let fd = linux.open("mapped", libc::O_RDWR).await?;
        fd.store(0, b"NEW").await.map(|()| fd)
    };
    let fd = must(&first, store).await?;
    ensure!(first.leave().await, "the mount does not restart");
    let other = Actor::new(stage).await?;
    first.begin_takeover(&other).await?;
    other.close().await?;
    must(&*first.successor(stage).await, async move |_| fd.sync().await.and(fd.close().await)).await?;
    let found =
        must(&*Process::mount(stage, "b").await, async |linux| linux.read_file("mapped").await).await?;
    ensure!(found == b"NEW", "the file has {}", String::from_utf8_lossy(&found));
    Ok(())
}

pub async fn pages_under_a_lock_outlast_an_outage(stage: &Stage) -> Outcome {
    let (mount, servers) = (Process::mount(stage, "a").await, stage.servers());
    must(&mount, |linux| put(linux, "mapped", libc::O_CREAT, b"OLD")).await?;
    let store = async move |linux: Arc<Linux>| {
        let fd = linux.open("mapped", libc::O_RDWR).await?;
        fd.lock(libc::F_WRLCK).await?;
        fd.store(0, b"NEW").await.map(|()| fd)
    };
    let fd = must(&mount, store).await?;
    // Without a leader, no session expires.
    (1..servers.len()).for_each(|at| stage.separate(servers[at], &servers[..at]));
    pause(EXPIRY_MS).await;
    let synced = mount.linux.spawn(async move |_| (fd.sync().await, fd));
    tokio::time::sleep(2 * process::TIMEOUT + Duration::from_secs(2)).await;
    servers.iter().for_each(|&from| servers.iter().for_each(|&to| stage.net.heal(from, to)));
    let (_, fd) = synced.await?;
    must(&mount, async move |_| fd.sync().await.and(fd.close().await)).await?;
    let found =
        must(&*Process::mount(stage, "b").await, async |linux| linux.read_file("mapped").await).await?;
    ensure!(found == b"NEW", "the file has {}", String::from_utf8_lossy(&found));
    Ok(())
}

struct World<'a> {
    stage: &'a Stage,
    random: Random,
    mounts: [Arc<Process>; 2],
    flags: [Arc<Flags>; 2],
}

/// The results of the programs.
struct Programs {
    owners: [Receiver<Outcome<Owner>>; 4],
    turns: [Receiver<Outcome>; 2],
    appends: [Receiver<Outcome<Vec<u32>>>; 2],
}

/// Makes calls that have to succeed.
async fn must<T: Send + 'static, F>(mount: &Process, calls: impl FnOnce(Arc<Linux>) -> F) -> Outcome<T>
where
    F: Future<Output = Sys<T>> + Send + 'static,
{
    Ok(mount.linux.spawn(calls).await?.map_err(io::Error::from_raw_os_error)?)
}

/// Writes the beginning of a file, and closes it.
async fn put(linux: Arc<Linux>, path: &str, flags: i32, content: &[u8]) -> Sys {
    let fd = linux.open(path, libc::O_WRONLY | flags).await?;
    fd.write(0, content).await.and(fd.close().await)
}

/// Ends the sessions of a silent mount as an administrator.
async fn end_sessions(stage: &Stage, mount: &Process) -> Outcome {
    let administrator = Actor::new(stage).await?;
    let mut sessions = administrator.all_sessions().await?;
    sessions.retain(|it| it.client == process::session_name(mount.name));
    for fs::SessionInfo { session, .. } in sessions {
        let request = control::EndSessionRequest { session, ..Default::default() };
        while administrator.end_session(request).await?.is_some() {
            pause(50).await;
        }
    }
    Ok(administrator.close().await?)
}

impl World<'_> {
    async fn new(stage: &Stage) -> Outcome<World<'_>> {
        let mounts: [_; 2] = tokio::join!(Process::mount(stage, "a"), Process::mount(stage, "b")).into();
        for (home, mount) in HOMES.into_iter().zip(mounts.iter().cycle()) {
            must(mount, async move |linux| linux.mkdir(home).await).await?;
        }
        must(&mounts[0], |linux| put(linux, shared::TURNS, libc::O_CREAT, &[0; 2])).await?;
        must(&mounts[1], |linux| put(linux, shared::LOG, libc::O_CREAT, &[0; 4])).await?;
        Ok(World { stage, random: Random::new(stage.seed, "mounts"), mounts, flags: Default::default() })
    }

    fn start<F>(&mut self, mount: usize, program: impl FnOnce(Program) -> F) -> Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (flags, random) = (self.flags[mount].clone(), Random::new(self.random.any(), "program"));
        self.mounts[mount].linux.spawn(|linux| program(Program { linux, flags, random }))
    }

    fn start_programs(&mut self) -> Programs {
        let counts = shared::Counts::new([0..=0, 0..=0].into());
        Programs {
            owners: std::array::from_fn(|at| {
                self.start(at % 2, |program| Owner::run(program, HOMES[at].into()))
            }),
            turns: [0, 1].map(|at| self.start(at, |program| shared::take_turns(program, at, counts.clone()))),
            appends: [0, 1].map(|at| self.start(at, |program| shared::append(program, at as u32 * 10_000))),
        }
    }

    /// Lets the programs work, and picks a mount.
    async fn next_victim(&mut self) -> usize {
        pause(self.random.between(200, 900)).await;
        self.random.below(2) as usize
    }

    /// Restarts a mount's process or kills it, and perhaps its successor during the replay.
    async fn replace_process(&mut self, mount: usize) {
        let process = &mut self.mounts[mount];
        match self.random.below(5) {
            0 if !process.leave().await => return,
            0 | 1 => {}
            _ => process.kill_after(self.random.below(20)).await,
        }
        *process = process.successor(self.stage).await;
        if self.random.chance(30) {
            pause(self.random.between(30, 700)).await;
            *process = process.successor(self.stage).await;
        }
        process.until_serving().await;
    }

    /// Silences a mount and ends its session. It has a dirty page then, which must not undo the other mount's write.
    async fn expire(&mut self, mount: usize, round: usize) -> Outcome {
        let (stage, path) = (self.stage, ["mapped0", "mapped1"][round]);
        let (sleeper, other) = (self.mounts[mount].clone(), self.mounts[1 - mount].clone());
        must(&other, |linux| put(linux, path, libc::O_CREAT, b"OLD")).await?;
        let store = async move |linux: Arc<Linux>| {
            // As a program without locks: an unlock would store the page, and a lost lock would refuse it.
            let fd = linux.open_as(ordinary_user().uid, path, libc::O_RDWR).await?;
            fd.store(0, b"A").await.map(|()| fd)
        };
        let fd = must(&sleeper, store).await?;
        self.flags[mount].may_fail.store(true, Ordering::Relaxed);
        event!("fault: the session of {} expires", sleeper.name);
        let is_killed = round > 0 && self.random.chance(50);
        match self.random.chance(50) {
            _ if is_killed => sleeper.kill(),
            true => stage.freeze(sleeper.place, Duration::from_millis(EXPIRY_MS)),
            false => {}
        }
        stage.separate(sleeper.place, &stage.servers());
        self.flags[1 - mount].is_idle.store(true, Ordering::Relaxed);
        pause(EXPIRY_MS).await;
        end_sessions(stage, &sleeper).await?;
        self.flags[1 - mount].is_idle.store(false, Ordering::Relaxed);
        must(&other, |linux| put(linux, path, 0, b"NEW")).await?;
        if is_killed {
            self.mounts[mount] = sleeper.successor(stage).await;
        } else {
            for server in stage.servers() {
                stage.net.heal(sleeper.place, server);
                stage.net.heal(server, sleeper.place);
            }
        }
        pause(self.random.below(300)).await;
        let synced = sleeper.linux.spawn(async move |_| fd.sync().await.and(fd.close().await)).await?;
        let found = must(&other, async move |linux| linux.read_file(path).await).await?;
        ensure!(found == b"NEW", "a page of an expired session has left {}", String::from_utf8_lossy(&found));
        ensure!(synced.is_err(), "the loss of a page is not reported");
        Ok(())
    }

    /// Ends the programs, and reads on a new mount what they have stored.
    async fn verify(mut self, Programs { owners, turns, appends }: Programs) -> Outcome {
        self.next_victim().await;
        self.flags.iter().for_each(|flags| flags.is_over.store(true, Ordering::Relaxed));
        let (owners, closed, _) = tokio::try_join!(results(owners), results(appends), results(turns))?;
        (self.mounts[0], self.flags[0]) = (Process::mount(self.stage, "c").await, Arc::default());
        let mut checks = vec![self.start(0, |witness| shared::verify_log(witness, closed.concat()))];
        checks.extend(owners.into_iter().map(|owner| self.start(0, |witness| owner.verify(witness))));
        results(checks).await.map(drop)
    }
}

async fn results<T>(programs: impl IntoIterator<Item = Receiver<Outcome<T>>>) -> Outcome<Vec<T>> {
    async fn result<T>(program: Receiver<Outcome<T>>) -> Outcome<T> {
        program.await?
    }
    try_join_all(Vec::from_iter(programs.into_iter().map(result))).await
}
