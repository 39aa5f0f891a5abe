//! The directory that counts the bytes of a file: the oldest of those that have a name of it, with the lowest
//! number.
//!
//! It follows from the names alone and not from their history, so that the state checker can tell where each
//! byte belongs. The inode of a file with one name has its directory. [`Table::HardLinkParent`] has the
//! directories of a file with several names, so that the next one is found when a name is removed.

use std::ops::ControlFlow;

use crate::accounting::removed_files;
use crate::key;
use crate::records::InodeRef;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Counts a new name of the file in `directory`. The caller stores the file.
pub(crate) fn add_name(batch: &mut Batch, directory: u64, file: &mut InodeRef) -> Result<(), StoreError> {
    let current = file.inode.parent;
    if current == 0 {
        removed_files::discharge(batch, &mut file.inode);
        move_to(batch, file, directory);
        return Ok(());
    }
    if directories(batch, file.id)?.is_empty() {
        count(batch, file.id, current, 1);
    }
    let names = names_in(batch, file.id, directory)?;
    count(batch, file.id, directory, names + 1);
    if directory < current {
        move_to(batch, file, directory);
    }
    Ok(())
}

/// Counts a removed name of the file in `directory`. The caller stores the file.
pub(crate) fn remove_name(batch: &mut Batch, directory: u64, file: &mut InodeRef) -> Result<(), StoreError> {
    if directories(batch, file.id)?.is_empty() {
        move_to(batch, file, 0);
        return removed_files::note_quota(batch, directory, &mut file.inode);
    }
    let names = names_in(batch, file.id, directory)?;
    count(batch, file.id, directory, names.saturating_sub(1));
    let left = directories(batch, file.id)?;
    if let [(last, 1)] = left[..] {
        count(batch, file.id, last, 0);
    }
    let (before, next) = (file.inode.parent, left.first().map_or(0, |(first, _)| *first));
    move_to(batch, file, next);
    if next != before && next != 0 {
        batch.usage_deltas.inherit(file.id, next, file.inode.allocated as i64);
    }
    Ok(())
}

fn move_to(batch: &mut Batch, file: &mut InodeRef, directory: u64) {
    let before = file.inode.parent;
    if before == directory {
        return;
    }
    batch.usage_deltas.disinherit(file.id);
    let bytes = file.inode.allocated as i64;
    if before != 0 {
        batch.usage_deltas.bytes(before, -bytes);
    }
    if directory != 0 {
        batch.usage_deltas.bytes(directory, bytes);
    }
    file.inode.parent = directory;
}

/// Returns the first two directories of a file with several names, with the number of names in each; none for
/// any other file.
fn directories(view: &dyn View, id: u64) -> Result<Vec<(u64, u64)>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::HardLinkParent, &key::one(id), &key::after(id), &mut |at, value| {
        found.push((key::number(at, 1).unwrap_or(0), key::number(value, 0).unwrap_or(0)));
        if found.len() < 2 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

fn names_in(view: &dyn View, id: u64, directory: u64) -> Result<u64, StoreError> {
    let value = view.get(Table::HardLinkParent, &key::two(id, directory))?;
    Ok(value.and_then(|value| key::number(&value, 0)).unwrap_or(0))
}

fn count(batch: &mut Batch, id: u64, directory: u64, names: u64) {
    let at = key::two(id, directory);
    if names == 0 {
        batch.remove(Table::HardLinkParent, &at);
    } else {
        batch.set(Table::HardLinkParent, &at, names.to_be_bytes().to_vec());
    }
}
