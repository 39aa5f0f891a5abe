//! Mutations that are applied locally.

use bytes::Bytes;
use cairn_proto::acl::is_list;
use cairn_proto::fs::{FileKind, NodeRef, RenameMode, mutation, outcome};
use cairn_proto::inode_rules::new_mtime;
use cairn_proto::{Result, fs};

use super::effects::{number, place};
use super::local_namespace::LocalError::{self, NoNumbers, NotLocal};
use super::local_namespace::{LocalNamespace, Place};
use super::user_rights::UserRights;
use super::{Delegations, Namespace};
use crate::connection::channel::Addition;

/// Result of an attempt to apply a mutation locally.
type LocalResult = Result<outcome::Result, LocalError>;

impl Namespace {
    /// Applies a mutation in delegated directories, and queues it for the namenode.
    pub(super) fn apply_locally(&self, op: &mutation::Op) -> LocalResult {
        let Some(user) = &self.channel.sole_user() else { return self.apply_permitted(op) };
        let _checking = self.delegations.checking.lock();
        let op = UserRights { user, tree: &self.delegations.lock().tree }.local_form(op);
        self.apply_permitted(&op.ok_or(NotLocal)?)
    }

    fn apply_permitted(&self, op: &mutation::Op) -> LocalResult {
        use mutation::Op;
        let delegations = &self.delegations;
        let now = self.clock.now_ns();
        match op {
            Op::Create(ask) => {
                let (directory, name) = place(&ask.at).ok_or(NotLocal)?;
                if !ask.exclusive && delegations.lock().tree.child(directory, &name).is_ok() {
                    // The existing file is opened, and perhaps truncated.
                    return Err(NotLocal);
                }
                let has_tiering = ask.tiering.is_some_and(|tiering| tiering != fs::Tiering::default());
                if ask.coding != 0 || ask.prefer_directory || has_tiering {
                    // The namenode chooses the policy, or refuses it.
                    return Err(NotLocal);
                }
                let mut new = new_inode(FileKind::File, ask.mode, ask.uid, ask.gid);
                new.replication = ask.replication;
                new.tiering = ask.tiering;
                let attr = Some(self.create_locally(&ask.at, new, ask.umask, now, op)?);
                Ok(outcome::Result::Created(fs::Created { attr, ..fs::Created::default() }))
            }
            Op::Mkdir(ask) if !ask.parents => {
                let new = new_inode(FileKind::Directory, ask.mode, ask.uid, ask.gid);
                let op = Op::Mkdir(fs::Mkdir { delegate: true, delegate_shared: true, ..ask.clone() });
                self.create_locally(&ask.at, new, ask.umask, now, &op).map(outcome::Result::Attr)
            }
            Op::Mknod(ask) => {
                let mut new = new_inode(ask.kind(), ask.mode, ask.uid, ask.gid);
                new.rdev = ask.rdev;
                self.create_locally(&ask.at, new, ask.umask, now, op).map(outcome::Result::Attr)
            }
            Op::Symlink(ask) => {
                let new = new_inode(FileKind::Symlink, 0o777, ask.uid, ask.gid);
                self.create_locally(&ask.at, new, 0, now, op).map(outcome::Result::Attr)
            }
            Op::Unlink(ask) => delegations.change(&[&ask.at], now, op, |tree, places| {
                let inode = tree.unlink(&places[0], now)?;
                Ok(self.open_without_name(tree, inode))
            }),
            Op::Rmdir(ask) => delegations
                .change(&[&ask.at], now, op, |tree, places| tree.rmdir(&places[0], now).map(|_| None)),
            Op::Link(ask) => self.link_locally(ask, now),
            Op::Rename(ask) if ask.mode() != RenameMode::Exchange => {
                delegations.change(&[&ask.from, &ask.to], now, op, |tree, places| {
                    let replaced = tree.rename(&places[0], &places[1], ask.mode(), now)?;
                    Ok(replaced.and_then(|inode| self.open_without_name(tree, inode)))
                })
            }
            Op::SetAttr(ask) => self.set_attr_locally(ask, now),
            Op::SetXattr(ask) => self
                .change_xattr_locally(&ask.at, &ask.name, now, |tree, inode| tree.set_xattr(inode, ask, now)),
            Op::RemoveXattr(ask) => self.change_xattr_locally(&ask.at, &ask.name, now, |tree, inode| {
                tree.remove_xattr(inode, ask, now)
            }),
            Op::Open(ask) => {
                let mut state = delegations.lock();
                let known = state.tree.delegated(ask.inode).ok_or(NotLocal)?.attr();
                state.push(now, None, op.clone(), Vec::new());
                drop(state);
                Ok(outcome::Result::Attr(self.attr_with_writes(known)))
            }
            Op::Close(_) => {
                let mut state = delegations.lock();
                // The operations before it may be done by now, or lost with their session.
                if !state.has_pending() {
                    return Err(NotLocal);
                }
                state.push(now, None, op.clone(), Vec::new());
                Ok(outcome::Result::Nothing(fs::Empty {}))
            }
            _ => Err(NotLocal),
        }
    }

