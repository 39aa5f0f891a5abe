//! The user of a request.

use std::sync::Arc;

use cairn_gateway::user_table::{NOBODY, Table};
use cairn_proto::fs::Cred;
use s3s::dto::Owner;

use crate::key_limits::KeyLimits;
use crate::publication::Publication;

/// What restricts a caller, besides the permissions of its user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// Nothing.
    Unlimited,
    /// The limits of its access key.
    Limited(KeyLimits),
    /// It has no key, and may use only what has the ACL `public-read`.
    PublicAcl,
    /// It has no key, and the policy of the bucket allows its request.
    Published(Arc<Publication>),
}

/// The user of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// Its numbers.
    pub cred: Cred,
    /// Its name; the number, if it has none.
    pub name: String,
    /// What else restricts it.
    pub scope: Scope,
    /// The id of the access key with which it has signed.
    pub key: Option<String>,
}

impl Caller {
    /// Returns a user without a name and further groups.
    pub fn numbered(uid: u32, gid: u32) -> Caller {
        Caller {
            cred: Cred { uid, gid, groups: Vec::new() },
            name: uid.to_string(),
            scope: Scope::Unlimited,
            key: None,
        }
    }

    /// Returns the gateway itself.
    pub fn root() -> Caller {
        Caller::numbered(0, 0)
    }

    /// Returns a user who has only the rights that everybody has.
    pub fn nobody() -> Caller {
        Caller::numbered(NOBODY, NOBODY)
    }

    /// Returns a user with the name and the groups that the cluster's table has. Without an entry, it has the group `gid`.
    pub fn in_table(table: &Table, uid: u32, gid: u32) -> Caller {
        let Some((name, user)) = table.users.iter().find(|(_, user)| user.uid == uid) else {
            return Caller::numbered(uid, gid);
        };
        let cred = Cred { uid, gid: user.gid, groups: user.groups.clone() };
        Caller { cred, name: name.clone(), scope: Scope::Unlimited, key: None }
    }

    /// Returns the limits of its access key, if there are any.
    pub fn limits(&self) -> Option<&KeyLimits> {
        match &self.scope {
            Scope::Limited(limits) => Some(limits),
            _ => None,
        }
    }

    /// Whether symbolic links are followed for it. They may lead out of a bucket.
    pub fn follows_links(&self) -> bool {
        match &self.scope {
            Scope::Unlimited | Scope::PublicAcl => true,
            Scope::Limited(limits) => limits.bucket.is_none(),
            Scope::Published(_) => false,
        }
    }
}

/// Returns a user as the owner of something.
pub fn owner(uid: u32) -> Owner {
    Owner { id: Some(uid.to_string()), display_name: Some(uid.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clusters_table_decides_about_groups() {
        let table = Table::parse("user anna 7000 7001 7002\n").unwrap();
        let anna = Caller::in_table(&table, 7000, 5);
        assert_eq!(
            (anna.name.as_str(), anna.cred),
            ("anna", Cred { uid: 7000, gid: 7001, groups: vec![7002] })
        );
        let other = Caller::in_table(&table, 7, 5);
        assert_eq!((other.name.as_str(), other.cred), ("7", Cred { uid: 7, gid: 5, groups: vec![] }));
    }
}
