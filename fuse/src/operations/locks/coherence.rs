//! The next holder of a lock sees what was written under it.
//!
//! Nothing says which bytes a lock stands for: programs lock one byte for a whole file, and one file for others. So the release
//! of an exclusive lock commits all files of the mount, and a new lock brings all of them up to date.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use cairn_engine::{File, Locked};
use cairn_proto::fs::LockMode;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{Error, ErrorCode, Result};
use futures::future::join_all;

use super::{LockRequest, RELEASE_RETRY_DELAY, is_in_doubt, whole_file};
use crate::handles::FileHandle;
use crate::kernel_cache::mappings::mapped_by;
use crate::kernel_cache::pages::ALL;
use crate::locks::LockOwner;
use crate::mount_state::MountState;
use crate::proc::Lineage;

/// Sets the errors apart that end when there is room.
fn lack_of_room(result: Result<()>) -> Result<Option<Error>> {
    match result {
        Err(error) if error.code == ErrorCode::NoSpace => Ok(Some(error)),
        other => other.map(|()| None),
    }
}

impl MountState {
    /// Commits what was written under the locks that a request of `thread` gives up. Returns the cause if bytes wait for room.
    pub(super) async fn flush_locked(
        self: &Arc<MountState>,
        handle: &FileHandle,
        request: LockRequest,
        thread: u32,
    ) -> Result<Option<Error>> {
        let inode = request.owner.inode;
        handle.end_rewrite_of(thread);
        // Each attempt to commit takes a while to fail, and programs make hundreds of requests before they give up.
        let is_starved =
            self.cluster.is_full() && self.locks.has_waiting_releases() && self.cluster.has_shared_writes();
        let no_space = || ErrorCode::NoSpace.because("earlier writes wait for space");
        let flush = async {
            if is_starved && handle.file.dirty_bytes() > 0 && !self.cluster.is_own(inode) {
                return handle.check_usable().map(|()| Some(no_space()));
            }
            lack_of_room(self.flush(handle).await).and_then(|lack| match lack {
                Some(_) => handle.check_usable().map(|()| lack),
                None => Ok(None),
            })
        };
        let ranges = self.locks.exclusive_within(request.owner, &request.range);
        if ranges.is_empty() {
            let is_release = request.range.mode() == LockMode::Unlocked;
            return Ok(flush.await?.filter(|_| is_release && self.cluster.has_shared_writes()));
        }
        let written = self.write_pages_back([thread].into(), inode, ranges).await;
        handle.end_rewrite_of_mapping();
        self.end_rewrites_at_unlock(thread).await;
        let commit =
            async { if is_starved { Err(no_space()) } else { self.cluster.commit_shared_writes().await } };
        let (own, others) = tokio::join!(flush, commit);
        let lack = own.and(lack_of_room(others))?;
        // The lock may be held through a descriptor that only reads, or through one of another file.
        written?.into_iter().find_map(|inode| self.lost_writes_of(inode)).map_or(Ok(lack), Err)
    }

