//! Names: creating, moving and removing them.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_engine::write_back::Call;
use cairn_proto::fs::{Link, Mkdir, Mknod, Rename, RenameMode, Symlink};
use cairn_proto::{ErrorCode, Result};

use crate::callers::credentials::ROOT;
use crate::device::Node;
use crate::device::attr::kind_of_mode;
use crate::device::reply::Entry;
use crate::device::request::{Caller, NewMode};
use crate::kernel_cache::dentries::Name;
use crate::kernel_cache::last_paths::LastPaths;
use crate::kernel_cache::node_refs::{child, node};
use crate::kernel_cache::{Event, KernelCache, KnownAttrs, Replies};
use crate::locks::table::Locks;
use crate::losses::Losses;
use crate::operations::ganesha::GaneshaModes;
use crate::operations::space::free_space;
use crate::operations::xattrs::Xattrs;
use crate::operations::{Parts, remover};
use crate::options::MountOptions;

/// Creates, moves and removes names.
pub(crate) struct Names {
    pub(super) cluster: Cluster,
    options: Arc<MountOptions>,
    pub(super) cache: Arc<KernelCache>,
    last_paths: Arc<LastPaths>,
    attrs: Arc<KnownAttrs>,
    replies: Arc<Replies>,
    losses: Arc<Losses>,
    pub(super) locks: Arc<Locks>,
    xattrs: Arc<Xattrs>,
    ganesha: Arc<GaneshaModes>,
}

impl Names {
    pub(super) fn new(parts: &Parts, xattrs: &Arc<Xattrs>, ganesha: &Arc<GaneshaModes>) -> Names {
        Names {
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            cache: parts.cache.clone(),
            last_paths: parts.last_paths.clone(),
            attrs: parts.attrs.clone(),
            replies: parts.replies.clone(),
            losses: parts.losses.clone(),
            locks: parts.locks.clone(),
            xattrs: xattrs.clone(),
            ganesha: ganesha.clone(),
        }
    }

    /// Returns the target of a symbolic link.
    pub(crate) async fn readlink(&self, inode: u64) -> Result<Bytes> {
        let target = self.cluster.read_link(&ROOT, node(inode)).await;
        // A rename that had replaced the link may be lost.
        self.losses.check_scope(inode, |_| true).and(target)
    }

    /// Makes a directory.
    pub(crate) async fn mkdir(&self, caller: Caller, name: Name<'_>, mode: NewMode) -> Result<Entry> {
        let mode = self.ganesha.mode_of_new(caller, name.0.inode(), mode).await?;
        let request = Mkdir {
            at: Some(child(name)?),
            mode: mode.bits & 0o7777,
            uid: caller.uid,
            gid: caller.gid,
            umask: mode.umask,
            ..Mkdir::default()
        };
        let attr = self.cluster.mkdir(&caller.cred(&self.options), request).await?;
        Ok(self.replies.created_entry(caller, name, &attr))
    }

    /// Makes a regular file without opening it, a pipe, a socket or a device.
    pub(crate) async fn mknod(
        &self,
        caller: Caller,
        name: Name<'_>,
        mode: NewMode,
        rdev: u32,
    ) -> Result<Entry> {
        let kind = kind_of_mode(mode.bits)
            .ok_or_else(|| ErrorCode::Invalid.because(format!("mode {:o}", mode.bits)))?;
        let mode = self.ganesha.mode_of_new(caller, name.0.inode(), mode).await?;
        let request = Mknod {
            at: Some(child(name)?),
            kind: kind.into(),
            mode: mode.bits & 0o7777,
            uid: caller.uid,
            gid: caller.gid,
            rdev,
            umask: mode.umask,
        };
        let attr = self.cluster.mknod(&caller.cred(&self.options), request).await?;
        Ok(self.replies.created_entry(caller, name, &attr))
    }

    /// Makes a symbolic link.
    pub(crate) async fn symlink(&self, caller: Caller, name: Name<'_>, target: Bytes) -> Result<Entry> {
        let request = Symlink { at: Some(child(name)?), target, uid: caller.uid, gid: caller.gid };
        let attr = self.cluster.symlink(&caller.cred(&self.options), request).await?;
        Ok(self.replies.created_entry(caller, name, &attr))
    }

    /// Gives an inode another name.
    pub(crate) async fn link(&self, caller: Caller, file: Node, name: Name<'_>) -> Result<Entry> {
        self.losses.check_loss(file.inode(), Call::Publish).await?;
        let request = Link { from: Some(node(file.inode())), at: Some(child(name)?) };
        let attr = self.cluster.link(&caller.cred(&self.options), request).await?;
        self.attrs.note_indirect_change();
        let attr = self.attrs.merge_attrs(attr, Instant::now());
        Ok(Entry {
            attr_ttl: self.replies.ttl_of_changed(&attr),
            ..self.replies.entry(name, file, &attr, caller.pid)
        })
    }

