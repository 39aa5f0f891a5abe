//! Mutations that are applied locally.

use bytes::Bytes;
use cairn_proto::acl::is_list;
use cairn_proto::fs::{FileKind, NodeRef, RenameMode, mutation, outcome};
use cairn_proto::limits::{DELEGATED_TREES, XATTR_OPS};
use cairn_proto::{ErrorCode, Result, fs};

use super::effects::{number, place};
use super::local_namespace::{LocalNamespace, LocalXattrError, NewInode, Place, SETGID};
use super::{Delegations, Namespace};

/// Result of an attempt to apply a mutation locally.
pub(super) enum LocalResult {
    Done(Result<outcome::Result>),
    /// The namenode has to apply the mutation.
    NotLocal,
    /// The reserved inode numbers are used up.
    NoNumbers,
}

impl Namespace {
    /// Applies a mutation in delegated directories, and queues it for the namenode.
    pub(super) fn apply_locally(&self, op: &mutation::Op) -> LocalResult {
        use mutation::Op;
        let delegations = &self.delegations;
        let now = self.clock.now_ns();
        let attr = |attr| outcome::Result::Attr(attr);
        match op {
            Op::Create(ask) => {
                let new_inode = new_inode(FileKind::File, ask.mode & !ask.umask, ask.uid, ask.gid);
                let created = |attr| {
                    outcome::Result::Created(fs::Created { attr: Some(attr), ..fs::Created::default() })
                };
                match place(&ask.at).map(|place| delegations.lock().tree.child(place.0, &place.1)) {
                    // The existing file is opened, and perhaps truncated.
                    Some(Ok(_)) if !ask.exclusive => LocalResult::NotLocal,
                    _ => delegations.create(
                        &ask.at,
                        NewInode { replication: ask.replication, ..new_inode },
                        now,
                        op,
                        created,
                    ),
                }
            }
            Op::Mkdir(ask) if !ask.parents && ask.mode & SETGID == 0 => {
                let new_inode = new_inode(FileKind::Directory, ask.mode & !ask.umask, ask.uid, ask.gid);
                let mut ask = ask.clone();
                ask.delegate = true;
                let at = ask.at.clone();
                delegations.create(&at, new_inode, now, &Op::Mkdir(ask), attr)
            }
            Op::Mknod(ask) => {
                let new_inode = new_inode(ask.kind(), ask.mode & !ask.umask, ask.uid, ask.gid);
                delegations.create(&ask.at, NewInode { rdev: ask.rdev, ..new_inode }, now, op, attr)
            }
            Op::Symlink(ask) => {
                let new_inode = new_inode(FileKind::Symlink, 0o777, ask.uid, ask.gid);
                delegations.create(
                    &ask.at,
                    NewInode { target: ask.target.clone(), ..new_inode },
                    now,
                    op,
                    attr,
                )
            }
            Op::Unlink(ask) => delegations.change(&[&ask.at], now, op, |tree, places, now| {
                let inode = tree.unlink(&places[0], now)?;
                Ok(self.open_without_name(tree, inode))
            }),
            Op::Rmdir(ask) => delegations
                .change(&[&ask.at], now, op, |tree, places, now| tree.rmdir(&places[0], now).map(|_| None)),
            Op::Link(ask) => self.link_locally(ask, now),
            Op::Rename(ask) if ask.mode() != RenameMode::Exchange => {
                delegations.change(&[&ask.from, &ask.to], now, op, |tree, places, now| {
                    let replaced = tree.rename(&places[0], &places[1], ask.mode(), now)?;
                    Ok(replaced.and_then(|inode| self.open_without_name(tree, inode)))
                })
            }
            Op::SetAttr(ask) => self.set_attr_locally(ask, now),
            Op::SetXattr(ask) => {
                self.change_xattr_locally((&ask.at, &ask.name[..]), now, |tree, inode, as_delegated_ops| {
                    tree.set_xattr(inode, ask, as_delegated_ops, now)
                })
            }
            Op::RemoveXattr(ask) => {
                self.change_xattr_locally((&ask.at, &ask.name[..]), now, |tree, inode, _| {
                    tree.remove_xattr(inode, ask, now)
                })
            }
            Op::Open(ask) => {
                let mut state = delegations.lock();
                let Some(node) = state.tree.node(ask.inode) else { return LocalResult::NotLocal };
                if state.tree.is_returning(ask.inode) {
                    return LocalResult::NotLocal;
                }
                let known = node.attr();
                state.push(now, 0, op.clone());
                drop(state);
                LocalResult::Done(Ok(attr(self.attr_with_writes(known))))
            }
            Op::Close(_) => {
                let mut state = delegations.lock();
                // The operations before it may be done by now, or lost with their session.
                if !state.has_pending() {
                    return LocalResult::NotLocal;
                }
                state.push(now, 0, op.clone());
                LocalResult::Done(Ok(outcome::Result::Nothing(fs::Empty {})))
            }
            _ => LocalResult::NotLocal,
        }
    }

