//! A file system in memory, and the changes that can be made to it.

use std::collections::{BTreeMap, BTreeSet};

use super::history::Path;

pub type Id = usize;

const TOP: Id = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    File,
    Directory,
    Symlink,
}

/// What is known about a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Time {
    BeforeReturn,
    /// That of the unsent change with this position in the order.
    Arrival(usize),
    AfterReturn,
    /// A program has chosen it.
    Set(i64),
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Inode {
    pub kind: Kind,
    pub mode: u32,
    /// The extended attribute; 0: there is none.
    pub tag: u8,
    pub content: Vec<u8>,
    pub entries: BTreeMap<&'static str, Id>,
    pub mtime: Time,
    pub ctime: Time,
}

/// A name in a directory, and the inode that it has or gets.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub directory: Id,
    pub name: &'static str,
    pub inode: Id,
}

#[derive(Clone, Debug)]
pub enum Edit {
    Truncate(usize),
    Write { offset: usize, data: String },
    Append(String),
}

#[derive(Clone, Debug)]
pub enum Change {
    Create(Entry, Kind),
    Link(Entry),
    Remove(Entry),
    Rename {
        from: Entry,
        to: Entry,
        replaced: Option<Id>,
    },
    Mode(Id, u32),
    Tag(Id, u8),
    /// `None`: the present time.
    Time(Id, Option<i64>),
    Content(Id, Vec<Edit>),
}

impl Change {
    pub fn edited_file(&self) -> Option<Id> {
        if let Change::Content(file, _) = *self { Some(file) } else { None }
    }

    pub fn is_append(&self) -> bool {
        matches!(self, Change::Content(_, edits) if edits.iter().all(|edit| matches!(edit, Edit::Append(_))))
    }

    /// Returns the inodes that it touches or replaces, and the directories whose entries it changes.
    pub fn inodes(&self) -> Vec<Id> {
        match *self {
            Change::Create(entry, _) | Change::Link(entry) | Change::Remove(entry) => {
                vec![entry.directory, entry.inode]
            }
            Change::Rename { from, to, replaced } => {
                [from.directory, to.directory, from.inode].into_iter().chain(replaced).collect()
            }
            Change::Mode(id, _) | Change::Tag(id, _) | Change::Time(id, _) | Change::Content(id, _) => {
                vec![id]
            }
        }
    }
}

impl Inode {
    fn new(kind: Kind, time: Time) -> Inode {
        let mode = match kind {
            Kind::File => 0o644,
            Kind::Directory => 0o755,
            Kind::Symlink => 0o777,
        };
        Inode { kind, mode, tag: 0, content: Vec::new(), entries: BTreeMap::new(), mtime: time, ctime: time }
    }

    fn edit(&mut self, edit: &Edit) {
        match edit {
            Edit::Truncate(size) => self.content.resize(*size, 0),
            Edit::Append(data) => self.content.extend(data.bytes()),
            Edit::Write { offset, data } => {
                let end = offset + data.len();
                self.content.resize(self.content.len().max(end), 0);
                self.content[*offset..end].copy_from_slice(data.as_bytes());
            }
        }
    }
}

/// All inodes, also those that have lost their names.
#[derive(Clone, Debug)]
pub struct Tree {
    pub inodes: BTreeMap<Id, Inode>,
}

impl Tree {
    pub fn new() -> Tree {
        Tree { inodes: [(TOP, Inode::new(Kind::Directory, Time::BeforeReturn))].into() }
    }

    pub fn find(&self, path: &str) -> Option<Id> {
        let mut names = path.split('/').filter(|name| !name.is_empty());
        names.try_fold(TOP, |directory, name| self.inodes[&directory].entries.get(name).copied())
    }

    /// Returns the entry that would give `inode` this path, if its directory exists.
    pub fn entry(&self, path: Path, inode: Id) -> Option<Entry> {
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        Some(Entry { directory: self.find(directory)?, name, inode })
    }

    pub fn names_of(&self, id: Id) -> usize {
        self.inodes.values().flat_map(|inode| inode.entries.values()).filter(|named| **named == id).count()
    }

    /// Returns all paths; that of the top is empty.
    pub fn paths(&self) -> BTreeMap<String, Id> {
        let (mut paths, mut unvisited) = (BTreeMap::new(), vec![(String::new(), TOP)]);
        while let Some((path, id)) = unvisited.pop() {
            let entries = self.inodes[&id].entries.iter();
            unvisited.extend(entries.map(|(name, child)| (join(&path, name), *child)));
            paths.insert(path, id);
        }
        paths
    }

    /// Returns the values of the bytes in all files that have a name.
    pub fn bytes(&self) -> BTreeSet<u8> {
        self.paths().values().flat_map(|id| &self.inodes[id].content).copied().collect()
    }

    pub fn apply(&mut self, change: &Change, time: Time) {
        match *change {
            Change::Create(entry, kind) => {
                self.inodes.insert(entry.inode, Inode::new(kind, time));
                self.modify(entry.directory, time).entries.insert(entry.name, entry.inode);
            }
            Change::Link(entry) => {
                _ = self.modify(entry.directory, time).entries.insert(entry.name, entry.inode)
            }
            Change::Remove(entry) => _ = self.modify(entry.directory, time).entries.remove(entry.name),
            Change::Rename { from, to, .. } => {
                self.modify(from.directory, time).entries.remove(from.name);
                self.modify(to.directory, time).entries.insert(to.name, to.inode);
            }
            Change::Mode(id, mode) => self.inode(id).mode = mode,
            Change::Tag(id, tag) => self.inode(id).tag = tag,
            Change::Time(id, set) => self.inode(id).mtime = set.map_or(time, Time::Set),
            Change::Content(id, ref edits) => edits.iter().for_each(|edit| self.modify(id, time).edit(edit)),
        }
        change.inodes().into_iter().for_each(|id| self.inode(id).ctime = time);
    }

    pub fn inode(&mut self, id: Id) -> &mut Inode {
        self.inodes.get_mut(&id).expect("no change is stored without the creation of its inodes")
    }

    fn modify(&mut self, id: Id, time: Time) -> &mut Inode {
        let inode = self.inode(id);
        inode.mtime = time;
        inode
    }
}

pub fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}
