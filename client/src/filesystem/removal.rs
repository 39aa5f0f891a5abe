//! The removal of trees.

use std::path::PathBuf;
use std::{fmt, io};

use super::Location;
use crate::convert::{Convert, convert_fields};
use crate::{Error, FileSystem, Result};

impl FileSystem {
    /// Removes a directory with all that is in it, or a symbolic link; none is followed. Nothing goes to the trash. If the
    /// user may not remove an entry, the others are removed, and the first error is returned.
    pub async fn remove_dir_all(&self, at: impl Into<Location>) -> Result<()> {
        self.engine.remove_dir_all(at.into().engine).await.convert()
    }

    /// Removes a file or a tree for good, as `rm -r` does: it goes on after what the user may not remove, and calls `kept`
    /// with each such entry, but not with the directories that stay because of it.
    pub async fn remove_all(&self, at: impl Into<Location>, mut kept: impl FnMut(RemoveError)) -> Result<()> {
        self.engine.remove_all(at.into().engine, move |error| kept(error.convert())).await.convert()
    }

    /// Moves a file or a tree into the user's trash, where it stays until it expires. Returns false if the trash is off.
    pub async fn move_to_trash(&self, at: impl Into<Location>) -> Result<bool> {
        self.engine.move_to_trash(at.into().engine).await.convert()
    }

    /// Deletes a file or a tree in one step, or nothing if [`FileSystem::check_removal`] fails. The trash keeps it while it
    /// is on and there is space; else the leader frees it.
    pub async fn delete_tree(&self, at: impl Into<Location>) -> Result<()> {
        self.engine.delete_tree(at.into().engine).await.convert()
    }

    /// As [`FileSystem::delete_tree`], but a directory with entries stays, with the error `NotEmpty`.
    pub async fn delete_entry(&self, at: impl Into<Location>) -> Result<()> {
        self.engine.delete_entry(at.into().engine).await.convert()
    }

    /// Returns the first thing that keeps the user from emptying a tree: a directory with entries on which a permission is
    /// missing, another user's entry in a sticky one, or a directory with snapshots.
    pub async fn check_removal(&self, at: impl Into<Location>) -> Result<(), RemoveError> {
        self.engine.check_removal(at.into().engine).await.convert()
    }
}

/// An entry of a tree that cannot be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoveError {
    /// The entry.
    pub path: PathBuf,
    /// The cause.
    pub error: Error,
}

convert_fields!(cairn_engine::filesystem::RemoveError => RemoveError { path, error });

impl fmt::Display for RemoveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot remove {}: {}", self.path.display(), self.error)
    }
}

impl std::error::Error for RemoveError {}

impl From<RemoveError> for io::Error {
    fn from(error: RemoveError) -> io::Error {
        io::Error::new(error.error.code.io_kind(), error)
    }
}
