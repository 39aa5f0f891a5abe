//! What a new inode gets from its directory: the group, access control lists, and the quota.

use bytes::Bytes;
use cairn_proto::fs::{Attr, Cred};
use cairn_proto::inode_rules::{self, NewInode, Parent, SETGID};

use super::LocalNamespace;
use crate::connection::channel::Owners;

/// The encoded access control lists of an inode; empty: it has no such list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lists {
    pub(crate) access: Bytes,
    pub(crate) default: Bytes,
}

impl Lists {
    pub(super) fn bytes(&self) -> usize {
        self.access.len() + self.default.len()
    }
}

impl LocalNamespace {
    /// Returns the owners that a new inode would have in a directory.
    pub(crate) fn owners_of_new(&self, directory: u64, new: &Attr) -> Owners {
        let above = self.node(directory).map(|node| node.attr()).filter(|above| above.mode & SETGID != 0);
        Owners { uid: new.uid, gid: above.map_or(new.gid, |above| above.gid) }
    }

    /// Gives the attributes of a new inode their group and mode, and returns its lists. A default list replaces the umask.
    pub(super) fn inherit(&self, directory: u64, new: &mut Attr, umask: u32) -> Lists {
        let above = self.node(directory).map(|node| node.attr()).unwrap_or_default();
        let parent = Parent { mode: above.mode, gid: above.gid, default_acl: &self.default_list(directory) };

        // An operation is local only if it has the same effect as for root.
        let asked = NewInode { kind: new.kind(), mode: new.mode, gid: new.gid, umask };
        let inherited = inode_rules::inherit(&Cred::root(), parent, asked);

        let lists = Lists { access: inherited.access_acl, default: inherited.default_acl };
        new.mode = inherited.mode;
        new.gid = inherited.gid;
        new.acl = lists.bytes() > 0;
        lists
    }

    /// Records the nearest quota and the lists of a directory that was just delegated.
    pub(crate) fn set_inherited(&mut self, inode: u64, quota: Option<u64>, lists: Lists) {
        if let Some(directory) = self.nodes.get_mut(&inode).and_then(|node| node.directory.as_mut()) {
            directory.quota = quota;
        }
        if lists.bytes() > 0 {
            self.update_xattrs(inode, |xattrs| xattrs.lists = lists);
        }
    }

    /// Returns the nearest directory with a quota above a local inode.
    pub(crate) fn quota_of(&self, inode: u64) -> Option<u64> {
        let directory =
            self.directory_of(inode).and_then(|directory| self.node(directory)?.directory.as_ref());
        directory?.quota
    }

    /// Returns whether this is the nearest quota of any directory.
    pub(crate) fn has_directory_below(&self, quota: u64) -> bool {
        self.directories().any(|(_, directory)| directory.quota == Some(quota))
    }
}
