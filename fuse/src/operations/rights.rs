//! The permissions that the kernel leaves to the mount, and the set-id bits that a change takes away.

use std::sync::Arc;
use std::time::Instant;

use cairn_engine::write_back::Request;
use cairn_engine::{Cluster, File};
use cairn_proto::fs::{Attr, Cred, SetAttr};
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result};

use crate::callers::credentials::ROOT;
use crate::device::attr::without_privileges;
use crate::device::request::Caller;
use crate::kernel_cache::node_refs::node;
use crate::kernel_cache::{Event, KernelCache, KnownAttrs};
use crate::operations::Parts;
use crate::options::MountOptions;

/// Checks callers, and clears set-id bits.
pub(crate) struct Rights {
    cluster: Cluster,
    options: Arc<MountOptions>,
    cache: Arc<KernelCache>,
    attrs: Arc<KnownAttrs>,
}

impl Rights {
    pub(super) fn new(parts: &Parts) -> Rights {
        Rights {
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            cache: parts.cache.clone(),
            attrs: parts.attrs.clone(),
        }
    }

    /// Checks the caller's permissions, unless the kernel does; only then does it send `access` requests. The
    /// namenode evaluates the access control lists.
    pub(crate) async fn require(&self, caller: Caller, inode: u64, mask: i32) -> Result<()> {
        if mask & libc::W_OK != 0 && is_inside(inode) {
            return Err(ErrorCode::ReadOnly.because("a snapshot"));
        }
        let wanted = (mask & 0o7) as u32;
        if self.options.default_permissions && !self.may_lack(caller, inode, wanted) {
            return Ok(());
        }
        self.cluster.access(&caller.cred(&self.options), node(inode), false, wanted).await.map(drop)
    }

    /// Whether the kernel has checked another user than the certificate's, such as root, who may lack these permissions on an
    /// open file.
    fn may_lack(&self, caller: Caller, inode: u64, wanted: u32) -> bool {
        let Some(uid) = self.cluster.sole_uid().filter(|uid| *uid != caller.uid) else { return false };
        let is_public = |mode: u32| wanted == libc::R_OK as u32 && mode & 0o044 == 0o044;
        let attr = self.cluster.opened(inode).map(|open| open.attr());
        attr.is_some_and(|attr| attr.uid != uid && (attr.acl || !is_public(attr.mode)))
    }

    /// Removes the set-id bits of a file whose content is being changed by a caller that may not keep them.
    /// Otherwise the kernel would go on showing the bits, and applying them.
    pub(crate) async fn strip_privileges(&self, caller: Caller, open: &File) -> Result<()> {
        if open.confirmed().is_none_or(|asked| asked.elapsed() >= self.options.attr_ttl) {
            // Another mount may have set the bits since the file was opened here.
            self.attrs.refresh(open).await?;
        }
        let attr = open.attr();
        let Some(mode) = without_privileges(attr.mode, || caller.is_member(attr.gid)) else { return Ok(()) };
        let asked = Instant::now();
        // Not with the caller's rights: a writer need not be the owner.
        let attr = self.set_mode(&ROOT, open.inode(), mode).await?;
        open.learn_since(&attr, asked);
        self.cache.tell(attr.inode, Event::AttrOutdated(Some(attr.version)));
        Ok(())
    }

    pub(super) async fn set_mode(&self, cred: &Cred, inode: u64, mode: u32) -> Result<Attr> {
        let request = SetAttr { at: Some(node(inode)), mode: Some(mode), ..SetAttr::default() };
        // A side effect, which a successor must not take for the request's own change.
        Request::scope(None, self.cluster.set_attr(cred, request)).await
    }
}
