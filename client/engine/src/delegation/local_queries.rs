//! Queries that are answered locally.

use cairn_proto::fs::{FileKind, NodeRef, answer, query};
use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::{Result, fs};

use super::effects::{number, place};
use super::local_namespace::LocalError::{self, NotLocal};
use super::{Delegations, Namespace};

impl Namespace {
    /// Answers a query, if the answer is known locally for certain.
    pub(super) fn answer_locally(&self, op: &query::Op) -> Result<answer::Result, LocalError> {
        let delegations = &self.delegations;
        Ok(match op {
            query::Op::Stat(fs::Stat { at, follow, .. })
            | query::Op::Access(fs::Access { at, follow, .. }) => {
                let attr = delegations.find(at)?;
                // The target of a symlink may be anywhere.
                if *follow && attr.kind() == FileKind::Symlink {
                    return Err(NotLocal);
                }
                answer::Result::Attr(self.attr_with_writes(attr))
            }
            query::Op::ReadLink(ask) => {
                let inode = delegations.find(&ask.at)?.inode;
                answer::Result::Bytes(delegations.lock().tree.target(inode)?.ok_or(NotLocal)?)
            }
            query::Op::List(ask) => answer::Result::Listing(self.list_locally(ask)?),
            query::Op::GetXattr(ask) => {
                let inode = delegations.find(&ask.at)?.inode;
                answer::Result::Bytes(delegations.lock().tree.xattr(inode, &ask.name).ok_or(NotLocal)??)
            }
            query::Op::ListXattr(ask) => {
                let inode = delegations.find(&ask.at)?.inode;
                let names = delegations.lock().tree.xattr_names(inode).ok_or(NotLocal)?;
                answer::Result::Names(fs::XattrNames { names })
            }
            _ => return Err(NotLocal),
        })
    }

    fn list_locally(&self, ask: &fs::ListDirectory) -> Result<fs::Listing, LocalError> {
        let mut state = self.delegations.lock();
        let is_known =
            |&inode: &u64| state.tree.is_delegated_directory(inode) && !state.tree.is_partial(inode);
        let inode = number(&ask.at).filter(is_known).ok_or(NotLocal)?;
        state.tree.record_use(inode, self.delegations.seconds());
        let limit = if ask.limit == 0 { MAX_LIST_PAGE } else { ask.limit.min(MAX_LIST_PAGE) };
        let mut listing = state.tree.list(inode, &ask.after, limit as usize)?;
        drop(state);
        for entry in &mut listing.entries {
            entry.attr = entry.attr.map(|attr| self.attr_with_writes(attr));
        }
        Ok(listing)
    }
}

impl Delegations {
    /// Returns the attributes of a local inode.
    pub(super) fn attr(&self, inode: u64) -> Option<fs::Attr> {
        self.lock().tree.node(inode).map(|node| node.attr())
    }

    /// Returns whether `at` may be an old name in a partial directory, which no delegated operation concerns.
    pub(super) fn is_old_name(&self, at: &Option<NodeRef>) -> bool {
        place(at).is_some_and(|place| {
            let state = self.lock();
            state.tree.check_known(&place).is_err() && state.tree.root_at(&place).is_none()
        })
    }

    /// Finds the inode that `at` names, if it is local for certain.
    fn find(&self, at: &Option<NodeRef>) -> Result<fs::Attr, LocalError> {
        let mut state = self.lock();
        let inode = match place(at) {
            Some(place) if state.tree.is_directory(place.0) && state.tree.check_known(&place).is_ok() => {
                state.tree.child(place.0, &place.1)?
            }
            // No other client moves or removes a delegated directory.
            Some(place) => state.tree.root_at(&place).ok_or(NotLocal)?,
            None => number(at).ok_or(NotLocal)?,
        };
        let own = state.tree.directory_of(inode).ok_or(NotLocal)?;
        for directory in place(at).map(|place| place.0).into_iter().chain([own]) {
            state.tree.record_use(directory, self.seconds());
        }
        Ok(state.tree.delegated(inode).ok_or(NotLocal)?.attr())
    }
}
