//! The mount's process as one of several in a row: it takes over from a predecessor, and leaves to a successor.
//!
//! A *keeper* has the mount's files between two processes: systemd, or a process of this program. For a restart on request,
//! the process replaces its program, and needs none.

use std::env;
use std::ffi::OsString;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_cli::client;
use cairn_engine::{Cluster, ErrorCode};
use cairn_fuse::{Inheritance, KEPT_FILES, MountHandle, MountOptions};
use cairn_host::sd_notify::{self, Stored};
use serde::{Deserialize, Serialize};

use super::ending::stop_signals;
use super::startup_files::OwnMount;

/// Environment variable with the real path of the mount point: a relative one may lead elsewhere by now.
const MOUNT_POINT: &str = "CAIRN_MOUNT_POINT";
/// Exit code of a process that has left its mount to the keeper (`EX_TEMPFAIL`), which is to start the next one.
const LEFT: i32 = 75;
/// Environment variable with the [`Terms`] of a mount: the process only checks that it could take it over.
const TRIAL: &str = "CAIRN_MOUNT_TRIAL";
/// What such a process prints. A mount of version 0.6.0 refuses a successor without these lines.
const CAPABILITIES: &str = "capability: SETXATTR_EXT\ncapability: EXPLICIT_INVAL_DATA";
/// Time after which a restart is given up: before its command is, so that none happens after it was refused.
const RESTART_TIMEOUT: Duration = Duration::from_secs(50);
/// Delay before the cluster is asked again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the command that runs `program` as this process was run. `mount_point`: no process may serve it just now.
pub fn same_command(program: &Path, mount_point: &Path) -> Command {
    let (mut command, mut arguments) = (Command::new(program), env::args_os());
    command.arg0(arguments.next().unwrap_or_else(|| OsString::from("cairn"))).args(arguments);
    command.env(MOUNT_POINT, mount_point);
    OwnMount::at(mount_point).keep_outside(&mut command);
    command
}

/// Returns the mount point, if a keeper or a predecessor has started this process.
pub fn known_mount_point() -> Option<PathBuf> {
    env::var_os(MOUNT_POINT).map(PathBuf::from)
}

/// Returns the mount that this process is to take over. `supervised` is its mount point under a supervisor.
pub fn own_mount(supervised: Option<&Path>) -> OwnMount {
    known_mount_point().as_deref().or(supervised).map(OwnMount::at).unwrap_or_default()
}

/// Returns the mount that a predecessor has left to this process, if there is one that can go on.
pub fn inheritance() -> Result<Option<Inheritance>> {
    let passed = sd_notify::take_passed();
    // The keeper gives up the device first. A new mount would undo the unmount.
    if KEPT_FILES.map(|name| passed.contains_key(name)) == [false, true] {
        release_keeper();
        bail!("mount not resumed: its process was killed as the mount began or ended");
    }
    Ok(Inheritance::of(passed).unwrap_or_else(|error| {
        tracing::error!(
            "mount not resumed: {error}; it is mounted anew, and programs have to open their files again"
        );
        // The kernel then ends the old mount.
        release_keeper();
        None
    }))
}

/// Goes on with an inherited mount. Its programs wait for as long as the cluster does not answer.
pub async fn resume(
    inheritance: Inheritance,
    config: cairn_engine::Config,
    options: MountOptions,
) -> Result<(Cluster, MountHandle)> {
    let cluster = until_answered(&inheritance, || Cluster::connect(config.clone())).await?;
    let claim = until_answered(&inheritance, || inheritance.claim(&cluster)).await?;
    let mounted = inheritance.resume(cluster.clone(), options, claim)?;
    Ok((cluster, mounted))
}

