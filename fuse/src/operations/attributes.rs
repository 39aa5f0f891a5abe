//! Attributes of one inode: reading and changing them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_engine::Cluster;
use cairn_proto::fs::{Attr, FileKind, SetAttr};
use cairn_proto::limits::MAX_FILE_SIZE;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result};

use crate::callers::credentials::ROOT;
use crate::device::Node;
use crate::device::attr::without_privileges;
use crate::device::reply::Stat;
use crate::device::request::{Caller, Change, Time};
use crate::handles::FileHandle;
use crate::handles::open_files::OpenFiles;
use crate::kernel_cache::node_refs::node;
use crate::kernel_cache::{Event, KernelCache, KnownAttrs, PageCache, Replies, RootLock};
use crate::locks::Locking;
use crate::operations::Parts;
use crate::operations::ganesha::GaneshaModes;
use crate::operations::rights::Rights;
use crate::options::MountOptions;
use crate::quirks::truncate;

/// Time after which the kernel has usually applied a reply.
const APPLY_DELAY: Duration = Duration::from_millis(50);
/// Interval at which reads ask whether a file has changed, while it does so often. Each change drops their pages.
const READ_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Change {
    pub(crate) fn is_empty(&self) -> bool {
        Change { unprivileged: false, ..*self } == Change::default()
    }

    fn request(&self, inode: u64) -> SetAttr {
        let exact = |time: Option<Time>| match time {
            Some(Time::At(time)) => Some(time),
            _ => None,
        };
        SetAttr {
            at: Some(node(inode)),
            follow: false,
            mode: self.mode.map(|mode| mode & 0o7777),
            uid: self.uid,
            gid: self.gid,
            size: self.size,
            atime_ns: exact(self.atime),
            mtime_ns: exact(self.mtime),
            atime_now: matches!(self.atime, Some(Time::Now)),
            mtime_now: matches!(self.mtime, Some(Time::Now)),
            by_descriptor: false,
        }
    }
}

/// Executes `getattr` and `setattr`.
pub(crate) struct Attributes {
    cluster: Cluster,
    options: Arc<MountOptions>,
    files: Arc<OpenFiles>,
    cache: Arc<KernelCache>,
    attrs: Arc<KnownAttrs>,
    pages: Arc<PageCache>,
    replies: Arc<Replies>,
    locking: Arc<Locking>,
    rights: Arc<Rights>,
    ganesha: Arc<GaneshaModes>,
}

impl Attributes {
    pub(super) fn new(parts: &Parts, rights: &Arc<Rights>, ganesha: &Arc<GaneshaModes>) -> Attributes {
        Attributes {
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            files: parts.files.clone(),
            cache: parts.cache.clone(),
            attrs: parts.attrs.clone(),
            pages: parts.pages.clone(),
            replies: parts.replies.clone(),
            locking: parts.locking.clone(),
            rights: rights.clone(),
            ganesha: ganesha.clone(),
        }
    }

    /// Returns the attributes, and the time for which the kernel may cache them. A request `by_handle` precedes a read.
    pub(crate) async fn getattr(
        &self,
        caller: Caller,
        file_node: Node,
        by_handle: bool,
    ) -> Result<(Stat, Duration)> {
        let inode = file_node.inode();
        let pending = by_handle.then(|| self.cache.begin_read(inode, None));
        let (attr, ttl) = match self.known_attr(inode, by_handle) {
            Some(known) => known,
            None => {
                let attr = self.attrs.current_attr(inode).await?;
                (attr, self.replies.attr_ttl(&attr))
            }
        };
        let shown = self.attrs.kernel_attr(&attr);
        if !self.pages.has_changed_pages(inode) {
            return Ok(self.replies.show_attr(inode, shown, ttl, by_handle));
        }
        if !self.pages.must_drop_pages(inode).await {
            return Ok(self.replies.show_attr(inode, shown, Duration::ZERO, by_handle));
        }
        drop(pending);
        if Box::pin(self.refresh_instead_of(file_node, caller.pid, &shown)).await? {
            return Ok((shown, Duration::ZERO));
        }
        self.cache.tell(inode, Event::AttrShown(&shown));
        let pages = Arc::clone(&self.pages);
        cairn_host::spawn(async move {
            // The kernel would ignore the attributes that it was just sent.
            tokio::time::sleep(APPLY_DELAY).await;
            pages.refresh_changed_pages(inode).await;
        });
        Ok((shown, Duration::ZERO))
    }

