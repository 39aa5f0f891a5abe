//! Delegations: directories that one session has to itself, until another client needs them.
//!
//! A directory is delegated to the session that creates it. From then on only that session knows its content:
//! other clients have to wait ([`ErrorCode::Delegated`]), and the leader recalls the delegation. So the
//! session's client may create, move and remove names there, and answer requests from its own machine,
//! without a round trip. It sends what it did as delegated operations, which `apply::delegated_ops` applies
//! in order, with the numbers, times and owners that the client has already returned to applications. A
//! directory created in a delegated one is delegated as well. An existing directory is delegated on request
//! ([`super::delegated_tree`]), and so is a single file ([`super::delegated_file`]).
//!
//! Other clients may have files of a delegated directory open, or know their numbers. So access to a file by its number
//! meets the delegation, too ([`check_file`]), and a file that the session removes is left to the leader, which knows
//! who has it open (`namespace::open`).
//!
//! Below a quota, the session acknowledges only what its portion covers (`accounting::portion`).
//!
//! A delegation ends with its session and needs no cleanup: the record names a session that does not exist
//! any more, and session numbers are never reused.

use cairn_proto::fs::{
    Cred, DelegatedTree, FileCommit, FileKind, InodesReserved, Outcome, ReserveInodes, outcome,
};
use cairn_proto::limits::MAX_RESERVED_INODES;
use cairn_proto::store::{Inode, InodeRange, Session};
use cairn_proto::{DelegationConflict, ErrorCode};

use crate::accounting::{dir_usage, limits};
use crate::error::{ApplyError, ApplyResult};
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::namespace::permission::SETGID;
use crate::records::InodeRef;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Maximum number of ranges of inode numbers that a session may hold at once.
const MAX_RANGES: usize = 4;
/// Maximum number of quotas of which a user's session may take portions.
const MAX_QUOTAS: usize = 64;
/// Feature level from which on all delegations have the same rules.
pub(crate) const UNIFORM_DELEGATIONS: u32 = 10;

/// Whether the rules of earlier namenodes hold, with which a group has to decide alike: they assume that no other client
/// knows the files of a session that has only had new directories delegated.
pub(crate) fn has_private_files(feature_level: u32, session: &Session) -> bool {
    feature_level < UNIFORM_DELEGATIONS && !session.has_trees
}

/// Refuses access to an inode that is delegated to another session.
pub(crate) fn check(view: &dyn View, id: u64, inode: &Inode) -> ApplyResult<()> {
    let session = inode.delegated_to;
    let is_skipped = view.skips_buffered() && inode.kind() == FileKind::File;
    if session == 0 || is_skipped || view.caller_session().is_none_or(|caller| caller == session) {
        return Ok(());
    }
    match records::session(view, session)? {
        Some(_) => Err(DelegationConflict { directory: id, session, tail_chunk: 0 }.into()),
        None => Ok(()),
    }
}

/// Refuses access by number to a file that is delegated to another session, by itself or with its directory.
pub(crate) fn check_file(view: &dyn View, id: u64, file: &Inode) -> ApplyResult<()> {
    if file.kind() == FileKind::File {
        check(view, id, file)?;
        // Another session may have the directory without its entries. The return of the file must not depend on that one.
        if file.delegated_to != 0 && view.caller_session() == Some(file.delegated_to) {
            return Ok(());
        }
    }
    if view.caller_session().is_none() || file.parent == 0 {
        return Ok(());
    }
    let Some(directory) = records::inode(view, file.parent)? else { return Ok(()) };
    let checked = check(view, file.parent, &directory);
    if let Err(ApplyError::Delegated(conflict)) = &checked
        && let (Some(meta), Some(owner)) = (records::meta(view)?, records::session(view, conflict.session)?)
        && has_private_files(meta.feature_level, &owner)
    {
        return Ok(());
    }
    checked
}

/// Whether an inode itself is delegated to a live session other than this one.
pub fn is_held_by_other(view: &dyn View, session: u64, inode: &Inode) -> Result<bool, StoreError> {
    let owner = inode.delegated_to;
    Ok(owner != 0 && owner != session && records::session(view, owner)?.is_some())
}

/// Whether a command met a delegation, and has to be retried.
pub(crate) fn must_wait(outcome: &Outcome) -> bool {
    matches!(&outcome.result, Some(outcome::Result::Error(error)) if error.code == ErrorCode::Delegated as u32)
}

/// Delegates a new directory to the session that created it. If a set-group-id bit, an access control list or a quota
/// affects what is created in it, its client has to know their rules: `shared`.
pub(crate) fn grant(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    id: u64,
    shared: bool,
) -> ApplyResult<outcome::Result> {
    let shared = shared && batch.meta.feature_level >= if cred.uid == 0 { LEVEL_0_2 } else { LEVEL_0_3 };
    let mut inode = batch.inode(id)?;
    let quota = match &batch.client_assigned {
        Some(client_assigned) => client_assigned.quota,
        None => limits::nearest(batch, id)?,
    };
    if shared || (is_plain(&inode) && quota == 0) {
        (inode.delegated_to, inode.delegated_quota) = (session, quota);
        batch.set_inode(id, &inode);
        note_user(batch, cred, session, quota)?;
    }
    Ok(match shared && batch.client_assigned.is_none() {
        true => outcome::Result::DelegatedTree(describe(batch, id)?.into()),
        false => outcome::Result::Attr(records::attr(id, &inode)),
    })
}

