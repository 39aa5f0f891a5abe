//! Locks that other clients have taken while this mount was silent. Their programs fail; all others go on.

use std::sync::Arc;

use cairn_engine::Coverage;
use cairn_proto::fs::{GetLock, LockMode, LockRange};

use super::{lost, whole_file};
use crate::locks::Locking;
use crate::locks::table::LockOwner;

impl Locking {
    /// Handles the locked ranges that the leader has revoked. Does not wait.
    pub(crate) fn locks_revoked(self: &Arc<Locking>, revoked: &[GetLock]) {
        let mut revocations = self.locks.revocations.lock();
        *revocations += 1;

        for lock in revoked {
            let owner = LockOwner { inode: lock.inode, kind: lock.kind(), id: lock.owner };
            // The reply that has granted it may still be on its way. Then the request is repeated.
            if let Some(range) = lock.range.filter(|range| self.locks.overlaps(owner, range)) {
                self.lose_lock(owner, lock.session, range);
            }
        }
    }

    fn lose_lock(self: &Arc<Locking>, owner: LockOwner, session: u64, range: LockRange) {
        // In this order, so that a write in between discards itself.
        let is_exclusive = !self.locks.exclusive_within(owner, &whole_file(LockMode::Unlocked)).is_empty();
        if is_exclusive {
            self.fence_programs(self.locks.exclusive_of(owner));
        }
        let handles = self.locks.handles_of(owner);
        for handle in handles.iter().filter_map(|&number| self.files.open.get(number)) {
            handle.entry.update(|entry| entry.has_lost_locks = true);
        }

        // The other files of a file server are those of all its clients.
        let is_for_client =
            self.locks.programs_of(owner).into_iter().any(|it| it.is_file_server(&self.options));
        let covers_others = is_exclusive && !is_for_client;

        // Other files are written under an exclusive lock only. One that is closed may be anybody's.
        let covered = if covers_others { self.covered_files(owner) } else { [owner.inode].into() };
        let coverage = |inode| match covered.contains(&inode) {
            true => Coverage::Covered,
            false if covers_others && !self.files.is_open(inode) => Coverage::Unknown,
            false => Coverage::NotCovered,
        };
        self.cluster.revoke_writes(coverage, &lost());
        let files = self.mark_lost(&handles);

        // The owner's other ranges stay until it closes the file.
        self.locks.update(owner, 0, session, LockRange { mode: LockMode::Unlocked.into(), ..range });
        tracing::error!(
            inode = owner.inode,
            files,
            "lock lost: another client has taken it while this mount was cut off; open files that held it return EIO \
             until they are closed"
        );

        let locking = Arc::clone(self);
        cairn_host::spawn(async move {
            // The program must not go on seeing stores that are never written back.
            locking.drop_mapped_pages(covered).await;
            locking.pages.refresh_changed_pages(owner.inode).await;
        });
    }
}
