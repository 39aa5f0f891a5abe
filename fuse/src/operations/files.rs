//! Open files: writing, committing written data, and closing.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_engine::Recovery;
use cairn_engine::{Author, File};
use cairn_proto::{ErrorCode, Result};

use crate::credentials::Caller;
use crate::device::request::Write;
use crate::handles::FileHandle;
use crate::kernel_cache::{ALL, Decision, Event, Inode, Pending};
use crate::mount_state::MountState;
use crate::operations::locks::fence::Origin;
use crate::programs::Program;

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

impl MountState {
    /// Writes `data`, and returns its length.
    pub(crate) async fn write(
        self: &Arc<MountState>,
        caller: Caller,
        handle: &FileHandle,
        write: Write,
        data: Bytes,
    ) -> Result<u32> {
        let length = u32::try_from(data.len()).map_err(|_| ErrorCode::TooLarge.because("a write"))?;
        let inode = handle.file.inode();
        let end = write.offset.saturating_add(length.into());
        let _turn = if write.is_append() { Some(self.turn_to_append(inode, write).await) } else { None };

        // Prepare the kernel's pages, write, and tell the cache how that has ended.
        self.note_writer(caller, handle, write);
        let growth = self.before_write(handle, write, end).await;
        let written = self.write_data(caller, handle, write, data).await;
        self.after_write(handle, write, end, growth.is_some(), &written).await;
        written?;

        self.commit_if_final(caller, handle, write, end).await?;
        Ok(length)
    }

    /// Records who writes: a mapping, or a program that may have inherited the handle.
    fn note_writer(&self, caller: Caller, handle: &FileHandle, write: Write) {
        let writer = (caller.pid, caller.uid);
        if write.from_cache {
            self.cache.tell(handle.file.inode(), Event::WriteBackBegan);
        } else if handle.last_writer.lock().replace(writer) != Some(writer) {
            let program = Program::of(caller);
            self.programs.lock().add_user(handle.file.inode(), handle.number, program);
        }
    }

