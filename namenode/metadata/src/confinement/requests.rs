//! What a confined caller may ask for. The matches have no wildcard, so each new kind of request needs a decision. For a
//! mutation, it is made in [`cairn_proto::mutation_properties`].
//!
//! Every `NodeRef` is checked while it is resolved ([`super::way`]). What a request names by a bare number is checked here,
//! unless a comment says where.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Answer, Cred, LockMode, SetLock, TreeUsage, answer, mutation, query};
use cairn_proto::mutation_properties::Reach;

use crate::confinement::{Confinement, Position, is_under_quota_of, require, traversal};
use crate::error::ApplyResult;
use crate::namespace::resolve::resolve_with_mirror;
use crate::store::{StoreError, Table, View};
use crate::{key, records};

/// Refuses a mutation that the view's reader may not make. Each one in a series or a transaction has to be admitted by
/// itself, when its turn has come.
pub(crate) fn admit_mutation(view: &dyn View, cred: &Cred, op: &mutation::Op) -> ApplyResult<()> {
    let Some(confinement) = view.confinement() else { return Ok(()) };

    match op.properties().reach {
        Reach::Paths | Reach::Held => Ok(()),
        // `data::commit`, `namespace::atime` and `accounting::portion` check each piece.
        Reach::Piecewise => Ok(()),
        Reach::Inode(id) => require(view, id),
        Reach::Inodes(ids) => ids.iter().try_for_each(|&id| require(view, id)),
        Reach::Lock(request) if is_release(view, request)? => Ok(()),
        Reach::Lock(request) => require(view, request.inode),
        Reach::Quota(at) => match confinement.of_number(view, resolve_with_mirror(view, cred, at)?.id)? {
            Position::Below => Ok(()),
            _ => Err(confinement.refusal("this quota is set by an administrator").into()),
        },
        Reach::Trash => no_trash(confinement),
        Reach::Cluster => whole_cluster(confinement),
    }
}

/// Refuses a query that the view's reader may not ask.
pub(crate) fn admit_query(view: &dyn View, confinement: &Confinement, op: &query::Op) -> ApplyResult<()> {
    use query::Op;
    match op {
        // By `NodeRef` only; further numbers select among what is below it.
        Op::Stat(_)
        | Op::Access(_)
        | Op::AccessWithXattr(_)
        | Op::ReadLink(_)
        | Op::List(_)
        | Op::ListWithXattr(_)
        | Op::ListInodes(_)
        | Op::ListChanged(_)
        | Op::GetXattr(_)
        | Op::ListXattr(_)
        | Op::Layout(_)
        | Op::PolicyProgress(_)
        | Op::FsckFile(_) => Ok(()),
        // `accounting::quota` checks the directory that counts a file.
        Op::Usage(_) => Ok(()),
        // See `Confinement::hide_outside`. Writers need the datanodes of the status.
        Op::ListSnapshots(_) | Op::ListSchedules(_) | Op::Status(_) | Op::ListSettings(_) => Ok(()),
        Op::StatFs(request) if records::inode(view, request.inode)?.is_none() => Ok(()),
        // A writer asks for the room by its nearest quota, which may be above.
        Op::StatFs(request) if is_under_quota_of(view, request.inode)? => Ok(()),
        Op::StatFs(request) => require(view, request.inode),
        Op::OpenFile(request) => require(view, request.inode),
        Op::GetLock(request) => require(view, request.inode),
        Op::HashNames(request) => require(view, request.directory),
        Op::Chunk(request)
            if confinement.subdir.is_empty() || has_chunk(view, confinement, request.chunk)? =>
        {
            Ok(())
        }
        // As for a purged chunk: a client that syncs a file asks for chunks that the file may have given up since.
        Op::Chunk(request) => {
            let detail = confinement.refusal(&format!("no file has bytes in chunk {}", request.chunk)).detail;
            Err(ErrorCode::ChunkNotFound.because(detail).into())
        }
        Op::ListTrash(_) | Op::ListRemoved(_) => no_trash(confinement),
        // The totals cover the whole cluster. Only a user's own are no secret, and a caller that acts for all can name any user.
        Op::ListOwners(_) if confinement.user.as_ref().is_some_and(|user| user.uid != 0) => Ok(()),
        Op::Call(_)
        | Op::ListOwners(_)
        | Op::FsckOwners(_)
        | Op::FsckChunks(_)
        | Op::FsckNode(_)
        | Op::ListQuotas(_)
        | Op::ListEvents(_)
        | Op::ListSessions(_)
        | Op::ListTraffic(_)
        | Op::ListUserLimits(_) => whole_cluster(confinement),
    }
}

