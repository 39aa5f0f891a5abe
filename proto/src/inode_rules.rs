//! What a new inode inherits, and how its mode, times, lists and extended attributes change. Pure.
//!
//! The state machine applies these rules, and a client predicts its results with them in a delegated directory. A change here
//! changes what a stored log means, so it needs a feature level. The callers check permissions.

use bytes::Bytes;

use crate::acl::Acl;
use crate::fs::{Cred, FileKind, SetAttr, SetXattr, XattrMode};
use crate::limits::MAX_NAME;
use crate::{Error, ErrorCode, Result, path};

/// The set-user-id bit.
pub const SETUID: u32 = 0o4000;
/// The set-group-id bit.
pub const SETGID: u32 = 0o2000;
/// The sticky bit; see [`StickyRule`].
pub const STICKY: u32 = 0o1000;
const GROUP_EXECUTE: u32 = 0o010;
/// The nine permission bits of a mode.
const PERMISSIONS: u32 = 0o777;
/// All bits of a mode.
const MODE_BITS: u32 = 0o7777;

/// Whether `gid` is one of the user's groups.
pub fn in_group(cred: &Cred, gid: u32) -> bool {
    cred.gid == gid || cred.groups.contains(&gid)
}

/// Whether the user is neither root nor in the group, and so may not make a program run with it.
pub fn is_outsider(cred: &Cred, gid: u32) -> bool {
    cred.uid != 0 && !in_group(cred, gid)
}

/// In a directory with the sticky bit, only root, its owner and an entry's owner may remove or rename that entry.
#[derive(Debug, Clone, Copy)]
pub struct StickyRule {
    /// The directory's mode.
    pub mode: u32,
    /// The directory's owner.
    pub uid: u32,
}

impl StickyRule {
    /// Whether the user may remove only its own entries.
    pub fn restricts(self, cred: &Cred) -> bool {
        self.mode & STICKY != 0 && cred.uid != 0 && cred.uid != self.uid
    }

    /// Whether the user may not remove an entry of `entry_uid`.
    pub fn forbids(self, cred: &Cred, entry_uid: u32) -> bool {
        self.restricts(cred) && cred.uid != entry_uid
    }
}

/// What a directory hands down to its new entries.
#[derive(Debug, Clone, Copy)]
pub struct Parent<'a> {
    /// Its mode.
    pub mode: u32,
    /// Its group.
    pub gid: u32,
    /// Its encoded default list; empty: none.
    pub default_acl: &'a Bytes,
}

/// What the creator of an inode asks for.
#[derive(Debug, Clone, Copy)]
pub struct NewInode {
    /// Its kind.
    pub kind: FileKind,
    /// The mode before the umask.
    pub mode: u32,
    /// The group, unless the directory passes its own on.
    pub gid: u32,
    /// The bits that the mode loses, unless the directory has a default list.
    pub umask: u32,
}

/// What a new inode gets.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Inherited {
    /// Its mode.
    pub mode: u32,
    /// Its group.
    pub gid: u32,
    /// Its encoded access list; empty: none.
    pub access_acl: Bytes,
    /// Its encoded default list; empty: none.
    pub default_acl: Bytes,
}

/// Returns the mode, the group and the lists of an inode that `cred` creates in `parent`.
pub fn inherit(cred: &Cred, parent: Parent<'_>, new: NewInode) -> Inherited {
    let mut made = Inherited { mode: new.mode & MODE_BITS, gid: new.gid, ..Inherited::default() };

    // A set-group-id directory passes its group on, but an outsider cannot create a program that runs with it.
    if parent.mode & SETGID != 0 {
        made.gid = parent.gid;
        let runs_as_group = made.mode & (SETGID | GROUP_EXECUTE) == SETGID | GROUP_EXECUTE;
        if new.kind == FileKind::Directory {
            made.mode |= SETGID;
        } else if runs_as_group && is_outsider(cred, parent.gid) {
            made.mode &= !SETGID;
        }
    }

    // The permissions of a symbolic link are never checked.
    if new.kind == FileKind::Symlink {
        return made;
    }

    // A default list takes the place of the umask.
    let Ok(Some(mut acl)) = Acl::decode(parent.default_acl) else {
        made.mode &= !(new.umask & PERMISSIONS);
        return made;
    };
    acl.restrict(made.mode);
    made.mode = mode_with_acl(made.mode, &acl);
    made.access_acl = stored_access_acl(&acl);

    // Only directories hand a list down.
    if new.kind == FileKind::Directory {
        made.default_acl = parent.default_acl.clone();
    }
    made
}

/// Returns the mode of an inode after a change of its owner or group.
pub fn mode_after_chown(kind: FileKind, mode: u32) -> u32 {
    if kind == FileKind::Directory {
        return mode;
    }

    // Without group execute, set-group-id means mandatory locking, which a change of owner leaves alone.
    let cleared = if mode & GROUP_EXECUTE != 0 { SETUID | SETGID } else { SETUID };
    mode & !cleared
}

/// Returns the access time that a request sets, if any.
pub fn new_atime(request: &SetAttr, now_ns: i64) -> Option<i64> {
    request.atime_ns.or(request.atime_now.then_some(now_ns))
}

/// Returns the modification time that a request sets, if any.
pub fn new_mtime(request: &SetAttr, now_ns: i64) -> Option<i64> {
    request.mtime_ns.or(request.mtime_now.then_some(now_ns))
}

