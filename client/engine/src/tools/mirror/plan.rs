//! Decides what a round does for the differences between two snapshots, and in which order.
//!
//! Inodes are named by their numbers at the source. All old names go before any new one comes, so renames cannot be in
//! each other's way: an inode that would lose its last name waits in a directory of the round. The plan depends on the two
//! snapshots alone, and each step can tell whether it is done. So a round is resumed by running its plan again.

use std::collections::BTreeMap;

use crate::tools::compare::Difference;
use crate::types::metadata::Metadata;

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub directory: u64,
    pub name: Vec<u8>,
}

/// What is done to an inode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Finds the target's inode by the path that it had when the round began.
    Locate(Vec<u8>),
    /// Moves it from this name into the round's directory.
    Park(Name),
    /// Removes this name; a directory is empty by then.
    Remove(Name),
    /// Creates it, without content.
    Create(Name),
    /// Moves it from the round's directory to this name.
    Unpark(Name),
    /// Gives it another name.
    Link(Name),
    /// Gives it its content and attributes.
    Update,
}

/// Steps that do not depend on each other.
pub(super) type Stage = Vec<(u64, Action)>;

/// An inode that a round deals with.
#[derive(Debug, Default)]
pub(super) struct Inode {
    pub before: Option<Metadata>,
    pub after: Option<Metadata>,
    /// One of its paths, for messages.
    pub path: Vec<u8>,
}

/// The steps of a round.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub inodes: BTreeMap<u64, Inode>,
    /// Lead to the new names and files.
    pub stages: Vec<Stage>,
    /// Updates the directories, when nothing changes their times any more.
    pub last: Stage,
}

/// The order of the stages. Directories are removed from the bottom up. They are placed from the top down, so the
/// directory that one moves into is never inside of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Order {
    Locate,
    Park,
    RemoveFiles,
    RemoveDirectories(std::cmp::Reverse<usize>),
    PlaceDirectories(usize),
    PlaceFiles,
    Link,
    UpdateFiles,
}

/// What has become of the names of an inode. Each has its depth.
#[derive(Default)]
struct Names {
    old_path: Vec<u8>,
    has_kept_one: bool,
    went: Vec<(Name, usize)>,
    came: Vec<(Name, usize)>,
}

impl Plan {
    /// Plans a round in the directory `top`, which itself is neither created nor removed.
    pub fn new(top: u64, differences: Vec<Difference>) -> Plan {
        let mut plan = Plan::default();
        let mut stages: BTreeMap<Order, Stage> = BTreeMap::new();
        for (id, names) in plan.sort(differences) {
            let Inode { before, after, .. } = &plan.inodes[&id];
            let is_dir = before.or(*after).is_some_and(|metadata| metadata.is_dir());
            let mut add = |order, action| stages.entry(order).or_default().push((id, action));
            match after {
                _ if before.map(|old| old.version) == after.map(|new| new.version) => {}
                Some(_) if is_dir => plan.last.push((id, Action::Update)),
                Some(_) => add(Order::UpdateFiles, Action::Update),
                None => {}
            }
            if id == top {
                continue;
            }
            let (mut went, mut came) = (names.went.into_iter(), names.came.into_iter());
            if before.is_some() {
                add(Order::Locate, Action::Locate(names.old_path));
            }
            if !names.has_kept_one
                && let Some((first, depth)) = came.next()
            {
                let order = if is_dir { Order::PlaceDirectories(depth) } else { Order::PlaceFiles };
                match went.next() {
                    Some((old, _)) => {
                        add(Order::Park, Action::Park(old));
                        add(order, Action::Unpark(first));
                    }
                    None => add(order, Action::Create(first)),
                }
            }
            for (name, depth) in went {
                let order = if is_dir {
                    Order::RemoveDirectories(std::cmp::Reverse(depth))
                } else {
                    Order::RemoveFiles
                };
                add(order, Action::Remove(name));
            }
            came.for_each(|(name, _)| add(Order::Link, Action::Link(name)));
        }
        plan.stages = stages.into_values().collect();
        plan
    }

