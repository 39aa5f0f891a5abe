//! A directory with the sizes and owners of its entries, in the order of names or in another one.
//!
//! The store has a directory in the order of names alone. For another order, an answer examines a bounded slice of it and
//! has the entries of that slice that come first. The page asks for slice after slice and keeps the first of all, so no
//! directory is too large, and a visitor who leaves ends the work.

use bytes::Bytes;
use cairn_metadata::records;
use cairn_proto::fs::{Attr, Cred, FileKind, ListDirectory, answer, query};
use cairn_proto::policy::Policy;
use cairn_proto::sort::SharedSort;
use serde_json::{Value, json};

use super::api::{ApiResponse, ask, at, unreadable};
use super::owners::Owners;
use crate::membership::member::Member;

/// Maximum number of entries in one answer.
const MAX_ENTRIES: usize = 500;
/// Number of entries after which a sorted answer examines no more.
const SLICE: usize = 8192;

/// What entries are sorted by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SortKey {
    Name,
    Bytes,
    Names,
    Owner,
    Mtime,
}

/// An order of entries. Those that are equal in it are in the order of their names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Order {
    key: SortKey,
    is_descending: bool,
}

impl Order {
    /// Reads the value of `sort`: a key of an entry's JSON, after a `-` for the descending order. `None`: the store's order.
    pub fn parse(text: &str) -> Result<Option<Order>, String> {
        let (name, is_descending) = text.strip_prefix('-').map_or((text, false), |name| (name, true));
        let key = match name {
            "" | "name" if !is_descending => return Ok(None),
            "name" => SortKey::Name,
            "bytes" => SortKey::Bytes,
            "names" => SortKey::Names,
            "owner" => SortKey::Owner,
            "mtime_ms" => SortKey::Mtime,
            _ => {
                return Err(format!(
                    "cannot sort by {text:?}; there are name, bytes, names, owner and mtime_ms"
                ));
            }
        };
        Ok(Some(Order { key, is_descending }))
    }
}

#[derive(Debug, Default)]
struct Entry {
    name: Bytes,
    attr: Attr,
    /// A file's size, or what the files below a directory hold. Directories in snapshots are not counted.
    bytes: Option<u64>,
    /// Number of names below a directory.
    names: Option<u64>,
    owner: String,
}

/// Answers with the entries after the name `after`.
pub fn list(
    member: &Member,
    cred: &Cred,
    path: &[u8],
    after: &[u8],
    order: Option<Order>,
) -> Result<Value, ApiResponse> {
    let (mut owners, mut entries, mut end) = (Owners::load(member), Vec::<Entry>::new(), false);
    let (mut next, wanted) = (Bytes::copy_from_slice(after), order.map_or(MAX_ENTRIES, |_| SLICE));
    while !end && entries.len() < wanted {
        let page = ListDirectory {
            at: at(path),
            after: next.clone(),
            limit: (wanted - entries.len()) as u32,
            details: false,
        };
        let answer::Result::Listing(listing) = ask(member, cred, query::Op::List(page))? else {
            return Err(unreadable());
        };
        let Some(last) = listing.entries.last() else {
            end = true;
            break;
        };
        (next, end) = (last.name.clone(), listing.end);
        entries.extend(listing.entries.into_iter().map(|entry| {
            let attr = entry.attr.unwrap_or_default();
            let bytes = (attr.kind() == FileKind::File).then_some(attr.size);
            Entry { name: entry.name, attr, bytes, names: None, owner: owners.user(attr.uid) }
        }));
    }
    let counted = member.view(|view| {
        for entry in entries.iter_mut().filter(|entry| {
            entry.attr.kind() == FileKind::Directory && [0, entry.attr.uid].contains(&cred.uid)
        }) {
            (entry.bytes, entry.names) =
                records::tree(view, entry.attr.inode)?.map(|tree| (tree.bytes, tree.inodes)).unzip();
        }
        Ok(())
    });
    counted.map_err(|_| unreadable())?;
    let examined = entries.len();
    if let Some(order) = order {
        keep_first(&mut entries, order, MAX_ENTRIES);
    }
    let describe = |Entry { name, attr, bytes, names, owner }| {
        json!({
            "name": String::from_utf8_lossy(&name), "path": encoded(&name), "kind": kind(attr.kind()),
            "size": attr.size, "bytes": bytes, "names": names, "mode": attr.mode, "uid": attr.uid, "gid": attr.gid,
            "owner": owner, "group": owners.group(attr.gid), "mtime_ms": attr.mtime_ns / 1_000_000,
            "replication": attr.replication, "policy": policy(&attr),
        })
    };
    let entries: Vec<Value> = entries.into_iter().map(describe).collect();
    Ok(
        json!({ "end": end, "next": (examined > 0).then(|| encoded(&next)), "examined": examined, "entries": entries }),
    )
}

