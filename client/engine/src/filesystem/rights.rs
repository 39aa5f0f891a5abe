//! Who may do what with a file, and what of that its copy or its successor gets.
//!
//! The group's bits in the mode of a file with an access control list are the list's mask. So a copy gets the mode only
//! together with the list, and it is open to its owner alone until it has both, and its group.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::acl::{ACCESS, Acl, DEFAULT, Entries, Scope, Tag};
use cairn_proto::{Error, ErrorCode, Result, fs};

use super::FileSystem;
use crate::types::messages::by_number;

/// The start of the names of attributes in which the gateways keep their own state. No copy gets or loses these.
const INTERNAL: &[u8] = b"trusted.cairn.";

/// The bits of a mode that concern the owner.
pub const OWNER_ONLY: u32 = 0o700;
/// The owner's permission to write, which extended attributes need, too.
pub const OWNER_WRITES: u32 = 0o200;

/// Extended attributes by name, without the access control lists. `None`: the user may not read the value.
pub type Extended = BTreeMap<Bytes, Option<Bytes>>;

/// Mode, owner, access control lists and extended attributes of a file or directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rights {
    /// Permission bits.
    pub mode: u32,
    /// User and group.
    pub owner: (u32, u32),
    /// The list that decides on access, if the mode does not say everything, and the one that a directory hands down.
    pub lists: Entries,
    /// The other attributes.
    pub extended: Extended,
}

impl Rights {
    /// Returns the rights of a file without any lists and extended attributes.
    pub fn plain(attr: &fs::Attr) -> Rights {
        Rights { mode: attr.mode & 0o7777, owner: (attr.uid, attr.gid), ..Rights::default() }
    }

    /// Adds an extended attribute, which may be a list.
    pub fn insert(&mut self, name: Bytes, value: Option<Bytes>) -> Result<()> {
        if let Some((scope, _)) = Scope::ATTRIBUTES.into_iter().find(|(_, list)| *list == name) {
            let list = Acl::decode(&value.ok_or(ErrorCode::PermissionDenied)?)?;
            list.iter().for_each(|list| self.lists.add(scope, list));
        } else if !name.starts_with(INTERNAL) {
            self.extended.insert(name, value);
        }
        Ok(())
    }

    /// Returns the extended attributes in which `present` differs, each with its new value; `None`: it is removed.
    pub fn changes_of<'a>(&'a self, present: &'a Extended) -> Vec<(&'a Bytes, Option<&'a Bytes>)> {
        let set =
            self.extended.iter().filter(|(name, value)| value.is_some() && present.get(*name) != Some(value));
        let removed = present.keys().filter(|name| !self.extended.contains_key(*name));
        set.map(|(name, value)| (name, value.as_ref())).chain(removed.map(|name| (name, None))).collect()
    }

    /// Returns the extended attributes that `present` lacks, and whose values are unknown.
    pub fn unread(&self, present: &Extended) -> Vec<Bytes> {
        let unread =
            self.extended.iter().filter(|(name, value)| value.is_none() && !present.contains_key(*name));
        unread.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the permission bits for a copy without the list: nobody gets more than the list has given them. A user that
    /// the list names may be in the group or among the others.
    pub fn mode_without_list(&self) -> u32 {
        let mask = self.mode >> 3 & 7;
        let (mut group, mut others) = (mask, self.mode & 7);
        for (tag, permissions) in self.lists.of(Scope::Access) {
            if matches!(tag, Tag::User(_) | Tag::OwningGroup) {
                group &= permissions;
            }
            if tag.names_somebody() {
                others &= permissions & mask;
            }
        }
        self.mode & OWNER_ONLY | group << 3 | others
    }

    /// Returns the mode with which a copy may exist until it gets these rights. Most files are as readable for others as for
    /// their group, and need no second step.
    pub fn first_mode(&self) -> u32 {
        let is_restricted = self.lists.has(Scope::Access) || self.favours_group();
        self.mode & if is_restricted { OWNER_ONLY } else { 0o777 }
    }

    /// Returns the rights of a copy that belongs to `owner`. Another group does not get to read what only the original's
    /// could.
    pub fn for_owner(&self, owner: (u32, u32), is_directory: bool) -> Rights {
        // A program must not run with the rights of the user who copied it.
        let set_id = |bit: u32, is_same: bool| if is_same || is_directory { bit } else { 0 };
        let kept = 0o1777 | set_id(0o4000, owner.0 == self.owner.0) | set_id(0o2000, owner.1 == self.owner.1);
        let mode = self.mode & kept;
        let mut rights = Rights { mode, owner, ..self.clone() };
        if owner.1 == self.owner.1 || !self.favours_group() {
            return rights;
        }
        let others = mode & 7;
        match rights.lists.0.get_mut(&(Scope::Access, Tag::OwningGroup)) {
            Some(group) => *group &= others,
            None => rights.mode &= !0o070 | others << 3,
        }
        rights
    }

    /// Returns the owner that `cred` can give to a copy that belongs to `now`: only root gives files away, and others choose
    /// among their own groups.
    pub fn owner_for(&self, cred: &fs::Cred, now: (u32, u32)) -> (u32, u32) {
        match self.owner {
            owner if cred.uid == 0 => owner,
            (_, gid) if cred.uid == now.0 && (cred.gid == gid || cred.groups.contains(&gid)) => (now.0, gid),
            _ => now,
        }
    }

    /// Returns the values to set, which replace inherited lists, too. A list that only repeats the mode removes the old one
    /// and its mask in one step, and one without entries removes a default list.
    pub fn encoded_lists(&self, is_directory: bool) -> Vec<(&'static [u8], Bytes)> {
        let access = if self.lists.has(Scope::Access) { &self.lists } else { &Entries::of_mode(self.mode) };
        let default = is_directory.then(|| (DEFAULT, self.lists.encode(Scope::Default).into()));
        [(ACCESS, access.encode(Scope::Access).into())].into_iter().chain(default).collect()
    }

    /// Whether the group may read, and others may not.
    fn favours_group(&self) -> bool {
        self.mode & 0o044 == 0o040
    }
}

