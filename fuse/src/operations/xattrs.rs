//! Extended attributes, access control lists among them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::{BufMut, Bytes, BytesMut};
use cairn_engine::version::Mixed;
use cairn_engine::write_back::{Item, Scope};
use cairn_engine::{Cluster, object_record};
use cairn_proto::fs::{FileKind, RemoveXattr, SetXattr, XattrMode, mutation, outcome};
use cairn_proto::limits::MAX_XATTR_VALUE;
use cairn_proto::{ErrorCode, Result, path};
use parking_lot::Mutex;

use crate::callers::credentials::ROOT;
use crate::device::Device;
use crate::device::request::Caller;
use crate::handles::verdicts::ACCEPT_LOSS;
use crate::kernel_cache::dentries::Name;
use crate::kernel_cache::node_refs::{child, node};
use crate::kernel_cache::{KernelCache, KnownAttrs};
use crate::losses::{HAS_LOSSES, Losses};
use crate::operations::Parts;
use crate::operations::rights::Rights;
use crate::options::MountOptions;
use crate::quirks::samba::streams::{RemovedStreams, Stream, is_stream};

/// Not supported: a change of content must remove capabilities, and the mount does not see every change.
const CAPABILITY: &[u8] = b"security.capability";
/// Prefix of the names of access control lists.
const ACL_PREFIX: &[u8] = b"system.posix_acl_";
const ACCESS_LIST: &[u8] = b"system.posix_acl_access";
/// Not stored: changes with each overwrite, fails with `EBUSY` while one is unfinished, and is `mixed` in a snapshot of one. The copy
/// commands read it, because the kernel cannot show them a writer on another mount.
const CONTENT_VERSION: &[u8] = b"system.cairn.content_version";
/// Name of the attribute that tells commands which cluster a path on a mount is in.
const CLUSTER_ID: &[u8] = b"system.cairn.cluster_id";
const SETGID: u32 = 0o2000;
/// Maximum number of directories whose access control list is kept.
const MAX_ACLS: usize = 4096;

/// The access control lists of directories, each with the version that it belongs to. The kernel drops a list whenever
/// it gets attributes, and needs it for each path through the directory. `None`: it has only a default list.
#[derive(Default)]
struct DirectoryAcls(Mutex<HashMap<u64, (u64, Option<Bytes>)>>);

/// Executes the requests about extended attributes.
pub(crate) struct Xattrs {
    acls: DirectoryAcls,
    removed_streams: RemovedStreams,

    cluster: Cluster,
    options: Arc<MountOptions>,
    device: Arc<Device>,
    cache: Arc<KernelCache>,
    attrs: Arc<KnownAttrs>,
    losses: Arc<Losses>,
    rights: Arc<Rights>,
}

impl Xattrs {
    pub(super) fn new(parts: &Parts, rights: &Arc<Rights>) -> Xattrs {
        Xattrs {
            acls: DirectoryAcls::default(),
            removed_streams: RemovedStreams::default(),
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            device: parts.device.clone(),
            cache: parts.cache.clone(),
            attrs: parts.attrs.clone(),
            losses: parts.losses.clone(),
            rights: rights.clone(),
        }
    }

    /// Returns the value of one attribute.
    pub(crate) async fn getxattr(&self, caller: Caller, inode: u64, name: Bytes) -> Result<Bytes> {
        // Read by every `ls` and before every exec, or at every permission check: not worth a namenode call.
        if name == CAPABILITY
            || (name.starts_with(ACL_PREFIX) && self.cache.get(inode, |it| it.attributes.has_no_acl()))
        {
            return Err(ErrorCode::NoAttribute.into());
        }
        if name == HAS_LOSSES {
            let has_losses = self.cluster.has_losses() || !self.cluster.blocked_users().is_empty();
            return Ok(if has_losses { "1" } else { "0" }.into());
        }
        if name == CLUSTER_ID {
            return Ok(self.cluster.cluster_id().into());
        }
        if name == CONTENT_VERSION {
            let attr = self.cluster.stat(&ROOT, node(inode), false).await?;
            let is_written_here = self.cluster.opened(inode).is_some_and(|file| !file.writers().is_empty());
            return match self.cluster.check_version(&ROOT, &attr).await? {
                None if !is_written_here => Ok(attr.overwrites.to_string().into()),
                Some(Mixed::InSnapshot) => Ok("mixed".into()),
                _ => Err(ErrorCode::Busy.into()),
            };
        }
        if name == ACCESS_LIST && self.cache.attr_ttl.is_exact() {
            return self.access_list(inode).await?.ok_or_else(|| ErrorCode::NoAttribute.into());
        }
        let value = self.cluster.get_xattr(&caller.cred(&self.options), node(inode), name.clone()).await;
        // Like the mode, the access list stays readable: the kernel needs it to let anybody accept the loss.
        self.losses.check_scope(inode, |scope| name != ACCESS_LIST && scope.has(Item::xattr(&name)))?;
        if name == object_record::ATTRIBUTE {
            return Ok(object_record::for_program(
                value?,
                &self.cluster.stat(&ROOT, node(inode), false).await?,
            ));
        }
        value
    }

