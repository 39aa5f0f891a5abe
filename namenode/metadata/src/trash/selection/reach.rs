//! The selection of a path: its last removal, and the earlier ones for as long as nothing but deletions has happened.

use std::cmp::Reverse;

use cairn_proto::fs::RemovedState;
use cairn_proto::sort::SharedSort;

use super::removal::{Removal, Tree, removals};
use super::{Catalog, DELAY_NS, Entry, LeftOut, Obstacle, Reach, Selection, losses};
use crate::trash::{REACH_NS, max_pause_ns};

/// The longest pause between the processes of one command, such as `find -exec rm`.
const SERIES_PAUSE_NS: i64 = 2_000_000_000;
/// The unit in which times of creation are stored.
const MILLISECOND_NS: i64 = 1_000_000;

impl Reach {
    /// Returns the longest pause before an earlier removal that joins.
    fn pause_ns(self) -> i64 {
        if self == Reach::Purge { max_pause_ns(0) } else { REACH_NS }
    }
}

impl Catalog {
    /// Returns what a path selects. It begins with the removal that has taken the entry `number`, or else with the last one.
    pub fn select(&self, path: &[u8], number: Option<u64>, reach: Reach) -> Option<Selection> {
        let selection = self.choose(path, number, reach);
        if reach != Reach::Purge {
            return selection;
        }

        let is_hidden = |entry: &&Entry| {
            !entry.is_there() || (entry.state == RemovedState::Journal && entry.path != path)
        };
        let hidden = Vec::from_iter(self.all_below(path).into_iter().filter(is_hidden).cloned());
        let selection = selection.or_else(|| (!hidden.is_empty()).then(|| Selection::of(path, [])))?;
        Some(Selection { tombstones: hidden, ..selection })
    }

    fn choose(&self, path: &[u8], number: Option<u64>, reach: Reach) -> Option<Selection> {
        let mut entries = self.below(path);
        entries.retain(|entry| reach != Reach::Purge || !entry.is_item() || entry.path == path);
        let mut removals = removals(&entries);
        let mut first = match number {
            Some(number) => take_up_to(&mut removals, path, number)?,
            None => removals.remove(last_of(&removals, path)?),
        };

        let is_file = first.last().path == path && !first.last().is_directory;
        if is_file {
            first.entries.truncate(1);
        }
        let mut choice = Choice::new(&first, path);
        match reach {
            _ if is_file => {}
            Reach::Earlier | Reach::EarlierAndNew => choice.extend(&removals, reach),
            Reach::Purge if choice.may_be_series => choice.extend(&removals, reach),
            Reach::Purge | Reach::Alone => {}
        }

        // A user who names a removal has said where it begins, so what stays is no failure.
        choice.may_be_series &= number.is_none();
        let selection = choice.finish(path);
        Some(Selection { losses: losses::find(&selection, &entries, &self.horizon), ..selection })
    }
}

/// Takes out the removal of the entry with a number, without what it has taken after that.
fn take_up_to<'a>(removals: &mut Vec<Removal<'a>>, path: &[u8], number: u64) -> Option<Removal<'a>> {
    // An item may have the number of a name that version 0.4.0 has removed.
    let all = removals.iter().flat_map(|removal| &removal.entries);
    let rank = all.filter(|entry| entry.number == number).max_by_key(|entry| entry.path == path)?.rank;

    let index = removals.iter().position(|removal| removal.entries.iter().any(|entry| entry.rank == rank))?;
    let mut removal = removals.remove(index);
    removal.entries.retain(|entry| entry.rank <= rank);

    // A program such as `git checkout` has taken and released lock files meanwhile.
    if !removal.took(path) && removal.entries.iter().any(|entry| !entry.is_new) {
        let since_ns = removal.began_ns() - DELAY_NS;
        removal.entries.retain(|entry| {
            !(entry.is_new && entry.is_blank() && entry.created_ns > since_ns) || entry.is_directory
        });
    }
    Some(removal)
}

