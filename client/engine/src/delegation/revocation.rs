//! Changes that are not sent when their delegation ends without a return.
//!
//! If the session has expired, uncommitted writes are dropped, and the program gets an error: their chunks are gone, and a
//! truncation before them may be lost.
//!
//! If the leader has only revoked delegations, the client returns all that it has. Its writes are committed as their
//! [fate](crate::write_back::fate) says. The namenodes apply its operations, except in directories that others have changed.

use std::collections::HashSet;
use std::sync::Arc;

use cairn_proto::fs::mutation;
use cairn_proto::{Error, ErrorCode, Result};

use super::{BufferedFile, BufferedFiles, Delegations, Namespace, State};
use crate::write_back::{Cause, Item, Loss};

/// A delegated operation that was acknowledged and is not applied.
pub(super) struct Acknowledged {
    /// In the replay log.
    pub(super) stamp: Option<u64>,
    pub(super) subjects: Vec<u64>,
    pub(super) items: [Option<(u64, Item)>; 2],
}

impl State {
    /// Ends the delegation of these files, and drops their uncommitted writes with `error`.
    pub(super) fn revoke(&mut self, files: &[Arc<dyn BufferedFile>], error: &Error) {
        let is_over = self.session.as_ref().is_some_and(|session| session.expired());
        let is_ahead = |inode| is_over && self.pending_inodes.contains_key(&inode);
        let dropped = files.iter().filter(|file| {
            file.revoke(error, is_ahead(file.number()), self.files.contains_key(&file.number()))
        });
        let dropped: HashSet<u64> = dropped.map(|file| file.number()).collect();
        if self.write_back.losses.are_kept() {
            self.record_losses(Vec::from_iter(dropped), &error.clone().into());
        } else if !dropped.is_empty() {
            self.write_back.losses.incomplete.lock().extend(self.tree.names_of(&dropped));
        }
    }

    /// Gives up the first `count` of the acknowledged operations.
    pub(super) fn lose_operations(&mut self, count: usize, loss: &Loss) {
        let lost: Vec<Acknowledged> = self.acknowledged.drain(..count).collect();
        self.write_back.losses.record_items(lost.iter().flat_map(|lost| lost.items).flatten(), loss);
        self.record_losses(lost.iter().flat_map(|lost| &lost.subjects).copied().collect(), loss);
        if let Some(log) = self.write_back.log.get() {
            lost.iter().filter_map(|lost| lost.stamp).for_each(|stamp| log.release_operation(stamp));
        }
    }

    /// Gives up the first of the acknowledged operations, which the namenodes have rejected after a revocation. `inode`: the
    /// one that it creates, truncates or leaves without a name.
    pub(super) fn lose_contested(
        &mut self,
        inode: Option<u64>,
        rejection: &Error,
        files: &dyn BufferedFiles,
    ) {
        let error = ErrorCode::Io.because(format!(
            "change lost: another client has used the directory while this one was cut off ({rejection})"
        ));
        let loss = Loss::new(Cause::Revocation, error.clone());
        self.lose_operations(1, &loss);
        if let Some(file) = inode.and_then(|inode| files.find(inode)) {
            self.record_losses(vec![file.number()], &loss);
            file.revoke(&error, true, false);
        }

        // The inodes have the loss, so the syncs of other programs need not fail.
        *self.write_back.losses.unreported.lock() = Some(error);
    }

    /// Records a loss for these inodes, and for the delegated directories above them.
    fn record_losses(&self, inodes: Vec<u64>, loss: &Loss) {
        let above =
            self.tree.with_parents(&inodes).into_iter().filter(|&inode| self.tree.is_directory(inode));
        above.chain(inodes).for_each(|inode| self.write_back.losses.record(inode, loss.clone()));
    }
}

impl Namespace {
    /// Starts to return all delegations, after the leader has revoked any of them.
    pub(crate) fn contest(self: &Arc<Namespace>) {
        let mut state = self.delegations.lock();
        state.revocations += 1;
        // A delegation whose grant is still on its way is not taken up.
        state.returns += 1;
        state.tree.contest();
        let files = Vec::from_iter(state.files.keys().copied());
        drop(state);

        self.return_all();
        self.start_file_returns(&files);

        // No operation is acknowledged from here on.
        let mut state = self.delegations.lock();
        state.last_contested = state.submitted;
    }
}

impl Delegations {
    /// Returns the inodes that pending operations change.
    pub(crate) fn unapplied_inodes(&self) -> Vec<u64> {
        let state = self.lock();
        let subjects = state.acknowledged.iter().flat_map(|op| &op.subjects);
        let others = state.acknowledged.iter().flat_map(|op| op.items).flatten().map(|(inode, _)| inode);
        subjects.chain(state.pending_inodes.keys()).copied().chain(others).collect()
    }

    /// Ends the delegations if their session has expired.
    pub(crate) fn check_session(&self) {
        drop(self.lock());
    }

    /// Fails if an operation for the namenode would rename a file whose writes were dropped.
    pub(super) fn check_complete(&self, op: &mutation::Op) -> Result<()> {
        self.lock().write_back.losses.incomplete.lock().check(op)
    }
}
