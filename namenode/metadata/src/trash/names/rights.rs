//! Who may see a removed name, and where it may come back.
//!
//! The directories above it may be gone or changed, so its record has their rights: those of its parent, and of its
//! *guards*, the directories that did not admit everybody.

use cairn_proto::fs::Cred;
use cairn_proto::store::{Inode, InodeRights, RemovedName};

use crate::namespace::permission::{READ, SEARCH, WRITE, permits, require_remove, sticky_rule};

/// The bits with which the group and the others list and search a directory.
const PUBLIC: u32 = 0o055;

/// Returns the rights of an inode that has `depth` names in its path.
pub(super) fn of(inode: &Inode, depth: usize) -> InodeRights {
    let Inode { uid, gid, mode, .. } = *inode;
    InodeRights { uid, gid, mode, access_acl: inode.access_acl.clone(), depth: depth as u32 }
}

/// Adds the next directory of a path to its guards, if it is one.
pub(super) fn add_guard(guards: &mut Vec<InodeRights>, directory: &Inode, depth: usize) {
    if directory.mode & PUBLIC == PUBLIC && directory.access_acl.is_empty() {
        return;
    }
    let new = of(directory, depth);
    guards.retain(|old| {
        (old.uid, old.gid, old.mode, &old.access_acl) != (new.uid, new.gid, new.mode, &new.access_acl)
    });
    guards.push(new);
}

fn as_inode(rights: &InodeRights) -> Inode {
    let InodeRights { uid, gid, mode, .. } = *rights;
    Inode { uid, gid, mode, access_acl: rights.access_acl.clone(), ..Inode::default() }
}

/// Whether a user who knows the first `known` names of the path could have found the name and removed it. Such a user
/// could have moved it anywhere, and gains nothing by a restore.
pub(in crate::trash) fn could_remove(cred: &Cred, record: &RemovedName, known: usize) -> bool {
    let passes = |guard: &InodeRights| {
        let knows_name = cred.uid == record.uid || (guard.depth as usize) < known;
        permits(cred, &as_inode(guard), if knows_name { SEARCH } else { READ | SEARCH })
    };
    let victim = Inode { uid: record.uid, ..Inode::default() };
    record.guards.iter().all(passes)
        && record
            .parent
            .as_ref()
            .is_some_and(|parent| require_remove(cred, &as_inode(parent), &victim).is_ok())
}

/// Whether a user could have found and removed all entries of a directory, whoever owns them.
pub(super) fn could_empty(cred: &Cred, directory: &Inode) -> bool {
    permits(cred, directory, READ | WRITE | SEARCH) && !sticky_rule(directory).restricts(cred)
}

/// Whether a present guard admits only the restoring user, or only those whom a former one has admitted.
pub(super) fn replaces(cred: &Cred, present: &InodeRights, former: &InodeRights) -> bool {
    if present.mode & PUBLIC == 0 {
        return [0, cred.uid, former.uid].contains(&present.uid);
    }
    (present.uid, present.gid, &present.access_acl) == (former.uid, former.gid, &former.access_acl)
        && present.mode & !former.mode & PUBLIC == 0
}
