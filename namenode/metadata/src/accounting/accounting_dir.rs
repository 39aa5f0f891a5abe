//! The directory that counts the bytes of a file: the oldest of those that have a name of it, with the lowest
//! number.
//!
//! It follows from the names alone and not from their history, so that the state checker can tell where each
//! byte belongs. The inode of a file with one name has its directory. [`Table::HardLinkParent`] has the
//! directories of a file with several names, so that the next one is found when a name is removed.

use std::ops::ControlFlow;

use cairn_proto::fs::FileKind;
use cairn_proto::store::Inode;

use crate::accounting::removed_files;
use crate::key;
use crate::levels::LEVEL_0_3;
use crate::records::InodeRef;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Maximum number of directories that the record of a file lists.
const MAX_LISTED: usize = 64;

/// Counts a new name of the file in `directory`. The caller stores the file.
pub(crate) fn add_name(batch: &mut Batch, directory: u64, file: &mut InodeRef) -> Result<(), StoreError> {
    let current = file.inode.parent;
    if current == 0 {
        removed_files::discharge(batch, &mut file.inode);
        move_to(batch, file, directory);
        return Ok(());
    }
    if directories(batch, file.id, 1)?.is_empty() {
        count(batch, file.id, current, 1);
    }
    let names = names_in(batch, file.id, directory)?;
    count(batch, file.id, directory, names + 1);
    if directory < current {
        move_to(batch, file, directory);
    }
    list_directories(batch, file)
}

/// Counts a removed name of the file in `directory`. The caller stores the file.
pub(crate) fn remove_name(batch: &mut Batch, directory: u64, file: &mut InodeRef) -> Result<(), StoreError> {
    if directories(batch, file.id, 1)?.is_empty() {
        move_to(batch, file, 0);
        return removed_files::note_quota(batch, directory, &mut file.inode);
    }
    let names = names_in(batch, file.id, directory)?;
    count(batch, file.id, directory, names.saturating_sub(1));
    let left = directories(batch, file.id, 2)?;
    if let [(last, 1)] = left[..] {
        count(batch, file.id, last, 0);
    }
    let (before, next) = (file.inode.parent, left.first().map_or(0, |(first, _)| *first));
    move_to(batch, file, next);
    if next != before && next != 0 {
        batch.usage_deltas.inherit(file.id, next, file.inode.allocated as i64);
    }
    list_directories(batch, file)
}

/// Copies the directories of a file into its record. Snapshots keep that, and not the table.
fn list_directories(batch: &Batch, file: &mut InodeRef) -> Result<(), StoreError> {
    if batch.meta.feature_level >= LEVEL_0_3 {
        let all = Some(directories(batch, file.id, MAX_LISTED + 1)?).filter(|all| all.len() <= MAX_LISTED);
        file.inode.link_directories = all.into_iter().flatten().map(|(directory, _)| directory).collect();
    }
    Ok(())
}

/// Returns the directories that have a name of an inode; `None`: its record does not list all of them.
pub fn parents(inode: &Inode) -> Option<&[u64]> {
    if inode.kind() == FileKind::Directory || inode.nlink <= 1 {
        return Some(std::slice::from_ref(&inode.parent));
    }
    Some(&inode.link_directories[..]).filter(|listed| !listed.is_empty())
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

/// Returns the first `most` directories of a file with several names, with the number of names in each; none for
/// any other file.
fn directories(view: &dyn View, id: u64, most: usize) -> Result<Vec<(u64, u64)>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::HardLinkParent, &key::one(id), &key::after(id), &mut |at, value| {
        found.push((key::number(at, 1).unwrap_or(0), key::number(value, 0).unwrap_or(0)));
        if found.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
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
