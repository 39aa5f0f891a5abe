//! Keeps the kernel from dropping the pages of a file that may be mapped, while no other client changes it.
//!
//! The kernel drops even a page that a direct read is filling, and the mapping then lacks those bytes. It does so whenever it
//! applies another mtime, also one that stems from its own writes. So it gets the mtime that it has, with no time to live. `stat`
//! then has to ask, and takes the true one from a reply that the kernel is made to ignore. The same saves the pages of other
//! large files for a while ([`super::retention`]).

use std::sync::Arc;
use std::time::Duration;

use cairn_engine::File;

use super::mappings::is_mapped_by;
use super::retention::Retention;
use crate::credentials::Caller;
use crate::device::Node;
use crate::device::reply::{Entry, Stat};
use crate::handles::FileHandle;
use crate::mount_state::MountState;
use crate::succession::entries::PagesEntry;

/// Number of reads of a changed file after which its mappings are looked for.
const READS_PER_SEARCH: u64 = 64;

/// An own change that does not pass through the pages, until it is dropped.
pub(crate) struct Bypass<'a>(&'a MountState, u64);

impl Drop for Bypass<'_> {
    fn drop(&mut self) {
        // An open may have come meanwhile.
        self.0.kernel_cache.retention(self.1, Retention::outdate);
    }
}

