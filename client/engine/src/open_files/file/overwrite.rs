//! Beginning and ending an overwrite, which the namenodes know by its [mark](super::parts::overwrite_mark).

use std::sync::Arc;

use cairn_proto::fs;

use super::descriptor::Descriptor;
use super::inode::State;
use super::parts::overwrite_mark::{Author, Writer};
use super::{File, Inode};

impl Writer {
    /// Whether it writes through this descriptor of its file.
    pub fn uses(&self, file: &File) -> bool {
        self.descriptor == file.descriptor.number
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
        self.inode.state().overwrite_mark.writers()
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
        if state.entry.attr().in_rewrite {
            state.overwrite_mark.note_marked();
        }
        author.into_iter().for_each(|author| state.overwrite_mark.note(self.descriptor.number, author));
    }

    /// Marks the file before a change at this offset that no commit carries. The caller holds `committing`.
    pub(super) async fn mark_overwrite(&self, at: u64) -> cairn_proto::Result<()> {
        let (inode, attr) = (&self.inode, self.attr());
        // For the library, such a call is complete by itself.
        if self.descriptor.author == Author::Library || at >= attr.size {
            return Ok(());
        }

        // One mark serves all changes of an overwrite.
        inode.state().note_offset(&self.descriptor, at);
        let was_marked = inode.state().overwrite_mark.note_marked();
        if was_marked && attr.in_rewrite {
            return Ok(());
        }

        // The mark alone must not count as a write.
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
        match Box::pin(self.client.commit_file(&cred, end, self.client.now_ns())).await {
            // No byte is lost, so the caller does not fail.
            Err(error) if !error.code.is_final() => {
                tracing::warn!(inode = self.number, %error, "end of an overwrite not recorded; sync the file to let it be copied");
            }
            _ => self.state().overwrite_mark.note_unmarked(),
        }
    }
}