    /// Brings a changed file up to date in the kernel, which then ignores the reply: a larger size alone would show the zeros
    /// in the old last page. False: the reply is needed.
    async fn refresh_instead_of(&self, file_node: Node, thread: u32, reply: &Stat) -> Result<bool> {
        let inode = file_node.inode();
        if self.cluster.loss_of(inode).is_some() {
            return Ok(false);
        }
        let mut kernel = None;
        if self.cache.get(inode, |it| it.size.may_be_higher || !it.can_ignore(reply)) {
            kernel = match self.pages.kernel_inode(file_node, thread, RootLock::Free).await {
                Ok(Some(kernel)) => Some(kernel),
                // The reply would show zeros, and after the refresh the kernel would ignore its rights. The next call works.
                Err(error) if self.cache.get(inode, |it| it.size.is_padded_below(reply.size)) => {
                    self.pages.refresh_changed_pages(inode).await;
                    return Err(error);
                }
                _ => return Ok(false),
            };
        }
        self.pages.refresh_changed_pages(inode).await;
        if let Some(kernel) = kernel {
            // If this fails, the kernel would have ignored the reply, too.
            self.pages.correct(inode, &kernel).await;
        }
        self.cache.tell(inode, Event::AttrOutdated(None));
        Ok(true)
    }

    /// Returns the attributes of an open file and their time in the kernel's cache, if they are recent enough.
    fn known_attr(&self, inode: u64, by_handle: bool) -> Option<(Attr, Duration)> {
        let open = self.cluster.opened(inode).filter(|_| by_handle || !self.cache.attr_ttl.is_exact())?;
        let age = self.attrs.age_if_fresh(&open)?;
        let mut attr = open.attr();
        let ttl = self.replies.attr_ttl(&attr).min(self.options.attr_ttl - age);
        if ttl.is_zero() && self.cache.attr_ttl.is_exact() && age >= READ_CHECK_INTERVAL {
            return None;
        }
        self.attrs.atimes.apply(&mut attr);
        self.cache.tell(attr.inode, Event::AttrFetched(&attr));
        Some((attr, ttl))
    }

    /// Changes attributes. Returns them all, and the time for which the kernel may cache them.
    pub(crate) async fn setattr(
        &self,
        caller: Caller,
        inode: u64,
        handle: Option<&FileHandle>,
        change: Change,
    ) -> Result<(Stat, Duration)> {
        // Check the handle.
        let mut is_needed = !change.is_empty();
        if let Some(handle) = handle {
            self.locking.check_locks(handle).await?;
            is_needed &= !self.undoes_failed_write(handle, change).await?;
            if is_needed && change.size == Some(0) && truncate::expects_rewrite(handle.entry.get().flags) {
                handle.file.prepare_truncation().await?;
            }
        }

        // Make the change.
        let attr = match is_needed {
            true => self.change(caller, inode, change, handle.is_some_and(|handle| handle.writable)).await?,
            false if change.is_empty() => self.change_nothing(caller, inode).await?,
            false => self.attrs.current_attr(inode).await?,
        };
        if let Some(handle) = handle.filter(|_| change.size.is_some()) {
            let regrowth_size = handle.file.hold_regrowth();
            handle.entry.update(|entry| entry.regrowth_size = regrowth_size);
        }

        // The reply may raise the size. During a truncation, the kernel would not write changed pages back.
        if change.size.is_none() && self.pages.has_changed_pages(inode) {
            self.cache.tell(inode, Event::SizeMayBeHigher);
            Box::pin(self.pages.refresh_changed_pages(inode)).await;
        }

        // Tell the cache.
        let shown = self.attrs.kernel_attr(&attr);
        self.cache.tell(inode, Event::AttrForced(&shown));
        if change.size.is_some() {
            self.cache.tell(inode, Event::ContentChanged);
        }
        Ok((shown, self.replies.ttl_of_changed(&attr)))
    }

    /// An empty change stands for `chown(-1, -1)`, or precedes an unprivileged write; both clear the set-id bits. The kernel
    /// has not checked that the caller is the owner.
    async fn change_nothing(&self, caller: Caller, inode: u64) -> Result<Attr> {
        let (asked, attr) = (Instant::now(), self.attrs.current_attr(inode).await?);
        match without_privileges(attr.mode, || caller.is_root() || caller.is_member(attr.gid)) {
            _ if attr.kind() == FileKind::Directory => Ok(attr),
            Some(mode) if caller.uid == attr.uid || caller.is_root() => {
                Ok(self.attrs.merge_attrs(self.rights.set_mode(&ROOT, inode, mode).await?, asked))
            }
            // No write follows that would clear them.
            Some(_) if !self.files.handles_of(inode).iter().any(|handle| handle.writable) => {
                Err(ErrorCode::NotPermitted
                    .because("set-id bits not cleared: the caller is not known to be the owner"))
            }
            _ => Ok(attr),
        }
    }

