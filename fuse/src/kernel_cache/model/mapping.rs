//! Pages that programs can change through a mapping.
//!
//! The kernel writes a changed page of a mapping back whole. After its session has expired, that would overwrite what
//! others have written since. So each write-back names the session of its pages, and the client refuses it in any other.
//! Pages pass to the next session only by being dropped. The record is by inode, because the kernel writes back through any
//! handle, also one that was opened later.

use std::ops::Range;

use super::Inode;
use super::events::Decision;
use super::pages::ALL;

#[derive(Default)]
pub(super) struct Mapping {
    /// Number of handles that are open for reading and writing.
    pub handles: u32,
    /// Named by the number of sessions lost before it. `None`: an expired one of a predecessor.
    pub session: Option<u64>,
    /// A descriptor was closed, so that a mapping may be all that is left of its handle.
    pub was_closed: bool,
    /// The kernel has written pages back.
    pub is_mapped: bool,
    /// This mount has changed the content without the pages, as by a direct write.
    pub is_bypassed: bool,
    /// The holes were dropped since the quota is overdrawn.
    are_holes_dropped: bool,
    invalidation: Invalidation,
    /// A range around the pages that this process has refused.
    refused: Option<Range<u64>>,
}

/// During an invalidation, the kernel writes one page at a time and waits for each reply. One commit serves them all.
#[derive(Default, PartialEq, Eq)]
enum Invalidation {
    #[default]
    Idle,
    Running,
    CommitDue,
}

impl Mapping {
    pub(super) fn new(session: u64) -> Mapping {
        Mapping { session: Some(session), ..Mapping::default() }
    }

    pub(super) fn refuse(&mut self, range: Range<u64>) {
        let all = self.refused.get_or_insert(range.clone());
        *all = all.start.min(range.start)..all.end.max(range.end);
    }

    pub(super) fn begin_invalidation(&mut self) {
        if self.invalidation == Invalidation::Idle {
            self.invalidation = Invalidation::Running;
        }
    }

    pub(super) fn commit(&mut self) -> Decision {
        if self.invalidation == Invalidation::Idle {
            return Decision::Commit;
        }
        self.invalidation = Invalidation::CommitDue;
        Decision::Proceed
    }

    pub(super) fn end_invalidation(&mut self) -> Decision {
        match std::mem::take(&mut self.invalidation) {
            Invalidation::CommitDue => Decision::Commit,
            Invalidation::Idle | Invalidation::Running => Decision::Proceed,
        }
    }

    /// Takes back, once, the holes that the kernel got before the quota was overdrawn.
    pub(super) fn check_holes(&mut self, are_refused: bool) -> Decision {
        let were_dropped = std::mem::replace(&mut self.are_holes_dropped, are_refused);
        if are_refused && !were_dropped { Decision::DropPages(ALL) } else { Decision::Proceed }
    }
}

impl Inode {
    /// Whether the file can be changed through a mapping. The kernel does not say whether it has one.
    pub(crate) fn is_mappable(&self) -> bool {
        self.mapping.is_some()
    }

    /// Whether a write-back has shown that it has one.
    pub(crate) fn is_mapped(&self) -> bool {
        self.mapping.as_ref().is_some_and(|it| it.is_mapped)
    }

    /// Whether the file's only node may have a mapping for which no `close` follows.
    pub(crate) fn may_be_only_mapped(&self) -> bool {
        self.mapping.as_ref().is_some_and(|it| it.was_closed) && !self.has_aliases()
    }

    /// Whether the file is mappable, and all own changes have passed through its pages.
    pub(crate) fn keeps_pages(&self) -> bool {
        self.mapping.as_ref().is_some_and(|it| !it.is_bypassed) && !self.has_aliases()
    }

    /// Returns the only session in which the pages may be written.
    pub(crate) fn session(&self) -> Option<u64> {
        self.mapping.as_ref()?.session
    }

    /// For a file with refused pages: whether one of them may be in this range.
    pub(crate) fn may_be_refused(&self, range: Range<u64>) -> bool {
        let refused = self.mapping.as_ref().and_then(|it| it.refused.as_ref());
        refused.is_none_or(|refused| refused.start < range.end && range.start < refused.end)
    }
}
