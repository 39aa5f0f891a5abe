//! The cluster's own table of users and groups: names and their numbers, the same for every gateway.
//!
//! The table is an extended attribute of the root directory, as text: a line for each user, group and revocation.
//! Lines of other kinds, which a newer version may write, are kept as they are.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_proto::checksum::crc32c;
pub use cairn_proto::credentials::number;
use cairn_proto::credentials::{USER_TABLE, parse_numbers, parse_user};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Cred, ExpectedInode, NodeRef, RemoveXattr, SetXattr, XattrMode};
use cairn_proto::{ErrorCode, ROOT_INODE, Result};
use tokio::time::Instant;

/// The attribute that exists while somebody changes the table.
const LOCK: &[u8] = b"trusted.cairn.users.lock";
/// Time after which a lock is removed: whoever took it has died.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two attempts to take the lock.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The kind of line for a group whose name has spaces.
const SPACED_GROUP: &str = "spaced-group";
/// Number of the user and the group without rights.
pub const NOBODY: u32 = 65_534;
/// Maximum length of a name in bytes.
const MAX_NAME: usize = 255;
/// The numbers of names that no administrator has set. They lie above the ranges of containers and of directory services.
pub const DERIVED: Range<u32> = 2_100_000_001..1 << 31;
/// Size of the table from which on gateways add no names, in bytes: clients choose these. The rest of the attribute is left
/// to administrators.
const MAX_ADDED_BYTES: usize = 48 << 10;

/// A user's numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The user.
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    /// The other groups.
    pub groups: Vec<u32>,
}

/// Users and groups by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    /// The users.
    pub users: BTreeMap<String, User>,
    /// The groups.
    pub groups: BTreeMap<String, u32>,
    /// The revoked users, each with those of its user IDs that nobody else has.
    pub revoked: BTreeMap<String, Vec<u32>>,
    other_lines: Vec<String>,
}

impl Table {
    /// Reads the table from its text. The error names the line that is wrong.
    pub fn parse(text: &str) -> Result<Table> {
        let mut table = Table::default();
        for line in text.lines() {
            let malformed = || ErrorCode::Malformed.because(format!("the table of users: {line}"));
            let words: Vec<&str> = line.split(' ').collect();
            match words.as_slice() {
                ["user", name, uid, gid, groups, ..] => {
                    let Cred { uid, gid, groups } = parse_user(uid, gid, groups).ok_or_else(malformed)?;
                    table.users.insert((*name).to_owned(), User { uid, gid, groups });
                }
                ["group", name, gid, ..] => {
                    let gid = number(gid).ok_or_else(malformed)?;
                    table.groups.insert((*name).to_owned(), gid);
                }
                [SPACED_GROUP, gid, name @ ..] if !name.is_empty() => {
                    table.groups.insert(name.join(" "), number(gid).ok_or_else(malformed)?);
                }
                ["revoked", name, uids, ..] => {
                    table.revoked.insert((*name).to_owned(), parse_numbers(uids).ok_or_else(malformed)?);
                }
                ["user" | "revoked" | "group" | SPACED_GROUP, ..] => return Err(malformed()),
                _ => table.other_lines.push(line.to_owned()),
            }
        }
        Ok(table)
    }