    /// Moves a name: over another one, only to a free one, or in exchange.
    pub(crate) async fn rename(
        &self,
        caller: Caller,
        from: Name<'_>,
        to: Name<'_>,
        flags: u32,
    ) -> Result<()> {
        for substitute in [from, to].into_iter().filter_map(|name| self.cache.directories.note_rename(name)) {
            // Lookups give the first node again.
            self.cache.tell(substitute.inode(), Event::Forgotten(substitute, u64::MAX));
        }

        let mode = rename_mode(flags)?;
        self.losses.check_publishable(child(from)?).await?;
        if mode == RenameMode::Exchange {
            self.losses.check_publishable(child(to)?).await?;
        }
        let request = Rename { from: Some(child(from)?), to: Some(child(to)?), mode: mode.into() };
        let lost = self.losses.lost_inode_at(child(to)?).await;
        let (cred, at) = (caller.cred(&self.options), child(to)?);
        let renamed =
            self.cluster.despite_drafts(&cred, &at, || self.cluster.rename(&cred, request.clone())).await;
        self.attrs.note_indirect_change();
        match mode {
            _ if renamed.is_err() => {}
            RenameMode::Exchange => {
                self.cache.dentries.exchanged(from, to);
                self.cache.directories.exchanged(from, to);
            }
            _ => {
                if let Some(inode) = self.cache.dentries.inode_at(from) {
                    self.last_paths.record(inode, to.0.inode(), to.1);
                }
                self.cache.dentries.moved(from, Some(to));
                self.cache.directories.moved(from, to);
                self.losses.end_loss_if_removed(lost).await;
                free_space(&self.cluster).await;
            }
        }
        renamed
    }

    /// Removes a name of anything but a directory.
    pub(crate) async fn unlink(&self, caller: Caller, name: Name<'_>) -> Result<()> {
        self.xattrs.restore_streams(caller, name).await?;
        let lost = self.losses.lost_inode_at(child(name)?).await;
        let (cred, at) = (caller.cred(&self.options), child(name)?);
        let remover = remover::of(caller, &self.options);
        let removed = match self.ends_transaction(caller, name).await {
            true => self.cluster.unlink_journal(&cred, at, remover).await,
            false => self.cluster.unlink_for(&cred, at, remover).await,
        };
        self.attrs.note_indirect_change();
        if removed.is_ok() {
            self.cache.dentries.moved(name, None);
            self.losses.end_loss_if_removed(lost).await;
            free_space(&self.cluster).await;
        }
        removed
    }

    /// Removes an empty directory.
    pub(crate) async fn rmdir(&self, caller: Caller, name: Name<'_>) -> Result<()> {
        self.xattrs.restore_streams(caller, name).await?;
        let lost = self.losses.lost_inode_at(child(name)?).await;
        let (cred, at) = (caller.cred(&self.options), child(name)?);
        let remover = remover::of(caller, &self.options);
        let rmdir = || self.cluster.rmdir_for(&cred, at.clone(), remover);
        let removed = self.cluster.despite_drafts(&cred, &at, rmdir).await;
        self.attrs.note_indirect_change();
        self.losses.end_loss_if_removed(lost).await;
        if removed.is_ok() {
            self.cache.dentries.moved(name, None);
            self.cache.directories.displace(name, None);
        }
        removed
    }
}

fn rename_mode(flags: u32) -> Result<RenameMode> {
    match flags {
        0 => Ok(RenameMode::Replace),
        libc::RENAME_NOREPLACE => Ok(RenameMode::NoReplace),
        libc::RENAME_EXCHANGE => Ok(RenameMode::Exchange),
        _ => Err(ErrorCode::Invalid.because(format!("rename flags {flags:#x}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renames_are_of_three_kinds() {
        assert_eq!(rename_mode(0), Ok(RenameMode::Replace));
        assert_eq!(rename_mode(libc::RENAME_NOREPLACE), Ok(RenameMode::NoReplace));
        assert_eq!(rename_mode(libc::RENAME_EXCHANGE), Ok(RenameMode::Exchange));
        for flags in [libc::RENAME_WHITEOUT, u32::MAX] {
            assert_eq!(rename_mode(flags).unwrap_err().code, ErrorCode::Invalid);
        }
    }
}
