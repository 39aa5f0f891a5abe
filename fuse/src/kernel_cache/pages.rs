//! The kernel's pages and size of a file that another client has changed.
//!
//! `stat` and a `read` at the end ask for attributes that are invalid. Other reads, page faults and appends use the pages
//! and the size that the kernel has. So both are brought up to date at an open, at a lock, and for files that stay open.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cairn_engine::{ContentMark, File};
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::device::{Device, Node};
use crate::mount_state::MountState;

/// All pages of a file.
pub(crate) const ALL: Range<u64> = 0..u64::MAX;
/// Interval between checks whether reads have ended.
const READ_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// Time within which reads end if their datanodes answer.
const PROMPT_READ: Duration = Duration::from_secs(2);
/// Time within which the kernel repeats a read that has failed.
const REPEAT_DELAY: Duration = Duration::from_millis(100);
/// Longest wait for a notification before the reply to a write, which may have locked one of the pages.
const LOCKED_PAGE_WAIT: Duration = Duration::from_millis(100);

/// The kernel's reads that are not answered. Their pages are locked.
#[derive(Default)]
pub(crate) struct PendingReads {
    /// Pairs of an inode and the number of a read, each with the end of the pages that it fills.
    reads: Mutex<BTreeMap<(u64, u64), u64>>,
    begun: AtomicU64,
}

/// One read, until it is dropped.
pub(crate) struct PendingRead(Arc<PendingReads>, (u64, u64));

impl PendingReads {
    /// Records a read of the inode.
    pub(crate) fn begin(self: &Arc<Self>, inode: u64, end: u64) -> PendingRead {
        let read = (inode, self.begun.fetch_add(1, Ordering::AcqRel));
        self.reads.lock().insert(read, end);
        PendingRead(Arc::clone(self), read)
    }

    /// Whether a read of the inode reaches beyond this size.
    fn has_short(&self, inode: u64, size: u64) -> bool {
        self.reads.lock().range((inode, 0)..=(inode, u64::MAX)).any(|(_, end)| *end > size)
    }

    /// Waits until the inode has no reads, or they end promptly.
    async fn until_prompt(&self, inode: u64) {
        loop {
            let (earlier, since) = ((inode, 0)..(inode, self.begun.load(Ordering::Acquire)), Instant::now());
            while self.reads.lock().range(earlier.clone()).next().is_some() {
                tokio::time::sleep(READ_CHECK_INTERVAL.max(since.elapsed() / 8).min(REPEAT_DELAY)).await;
            }
            if since.elapsed() < PROMPT_READ {
                return;
            }
            tokio::time::sleep(REPEAT_DELAY).await;
        }
    }
}

impl Drop for PendingRead {
    fn drop(&mut self) {
        self.0.reads.lock().remove(&self.1);
    }
}

/// The files whose pages are being refreshed.
///
/// A refresh makes the kernel ignore the replies in flight, and only a reply lowers its size. So one that outlasted the refresh of a
/// lock would have the holder read zeros beyond the end.
#[derive(Default)]
pub(crate) struct Refreshes(watch::Sender<BTreeSet<u64>>);

/// The only refresh of a file, until it is dropped.
struct Refresh<'a>(&'a Refreshes, u64);

impl Refreshes {
    async fn begin(&self, inode: u64) -> Refresh<'_> {
        while !self.0.send_if_modified(|inodes| inodes.insert(inode)) {
            let _ = self.0.subscribe().wait_for(|inodes| !inodes.contains(&inode)).await;
        }
        Refresh(self, inode)
    }
}

impl Drop for Refresh<'_> {
    fn drop(&mut self) {
        self.0.0.send_if_modified(|inodes| inodes.remove(&self.1));
    }
}

impl MountState {
    /// Returns the size of an open file, if the kernel's may be larger.
    fn lowered_size(&self, inode: u64) -> Option<u64> {
        let most = self.kernel_cache.most_size(inode);
        Some(self.cluster.opened(inode)?.attr().size).filter(|size| *size < most)
    }

    /// Waits for the reads that have to lower the kernel's size. If a notification or the reply to a write overtook one, the
    /// kernel would keep its size, and fill the rest with zeros.
    pub(crate) async fn await_short_reads(&self, inode: u64) {
        while self.pending_reads.has_short(inode, 0)
            && self.lowered_size(inode).is_some_and(|size| self.pending_reads.has_short(inode, size))
        {
            tokio::time::sleep(READ_CHECK_INTERVAL).await;
        }
    }

    /// To be called after an own change of the content, which the kernel applies to one node only.
    pub(crate) fn outdate_aliases(&self, inode: u64) {
        if self.aliases.all(inode).count() > 1 {
            self.kernel_cache.mark_pages_invalid(inode);
            self.kernel_cache.forget_least_size(inode);
        }
    }

    /// To be called before the reply to a change of the content. It makes the kernel skip a `gap` after its old size.
    pub(crate) async fn after_own_change(self: &Arc<MountState>, node: Node, gap: Range<u64>) {
        let inode = node.inode();
        if self.aliases.all(inode).count() > 1 {
            Box::pin(self.drop_outdated_pages(inode, ALL, Some(node))).await;
        } else if !gap.is_empty() && self.has_changed_pages(inode) {
            // Another client may have filled it, and the old last page has zeros there.
            if self.handles_of(inode).iter().any(|handle| handle.readable) {
                Box::pin(self.drop_outdated_pages(inode, gap, None)).await;
            }
        }
    }

