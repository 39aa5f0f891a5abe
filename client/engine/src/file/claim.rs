//! A claim: room for writes that have not come yet, after `fallocate` or before a rewrite. No I/O.
//!
//! These writes are admitted like all others while there is room. One that would be refused falls back on the claim, and is
//! committed before it returns.

use std::collections::BTreeSet;
use std::ops::Range;

use cairn_proto::fs;

use super::range_set::RangeSet;
use crate::write::Promise;

/// Least and most disk space beyond the claimed ranges: the kernel writes some pages of a mapping more than once.
const MARGIN: (u64, u64) = (16 << 10, 1 << 20);

/// The claim of one open file.
#[derive(Default)]
pub(super) struct Claim {
    /// The ranges for which the quotas had room.
    pub below_quota: RangeSet,
    /// The nearest of them; 0: there was none.
    pub quota: u64,
    /// The ranges that still need disk space, and that space.
    pub unwritten: RangeSet,
    pub space: Promise,
    /// The descriptors with the last of which the claim of a rewrite ends. Any other lasts while the file is open.
    pub rewriters: BTreeSet<u64>,
    /// The room of a rewrite that has no range yet, below the quotas and on the disks. The first new bytes get it, at any offset.
    pub spare_quota: u64,
    pub spare_space: u64,
    /// Holes without a claim that a mapping has got, and may have stored into.
    pub mapped_holes: RangeSet,
    /// The latest `fallocate` needed no room but that of a rewrite.
    pub is_within_rewrite: bool,
}

impl Claim {
    /// Returns the disk space that it lacks with so many `more` unwritten bytes.
    pub fn missing_space(&self, more: u64) -> u64 {
        self.needed_space(more).saturating_sub(self.space.bytes())
    }

    fn needed_space(&self, more: u64) -> u64 {
        let (unwritten, all) =
            (self.unwritten.bytes() + self.spare_space.max(more), self.below_quota.bytes() + more);
        let has_margin = all > 0 && self.rewriters.is_empty();
        unwritten + if has_margin { (all / 16).clamp(MARGIN.0, MARGIN.1) } else { 0 }
    }

    /// Returns the most that its writes add to the usage of the file.
    pub fn growth(&self, file: &fs::Attr) -> u64 {
        let holes = file.size.max(self.below_quota.end()).saturating_sub(file.allocated);
        holes.min(self.unwritten.bytes()).min(self.below_quota.bytes()) + self.spare_quota
    }

    /// Returns its room below the quotas, used or not.
    fn quota_bytes(&self) -> u64 {
        self.below_quota.bytes() + self.spare_quota
    }

    /// Returns whether it has nothing below a quota.
    pub fn is_empty(&self) -> bool {
        self.quota_bytes() == 0
    }

    /// Returns the bytes of a write that are in none of its ranges.
    fn outside(&self, write: &Range<u64>) -> u64 {
        write.end - write.start - self.below_quota.overlap(write.clone())
    }

    /// Returns whether no quota may refuse this write.
    pub fn has_quota_for(&self, write: Range<u64>) -> bool {
        self.outside(&write) <= self.spare_quota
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

    /// Lets a descriptor share the rewrite that another one has begun. Returns the room that this had below the quotas.
    pub fn join_rewrite(&mut self, descriptor: u64) -> Option<u64> {
        self.rewriters.iter().find(|other| **other != descriptor)?;
        self.rewriters.insert(descriptor);
        Some(self.quota_bytes())
    }

    /// Makes the room that a rewrite has used spare again, with new disk `space` for it.
    pub fn restart_rewrite(&mut self, space: Promise) {
        self.spare_quota += std::mem::take(&mut self.below_quota).bytes();
        self.spare_space += space.bytes();
        self.space.merge(space);
    }

    /// Replaces the claim, and returns the earlier one. A rewrite in progress goes on within the new claim.
    pub fn replace_by_rewrite(&mut self, mut new: Claim) -> Claim {
        new.rewriters.extend(&self.rewriters);
        if new.rewriters.len() > 1 && self.quota == new.quota {
            new.spare_quota = new.spare_quota.max(self.quota_bytes());
        }
        std::mem::replace(self, new)
    }

    /// Undoes [`Claim::replace_by_rewrite`], for the descriptors that are left.
    pub fn restore(&mut self, mut earlier: Claim) {
        if !earlier.rewriters.is_empty() {
            earlier.rewriters = std::mem::take(&mut self.rewriters);
        }
        *self = earlier;
    }

    pub fn note_left(&mut self, descriptor: u64) {
        if self.rewriters.remove(&descriptor) && self.rewriters.is_empty() {
            *self = Claim::default();
        }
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
    }

    fn release_space(&mut self, range: Range<u64>) {
        self.mapped_holes.remove(range.clone());
        self.unwritten.remove(range);
        self.space.truncate(self.needed_space(0));
    }

    pub fn note_truncated(&mut self, size: u64) {
        self.give_up(size..u64::MAX);
    }
}
