//! Tells the namenodes while the committed content of a file may be no [version](crate::cluster::version).
//!
//! The kernel splits a system call into requests without marking the last one, and commits happen at any time.
//! So an *overwrite* lasts from a write before the end of the file until each such writer is declared finished;
//! nothing is concluded from the size or the age of a write. Commits in between mark the file, and the one with
//! the last bytes removes the mark. Writes at the end need none: they are committed in order.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_proto::fs;
use cairn_proto::limits::LEVEL_0_3;

use super::descriptor::Descriptor;
use super::inode::State;
use super::{File, Inode};

/// Who writes through a descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Author {
    /// This process. A flush, sync or close between two of its writes ends its overwrite; those of other authors
    /// need [`File::end_writers`].
    #[default]
    Library,
    /// A thread of a program on a mount; 0 stands for all that the kernel does not name.
    Thread(u32),
    /// The kernel, which writes the pages of mappings back.
    Mapping,
}

/// An author with an unfinished overwrite. Each further write makes it another value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writer {
    /// Who it is.
    pub author: Author,
    descriptor: u64,
    serial: u64,
}

impl Writer {
    /// Whether it writes through this descriptor of its file.
    pub fn uses(&self, file: &File) -> bool {
        self.descriptor == file.descriptor.number
    }
}

/// The mark that keeps copiers from a file while this client overwrites it. Messages have it as `in_rewrite`.
#[derive(Default)]
pub(super) struct OverwriteMark {
    /// By descriptor and author.
    writers: BTreeMap<(u64, Author), Writer>,
    /// Some of their bytes may be uncommitted.
    has_bytes: bool,
    /// The namenodes may have the mark.
    is_marked: bool,
    /// Number of their writes so far.
    serial: u64,
    /// Has a clone for each [`File::write_at`] in progress.
    calls: Arc<()>,
}

impl OverwriteMark {
    /// Sets the flags of a commit. `leaves_bytes`: it lacks some of the writes so far.
    pub(super) fn flag(&mut self, commit: &mut fs::FileCommit, leaves_bytes: impl FnOnce() -> bool) {
        commit.continues_rewrite = !self.writers.is_empty() || self.has_bytes && leaves_bytes();
        self.is_marked |= commit.continues_rewrite;
        commit.ends_rewrite = self.is_marked && !commit.continues_rewrite && !commit.extents.is_empty();
    }

    /// Notes that all writes so far are set aside for a commit in a reserved place.
    pub(super) fn reserve(&mut self) {
        self.is_marked |= !self.writers.is_empty();
    }

    /// Whether the namenodes may have the mark, or will get it.
    pub(super) fn is_marked(&self) -> bool {
        self.is_marked
    }

    /// Whether the overwrite is over, and the namenodes have to be told.
    pub(super) fn is_end_due(&self) -> bool {
        self.is_marked && self.writers.is_empty()
    }

    /// Until the result is dropped, no flush or close ends the mark: further pieces of a write may follow.
    pub(super) fn begin_call(&self) -> Arc<()> {
        Arc::clone(&self.calls)
    }

    fn note(&mut self, descriptor: u64, author: Author) {
        self.serial += 1;
        self.has_bytes = true;
        let writer = Writer { author, descriptor, serial: self.serial };
        self.writers.insert((descriptor, author), writer);
    }

    fn end(&mut self, is_finished: impl Fn(&Writer) -> bool) {
        self.writers.retain(|_, writer| !is_finished(writer));
    }

    /// Notes a flush or a sync.
    pub(super) fn flush(&mut self) {
        if Arc::strong_count(&self.calls) == 1 {
            self.end(|writer| writer.author == Author::Library);
        }
    }

    /// Notes the close of a descriptor.
    pub(super) fn close(&mut self, descriptor: u64) {
        if self.writers.contains_key(&(descriptor, Author::Library)) {
            self.flush();
        }
    }

    /// Notes a commit after which nothing is uncommitted.
    pub(super) fn settle(&mut self, commit: &fs::FileCommit) {
        self.has_bytes = !self.writers.is_empty();
        self.is_marked &= !commit.ends_rewrite;
    }
}

impl File {
    /// Returns a clone whose writes are those of `author`.
    pub fn written_by(&self, author: Author) -> File {
        let mut file = self.clone();
        file.descriptor.author = author;
        file
    }

    /// Returns the unfinished writers of all descriptors of the file.
    pub fn writers(&self) -> Vec<Writer> {
        self.inode.state().overwrite_mark.writers.values().copied().collect()
    }

