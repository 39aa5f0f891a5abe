//! What an argument of `cairn trash` selects, from both stored forms.
//!
//! The trash may have a million names, and a query reads only a page. So the command collects the pages below a path into a
//! [`Catalog`], and the pure functions here choose from that: `reach` for a path, and `pattern` for a pattern.

mod entry;
mod losses;
mod pattern;
mod reach;
mod removal;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_proto::fs::{Removal, RemovalList, RemovedNames, RemovedState, TrashHorizon, TrashItem};
use cairn_proto::sort::SharedSort;

pub use self::entry::{Contents, Entry, Stored};
pub use self::losses::Loss;
pub use self::pattern::Matches;
use super::sums;
use crate::namespace::system_dirs::is_in;

/// A file must be this much older than a removal to have surely been there: a mount may send the removal so much later.
const DELAY_NS: i64 = 1_000_000_000;

/// What the trash has at and below a path, as far as one user may see it.
#[derive(Debug, Default)]
pub struct Catalog {
    /// Oldest first.
    entries: Vec<Entry>,
    /// The ranks of the versions of each path.
    by_path: BTreeMap<Bytes, Vec<usize>>,
    horizon: TrashHorizon,
}

/// How far a selection goes beyond the removal that it begins with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// No further.
    Alone,
    /// Back through the earlier removals, for as long as nothing else has happened.
    Earlier,
    /// Also to the new files that other processes had removed just before.
    EarlierAndNew,
    /// As a purge cannot be undone, only to the other processes of one command, and to no item below the path. But also to all else
    /// that a pattern matches, and to the journals and tombstones below a path.
    Purge,
}

/// What a restore returns of a path, and what it leaves behind.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The path that was asked for.
    pub path: Bytes,
    /// The date just before which the entries stood together.
    pub moment_ns: i64,
    /// What returns, each directory before its entries.
    pub entries: Vec<Entry>,
    /// What would return, but is gone. Of a purge, also the other names that no listing shows.
    pub tombstones: Vec<Entry>,
    /// The directories that lack something.
    pub losses: Vec<Loss>,
    /// The earlier removals that cannot join, newest first.
    pub left_out: Vec<LeftOut>,
    /// Whether one command may have made such a removal, and those of the entries.
    pub may_lack_removals: bool,
    /// The new files that other processes had removed just before, newest first. They may be temporary ones.
    pub new_files: Vec<Entry>,
    /// Whether one series of commands may have removed them together with the entries.
    pub may_lack_new_files: bool,
}

/// An earlier removal that stays in the trash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    /// The number of its last entry.
    pub number: u64,
    /// When it ended.
    pub time_ns: i64,
    /// Number of its files and directories.
    pub names: u64,
    /// Why it cannot join.
    pub obstacle: Obstacle,
}

/// Why a removal does not belong to the moment of a selection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// A selected file was created or written after it began.
    LaterChange,
    /// It took an earlier file or directory of a selected path.
    SamePath,
}

/// A request that restores or purges a part of a selection.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// For an item.
    Item {
        /// Its number.
        number: u64,
        /// Its former path.
        path: Bytes,
    },
    /// For removed names.
    Names(RemovedNames),
}

impl Step {
    /// Returns the step for just one entry.
    pub fn of(entry: &Entry) -> Step {
        let path = entry.path.clone();
        match entry.stored {
            Stored::Item { .. } => Step::Item { number: entry.number, path },
            Stored::Names { first, remover } => Step::Names(RemovedNames {
                path,
                first,
                last: entry.number,
                remover,
                ..RemovedNames::default()
            }),
        }
    }

    /// Returns the former path at or below which it works.
    pub fn path(&self) -> &[u8] {
        match self {
            Step::Item { path, .. } | Step::Names(RemovedNames { path, .. }) => path,
        }
    }
}

impl Catalog {
    /// Returns the catalog of a path, given all items and the listing of the names at and below it.
    pub fn new(path: &[u8], items: &[TrashItem], names: &RemovalList) -> Catalog {
        let top = path.strip_suffix(b"/").unwrap_or(path);
        let items = Vec::from_iter(items.iter().filter(|item| is_in(&item.path, top)).map(Entry::of_item));

        let mut parts = names.removals.clone();
        parts.shared_sort_by_key(|part| part.last);

        let entries = merged(items, &parts);
        let mut by_path: BTreeMap<Bytes, Vec<usize>> = BTreeMap::new();
        entries.iter().for_each(|entry| by_path.entry(entry.path.clone()).or_default().push(entry.rank));
        Catalog { entries, by_path, horizon: names.horizon.unwrap_or_default() }
    }

    /// Returns the lines of `cairn trash ls`, oldest first, given all items and the sums of all names.
    pub fn lines(items: &[TrashItem], sums: Vec<Removal>) -> Vec<Entry> {
        merged(items.iter().map(Entry::of_item).collect(), &sums::listed(sums))
    }

    /// Returns what can come back with a path, oldest first.
    pub fn listed(&self, path: &[u8]) -> Vec<&Entry> {
        Vec::from_iter(self.below(path).into_iter().filter(|entry| entry.is_there()))
    }