    /// Returns the growth, if the write extends the file and bypasses its pages.
    async fn before_write(&self, handle: &FileHandle, write: Write, end: u64) -> Option<Pending> {
        let inode = handle.file.inode();
        if write.from_cache {
            return None;
        }

        if handle.uncached {
            if self.cache.get(inode, Inode::is_mappable) {
                self.bypass_pages(inode, write.offset..end).await;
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
            let _ = Box::pin(self.refresh(&handle.file)).await;
        }
        None
    }

    async fn after_write(
        &self,
        handle: &FileHandle,
        write: Write,
        end: u64,
        grows: bool,
        written: &Result<()>,
    ) {
        let inode = handle.file.inode();
        if !write.from_cache {
            self.await_short_reads(inode).await;
            if handle.uncached {
                self.bypass_pages(inode, write.offset..end).await;
            }
        }

        match written {
            Ok(()) if grows => self.before_growth(inode, end).await,
            Ok(()) => self.cache.tell(inode, Event::Extended { end }),
            Err(error) if write.from_cache => {
                self.cache.tell(inode, Event::WriteBackRefused(write.offset..end));
                self.lose_pages(handle, error);
            }
            Err(_) if write.is_direct() => handle.note_failed_write(end),
            Err(_) => {}
        }

        self.cache.tell(inode, Event::ContentChanged);
        if written.is_err() {
            self.cache.tell(inode, Event::PagesInDoubt);
        }
    }

    /// Commits a write with which its program may be done, although no `close` follows.
    async fn commit_if_final(
        &self,
        caller: Caller,
        handle: &FileHandle,
        write: Write,
        end: u64,
    ) -> Result<()> {
        // No old byte is left, as in a PID file.
        if write.offset == 0 && end >= handle.file.attr().size && handle.end_overwrite_of(caller.pid) {
            // The file reports a failure at its next flush.
            let _ = Box::pin(handle.file.commit()).await;
        }
        handle.record_overwriter();

        // `munmap` waits for this reply, but not for the release of the handle.
        if write.from_cache
            && (handle.was_closed.load(Ordering::Acquire)
                || self.activity.writes_through.load(Ordering::Acquire))
            && self.cache.decide(handle.file.inode(), Event::CommitDue) == Decision::Commit
        {
            Box::pin(self.commit_pages(handle)).await?;
        }
        Ok(())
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

    async fn write_data(
        self: &Arc<MountState>,
        caller: Caller,
        handle: &FileHandle,
        write: Write,
        data: Bytes,
    ) -> Result<()> {
        // Before any wait, during which the pages may pass to the next session.
        let cache = if write.from_cache { Some(self.file_for_pages(handle).await?) } else { None };
        self.check_root_for(write).await?;
        let origin = if write.from_cache { Origin::Pages(handle.file.inode()) } else { Origin::Call(caller) };
        let fenced = self.check_fence(origin).await;
        // Pages of an expired session are refused below, with that as the cause.
        if !write.from_cache
            || self.cache.get(handle.file.inode(), Inode::session) == Some(self.cluster.sessions_lost())
        {
            fenced?;
        }
        // As for the fence, pages wait for no confirmation.
        if !write.from_cache || handle.has_lost_locks() {
            self.check_locks(handle).await?;
        }
        handle.check_usable()?;
        if write.unprivileged {
            self.strip_privileges(caller, &handle.file).await?;
        }

        // Hand the bytes to the engine.
        if write.is_append() {
            let landed = handle.file.append(data).await?;
            if landed != write.offset && !handle.uncached {
                self.invalidate_misplaced(handle.file.inode());
            }
        } else {
            let author = if write.from_cache { Author::Mapping } else { Author::Thread(caller.pid) };
            let file = cache.as_ref().unwrap_or(&handle.file).written_by(author);
            let written = file.write_at(write.offset, data);
            // Pages were acknowledged when the program stored them.
            if write.from_cache {
                written.await?
            } else {
                self.requests.interrupts.unless_aborted(written).await?
            }
        }

        // A lock or earlier writes may have been lost meanwhile.
        self.check_locks_after_write(handle, origin)?;
        handle.check_usable()?;

        // For cached files, the kernel requests a sync by itself.
        if handle.uncached && !write.from_cache && (self.options.sync || write.is_sync()) {
            self.sync(handle).await?;
        } else if write.is_direct() {
            self.complete_direct_write(handle).await?;
        }
        Ok(())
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
    fn invalidate_misplaced(self: &Arc<MountState>, inode: u64) {
        let mount = Arc::clone(self);
        // In another task: the kernel may have pages locked until the write is answered.
        cairn_host::spawn(async move { mount.invalidate_pages(inode, ALL).await });
    }

    /// Commits written data when a descriptor is being closed, and returns a write-back error to `close`.
    pub(crate) async fn flush(&self, handle: &FileHandle) -> Result<()> {
        let file = &handle.file;
        let flushed =
            if handle.writable { file.close().await.and(handle.check_usable()) } else { file.leave().await };
        flushed.map(drop).inspect_err(|_| self.cache.tell(file.inode(), Event::PagesInvalid))
    }

    /// As [`MountState::flush`], for a `close` by any thread.
    pub(crate) async fn close_descriptor(&self, caller: Caller, handle: &FileHandle) -> Result<()> {
        handle.end_overwrites_at_close(caller);
        let committed = self.commit_if_writing_through(handle).await;
        self.flush(handle).await.and(committed)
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

    /// Records that a descriptor of the handle is closed.
    pub(crate) fn note_close(&self, handle: &FileHandle) {
        if !handle.was_closed.swap(true, Ordering::AcqRel) && handle.can_change_pages() {
            self.cache.tell(handle.file.inode(), Event::DescriptorClosed);
        }
    }

    /// Closes a handle whose last descriptor is closed and whose mappings are gone.
    pub(crate) async fn release(self: &Arc<MountState>, number: u64) {
        self.gone_files.remove(number);
        let Some(handle) = self.files.get(number) else { return };
        let inode = handle.file.inode();
        self.release_loss(&handle);
        self.files.remove(number);
        self.programs.lock().close(inode, number);

        let is_mappable = handle.can_change_pages();
        let is_unconfirmed = handle.page_drop.lock().is_some();
        self.cache.tell(inode, Event::HandleReleased { is_mappable, is_unconfirmed });
        if is_mappable && !self.cache.get(inode, Inode::is_mappable) {
            self.lose_refused_pages(inode);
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
        self.unlock_closed(&handle, number).await;

        // The loss of its writes may be forgotten with the handle.
        if !self.has_sound_pages(inode) {
            self.cache.tell(inode, Event::PagesInDoubt);
        }
        drop(handle);
        if self.cluster.opened(inode).is_none() {
            self.cache.tell(inode, Event::Closed);
        }

        // It may have been removed while it was open.
        self.end_loss_if_removed(Some(inode)).await;
        self.free_space().await;
    }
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
