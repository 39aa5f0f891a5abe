//! Reservations: room below a quota for writes that a session acknowledges before their commit.
//!
//! A reservation is recorded, counted and recalled as a [portion](super::portion). Any user can have one, so the leader does
//! not trust the session's count: each commit takes its growth from the record.

use cairn_proto::fs::{Cred, Portion, ReserveQuota, outcome};
use cairn_proto::limits::{LEVEL_0_3, MAX_CLOSED_INODES};
use cairn_proto::store::HeldPortion;
use cairn_proto::{DelegationConflict, ErrorCode};

use crate::accounting::{limits, portion, removed_files};
use crate::error::ApplyResult;
use crate::namespace::permission::{WRITE, require_content};
use crate::require_level;
use crate::store::StoreError;
use crate::txn::batch::Batch;

/// Replaces a session's reservation.
pub(crate) fn change(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &ReserveQuota,
) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_3)?;
    let ReserveQuota { quota, inode, needed, ref open_files } = *request;
    if open_files.len() > MAX_CLOSED_INODES {
        return Err(ErrorCode::TooLarge.because(format!("{} open files", open_files.len())).into());
    }
    // Only a user who could fill the quota may hold up its other writers.
    if needed > 0 && cred.uid != 0 {
        crate::confinement::require(batch, inode)?;
        require_content(cred, inode, &batch.inode(inode)?, WRITE)?;
        if !limits::above_inode(batch, inode)?.iter().any(|limit| limit.inode == quota) {
            return Err(ErrorCode::NotPermitted
                .because(format!("inode {inode} is not below this quota"))
                .into());
        }
    }
    for file in removed_files::uncharged(batch, open_files)? {
        removed_files::charge_open(batch, file)?;
    }
    let accept = |fair: Portion| (1..=fair.bytes).contains(&needed).then_some(Portion { names: 0, ..fair });
    portion::replace(batch, session, (quota, DelegationConflict::reservation_key(quota)), accept)
}

pub(crate) fn is_reservation(held: &HeldPortion) -> bool {
    DelegationConflict::reserved_quota(held.quota).is_some()
}

/// Takes bytes from what the limit of `directory` has reserved for the caller below `quota`. False: that was too
/// little. It is used up then, too: a commit must not wait for the recall of a reservation whose return waits for it.
pub(crate) fn draw(batch: &mut Batch, directory: u64, quota: u64, bytes: u64) -> Result<bool, StoreError> {
    portion::draw(batch, directory, DelegationConflict::reservation_key(quota), (0, bytes))
}
