//! The local namespace beside the namenode's state machine.

use bytes::Bytes;
use cairn_metadata::memory::MemoryStore;
use cairn_proto::acl::{ACCESS, DEFAULT};
use cairn_proto::fs::{FileKind, NodeRef, RenameMode, mutation::Op, outcome};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::{ErrorCode, ROOT_INODE, Result, fs};

use super::steps::Step;
use crate::delegation::local_namespace::{
    ExistingDirectory, Lists, LocalError, LocalNamespace, Place, Terms,
};
use crate::delegation::op_queue::delegated;
use crate::fake::store;
use crate::types::messages::by_number;

const OWN: &str = "own";

/// The local tree, and a namenode that receives all operations.
#[derive(Default)]
pub(super) struct Pair {
    tree: LocalNamespace,
    pub(super) store: MemoryStore,
    session: u64,
    seq: u64,
    pub(super) root: u64,
    next: u64,
    now: i64,
    directories: Vec<u64>,
    inodes: Vec<u64>,
}

fn node((directory, name): &Place) -> Option<NodeRef> {
    Some(NodeRef { inode: *directory, path: name.clone() })
}

impl Pair {
    pub(super) fn new() -> Pair {
        let mut pair = Pair { now: 10_000, ..Pair::default() };
        let form =
            fs::InitializeCluster { cluster_id: "c".into(), default_replication: 3, ..Default::default() };
        pair.apply(Op::InitializeCluster(form));
        pair.apply(Op::RaiseFeatureLevel(fs::RaiseFeatureLevel { level: FEATURE_LEVEL }));
        if let outcome::Result::Session(opened) = pair.apply(Op::OpenSession(fs::OpenSession::default())) {
            pair.session = opened.session;
        }
        let place = (ROOT_INODE, Bytes::from_static(OWN.as_bytes()));
        let ask = fs::Mkdir { at: node(&place), mode: 0o755, delegate: true, ..Default::default() };
        if let outcome::Result::Attr(attr) = pair.apply(Op::Mkdir(ask)) {
            pair.root = attr.inode;
            pair.directories.push(attr.inode);
            pair.tree.add_root(place, attr);
        }
        if let outcome::Result::Reserved(range) =
            pair.apply(Op::ReserveInodes(fs::ReserveInodes { count: 1000 }))
        {
            pair.next = range.first;
        }
        pair
    }

    fn apply(&mut self, op: Op) -> outcome::Result {
        self.seq += u64::from(self.session != 0);
        let (cred, mutation) = (Some(fs::Cred::root()), Some(fs::Mutation { op: Some(op) }));
        let command =
            fs::Command { session: self.session, seq: self.seq, cred, mutation, ..Default::default() };
        store::apply(&self.store, self.now, command).result.unwrap()
    }

    /// Sends a change to the namenode. Returns the code if the change is rejected.
    fn send(&mut self, inode: u64, op: Op) -> Option<u32> {
        let ops = vec![delegated(self.now, Some(inode), op)];
        match self.apply(Op::ApplyDelegatedOps(fs::ApplyDelegatedOps { ops, last: 0 })) {
            outcome::Result::DelegatedOps(mut done) => match done.outcomes.remove(0).result.unwrap() {
                outcome::Result::Error(error) => Some(error.code),
                _ => None,
            },
            other => panic!("{other:?}"),
        }
    }

    fn place(&self, (directory, name): (usize, u8)) -> Place {
        let directory = self.directories[directory % self.directories.len()];
        (directory, Bytes::from(format!("n{name}")))
    }

