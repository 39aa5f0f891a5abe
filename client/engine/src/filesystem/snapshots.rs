//! Snapshots of directories, and their differences.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use cairn_proto::{ErrorCode, Result, fs};
use futures::{Stream, TryStreamExt, stream};

use super::{FileSystem, Location, bytes_of};
use crate::types::metadata::system_time;
use crate::{Difference, TreeState};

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

impl From<&Snapshot> for TreeState {
    fn from(snapshot: &Snapshot) -> TreeState {
        TreeState::Snapshot(snapshot.number)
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

    /// Streams the differences between two states of a directory, in no particular order. Either may be the older one. Two
    /// snapshots cost by their differences; the present is listed whole.
    pub async fn differences<At: Into<Location>, Before: Into<TreeState>, After: Into<TreeState>>(
        &self,
        at: At,
        before: Before,
        after: After,
    ) -> Result<impl Stream<Item = Result<Difference>> + Send + Unpin + use<At, Before, After>> {
        let (at, before, after) = (at.into(), before.into(), after.into());
        let directory = self.metadata(&at).await?;
        if !directory.is_dir() {
            return Err(ErrorCode::NotDirectory.because(at.to_string()));
        }
        for state in [before, after] {
            if let TreeState::Snapshot(number) = state
                && self.is_unrelated(&at, number).await.unwrap_or(false)
            {
                return Err(
                    ErrorCode::Invalid.because(format!("snapshot {number} is not of {at}, nor of one above"))
                );
            }
        }
        let comparison = self.cluster.compare(&self.user(), directory.inode, before, after);
        let pages = stream::try_unfold(comparison, |mut comparison| async move {
            let page = comparison.next_page().await?;
            Result::<_>::Ok(
                page.map(|page| (stream::iter(page.into_iter().map(Result::<_>::Ok)), comparison)),
            )
        });
        Ok(Box::pin(pages.try_flatten()))
    }

    /// Whether a snapshot has kept nothing of a directory, so that it would look like the present. Without a path, or the
    /// permissions for those above, that is not known.
    async fn is_unrelated(&self, at: &Location, number: u64) -> Result<bool> {
        let has_it = |found: Vec<Snapshot>| found.iter().any(|snapshot| snapshot.number == number);
        if has_it(self.snapshots(at).await?) {
            return Ok(false);
        }
        for above in self.canonicalize(at.path()).await?.ancestors().skip(1) {
            if has_it(self.snapshots(above).await?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
