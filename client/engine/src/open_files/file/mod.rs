//! One file being read and written.
//!
//! [`Inode`] is the state that all [`File`]s of one inode share: its attributes, its uncommitted writes
//! ([`parts::overlay`]), and the layout of its committed bytes. [`mod@write`] moves written bytes into chunks,
//! [`commit`] makes them visible, [`read`] puts the two together. Each has its methods of [`File`].

mod admit;
mod append;
mod backpressure;
mod close;
mod commit;
pub(crate) mod content_mark;
mod descriptor;
mod direct;
mod durable;
mod inode;
mod logged;
mod mapped;
mod open_file;
mod overwrite;
mod owner_quota;
mod parts;
mod persist;
mod preallocate;
mod publish;
mod ranges;
mod read;
mod read_plan;
mod read_window;
mod recorded_sync;
mod revoked;
mod room;
mod stream;
mod task;
#[cfg(test)]
mod tests;
mod times;
mod write;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_proto::{Error, Result, fs};
use futures::future::BoxFuture;

use crate::connection::traffic::for_user;
use crate::delegation::BufferedFile;
use crate::metadata_cache::inode_table::Source;
use crate::write_back::Loss;
pub(crate) use append::MAX_APPEND;
use descriptor::Descriptor;
pub(crate) use inode::Inode;
pub(crate) use parts::overlay::extents_in;
pub use parts::overwrite_mark::{Author, Writer};
pub(crate) use read_window::WindowBudget;
use read_window::{Consumer, ReadWindow};
pub(crate) use room::check_disks;
pub(crate) use stream::stream;

/// One file of a cluster. Clones, and all files of one inode, share their state. Dropping flushes nothing.
///
/// Clones are one descriptor, which reports each write-back error once; files opened separately report each.
#[derive(Clone)]
pub struct File {
    inode: Arc<Inode>,
    cred: fs::Cred,
    /// For whom its bytes are counted: who has opened it.
    user: u32,
    descriptor: Descriptor,
    window: Arc<ReadWindow>,
}

impl File {
    pub(crate) fn new(inode: Arc<Inode>, cred: fs::Cred) -> File {
        let descriptor = Descriptor::new(&inode);
        File {
            user: inode.client.channel.traffic().user(&cred),
            inode,
            cred,
            descriptor,
            window: ReadWindow::until(u64::MAX),
        }
    }

    /// Opens the same file once more: both descriptors report errors from now on.
    pub fn reopened(&self) -> File {
        File::new(Arc::clone(&self.inode), self.cred.clone())
    }

    /// Returns a clone for the write-back of a cache that was filled while [`crate::Cluster::sessions_lost`] had this value.
    /// Nothing that its [`File::write_at`] gets is committed in a later session, and it is kept even without room.
    pub fn in_session(&self, sessions_lost: u64) -> File {
        let mut file = self.clone();
        file.descriptor.sessions_lost = Some(sessions_lost);
        file
    }

    /// Makes all later commits depend on an exclusive lock of this owner on the whole file (`LockKind::Flock`): when another
    /// one has it, writes are refused.
    pub fn guard(&self, lock_owner: u64) {
        let mut state = self.inode.state();
        state.conditions.lock_owner = (lock_owner != 0).then_some(lock_owner);
        state.tail.stop();
    }

    /// Declares that this client writes the file from front to back. From then on, bytes are committed only with or after
    /// all bytes before them, so the file's size tells another writer where to resume. A flush drops the bytes behind a
    /// gap, which a write-back error or a truncation leaves: compare [`File::committed_size`] after it.
    pub fn set_sequential(&self) {
        self.inode.state().conditions.is_sequential = true;
    }

    /// Makes the next commit depend on this size, and each later one on the size that the one before has left: after an append
    /// or a truncation by other means, writes are refused with `Busy`.
    pub fn expect_size(&self, size: u64) {
        let mut state = self.inode.state();
        state.conditions.expected_size = Some(size);
        state.tail.stop();
    }

    /// Returns the size of the file without this client's uncommitted writes, in bytes. After [`File::expect_size`], what others
    /// have appended does not count either.
    pub fn committed_size(&self) -> u64 {
        let state = self.inode.state();
        state.entry.attr().size.min(state.conditions.expected_size.unwrap_or(u64::MAX))
    }

    /// Returns the inode's number.
    pub fn inode(&self) -> u64 {
        self.inode.number()
    }

    /// Returns the attributes as last received, with this client's uncommitted size and time on top.
    pub fn attr(&self) -> fs::Attr {
        self.inode.attr()
    }

