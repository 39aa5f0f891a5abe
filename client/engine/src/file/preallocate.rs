//! Room for `fallocate`. Every write goes to a new place on the disks, so their space is only checked. A quota counts the
//! extents of a file, so its room can be taken ahead with zeros.

use std::collections::BTreeMap;

use cairn_proto::limits::{LEVEL_0_2, MAX_PAYLOAD};
use cairn_proto::{ErrorCode, Result, fs};

use super::File;
use super::commit::owned;
use crate::inode_table::Source;

/// Maximum number of zeros that one commit adds. All its extents name the same bytes, as those of clones do.
const STEP_BYTES: u64 = 1 << 30;

/// For each open file with preallocated holes, the bytes that it has once they are written.
#[derive(Default)]
pub(crate) struct Claims(tokio::sync::Mutex<BTreeMap<u64, u64>>);

fn unwritten(claim: u64, file: &fs::Attr) -> u64 {
    claim.min(file.size).saturating_sub(file.allocated)
}

impl File {
    /// Fails unless the disks and the quotas have room for the holes of a range, also beyond the end of the file, beside
    /// the holes for which this client has checked earlier in files that are still open.
    pub async fn check_room_for(&self, offset: u64, length: u64) -> Result<()> {
        if self.is_request_done() {
            return Ok(());
        }
        self.commit().await?;
        let (attr, end) = (self.attr(), offset.saturating_add(length));
        let (mut at, inside) = (offset, end.min(attr.size));
        let mut holes = length;
        if attr.allocated >= attr.size {
            holes -= inside.saturating_sub(offset);
        }
        while (1..attr.size).contains(&attr.allocated) && at < inside {
            let page = self.inode.layout_page(&self.cred, at, inside).await?;
            for extent in &page.extents {
                let until = (extent.file_offset + extent.length).min(inside);
                holes -= until.saturating_sub(extent.file_offset.max(at));
                at = at.max(until);
            }
            if page.end || page.extents.is_empty() {
                break;
            }
        }
        if holes == 0 {
            return Ok(());
        }
        let (inode, client) = (&self.inode, &self.inode.client);
        let quota = inode.current_reservation().await.map_or(0, |reservation| reservation.quota);
        let mut claims = client.claims.0.lock().await;
        let earlier = claims.get(&attr.inode).map_or(0, |&claim| unwritten(claim, &attr));
        let own = (earlier + holes).min(attr.size.max(end).saturating_sub(attr.allocated));
        let (mut on_disks, mut below_quota) = (own, own);
        claims.retain(|&number, claim| {
            let Some(file) = client.registrations.find(number) else { return false };
            let bytes = unwritten(*claim, &file.attr());
            if number != attr.inode {
                on_disks += bytes;
                below_quota += if file.inode.reserved_quota() == quota { bytes } else { 0 };
            }
            bytes > 0
        });
        inode.check_room(on_disks, |_| below_quota).await?;
        claims.insert(attr.inode, attr.allocated + own);
        Ok(())
    }

    /// Below a quota, extends the file with zeros over the part of `[offset, end)` that lies beyond its end. Writes there need
    /// no more room. Holes inside the file stay: another client may be filling them.
    pub async fn take_quota_for(&self, offset: u64, end: u64) -> Result<()> {
        if self.is_request_done()
            || self.inode.current_reservation().await.is_none()
            || !self.inode.client.channel.supports(LEVEL_0_2)
        {
            return Ok(());
        }
        loop {
            self.commit().await?;
            let (file, size) = (self.clone(), self.committed_size());
            let start = offset.max(size);
            if start >= end {
                return Ok(());
            }
            match owned(async move { file.add_zeros(size, start, end.min(start + STEP_BYTES)).await }).await {
                Err(error) if error.code == ErrorCode::Busy => {
                    let latest = self.inode.layout_page(&self.cred, 0, 1).await?.attr;
                    latest.iter().for_each(|attr| self.learn(attr));
                    if self.committed_size() == size {
                        return Err(error);
                    }
                }
                added => added?,
            }
        }
    }

    /// Commits zeros at `[start, end)`. `Busy`: the file does not have this `size` any more, and may have bytes there.
    async fn add_zeros(&self, size: u64, start: u64, end: u64) -> Result<()> {
        let inode = &self.inode;
        let _admission = self.admit(Some(start), end - start, false).await?;
        let block = (end - start).min(MAX_PAYLOAD as u64) as usize;
        let (_places, zeros) = inode.store(vec![0; block].into()).await?;
        let mut extents = Vec::new();
        for base in (start..end).step_by(block) {
            for part in zeros.iter().filter(|part| base + part.file_offset < end) {
                let file_offset = base + part.file_offset;
                extents.push(fs::Extent { file_offset, length: part.length.min(end - file_offset), ..*part });
            }
        }
        let _in_order = inode.committing.lock().await;
        let commit =
            fs::FileCommit { expected_size: Some(size), ..inode.state().commit_of(inode.number, extents) };
        let (attr, _) = inode.client.commit_file(&self.cred, commit, inode.client.now_ns()).await?;
        inode.learn(&attr, Source::Change);
        Ok(())
    }
}