    /// Drops pages of all nodes of a file but the `current` one, before the reply to a change.
    pub(crate) async fn drop_outdated_pages(
        self: &Arc<MountState>,
        inode: u64,
        range: Range<u64>,
        current: Option<Node>,
    ) {
        let mount = Arc::clone(self);
        let others = move |device: &Device, node| {
            if Some(node) == current { Ok(()) } else { device.invalidate_pages(node, range.clone()) }
        };
        let task = tokio::spawn(async move { mount.notify_pages(inode, others).await });
        // The pages count as changed, so after an error the next refresh drops them.
        let _ = tokio::time::timeout(LOCKED_PAGE_WAIT, task).await;
    }

    /// Invalidates the attributes of an inode in the kernel; it is known to have this version.
    pub(crate) fn invalidate_attributes(&self, inode: u64, version: u64) {
        let nodes = self.aliases.all(inode);
        self.kernel_cache.invalidate_attributes(inode, version, || {
            for error in nodes.filter_map(|node| self.device.invalidate_attributes(node).err()) {
                tracing::debug!(inode, %error, "cannot invalidate cached attributes in the kernel");
            }
        });
    }

    /// Invalidates pages of a file in the kernel, and has changed ones written back. Waits until the pages are free.
    pub(crate) async fn invalidate_pages(&self, inode: u64, range: Range<u64>) -> Result<()> {
        // The kernel writes one page at a time, and waits for each reply.
        self.page_sessions.begin_invalidation(inode);
        let notified =
            self.notify_pages(inode, move |device, node| device.invalidate_pages(node, range.clone())).await;
        if self.page_sessions.end_invalidation(inode)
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
        let open = self.cluster.opened(inode);
        open.is_some_and(|open| self.kernel_cache.has_older_pages(inode, open.foreign_version()))
    }

    /// Makes the kernel drop the pages of a file that may have changed, and gives it the size that this client knows.
    pub(crate) async fn refresh_pages(&self, file: &File) -> Result<()> {
        self.refresh_pages_in(self.refreshes.begin(file.inode()).await, file).await
    }

    async fn refresh_pages_in(&self, _refresh: Refresh<'_>, file: &File) -> Result<()> {
        // Their replies may have to lower the size.
        self.pending_reads.until_prompt(file.inode()).await;
        self.await_short_reads(file.inode()).await;
        let attr = file.attr();
        // After the attributes, so that it has all changes up to their version.
        let content = self.cluster.content_mark(file);
        let before = self.kernel_cache.retention(attr.inode, |retention| *retention);
        let pending_drop = self.kernel_cache.pending_drop(attr.inode);
        // Changed pages of a mapping have to be written back.
        let may_retain =
            pending_drop.is_none() && !self.page_sessions.has(attr.inode) && self.has_sound_pages(attr.inode);
        let first = if may_retain { before.first_changed(content).min(attr.size) } else { 0 };
        let announced = Arc::new(self.file_ends.announce(attr.inode, attr.size));
        self.kernel_cache.may_have_size(attr.inode, attr.size);
        self.invalidate_attributes(attr.inode, 0);
        // First, because a larger size would show the zeros after the old end in its last page.
        self.invalidate_pages(attr.inode, first..ALL.end).await?;
        // Whatever size was sent before: the kernel may have ignored it.
        if attr.size > 0 && !self.is_open_with_loss(attr.inode) {
            let (last, file, announced) = (attr.size - 1, file.clone(), Arc::downgrade(&announced));
            let raise = move |device: &Device, node| {
                // It may have been truncated meanwhile.
                let announced = announced.upgrade().filter(|_| last < file.attr().size);
                announced.and_then(|it| it.unless_cancelled(|| device.extend_to(node, last))).transpose()?;
                // The page may have been read with the old size meanwhile.
                device.invalidate_pages(node, last..last + 1)
            };
            self.notify_pages(attr.inode, raise).await?;
        }
        self.kernel_cache.retention(attr.inode, |retention| {
            // The kernel's last page is that of the size that it has got.
            retention.restart(
                &before,
                content.map(|content| ContentMark { size: content.size.min(attr.size), ..content }),
            );
        });
        self.kernel_cache.refreshed(&attr);
        if let Some(drop) = pending_drop {
            self.kernel_cache.confirm_drop(attr.inode, drop);
        }
        if announced.unless_cancelled(|| file.attr().size) < Some(attr.size) {
            self.kernel_cache.forget_least_size(attr.inode);
        }
        Ok(())
    }

    /// Refreshes the pages of a file, if it is open and has changed elsewhere, or an open may still be dropping them.
    pub(crate) async fn refresh_changed_pages(&self, inode: u64) {
        let refresh = self.refreshes.begin(inode).await;
        if (self.must_drop_pages(inode).await || self.kernel_cache.pending_drop(inode).is_some())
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
            self.pending_reads.until_prompt(inode).await;
            let (device, mut nodes, notify) = (self.device.clone(), self.aliases.all(inode), notify.clone());
            let notifying = Arc::clone(&self.activity.notifying).read_owned().await;
            let (reads, lowered) = (Arc::clone(&self.pending_reads), self.lowered_size(inode));
            let all = move || {
                let _notifying = notifying;
                // As in `await_short_reads`, but in the thread that notifies.
                if lowered.is_some_and(|size| reads.has_short(inode, size)) {
                    return Err(io::ErrorKind::WouldBlock.into());
                }
                nodes.try_for_each(|node| notify(&device, node))
            };
            match self.device.in_notifier(all).await {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                notified => break notified,
            }
        };
        notified
            .map_err(|error| ErrorCode::Io.because(format!("the kernel's pages of inode {inode}: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_refreshes_of_one_file_take_turns() {
        let refreshes = Refreshes::default();
        let (first, mut second) = (refreshes.begin(7).await, Box::pin(refreshes.begin(7)));
        assert!((&mut second).now_or_never().is_none() && refreshes.begin(8).now_or_never().is_some());
        drop(first);
        assert!(second.now_or_never().is_some());
    }
}
