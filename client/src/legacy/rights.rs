//! The owner, mode and attributes of a file, as a copy preserves them.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::fs;
use crate::convert::{Convert, convert_fields};
use crate::filesystem::AclEntries;
use crate::{FileSystem, Result};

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
    pub lists: AclEntries,
    /// The other attributes.
    pub extended: Extended,
}

convert_fields!(cairn_engine::filesystem::rights::Rights <=> Rights { mode, owner, lists, extended });

impl Rights {
    /// Returns the rights of a file without any lists and extended attributes.
    pub fn plain(attr: &fs::Attr) -> Rights {
        cairn_engine::filesystem::rights::Rights::plain(&attr.convert()).convert()
    }

    /// Adds an extended attribute, which may be a list.
    pub fn insert(&mut self, name: Bytes, value: Option<Bytes>) -> Result<()> {
        let mut rights: cairn_engine::filesystem::rights::Rights = std::mem::take(self).convert();
        let inserted = rights.insert(name, value);
        *self = rights.convert();
        inserted.convert()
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
        cairn_engine::filesystem::rights::Rights::unread(&self.convert(), present)
    }

    /// Returns the permission bits for a copy without the list: nobody gets more than the list has given them. A user that
    /// the list names may be in the group or among the others.
    pub fn mode_without_list(&self) -> u32 {
        cairn_engine::filesystem::rights::Rights::mode_without_list(&self.convert())
    }

    /// Returns the mode with which a copy may exist until it gets these rights. Most files are as readable for others as for
    /// their group, and need no second step.
    pub fn first_mode(&self) -> u32 {
        cairn_engine::filesystem::rights::Rights::first_mode(&self.convert())
    }

    /// Returns the rights of a copy that belongs to `owner`. Another group does not get to read what only the original's
    /// could.
    pub fn for_owner(&self, owner: (u32, u32), is_directory: bool) -> Rights {
        cairn_engine::filesystem::rights::Rights::for_owner(&self.convert(), owner, is_directory).convert()
    }

    /// Returns the owner that `cred` can give to a copy that belongs to `now`: only root gives files away, and others choose
    /// among their own groups.
    pub fn owner_for(&self, cred: &fs::Cred, now: (u32, u32)) -> (u32, u32) {
        cairn_engine::filesystem::rights::Rights::owner_for(&self.convert(), &cred.convert(), now)
    }

    /// Returns the values to set, which replace inherited lists, too. A list that only repeats the mode removes the old one
    /// and its mask in one step, and one without entries removes a default list.
    pub fn encoded_lists(&self, is_directory: bool) -> Vec<(&'static [u8], Bytes)> {
        cairn_engine::filesystem::rights::Rights::encoded_lists(&self.convert(), is_directory)
    }
}

#[doc(hidden)]
impl FileSystem {
    /// Returns the rights of a file. Only `with_extended` costs a request for a file without a list.
    pub async fn rights_of(&self, attr: &fs::Attr, with_extended: bool) -> Result<Rights> {
        self.engine.rights_of(&attr.convert(), with_extended).await.convert()
    }

    /// Gives rights, as far as the user can, and a modification time to the file that has the attributes `is` and
    /// `present`. Returns its new attributes, and the extended ones that were left as they are.
    pub async fn give(
        &self,
        rights: &Rights,
        file: (fs::Attr, &Extended),
        mtime_ns: Option<i64>,
    ) -> Result<(fs::Attr, Vec<Bytes>)> {
        self.engine.give(&rights.convert(), (file.0.convert(), file.1), mtime_ns).await.convert()
    }
}