    /// Returns the inode if it is open and has lost its last name. It is not local any more, so the namenode gets
    /// further operations on it, and these must not overtake the removal.
    fn open_without_name(&self, tree: &LocalNamespace, inode: u64) -> Option<u64> {
        (tree.node(inode).is_none() && self.open_files.find(inode).is_some()).then_some(inode)
    }

    fn link_locally(&self, ask: &fs::Link, now: i64) -> LocalResult {
        let (inode, place) = number(&ask.from).zip(place(&ask.at)).ok_or(NotLocal)?;
        let mut state = self.delegations.lock();
        let quota = state.tree.quota_of(place.0);
        if !state.tree.may_link(inode, place.0) || state.tree.quota_of(inode) != quota {
            return Err(NotLocal);
        }
        state.tree.check_known(&place)?;
        state.tree.check_free(&place)?;
        self.delegations.take_names(quota, 1)?;
        let attr = state.tree.link(inode, &place, now)?;
        state.tree.record_use(place.0, self.delegations.seconds());
        state.push(now, None, mutation::Op::Link(ask.clone()), vec![place.0]);
        drop(state);
        Ok(outcome::Result::Attr(self.attr_with_writes(attr)))
    }

    fn set_attr_locally(&self, ask: &fs::SetAttr, now: i64) -> LocalResult {
        let inode = number(&ask.at).ok_or(NotLocal)?;
        let mut state = self.delegations.lock();
        let kind = state.tree.delegated(inode).ok_or(NotLocal)?.attr().kind();
        let truncates = ask.size == Some(0) && kind == FileKind::File;
        if ask.size.is_some() && !truncates {
            return Err(NotLocal);
        }
        if truncates {
            let quota = state.tree.quota_of(inode);
            self.delegations.take_names(quota, 0)?;
        }
        let changed = state.tree.set_attr(inode, ask, now);
        if let Some((mtime_ns, file)) =
            new_mtime(ask, now).and_then(|time| Some((time, self.open_files.find(inode)?)))
        {
            file.set_mtime_of_writes(mtime_ns);
        }
        // Until the namenode has truncated the file, its layout is that of the old content.
        let truncated = truncates.then_some(inode);
        let changes_rights = ask.mode.or(ask.uid).or(ask.gid).is_some();
        let subjects = Vec::from_iter((truncates || changes_rights).then_some(inode));
        state.push(now, truncated, mutation::Op::SetAttr(ask.clone()), subjects);
        drop(state);
        Ok(outcome::Result::Attr(self.attr_with_writes(changed?)))
    }

    /// Changes an extended attribute. The outcome is the same as the namenode's.
    fn change_xattr_locally(
        &self,
        at: &Option<NodeRef>,
        name: &[u8],
        now: i64,
        change: impl FnOnce(&mut LocalNamespace, u64) -> Result<Option<mutation::Op>, LocalError>,
    ) -> LocalResult {
        let inode = number(at).ok_or(NotLocal)?;
        let mut state = self.delegations.lock();
        state.tree.delegated(inode).ok_or(NotLocal)?;
        let op = change(&mut state.tree, inode)?;
        let attr = state.tree.node(inode).ok_or(NotLocal)?.attr();
        if let Some(op) = op {
            state.push(now, None, op, vec![inode]);
        }
        drop(state);
        Ok(match is_list(name) {
            true => outcome::Result::Attr(self.attr_with_writes(attr)),
            false => outcome::Result::Nothing(fs::Empty {}),
        })
    }

