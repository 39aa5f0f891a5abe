//! One operation: all of its changes, or none.

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Cred, Outcome, outcome};

use crate::accounting::{quota, reservation, usage};
use crate::apply::{acts, transaction};
use crate::data::{chunk, commit, ranges};
use crate::error::{ApplyResult, refusal, split_error};
use crate::sessions::{delegated_tree, delegation, lock, session};
use crate::store::StoreError;
use crate::txn::batch::Batch;
use crate::{namespace, owners, restore, schedule, settings, snapshot, trash};

/// Applies an operation completely or not at all.
pub(crate) fn attempt(
    batch: &mut Batch,
    work: impl FnOnce(&mut Batch) -> ApplyResult<outcome::Result>,
) -> Result<Outcome, StoreError> {
    let point = batch.savepoint();
    let done = work(batch).and_then(|result| usage::apply_deltas(batch).map(|()| result));
    batch.check_failure()?;
    match split_error(done)? {
        Ok(result) => Ok(Outcome { result: Some(result) }),
        Err(error) => {
            batch.roll_back(point);
            Ok(refusal(error))
        }
    }
}

/// Applies an operation that clients may do under their session.
pub(crate) fn operate(batch: &mut Batch, cred: &Cred, session: u64, op: &Op) -> ApplyResult<outcome::Result> {
    if !matches!(op, Op::Unlink(_) | Op::Rmdir(_)) {
        batch.removal_site = trash::names::Site::default();
    }
    let result = match op {
        Op::Create(request) => namespace::create::create(batch, cred, session, request),
        Op::Mkdir(request) => namespace::create::mkdir(batch, cred, session, request),
        Op::Mknod(request) => namespace::create::mknod(batch, cred, request),
        Op::Symlink(request) => namespace::create::symlink(batch, cred, request),
        Op::Link(request) => namespace::link::link(batch, cred, request),
        Op::Unlink(request) => namespace::link::unlink(batch, cred, request),
        Op::Rmdir(request) => namespace::link::rmdir(batch, cred, request),
        Op::RemoveTree(request) => namespace::delete::remove_tree(batch, cred, request),
        Op::Rename(request) => namespace::rename::rename(batch, cred, request),
        Op::SetAttr(request) => namespace::attributes::set_attr(batch, cred, request),
        Op::SetReplication(request) => namespace::attributes::set_replication(batch, cred, request),
        Op::SetQuota(request) => quota::set(batch, cred, request),
        Op::SetOwnerQuota(request) => owners::limits::set(batch, cred, request),
        Op::ReserveQuota(request) => reservation::change(batch, cred, session, request),
        Op::SetTrash(request) => trash::configure(batch, cred, request),
        Op::ChangeSetting(request) => settings::change(batch, cred, request),
        Op::SetUserLimit(request) => crate::user_limits::set(batch, cred, request),
        Op::SetSchedule(request) => schedule::set(batch, cred, request),
        Op::AcceptRestore(request) => restore::accept(batch, cred, request),
        Op::MoveToTrash(request) => trash::items::discard(batch, cred, request),
        Op::RestoreFromTrash(request) => trash::items::restore(batch, cred, request),
        Op::PurgeTrash(request) => trash::purge::items::purge_own(batch, cred, request.item),
        Op::RestoreRemoved(request) => trash::names::restore(batch, cred, request),
        Op::PurgeRemoved(request) => trash::purge::names::purge(batch, cred, request),
        Op::CreateSnapshot(request) => snapshot::create(batch, cred, request),
        Op::RemoveSnapshot(request) => snapshot::remove(batch, cred, request),
        Op::RenameSnapshot(request) => snapshot::rename(batch, cred, request),
        Op::LockSnapshot(request) => snapshot::lock::change(batch, cred, request),
        Op::ChangeMirror(request) => snapshot::mirror::change(batch, cred, session, request),
        Op::UpdateAtimes(request) => namespace::atime::mark_read(batch, cred, request),
        Op::SetXattr(request) => namespace::xattr::set(batch, cred, request),
        Op::RemoveXattr(request) => namespace::xattr::remove(batch, cred, request),
        Op::Allocate(request) => chunk::allocate(batch, session, request),
        Op::Commit(request) => commit::commit(batch, cred, session, request),
        Op::ClearRange(request) => ranges::clear(batch, cred, request),
        Op::CloneRange(request) => ranges::clone(batch, cred, session, request),
        Op::Seal(request) => chunk::seal(batch, session, request),
        Op::Open(request) => namespace::open::open(batch, session, request.inode),
        Op::Close(request) => namespace::open::close(batch, session, &request.inodes),
        Op::SetLock(request) => lock::set(batch, session, request),
        Op::ReserveInodes(request) => delegation::reserve(batch, session, request),
        Op::DelegateTree(request) => delegated_tree::delegate(batch, cred, session, request),
        Op::CloseSession(_) => session::end(batch, session),
        Op::Transaction(request) => transaction::apply(batch, cred, session, request),
        Op::OpenSession(_)
        | Op::ApplyDelegatedOps(_)
        | Op::ReturnDelegations(_)
        | Op::ChangePortion(_)
        | cairn_proto::leader_mutation!() => {
            Err(ErrorCode::NotPermitted.because("only the leader does this").into())
        }
    }?;
    acts::record(batch, cred, op, &result)?;
    Ok(result)
}
