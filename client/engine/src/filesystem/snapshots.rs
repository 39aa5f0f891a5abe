//! Snapshots of directories.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use cairn_proto::{Result, fs};

use super::{FileSystem, Location, bytes_of};
use crate::types::metadata::system_time;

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

impl Snapshot {
    fn of(info: &fs::SnapshotInfo) -> Snapshot {
        let [directory, snapshots, name] =
            [&info.path[..], SNAPSHOT_DIR_NAME, &info.name[..]].map(OsStr::from_bytes);
        let path = Path::new(directory).join(snapshots).join(name);
        Snapshot { number: info.seq, name: name.into(), path, created: system_time(info.time_ns) }
    }
}

impl FileSystem {
    /// Keeps a directory as it is now. With an empty name, the snapshot is named after the time.
    pub async fn create_snapshot(
        &self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
    ) -> Result<Snapshot> {
        let (at, name) = (at.into().node()?, bytes_of(name));
        Ok(Snapshot::of(&self.cluster.create_snapshot(&self.cred, at, name).await?))
    }

    /// Removes a snapshot of a directory.
    pub async fn remove_snapshot(&self, at: impl Into<Location>, name: impl AsRef<OsStr>) -> Result<()> {
        let (at, name) = (at.into().node()?, bytes_of(name));
        self.cluster.remove_snapshot(&self.cred, at, name).await.map(drop)
    }

    /// Gives a snapshot of a directory another name.
    pub async fn rename_snapshot(
        &self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
        new_name: impl AsRef<OsStr>,
    ) -> Result<()> {
        let (at, name, new_name) = (at.into().node()?, bytes_of(name), bytes_of(new_name));
        self.cluster.rename_snapshot(&self.cred, at, name, new_name).await.map(drop)
    }

    /// Returns the snapshots of a directory, the oldest first.
    pub async fn snapshots(&self, at: impl Into<Location>) -> Result<Vec<Snapshot>> {
        let found = self.cluster.snapshots(&self.cred, Some(at.into().node()?)).await?;
        Ok(found.iter().map(Snapshot::of).collect())
    }
}
