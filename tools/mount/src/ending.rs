//! How the process of a mount ends: it serves the last users, refuses further requests, and then commits.
//!
//! While the machine shuts down, it also waits for a cluster that is away, and leaves the mount in place: a program that is
//! still running must get errors, and not write into the directory below.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli::role::STOP_GRACE;
use cairn_cli::systemd;
use cairn_engine::{Cluster, ErrorCode};
use cairn_fuse::MountHandle;
use nix::sys::signal::{SigSet, Signal};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::succession;
use super::uncommitted::Uncommitted;

/// Time without a request after which a mount without open files is not in use.
const UNUSED_AFTER: Duration = Duration::from_secs(1);
/// Time between two attempts to commit, and between two looks at what is left.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// Time for the commit after a second signal, and for the replay of a successor that is stopped.
pub(super) const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a process that gets no answer from systemd waits for the announcement of a shutdown.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the signals that stop a mount. A successor starts with them blocked, and unblocks them once it has handlers:
/// until then they would kill it, with the changes that it inherits.
pub(super) fn stop_signals() -> SigSet {
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGUSR1])
}

/// How far the end of a mount has come. It only advances, and may skip phases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    #[default]
    Serving,
    /// The mount is stopped or unmounted. In all later phases, the machine shuts down.
    Ending,
    /// systemd has said so.
    Shutdown,
    /// `cairn node prepare-shutdown` has said so.
    Announced,
    /// It has [adopted](super::adoption) the process, so a signal is meant for the former unit.
    Adopted,
    /// The mount's users have stopped, or have had their time.
    Released,
}

/// The end of this process's mount.
#[derive(Default)]
pub struct Ending {
    phase: watch::Sender<Phase>,
    /// `None`: nothing is mounted yet, or the result is known.
    uncommitted: Mutex<Option<Uncommitted>>,
}

impl Ending {
    pub(super) fn advance(&self, to: Phase) {
        self.phase.send_modify(|phase| *phase = to.max(*phase));
    }

    pub(super) async fn reached(&self, wanted: Phase) {
        drop(self.phase.subscribe().wait_for(|phase| *phase >= wanted).await);
    }

    fn is_shutdown(&self) -> bool {
        *self.phase.borrow() >= Phase::Shutdown
    }

    /// Finds out whether a signal is part of a shutdown, whose announcement may come after it.
    async fn detect_shutdown(&self) -> bool {
        let ask = async {
            match spawn_blocking(systemd::ask_if_stopping).await {
                Ok(Some(true)) => self.advance(Phase::Shutdown),
                Ok(Some(false)) => {}
                _ => sleep(ANNOUNCEMENT_TIMEOUT).await,
            }
        };
        if systemd::is_running() {
            tokio::select! {
                () = self.reached(Phase::Shutdown) => {}
                _ = timeout(STOP_GRACE, ask) => {}
            }
        }
        self.is_shutdown()
    }

    /// Returns when the first signal is to take effect: for an adopted process, never.
    pub(super) async fn admit_signal(&self, may_be_adopted: bool) {
        self.advance(Phase::Ending);
        if self.detect_shutdown().await && may_be_adopted {
            let _ = timeout(STOP_GRACE, self.reached(Phase::Announced)).await;
        }
        if *self.phase.borrow() == Phase::Adopted {
            tracing::info!("the machine shuts down; serving until its services have stopped");
            std::future::pending().await
        }
    }

    /// Returns when a second signal may end the process. At a shutdown it may not: sudo(8), for one, repeats systemd's signal.
    pub(super) async fn admit_second_signal(self: Arc<Self>) {
        if self.detect_shutdown().await {
            std::future::pending().await
        }
        // Nobody may be insisting: with `ExecStop=kill $MAINPID`, systemd's own signal is the second.
        if let Some(commit) = self.with_uncommitted(|files| files.as_ref().map(Uncommitted::last_commit)) {
            let _ = timeout(LAST_COMMIT_TIMEOUT, commit).await;
        }
        self.conclude(true);
    }

