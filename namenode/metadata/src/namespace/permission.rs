//! POSIX permission checks. Uid 0 passes them all.

use cairn_proto::acl::Acl;
use cairn_proto::fs::{Cred, FileKind};
pub(crate) use cairn_proto::inode_rules::{SETGID, SETUID, STICKY};
use cairn_proto::inode_rules::{StickyRule, in_group};
use cairn_proto::store::Inode;
use cairn_proto::{ErrorCode, Result, path};

/// Read permission.
pub(crate) const READ: u32 = 4;
/// Write permission.
pub(crate) const WRITE: u32 = 2;
/// Search permission of a directory.
pub(crate) const SEARCH: u32 = 1;

/// Returns the rule on whose entries users may remove from a directory.
pub(crate) fn sticky_rule(directory: &Inode) -> StickyRule {
    StickyRule { mode: directory.mode, uid: directory.uid }
}

/// Returns an error unless `cred` has all permissions in `wanted`.
pub(crate) fn require(cred: &Cred, inode: &Inode, wanted: u32, what: &str) -> Result<()> {
    if permits(cred, inode, wanted) { Ok(()) } else { Err(ErrorCode::PermissionDenied.because(what)) }
}

/// As [`require`], with a name or a path for the error.
pub(crate) fn require_at(cred: &Cred, inode: &Inode, wanted: u32, name: &[u8]) -> Result<()> {
    if permits(cred, inode, wanted) {
        Ok(())
    } else {
        Err(ErrorCode::PermissionDenied.because(path::shown(name)))
    }
}

/// Returns an error unless inode `id` is a regular file whose content `cred` may use as `wanted`. Its owner
/// always may: the file may have been opened before its mode was changed.
pub(crate) fn require_content(cred: &Cred, id: u64, inode: &Inode, wanted: u32) -> Result<()> {
    match inode.kind() {
        FileKind::File => {}
        FileKind::Directory => return Err(ErrorCode::IsDirectory.because(format!("inode {id}"))),
        _ => return Err(ErrorCode::Invalid.because(format!("inode {id} is not a regular file"))),
    }
    if cred.uid == inode.uid { Ok(()) } else { require(cred, inode, wanted, &format!("inode {id}")) }
}

/// Whether `cred` has all permissions in `wanted` on `inode`.
pub(crate) fn permits(cred: &Cred, inode: &Inode, wanted: u32) -> bool {
    if cred.uid == 0 {
        return true;
    }
    if cred.uid != inode.uid && !inode.access_acl.is_empty() {
        // A damaged list grants nothing; the state checker reports it.
        let acl = Acl::decode(&inode.access_acl).ok().flatten();
        return acl.is_some_and(|acl| acl.permits(cred, (inode.uid, inode.gid), wanted));
    }
    let granted = if cred.uid == inode.uid {
        inode.mode >> 6
    } else if in_group(cred, inode.gid) {
        inode.mode >> 3
    } else {
        inode.mode
    };
    granted & wanted == wanted
}

/// Returns an error unless `cred` is the owner or root.
pub(crate) fn require_owner(cred: &Cred, inode: &Inode) -> Result<()> {
    if cred.uid == 0 || cred.uid == inode.uid {
        return Ok(());
    }
    Err(ErrorCode::NotPermitted.because("only the owner may do this"))
}

/// Returns an error unless `cred` may add names to `directory`.
pub(crate) fn require_add(cred: &Cred, directory: &Inode) -> Result<()> {
    require(cred, directory, WRITE | SEARCH, "no write permission in the directory")
}

/// Returns an error unless `cred` may remove the name of `victim` from `directory`.
pub(crate) fn require_remove(cred: &Cred, directory: &Inode, victim: &Inode) -> Result<()> {
    require_add(cred, directory)?;
    if sticky_rule(directory).forbids(cred, victim.uid) {
        return Err(ErrorCode::NotPermitted.because("the directory is sticky"));
    }
    Ok(())
}
