//! A program that has lost an exclusive lock must not undo the work of the next holder.
//!
//! The lock may stand for other files ([`super::coherence`]). So the mount refuses all changes by that program until the lock's
//! handle is closed. Other programs go on. Of a [file server](crate::quirks::file_server), only the changes through that handle are refused.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use crate::callers::programs::Program;
use crate::device::request::Caller;
use crate::kernel_cache::{ALL, Inode};
use crate::locks::Locking;

#[derive(Default)]
pub(crate) struct Fence {
    /// The open handles that have lost an exclusive lock, with the programs that held it.
    lost: Mutex<BTreeMap<u64, BTreeSet<Program>>>,
    /// The changes under way, by request.
    changes: Mutex<BTreeMap<u64, Requester>>,
}

/// Who has requested a change.
#[derive(Clone, Copy)]
pub(crate) struct Requester {
    pub caller: Caller,
    /// The handle through which it goes, if any.
    pub handle: Option<u64>,
    /// It only writes to a file that is open, as a [blocked user](crate::losses::blocked_users) may.
    pub is_write: bool,
}

/// Where a change comes from.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    Call(Caller),
    /// The write-back of this inode's pages, which any user of the file may have changed.
    Pages(u64),
}

/// A change under way, until it is dropped.
pub(crate) struct PendingChange<'a>(&'a Fence, u64);

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        self.0.changes.lock().remove(&self.1);
    }
}

impl Fence {
    pub(crate) fn add(&self, handle: u64, program: Program) {
        self.lost.lock().entry(handle).or_default().insert(program);
    }

    /// Records the requester for [`Locking::check_fence_of_request`].
    pub(crate) fn begin_change(&self, request: u64, requester: Requester) -> PendingChange<'_> {
        self.changes.lock().insert(request, requester);
        PendingChange(self, request)
    }
}

impl Locking {
    /// Fails if the program of a change has lost an exclusive lock; waits while that is not known.
    pub(crate) async fn check_fence(&self, origin: Origin) -> Result<()> {
        // Pages are bound to their session, and a timeout would lose them.
        if let (Origin::Call(_), Some(session)) = (origin, self.locks.session_of_exclusive()) {
            match Box::pin(self.cluster.confirm_session(session)).await {
                // The expiry is being handled in another thread.
                Err(error) if error.code == ErrorCode::SessionExpired => self.raise_fence(session),
                confirmed => confirmed?,
            }
        }
        if self.check_fence_now(origin).is_ok() {
            return Ok(());
        }
        // Another thread may have read the request of the last close.
        self.requests.readers.catch_up().await;
        self.check_fence_now(origin)
    }

    /// Fails if a request that may have waited must make no change any more: it was aborted, its user is blocked, its
    /// file has a loss, or its program has lost a lock.
    pub(crate) fn check_fence_of_request(&self, request: Option<u64>) -> Result<()> {
        let (fence, Some(request)) = (&self.locks.fence, request) else { return Ok(()) };
        let requester = fence.changes.lock().get(&request).copied();
        let Some(Requester { caller, handle, is_write }) = requester else { return Ok(()) };

        self.requests.interrupts.check_awaited(request)?;
        if !is_write {
            self.losses.check_unblocked(caller)?;
        } else if let Some(handle) = handle.and_then(|handle| self.files.open.get(handle)) {
            handle.check_usable()?;
        }
        self.check_fence_now(Origin::Call(caller))?;

        // The handle was checked when the request began, but a truncation may have waited through the outage since.
        match handle {
            Some(handle) if fence.lost.lock().contains_key(&handle) => Err(super::lost()),
            _ => Ok(()),
        }
    }

    /// As [`Locking::check_fence`], for an expiry that the client knows of.
    pub(crate) fn check_fence_now(&self, origin: Origin) -> Result<()> {
        if let Some(session) = self.locks.session_of_exclusive()
            && self.cluster.session_id() != Some(session)
        {
            // Another thread is handling the expiry, and may have dropped the uncommitted writes already.
            self.raise_fence(session);
        }
        if self.locks.fence.lost.lock().is_empty() {
            return Ok(());
        }

        let mut authors: BTreeSet<Program> = match origin {
            Origin::Call(caller) => [Program::of(caller)].into(),
            Origin::Pages(inode) => self.files.programs.lock().users_of(inode),
        };
        authors.retain(|&author| !author.is_file_server(&self.options));

        let applies =
            |handle: u64| matches!(origin, Origin::Pages(_)) || self.files.open.get(handle).is_some();
        if self
            .locks
            .fence
            .lost
            .lock()
            .iter()
            .any(|(&handle, holders)| applies(handle) && !holders.is_disjoint(&authors))
        {
            return Err(ErrorCode::Io.because(
                "change refused: the program has lost an exclusive lock; restart it, or have it close the locked file",
            ));
        }
        Ok(())
    }

    /// To be called before the locks of an expired session are forgotten.
    pub(super) fn raise_fence(&self, session: u64) {
        self.fence_programs(self.locks.exclusive_in(session));
    }

    /// Refuses the changes of programs until the handles through which they held an exclusive lock are closed.
    pub(super) fn fence_programs(&self, holders: Vec<(u64, BTreeSet<Program>)>) {
        for (number, programs) in holders {
            // Under the lock, so that a release either precedes this or finds the number.
            let mut lost = self.locks.fence.lost.lock();
            let Some(handle) = self.files.open.get(number) else { continue };
            lost.entry(number).or_default().extend(&programs);
            drop(lost);
            handle.entry.update(|entry| entry.has_lost_exclusive_lock = true);
            if !programs.iter().any(|&program| program.is_file_server(&self.options)) {
                tracing::error!(
                    inode = handle.file.inode(),
                    ?programs,
                    "the changes of a program are refused: it has lost an exclusive lock; restart it"
                );
            }
        }
    }

    /// To be called after a handle is removed.
    pub(super) async fn lower_fence(&self, number: u64) {
        let Some(programs) = self.locks.fence.lost.lock().get(&number).cloned() else { return };
        // Pages that were changed under the lost lock have to be refused, too.
        let inodes = self.files.programs.lock().files_of(&programs);
        self.drop_mapped_pages(inodes).await;
        self.locks.fence.lost.lock().remove(&number);
    }

    /// Has the kernel write back and drop the pages of those of these files that may be mapped.
    pub(super) async fn drop_mapped_pages(&self, mut inodes: BTreeSet<u64>) {
        inodes.retain(|&inode| self.cache.get(inode, Inode::is_mappable));
        for inode in inodes {
            if let Err(error) = self.pages.invalidate_pages(inode, ALL).await {
                tracing::warn!(inode, %error, "pages not dropped after a lost lock");
            }
        }
    }
}
