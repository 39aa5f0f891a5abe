//! Takes single things from a session whose lease is over: the delegations, reservations and locks that others need.
//!
//! The session goes on with the rest. Its client has made commands that rest on what it has lost, and sends them when it is
//! back. So each command says how many revocations its client knew, and is executed only if it knew all ([`admit`]).
//!
//! Most delegations are revoked for a reader. So the session *regains* a directory for its unsent operations, as far as
//! `apply::late_ops` admits them. The lapse itself counts as a revocation of nothing: the client learns from it that they are late.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{
    Command, FileKind, LockMode, Outcome, RecoveredFile, Revocations, RevokeState, outcome,
};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::store::{Inode, RevokedDelegation, Session};

use crate::accounting::portion;
use crate::data::chunk;
use crate::error::{ApplyResult, NOTHING, refusal};
use crate::levels::LEVEL_0_5;
use crate::namespace::open;
use crate::sessions::lock;
use crate::store::{StoreError, Table};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Executes a `RevokeState` whose commit records are applied, and have left the files `recovered`.
pub(crate) fn revoke(
    batch: &mut Batch,
    request: &RevokeState,
    recovered: Vec<RecoveredFile>,
) -> ApplyResult<outcome::Result> {
    let session = request.session;

    // The client meets these as a failed chain and a deleted file, so it need not be told.
    for seal in &request.seals {
        chunk::seal_for(batch, session, seal)?;
    }
    for &inode in &request.removed_files {
        open::close_removed(batch, session, inode)?;
    }

    let mut record = batch.session(session)?;
    let Some(revocations) = &mut record.revocations else { return Ok(NOTHING) };
    for file in recovered {
        revocations.recovered.retain(|earlier| earlier.inode != file.inode);
        revocations.recovered.push(file);
    }

    let mut has_taken = false;
    for &inode in &request.delegations {
        has_taken |= take_delegation(batch, session, inode)?;
    }
    for wanted in &request.locks {
        let taken = lock::take_conflicting(batch, session, wanted)?;
        has_taken |= !taken.is_empty();
        revocations.locks.extend(taken);
    }
    let is_wanted = |number: &u64| request.reservations.contains(number);
    for places in record
        .portions
        .extract_if(.., |places| is_wanted(&places.quota) || places.directories.iter().any(is_wanted))
    {
        portion::release(batch, session, &places)?;
        has_taken = true;
        revocations.reservations.push(places.quota);
    }

    let has_lapsed = (request.begins_lapse || has_taken) && batch.meta.feature_level >= LEVEL_0_6;
    // A lapse that the client does not know yet began earlier, perhaps below this feature level.
    if has_lapsed && revocations.lapse == 0 && revocations.is_acknowledged {
        batch.meta.lapses += 1;
        revocations.lapse = batch.meta.lapses;
    }
    revocations.count += u64::from(has_taken || has_lapsed);
    // A lapse alone keeps no successor from going on.
    revocations.is_acknowledged &= !has_taken;
    batch.set_record(Table::Session, &key::one(session), &record);
    Ok(NOTHING)
}

/// Returns whether the session had the delegation.
fn take_delegation(batch: &mut Batch, session: u64, id: u64) -> Result<bool, StoreError> {
    let Some(mut inode) = records::inode(batch, id)?.filter(|inode| inode.delegated_to == session) else {
        return Ok(false);
    };

    if inode.kind() == FileKind::Directory && !is_barred(&inode, session) {
        let since_ns = revocation_of(&inode, session).map_or(batch.date, |earlier| earlier.since_ns);
        inode.revoked = Some(Box::new(RevokedDelegation { session, version: inode.version, since_ns }));
    }
    inode.delegated_to = 0;
    batch.set_inode(id, &inode);
    Ok(true)
}

/// Returns the record that a directory has of a delegation which was revoked from this session.
pub(crate) fn revocation_of(directory: &Inode, session: u64) -> Option<RevokedDelegation> {
    directory.revoked.as_deref().copied().filter(|revoked| revoked.session == session)
}

/// Updates the record of a revocation in a directory that is delegated anew.
pub(crate) fn note_delegation(feature_level: u32, directory: &mut Inode) {
    // The rules of 0.5.0 would miss changes with the times of the new holder's clock, so they bar the directory.
    let holder = directory.delegated_to;
    let earlier =
        directory.revoked.take().filter(|revoked| revoked.session != holder && feature_level >= LEVEL_0_6);
    directory.revoked = earlier.map(|revoked| Box::new(RevokedDelegation { version: 0, ..*revoked }));
}

/// Delegates a directory to a session again, if it was revoked from that one. Returns whether it was.
pub(crate) fn regain(directory: &mut Inode, session: u64) -> bool {
    let Some(revoked) = revocation_of(directory, session).filter(|_| directory.delegated_to != session)
    else {
        return false;
    };

    directory.delegated_to = session;
    directory.revoked = Some(Box::new(RevokedDelegation { version: directory.version, ..revoked }));
    true
}

/// Whether a directory takes no further operations of the session (`apply::unmarked_ops`).
pub(crate) fn is_barred(directory: &Inode, session: u64) -> bool {
    revocation_of(directory, session).is_some_and(|revoked| revoked.version == 0)
}

/// Whether a session has had revocations that its client may not know.
pub(crate) fn is_unacknowledged(session: &Session) -> bool {
    session.revocations.as_ref().is_some_and(|revocations| !revocations.is_acknowledged)
}

/// Returns the outcome of a command that was made without knowing the session's revocations. Any other acknowledges them.
pub(crate) fn admit(batch: &mut Batch, command: &Command, mut session: Session) -> Option<Outcome> {
    if batch.meta.feature_level < LEVEL_0_5 {
        return None;
    }

    let count = session.revocations.as_ref().map_or(0, |revocations| revocations.count);
    match command.revocations {
        None if count > 0 => {
            // An earlier version has taken over the client's mount.
            return Some(refusal(ErrorCode::SessionExpired.because("its client cannot handle revocations")));
        }
        Some(known) if known < count => {
            let revocations = session.revocations.map(Box::new);
            return Some(Outcome { result: revocations.map(outcome::Result::Revocations) });
        }
        Some(known) if known == count && (session.revocations.is_none() || is_unacknowledged(&session)) => {}
        Some(known) if known == count => {
            if let Some(revocations) = session.revocations.as_mut().filter(|it| it.lapse != 0) {
                revocations.lapse = 0;
                batch.set_record(Table::Session, &key::one(command.session), &session);
            }
            return None;
        }
        _ => return None,
    }

    // The next holder of an exclusive lock relies on what it has read in a directory, even if it has changed nothing.
    let lost = session.revocations.iter().flat_map(|revocations| &revocations.locks);
    let has_lost_exclusive =
        lost.filter_map(|lock| lock.range).any(|range| range.mode() == LockMode::Exclusive);
    session.may_regain = count > 0 && !has_lost_exclusive;
    session.revocations = Some(Revocations {
        session: command.session,
        count,
        is_acknowledged: true,
        ..Revocations::default()
    });
    batch.set_record(Table::Session, &key::one(command.session), &session);
    None
}
