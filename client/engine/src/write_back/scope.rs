//! The names and extended attributes that an inode has lost. Without this record, they would read as absent or as old.

use cairn_proto::acl::is_list;
use cairn_proto::checksum::crc32c;
use cairn_proto::fs::{self, mutation::Op};

/// A part of an inode's metadata. Only a checksum of a name is kept, which may also match another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// An entry of a directory.
    Name(u32),
    /// An extended attribute.
    Xattr(u32),
    /// The mode, the owner or an access control list.
    Rights,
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

    /// Returns what a delegated operation changes, each with its inode.
    pub(crate) fn of(op: &fs::DelegatedOp) -> [Option<(u64, Item)>; 2] {
        let entry = |at: &Option<fs::NodeRef>| at.as_ref().map(|at| (at.inode, Item::name(&at.path)));
        let own = |at: &Option<fs::NodeRef>, item| at.as_ref().map(|at| (at.inode, item));
        let Some(op) = op.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()) else {
            return [None; 2];
        };
        match op {
            Op::Create(fs::CreateFile { at, .. })
            | Op::Mkdir(fs::Mkdir { at, .. })
            | Op::Mknod(fs::Mknod { at, .. })
            | Op::Symlink(fs::Symlink { at, .. })
            | Op::Link(fs::Link { at, .. })
            | Op::Unlink(fs::Unlink { at, .. })
            | Op::Rmdir(fs::Rmdir { at, .. }) => [entry(at), None],
            Op::Rename(ask) => [entry(&ask.from), entry(&ask.to)],
            Op::SetAttr(ask) if ask.mode.or(ask.uid).or(ask.gid).is_some() => {
                [own(&ask.at, Item::Rights), None]
            }
            Op::SetXattr(fs::SetXattr { at, name, .. }) | Op::RemoveXattr(fs::RemoveXattr { at, name }) => {
                [own(at, Item::xattr(name)), own(at, Item::Rights).filter(|_| is_list(name))]
            }
            _ => [None; 2],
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
    #[prost(bool, tag = "3")]
    rights: bool,
}

impl Scope {
    /// Returns whether this item is lost.
    pub fn has(&self, item: Item) -> bool {
        match item {
            Item::Name(name) => self.names.binary_search(&name).is_ok(),
            Item::Rights => self.rights,
            Item::Xattr(name) => self.xattrs.binary_search(&name).is_ok(),
        }
    }

    /// Returns whether a listing of the directory would be old, or might be forbidden.
    pub fn bars_listing(&self) -> bool {
        self.rights || !self.names.is_empty()
    }

    /// Returns whether changes of extended attributes are lost.
    pub fn has_xattrs(&self) -> bool {
        !self.xattrs.is_empty()
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Item> {
        self.names
            .iter()
            .copied()
            .map(Item::Name)
            .chain(self.xattrs.iter().copied().map(Item::Xattr))
            .chain(self.rights.then_some(Item::Rights))
    }
}

impl FromIterator<Item> for Scope {
    fn from_iter<I: IntoIterator<Item = Item>>(items: I) -> Scope {
        let mut scope = Scope::default();
        for item in items {
            match item {
                Item::Name(name) => scope.names.push(name),
                Item::Rights => scope.rights = true,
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
