//! The next holder of a lock sees what was written under it.
//!
//! Nothing says which bytes a lock stands for: programs lock one byte for a whole file, and one file for others. So a lock *covers*
//! the files that its [program](crate::callers::programs) has open. A new lock brings them up to date, and the release of an exclusive one
//! commits them.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_engine::{File, Locked};
use cairn_proto::fs::LockMode;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{Error, ErrorCode, Result};
use futures::future::join_all;

use super::{LockRequest, RELEASE_RETRY_DELAY, is_in_doubt, whole_file};
use crate::callers::programs::Program;
use crate::handles::FileHandle;
use crate::kernel_cache::RootLock;
use crate::locks::Locking;
use crate::locks::table::LockOwner;

/// Sets the errors apart that end when there is room.
fn lack_of_room(result: Result<()>) -> Result<Option<Error>> {
    match result {
        Err(error) if error.code == ErrorCode::NoSpace => Ok(Some(error)),
        other => other.map(|()| None),
    }
}

impl Locking {
    /// Commits what was written under the locks that a request of `thread` gives up. Returns the cause if bytes wait for room.
    pub(super) async fn flush_locked(
        self: &Arc<Locking>,
        handle: &FileHandle,
        request: LockRequest,
        thread: u32,
    ) -> Result<Option<Error>> {
        let inode = request.owner.inode;
        handle.end_overwrite_of(thread);
        // Each attempt to commit takes a while to fail, and programs make hundreds of requests before they give up.
        let is_starved = self.cluster.is_full()
            && self.locks.has_waiting_releases()
            && self.has_covered_writes(request.owner);
        let no_space = || ErrorCode::NoSpace.because("earlier writes wait for space");
        let flush = async {
            if is_starved && handle.file.dirty_bytes() > 0 && !self.cluster.is_own(inode) {
                return handle.check_usable().map(|()| Some(no_space()));
            }
            lack_of_room(self.losses.flush(handle).await).and_then(|lack| match lack {
                Some(_) => handle.check_usable().map(|()| lack),
                None => Ok(None),
            })
        };
        if self.locks.exclusive_within(request.owner, &request.range).is_empty() {
            let is_release = request.range.mode() == LockMode::Unlocked;
            return Ok(flush.await?.filter(|_| is_release && self.has_covered_writes(request.owner)));
        }
        let covered = self.covered_files(request.owner);
        let written = self.write_covered_pages(&covered).await;
        handle.end_overwrite_of_mapping();
        self.files.end_overwrites_at_unlock(thread, &covered).await;
        let commit =
            async { if is_starved { Err(no_space()) } else { self.commit_covered(request.owner).await } };
        let (own, others) = tokio::join!(flush, commit);
        let lack = own.and(lack_of_room(others))?;
        // The lock may be held through a descriptor that only reads, or through one of another file.
        written?.into_iter().find_map(|inode| self.losses.lost_writes_of(inode)).map_or(Ok(lack), Err)
    }

    /// Sends the deferred unlocks and downgrades whose bytes can be committed now.
    pub(crate) async fn release_deferred(&self) {
        for (owner, stamp) in self.locks.deferring() {
            if self.commit_covered(owner).await.is_err() {
                continue;
            }
            let _guard = self.locks.owner_mutex(owner).lock().await;
            while let Some((range, session, handle)) = self.locks.next_deferred(owner, stamp) {
                let request = LockRequest { owner, range, handle, program: Program::Unknown }.to_proto();
                match self.cluster.set_lock(request, Some(session)).await {
                    Ok(Locked::Done { .. }) => self.locks.update(owner, handle, session, range),
                    // Under the mutex until the result is certain: the owner may take the range again.
                    Err(error) if is_in_doubt(&error) && self.cluster.session_id() == Some(session) => {
                        tokio::time::sleep(RELEASE_RETRY_DELAY).await
                    }
                    _ => break,
                }
            }
        }
    }

    /// Fails if pages of covered files were refused under the owner's locks: `munmap` reports nothing.
    pub(super) fn check_refusals(&self, owner: LockOwner) -> Result<()> {
        let mut result = Ok(());
        for inode in self.locks.take_refusals(owner) {
            self.losses.lose_refused_pages(inode);
            result = self.cluster.loss_of(inode).map_or(result, |loss| Err(loss.error));
        }
        result
    }