    /// Recognizes the truncation with which the kernel undoes a failed asynchronous write beyond the end of a file. It
    /// names the size that the kernel knew, and a failed write has changed nothing. So it is not needed, and is refused
    /// if it would cut off what other clients have written since; a program that meant it can repeat it.
    async fn undoes_failed_write(&self, handle: &FileHandle, change: Change) -> Result<bool> {
        let failed_end = handle.failed_end.lock().take();
        let Some(size) = change.size.filter(|size| Some(*size) < failed_end) else { return Ok(false) };
        self.attrs.refresh(&handle.file).await?;
        // The least size counts the parts of the write that have succeeded, which the kernel does not.
        if size < self.cache.get(handle.file.inode(), |it| it.size.least)
            && !handle.file.has_foreign_change_since(handle.opened_at)
        {
            return Ok(false);
        }
        match handle.file.attr().size {
            now if now > size => {
                Err(ErrorCode::Busy.because("the file has grown since a write to it failed"))
            }
            now => Ok(now == size),
        }
    }

    async fn change(&self, caller: Caller, inode: u64, mut change: Change, by_handle: bool) -> Result<Attr> {
        if is_inside(inode) {
            return Err(ErrorCode::ReadOnly.because("a snapshot"));
        }
        if change.size.is_some_and(|size| size > MAX_FILE_SIZE) {
            return Err(ErrorCode::FileTooBig.into());
        }
        if self.options.ganesha {
            change.mode = Box::pin(self.ganesha.mode_after(caller, inode, change)).await?;
        }
        let asked = Instant::now();
        let cred = caller.cred(&self.options);
        let resized = change.size.is_some();
        if resized && matches!(change.mtime, Some(Time::Now)) {
            // A change of size sets the mtime already.
            change.mtime = None;
        }
        let open = self.cluster.opened(inode);
        if resized && open.is_some() && !by_handle {
            // Below, the size is changed with the rights of the mount.
            self.rights.require(caller, inode, libc::W_OK).await?;
        }
        // With other attributes, the size is set by the same mutation: a request has one result for a successor.
        if let Some(open) = &open
            && (Change { size: None, ..change }).is_empty()
            && let Some(size) = change.size.take()
        {
            // After earlier writes of this mount, which the namenode does not know yet.
            self.pages.before_truncation(open, size);
            open.truncate(size).await?;
            if !by_handle {
                // No close follows that would give the truncation its place among the changes.
                open.leave().await?;
            }
        }
        // From here to the end, no access times of earlier reads may be reported: they would
        // overwrite the new one.
        let _no_reports = match change.atime {
            Some(_) => Some(self.attrs.atimes.discard(inode).await),
            None => None,
        };
        let mut reply = match change.is_empty() {
            true => None,
            false => Some(self.cluster.set_attr(&cred, change.request(inode)).await?),
        };
        let now = reply.or_else(|| Some(open.as_ref()?.attr()));
        if resized
            && change.unprivileged
            && change.mode.is_none()
            && let Some(now) = now
            && let Some(mode) = without_privileges(now.mode, || caller.is_member(now.gid))
        {
            reply = Some(self.rights.set_mode(&ROOT, inode, mode).await?);
        }
        // Without a reply, only the size has changed, and the open file knows what it is.
        let attr =
            reply.or(now).ok_or_else(|| ErrorCode::Malformed.because("a change without attributes"))?;
        Ok(self.attrs.merge_attrs(attr, asked))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_becomes_one_request() {
        let change = Change {
            mode: Some(0o100644),
            size: Some(7),
            atime: Some(Time::Now),
            mtime: Some(Time::At(5)),
            ..Change::default()
        };
        let request = change.request(3);
        assert_eq!((request.mode, request.size, request.uid), (Some(0o644), Some(7), None));
        assert!(request.atime_now && !request.mtime_now);
        assert_eq!((request.atime_ns, request.mtime_ns), (None, Some(5)));
        assert!(!change.is_empty() && Change::default().is_empty());
    }
}
