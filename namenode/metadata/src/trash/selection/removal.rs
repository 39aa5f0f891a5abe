//! Groups entries into *removals*: what one process has taken without a pause, or one item.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cairn_proto::fs::RemovedState;
use cairn_proto::sort::SharedSort;

use super::Entry;
use crate::trash::max_pause_ns;

/// Entries that could stand in one tree.
#[derive(Debug, Default)]
pub(super) struct Tree<'a> {
    /// The latest version of each path.
    versions: BTreeMap<&'a [u8], &'a Entry>,
    /// For each directory above them, the entry below it that was removed last.
    last_below: BTreeMap<&'a [u8], &'a Entry>,
}

impl<'a> Tree<'a> {
    /// Adds an entry. A placeholder leaves its path free.
    pub fn add(&mut self, entry: &'a Entry) {
        if entry.is_placeholder() {
            return;
        }

        self.versions.entry(&entry.path).or_insert(entry);
        for directory in entry.ancestors() {
            if self.last_below(directory).is_some_and(|last| last.rank > entry.rank) {
                break;
            }
            self.last_below.insert(directory, entry);
        }
    }

    pub fn version_at(&self, path: &[u8]) -> Option<&'a Entry> {
        self.versions.get(path).copied()
    }

    pub fn last_below(&self, path: &[u8]) -> Option<&'a Entry> {
        self.last_below.get(path).copied()
    }

    /// Returns an entry that cannot have stood together with this one: it has its path, was in another directory of that path, or
    /// is a file where this one needs a directory.
    pub fn rival_of(&self, entry: &Entry) -> Option<&'a Entry> {
        let below = self.last_below(&entry.path).filter(|last| last.rank > entry.rank || !entry.is_directory);
        let displaces = |above: &&Entry| {
            !above.is_directory || above.contents.as_ref().is_some_and(|tree| tree.displaces(entry))
        };
        let above = || entry.ancestors().filter_map(|path| self.version_at(path)).find(displaces);
        self.version_at(&entry.path).or(below).or_else(above)
    }
}

/// A removal.
#[derive(Debug)]
pub(super) struct Removal<'a> {
    /// Newest first. There is at least one.
    pub entries: Vec<&'a Entry>,
}

impl<'a> Removal<'a> {
    pub fn last(&self) -> &'a Entry {
        self.entries[0]
    }

    pub fn began_ns(&self) -> i64 {
        self.entries[self.entries.len() - 1].began_ns
    }

    /// Whether it has taken only directories and empty files, or temporary files that have expired since.
    pub fn is_blank(&self) -> bool {
        self.entries.iter().all(|entry| entry.is_blank() || entry.state == RemovedState::Expired)
    }

    pub fn took(&self, path: &[u8]) -> bool {
        self.entries.iter().any(|entry| entry.path == path)
    }
}

/// Returns the removals of entries that are ordered by rank. The one that has ended last comes first.
pub(super) fn removals<'a>(entries: &[&'a Entry]) -> Vec<Removal<'a>> {
    let mut removals = Vec::new();
    let mut by_process: BTreeMap<u64, Vec<&Entry>> = BTreeMap::new();
    for &entry in entries.iter().rev() {
        match entry.remover() {
            Some(remover) => by_process.entry(remover).or_default().push(entry),
            None => removals.push(Removal { entries: vec![entry] }),
        }
    }

    for (remover, own) in by_process {
        for mut series in
            own.chunk_by(|later, earlier| later.began_ns - earlier.time_ns <= max_pause_ns(remover))
        {
            while !series.is_empty() {
                // An unknown process may be an S3 gateway, which creates and removes the directories of one tree many times.
                let (latest, earlier) =
                    series.split_at(if remover == 0 { series.len() } else { latest_generation(series) });
                removals.push(Removal { entries: latest.to_vec() });
                series = earlier;
            }
        }
    }

    removals.shared_sort_by_key(|removal| Reverse(removal.last().rank));
    removals
}

/// Returns how many of a process's entries, newest first, it has removed since it last created a path anew. Paths of new files do
/// not count: a program may take and release a lock file all the time.
fn latest_generation(series: &[&Entry]) -> usize {
    let mut tree = Tree::default();
    for (index, entry) in series.iter().enumerate() {
        let is_lasting = !entry.is_new || entry.taken.count > 0;
        if let Some(successor) = tree.rival_of(entry).filter(|_| is_lasting) {
            let is_later =
                |other: &&Entry| other.rank >= successor.rank || other.time_ns > successor.created_ns;
            return series[..index].partition_point(is_later);
        }
        tree.add(entry);
    }
    series.len()
}