    /// Returns the latest known version of the file that another client may have made. Content that was read at this
    /// version or later lacks only what this client has written since.
    pub fn foreign_version(&self) -> u64 {
        self.inode.state().entry.lock().foreign_version()
    }

    /// As [`File::foreign_version`], after the outcome of an own commit that may explain it.
    pub async fn settled_foreign_version(&self) -> u64 {
        let _in_order = self.inode.committing.lock().await;
        self.foreign_version()
    }

    /// Updates the attributes from the namenode, unless newer ones are known.
    pub fn learn(&self, attr: &fs::Attr) {
        self.inode.learn(attr, Source::Answer);
    }

    /// As [`File::learn`], for attributes that were requested at the time `asked`.
    pub fn learn_since(&self, attr: &fs::Attr, asked: Instant) {
        self.learn(attr);
        if attr.version >= self.attr().version {
            self.confirm(asked);
        }
    }

    /// Records that the known attributes were current at the time `asked`.
    pub fn confirm(&self, asked: Instant) {
        let mut state = self.inode.state();
        state.confirmed = state.confirmed.max(Some(asked));
    }

    /// Returns the latest time given to [`File::confirm`].
    pub fn confirmed(&self) -> Option<Instant> {
        self.inode.state().confirmed
    }

    /// Returns whether a change after `version` is known that no write of this client explains.
    pub fn has_foreign_change_since(&self, version: u64) -> bool {
        self.inode.state().entry.lock().foreign_version() > version
    }

    /// Adds the layout of the file's beginning, as [`crate::Cluster::open_file`] returned it.
    pub fn learn_layout(&self, layout: fs::Layout) {
        if layout.end {
            self.inode.learn_layout(layout);
        }
    }

    /// Declares that the kernel reads through this descriptor, for a mount. It has few reads in flight and does not know where it
    /// will stop, so the client reads ahead sooner, and also from a datanode that is near. It also repeats a failed read.
    pub fn read_ahead_eagerly(&self) {
        self.window.set_consumer(Consumer::Kernel);
    }

    /// Reads `length` bytes, at most 64 MiB; fewer only at the end of the file.
    pub fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(async move {
            let bytes = for_user(self.user, self.inode.read_at(self, offset, length as u64)).await?;
            // Afterwards, when their number is known.
            self.inode.client.channel.traffic().admit_read(self.user, bytes.len()).await;
            Ok(bytes)
        })
    }

    /// As [`File::flush`], for a caller that did not write: write-back errors stay unreported.
    pub async fn commit(&self) -> Result<()> {
        Arc::clone(&self.inode).commit().await
    }

    /// Drops uncommitted writes, because the writer lost the right to them; the next flush reports `error`.
    pub fn abandon(&self, error: Error) {
        self.inode.abandon(error);
    }

    /// Records the loss of a write that was accepted, for the next flush to report.
    pub fn record_loss(&self, error: Error) {
        self.inode.state().fail(error);
    }

    /// Has a receiver for each file of this inode that was dropped while its last write is under way.
    pub(crate) fn dropped(&self) -> &tokio::sync::watch::Sender<()> {
        &self.inode.dropped
    }

    /// Fails if written bytes were lost that this descriptor has not reported, and does not count that as a report.
    pub fn check_losses(&self) -> Result<()> {
        self.descriptor.check(&self.inode.state()).cloned().map_or(Ok(()), Err)
    }

    /// Returns the latest loss of written bytes since this descriptor was opened, also if it has been reported.
    pub fn loss_since_open(&self) -> Option<Error> {
        self.descriptor.since_open.check(&self.inode.state().losses).cloned()
    }

    /// Returns the loss that this descriptor has seen, or else the one that the client keeps for the file.
    pub fn loss(&self) -> Option<Loss> {
        self.loss_since_open()
            .map(Loss::from)
            .or_else(|| self.inode.client.channel.write_back().losses.of(self.inode()))
    }

    /// Whether the next sync would report that changes in delegated directories are lost.
    pub fn has_lost_changes(&self) -> bool {
        self.inode.client.namespace.delegations.is_behind(&self.descriptor.names)
    }

    /// Has the next sync report what [`File::has_lost_changes`] has said in an earlier process.
    pub fn inherit_lost_changes(&self) {
        self.descriptor.names.inherit();
    }

    /// Whether all writes are committed, and this descriptor has reported those that were lost.
    pub fn is_flushed(&self) -> bool {
        !self.inode.is_dirty() && self.check_losses().is_ok()
    }

    /// Returns the number of bytes that are written and not committed yet.
    pub fn dirty_bytes(&self) -> u64 {
        self.inode.state().overlay.bytes()
    }
}