/// Keeps the `count` entries that come first in `order`, and leaves them in the order of their names.
fn keep_first(entries: &mut Vec<Entry>, order: Order, count: usize) {
    entries.shared_sort_by(|one, other| {
        let ascending = match order.key {
            SortKey::Name => one.name.cmp(&other.name),
            SortKey::Bytes => one.bytes.cmp(&other.bytes),
            SortKey::Names => one.names.cmp(&other.names),
            SortKey::Owner => one.owner.cmp(&other.owner),
            SortKey::Mtime => (one.attr.mtime_ns / 1_000_000).cmp(&(other.attr.mtime_ns / 1_000_000)),
        };
        if order.is_descending { ascending.reverse() } else { ascending }
    });
    entries.truncate(count);
    entries.shared_sort_by(|one, other| one.name.cmp(&other.name));
}

/// Returns the policy of a file, or the one that new files in a directory get; empty: the cluster's default.
fn policy(attr: &Attr) -> String {
    let policy = Policy::of(attr);
    if policy == Policy::default() { String::new() } else { policy.to_string() }
}

/// Returns the name of a file type in JSON.
pub fn kind(kind: FileKind) -> &'static str {
    match kind {
        FileKind::Directory => "directory",
        FileKind::File => "file",
        FileKind::Symlink => "link",
        _ => "special",
    }
}

/// Encodes each name of a path.
pub fn encoded_path(path: &[u8]) -> String {
    Vec::from_iter(path.split(|byte| *byte == b'/').map(encoded)).join("/")
}

/// Encodes a name as a part of a URL: names are bytes, and JSON has text only.
fn encoded(name: &[u8]) -> String {
    let mut text = String::with_capacity(name.len());
    for &byte in name {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            text.push(char::from(byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_are_no_text_survive_a_url() {
        assert_eq!(encoded(b"a b/\xff"), "a%20b%2F%FF");
        assert_eq!(encoded_path(b"/a&b/\xff"), "/a%26b/%FF");
    }

    #[test]
    fn a_slice_yields_the_entries_that_come_first() {
        let first_two = |sort: &str| {
            let rows =
                [("a", Some(5), "zoe"), ("b", None, "ann"), ("c", Some(9), "zoe"), ("d", Some(5), "bob")];
            let entry = |(name, bytes, owner): (&'static str, _, &str)| Entry {
                name: name.into(),
                bytes,
                owner: owner.into(),
                ..Entry::default()
            };
            let mut entries = Vec::from(rows.map(entry));
            keep_first(&mut entries, Order::parse(sort).unwrap().unwrap(), 2);
            entries.iter().map(|entry| char::from(entry.name[0])).collect::<String>()
        };
        assert_eq!(
            ["-bytes", "bytes", "owner", "-name", "-mtime_ms"].map(first_two),
            ["ac", "ab", "bd", "cd", "ab"]
        );
        assert_eq!(["", "name"].map(Order::parse), [Ok(None), Ok(None)]);
        assert!(["-", "size", "--name"].iter().all(|sort| Order::parse(sort).is_err()));
    }
}
