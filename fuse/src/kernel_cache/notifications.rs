//! Drops the kernel's pages and raises its sizes. These notifications wait, so the model leaves them to its callers.
//!
//! `stat` and a `read` at the end ask for attributes that are invalid. Other reads, page faults and appends use the pages
//! and the size that the kernel has. So both are brought up to date at an open, at a lock, and for files that stay open.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_engine::{Cluster, File};
use cairn_proto::{ErrorCode, Result};

use super::shell::READ_CHECK_INTERVAL;
use super::{ALL, Decision, Event, Inode, Pending};
use crate::callers::activity::Activity;
use crate::device::{Device, Node};
use crate::handles::open_files::OpenFiles;
use crate::kernel_cache::{KernelCache, KnownAttrs};
use crate::options::MountOptions;

/// Longest wait for a notification before the reply to a write, which may have locked one of the pages.
const LOCKED_PAGE_WAIT: Duration = Duration::from_millis(100);

/// Keeps the kernel's pages and sizes of open files in step with the cluster. [`KernelCache`] has the record that it acts on.
pub(crate) struct PageCache {
    pub cluster: Cluster,
    pub options: Arc<MountOptions>,
    pub device: Arc<Device>,
    /// See [`MountEntry::device_number`](crate::ledger::entries::MountEntry::device_number).
    pub device_number: String,
    /// Generation of all inodes but the root.
    pub generation: u64,
    pub activity: Arc<Activity>,
    pub files: Arc<OpenFiles>,
    pub cache: Arc<KernelCache>,
    pub attrs: Arc<KnownAttrs>,
}

impl PageCache {
    /// Returns the size of an open file, if the kernel's may be larger.
    fn lowered_size(&self, inode: u64) -> Option<u64> {
        let most = self.cache.get(inode, |it| it.size.most);
        Some(self.cluster.opened(inode)?.attr().size).filter(|size| *size < most)
    }

    /// Waits for the reads that have to lower the kernel's size. If a notification or the reply to a write overtook one, the
    /// kernel would keep its size, and fill the rest with zeros.
    pub(crate) async fn await_short_reads(&self, inode: u64) {
        while self.cache.get(inode, |it| it.has_read_beyond(0))
            && self
                .lowered_size(inode)
                .is_some_and(|size| self.cache.get(inode, |it| it.has_read_beyond(size)))
        {
            tokio::time::sleep(READ_CHECK_INTERVAL).await;
        }
    }

    /// Drops the pages that a write through an uncached handle goes around, which Linux 6.1 does not do. To be called before the
    /// write, so that no changed page lands on top of it, and after it. If no descriptor uses pages, the next open drops them.
    pub(crate) async fn bypass_pages(&self, inode: u64, range: Range<u64>) {
        // First, so that an open either finds this or is found.
        self.cache.tell(inode, Event::Bypassed);
        if self.files.has_page_user(inode)
            && let Err(error) = Box::pin(self.invalidate_pages(inode, range)).await
        {
            tracing::warn!(inode, %error, "overwritten pages not dropped; the next refresh drops them");
            self.cache.tell(inode, Event::PagesInvalid);
        }
    }

    /// Drops the last page before the reply to a change that has bypassed it, and makes the kernel raise its size to `end`.
    pub(crate) async fn before_growth(&self, inode: u64, end: u64) {
        if let Decision::DropPages(padded) = self.cache.decide(inode, Event::Grown { end })
            && let Err(error) = Box::pin(self.invalidate_pages(inode, padded)).await
        {
            tracing::warn!(inode, %error, "last page not dropped; the next refresh drops it");
            self.cache.tell(inode, Event::PagesInvalid);
        }
    }

    /// To be called before the reply to a change of the content. It makes the kernel skip a `gap` after its old size.
    pub(crate) async fn after_own_change(self: &Arc<PageCache>, node: Node, gap: Range<u64>) {
        let inode = node.inode();
        if self.cache.get(inode, Inode::has_aliases) {
            Box::pin(self.drop_outdated_pages(inode, ALL, Some(node))).await;
        } else if !gap.is_empty() && self.has_changed_pages(inode) {
            // Another client may have filled it, and the old last page has zeros there.
            if self.files.handles_of(inode).iter().any(|handle| handle.readable) {
                Box::pin(self.drop_outdated_pages(inode, gap, None)).await;
            }
        }
    }

