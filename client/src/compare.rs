//! Differences between two states of a directory tree.

use futures::{Stream, StreamExt};

use crate::convert::{Convert, convert_fields, convert_variants};
use crate::filesystem::Location;
use crate::{FileSystem, Metadata, Result};

impl FileSystem {
    /// Returns the changes between two states of a directory, in no particular order. Entries that `is_shown` rejects count
    /// as missing; it has to reject what lies below them, too. All differences are held in memory meanwhile.
    pub async fn changes(
        &self,
        at: impl Into<Location>,
        states: [TreeState; 2],
        is_shown: impl Fn(&TreeEntry) -> bool,
    ) -> Result<Vec<Change>> {
        let is_shown = move |entry: &cairn_engine::TreeEntry| is_shown(&entry.convert());
        self.engine.changes(at.into().engine, states.map(Convert::convert), is_shown).await.convert()
    }

    /// Streams the differences between two states of a directory, in no particular order. Either may be the older one. Two
    /// snapshots cost by their differences; the present is listed whole.
    pub async fn differences<At: Into<Location>, Before: Into<TreeState>, After: Into<TreeState>>(
        &self,
        at: At,
        before: Before,
        after: After,
    ) -> Result<impl Stream<Item = Result<Difference>> + Send + Unpin + use<At, Before, After>> {
        let [before, after]: [cairn_engine::TreeState; 2] =
            [before.into(), after.into()].map(Convert::convert);
        let found = self.engine.differences(at.into().engine, before, after).await;
        found.map(|stream| stream.map(Convert::convert)).map_err(Convert::convert)
    }
}

/// A state of a directory tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeState {
    /// No tree: all that the other state has is a difference.
    Nothing,
    /// The directory's snapshot with this number.
    Snapshot(u64),
    /// The tree as it is while it is compared, which is not one moment.
    Present,
}

convert_variants!(cairn_engine::TreeState <=> TreeState { Nothing, Snapshot(number), Present });

/// What a name leads to in one state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeEntry {
    /// The path from the compared directory, without a leading slash; empty: that directory itself.
    pub path: Vec<u8>,
    /// The attributes of the inode.
    pub metadata: Metadata,
}

convert_fields!(cairn_engine::TreeEntry => TreeEntry { path, metadata });

impl Convert<cairn_engine::TreeEntry> for TreeEntry {
    fn convert(self) -> cairn_engine::TreeEntry {
        cairn_engine::TreeEntry { path: self.path, metadata: self.metadata.convert() }
    }
}

impl TreeEntry {
    /// Returns the path that its name would have in another directory.
    pub fn path_in(&self, directory: &[u8]) -> Vec<u8> {
        cairn_engine::TreeEntry::path_in(&self.convert(), directory)
    }
}

/// A name that only one state has, that leads to another inode, or whose inode has changed.
///
/// An inode keeps its number, so a rename is two differences with the same inode. A directory in which a name was created
/// or removed has changed itself. If one name of a file is a difference, all of its names in both trees are, even those
/// with equal entries: a copy needs them to keep hard links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The inode of the directory that has the name; 0 for the compared directory itself.
    pub directory: u64,
    /// The name; empty for the compared directory itself.
    pub name: Vec<u8>,
    /// The entry in the first state.
    pub before: Option<TreeEntry>,
    /// The entry in the second state.
    pub after: Option<TreeEntry>,
}

convert_fields!(cairn_engine::Difference => Difference { directory, name, before, after });

/// A change between two states of a tree. What lies in a directory that was created, deleted or renamed is no change of
/// its own, unless it was moved or modified itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A name that only the second state has, with the path that its directory has in the first.
    Created(TreeEntry, Vec<u8>),
    /// A name that only the first state has.
    Deleted(TreeEntry),
    /// An inode has lost the first name, and got the second.
    Renamed(TreeEntry, TreeEntry),
    /// The content or the attributes of an inode differ, or the names in a directory. There is one for each of its names.
    Modified(TreeEntry, TreeEntry),
}

convert_variants!(cairn_engine::Change => Change {
    Created(entry, path), Deleted(entry), Renamed(before, after), Modified(before, after)
});
