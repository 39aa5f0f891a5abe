//! Whether the result of a call depends on its order with the call of another thread.

use super::Rule;
use super::visibility::Subject;
use crate::call::{Call, Path};

/// What a call uses and changes.
#[derive(Default)]
pub struct Footprint {
    resolves: Vec<Path>,
    lists: Option<Path>,
    /// The names that it makes or removes.
    toggles: Vec<Path>,
    /// The name that it gives to another file, without a moment in which it does not exist.
    replaces: Option<Path>,
    /// The directory whose new entries get another group or mode afterwards.
    hands_down: Option<Path>,
    inodes: Vec<u64>,
    changes_inodes: bool,
}

impl Footprint {
    /// `subjects` has an element for each path of the call, or one for its descriptor.
    pub fn of(call: &Call, subjects: &[Option<Subject>]) -> Footprint {
        let mut footprint = Footprint {
            resolves: call.paths().into_iter().cloned().collect(),
            inodes: subjects.iter().flatten().map(|file| file.inode).collect(),
            changes_inodes: !call.only_looks(),
            ..Footprint::default()
        };
        if let Call::Chmod(path, _) | Call::Share(path, _) = call {
            footprint.hands_down = Some(path.clone());
        }
        match call {
            Call::List(path) | Call::Watch(path, _) => footprint.lists = Some(path.clone()),
            _ if call.only_looks() => {}
            Call::Rename(from, to) if subjects[1].is_some_and(|old| old.attributes.is_file()) => {
                (footprint.toggles, footprint.replaces) = (vec![from.clone()], Some(to.clone()));
            }
            _ if call.is_on_entries() => footprint.toggles = footprint.resolves.clone(),
            _ => {
                let missing =
                    footprint.resolves.iter().zip(subjects).filter(|(_, subject)| subject.is_none());
                footprint.toggles = missing.map(|(path, _)| path.clone()).collect();
            }
        }
        footprint
    }

    /// Returns what is still certain about this call's result if `other` runs at the same time.
    pub fn rule_beside(&self, other: &Footprint) -> Rule {
        let passes = |name: &Path| self.resolves.iter().any(|path| path.starts_with(name));
        if other.toggles.iter().any(passes) {
            Rule::NoFailure
        } else if other.replaces.iter().any(passes)
            || other.toggles.iter().any(|name| Some(name.parent()) == self.lists)
            || self.toggles.iter().any(|name| Some(name.parent()) == other.hands_down)
            || other.changes_inodes && other.inodes.iter().any(|inode| self.inodes.contains(inode))
        {
            Rule::Status
        } else {
            Rule::Exact
        }
    }
}
