//! Pages of a mapping that find no room. The program has stored them already, and may exit without a call that
//! could fail. So they are kept, and the program's next access to a hole fails instead, as on a local disk.

use std::ops::Range;

use bytes::Bytes;
use cairn_proto::limits::MAX_OVERDRAFT_FOR_HOLES;
use cairn_proto::{Error, ErrorCode, Result};
use futures::future::BoxFuture;

use super::File;
use crate::data_path::write::Promise;
use crate::quota::stats_at;
use crate::types::backoff::Backoff;

/// Maximum number of files that are remembered to have had pages without room.
const MAX_OVERDRAWING: usize = 4096;
/// Shorter holes need no room: programs allocate a page by writing one byte of it.
const PAGE_BYTES: u64 = 4096;
/// The divisor of the room below a quota up to which holes are read ahead for mappings.
const READ_AHEAD_SHARE: u64 = 4;

/// Returns whether pages can be stored later. While space is being freed, its lack shows as a timeout.
pub(super) fn may_pass(error: &Error) -> bool {
    !error.code.is_final()
        || matches!(error.code, ErrorCode::NoSpace | ErrorCode::DiskFull | ErrorCode::ChainBroken)
}

impl File {
    /// Returns whether this is the write-back of a cache that touches the file's claim. The kernel joins adjacent pages.
    pub(super) fn writes_claimed_pages(&self, write: Range<u64>) -> bool {
        self.descriptor.writes_pages() && {
            let claim = &self.inode.state().claim;
            claim.below_quota.overlap(write) > 0 || claim.spare_quota > 0
        }
    }

    /// Notes that pages are kept which may have no room.
    pub(super) fn note_overdrawing(&self) {
        let mut files = self.inode.client.reservations.overdrawing.lock();
        if files.len() >= MAX_OVERDRAWING {
            files.pop_first();
        }
        files.insert(self.inode());
    }

    /// Buffers pages without a grant. This waits for room in the buffer as long as the file has a name.
    pub(super) async fn write_owed(&self, at: u64, piece: Bytes, completes: Option<u64>) -> Result<()> {
        self.note_overdrawing();
        let (inode, mut backoff) = (&self.inode, Backoff::new());
        loop {
            let Err(error) = self.write_buffered(at, piece.clone(), Promise::default(), completes).await
            else {
                return Ok(());
            };
            if !may_pass(&error) {
                return Err(error);
            }
            self.descriptor.check_write(inode, &inode.state())?;
            // The file itself may fill the disks, and is not deleted before its mapping ends.
            let is_removed = match inode.layout_page(&self.cred, 0, 1).await {
                Ok(page) => page.attr.is_some_and(|attr| attr.nlink == 0),
                Err(error) => error.code == ErrorCode::Stale,
            };
            if is_removed || self.attr().nlink == 0 {
                return Err(error);
            }
            tracing::warn!(inode = self.inode(), %error, "mapped pages not stored; retrying until the file is removed");
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    /// Fails if earlier pages of the file had no room, and the unclaimed holes of this range have none either. To be called
    /// before a mapping gets these pages.
    pub fn check_room_for_pages(&self, offset: u64, length: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (inode, overdrawing) = (&self.inode, &self.inode.client.reservations.overdrawing);
            if !overdrawing.lock().contains(&inode.number) {
                return Ok(());
            }
            let holes = self.unclaimed_holes(offset, length, PAGE_BYTES).await?;
            let bytes: u64 =
                holes.iter().map(|hole| hole.end - hole.start).filter(|bytes| *bytes >= PAGE_BYTES).sum();
            if bytes > 0 {
                Box::pin(inode.check_room(bytes, |_| bytes)).await?;
                overdrawing.lock().remove(&inode.number);
            }
            Ok(())
        })
    }

