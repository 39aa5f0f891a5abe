//! Snapshots of directories.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::time::SystemTime;

use super::Location;
use crate::convert::{Convert, convert_fields};
use crate::{FileSystem, Result, TreeState};

impl FileSystem {
    /// Takes a snapshot of a directory. With an empty name, the snapshot is named after the time.
    pub async fn create_snapshot(
        &self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
    ) -> Result<Snapshot> {
        self.engine.create_snapshot(at.into().engine, name).await.convert()
    }

    /// Removes a snapshot of a directory.
    pub async fn remove_snapshot(&self, at: impl Into<Location>, name: impl AsRef<OsStr>) -> Result<()> {
        self.engine.remove_snapshot(at.into().engine, name).await.convert()
    }

    /// Renames a snapshot of a directory.
    pub async fn rename_snapshot(
        &self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
        new_name: impl AsRef<OsStr>,
    ) -> Result<()> {
        self.engine.rename_snapshot(at.into().engine, name, new_name).await.convert()
    }

    /// Returns the snapshots of a directory, the oldest first.
    pub async fn snapshots(&self, at: impl Into<Location>) -> Result<Vec<Snapshot>> {
        self.engine.snapshots(at.into().engine).await.convert()
    }
}

/// A snapshot of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// Its number; a later snapshot has a higher one.
    pub number: u64,
    /// Its name.
    pub name: OsString,
    /// The path below which its files are read: `DIRECTORY/.snapshot/NAME`.
    pub path: PathBuf,
    /// The time at which it was taken.
    pub created: SystemTime,
}

convert_fields!(cairn_engine::filesystem::Snapshot => Snapshot { number, name, path, created });

impl From<&Snapshot> for TreeState {
    fn from(snapshot: &Snapshot) -> TreeState {
        TreeState::Snapshot(snapshot.number)
    }
}
