//! Finds what a selection would have had, had the trash kept everything.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::fs::{GapCause, RemovedState, TrashHorizon};

use super::{Entry, Selection};
use crate::trash::{REACH_NS, max_pause_ns};

/// Something that a restore cannot return.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loss {
    /// A directory lacks entries.
    Entries {
        /// Its former path.
        directory: Bytes,
        /// Number of those that are known.
        count: u64,
        /// Why they are missing.
        cause: GapCause,
    },
    /// The trash has dropped, without their names, removals of about the same time. Some may have been below the path.
    Possible,
}

/// Returns the losses of a selection, given all entries at and below its path.
pub(super) fn find(selection: &Selection, all: &[&Entry], horizon: &TrashHorizon) -> Vec<Loss> {
    let mut counts: BTreeMap<(&[u8], GapCause), u64> = BTreeMap::new();
    for tombstone in &selection.tombstones {
        let cause =
            if tombstone.state == RemovedState::Expired { GapCause::Expired } else { GapCause::Purged };
        *counts.entry((parent_of(tombstone), cause)).or_default() += 1;
    }

    let mut by_parent: BTreeMap<&[u8], Vec<&Entry>> = BTreeMap::new();
    all.iter().for_each(|entry| by_parent.entry(parent_of(entry)).or_default().push(entry));
    for directory in selection.entries.iter().filter(|entry| entry.is_directory) {
        let missing = missing_in(directory, by_parent.get(&directory.path[..]).map_or(&[], Vec::as_slice));
        if missing > 0 {
            *counts.entry((&directory.path, directory.taken.cause)).or_default() += missing;
        }
    }

    let known = |((directory, cause), count)| Loss::Entries {
        directory: Bytes::copy_from_slice(directory),
        count,
        cause,
    };
    let mut losses = Vec::from_iter(counts.into_iter().map(known));
    if losses.is_empty() && may_lack_more(selection, horizon) {
        losses.push(Loss::Possible);
    }
    losses
}

fn parent_of(entry: &Entry) -> &[u8] {
    entry.ancestors().next().unwrap_or(b"/")
}

/// Returns how many of the entries that were taken from a directory have left not even a tombstone. `found` are all that its path has had.
fn missing_in(directory: &Entry, found: &[&Entry]) -> u64 {
    let taken = directory.taken;
    let before = &found[..found.partition_point(|entry| entry.rank < directory.rank)];
    let counted = before.iter().rev().take_while(|entry| entry.time_ns >= taken.since_ns);
    let own = counted.filter(|entry| entry.remover() == directory.remover()).count();

    // Nothing counts what other processes have taken, but something must be left of it.
    let is_any_left = before.last().is_some_and(|entry| directory.time_ns - entry.time_ns < REACH_NS);
    let hides_some = matches!(taken.cause, GapCause::Exempt | GapCause::Permission);
    taken.count.saturating_sub(own as u64).max(u64::from(taken.was_emptied && (hides_some || !is_any_left)))
}

/// Whether a removal that could have joined one of this moment may lie beyond a horizon.
pub(super) fn is_near(horizon_ns: Option<i64>, moment_ns: i64) -> bool {
    horizon_ns.is_some_and(|horizon_ns| moment_ns - horizon_ns < REACH_NS)
}

/// Whether the horizon may hide something that would have been selected.
fn may_lack_more(selection: &Selection, horizon: &TrashHorizon) -> bool {
    let Selection { path, moment_ns, entries, .. } = selection;
    match entries.first().filter(|top| top.path == path) {
        Some(top) if !top.is_directory => false,
        // All directories are in the selection, so their mtimes tell whether anything was removed from them at that time. New files
        // alone would have been selected only in the place of a blank removal.
        Some(_) => {
            let young_ns =
                horizon.young_ns.max(horizon.overflow_ns).filter(|_| entries.iter().all(Entry::is_blank));
            has_changed_before(entries, path, horizon.oldest_ns.max(young_ns))
        }
        None => {
            let may_be_cut = |young_ns| {
                moment_ns - young_ns <= max_pause_ns(0) && entries.iter().any(|entry| entry.is_young)
            };
            is_near(horizon.oldest_ns.max(horizon.overflow_ns), *moment_ns)
                || horizon.young_ns.is_some_and(may_be_cut)
        }
    }
}

/// Whether a horizon is near, and a directory at or below `top` had been changed shortly before these entries went.
pub(super) fn has_changed_before(entries: &[Entry], top: &[u8], horizon_ns: Option<i64>) -> bool {
    let moment_ns = entries.iter().map(|entry| entry.began_ns).min();
    let Some(moment_ns) = moment_ns.filter(|moment_ns| is_near(horizon_ns, *moment_ns)) else { return false };

    // The first removal from a directory knows the mtime that it had before.
    let mut mtimes: BTreeMap<&[u8], i64> = BTreeMap::new();
    for entry in entries {
        let own = entry.directory_mtime_ns.map(|mtime_ns| (&entry.path[..], mtime_ns));
        let parent =
            entry.parent_mtime_ns.filter(|_| entry.path != top).map(|mtime_ns| (parent_of(entry), mtime_ns));
        for (directory, mtime_ns) in own.into_iter().chain(parent) {
            mtimes.entry(directory).and_modify(|known| *known = mtime_ns.min(*known)).or_insert(mtime_ns);
        }
    }
    mtimes.values().any(|mtime_ns| moment_ns - REACH_NS < *mtime_ns)
}
