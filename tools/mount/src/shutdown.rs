//! Ends mounts at a shutdown. The nodes and the network stop as soon as this returns, whatever the result, so it
//! returns only when the mount's process has ended. The unit's timeout is the only limit.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use cairn_cli::exit::print_stderr;
use cairn_cli::quoting::one_line;
use cairn_cli::systemd;
use cairn_fuse::Unmounting;
use cairn_host::mountinfo::{MountRecord, mounted_at};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::adoption;
use super::control::{MountProcess, NoAnswer};
use super::{permanent, unmount};

/// The unit that stops after this machine's permanent mounts and gateways. Its stop waits for `cairn node prepare-shutdown`, and
/// the nodes wait for that.
const BARRIER: &str = "cairn-shutdown-delay.service";
/// Time for programs that are not ordered after the mount. By default, systemd kills them after 90 s.
const USERS_TIMEOUT: Duration = Duration::from_secs(100);
/// Time for the units that are not ordered after the nodes. It leaves the mounts a third of the shutdown's 15 minutes.
const UNITS_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for which the mounts of ordinary users can hold the shutdown.
const UNPRIVILEGED_TIMEOUT: Duration = Duration::from_secs(300);
/// Longer than any shutdown.
const UNLIMITED: Duration = Duration::from_secs(86_400);
/// Time between two attempts.
const INTERVAL: Duration = Duration::from_millis(500);

/// Whether systemd is about to unmount a directory that is not immutable, before [`end_all`] has waited for its users. It does
/// so for mounts with `_netdev` or `nofail`.
pub(super) async fn must_stay(dir: &Path) -> bool {
    let Some(mount) = mounted_at(dir).filter(MountRecord::is_ours) else { return false };
    let is_guarded = || mount.owner() == Some(0) && (permanent::is_in_unit() || permanent::is_in_fstab(dir));
    adoption::group_of(std::process::id() as i32).ends_with(".mount")
        && !is_guarded()
        && systemd::is_stopping()
        && [BARRIER, "cairn-shutdown.service"].into_iter().any(systemd::is_active)
        && MountProcess::of(&mount).await.is_some()
}

/// Unmounts `dir`, and waits until all that was written through the mount is committed.
pub(super) async fn unmount(dir: &Path, how: Unmounting) -> Result<()> {
    let dir = &cairn_fuse::real_path(dir)?;
    let Some(mount) = mounted_at(dir).filter(MountRecord::is_ours) else {
        return unmount::unmount(dir, how, None).await;
    };
    let Some(mut process) = MountProcess::of(&mount).await else {
        return unmount::unmount(dir, how, None).await;
    };
    let (began, mut printed) = (Instant::now(), String::new());
    let is_mounted = || mounted_at(dir).is_some_and(|now| now.device == mount.device);
    while began.elapsed() < USERS_TIMEOUT {
        if is_mounted()
            && let Err(error) = unmount::unmount(dir, how, None).await
            && printed != format!("{error:#}")
        {
            printed = format!("{error:#}");
            print_stderr(format_args!("umount.cairn: {printed}; the shutdown waits"));
        }
        match process.ended(INTERVAL).await {
            Ok(()) => break,
            Err(NoAnswer::Late) => {}
            // A successor may have taken the mount over.
            Err(NoAnswer::Gone) if is_mounted() => return Box::pin(unmount(dir, how)).await,
            Err(cause) => bail!("{}: some of what was written may be lost: {cause}", dir.display()),
        }
    }
    // The remaining users must get errors: what they wrote after the nodes' stop would be lost without one.
    let ended = end(&mut process).await;
    if is_mounted() {
        cairn_fuse::unmount(dir, true)?;
    }
    ended.or_else(|cause| bail!("{}: some of what was written may be lost: {cause}", dir.display()))
}

/// Ends the process of a mount, and waits until it has committed.
async fn end(process: &mut MountProcess) -> Result<(), NoAnswer> {
    match process.release(UNLIMITED).await {
        // Waiting for the end of a process that refuses would only hold up the shutdown.
        refused @ Err(NoAnswer::Failed(_)) => process.commit(UNLIMITED).await.and(refused),
        lost @ Err(NoAnswer::Lost(_)) => lost,
        _ => process.ended(UNLIMITED).await,
    }
}

/// Tells all mounts of the shutdown, and ends those that are left when the barrier is the only unit that is stopping. systemd
/// would unmount them only after the nodes. The wait for the other units also covers clients that cannot be seen from here.
pub async fn end_all() {
    let (mut known, mut of_root, mut of_others) = (BTreeSet::new(), JoinSet::new(), JoinSet::new());
    let released = watch::Sender::new(None::<Instant>);
    let (mut barrier_reached, mut quiet_checks) = (None, 0);
    loop {
        // Before the search, which finds the successor of a process that has ended.
        while of_root.try_join_next().or_else(|| of_others.try_join_next()).is_some() {}
        for process in MountProcess::all(&mut known).await {
            let tasks = if process.uid == 0 { &mut of_root } else { &mut of_others };
            tasks.spawn(supervise(process, released.subscribe()));
        }
        let released_at = *released.borrow();
        if let Some(since) = released_at {
            if of_root.is_empty() && of_others.is_empty() {
                return;
            } else if of_root.is_empty() && since.elapsed() > UNPRIVILEGED_TIMEOUT {
                return tracing::error!(
                    "shutdown continues: mounts of users have not committed; see their logs"
                );
            }
        } else if let Some(since) = &barrier_reached {
            // One check may fall between two jobs.
            quiet_checks = if systemd::is_stopping_other_than(BARRIER) { 0 } else { quiet_checks + 1 };
            if quiet_checks >= 2 || Instant::elapsed(since) > UNITS_TIMEOUT {
                released.send_replace(Some(Instant::now()));
            }
        } else if !systemd::is_active(BARRIER) {
            barrier_reached = Some(Instant::now());
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn supervise(mut process: MountProcess, mut released: watch::Receiver<Option<Instant>>) {
    let is_adopted = process.pid.is_some_and(|pid| adoption::adopt(pid, process.uid));
    let ended = match process.announce_shutdown(is_adopted, UNLIMITED).await {
        lost @ Err(NoAnswer::Lost(_)) => lost,
        _ => {
            drop(released.wait_for(Option::is_some).await);
            end(&mut process).await
        }
    };
    if let Err(cause) = ended {
        let cause = one_line(&cause.to_string());
        tracing::error!(pid = process.pid, "mount ended, and some of what was written may be lost: {cause}");
    }
}
