//! The settings of removed names, and how these are grouped into removals.
//!
//! `rm -r` reaches the namenodes as single unlinks. A mount says which process makes each of them. Beyond that, only the pauses
//! between them tell one removal from another.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::fs::{FileKind, Gap, Removal};
use crate::sort::SharedSort;

/// Name of the setting that has the trash keep what `Unlink` and `Rmdir` remove.
pub const UNLINKS_SETTING: &str = "trash_unlinks";
/// Name of the setting for the age below which a file is *young*.
pub const MIN_AGE_SETTING: &str = "trash_min_age_ms";
/// Name of the setting for the maximum number of removed names.
pub const MAX_NAMES_SETTING: &str = "trash_max_names";
/// No removed names are kept below a directory with this extended attribute, whatever its value is.
pub const OPT_OUT_XATTR: &str = "user.cairn.skip_trash";

/// Time for which the trash keeps a young name, unless the same removal takes its directory.
pub const YOUNG_KEEP_NS: i64 = 600_000_000_000;

/// Precedes the number of a removal in JSON, and wherever an item may have the same number.
pub const REMOVAL_PREFIX: char = '@';

/// Returns the longest pause within a removal.
///
/// A known process may wait for its user's answer. For an unknown one, the pause only outlasts the election of a leader: a longer
/// one would bring back more of what other programs have removed on purpose, such as the journal of a database.
pub fn max_pause_ns(remover: u64) -> i64 {
    if remover == 0 { 10_000_000_000 } else { YOUNG_KEEP_NS }
}

impl Removal {
    /// Whether the trash lacks entries that the removal has taken, or hides them from this user.
    pub fn is_incomplete(&self) -> bool {
        self.missing > 0
    }

    /// Whether it has taken only directories and empty files.
    pub fn is_blank(&self) -> bool {
        self.files == 0 && !self.is_incomplete()
    }

    /// Whether it may be the journal or the lock file of a program, given the process that has removed the files around it.
    pub fn may_be_temporary(&self, main_remover: u64) -> bool {
        self.is_young && self.kind() != FileKind::Directory && self.remover() != main_remover
    }

    /// Returns the argument by which commands select it.
    pub fn id(&self) -> String {
        match self.remover {
            Some(_) => self.last.to_string(),
            None => format!("{REMOVAL_PREFIX}{}", self.last),
        }
    }

    /// Returns the date at which it begins to expire, if the trash keeps files for `keep_ns`.
    pub fn expires_ns(&self, keep_ns: i64) -> i64 {
        self.first_ns.saturating_add(if self.is_young { keep_ns.min(YOUNG_KEEP_NS) } else { keep_ns })
    }
}

/// Joins the parts of each removal. The result is ordered by path, then by process, then by time.
pub fn joined(mut parts: Vec<Removal>) -> Vec<Removal> {
    parts.shared_sort_by(|one, other| {
        (&one.path, one.remover(), one.top, one.first).cmp(&(
            &other.path,
            other.remover(),
            other.top,
            other.first,
        ))
    });
    parts.dedup_by(|next, sum| {
        let continues = (&next.path, next.remover(), next.top) == (&sum.path, sum.remover(), sum.top)
            && next.first_ns.saturating_sub(sum.last_ns) <= max_pause_ns(sum.remover());
        if continues {
            add(sum, next);
        }
        continues
    });
    parts
}

fn add(sum: &mut Removal, part: &Removal) {
    sum.names += part.names;
    sum.files += part.files;
    sum.bytes += part.bytes;
    sum.missing += part.missing;
    sum.is_young &= part.is_young;

    if part.last > sum.last {
        sum.last = part.last;
        sum.last_ns = part.last_ns;
        sum.kind = part.kind;
        sum.uid = part.uid;
        sum.remover = part.remover;
    }
}

/// Returns the removals in the pages of a listing, oldest first. Blank young ones are left out: programs make such lock files all day.
pub fn listed(parts: Vec<Removal>) -> Vec<Removal> {
    let mut removals = joined(parts);
    removals.retain(|removal| !(removal.is_young && removal.is_blank()));
    removals.shared_sort_by_key(|removal| removal.last);
    removals
}

