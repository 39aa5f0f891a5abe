//! Portions: room below a quota that is set aside for what a session acknowledges in its delegated directories.
//!
//! A portion is recorded with each limit that holds where it is used, and counts there against everybody else. Only a user's
//! shrinks while it is used. The session replaces it by a delegated operation, behind all that it has acknowledged, so
//! the usage is exact at that point.
//!
//! From feature level 12 on, only clients of earlier releases ask for portions. [Reservations](reservation) share their records.

use cairn_proto::fs::{ChangePortion, Cred, Portion, outcome};
use cairn_proto::store::{DirUsage, HeldPortion, PortionPlaces, Portions};
use cairn_proto::{DelegationConflict, ErrorCode};

use crate::accounting::{claims, limits, reservation};
use crate::error::ApplyResult;
use crate::levels::{LEVEL_0_2, LEVEL_0_3, LEVEL_0_4};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{confinement, key, records};

/// Maximum size of a portion, in names and in bytes.
const MAX_NAMES: u64 = 16 << 10;
const MAX_BYTES: u64 = 1 << 30;
/// Maximum number of names that users' delegated operations add beyond a limit: the full queues of eight clients.
pub(crate) const MAX_NAME_OVERDRAFT: u64 = if cfg!(test) { 4 } else { 64 << 10 };
/// A portion has one of so many parts of the room that is left, so that others seldom have to recall it.
const PARTS: u64 = 4;
/// Maximum number of portions of one session, and of one limit.
const MAX_PORTIONS: usize = 1024;

/// Returns the portions of a directory's limits.
pub(crate) fn of(view: &dyn View, directory: u64) -> Result<Vec<HeldPortion>, StoreError> {
    let Some(value) = view.get(Table::Quota, &key::one(directory))? else { return Ok(Vec::new()) };
    Ok(records::decode::<Portions>(Table::Quota, &value)?.held)
}

/// Stores the record of a directory that has limits.
pub(crate) fn store(batch: &mut Batch, directory: u64, held: Vec<HeldPortion>) {
    batch.set_record(Table::Quota, &key::one(directory), &Portions { held });
}

/// Returns the names and the bytes that a directory has with all portions used up.
fn with_portions(tree: &DirUsage, held: &[HeldPortion]) -> (u64, u64) {
    held.iter().fold((tree.inodes, tree.bytes), |(names, bytes), portion| {
        (names.saturating_add(portion.names), bytes.saturating_add(portion.bytes))
    })
}

/// Replaces a session's portion.
pub(crate) fn change(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &ChangePortion,
) -> ApplyResult<outcome::Result> {
    let is_entitled = cred.uid == 0
        || (batch.meta.feature_level >= LEVEL_0_3
            && (!request.renew || batch.session(session)?.delegated_quotas.contains(&request.quota)));
    if batch.meta.feature_level < LEVEL_0_2 || !is_entitled {
        // Other users could hold up the writers of directories in which they may change nothing.
        let reason = match batch.meta.feature_level >= LEVEL_0_3 {
            true => "the session has no delegation below this quota",
            false => "only root has portions, from feature level 10 on",
        };
        return Err(ErrorCode::NotPermitted.because(reason).into());
    }
    if let Some(client_assigned) = &mut batch.client_assigned {
        client_assigned.covered.clear();
    }
    let accept = |fair: Portion| (request.renew && fair.names >= request.names).then_some(fair);
    replace(
        batch,
        request.quota,
        HeldPortion { session, quota: request.quota, ..HeldPortion::default() },
        accept,
    )
}

