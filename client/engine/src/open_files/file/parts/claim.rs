//! A claim: room for writes that have not come yet, after `fallocate` or before a rewrite. No I/O.
//!
//! These writes are admitted like all others while there is room. One that would be refused falls back on the claim, and is
//! committed before it returns. The room below a quota is a part of the session's [reservation](crate::quota).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use cairn_proto::fs;

use super::range_set::RangeSet;
use crate::data_path::write::Promise;
use crate::quota::QuotaClaim;

/// Least and most disk space beyond the claimed ranges: the kernel writes some pages of a mapping more than once.
const MARGIN: (u64, u64) = (16 << 10, 1 << 20);

/// Bytes by which the new content of a rewrite may be longer than the old, on the disks.
pub(crate) const DISK_MARGIN: u64 = 64 << 10;

/// The overlapping rewrites of a file. Each may write as much as the longest content that one of them has replaced: what a later
/// one finds in the file is no measure of that.
#[derive(Default)]
pub(crate) struct RewriteRoom {
    /// The descriptors that have emptied the file, or are about to.
    pub descriptors: BTreeSet<u64>,
    /// The bytes of that content, and the room for the new one below the quotas.
    pub old_bytes: u64,
    pub quota_room: u64,
}

/// The claim of one open file.
#[derive(Default)]
pub(crate) struct Claim {
    /// The ranges for which the quotas had room.
    pub below_quota: RangeSet,
    /// Those of them that are not in the usage yet: neither written, nor filled with zeros.
    pub holes: RangeSet,
    /// Its part of the reservation below the nearest of them.
    pub reserved: Option<Arc<QuotaClaim>>,
    /// The ranges that still need disk space, and that space.
    pub unwritten: RangeSet,
    pub space: Promise,
    pub rewrites: RewriteRoom,
    /// It has ranges from `fallocate`, and lasts while the file is open. Otherwise it ends with the last rewrite.
    pub is_allocated: bool,
    /// The room of a rewrite that has no range yet, below the quotas and on the disks. The first new bytes get it, at any offset.
    pub spare_quota: u64,
    pub spare_space: u64,
    /// Holes without a claim that a mapping has got, and may have stored into.
    pub mapped_holes: RangeSet,
    /// The latest `fallocate` needed no room but that of a rewrite.
    pub is_within_rewrite: bool,
}

impl Claim {
    /// Returns the quota below which it has its room.
    pub fn quota(&self) -> Option<u64> {
        self.reserved.as_ref().map(|reserved| reserved.reservation.quota)
    }

    /// Gives the reservation back what neither a range nor a rewrite needs.
    pub fn release_quota(&self) {
        if let Some(reserved) = &self.reserved {
            reserved.shrink(self.quota_bytes().max(self.rewrites.quota_room));
        }
    }

    /// Returns the disk space that it lacks with so many `more` unwritten bytes.
    pub fn missing_space(&self, more: u64) -> u64 {
        self.needed_space(more).saturating_sub(self.space.bytes())
    }

    fn needed_space(&self, more: u64) -> u64 {
        let (unwritten, all) =
            (self.unwritten.bytes() + self.spare_space.max(more), self.below_quota.bytes() + more);
        let has_margin = all > 0 && (self.is_allocated || self.rewrites.descriptors.is_empty());
        unwritten + if has_margin { (all / 16).clamp(MARGIN.0, MARGIN.1) } else { 0 }
    }

    /// Returns the most that its writes add to the usage of the file.
    pub fn growth(&self, file: &fs::Attr) -> u64 {
        let holes = file.size.max(self.below_quota.end()).saturating_sub(file.allocated);
        holes.min(self.holes.bytes()).min(self.below_quota.bytes()) + self.spare_quota
    }

    /// Returns the bytes that no quota may refuse. Written ones count: another client may remove them.
    pub fn quota_bytes(&self) -> u64 {
        self.below_quota.bytes() + self.spare_quota
    }

    /// Returns whether it has nothing below a quota.
    pub fn is_empty(&self) -> bool {
        self.quota_bytes() == 0
    }

    /// Returns the bytes of a write that are in none of its ranges.
    pub fn outside(&self, write: &Range<u64>) -> u64 {
        write.end - write.start - self.below_quota.overlap(write.clone())
    }

    /// Returns whether no quota may refuse this write.
    pub fn has_quota_for(&self, write: Range<u64>) -> bool {
        self.outside(&write) <= self.spare_quota
    }

    /// Returns the disk space for one rewrite that replaces so many bytes, and for what the others have yet to write.
    pub fn space_for_rewrites(&self, old_bytes: u64) -> u64 {
        let one = old_bytes.max(self.rewrites.old_bytes) + DISK_MARGIN;
        (one + self.spare_space + self.unwritten.bytes()).min(one * self.rewrites.descriptors.len() as u64)
    }

    /// Returns whether this write may use the space. Outside a rewrite, a mere overwrite gets only the margin.
    pub fn has_space_for(&self, write: Range<u64>) -> bool {
        let (length, space) = (write.end - write.start, self.space.bytes());
        match self.unwritten.overlap(write.clone()) {
            0 if self.spare_space == 0 => {
                self.has_quota_for(write) && length + self.unwritten.bytes() <= space
            }
            _ => length <= space,
        }
    }

    pub fn take_space(&mut self, write: Range<u64>) -> Option<Promise> {
        self.has_space_for(write.clone()).then(|| self.space.take(write.end - write.start))
    }

    /// Gives spare room to bytes that have a range now.
    pub fn spend(&mut self, bytes: u64) {
        self.spare_quota = self.spare_quota.saturating_sub(bytes);
        self.spare_space = self.spare_space.saturating_sub(bytes);
    }

    pub fn note_written(&mut self, write: Range<u64>) {
        let new = self.outside(&write);
        if (1..=self.spare_quota).contains(&new) {
            self.below_quota.insert(write.clone());
        }
        self.spend(new);
        self.release_space(write);
    }

    pub fn give_up(&mut self, range: Range<u64>) {
        self.below_quota.remove(range.clone());
        self.release_space(range);
        self.release_quota();
    }

    fn release_space(&mut self, range: Range<u64>) {
        self.mapped_holes.remove(range.clone());
        self.holes.remove(range.clone());
        self.unwritten.remove(range);
        self.space.truncate(self.needed_space(0));
    }

    pub fn note_truncated(&mut self, size: u64) {
        self.is_allocated &= size > 0;
        self.give_up(size..u64::MAX);
        self.renew_spare_quota();
    }

    /// Makes all room of the rewrites spare that is in no range.
    pub fn renew_spare_quota(&mut self) {
        if !self.rewrites.descriptors.is_empty() {
            self.spare_quota = self.rewrites.quota_room.saturating_sub(self.below_quota.bytes());
        }
    }

    /// Ends the rewrite of a descriptor, if it has one.
    pub fn note_left(&mut self, descriptor: u64) {
        if !self.rewrites.descriptors.remove(&descriptor) {
            return;
        }
        if !self.rewrites.descriptors.is_empty() {
            self.spare_space = self.spare_space.min(self.space_for_rewrites(0));
            self.space.truncate(self.needed_space(0));
        } else if self.is_allocated {
            self.rewrites = RewriteRoom::default();
        } else {
            *self = Claim::default();
        }
    }
}
