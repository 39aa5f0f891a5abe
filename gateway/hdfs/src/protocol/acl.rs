//! Access control lists.

use cairn_engine::Metadata;
use cairn_proto::acl::{Entries, Scope, Tag};
use cairn_proto::inode_rules::STICKY;

use super::Hdfs;
use super::permission::{ALL, Required, require_owner};
use super::status::PERMISSION_BITS;
use crate::exception::{At, Exception, Result};
use crate::proto::acl_entry::{AclEntryScope, AclEntryType};
use crate::proto::{AclEntry, AclStatus, FsPermission};

/// A change of the lists of an inode.
#[derive(Clone, Copy)]
pub enum AclChange<'a> {
    /// Adds entries, or replaces those for the same users and groups.
    Modify(&'a [AclEntry]),
    /// Replaces the list.
    Replace(&'a [AclEntry]),
    /// Removes the entries for the named users and groups.
    Remove(&'a [AclEntry]),
    /// Removes the list that new entries of a directory inherit.
    RemoveDefault,
    /// Removes all that the permission bits cannot express.
    RemoveAll,
}

impl Hdfs<'_> {
    /// Returns the entries that the permission bits do not express.
    pub async fn acl_status(self, path: &str) -> Result<AclStatus> {
        let (attr, users) = (self.found(path).await?, &self.gateway.users);
        let entries = self.files().acl_of(&Metadata::from(&attr)).await.at(path)?;
        let numbers = entries.0.keys().filter_map(|(_, tag)| match tag {
            Tag::User(number) | Tag::Group(number) => Some(*number),
            _ => None,
        });
        users.learn(numbers.collect()).await;
        let is_extended = entries.is_extended(Scope::Access);
        let entry = |((scope, tag), permissions): ((Scope, Tag), u32)| {
            let scope = match scope {
                Scope::Access => (is_extended && tag.is_masked()).then_some(AclEntryScope::Access)?,
                Scope::Default => AclEntryScope::Default,
            };
            let (kind, name) = match tag {
                Tag::Owner => (AclEntryType::User, None),
                Tag::User(uid) => (AclEntryType::User, Some(users.user_name(uid))),
                Tag::OwningGroup => (AclEntryType::Group, None),
                Tag::Group(gid) => (AclEntryType::Group, Some(users.group_name(gid))),
                Tag::Mask => (AclEntryType::Mask, None),
                Tag::Others => (AclEntryType::Other, None),
            };
            Some(AclEntry { r#type: kind.into(), scope: scope.into(), permissions, name })
        };
        Ok(AclStatus {
            owner: users.user_name(attr.uid),
            group: users.group_name(attr.gid),
            sticky: attr.mode & STICKY != 0,
            entries: entries.0.into_iter().filter_map(entry).collect(),
            permission: Some(FsPermission { perm: attr.mode & PERMISSION_BITS }),
        })
    }

    /// Reads, changes and writes the lists of an inode. Of two changes at the same time, the last one wins.
    pub async fn change_acl(self, path: &str, change: AclChange<'_>) -> Result<()> {
        let attr = self.existing(path).await?;
        require_owner(self.caller, path, &attr)?;
        let (files, file) = (self.files(), Metadata::from(&attr));
        let old = files.acl_of(&file).await.at(path)?;
        let new = match change {
            AclChange::Modify(spec) => old.modify(&self.with_numbers(path, spec, true).await?),
            AclChange::Replace(spec) => old.replace(&self.with_numbers(path, spec, true).await?),
            AclChange::Remove(spec) => old.remove(&self.with_numbers(path, spec, false).await?),
            AclChange::RemoveDefault => Ok(old.without_default()),
            AclChange::RemoveAll => Ok(old.minimal()),
        };
        let new = new.map_err(|text| invalid(path, &text))?;
        if new.has(Scope::Default) && !file.is_dir() {
            return Err(invalid(path, "Invalid ACL: only directories may have a default ACL."));
        }
        self.explain(path, Required::OWN, files.set_acl(&file, &new).await).await
    }

    /// Replaces names by numbers. Unknown ones go into the cluster's table if the change `adds` entries.
    async fn with_numbers(self, path: &str, spec: &[AclEntry], adds: bool) -> Result<Entries> {
        let (mut entries, users) = (Entries::default(), &self.gateway.users);
        for entry in spec {
            let tag = match (entry.r#type(), entry.name()) {
                (AclEntryType::User, "") => Tag::Owner,
                (AclEntryType::Group, "") => Tag::OwningGroup,
                (AclEntryType::Mask, "") => Tag::Mask,
                (AclEntryType::Other, "") => Tag::Others,
                (AclEntryType::User, name) => Tag::User(users.number(name, false, adds).await.at(path)?),
                (AclEntryType::Group, name) => Tag::Group(users.number(name, true, adds).await.at(path)?),
                (_, name) => {
                    let text = format!("Invalid ACL: this entry type must not have a name: {name}.");
                    return Err(invalid(path, &text));
                }
            };
            let scope = if entry.scope() == AclEntryScope::Access { Scope::Access } else { Scope::Default };
            if entries.0.insert((scope, tag), entry.permissions & ALL).is_some() {
                return Err(invalid(path, "Invalid ACL: multiple entries with same scope, type and name."));
            }
        }
        Ok(entries)
    }
}

fn invalid(path: &str, text: &str) -> Exception {
    Exception::acl(format!("{text} Path: {path}"))
}
