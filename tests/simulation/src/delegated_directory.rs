//! The states that a delegated directory went through, given the results of its client's operations.

use std::collections::{BTreeMap, BTreeSet};

/// An entry of a delegated directory: a directory, or a file with the size written to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry {
    /// An empty directory.
    Directory,
    /// A file with its size in bytes.
    File(u64),
}

/// The entries of a delegated directory at one moment.
pub type Entries = BTreeMap<String, Entry>;

/// The known history of a delegated directory.
#[derive(Debug, Clone, Default)]
pub struct DirectoryRecord {
    /// All states, from empty on. The last one may not have been reached yet.
    pub states: Vec<Entries>,
    /// Indexes of the states that nobody may see: a file is truncated, and its new content comes in the same commit.
    pub hidden: BTreeSet<usize>,
    /// The sizes of rewritten files that are not synced, each with those that the file keeps if the new bytes are lost.
    pub old_sizes: BTreeMap<u64, BTreeSet<u64>>,
    /// Index of the last acknowledged state.
    pub acknowledged: usize,
    /// Index of the last synced state.
    pub synced: usize,
    /// The session was closed in order and never lost.
    pub finished: bool,
    /// An operation failed, or the session was lost during one: the directory is not checked.
    pub indeterminate: bool,
    /// Reads by other clients that missed acknowledged operations: violations, unless the session was lost.
    pub stale_reads: Vec<String>,
}

impl DirectoryRecord {
    /// Records that a file of the size `old` is rewritten with the size `new`.
    pub fn note_rewrite(&mut self, old: u64, new: u64) {
        let earlier = self.old_sizes.get(&old).cloned().unwrap_or_default();
        self.old_sizes.entry(new).or_default().extend(earlier.into_iter().chain([old]));
    }

    /// Returns whether `found` is one of the states from index `from` on. Without `exact_sizes`, files may be empty or
    /// have their old content.
    pub fn allows(&self, found: &Entries, from: usize, exact_sizes: bool) -> bool {
        let fits = |(name, entry): (&String, &Entry)| match (entry, found.get(name)) {
            (Entry::File(size), Some(Entry::File(existing))) => {
                let is_old = self.old_sizes.get(size).is_some_and(|old| old.contains(existing));
                existing == size || (!exact_sizes && (*existing == 0 || is_old))
            }
            (entry, existing) => existing == Some(entry),
        };
        let same = |state: &Entries| state.len() == found.len() && state.iter().all(fits);
        let mut states = self.states.iter().enumerate().skip(from);
        states.any(|(index, state)| !self.hidden.contains(&index) && same(state))
    }
}
