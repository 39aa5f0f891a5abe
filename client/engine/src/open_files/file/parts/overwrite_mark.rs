//! Tells the namenodes while the committed content of a file may be no [version](crate::cluster::version).
//!
//! The kernel splits a system call into requests without marking the last one, and commits happen at any time.
//! So an *overwrite* lasts from a write before the end of the file until each such writer is declared finished;
//! nothing is concluded from the size or the age of a write. Commits in between mark the file, and the one with
//! the last bytes removes the mark. Writes at the end need none: they are committed in order.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_proto::fs;

/// Who writes through a descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Author {
    /// This process. A flush, sync or close between two of its writes ends its overwrite; those of other authors
    /// need [`crate::File::end_writers`].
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
    pub(crate) descriptor: u64,
    serial: u64,
}

/// The mark that keeps copiers from a file while this client overwrites it. Messages have it as `in_rewrite`.
#[derive(Default)]
pub(crate) struct OverwriteMark {
    /// By descriptor and author.
    writers: BTreeMap<(u64, Author), Writer>,
    /// Some of their bytes may be uncommitted.
    has_bytes: bool,
    /// The namenodes may have the mark.
    is_marked: bool,
    /// Number of their writes so far.
    serial: u64,
    /// Has a clone for each [`crate::File::write_at`] in progress.
    calls: Arc<()>,
}

impl OverwriteMark {
    /// Sets the flags of a commit. `leaves_bytes`: it lacks some of the writes so far.
    pub(crate) fn flag(&mut self, commit: &mut fs::FileCommit, leaves_bytes: impl FnOnce() -> bool) {
        commit.continues_rewrite = !self.writers.is_empty() || self.has_bytes && leaves_bytes();
        self.is_marked |= commit.continues_rewrite;
        commit.ends_rewrite = self.is_marked && !commit.continues_rewrite && !commit.extents.is_empty();
    }

    /// Notes that all writes so far are set aside for a commit in a reserved place.
    pub(crate) fn reserve(&mut self) {
        self.is_marked |= !self.writers.is_empty();
    }

    /// Whether the namenodes may have the mark, or will get it.
    pub(crate) fn is_marked(&self) -> bool {
        self.is_marked
    }

    /// Notes that the namenodes have the mark, or will get it. Returns whether that was known.
    pub(crate) fn note_marked(&mut self) -> bool {
        std::mem::replace(&mut self.is_marked, true)
    }

    /// Notes that the namenodes have been told of the end.
    pub(crate) fn note_unmarked(&mut self) {
        self.is_marked = false;
    }

    pub(crate) fn writers(&self) -> Vec<Writer> {
        self.writers.values().copied().collect()
    }

    /// Whether the overwrite is over, and the namenodes have to be told.
    pub(crate) fn is_end_due(&self) -> bool {
        self.is_marked && self.writers.is_empty()
    }

    /// Until the result is dropped, no flush or close ends the mark: further pieces of a write may follow.
    pub(crate) fn begin_call(&self) -> Arc<()> {
        Arc::clone(&self.calls)
    }

    pub(crate) fn note(&mut self, descriptor: u64, author: Author) {
        self.serial += 1;
        self.has_bytes = true;
        let writer = Writer { author, descriptor, serial: self.serial };
        self.writers.insert((descriptor, author), writer);
    }

    pub(crate) fn end(&mut self, is_finished: impl Fn(&Writer) -> bool) {
        self.writers.retain(|_, writer| !is_finished(writer));
    }

    /// Notes a flush or a sync.
    pub(crate) fn flush(&mut self) {
        if Arc::strong_count(&self.calls) == 1 {
            self.end(|writer| writer.author == Author::Library);
        }
    }

    /// Notes the close of a descriptor.
    pub(crate) fn close(&mut self, descriptor: u64) {
        if self.writers.contains_key(&(descriptor, Author::Library)) {
            self.flush();
        }
    }

    /// Notes a commit after which nothing is uncommitted.
    pub(crate) fn settle(&mut self, commit: &fs::FileCommit) {
        self.has_bytes = !self.writers.is_empty();
        self.is_marked &= !commit.ends_rewrite;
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
