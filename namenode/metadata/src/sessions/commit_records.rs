//! Finds the sessions whose synced writes the namespace may lack, because their commits are only on record at the
//! datanodes (`docs/internals/decisions/0025-commit-records.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, FileKind, NodeRef};

use crate::accounting::dir_usage;
use crate::error::ApplyError;
use crate::namespace::resolve::resolve;
use crate::sessions::delegated_tree::children;
use crate::store::{StoreError, Table, View};
use crate::{key, records};

/// Returns the sessions that may have commits on record that are not applied, each with the number of its last
/// delegated operation that is.
pub fn recording_sessions(view: &dyn View) -> Result<BTreeMap<u64, u64>, StoreError> {
    // A chunk is sealed only after its recorded commits are applied.
    let mut writers = BTreeSet::new();
    view.scan(Table::SessionChunk, &[], &[], &mut |at, _| {
        writers.extend(key::number(at, 0));
        ControlFlow::Continue(())
    })?;

    let mut found = BTreeMap::new();
    for id in writers {
        // A file in a delegated directory has a reserved number, or was there before the delegation.
        if let Some(session) = records::session(view, id)?
            && (!session.reserved.is_empty() || session.has_trees)
        {
            found.insert(id, session.applied_ops);
        }
    }
    Ok(found)
}

/// Returns those of `sessions` that may have a delegation of the directory `at`, or of one below it. No index has them,
/// so this reads the tree; if that has more than `max_names`, all of them may.
pub fn with_delegation_in(
    view: &dyn View,
    (cred, at): (&Cred, &Option<NodeRef>),
    sessions: &BTreeSet<u64>,
    max_names: u64,
) -> Result<BTreeSet<u64>, StoreError> {
    let mut found = BTreeSet::new();
    let top = match resolve(view, cred, at, true) {
        Ok(top) if top.inode.kind() == FileKind::Directory => top.id,
        Ok(_) | Err(ApplyError::Refused(_)) => return Ok(found),
        Err(ApplyError::Delegated(_)) => return Ok(sessions.clone()),
        Err(ApplyError::Store(error)) => return Err(error),
    };
    if dir_usage::tree(view, top)?.inodes > max_names {
        return Ok(sessions.clone());
    }
    let mut rest = vec![top];
    while let Some(directory) = rest.pop().filter(|_| found.len() < sessions.len()) {
        let owner = records::inode(view, directory)?.map(|inode| inode.delegated_to);
        found.extend(owner.filter(|owner| sessions.contains(owner)));
        let below =
            children(view, directory)?.into_iter().filter(|child| child.kind() == FileKind::Directory);
        rest.extend(below.map(|child| child.inode));
    }
    Ok(found)
}
