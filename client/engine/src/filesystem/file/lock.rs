//! The `flock` of an open file.
//!
//! A lock belongs to a session, and is lost exactly when that ends: a client that has not asked for
//! [`Cluster::on_revoked`] gives its session up if the leader takes anything from it.

#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::fs::{self, LockMode};
use cairn_proto::snapshot::is_inside;
use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::sleep;

use super::File;
use crate::filesystem::drafts::lock_request;
use crate::types::backoff::Backoff;
use crate::{Cluster, Locked};

/// Maximum delay between two queries for a lock of another owner; that of mounts, so that neither has an advantage.
const MAX_QUERY_DELAY: Duration = Duration::from_millis(200);

/// The owner of the next file's lock. Small numbers lack the mark of a gateway's lease, which others may take over.
static NEXT_OWNER: AtomicU64 = AtomicU64::new(1);

/// The right to send a request for one lock. It is kept until the outcome is certain, so that no request overtakes another.
type Turn = OwnedMutexGuard<()>;

/// The lock of one [`File`], whether it is held or not.
pub(super) struct FileLock {
    cluster: Cluster,
    content: crate::File,
    owner: u64,
    /// Stays when its session ends: that is how the loss is known.
    held: Mutex<Option<Claim>>,
    turns: Arc<tokio::sync::Mutex<()>>,
}

/// A lock that is held or requested.
#[derive(Clone, Copy)]
struct Claim {
    session: u64,
    mode: LockMode,
}

impl File {
    /// Waits for an exclusive lock. Reads then see what its last holder has written.
    pub async fn lock(&self) -> Result<()> {
        self.wait_for_lock(LockMode::Exclusive).await
    }

    /// Waits for a shared lock.
    pub async fn lock_shared(&self) -> Result<()> {
        self.wait_for_lock(LockMode::Shared).await
    }

    /// Takes an exclusive lock. Returns false if another lock conflicts.
    pub async fn try_lock(&self) -> Result<bool> {
        self.attempt_lock(LockMode::Exclusive).await
    }

    /// Takes a shared lock. Returns false if another lock conflicts.
    pub async fn try_lock_shared(&self) -> Result<bool> {
        self.attempt_lock(LockMode::Shared).await
    }

    /// Commits the writes to this file, and releases its lock, if it has one.
    pub async fn unlock(&self) -> Result<()> {
        let turn = self.lock.next_turn().await?;
        let Some(held) = self.lock.held() else { return Ok(()) };
        self.lock.check()?;

        self.written().await;
        let flushed = self.content.flush().await.and(self.witness.check_losses());
        self.lock.check()?;
        if flushed.is_err() && self.lock.has_uncommitted_writes() {
            // A later commit would put them over the bytes of the next holder.
            return flushed;
        }

        let released = self.lock.request(turn, Claim { mode: LockMode::Unlocked, ..held }).await;
        if released.is_err() && self.files.cluster.session_id() != Some(held.session) {
            // It may have been lost long before this request.
            *self.lock.held.lock() = Some(held);
            return Err(self.lock.lost());
        }
        flushed.and(released.map(drop))
    }

    async fn wait_for_lock(&self, mode: LockMode) -> Result<()> {
        let mut backoff = Backoff::up_to(MAX_QUERY_DELAY);
        while !self.attempt_lock(mode).await? {
            // By queries, so that waiting writes nothing to the log.
            sleep(backoff.pause()).await;
            while self.files.cluster.lock_conflict(self.lock.message(mode)).await?.is_some() {
                sleep(backoff.pause()).await;
            }
        }
        Ok(())
    }

    async fn attempt_lock(&self, mode: LockMode) -> Result<bool> {
        // As on a mount: a file in a snapshot never changes, so no lock excludes another.
        if is_inside(self.content.inode()) {
            return Ok(true);
        }
        self.follow_dropped().await;

        loop {
            let turn = self.lock.next_turn().await?;
            match self.lock.held() {
                Some(held) if held.mode == mode => return self.lock.confirm().await.map(|()| true),
                Some(_) => {
                    drop(turn);
                    self.unlock().await?;
                }
                None => return self.request_lock(turn, mode).await,
            }
        }
    }

    async fn request_lock(&self, turn: Turn, mode: LockMode) -> Result<bool> {
        let session = self.files.cluster.client().channel.session_in_time().await?.id();
        let Locked::Done { attr, .. } = self.lock.request(turn, Claim { session, mode }).await? else {
            return Ok(false);
        };

        self.content.learn(&attr);
        self.busy.lock().is_read_ahead_outdated = true;
        Ok(true)
    }

