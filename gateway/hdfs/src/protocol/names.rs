//! Single names: their status, new directories, and links.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_engine::filesystem::inheritance::OWNER_WRITE_EXECUTE;
use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, FileKind, Mkdir};
use cairn_proto::snapshot::{self, SNAPSHOT_DIR_NAME};

use super::Hdfs;
use super::permission::Required;
use super::status::{PERMISSION_BITS, file_status};
use crate::exception::{At, Exception, Result, missing_as};
use crate::gateway::Gateway;
use crate::paths;
use crate::proto::HdfsFileStatus;

/// Returns mode and umask of a new inode. Clients send the mode without their umask, too, for a default access control list.
pub fn mode_and_umask(masked: u32, unmasked: Option<u32>) -> (u32, u32) {
    let mode = unmasked.unwrap_or(masked) & PERMISSION_BITS;
    (mode, mode & !masked)
}

/// Returns the exception for something new in a directory that does not exist.
pub fn no_parent(path: &str) -> Exception {
    Exception::file_not_found(format!("Parent directory doesn't exist: {}", paths::parent(path)))
}

impl Hdfs<'_> {
    /// Returns the attributes of what a path leads to, or nothing if there is no such thing.
    pub async fn find(self, path: &str) -> Result<Option<Attr>> {
        // A name that HDFS does not allow belongs to nothing.
        let Ok(at) = paths::node(path) else { return Ok(None) };
        let mut attr = match self.cluster.access(self.cred, at, true, 0).await {
            Err(error) if paths::is_missing(error.code) => return Ok(None),
            found => self.explain(path, Required::SEARCH, found).await?,
        };
        if let Some((_, directory)) = snapshot::parts(attr.inode)
            && paths::name(paths::parent(path)).as_bytes() == SNAPSHOT_DIR_NAME
        {
            self.set_creation_times(directory, vec![&mut attr]).await.at(path)?;
        }
        self.gateway.users.learn(vec![attr.uid, attr.gid]).await;
        Ok(Some(attr))
    }

    /// As [`Hdfs::find`], with the exception that the methods for lists and extended attributes have for a missing path.
    pub(super) async fn found(self, path: &str) -> Result<Attr> {
        self.find(path).await?.ok_or_else(|| Exception::file_not_found(format!("cannot find {path}")))
    }

    /// Returns the attributes of what a path leads to, if the caller has these permissions for it.
    pub async fn access(self, path: &str, wanted: u32) -> Result<Attr> {
        let found = self.cluster.access(self.cred, paths::node(path)?, true, wanted).await;
        self.explain(path, Required::target(wanted), found).await
    }

    /// Returns the attributes of something that is to be changed.
    pub(super) async fn existing(self, path: &str) -> Result<Attr> {
        self.access(path, 0).await.map_err(missing_as(format!("Directory/File does not exist {path}")))
    }

    /// Returns the status of a file or directory, or nothing if it does not exist. Links are shown as what they lead to.
    pub async fn status(self, path: &str) -> Result<Option<HdfsFileStatus>> {
        if paths::node(path).is_err() {
            return Ok(None);
        }
        let found = match self.gateway.leased_paths.find(self.cred, path).await {
            Some(Some(file)) => {
                self.gateway.users.learn(vec![file.uid, file.gid]).await;
                Some(file)
            }
            Some(None) => None,
            None => self.find(path).await?,
        };
        Ok(found.map(|attr| file_status(self.gateway, &attr, Bytes::new())))
    }

    /// As [`Hdfs::status`], with the locations of a file's blocks.
    pub async fn located_status(self, path: &str, with_tokens: bool) -> Result<Option<HdfsFileStatus>> {
        let Some(attr) = self.find(path).await? else { return Ok(None) };
        if with_tokens {
            self.require_read(path, attr).await?;
        }
        self.with_locations(&attr, Bytes::new(), with_tokens).await.map(Some)
    }

    /// Creates a directory, and those above it that are missing if `parents`. An existing directory is no error.
    pub async fn mkdirs(self, path: &str, masked: u32, unmasked: Option<u32>, parents: bool) -> Result<()> {
        let (mode, umask) = mode_and_umask(masked, unmasked);
        let files = self.files().following_hdfs();
        let mkdir =
            Mkdir { parents, umask, ..files.new_directory(&paths::new_node(path)?.into(), mode).at(path)? };
        let Gateway { idle_mkdirs, newest_directory, .. } = self.gateway;
        if idle_mkdirs.are_likely()
            && let Ok(attr) = self.look_first(path).await?
            && attr.kind() == FileKind::Directory
            && !snapshot::is_inside(attr.inode)
        {
            idle_mkdirs.record(true);
            return Ok(());
        }
        let newest = newest_directory.load(Ordering::Relaxed);
        if parents && mode & OWNER_WRITE_EXECUTE != OWNER_WRITE_EXECUTE {
            let at = Some(paths::node(paths::parent(path))?);
            self.mkdir(path, Mkdir { at, mode: mkdir.mode | OWNER_WRITE_EXECUTE, ..mkdir.clone() }).await?;
        }
        let inode = self.mkdir(path, mkdir).await?.unwrap_or(newest);
        idle_mkdirs.record(inode <= newest);
        newest_directory.fetch_max(inode, Ordering::Relaxed);
        Ok(())
    }

    /// Looks up a name whose change may be needless. Fails only if the cluster does not answer: the change would wait as long again.
    pub(super) async fn look_first(self, path: &str) -> Result<Result<Attr, ErrorCode>> {
        if paths::components(path).any(|name| name.as_bytes() == SNAPSHOT_DIR_NAME) {
            return Ok(Err(ErrorCode::ReadOnly));
        }
        match self.cluster.stat(self.cred, paths::node(path)?, false).await {
            Err(error)
                if matches!(
                    error.code,
                    ErrorCode::Timeout | ErrorCode::Unavailable | ErrorCode::NoLeader
                ) =>
            {
                Err(Exception::at(path, error))
            }
            found => Ok(found.map_err(|error| error.code)),
        }
    }

    /// Returns the directory's inode, unless the cluster has answered that it exists.
    async fn mkdir(self, path: &str, mkdir: Mkdir) -> Result<Option<u64>> {
        let error = match self.cluster.mkdir(self.cred, mkdir).await {
            Ok(attr) => return Ok(Some(attr.inode)),
            Err(error) => error,
        };
        match error.code {
            ErrorCode::Exists if self.is_directory(path).await? => Ok(None),
            ErrorCode::Exists => Err(Exception::already_exists(format!("Path is not a directory: {path}"))),
            ErrorCode::NotFound => Err(no_parent(path)),
            _ => Err(self.refusal(path, Required::CREATE, error).await),
        }
    }

    pub(super) async fn is_directory(self, path: &str) -> Result<bool> {
        Ok(self.find(path).await?.is_some_and(|attr| attr.kind() == FileKind::Directory))
    }

    /// Refuses to create a link, as HDFS does by default.
    pub fn create_symlink(self) -> Result<()> {
        Err(Exception::unsupported("Symlinks not supported"))
    }

    /// Refuses to show a link's target: links are shown as what they lead to.
    pub async fn link_target(self, path: &str) -> Result<()> {
        self.find(path).await?.ok_or(ErrorCode::NotFound.into()).at(path)?;
        Err(Exception::io(format!("Path {path} is not a symbolic link")))
    }
}
