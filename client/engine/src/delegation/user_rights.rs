//! What a client with the rights of one user may do locally. Pure.
//!
//! The leader checks that user's permissions when it applies a delegated operation, which is too late to refuse it. So an
//! operation is local only if the owner's permission bits allow it, and it has the same effect as for root. Access control lists
//! and sticky bits do not bind an owner. Nothing is refused here: in any other case, the leader decides.

use cairn_proto::acl::is_list;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{self, Attr, Cred, FileKind, NodeRef, query};
use cairn_proto::inode_rules::{SETGID, SETUID, in_group};
use cairn_proto::limits::DIRECTORY_GID;

use super::effects::{number, place};
use super::local_namespace::LocalNamespace;

const READ: u32 = 0o400;
const WRITE: u32 = 0o200;
const SEARCH: u32 = 0o100;
/// A user's commit clears these bits, and may be applied after later changes. So no delegated file has them.
const SET_ID: u32 = SETUID | SETGID;

/// Gives a new inode the owner and the group that the leader would give it: the caller knows only its local user.
pub(super) fn set_owner(user: &Cred, op: &mut Op) {
    if let Op::Create(fs::CreateFile { uid, gid, .. })
    | Op::Mkdir(fs::Mkdir { uid, gid, .. })
    | Op::Mknod(fs::Mknod { uid, gid, .. })
    | Op::Symlink(fs::Symlink { uid, gid, .. }) = op
    {
        *uid = user.uid;
        if !in_group(user, *gid) && *gid != DIRECTORY_GID {
            *gid = user.gid;
        }
    }
}

/// A user's rights in the delegated directories.
pub(super) struct UserRights<'a> {
    pub(super) user: &'a Cred,
    pub(super) tree: &'a LocalNamespace,
}

impl UserRights<'_> {
    /// Returns a local inode if the user owns it, and has these permissions.
    fn own(&self, inode: u64, wanted: u32) -> Option<Attr> {
        let attr = self.tree.node(inode)?.attr();
        let is_plain = attr.kind() == FileKind::Directory || attr.mode & SET_ID == 0;
        (attr.uid == self.user.uid && attr.mode & wanted == wanted && is_plain).then_some(attr)
    }

    fn may_change_name(&self, at: &Option<NodeRef>) -> bool {
        place(at).is_some_and(|(directory, _)| self.own(directory, WRITE | SEARCH).is_some())
    }

    /// Returns the operation to apply locally, after [`set_owner`]; `None`: the leader has to decide.
    pub(super) fn local_form(&self, op: &Op) -> Option<Op> {
        let may_create = |at, gid| gid != DIRECTORY_GID && self.may_change_name(at);
        let is_allowed = match op {
            Op::Create(ask) => may_create(&ask.at, ask.gid) && ask.mode & SET_ID == 0,
            Op::Mknod(ask) => {
                may_create(&ask.at, ask.gid)
                    && ask.mode & SET_ID == 0
                    && matches!(ask.kind(), FileKind::File | FileKind::Fifo | FileKind::Socket)
            }
            Op::Mkdir(fs::Mkdir { at, gid, .. }) | Op::Symlink(fs::Symlink { at, gid, .. }) => {
                may_create(at, *gid)
            }
            Op::Unlink(fs::Unlink { at, .. })
            | Op::Rmdir(fs::Rmdir { at, .. })
            | Op::Link(fs::Link { at, .. }) => self.may_change_name(at),
            Op::Rename(ask) => {
                let (from, to) = place(&ask.from).zip(place(&ask.to))?;
                let moved = self.tree.child(from.0, &from.1).ok();
                let reparented = moved.filter(|&moved| from.0 != to.0 && self.tree.is_directory(moved));
                self.may_change_name(&ask.from)
                    && self.may_change_name(&ask.to)
                    && reparented.is_none_or(|directory| self.own(directory, WRITE).is_some())
            }
            Op::SetAttr(ask) => return self.local_attributes(ask).map(Op::SetAttr),
            Op::SetXattr(fs::SetXattr { at, name, .. }) | Op::RemoveXattr(fs::RemoveXattr { at, name }) => {
                let attr = self.own(number(at)?, if name.starts_with(b"user.") { WRITE } else { 0 })?;
                let loses_setgid = is_list(name) && attr.mode & SETGID != 0 && !in_group(self.user, attr.gid);
                !loses_setgid && !name.starts_with(b"trusted.")
            }
            Op::Open(_) | Op::Close(_) => true,
            _ => false,
        };
        is_allowed.then(|| op.clone())
    }

    fn local_attributes(&self, ask: &fs::SetAttr) -> Option<fs::SetAttr> {
        let attr = self.own(number(&ask.at)?, if ask.size.is_some() { WRITE } else { 0 })?;
        let is_allowed = ask.uid.is_none_or(|uid| uid == attr.uid)
            && ask.gid.is_none_or(|gid| gid == attr.gid && in_group(self.user, gid))
            && (attr.kind() == FileKind::Directory || ask.mode.is_none_or(|mode| mode & SET_ID == 0));
        // No group is sent: the certificate may be replaced by one with other groups before the operation is applied.
        is_allowed.then(|| fs::SetAttr { gid: None, ..ask.clone() })
    }

    /// Returns whether the user gets root's answer to a query about `at`.
    pub(super) fn may_answer(&self, op: &query::Op, at: &NodeRef) -> bool {
        let wanted = match op {
            query::Op::Access(ask) => (ask.mask & 0o7) << 6,
            query::Op::List(_) => READ | SEARCH,
            query::Op::GetXattr(ask) if ask.name.starts_with(b"user.") => READ,
            _ => 0,
        };
        if at.path.is_empty() {
            return self.own(at.inode, wanted).is_some();
        }
        // The directory above a delegation is not known here: the caller has the leader check it.
        wanted == 0 && (!self.tree.is_directory(at.inode) || self.own(at.inode, SEARCH).is_some())
    }
}