    /// Returns whether a store into a mapping can add to the usage of a quota.
    pub async fn has_holes_below_quota(&self) -> bool {
        let attr = self.attr();
        attr.allocated < attr.size && self.inode.current_reservation().await.is_some()
    }

    /// Fails unless the leader would accept stores into all holes that mappings have got, with those of this range. A read-ahead
    /// gets only a part of that room, so that it leaves most to the pages that the program touches.
    pub fn admit_mapped_holes(
        &self,
        offset: u64,
        length: u64,
        is_read_ahead: bool,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if !self.has_bounded_overdraft() {
                return self.check_overdraft(offset, length, true).await;
            }
            let (inode, channel) = (&self.inode, &self.inode.client.channel);
            let holes = self.unclaimed_holes(offset, length, PAGE_BYTES).await?;
            let Some(reservation) = inode.current_reservation().await.filter(|_| !holes.is_empty()) else {
                return Ok(());
            };
            let limits = stats_at(channel, reservation.quota).await?.limits;
            let rooms = limits.iter().filter_map(|tree| {
                Some(tree.max_bytes?.saturating_add(MAX_OVERDRAFT_FOR_HOLES).saturating_sub(tree.bytes))
            });
            let mut state = inode.state();
            let room = rooms.min().unwrap_or(u64::MAX).saturating_sub(state.overlay.bytes());
            let (attr, mapped) = (state.shown(), &mut state.claim.mapped_holes);
            let new: u64 =
                holes.iter().map(|hole| hole.end - hole.start - mapped.overlap(hole.clone())).sum();
            let most = if is_read_ahead { room / READ_AHEAD_SHARE } else { room };
            if attr.size.saturating_sub(attr.allocated) > room && mapped.bytes() + new > most {
                return Err(
                    ErrorCode::QuotaExceeded.because("no room for stores into the mapped holes of the file")
                );
            }
            holes.into_iter().for_each(|hole| mapped.insert(hole));
            Ok(())
        })
    }

    /// Returns whether the file has holes that no cache may hold while it can be mapped, because a quota is too far overdrawn.
    /// A file that is not known to be below a quota costs no query, and all files of one quota share theirs.
    pub async fn has_refused_holes(&self, is_mapped: bool) -> bool {
        let (client, attr) = (&self.inode.client, self.attr());
        let last = self.inode.state().quota.report().cloned().filter(|_| attr.allocated < attr.size);
        let Some(reservation) = last.as_ref().and_then(|last| last.reservation.clone()) else { return false };
        Box::pin(client.reservations.report(&client.channel, reservation.quota, last)).await;
        let is_bounded = self.has_bounded_overdraft();
        reservation.overdraft.lock().refuses_holes(is_mapped, is_bounded)
    }

    /// Returns whether the leader can reject pages of this client.
    fn has_bounded_overdraft(&self) -> bool {
        let client = &self.inode.client;
        client.channel.sole_user().is_some() || client.subdir().is_some()
    }

    /// Fails if this range has such holes.
    pub fn check_overdraft(&self, offset: u64, length: u64, is_mapped: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.has_refused_holes(is_mapped).await
                && !self.unclaimed_holes(offset, length, 1).await?.is_empty()
            {
                let cause = "the quota is overdrawn, and a mapping could fill these holes; free space, or close the file's writers";
                return Err(ErrorCode::QuotaExceeded.because(cause));
            }
            Ok(())
        })
    }

    async fn unclaimed_holes(&self, offset: u64, length: u64, shortest: u64) -> Result<Vec<Range<u64>>> {
        let size = self.attr().size;
        let mut holes = Box::pin(self.holes_in(offset..offset.saturating_add(length).min(size))).await?;
        let state = self.inode.state();
        holes.retain(|hole| {
            (hole.end - hole.start >= shortest || hole.end == size)
                && state.claim.below_quota.overlap(hole.clone()) == 0
                && !state.overlay.overlaps(hole.start, hole.end)
        });
        Ok(holes)
    }
}