#[doc(hidden)]
impl FileSystem {
    /// Returns the rights of a file. Only `with_extended` costs a request for a file without a list.
    pub async fn rights_of(&self, attr: &fs::Attr, with_extended: bool) -> Result<Rights> {
        let (mut rights, at) = (Rights::plain(attr), by_number(attr.inode));
        let names = match with_extended {
            true => self.cluster.list_xattr(&self.cred, at.clone()).await?,
            false if attr.acl => vec![ACCESS.into(), DEFAULT.into()],
            false => Vec::new(),
        };
        for name in names {
            match self.cluster.get_xattr(&self.cred, at.clone(), name.clone()).await {
                Err(error) if error.code == ErrorCode::NoAttribute => {}
                Err(error) if is_refusal(&error) => rights.insert(name, None)?,
                value => rights.insert(name, Some(value?))?,
            }
        }
        Ok(rights)
    }

    /// Gives rights, as far as the user can, and a modification time to the file that has the attributes `is` and
    /// `present`. Returns its new attributes, and the extended ones that were left as they are.
    pub async fn give(
        &self,
        rights: &Rights,
        (mut is, present): (fs::Attr, &Extended),
        mtime_ns: Option<i64>,
    ) -> Result<(fs::Attr, Vec<Bytes>)> {
        let (cred, cluster, at) = (&*self.cred, &self.cluster, Some(by_number(is.inode)));
        let change = |mode| fs::SetAttr { at: at.clone(), mode: Some(mode), ..Default::default() };
        let set = |name, value| fs::SetXattr { at: at.clone(), name, value, ..Default::default() };
        let is_directory = is.kind() == fs::FileKind::Directory;
        let has_lists = is.acl || !rights.lists.0.is_empty();
        let (uid, gid) = rights.owner_for(cred, (is.uid, is.gid));
        if (uid, gid) != (is.uid, is.gid) {
            let mode = rights.for_owner((uid, gid), is_directory).mode;
            let closed = change(if has_lists { mode & OWNER_ONLY } else { mode });
            let request =
                fs::SetAttr { uid: Some(uid).filter(|uid| *uid != is.uid), gid: Some(gid), ..closed };
            match cluster.set_attr(cred, request).await {
                // A certificate may allow less than the process's own ids would.
                Err(error) if error.code == ErrorCode::NotPermitted => {}
                result => is = result?,
            }
        }
        let mut left_out = rights.unread(present);
        for (name, value) in rights.changes_of(present) {
            if is.mode & OWNER_WRITES == 0 {
                is = cluster.set_attr(cred, change(is.mode | OWNER_WRITES)).await?;
            }
            let changed = match value {
                Some(value) => cluster.set_xattr(cred, set(name.clone(), value.clone())).await,
                None => {
                    cluster.remove_xattr(cred, fs::RemoveXattr { at: at.clone(), name: name.clone() }).await
                }
            };
            match changed {
                Err(error) if is_refusal(&error) => left_out.push(name.clone()),
                Err(error) if error.code == ErrorCode::NoAttribute => {}
                changed => changed?,
            }
        }
        let wanted = rights.for_owner((is.uid, is.gid), is_directory);
        for (name, value) in wanted.encoded_lists(is_directory).into_iter().filter(|_| has_lists) {
            cluster.set_xattr(cred, set(name.into(), value)).await?;
        }
        if has_lists || is.mode != wanted.mode || mtime_ns.is_some_and(|time| time != is.mtime_ns) {
            is = cluster.set_attr(cred, fs::SetAttr { mtime_ns, ..change(wanted.mode) }).await?;
        }
        Ok((is, left_out))
    }
}

