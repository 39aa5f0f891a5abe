//! `cairn mount --restart`: the processes of mounts go on with this program, and the programs that use them only wait.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, bail};
use cairn_cli::exit;
use cairn_cli::output::print_line;
use cairn_host::mountinfo::{self, MountRecord};
use tokio::time::{Instant, sleep};

use super::control::{MountProcess, NoAnswer};

/// Time for a process to commit what is written, and again for its successor to serve.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two searches for the successor.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Restarts the mount on `dir`, or else all mounts that an earlier file at the place of this program serves.
pub async fn run(dir: Option<&Path>) -> Result<u8> {
    let program = env::current_exe().context("finding this program")?;
    if let Some(dir) = dir {
        let shown = dir.display();
        let Some(mount) = mountinfo::mounted_at(&cairn_fuse::real_path(dir)?).filter(MountRecord::is_ours)
        else {
            bail!("{shown}: no cluster is mounted there");
        };
        let Some(process) = MountProcess::of(&mount).await else {
            bail!(
                "{shown}: not restarted: no process answers; it has ended, still waits for the cluster, or runs in another network namespace"
            );
        };
        restart(&mount, process, &program).await?;
        return Ok(0);
    }
    let (mut code, mut seen) = (0, BTreeSet::new());
    for mount in
        mountinfo::mounts().into_iter().filter(|mount| mount.is_ours() && seen.insert(mount.device.clone()))
    {
        let Some(process) = MountProcess::of(&mount).await else { continue };
        if process.pid.and_then(program_of).as_ref() != Some(&program) {
            continue;
        }
        match restart(&mount, process, &program).await {
            Ok(()) => print_line(format!("restarted {}", mount.mount_point.display()))?,
            Err(error) => {
                exit::print_stderr(format_args!("cairn mount: {error:#}"));
                code = exit::FAILED;
            }
        }
    }
    Ok(code)
}

async fn restart(mount: &MountRecord, mut process: MountProcess, program: &Path) -> Result<()> {
    let shown = mount.mount_point.display();
    let Some(text) = program.to_str().filter(|text| !text.contains('\n')) else {
        bail!("{shown}: not restarted: the path of this program is not one line of text");
    };
    // The end of the connection is to mean that the program is replaced.
    if process.options(TIMEOUT).await == Err(NoAnswer::Gone) {
        bail!("{shown}: not restarted: only root and the user who mounted it may do that");
    }
    match process.restart(text, TIMEOUT).await {
        Ok(()) => {}
        Err(NoAnswer::Late) => {
            bail!("{shown}: not restarted yet: the cluster does not answer; see `cairn status`")
        }
        Err(cause) => bail!("{shown}: not restarted: {cause}; the mount goes on as before"),
    }
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if let Some(mut successor) = MountProcess::of(mount).await
            && successor.options(TIMEOUT).await.is_ok()
        {
            return Ok(());
        }
        if !mountinfo::mounts().iter().any(|other| other.device == mount.device) {
            bail!("{shown}: unmounted during the restart");
        }
        sleep(CHECK_INTERVAL).await;
    }
    bail!("{shown}: the new process does not serve yet; see its log, and `cairn status`")
}

/// Returns the path that the program of a process has, or had before it was replaced.
pub(super) fn program_of(pid: i32) -> Option<PathBuf> {
    let path = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    Some(
        path.to_str()
            .and_then(|text| text.strip_suffix(" (deleted)"))
            .map_or_else(|| path.clone(), PathBuf::from),
    )
}
