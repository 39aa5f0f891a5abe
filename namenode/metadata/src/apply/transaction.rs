//! Transactions: mutations that are applied together, or not at all.
//!
//! A gateway gives a finished file its attributes and its name in one step, and replaces a file only if nobody else has
//! changed it.

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    CommitOutcome, Cred, ExpectedInode, Outcome, Transaction, TransactionDone, file_outcome, outcome,
};
use cairn_proto::limits::MAX_TRANSACTION;
use cairn_proto::{Error, ErrorCode, path};

use crate::accounting::usage;
use crate::apply::operation;
use crate::confinement;
use crate::error::ApplyResult;
use crate::levels::TRANSACTIONS;
use crate::namespace::inode::child;
use crate::namespace::resolve::{node_ref, resolve, resolve_place};
use crate::txn::batch::Batch;

/// Applies all mutations of a transaction. After an error, the caller rolls all of them back.
pub(crate) fn apply(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &Transaction,
) -> ApplyResult<outcome::Result> {
    if batch.meta.feature_level < TRANSACTIONS {
        return Err(ErrorCode::NotSupported.because("some namenodes are older: upgrade them first").into());
    }
    if request.mutations.len().max(request.expected.len()) > MAX_TRANSACTION {
        return Err(ErrorCode::TooLarge.because("too many mutations in a transaction").into());
    }
    for expected in &request.expected {
        check_expected(batch, cred, expected)?;
    }
    let mut outcomes = Vec::with_capacity(request.mutations.len());
    for mutation in &request.mutations {
        let op = mutation.op.as_ref().filter(|op| is_allowed(op));
        let op = op.ok_or_else(|| ErrorCode::Invalid.because("this is never part of a transaction"))?;
        confinement::admit_mutation(batch, cred, op)?;
        let result = operation::operate(batch, cred, session, op)?;
        if let outcome::Result::Commit(done) = &result {
            check_committed(done)?;
        }
        // The next mutation may take a savepoint, or remove a directory whose usage has just changed.
        usage::apply_deltas(batch)?;
        outcomes.push(Outcome { result: Some(result) });
    }
    Ok(outcome::Result::Transaction(TransactionDone { outcomes }))
}

fn is_allowed(op: &Op) -> bool {
    matches!(
        op,
        Op::Create(_)
            | Op::Mkdir(_)
            | Op::Link(_)
            | Op::Rename(_)
            | Op::Unlink(_)
            | Op::Rmdir(_)
            | Op::SetAttr(_)
            | Op::SetXattr(_)
            | Op::RemoveXattr(_)
            | Op::Commit(_)
            | Op::CloneRange(_)
    )
}

/// Returns an error if another inode is at a place, or if it was changed.
fn check_expected(batch: &Batch, cred: &Cred, expected: &ExpectedInode) -> ApplyResult<()> {
    let shown = || node_ref(&expected.at).map(|at| path::shown(&at.path));
    if expected.inode == 0 {
        let place = resolve_place(batch, cred, &expected.at)?;
        return match child(batch, place.parent.id, &place.name)? {
            Some(_) => Err(ErrorCode::Exists.because(shown()?).into()),
            None => Ok(()),
        };
    }
    let found = resolve(batch, cred, &expected.at, false)?;
    let is_same_version = expected.version == 0 || found.inode.version == expected.version;
    if found.id != expected.inode || !is_same_version {
        return Err(ErrorCode::Stale.because(format!("{} was changed", shown()?)).into());
    }
    Ok(())
}

/// Returns the error of a commit, which reports one for each file.
fn check_committed(done: &CommitOutcome) -> ApplyResult<()> {
    for file in &done.files {
        if let Some(file_outcome::Result::Error(error)) = &file.result {
            return Err(Error::from(error.clone()).into());
        }
    }
    Ok(())
}
