//! Keeps delegations from clients before version 0.3.0.
//!
//! In a delegated directory, `close` returns before the commit. These clients buffer without grants, and do not report the
//! chunks that they have yet to commit, so full disks, a quota or a purge could lose a closed file. Without a delegation,
//! `close` waits for the commit and reports its error.

use std::collections::BTreeSet;

use cairn_metadata::records;
use cairn_metadata::store::{StoreError, View};
use cairn_proto::fs::{ApplyDelegatedOps, FileCommit, file_commit, mutation};
use cairn_proto::{ErrorCode, Result};

use crate::leader::recalls::Recalls;
use crate::membership::member::Member;

/// Refuses a request for a delegation. One that an earlier namenode has granted is recalled when files are written in it;
/// the client returns the others when they are idle.
pub(super) fn withhold_delegations(
    member: &Member,
    recalls: &Recalls,
    session: u64,
    op: &mut mutation::Op,
) -> Result<()> {
    match op {
        mutation::Op::Mkdir(request) => (request.delegate, request.delegate_shared) = (false, false),
        mutation::Op::DelegateTree(_) => {
            let reason = "the directory is not delegated: the client is older than 0.3.0; upgrade it";
            return Err(ErrorCode::NotSupported.because(reason));
        }
        mutation::Op::ApplyDelegatedOps(series) => {
            for directory in member.view(|view| directories_in_use(view, session, series))? {
                recalls.request(session, directory);
            }
        }
        _ => {}
    }
    Ok(())
}

/// Returns the delegated directories in which a series creates or writes.
fn directories_in_use(
    view: &dyn View,
    session: u64,
    series: &ApplyDelegatedOps,
) -> Result<Vec<u64>, StoreError> {
    let mut directories = BTreeSet::new();
    for op in series.ops.iter().filter_map(|op| op.mutation.as_ref()?.op.as_ref()) {
        match op {
            mutation::Op::Mkdir(request) => directories.extend(request.at.as_ref().map(|at| at.inode)),
            mutation::Op::Create(request) => directories.extend(request.at.as_ref().map(|at| at.inode)),
            mutation::Op::Commit(request) => {
                for file in &request.files {
                    directories.extend(directory_of(view, file)?);
                }
            }
            _ => {}
        }
    }
    let mut delegated = Vec::new();
    for id in directories {
        if records::inode(view, id)?.is_some_and(|inode| inode.delegated_to == session) {
            delegated.push(id);
        }
    }
    Ok(delegated)
}

fn directory_of(view: &dyn View, file: &FileCommit) -> Result<Option<u64>, StoreError> {
    Ok(match &file.target {
        Some(file_commit::Target::Inode(id)) => records::inode(view, *id)?.map(|inode| inode.parent),
        Some(file_commit::Target::Create(request)) => request.at.as_ref().map(|at| at.inode),
        None => None,
    })
}
