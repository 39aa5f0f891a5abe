//! The keeper of a node's mounts: their processes are its children. During an upgrade a node has several keepers, and the newest
//! that is not stopping takes the mounts of the others.

mod calls;
mod checks;
mod handover;
mod staging;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use cairn_engine::{Cluster, FileSystem, User};
use cairn_host::fd_passing;
use cairn_host::keeper::Keeper;
use cairn_host::mountinfo::MountRecord;
use cairn_host::sd_notify::Stored;
use futures::future::BoxFuture;
use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;
use tokio::sync::watch;

pub(crate) use self::calls::{check, commit, prepare, stage, unstage};
pub use self::checks::Committed;
pub(crate) use self::staging::find_directory;
use self::wire::{Description, Reply, Request};
pub use self::wire::{Mount, Staging};
use crate::Readiness;
use crate::lease::MAX_NODE_NAME;

/// Interval between two looks at the other keepers and at the own mounts.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for a message that needs no work.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a request waits for an earlier one about its directory.
const TURN_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for the start of a mount's process.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// What the keeper needs of the program that mounts.
pub trait Program: Send + Sync + 'static {
    /// Returns why these options cannot be used.
    fn check_options(&self, options: &[String]) -> Result<(), String>;
    /// Returns the command that serves a mount under a keeper, with the volume's id as its source.
    fn command(&self, mount: &Mount) -> Command;
    /// Returns the holder of the certificate that this command uses, if it has one.
    fn owner(&self) -> Option<String>;
    /// Checks that this command would reach the cluster with this id, as this owner. The mount is not touched.
    fn try_out(&self, mount: &Mount, cluster_id: &str, owner: Option<&str>) -> Result<(), String>;
    /// Returns the node's name, which is the host in the names of its mounts' sessions.
    fn node(&self) -> &str;
    /// Has the process of a mount commit what was written.
    fn commit(&self, mount: MountRecord) -> BoxFuture<'static, Committed>;
    /// Commits and unmounts. After an error, the mount is still there, or else writes were lost.
    fn unmount(&self, dir: PathBuf) -> BoxFuture<'static, Result<(), String>>;
}

/// Keeps mounts until `stop` is true and none is left. `dir` is shared by the keepers of the node.
pub async fn run(
    dir: &Path,
    cluster: &Cluster,
    program: impl Program,
    readiness: &Readiness,
    stop: watch::Receiver<bool>,
) -> io::Result<()> {
    if program.node().len() > MAX_NODE_NAME || program.node().contains(' ') {
        return Err(io::Error::other(format!(
            "the node's name must have no spaces, and at most {MAX_NODE_NAME} bytes"
        )));
    }
    let failed = |error| io::Error::other(format!("cannot listen in {}: {error}", dir.display()));
    let (generation, listener) = listen(dir).map_err(failed)?;
    let mounts = Arc::new(Mounts {
        dir: dir.into(),
        generation,
        files: FileSystem::new(cluster, &User::root()),
        program: Arc::new(program),
        runtime: Handle::current(),
        stop,
        table: Mutex::default(),
        turn_ended: Condvar::new(),
    });
    let accepting = cairn_host::spawn(accept(listener, mounts.clone()));
    let readiness = readiness.clone();
    let kept = tokio::task::spawn_blocking(move || mounts.keep(&readiness)).await;
    let _ = fs::remove_file(wire::socket(dir, generation));
    accepting.abort();
    Ok(kept?)
}

