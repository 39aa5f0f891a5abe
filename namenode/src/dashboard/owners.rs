//! Names of users and groups, as `cairn ls` has them: from the cluster's table, else from this machine, else the number.

use std::collections::BTreeMap;

use cairn_proto::ROOT_INODE;
use cairn_proto::credentials::USER_TABLE;
use cairn_proto::fs::{Cred, GetXattr, NodeRef, answer, query};
use nix::unistd::{Group, User};

use super::api::ask;
use crate::membership::member::Member;

/// The names that are known so far. A lookup may block on a directory service.
#[derive(Debug, Default)]
pub struct Owners {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

impl Owners {
    /// Reads the cluster's table.
    pub fn load(member: &Member) -> Owners {
        let at = Some(NodeRef { inode: ROOT_INODE, ..NodeRef::default() });
        match ask(member, &Cred::root(), query::Op::GetXattr(GetXattr { at, name: USER_TABLE.into() })) {
            Ok(answer::Result::Bytes(text)) => Owners::parse(&String::from_utf8_lossy(&text)),
            _ => Owners::default(),
        }
    }

    fn parse(table: &str) -> Owners {
        let mut owners = Owners::default();
        for line in table.lines() {
            let (names, name, id) = match line.split(' ').collect::<Vec<_>>()[..] {
                ["user", name, uid, ..] => (&mut owners.users, name.to_owned(), uid),
                ["group", name, gid, ..] => (&mut owners.groups, name.to_owned(), gid),
                ["spaced-group", gid, ref name @ ..] => (&mut owners.groups, name.join(" "), gid),
                _ => continue,
            };
            if let Ok(id) = id.parse() {
                names.entry(id).or_insert(name);
            }
        }
        owners
    }

    /// Returns the name of a user.
    pub fn user(&mut self, uid: u32) -> String {
        let name = || User::from_uid(uid.into()).ok().flatten().map_or(uid.to_string(), |user| user.name);
        self.users.entry(uid).or_insert_with(name).clone()
    }

    /// Returns the name of a group.
    pub fn group(&mut self, gid: u32) -> String {
        let name = || Group::from_gid(gid.into()).ok().flatten().map_or(gid.to_string(), |group| group.name);
        self.groups.entry(gid).or_insert_with(name).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_comes_before_the_machine_and_the_number_last() {
        let mut owners = Owners::parse("user hdfs 0 7 -\ngroup staff 7\nlater kind 9\nuser broken x\n");
        assert_eq!([owners.user(0), owners.group(7), owners.group(0)], ["hdfs", "staff", "root"]);
        assert_eq!(owners.user(2_000_000_123), "2000000123");
    }
}