    fn with_uncommitted<T>(&self, work: impl FnOnce(&mut Option<Uncommitted>) -> T) -> T {
        work(&mut self.uncommitted.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records the mount, so that any end other than [`Ending::conclude`] leaves a report.
    pub(super) fn record(&self, cluster: &Cluster, mounted: &Arc<MountHandle>) {
        self.with_uncommitted(|files| *files = Some(Uncommitted::new(cluster.clone(), mounted.clone())));
    }

    /// Names the files that stay uncommitted, from the time that the end begins.
    pub(super) async fn watch(&self) -> ! {
        self.reached(Phase::Ending).await;
        loop {
            sleep(INTERVAL).await;
            self.with_uncommitted(|files| files.as_mut().map(Uncommitted::look));
        }
    }

    /// Names the files that are lost.
    pub(super) fn conclude(&self, has_failed: bool) {
        self.with_uncommitted(|files| files.take().map(|mut files| files.conclude(has_failed)));
    }

    /// Waits until the mount is unmounted, or ends it when `to_stop` is ready. It acknowledges nothing afterwards.
    pub(super) async fn serve(
        &self,
        mounted: &Arc<MountHandle>,
        to_stop: impl Future<Output = ()>,
    ) -> Result<()> {
        // This reference also keeps the handle from detaching a mount that is to stay in place.
        let waited = mounted.clone();
        let mut ended = spawn_blocking(move || waited.wait());
        let unmounted = tokio::select! {
            result = &mut ended => Some(result),
            () = to_stop => None,
        };
        self.advance(Phase::Ending);
        succession::release_keeper();
        if let Some(result) = unmounted {
            return Ok(result.context("serving the mount")??);
        }
        let unused = async {
            if !self.is_shutdown() {
                let (dir, device) = (mounted.mount_point().to_owned(), mounted.device_number());
                spawn_blocking(move || unmount_or_detach(&dir, device)).await.context("unmounting")??;
            }
            tokio::select! {
                _ = &mut ended => {}
                () = until_unused(mounted) => {}
            }
            anyhow::Ok(())
        };
        let result = timeout(STOP_GRACE, unused).await.unwrap_or_else(|_| {
            tracing::warn!("mount still in use at its stop; the programs that use it get errors");
            Ok(())
        });
        mounted.refuse_requests().await;
        result
    }

    /// Stores what the mount has acknowledged. Only this process has those bytes, so it waits for space without a limit.
    pub(super) async fn commit(&self, cluster: &Cluster) -> cairn_engine::Result<()> {
        let mut logged = None;
        while let Err(error) = cluster.write_back().await {
            let awaited = match error.code {
                _ if cluster.is_flushed() => return Err(error),
                ErrorCode::NoSpace => "space",
                _ if self.is_shutdown() => "the cluster",
                _ => return Err(error),
            };
            if logged.replace(awaited) != Some(awaited) {
                tracing::warn!(%error, "last writes not stored; waiting for {awaited}");
            }
            sleep(INTERVAL).await;
        }
        cluster.flush().await
    }
}

/// Waits until no program uses the mount. The kernel does not end it while another mount namespace has a copy, or a shell
/// has its working directory there.
async fn until_unused(mounted: &MountHandle) {
    loop {
        let before = mounted.requests_if_closed();
        tokio::time::sleep(UNUSED_AFTER).await;
        if before.is_some() && before == mounted.requests_if_closed() {
            return;
        }
    }
}

/// Unmounts; if the mount is busy, detaches it, so that its users can finish.
fn unmount_or_detach(dir: &Path, device: Option<String>) -> Result<()> {
    // Somebody may have unmounted it here, while it goes on elsewhere, and may have mounted another in its place.
    if cairn_host::mountinfo::mounted_at(dir).is_none_or(|mount| Some(mount.device) != device) {
        return Ok(());
    }
    // Any other unmount would ask this very process whether a busy mount is dead, and a kill would not end that wait.
    Ok(cairn_fuse::unmount(dir, true)?)
}
