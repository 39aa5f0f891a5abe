//! `cairn share guard`: the process that holds the lock of an NFS server's [name](super::server_name), and ends the server
//! when another machine has taken over.
//!
//! The server cannot hold the lock itself: it would not notice a loss, and a lock covers all files that its holder has open.

use std::fs::{File, TryLockError};
use std::io::{self, Read};
use std::process::{self, ChildStdin, Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cairn_cli::output::print_line;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::getppid;
use tokio::signal::unix::{SignalKind, signal};

use super::args::Place;
use super::server::{Protocol, Server};
use super::server_name::{LOCK_TIMEOUT, ServerName};

/// Time between two checks for a takeover.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The lock is confirmed less often, because that is a mutation.
const CHECKS_PER_LOCK: u32 = 10;

/// Starts the guard of this process, and waits until it has the lock. It holds it until the returned pipe is closed.
///
/// `None`: the guard has failed, and has printed why.
pub fn start(server: &Server) -> Result<Option<ChildStdin>> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program")?);
    command.args(["share", "guard", "--dir"]).arg(server.top());
    let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut guard = spawned.context("cannot start the guard of the NFS server")?;

    if guard.stdout.as_mut().is_some_and(|output| output.read_exact(&mut [0]).is_ok()) {
        return Ok(guard.stdin.take());
    }

    // `wait` would close the pipe, and the guard might end before it has printed its error.
    let _pipe = guard.stdin.take();
    guard.wait().context("cannot wait for the guard of the NFS server")?;
    Ok(None)
}

/// Guards the parent process. Returns only with an error.
pub fn guard(place: Place) -> Result<u8> {
    let parent = getppid();
    follow_parent()?;

    let server = Server::new(&place.dir, Protocol::Nfs)?;
    let table = server.table()?.context("nothing is shared; run `cairn share nfs PATH` first")?;
    let name = ServerName::open(&server, &table)?;
    let lock = name.acquire(LOCK_TIMEOUT)?;
    print_line("")?;

    let Err(cause) = watch(&name, lock);

    // An orderly end could touch the successor's records. The parent of a guard that was started by hand is a shell.
    if getppid() == parent && server.pid() == Some(parent) {
        kill(parent, Signal::SIGKILL).context("cannot end the NFS server")?;
    }
    Err(cause.context("the NFS server is ended"))
}

/// Has this process end with its parent, and not before: systemd and terminals signal both at once.
fn follow_parent() -> Result<()> {
    for kind in [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()] {
        // The handler stays.
        drop(signal(kind).context("cannot handle signals")?);
    }

    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(0)
    });
    Ok(())
}

/// Returns when the server must end. During an outage, the calls wait.
fn watch(name: &ServerName, mut lock: File) -> Result<!> {
    loop {
        for _ in 0..CHECKS_PER_LOCK {
            thread::sleep(CHECK_INTERVAL);
            name.check_machine()?;
        }

        match lock.try_lock() {
            Ok(()) => {}
            // The mount's session has ended. That alone is no reason to restart the server.
            Err(TryLockError::Error(error)) if error.raw_os_error() == Some(Errno::EIO as i32) => {
                drop(lock);
                lock = name.acquire(LOCK_TIMEOUT)?;
            }
            Err(error) => {
                bail!("cannot keep the lock of its name: {error}; repeat a `cairn share nfs` command")
            }
        }
    }
}
