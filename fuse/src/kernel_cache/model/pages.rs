//! Which content the kernel's pages have, and which of them it may keep.
//!
//! Close-to-open: an open must see what another client has committed before its close returned. So pages stay from one open
//! to the next of the same version. A large file also *retains* them through a change: all after an own write through
//! them, and those before the old end after another client's append.

use std::ops::Range;

use cairn_engine::ContentMark;

use super::events::{Decision, Keep};
use crate::handles::PageDrop;

/// All pages of a file.
pub(crate) const ALL: Range<u64> = 0..u64::MAX;
/// Size below which a file is fetched again, with a single request.
const MIN_RETAINED_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Version {
    #[default]
    Unknown,
    /// That of an evicted record, until the next open. The kernel has its size, too.
    Recalled(u64),
    Known(u64),
}

#[derive(Default)]
pub(crate) struct Pages {
    pub(super) version: Version,
    /// Until this drop or a later one is confirmed, the kernel may have older pages.
    pub pending_drop: Option<PageDrop>,
    drops: u64,
    /// The pages were current with this content, and all own changes since have passed through them.
    pub(super) retained: Option<ContentMark>,
    /// Changes whenever retention ends, so that an open or a refresh notices what has happened during its waits.
    pub epoch: u32,
}

impl Pages {
    pub(crate) fn have_version(&self) -> bool {
        matches!(self.version, Version::Known(_))
    }

    /// Whether the kernel may have pages from before this version, of a file that is open.
    pub(crate) fn are_older_than(&self, version: u64) -> bool {
        !matches!(self.version, Version::Known(known) if known >= version)
    }

    /// Whether the pages of a file of this size are to stay, unless another client has changed it.
    pub(crate) fn are_retained(&self, size: u64, sessions_lost: u64) -> bool {
        size >= MIN_RETAINED_BYTES && self.retained.is_some_and(|base| base.sessions_lost == sessions_lost)
    }

    /// Whether the pages are of this content, whatever has become of the file's names and attributes. Where the next read
    /// `sets_atime`, a small file is fetched again, so that the mount sees that read.
    pub(crate) fn are_of(&self, content: ContentMark, sets_atime: bool) -> bool {
        self.retained == Some(content) && (content.size >= MIN_RETAINED_BYTES || !sets_atime)
    }

    /// Returns the offset from which pages have to be dropped for this content.
    pub(super) fn first_changed(&self, content: Option<ContentMark>) -> u64 {
        match self.retained.zip(content) {
            Some((base, content)) if base.size >= MIN_RETAINED_BYTES && content.extends(&base) => base.size,
            _ => 0,
        }
    }

    pub(super) fn recalled(&self) -> Option<u64> {
        if let Version::Recalled(version) = self.version { Some(version) } else { None }
    }

    pub(super) fn forget_recalled(&mut self) {
        if self.recalled().is_some() {
            self.version = Version::Unknown;
        }
    }

    pub(super) fn open(&mut self, version: u64, content: Option<ContentMark>, keep: Keep) -> Decision {
        let are_current = match keep {
            Keep::Never => false,
            Keep::IfSameVersion => {
                [Version::Known(version), Version::Recalled(version)].contains(&self.version)
            }
            Keep::Always => true,
        };
        self.version = Version::Known(version);

        if !are_current {
            self.drops += 1;
            self.pending_drop = Some(PageDrop(self.drops));
            self.retained = content;
        }
        self.pending_drop.map_or(Decision::Proceed, Decision::DropAtOpen)
    }

    pub(super) fn confirm(&mut self, done: PageDrop) {
        self.pending_drop.take_if(|pending| *pending <= done);
    }

    /// An open may have recorded a newer version meanwhile.
    pub(super) fn advance_to(&mut self, version: u64) {
        if self.are_older_than(version) {
            self.version = Version::Known(version);
        }
    }

    pub(super) fn end_retention(&mut self) {
        self.retained = None;
        self.epoch = self.epoch.wrapping_add(1);
    }

    pub(super) fn distrust(&mut self) {
        self.version = Version::Unknown;
        self.end_retention();
    }
}
