//! The usage of owners: their totals, with the limits that are in force.

use std::collections::BTreeSet;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Cred, ListOwners, Owner, OwnerLimit, OwnerList, OwnerUsage, answer};
use cairn_proto::limits::MAX_OWNER_PAGE;
use cairn_proto::owner_quota::FIRST_DEFAULT_UID;
use cairn_proto::store::OwnerTotal;

use crate::error::ApplyResult;
use crate::owners::{Record, is_counting};
use crate::records;
use crate::store::{StoreError, View};

/// Answers with the owners that the request names, or with a page of all.
pub(crate) fn list(view: &dyn View, cred: &Cred, request: &ListOwners) -> ApplyResult<answer::Result> {
    let meta = records::meta(view)?.unwrap_or_default();
    check(cred, &request.owners)?;

    let mut list = OwnerList {
        is_counting: is_counting(&meta),
        default_limit: default_limit(view)?,
        ..OwnerList::default()
    };
    if request.owners.is_empty() {
        let limit =
            if request.limit == 0 { MAX_OWNER_PAGE } else { MAX_OWNER_PAGE.min(request.limit as usize) };
        list.owners = page(view, request.after, limit + 1)?;
        list.has_more = list.owners.len() > limit;
        list.owners.truncate(limit);
    } else {
        for &owner in &request.owners {
            // Versions would show how much others work.
            list.owners.push(OwnerUsage { version: 0, ..usage(view, owner)? });
        }
    }
    Ok(answer::Result::Owners(list))
}

/// Refuses a list of owners that is malformed, or that the caller may not see. An empty one stands for all.
fn check(cred: &Cred, owners: &[Owner]) -> ApplyResult<()> {
    if owners.len() > MAX_OWNER_PAGE {
        return Err(ErrorCode::TooLarge.because(format!("{} owners", owners.len())).into());
    }
    if owners.iter().any(|owner| owner.id.is_none()) {
        return Err(ErrorCode::Malformed.because("an owner has no number").into());
    }

    let is_visible = |owner: &Owner| owner.includes(cred) || *owner == Owner::default_user();
    if cred.uid != 0 && (owners.is_empty() || !owners.iter().all(is_visible)) {
        return Err(ErrorCode::NotPermitted
            .because("only root may see the usage of other users and groups")
            .into());
    }
    Ok(())
}

/// Returns the usage of one owner, which need not have inodes.
pub(crate) fn usage(view: &dyn View, owner: Owner) -> Result<OwnerUsage, StoreError> {
    let (total, own) = (Record::Total.get(view, owner)?, Record::Limit.get(view, owner)?);
    Ok(joined(owner, total, own, default_limit(view)?))
}

/// Returns all users and then all groups that have inodes or a limit.
pub fn all(view: &dyn View) -> Result<Vec<OwnerUsage>, StoreError> {
    page(view, None, usize::MAX)
}

/// Returns up to `limit` of [`all`], from behind `after`.
fn page(view: &dyn View, after: Option<Owner>, limit: usize) -> Result<Vec<OwnerUsage>, StoreError> {
    // The scans may begin with `after` itself.
    let (range, scanned) = (after.unwrap_or(Owner::user(0))..Owner::default_user(), limit.saturating_add(1));
    let totals = Record::Total.scan(view, range.clone(), scanned)?;
    let limits = Record::Limit.scan(view, range, scanned)?;
    let default = default_limit(view)?;

    let owners: BTreeSet<Owner> = totals.keys().chain(limits.keys()).copied().collect();
    let usage = |owner| joined(owner, totals.get(&owner).copied(), limits.get(&owner).copied(), default);
    Ok(owners.into_iter().filter(|owner| Some(*owner) != after).take(limit).map(usage).collect())
}

/// Returns the owners that are over their limits, in order. It reads no total of an owner without a limit.
pub fn over(view: &dyn View) -> Result<Vec<OwnerUsage>, StoreError> {
    let (limits, default) = (Record::Limit.all(view)?, default_limit(view)?);
    let mut totals = match default {
        Some(_) => Record::Total.scan(view, Owner::user(FIRST_DEFAULT_UID)..Owner::group(0), usize::MAX)?,
        None => Default::default(),
    };
    for &owner in limits.keys() {
        totals.insert(owner, Record::Total.get(view, owner)?.unwrap_or_default());
    }

    let usage = |(owner, total)| joined(owner, Some(total), limits.get(&owner).copied(), default);
    Ok(totals.into_iter().map(usage).filter(|usage| usage.over().is_some()).collect())
}

fn default_limit(view: &dyn View) -> Result<Option<OwnerLimit>, StoreError> {
    Record::Limit.get(view, Owner::default_user())
}

/// An owner's own limit replaces the default as a whole.
fn joined(
    owner: Owner,
    total: Option<OwnerTotal>,
    own: Option<OwnerLimit>,
    default: Option<OwnerLimit>,
) -> OwnerUsage {
    let OwnerTotal { bytes, inodes, version } = total.unwrap_or_default();
    let default = default.filter(|_| own.is_none() && owner.takes_default());
    OwnerUsage {
        owner: Some(owner),
        bytes,
        inodes,
        limit: own.or(default),
        is_default: default.is_some(),
        version,
    }
}