    /// Drops pages of all nodes of a file but the `current` one, before the reply to a change.
    pub(crate) async fn drop_outdated_pages(
        self: &Arc<PageCache>,
        inode: u64,
        range: Range<u64>,
        current: Option<Node>,
    ) {
        let pages = Arc::clone(self);
        let others = move |device: &Device, node| {
            if Some(node) == current { Ok(()) } else { device.invalidate_pages(node, range.clone()) }
        };
        let task = cairn_host::spawn(async move { pages.notify_pages(inode, others).await });
        // The pages count as changed, so after an error the next refresh drops them.
        let _ = tokio::time::timeout(LOCKED_PAGE_WAIT, task).await;
    }

    /// Whether the kernel may still have changed pages of an expired session.
    pub(crate) fn has_expired_pages(&self) -> bool {
        !self.cache.expired_before(self.cluster.sessions_lost()).is_empty()
    }

    /// Has the kernel drop the pages of expired sessions. Changed ones are refused, which is a loss of the file.
    pub(crate) fn discard_expired_pages(self: &Arc<PageCache>) {
        let session = self.cluster.sessions_lost();
        for inode in self.cache.expired_before(session) {
            let pages = Arc::clone(self);
            cairn_host::spawn(async move {
                match pages.invalidate_pages(inode, ALL).await {
                    Ok(()) => pages.cache.tell(inode, Event::ExpiredPagesDropped { session }),
                    Err(error) => {
                        tracing::warn!(%error, "pages of an expired session not dropped; writes through mappings fail")
                    }
                }
            });
        }
    }

    /// Invalidates pages of a file in the kernel, and has changed ones written back. Waits until the pages are free.
    pub(crate) async fn invalidate_pages(&self, inode: u64, range: Range<u64>) -> Result<()> {
        self.cache.tell(inode, Event::InvalidationBegan);
        let notified =
            self.notify_pages(inode, move |device, node| device.invalidate_pages(node, range.clone())).await;
        if self.cache.decide(inode, Event::InvalidationEnded) == Decision::Commit
            && !self.cluster.is_own(inode)
            && let Some(open) = self.cluster.opened(inode)
        {
            // After an error, the bytes stay for the next commit, or the descriptors report their loss.
            let _ = open.commit().await;
        }
        notified
    }

    /// Whether the kernel may still serve pages from before another client's change, of a file that is open here.
    pub(crate) fn has_changed_pages(&self, inode: u64) -> bool {
        let version = self.cluster.opened(inode).map(|open| open.foreign_version());
        version.is_some_and(|version| self.cache.get(inode, |it| it.pages.are_older_than(version)))
    }

    /// As [`PageCache::has_changed_pages`], but an own commit whose outcome is still on its way does not count.
    pub(crate) async fn must_drop_pages(&self, inode: u64) -> bool {
        if !self.has_changed_pages(inode) {
            return false;
        }
        let may_be_own = self.cache.get(inode, |it| it.keeps_pages() && it.pages.have_version());
        let Some(open) = self.cluster.opened(inode).filter(|_| may_be_own) else { return true };
        let version = open.settled_foreign_version().await;
        self.cache.get(inode, |it| it.pages.are_older_than(version))
    }

    /// Whether the kernel has one set of pages of a file, without bytes that are lost.
    pub(crate) fn has_sound_pages(&self, inode: u64) -> bool {
        !self.cache.get(inode, Inode::has_aliases) && !self.has_lost_bytes(inode)
    }

    fn has_lost_bytes(&self, inode: u64) -> bool {
        self.cluster.loss_of(inode).is_some()
            || self.cluster.opened(inode).is_some_and(|open| open.loss_since_open().is_some())
    }

    /// Makes the kernel drop the pages of a file that may have changed, and gives it the size that this client knows.
    pub(crate) async fn refresh_pages(&self, file: &File) -> Result<()> {
        self.refresh_pages_in(self.cache.begin_refresh(file.inode()).await, file).await
    }

