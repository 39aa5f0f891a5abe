//! What a call does on a local file system.

use std::collections::BTreeMap;

use super::history::{Call, Path, Record, Slot};
use super::tree::{Change, Edit, Entry, Id, Kind, Tree};

/// A call that has to fail.
#[derive(Debug)]
pub struct Impossible;

/// The programs of one mount.
#[derive(Clone)]
pub struct Client {
    slots: BTreeMap<Slot, Id>,
    last_id: Id,
}

impl Client {
    pub fn own() -> Client {
        Client { slots: BTreeMap::new(), last_id: 0 }
    }

    pub fn other() -> Client {
        Client { slots: BTreeMap::new(), last_id: 1_000 }
    }

    pub fn file(&self, slot: Slot) -> Option<Id> {
        self.slots.get(&slot).copied()
    }

    /// Returns the call's file, and all inodes on its paths.
    pub fn inodes_of(&self, tree: &Tree, record: &Record) -> Vec<Id> {
        let prefixes = |path: Path| path.match_indices('/').map(|(at, _)| &path[..at]).chain([path]);
        let paths = record.call.paths().into_iter().flat_map(prefixes);
        paths.filter_map(|path| tree.find(path)).chain(self.file(record.slot)).collect()
    }

    /// Returns the change that the call makes if it succeeds, whatever its recorded result is.
    pub fn interpret(&mut self, tree: &Tree, record: &Record) -> Result<Option<Change>, Impossible> {
        let file = self.file(record.slot).filter(|id| tree.inodes.contains_key(id)).ok_or(Impossible);
        let content = |id, edit| Change::Content(id, vec![edit]);

        Ok(Some(match record.call {
            Call::Close | Call::SyncFs | Call::AcceptLoss => return Ok(None),
            Call::Find(path) => {
                self.slots.insert(record.slot, tree.find(path).ok_or(Impossible)?);
                return Ok(None);
            }
            Call::Open(flags) if flags & libc::O_TRUNC != 0 => content(file?, Edit::Truncate(0)),
            Call::Open(_) | Call::Read | Call::Sync | Call::Lock(_) => return file.map(|_| None),
            Call::List(path) => return tree.find(path).map(|_| None).ok_or(Impossible),

            Call::Write { offset, ref data } => content(file?, Edit::Write { offset, data: data.clone() }),
            Call::Append(ref data) => content(file?, Edit::Append(data.clone())),
            Call::Truncate(size) => content(file?, Edit::Truncate(size)),
            Call::Chmod(mode) => Change::Mode(file?, mode),
            Call::Touch => Change::Time(file?, None),
            Call::SetTime(time_ns) => Change::Time(file?, Some(time_ns)),
            Call::SetTag(tag) => Change::Tag(file?, tag),

            Call::Create(path, _) => {
                let entry = self.new_inode(tree, path)?;
                self.slots.insert(record.slot, entry.inode);
                Change::Create(entry, Kind::File)
            }
            Call::Mkdir(path) => Change::Create(self.new_inode(tree, path)?, Kind::Directory),
            Call::Symlink(path) => Change::Create(self.new_inode(tree, path)?, Kind::Symlink),
            Call::Link(path) => match file? {
                id if tree.names_of(id) == 0 => return Err(Impossible),
                id => Change::Link(free_entry(tree, path, id)?),
            },
            Call::Unlink(path) | Call::Rmdir(path) => match existing_entry(tree, path)? {
                entry if tree.inodes[&entry.inode].entries.is_empty() => Change::Remove(entry),
                _ => return Err(Impossible),
            },
            Call::Rename(from, to) => {
                let (from, replaced) = (existing_entry(tree, from)?, tree.find(to));
                if replaced == Some(from.inode) {
                    return Ok(None);
                }
                Change::Rename { from, to: tree.entry(to, from.inode).ok_or(Impossible)?, replaced }
            }
        }))
    }

    fn new_inode(&mut self, tree: &Tree, path: Path) -> Result<Entry, Impossible> {
        self.last_id += 1;
        free_entry(tree, path, self.last_id)
    }
}

fn free_entry(tree: &Tree, path: Path, inode: Id) -> Result<Entry, Impossible> {
    tree.entry(path, inode).filter(|_| tree.find(path).is_none()).ok_or(Impossible)
}

fn existing_entry(tree: &Tree, path: Path) -> Result<Entry, Impossible> {
    tree.find(path).and_then(|inode| tree.entry(path, inode)).ok_or(Impossible)
}
