//! Takes the lock on an SQLite [WAL index](crate::quirks::sqlite::wal_index), which is exclusive between mounts.

use std::sync::Arc;

use cairn_proto::Result;
use cairn_proto::fs::LockMode;

use super::LockRequest;
use crate::callers::interrupts::Signal;
use crate::locks::Locking;
use crate::quirks::sqlite::wal_index::{is_users_lock, may_be_index};

impl Locking {
    /// Whether a request may add a user to a WAL index. The first user downgrades an exclusive lock, and so is alone.
    pub(super) fn joins_wal_index(&self, request: &LockRequest) -> bool {
        is_users_lock(&request.range)
            && may_be_index(self.last_paths.name_of(request.owner.inode).as_deref())
            && self.locks.exclusive_within(request.owner, &request.range).is_empty()
    }

    /// As [`Locking::try_lock`], but a shared lock of another mount conflicts, too.
    pub(super) async fn join_wal_index(
        self: &Arc<Locking>,
        request: LockRequest,
        signal: &Signal,
        in_doubt: &mut bool,
    ) -> Result<bool> {
        // The cluster names only one holder. With one request at a time, a holder on this mount has passed the check.
        let mut last_refused = self.locks.wal_index.lock().await;
        if !self.is_held_elsewhere(request).await? {
            if !self.try_lock(request, signal, in_doubt).await? {
                return Ok(false);
            }
            // Another mount may have come in between. If the check fails, the caller releases the lock.
            *in_doubt = true;
            if !self.is_held_elsewhere(request).await? {
                *last_refused = None;
                return Ok(true);
            }
            self.attempt(request.with_mode(LockMode::Unlocked), signal, in_doubt).await?;
        }
        let inode = request.owner.inode;
        if last_refused.replace(inode) != Some(inode) {
            tracing::warn!(
                path = ?self.last_paths.of(inode, &self.options.mount_point),
                "lock refused: another mount has this SQLite database open in WAL mode; use one mount, or journal_mode=DELETE"
            );
        }
        Ok(false)
    }

    async fn is_held_elsewhere(&self, request: LockRequest) -> Result<bool> {
        let holder = self.cluster.lock_conflict(request.with_mode(LockMode::Exclusive).to_proto()).await?;
        Ok(holder.is_some_and(|holder| Some(holder.session) != self.cluster.session_id()))
    }
}