/// Records that a session gets a delegation below this quota with the rights of a user other than root.
pub(super) fn note_user(batch: &mut Batch, cred: &Cred, session: u64, quota: u64) -> ApplyResult<()> {
    if cred.uid == 0 || batch.client_assigned.is_some() || batch.meta.feature_level < LEVEL_0_3 {
        return Ok(());
    }
    let mut record = batch.session(session)?;
    record.delegated_uid = cred.uid;
    if quota != 0 {
        record.delegated_quotas.retain(|&other| other != quota);
        record.delegated_quotas.insert(0, quota);
        record.delegated_quotas.truncate(MAX_QUOTAS);
    }
    batch.set_record(Table::Session, &key::one(session), &record);
    Ok(())
}

/// Returns what a client has to know of a directory that is delegated to it.
pub(crate) fn describe(batch: &Batch, id: u64) -> ApplyResult<DelegatedTree> {
    let (inode, usage) = (batch.inode(id)?, dir_usage::tree(batch, id)?);
    Ok(DelegatedTree {
        parent: usage.parent,
        name: usage.name,
        directory: Some(records::attr(id, &inode)),
        quota: inode.delegated_quota,
        is_partial: false,
        access_acl: inode.access_acl,
        default_acl: inode.default_acl,
    })
}

/// Has a delegated directory recalled before it moves below another quota, of which its client takes no portion.
pub(crate) fn check_move(batch: &Batch, moved: &InodeRef, into: u64) -> ApplyResult<()> {
    let (session, own) = (moved.inode.delegated_to, moved.inode.delegated_quota);
    if session == 0 || batch.client_assigned.is_some() || batch.meta.feature_level < LEVEL_0_2 {
        return Ok(());
    }
    let quota = limits::nearest(batch, into)?;
    let stays = quota == own || (own == moved.id && quota == limits::nearest(batch, moved.inode.parent)?);
    if stays || records::session(batch, session)?.is_none() {
        return Ok(());
    }
    Err(DelegationConflict { directory: moved.id, session, tail_chunk: 0 }.into())
}

/// Whether neither a set-group-id bit nor an access control list affects what is created in a directory.
pub(crate) fn is_plain(inode: &Inode) -> bool {
    inode.mode & SETGID == 0 && inode.access_acl.is_empty() && inode.default_acl.is_empty()
}

pub(crate) fn reserve(
    batch: &mut Batch,
    session: u64,
    request: &ReserveInodes,
) -> ApplyResult<outcome::Result> {
    if request.count == 0 || request.count > MAX_RESERVED_INODES {
        return Err(ErrorCode::Invalid.because(format!("{} inodes to reserve", request.count)).into());
    }
    let mut record = batch.session(session)?;
    record.reserved.retain(|range| range.next < range.end);
    if record.reserved.len() >= MAX_RANGES {
        return Err(ErrorCode::TooLarge.because("inodes that are reserved and not made").into());
    }
    let first = batch.meta.next_inode;
    batch.meta.next_inode += u64::from(request.count);
    record.reserved.push(InodeRange { next: first, end: batch.meta.next_inode });
    batch.set_record(Table::Session, &key::one(session), &record);
    Ok(outcome::Result::Reserved(InodesReserved { first, count: request.count }))
}

/// Makes a write subject to quotas as if it were no delegated operation, unless the file lies in a directory
/// that is delegated to the session, and the write may have been acknowledged.
pub(crate) fn enforce_quotas(
    batch: &mut Batch,
    session: u64,
    file: &Inode,
    request: &FileCommit,
) -> Result<(), StoreError> {
    if batch.client_assigned.is_none() {
        return Ok(());
    }
    let own = records::inode(batch, file.parent)?.filter(|parent| parent.delegated_to == session);
    let is_asked = request.checks_quota && batch.meta.feature_level >= LEVEL_0_2;
    if let Some(client_assigned) = &mut batch.client_assigned {
        client_assigned.held = own.is_none() || is_asked;
    }
    note_quota(batch, file.parent, own.map_or(0, |parent| parent.delegated_quota))
}

/// Notes the quota that a directory was delegated below, for an operation in it. If that is no longer its nearest one, the
/// client has to return it: it would take a move from there into the quota for one within the quota.
pub(crate) fn note_quota(batch: &mut Batch, directory: u64, quota: u64) -> Result<(), StoreError> {
    let Some(client_assigned) = &mut batch.client_assigned else { return Ok(()) };
    client_assigned.quota = quota;
    // Once in a series is enough: a move in it that changes the nearest quota is noticed by itself.
    if quota == 0 || !client_assigned.compared.insert(directory) {
        return Ok(());
    }
    let has_left = records::tree(batch, directory)?.is_some() && limits::nearest(batch, directory)? != quota;
    if let Some(client_assigned) = &mut batch.client_assigned {
        client_assigned.limited |= has_left;
    }
    Ok(())
}
