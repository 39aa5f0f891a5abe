//! The facts that end a program's overwrite of a file, so that the content can be copied again.
//!
//! No request says that it is the last of its system call. So an overwrite lasts until its program closes or unlocks, or the
//! file is synced. A pause ends nothing: the program may be waiting for the rest of its input.
//!
//! Meanwhile the file has the overwrite mark. The ledger stores the thread as `rewriter`.

use std::collections::BTreeSet;

use cairn_engine::{Author, File, Writer};
use futures::future::join_all;

use crate::callers::proc::process_of;
use crate::callers::programs::Program;
use crate::device::request::Caller;
use crate::handles::FileHandle;
use crate::handles::open_files::OpenFiles;

impl FileHandle {
    /// Tells a successor who has an unfinished overwrite through this handle.
    pub(crate) fn record_overwriter(&self) {
        self.entry.update(|entry| {
            let writers = self.file.writers().into_iter().filter(|it| it.uses(&self.file));
            entry.rewriter = writers.map(|it| thread_of(&it).unwrap_or(0)).reduce(|_, _| 0);
        });
    }

    /// Ends the overwrite of a thread that is known not to be writing through this handle.
    pub(crate) fn end_overwrite_of(&self, thread: u32) -> bool {
        self.file.end_writers(|it| it.uses(&self.file) && it.author == Author::Thread(thread))
    }

    /// Ends the overwrite of a mapping whose pages were just written back for its program.
    pub(crate) fn end_overwrite_of_mapping(&self) {
        self.file.end_writers(|it| it.uses(&self.file) && it.author == Author::Mapping);
    }

    /// A close speaks only for its own process: a child may close its copy of the descriptor at any time.
    pub(crate) fn end_overwrites_at_close(&self, closer: Caller) {
        let mut finished = self.file.writers();
        finished.retain(|it| {
            it.uses(&self.file)
                && match it.author {
                    Author::Thread(thread) if thread == closer.pid => true,
                    Author::Thread(thread @ 1..) => {
                        process_of(thread).is_none_or(|process| Some(process) == process_of(closer.pid))
                    }
                    Author::Mapping => self.opener == Program::of(closer),
                    Author::Thread(0) | Author::Library => false,
                }
        });
        self.file.end_writers(|it| finished.contains(it));
    }

    /// A sync speaks for all writers. The kernel sends it after the changed pages, and with the inode's lock, which each `write` holds.
    pub(crate) fn end_overwrites_at_sync(&self) {
        self.file.end_writers(|_| true);
    }
}

impl OpenFiles {
    /// Ends the overwrites of a thread that gives up an exclusive lock, in the files that the lock covers.
    pub(crate) async fn end_overwrites_at_unlock(&self, thread: u32, inodes: &BTreeSet<u64>) {
        let mut due: Vec<_> = inodes.iter().flat_map(|&inode| self.handles_of(inode)).collect();
        due.retain(|handle| handle.writable && handle.end_overwrite_of(thread));
        // The file reports a failure at its next flush.
        join_all(due.iter().map(|handle| handle.file.commit())).await;
    }

    /// Goes on with the overwrites of a predecessor, and removes the marks of those that have ended.
    pub(crate) fn inherit_overwrites(&self) {
        let mut handles = self.open.all();
        handles.retain(|handle| handle.writable);
        handles.iter().for_each(|handle| {
            handle.file.inherit_overwrite(handle.entry.get().rewriter.map(Author::Thread))
        });
        for handle in handles.iter().filter(|handle| handle.file.end_writers(|_| false)) {
            let file = File::clone(&handle.file);
            cairn_host::spawn(async move { file.commit().await });
        }
    }
}

fn thread_of(writer: &Writer) -> Option<u32> {
    match writer.author {
        Author::Thread(thread @ 1..) => Some(thread),
        _ => None,
    }
}