impl Confinement {
    /// Removes the paths of quotas that the user cannot reach. Their limits stay: it may be writing an own file there.
    pub(crate) fn hide_private_paths(
        &self,
        view: &dyn View,
        limits: &mut [TreeUsage],
    ) -> Result<(), StoreError> {
        let Some(user) = &self.user else { return Ok(()) };
        for limit in limits {
            if !traversal::reaches_present(view, user, limit.inode)? {
                limit.path = "(hidden)".into();
            }
        }
        Ok(())
    }

    /// Removes the paths and clients outside from an answer about the cluster. Quotas above stay: they hold inside.
    pub fn hide_outside(&self, answered: &mut Answer) {
        match &mut answered.result {
            _ if self.subdir.is_empty() => {}
            Some(answer::Result::Snapshots(list)) => {
                list.snapshots.retain(|it| self.of_path(&it.path).is_inside())
            }
            Some(answer::Result::Schedules(list)) => {
                list.schedules.retain(|it| self.of_path(&it.path).is_inside())
            }
            Some(answer::Result::Fs(stats)) => {
                stats.limits.retain(|it| self.of_path(&it.path) != Position::Outside)
            }
            Some(answer::Result::Status(status)) => {
                status.events.clear();
                status.mirrors.clear();
                status.waits.clear();
            }
            _ => {}
        }
    }
}

fn whole_cluster(confinement: &Confinement) -> ApplyResult<()> {
    Ok(confinement.require_no_subdir("this concerns the whole cluster")?)
}

fn no_trash(confinement: &Confinement) -> ApplyResult<()> {
    Ok(confinement.require_no_subdir("the trash is out of reach, and an administrator restores from it")?)
}

/// Whether the session only gives up a lock of its own: on a file that was moved out, it would block others until its end.
fn is_release(view: &dyn View, request: &SetLock) -> Result<bool, StoreError> {
    let unlocks = request.replaces.is_none()
        && request.range.is_some_and(|range| range.mode == LockMode::Unlocked as i32);
    let session = view.caller_session().unwrap_or(0);
    Ok(unlocks && view.get(Table::SessionLock, &key::two(session, request.inode))?.is_some())
}

/// Whether the reader's session has written a chunk, or a file inside has bytes in it.
fn has_chunk(view: &dyn View, confinement: &Confinement, id: u64) -> Result<bool, StoreError> {
    let Some(chunk) = records::chunk(view, id)? else { return Ok(false) };
    if chunk.session != 0 && view.caller_session() == Some(chunk.session) {
        return Ok(true);
    }
    let mut files = BTreeSet::new();
    view.scan(Table::ChunkRef, &key::one(id), &key::after(id), &mut |at, _| {
        files.extend(key::number(at, 2));
        ControlFlow::Continue(())
    })?;
    // Thousands of small files share a chunk, and few directories.
    let mut outside = BTreeSet::new();
    for id in files {
        let Some(file) = records::inode(view, id)? else { continue };
        let is_known = file.nlink == 1 && !outside.insert(file.parent);
        if !is_known && confinement.has_file(view, id, &file)? {
            return Ok(true);
        }
    }
    Ok(false)
}
