//! Which delegations are returned together, and which directories are idle.

use std::collections::{BTreeSet, HashSet};

use super::{LocalNamespace, Node};
use crate::metadata_cache::inode_table::Event;

impl LocalNamespace {
    /// Marks the delegations of `wanted` as being returned, with all that must be returned with them: those of
    /// local parents, of directories that have files in common with any of them and, if requested, of
    /// subdirectories. Returns the newly marked directories.
    pub(crate) fn mark_returning(&mut self, wanted: &[u64], with_subdirectories: bool) -> Vec<u64> {
        let mut rest: Vec<u64> = wanted.iter().filter_map(|&inode| self.directory_of(inode)).collect();
        if with_subdirectories {
            let mut next = 0;
            while let Some(&directory) = rest.get(next) {
                rest.extend(self.directories_in(directory));
                next += 1;
            }
        }
        let mut found = BTreeSet::new();
        while let Some(directory) = rest.pop() {
            if self.is_directory(directory) && found.insert(directory) {
                rest.extend(self.nodes.get(&directory).map(|node| node.parent));
                rest.extend(self.sharing_files(directory));
            }
        }
        let mut found: Vec<u64> = found.into_iter().collect();
        found.retain(|&directory| !self.is_returning(directory));
        for node in self.files_in(&found).iter().chain(&found).filter_map(|inode| self.nodes.get(inode)) {
            node.entry.lock().apply(Event::Recall);
        }
        found
    }

    /// Notes that other clients may have changed any of the inodes.
    pub(crate) fn contest(&self) {
        self.nodes.values().for_each(|node| node.entry.lock().contest());
    }

    /// Lists these directories with those above them, as far as they are known.
    pub(crate) fn with_parents(&self, directories: &[u64]) -> BTreeSet<u64> {
        let mut found = BTreeSet::new();
        for &directory in directories {
            let mut next = Some(directory);
            while let Some(directory) = next.filter(|&directory| found.insert(directory)) {
                next = self.nodes.get(&directory).map(|node| node.parent);
            }
        }
        found
    }

    fn directories_in(&self, directory: u64) -> Vec<u64> {
        let entries = self.entries(directory).into_iter().flat_map(|entries| entries.values().copied());
        entries.filter(|&child| self.is_directory(child)).collect()
    }

    /// Lists everything in these directories that is not a directory.
    pub(crate) fn files_in(&self, directories: &[u64]) -> Vec<u64> {
        let entries = directories.iter().filter_map(|&directory| self.entries(directory).ok());
        let all = entries.flat_map(|entries| entries.values().copied());
        let mut files: Vec<u64> = all.filter(|&inode| !self.is_directory(inode)).collect();
        files.sort_unstable();
        files.dedup();
        files
    }

    /// Removes directories whose delegation was returned, with the files in them.
    pub(crate) fn forget(&mut self, directories: &[u64]) {
        for &inode in directories {
            let Some(Node { directory: Some(directory), .. }) = self.drop_node(inode) else { continue };
            for (name, child) in directory.entries {
                if self.is_directory(child) {
                    self.roots.insert((inode, name), child);
                } else {
                    self.drop_node(child);
                }
            }
        }
        self.roots.retain(|_, root| self.nodes.contains_key(root));
    }

    /// Lists directories that were not used since `before`, if none that must be returned with them was.
    pub(crate) fn idle_since(&self, before: u64) -> Vec<u64> {
        let in_use = self
            .directories()
            .filter(|(inode, directory)| directory.last_used >= before || self.is_returning(*inode));
        let mut rest: Vec<u64> = in_use.map(|(inode, _)| inode).collect();
        let mut needed = HashSet::new();
        while let Some(directory) = rest.pop() {
            if needed.insert(directory) {
                rest.extend(self.directories_in(directory));
                rest.extend(self.sharing_files(directory));
            }
        }
        let mut idle: Vec<u64> =
            self.directories().map(|(inode, _)| inode).filter(|inode| !needed.contains(inode)).collect();
        idle.sort_unstable();
        idle
    }
}
