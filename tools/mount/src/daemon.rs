//! Serves a mount in the background: the command returns when the mount can be used.
//!
//! The program starts itself again with the same arguments. That process leaves the terminal, and is the mount's keeper: it
//! starts the process that mounts, and a successor if that one crashes. It writes the result of the mount to its standard
//! output, for which the first process waits.

use std::env;
use std::ffi::CStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_cli::exit;
use cairn_cli::role::block_on;
use cairn_cli::signals::Signals;
use cairn_cli::systemd;
use cairn_host::keeper::Keeper;
use cairn_host::sd_notify::Stored;

use super::startup_files::{self, OwnMount};
use super::{Keeping, Plan, log, succession};

/// Environment variable that is set for both processes in the background.
pub const SERVING: &str = "CAIRN_MOUNT_SERVE";
/// Its value for the one that mounts.
const KEPT: &str = "kept";
/// Environment variable that keepers set since version 0.3.0.
const KEEPER_VERSION: &str = "CAIRN_MOUNT_KEEPER";
/// The signal with which the keeper passes on that it was asked to stop. Whoever stops both processes must not seem to insist.
pub const STOP: i32 = libc::SIGUSR1;
/// Time between two of these signals.
const STOP_INTERVAL: Duration = Duration::from_secs(1);
/// Name of the keeper's process.
pub const KEEPER_NAME: &CStr = c"cairn-keeper";
/// Output of the background process when the mount can be used; any other text is the reason why not.
const MOUNTED: &str = "mounted\n";

/// Whether this is the process that a keeper has started.
pub fn is_kept() -> bool {
    env::var_os(SERVING).is_some_and(|value| value == KEPT)
}

/// Whether the keeper is of version 0.2.0, which can kill this process when systemd stops its session. A keeper outlives every
/// upgrade, and starts the latest program after a crash without a trial that could refuse it.
pub(super) fn has_outdated_keeper() -> bool {
    is_kept() && env::var_os(KEEPER_VERSION).is_none() && systemd::is_running()
}

/// Whether this is a process in the background.
pub fn is_serving() -> bool {
    env::var_os(SERVING).is_some()
}

/// Starts the background process with these arguments and `further` options, and waits for its mount.
pub fn launch(further: &[&str]) -> Result<()> {
    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_else(|| "cairn".into());
    let mut serving = Command::new(env::current_exe().context("finding this program")?)
        .arg0(name)
        .args(arguments)
        .args(further.iter().flat_map(|option| ["-o", option]))
        .env(SERVING, "1")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .context("starting the mount's process")?;
    let mut message = String::new();
    if let Some(mut output) = serving.stdout.take() {
        output.read_to_string(&mut message).context("waiting for the mount")?;
    }
    if message == MOUNTED {
        return Ok(());
    }
    let status = serving.wait().context("waiting for the mount")?;
    match message.trim() {
        "" => bail!("the mount's process ended early: {status}"),
        why => bail!("{why}"),
    }
}

/// Keeps or serves the mount, and reports on standard output when it can be used or why it cannot.
pub(super) fn serve(plan: Plan) -> u8 {
    log::start(plan.connection.log.as_deref(), plan.other_options.log_file.as_deref());
    let leave_directory = || drop(env::set_current_dir("/"));
    let ended = match is_kept() {
        true => block_on(super::serve(Plan { keeping: Keeping::InBackground, ..plan }, leave_directory)),
        false => block_on(keep(plan)),
    };
    match ended {
        Ok(()) => 0,
        Err(error) => {
            tracing::error!("{error:#}");
            // Without effect once the mount was announced, because standard output is closed then.
            let _ = writeln!(io::stdout(), "{error:#}");
            exit::FAILED
        }
    }
}

async fn keep(plan: Plan) -> Result<()> {
    // Fails only for the leader of a session, which has left its terminal already.
    let _ = nix::unistd::setsid();
    let _ = nix::sys::prctl::set_name(KEEPER_NAME);
    let (mut signals, program) = (Signals::listen()?, env::current_exe().context("finding this program")?);
    let mount_point = cairn_fuse::real_path(&plan.options.mount_point)?;
    startup_files::note_start_directory();
    // A restart may have chosen a program at another path.
    let command = move |latest: Option<&Path>| {
        let program = match latest.unwrap_or(&program) {
            // The mount covers the directory that it was started from.
            hidden if OwnMount::at(&mount_point).is_entered_by(hidden) => Path::new("/proc/self/exe"),
            program => program,
        };
        let mut command = succession::same_command(program, &mount_point);
        command.env(SERVING, KEPT).env(KEEPER_VERSION, env!("CARGO_PKG_VERSION")).stdout(Stdio::null());
        // SAFETY: it makes one system call, which may be made between `fork` and `exec`.
        unsafe { command.pre_exec(|| Ok(super::ending::stop_signals().thread_block()?)) };
        command
    };
    let keeper = Arc::new(Keeper::start(command, Stored::new()).context("starting the mount's process")?);
    let stopped = Arc::clone(&keeper);
    cairn_host::spawn(async move {
        signals.recv().await;
        // A process that crashes or restarts just then takes the signal with it, and still needs its successor.
        stopped.signal(STOP);
        while tokio::time::timeout(STOP_INTERVAL, signals.insisted()).await.is_err() {
            stopped.stop(STOP);
        }
        // At a shutdown, signals come from several senders, and the mount's process has to commit.
        let may_be_shutdown = || systemd::is_running() && systemd::ask_if_stopping() != Some(false);
        if !tokio::task::spawn_blocking(may_be_shutdown).await.unwrap_or(true) {
            // Two different signals, which cannot merge. The process then commits, or names the files that it cannot.
            stopped.stop(libc::SIGTERM);
            stopped.stop(libc::SIGINT);
            tokio::time::sleep(2 * super::ending::LAST_COMMIT_TIMEOUT).await;
            stopped.stop(libc::SIGKILL);
        }
    });
    let keep = move || {
        keeper.wait_until_ready(None).map_err(|status| anyhow!(status))?;
        announce();
        // The mount's process has logged how it ended.
        keeper.wait(None);
        Ok(())
    };
    tokio::task::spawn_blocking(keep).await.context("keeping the mount")?
}

/// Reports that the mount can be used, and releases the output and the directory of the calling process.
fn announce() {
    let mut output = io::stdout();
    let _ = output.write_all(MOUNTED.as_bytes()).and_then(|()| output.flush());
    if let Ok(null) = File::options().write(true).open("/dev/null")
        && let Err(error) = nix::unistd::dup2_stdout(null)
    {
        tracing::warn!(%error, "cannot close standard output");
    }
    let _ = env::set_current_dir("/");
}
