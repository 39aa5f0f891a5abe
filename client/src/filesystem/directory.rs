//! Listings of directories, and walks through trees.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::{fmt, io};

use futures::{Stream, StreamExt};

use super::Location;
use crate::convert::{Convert, convert_fields, wrap};
use crate::{Error, ErrorCode, FileSystem, FileType, Metadata, Result};

impl FileSystem {
    /// Lists a directory, through symbolic links.
    pub async fn read_dir(&self, at: impl Into<Location>) -> Result<ReadDir> {
        self.engine.read_dir(at.into().engine).await.convert()
    }

    /// As [`FileSystem::read_dir`], from the first name that is greater than `name` on.
    pub async fn read_dir_after(&self, at: impl Into<Location>, name: impl AsRef<OsStr>) -> Result<ReadDir> {
        self.engine.read_dir_after(at.into().engine, name).await.convert()
    }

    /// Walks the tree at a location. If that is a file or a symbolic link, it is the only entry.
    pub async fn walk(&self, at: impl Into<Location>) -> Result<Walk> {
        self.engine.walk(at.into().engine).await.convert()
    }

    /// As [`FileSystem::walk`], with the attributes of the start. If they are those of the directory that a symbolic link
    /// leads to, that one is walked.
    pub fn walk_from(&self, at: impl Into<Location>, metadata: Metadata) -> Walk {
        self.engine.walk_from(at.into().engine, metadata.convert()).convert()
    }
}

/// An entry of a directory, with its attributes at the time of the listing.
#[derive(Clone, PartialEq, Eq)]
pub struct DirEntry {
    engine: cairn_engine::filesystem::DirEntry,
    metadata: Metadata,
}

impl Convert<DirEntry> for cairn_engine::filesystem::DirEntry {
    fn convert(self) -> DirEntry {
        DirEntry { metadata: self.metadata().convert(), engine: self }
    }
}

impl fmt::Debug for DirEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.engine, f)
    }
}

impl DirEntry {
    /// Returns the path that was listed, joined with the names down to this entry.
    pub fn path(&self) -> &Path {
        self.engine.path()
    }

    /// Returns the name; empty for the root.
    pub fn file_name(&self) -> &OsStr {
        self.engine.file_name()
    }

    /// Returns the attributes. Those of a symbolic link are its own.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Returns the type.
    pub fn file_type(&self) -> FileType {
        self.metadata.file_type
    }

    /// Returns the number of names between the start of the walk or listing and this entry.
    pub fn depth(&self) -> usize {
        self.engine.depth()
    }
}

impl From<&DirEntry> for Location {
    fn from(entry: &DirEntry) -> Location {
        Location { engine: (&entry.engine).into() }
    }
}

/// The entries of a directory in the byte order of their names, without `.` and `..`. It ends after an error.
///
/// An entry that exists from the start of the listing to its end is returned once.
pub struct ReadDir {
    engine: cairn_engine::filesystem::ReadDir,
}

wrap!(cairn_engine::filesystem::ReadDir => ReadDir: Debug);

impl ReadDir {
    /// Returns the next entry, or `None` after the last one.
    pub async fn next_entry(&mut self) -> Result<Option<DirEntry>> {
        self.engine.next_entry().await.convert()
    }
}

impl Stream for ReadDir {
    type Item = Result<DirEntry>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.engine.poll_next_unpin(cx).map(Convert::convert)
    }
}

/// A stream of the start and of all that lies below it: each directory before its entries, and these in the byte order of
/// their names. Symbolic links are returned, never followed. A directory that vanishes below the start has no entries.
pub struct Walk {
    engine: cairn_engine::filesystem::Walk,
}

wrap!(cairn_engine::filesystem::Walk => Walk: Debug);

impl Walk {
    /// Returns no entry that lies deeper than this; the start lies at 0.
    pub fn max_depth(self, max_depth: usize) -> Walk {
        self.engine.max_depth(max_depth).convert()
    }

    /// Sets the number of directories that are listed before the walk reaches them. With 0, a directory is listed only after
    /// it was returned, so the walk sees what its caller has changed there.
    pub fn read_ahead(self, read_ahead: usize) -> Walk {
        self.engine.read_ahead(read_ahead).convert()
    }

    /// Leaves out what lies below the entry that was returned last.
    pub fn prune(&mut self) {
        self.engine.prune()
    }

    /// Returns the next entry, or `None` after the last one.
    pub async fn next_entry(&mut self) -> Result<Option<DirEntry>, WalkError> {
        self.engine.next_entry().await.convert()
    }
}

impl Stream for Walk {
    type Item = Result<DirEntry, WalkError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.engine.poll_next_unpin(cx).map(Convert::convert)
    }
}

/// A directory that a walk could not list. The walk goes on with the others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WalkError {
    /// The directory.
    pub path: PathBuf,
    /// The cause.
    pub error: Error,
}

convert_fields!(cairn_engine::filesystem::WalkError => WalkError { path, error });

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