    /// Returns the table as text.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for (name, user) in &self.users {
            let _ = writeln!(text, "user {name} {} {} {}", user.uid, user.gid, listed(&user.groups));
        }
        for (name, uids) in &self.revoked {
            let _ = writeln!(text, "revoked {name} {}", listed(uids));
        }
        for (name, gid) in &self.groups {
            let _ = match name.contains(' ') {
                true => writeln!(text, "{SPACED_GROUP} {gid} {name}"),
                false => writeln!(text, "group {name} {gid}"),
            };
        }
        for line in &self.other_lines {
            text.push_str(line);
            text.push('\n');
        }
        text
    }

    /// Returns the number of a name that nobody has set. It follows from the name, so all gateways agree on it without a
    /// change of the table, and no client can use the numbers up. Those of other names in the table are skipped.
    pub fn derived_number(&self, name: &str) -> u32 {
        let users = self.users.iter().map(|(name, user)| (name, &user.uid));
        let is_free =
            |number: &u32| users.clone().chain(&self.groups).all(|(of, its)| its != number || of == name);
        let first = DERIVED.start + crc32c(name.as_bytes()) % DERIVED.len() as u32;
        (first..DERIVED.end).chain(DERIVED).find(is_free).unwrap_or(first)
    }

    /// Returns the numbers of a user that nobody has set. It is alone in a group with its own number, unless a group of
    /// that name came first: that one has the same number, and other members.
    pub fn derived_user(&self, name: &str) -> User {
        let uid = self.derived_number(name);
        User { uid, gid: if self.groups.get(name) == Some(&uid) { NOBODY } else { uid }, groups: Vec::new() }
    }

    /// Whether gateways refuse this name or this user ID.
    pub fn is_revoked(&self, name: &str, uid: u32) -> bool {
        self.revoked.contains_key(name) || self.is_revoked_id(uid)
    }

    /// Whether gateways refuse this user ID.
    pub fn is_revoked_id(&self, uid: u32) -> bool {
        self.revoked.values().any(|uids| uids.contains(&uid))
    }

    /// Whether gateways may add names.
    pub fn has_room(&self) -> bool {
        self.text().len() < MAX_ADDED_BYTES
    }

    /// Adds a user or, if `is_group`, a group with its derived number, so that all gateways show it by its name. Returns
    /// false if the table has the name, or cannot hold it.
    pub fn add(&mut self, name: &str, is_group: bool) -> bool {
        let is_known = if is_group { self.groups.contains_key(name) } else { self.users.contains_key(name) };
        let checked = if is_group { check_group_name(name) } else { check_name(name) };
        if is_known || checked.is_err() || !self.has_room() {
            return false;
        }
        match is_group {
            true => _ = self.groups.insert(name.into(), self.derived_number(name)),
            false => _ = self.users.insert(name.into(), self.derived_user(name)),
        }
        true
    }

    /// Reads the table from the cluster; empty if there is none.
    pub async fn load(cluster: &Cluster, cred: &Cred) -> Result<Table> {
        match cluster.get_xattr(cred, root(), Bytes::from_static(USER_TABLE)).await {
            Ok(text) => Table::parse(&String::from_utf8_lossy(&text)),
            Err(error) if error.code == ErrorCode::NoAttribute => Ok(Table::default()),
            Err(error) => Err(error),
        }
    }

    /// Changes the table in the cluster, alone. Writes nothing if `change` fails.
    pub async fn change<T>(
        cluster: &Cluster,
        cred: &Cred,
        change: impl FnOnce(&mut Table) -> Result<T>,
    ) -> Result<T> {
        lock(cluster, cred).await?;
        let changed = Table::change_locked(cluster, cred, change).await;
        let unlocked = unlock(cluster, cred).await;
        changed.and_then(|value| unlocked.map(|()| value))
    }

    async fn change_locked<T>(
        cluster: &Cluster,
        cred: &Cred,
        change: impl FnOnce(&mut Table) -> Result<T>,
    ) -> Result<T> {
        let old = Table::load(cluster, cred).await?;
        let mut table = old.clone();
        let value = change(&mut table)?;
        // Nobody could change a table that cannot be read.
        Table::parse(&table.text()).map_err(|error| {
            ErrorCode::Invalid.because(format!("{}: IDs must be below {}", error.detail, u32::MAX))
        })?;
        let set = SetXattr {
            at: Some(root()),
            name: Bytes::from_static(USER_TABLE),
            value: table.text().into(),
            ..SetXattr::default()
        };

        // The lock may have been taken from a holder that is only slow. The root's version also changes with its names.
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let version = cluster.stat(cred, root(), false).await?.version;
            if Table::load(cluster, cred).await? != old || Instant::now() > deadline {
                return Err(ErrorCode::Unavailable.because("the table of users was changed meanwhile; retry"));
            }
            let expected = vec![ExpectedInode { at: Some(root()), inode: ROOT_INODE, version }];
            match cluster.transact(cred, expected, vec![Op::SetXattr(set.clone())]).await {
                Err(error) if error.code == ErrorCode::Stale => {}
                done => return done.map(|_| value),
            }
        }
    }
}

/// Rejects a name that the table or HDFS's notations cannot hold, and one that would be taken for a number.
pub fn check_name(name: &str) -> Result<()> {
    let is_odd = |letter: char| letter.is_whitespace() || letter.is_control() || ",:/".contains(letter);
    if name.is_empty() || name.len() > MAX_NAME || name.contains(is_odd) {
        let detail =
            format!("{name:?}: not a name (no spaces, no `,`, `:` or `/`, at most {MAX_NAME} bytes)");
        return Err(ErrorCode::Invalid.because(detail));
    }
    if name.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(
            ErrorCode::Invalid.because(format!("{name}: a name of digits would be taken for a number"))
        );
    }
    Ok(())
}

/// As [`check_name`], but a name may consist of several words, as `domain users` of Active Directory does.
pub fn check_group_name(name: &str) -> Result<()> {
    let is_words = !name.split(' ').any(str::is_empty) && check_name(&name.replace(' ', "_")).is_ok();
    if is_words { Ok(()) } else { check_name(name) }
}

