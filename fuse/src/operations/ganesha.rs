//! The option `ganesha`: adaptations to NFS-Ganesha.
//!
//! # Modes
//!
//! Ganesha opens files as root, and checks its users against the mode alone. The group bits of a file with an access
//! control list are its mask, and no bit shows an entry that denies, so it would permit more than the list does. Hence
//! `stat` shows for the group and for the others only what the list gives to everybody who may be among them. The kernel
//! caches no attributes of these files ([`crate::kernel_cache`]), so each `stat` comes here.
//!
//! # Listings
//!
//! Ganesha looks up each name that it lists, and fails the listing with the error of a lookup. The client's C library takes
//! `ENOENT` for the end of the directory, so one concurrent removal would silently hide the other entries. Hence that
//! lookup fails with `EAGAIN`, for which the client repeats its request.

use bytes::Bytes;
use cairn_proto::acl::{ACCESS, Acl, Tag};
use cairn_proto::{ErrorCode, Result};

use crate::credentials::Caller;
use crate::device::reply::Stat;
use crate::mount_state::MountState;

impl MountState {
    /// Returns `stat` with a mode that permits no more than the inode's access control list.
    pub(crate) async fn with_acl_in_mode(&self, caller: Caller, inode: u64, stat: Stat) -> Result<Stat> {
        let list = match self.getxattr(caller, inode, Bytes::from_static(ACCESS)).await {
            Err(error) if error.code == ErrorCode::NoAttribute => None,
            value => Acl::decode(&value?)?,
        };
        let mode = list.map_or(stat.mode, |list| narrowed(stat.mode, stat.uid, list.entries()));
        Ok(Stat { mode, ..stat })
    }

    /// Whether the calling thread has the directory open, with this name on the current page.
    pub(crate) async fn is_listing(&self, caller: Caller, directory: u64, name: &[u8]) -> bool {
        for handle in self.directories.open.all() {
            if handle.opened == Some((caller.pid, directory)) {
                let stream = handle.stream.lock().await;
                if stream.entries(0).any(|(_, entry)| entry.name == name) {
                    return true;
                }
            }
        }
        false
    }
}

fn narrowed(mode: u32, owner: u32, entries: impl Iterator<Item = (Tag, u32)>) -> u32 {
    let mask = (mode >> 3) & 0o7;
    entries.fold(mode, |mode, (tag, permissions)| {
        let denied = 0o7 & !(permissions & mask);
        match tag {
            // A named user may be in the owning group or not.
            Tag::User(user) if user != owner => mode & !((denied << 3) | denied),
            Tag::OwningGroup => mode & !(denied << 3),
            // Those who are also in the owning group keep its permissions.
            Tag::Group(_) => mode & !denied,
            Tag::User(_) | Tag::Owner | Tag::Mask | Tag::Others => mode,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: u32 = 1;

    fn shown(mode: u32, owning_group: u32, named: (Tag, u32)) -> u32 {
        narrowed(mode, OWNER, [(Tag::OwningGroup, owning_group), named].into_iter())
    }

    #[test]
    fn the_owning_group_does_not_get_the_mask() {
        assert_eq!(shown(0o660, 0, (Tag::User(2), 6)), 0o600);
        assert_eq!(shown(0o2775, 5, (Tag::Group(2), 7)), 0o2755);
    }

    #[test]
    fn a_denial_applies_to_each_class_that_its_subject_may_be_in() {
        assert_eq!(shown(0o644, 4, (Tag::User(2), 0)), 0o600);
        assert_eq!(shown(0o644, 4, (Tag::Group(2), 0)), 0o640);
        assert_eq!(shown(0o646, 4, (Tag::User(2), 6)), 0o644, "the mask denies, too");
    }

    #[test]
    fn entries_that_deny_nothing_leave_the_mode() {
        assert_eq!(shown(0o664, 7, (Tag::User(2), 7)), 0o664);
        assert_eq!(shown(0o644, 4, (Tag::User(OWNER), 0)), 0o644);
    }
}