/// Whether an extended attribute is not for this user, or not for this cluster.
fn is_refusal(error: &Error) -> bool {
    use ErrorCode::{NotPermitted, NotSupported, PermissionDenied, TooLarge};
    matches!(error.code, NotPermitted | PermissionDenied | NotSupported | TooLarge)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every list with one named user and one named group, judged by the namenode's own check.
    #[test]
    fn nobody_reads_a_copy_who_could_not_read_the_original() {
        let tags = [Tag::User(7), Tag::OwningGroup, Tag::Group(50), Tag::Mask, Tag::Others];
        for readers in 0..1u32 << tags.len() {
            let mut lists = Entries::of_mode(0o600);
            lists.0.extend(
                tags.iter().enumerate().map(|(at, tag)| ((Scope::Access, *tag), (readers >> at & 1) * 4)),
            );
            let mode = Acl::decode(&lists.encode(Scope::Access)).unwrap().unwrap().mode_bits();
            let original = Rights { mode, owner: (1, 20), lists, ..Rights::default() };
            let [plain, first] = [original.mode_without_list(), original.first_mode()].map(|mode| Rights {
                mode,
                owner: (1, 20),
                ..Rights::default()
            });
            for (uid, groups) in
                [7, 9].into_iter().flat_map(|uid| [&[][..], &[20], &[50], &[20, 50]].map(|it| (uid, it)))
            {
                let cred = fs::Cred { uid, gid: 9, groups: groups.to_vec() };
                let reads = |rights: &Rights| {
                    Acl::decode(&rights.encoded_lists(false)[0].1).unwrap().unwrap().permits(
                        &cred,
                        rights.owner,
                        4,
                    )
                };
                assert!(reads(&original) || !reads(&plain) && !reads(&first), "{readers:05b} {cred:?}");
                if mode & 4 == 0 && groups.is_empty() {
                    assert_eq!(reads(&original.for_owner((1, 9), false)), reads(&original), "{readers:05b}");
                }
            }
        }
    }

    #[test]
    fn a_group_is_kept_by_its_members_and_its_rights_go_to_no_other() {
        let rights = Rights { mode: 0o2750, owner: (1, 20), ..Rights::default() };
        let cred = |uid, groups: &[u32]| fs::Cred { uid, gid: 9, groups: groups.to_vec() };
        assert_eq!(rights.owner_for(&cred(0, &[]), (0, 9)), (1, 20));
        assert_eq!(rights.owner_for(&cred(2, &[20]), (2, 9)), (2, 20));
        assert_eq!(rights.owner_for(&cred(2, &[]), (2, 9)), (2, 9));
        assert_eq!([(2, 20), (2, 9)].map(|owner| rights.for_owner(owner, false).mode), [0o2750, 0o700]);
        assert_eq!(Rights { mode: 0o664, ..rights }.for_owner((2, 9), false).mode, 0o664);
    }

    #[test]
    fn set_id_bits_are_kept_with_the_same_owner_and_group_only() {
        let rights = Rights { mode: 0o7755, owner: (1, 2), ..Rights::default() };
        let modes = [(1, 2), (3, 2), (1, 3), (3, 4)].map(|owner| rights.for_owner(owner, false).mode);
        assert_eq!(modes, [0o7755, 0o3755, 0o5755, 0o1755]);
    }
}
