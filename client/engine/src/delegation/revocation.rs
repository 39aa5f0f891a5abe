//! Writes that are not committed when their delegation ends, with its session or on full disks.
//!
//! They were acknowledged because no other client could change the file, and an append got its offset for that reason.
//! A later commit would overwrite what others have written since, or mix new bytes with content whose truncation was
//! lost. So they are dropped, and the program gets an error.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cairn_proto::fs::{self, mutation};
use cairn_proto::{Error, ErrorCode, Result, path};

use super::effects::{number, place};
use super::local_namespace::Place;
use super::{Delegations, State};
use crate::file::Inode;

/// A delegated operation that was acknowledged and is not applied.
pub(super) struct Acknowledged {
    /// In the replay log.
    pub(super) stamp: Option<u64>,
    pub(super) subjects: Vec<u64>,
}

/// Files that lack dropped writes, by name. They may be closed already, so that a rename is the only call that can
/// keep a program from replacing a good file with one of them. Not for a client that keeps its losses by inode.
#[derive(Default)]
pub(super) struct IncompleteFiles(HashMap<Place, u64>);

impl IncompleteFiles {
    /// Refuses the first rename of such a file, and forgets those that `op` removes or begins anew.
    fn check(&mut self, op: &mutation::Op) -> Result<()> {
        use mutation::Op;
        if self.0.is_empty() {
            return Ok(());
        }
        let mut forget = |at| place(at).and_then(|place| self.0.remove_entry(&place));
        match op {
            Op::Rename(ask) => {
                if let Some(((_, name), _)) = forget(&ask.from) {
                    let detail = format!("writes to {} were lost; write it again", path::shown(&name));
                    return Err(ErrorCode::Io.because(detail));
                }
            }
            Op::Create(fs::CreateFile { at, .. }) | Op::Unlink(fs::Unlink { at }) => drop(forget(at)),
            Op::SetAttr(fs::SetAttr { at, size: Some(0), .. }) => {
                self.0.retain(|_, inode| Some(*inode) != number(at));
            }
            _ => {}
        }
        Ok(())
    }
}

impl State {
    /// Ends the delegation of these files, and drops their uncommitted writes with `error`.
    pub(super) fn revoke(&mut self, files: &[Arc<Inode>], error: &Error) {
        let is_over = self.session.as_ref().is_some_and(|session| session.expired());
        let is_ahead = |inode| is_over && self.pending_inodes.contains_key(&inode);
        let dropped = files.iter().filter(|file| file.revoke(error, is_ahead(file.number())));
        let dropped: HashSet<u64> = dropped.map(|file| file.number()).collect();
        if self.write_back.losses.are_kept() {
            self.record_losses(Vec::from_iter(dropped), error);
        } else if !dropped.is_empty() {
            self.incomplete.0.extend(self.tree.names_of(&dropped));
        }
    }

    /// Gives up the first `count` of the acknowledged operations.
    pub(super) fn lose_operations(&mut self, count: usize, error: &Error) {
        let lost: Vec<Acknowledged> = self.acknowledged.drain(..count).collect();
        self.record_losses(lost.iter().flat_map(|lost| &lost.subjects).copied().collect(), error);
        if let Some(log) = self.write_back.log.get() {
            lost.iter().filter_map(|lost| lost.stamp).for_each(|stamp| log.release_operation(stamp));
        }
    }

    /// Records a loss for these inodes, and for the delegated directories above them.
    fn record_losses(&self, inodes: Vec<u64>, error: &Error) {
        let above =
            self.tree.with_parents(&inodes).into_iter().filter(|&inode| self.tree.is_directory(inode));
        above.chain(inodes).for_each(|inode| self.write_back.losses.record(inode, error.clone().into()));
    }
}

impl Delegations {
    /// Ends the delegations if their session has expired.
    pub(crate) fn check_session(&self) {
        drop(self.lock());
    }

    /// Fails if an operation for the namenode would rename a file whose writes were dropped.
    pub(super) fn check_complete(&self, op: &mutation::Op) -> Result<()> {
        self.lock().incomplete.check(op)
    }
}
