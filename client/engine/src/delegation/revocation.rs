//! Changes that are not sent when their delegation ends without a return.
//!
//! If the session has expired, uncommitted writes are dropped, and the program gets an error: their chunks are gone, and a
//! truncation before them may be lost.
//!
//! [`super::late_ops`] has what follows if the session has only lapsed.

use std::collections::HashSet;
use std::sync::Arc;

use cairn_proto::fs::mutation;
use cairn_proto::{Error, Result};

use super::{BufferedFile, Delegations, State};
use crate::write_back::order::Change;
use crate::write_back::{Item, Loss};

/// A delegated operation that was acknowledged and is not applied.
pub(super) struct Acknowledged {
    /// `None`: it only opens or closes files.
    pub(super) change: Option<Change>,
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

    /// Gives up acknowledged operations.
    pub(super) fn lose_operations(&self, lost: &[Acknowledged], loss: &Loss) {
        self.write_back.losses.record_items(lost.iter().flat_map(|lost| lost.items).flatten(), loss);
        self.record_losses(lost.iter().flat_map(|lost| &lost.subjects).copied().collect(), loss);
        if let Some(log) = self.write_back.log.get() {
            lost.iter().filter_map(|lost| lost.stamp).for_each(|stamp| log.release_operation(stamp));
        }
    }

    /// Keeps the users of operations that are lost in an outage from building on them.
    pub(super) fn block_users_of(&self, lost: &[Acknowledged]) {
        lost.iter().filter_map(|op| op.change).for_each(|change| self.write_back.losses.block(change.user));
    }

    /// Records a loss for these inodes, and for the delegated directories above them.
    pub(super) fn record_losses(&self, inodes: Vec<u64>, loss: &Loss) {
        let above =
            self.tree.with_parents(&inodes).into_iter().filter(|&inode| self.tree.is_directory(inode));
        above.chain(inodes).for_each(|inode| self.write_back.losses.record(inode, loss.clone()));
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
