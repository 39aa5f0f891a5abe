//! A *refresh* brings another client's change to the kernel: it drops the changed pages, and then raises the size.
//!
//! A file has one at a time. It makes the kernel ignore the replies in flight, and only a reply lowers a size. So one that
//! outlasted the refresh of a lock would have the holder read zeros beyond the end.

use cairn_engine::ContentMark;
use cairn_proto::fs::Attr;

use super::Inode;
use super::events::Decision;
use super::pages::ALL;
use crate::handles::PageDrop;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Refresh {
    #[default]
    Idle,
    /// It has its turn, and has told the kernel nothing yet.
    Admitted,
    /// `epoch` and `pending_drop` are those of the pages when it began.
    Running { size: u64, raise: Raise, epoch: u32, pending_drop: Option<PageDrop> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Raise {
    Allowed,
    Notifying,
    /// A read has ended below the size.
    Cancelled,
}

impl Refresh {
    pub(super) fn request(&mut self) -> Decision {
        if *self != Refresh::Idle {
            return Decision::Wait;
        }
        *self = Refresh::Admitted;
        Decision::Proceed
    }

    pub(super) fn begin_raise(&mut self) -> Decision {
        match self {
            Refresh::Running { raise, .. } if *raise == Raise::Allowed => {
                *raise = Raise::Notifying;
                Decision::Proceed
            }
            _ => Decision::Skip,
        }
    }

    pub(super) fn end_raise(&mut self) {
        debug_assert!(matches!(self, Refresh::Running { raise: Raise::Notifying, .. }), "{self:?}");
        if let Refresh::Running { raise, .. } = self {
            *raise = Raise::Allowed;
        }
    }

    /// A short read cancels a raise beyond the file's present size, or waits if that is too late.
    pub(super) fn check_size(&mut self, end: u64, present_size: u64) -> Decision {
        if let Refresh::Running { size, raise, .. } = self
            && *size > present_size
        {
            if *raise == Raise::Notifying {
                return Decision::Wait;
            }
            *raise = Raise::Cancelled;
        }
        if present_size > end { Decision::ReadAgain } else { Decision::Proceed }
    }

    pub(super) fn end(&mut self) {
        debug_assert_ne!(*self, Refresh::Idle);
        *self = Refresh::Idle;
    }
}

impl Inode {
    pub(super) fn begin_refresh(
        &mut self,
        size: u64,
        content: Option<ContentMark>,
        has_loss: bool,
    ) -> Decision {
        debug_assert_eq!(self.refresh, Refresh::Admitted);
        let pending_drop = self.pages.pending_drop;
        self.refresh =
            Refresh::Running { size, raise: Raise::Allowed, epoch: self.pages.epoch, pending_drop };
        self.size.may_be(size);

        // Changed pages of a mapping have to be written back.
        let drops_all = pending_drop.is_some() || self.is_mappable() || self.has_aliases() || has_loss;
        let first = if drops_all { 0 } else { self.pages.first_changed(content).min(size) };
        Decision::DropPages(first..ALL.end)
    }

    pub(super) fn complete_refresh(&mut self, attr: &Attr, content: Option<ContentMark>) {
        debug_assert!(matches!(self.refresh, Refresh::Running { size, .. } if size == attr.size));
        let Refresh::Running { size, raise, epoch, pending_drop } = self.refresh else { return };

        // The kernel's last page is that of the size that it has got.
        let content = content.map(|content| ContentMark { size: content.size.min(size), ..content });
        self.pages.retained = content.filter(|_| self.pages.epoch == epoch);
        self.pages.advance_to(attr.version);
        if let Some(drop) = pending_drop {
            self.pages.confirm(drop);
        }

        self.size.reach(size);
        if raise == Raise::Cancelled {
            self.size.least = 0;
        }
    }
}