    fn create_locally(
        &self,
        at: &Option<NodeRef>,
        mut new: fs::Attr,
        umask: u32,
        now: i64,
        op: &mutation::Op,
    ) -> Result<fs::Attr, LocalError> {
        let (delegations, place) = (&self.delegations, place(at).ok_or(NotLocal)?);
        let mut state = delegations.lock();
        if !state.tree.is_delegated_directory(place.0) || !state.tree.can_inherit(place.0) {
            return Err(NotLocal);
        }
        state.tree.check_known(&place)?;
        state.tree.check_free(&place)?;
        if self.channel.has_owners_over_quota() {
            let owners = state.tree.owners_of_new(place.0, &new);
            if self.channel.refusing_quota(owners, Addition::Inode).is_some() {
                return Err(LocalError::OverQuota(owners));
            }
        }
        if state.numbers.remaining() == 0 {
            return Err(NoNumbers);
        }
        let quota = state.tree.quota_of(place.0);
        delegations.take_names(quota, 1)?;
        new.inode = state.numbers.next().ok_or(NoNumbers)?;
        let directory = state.tree.node(place.0).map_or_else(fs::Attr::default, |node| node.attr());
        inherit_policy(&mut new, &directory, state.numbers.replication);
        let target = if let mutation::Op::Symlink(ask) = op { ask.target.clone() } else { Bytes::new() };
        let attr = state.tree.create(&place, new, umask, target, now)?;
        state.tree.record_use(place.0, delegations.seconds());
        state.push(now, Some(attr.inode), op.clone(), vec![place.0]);
        Ok(attr)
    }
}

impl Delegations {
    /// Changes names. `change` returns the inode, if any, on which other operations have to wait for this one.
    fn change(
        &self,
        at: &[&Option<NodeRef>],
        now: i64,
        op: &mutation::Op,
        change: impl FnOnce(&mut LocalNamespace, &[Place]) -> Result<Option<u64>>,
    ) -> LocalResult {
        let places: Vec<Place> = at.iter().filter_map(|at| place(at)).collect();
        let mut state = self.lock();
        let is_local = |place: &Place| state.tree.is_delegated_directory(place.0);
        // Nor may the delegation of an inode that is moved or removed be in return.
        let is_child_returning = |place: &Place| {
            state.tree.child(place.0, &place.1).is_ok_and(|child| state.tree.is_returning(child))
        };
        if places.len() < at.len() || !places.iter().all(is_local) || places.iter().any(is_child_returning) {
            return Err(NotLocal);
        }
        // The namenode checks a move to another quota.
        let quota = state.tree.quota_of(places[0].0);
        if state.tree.check_known(&places[0]).is_err()
            || places.iter().any(|place| state.tree.quota_of(place.0) != quota)
        {
            return Err(NotLocal);
        }
        places[1..].iter().try_for_each(|place| state.tree.check_known(place))?;
        self.take_names(quota, 0)?;
        let named = places.iter().filter_map(|place| state.tree.child(place.0, &place.1).ok());
        let subjects = named.chain(places.iter().map(|place| place.0)).collect();
        let pending = change(&mut state.tree, &places)?;
        let seconds = self.seconds();
        places.iter().for_each(|place| state.tree.record_use(place.0, seconds));
        state.push(now, pending, op.clone(), subjects);
        Ok(outcome::Result::Nothing(fs::Empty {}))
    }

    /// Returns the inode that the rename would move over another one.
    pub(super) fn replaces(&self, ask: &fs::Rename) -> Option<u64> {
        let (from, to) = (place(&ask.from)?, place(&ask.to)?);
        let state = self.lock();
        let moved = state.tree.child(from.0, &from.1).ok()?;
        state.tree.child(to.0, &to.1).ok().filter(|replaced| *replaced != moved).map(|_| moved)
    }
}

fn new_inode(kind: FileKind, mode: u32, uid: u32, gid: u32) -> fs::Attr {
    fs::Attr { kind: kind.into(), mode: mode & 0o7777, uid, gid, ..fs::Attr::default() }
}

/// Completes the policy that a new inode was asked to have, as the namenodes will.
fn inherit_policy(new: &mut fs::Attr, directory: &fs::Attr, default_replication: u32) {
    match new.kind() {
        FileKind::File if new.replication != 0 => {
            new.tiering =
                new.tiering.or(directory.tiering).filter(|tiering| *tiering != fs::Tiering::default());
        }
        FileKind::File | FileKind::Fifo | FileKind::Socket if directory.replication == 0 => {
            new.replication = default_replication;
            new.tiering = None;
        }
        FileKind::File | FileKind::Fifo | FileKind::Socket | FileKind::Directory => {
            new.replication = directory.replication;
            new.coding = directory.coding;
            new.tiering = directory.tiering;
        }
        _ => {}
    }
}
