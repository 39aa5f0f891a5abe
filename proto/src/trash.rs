//! The settings of removed names, and how these are grouped into removals.
//!
//! `rm -r` reaches the namenodes as single unlinks. Only the pauses between them tell one removal from another.

use crate::fs::Removal;
use crate::sort::SharedSort;

/// Name of the setting that has the trash keep what `Unlink` and `Rmdir` remove.
pub const UNLINKS_SETTING: &str = "trash_unlinks";
/// Name of the setting for the age below which a file is not kept.
pub const MIN_AGE_SETTING: &str = "trash_min_age_ms";
/// Name of the setting for the maximum number of removed names.
pub const MAX_NAMES_SETTING: &str = "trash_max_names";
/// No removed names are kept below a directory with this extended attribute, whatever its value is.
pub const OPT_OUT_XATTR: &str = "user.cairn.skip_trash";

/// The longest pause within a removal. It outlasts the election of a leader. A longer one would also bring back more of
/// what programs have removed on purpose, such as the journal of a database.
const MAX_PAUSE_NS: i64 = 10_000_000_000;

/// Joins the parts of each removal. The result is ordered by path, then by time.
pub fn joined(mut parts: Vec<Removal>) -> Vec<Removal> {
    parts.shared_sort_by(|one, other| (&one.path, one.first).cmp(&(&other.path, other.first)));
    parts.dedup_by(|next, sum| {
        let continues = next.path == sum.path && next.first_ns.saturating_sub(sum.last_ns) <= MAX_PAUSE_NS;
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
    if part.last > sum.last {
        sum.last = part.last;
        sum.last_ns = part.last_ns;
        sum.kind = part.kind;
        sum.uid = part.uid;
    }
}

/// Returns the removals in the pages of a listing, oldest first, except those of only directories and empty files.
pub fn listed(parts: Vec<Removal>) -> Vec<Removal> {
    let mut removals = joined(parts);
    removals.retain(|removal| removal.files > 0);
    removals.shared_sort_by_key(|removal| removal.last);
    removals
}

/// Returns the last removal in the pages of a listing, with all their trees taken as one. It has no path.
pub fn latest(mut parts: Vec<Removal>) -> Option<Removal> {
    parts.iter_mut().for_each(|part| part.path.clear());
    listed(parts).pop()
}