/// Opens the socket of the next generation, and removes those of keepers that were killed.
fn listen(dir: &Path) -> io::Result<(u64, tokio::net::UnixListener)> {
    fs::create_dir_all(dir)?;
    let lock = File::open(dir)?;
    lock.lock()?;
    let earlier = wire::generations(dir)?;
    for socket in earlier.iter().map(|generation| wire::socket(dir, *generation)) {
        if fd_passing::connect(&socket, MESSAGE_TIMEOUT)
            .is_err_and(|error| crate::socket::is_unserved(&error))
        {
            let _ = fs::remove_file(socket);
        }
    }
    let generation = earlier.last().map_or(1, |last| last + 1);
    let listener = fd_passing::listen(&wire::socket(dir, generation))?;
    fs::set_permissions(wire::socket(dir, generation), Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    Ok((generation, tokio::net::UnixListener::from_std(listener)?))
}

async fn accept(listener: tokio::net::UnixListener, mounts: Arc<Mounts>) {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) if stream.peer_cred().is_ok_and(|peer| peer.uid() == 0) => stream,
            Ok(_) => continue,
            Err(error) => {
                tracing::warn!(%error, "connection not accepted");
                tokio::time::sleep(CHECK_INTERVAL).await;
                continue;
            }
        };
        let mounts = mounts.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = stream.into_std().and_then(|stream| mounts.answer(&stream)) {
                tracing::debug!(%error, "request not answered");
            }
        });
    }
}

struct Mounts {
    dir: PathBuf,
    generation: u64,
    files: FileSystem,
    program: Arc<dyn Program>,
    runtime: Handle,
    stop: watch::Receiver<bool>,
    table: Mutex<Table>,
    turn_ended: Condvar,
}

/// By the directory of the node.
#[derive(Default)]
struct Table {
    kept: BTreeMap<PathBuf, Kept>,
    /// Those for which somebody has a [`Turn`], and with it the mount.
    busy: BTreeSet<PathBuf>,
}

struct Kept {
    mount: Mount,
    keeper: Keeper,
}

impl Kept {
    /// Ends the process without a word, and returns its files.
    fn kill(&self) -> Stored {
        self.keeper.stop(libc::SIGKILL);
        self.keeper.wait(None);
        self.keeper.take_stored()
    }
}

/// The sole right to change what is mounted on a directory.
struct Turn<'a> {
    mounts: &'a Mounts,
    dir: PathBuf,
    kept: Option<Kept>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut table = self.mounts.table.lock();
        table.busy.remove(&self.dir);
        table.kept.extend(self.kept.take().map(|kept| (self.dir.clone(), kept)));
        self.mounts.turn_ended.notify_all();
    }
}

