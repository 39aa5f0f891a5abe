//! Directories that were delegated without the entries that they had.
//!
//! These *old* names stay the namenode's: it answers their lookups, and the delegation is returned before one of them
//! changes. To create a name, the client has to know that it is no old one. So it fetches their hashes, a range of names
//! at a time. Such a directory is always a root, and its old subdirectories are not delegated with it.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use cairn_proto::fs::{HashNames, NameHashes};
use cairn_proto::path::name_hash;

use super::{LocalError, LocalNamespace, Place};

/// The known ranges of old names, by their first name. They do not overlap.
#[derive(Debug, Default)]
pub(super) struct OldNames(BTreeMap<Bytes, NameHashes>);

impl OldNames {
    /// Returns the range with a name; its hashes are sorted.
    fn range_of(&self, name: &[u8]) -> Option<&NameHashes> {
        let (_, range) = self.0.range::<[u8], _>((Unbounded, Included(name))).next_back()?;
        (range.before.is_empty() || *name < *range.before).then_some(range)
    }

    /// Returns where the next range after a name begins.
    fn next_start(&self, name: &[u8]) -> Option<&Bytes> {
        self.0.range::<[u8], _>((Excluded(name), Unbounded)).next().map(|(from, _)| from)
    }
}

impl LocalNamespace {
    fn old_names(&self, directory: u64) -> Option<&OldNames> {
        self.nodes.get(&directory)?.directory.as_ref()?.old_names.as_ref()
    }

    /// Returns whether a directory has entries that only the namenode knows.
    pub(crate) fn is_partial(&self, directory: u64) -> bool {
        self.old_names(directory).is_some()
    }

    /// Fails unless it is known here whether a name exists. `Unlisted`: its range has to be fetched to tell.
    pub(crate) fn check_known(&self, place @ (directory, name): &Place) -> Result<(), LocalError> {
        let Some(old) = self.old_names(*directory) else { return Ok(()) };
        if self.entries(*directory)?.contains_key(name) {
            return Ok(());
        }
        match old.range_of(name) {
            Some(range) if range.hashes.binary_search(&name_hash(name)).is_ok() => Err(LocalError::NotLocal),
            Some(_) => Ok(()),
            None => Err(LocalError::Unlisted(place.clone())),
        }
    }

    /// Returns the query for the next range that is needed for a name; `None`: none is.
    pub(crate) fn missing_range(&self, (directory, name): &Place) -> Option<HashNames> {
        let old = self.old_names(*directory).filter(|old| old.range_of(name).is_none())?;
        // One range from the start covers most directories.
        let from = if old.0.is_empty() { Bytes::new() } else { name.clone() };
        let before = old.next_start(&from).cloned().unwrap_or_default();
        Some(HashNames { directory: *directory, from, before })
    }

    /// Adds the answer to such a query, unless a part of its range is known by now.
    pub(crate) fn add_range(&mut self, asked: HashNames, mut range: NameHashes) {
        let directory = self.nodes.get_mut(&asked.directory).and_then(|node| node.directory.as_mut());
        let Some(old) = directory.and_then(|directory| directory.old_names.as_mut()) else { return };
        let reaches = |next: &Bytes| range.before.is_empty() || *next < range.before;
        if old.range_of(&asked.from).is_none() && !old.next_start(&asked.from).is_some_and(reaches) {
            range.hashes.sort_unstable();
            old.0.insert(asked.from, range);
        }
    }

    /// Returns the memory for all hashes and ranges, as a number of inodes that need as much.
    pub(crate) fn weight_of_hashes(&self) -> usize {
        let ranges =
            self.roots.values().filter_map(|&root| self.old_names(root)).flat_map(|old| old.0.values());
        ranges.map(|range| 1 + range.hashes.len() / 100).sum()
    }
}