/// Replaces what a session holds below the quota of `directory` by the claims of `own`, and by what it accepts of a fair share.
pub(crate) fn replace(
    batch: &mut Batch,
    directory: u64,
    mut own: HeldPortion,
    accept: impl FnOnce(Portion) -> Option<Portion>,
) -> ApplyResult<outcome::Result> {
    let HeldPortion { session, quota, .. } = own;
    let mut record = batch.session(session)?;
    for places in record.portions.extract_if(.., |places| places.quota == quota) {
        release(batch, session, &places)?;
    }

    let mut portion = Portion::default();
    if record.portions.len() < MAX_PORTIONS
        && records::tree(batch, directory)?.is_some()
        && confinement::is_under_quota_of(batch, directory)?
        && let limited = limits::directories_above(batch, directory)?
        && let Some(fair) = fair_portion(batch, &limited, &own)?
    {
        portion = accept(fair).unwrap_or_default();
        own.names = portion.names;
        own.bytes = portion.bytes;
        own.is_returned = !portion.is_held;
        own.covers_delegations &= portion.is_held;

        // It counts against each limit up to the root.
        if portion.is_held || !own.claims.is_empty() {
            let directories = limited.into_iter().map(|(id, _)| id).collect();
            let places = PortionPlaces { quota, directories };
            for &directory in &places.directories {
                let mut held = of(batch, directory)?;
                held.push(own.clone());
                store(batch, directory, held);
            }
            record.portions.push(places);
        }
    }
    batch.set_record(Table::Session, &key::one(session), &record);
    Ok(outcome::Result::Portion(portion))
}

/// Returns a portion that all of these limits have room for, beside the claims of `own`; `None`: one has too many portions.
fn fair_portion(
    view: &dyn View,
    limited: &[(u64, DirUsage)],
    own: &HeldPortion,
) -> Result<Option<Portion>, StoreError> {
    let mut fair = Portion { is_held: true, names: MAX_NAMES, bytes: MAX_BYTES };
    for (id, tree) in limited {
        let mut held = of(view, *id)?;
        if held.len() >= MAX_PORTIONS {
            return Ok(None);
        }
        held.push(own.clone());
        let (names, bytes) = with_portions(&claims::added_to(view, tree, &held)?, &held);
        let part = |most: Option<u64>, used| most.unwrap_or(u64::MAX).saturating_sub(used).div_ceil(PARTS);
        fair.names = fair.names.min(part(tree.max_inodes, names));
        fair.bytes = fair.bytes.min(part(tree.max_bytes, bytes));
    }
    Ok(Some(fair))
}

/// Removes a portion from the limits that still have it.
pub(crate) fn release(batch: &mut Batch, session: u64, places: &PortionPlaces) -> Result<(), StoreError> {
    for &directory in &places.directories {
        let mut held = of(batch, directory)?;
        if held.extract_if(.., |held| (held.session, held.quota) == (session, places.quota)).count() > 0 {
            store(batch, directory, held);
        }
    }
    Ok(())
}

/// Takes names and bytes from what the caller holds of a directory's limits under the number `quota`. Returns whether that
/// was enough.
pub(crate) fn draw(
    batch: &mut Batch,
    directory: u64,
    quota: u64,
    (names, bytes): (u64, u64),
) -> Result<bool, StoreError> {
    let own = (batch.caller_session, quota);
    let mut all = of(batch, directory)?;
    let Some(held) = all.iter_mut().find(|held| (Some(held.session), held.quota) == own) else {
        return Ok(false);
    };
    let is_enough = names <= held.names && bytes <= held.bytes;
    (held.names, held.bytes) = (held.names.saturating_sub(names), held.bytes.saturating_sub(bytes));
    store(batch, directory, all);
    Ok(is_enough)
}

/// Returns the number under which a directory's limits have the room for the caller's delegated operations below `quota`.
pub(crate) fn key_for_delegations(batch: &Batch, directory: u64, quota: u64) -> Result<u64, StoreError> {
    let is_portion = |held: &HeldPortion| (Some(held.session), held.quota) == (batch.caller_session, quota);
    let uses_portion = batch.meta.feature_level < LEVEL_0_4 || of(batch, directory)?.iter().any(is_portion);
    Ok(if uses_portion { quota } else { DelegationConflict::reservation_key(quota) })
}

