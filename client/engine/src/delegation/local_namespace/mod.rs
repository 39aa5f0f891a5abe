//! The content of delegated directories: all of it, since they were empty when they were delegated, or their content
//! was fetched then. [`partial`] has the exception.
//!
//! Pure: every change gets its time as a parameter, and has the same effect and the same errors as later at
//! the namenode (`namenode/metadata/src/namespace/`). Both call [`cairn_proto::inode_rules`].

mod existing;
mod inherit;
mod links;
mod partial;
mod returning;
mod xattrs;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::fs::{Attr, DirectoryEntry, FileKind, Listing, RenameMode, SetAttr};
use cairn_proto::inode_rules::{mode_after_chown, new_atime, new_mtime};
use cairn_proto::{Error, ErrorCode, Result, path};

use crate::connection::channel::Owners;
use crate::metadata_cache::inode_table::{Authority, Grant, InodeTable};
pub(crate) use existing::{ExistingDirectory, Terms};
pub(crate) use inherit::Lists;
use partial::OldNames;
use xattrs::Xattrs;

/// A directory and a name in it.
pub(crate) type Place = (u64, Bytes);

/// Delegated directories and their entries, by inode.
///
/// While a directory is delegated, so are the subdirectories among its entries.
#[derive(Debug, Default)]
pub(crate) struct LocalNamespace {
    nodes: HashMap<u64, Node>,
    /// Delegated directories whose parent is not delegated, by parent and name.
    roots: HashMap<Place, u64>,
    /// Files with names in several directories.
    linked: HashMap<u64, links::Names>,
    /// Length of all extended attributes, in bytes.
    xattr_bytes: usize,
    pub(crate) inodes: Arc<InodeTable>,
}

/// An inode that no other client can see. Of a root, only the entries are invisible to others.
#[derive(Debug)]
pub(crate) struct Node {
    entry: Grant,
    /// The directory with its name, or one of them if there are several.
    parent: u64,
    /// Target of a symbolic link.
    target: Bytes,
    /// `None`: the inode has no extended attributes.
    xattrs: Option<Box<Xattrs>>,
    directory: Option<Directory>,
}

#[derive(Debug, Default)]
struct Directory {
    entries: BTreeMap<Bytes, u64>,
    /// Time of the last use, on the caller's clock.
    last_used: u64,
    /// The nearest directory with a quota.
    quota: Option<u64>,
    /// `None`: all entries are here.
    old_names: Option<OldNames>,
}

/// Why an operation has no local result.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LocalError {
    /// It has to go to the namenode.
    NotLocal,
    /// The reserved inode numbers are used up.
    NoNumbers,
    /// It needs a share of this quota, with so many names.
    NoShare { quota: u64, names: u64 },
    /// The user or the group of the new inode was last listed as over its quota.
    OverQuota(Owners),
    /// The hashes of the old names around this one are not fetched yet.
    Unlisted(Place),
    /// The namenode would return this error.
    Rejected(Error),
}

impl From<Error> for LocalError {
    fn from(error: Error) -> LocalError {
        LocalError::Rejected(error)
    }
}

impl Node {
    fn new(entry: Grant, parent: u64, target: Bytes) -> Node {
        let directory = (entry.attr().kind() == FileKind::Directory).then(Directory::default);
        Node { entry, parent, target, xattrs: None, directory }
    }

    pub(crate) fn attr(&self) -> Attr {
        self.entry.attr()
    }

    fn is_directory(&self) -> bool {
        self.directory.is_some()
    }

    fn is_returning(&self) -> bool {
        self.entry.lock().authority() == Authority::Returning
    }

    /// Changes attributes, and the time of change.
    fn change(&self, now: i64, change: impl FnOnce(&mut Attr)) {
        self.entry.lock().change(|attr| {
            change(attr);
            attr.ctime_ns = attr.ctime_ns.max(now);
        });
    }

