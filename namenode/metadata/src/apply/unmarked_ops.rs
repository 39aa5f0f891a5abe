//! Delegated operations that follow a revocation, and that their client has not marked as late.
//!
//! Any mount can send such operations, and recovered commit records are never marked. Below feature level 14, marks are ignored.
//! Stored logs are replayed with these rules, so a change needs a feature level. [`super::late_ops`] judges the marked ones.

use std::collections::BTreeSet;

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    CreateFile, DelegatedOp, FileKind, Link, Mkdir, Mknod, NodeRef, RemoveXattr, Rename, Rmdir, SetAttr,
    SetXattr, Symlink, Unlink,
};
use cairn_proto::store::RevokedDelegation;

use super::delegated_ops::op_of;
use crate::error::ApplyResult;
use crate::records;
use crate::sessions::revocation::revocation_of;
use crate::sessions::{delegation, lock};
use crate::store::StoreError;
use crate::txn::batch::Batch;

/// Delegates the revoked directories of these operations to their session again, if nobody has changed them or has them now.
pub(super) fn regain<'a>(
    batch: &mut Batch,
    session: u64,
    ops: impl Iterator<Item = &'a DelegatedOp>,
) -> Result<(), StoreError> {
    for id in ops.flat_map(named_inodes).flatten().collect::<BTreeSet<u64>>() {
        let Some(mut inode) = records::inode(batch, id)? else { continue };
        let is_unchanged =
            revocation_of(&inode, session).is_some_and(|revoked| revoked.version == inode.version);
        if is_unchanged && !delegation::is_held_by_other(batch, session, &inode)? {
            inode.delegated_to = session;
            batch.set_inode(id, &inode);
        }
    }
    Ok(())
}

/// Returns the directories whose entries an operation changes, or the inode whose attributes it does.
fn named_inodes(delegated_op: &DelegatedOp) -> [Option<u64>; 2] {
    let number = |at: &Option<NodeRef>| at.as_ref().map(|at| at.inode);
    match op_of(delegated_op) {
        Some(
            Op::Create(CreateFile { at, .. })
            | Op::Mkdir(Mkdir { at, .. })
            | Op::Mknod(Mknod { at, .. })
            | Op::Symlink(Symlink { at, .. })
            | Op::Unlink(Unlink { at, .. })
            | Op::Rmdir(Rmdir { at, .. })
            | Op::Link(Link { at, .. })
            | Op::SetAttr(SetAttr { at, .. })
            | Op::SetXattr(SetXattr { at, .. })
            | Op::RemoveXattr(RemoveXattr { at, .. }),
        ) => [number(at), None],
        Some(Op::Rename(request)) => [number(&request.from), number(&request.to)],
        _ => [None, None],
    }
}

/// As [`spare`], for the inode that an operation removes or replaces, or whose permissions or extended
/// attributes it changes.
pub(super) fn spare_later_work(batch: &Batch, session: u64, delegated_op: &DelegatedOp) -> ApplyResult<()> {
    let by_name = |at: &NodeRef| match records::dentry(batch, at.inode, &at.path)? {
        Some(entry) => spare(batch, session, at.inode, entry.inode),
        None => Ok(()),
    };
    let by_number = |at: &NodeRef| {
        let inode = batch.inode(at.inode)?;
        let directory = if inode.kind() == FileKind::Directory { at.inode } else { inode.parent };
        spare(batch, session, directory, at.inode)
    };

    match op_of(delegated_op) {
        Some(Op::Unlink(Unlink { at: Some(at), .. }) | Op::Rename(Rename { to: Some(at), .. })) => {
            by_name(at)
        }
        Some(Op::SetAttr(SetAttr { at: Some(at), mode, uid, gid, .. }))
            if mode.or(*uid).or(*gid).is_some() =>
        {
            by_number(at)
        }
        Some(
            Op::SetXattr(SetXattr { at: Some(at), .. }) | Op::RemoveXattr(RemoveXattr { at: Some(at), .. }),
        ) => by_number(at),
        _ => Ok(()),
    }
}

/// Bars the directories in which later operations may rest on one that was refused.
pub(super) fn bar_directories(
    batch: &mut Batch,
    session: u64,
    refused: &DelegatedOp,
) -> Result<(), StoreError> {
    // The removal of the old name may follow a link.
    let linked = match op_of(refused) {
        Some(Op::Link(Link { from: Some(from), .. })) => records::inode(batch, from.inode)?,
        _ => None,
    };
    let mut directories = named_inodes(refused).into_iter().flatten().chain(linked.map(|file| file.parent));
    directories.try_for_each(|directory| bar(batch, session, directory))
}

/// Refuses an operation from before the revocation of `directory` that would remove or change an inode which another client has
/// changed since, or has locked.
fn spare(batch: &Batch, session: u64, directory: u64, id: u64) -> ApplyResult<()> {
    let revoked = records::inode(batch, directory)?.and_then(|directory| revocation_of(&directory, session));
    let (Some(revoked), Some(inode)) = (revoked, records::inode(batch, id)?) else { return Ok(()) };

    // The session's own operations have the earlier times at which it made them.
    if inode.ctime_ns >= revoked.since_ns || lock::is_locked_by_other(batch, session, id)? {
        return Err(ErrorCode::Busy
            .because(format!("another client has changed or locked inode {id}"))
            .into());
    }
    Ok(())
}

/// Has a delegated directory refuse the session's further operations, after one was refused. They would rest on it: a file
/// that was to be moved away would be replaced.
fn bar(batch: &mut Batch, session: u64, id: u64) -> Result<(), StoreError> {
    let Some(mut inode) = records::inode(batch, id)? else { return Ok(()) };
    let revoked = revocation_of(&inode, session);
    if inode.delegated_to == session || revoked.is_some() {
        let since_ns = revoked.map_or(i64::MAX, |revoked| revoked.since_ns);
        inode.revoked = Some(Box::new(RevokedDelegation { session, version: 0, since_ns }));
        batch.set_inode(id, &inode);
    }
    Ok(())
}