impl Mounts {
    fn answer(&self, stream: &UnixStream) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(MESSAGE_TIMEOUT))?;
        let reply = match wire::receive(stream)?.0 {
            Request::Describe => return wire::send(stream, &self.describe(), None),
            Request::Give(dir) => return self.give(&dir, stream),
            Request::Show(dir) => Ok(self
                .table
                .lock()
                .kept
                .get(&dir)
                .map_or(Reply::NotHere, |kept| Reply::Shown(kept.mount.clone()))),
            Request::Stage(staging) => self.stage(staging, |mounted, wanted| mounted == wanted),
            Request::Prepare(staging) => self.stage(staging, crate::arguments::can_serve),
            Request::Check(volume) => self.check(&volume),
            Request::Commit { volume, dir } => self.commit(&volume, &dir),
            Request::Unstage { volume, dir } => self.unstage(&volume, &dir),
        };
        let failed = |status: tonic::Status| Reply::Failed(status.code().into(), status.message().into());
        wire::send(stream, &reply.unwrap_or_else(failed), None)
    }

    /// Looks after the mounts and takes those of other keepers, until this one is stopped and has none.
    fn keep(&self, readiness: &Readiness) {
        let (mut is_ready, mut is_waiting, mut next_attempt) = (false, false, None);
        loop {
            self.revive();
            let own = self.describe();
            if own.is_stopping {
                // SIGKILL follows if no successor comes. Repeated, because a process that is starting ignores it.
                self.table.lock().kept.values().for_each(|kept| kept.keeper.signal(libc::SIGURG));
            }
            if own.is_stopping && own.dirs.is_empty() {
                return;
            } else if own.is_stopping && !std::mem::replace(&mut is_waiting, true) {
                tracing::info!(
                    mounts = own.dirs.len(),
                    "mounts are in use; serving them until a successor has them"
                );
            } else if !own.is_stopping && next_attempt.is_none_or(|at| Instant::now() >= at) {
                match self.take_over() {
                    Ok(true) if !std::mem::replace(&mut is_ready, true) => {
                        tracing::info!(mounts = self.describe().dirs.len(), "mounts ready");
                        readiness.set(Ok(()));
                    }
                    Ok(_) => {}
                    Err(error) => {
                        tracing::warn!(%error, "mounts not taken over; their keeper goes on, and this one tries again");
                        next_attempt = Some(Instant::now() + handover::RETRY_DELAY);
                        if !is_ready {
                            readiness.set(Err(format!("mounts not taken over: {error}")));
                        }
                    }
                }
            }
            thread::sleep(CHECK_INTERVAL);
        }
    }

    /// Forgets the mounts that have ended, and starts those again whose process was given up: their programs still wait.
    fn revive(&self) {
        let has_ended = |kept: &Kept| kept.keeper.wait(Some(Duration::ZERO)).is_some();
        let ended: Vec<PathBuf> = self
            .table
            .lock()
            .kept
            .iter()
            .filter(|(_, kept)| has_ended(kept))
            .map(|(dir, _)| dir.clone())
            .collect();
        for mut turn in ended.iter().filter_map(|dir| self.turn(dir, Duration::ZERO)) {
            if let Some(Kept { mount, keeper }) = turn.kept.take_if(|kept| has_ended(kept)) {
                turn.kept = self.resume(mount, keeper.take_stored());
            }
        }
    }

    /// Starts a process for a mount that has none, unless the mount has ended.
    fn resume(&self, mount: Mount, files: Stored) -> Option<Kept> {
        if files.is_empty() {
            return None;
        }
        self.start(mount, files)
            .inspect_err(|error| tracing::error!(%error, "mount not resumed; it is dead"))
            .ok()
    }

    fn start(&self, mount: Mount, files: Stored) -> io::Result<Kept> {
        let (program, started) = (self.program.clone(), mount.clone());
        let command = move |_: Option<&Path>| {
            let mut command = program.command(&started);
            // As in a container. A process without its keeper could be neither found nor passed on.
            let end_with_keeper = || Ok(nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?);
            // SAFETY: it makes one system call, which may be made between `fork` and `exec`.
            unsafe { command.pre_exec(end_with_keeper) };
            // Signals from a terminal are for the keeper.
            command.process_group(0);
            command
        };
        Ok(Kept { mount, keeper: Keeper::start(command, files)? })
    }

    /// Waits at most `limit` for the turn at a directory.
    fn turn(&self, dir: &Path, limit: Duration) -> Option<Turn<'_>> {
        let mut table = self.table.lock();
        self.turn_ended.wait_while_for(&mut table, |table| table.busy.contains(dir), limit);
        table.busy.insert(dir.into()).then(|| Turn {
            mounts: self,
            dir: dir.into(),
            kept: table.kept.remove(dir),
        })
    }

    fn describe(&self) -> Description {
        // Before the table: whoever gets a turn afterwards sees the stop, too.
        let is_stopping = *self.stop.borrow();
        let table = self.table.lock();
        let dirs = table.kept.keys().chain(&table.busy).cloned().collect();
        Description {
            generation: self.generation,
            is_stopping,
            cluster_id: self.files.cluster().cluster_id(),
            owner: self.program.owner(),
            dirs,
        }
    }

    /// Returns the other keepers that run, if this one has the highest rank.
    fn others_if_first(&self) -> io::Result<Option<Vec<Description>>> {
        let mut others: Vec<Description> = Vec::new();
        for generation in wire::generations(&self.dir)?.into_iter().filter(|it| *it != self.generation) {
            let asked = wire::ask(&self.dir, generation, &Request::Describe, MESSAGE_TIMEOUT);
            match asked.and_then(|stream| stream.as_ref().map(wire::receive).transpose()) {
                Ok(answer) => others.extend(answer.map(|(other, _)| other)),
                // It has ended just now.
                Err(error) if matches!(error.kind(), ConnectionReset | BrokenPipe | UnexpectedEof) => {}
                Err(error) => return Err(error),
            }
        }
        let rank = self.describe().rank();
        Ok(others.iter().all(|other| other.rank() < rank).then_some(others))
    }
}
