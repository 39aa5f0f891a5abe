//! Leaves a mount to a successor without a loss: every request that was read is answered or passed on, and every write is
//! committed. Meanwhile, further requests wait in the kernel.

use std::sync::Arc;
use std::time::Duration;

use cairn_host::sd_notify::Stored;
use cairn_proto::{ErrorCode, Result};
use tokio::runtime::Handle;
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::{Instant, sleep, timeout};

use super::KEPT_FILES;
use crate::callers::activity::Phase;
use crate::kernel_cache::ALL;
use crate::ledger::entries::{LEFT, LeftEntry};
use crate::mount::requests::dispatch;
use crate::mount::state::MountState;

/// Time for which requests that have begun are waited for at first. One of them may need a request that is not read, so the
/// mount then serves again for a moment, and waits twice as long the next time.
const FIRST_WAIT: Duration = Duration::from_millis(500);
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(50);

/// A mount that is ready for a successor: the process is to end or be replaced now. If this is dropped, it serves again.
pub struct Leaving {
    mount: Arc<MountState>,
    runtime: Handle,
    notifying: Option<OwnedRwLockWriteGuard<()>>,
    has_left: bool,
}

impl Leaving {
    /// Returns the files that the successor needs.
    pub fn files(&self) -> std::io::Result<Stored> {
        self.mount.kept_files()
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        let mount = &self.mount;
        if self.has_left {
            mount.parts.ledger.remove([LEFT, 0, 0]);
            mount.parts.ledger.set_frozen(false);
        }
        self.notifying = None;
        let passed_on = mount.parts.activity.passed_on.lock().take();
        for message in passed_on.unwrap_or_default() {
            dispatch::begin_again(mount, &self.runtime, &message);
        }
        mount.parts.requests.readers.unpause();
    }
}

impl MountState {
    /// Stops serving, and takes the changed pages of mappings from the kernel. It cannot read them again, so a later store
    /// gets `SIGBUS`.
    pub(crate) async fn refuse_requests(&self) {
        self.parts.activity.end().await;
        for inode in self.parts.cache.mappable() {
            if let Err(error) = self.parts.pages.invalidate_pages(inode, ALL).await {
                self.parts.cluster.add_loss(inode, error.into());
            }
            // No `close` can report it any more.
            if let Some(loss) = self.parts.cluster.loss_of(inode) {
                self.parts.cluster.inherit_loss_of_closed_file(loss.error);
            }
        }
        self.parts.activity.until_answered(false).await;
        *self.parts.activity.phase.lock() = Phase::Ended;
    }

    /// Returns the files whose pages [`MountState::refuse_requests`] is waiting for.
    pub(crate) fn awaited_pages(&self) -> Vec<u64> {
        let is_waiting = *self.parts.activity.phase.lock() == Phase::TakingPages;
        if is_waiting { self.parts.cache.mappable() } else { Vec::new() }
    }

    /// Returns copies of the descriptors of the device and the ledger.
    pub(crate) fn kept_files(&self) -> std::io::Result<Stored> {
        let device = self.parts.device.kernel.file().ok_or(std::io::ErrorKind::Unsupported)?;
        let files = KEPT_FILES.into_iter().zip([device, self.parts.ledger.file()]);
        files.map(|(name, file)| Ok((name.to_owned(), file.try_clone_to_owned()?.into()))).collect()
    }

    /// Makes the mount ready for a successor. After an error it goes on as before.
    pub(crate) async fn leave(self: &Arc<MountState>) -> Result<Leaving> {
        let (deadline, mut wait) = (Instant::now() + self.parts.cluster.operation_timeout(), FIRST_WAIT);
        while Instant::now() < deadline {
            // While programs still go on, so that they wait only for what they write meanwhile.
            self.commit_or_lose().await?;
            self.parts.attrs.report_atimes().await;
            if let Some(leaving) = self.try_to_leave(wait).await? {
                return Ok(leaving);
            }
            wait *= 2;
            sleep(BETWEEN_ATTEMPTS).await;
        }
        Err(ErrorCode::Timeout.because("requests of programs do not end; see `cairn status`, then try again"))
    }

    /// Commits all writes. Those that a quota rejects are lost with or without a successor, and are reported to their writers.
    async fn commit_or_lose(&self) -> Result<()> {
        match self.parts.cluster.write_back().await {
            Err(error) if error.code == ErrorCode::QuotaExceeded => Ok(()),
            committed => committed,
        }
    }

    async fn try_to_leave(self: &Arc<MountState>, wait: Duration) -> Result<Option<Leaving>> {
        let mut leaving =
            Leaving { mount: self.clone(), runtime: Handle::current(), notifying: None, has_left: false };
        let Ok(_no_syncs) = timeout(wait, self.parts.activity.syncing.write()).await else { return Ok(None) };
        self.parts.requests.readers.pause().await;
        if timeout(wait, self.parts.activity.until_answered(false)).await.is_err() {
            return Ok(None);
        }
        self.commit_or_lose().await?;
        // Last, when the cluster has just answered: a lock request that is ended without an answer is in doubt.
        *self.parts.activity.passed_on.lock() = Some(Vec::new());
        self.parts.requests.interrupts.pass_on_lock_waits();
        let quiet = async {
            self.parts.activity.until_answered(true).await;
            self.parts.locks.until_no_request().await;
            Arc::clone(&self.parts.activity.notifying).write_owned().await
        };
        leaving.notifying = timeout(wait, quiet).await.ok();
        if leaving.notifying.is_none()
            || self.parts.pages.has_expired_pages()
            || !self.parts.cluster.is_flushed()
        {
            return Ok(None);
        }
        // A descriptor keeps its loss after the file's has been accepted.
        for handle in &self.parts.files.open.all() {
            let code = handle.lost_writes().map(|error| error.code);
            handle.entry.update(|entry| {
                (entry.has_lost_writes, entry.is_over_quota) =
                    (code.is_some(), code == Some(ErrorCode::QuotaExceeded))
            });
        }
        self.update_ledger();
        let waiting = self.parts.activity.passed_on.lock().clone().unwrap_or_default();
        self.parts.ledger.put([LEFT, 0, 0], &LeftEntry { waiting, ..LeftEntry::default() });
        if !self.parts.ledger.is_current() {
            return Err(
                ErrorCode::Io.because("the mount's ledger could not be written; unmount, and mount again")
            );
        }
        self.parts.ledger.set_frozen(true);
        leaving.has_left = true;
        Ok(Some(leaving))
    }
}
