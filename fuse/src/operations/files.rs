//! Open files: writing, committing written data, and closing.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_engine::write_back::{Cause, Loss};
use cairn_engine::{Author, Cluster, File, Recovery};
use cairn_proto::{Error, ErrorCode, Result};

use crate::callers::Requests;
use crate::callers::activity::Activity;
use crate::callers::programs::Program;
use crate::device::request::{Caller, Write};
use crate::handles::FileHandle;
use crate::handles::open_files::OpenFiles;
use crate::kernel_cache::last_paths::LastPaths;
use crate::kernel_cache::{ALL, Decision, Event, Inode, KernelCache, KnownAttrs, PageCache, Pending};
use crate::locks::Locking;
use crate::locks::fence::Origin;
use crate::locks::table::Locks;
use crate::losses::Losses;
use crate::operations::Parts;
use crate::operations::append_order::AppendOrder;
use crate::operations::rights::Rights;
use crate::operations::root_path::RootPath;
use crate::operations::space::free_space;
use crate::options::MountOptions;

impl Write {
    /// Whether the data goes to the end of the file, wherever that is.
    pub(crate) fn is_append(self) -> bool {
        self.flags & libc::O_APPEND != 0 && !self.from_cache
    }

    /// `O_SYNC` includes the bit of `O_DSYNC`, and `RWF_DSYNC` sets it for one write.
    pub(crate) fn is_sync(self) -> bool {
        self.flags & libc::O_DSYNC != 0
    }

    /// `O_DIRECT`: the program takes success to mean that other clients find the data at their next open.
    pub(crate) fn is_direct(self) -> bool {
        self.flags & libc::O_DIRECT != 0 && !self.from_cache
    }
}

/// Executes writes, and the closes that commit them.
pub(crate) struct Writes {
    append_order: AppendOrder,

    cluster: Cluster,
    options: Arc<MountOptions>,
    requests: Arc<Requests>,
    activity: Arc<Activity>,
    files: Arc<OpenFiles>,
    cache: Arc<KernelCache>,
    last_paths: Arc<LastPaths>,
    attrs: Arc<KnownAttrs>,
    pages: Arc<PageCache>,
    losses: Arc<Losses>,
    locks: Arc<Locks>,
    locking: Arc<Locking>,
    rights: Arc<Rights>,
    root_path: Arc<RootPath>,
}

impl Writes {
    pub(super) fn new(parts: &Parts, rights: &Arc<Rights>, root_path: &Arc<RootPath>) -> Writes {
        Writes {
            append_order: AppendOrder::new(parts),
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            requests: parts.requests.clone(),
            activity: parts.activity.clone(),
            files: parts.files.clone(),
            cache: parts.cache.clone(),
            last_paths: parts.last_paths.clone(),
            attrs: parts.attrs.clone(),
            pages: parts.pages.clone(),
            losses: parts.losses.clone(),
            locks: parts.locks.clone(),
            locking: parts.locking.clone(),
            rights: rights.clone(),
            root_path: root_path.clone(),
        }
    }

    /// Writes `data`, and returns its length.
    pub(crate) async fn write(
        &self,
        caller: Caller,
        handle: &FileHandle,
        write: Write,
        data: Bytes,
    ) -> Result<u32> {
        let length = u32::try_from(data.len()).map_err(|_| ErrorCode::TooLarge.because("a write"))?;
        if write.from_cache {
            self.write_pages(caller, handle, write, data).await?;
        } else {
            self.write_call(caller, handle, write, data).await?;
        }
        Ok(length)
    }

    /// Writes pages back that were changed through a mapping. The program has stored them already, and sees no error.
    async fn write_pages(
        &self,
        caller: Caller,
        handle: &FileHandle,
        write: Write,
        data: Bytes,
    ) -> Result<()> {
        let inode = handle.file.inode();
        let end = write.offset.saturating_add(data.len() as u64);

        self.cache.tell(inode, Event::WriteBackBegan);
        let written = self.store_pages(caller, handle, write, data).await;

        // The kernel does not write refused pages again.
        match &written {
            Ok(()) => self.cache.tell(inode, Event::Extended { end }),
            Err(error) => {
                self.cache.tell(inode, Event::WriteBackRefused(write.offset..end));
                self.lose_pages(handle, error);
            }
        }
        self.note_content_changed(inode, &written);
        written?;

        commit_if_replaced(caller, handle, write.offset..end).await;

        // `munmap` waits for this reply, but not for the release of the handle.
        if (handle.was_closed.load(Ordering::Acquire) || self.activity.writes_through.load(Ordering::Acquire))
            && self.cache.decide(inode, Event::CommitDue) == Decision::Commit
        {
            Box::pin(self.commit_pages(handle)).await?;
        }
        Ok(())
    }