/// Returns the removals that a path stands for, given the pages of its listing, newest first.
///
/// That is the last one of the path itself. If entries were removed below it since, or its own has taken no files, they are the
/// last ones without a pause, by any process. A blank removal alone counts only if there is no other: it may be that of a placeholder.
pub fn latest(path: &[u8], parts: Vec<Removal>) -> Vec<Removal> {
    let mut all = joined(parts);
    all.shared_sort_by_key(|removal| Reverse(removal.last));
    let main = all.iter().position(|removal| !removal.is_blank()).unwrap_or(0);
    if all.get(main).is_none_or(|removal| removal.path == path) {
        return all.into_iter().skip(main).take(1).collect();
    }

    let earlier = all.split_off(main + 1);
    let main = all.pop().expect("it was just found");
    let max_pause_of = |removal: &Removal| match removal.remover() == main.remover() {
        true => max_pause_ns(main.remover()),
        false => max_pause_ns(0),
    };

    // Empty files and directories may have followed, up to the path itself.
    let mut found = vec![main.clone()];
    let mut end_ns = main.last_ns;
    for later in all.into_iter().rev() {
        let is_end = later.path == path;
        if is_end || later.first_ns - end_ns <= max_pause_of(&later) {
            end_ns = end_ns.max(later.last_ns);
            found.push(later);
        }
        if is_end {
            break;
        }
    }
    found.reverse();

    // What came before an earlier removal of the path was in another directory.
    let mut begin_ns = main.first_ns;
    for removal in earlier.into_iter().take_while(|removal| removal.path != path) {
        if begin_ns - removal.last_ns <= max_pause_of(&removal) {
            begin_ns = begin_ns.min(removal.first_ns);
            found.push(removal);
        }
    }
    found
}

/// Returns the parts with files that had left the directory at `path` before the `selected` removals ended.
///
/// Those of an earlier directory with that path are left out: its journal would damage a database of the present one.
pub fn earlier_parts<'a>(path: &[u8], selected: &[Removal], parts: &'a [Removal]) -> Vec<&'a Removal> {
    let end = selected.iter().map(|removal| removal.last).max().unwrap_or(0);
    let mut begins: BTreeMap<u64, u64> = BTreeMap::new();
    for removal in selected {
        let begin = begins.entry(removal.remover()).or_insert(removal.first);
        *begin = removal.first.min(*begin);
    }

    let is_selected = |part: &Removal| begins.get(&part.remover()).is_some_and(|begin| part.last >= *begin);
    let mut others = Vec::from_iter(parts.iter().filter(|part| part.first < end && !is_selected(part)));

    let replaced = others.iter().filter(|part| part.path == path).map(|part| part.last).max();
    others.retain(|part| part.files > 0 && Some(part.last) > replaced);
    others
}

/// Returns the process that has removed the last of these files, which are listed newest first.
pub fn main_remover<'a>(removals: impl IntoIterator<Item = &'a Removal>) -> u64 {
    let mut removals = removals.into_iter().peekable();
    let newest = removals.peek().copied();
    removals.find(|removal| !removal.is_blank()).or(newest).map_or(0, Removal::remover)
}

/// Adds up the removals of each process below a path, so that one request selects them. The newest come first, and so a directory
/// before its entries.
pub fn by_process(path: &[u8], removals: impl IntoIterator<Item = Removal>) -> Vec<Removal> {
    let mut sums: BTreeMap<u64, Removal> = BTreeMap::new();
    for removal in removals {
        match sums.entry(removal.remover()) {
            Entry::Vacant(first) => _ = first.insert(removal),
            Entry::Occupied(sum) => {
                let sum = sum.into_mut();
                add(sum, &removal);
                sum.path = path.to_vec().into();
                sum.first = sum.first.min(removal.first);
                sum.first_ns = sum.first_ns.min(removal.first_ns);
            }
        }
    }

    let mut sums = Vec::from_iter(sums.into_values());
    sums.shared_sort_by_key(|sum| Reverse(sum.last));
    sums
}