/// Returns the index of the last removal. A blank one counts only if there is no other: it may be that of a placeholder.
fn last_of(removals: &[Removal<'_>], path: &[u8]) -> Option<usize> {
    // What was removed from a new directory does not hide the old one of that name, if either is an item.
    let own = removals.iter().position(|removal| removal.took(path));
    let counts = |index: usize| match own {
        Some(own) if index < own => !removals[own].last().is_item() && !removals[index].last().is_item(),
        _ => true,
    };

    let mut candidates = (0..removals.len()).filter(|&index| counts(index));
    candidates.clone().find(|&index| !removals[index].is_blank()).or_else(|| candidates.next())
}

/// A selection in the making.
struct Choice<'a> {
    chosen: Vec<&'a Entry>,
    tree: Tree<'a>,
    /// The last entry of the removal that it has begun with.
    end: &'a Entry,
    /// The first entry of all its removals.
    begin: &'a Entry,
    /// When a file of these was last created or written.
    changed_ns: i64,
    /// When one was last created.
    created_ns: i64,
    /// The first removal has not taken the path itself, so it may be the last process of a command that empties a directory.
    may_be_series: bool,
    left_out: Vec<LeftOut>,
    new_files: Vec<&'a Entry>,
}

impl<'a> Choice<'a> {
    fn new(first: &Removal<'a>, path: &[u8]) -> Choice<'a> {
        let end = first.last();
        let mut choice = Choice {
            chosen: Vec::new(),
            tree: Tree::default(),
            end,
            begin: end,
            changed_ns: i64::MIN,
            created_ns: i64::MIN,
            may_be_series: !first.took(path),
            left_out: Vec::new(),
            new_files: Vec::new(),
        };
        first.entries.iter().for_each(|entry| choice.add(entry));
        choice
    }

    /// Adds an entry, unless its path has a later file. Directories of one path merge.
    fn add(&mut self, entry: &'a Entry) {
        let merges =
            |rival: &Entry| entry.is_directory && (rival.is_directory || rival.path.len() > entry.path.len());
        if self.tree.rival_of(entry).is_some_and(|rival| !merges(rival)) {
            return;
        }

        self.tree.add(entry);
        self.chosen.push(entry);
        if let Some(changed_ns) = entry.changed_ns {
            self.changed_ns = self.changed_ns.max(changed_ns);
            self.created_ns =
                self.created_ns.max(if entry.is_item() { changed_ns } else { entry.created_ns });
        }
        if entry.rank < self.begin.rank {
            self.begin = entry;
        }
    }

    fn moment_ns(&self) -> i64 {
        self.begin.began_ns
    }

    /// Adds from the other removals, which are ordered by their ends, newest first.
    fn extend(&mut self, others: &[Removal<'a>], reach: Reach) {
        let rest = self.reach_back(others, reach.pause_ns());
        let changed_ns = self.changed_ns;

        // The blank removals that have followed, and what else existed at the moment and is new.
        let mut stay = Vec::new();
        for removal in rest {
            let has_followed = removal.last().rank > self.end.rank && removal.is_blank();
            for &entry in &removal.entries {
                let existed =
                    entry.rank > self.begin.rank && entry.created_ns <= self.moment_ns() - MILLISECOND_NS;
                match existed && (entry.is_new || has_followed) && self.tree.rival_of(entry).is_none() {
                    true => self.add(entry),
                    false => stay.push(entry),
                }
            }
        }

        let moment_ns = self.moment_ns();
        let is_just_before = |entry: &Entry| {
            entry.rank < self.end.rank
                && moment_ns - entry.time_ns < reach.pause_ns()
                && changed_ns <= entry.time_ns
        };
        let (new_files, mut stay): (Vec<_>, Vec<_>) = stay.into_iter().partition(|entry| {
            entry.is_new && entry.is_there() && is_just_before(entry) && self.tree.rival_of(entry).is_none()
        });
        match reach {
            Reach::EarlierAndNew | Reach::Purge => new_files.into_iter().for_each(|entry| self.add(entry)),
            _ => {
                self.new_files = Vec::from_iter(new_files.iter().copied().filter(|entry| !entry.is_blank()));
                stay.extend(new_files);
            }
        }
        self.add_directories(stay);
    }

    /// Joins the earlier removals that can join, and returns all others.
    fn reach_back<'r>(&mut self, others: &'r [Removal<'a>], pause_ns: i64) -> Vec<&'r Removal<'a>> {
        let mut rest = Vec::new();
        let mut is_barred = false;
        for removal in others {
            let last = removal.last();
            let is_candidate = !is_barred
                && last.rank < self.end.rank
                && self.moment_ns() - last.time_ns < pause_ns
                && removal.entries.iter().any(|entry| !entry.is_new);
            if !is_candidate {
                rest.push(removal);
                continue;
            }

            // Its process may have made and removed temporary files of its own meanwhile.
            let moment_ns = self.moment_ns().min(removal.began_ns());
            let existed =
                |entry: &&Entry| !entry.is_new || entry.is_directory || entry.created_ns <= moment_ns;
            let taken = Vec::from_iter(removal.entries.iter().copied().filter(existed));

            let Some(obstacle) = self.obstacle_to(removal, &taken) else {
                taken.into_iter().for_each(|entry| self.add(entry));
                continue;
            };
            let names =
                removal.entries.iter().filter(|entry| entry.is_there()).map(|entry| entry.names).sum();
            self.left_out.extend((names > 0).then_some(LeftOut {
                number: last.number,
                time_ns: last.time_ns,
                names,
                obstacle,
            }));
            // All that is earlier was in the earlier directory, or beside the earlier file.
            is_barred = obstacle == Obstacle::SamePath;
            rest.push(removal);
        }
        rest
    }

    fn obstacle_to(&self, removal: &Removal<'_>, taken: &[&Entry]) -> Option<Obstacle> {
        let moment_ns = self.moment_ns().min(removal.began_ns());
        let is_later = |entry: &&Entry| !entry.is_directory && entry.created_ns > moment_ns;

        // One command may start a process for each file, while a logger still writes to one of them.
        let is_series = self.may_be_series && self.moment_ns() - removal.last().time_ns <= SERIES_PAUSE_NS;
        let changed_ns = if is_series { self.created_ns } else { self.changed_ns };

        if taken.iter().any(|entry| !entry.is_placeholder() && self.tree.rival_of(entry).is_some()) {
            Some(Obstacle::SamePath)
        } else if changed_ns > removal.began_ns() - DELAY_NS || taken.iter().any(is_later) {
            Some(Obstacle::LaterChange)
        } else {
            None
        }
    }

    /// Adds the directories that the chosen entries were in, whoever has removed them, and whenever.
    fn add_directories(&mut self, mut others: Vec<&'a Entry>) {
        others.retain(|entry| entry.is_directory && !entry.is_item() && entry.state == RemovedState::Kept);
        others.shared_sort_by_key(|entry| entry.rank);

        for directory in others {
            let held_them =
                self.tree.last_below(&directory.path).is_some_and(|last| last.rank < directory.rank);
            if held_them && self.tree.version_at(&directory.path).is_none() {
                self.add(directory);
            }
        }
    }

    fn finish(mut self, path: &[u8]) -> Selection {
        let is_replaced =
            |entry: &Entry| entry.is_placeholder() && self.tree.version_at(&entry.path).is_some();
        let chosen = Selection::of(path, self.chosen.iter().copied().filter(|entry| !is_replaced(entry)));

        self.new_files.shared_sort_by_key(|entry| Reverse(entry.rank));
        let is_adjacent = |time_ns: i64| self.may_be_series && chosen.moment_ns - time_ns <= max_pause_ns(0);
        let is_cut_off =
            |removal: &LeftOut| removal.obstacle == Obstacle::LaterChange && is_adjacent(removal.time_ns);
        Selection {
            may_lack_removals: self.left_out.iter().any(is_cut_off),
            may_lack_new_files: self.new_files.iter().any(|entry| is_adjacent(entry.time_ns)),
            left_out: self.left_out,
            new_files: self.new_files.into_iter().cloned().collect(),
            ..chosen
        }
    }
}