    async fn access_list(&self, inode: u64) -> Result<Option<Bytes>> {
        let attr = self.cluster.stat(&ROOT, node(inode), false).await?;
        // Changes of a delegated directory make no new version here.
        let is_kept = attr.kind() == FileKind::Directory && !attr.delegated;
        let known = self.acls.0.lock().get(&inode).cloned();
        if let Some((_, list)) = known.filter(|(version, _)| is_kept && *version == attr.version) {
            return Ok(list);
        }

        let list = match self.cluster.get_xattr(&ROOT, node(inode), Bytes::from_static(ACCESS_LIST)).await {
            Err(error) if error.code == ErrorCode::NoAttribute => None,
            list => Some(list?),
        };
        if is_kept {
            let mut lists = self.acls.0.lock();
            if lists.len() >= MAX_ACLS {
                lists.clear();
            }
            lists.insert(inode, (attr.version, list.as_deref().map(Bytes::copy_from_slice)));
        }
        Ok(list)
    }

    /// Returns all names, each terminated by a NUL.
    pub(crate) async fn listxattr(&self, caller: Caller, inode: u64) -> Result<Bytes> {
        self.removed_streams.forget(caller);
        let names = self.cluster.list_xattr(&caller.cred(&self.options), node(inode)).await?;
        self.losses.check_scope(inode, Scope::has_xattrs)?;
        Ok(name_list(names.iter().filter(|name| is_visible(caller, name))))
    }

    /// Sets an attribute.
    pub(crate) async fn setxattr(
        &self,
        caller: Caller,
        inode: u64,
        name: Bytes,
        value: Bytes,
        flags: i32,
        drops_setgid: Option<bool>,
    ) -> Result<()> {
        check_settable(&name)?;
        // A program such as `cp -a` copies the record and the content separately, so they may be of different versions.
        let value =
            if name == object_record::ATTRIBUTE { object_record::from_program(&value) } else { value };
        if value.len() > MAX_XATTR_VALUE {
            return Err(ErrorCode::NoSpace.because(format!("an attribute of {} bytes", value.len())));
        }
        let request = SetXattr {
            at: Some(node(inode)),
            mode: xattr_mode(flags)?.into(),
            drop_setgid: match drops_setgid {
                _ if name != ACCESS_LIST => false,
                Some(told) => told,
                None => self.loses_setgid(caller, inode).await?,
            },
            name,
            value,
        };
        self.mutate(caller, mutation::Op::SetXattr(request)).await
    }

    /// Removes an attribute.
    pub(crate) async fn removexattr(&self, caller: Caller, inode: u64, name: Bytes) -> Result<()> {
        if name == CAPABILITY {
            return Err(ErrorCode::NotSupported.because(path::shown(&name)));
        }
        let stream = self.stream(caller, inode, &name).await?;
        let request = RemoveXattr { at: Some(node(inode)), name };
        self.mutate(caller, mutation::Op::RemoveXattr(request)).await?;
        if let Some(stream) = stream {
            self.removed_streams.record(stream);
        }
        Ok(())
    }

    async fn mutate(&self, caller: Caller, op: mutation::Op) -> Result<()> {
        let asked = Instant::now();
        let changed = self.cluster.mutate(&caller.cred(&self.options), op).await;
        match &changed {
            // The access control list has changed: the reply has the new mode, and tells whether
            // there is a list.
            Ok(outcome::Result::Attr(attr)) => {
                self.attrs.merge_attrs(*attr, asked);
            }
            _ => self.attrs.note_indirect_change(),
        }
        // Every change updates the inode's ctime, so its old attributes are outdated.
        changed.map(drop)
    }

    /// Whether the set-group-id bit is removed when the caller, who is not a member of the group, sets an
    /// access control list. For kernels that do not tell.
    async fn loses_setgid(&self, caller: Caller, inode: u64) -> Result<bool> {
        if caller.is_root() {
            return Ok(false);
        }
        let attr = self.cluster.stat(&ROOT, node(inode), false).await?;
        Ok(attr.mode & SETGID != 0 && !caller.is_member(attr.gid))
    }

    /// Lets programs use what is left of a file, or of all files if `inode` is the root. Fails if one is still open.
    pub(crate) async fn accept_loss(&self, caller: Caller, inode: u64) -> Result<()> {
        self.rights.require(caller, inode, libc::W_OK).await?;
        match inode == self.device.root() {
            true => self.losses.accept_loss_at_root(caller).await,
            false => self.losses.end_losses(caller, inode).await,
        }
    }

