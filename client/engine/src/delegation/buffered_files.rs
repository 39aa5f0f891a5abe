//! What delegations need of the layer above: its open files have writes that must be committed before a delegation ends.

use std::sync::Arc;

use cairn_proto::{Error, Result, fs};
use futures::StreamExt;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::ReservedCommit;

/// Maximum number of files that are committed at the same time.
const COMMITS_AT_ONCE: usize = 256;

/// The files that are open, or have uncommitted writes.
pub(crate) trait BufferedFiles: Send + Sync {
    fn find(&self, inode: u64) -> Option<Arc<dyn BufferedFile>>;

    fn all(&self) -> Vec<Arc<dyn BufferedFile>>;

    /// Returns those with uncommitted writes.
    fn dirty(&self) -> Vec<Arc<dyn BufferedFile>>;

    /// Returns the numbers of up to so many files that have a handle.
    fn with_handles(&self, most: usize) -> Vec<u64>;
}

/// One of these files. Its lock is taken after that of the delegations.
pub(crate) trait BufferedFile: Send + Sync {
    /// Returns the inode's number.
    fn number(&self) -> u64;

    /// Returns the attributes, including uncommitted writes.
    fn attr(&self) -> fs::Attr;

    /// As [`Self::attr`], if the inode is delegated and not all writes are committed, so that only this
    /// client knows its attributes.
    fn attr_if_ahead(&self) -> Option<fs::Attr>;

    /// Returns whether there are uncommitted writes.
    fn is_dirty(&self) -> bool;

    /// Returns the quota from whose reservation these were taken.
    fn reserved_quota(&self) -> Option<u64>;

    /// Has the commit of earlier writes set this time.
    fn set_mtime_of_writes(&self, mtime_ns: i64);

    /// Sends all buffered bytes.
    fn push(self: Arc<Self>);

    /// Sends buffered bytes, waits until they are on disk, and commits them; continues if the caller is cancelled.
    fn commit(self: Arc<Self>) -> BoxFuture<'static, Result<()>>;

    /// Drops the writes that could not be committed under the file's delegation with `error`, and refuses further ones
    /// through the descriptors that are open. `is_ahead`: a delegated operation on the file is lost, too. `is_single`: the
    /// file is delegated by itself. Returns whether writes were dropped.
    fn revoke(&self, error: &Error, is_ahead: bool, is_single: bool) -> bool;

    /// Returns the time since which `place` is held.
    fn held_since(&self, place: u64) -> Option<Instant>;

    /// Starts to store the bytes of the closes that have reserved these places, and to submit their commits.
    fn start_filling(self: Arc<Self>, places: Vec<ReservedCommit>);
}

/// Commits many files. Returns the result of each, by inode number.
pub(crate) async fn commit_each<F: BufferedFile + ?Sized>(files: Vec<Arc<F>>) -> Vec<(u64, Result<()>)> {
    // Collected first, since the compiler cannot prove that a stream over this closure is `Send`.
    let commits: Vec<_> =
        files.into_iter().map(|file| async move { (file.number(), file.commit().await) }).collect();
    futures::stream::iter(commits).buffer_unordered(COMMITS_AT_ONCE).collect().await
}