    async fn refresh_pages_in(&self, turn: Pending, file: &File) -> Result<()> {
        let inode = file.inode();
        let turn = Arc::new(turn);

        // The replies to reads may have to lower the size.
        self.cache.until_reads_are_prompt(inode).await;
        self.await_short_reads(inode).await;
        let attr = file.attr();
        // After the attributes, so that it has all changes up to their version.
        let content = self.cluster.content_mark(file);

        // Drop first, because a larger size would show the zeros after the old end in its last page.
        let began = Event::RefreshBegan { size: attr.size, content, has_loss: self.has_lost_bytes(inode) };
        if let Decision::DropPages(changed) = self.cache.decide(inode, began) {
            self.invalidate_pages(inode, changed).await?;
        }

        // Whatever size was sent before: the kernel may have ignored it.
        if attr.size > 0 && !self.files.is_open_with_loss(inode) {
            self.raise_size(&turn, file.clone(), attr.size - 1).await?;
        }

        self.cache.tell(inode, Event::Refreshed(&attr, content));
        if file.attr().size < attr.size {
            self.cache.tell(inode, Event::SizeMayBeLower);
        }
        Ok(())
    }

    /// Makes the kernel's size include the byte at `last`.
    async fn raise_size(&self, turn: &Arc<Pending>, file: File, last: u64) -> Result<()> {
        let inode = file.inode();
        let turn = Arc::downgrade(turn);
        let raise = move |device: &Device, node: Node| -> io::Result<()> {
            // The refresh may have been given up meanwhile, or the file truncated.
            if let Some(turn) = turn.upgrade()
                && last < file.attr().size
                && turn.cache.decide(inode, Event::RaiseBegan) == Decision::Proceed
            {
                let raised = device.extend_to(node, last);
                turn.cache.tell(inode, Event::RaiseEnded);
                raised?;
            }
            // The page may have been read with the old size meanwhile.
            device.invalidate_pages(node, last..last + 1)
        };
        self.notify_pages(inode, raise).await
    }

    /// Refreshes the pages of a file, if it is open and has changed elsewhere, or an open may still be dropping them.
    pub(crate) async fn refresh_changed_pages(&self, inode: u64) {
        let refresh = self.cache.begin_refresh(inode).await;
        if (self.must_drop_pages(inode).await || self.cache.get(inode, |it| it.pages.pending_drop).is_some())
            && let Some(open) = self.cluster.opened(inode)
            && let Err(error) = self.refresh_pages_in(refresh, &open).await
        {
            tracing::warn!(inode, %error, "cached pages not refreshed; retrying");
        }
    }

    /// The kernel waits for pages that are being read, and no signal ends that. So another thread notifies it, and not
    /// while a read waits for a datanode: if the process were killed then, that thread would keep the device open for
    /// ever, and programs would hang.
    async fn notify_pages(
        &self,
        inode: u64,
        notify: impl Fn(&Device, Node) -> io::Result<()> + Clone + Send + 'static,
    ) -> Result<()> {
        let notified = loop {
            self.cache.until_reads_are_prompt(inode).await;
            let device = self.device.clone();
            let cache = self.cache.clone();
            let notify = notify.clone();
            let nodes = cache.get(inode, Inode::all_nodes);
            let notifying = Arc::clone(&self.activity.notifying).read_owned().await;
            let lowered = self.lowered_size(inode);
            let all = move || {
                let _notifying = notifying;
                // As in `await_short_reads`, but in the thread that notifies.
                if lowered.is_some_and(|size| cache.get(inode, |it| it.has_read_beyond(size))) {
                    return Err(io::ErrorKind::WouldBlock.into());
                }
                nodes.into_iter().try_for_each(|node| notify(&device, node))
            };
            match self.device.in_notifier(all).await {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                notified => break notified,
            }
        };
        notified
            .map_err(|error| ErrorCode::Io.because(format!("the kernel's pages of inode {inode}: {error}")))
    }

    /// Has reads check the kernel's size if this truncation lowers it under a reader.
    pub(crate) fn before_truncation(&self, file: &File, size: u64) {
        if self.files.handles_of(file.inode()).iter().any(|handle| handle.readable) {
            self.cache.tell(file.inode(), Event::Truncating { size });
        }
    }
}