    /// Returns the inode if it is open and has lost its last name. It is not local any more, so the namenode gets
    /// further operations on it, and these must not overtake the removal.
    fn open_without_name(&self, tree: &LocalNamespace, inode: u64) -> Option<u64> {
        (tree.node(inode).is_none() && self.open_files.find(inode).is_some()).then_some(inode)
    }

    fn link_locally(&self, ask: &fs::Link, now: i64) -> LocalResult {
        let (Some(inode), Some(place)) = (number(&ask.from), place(&ask.at)) else {
            return LocalResult::NotLocal;
        };
        let mut state = self.delegations.lock();
        let returning = state.tree.is_returning(place.0) || state.tree.is_returning(inode);
        if returning || !state.tree.may_link(inode, place.0) {
            return LocalResult::NotLocal;
        }
        let linked = state.tree.link(inode, &place, now);
        if linked.is_ok() {
            state.tree.record_use(place.0, self.delegations.seconds());
            state.push(now, 0, mutation::Op::Link(ask.clone()));
        }
        drop(state);
        LocalResult::Done(linked.map(|attr| outcome::Result::Attr(self.attr_with_writes(attr))))
    }

    fn set_attr_locally(&self, ask: &fs::SetAttr, now: i64) -> LocalResult {
        let Some(inode) = number(&ask.at) else { return LocalResult::NotLocal };
        let mut state = self.delegations.lock();
        let Some(node) = state.tree.node(inode) else { return LocalResult::NotLocal };
        let directory = node.attr().kind() == FileKind::Directory;
        // Only the namenode handles the inheritance of the group.
        let special = directory && ask.mode.is_some_and(|mode| mode & SETGID != 0);
        let truncates = ask.size == Some(0)
            && node.attr().kind() == FileKind::File
            && self.channel.supports(DELEGATED_TREES);
        if (ask.size.is_some() && !truncates) || special || state.tree.is_returning(inode) {
            return LocalResult::NotLocal;
        }
        // Exact times, so that both sides set the same.
        let mut ask = ask.clone();
        if std::mem::take(&mut ask.atime_now) {
            ask.atime_ns.get_or_insert(now);
        }
        if std::mem::take(&mut ask.mtime_now) {
            ask.mtime_ns.get_or_insert(now);
        }
        let changed = state.tree.set_attr(inode, &ask, now);
        if let Some((mtime_ns, file)) =
            ask.mtime_ns.and_then(|time| Some((time, self.open_files.find(inode)?)))
        {
            file.set_mtime_of_writes(mtime_ns);
        }
        // Until the namenode has truncated the file, its layout is that of the old content.
        state.push(now, if truncates { inode } else { 0 }, mutation::Op::SetAttr(ask));
        drop(state);
        LocalResult::Done(changed.map(|attr| outcome::Result::Attr(self.attr_with_writes(attr))))
    }

