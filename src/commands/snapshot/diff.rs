//! `cairn snapshot diff`: the changes of a directory between two snapshots, or since one.
//!
//! The library's comparison returns names with their inodes. An inode keeps its number, so one that has another name
//! was renamed, whatever else has changed. The contents of a directory that was created, deleted or renamed are
//! not listed one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;

use anyhow::Result;
use cairn_client::{Difference, FileType, Metadata, TreeEntry, TreeState, fs};
use clap::Args;
use serde_json::{Value, json};

use super::{own_number, top};
use crate::client::Client;
use crate::output;
use crate::path_error::PathError;
use crate::paths::ClusterPath;

/// Arguments of `cairn snapshot diff`.
#[derive(Args)]
pub struct Diff {
    /// The directory
    #[arg(value_name = "DIR")]
    directory: ClusterPath,
    /// The earlier snapshot
    #[arg(value_name = "FROM")]
    from: String,
    /// The later one (else the present)
    #[arg(value_name = "TO")]
    to: Option<String>,
    /// As a JSON array
    #[arg(long)]
    json: bool,
}

/// Shows the changes.
pub async fn diff(client: Arc<Client>, args: Diff) -> Result<()> {
    let (_, from) = top(&client, &args.directory, &args.from).await?;
    let to = match &args.to {
        Some(name) => state(&top(&client, &args.directory, name).await?.1),
        None => TreeState::Present,
    };
    let mut comparison = client.cluster.compare(&client.user(), own_number(&from), state(&from), to);
    let (mut before, mut after) = (Tree::default(), Tree::default());
    while let Some(page) = comparison.next_page().await.map_err(PathError::remote(&args.directory))? {
        for Difference { directory, name, before: old, after: new } in page {
            before.add((directory, name.clone()), old);
            after.add((directory, name), new);
        }
    }
    let changes = compare(&before, &after);
    if args.json {
        return output::print_json(&changes.iter().map(value).collect());
    }
    let mut out = output::stdout();
    for change in &changes {
        writeln!(out, "{}", line(change))?;
    }
    out.flush()?;
    Ok(())
}

/// A difference between two trees.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Modified(Vec<u8>),
    Came(Vec<u8>),
    Went(Vec<u8>),
    Renamed(Vec<u8>, Vec<u8>),
}

/// A name: the inode of its directory, and the name itself.
type Name = (u64, Vec<u8>);

/// The part of a tree that differs from another.
#[derive(Default)]
struct Tree {
    /// Inode and path of each name.
    names: BTreeMap<Name, (u64, Vec<u8>)>,
    inodes: BTreeMap<u64, Metadata>,
}

impl Tree {
    fn add(&mut self, name: Name, entry: Option<TreeEntry>) {
        if let Some(TreeEntry { path, metadata }) = entry {
            self.names.insert(name, (metadata.inode, path));
            self.inodes.insert(metadata.inode, metadata);
        }
    }
}

/// Returns the state that the top of a tree is in.
fn state(top: &fs::Attr) -> TreeState {
    cairn_proto::snapshot::parts(top.inode).map_or(TreeState::Present, |(seq, _)| TreeState::Snapshot(seq))
}

/// Whether an inode has changed, apart from its names.
fn is_modified(before: &Metadata, after: &Metadata, renamed: bool) -> bool {
    let shape = |attr: &Metadata| (attr.mode, attr.uid, attr.gid, attr.has_acl);
    if before.is_dir() {
        // A directory's times and version change with its names, which are compared separately.
        return shape(before) != shape(after);
    }
    let content = |attr: &Metadata| (attr.size, attr.allocated, attr.mtime_ns, attr.replication);
    // Adding or removing a name changes the version as well.
    let same_names = !renamed && before.nlink == after.nlink;
    shape(before) != shape(after)
        || content(before) != content(after)
        || (same_names && before.version != after.version)
}

/// Whether a file was replaced by another of the same name, as editors and `cairn put -f` do.
fn is_replaced(before: &Tree, after: &Tree, name: &Name) -> bool {
    let (Some((old, _)), Some((new, _))) = (before.names.get(name), after.names.get(name)) else {
        return false;
    };
    let is_file =
        |tree: &Tree, inode| tree.inodes.get(inode).is_some_and(|attr| attr.file_type == FileType::File);
    let have_other_names = after.inodes.contains_key(old) || before.inodes.contains_key(new);
    old != new && is_file(before, old) && is_file(after, new) && !have_other_names
}

fn compare(before: &Tree, after: &Tree) -> Vec<Change> {
    let only = |one: &Tree, other: &Tree| {
        let leads_there =
            |name: &Name, inode: u64| other.names.get(name).is_some_and(|(there, _)| *there == inode);
        let differs = one
            .names
            .iter()
            .filter(|(name, (inode, _))| !leads_there(name, *inode) && !is_replaced(before, after, name));
        let mut by_inode: BTreeMap<u64, Vec<(Name, Vec<u8>)>> = BTreeMap::new();
        for (name, (inode, path)) in differs {
            by_inode.entry(*inode).or_default().push((name.clone(), path.clone()));
        }
        by_inode
    };
    let (went, mut came) = (only(before, after), only(after, before));
    let replaced = after.names.iter().filter(|(name, _)| is_replaced(before, after, name));
    let mut found: BTreeSet<Change> = replaced.map(|(_, (_, path))| Change::Modified(path.clone())).collect();
    let mut touched = BTreeSet::new();
    let mut renamed = BTreeSet::new();
    for (inode, old) in went {
        let mut new = came.remove(&inode).unwrap_or_default().into_iter();
        for ((parent, _), path) in old {
            touched.insert(parent);
            if let Some(((into, _), now)) = new.next() {
                touched.insert(into);
                renamed.insert(inode);
                found.insert(Change::Renamed(path, now));
            } else if parent == 0 || after.inodes.contains_key(&parent) {
                found.insert(Change::Went(path));
            }
        }
        came.entry(inode).or_default().extend(new);
    }
    for ((parent, _), path) in came.into_values().flatten() {
        touched.insert(parent);
        if parent == 0 || before.inodes.contains_key(&parent) {
            found.insert(Change::Came(path));
        }
    }
    let mut shown = BTreeSet::new();
    for (inode, path) in after.names.values() {
        let (Some(old), Some(new)) = (before.inodes.get(inode), after.inodes.get(inode)) else { continue };
        let is_modified = touched.contains(inode) || is_modified(old, new, renamed.contains(inode));
        if is_modified && shown.insert(*inode) {
            found.insert(Change::Modified(path.clone()));
        }
    }
    let mut found: Vec<Change> = found.into_iter().collect();
    found.sort_by(|a, b| (path_of(a), a).cmp(&(path_of(b), b)));
    found
}

