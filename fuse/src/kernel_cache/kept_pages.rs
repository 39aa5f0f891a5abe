//! Decides which pages the kernel keeps. It drops none for a new size or mtime, so they stay until another client changes the
//! file, or an own change does not pass through them.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_engine::File;

use super::retention::Retention;
use crate::device::reply::{Entry, Stat};
use crate::handles::FileHandle;
use crate::mount_state::MountState;
use crate::succession::entries::PagesEntry;

impl MountState {
    /// Drops the pages that a write through an uncached handle goes around, which Linux 6.1 does not do. To be called before the
    /// write, so that no changed page lands on top of it, and after it. If no descriptor uses pages, the next open drops them.
    pub(crate) async fn bypass_pages(&self, inode: u64, range: Range<u64>) {
        // First, so that an open either finds this or is found.
        self.note_bypass(inode);
        if self.has_page_user(inode)
            && let Err(error) = Box::pin(self.invalidate_pages(inode, range)).await
        {
            tracing::warn!(inode, %error, "overwritten pages not dropped; the next refresh drops them");
            self.kernel_cache.mark_pages_invalid(inode);
        }
    }

    pub(crate) fn has_page_user(&self, inode: u64) -> bool {
        self.handles_of(inode).iter().any(|handle| handle.uses_pages.load(Ordering::Acquire))
    }

    /// Has the next open drop the pages, because they may lack an own change.
    pub(crate) fn note_bypass(&self, inode: u64) {
        self.page_sessions.note_bypass(inode);
        self.kernel_cache.retention(inode, Retention::outdate);
    }

    /// Whether the kernel has one set of pages of a file, without bytes that are lost.
    pub(super) fn has_sound_pages(&self, inode: u64) -> bool {
        self.aliases.all(inode).count() == 1
            && self.cluster.loss_of(inode).is_none()
            && self.cluster.opened(inode).is_none_or(|open| open.loss_since_open().is_none())
    }

    /// Whether the pages have all own changes, and are worth keeping.
    pub(crate) fn retains_pages(&self, inode: u64, size: u64) -> bool {
        let sessions_lost = self.cluster.sessions_lost();
        self.kernel_cache.retention(inode, |retention| retention.is_active(size, sessions_lost))
            && self.has_sound_pages(inode)
    }

    /// Whether the pages of a file that is being opened are of its present content.
    pub(crate) fn has_unchanged_pages(&self, file: &File, sets_atime: bool) -> bool {
        let Some(content) = self.cluster.content_mark(file).filter(|_| file.dirty_bytes() == 0) else {
            return false;
        };
        self.kernel_cache.retention(file.inode(), |retention| retention.is_unchanged(content, sets_atime))
            && self.has_sound_pages(file.inode())
    }

    /// Records the release of a handle, after which the loss of its writes may be forgotten.
    pub(crate) fn retain_after_release(&self, inode: u64) {
        if !self.has_sound_pages(inode) {
            self.kernel_cache.retention(inode, Retention::outdate);
        }
    }

    /// Whether the file can be changed through a mapping, and all own changes have passed through its pages.
    pub(crate) fn keeps_pages(&self, inode: u64) -> bool {
        self.page_sessions.have_all_changes(inode) && self.aliases.all(inode).count() == 1
    }

    /// As [`MountState::has_changed_pages`], but an own commit whose outcome is still on its way does not count.
    pub(crate) async fn must_drop_pages(&self, inode: u64) -> bool {
        if !self.has_changed_pages(inode) {
            return false;
        }
        let may_be_own = self.keeps_pages(inode) && !self.kernel_cache.has_older_pages(inode, 0);
        match self.cluster.opened(inode).filter(|_| may_be_own) {
            Some(open) => self.kernel_cache.has_older_pages(inode, open.settled_foreign_version().await),
            None => true,
        }
    }

    /// Returns the reply for a name. A larger size must not reach the kernel before the old last page has gone ([`super::file_ends`]).
    pub(crate) fn show_entry(&self, entry: Entry) -> Entry {
        if entry.stat.mode & libc::S_IFMT == libc::S_IFREG {
            let inode = entry.node.inode();
            if self.has_changed_pages(inode) || self.file_ends.is_growing(inode) {
                // The kernel asks again, and that request can wait for a refresh.
                self.invalidate_attributes(inode, 0);
                self.kernel_cache.forget_least_size(inode);
                return Entry { attr_ttl: Duration::ZERO, ..entry };
            }
            self.kernel_cache.show(inode, &entry.stat);
        }
        entry
    }

    /// As [`MountState::show_entry`], for a request for attributes while the pages are current.
    pub(crate) fn show_attr(
        &self,
        inode: u64,
        stat: Stat,
        ttl: Duration,
        by_handle: bool,
    ) -> (Stat, Duration) {
        if self.file_ends.is_growing(inode) && (by_handle || self.kernel_cache.can_ignore(inode, &stat)) {
            // The reply to that change brings the size.
            self.invalidate_attributes(inode, 0);
            return (stat, Duration::ZERO);
        }
        self.kernel_cache.show(inode, &stat);
        (stat, ttl)
    }

    /// Returns what a successor needs to keep the pages.
    pub(crate) fn pages_entry(&self, handle: &FileHandle) -> Option<PagesEntry> {
        // First, so that the checks cover this version.
        let attr = handle.can_change_pages().then(|| handle.file.attr())?;
        let inode = attr.inode;
        let are_current = self.keeps_pages(inode)
            && !self.has_changed_pages(inode)
            && self.kernel_cache.can_ignore(inode, &self.kernel_attr(&attr));
        are_current.then_some(PagesEntry {
            version: attr.version,
            mtime_ns: attr.mtime_ns,
            is_mapped: self.page_sessions.is_mapped(inode),
        })
    }

    /// Keeps the pages from the time of a predecessor, if the file is as that has recorded it.
    pub(crate) fn inherit_pages(&self, handle: &FileHandle) {
        let (attr, entry) = (handle.file.attr(), handle.entry.get());
        let Some(pages) = entry.pages.filter(|_| !entry.is_revoked && handle.file.loss().is_none()) else {
            return;
        };
        if pages.is_mapped {
            self.page_sessions.note_mapped(attr.inode);
        }
        if (pages.version, pages.mtime_ns) == (attr.version, attr.mtime_ns) {
            self.kernel_cache.refreshed(&attr);
            self.kernel_cache.replaced(attr.inode, &self.kernel_attr(&attr));
        }
    }
}
