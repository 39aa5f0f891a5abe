//! The facts that end a program's rewrite of a file, so that the content can be copied again.
//!
//! No request says that it is the last of its system call. But a thread that closes, syncs or unlocks is not writing, and
//! `/proc` shows what the others are doing. A pause ends nothing: the program may be waiting for the rest of its input.

use cairn_engine::{Author, File, Writer};
use futures::future::join_all;

use crate::handles::FileHandle;
use crate::mount_state::MountState;
use crate::system_call::{self, Activity};

impl FileHandle {
    /// Tells a successor who has an unfinished rewrite through this handle.
    pub(crate) fn record_rewriter(&self) {
        self.entry.update(|entry| {
            let writers = self.file.writers().into_iter().filter(|it| it.uses(&self.file));
            entry.rewriter = writers.map(|it| thread_of(&it).unwrap_or(0)).reduce(|_, _| 0);
        });
    }

    /// Ends the rewrite of a thread that is known not to be writing through this handle.
    pub(crate) fn end_rewrite_of(&self, thread: u32) -> bool {
        self.file.end_writers(|it| it.uses(&self.file) && it.author == Author::Thread(thread))
    }

    /// Ends the rewrite of a mapping whose pages were just written back for its program.
    pub(crate) fn end_rewrite_of_mapping(&self) {
        self.file.end_writers(|it| it.uses(&self.file) && it.author == Author::Mapping);
    }

    /// A close speaks only for its own process: a child may close its copy of the descriptor at any time.
    pub(crate) async fn end_rewrites_at_close(&self, closer: u32) {
        self.end_rewrite_of(closer);
        if self.opened_by == closer {
            self.end_rewrite_of_mapping();
        }
        let mut writers = self.file.writers();
        writers.retain(|it| {
            it.uses(&self.file)
                && thread_of(it).is_some_and(|thread| !system_call::is_of_other_process(thread, closer))
        });
        end_if(&self.file, writers, &[Activity::Other]).await;
    }

    /// A sync also speaks for the writers that cannot be observed. The kernel sends it after the changed pages, and with the
    /// inode's lock, which each `write` holds.
    pub(crate) async fn end_rewrites_at_sync(&self, thread: u32) {
        self.file.end_writers(|it| it.author == Author::Thread(thread));
        let mut writers = self.file.writers();
        let is_mapping = |it: &Writer| it.author == Author::Mapping;
        // Pages outside the range stay in the kernel.
        if writers.iter().any(is_mapping) && system_call::syncs_less_than(thread, self.file.attr().size).await
        {
            writers.retain(|it| !is_mapping(it));
        }
        end_if(&self.file, writers, &[Activity::Other, Activity::Unknown]).await;
    }
}

impl MountState {
    /// Ends the rewrites of a thread in all files: it gives up an exclusive lock, which may stand for any of them.
    pub(crate) async fn end_rewrites_at_unlock(&self, thread: u32) {
        let mut due = self.files.all();
        due.retain(|handle| thread != 0 && handle.writable && handle.end_rewrite_of(thread));
        // The file reports a failure at its next flush.
        join_all(due.iter().map(|handle| handle.file.commit())).await;
    }

    /// Goes on with the rewrites of a predecessor, and removes the marks of those that have ended.
    pub(crate) fn inherit_rewrites(&self) {
        let mut handles = self.files.all();
        handles.retain(|handle| handle.writable);
        handles
            .iter()
            .for_each(|handle| handle.file.inherit_rewrite(handle.entry.get().rewriter.map(Author::Thread)));
        for handle in handles.iter().filter(|handle| handle.file.end_writers(|_| false)) {
            let file = File::clone(&handle.file);
            tokio::spawn(async move { file.commit().await });
        }
    }
}

fn thread_of(writer: &Writer) -> Option<u32> {
    match writer.author {
        Author::Thread(thread @ 1..) => Some(thread),
        _ => None,
    }
}

/// Ends the writers with one of these activities, unless they have written again.
async fn end_if(file: &File, writers: Vec<Writer>, finished: &[Activity]) {
    for writer in writers {
        let activity = match thread_of(&writer) {
            Some(thread) => Box::pin(system_call::activity(thread)).await,
            None => Activity::Unknown,
        };
        file.end_writers(|it| *it == writer && finished.contains(&activity));
    }
}