/// Adds up the gaps of each directory, and leaves out those that cancel.
pub fn summed(gaps: impl IntoIterator<Item = Gap>) -> Vec<Gap> {
    let mut sums: BTreeMap<_, Gap> = BTreeMap::new();
    for gap in gaps {
        let sum =
            sums.entry((gap.path.clone(), gap.remover)).or_insert_with(|| Gap { entries: 0, ..gap.clone() });
        sum.entries += gap.entries;
        if sum.cause == 0 {
            sum.cause = gap.cause;
        }
    }
    sums.into_values().filter(|sum| sum.entries != 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the removal with a number, at that second. A path that ends with a slash is an empty directory.
    fn removal(number: u64, remover: u64, path: &'static str) -> Removal {
        let is_directory = path.ends_with('/');
        let time_ns = number as i64 * 1_000_000_000;
        Removal {
            path: path.trim_end_matches('/').into(),
            kind: if is_directory { FileKind::Directory } else { FileKind::File }.into(),
            first: number,
            last: number,
            first_ns: time_ns,
            last_ns: time_ns,
            names: 1,
            files: u64::from(!is_directory),
            remover: Some(remover),
            is_young: true,
            ..Removal::default()
        }
    }

    fn numbers(parts: &[Removal]) -> Vec<u64> {
        latest(b"/d", parts.to_vec()).iter().map(|removal| removal.last).collect()
    }

    #[test]
    fn a_tree_stands_alone_despite_a_journal_and_a_placeholder() {
        let tree = Removal { files: 5, ..removal(2, 2, "/d/") };
        assert_eq!(numbers(&[removal(1, 1, "/d/journal"), tree, removal(3, 3, "/d/")]), [2]);
        assert!(numbers(&[]).is_empty());
    }

    #[test]
    fn a_directory_that_was_emptied_first_has_all_removals_back_to_a_pause() {
        let parts = [
            removal(1, 1, "/d/old"),
            removal(15, 3, "/d/confirmed"),
            removal(30, 2, "/d/a"),
            removal(31, 3, "/d/b"),
            removal(60, 4, "/d/"),
            removal(61, 5, "/d/"),
        ];
        assert_eq!(numbers(&parts), [60, 31, 30, 15]);
    }

    #[test]
    fn an_earlier_directory_at_the_path_keeps_its_files() {
        let parts =
            [removal(1, 1, "/d/a"), removal(2, 2, "/d/"), removal(3, 3, "/d/b"), removal(4, 4, "/d/")];
        assert_eq!(numbers(&parts), [4, 3]);
    }

    #[test]
    fn earlier_parts_are_those_of_the_same_directory_that_were_not_selected() {
        let parts = [
            removal(1, 1, "/d/log-of-another-database"),
            Removal { files: 2, ..removal(2, 2, "/d/") },
            removal(3, 3, "/d/before-the-pause"),
            removal(30, 4, "/d/a"),
            removal(31, 5, "/d/"),
        ];
        let selected = latest(b"/d", parts.to_vec());

        let earlier = earlier_parts(b"/d", &selected, &parts);
        assert_eq!(Vec::from_iter(earlier.iter().map(|part| part.last)), [3]);
    }

    #[test]
    fn only_the_new_files_of_other_processes_may_be_temporary() {
        let old = Removal { is_young: false, ..removal(1, 1, "/d/old") };
        let parts = [
            old,
            removal(2, 2, "/d/journal"),
            removal(3, 3, "/d/a"),
            removal(4, 3, "/d/b"),
            removal(5, 4, "/d/"),
        ];
        let found = latest(b"/d", parts.to_vec());

        let temporary = found.iter().filter(|removal| removal.may_be_temporary(main_remover(&found)));
        assert_eq!(Vec::from_iter(temporary.map(|removal| removal.last)), [2]);
        let sums = by_process(b"/d", found);
        assert_eq!(
            Vec::from_iter(sums.iter().map(|sum| (sum.first, sum.last))),
            [(5, 5), (3, 4), (2, 2), (1, 1)]
        );
    }
}
