//! The user of a request.

use cairn_gateway::user_table::{NOBODY, Table};
use cairn_proto::fs::Cred;
use s3s::dto::Owner;

/// The user of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// Its numbers.
    pub cred: Cred,
    /// Its name; the number, if it has none.
    pub name: String,
    /// Whether it may use only what was made public: it has no key, and the bucket is not open to everybody.
    pub public_only: bool,
    /// The id of the access key with which it has signed.
    pub key: Option<String>,
}

impl Caller {
    /// Returns a user without a name and further groups.
    pub fn numbered(uid: u32, gid: u32) -> Caller {
        Caller {
            cred: Cred { uid, gid, groups: Vec::new() },
            name: uid.to_string(),
            public_only: false,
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
        Caller { cred, name: name.clone(), public_only: false, key: None }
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