    /// As [`Locking::flush_locked`], for an owner whose `close` has written the pages of the locked file back. Fails only
    /// if bytes are left: files report their losses themselves.
    pub(super) async fn flush_closed(self: &Arc<Locking>, owner: LockOwner) -> Result<()> {
        if self.locks.exclusive_within(owner, &whole_file(LockMode::Unlocked)).is_empty() {
            return Ok(());
        }
        let mut covered = self.covered_files(owner);
        covered.remove(&owner.inode);
        self.write_covered_pages(&covered).await?;
        self.commit_covered(owner).await
    }

    /// A changed page that stayed would be written back whole, over the next holder's bytes. Returns the files whose loss fails
    /// the unlock.
    async fn write_covered_pages(self: &Arc<Locking>, covered: &BTreeSet<u64>) -> Result<Vec<u64>> {
        let written = self.pages.write_pages_back(covered.iter().copied().collect(), RootLock::Free).await?;
        written.iter().for_each(|&inode| self.losses.lose_refused_pages(inode));
        Ok(written)
    }

    /// Finds the files that a process has inherited, at its first lock: no request has told of them.
    pub(super) async fn list_inherited_files(&self, program: Program) {
        let Some(process) = program.process().filter(|it| !self.files.programs.lock().listed.contains(it))
        else {
            return;
        };
        let device_number = self.device_number.clone();
        let inodes =
            tokio::task::spawn_blocking(move || crate::callers::proc::open_inodes(process, &device_number))
                .await;
        let mut programs = self.files.programs.lock();
        inodes.into_iter().flatten().for_each(|inode| programs.inherit(inode, program));
        programs.listed.insert(process);
    }

    pub(super) fn covered_files(&self, owner: LockOwner) -> BTreeSet<u64> {
        let programs = self.locks.programs_of(owner);
        let mut files = self.files.programs.lock().files_of(&programs);
        files.insert(owner.inode);
        files
    }

    /// Selects the files whose writes must not outlast the owner's locks. One whose commit has failed at its last close may be anybody's.
    fn covers(&self, owner: LockOwner) -> impl Fn(u64) -> bool {
        let programs = self.locks.programs_of(owner);
        move |inode| {
            inode == owner.inode
                || !self.files.is_open(inode)
                || programs.iter().any(|&program| self.files.programs.lock().uses(program, inode))
        }
    }

    pub(super) fn has_covered_writes(&self, owner: LockOwner) -> bool {
        self.cluster.has_shared_writes(self.covers(owner))
    }

    async fn commit_covered(&self, owner: LockOwner) -> Result<()> {
        self.cluster.commit_shared_writes(self.covers(owner)).await
    }

    /// Brings the covered files up to date beside the one that was just locked. Under leases, only changed files cost anything.
    pub(super) async fn refresh_covered(&self, owner: LockOwner) -> Result<()> {
        let refresh = |file: File| async move {
            // This recalls a delegated file: its writer may have held a shared lock, or none.
            match Box::pin(self.attrs.refresh(&file)).await {
                Err(error) if !error.code.is_final() => return Err(error),
                _ => self.pages.refresh_changed_pages(file.inode()).await,
            }
            Ok(())
        };
        join_all(self.outdated_files(owner).into_iter().map(refresh)).await.into_iter().collect()
    }

    /// Returns the covered files of which another client may have a later state than the kernel.
    fn outdated_files(&self, owner: LockOwner) -> Vec<File> {
        let has_current_pages = |inode| {
            !self.pages.has_changed_pages(inode)
                && self.cache.get(inode, |it| it.pages.pending_drop).is_none()
        };
        let is_leased = |inode| self.cluster.opened(inode).is_some_and(|file| self.cluster.is_leased(&file));

        let own = self.locks.programs_of(owner);
        let mut programs = self.files.programs.lock();
        let ended = self.cluster.ended_leases(&mut programs.cursor);
        programs.mark_unchecked(ended);
        let mut inodes = programs
            .unchecked_of(&own, |inode| is_inside(inode) || (is_leased(inode) && has_current_pages(inode)));
        drop(programs);

        inodes.retain(|&inode| {
            inode != owner.inode && !(self.cluster.is_own(inode) && has_current_pages(inode))
        });
        inodes.into_iter().filter_map(|inode| self.cluster.opened(inode)).collect()
    }
}