    /// Hands pages to the engine, unless the right to write them is lost.
    async fn store_pages(
        &self,
        caller: Caller,
        handle: &FileHandle,
        write: Write,
        data: Bytes,
    ) -> Result<()> {
        let inode = handle.file.inode();
        let origin = Origin::Pages(inode);

        // Before any wait, during which the pages may pass to the next session.
        let file = self.file_for_pages(handle).await?;
        self.root_path.check_root_for(write).await?;

        // Pages of an expired session are refused below, with that as the cause.
        let fenced = self.locking.check_fence(origin).await;
        if self.cache.get(inode, Inode::session) == Some(self.cluster.sessions_lost()) {
            fenced?;
        }

        // As for the fence, pages wait for no confirmation.
        if handle.has_lost_locks() {
            self.locking.check_locks(handle).await?;
        }
        handle.check_usable()?;
        if write.unprivileged {
            self.rights.strip_privileges(caller, &handle.file).await?;
        }

        // Pages were acknowledged when the program stored them, so nothing aborts this.
        file.written_by(Author::Mapping).write_at(write.offset, data).await?;

        // A lock or earlier writes may have been lost meanwhile.
        self.locking.check_locks_after_write(handle, origin)?;
        handle.check_usable()
    }

    /// Writes the bytes of a system call, whose program waits for the result.
    async fn write_call(&self, caller: Caller, handle: &FileHandle, write: Write, data: Bytes) -> Result<()> {
        let inode = handle.file.inode();
        let end = write.offset.saturating_add(data.len() as u64);
        let _turn =
            if write.is_append() { Some(self.append_order.turn_to_append(inode, write).await) } else { None };

        self.note_writer(caller, handle);
        let growth = self.prepare_cache(handle, write, end).await;
        let written = self.store_call(caller, handle, write, data).await;

        // Also after a failure, which may have written a part.
        self.pages.await_short_reads(inode).await;
        if handle.uncached {
            self.pages.bypass_pages(inode, write.offset..end).await;
        }

        // The kernel takes the new size from the reply, so the cache has to know first.
        match &written {
            Ok(()) if growth.is_some() => self.pages.before_growth(inode, end).await,
            Ok(()) => self.cache.tell(inode, Event::Extended { end }),
            Err(_) if write.is_direct() => handle.note_failed_write(end),
            Err(_) => {}
        }
        self.note_content_changed(inode, &written);
        written?;

        commit_if_replaced(caller, handle, write.offset..end).await;
        Ok(())
    }

    /// Records the program that writes: it may have inherited the handle.
    fn note_writer(&self, caller: Caller, handle: &FileHandle) {
        let writer = (caller.pid, caller.uid);
        let previous = handle.last_writer.lock().replace(writer);
        if previous != Some(writer) {
            let program = Program::of(caller);
            self.files.programs.lock().add_user(handle.file.inode(), handle.number, program);
        }
    }

    /// Prepares the kernel's pages for a call. Returns the growth, if the call extends the file and bypasses them.
    async fn prepare_cache(&self, handle: &FileHandle, write: Write, end: u64) -> Option<Pending> {
        let inode = handle.file.inode();
        if handle.uncached {
            if self.cache.get(inode, Inode::is_mappable) {
                self.pages.bypass_pages(inode, write.offset..end).await;
            }
            let grows = write.is_append() || end > handle.file.attr().size;
            return grows.then(|| self.cache.begin_growth(inode));
        }

        // Another client may have filled the gap, which would read as zeros. The write itself does not depend on it.
        if !write.is_append()
            && write.offset > handle.file.attr().size
            && !self.cluster.is_own(inode)
            && (handle.readable || self.cache.get(inode, |it| it.size.padded_from.is_some()))
        {
            let _ = Box::pin(self.attrs.refresh(&handle.file)).await;
        }
        None
    }