/// Returns the mode of an inode after it got this access list.
pub fn mode_with_acl(mode: u32, acl: &Acl) -> u32 {
    mode & !PERMISSIONS | acl.mode_bits()
}

/// Returns an access list as an inode stores it: empty, if the mode expresses all of it.
pub fn stored_access_acl(acl: &Acl) -> Bytes {
    if acl.is_minimal() { Bytes::new() } else { acl.encode().into() }
}

/// Returns the stored access list of an inode after a change of its mode; `None`: it has no valid list.
pub fn acl_after_chmod(stored: &[u8], mode: u32) -> Option<Bytes> {
    let mut acl = Acl::decode(stored).ok()??;
    acl.follow_mode(mode);
    Some(acl.encode().into())
}

/// Checks the name of an extended attribute: a namespace, a dot, and something after it.
pub fn check_xattr_name(name: &[u8]) -> Result<()> {
    if name.len() > MAX_NAME {
        return Err(ErrorCode::NameTooLong.because(path::shown(name)));
    }

    let spaces = [&b"user."[..], b"trusted.", b"security.", b"system."];
    if name.contains(&0) || !spaces.iter().any(|space| name.starts_with(space) && name.len() > space.len()) {
        let detail = format!("{}: names are user.*, trusted.*, security.* or system.*", path::shown(name));
        return Err(ErrorCode::NotSupported.because(detail));
    }
    Ok(())
}

/// Whether an inode of this kind can have the attribute. User attributes exist only on files and directories, as on Linux.
pub fn can_have_xattr(kind: FileKind, name: &[u8]) -> bool {
    !name.starts_with(b"user.") || matches!(kind, FileKind::File | FileKind::Directory)
}

/// Refuses a request to create an attribute that has a value, or to replace one that has none.
pub fn check_xattr_mode(request: &SetXattr, old_value: Option<&[u8]>) -> Result<()> {
    match request.mode() {
        XattrMode::Create if old_value.is_some() => {
            Err(ErrorCode::Exists.because(path::shown(&request.name)))
        }
        XattrMode::Replace if old_value.is_none() => Err(no_attribute(&request.name)),
        _ => Ok(()),
    }
}

/// Returns the error for an extended attribute that does not exist.
pub fn no_attribute(name: &[u8]) -> Error {
    ErrorCode::NoAttribute.because(path::shown(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a list: tag, permissions and id of each entry.
    fn encoded(entries: &[(u16, u16, u32)]) -> Vec<u8> {
        let mut bytes = 2u32.to_le_bytes().to_vec();
        for (tag, permissions, id) in entries {
            bytes.extend(tag.to_le_bytes());
            bytes.extend(permissions.to_le_bytes());
            bytes.extend(id.to_le_bytes());
        }
        bytes
    }

    fn usual() -> Vec<u8> {
        let nobody = u32::MAX;
        encoded(&[
            (1, 6, nobody),
            (2, 6, 7),
            (4, 4, nobody),
            (8, 6, 50),
            (0x10, 4, nobody),
            (0x20, 0, nobody),
        ])
    }

    /// Returns what root's new inode inherits from a directory with this default list.
    fn created(default_acl: &[u8], kind: FileKind, mode: u32, umask: u32) -> Inherited {
        let parent = Parent { mode: 0, gid: 0, default_acl: &Bytes::copy_from_slice(default_acl) };
        inherit(&Cred::root(), parent, NewInode { kind, mode, gid: 0, umask })
    }

    #[test]
    fn a_sticky_directory_lets_only_root_and_the_two_owners_remove_an_entry() {
        let forbidden = |mode| {
            let rule = StickyRule { mode, uid: 1 };
            [0, 1, 2, 3].map(|uid| rule.forbids(&Cred { uid, ..Cred::default() }, 2))
        };
        assert_eq!(forbidden(0o1777), [false, false, false, true]);
        assert_eq!(forbidden(0o777), [false; 4]);
    }

    #[test]
    fn a_default_list_takes_the_place_of_the_umask() {
        let usual = usual();
        let file = created(&usual, FileKind::File, 0o666, 0o077);
        assert_eq!((file.mode, file.default_acl.is_empty()), (0o640, true));
        let narrow = created(&usual, FileKind::File, 0o4600, 0);
        assert_eq!(narrow.mode, 0o4600);
        assert_eq!(
            Acl::decode(&narrow.access_acl).unwrap().unwrap().mode_bits(),
            0o600,
            "the mask lets nobody in"
        );
        let directory = created(&usual, FileKind::Directory, 0o777, 0o022);
        assert_eq!((directory.mode, &directory.default_acl[..]), (0o640, &usual[..]));
        assert_eq!(created(&usual, FileKind::Symlink, 0o777, 0o077).mode, 0o777);
        let plain = created(&[], FileKind::File, 0o4666, 0o027);
        assert_eq!(plain, Inherited { mode: 0o4640, ..Inherited::default() });
    }

    #[test]
    fn a_default_list_that_a_mode_can_express_becomes_a_mode() {
        let base = encoded(&[(1, 7, u32::MAX), (4, 5, u32::MAX), (0x20, 0, u32::MAX)]);
        let made = created(&base, FileKind::File, 0o666, 0o077);
        assert_eq!((made.mode, made.access_acl.is_empty()), (0o640, true));
    }
}
