//! Files that are open and have no name count towards the quota that they were below.
//!
//! Most removed files are deleted a moment later, and their room has to be free at once. So a file is *charged* only when it
//! is written, when a client that has it open asks for room, or when the leader finds that it stays open.

use cairn_proto::fs::{FileKind, TreeUsage, outcome};
use cairn_proto::limits::MAX_CLOSED_INODES;
use cairn_proto::store::Inode;

use crate::accounting::{claims, dir_usage, limits, portion, usage};
use crate::error::{ApplyResult, NOTHING};
use crate::levels::LEVEL_0_3;
use crate::namespace::open::LEADER;
use crate::records;
use crate::store::{StoreError, Table, View};
use crate::trash;
use crate::txn::batch::Batch;

/// Records the quota of a file that loses its last name in `directory`.
pub(crate) fn note_quota(batch: &Batch, directory: u64, file: &mut Inode) -> Result<(), StoreError> {
    if batch.meta.feature_level >= LEVEL_0_3 && file.kind() == FileKind::File {
        file.former_quota = trash::charge::nearest_quota(batch, directory)?;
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
    let mut sessions = records::seconds(view, Table::OpenInode, file)?;
    sessions.retain(|session| *session != LEADER);
    Ok(sessions)
}

/// Which quotas lack room.
#[derive(Clone, Copy)]
pub enum Shortage {
    /// That of the directory with this inode, which has rejected a change.
    Rejected(u64),
    /// Those at and above a directory that have fewer bytes left.
    Needed {
        /// The directory.
        quota: u64,
        /// The bytes.
        bytes: u64,
    },
}

/// Returns the files without names that take room below these quotas.
pub fn charged_to(view: &dyn View, shortage: Shortage) -> Result<Vec<u64>, StoreError> {
    let mut full = Vec::new();
    if let Shortage::Needed { quota, bytes } = shortage {
        full = limits::above_inode(view, quota)?;
        for limit in &mut full {
            let tree = dir_usage::tree(view, limit.inode)?;
            limit.bytes = claims::added_to(view, &tree, &portion::of(view, limit.inode)?)?.bytes;
        }
        full.retain(|limit| limit.max_bytes.is_some_and(|most| most.saturating_sub(limit.bytes) < bytes));
        if full.is_empty() {
            return Ok(Vec::new());
        }
    }

    let lacks_room = |limit: &TreeUsage| match shortage {
        Shortage::Rejected(directory) => limit.inode == directory,
        Shortage::Needed { .. } => full.iter().any(|full| full.inode == limit.inode),
    };
    select(&crate::unlinked(view, 0, MAX_CLOSED_INODES)?, |id| match records::inode(view, id)? {
        Some(file) if file.is_charged && file.allocated > 0 => {
            Ok(limits::above_inode(view, file.former_quota)?.iter().any(lacks_room))
        }
        _ => Ok(false),
    })
}