fn listed(numbers: &[u32]) -> String {
    if numbers.is_empty() { "-".into() } else { Vec::from_iter(numbers.iter().map(u32::to_string)).join(",") }
}

fn root() -> NodeRef {
    NodeRef { inode: ROOT_INODE, path: Bytes::new() }
}

/// Takes the lock, and waits for others to release it.
async fn lock(cluster: &Cluster, cred: &Cred) -> Result<()> {
    let create = SetXattr {
        at: Some(root()),
        name: Bytes::from_static(LOCK),
        mode: XattrMode::Create.into(),
        ..SetXattr::default()
    };
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match cluster.set_xattr(cred, create.clone()).await {
            Err(error) if error.code == ErrorCode::Exists && Instant::now() < deadline => {
                tokio::time::sleep(LOCK_RETRY_DELAY).await;
            }
            Err(error) if error.code == ErrorCode::Exists => return Ok(()),
            Err(error) if error.code == ErrorCode::NotPermitted && cred.uid != 0 => {
                return Err(error.code.because("only root can change users and groups"));
            }
            result => return result,
        }
    }
}

async fn unlock(cluster: &Cluster, cred: &Cred) -> Result<()> {
    let remove = RemoveXattr { at: Some(root()), name: Bytes::from_static(LOCK) };
    match cluster.remove_xattr(cred, remove).await {
        // Somebody waited for too long, and has removed it.
        Err(error) if error.code == ErrorCode::NoAttribute => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_read_as_it_was_written() {
        let text = "user anna 1000 1000 100,27\nuser bob 1001 100 -\nrevoked bob 1001,7\ngroup staff 100\nkey AK anna\n";
        let table = Table::parse(text).unwrap();
        assert_eq!(table.users["anna"], User { uid: 1000, gid: 1000, groups: vec![100, 27] });
        assert!(table.users["bob"].groups.is_empty());
        assert_eq!(table.groups["staff"], 100);
        assert_eq!(table.text(), text, "a line of a newer version stays");
        assert_eq!(Table::parse("").unwrap(), Table::default());
    }

    #[test]
    fn a_derived_number_follows_from_the_name_and_is_nobody_elses() {
        let number = Table::default().derived_number("etl");
        assert_eq!(number, 2_134_447_219, "files keep it");
        let mut table =
            Table::parse(&format!("user anna {number} 1 -\ngroup staff {}\n", number + 1)).unwrap();
        assert_eq!([false, true, false].map(|is_group| table.add("etl", is_group)), [true, true, false]);
        assert_eq!((table.users["etl"].uid, table.groups["etl"]), (number + 2, number + 2));
        assert!(!table.add("a b", false));
        assert!(table.add("finance", true) && table.add("finance", false));
        assert_eq!(table.users["finance"].gid, NOBODY, "a name does not make a user a member");
    }

    #[test]
    fn a_group_keeps_a_name_with_spaces_in_a_line_that_earlier_versions_pass_on() {
        let mut table = Table::default();
        assert!(table.add("domain users", true));
        assert!(![" a", "a ", "a  b", "a b\nc", "a b:c"].iter().any(|name| table.add(name, true)));
        let gid = Table::default().derived_number("domain users");
        assert_eq!(table.text(), format!("spaced-group {gid} domain users\n"));
        assert_eq!(Table::parse(&table.text()).unwrap(), table);
    }

    #[test]
    fn clients_can_use_up_neither_the_table_nor_the_numbers() {
        let mut table = Table::default();
        let added = (0..).take_while(|number| table.add(&format!("{number:n>MAX_NAME$}"), true));
        assert!(added.count() > 100);
        assert!(table.text().len() < cairn_proto::limits::MAX_XATTR_VALUE - (8 << 10));
        assert_eq!(table.derived_number("etl"), Table::default().derived_number("etl"));
    }

    #[test]
    fn a_malformed_line_is_an_error() {
        for line in
            ["user", "user a", "user a 1 x -", "user a -1 1 -", "user a 1 1 1,,2", "group a", "group a b"]
        {
            let error = Table::parse(line).unwrap_err();
            assert!(error.to_string().contains(line), "{line}: {error}");
        }
    }

    #[test]
    fn names_are_no_numbers_and_fit_the_notations() {
        for name in ["anna", "a.b@EXAMPLE", "ärger", "0x1"] {
            assert!(check_name(name).is_ok(), "{name}");
        }
        for name in ["", "a b", "a:b", "a,b", "a/b", "17", "a\n", &"x".repeat(256)] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
        assert_eq!([number("0"), number("17")], [Some(0), Some(17)]);
        for text in ["", "+1", "00", "01", "4294967295", "4294967296", "1 "] {
            assert_eq!(number(text), None, "{text:?}");
        }
    }
}
