//! Fetches what the [rules for the modes of NFS-Ganesha](modes) decide by: access control lists, and the members of groups.

use std::sync::Arc;

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_proto::acl::{ACCESS, Acl, DEFAULT};
use cairn_proto::{ErrorCode, Result};

use crate::callers::credentials::ROOT;
use crate::device::attr::file_attr;
use crate::device::reply::Stat;
use crate::device::request::{Caller, Change, NewMode};
use crate::kernel_cache::node_refs::node;
use crate::kernel_cache::{KernelCache, KnownAttrs};
use crate::operations::Parts;
use crate::operations::xattrs::Xattrs;
use crate::options::MountOptions;
use crate::quirks::ganesha::exclusive::ExclusiveCreates;
use crate::quirks::ganesha::modes::{self, Modes, Parent};

mod members;

/// Fetches the lists from which the modes for NFS-Ganesha follow.
pub(crate) struct GaneshaModes {
    pub(super) exclusive_creates: ExclusiveCreates,

    cluster: Cluster,
    options: Arc<MountOptions>,
    cache: Arc<KernelCache>,
    attrs: Arc<KnownAttrs>,
    xattrs: Arc<Xattrs>,
}

impl GaneshaModes {
    pub(super) fn new(parts: &Parts, xattrs: &Arc<Xattrs>) -> GaneshaModes {
        GaneshaModes {
            exclusive_creates: ExclusiveCreates::default(),
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            cache: parts.cache.clone(),
            attrs: parts.attrs.clone(),
            xattrs: xattrs.clone(),
        }
    }

    /// Returns `stat` with a mode that permits no more than the inode's access control list.
    pub(crate) async fn with_acl_in_mode(&self, caller: Caller, inode: u64, stat: Stat) -> Result<Stat> {
        let Some(list) = self.acl(caller, inode, ACCESS).await? else { return Ok(stat) };

        let mut outsiders = Vec::new();
        for guest in modes::guests(&list) {
            if members::is_outsider(guest, stat.gid).await {
                outsiders.push(guest);
            }
        }
        Ok(Stat { mode: modes::narrowed(stat.mode, stat.uid, &list, &outsiders), ..stat })
    }

    /// Returns the mode to store for a change, if that has one.
    pub(crate) async fn mode_after(&self, caller: Caller, inode: u64, change: Change) -> Result<Option<u32>> {
        let created_in = self.exclusive_creates.changed(inode, change);
        let Some(requested) = change.mode else { return Ok(None) };

        // A client sends the mode of a new file before any data.
        if let Some(directory) = created_in
            && self.attrs.current_attr(inode).await?.size == 0
            && let Some(parent) = self.parent_with_default(caller, directory).await?
        {
            return Ok(Some(parent.mode_of_exclusive(requested)));
        }
        self.mode_after_chmod(caller, inode, requested).await.map(Some)
    }

    /// Returns the mode to store for a `chmod` by a client that has seen [`GaneshaModes::with_acl_in_mode`].
    async fn mode_after_chmod(&self, caller: Caller, inode: u64, requested: u32) -> Result<u32> {
        if self.cache.get(inode, |it| it.attributes.has_no_acl()) {
            return Ok(requested);
        }

        let stat = file_attr(&self.cluster.stat(&ROOT, node(inode), false).await?);
        let shown = self.with_acl_in_mode(caller, inode, stat).await?.mode;
        Modes { stored: stat.mode, shown }.after_chmod(requested).ok_or_else(|| {
            ErrorCode::NotPermitted.because(
                "chmod refused: the access control list has permissions that NFS cannot show; change them on a mount",
            )
        })
    }

    /// Returns the mode for a new inode in a directory.
    pub(crate) async fn mode_of_new(&self, caller: Caller, directory: u64, mode: NewMode) -> Result<NewMode> {
        if !self.options.ganesha || !modes::lacks_group_write(mode.bits) {
            return Ok(mode);
        }

        // Boxed, so that other requests need less memory.
        let parent = Box::pin(self.parent_with_default(caller, directory)).await?;
        Ok(parent.map_or(mode, |parent| NewMode { bits: parent.mode_of_new(mode.bits), ..mode }))
    }

    async fn parent_with_default(&self, caller: Caller, directory: u64) -> Result<Option<Parent>> {
        let Some(default) = self.acl(caller, directory, DEFAULT).await? else { return Ok(None) };
        let mode = self.cluster.stat(&ROOT, node(directory), false).await?.mode;
        Ok(Some(Parent { mode, access: self.acl(caller, directory, ACCESS).await?, default }))
    }

    async fn acl(&self, caller: Caller, inode: u64, name: &'static [u8]) -> Result<Option<Acl>> {
        match self.xattrs.getxattr(caller, inode, Bytes::from_static(name)).await {
            Err(error) if error.code == ErrorCode::NoAttribute => Ok(None),
            value => Acl::decode(&value?),
        }
    }
}
