//! Permissions, owners, times, extended attributes and policies. All these functions follow symbolic links.

use std::ffi::{OsStr, OsString};
use std::ops::BitOr;
use std::os::unix::ffi::OsStringExt;
use std::time::SystemTime;

use bytes::Bytes;
use cairn_proto::policy::Policy;
use cairn_proto::protection::Protection;
use cairn_proto::{ErrorCode, Result, fs};
use futures::{StreamExt, TryStreamExt};

use super::removal::is_gone;
use super::{DirEntry, FileSystem, FileType, Location, Metadata, bytes_of};
use crate::types::messages::by_number;
use crate::types::metadata::nanoseconds;

/// Number of entries of a tree whose policy is set at the same time.
const POLICIES_IN_FLIGHT: usize = 64;

/// What a user wants to do with a file. `|` combines them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access(pub(super) u32);

impl Access {
    /// Read a file, or list a directory.
    pub const READ: Access = Access(4);
    /// Write a file, or change the entries of a directory.
    pub const WRITE: Access = Access(2);
    /// Run a file, or look up names in a directory.
    pub const EXECUTE: Access = Access(1);
}

impl BitOr for Access {
    type Output = Access;

    fn bitor(self, other: Access) -> Access {
        Access(self.0 | other.0)
    }
}

impl FileSystem {
    /// Returns the attributes of a file, if the user has this access to it.
    pub async fn access(&self, at: impl Into<Location>, wanted: Access) -> Result<Metadata> {
        Ok(Metadata::from(&self.cluster.access(&self.cred, at.into().node()?, true, wanted.0).await?))
    }

    /// Sets the permission bits, such as `0o640`.
    pub async fn set_permissions(&self, at: impl Into<Location>, mode: u32) -> Result<()> {
        if mode > 0o7777 {
            return Err(ErrorCode::Invalid.because(format!("mode {mode:o} has more than permission bits")));
        }
        self.set_attr(at, fs::SetAttr { mode: Some(mode), ..Default::default() }).await
    }

    /// Sets the owner, the group, or both.
    pub async fn set_owner(&self, at: impl Into<Location>, uid: Option<u32>, gid: Option<u32>) -> Result<()> {
        self.set_attr(at, fs::SetAttr { uid, gid, ..Default::default() }).await
    }

    /// Sets the time of the last read, of the last change, or both.
    pub async fn set_times(
        &self,
        at: impl Into<Location>,
        accessed: Option<SystemTime>,
        modified: Option<SystemTime>,
    ) -> Result<()> {
        let (atime_ns, mtime_ns) =
            (accessed.map(nanoseconds).transpose()?, modified.map(nanoseconds).transpose()?);
        self.set_attr(at, fs::SetAttr { atime_ns, mtime_ns, ..Default::default() }).await
    }

    /// Makes a change that the other functions lack.
    #[doc(hidden)]
    pub async fn set_attr(&self, at: impl Into<Location>, change: fs::SetAttr) -> Result<()> {
        // By number, so that writes of this client that are not committed yet come first.
        let at = Some(self.followed(at.into()).await?);
        self.cluster.set_attr(&self.cred, fs::SetAttr { at, ..change }).await.map(drop)
    }

    /// Returns the inode that a location leads to.
    pub(super) async fn followed(&self, at: Location) -> Result<fs::NodeRef> {
        let node = at.node()?;
        if node.path.is_empty() {
            return Ok(node);
        }
        Ok(by_number(self.cluster.stat(&self.cred, node, true).await?.inode))
    }

    /// Returns the value of an extended attribute, if the file has it.
    pub async fn get_xattr(
        &self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
    ) -> Result<Option<Vec<u8>>> {
        let name = bytes_of(name);
        match self.cluster.get_xattr(&self.cred, self.followed(at.into()).await?, name).await {
            Err(error) if error.code == ErrorCode::NoAttribute => Ok(None),
            value => Ok(Some(value?.into())),
        }
    }

    /// Returns the names of the extended attributes.
    pub async fn list_xattrs(&self, at: impl Into<Location>) -> Result<Vec<OsString>> {
        let names = self.cluster.list_xattr(&self.cred, self.followed(at.into()).await?).await?;
        Ok(names.into_iter().map(|name| OsString::from_vec(name.into())).collect())
    }

    /// Sets an extended attribute, such as `user.origin`.
    pub async fn set_xattr(
        &self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
        value: impl AsRef<[u8]>,
    ) -> Result<()> {
        let (name, value) = (bytes_of(name), Bytes::copy_from_slice(value.as_ref()));
        let at = Some(self.followed(at.into()).await?);
        self.cluster.set_xattr(&self.cred, fs::SetXattr { at, name, value, ..Default::default() }).await
    }

    /// Removes an extended attribute.
    pub async fn remove_xattr(&self, at: impl Into<Location>, name: impl AsRef<OsStr>) -> Result<()> {
        let name = bytes_of(name);
        let at = Some(self.followed(at.into()).await?);
        self.cluster.remove_xattr(&self.cred, fs::RemoveXattr { at, name }).await
    }

    /// Sets how a file is protected, or what is created in a directory from now on. Storage classes and aging stay.
    pub async fn set_policy(&self, at: impl Into<Location>, mut policy: Protection) -> Result<()> {
        let at = self.followed(at.into()).await?;
        if policy == Protection::Default && !self.metadata(at.clone()).await?.is_dir() {
            policy = policy.for_files(self.cluster.fs_stats().await?.default_replication);
        }
        let (replicas, coding) = policy.numbers();
        self.cluster.set_policy(&self.cred, at, replicas, coding).await.map(drop)
    }

    /// Sets the whole policy of a file, or of what is created in a directory from now on.
    pub async fn set_storage_policy(&self, at: impl Into<Location>, mut policy: Policy) -> Result<()> {
        let at = self.followed(at.into()).await?;
        if policy == Policy::default() && !self.metadata(at.clone()).await?.is_dir() {
            policy = policy.for_files(self.cluster.fs_stats().await?.default_replication);
        }
        self.cluster.set_storage_policy(&self.cred, at, policy).await.map(drop)
    }

    /// As [`FileSystem::set_storage_policy`], and also for all that exists below a directory. It stops at the first failure.
    pub async fn set_storage_policy_all(&self, at: impl Into<Location>, policy: Policy) -> Result<()> {
        let top = self.metadata(at).await?;
        self.set_storage_policy(&top, policy).await?;

        let for_files = policy.for_files(self.cluster.fs_stats().await?.default_replication);
        let change = |entry: DirEntry| async move {
            let policy = match entry.file_type() {
                FileType::Directory => policy,
                FileType::File => for_files,
                _ => return Ok(()),
            };
            match self.set_storage_policy(entry.metadata(), policy).await {
                Err(error) if is_gone(&error) => Ok(()),
                result => result,
            }
        };
        let below = self.walk_from(&top, top).skip(1).map_err(|failure| failure.error);
        below.try_for_each_concurrent(POLICIES_IN_FLIGHT, change).await
    }
}