    /// Changes an extended attribute. The outcome is the same as the namenode's.
    fn change_xattr_locally(
        &self,
        (at, name): (&Option<NodeRef>, &[u8]),
        now: i64,
        change: impl FnOnce(&mut LocalNamespace, u64, bool) -> Result<Option<mutation::Op>, LocalXattrError>,
    ) -> LocalResult {
        let Some(inode) = number(at) else { return LocalResult::NotLocal };
        let mut state = self.delegations.lock();
        if state.tree.node(inode).is_none() || state.tree.is_returning(inode) {
            return LocalResult::NotLocal;
        }
        let as_delegated_ops = self.channel.supports(XATTR_OPS);
        let op = match change(&mut state.tree, inode, as_delegated_ops) {
            Ok(op) => op,
            Err(LocalXattrError::NotLocal) => return LocalResult::NotLocal,
            Err(LocalXattrError::Rejected(error)) => return LocalResult::Done(Err(error)),
        };
        let Some(attr) = state.tree.node(inode).map(|node| node.attr()) else { return LocalResult::NotLocal };
        if let Some(op) = op {
            state.push(now, 0, op);
        }
        drop(state);
        LocalResult::Done(Ok(match is_list(name) {
            true => outcome::Result::Attr(self.attr_with_writes(attr)),
            false => outcome::Result::Nothing(fs::Empty {}),
        }))
    }
}

impl Delegations {
    fn create(
        &self,
        at: &Option<NodeRef>,
        mut new_inode: NewInode,
        now: i64,
        op: &mutation::Op,
        outcome: impl FnOnce(fs::Attr) -> outcome::Result,
    ) -> LocalResult {
        let Some(place) = place(at) else { return LocalResult::NotLocal };
        let mut state = self.lock();
        if !state.tree.is_directory(place.0) || state.tree.is_returning(place.0) {
            return LocalResult::NotLocal;
        }
        if state.tree.child(place.0, &place.1).is_ok() {
            return LocalResult::Done(Err(ErrorCode::Exists.because(cairn_proto::path::shown(&place.1))));
        }
        let Some(inode) = state.numbers.next() else { return LocalResult::NoNumbers };
        new_inode.inode = inode;
        let policy =
            state.tree.node(place.0).map_or((0, 0), |node| (node.attr().replication, node.attr().coding));
        match new_inode.kind {
            FileKind::Directory => (new_inode.replication, new_inode.coding) = policy,
            FileKind::File | FileKind::Fifo | FileKind::Socket if new_inode.replication == 0 => {
                (new_inode.replication, new_inode.coding) =
                    if policy.0 == 0 { (state.numbers.replication, 0) } else { policy };
            }
            _ => {}
        }
        let created = state.tree.create(&place, new_inode, now);
        if created.is_ok() {
            state.tree.record_use(place.0, self.seconds());
            state.push(now, inode, op.clone());
        }
        LocalResult::Done(created.map(outcome))
    }

    /// Changes names. `change` returns the inode, if any, on which other operations have to wait for this one.
    fn change(
        &self,
        at: &[&Option<NodeRef>],
        now: i64,
        op: &mutation::Op,
        change: impl FnOnce(&mut LocalNamespace, &[Place], i64) -> Result<Option<u64>>,
    ) -> LocalResult {
        let places: Vec<Place> = at.iter().filter_map(|at| place(at)).collect();
        let mut state = self.lock();
        let is_local = |place: &Place| state.tree.is_directory(place.0) && !state.tree.is_returning(place.0);
        // Nor may the delegation of an inode that is moved or removed be in return.
        let is_child_returning = |place: &Place| {
            state.tree.child(place.0, &place.1).is_ok_and(|child| state.tree.is_returning(child))
        };
        if places.len() < at.len() || !places.iter().all(is_local) || places.iter().any(is_child_returning) {
            return LocalResult::NotLocal;
        }
        let done = change(&mut state.tree, &places, now);
        if let Ok(pending) = &done {
            let seconds = self.seconds();
            places.iter().for_each(|place| state.tree.record_use(place.0, seconds));
            state.push(now, pending.unwrap_or(0), op.clone());
        }
        LocalResult::Done(done.map(|_| outcome::Result::Nothing(fs::Empty {})))
    }

    /// Returns the inode that the rename would move over another one.
    pub(super) fn replaces(&self, ask: &fs::Rename) -> Option<u64> {
        let (from, to) = (place(&ask.from)?, place(&ask.to)?);
        let state = self.lock();
        let moved = state.tree.child(from.0, &from.1).ok()?;
        state.tree.child(to.0, &to.1).ok().filter(|replaced| *replaced != moved).map(|_| moved)
    }
}

fn new_inode(kind: FileKind, mode: u32, uid: u32, gid: u32) -> NewInode {
    NewInode { kind, mode: mode & 0o7777, uid, gid, target: Bytes::new(), ..NewInode::default() }
}
