//! Delegated operations that were made before their session lapsed, and arrive afterwards.
//!
//! Such a change never undoes the work of another client: it is refused if anybody else has changed or locked an inode that it
//! touches. Nothing is stored after a refused one, since a program may have built on it. So the series ends there, and the client
//! gives up its later changes.

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    CreateFile, DelegatedOp, FileKind, Lateness, Mkdir, Mknod, NodeRef, Outcome, RemoveXattr, Rmdir, SetAttr,
    SetXattr, Symlink, Unlink, file_outcome, outcome,
};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::store::Inode;

use super::delegated_ops::{Sender, op_of, written_files};
use crate::error::{ApplyError, ApplyResult};
use crate::sessions::{delegation, revocation};
use crate::trash::membership::Membership;
use crate::txn::batch::Batch;
use crate::txn::last_change;
use crate::{confinement, records};

/// Returns what the client says of an operation, if all namenodes understand it.
pub(super) fn lateness(feature_level: u32, delegated_op: &DelegatedOp) -> Lateness {
    if feature_level >= LEVEL_0_6 { delegated_op.lateness() } else { Lateness::None }
}

/// Refuses a late change that conflicts. Otherwise the session regains the directories whose entries it changes.
pub(super) fn admit(batch: &mut Batch, sender: &Sender, delegated_op: &DelegatedOp) -> ApplyResult<()> {
    let lateness = lateness(batch.meta.feature_level, delegated_op);
    if matches!(lateness, Lateness::None | Lateness::Write) {
        return Ok(());
    }

    let late = LateChange { session: sender.session, lapse: delegated_op.lapse, lateness };
    let Touched { entries, inodes } = Touched::by(delegated_op);
    for id in inodes {
        confinement::require(batch, id)?;
        late.unchanged(batch, id)?;
    }

    for at in entries {
        confinement::require(batch, at.inode)?;
        let mut directory = late.unchanged(batch, at.inode)?;
        if sender.record.may_regain && revocation::regain(&mut directory, sender.session) {
            batch.set_inode(at.inode, &directory);
        }

        if let Some(entry) = records::dentry(batch, at.inode, &at.path)? {
            late.unchanged(batch, entry.inode)?;
        }
    }
    Ok(())
}

/// Returns whether the operations behind one with this outcome are not to be attempted. Fails if it has met another client's
/// delegation: the whole series then waits for the return, which shows what that client has changed.
pub(super) fn ends_series(lateness: Lateness, outcome: &Outcome) -> ApplyResult<bool> {
    if matches!(lateness, Lateness::None | Lateness::Write) {
        return Ok(false);
    }

    let is_refused = match &outcome.result {
        Some(outcome::Result::Error(error)) => match error.delegation {
            Some(conflict) => return Err(conflict.into()),
            None => true,
        },
        Some(outcome::Result::Commit(commit)) => {
            commit.files.iter().any(|file| matches!(file.result, Some(file_outcome::Result::Error(_))))
        }
        _ => false,
    };
    Ok(is_refused && lateness != Lateness::Check)
}

/// What an operation changes.
#[derive(Default)]
struct Touched<'a> {
    /// Each with its directory, and with the inode that has the name now.
    entries: Vec<&'a NodeRef>,
    inodes: Vec<u64>,
}

impl Touched<'_> {
    fn by(delegated_op: &DelegatedOp) -> Touched<'_> {
        let named = match op_of(delegated_op) {
            Some(
                Op::Create(CreateFile { at, .. })
                | Op::Mkdir(Mkdir { at, .. })
                | Op::Mknod(Mknod { at, .. })
                | Op::Symlink(Symlink { at, .. })
                | Op::Unlink(Unlink { at, .. })
                | Op::Rmdir(Rmdir { at, .. })
                | Op::SetAttr(SetAttr { at, .. })
                | Op::SetXattr(SetXattr { at, .. })
                | Op::RemoveXattr(RemoveXattr { at, .. }),
            ) => vec![at],
            Some(Op::Link(link)) => vec![&link.from, &link.at],
            Some(Op::Rename(rename)) => vec![&rename.from, &rename.to],
            _ => return Touched { inodes: written_files(delegated_op), ..Touched::default() },
        };

        let (by_number, entries): (Vec<&NodeRef>, _) =
            named.into_iter().flatten().partition(|at| at.path.is_empty());
        Touched { entries, inodes: by_number.into_iter().map(|at| at.inode).collect() }
    }
}

struct LateChange {
    session: u64,
    lapse: u64,
    lateness: Lateness,
}

impl LateChange {
    /// Returns an inode that the change touches, unless what others have done to it is in the way.
    fn unchanged(&self, batch: &Batch, id: u64) -> ApplyResult<Inode> {
        let conflict =
            |deed| ApplyError::from(ErrorCode::Busy.because(format!("another client has {deed} inode {id}")));
        let Some(inode) = records::inode(batch, id)? else { return Err(conflict("removed")) };

        let is_changed =
            inode.last_change.is_some_and(|last| last_change::is_by_other(last, self.session, self.lapse));
        if is_changed && self.lateness != Lateness::Append {
            return Err(conflict("changed or locked"));
        }
        if is_changed && (inode.nlink == 0 || Membership::new(&batch.meta).has(batch, id, &inode)?) {
            return Err(conflict("removed"));
        }

        // The holder of a delegation may have changes that it has not sent.
        match inode.kind() {
            FileKind::Directory => delegation::check(batch, id, &inode)?,
            _ => delegation::check_file(batch, id, &inode)?,
        }
        Ok(inode)
    }
}
