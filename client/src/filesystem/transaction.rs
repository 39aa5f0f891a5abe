//! Changes that are applied together, or not at all.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use cairn_engine::filesystem::{Expectation, Step};

use super::Location;
use crate::convert::Convert;
use crate::{FileSystem, Metadata, Result};

impl FileSystem {
    /// Applies the changes of a transaction in order, if all its expectations hold: all of them, or none. Flush the files
    /// that it concerns before.
    pub async fn transact(&self, transaction: Transaction) -> Result<()> {
        self.engine.transact(&transaction.expected, transaction.steps).await.convert()
    }
}

/// At most 256 changes and as many expectations, for [`FileSystem::transact`]. All expectations are checked before the
/// first change.
#[derive(Clone, Debug, Default)]
#[must_use = "it has no effect before `FileSystem::transact`"]
pub struct Transaction {
    expected: Vec<Expectation>,
    steps: Vec<Step>,
}

impl Transaction {
    /// Returns a transaction without changes.
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Makes it fail with `Exists` if something is at `at`.
    pub fn expect_absent(mut self, at: impl Into<Location>) -> Transaction {
        self.expected.push(Expectation { at: at.into().engine, found: None });
        self
    }

    /// Makes it fail with `Stale` unless [`FileSystem::symlink_metadata`] would still find this version of this inode at
    /// `at`, or with `NotFound` if nothing is there.
    pub fn expect_unchanged(mut self, at: impl Into<Location>, found: &Metadata) -> Transaction {
        self.expected.push(Expectation { at: at.into().engine, found: Some(found.convert()) });
        self
    }

    /// Creates a file with this content of at most 8 MiB, or overwrites an existing one in place.
    pub fn write(self, at: impl Into<Location>, content: impl AsRef<[u8]>) -> Transaction {
        self.then(Step::Write { at: at.into().engine, content: Bytes::copy_from_slice(content.as_ref()) })
    }

    /// Creates a directory.
    pub fn create_dir(self, at: impl Into<Location>) -> Transaction {
        self.then(Step::CreateDir(at.into().engine))
    }

    /// Creates `link` as a hard link to `original`.
    pub fn hard_link(self, original: impl Into<Location>, link: impl Into<Location>) -> Transaction {
        self.then(Step::HardLink { original: original.into().engine, link: link.into().engine })
    }

    /// Renames a file or directory, and replaces what is at `to`.
    pub fn rename(self, from: impl Into<Location>, to: impl Into<Location>) -> Transaction {
        self.then(Step::Rename { from: from.into().engine, to: to.into().engine })
    }

    /// Removes a name that is not a directory. It does not go to the trash.
    pub fn remove_file(self, at: impl Into<Location>) -> Transaction {
        self.then(Step::RemoveFile(at.into().engine))
    }

    /// Removes an empty directory.
    pub fn remove_dir(self, at: impl Into<Location>) -> Transaction {
        self.then(Step::RemoveDir(at.into().engine))
    }

    /// Sets an extended attribute. A final symbolic link is not followed.
    pub fn set_xattr(
        self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
        value: impl AsRef<[u8]>,
    ) -> Transaction {
        let name = Bytes::copy_from_slice(name.as_ref().as_bytes());
        let value = Bytes::copy_from_slice(value.as_ref());
        self.then(Step::SetXattr { at: at.into().engine, name, value })
    }

    fn then(mut self, step: Step) -> Transaction {
        self.steps.push(step);
        self
    }
}
