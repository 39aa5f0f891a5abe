//! All entries of a tree, in order, with many directories listed at a time.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use cairn_proto::{Error, ErrorCode, Result};
use futures::{Stream, StreamExt};

use super::{DirEntry, FileSystem, Location, Metadata, ReadDir};

/// Number of directories that are listed before the walk reaches them, unless [`Walk::read_ahead`] sets another.
const READ_AHEAD: usize = 32;

/// A directory that a walk could not list. The walk goes on with the others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WalkError {
    /// The directory.
    pub path: PathBuf,
    /// The cause.
    pub error: Error,
}

impl WalkError {
    /// Whether the directory was removed during the walk. Only the start fails in this way.
    pub fn is_removed(&self) -> bool {
        matches!(self.error.code, ErrorCode::NotFound | ErrorCode::Stale)
    }
}

impl fmt::Display for WalkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot list {}: {}", self.path.display(), self.error)
    }
}

impl std::error::Error for WalkError {}

impl From<WalkError> for io::Error {
    fn from(error: WalkError) -> io::Error {
        io::Error::new(error.error.code.io_kind(), error)
    }
}

/// A stream of the start and of all that lies below it: each directory before its entries, and these in the byte order of
/// their names. Symbolic links are returned, never followed. A directory that vanishes below the start has no entries.
#[derive(Debug)]
pub struct Walk {
    files: FileSystem,
    start: Option<DirEntry>,
    /// The directories on the way to the last entry.
    levels: Vec<Level>,
    /// Whether the last entry was a directory, and has the last level.
    has_entered: bool,
    max_depth: usize,
    read_ahead: usize,
}

#[derive(Debug)]
struct Level {
    listing: ReadDir,
    /// Number of the listing's next entries that were looked at for directories, and the listings of these.
    scanned: usize,
    ahead: VecDeque<ReadDir>,
}

impl FileSystem {
    /// Walks the tree at a location. If that is a file or a symbolic link, it is the only entry.
    pub async fn walk(&self, at: impl Into<Location>) -> Result<Walk> {
        let at = at.into();
        let metadata = self.symlink_metadata(&at).await?;
        Ok(self.walk_from(at, metadata))
    }

    /// As [`FileSystem::walk`], with the attributes of the start. If they are those of the directory that a symbolic link
    /// leads to, that one is walked.
    pub fn walk_from(&self, at: impl Into<Location>, metadata: Metadata) -> Walk {
        Walk {
            files: self.clone(),
            start: Some(DirEntry { location: at.into(), metadata, depth: 0 }),
            levels: Vec::new(),
            has_entered: false,
            max_depth: usize::MAX,
            read_ahead: READ_AHEAD,
        }
    }
}

impl Walk {
    /// Returns no entry that lies deeper than this; the start lies at 0.
    pub fn max_depth(self, max_depth: usize) -> Walk {
        Walk { max_depth, ..self }
    }

    /// Sets the number of directories that are listed before the walk reaches them. With 0, a directory is listed only after
    /// it was returned, so the walk sees what its caller has changed there.
    pub fn read_ahead(self, read_ahead: usize) -> Walk {
        Walk { read_ahead, ..self }
    }

    /// Leaves out what lies below the entry that was returned last.
    pub fn prune(&mut self) {
        if std::mem::take(&mut self.has_entered) {
            self.levels.pop();
        }
    }

    /// Returns the next entry, or `None` after the last one.
    pub async fn next_entry(&mut self) -> Result<Option<DirEntry>, WalkError> {
        self.next().await.transpose()
    }

    fn descends(&self, entry: &DirEntry) -> bool {
        entry.metadata.is_dir() && entry.depth < self.max_depth
    }

    fn listing_of(&self, entry: &DirEntry) -> ReadDir {
        ReadDir::new(&self.files, entry.metadata.number, entry.path().into(), entry.depth + 1)
    }

    /// Notes an entry that is returned. `listing` is its own, if that was requested early.
    fn enter(&mut self, entry: &DirEntry, listing: Option<ReadDir>) {
        self.has_entered = self.descends(entry);
        if self.has_entered {
            let listing = listing.unwrap_or_else(|| self.listing_of(entry));
            self.levels.push(Level { listing, scanned: 0, ahead: VecDeque::new() });
        }
    }

    /// Requests the next directories of the last level. The levels above leave it at least half of what they had.
    fn request_ahead(&mut self) {
        let Some(mut level) = self.levels.pop() else { return };
        let taken: usize = self.levels.iter().map(|level| level.ahead.len()).sum();
        let share = (2 * self.read_ahead).saturating_sub(taken).div_ceil(2);
        while level.ahead.len() < share
            && let Some(entry) = level.listing.entries.get(level.scanned)
        {
            level.scanned += 1;
            if self.descends(entry) {
                level.ahead.push_back(self.listing_of(entry).request_early());
            }
        }
        self.levels.push(level);
    }
}

impl Stream for Walk {
    type Item = Result<DirEntry, WalkError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let walk = self.get_mut();
        walk.has_entered = false;
        if let Some(start) = walk.start.take() {
            walk.enter(&start, None);
            return Poll::Ready(Some(Ok(start)));
        }
        while let Some(level) = walk.levels.last_mut() {
            match ready!(level.listing.poll_next_unpin(cx)) {
                Some(Ok(entry)) => {
                    let was_scanned = level.scanned > 0;
                    level.scanned = level.scanned.saturating_sub(1);
                    let is_requested = was_scanned && entry.metadata.is_dir();
                    let listing = if is_requested { level.ahead.pop_front() } else { None };
                    walk.request_ahead();
                    walk.enter(&entry, listing);
                    return Poll::Ready(Some(Ok(entry)));
                }
                Some(Err(error)) => {
                    let failure = WalkError { path: level.listing.path.clone(), error };
                    if walk.levels.len() == 1 || !failure.is_removed() {
                        return Poll::Ready(Some(Err(failure)));
                    }
                }
                None => drop(walk.levels.pop()),
            }
        }
        Poll::Ready(None)
    }
}
