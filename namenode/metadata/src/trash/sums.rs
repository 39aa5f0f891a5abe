//! Sums up removed names into the lines of `cairn trash ls`: one for each tree that a process has removed without a pause.

use cairn_proto::fs::Removal;
use cairn_proto::sort::SharedSort;

use super::max_pause_ns;

/// Joins the parts of each line. The result is ordered by path, then by process, then by time.
pub(crate) fn joined(mut parts: Vec<Removal>) -> Vec<Removal> {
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

/// Returns the lines for the pages of a listing, oldest first. Blank young ones are left out: programs make such lock files all day.
pub fn listed(parts: Vec<Removal>) -> Vec<Removal> {
    let mut lines = joined(parts);
    lines.retain(|line| !line.is_young || line.files > 0 || line.missing > 0);
    lines.shared_sort_by_key(|line| line.last);
    lines
}
