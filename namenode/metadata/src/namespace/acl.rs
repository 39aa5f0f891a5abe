//! Access control lists: setting and removing them, and keeping the mode consistent with them.

use cairn_proto::ErrorCode;
use cairn_proto::acl::{ACCESS, Acl, DEFAULT};
use cairn_proto::fs::{Cred, FileKind, SetXattr, outcome};
use cairn_proto::inode_rules::{SETGID, is_outsider, mode_with_acl, stored_access_acl};
use cairn_proto::store::Inode;

use crate::error::ApplyResult;
use crate::records::{self, InodeRef};
use crate::txn::batch::Batch;

/// Kind of access control list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum List {
    /// Permissions on the inode.
    Access,
    /// List that a directory's new entries inherit.
    Default,
}

impl List {
    /// Both kinds.
    pub(crate) const ALL: [List; 2] = [List::Access, List::Default];

    /// Returns the kind of list that Linux keeps under this extended attribute.
    pub(crate) fn named(name: &[u8]) -> Option<List> {
        List::ALL.into_iter().find(|list| list.name() == name)
    }

    /// Returns the name of its extended attribute.
    pub(crate) fn name(self) -> &'static [u8] {
        match self {
            List::Access => ACCESS,
            List::Default => DEFAULT,
        }
    }

    /// Returns an inode's list, encoded, if it has one.
    pub(crate) fn of(self, inode: &Inode) -> Option<Vec<u8>> {
        let list = match self {
            List::Access => &inode.access_acl,
            List::Default => &inode.default_acl,
        };
        (!list.is_empty()).then(|| list.to_vec())
    }
}

/// Sets a list, for the owner. Unlike other attributes, it is set whether it exists or not, and the outcome
/// has the inode's attributes, because the mode changes with the list.
pub(crate) fn set(
    batch: &mut Batch,
    cred: &Cred,
    mut found: InodeRef,
    list: List,
    request: &SetXattr,
) -> ApplyResult<outcome::Result> {
    let Some(acl) = Acl::decode(&request.value)? else { return remove(batch, found, list) };
    let inode = &mut found.inode;
    match (list, inode.kind()) {
        (_, FileKind::Symlink) => return Err(ErrorCode::NotSupported.because("a symbolic link").into()),
        (List::Default, FileKind::Directory) => inode.default_acl = acl.encode().into(),
        (List::Default, _) => {
            return Err(ErrorCode::PermissionDenied.because("only directories hand a list down").into());
        }
        (List::Access, _) => {
            if request.drop_setgid || is_outsider(cred, inode.gid) {
                inode.mode &= !SETGID;
            }
            inode.mode = mode_with_acl(inode.mode, &acl);
            inode.access_acl = stored_access_acl(&acl);
        }
    }
    Ok(changed(batch, found))
}

/// Removes a list; the mode stays. Removing a missing list is no error.
pub(crate) fn remove(batch: &mut Batch, mut found: InodeRef, list: List) -> ApplyResult<outcome::Result> {
    if list.of(&found.inode).is_some() {
        match list {
            List::Access => found.inode.access_acl.clear(),
            List::Default => found.inode.default_acl.clear(),
        }
        return Ok(changed(batch, found));
    }
    Ok(outcome::Result::Attr(records::attr(found.id, &found.inode)))
}

fn changed(batch: &mut Batch, mut found: InodeRef) -> outcome::Result {
    batch.touch(&mut found.inode);
    batch.set_inode(found.id, &found.inode);
    outcome::Result::Attr(records::attr(found.id, &found.inode))
}

/// Returns what is wrong with the lists of an inode, for the state checker.
pub(crate) fn find_problem(inode: &Inode) -> Option<&'static str> {
    if inode.kind() != FileKind::Directory && !inode.default_acl.is_empty() {
        return Some("has a default access control list and is no directory");
    }
    if !inode.default_acl.is_empty() && !matches!(Acl::decode(&inode.default_acl), Ok(Some(_))) {
        return Some("has a default access control list that is not valid");
    }
    if inode.access_acl.is_empty() {
        return None;
    }
    match Acl::decode(&inode.access_acl) {
        _ if inode.kind() == FileKind::Symlink => Some("is a symbolic link with an access control list"),
        Ok(Some(acl)) if acl.is_minimal() => Some("has an access control list that only repeats its mode"),
        Ok(Some(acl)) if acl.mode_bits() != inode.mode & 0o777 => {
            Some("has an access control list that disagrees with its mode")
        }
        Ok(Some(_)) => None,
        _ => Some("has an access control list that is not valid"),
    }
}
