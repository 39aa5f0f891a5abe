//! Room for `fallocate`: a [claim](super::parts::claim) for the holes of the range. A quota counts the extents of a file, so its room
//! can also be taken for good, with zeros.

use std::ops::Range;

use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;

use super::File;
use super::admit::Intent;
use super::commit::owned;
use crate::data_path::write::LaneKey;
use crate::metadata_cache::inode_table::Source;

/// Maximum number of zeros that one commit adds. All its extents name the same bytes, as those of clones do.
const STEP_BYTES: u64 = 1 << 30;

impl File {
    /// Claims room on the disks and below the quotas for the holes of a range, also beyond the end of the file, while the
    /// file is open. Disk space beyond the client's maximum of claims is only checked.
    pub fn check_room_for(&self, offset: u64, length: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.is_request_done() {
                return Ok(());
            }
            self.commit().await?;
            let range = offset..offset.saturating_add(length);
            let holes = self.holes_in(range.clone()).await?;
            if holes.is_empty() {
                // Mapped pages there must not be refused either.
                let claim = &mut self.inode.state().claim;
                claim.below_quota.insert(range);
                claim.is_allocated = true;
                return Ok(());
            }
            self.claim_holes(range, holes).await.inspect_err(|_| self.inode.state().claim.release_quota())
        })
    }

    async fn claim_holes(&self, range: Range<u64>, holes: Vec<Range<u64>>) -> Result<()> {
        let (inode, client) = (&self.inode, &self.inode.client);
        let reservation = inode.current_reservation().await;

        // Below the quotas, the spare room of a rewrite is used first.
        let (new, more, wanted, is_within_rewrite) = {
            let mut state = inode.state();
            let attr = state.shown();
            let claim = &mut state.claim;
            let is_same_quota = claim.quota() == reservation.as_ref().map(|held| held.quota);
            if !is_same_quota {
                claim.spare_quota = 0;
                claim.rewrites.quota_room = 0;
            }
            let new: u64 = holes.iter().map(|hole| claim.outside(hole)).sum();
            let lacking = new.saturating_sub(claim.spare_quota);
            let growth = claim.growth(&attr) + lacking;
            let bytes =
                claim.below_quota.bytes() + claim.outside(&range) + claim.spare_quota.saturating_sub(new);
            let wanted = fs::FileClaim { inode: inode.number, allocated: attr.allocated + growth, bytes };
            let more = if is_same_quota { lacking } else { growth };
            (new, more, wanted, lacking == 0 && (new > 0 || claim.is_within_rewrite))
        };
        let reserved = self.claim_quota(reservation, wanted, more).await?;

        // On the disks, the claims of all files add up.
        let mut claims = client.claims.0.lock().await;
        let (missing, mut on_disks) = {
            let claim = &inode.state().claim;
            let bytes: u64 =
                holes.iter().map(|hole| hole.end - hole.start - claim.unwritten.overlap(hole.clone())).sum();
            (claim.missing_space(bytes), bytes.saturating_sub(claim.spare_space))
        };
        let mut claimed = 0;
        claims.insert(inode.number);
        claims.retain(|&number| {
            let Some(file) = client.open_files.find(number) else { return false };
            let state = file.state();
            claimed += state.claim.space.bytes();
            on_disks += state.claim.missing_space(0);
            !state.claim.is_empty() || number == inode.number
        });

        // First, so that a hopeless claim does not take the last space from other writers.
        let spare = client.lanes.spare_claim_space(LaneKey::of(&self.attr()));
        if !is_within_rewrite {
            inode.check_room(on_disks.saturating_sub(spare), |_| 0).await?;
        }
        let most = client.lanes.max_claimed_bytes().await?.saturating_sub(claimed);
        let space = inode.claim_space(if is_within_rewrite { 0 } else { missing.min(most) }).await?;

        let claim = &mut inode.state().claim;
        claim.reserved = reserved;
        for hole in holes {
            claim.holes.insert(hole.clone());
            claim.unwritten.insert(hole);
        }
        claim.below_quota.insert(range);
        claim.space.merge(space);
        claim.spend(new);
        claim.is_within_rewrite = is_within_rewrite;
        claim.is_allocated = true;
        Ok(())
    }

    /// Adds a write outside the allocated ranges to the claim, while they have holes. The leader knows no ranges, and would count
    /// its bytes as theirs.
    pub(super) async fn claim_beside_allocation(&self, write: Range<u64>) -> Result<()> {
        let inode = &self.inode;
        let reserved = {
            let state = inode.state();
            let claim = &state.claim;
            let has_holes = claim.growth(&state.shown()) > claim.spare_quota;
            claim.reserved.clone().filter(|_| has_holes && claim.quota() == state.reserved_quota())
        };
        let Some(reserved) = reserved else {
            return Ok(());
        };
        let grown_by = |more: u64| {
            let state = inode.state();
            let allocated =
                state.kept().allocated + state.overlay.bytes() + state.claim.growth(&state.shown());
            fs::FileClaim {
                inode: inode.number,
                allocated: allocated + more,
                bytes: state.claim.quota_bytes() + more,
            }
        };

        // Far from the limit, an upper bound will do.
        let outside = inode.state().claim.outside(&write);
        if reserved.grow_from_share(grown_by(outside), outside) {
            return Ok(());
        }

        // An overwrite needs no room.
        self.commit().await?;
        let holes = self.holes_in(write).await?;
        let more = holes.iter().map(|hole| inode.state().claim.outside(hole)).sum();
        self.claim_quota(Some(reserved.reservation.clone()), grown_by(more), more).await.map(drop)
    }

    /// Returns the parts of a range that have no committed bytes.
    pub(super) async fn holes_in(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        let (attr, mut holes) = (self.attr(), Vec::new());
        let (mut at, inside) = (range.start, range.end.min(attr.size));
        if attr.allocated >= attr.size {
            at = at.max(inside);
        }
        while attr.allocated > 0 && at < inside {
            let page = self.inode.layout_page(&self.cred, at, inside).await?;
            for extent in &page.extents {
                holes.extend((at < extent.file_offset).then_some(at..extent.file_offset));
                at = at.max(extent.file_offset + extent.length);
            }
            if page.end || page.extents.is_empty() {
                break;
            }
        }
        holes.extend((at < range.end).then_some(at..range.end));
        Ok(holes)
    }

    /// Below a quota, extends the file with zeros over the part of `[offset, end)` that lies beyond its end. Writes there need
    /// no more room. Holes inside the file stay: another client may be filling them.
    pub fn take_quota_for(&self, offset: u64, end: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.is_request_done() || self.inode.current_reservation().await.is_none() {
                return Ok(());
            }
            loop {
                self.commit().await?;
                let (file, size) = (self.clone(), self.committed_size());
                let start = offset.max(size);
                if start >= end {
                    return Ok(());
                }
                match owned(async move { file.add_zeros(size, start, end.min(start + STEP_BYTES)).await })
                    .await
                {
                    Err(error) if error.code == ErrorCode::Busy => {
                        let latest = self.inode.layout_page(&self.cred, 0, 1).await?.attr;
                        latest.iter().for_each(|attr| self.learn(attr));
                        if self.committed_size() == size {
                            return Err(error);
                        }
                    }
                    // The old content is gone, and the claim admits the new one.
                    Err(error)
                        if matches!(error.code, ErrorCode::QuotaExceeded | ErrorCode::NoSpace)
                            && self.inode.state().claim.is_within_rewrite =>
                    {
                        return Ok(());
                    }
                    added => added?,
                }
            }
        })
    }

    /// Commits zeros at `[start, end)`. `Busy`: the file does not have this `size` any more, and may have bytes there.
    async fn add_zeros(&self, size: u64, start: u64, end: u64) -> Result<()> {
        let inode = &self.inode;
        let _admission = self.admit(Intent::Zeros { at: start }, end - start).await?;
        let block = (end - start).min(MAX_PAYLOAD as u64) as usize;
        let (_places, zeros) = inode.store(None, vec![0; block].into()).await?;
        let mut extents = Vec::new();
        for base in (start..end).step_by(block) {
            for part in zeros.iter().filter(|part| base + part.file_offset < end) {
                let file_offset = base + part.file_offset;
                extents.push(fs::Extent { file_offset, length: part.length.min(end - file_offset), ..*part });
            }
        }
        let _in_order = inode.committing.lock().await;
        let commit = fs::FileCommit {
            expected_size: Some(size),
            is_admitted: false,
            ..inode.state().commit_of(inode.number, extents)
        };
        let (attr, _) = inode.client.commit_file(&self.cred, commit, inode.client.now_ns()).await?;
        inode.learn(&attr, Source::Change);
        inode.note_resized(&attr);
        inode.state().claim.holes.remove(start..end);
        Ok(())
    }
}
