//! The kernel's size of a file, and the zeros with which it pads the last page.
//!
//! Programs must not read those. So a read ends early only once the kernel's size is known not to be higher, and a size
//! rises only after the padded page is dropped.

use super::events::Decision;

#[derive(Default)]
pub(crate) struct Size {
    /// The bounds of the kernel's size.
    pub least: u64,
    pub most: u64,
    /// `most` cannot be relied on until the file is closed.
    pub may_be_higher: bool,
    /// The lowest end with which pages were read, since a growth has last dropped them.
    pub padded_from: Option<u64>,
    /// Number of changes under way that extend the file and bypass its pages.
    growths: u32,
}

impl Size {
    /// Whether this size would show padding.
    pub(crate) fn is_padded_below(&self, size: u64) -> bool {
        self.padded_from.is_some_and(|end| end < size)
    }

    /// Whether attributes may have a size for which the last page is not dropped yet.
    pub(super) fn is_growing(&self) -> bool {
        self.growths > 0
    }

    pub(super) fn set(&mut self, size: u64) {
        self.least = size;
        self.most = size;
    }

    /// The kernel has this size, or still a higher one.
    pub(super) fn reach(&mut self, size: u64) {
        self.least = size;
        self.most = self.most.max(size);
    }

    pub(super) fn may_be(&mut self, size: u64) {
        self.least = self.least.min(size);
        self.most = self.most.max(size);
    }

    pub(super) fn extend(&mut self, end: u64) {
        self.reach(self.least.max(end));
    }

    pub(super) fn pad(&mut self, end: u64) -> Decision {
        self.padded_from = Some(self.padded_from.map_or(end, |lowest| lowest.min(end)));
        if self.most > end || self.may_be_higher { Decision::CheckSize } else { Decision::Proceed }
    }

    pub(super) fn begin_growth(&mut self) {
        self.growths += 1;
    }

    /// The kernel itself drops the last page only before its request, or after it has set the size.
    pub(super) fn grow(&mut self, end: u64) -> Decision {
        debug_assert!(self.is_growing(), "a reply could have brought the size too early");
        self.extend(end);
        self.padded_from
            .take_if(|from| *from < end)
            .map_or(Decision::Proceed, |from| Decision::DropPages(from..end))
    }

    pub(super) fn end_growth(&mut self) {
        debug_assert!(self.is_growing(), "a growth ends once");
        self.growths -= 1;
    }

    pub(super) fn close(&mut self) {
        self.may_be_higher = false;
        self.padded_from = None;
    }
}