    /// Applies a change to both, and compares the results.
    pub(super) fn run(&mut self, step: Step) {
        self.now += 7;
        let now = self.now;
        let (here, there): (Result<()>, Option<u32>) = match step {
            Step::Make { kind, at, mode, umask } => {
                let place = self.place(at);
                let inode = self.next;
                let target =
                    if kind == FileKind::Symlink { Bytes::from_static(b"elsewhere") } else { Bytes::new() };
                let shown = if kind == FileKind::Symlink { 0o777 } else { mode };
                let replication = if matches!(kind, FileKind::File | FileKind::Fifo) { 3 } else { 0 };
                let (at, uid, gid) = (node(&place), 7, 8);
                let mut new = fs::Attr { inode, mode: shown, uid, gid, replication, ..Default::default() };
                new.set_kind(kind);
                let created = self.tree.create(&place, new, umask, target.clone(), now);
                let op = match kind {
                    FileKind::Directory => Op::Mkdir(fs::Mkdir {
                        at,
                        mode,
                        uid,
                        gid,
                        umask,
                        delegate: true,
                        delegate_shared: true,
                        parents: false,
                    }),
                    FileKind::Symlink => Op::Symlink(fs::Symlink { at, target, uid, gid }),
                    FileKind::Fifo => {
                        Op::Mknod(fs::Mknod { at, kind: kind.into(), mode, uid, gid, umask, rdev: 0 })
                    }
                    _ => Op::Create(fs::CreateFile {
                        at,
                        mode,
                        uid,
                        gid,
                        umask,
                        exclusive: true,
                        ..Default::default()
                    }),
                };
                let sent = self.send(inode, op);
                if created.is_ok() {
                    self.next += 1;
                    self.inodes.push(inode);
                    if kind == FileKind::Directory {
                        self.directories.push(inode);
                    }
                }
                (created.map(drop), sent)
            }
            Step::Link { inode, at } => {
                let place = self.place(at);
                let Some(&inode) = self.inodes.get(inode) else { return };
                if !self.tree.may_link(inode, place.0) {
                    return;
                }
                let done = self.tree.link(inode, &place, now);
                let from = Some(by_number(inode));
                (done.map(drop), self.send(0, Op::Link(fs::Link { from, at: node(&place) })))
            }
            Step::Unlink { at } => {
                let place = self.place(at);
                let done = self.tree.unlink(&place, now);
                (
                    done.map(drop),
                    self.send(
                        0,
                        Op::Unlink(fs::Unlink {
                            at: node(&place),
                            skip_trash: false,
                            remover: 0,
                            is_journal: false,
                        }),
                    ),
                )
            }
            Step::Rmdir { at } => {
                let place = self.place(at);
                let done = self.tree.rmdir(&place, now);
                (done.map(drop), self.send(0, Op::Rmdir(fs::Rmdir { at: node(&place), remover: 0 })))
            }
            Step::Rename { from, to, no_replace } => {
                let (from, to) = (self.place(from), self.place(to));
                let mode = if no_replace { RenameMode::NoReplace } else { RenameMode::Replace };
                let done = self.tree.rename(&from, &to, mode, now);
                let ask = fs::Rename { from: node(&from), to: node(&to), mode: mode.into() };
                (done.map(drop), self.send(0, Op::Rename(ask)))
            }
            Step::SetAttr { inode, ask } => {
                let inode = self.one_of_all(inode);
                let is_file = self.tree.node(inode).is_some_and(|node| node.attr().kind() == FileKind::File);
                let size = ask.size.filter(|_| is_file);
                let ask = fs::SetAttr { at: Some(by_number(inode)), size, ..*ask };
                let done = self.tree.set_attr(inode, &ask, now);
                (done.map(drop), self.send(0, Op::SetAttr(ask)))
            }
            Step::SetXattr { inode, name, value, mode, drop_setgid } => {
                let inode = self.one_of_all(inode);
                let at = Some(by_number(inode));
                let ask = fs::SetXattr {
                    at,
                    name: Bytes::from_static(name),
                    value,
                    mode: mode.into(),
                    drop_setgid,
                };
                let changed = self.tree.set_xattr(inode, &ask, now);
                return self.change_xattr(Op::SetXattr(ask), changed);
            }
            Step::RemoveXattr { inode, name } => {
                let inode = self.one_of_all(inode);
                let at = Some(by_number(inode));
                let ask = fs::RemoveXattr { at, name: Bytes::from_static(name) };
                let changed = self.tree.remove_xattr(inode, &ask, now);
                return self.change_xattr(Op::RemoveXattr(ask), changed);
            }
            Step::DelegateExisting => return self.delegate_existing(),
        };
        self.finish(here, there);
    }

    fn delegate_existing(&mut self) {
        let inodes = vec![self.directories[self.now as usize % self.directories.len()], self.root];
        match self.apply(Op::DelegateTree(fs::DelegateTree {
            inodes,
            shared: true,
            or_partial: false,
            max_names: 0,
            only_file: false,
        })) {
            outcome::Result::DelegatedTree(tree) => {
                let mut listed: Vec<ExistingDirectory> = Vec::new();
                let mut rest = vec![tree.directory.unwrap()];
                while let Some(attr) = rest.pop() {
                    assert!(attr.delegated);
                    let entries = self.list(attr.inode).entries;
                    let children = entries.iter().filter_map(|entry| entry.attr);
                    rest.extend(children.filter(|attr| attr.kind() == FileKind::Directory));
                    let [access, default] =
                        [ACCESS, DEFAULT].map(|name| self.xattr(attr.inode, name).unwrap_or_default());
                    listed.push(ExistingDirectory { attr, lists: Lists { access, default }, entries });
                }
                self.tree = LocalNamespace::default();
                assert!(self.tree.add_existing((tree.parent, tree.name), listed, Terms::default(), 0));
            }
            outcome::Result::Error(error) => assert_eq!(error.code, ErrorCode::NotSupported as u32),
            other => panic!("{other:?}"),
        }
    }

