//! The selection of a pattern: the latest version of each matching path, without mixing generations.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::fs::RemovedState;
use cairn_proto::sort::SharedSort;

use super::removal::removals;
use super::{Catalog, Entry, Reach, losses};
use crate::trash::max_pause_ns;

/// The entries that match a pattern, newest first. [`Catalog::select`] has the selection for the path and the number of each.
#[derive(Debug, Default)]
pub struct Matches {
    /// Those that return.
    pub selected: Vec<Entry>,
    /// Those that were removed along with an earlier file of a matching path, such as the log of an earlier database.
    pub earlier: Vec<Entry>,
    /// The new files that other processes have removed than the last one. They may be temporary ones.
    pub new_files: Vec<Entry>,
    /// The trash has dropped, without their names, removals that came just before.
    pub may_lack_more: bool,
}

impl Catalog {
    /// Returns the entries whose paths fit. The entries of removed trees count only if nothing else fits.
    pub fn matches(&self, fits: impl Fn(&[u8]) -> bool, reach: Reach) -> Matches {
        let is_listed =
            |entry: &&Entry| entry.state != RemovedState::Journal && !(entry.is_young && entry.is_blank());
        let mut fitting =
            Vec::from_iter(self.entries.iter().filter(is_listed).filter(|entry| fits(&entry.path)));
        if fitting.iter().any(|entry| !entry.is_in_tree && entry.state != RemovedState::Expired) {
            fitting.retain(|entry| !entry.is_in_tree);
        }

        // The temporary files of other processes would have been left out, so their expiry is no loss.
        let newest_first = || fitting.iter().rev().filter(|entry| !entry.is_item());
        let lasting = newest_first().find(|entry| !entry.is_blank() && entry.state != RemovedState::Expired);
        let main = lasting.or(newest_first().next()).and_then(|entry| entry.remover());
        fitting.retain(|entry| entry.state != RemovedState::Expired || entry.remover() == main);

        let latest = BTreeMap::from_iter(fitting.iter().map(|entry| (&entry.path[..], *entry)));
        let earlier = earlier_generations(&fitting, &latest);
        let mut matches = Matches::default();
        for &entry in fitting.iter().rev().filter(|entry| latest[&entry.path[..]].rank == entry.rank) {
            let may_be_temporary = entry.is_young && !entry.is_directory && entry.remover() != main;
            if reach == Reach::Purge {
                matches.selected.push(entry.clone());
            } else if earlier.contains(&entry.rank) {
                matches.earlier.extend(entry.is_there().then(|| entry.clone()));
            } else if may_be_temporary && reach != Reach::EarlierAndNew {
                matches.new_files.push(entry.clone());
            } else {
                matches.selected.push(entry.clone());
            }
        }

        matches.may_lack_more = losses::has_changed_before(&matches.selected, b"", self.horizon.oldest_ns);
        matches
    }
}

/// Returns the ranks of what one process has removed along with a version of a path that is not the `latest`.
fn earlier_generations(fitting: &[&Entry], latest: &BTreeMap<&[u8], &Entry>) -> BTreeSet<usize> {
    // No item tells its process, so the items of one user without a pause count as those of one command.
    let (items, names): (Vec<&Entry>, Vec<&Entry>) = fitting.iter().partition(|entry| entry.is_item());
    let mut items = Vec::from_iter(items.into_iter().rev());
    items.shared_sort_by_key(|item| item.uid);
    let continues = |later: &&Entry, earlier: &&Entry| {
        later.uid == earlier.uid && later.time_ns - earlier.time_ns <= max_pause_ns(0)
    };
    let commands = items.chunk_by(continues).map(<[_]>::to_vec);

    let mut ranks = BTreeSet::new();
    for together in removals(&names).into_iter().map(|removal| removal.entries).chain(commands) {
        // If the same removal has taken the later version, too, what it took while that existed belongs to it.
        let own = BTreeSet::from_iter(together.iter().map(|entry| entry.rank));
        let is_succeeded = |entry: &&&Entry| latest[&entry.path[..]].rank != entry.rank;
        let ends = together.iter().filter(is_succeeded).map(|entry| latest[&entry.path[..]]);
        let end_ns =
            ends.map(|later| {
                if own.contains(&later.rank) { later.created_ns.min(later.began_ns - 1) } else { i64::MAX }
            })
            .max();

        ranks.extend(together.iter().filter(|entry| Some(entry.time_ns) <= end_ns).map(|entry| entry.rank));
    }
    ranks
}
