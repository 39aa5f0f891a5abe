//! Delegation of one file, in a directory that others go on using.
//!
//! No other session reaches the file, by a name or by its number ([`super::delegation`]). So the client knows where the file
//! ends, and may buffer appends like other writes. It sends every change as an ordinary mutation, which is checked as usual:
//! the delegation gives no exemption from quotas or permissions, and covers no commit record.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Cred, FileKind, outcome};

use crate::data::tail;
use crate::error::ApplyResult;
use crate::sessions::delegated_tree::is_at_disposal;
use crate::sessions::delegation::is_held_by_other;
use crate::snapshot::mirror;
use crate::txn::batch::Batch;
use crate::{confinement, records};

/// Delegates the only one of `inodes` to a session, which invalidates the leases on it. Recalls nothing: the client's other
/// changes wait for the outcome.
pub(super) fn delegate(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    inodes: &[u64],
) -> ApplyResult<outcome::Result> {
    let refused = |code: ErrorCode, reason: &str| -> ApplyResult<outcome::Result> {
        Err(code.because(format!("the file is not delegated: {reason}")).into())
    };
    let &[id] = inodes else { return refused(ErrorCode::Invalid, "the request has to name one inode") };
    confinement::require(batch, id)?;
    let mut file = batch.inode(id)?;
    if file.kind() != FileKind::File || file.nlink == 0 {
        return refused(ErrorCode::Invalid, "it is not a regular file with a name");
    }
    if !is_at_disposal(cred, &file) {
        return refused(ErrorCode::NotPermitted, "it has another owner or a set-id bit");
    }
    mirror::check_writable(batch, &file)?;
    if tail::of(&file).is_some() {
        return refused(ErrorCode::NotSupported, "it has a tail");
    }
    if is_held_by_other(batch, session, &file)?
        || is_held_by_other(batch, session, &batch.inode(file.parent)?)?
    {
        return refused(ErrorCode::NotSupported, "another client has it");
    }
    file.delegated_to = session;
    batch.set_inode(id, &file);
    Ok(outcome::Result::Attr(records::attr(id, &file)))
}