/// Returns whether the limits of a directory have set room aside for what the session does below `quota`.
pub(crate) fn covers(
    batch: &mut Batch,
    directory: u64,
    session: u64,
    quota: u64,
) -> Result<bool, StoreError> {
    // The record has the portions of all sessions: too much to decode for each operation of a series.
    if batch.client_assigned.as_ref().is_some_and(|series| series.covered.contains(&(directory, quota))) {
        return Ok(true);
    }
    let key = key_for_delegations(batch, directory, quota)?;
    let is_held = of(batch, directory)?.iter().any(|held| (held.session, held.quota) == (session, key));
    if is_held && let Some(series) = &mut batch.client_assigned {
        series.covered.insert((directory, quota));
    }
    Ok(is_held)
}

/// Returns whether these names and bytes exceed a directory's limits; `which`: that of names counts, and that of bytes.
pub(crate) fn exceeds(tree: &DirUsage, (names, bytes): (u64, u64), which: (bool, bool)) -> bool {
    which.0 && tree.max_inodes.is_some_and(|most| names > most)
        || which.1 && tree.max_bytes.is_some_and(|most| bytes > most)
}

/// Has the portions recalled if a directory's limits have no room for all of them.
pub(crate) fn recall_beyond(
    id: u64,
    tree: &DirUsage,
    held: &[HeldPortion],
    which: (bool, bool),
) -> ApplyResult<()> {
    recall(
        id,
        held.iter()
            .find(|held| !held.is_returned)
            .filter(|_| exceeds(tree, with_portions(tree, held), which)),
    )
}

/// The conflict names the directory with the limit, in which [`recalls_for`] finds the other portions.
fn recall(id: u64, held: Option<&HeldPortion>) -> ApplyResult<()> {
    held.map_or(Ok(()), |held| Err(DelegationConflict::with_portion(held.session, id).into()))
}

/// Returns the recalls for a change that has met the portions of a directory's limits: one for each. One at a time, the
/// first would be renewed before the last is returned, and a dead client would hide those behind it.
pub fn recalls_for(view: &dyn View, directory: u64) -> Result<Vec<DelegationConflict>, StoreError> {
    let held = of(view, directory)?;
    Ok(held
        .iter()
        .filter(|held| !held.is_returned)
        .map(|held| DelegationConflict::with_portion(held.session, held.quota))
        .collect())
}

/// Has the portions recalled while it is not known whether a directory has room; `grows`: in names, and in bytes.
pub(crate) fn check(
    batch: &Batch,
    id: u64,
    grown: &DirUsage,
    held: &[HeldPortion],
    grows: (bool, bool),
) -> ApplyResult<()> {
    if !exceeds(grown, (grown.inodes, grown.bytes), grows) {
        return recall_beyond(id, grown, held, grows);
    }
    // Other sessions may have acknowledged removals. Those of the caller are applied.
    recall(
        id,
        held.iter()
            .find(|held| Some(held.session) != batch.caller_session && reservation::covers_delegations(held)),
    )
}

/// Has a change that only claims reject wait while one of them may end: a session reports that when it returns its reservation,
/// and a lapsed one is revoked.
pub(crate) fn recall_for_claims(batch: &Batch, id: u64, held: &[HeldPortion]) -> ApplyResult<()> {
    for held in held {
        let is_revocable =
            batch.lapsed_sessions.contains(&held.session) && Some(held.session) != batch.caller_session;
        if (is_revocable || !held.is_returned)
            && claims::room_by_file(batch, &held.claims)?.values().any(|room| *room > 0)
        {
            return recall(id, Some(held));
        }
    }
    Ok(())
}

/// Reports the portions that their session does not know, and returned ones that are more or less than claims.
pub(crate) fn check_all(
    view: &dyn View,
    limited: impl Iterator<Item = u64>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    for directory in limited {
        for held in of(view, directory)? {
            let HeldPortion { session, quota, .. } = held;
            let has_share = held.names > 0 || held.bytes > 0 || held.covers_delegations;
            if held.is_returned && (has_share || held.claims.is_empty()) {
                problems.push(format!("directory {directory} has room that session {session} has returned"));
            }
            let known = records::session(view, session)?.unwrap_or_default().portions;
            if !known.iter().any(|places| places.quota == quota && places.directories.contains(&directory)) {
                problems.push(format!("directory {directory} has a portion that session {session} lacks"));
            }
        }
    }
    Ok(())
}
