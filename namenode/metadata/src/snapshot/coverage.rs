//! Finds the newest snapshot that has a record that is about to change.
//!
//! A directory is in the snapshots of itself and of all directories above it, and in those that it was in
//! before it was moved away from there (`DirUsage.last_snapshot`); a file is in those of the directories that
//! have a name of it, and in those that it was in before it lost a name (`Inode.last_snapshot`). Only the
//! newest of them matters: a record kept for it serves all older ones.
//!
//! The result may be a newer snapshot than the newest that really has the record: then a record is kept that
//! is never read. It is never an older one.

use std::ops::ControlFlow;

use cairn_proto::ROOT_INODE;
use cairn_proto::fs::FileKind;
use cairn_proto::store::{Inode, Meta, Snapshot};

use crate::levels::LEVEL_0_3;
use crate::store::{Found, StoreError, Table, View, Visit};
use crate::txn::batch::Batch;
use crate::txn::coverage_cache::CoverageCache;
use crate::{key, records};

/// A view that remembers the snapshots which it has looked up.
pub(crate) trait Caching: View {
    fn meta(&self) -> &Meta;
    fn cache(&mut self) -> &mut CoverageCache;
}

impl Caching for Batch<'_> {
    fn meta(&self) -> &Meta {
        &self.meta
    }

    fn cache(&mut self) -> &mut CoverageCache {
        &mut self.coverage
    }
}

/// Such a view outside of a command.
pub(crate) struct Reader<'a> {
    view: &'a dyn View,
    meta: &'a Meta,
    cache: CoverageCache,
}

impl<'a> Reader<'a> {
    pub fn new(view: &'a dyn View, meta: &'a Meta) -> Reader<'a> {
        Reader { view, meta, cache: CoverageCache::default() }
    }
}

impl View for Reader<'_> {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        self.view.get_with(table, key, found)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        self.view.scan(table, start, end, visit)
    }
}

impl Caching for Reader<'_> {
    fn meta(&self) -> &Meta {
        self.meta
    }

    fn cache(&mut self) -> &mut CoverageCache {
        &mut self.cache
    }
}

/// Returns the newest existing snapshot that is not newer than `most`.
pub(crate) fn newest_existing(view: &dyn View, most: u64) -> Result<Option<(u64, Snapshot)>, StoreError> {
    let mut found = None;
    view.scan(Table::Snapshot, &key::descending(most), &[], &mut |at, value| {
        let seq = !key::number(at, 0).unwrap_or(u64::MAX);
        match records::decode::<Snapshot>(Table::Snapshot, value) {
            Ok(snapshot) if snapshot.deleting => return ControlFlow::Continue(()),
            Ok(snapshot) => found = Some(Ok((seq, snapshot))),
            Err(error) => found = Some(Err(error)),
        }
        ControlFlow::Break(())
    })?;
    found.transpose()
}

/// Like [`newest_existing`], but cached, and with only the first inode number that was not in use then.
fn newest_existing_cached(view: &mut impl Caching, most: u64) -> Result<Option<(u64, u64)>, StoreError> {
    if most == 0 {
        return Ok(None);
    }
    if let Some(known) = view.cache().newest_existing.get(&most) {
        return Ok(*known);
    }
    let found = newest_existing(view, most)?.map(|(seq, snapshot)| (seq, snapshot.next_inode));
    view.cache().newest_existing.insert(most, found);
    Ok(found)
}

/// Returns the newest snapshot that has the records of a directory; 0: none.
pub(crate) fn of_directory(view: &mut impl Caching, id: u64) -> Result<u64, StoreError> {
    if view.meta().snapshots == 0 {
        return Ok(0);
    }
    let mut path = Vec::new();
    let mut newest = 0;
    let mut at = id;
    loop {
        if let Some(known) = view.cache().directories.get(&at) {
            newest = *known;
            break;
        }
        // A removed directory is in none, and nothing in it changes any more.
        let Some(tree) = records::tree(view, at)? else { break };
        path.push((at, tree.snapshot, tree.last_snapshot));
        if at == ROOT_INODE {
            break;
        }
        at = tree.parent;
    }
    for (at, snapshot, carried) in path.into_iter().rev() {
        newest = newest.max(snapshot);
        newest = with_carried(view, at, newest, carried)?;
        view.cache().directories.insert(at, newest);
    }
    covering_snapshot(view, newest, id)
}

/// Returns the newest snapshot that has the records of an inode; 0: none. `carried` is a further snapshot
/// that a file stays in after it lost a name.
pub(crate) fn of_inode(
    view: &mut impl Caching,
    id: u64,
    inode: &Inode,
    carried: u64,
) -> Result<u64, StoreError> {
    if inode.kind() == FileKind::Directory {
        return of_directory(view, id);
    }
    let mut newest = if inode.parent == 0 { 0 } else { of_directory(view, inode.parent)? };
    if inode.nlink > 1 {
        for directory in records::seconds(view, Table::HardLinkParent, id)? {
            newest = newest.max(of_directory(view, directory)?);
        }
    }
    newest = with_carried(view, id, newest, inode.last_snapshot.max(carried))?;
    covering_snapshot(view, newest, id)
}

/// Returns the newest snapshot that has an inode because of a name that it is about to lose in a directory;
/// 0: none.
pub(crate) fn of_name(view: &mut impl Caching, directory: u64, child: u64) -> Result<u64, StoreError> {
    let newest = of_directory(view, directory)?;
    covering_snapshot(view, newest, child)
}

/// Returns the newer of two snapshots. If `carried` was removed, the newest one before it that may have the inode `id` takes
/// its place.
fn with_carried(view: &mut impl Caching, id: u64, newest: u64, carried: u64) -> Result<u64, StoreError> {
    if carried <= newest {
        return Ok(newest);
    }
    let existing = newest_existing_cached(view, carried)?.map_or(0, |(seq, _)| seq);
    if existing == carried || existing <= newest || view.meta().feature_level < LEVEL_0_3 {
        return Ok(newest.max(existing));
    }
    // The loss of the name has changed the inode. So a snapshot that has it from before reads a kept record, and is not newer
    // than the last of these.
    let [from, to] = [newest + 1, key::SEQ_END].map(|seq| key::old(Table::Inode as u8, &key::one(id), seq));
    let mut last = 0;
    view.scan(Table::SnapshotHistory, &from, &to, &mut |at, _| {
        last = key::parts_of_old(at).map_or(existing, |(.., seq)| seq.min(existing));
        if last < existing { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(newest.max(newest_existing_cached(view, last)?.map_or(0, |(seq, _)| seq)))
}

/// Returns the snapshot, or 0 if the inode was created later: then no older one has it either.
fn covering_snapshot(view: &mut impl Caching, newest: u64, id: u64) -> Result<u64, StoreError> {
    Ok(match newest_existing_cached(view, newest)? {
        Some((seq, next_inode)) if id < next_inode => seq,
        _ => 0,
    })
}
