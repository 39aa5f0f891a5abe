//! Files that are open and have no name count towards the quota that they were below.
//!
//! Most removed files are deleted a moment later, and their room has to be free at once. So a file is *charged* only when it
//! is written, when a client that has it open asks for room, or when the leader finds that it stays open.

use cairn_proto::fs::{FileKind, outcome};
use cairn_proto::limits::LEVEL_0_3;
use cairn_proto::store::Inode;

use crate::accounting::{limits, usage};
use crate::error::{ApplyResult, NOTHING};
use crate::namespace::open::LEADER;
use crate::records;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Records the quota of a file that loses its last name in `directory`.
pub(crate) fn note_quota(batch: &Batch, directory: u64, file: &mut Inode) -> Result<(), StoreError> {
    if batch.meta.feature_level >= LEVEL_0_3 && file.kind() == FileKind::File {
        file.former_quota = limits::nearest(batch, directory)?;
    }
    Ok(())
}

/// Has a file without names counted, whatever the limits are. The caller has no other changes of usage pending, and stores
/// the file.
pub(crate) fn charge(batch: &mut Batch, file: &mut Inode) -> ApplyResult<()> {
    if file.former_quota == 0 || file.is_charged {
        return Ok(());
    }
    file.is_charged = true;
    batch.usage_deltas.removed_bytes(file.former_quota, file.allocated as i64);
    usage::apply_deltas_unlimited(batch)
}

/// As [`charge`], for a file that is known to be open.
pub(crate) fn charge_open(batch: &mut Batch, id: u64) -> ApplyResult<outcome::Result> {
    let mut file = batch.inode(id)?;
    charge(batch, &mut file)?;
    batch.set_inode(id, &file);
    Ok(NOTHING)
}

/// Ends the charge of a file that is deleted, or gets a name.
pub(crate) fn discharge(batch: &mut Batch, file: &mut Inode) {
    if file.is_charged {
        batch.usage_deltas.removed_bytes(file.former_quota, -(file.allocated as i64));
    }
    (file.former_quota, file.is_charged) = (0, false);
}

/// Returns those of the files that were below a quota, and are not charged.
pub fn uncharged(view: &dyn View, files: &[u64]) -> Result<Vec<u64>, StoreError> {
    select(files, |id| {
        Ok(records::inode(view, id)?.is_some_and(|file| file.former_quota != 0 && !file.is_charged))
    })
}

/// Returns those of the files that no session has opened through the log.
pub fn without_recorded_opens(view: &dyn View, files: &[u64]) -> Result<Vec<u64>, StoreError> {
    select(files, |id| {
        Ok(records::seconds(view, Table::OpenInode, id)?.iter().all(|session| *session == LEADER))
    })
}

fn select(
    files: &[u64],
    is_wanted: impl Fn(u64) -> Result<bool, StoreError>,
) -> Result<Vec<u64>, StoreError> {
    files.iter().filter_map(|&id| is_wanted(id).map(|is| is.then_some(id)).transpose()).collect()
}

/// Returns the sessions whose open of a file is in the log.
pub fn recorded_openers(view: &dyn View, file: u64) -> Result<Vec<u64>, StoreError> {
    records::seconds(view, Table::OpenInode, file)
}

/// Returns those of the files that take room below the quota that has rejected a change with this `detail`.
pub fn charged_to(view: &dyn View, files: &[u64], detail: &str) -> Result<Vec<u64>, StoreError> {
    select(files, |id| match records::inode(view, id)? {
        Some(file) if file.is_charged && file.allocated > 0 => {
            limits::is_rejection_above(view, file.former_quota, detail)
        }
        _ => Ok(false),
    })
}
