//! Tells whether a removed tree is whole.
//!
//! Each directory counts the entries that a removal takes from it, and its record gets that count. Whatever loses one of them
//! later need not say so: the names that are left fall short of it.

use cairn_proto::checksum::crc32c;
use cairn_proto::fs::{Cred, Gap, GapCause};
use cairn_proto::store::{Inode, RemovedEntries, RemovedName};
use cairn_proto::trash::{OPT_OUT_XATTR, max_pause_ns};

use super::rights;
use super::table::{self, Entry};
use crate::store::{StoreError, View};
use crate::trash::purge::names as purge;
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

/// Returns the record of the directory that has counted a name, if the same removal has taken it.
fn directory_of(view: &dyn View, name: &Entry) -> Result<Option<Entry>, StoreError> {
    let has_counted = |taken: RemovedEntries| {
        name.record.remover == Some(taken.remover) && taken.first_ns <= name.record.time_ns
    };
    let directory = table::next_at(view, table::parent_of(&name.path()), name.number())?;
    Ok(directory.filter(|directory| directory.record.entries.is_some_and(has_counted)))
}

/// Whether a name is part of a removed tree.
pub(crate) fn went_with_directory(view: &dyn View, name: &Entry) -> Result<bool, StoreError> {
    Ok(directory_of(view, name)?.is_some())
}

/// Takes a name out of the count of its directory: it was restored by itself, and is not missing.
pub(super) fn uncount(batch: &mut Batch, name: &Entry) -> Result<(), StoreError> {
    let Some(directory) = directory_of(batch, name)? else { return Ok(()) };
    let fewer = |taken: RemovedEntries| RemovedEntries { count: taken.count.saturating_sub(1), ..taken };
    let record = RemovedName { entries: directory.record.entries.map(fewer), ..directory.record.clone() };
    table::replace(batch, &directory, &record);
    Ok(())
}

/// Lists what a name adds to the gaps of a restore: it fills one in its directory, and opens one for each of its own entries.
pub(super) fn of(batch: &Batch, cred: &Cred, name: &Entry) -> Vec<Gap> {
    let Some(remover) = name.record.remover else { return Vec::new() };
    let path = name.path();

    let filled = Gap { path: table::parent_of(&path).to_vec().into(), remover, entries: -1, cause: 0 };
    let opened = name.record.entries.map(|taken| Gap {
        path: path.into(),
        remover,
        entries: taken.count as i64,
        cause: cause(batch, cred, &name.record, taken).into(),
    });
    [filled].into_iter().chain(opened).collect()
}

/// Returns why entries of a directory are missing, if any are.
fn cause(batch: &Batch, cred: &Cred, directory: &RemovedName, taken: RemovedEntries) -> GapCause {
    if directory.xattrs.iter().any(|attribute| attribute.name == OPT_OUT_XATTR) {
        GapCause::Exempt
    } else if !directory.directory.as_ref().is_some_and(|inode| rights::could_empty(cred, inode)) {
        GapCause::Permission
    } else if purge::has_expired(&batch.meta, taken.first_ns, batch.now) {
        GapCause::Expired
    } else {
        GapCause::Purged
    }
}