    fn touch(&self, now: i64) {
        self.change(now, |_| {});
    }
}

impl LocalNamespace {
    /// Starts without delegations; their attributes will be in `inodes`.
    pub(crate) fn new(inodes: Arc<InodeTable>) -> LocalNamespace {
        LocalNamespace { inodes, ..LocalNamespace::default() }
    }

    /// Adds a directory that this session has just created and that is delegated to it.
    pub(crate) fn add_root(&mut self, place: Place, attr: Attr) {
        let root = || Node::new(self.inodes.delegate(&attr), place.0, Bytes::new());
        self.nodes.entry(attr.inode).or_insert_with(root);
        self.roots.insert(place, attr.inode);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn node(&self, inode: u64) -> Option<&Node> {
        self.nodes.get(&inode)
    }

    /// Returns a local inode whose delegation is not being returned.
    pub(crate) fn delegated(&self, inode: u64) -> Option<&Node> {
        self.node(inode).filter(|node| !node.is_returning())
    }

    /// Returns whether this is a directory whose delegation is not being returned.
    pub(crate) fn is_delegated_directory(&self, inode: u64) -> bool {
        self.delegated(inode).is_some_and(Node::is_directory)
    }

    /// Returns whether this is a local directory.
    pub(crate) fn is_directory(&self, inode: u64) -> bool {
        self.nodes.get(&inode).is_some_and(Node::is_directory)
    }

    /// Returns the directory that a local inode belongs to: itself, or the one that contains it.
    pub(crate) fn directory_of(&self, inode: u64) -> Option<u64> {
        let node = self.nodes.get(&inode)?;
        Some(if node.is_directory() { inode } else { node.parent })
    }

    /// Returns whether the delegation of an inode's directory is being returned.
    pub(crate) fn is_returning(&self, inode: u64) -> bool {
        self.nodes.get(&inode).is_some_and(Node::is_returning)
    }

    /// Records the use of a directory.
    pub(crate) fn record_use(&mut self, directory: u64, now: u64) {
        if let Some(directory) = self.nodes.get_mut(&directory).and_then(|node| node.directory.as_mut()) {
            directory.last_used = now;
        }
    }

    fn entries(&self, directory: u64) -> Result<&BTreeMap<Bytes, u64>> {
        let node = self.nodes.get(&directory).ok_or(ErrorCode::Stale)?;
        Ok(&node.directory.as_ref().ok_or(ErrorCode::NotDirectory)?.entries)
    }

    /// Returns the inode with a name.
    pub(crate) fn child(&self, directory: u64, name: &[u8]) -> Result<u64> {
        let found = self.entries(directory)?.get(name).copied();
        found.ok_or_else(|| ErrorCode::NotFound.because(path::shown(name)))
    }

    /// Returns the target of a symbolic link; `None`: the link is older than the delegation.
    pub(crate) fn target(&self, inode: u64) -> Result<Option<Bytes>> {
        let node = self.nodes.get(&inode).ok_or(ErrorCode::Stale)?;
        if node.attr().kind() != FileKind::Symlink {
            return Err(ErrorCode::Invalid.because("not a symbolic link"));
        }
        Ok(Some(node.target.clone()).filter(|target| !target.is_empty()))
    }

    /// Returns one page of a directory.
    pub(crate) fn list(&self, directory: u64, after: &[u8], limit: usize) -> Result<Listing> {
        let start = if after.is_empty() { Bound::Unbounded } else { Bound::Excluded(after) };
        let mut rest = self.entries(directory)?.range::<[u8], _>((start, Bound::Unbounded));
        let entries = rest.by_ref().take(limit).map(|(name, inode)| DirectoryEntry {
            name: name.clone(),
            attr: self.nodes.get(inode).map(|node| node.attr()),
        });
        let entries = entries.collect();
        let attr = self.nodes.get(&directory).map(|node| node.attr());
        Ok(Listing { entries, end: rest.next().is_none(), directory: attr, ..Listing::default() })
    }

    /// Fails if a directory has this name.
    pub(crate) fn check_free(&self, (directory, name): &Place) -> Result<()> {
        match self.entries(*directory)?.contains_key(name) {
            true => Err(ErrorCode::Exists.because(path::shown(name))),
            false => Ok(()),
        }
    }

    /// Creates an inode with a name. `attr` lacks the size, the links and the times, and what it inherits; `target` is that of
    /// a symbolic link.
    pub(crate) fn create(
        &mut self,
        place: &Place,
        mut attr: Attr,
        umask: u32,
        target: Bytes,
        now: i64,
    ) -> Result<Attr> {
        self.check_free(place)?;
        let lists = self.inherit(place.0, &mut attr, umask);
        attr.delegated = attr.kind() == FileKind::Directory;
        attr.nlink = if attr.delegated { 2 } else { 1 };
        attr.size = target.len() as u64;
        (attr.atime_ns, attr.mtime_ns, attr.ctime_ns) = (now, now, now);
        self.nodes.insert(attr.inode, Node::new(self.inodes.delegate(&attr), place.0, target));
        self.set_inherited(attr.inode, self.quota_of(place.0), lists);
        self.set_entry(place, Some(attr.inode), now);
        Ok(attr)
    }

    /// Removes an inode, but not its directory entry.
    fn drop_node(&mut self, inode: u64) -> Option<Node> {
        let node = self.nodes.remove(&inode)?;
        self.xattr_bytes -= node.xattrs.as_deref().map_or(0, Xattrs::bytes);
        self.linked.remove(&inode);
        Some(node)
    }

    /// Removes an empty directory.
    pub(crate) fn rmdir(&mut self, place @ (directory, name): &Place, now: i64) -> Result<u64> {
        let inode = self.child(*directory, name)?;
        if !self.is_directory(inode) {
            return Err(ErrorCode::NotDirectory.because(path::shown(name)));
        }
        if !self.entries(inode)?.is_empty() {
            return Err(ErrorCode::NotEmpty.because(path::shown(name)));
        }
        self.set_entry(place, None, now);
        self.drop_node(inode);
        Ok(inode)
    }

    /// Renames an inode within or between local directories; never an exchange. Returns the inode that was
    /// replaced.
    pub(crate) fn rename(
        &mut self,
        from: &Place,
        to: &Place,
        mode: RenameMode,
        now: i64,
    ) -> Result<Option<u64>> {
        let moved = self.child(from.0, &from.1)?;
        let target = self.entries(to.0)?.get(&to.1).copied();
        self.check_loop(moved, to.0)?;
        if let Some(target) = target {
            if mode == RenameMode::NoReplace {
                return Err(ErrorCode::Exists.because(path::shown(&to.1)));
            }
            if target == moved {
                return Ok(None);
            }
            match (self.is_directory(moved), self.is_directory(target)) {
                (true, false) => return Err(ErrorCode::NotDirectory.because(path::shown(&to.1))),
                (false, true) => return Err(ErrorCode::IsDirectory.because(path::shown(&to.1))),
                (true, true) if !self.entries(target)?.is_empty() => {
                    return Err(ErrorCode::NotEmpty.because(path::shown(&to.1)));
                }
                _ => {}
            }
            self.set_entry(to, None, now);
            self.remove_name(target, to.0, now);
        }
        self.set_entry(from, None, now);
        self.set_entry(to, Some(moved), now);
        if let Some(node) = self.nodes.get_mut(&moved) {
            node.touch(now);
            if node.is_directory() || node.attr().nlink == 1 {
                node.parent = to.0;
            } else {
                self.move_name(moved, from.0, to.0);
            }
        }
        Ok(target)
    }

    fn check_loop(&self, moved: u64, into: u64) -> Result<()> {
        let mut at = into;
        while let Some(node) = self.nodes.get(&at) {
            if at == moved {
                return Err(ErrorCode::Invalid.because("a directory cannot move into itself"));
            }
            at = node.parent;
        }
        Ok(())
    }

    /// Adds a name to a directory, or removes it.
    fn set_entry(&mut self, (directory, name): &Place, inode: Option<u64>, now: i64) {
        let Some(Directory { entries, .. }) =
            self.nodes.get_mut(directory).and_then(|node| node.directory.as_mut())
        else {
            return;
        };
        let old = match inode {
            Some(inode) => entries.insert(name.clone(), inode),
            None => entries.remove(name),
        };
        let links = |inode: Option<u64>| u32::from(inode.is_some_and(|inode| self.is_directory(inode)));
        self.nodes[directory]
            .change(now, |attr| (attr.nlink, attr.mtime_ns) = (attr.nlink + links(inode) - links(old), now));
    }

    /// Changes attributes. Of the sizes, only 0 can be set here.
    pub(crate) fn set_attr(&mut self, inode: u64, ask: &SetAttr, now: i64) -> Result<Attr> {
        let node = self.nodes.get(&inode).ok_or(ErrorCode::Stale)?;
        node.change(now, |attr| change_attr(attr, ask, now));
        let attr = node.attr();
        if let Some(mode) = ask.mode.filter(|_| attr.acl) {
            self.update_acl_mode(inode, mode);
        }
        Ok(attr)
    }

    /// Returns the root with a name in a directory that is not delegated.
    pub(crate) fn root_at(&self, place: &Place) -> Option<u64> {
        self.roots.get(place).copied()
    }

    /// Records that a root was renamed, perhaps over another one.
    pub(crate) fn root_moved(&mut self, from: &Place, to: Place, now: i64) {
        if *from == to {
            return;
        }
        self.root_removed(&to);
        if let Some(root) = self.roots.remove(from) {
            if let Some(node) = self.nodes.get_mut(&root) {
                node.parent = to.0;
                node.touch(now);
            }
            self.roots.insert(to, root);
        }
    }

    /// Records that a root, which was empty, was removed.
    pub(crate) fn root_removed(&mut self, place: &Place) -> Option<u64> {
        let root = self.roots.remove(place)?;
        self.drop_node(root);
        Some(root)
    }

    fn directories(&self) -> impl Iterator<Item = (u64, &Directory)> {
        self.nodes.iter().filter_map(|(&inode, node)| Some((inode, node.directory.as_ref()?)))
    }

    /// Returns all names of these inodes.
    pub(crate) fn names_of(&self, inodes: &HashSet<u64>) -> Vec<(Place, u64)> {
        let names = self.directories().flat_map(|(parent, directory)| {
            let wanted = directory.entries.iter().filter(|(_, inode)| inodes.contains(inode));
            wanted.map(move |(name, &inode)| ((parent, name.clone()), inode))
        });
        names.collect()
    }

    /// Returns all local inodes.
    pub(crate) fn inodes(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }
}

/// Changes attributes as `truncate` to 0, `chown`, `chmod` and `utimensat` by root do.
fn change_attr(attr: &mut Attr, ask: &SetAttr, now: i64) {
    if ask.size == Some(0) {
        (attr.size, attr.allocated, attr.mtime_ns) = (0, 0, now);
        // Layouts of the old content are outdated. The namenode counts the change, too.
        attr.version += 1;
    }
    if ask.uid.is_some() || ask.gid.is_some() {
        attr.uid = ask.uid.unwrap_or(attr.uid);
        attr.gid = ask.gid.unwrap_or(attr.gid);
        attr.mode = mode_after_chown(attr.kind(), attr.mode);
    }
    if let Some(mode) = ask.mode {
        attr.mode = mode & 0o7777;
    }
    if let Some(time) = new_atime(ask, now) {
        attr.atime_ns = time;
    }
    if let Some(time) = new_mtime(ask, now) {
        attr.mtime_ns = time;
    }
}
