//! The names and extended attributes that an inode has lost. Without this record, they would read as absent or as old.

use cairn_proto::checksum::crc32c;
use cairn_proto::fs::{self, mutation::Op};

/// Something that an inode has under a name. Only a checksum of the name is kept, which may also match another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// An entry of a directory.
    Name(u32),
    /// An extended attribute.
    Xattr(u32),
}

impl Item {
    /// Returns the entry with this name.
    pub fn name(name: &[u8]) -> Item {
        Item::Name(crc32c(name))
    }

    /// Returns the extended attribute with this name.
    pub fn xattr(name: &[u8]) -> Item {
        Item::Xattr(crc32c(name))
    }

    /// Returns the entry that a delegated operation adds or the attribute that it changes, with their inode.
    pub(crate) fn of(op: &fs::DelegatedOp) -> Option<(u64, Item)> {
        match op.mutation.as_ref()?.op.as_ref()? {
            Op::Create(fs::CreateFile { at, .. })
            | Op::Mkdir(fs::Mkdir { at, .. })
            | Op::Mknod(fs::Mknod { at, .. })
            | Op::Symlink(fs::Symlink { at, .. })
            | Op::Link(fs::Link { at, .. })
            | Op::Rename(fs::Rename { to: at, .. }) => at.as_ref().map(|at| (at.inode, Item::name(&at.path))),
            Op::SetXattr(fs::SetXattr { at, name, .. }) | Op::RemoveXattr(fs::RemoveXattr { at, name }) => {
                Some((at.as_ref()?.inode, Item::xattr(name)))
            }
            _ => None,
        }
    }
}

/// The lost items of one inode, sorted. A mount's ledger stores this message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Scope {
    #[prost(fixed32, repeated, tag = "1")]
    names: Vec<u32>,
    #[prost(fixed32, repeated, tag = "2")]
    xattrs: Vec<u32>,
}

impl Scope {
    /// Returns whether this item is lost.
    pub fn has(&self, item: Item) -> bool {
        match item {
            Item::Name(name) => self.names.binary_search(&name).is_ok(),
            Item::Xattr(name) => self.xattrs.binary_search(&name).is_ok(),
        }
    }

    /// Returns whether a listing of the directory would lack entries.
    pub fn has_names(&self) -> bool {
        !self.names.is_empty()
    }

    /// Returns whether changes of extended attributes are lost.
    pub fn has_xattrs(&self) -> bool {
        !self.xattrs.is_empty()
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Item> {
        self.names.iter().copied().map(Item::Name).chain(self.xattrs.iter().copied().map(Item::Xattr))
    }
}

impl FromIterator<Item> for Scope {
    fn from_iter<I: IntoIterator<Item = Item>>(items: I) -> Scope {
        let mut scope = Scope::default();
        for item in items {
            match item {
                Item::Name(name) => scope.names.push(name),
                Item::Xattr(name) => scope.xattrs.push(name),
            }
        }
        for list in [&mut scope.names, &mut scope.xattrs] {
            list.sort_unstable();
            list.dedup();
        }
        scope
    }
}
