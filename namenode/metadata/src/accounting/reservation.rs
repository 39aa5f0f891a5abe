//! Reservations: room below a quota for what a session acknowledges before the leader has it, and for its [`claims`].
//!
//! A reservation is recorded, counted and recalled as a [portion](super::portion). Any user can have one, so the leader does
//! not trust the session's count: each commit takes its growth from the record.

use cairn_proto::fs::{Cred, FileClaim, Portion, ReserveQuota, outcome};
use cairn_proto::limits::{MAX_CLAIMS, MAX_CLOSED_INODES};
use cairn_proto::store::HeldPortion;
use cairn_proto::{DelegationConflict, ErrorCode};

use crate::accounting::{claims, limits, portion, removed_files};
use crate::error::{ApplyResult, split_error};
use crate::levels::{LEVEL_0_3, LEVEL_0_4};
use crate::namespace::permission::{WRITE, require_content};
use crate::require_level;
use crate::store::StoreError;
use crate::txn::batch::Batch;
use crate::txn::usage_deltas::UsageDelta;

/// Replaces a session's reservation.
pub(crate) fn change(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &ReserveQuota,
) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_3)?;
    let ReserveQuota { quota, inode, needed, ref open_files, .. } = *request;
    if open_files.len() > MAX_CLOSED_INODES {
        return Err(ErrorCode::TooLarge.because(format!("{} open files", open_files.len())).into());
    }
    let names = request.names.filter(|_| batch.meta.feature_level >= LEVEL_0_4);
    let wants_share = needed > 0 || names.is_some();

    // Only a user who could fill the quota may hold up its other writers.
    let has_delegation = names.is_some() && batch.session(session)?.delegated_quotas.contains(&quota);
    if wants_share && cred.uid != 0 && !has_delegation {
        require_writer(batch, cred, inode, quota)?;
    }
    for file in removed_files::uncharged(batch, open_files)? {
        removed_files::charge_open(batch, file)?;
    }

    // The claims come first, and the share is one of the room that they leave.
    let key = DelegationConflict::reservation_key(quota);
    let mut own =
        HeldPortion { session, quota: key, covers_delegations: names.is_some(), ..HeldPortion::default() };
    if batch.meta.feature_level >= LEVEL_0_4 {
        own.claims = kept_claims(batch, cred, session, request)?;
        if let Some(claim) = request.new_claim {
            require_writer(batch, cred, claim.inode, quota)?;
            check_new_claim(batch, quota, &claim)?;
            own.claims.push(claim);
        }
    }
    portion::replace(batch, quota, own, |fair| {
        let is_enough = fair.bytes >= needed && fair.names >= names.unwrap_or(0);
        (wants_share && is_enough).then_some(Portion { names: names.map_or(0, |_| fair.names), ..fair })
    })
}

/// Fails unless the caller may write a file, and that is below a quota.
fn require_writer(batch: &Batch, cred: &Cred, inode: u64, quota: u64) -> ApplyResult<()> {
    crate::confinement::require(batch, inode)?;
    require_content(cred, inode, &batch.inode(inode)?, WRITE)?;
    if !limits::above_inode(batch, inode)?.iter().any(|limit| limit.inode == quota) {
        return Err(ErrorCode::NotPermitted.because(format!("inode {inode} is not below this quota")).into());
    }
    Ok(())
}

/// Returns the claims that a session keeps. It has promised their room, so no limit rejects them. But those of a caller who could
/// not raise the limit grow only by what is left of its reservation.
fn kept_claims(
    batch: &Batch,
    cred: &Cred,
    session: u64,
    request: &ReserveQuota,
) -> ApplyResult<Vec<FileClaim>> {
    if request.claims.len() > MAX_CLAIMS {
        return Err(ErrorCode::TooLarge.because(format!("{} claims", request.claims.len())).into());
    }
    let key = DelegationConflict::reservation_key(request.quota);
    let is_own = |held: &HeldPortion| (held.session, held.quota) == (session, key);
    let old = portion::of(batch, request.quota)?.into_iter().find(is_own).unwrap_or_default();
    let old_rooms = claims::room_by_file(batch, &old.claims)?;
    let mut left = if cred.uid == 0 && batch.confinement.is_none() { u64::MAX } else { old.bytes };

    let mut kept = Vec::new();
    for mut claim in request.claims.iter().copied() {
        // The file may be deleted, or moved out of the quota.
        if split_error(require_writer(batch, cred, claim.inode, request.quota))?.is_err() {
            continue;
        }
        let old_room = old_rooms.get(&claim.inode).copied().unwrap_or(0);
        let growth = claims::room_of(batch, &claim)?.saturating_sub(old_room);
        if growth > left {
            claim.bytes = old_room + left;
        }
        left = left.saturating_sub(growth);
        kept.push(claim);
    }
    Ok(kept)
}

/// Checks the room that a claim adds to those of its file, as if it were written now.
fn check_new_claim(batch: &Batch, quota: u64, claim: &FileClaim) -> ApplyResult<()> {
    let room = claims::room_of(batch, claim)?;
    for (id, mut tree) in limits::directories_above(batch, quota)? {
        let held = portion::of(batch, id)?;
        let of_file = held.iter().flat_map(|held| &held.claims).filter(|other| other.inode == claim.inode);
        let growth = room.saturating_sub(claims::room_by_file(batch, of_file)?.values().sum());
        tree.bytes = tree.bytes.saturating_add(growth);
        let bytes = i64::try_from(growth).unwrap_or(i64::MAX);
        limits::check(batch, id, &tree, UsageDelta { bytes, ..UsageDelta::default() })?;
    }
    Ok(())
}

/// Returns whether the session may acknowledge changes of names from it.
pub(crate) fn covers_delegations(held: &HeldPortion) -> bool {
    held.covers_delegations || DelegationConflict::reserved_quota(held.quota).is_none()
}

/// Takes bytes from what the limit of `directory` has reserved for the caller below `quota`. False: that was too
/// little. It is used up then, too: a commit must not wait for the recall of a reservation whose return waits for it.
pub(crate) fn draw(batch: &mut Batch, directory: u64, quota: u64, bytes: u64) -> Result<bool, StoreError> {
    portion::draw(batch, directory, DelegationConflict::reservation_key(quota), (0, bytes))
}
