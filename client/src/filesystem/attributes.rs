//! Permissions, times, extended attributes, policies and access control lists.

use std::ffi::{OsStr, OsString};
use std::ops::BitOr;
use std::time::SystemTime;

use super::{AclEntries, Location};
use crate::convert::{Convert, wrap};
use crate::{FileSystem, Metadata, Protection, Result, StoragePolicy};

/// What a user wants to do with a file. `|` combines them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Access {
    engine: cairn_engine::filesystem::Access,
}

wrap!(cairn_engine::filesystem::Access => Access: Debug);

impl Access {
    /// Read a file, or list a directory.
    pub const READ: Access = Access { engine: cairn_engine::filesystem::Access::READ };
    /// Write a file, or change the entries of a directory.
    pub const WRITE: Access = Access { engine: cairn_engine::filesystem::Access::WRITE };
    /// Run a file, or look up names in a directory.
    pub const EXECUTE: Access = Access { engine: cairn_engine::filesystem::Access::EXECUTE };
}

impl BitOr for Access {
    type Output = Access;

    fn bitor(self, other: Access) -> Access {
        (self.engine | other.engine).convert()
    }
}

impl FileSystem {
    /// Returns the entries of a file's access control lists; without a list, those that its mode stands for.
    pub async fn acl(&self, at: impl Into<Location>) -> Result<AclEntries> {
        self.engine.acl(at.into().engine).await.convert()
    }

    /// As [`FileSystem::acl`], of a file whose attributes are known. Without a list, that costs no request.
    pub async fn acl_of(&self, file: &Metadata) -> Result<AclEntries> {
        self.engine.acl_of(&file.convert()).await.convert()
    }

    /// Replaces both lists of a file, one after the other, and with them its permission bits. Invalid entries change
    /// nothing.
    pub async fn set_acl(&self, at: impl Into<Location>, entries: &AclEntries) -> Result<()> {
        self.engine.set_acl(at.into().engine, entries).await.convert()
    }

    /// Returns the attributes of a file, if the user has this access to it.
    pub async fn access(&self, at: impl Into<Location>, wanted: Access) -> Result<Metadata> {
        self.engine.access(at.into().engine, wanted.engine).await.convert()
    }

    /// Sets the permission bits, such as `0o640`.
    pub async fn set_permissions(&self, at: impl Into<Location>, mode: u32) -> Result<()> {
        self.engine.set_permissions(at.into().engine, mode).await.convert()
    }

    /// Sets the owner, the group, or both.
    pub async fn set_owner(&self, at: impl Into<Location>, uid: Option<u32>, gid: Option<u32>) -> Result<()> {
        self.engine.set_owner(at.into().engine, uid, gid).await.convert()
    }

    /// Sets the time of the last read, of the last change, or both.
    pub async fn set_times(
        &self,
        at: impl Into<Location>,
        accessed: Option<SystemTime>,
        modified: Option<SystemTime>,
    ) -> Result<()> {
        self.engine.set_times(at.into().engine, accessed, modified).await.convert()
    }

    /// Returns the value of an extended attribute, if the file has it.
    pub async fn get_xattr(
        &self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
    ) -> Result<Option<Vec<u8>>> {
        self.engine.get_xattr(at.into().engine, name).await.convert()
    }

    /// Returns the names of the extended attributes.
    pub async fn list_xattrs(&self, at: impl Into<Location>) -> Result<Vec<OsString>> {
        self.engine.list_xattrs(at.into().engine).await.convert()
    }

    /// Sets an extended attribute, such as `user.origin`.
    pub async fn set_xattr(
        &self,
        at: impl Into<Location>,
        name: impl AsRef<OsStr>,
        value: impl AsRef<[u8]>,
    ) -> Result<()> {
        self.engine.set_xattr(at.into().engine, name, value).await.convert()
    }

    /// Removes an extended attribute.
    pub async fn remove_xattr(&self, at: impl Into<Location>, name: impl AsRef<OsStr>) -> Result<()> {
        self.engine.remove_xattr(at.into().engine, name).await.convert()
    }

    /// Sets how a file is protected, or what is created in a directory from now on. Storage classes and aging stay.
    pub async fn set_policy(&self, at: impl Into<Location>, policy: Protection) -> Result<()> {
        self.engine.set_policy(at.into().engine, policy.convert()).await.convert()
    }

    /// Sets the whole policy of a file, or of what is created in a directory from now on. Fails with `Invalid` if too few
    /// datanodes have its storage classes.
    pub async fn set_storage_policy(&self, at: impl Into<Location>, policy: StoragePolicy) -> Result<()> {
        self.engine.set_storage_policy(at.into().engine, policy.engine).await.convert()
    }

    /// As [`FileSystem::set_storage_policy`], and also for all that exists below a directory, as `cairn policy set` does. It
    /// stops at the first failure, and can be repeated.
    pub async fn set_storage_policy_all(&self, at: impl Into<Location>, policy: StoragePolicy) -> Result<()> {
        self.engine.set_storage_policy_all(at.into().engine, policy.engine).await.convert()
    }
}
