//! Tells appends from other changes of a file.

use super::File;

/// Identifies the committed content of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContentMark {
    /// In bytes.
    pub size: u64,
    /// Number of changes that were no appends.
    pub overwrites: u64,
    /// As [`crate::Cluster::sessions_lost`]: restored namenodes count the same changes a second time.
    pub sessions_lost: u64,
}

impl ContentMark {
    /// Returns whether this content begins with the earlier one.
    pub fn extends(&self, earlier: &ContentMark) -> bool {
        self.size >= earlier.size && ContentMark { size: earlier.size, ..*self } == *earlier
    }
}

impl File {
    /// Returns the latest known content; `None`: the file has a tail, in which it changes unseen.
    pub(crate) fn content_mark(&self) -> Option<ContentMark> {
        let sessions_lost = self.inode.client.channel.sessions_lost();
        let state = self.inode.state();
        let record = state.entry.lock();
        let attr = Some(record.attr()).filter(|attr| !attr.has_tail)?;
        Some(ContentMark { size: attr.size, overwrites: attr.overwrites, sessions_lost })
    }
}