    /// Returns the request that purges those of a user's names which no line of `cairn trash ls` shows: journals, tombstones and
    /// blank young names.
    pub fn unlisted_of(&self, uid: u32) -> Option<Step> {
        let is_unlisted = |entry: &&Entry| {
            entry.state != RemovedState::Kept || (entry.is_young && entry.is_blank() && !entry.is_in_tree)
        };
        let own = self.entries.iter().filter(|entry| entry.uid == uid).filter(is_unlisted);
        let numbers = Vec::from_iter(own.map(|entry| entry.number));
        (!numbers.is_empty())
            .then(|| Step::Names(RemovedNames { path: "/".into(), numbers, ..RemovedNames::default() }))
    }

    /// Returns the items of a selection whose directories have to be read, since more than they themselves may return.
    pub fn unread_items<'a>(&self, selection: &'a Selection) -> Vec<&'a Entry> {
        let depends_on_times = selection.entries.len() + selection.tombstones.len() > 1
            || !selection.new_files.is_empty()
            || losses::is_near(self.horizon.oldest_ns, selection.moment_ns);
        Vec::from_iter(selection.entries.iter().filter(|entry| depends_on_times && entry.is_unread()))
    }

    /// Adds what has been read of an item.
    pub fn set_contents(&mut self, item: &Entry, contents: Contents) {
        self.entries[item.rank].set_contents(contents);
    }

    /// Returns the entries at and below a path, oldest first. A journal counts only for its own path.
    fn below(&self, path: &[u8]) -> Vec<&Entry> {
        let mut entries = self.all_below(path);
        entries.retain(|entry| entry.state != RemovedState::Journal || entry.path == path);
        entries
    }

    fn all_below(&self, path: &[u8]) -> Vec<&Entry> {
        let top = path.strip_suffix(b"/").unwrap_or(path);
        let bound = |next: u8| Bytes::from([top, &[next]].concat());
        let inside = self.by_path.range(bound(b'/')..bound(b'/' + 1)).flat_map(|(_, ranks)| ranks);
        let mut ranks = Vec::from_iter(self.by_path.get(top).into_iter().flatten().chain(inside).copied());
        ranks.shared_sort();
        ranks.into_iter().map(|rank| &self.entries[rank]).collect()
    }
}

/// Merges the two forms by date, and ranks them. Each keeps its own order, which is right even if the clocks were set back.
fn merged(items: Vec<Entry>, parts: &[Removal]) -> Vec<Entry> {
    let mut names = parts.iter().map(Entry::of_part).peekable();
    let mut entries = Vec::new();
    for item in items {
        while let Some(name) =
            names.next_if(|name| (name.time_ns, name.number) <= (item.time_ns, item.number))
        {
            // An item has its tombstone from the first step of its purge on.
            let is_its_tombstone = name.number == item.number && name.state == RemovedState::Purged;
            entries.extend((!is_its_tombstone).then_some(name));
        }
        entries.push(item);
    }

    entries.extend(names);
    entries.iter_mut().enumerate().for_each(|(rank, entry)| entry.rank = rank);
    entries
}

impl Selection {
    /// Returns a selection of just these entries, which are at or below a path.
    fn of<'a>(path: &[u8], chosen: impl IntoIterator<Item = &'a Entry>) -> Selection {
        let mut chosen = Vec::from_iter(chosen.into_iter().cloned());
        chosen.shared_sort_by(|one, other| {
            (&one.path, Reverse(one.rank)).cmp(&(&other.path, Reverse(other.rank)))
        });

        let moment_ns = chosen.iter().map(|entry| entry.began_ns).min().unwrap_or(0);
        let (entries, tombstones) = chosen.into_iter().partition(Entry::is_there);
        Selection {
            path: Bytes::copy_from_slice(path),
            moment_ns,
            entries,
            tombstones,
            ..Selection::default()
        }
    }

    /// Whether its path was a directory.
    pub fn is_directory(&self) -> bool {
        self.entries.first().is_some_and(|first| first.is_directory || first.path != self.path)
    }

    /// Returns the entries whose directories it does not have.
    pub fn tops(&self) -> Vec<&Entry> {
        let paths = BTreeSet::from_iter(self.entries.iter().map(|entry| &entry.path[..]));
        Vec::from_iter(
            self.entries.iter().filter(|entry| !entry.ancestors().any(|above| paths.contains(above))),
        )
    }

    /// Returns the requests for the entries, in their order.
    pub fn steps(&self) -> Vec<Step> {
        let are_names = |one: &Entry, other: &Entry| !one.is_item() && !other.is_item();
        let step = |run: &[Entry]| match run {
            [item] if item.is_item() => Step::of(item),
            names => Step::Names(self.by_numbers(names)),
        };
        self.entries.chunk_by(are_names).map(step).collect()
    }

    /// Returns the requests that leave no name of it.
    pub fn purge_steps(&self) -> Vec<Step> {
        let tombstones =
            (!self.tombstones.is_empty()).then(|| Step::Names(self.by_numbers(&self.tombstones)));
        self.steps().into_iter().chain(tombstones).collect()
    }

    fn by_numbers(&self, names: &[Entry]) -> RemovedNames {
        let numbers = names.iter().map(|name| name.number).collect();
        RemovedNames { path: self.path.clone(), numbers, ..RemovedNames::default() }
    }
}