    /// Accepts the loss of a name in a directory, for a caller who could replace it.
    pub(crate) async fn accept_loss_at(&self, caller: Caller, name: Name<'_>) -> Result<()> {
        if !cairn_proto::path::is_plain_name(name.1) {
            return Err(ErrorCode::Invalid
                .because(format!("the value of {ACCEPT_LOSS} is a name in the directory, or empty")));
        }
        let attr = self.cluster.stat(&caller.cred(&self.options), child(name)?, false).await?;
        self.accept_loss(caller, attr.inode).await
    }

    /// Returns the attribute that the caller is about to remove, if it is a stream of a file server.
    async fn stream(&self, caller: Caller, inode: u64, name: &Bytes) -> Result<Option<Stream>> {
        if !is_stream(&self.options, name) {
            return Ok(None);
        }

        let value = self.cluster.get_xattr(&ROOT, node(inode), name.clone()).await?;
        // Copies, because a slice would keep the whole buffer of its message.
        let [name, value] = [name, &value].map(|bytes| Bytes::copy_from_slice(bytes));
        Ok(Some(Stream { thread: caller.pid, inode, name, value }))
    }

    /// Gives the inode at a name the streams back that the caller has just removed from it.
    pub(crate) async fn restore_streams(&self, caller: Caller, name: Name<'_>) -> Result<()> {
        if !self.removed_streams.has_any(caller) {
            return Ok(());
        }

        let inode = self.cluster.stat(&ROOT, child(name)?, false).await?.inode;
        while let Some(Stream { name, value, .. }) = self.removed_streams.take(caller, inode) {
            // Another client may have written the stream anew. And a full cluster must not prevent a deletion.
            if let Err(error) =
                self.setxattr(caller, inode, name, value, libc::XATTR_CREATE, Some(false)).await
            {
                tracing::warn!(%error, inode, "a stream of a deleted file was not kept");
            }
        }
        Ok(())
    }
}

/// Whether the attribute is listed for the caller. Only root sees `trusted` ones, which only root can read,
/// as in local file systems.
fn is_visible(caller: Caller, name: &[u8]) -> bool {
    !name.starts_with(b"trusted.") || caller.is_root()
}

fn name_list<'a>(names: impl Iterator<Item = &'a Bytes>) -> Bytes {
    let mut list = BytesMut::new();
    for name in names {
        list.extend_from_slice(name);
        list.put_u8(0);
    }
    list.freeze()
}

/// Names in `system` have a meaning to a file system, as the lists of NFSv4 do. To store one would pretend to obey it.
fn check_settable(name: &[u8]) -> Result<()> {
    if name == CAPABILITY || (name.starts_with(b"system.") && !name.starts_with(ACL_PREFIX)) {
        return Err(ErrorCode::NotSupported.because(path::shown(name)));
    }
    Ok(())
}

fn xattr_mode(flags: i32) -> Result<XattrMode> {
    match flags {
        0 => Ok(XattrMode::Set),
        libc::XATTR_CREATE => Ok(XattrMode::Create),
        libc::XATTR_REPLACE => Ok(XattrMode::Replace),
        _ => Err(ErrorCode::Invalid.because(format!("attribute flags {flags:#x}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusted_attributes_are_listed_for_root_only() {
        let names = [Bytes::from_static(b"trusted.overlay"), Bytes::from_static(b"user.colour")];
        let listed = |uid| {
            let caller = Caller { uid, gid: uid, pid: 1 };
            name_list(names.iter().filter(|name| is_visible(caller, name)))
        };
        assert_eq!(listed(0), b"trusted.overlay\0user.colour\0".as_slice());
        assert_eq!(listed(1000), b"user.colour\0".as_slice());
    }

    #[test]
    fn attributes_that_would_not_be_obeyed_are_refused() {
        assert_eq!(check_settable(CAPABILITY).unwrap_err().code, ErrorCode::NotSupported);
        assert_eq!(check_settable(b"system.nfs4_acl").unwrap_err().code, ErrorCode::NotSupported);
        assert!(check_settable(b"user.colour").is_ok() && check_settable(ACCESS_LIST).is_ok());
    }

    #[test]
    fn the_flags_say_whether_it_must_be_new() {
        assert_eq!(xattr_mode(0), Ok(XattrMode::Set));
        assert_eq!(xattr_mode(libc::XATTR_CREATE), Ok(XattrMode::Create));
        assert_eq!(xattr_mode(libc::XATTR_REPLACE), Ok(XattrMode::Replace));
        assert_eq!(xattr_mode(3).unwrap_err().code, ErrorCode::Invalid);
    }
}
