//! The overwrite mark: a session has committed only a part of a change in place. A copy must not take that content for a version.

use std::ops::ControlFlow;

use cairn_proto::fs::FileCommit;
use cairn_proto::store::{Inode, Session};

use crate::levels::LEVEL_0_3;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Returns the sessions that are overwriting a file. What one has left that ended without a successor is the content for good.
pub fn sessions(view: &dyn View, inode: &Inode) -> Result<Vec<u64>, StoreError> {
    let mut existing = Vec::new();
    for &session in &inode.rewriters {
        existing.extend(heir(view, session)?.filter(|heir| !existing.contains(heir)));
    }
    Ok(existing)
}

/// Returns a session if it exists, or else the one that has succeeded it, which has a higher number.
fn heir(view: &dyn View, session: u64) -> Result<Option<u64>, StoreError> {
    if records::session(view, session)?.is_some() {
        return Ok(Some(session));
    }
    let mut found = Ok(None);
    view.scan(Table::Session, &key::after(session), &[], &mut |at, value| {
        found = records::decode(Table::Session, value)
            .map(|later: Session| key::number(at, 0).filter(|_| later.inherited.contains(&session)));
        if matches!(found, Ok(None)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    found
}

/// Records what a commit says of its session's overwrite. Returns whether that is its only effect.
pub(super) fn apply(
    batch: &Batch,
    session: u64,
    inode: &mut Inode,
    request: &FileCommit,
) -> Result<bool, StoreError> {
    // With any commit, or all later snapshots would have the marks of ended sessions.
    inode.rewriters = sessions(batch, inode)?;
    if batch.meta.feature_level < LEVEL_0_3 || !(request.continues_rewrite || request.ends_rewrite) {
        return Ok(false);
    }
    inode.rewriters.retain(|other| *other != session);
    inode.rewriters.extend(request.continues_rewrite.then_some(session));
    Ok(request.ends_rewrite && request.extents.is_empty())
}
