//! Admitting writes below a quota: buffered within the client's allowance ([`crate::allowance`]), and committed one by one
//! near the limit. So the write that has no room is the one that fails, and earlier ones are kept.

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::{Result, fs};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

use super::commit::owned;
use super::inode::State;
use super::{File, Inode};
use crate::allowance::{Allowance, Report};
use crate::inode_table::Source;
use crate::open_files::commit_each;

/// The right to write some bytes, to be kept until they are buffered or committed.
pub(super) enum Admission {
    /// They add nothing to a quota.
    Free,
    /// They were taken from an allowance.
    Allowed { _turn: OwnedRwLockReadGuard<()> },
    /// The leader has to decide before the write returns. No other bytes of this client wait for the same room.
    Checked { _turn: OwnedRwLockWriteGuard<()> },
}

impl Admission {
    pub(super) fn may_buffer(&self) -> bool {
        !matches!(self, Admission::Checked { .. })
    }
}

impl State {
    /// Returns the most that a write adds to the usage of the file.
    fn growth(&self, offset: u64, length: u64) -> u64 {
        let kept = self.kept();
        let has_holes = kept.allocated < kept.size;
        if has_holes { length } else { (offset + length).saturating_sub(kept.size.max(offset)) }
    }

    /// Returns whether commits depend on earlier ones or on a lock. Such a writer gives up at the first error, and resumes
    /// at the committed size.
    fn is_ordered(&self) -> bool {
        self.is_sequential || self.lock_owner != 0 || self.expected_size.is_some()
    }

    /// Returns the allowance that the file's uncommitted bytes were taken from.
    pub(super) fn allowance(&self) -> Option<&Arc<Allowance>> {
        self.quota.as_ref()?.allowance.as_ref()
    }
}

impl File {
    /// Records the directory in which the file was just created: its quotas may be known already.
    pub(crate) fn note_created_in(&self, directory: u64) {
        self.inode.state().created_in = Some(directory);
    }

    /// As [`Inode::admit`], which may commit earlier writes: their loss fails this write, and no later one.
    pub(super) async fn admit(&self, offset: Option<u64>, length: u64) -> Result<Admission> {
        let admission = self.inode.admit(offset, length).await;
        if admission.is_err() {
            self.descriptor.check_quota(&mut self.inode.state())?;
        }
        admission
    }

    /// Writes a piece by a commit of its own. If that is rejected, the file stays as it was, and no flush has a loss to report.
    pub(super) async fn write_checked(&self, at: u64, piece: Bytes, admission: Admission) -> Result<()> {
        let File { inode, cred, descriptor, .. } = self.clone();
        owned(async move {
            let _admission = admission;
            // Another writer's admission may have lost earlier writes.
            descriptor.check_quota(&mut inode.state())?;
            let (_places, mut extents) = inode.store(piece).await?;
            extents.iter_mut().for_each(|extent| extent.file_offset += at);
            let _in_order = inode.committing.lock().await;
            let now = inode.client.now_ns();
            let file = {
                let state = inode.state();
                descriptor.check_write(&inode, &state)?;
                fs::FileCommit { mtime_ns: Some(now), ..state.commit_of(inode.number(), extents.clone()) }
            };
            let (attr, _) = inode.client.commit_file(&cred, file, now).await?;
            let state = inode.state();
            let mut record = state.entry.lock();
            record.change(|attr| (attr.mtime_ns, attr.ctime_ns) = (now, attr.ctime_ns.max(now)));
            record.merge(&attr, Source::Commit(&extents));
            Ok(())
        })
        .await
    }
}

impl Inode {
    /// Admits a write of `length` bytes at `offset`; `None`: at the end. After [`Admission::Checked`], all earlier writes of
    /// the file are committed.
    async fn admit(self: &Arc<Inode>, offset: Option<u64>, length: u64) -> Result<Admission> {
        let bytes = {
            let state = self.state();
            if state.is_ordered() { 0 } else { offset.map_or(length, |offset| state.growth(offset, length)) }
        };
        if bytes == 0 {
            return Ok(Admission::Free);
        }
        let Some(allowance) = self.current_allowance().await else { return Ok(Admission::Free) };
        let shared = Arc::clone(&allowance.turn).read_owned().await;
        if allowance.take(bytes) {
            return Ok(Admission::Allowed { _turn: shared });
        }
        drop(shared);
        // Boxed, or the future of every write would have room for it.
        Box::pin(self.admit_alone(&allowance, bytes)).await
    }

    async fn admit_alone(self: &Arc<Inode>, allowance: &Arc<Allowance>, bytes: u64) -> Result<Admission> {
        let alone = Arc::clone(&allowance.turn).write_owned().await;
        // Another writer may have renewed it meanwhile.
        if !allowance.take(bytes) {
            self.commit_all_within(allowance).await?;
            allowance.renew(&self.client.channel, self.quota_place().unwrap_or(self.number)).await?;
            if !allowance.take(bytes) {
                allowance.clear();
                return Ok(Admission::Checked { _turn: alone });
            }
        }
        Ok(Admission::Allowed { _turn: alone.downgrade() })
    }

    async fn current_allowance(&self) -> Option<Arc<Allowance>> {
        let (last, created_in) = match &mut *self.state() {
            State { quota: Some(report), .. } if report.is_current() => return report.allowance.clone(),
            state => (state.quota.clone(), state.created_in.take()),
        };
        let client = &self.client;
        let report = match self.quota_place().or(created_in).unwrap_or(self.number) {
            0 => Report::unlimited(),
            place => Box::pin(client.allowances.report(&client.channel, place, last)).await,
        };
        self.state().quota.insert(report).allowance.clone()
    }

    /// Returns the nearest quota of a delegated file, which the leader may not know yet; 0: it has none.
    fn quota_place(&self) -> Option<u64> {
        self.client.namespace.delegations.quota_of(self.number)
    }

    /// Commits this file, and all others that have taken from the allowance. Their descriptors report their errors.
    async fn commit_all_within(self: &Arc<Inode>, allowance: &Arc<Allowance>) -> Result<()> {
        let mut others = self.client.open_files.dirty();
        others.retain(|file| {
            file.number != self.number
                && file.state().allowance().is_some_and(|its| Arc::ptr_eq(its, allowance))
        });
        futures::join!(Arc::clone(self).commit(), commit_each(others)).0
    }
}