    fn list(&self, directory: u64) -> fs::Listing {
        let at = Some(by_number(directory));
        match self.ask(fs::query::Op::List(fs::ListDirectory { at, ..Default::default() })) {
            fs::answer::Result::Listing(listing) => listing,
            other => panic!("{other:?}"),
        }
    }

    /// Sends the operation to the namenode that a local change of an attribute returned.
    fn change_xattr(&mut self, op: Op, changed: Result<Option<Op>, LocalError>) {
        match changed {
            Ok(Some(sent)) => assert_eq!(self.send(0, sent), None),
            Ok(None) | Err(LocalError::NotLocal) => {}
            Err(LocalError::Rejected(error)) => match self.apply(op) {
                outcome::Result::Error(there) => assert_eq!(there.code, error.code as u32),
                other => panic!("{error} here, and there {other:?}"),
            },
            Err(other) => panic!("an attribute needs nothing: {other:?}"),
        }
    }

    fn one_of_all(&self, number: usize) -> u64 {
        let all = [&self.directories[..], &self.inodes[..]].concat();
        all[number % all.len()]
    }

    fn finish(&mut self, here: Result<()>, there: Option<u32>) {
        // For the namenode, too, a directory that is gone from the tree is no longer delegated.
        self.directories.retain(|&inode| self.tree.is_directory(inode));
        self.inodes.retain(|&inode| self.tree.node(inode).is_some());
        assert_eq!(here.err().map(|error| error.code as u32), there);
    }

    fn ask(&self, op: fs::query::Op) -> fs::answer::Result {
        let query = fs::Query { op: Some(op) };
        store::answer(&self.store, self.session, &fs::Cred::root(), &query).result.unwrap()
    }

    /// Returns the namenode's value of an attribute, or the code of its error.
    fn xattr(&self, inode: u64, name: &'static [u8]) -> Result<Bytes, u32> {
        let ask = fs::GetXattr { at: Some(by_number(inode)), name: Bytes::from_static(name) };
        match self.ask(fs::query::Op::GetXattr(ask)) {
            fs::answer::Result::Bytes(value) => Ok(value),
            fs::answer::Result::Error(error) => Err(error.code),
            other => panic!("{other:?}"),
        }
    }

    /// Compares all extended attributes of an inode with the namenode's.
    fn compare_xattrs(&self, inode: u64) {
        let at = Some(by_number(inode));
        let there = self.ask(fs::query::Op::ListXattr(fs::ListXattr { at: at.clone() }));
        let Some(names) = self.tree.xattr_names(inode) else {
            for name in [ACCESS, DEFAULT] {
                match self.tree.xattr(inode, name) {
                    Some(here) => {
                        assert_eq!(here.map_err(|error| error.code as u32), self.xattr(inode, name))
                    }
                    None => assert!(name == ACCESS && !self.tree.is_directory(inode)),
                }
            }
            return;
        };
        assert_eq!(fs::answer::Result::Names(fs::XattrNames { names: names.clone() }), there);
        for name in names {
            let here = self.tree.xattr(inode, &name).unwrap().unwrap();
            let there = self.ask(fs::query::Op::GetXattr(fs::GetXattr { at: at.clone(), name }));
            assert_eq!(fs::answer::Result::Bytes(here), there);
        }
    }

    /// Compares everything below a directory with the namenode's state.
    pub(super) fn compare(&self, directory: u64) {
        let mut there = self.list(directory);
        let here = self.tree.list(directory, b"", 1000).unwrap();
        let entries = there.entries.iter_mut().filter_map(|entry| entry.attr.as_mut());
        entries.chain(there.directory.as_mut()).for_each(|attr| attr.version = 0);
        let mut own = here.clone();
        own.entries.iter_mut().filter_map(|entry| entry.attr.as_mut()).for_each(|attr| attr.version = 0);
        own.directory.iter_mut().for_each(|attr| attr.version = 0);
        assert_eq!(own, there);
        self.compare_xattrs(directory);
        for entry in here.entries.iter().filter_map(|entry| entry.attr) {
            self.compare_xattrs(entry.inode);
            if entry.kind() == FileKind::Directory {
                self.compare(entry.inode);
            }
        }
    }
}
