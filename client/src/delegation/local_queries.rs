//! Queries that are answered locally.

use cairn_proto::fs::{FileKind, NodeRef, answer, query};
use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::{Result, fs};

use super::effects::{number, place};
use super::{Delegations, Namespace};

impl Namespace {
    /// Answers a query, if the answer is known locally for certain.
    pub(super) fn answer_locally(&self, op: &query::Op) -> Option<Result<answer::Result>> {
        let attr_of = |at: &Option<NodeRef>, follow: bool| {
            let found = self.delegations.find(at)?;
            let link = |attr: &fs::Attr| attr.kind() == FileKind::Symlink;
            // The target of a symlink may be anywhere.
            if follow && found.as_ref().is_ok_and(link) {
                return None;
            }
            Some(found)
        };
        let attr =
            |found: Result<fs::Attr>| found.map(|attr| answer::Result::Attr(self.attr_with_writes(attr)));
        match op {
            query::Op::Stat(ask) => attr_of(&ask.at, ask.follow).map(attr),
            query::Op::Access(ask) => attr_of(&ask.at, ask.follow).map(attr),
            query::Op::ReadLink(ask) => {
                let found = self.delegations.find(&ask.at)?;
                let target = found.and_then(|attr| self.delegations.lock().tree.target(attr.inode));
                Some(target.map(answer::Result::Bytes))
            }
            query::Op::List(ask) => self.list_locally(ask),
            query::Op::GetXattr(ask) => {
                let found = self.delegations.find(&ask.at)?;
                let value = found.map(|attr| self.delegations.lock().tree.xattr(attr.inode, &ask.name));
                value.transpose().map(|value| value.flatten().map(answer::Result::Bytes))
            }
            query::Op::ListXattr(ask) => {
                let found = self.delegations.find(&ask.at)?;
                let names = found.map(|attr| self.delegations.lock().tree.xattr_names(attr.inode));
                names
                    .transpose()
                    .map(|names| names.map(|names| answer::Result::Names(fs::XattrNames { names })))
            }
            _ => None,
        }
    }

    fn list_locally(&self, ask: &fs::ListDirectory) -> Option<Result<answer::Result>> {
        let inode = number(&ask.at)?;
        let listing = {
            let mut state = self.delegations.lock();
            if !state.tree.is_directory(inode) || state.tree.is_returning(inode) {
                return None;
            }
            state.tree.record_use(inode, self.delegations.seconds());
            let limit = if ask.limit == 0 { MAX_LIST_PAGE } else { ask.limit.min(MAX_LIST_PAGE) };
            state.tree.list(inode, &ask.after, limit as usize)
        };
        Some(listing.map(|mut listing| {
            for entry in &mut listing.entries {
                entry.attr = entry.attr.map(|attr| self.attr_with_writes(attr));
            }
            answer::Result::Listing(listing)
        }))
    }
}

impl Delegations {
    /// Returns the attributes of a local inode.
    pub(super) fn attr(&self, inode: u64) -> Option<fs::Attr> {
        self.lock().tree.node(inode).map(|node| node.attr())
    }

    /// Finds the inode that `at` names, if it is local; `None`: it is not, or may not be.
    fn find(&self, at: &Option<NodeRef>) -> Option<Result<fs::Attr>> {
        let mut state = self.lock();
        let inode = match place(at) {
            Some(place) if state.tree.is_directory(place.0) => match state.tree.child(place.0, &place.1) {
                Ok(inode) => inode,
                Err(error) => return Some(Err(error)),
            },
            // No other client moves or removes a delegated directory.
            Some(place) => state.tree.root_at(&place)?,
            None => number(at)?,
        };
        let attr = state.tree.node(inode)?.attr();
        for directory in
            [place(at).map(|place| place.0), state.tree.directory_of(inode)].into_iter().flatten()
        {
            state.tree.record_use(directory, self.seconds());
        }
        if state.tree.is_returning(inode) {
            return None;
        }
        Some(Ok(attr))
    }
}