    /// Whether the round needs a directory of its own.
    pub fn parks(&self) -> bool {
        self.stages.iter().flatten().any(|(_, action)| matches!(action, Action::Park(_)))
    }

    /// Notes the inodes of the differences, and returns the names of each.
    fn sort(&mut self, differences: Vec<Difference>) -> BTreeMap<u64, Names> {
        let depth = |path: &[u8]| path.iter().filter(|byte| **byte == b'/').count();
        let mut all: BTreeMap<u64, Names> = BTreeMap::new();
        for Difference { directory, name, before, after } in differences {
            let name = Name { directory, name };
            let is_kept =
                before.as_ref().map(|old| old.metadata.inode) == after.as_ref().map(|new| new.metadata.inode);
            if let Some(old) = before {
                let (inode, names) = (
                    self.inodes.entry(old.metadata.inode).or_default(),
                    all.entry(old.metadata.inode).or_default(),
                );
                names.has_kept_one |= is_kept;
                names.went.extend((!is_kept).then(|| (name.clone(), depth(&old.path))));
                (inode.before, inode.path) = (Some(old.metadata), old.path.clone());
                names.old_path = old.path;
            }
            if let Some(new) = after {
                let (inode, names) = (
                    self.inodes.entry(new.metadata.inode).or_default(),
                    all.entry(new.metadata.inode).or_default(),
                );
                names.came.extend((!is_kept).then(|| (name, depth(&new.path))));
                (inode.after, inode.path) = (Some(new.metadata), new.path);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::compare::TreeEntry;
    use crate::types::metadata::FileType;

    /// A difference of a name whose path ends with it; inodes below 10 are directories.
    fn difference(directory: u64, path: &str, before: Option<u64>, after: Option<u64>) -> Difference {
        let entry = |inode: u64, version| {
            let file_type = if inode < 10 { FileType::Directory } else { FileType::File };
            TreeEntry {
                path: path.into(),
                metadata: Metadata { inode, file_type, version, ..Metadata::default() },
            }
        };
        let (before, after) = (before.map(|inode| entry(inode, 1)), after.map(|inode| entry(inode, 2)));
        Difference { directory, name: path.rsplit('/').next().unwrap().into(), before, after }
    }

    fn name(directory: u64, name: &str) -> Name {
        Name { directory, name: name.into() }
    }

    #[test]
    fn a_directory_and_its_child_change_places_through_the_directory_of_the_round() {
        let plan = Plan::new(
            1,
            vec![
                difference(0, "", Some(1), Some(1)),
                difference(1, "a", Some(2), Some(3)),
                difference(2, "a/b", Some(3), None),
                difference(3, "a/b", None, Some(2)),
            ],
        );
        assert_eq!(
            plan.stages[1..],
            [
                vec![(2, Action::Park(name(1, "a"))), (3, Action::Park(name(2, "b")))],
                vec![(3, Action::Unpark(name(1, "a")))],
                vec![(2, Action::Unpark(name(3, "b")))],
            ]
        );
        assert_eq!(plan.last, [1, 2, 3].map(|directory| (directory, Action::Update)));
    }

    #[test]
    fn a_file_that_keeps_a_name_is_linked_and_not_moved() {
        let plan = Plan::new(
            1,
            vec![
                difference(1, "kept", Some(10), Some(10)),
                difference(1, "old", Some(10), None),
                difference(1, "new", None, Some(10)),
            ],
        );
        assert!(!plan.parks());
        assert_eq!(
            plan.stages[1..],
            [
                vec![(10, Action::Remove(name(1, "old")))],
                vec![(10, Action::Link(name(1, "new")))],
                vec![(10, Action::Update)],
            ]
        );
    }
}
