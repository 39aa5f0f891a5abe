//! Snapshots.
//!
//! In HDFS, a superuser first allows snapshots of a directory. CairnFS needs no preparation: owners can always create
//! them. So the gateway accepts the permission, and forgets it.

mod diff;

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, Cred, FileKind, SnapshotInfo};
use cairn_proto::snapshot::{self, SNAPSHOT_DIR_NAME};

use super::Hdfs;
use super::permission::{Required, require_superuser};
use super::status::file_status;
use crate::exception::{At, Exception, Result};
use crate::paths;
use crate::proto::{
    SnapshotListing, SnapshotStatus, SnapshottableDirectoryListing, SnapshottableDirectoryStatus,
};

/// Maximum number of snapshots of a directory that HDFS reports.
const SNAPSHOT_QUOTA: u32 = 65_536;

impl Hdfs<'_> {
    async fn directory(self, path: &str) -> Result<Attr> {
        let attr = self.existing(path).await?;
        if attr.kind() == FileKind::Directory { Ok(attr) } else { Err(Exception::no_directory(path)) }
    }

    /// Checks that snapshots of the directory are possible.
    pub async fn allow_snapshot(self, path: &str) -> Result<()> {
        require_superuser(self.caller)?;
        self.directory(path).await.map(drop)
    }

    /// Refuses if the directory has snapshots, as HDFS does.
    pub async fn disallow_snapshot(self, path: &str) -> Result<()> {
        require_superuser(self.caller)?;
        if self.snapshots(path).await?.snapshot_listing.is_empty() {
            return Ok(());
        }
        Err(Exception::snapshot(format!(
            "The directory {path} has snapshot(s). Please redo the operation after removing all the snapshots."
        )))
    }

    /// Creates a snapshot and returns its path. With an empty name, it is named after the time.
    pub async fn create_snapshot(self, path: &str, name: &str) -> Result<String> {
        check_name(name)?;
        let error = match self.once(self.files().create_snapshot(paths::node(path)?, name)).await {
            Ok(made) => return Ok(path_in(path, &made.name.to_string_lossy())),
            Err(error) => error,
        };
        Err(match error.code {
            ErrorCode::Exists => Exception::snapshot(format!(
                "Failed to add snapshot: there is already a snapshot with the same name \"{name}\"."
            )),
            ErrorCode::NotFound => Exception::file_not_found(format!("Directory/File does not exist {path}")),
            ErrorCode::NotDirectory => Exception::no_directory(path),
            _ => self.refusal(path, Required::OWN, error).await,
        })
    }

    /// Deletes a snapshot.
    pub async fn delete_snapshot(self, path: &str, name: &str) -> Result<()> {
        match self.once(self.files().remove_snapshot(paths::node(path)?, name)).await {
            Err(error) if error.code == ErrorCode::NotFound => Err(Exception::snapshot(format!(
                "Cannot delete snapshot {name} from path {path}: the snapshot does not exist."
            ))),
            removed => self.explain(path, Required::OWN, removed).await,
        }
    }

    /// Gives a snapshot another name.
    pub async fn rename_snapshot(self, path: &str, old: &str, new: &str) -> Result<()> {
        check_name(new)?;
        let [from, to] = [old, new].map(|name| Bytes::from(name.to_owned()));
        let renamed = self.once(self.cluster.rename_snapshot(self.cred, paths::node(path)?, from, to)).await;
        let problem = match renamed {
            Err(error) if error.code == ErrorCode::NotFound => format!("{old} does not exist"),
            Err(error) if error.code == ErrorCode::Exists => format!("{new} already exists"),
            renamed => return self.explain(path, Required::OWN, renamed).await.map(drop),
        };
        Err(Exception::snapshot(format!("The snapshot {problem} for directory {path}")))
    }

    /// Returns the directories that have snapshots, if there are any: all for a superuser, and else the caller's own.
    pub async fn snapshottable_directories(self) -> Result<Option<SnapshottableDirectoryListing>> {
        let mut directories: BTreeMap<Bytes, (u64, u32)> = BTreeMap::new();
        for snapshot in self.cluster.snapshots(self.cred, None).await.at("/")? {
            directories.entry(snapshot.path).or_insert((snapshot.directory, 0)).1 += 1;
        }
        let mut found = Vec::new();
        for (path, (inode, snapshot_number)) in directories {
            // A directory that was deleted meanwhile is left out.
            let Ok(attr) = self.cluster.stat(self.cred, paths::by_inode(inode), false).await else {
                continue;
            };
            let (path, attr) = (String::from_utf8_lossy(&path), Attr { has_snapshots: true, ..attr });
            found.push(SnapshottableDirectoryStatus {
                dir_status: file_status(self.gateway, &attr, paths::name(&path).to_owned().into()),
                snapshot_quota: SNAPSHOT_QUOTA,
                snapshot_number,
                parent_fullpath: paths::parent(&path).to_owned().into(),
            });
        }
        Ok((!found.is_empty()).then_some(SnapshottableDirectoryListing { snapshottable_dir_listing: found }))
    }

    /// Returns the snapshots of a directory.
    pub async fn snapshots(self, path: &str) -> Result<SnapshotListing> {
        let attr = Attr { has_snapshots: false, ..self.directory(path).await? };
        let status = |snapshot: SnapshotInfo| SnapshotStatus {
            dir_status: file_status(
                self.gateway,
                &Attr { mtime_ns: snapshot.time_ns, ..attr },
                snapshot.name,
            ),
            snapshot_id: snapshot.seq as u32,
            parent_fullpath: path_in(path, "").trim_end_matches('/').to_owned().into(),
            is_deleted: false,
        };
        let found = self.cluster.snapshots(self.cred, Some(paths::node(path)?)).await.at(path)?;
        Ok(SnapshotListing { snapshot_listing: found.into_iter().map(status).collect() })
    }

    /// Gives the entries of a directory's `.snapshot` the times of their snapshots: scripts prune by them, and `distcp`
    /// orders by them.
    pub async fn set_creation_times(self, directory: u64, tops: Vec<&mut Attr>) -> cairn_proto::Result<()> {
        let found = self.cluster.snapshots(&Cred::root(), Some(paths::by_inode(directory))).await?;
        let times: BTreeMap<u64, i64> =
            found.iter().map(|found| (snapshot::number(found.seq, directory), found.time_ns)).collect();
        for top in tops {
            top.mtime_ns = times.get(&top.inode).copied().unwrap_or(top.mtime_ns);
        }
        Ok(())
    }
}

fn path_in(directory: &str, snapshot: &str) -> String {
    paths::join(&paths::join(directory, &String::from_utf8_lossy(SNAPSHOT_DIR_NAME)), snapshot)
}

fn check_name(name: &str) -> Result<()> {
    if name.contains([':', '/']) || matches!(name, "." | ".." | ".snapshot") {
        return Err(Exception::invalid_path(format!("Invalid path name Invalid snapshot name: {name}")));
    }
    Ok(())
}
