//! Unmounting: `cairn umount`, and what umount(8) calls as `umount.cairn` or `umount.fuse.cairn`.
//!
//! umount(2) does not wait for a FUSE server, so data written last could be lost after it has returned. Here
//! the mount's process first commits everything; if it cannot, the mount stays. After the unmount, this waits
//! for the process to end.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cairn_cli::{exit, systemd};
use cairn_fuse::Unmounting;
use cairn_host::mountinfo::{self, MountRecord};
use clap::Args;

use super::control::{MountProcess, NoAnswer};

/// Default time for a mount to commit written data. systemd gives umount(8) 90 s.
pub const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a lazy or forced unmount, which proceeds in any case.
const LAZY_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a mount to end after a commit. It does not end while another mount namespace has it, too.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `cairn umount`.
#[derive(Args)]
pub struct Umount {
    /// Mount point
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Detach the mount now, and stop it when it is no longer in use
    #[arg(short, long)]
    lazy: bool,
    /// Unmount even if the cluster is unreachable; pending calls fail, and recent writes may be lost
    #[arg(short, long)]
    force: bool,
    /// Also undo `cairn mount --permanent`: remove the unit, and let the directory be changed again
    #[arg(long)]
    permanent: bool,
    /// Timeout for committing written data [default: 60]
    #[arg(long, value_name = "SECONDS", value_parser = cairn_cli::timeouts::seconds)]
    timeout: Option<Duration>,
}

/// Unmounts the directory.
pub async fn run(args: Umount) -> Result<u8> {
    let how = Unmounting { lazy: args.lazy, force: args.force };
    let unmounted = unmount(&args.dir, how, args.timeout);
    if args.permanent {
        super::permanent::remove(&args.dir, unmounted).await?;
    } else {
        unmounted.await?;
    }
    Ok(0)
}

/// Unmounts `dir` and returns when all written data is committed and the mount's process has ended.
///
/// A lazy or forced unmount proceeds in any case, and does not wait for long.
pub async fn unmount(dir: &Path, how: Unmounting, limit: Option<Duration>) -> Result<()> {
    let shown = dir.display();
    let failed = || format!("cannot unmount {shown}");
    let path = cairn_fuse::real_path(dir).with_context(failed)?;
    let Some(mount) = mountinfo::mounted_at(&path).filter(MountRecord::is_ours) else {
        return detach(path, how).await.with_context(failed);
    };
    let Some(mut process) = MountProcess::of(&mount).await else {
        return without_process(path, how).await.with_context(failed);
    };

    // The process closes the connections of other users, which would look like its end.
    let caller = nix::unistd::geteuid().as_raw();
    if caller != 0 && caller != process.uid {
        if mount.owner() == Some(caller) {
            return without_process(path, how).await.with_context(failed);
        }
        bail!("cannot unmount {shown}: not permitted; only root and the user who mounted it may");
    }

    let unconditional = how.lazy || how.force;
    let limit = limit.unwrap_or(if unconditional { LAZY_COMMIT_TIMEOUT } else { COMMIT_TIMEOUT });
    let committed = process.commit(limit).await;
    if let Err(cause @ (NoAnswer::Late | NoAnswer::Failed(_))) = &committed
        && !unconditional
    {
        bail!(
            "{shown}: still mounted: what was written last is not in the cluster yet: {cause}; try again when `cairn status` \
             answers, or give it up with --force"
        );
    }
    let others = mountinfo::others_of(&mount);
    let detached = detach(path, how).await.with_context(failed);
    // The mount's process reports a loss once, so it is passed on whether the unmount succeeds or not.
    if let Err(cause @ (NoAnswer::Gone | NoAnswer::Lost(_))) = &committed {
        detached.with_context(|| format!("some of what was written is lost: {cause}"))?;
        bail!("{}: unmounted, but some of what was written is lost: {cause}", dir.display());
    }
    detached?;
    // If it is mounted in a second place, the process goes on. A new mount may have got the same device number.
    if mountinfo::others_of(&mount).iter().any(|other| others.contains(other)) {
        return Ok(());
    }
    match committed {
        Ok(()) if how.lazy => Ok(()),
        Ok(()) => until_ended(dir, &mut process).await,
        Err(cause) => {
            let pid = process.pid.map(|pid| format!(" {pid}")).unwrap_or_default();
            exit::print_stderr(format_args!(
                "cairn: umount: {shown}: unmounted, but what was written last is not in the cluster yet: {cause}; the mount's \
                 process{pid} goes on trying for a while, and logs what is lost"
            ));
            Ok(())
        }
    }
}

/// Makes the kernel unmount, which may have to wait for the mount's process.
async fn detach(path: PathBuf, how: Unmounting) -> Result<()> {
    Ok(tokio::task::spawn_blocking(move || cairn_fuse::unmount_as(path, how))
        .await
        .context("unmounting")??)
}

/// Unmounts a directory whose process cannot be reached.
async fn without_process(path: PathBuf, how: Unmounting) -> Result<()> {
    let shown = path.display().to_string();
    let looked_at = path.clone();
    let dead = tokio::task::spawn_blocking(move || cairn_fuse::is_dead_soon(&looked_at)).await?;
    detach(path, how).await.with_context(|| match dead {
        true => "its process has ended",
        false => {
            "no process answers for it, as while a restarted mount waits for the cluster (--force ends that)"
        }
    })?;
    exit::print_stderr(match dead {
        // A shutdown ends the process first.
        true if systemd::is_running() && systemd::is_stopping() => {
            format!("cairn: umount: {shown}: the mount's process had ended before; its log has the result")
        }
        true => format!(
            "cairn: umount: {shown}: the mount's process had ended before; what it had not committed is lost"
        ),
        false => format!(
            "cairn: umount: {shown}: no connection to the mount's process (another network namespace, \
             or a successor that waits for the cluster): it may still be committing what was written last"
        ),
    });
    Ok(())
}

/// Waits for the process of a mount that is no longer in the table of mounts.
async fn until_ended(dir: &Path, process: &mut MountProcess) -> Result<()> {
    let cause = match process.ended(END_TIMEOUT).await {
        Ok(()) => return Ok(()),
        // Another mount namespace may keep the mount and its process. Data written here is safe all the same.
        Err(NoAnswer::Late) => match process.commit(END_TIMEOUT).await {
            Ok(()) => {
                exit::print_stderr(format_args!(
                    "cairn: umount: {}: unmounted, and all is committed; the mount's process goes on, because the mount is \
                     still used in another mount namespace",
                    dir.display()
                ));
                return Ok(());
            }
            Err(cause) => cause,
        },
        Err(cause) => cause,
    };
    bail!("{}: unmounted, but some of what was written may be lost: {}", dir.display(), cause)
}