async fn until_answered<T, F>(inheritance: &Inheritance, call: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = cairn_engine::Result<T>>,
{
    let unmounted = || async {
        while !inheritance.is_unmounted() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        // If the cluster answers, the session of the predecessor is still ended.
        tokio::time::sleep(RETRY_DELAY).await;
    };
    loop {
        let error = tokio::select! {
            answer = call() => match answer {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            },
            () = unmounted() => {
                release_keeper();
                bail!("mount not resumed: it has been unmounted");
            }
        };
        if matches!(error.code, ErrorCode::WrongCluster | ErrorCode::NotPermitted | ErrorCode::Invalid) {
            bail!("mount not resumed: {error}");
        }
        tracing::warn!(%error, "mount not resumed yet: its programs wait; see `cairn status`, or give up with `umount -f`");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Gives the keeper the files of a new mount.
pub fn engage_keeper(mounted: &MountHandle) {
    // The ledger first: a keeper that had only the device would keep a mount that nobody can resume.
    let store =
        |files: Stored| files.iter().rev().try_for_each(|(name, file)| sd_notify::store(name, file.as_fd()));
    if let Err(error) = mounted.kept_files().and_then(store) {
        tracing::warn!(%error, "no supervising process answers: the mount ends with this process");
    }
}

/// Tells the keeper that the mount ends with this process.
pub fn release_keeper() {
    KEPT_FILES.into_iter().for_each(sd_notify::unstore);
}

/// Ends this process, and leaves the mount with its keeper.
pub async fn leave_to_keeper(mounted: &MountHandle) -> ! {
    loop {
        match mounted.leave().await {
            Ok(_leaving) => {
                tracing::info!("mount left to the next process");
                std::process::exit(LEFT);
            }
            Err(error) => {
                tracing::warn!(%error, "mount not left to the next process yet; it goes on, and tries again")
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Replaces the program of this process, which goes on with the mount. Returns only why it has not; the mount is as before.
pub async fn replace_program(mounted: &MountHandle, terms: &Terms, program: &Path) -> anyhow::Error {
    let replace = async {
        OwnMount::at(mounted.mount_point()).locate(program)?;
        let mut trial = same_command(program, mounted.mount_point());
        terms.try_with(&mut trial)?.env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
        sd_notify::pass(&mut trial, &Stored::new())?;
        let shown = || format!("running {}", program.display());
        let tried =
            tokio::process::Command::from(trial).kill_on_drop(true).output().await.with_context(shown)?;
        if !tried.status.success() {
            let said = String::from_utf8_lossy(&[tried.stderr, tried.stdout].concat()).into_owned();
            bail!(
                "{} could not go on with it: {}",
                program.display(),
                said.trim().lines().last().unwrap_or_default()
            );
        }
        let mut successor = same_command(program, mounted.mount_point());
        let leaving = mounted.leave().await?;
        sd_notify::pass(&mut successor, &leaving.files()?)?;
        tracing::info!(program = %program.display(), "mount restarts");
        stop_signals().thread_block()?;
        let failure = successor.exec();
        stop_signals().thread_unblock()?;
        Err::<!, _>(anyhow!(failure).context(shown()))
    };
    match tokio::time::timeout(RESTART_TIMEOUT, replace).await {
        Ok(Err(error)) => error,
        Err(_) => anyhow!("the cluster has not taken all writes in time; see `cairn status`"),
    }
}

/// What a successor has to go on with.
#[derive(Serialize, Deserialize)]
pub struct Terms {
    /// The cluster that is mounted.
    pub cluster_id: String,
    /// The holder of the certificate, to whom the session belongs; `None`: there is none.
    pub owner: Option<String>,
    /// Whether the kernel lets other users in.
    pub allow_other: bool,
}

impl Terms {
    /// Has the command of a mount only check that it could go on with these terms.
    pub fn try_with<'a>(&self, command: &'a mut Command) -> Result<&'a mut Command> {
        Ok(command.env(TRIAL, serde_json::to_string(self)?))
    }
}

/// Returns the holder of the client's certificate.
pub fn owner(config: &cairn_engine::Config) -> Option<String> {
    config.machine.tls.as_ref().map(|tls| tls.own().to_string())
}

/// Returns the terms of a mount, if this process is only to check that it could take it over.
pub fn trial() -> Result<Option<Terms>> {
    env::var(TRIAL).ok().map(|terms| serde_json::from_str(&terms).context(TRIAL)).transpose()
}

/// Fails unless the configuration leads to the same cluster as the same user, and that accepts this client.
pub async fn try_out(config: cairn_engine::Config, terms: &Terms) -> Result<()> {
    if owner(&config) != terms.owner {
        bail!(
            "the configuration names the certificate of another user now, who cannot have the mount's locks"
        );
    }
    let cluster = client::connect_with(config).await?;
    if cluster.cluster_id() != terms.cluster_id {
        bail!("the configuration names another cluster now");
    }
    cluster.open_session().await?;
    cluster.close().await?;
    cairn_cli::output::print_line(CAPABILITIES)?;
    Ok(())
}