impl MountState {
    pub(crate) fn begin_bypass(&self, inode: u64) -> Bypass<'_> {
        self.page_sessions.note_bypass(inode);
        self.kernel_cache.retention(inode, Retention::outdate);
        Bypass(self, inode)
    }

    /// Whether the kernel has one set of pages of a file, without bytes that are lost.
    pub(super) fn has_sound_pages(&self, inode: u64) -> bool {
        self.aliases.all(inode).count() == 1
            && self.cluster.loss_of(inode).is_none()
            && self.cluster.opened(inode).is_none_or(|open| open.loss_since_open().is_none())
    }

    /// Whether the pages have all own changes, and are worth keeping.
    pub(crate) fn retains_pages(&self, inode: u64) -> bool {
        let sessions_lost = self.cluster.sessions_lost();
        self.kernel_cache.retention(inode, |retention| retention.is_active(sessions_lost))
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

    /// Records the release of a handle. The next open finds out whether another client has changed the file.
    pub(crate) fn retain_after_release(&self, handle: &FileHandle) {
        let attr = handle.file.attr();
        let size = (!self.has_changed_pages(attr.inode)).then_some(attr.size);
        match self.has_sound_pages(attr.inode) {
            true => self.kernel_cache.retention(attr.inode, |retention| retention.close(size)),
            false => self.kernel_cache.retention(attr.inode, Retention::outdate),
        }
    }

    /// Whether others have only appended to a closed file, whose pages the kernel keeps with its old size until the next open.
    fn withholds_size(&self, inode: u64) -> bool {
        self.kernel_cache.retention(inode, |retention| retention.is_appended())
            && self.cluster.opened(inode).is_none()
            && self.has_sound_pages(inode)
    }

    /// Whether the mtime of a reply is withheld for the sake of retained pages. Takes that from their credit.
    fn withholds_mtime(&self, inode: u64, stat: &Stat) -> bool {
        if !self.retains_pages(inode)
            || self.kernel_cache.mtime_ns(inode).is_none_or(|own| own == stat.mtime_ns)
        {
            return false;
        }
        let is_open = self.cluster.opened(inode).is_some();
        self.kernel_cache.retention(inode, |retention| {
            retention.spend();
            is_open || retention.is_closed_at(stat.size)
        })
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

    /// Returns the reply for a name. If the pages have changed, the request for attributes that follows has them dropped.
    pub(crate) fn entry_keeping_pages(&self, mut entry: Entry) -> Entry {
        if entry.stat.mode & libc::S_IFMT == libc::S_IFREG {
            let inode = entry.node.inode();
            let withholds_size = self.withholds_size(inode);
            if withholds_size || self.has_changed_pages(inode) || self.file_ends.is_growing(inode) {
                // So that the kernel ignores the size.
                self.invalidate_attributes(inode, 0);
                self.kernel_cache.forget_least_size(inode);
                // A first record would take these rights for the kernel's.
                if self.kernel_cache.mtime_ns(inode).is_none() {
                    return Entry { attr_ttl: Duration::ZERO, ..entry };
                }
            }
            let keeps = withholds_size || self.keeps_pages(inode) || self.withholds_mtime(inode, &entry.stat);
            let mtime_ns = self.kernel_cache.show(inode, &entry.stat, keeps);
            if mtime_ns != entry.stat.mtime_ns {
                (entry.stat.mtime_ns, entry.attr_ttl) = (mtime_ns, Duration::ZERO);
            }
        }
        entry
    }

    /// Returns the reply to a request for attributes, if the pages are current. No program sees those `by_handle`.
    pub(crate) async fn attr_keeping_pages(
        self: &Arc<MountState>,
        caller: Caller,
        node: Node,
        (stat, ttl): (Stat, Duration),
        by_handle: bool,
    ) -> (Stat, Duration) {
        let inode = node.inode();
        if self.file_ends.is_growing(inode) && (by_handle || self.kernel_cache.can_ignore(inode, &stat)) {
            // The reply to that change brings the size.
            self.invalidate_attributes(inode, 0);
            return (stat, Duration::ZERO);
        }
        if self.withholds_size(inode) && self.kernel_cache.can_ignore(inode, &stat) {
            self.invalidate_attributes(inode, 0);
            self.kernel_cache.forget_least_size(inode);
            return (stat, Duration::ZERO);
        }
        let keeps = self.keeps_pages(inode)
            && self.kernel_cache.mtime_ns(inode).is_some_and(|mtime_ns| mtime_ns != stat.mtime_ns)
            && match by_handle {
                true => Box::pin(self.may_be_mapped(caller, inode)).await,
                false => {
                    self.kernel_cache.can_ignore(inode, &stat)
                        || self.cluster.loss_of(inode).is_none()
                            && Box::pin(self.give_rights(node, caller.pid)).await
                }
            };
        let keeps = keeps
            || ((by_handle || self.kernel_cache.can_ignore(inode, &stat))
                && self.withholds_mtime(inode, &stat));
        match self.kernel_cache.show(inode, &stat, keeps) {
            mtime_ns if mtime_ns == stat.mtime_ns => (stat, ttl),
            mtime_ns if by_handle => (Stat { mtime_ns, ..stat }, Duration::ZERO),
            _ => {
                self.invalidate_attributes(inode, 0);
                (stat, Duration::ZERO)
            }
        }
    }

    /// While the kernel keeps an old mtime, each `read` asks. That would slow down all files that are written and read, and so would
    /// a search for mappings at each request.
    async fn may_be_mapped(&self, caller: Caller, inode: u64) -> bool {
        if self.page_sessions.is_mapped(inode)
            || !self.page_sessions.count_read(inode).is_multiple_of(READS_PER_SEARCH)
        {
            return true;
        }
        let openers = self.handles_for_pages(inode).into_iter().map(|handle| handle.opened_by);
        is_mapped_by(openers.filter(|thread| *thread != 0).chain([caller.pid]).collect(), inode).await
            == Some(true)
    }

    /// Gives the kernel the rights of a file without its mtime. False: the reply has to.
    async fn give_rights(self: &Arc<MountState>, node: Node, thread: u32) -> bool {
        let Ok(Some(kernel)) = self.kernel_inode(node, thread).await else { return false };
        // If this fails, the kernel would have ignored the reply, too.
        self.correct(node.inode(), &kernel).await;
        true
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
            kernel_mtime_ns: self.kernel_cache.mtime_ns(inode)?,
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
            self.kernel_cache
                .replaced(attr.inode, &Stat { mtime_ns: pages.kernel_mtime_ns, ..self.kernel_attr(&attr) });
        }
    }
}
