//! Tells whether somebody has set something on a directory: a mode, an owner, an ACL, an attribute, a quota or a policy.
//!
//! Such a directory is never removed, because the next object would bring it back without that. S3 clients delete and
//! recreate directory keys in passing, as Spark does to overwrite a table.

use cairn_proto::Result;
use cairn_proto::acl::{self, Acl};
use cairn_proto::fs::{Attr, Cred, ListSchedules, answer, query};
use cairn_proto::inode_rules::{SETGID, STICKY};
use cairn_proto::policy::Policy;

use crate::gateway::Gateway;
use crate::key_path::node;
use crate::object_record::{ATTRIBUTE, IMPLICIT};
use crate::rights::{Canned, Rights};
use crate::{arrival, shared_prefix};

/// Mode of new directories.
pub const MODE: u32 = 0o777;
/// The attributes that the gateway itself gives to directories.
const OWN_ATTRIBUTES: [&[u8]; 4] = [IMPLICIT, ATTRIBUTE, arrival::ATTRIBUTE, shared_prefix::ATTRIBUTE];

/// Who may use a directory, and what it hands down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permissions {
    rights: Rights,
    /// The set-id bits and the sticky bit.
    special_bits: u32,
    default_list: Option<Acl>,
}

impl Permissions {
    /// Returns those that a user's new directory at `path` gets.
    pub async fn of_new(
        gateway: &Gateway,
        path: &str,
        creator: &Cred,
        canned: Option<Canned>,
    ) -> Result<Permissions> {
        let parent = Parent::of(gateway, path).await?;
        let shared = if canned.is_none() { parent.shared(creator) } else { None };
        Ok(shared.unwrap_or_else(|| parent.inherited(creator, canned.map_or(MODE, Canned::mode))))
    }

    /// Returns them as the ACL `private` leaves them.
    pub fn closed(&self) -> Permissions {
        Permissions {
            rights: Rights { mode: self.rights.mode & 0o700, ..self.rights.clone() },
            ..self.clone()
        }
    }

    /// Returns the fingerprint that the record of a directory key stores. Its computation is part of that format.
    pub fn fingerprint(&self) -> String {
        let Rights { uid, gid, mode, acl } = &self.rights;
        let numbers = [*uid, *gid, *mode | self.special_bits, acl.len() as u32].map(u32::to_le_bytes);
        let default_list = self.default_list.as_ref().map(Acl::encode).unwrap_or_default();

        blake3::hash(&[numbers.as_flattened(), acl, &default_list].concat()).to_hex()[..32].to_owned()
    }
}

/// The directory in which another one is, or is created.
struct Parent {
    attr: Attr,
    rights: Rights,
    default_list: Option<Acl>,
}

impl Parent {
    async fn of(gateway: &Gateway, path: &str) -> Result<Parent> {
        let ((attr, rights), (_, default_list)) = tokio::try_join!(
            gateway.rights_at(node(above(path)), true),
            gateway.with_list(node(above(path)), true, acl::DEFAULT),
        )?;
        Ok(Parent { attr, rights, default_list })
    }

    /// Returns the permissions of a directory that is created in it with `mode`.
    fn inherited(&self, creator: &Cred, mode: u32) -> Permissions {
        Permissions {
            rights: Rights::inherited(creator, mode, &self.attr, self.default_list.clone()),
            special_bits: self.attr.mode & SETGID,
            default_list: self.default_list.clone(),
        }
    }

    /// Returns the permissions of a new prefix in it, if it is shared.
    fn shared(&self, creator: &Cred) -> Option<Permissions> {
        let rights = shared_rights(&self.attr, &self.rights, creator.uid)?;
        Some(Permissions { rights, special_bits: self.attr.mode & (SETGID | STICKY), default_list: None })
    }
}

/// Returns the rights of a user's new prefix in a directory, if that is shared and has no lists.
pub fn shared_rights(parent: &Attr, rights: &Rights, uid: u32) -> Option<Rights> {
    rights.of_shared_prefix(uid).filter(|_| !parent.acl)
}

/// Returns the path of the directory that has this one.
pub fn above(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(above, _)| above)
}

/// Whether snapshots of a directory are scheduled. The namenodes refuse its removal only while it has one.
pub async fn has_schedule(gateway: &Gateway, directory: &Attr) -> Result<bool> {
    let found = gateway.cluster.query(&Cred::root(), query::Op::ListSchedules(ListSchedules {})).await?;
    Ok(
        matches!(found, answer::Result::Schedules(list) if list.schedules.iter().any(|it| it.directory == directory.inode)),
    )
}

/// What a directory has now.
pub struct DirectorySettings {
    /// Its attributes.
    pub attr: Attr,
    /// Who may use it.
    pub permissions: Permissions,
    parent: Parent,
    /// It was created as a prefix of a shared directory.
    was_shared: bool,
    /// It has a quota, a policy or an extended attribute, none of which an S3 request gives.
    has_others: bool,
}

impl DirectorySettings {
    /// Reads those of the directory at `path`.
    pub async fn of(gateway: &Gateway, path: &str) -> Result<DirectorySettings> {
        // First, so that its version is outdated if anything changes during the other queries.
        let (attr, rights) = gateway.rights_at(node(path), false).await?;
        let (cluster, root) = (&gateway.cluster, Cred::root());
        let (parent, (_, default_list), usage, names) = tokio::try_join!(
            Parent::of(gateway, path),
            gateway.with_list(node(path), false, acl::DEFAULT),
            cluster.usage(&root, node(path)),
            cluster.list_xattr(&root, node(path)),
        )?;

        let tree = usage.tree.unwrap_or_default();
        let has_others = Policy::of(&attr) != Policy::of(&parent.attr)
            || tree.max_bytes.or(tree.max_names).is_some()
            || names.iter().any(|name| !OWN_ATTRIBUTES.contains(&&name[..]) && !acl::is_list(name));
        let was_shared = names.iter().any(|name| &name[..] == shared_prefix::ATTRIBUTE);
        let permissions = Permissions { rights, special_bits: attr.mode & !MODE, default_list };
        Ok(DirectorySettings { attr, permissions, parent, was_shared, has_others })
    }

    /// Returns its owner and group.
    pub fn owner(&self) -> Cred {
        Cred { uid: self.attr.uid, gid: self.attr.gid, groups: Vec::new() }
    }

    /// Whether they are those that `creator` would get for a new directory there.
    pub fn are_usual_for(&self, creator: &Cred) -> bool {
        let shared = self.parent.shared(creator);
        let shared = shared.filter(|shared| self.was_shared || shared.rights == self.permissions.rights);
        !self.has_others && self.permissions == shared.unwrap_or_else(|| self.parent.inherited(creator, MODE))
    }

    /// Whether the next object of `creator` would bring the directory back with them, and so admit nobody else.
    pub fn would_return_for(&self, creator: &Cred) -> bool {
        self.are_usual_for(creator)
            && self.parent.shared(creator).is_none_or(|shared| shared == self.permissions)
    }

    /// Whether they are still those of a `PUT` that has left this fingerprint.
    pub fn are_as_put(&self, fingerprint: Option<&str>) -> bool {
        !self.has_others && fingerprint.is_some_and(|given| given == self.permissions.fingerprint())
    }
}
