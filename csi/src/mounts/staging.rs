//! Mounting and unmounting volumes.

use std::path::Path;
use std::time::Duration;

use cairn_engine::{ErrorCode, FileSystem};
use cairn_host::sd_notify::Stored;
use tonic::Status;

use super::wire::{Mount, Reply, Staging};
use super::{Mounts, START_TIMEOUT, TURN_TIMEOUT, Turn};
use crate::arguments::quoted;
use crate::mount_table::{self, Mounted, failed};
use crate::{Result, lease, status_of};

/// Time limit for the cluster's answer whether a volume exists.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for a process to end after its unmount.
const END_TIMEOUT: Duration = Duration::from_secs(25);

pub(super) async fn in_time<T>(query: impl Future<Output = T>) -> Result<T> {
    let late = |_| Status::unavailable("the cluster does not answer; see `cairn status`");
    tokio::time::timeout(LOOKUP_TIMEOUT, query).await.map_err(late)
}

/// Returns the inode of a volume's directory.
pub async fn find_directory(files: &FileSystem, path: &str) -> Result<u64> {
    match in_time(files.metadata(path)).await? {
        Ok(found) if found.is_dir() => Ok(found.inode),
        Err(error) if ![ErrorCode::NotFound, ErrorCode::NotDirectory].contains(&error.code) => {
            Err(status_of(error))
        }
        _ => Err(Status::not_found(format!("the cluster has no directory {}", quoted(path)))),
    }
}

impl Mounts {
    /// Returns the turn at a directory, if this keeper has its mount, or nobody has and this one is in charge.
    fn turn_if_in_charge(&self, dir: &Path) -> Result<Option<Turn<'_>>> {
        let busy = || {
            Status::aborted(format!(
                "an earlier call about {} has not ended; see `cairn status`",
                dir.display()
            ))
        };
        let turn = self.turn(dir, TURN_TIMEOUT).ok_or_else(busy)?;
        // With the turn, so that of two keepers which both get here, at least one sees the other.
        let is_free = || {
            let others = self.others_if_first().ok().flatten();
            others.is_some_and(|others| !others.iter().flat_map(|other| &other.dirs).any(|it| it == dir))
        };
        Ok((turn.kept.is_some() || is_free()).then_some(turn))
    }

    /// `fits`: whether a running mount with the first options will do for the second.
    pub(super) fn stage(&self, staging: Staging, fits: fn(&[String], &[String]) -> bool) -> Result<Reply> {
        let (volume, dir) = (staging.volume.clone(), staging.dir.clone());
        let Some(mut turn) = self.turn_if_in_charge(&dir)? else { return Ok(Reply::NotHere) };
        self.program.check_options(&staging.options).map_err(Status::invalid_argument)?;
        let taken = |what: &str| {
            Err(Status::already_exists(format!(
                "{} has {what}; stop the volume's pods on this node first",
                dir.display()
            )))
        };
        match (&turn.kept, mount_table::at(&dir, &volume)?) {
            (_, Mounted::Other) => return taken("another mount"),
            (Some(kept), Mounted::Volume(_)) => {
                let Staging { path, options, .. } = &kept.mount.staging;
                if *path != staging.path || !fits(options, &staging.options) {
                    return taken("this volume with another path or other options");
                } else if *options != staging.options {
                    tracing::warn!(
                        volume,
                        "new mount options deferred: the volume is in use; they apply at its next mount"
                    );
                }
                return self.check_current(&kept.mount, &staging).map(|()| Reply::Done);
            }
            // Somebody has unmounted it, and the process serves the pods that are left.
            (Some(_), Mounted::Nothing) => {
                let why = format!(
                    "volume {volume} was unmounted from {}, but is in use; stop its pods",
                    dir.display()
                );
                return Err(Status::failed_precondition(why));
            }
            (None, _) if *self.stop.borrow() => return Ok(Reply::NotHere),
            // The new process takes the dead mount away.
            (None, Mounted::Volume(_)) => {
                tracing::warn!(volume, "mount is dead: its keeper was killed; mounting anew")
            }
            (None, Mounted::Nothing) if dir.symlink_metadata().is_ok_and(|found| found.is_dir()) => {}
            (None, Mounted::Nothing) => {
                return Err(Status::failed_precondition(format!(
                    "the staging path {} is no directory",
                    dir.display()
                )));
            }
        }
        let label = lease::label(self.admit(&staging)?, staging.is_exclusive);
        let kept = self
            .start(Mount { staging, label }, Stored::new())
            .map_err(failed("starting the mount's process"))?;
        if let Err(why) = kept.keeper.wait_until_ready(Some(START_TIMEOUT)) {
            drop(kept.kill());
            if let Mounted::Volume(_) = mount_table::at(&dir, &volume)? {
                let _ = nix::mount::umount2(&dir, nix::mount::MntFlags::MNT_DETACH);
            }
            return Err(Status::unavailable(format!("volume {volume} is not mounted: {why}")));
        }
        // The process has looked the path up again, and another node may have started at the same time.
        let checked = self.check_current(&kept.mount, &kept.mount.staging);
        turn.kept = Some(kept);
        drop(turn);
        // A kubelet does not unstage after a refusal.
        checked.map(|()| Reply::Done).inspect_err(|_| drop(self.unstage(&volume, &dir)))
    }

    pub(super) fn unstage(&self, volume: &str, dir: &Path) -> Result<Reply> {
        let Some(mut turn) = self.turn_if_in_charge(dir)? else { return Ok(Reply::NotHere) };
        let Mounted::Volume(staged) = mount_table::at(dir, volume)? else { return Ok(Reply::Done) };
        if turn.kept.is_some()
            && let Some(target) = mount_table::published(&staged)
        {
            let why = format!("volume {volume} is published on {}; unpublish it first", target.display());
            return Err(Status::failed_precondition(why));
        }
        let unmounted = self.runtime.block_on(self.program.unmount(dir.into()));
        if let (Err(why), Mounted::Volume(_)) = (&unmounted, mount_table::at(dir, volume)?) {
            return Err(Status::unavailable(why));
        }
        let Some(kept) = turn.kept.take() else {
            let why =
                format!("volume {volume} is unmounted, but its mount was dead: what was not synced is lost");
            return Err(Status::data_loss(why));
        };
        // A copy of the mount in some namespace would keep the process, and with its session the volume in use.
        kept.keeper.stop(libc::SIGTERM);
        if kept.keeper.wait(Some(END_TIMEOUT)).is_none() {
            drop(kept.kill());
        }
        unmounted.map(|()| Reply::Done).map_err(Status::data_loss)
    }
}