    /// Hands the bytes of a call to the engine, and waits for as much as its flags promise.
    async fn store_call(&self, caller: Caller, handle: &FileHandle, write: Write, data: Bytes) -> Result<()> {
        let origin = Origin::Call(caller);

        // The program can still be told, so nothing is accepted in doubt.
        self.root_path.check_root_for(write).await?;
        self.locking.check_fence(origin).await?;
        self.locking.check_locks(handle).await?;
        handle.check_usable()?;
        if write.unprivileged {
            self.rights.strip_privileges(caller, &handle.file).await?;
        }

        // The kernel's offset for an append is a guess: other clients may have appended.
        if write.is_append() {
            let landed = handle.file.append(data).await?;
            if landed != write.offset && !handle.uncached {
                self.invalidate_misplaced(handle.file.inode());
            }
        } else {
            let file = handle.file.written_by(Author::Thread(caller.pid));
            self.requests.interrupts.unless_aborted(file.write_at(write.offset, data)).await?;
        }

        // A lock or earlier writes may have been lost meanwhile.
        self.locking.check_locks_after_write(handle, origin)?;
        handle.check_usable()?;

        // For cached files, the kernel requests a sync by itself.
        if handle.uncached && (self.options.sync || write.is_sync()) {
            self.losses.sync(handle).await?;
        } else if write.is_direct() {
            self.complete_direct_write(handle).await?;
        }
        Ok(())
    }

    /// Tells the cache that a write has ended. After a failure, its pages may differ from the file.
    fn note_content_changed(&self, inode: u64, written: &Result<()>) {
        self.cache.tell(inode, Event::ContentChanged);
        if written.is_err() {
            self.cache.tell(inode, Event::PagesInDoubt);
        }
    }

    /// No signal ends a program's wait for its pages, so a hard mount leaves their commit to the background after the timeout.
    async fn commit_pages(&self, handle: &FileHandle) -> Result<()> {
        let committed = async {
            self.commit_if_writing_through(handle).await?;
            handle.file.leave().await
        };

        match self.cluster.recovery() {
            Recovery::Soft => committed.await,
            Recovery::Hard => {
                tokio::time::timeout(self.cluster.operation_timeout(), committed).await.unwrap_or(Ok(()))
            }
        }
    }

    /// Commits a direct write, unless the return of a delegation does so before others see the file.
    async fn complete_direct_write(&self, handle: &FileHandle) -> Result<()> {
        let file = &handle.file;
        if self.activity.writes_through.load(Ordering::Acquire) || file.check_losses().is_err() {
            return self.commit(handle).await;
        }
        if self.cluster.is_own(file.inode()) {
            return Ok(());
        }
        let completed = file.complete_direct_write().await;
        completed.inspect_err(|_| self.cache.tell(file.inode(), Event::PagesInvalid))
    }

    /// Returns the file for a write-back, bound to the session of the kernel's pages.
    async fn file_for_pages(&self, handle: &FileHandle) -> Result<File> {
        let lost = || ErrorCode::Io.because("writes through a mapping were lost with their session");
        let file =
            handle.file.in_session(self.cache.get(handle.file.inode(), Inode::session).ok_or_else(lost)?);
        if let Some(session) = self.cluster.session_id() {
            // Only to wait until an expiry is known, so that the kernel reports the page.
            let _ = self.cluster.confirm_session(session).await;
        }
        Ok(file)
    }

    /// Invalidates the kernel's pages after an append through a cached handle that landed at another offset
    /// than the kernel assumed.
    fn invalidate_misplaced(&self, inode: u64) {
        let pages = Arc::clone(&self.pages);
        // In another task: the kernel may have pages locked until the write is answered.
        cairn_host::spawn(async move { pages.invalidate_pages(inode, ALL).await });
    }

    /// As [`Losses::flush`](crate::losses::Losses::flush), for a `close` by any thread.
    pub(crate) async fn close_descriptor(&self, caller: Caller, handle: &FileHandle) -> Result<()> {
        handle.end_overwrites_at_close(caller);
        let committed = self.commit_if_writing_through(handle).await;
        self.losses.flush(handle).await.and(committed)
    }

    /// Leaves no commit to the background, whose failure the program would not see.
    async fn commit_if_writing_through(&self, handle: &FileHandle) -> Result<()> {
        if handle.writable && self.activity.writes_through.load(Ordering::Acquire) {
            Box::pin(handle.file.commit()).await?;
        }
        Ok(())
    }

