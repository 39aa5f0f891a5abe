//! Counts what removals take from each directory.
//!
//! The record of a directory gets the count of its own remover. So a selection notices entries that have left no tombstone: those that
//! bypassed the trash, that a user has purged, or that are hidden from this user.

use cairn_proto::checksum::crc32c;
use cairn_proto::fs::{Cred, FileKind, GapCause};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::store::{Inode, Meta, RemovedEntries, RemovedName};
use cairn_proto::trash::OPT_OUT_XATTR;

use super::rights;
use super::table::{self, Entry};
use crate::store::{StoreError, View};
use crate::trash::expiry::has_expired;
use crate::trash::{REACH_NS, max_pause_ns};
use crate::txn::batch::Batch;

/// Number of processes for which a directory keeps a count.
const MAX_REMOVERS: usize = 4;

/// The removal of one entry.
pub(super) struct Removing<'a> {
    pub path: &'a [u8],
    pub remover: u64,
    pub now_ns: i64,
}

impl Removing<'_> {
    /// Returns what the same removal has taken from the entry itself, if that is a directory.
    pub fn taken_from(&self, victim: &Inode) -> Option<RemovedEntries> {
        victim.removals.iter().copied().find(|taken| self.continues(taken, self.path, self.now_ns))
    }

    /// Whether any process has just removed entries from the entry itself.
    pub fn finds_emptied(&self, victim: &Inode) -> bool {
        let is_recent = |taken: &RemovedEntries| self.now_ns - taken.last_ns < REACH_NS;
        victim.removals.iter().any(|taken| is_recent(taken) && taken.path_crc == crc32c(self.path))
    }

    /// Counts the entry in its directory. Its own removal has begun at `first_ns`.
    pub fn count_in(&self, directory: &mut Inode, first_ns: i64) {
        let (remover, path) = (self.remover, table::parent_of(self.path));
        let own = directory.removals.iter().position(|taken| taken.remover == remover);
        let earlier = own.map(|at| directory.removals.remove(at));

        let taken = match earlier.filter(|taken| self.continues(taken, path, first_ns)) {
            Some(taken) => RemovedEntries { first_ns: taken.first_ns.min(first_ns), ..taken },
            None => RemovedEntries { remover, path_crc: crc32c(path), first_ns, ..RemovedEntries::default() },
        };
        directory.removals.push(RemovedEntries { count: taken.count + 1, last_ns: self.now_ns, ..taken });
        directory.removals.drain(..directory.removals.len().saturating_sub(MAX_REMOVERS));
    }

    /// After a rename of the directory, its earlier entries are recorded under another path, and belong to no tree.
    fn continues(&self, taken: &RemovedEntries, path: &[u8], at_ns: i64) -> bool {
        taken.remover == self.remover
            && at_ns - taken.last_ns <= max_pause_ns(self.remover)
            && taken.path_crc == crc32c(path)
    }
}

/// Returns the record of the directory that a name was in, if that was removed, too.
fn directory_of(view: &dyn View, name: &Entry) -> Result<Option<Entry>, StoreError> {
    let next = table::next_at(view, table::parent_of(&name.path()), name.number())?;
    Ok(next.filter(|directory| directory.record.kind() == FileKind::Directory))
}

/// Whether the count in the record of a directory includes a name.
fn has_counted(directory: &RemovedName, name: &RemovedName) -> bool {
    let includes =
        |taken: RemovedEntries| name.remover == Some(taken.remover) && taken.first_ns <= name.time_ns;
    !name.is_journal && directory.entries.is_some_and(includes)
}

/// Whether a name is part of a removed tree: its own process has gone on to remove its directory, or any other soon has.
pub(crate) fn went_with_directory(view: &dyn View, meta: &Meta, name: &Entry) -> Result<bool, StoreError> {
    let Some(Entry { record: directory, .. }) = directory_of(view, name)? else { return Ok(false) };
    let has_followed = meta.feature_level >= LEVEL_0_6 && directory.time_ns - name.record.time_ns < REACH_NS;
    Ok(has_followed || has_counted(&directory, &name.record))
}

/// Takes a name out of the count of its directory: it was restored by itself, and is not missing.
pub(super) fn uncount(batch: &mut Batch, name: &Entry) -> Result<(), StoreError> {
    let Some(directory) = directory_of(batch, name)? else { return Ok(()) };
    let mut record = RemovedName { was_emptied: false, ..directory.record.clone() };
    if has_counted(&record, &name.record) {
        record.entries.iter_mut().for_each(|taken| taken.count = taken.count.saturating_sub(1));
    }

    if record != directory.record {
        table::replace(batch, &directory, &record);
    }
    Ok(())
}

/// Returns why a user may find fewer entries of a directory than were removed from it.
pub(in crate::trash) fn cause(meta: &Meta, cred: &Cred, directory: &RemovedName) -> GapCause {
    let first_ns = directory.entries.map_or(directory.time_ns, |taken| taken.first_ns);
    if directory.xattrs.iter().any(|attribute| attribute.name == OPT_OUT_XATTR) {
        GapCause::Exempt
    } else if !directory.directory.as_ref().is_some_and(|inode| rights::could_empty(cred, inode)) {
        GapCause::Permission
    } else if has_expired(meta, first_ns, meta.time_ns) {
        GapCause::Expired
    } else {
        GapCause::Purged
    }
}