    /// Releases the lock of a file that is being dropped, after the commit of its writes.
    pub(super) fn unlock_in_background(&self) {
        let Some(held) = self.lock.held() else { return };
        let lock = Arc::clone(&self.lock);
        let written = self.written();
        let mut followers = Some(self.content.dropped().subscribe());

        self.runtime.spawn(async move {
            written.await;

            let mut backoff = Backoff::new();
            while lock.check().is_ok() && lock.has_uncommitted_writes() {
                if lock.content.commit().await.is_ok() {
                    break;
                }
                // Other files of this client wait for one attempt only.
                drop(followers.take());
                sleep(backoff.pause()).await;
            }

            let turn = Arc::clone(&lock.turns).lock_owned().await;
            // After an error, the request goes on by itself, or the lock has ended with its session.
            let _ = lock.request(turn, Claim { mode: LockMode::Unlocked, ..held }).await;
            drop(followers);
        });
    }
}

impl FileLock {
    pub(super) fn new(cluster: &Cluster, content: &crate::File) -> Arc<FileLock> {
        Arc::new(FileLock {
            cluster: cluster.clone(),
            content: content.clone(),
            owner: NEXT_OWNER.fetch_add(1, Ordering::Relaxed),
            held: Mutex::default(),
            turns: Arc::default(),
        })
    }

    /// Fails if the lock is known to be lost.
    pub(super) fn check(&self) -> Result<()> {
        match self.held() {
            Some(held) if self.cluster.session_id() != Some(held.session) => Err(self.lost()),
            _ => Ok(()),
        }
    }

    /// As [`FileLock::check`], but asks the leader if the session may have expired.
    pub(super) async fn confirm(&self) -> Result<()> {
        let Some(held) = self.held() else { return Ok(()) };
        let confirmed = Box::pin(self.cluster.confirm_session(held.session)).await;
        self.check().and(confirmed)
    }

    /// Runs a change of the content for as long as the lock is not lost. One that has waited through an outage must not go
    /// on in the next session.
    pub(super) async fn fence<T>(self: Arc<Self>, change: impl Future<Output = Result<T>>) -> Result<T> {
        let mut change = pin!(change);
        poll_fn(|cx| {
            self.check()?;
            let polled = change.as_mut().poll(cx);
            // The end of the session may have dropped the file's writes just before this one was buffered.
            self.check().inspect_err(|lost| self.content.abandon(lost.clone()))?;
            polled
        })
        .await
    }

    fn held(&self) -> Option<Claim> {
        *self.held.lock()
    }

    fn lost(&self) -> Error {
        ErrorCode::SessionExpired.because(format!("lock on inode {} lost", self.content.inode()))
    }

    fn has_uncommitted_writes(&self) -> bool {
        self.cluster.has_shared_writes(|inode| inode == self.content.inode())
    }

    fn message(&self, mode: LockMode) -> fs::SetLock {
        fs::SetLock { owner: self.owner, ..lock_request(self.content.inode(), mode) }
    }

    async fn next_turn(&self) -> Result<Turn> {
        let channel = &self.cluster.client().channel;
        let turn = Arc::clone(&self.turns).lock_owned();
        channel
            .patience()
            .wait(channel.patience().deadline(), turn)
            .await
            .ok_or_else(|| channel.timeout_error())
    }

    /// Takes or releases the lock. Unless this returns a grant, the file ends up without a lock, also if it is cancelled.
    async fn request(self: &Arc<Self>, turn: Turn, claim: Claim) -> Result<Locked> {
        *self.held.lock() = None;
        let (reply, replied) = oneshot::channel();
        let (accept, accepted) = oneshot::channel();

        let lock = Arc::clone(self);
        cairn_host::spawn(async move {
            let answer = lock.cluster.set_lock(lock.message(claim.mode), Some(claim.session)).await;
            let may_be_held = match &answer {
                Ok(Locked::Done { .. }) => claim.mode != LockMode::Unlocked,
                Ok(Locked::Refused(_)) => false,
                Err(error) => !error.code.is_final(),
            };

            let _ = reply.send(answer);
            if may_be_held && accepted.await.is_err() {
                lock.release_for_certain(claim.session).await;
            }
            drop(turn);
        });

        let interrupted = |_| ErrorCode::Io.because("a request for a lock was interrupted");
        let answer = replied.await.map_err(interrupted)??;
        if matches!(answer, Locked::Done { .. }) && claim.mode != LockMode::Unlocked {
            *self.held.lock() = Some(claim);
            let _ = accept.send(());
        }
        Ok(answer)
    }

    /// Repeats the release through an outage, which the session may outlast.
    async fn release_for_certain(&self, session: u64) {
        let mut backoff = Backoff::new();
        while let Err(error) = self.cluster.set_lock(self.message(LockMode::Unlocked), Some(session)).await
            && !error.code.is_final()
        {
            sleep(backoff.pause()).await;
        }
    }
}