    /// Commits written data, or returns the write-back error that the handle has to report.
    async fn commit(&self, handle: &FileHandle) -> Result<()> {
        let committed = handle.file.flush().await;
        committed.map(drop).inspect_err(|_| self.cache.tell(handle.file.inode(), Event::PagesInvalid))
    }

    /// Closes a handle whose last descriptor is closed and whose mappings are gone.
    pub(crate) async fn release(&self, number: u64) {
        self.files.gone.remove(number);
        let Some(handle) = self.files.open.get(number) else { return };
        let inode = handle.file.inode();
        handle.file.note_released();
        self.losses.release_loss(&handle);
        self.files.open.remove(number);
        self.files.programs.lock().close(inode, number);

        let is_mappable = handle.can_change_pages();
        let is_unconfirmed = handle.page_drop.lock().is_some();
        self.cache.tell(inode, Event::HandleReleased { is_mappable, is_unconfirmed });
        if is_mappable && !self.cache.get(inode, Inode::is_mappable) {
            self.losses.lose_refused_pages(inode);
        }

        // Mappings may have written after the last close.
        handle.file.end_overwrite();
        if let Err(error) = handle.file.leave().await {
            self.cache.tell(inode, Event::PagesInvalid);
            tracing::error!(
                inode,
                %error,
                "write-back failed: bytes written through a mapping are not committed"
            );
        }
        self.locking.unlock_closed(&handle, number).await;

        // The loss of its writes may be forgotten with the handle.
        if !self.pages.has_sound_pages(inode) {
            self.cache.tell(inode, Event::PagesInDoubt);
        }
        drop(handle);
        if self.cluster.opened(inode).is_none() {
            self.cache.tell(inode, Event::Closed);
        }

        // It may have been removed while it was open.
        self.losses.end_loss_if_removed(Some(inode)).await;
        free_space(&self.cluster).await;
    }

    /// Records that changed pages of a mapping were refused: the kernel takes them to be written, and will drop them.
    pub(crate) fn lose_pages(&self, handle: &FileHandle, error: &Error) {
        let inode = handle.file.inode();
        // The kernel writes back through any of them.
        let handles = self.files.handles_for_pages(inode);
        let users = self.files.programs.lock().users_of(inode);
        self.locks.note_refusal(inode, &users);
        if handle.file.loss().is_none() {
            let path = self.last_paths.of(inode, &self.options.mount_point);
            tracing::error!(inode, ?path, %error, "stores into a mapping are lost: its pages were refused; write the file again");
        }
        // Then no sync may follow, and the program may ignore the result of a `close`.
        let may_be_only_mapped = handles.iter().any(|opened| opened.was_closed.load(Ordering::Acquire));
        match Loss::from(error.clone()) {
            _ if handle.lost_writes().is_some() => {}
            Loss { cause: Cause::NoRoom, error, .. } => {
                self.cluster.add_loss(inode, Loss::new(Cause::RefusedPages, error));
                if may_be_only_mapped {
                    self.losses.lose_refused_pages(inode);
                }
            }
            Loss { error, .. } => handle.file.record_loss(error),
        }
    }
}

/// Commits a write that has left no old byte, as in a PID file: its program may be done, although no `close` follows.
async fn commit_if_replaced(caller: Caller, handle: &FileHandle, written: Range<u64>) {
    if written.start == 0 && written.end >= handle.file.attr().size && handle.end_overwrite_of(caller.pid) {
        // The file reports a failure at its next flush.
        let _ = Box::pin(handle.file.commit()).await;
    }
    handle.record_overwriter();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_follows_the_current_flags_of_its_descriptor() {
        let append = |from_cache, flags| Write { from_cache, flags, ..Write::default() }.is_append();
        assert!(append(false, libc::O_WRONLY | libc::O_APPEND) && !append(false, libc::O_WRONLY));
        assert!(!append(true, libc::O_APPEND), "a mapping knows where its bytes belong");
    }

    #[test]
    fn both_kinds_of_synchronous_writes_count() {
        for flags in [libc::O_SYNC, libc::O_DSYNC] {
            assert!(Write { flags, ..Write::default() }.is_sync());
        }
        assert!(!Write { flags: libc::O_APPEND, ..Write::default() }.is_sync());
    }
}
