//! The settings of removed names, and how these are grouped into removals.
//!
//! `rm -r` reaches the namenodes as single unlinks. A mount says which process makes each of them. Beyond that, only the pauses
//! between them tell one removal from another.

use std::collections::BTreeMap;

use crate::fs::{Gap, Removal};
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
        (&one.path, one.remover(), one.first).cmp(&(&other.path, other.remover(), other.first))
    });
    parts.dedup_by(|next, sum| {
        let continues = (&next.path, next.remover()) == (&sum.path, sum.remover())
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

/// Returns the removal that a path stands for, given the pages of its listing.
///
/// That is the last one of the path itself. If entries were removed below it since, it is the last of those without a pause, by
/// any process, and has no `remover`. A blank removal counts only if there is no other: it may be that of a placeholder.
pub fn latest(path: &[u8], parts: Vec<Removal>) -> Option<Removal> {
    let last_of = |removals: Vec<Removal>| {
        removals.into_iter().max_by_key(|removal| (!removal.is_blank(), removal.last))
    };

    let last = last_of(joined(parts.clone()))?;
    if last.path == path {
        return Some(last);
    }

    let as_one = |part| Removal { path: path.to_vec().into(), remover: None, ..part };
    last_of(joined(parts.into_iter().map(as_one).collect()))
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