    /// Sends the unlocks and downgrades whose bytes have found room.
    pub(crate) async fn release_deferred(&self) {
        let owners = self.locks.deferring();
        if owners.is_empty() || self.cluster.commit_shared_writes().await.is_err() {
            return;
        }
        for (owner, stamp) in owners {
            let _guard = self.locks.owner_mutex(owner).lock().await;
            while let Some((range, session, handle)) = self.locks.next_deferred(owner, stamp) {
                let request = LockRequest { owner, range, handle }.to_proto();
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

    /// Fails if pages were refused under the owner's locks that may have been changed for `thread`: `munmap` reports nothing.
    pub(super) fn check_refusals(&self, owner: LockOwner, thread: u32) -> Result<()> {
        let mut result = Ok(());
        for (inode, opener) in self.locks.take_refusals(owner) {
            if opener.may_be_related(&Lineage::of(thread)) {
                self.lose_refused_pages(inode);
                result = self.cluster.loss_of(inode).map_or(result, |loss| Err(loss.error));
            }
        }
        result
    }

    /// As [`MountState::flush_locked`], for an owner whose `close` has written the pages of the locked file back. Fails only
    /// if bytes are left: files report their losses themselves.
    pub(super) async fn flush_closed(self: &Arc<MountState>, owner: LockOwner) -> Result<()> {
        if self.locks.exclusive_within(owner, &whole_file(LockMode::Unlocked)).is_empty() {
            return Ok(());
        }
        self.write_pages_back(self.locks.threads_of(owner), owner.inode, Vec::new()).await?;
        self.cluster.commit_shared_writes().await
    }

    /// Has the kernel write back the files that the processes of `threads` map, and at least `ranges` of the `locked` one. A
    /// changed page that stayed would be written back whole, over the next holder's bytes. Other pages do stay, because a
    /// notification cannot write pages back without dropping them. Returns the files whose loss fails the unlock.
    async fn write_pages_back(
        self: &Arc<MountState>,
        threads: BTreeSet<u32>,
        locked: u64,
        ranges: Vec<Range<u64>>,
    ) -> Result<Vec<u64>> {
        let size = |inode| self.cluster.opened(inode).map_or(0, |open| open.attr().size);
        let mut inodes = self.page_sessions.inodes();
        inodes.retain(|&inode| size(inode) > 0 && (inode != locked || !ranges.is_empty()));
        if inodes.is_empty() {
            return Ok(inodes);
        }
        let caller = threads.first().copied().unwrap_or(0);
        let (mapped, mut written) = (mapped_by(threads).await, Vec::new());
        for inode in inodes {
            let own: Vec<_> =
                mapped.iter().flatten().filter(|mapping| mapping.inode == inode).cloned().collect();
            let is_mapped = !own.is_empty();
            let is_synced = match is_mapped {
                true => self.sync_pages(inode, own).await,
                // Another process may map it.
                false => {
                    inode == locked
                        && ranges.iter().any(|range| range.start < size(inode))
                        && self.sync_pages_of_call(inode, caller).await
                }
            };
            if is_synced {
                self.lose_refused_pages(inode);
                written.push(inode);
                continue;
            }
            let ranges = match &mapped {
                Some(_) if is_mapped => vec![ALL],
                Some(_) if inode == locked => ranges.clone(),
                // A file that fails already must not fail the unlocks of all programs.
                None if inode == locked || self.lost_writes_of(inode).is_none() => vec![ALL],
                _ => continue,
            };
            for range in ranges.into_iter().filter(|range| range.start < size(inode)) {
                let mount = self.clone();
                // In a task of its own, which outlasts the deadline of the request.
                let task = tokio::spawn(async move { mount.invalidate_pages(inode, range).await });
                task.await
                    .map_err(|error| ErrorCode::Io.because(format!("writing pages back: {error}")))??;
                self.lose_refused_pages(inode);
                written.push(inode);
            }
        }
        Ok(written)
    }

    /// Brings the open files up to date beside the one that was just locked. Under leases, only changed files take a message.
    pub(super) async fn refresh_others(&self, locked: u64) -> Result<()> {
        let refresh = |file: File| async move {
            // This recalls a delegated file: its writer may have held a shared lock, or none.
            match Box::pin(self.refresh(&file)).await {
                Err(error) if !error.code.is_final() => return Err(error),
                _ => self.refresh_changed_pages(file.inode()).await,
            }
            Ok(())
        };
        join_all(self.shared_files_except(locked).into_iter().map(refresh)).await.into_iter().collect()
    }

    /// Returns the open files that other clients can use without a recall, or have changed before it was delegated.
    fn shared_files_except(&self, locked: u64) -> Vec<File> {
        let inodes: BTreeSet<u64> = self.files.all().iter().map(|handle| handle.file.inode()).collect();
        let is_shared = |&inode: &u64| {
            inode != locked
                && !is_inside(inode)
                && (!self.cluster.is_own(inode)
                    || self.has_changed_pages(inode)
                    || self.kernel_cache.pending_drop(inode).is_some())
        };
        inodes.into_iter().filter(is_shared).filter_map(|inode| self.cluster.opened(inode)).collect()
    }
}