fn path_of(change: &Change) -> &[u8] {
    match change {
        Change::Modified(path) | Change::Came(path) | Change::Went(path) | Change::Renamed(path, _) => path,
    }
}

/// Formats a path below the directory, as `hdfs snapshotDiff` does.
fn shown(path: &[u8]) -> String {
    format!(
        ".{}{}",
        if path.is_empty() || path.starts_with(b"/") { "" } else { "/" },
        String::from_utf8_lossy(path)
    )
}

fn line(change: &Change) -> String {
    let shown = |path: &[u8]| String::from_utf8_lossy(&output::name(shown(path).as_bytes())).into_owned();
    match change {
        Change::Modified(path) => format!("M {}", shown(path)),
        Change::Came(path) => format!("+ {}", shown(path)),
        Change::Went(path) => format!("- {}", shown(path)),
        Change::Renamed(old, new) => format!("R {} -> {}", shown(old), shown(new)),
    }
}

fn value(change: &Change) -> Value {
    match change {
        Change::Modified(path) => json!({ "change": "M", "path": shown(path) }),
        Change::Came(path) => json!({ "change": "+", "path": shown(path) }),
        Change::Went(path) => json!({ "change": "-", "path": shown(path) }),
        Change::Renamed(old, new) => json!({ "change": "R", "path": shown(old), "to": shown(new) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parent, name, inode, version; a directory if the name ends with a slash.
    fn tree(names: &[(u64, &str, u64, u64)]) -> Tree {
        let mut tree = Tree::default();
        let mut paths = BTreeMap::from([(0, String::new()), (1, String::new())]);
        for (parent, name, inode, version) in names {
            let plain = name.trim_end_matches('/');
            let path = if *parent == 0 { String::new() } else { format!("{}/{plain}", paths[parent]) };
            let kind = if *name != plain || *parent == 0 { FileType::Directory } else { FileType::File };
            let mut attr = Metadata::default();
            (attr.inode, attr.version, attr.file_type) = (*inode, *version, kind);
            tree.names.insert((*parent, plain.as_bytes().to_vec()), (*inode, path.clone().into_bytes()));
            tree.inodes.insert(*inode, attr);
            paths.insert(*inode, path);
        }
        tree
    }

    fn lines(before: &Tree, after: &Tree) -> Vec<String> {
        compare(before, after).iter().map(line).collect()
    }

    #[test]
    fn created_deleted_moved_and_modified_files_are_listed() {
        let before = tree(&[
            (0, "", 1, 1),
            (1, "d/", 2, 1),
            (2, "kept", 3, 1),
            (2, "changed", 4, 1),
            (1, "old/", 5, 1),
            (5, "inside", 6, 1),
            (1, "gone/", 7, 1),
            (7, "with", 8, 1),
        ]);
        assert!(lines(&before, &before).is_empty());
        let after = tree(&[
            (0, "", 1, 9),
            (1, "d/", 2, 1),
            (2, "kept", 3, 1),
            (2, "changed", 4, 2),
            (1, "new/", 5, 3),
            (5, "inside", 6, 1),
            (1, "fresh/", 10, 1),
            (10, "file", 11, 1),
        ]);
        assert_eq!(
            lines(&before, &after),
            ["M .", "M ./d/changed", "+ ./fresh", "- ./gone", "R ./old -> ./new"]
        );
    }

    #[test]
    fn a_new_file_in_the_place_of_another_is_a_modified_one() {
        let before = tree(&[(0, "", 1, 1), (1, "a", 2, 1), (1, "d/", 3, 1)]);
        let after = tree(&[(0, "", 1, 2), (1, "a", 4, 1), (1, "d", 5, 1)]);
        assert_eq!(lines(&before, &after), ["M .", "M ./a", "+ ./d", "- ./d"]);
    }

    #[test]
    fn a_file_that_replaces_another_is_renamed_and_the_other_gone() {
        let before = tree(&[(0, "", 1, 1), (1, "a", 2, 1), (1, "b", 3, 1)]);
        let after = tree(&[(0, "", 1, 2), (1, "b", 2, 2)]);
        assert_eq!(lines(&before, &after), ["M .", "R ./a -> ./b", "- ./b"]);
    }

    #[test]
    fn another_name_is_no_change_of_the_file() {
        let before = tree(&[(0, "", 1, 1), (1, "a", 2, 1)]);
        let mut after = tree(&[(0, "", 1, 2), (1, "a", 2, 2), (1, "b", 2, 2)]);
        after.inodes.get_mut(&2).unwrap().nlink = 2;
        assert_eq!(lines(&before, &after), ["M .", "+ ./b"]);
    }
}