    /// Declares writers finished. After the last one, the next commit ends the overwrite; returns whether that is needed even
    /// if all bytes are committed.
    pub fn end_writers(&self, is_finished: impl Fn(&Writer) -> bool) -> bool {
        let mark = &mut self.inode.state().overwrite_mark;
        mark.end(is_finished);
        mark.is_end_due()
    }

    /// Takes over the mark of a predecessor's session, if the file has one, and an unfinished writer of this descriptor.
    pub fn inherit_overwrite(&self, author: Option<Author>) {
        let mut state = self.inode.state();
        state.overwrite_mark.is_marked |= state.entry.attr().in_rewrite;
        author.into_iter().for_each(|author| state.overwrite_mark.note(self.descriptor.number, author));
    }

    /// Marks the file before a change at this offset that no commit carries. The caller holds `committing`.
    pub(super) async fn mark_overwrite(&self, at: u64) -> cairn_proto::Result<()> {
        let (inode, attr) = (&self.inode, self.attr());
        // For the library, such a call is complete by itself.
        if self.descriptor.author == Author::Library
            || at >= attr.size
            || !inode.client.channel.supports_now(LEVEL_0_3).await
        {
            return Ok(());
        }
        inode.state().note_offset(&self.descriptor, at);
        if std::mem::replace(&mut inode.state().overwrite_mark.is_marked, true) && attr.in_rewrite {
            return Ok(());
        }
        let (target, mtime_ns) = (Some(fs::file_commit::Target::Inode(inode.number)), Some(attr.mtime_ns));
        let mark = fs::FileCommit { target, mtime_ns, continues_rewrite: true, ..Default::default() };
        inode.client.commit_file(&self.cred, mark, inode.client.now_ns()).await.map(drop)
    }

    /// As [`File::end_writers`], for all that use this descriptor.
    pub fn end_overwrite(&self) -> bool {
        self.end_writers(|writer| writer.uses(self))
    }
}

impl State {
    /// Notes that a descriptor is about to write at an offset.
    pub(super) fn note_offset(&mut self, descriptor: &Descriptor, at: u64) {
        if !self.conditions.is_sequential && at < self.shown().size {
            self.overwrite_mark.note(descriptor.number, descriptor.author);
        }
    }
}

impl Inode {
    /// Removes the mark of an overwrite whose bytes were all committed before it ended. The caller holds `committing`.
    pub(super) async fn unmark(self: &Arc<Inode>) {
        let cred = {
            let state = self.state();
            if !state.overwrite_mark.is_end_due() || !state.overlay.is_empty() {
                return;
            }
            state.last_write.cred.clone()
        };
        let target = Some(fs::file_commit::Target::Inode(self.number));
        let end = fs::FileCommit { target, ends_rewrite: true, ..Default::default() };
        let send = async {
            // Below that level there is no mark, and the commit would count as a write. The known level may be outdated.
            let channel = &self.client.channel;
            if channel.supports(LEVEL_0_3) || channel.stats().await?.feature_level >= LEVEL_0_3 {
                self.client.commit_file(&cred, end, self.client.now_ns()).await?;
            }
            cairn_proto::Result::<()>::Ok(())
        };
        match Box::pin(send).await {
            // No byte is lost, so the caller does not fail.
            Err(error) if !error.code.is_final() => {
                tracing::warn!(inode = self.number, %error, "end of an overwrite not recorded; sync the file to let it be copied");
            }
            _ => self.state().overwrite_mark.is_marked = false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_marked_by_commit(mark: &mut OverwriteMark, leaves_bytes: bool) -> bool {
        let mut commit = fs::FileCommit::default();
        mark.flag(&mut commit, || leaves_bytes);
        commit.continues_rewrite
    }

    #[test]
    fn an_overwrite_lasts_until_each_writer_is_finished_and_all_bytes_are_committed() {
        let authors = [Author::Thread(7), Author::Thread(8), Author::Mapping];
        let mut mark = OverwriteMark::default();
        authors.into_iter().for_each(|author| mark.note(1, author));
        for author in authors {
            mark.flush();
            mark.close(1);
            assert!(is_marked_by_commit(&mut mark, false));
            mark.end(|writer| writer.author == author);
        }
        assert_eq!([true, false].map(|leaves| is_marked_by_commit(&mut mark, leaves)), [true, false]);
    }

    #[test]
    fn a_write_in_progress_or_a_later_one_keeps_its_writer() {
        let mut mark = OverwriteMark::default();
        let call = mark.begin_call();
        mark.note(1, Author::Library);
        let seen = mark.writers[&(1, Author::Library)];
        mark.note(1, Author::Library);
        mark.end(|writer| *writer == seen);
        mark.flush();
        assert!(is_marked_by_commit(&mut mark, false));
        drop(call);
        mark.flush();
        assert!(mark.is_end_due());
    }
}
