//! The comparison of two states of a directory tree.
//!
//! A tree is a set of names, each identified by the inode of its directory and the name itself. So the content of a
//! directory that was moved has not changed. Between two snapshots, the leader tells which names may differ, and only
//! those are listed ([`tree`]). A directory that only one state has is listed whole, page by page.

mod changes;
mod differences;
mod tree;

use std::collections::{BTreeSet, VecDeque};

use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::{ErrorCode, Result};
use futures::future::BoxFuture;
use futures::future::{try_join, try_join_all};

pub use self::changes::Change;
use self::tree::{Hints, Names, Place, Tree};
use crate::Cluster;
use crate::types::metadata::{Metadata, User};

/// Maximum number of differences in one page.
const PAGE: usize = MAX_LIST_PAGE as usize;
/// Number of directories that are listed at a time.
const LISTINGS_IN_FLIGHT: usize = 16;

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

/// What a name leads to in one state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeEntry {
    /// The path from the compared directory, without a leading slash; empty: that directory itself.
    pub path: Vec<u8>,
    /// The attributes of the inode.
    pub metadata: Metadata,
}

impl TreeEntry {
    /// Returns the path that its name would have in another directory.
    pub fn path_in(&self, directory: &[u8]) -> Vec<u8> {
        let name = self.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        if directory.is_empty() { name.to_vec() } else { [directory, name].join(&b'/') }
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

impl Difference {
    fn entries(&self) -> impl Iterator<Item = &TreeEntry> {
        self.before.iter().chain(&self.after)
    }

    fn is_equal(&self) -> bool {
        let identity = |entry: &TreeEntry| (entry.metadata.inode, entry.metadata.version);
        self.before.as_ref().map(identity) == self.after.as_ref().map(identity)
    }

    /// Lists the files in it that have several names.
    fn linked(&self) -> impl Iterator<Item = u64> {
        let metadata = self.entries().map(|entry| &entry.metadata);
        metadata.filter(|metadata| !metadata.is_dir() && metadata.nlink > 1).map(|metadata| metadata.inode)
    }
}

/// A comparison in progress; see [`Cluster::compare`].
pub struct Comparison {
    trees: [Tree; 2],
    stage: Stage,
    /// `None`: both trees are listed whole.
    hints: Option<Hints>,
    /// The directories that both states have, as far as they were met.
    common: BTreeSet<u64>,
    /// Directories that only one state has and that are still to be listed, with the index of that state.
    one_sided: Vec<(usize, Place)>,
    /// Files with several names, one of which is a difference; and those of them that no hint has led to.
    linked: BTreeSet<u64>,
    unhinted: BTreeSet<u64>,
    /// Equal names of files with several names.
    equal_links: Vec<Difference>,
    ready: VecDeque<Difference>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Start,
    OneSided,
    End,
}

impl Cluster {
    /// Compares two states of the directory with this inode number. Either may be the older one.
    ///
    /// Two snapshots cost by their differences, plus one pass of the leader over the names of each directory on the way to
    /// one. The present is listed whole, since only a listing makes mounts send the changes that they delay; so are
    /// snapshots of a directory above, which must have had this one.
    /// `user` has to be allowed to list all that is listed.
    pub fn compare(&self, user: &User, directory: u64, before: TreeState, after: TreeState) -> Comparison {
        Comparison {
            trees: [before, after].map(|state| Tree {
                cluster: self.clone(),
                cred: user.cred(),
                directory,
                state,
            }),
            stage: Stage::Start,
            hints: None,
            common: BTreeSet::new(),
            one_sided: Vec::new(),
            linked: BTreeSet::new(),
            unhinted: BTreeSet::new(),
            equal_links: Vec::new(),
            ready: VecDeque::new(),
        }
    }
}

impl Comparison {
    /// Returns the next differences, in no particular order, or `None` after the last one. After an error or a cancelled
    /// call, the comparison has to be started again.
    pub fn next_page(&mut self) -> BoxFuture<'_, Result<Option<Vec<Difference>>>> {
        Box::pin(async move {
            while self.ready.is_empty() {
                match self.stage {
                    Stage::Start => self.start().await?,
                    Stage::OneSided if !self.one_sided.is_empty() => self.list_one_sided().await?,
                    Stage::OneSided => self.finish().await?,
                    Stage::End => return Ok(None),
                }
            }
            Ok(Some(self.ready.drain(..self.ready.len().min(PAGE)).collect()))
        })
    }

    async fn start(&mut self) -> Result<()> {
        let [before, after] = &self.trees;
        self.hints = match (before.state, after.state) {
            (TreeState::Nothing, _) | (_, TreeState::Nothing) => Some(Hints::new()),
            (TreeState::Snapshot(_), TreeState::Snapshot(_)) => {
                let mut hints = Hints::new();
                match before.add_hints(after, &[], &mut hints).await {
                    // They are snapshots of a directory above. If one is gone, its listing fails.
                    Err(error) if error.code == ErrorCode::NotFound => None,
                    added => added.map(|()| Some(hints))?,
                }
            }
            _ => None,
        };
        let names = self.walk().await?;
        let [first, second] = names.each_ref().map(|names| {
            let directories = names.values().filter(|entry| entry.metadata.is_dir());
            directories.map(|entry| entry.metadata.inode).collect::<BTreeSet<u64>>()
        });
        self.common = &first & &second;
        for difference in joined(names) {
            let is_listed_later = difference.directory != 0 && !self.common.contains(&difference.directory);
            match difference.is_equal() {
                true if difference.linked().next().is_some() => self.equal_links.push(difference),
                true => {}
                false if self.hints.is_some() && is_listed_later => {}
                false => self.add(difference),
            }
        }
        self.stage = Stage::OneSided;
        Ok(())
    }

    async fn walk(&self) -> Result<[Names; 2]> {
        let Some(hints) = &self.hints else { return self.walk_side_by_side().await };
        let [before, after] = self.trees.each_ref().map(|tree| tree.walk(hints));
        try_join(before, after).await.map(Into::into)
    }

    /// Lists both trees whole. Forgets at once what is equal, so that a large tree with few changes needs little memory.
    async fn walk_side_by_side(&self) -> Result<[Names; 2]> {
        let [before, after] = &self.trees;
        let mut found = vec![<[Names; 2]>::from(try_join(before.top(), after.top()).await?)];
        let (mut names, mut pairs) = ([Names::new(), Names::new()], Vec::new());
        while !found.is_empty() {
            for difference in found.into_iter().flat_map(joined) {
                let entries = [&difference.before, &difference.after];
                let pair = entries
                    .map(|entry| entry.as_ref().filter(|entry| entry.metadata.is_dir()).map(Place::of));
                pairs.extend(pair.iter().any(Option::is_some).then_some(pair));
                if !difference.is_equal() || difference.linked().next().is_some() {
                    for (names, entry) in names.iter_mut().zip([difference.before, difference.after]) {
                        names.extend(
                            entry.map(|entry| ((difference.directory, difference.name.clone()), entry)),
                        );
                    }
                }
            }
            let listed = pairs.split_off(pairs.len().saturating_sub(LISTINGS_IN_FLIGHT));
            let listings: Vec<_> =
                listed.into_iter().map(|[old, new]| try_join(before.list(old), after.list(new))).collect();
            found = try_join_all(listings).await?.into_iter().map(Into::into).collect();
        }
        Ok(names)
    }

    /// Returns a difference with the next page, and notes what follows from it.
    fn add(&mut self, difference: Difference) {
        self.linked.extend(difference.linked());
        for (side, entry) in [&difference.before, &difference.after].into_iter().enumerate() {
            let Some(entry) = entry.as_ref().filter(|entry| entry.metadata.is_dir()) else { continue };
            if self.hints.is_some() && !self.common.contains(&entry.metadata.inode) {
                self.one_sided.push((side, Place::of(entry)));
            }
        }
        self.ready.push_back(difference);
    }

    /// Lists one page of each of some directories that only one state has.
    async fn list_one_sided(&mut self) -> Result<()> {
        let places = self.one_sided.split_off(self.one_sided.len().saturating_sub(LISTINGS_IN_FLIGHT));
        let pages: Vec<_> = places.iter().map(|(side, place)| self.trees[*side].page(place, None)).collect();
        let pages = try_join_all(pages).await?;
        for ((side, place), (entries, rest)) in places.into_iter().zip(pages) {
            self.one_sided.extend(rest.map(|rest| (side, rest)));
            for (name, entry) in entries {
                let (before, after) = if side == 0 { (Some(entry), None) } else { (None, Some(entry)) };
                let difference = Difference { directory: place.directory, name, before, after };
                self.unhinted.extend(difference.linked());
                self.add(difference);
            }
        }
        Ok(())
    }

    /// Adds the equal names of the files that are differences under another name.
    async fn finish(&mut self) -> Result<()> {
        // A directory that enters or leaves the tree does not change the files in it, so nothing was kept of them.
        if !self.common.is_empty() && !self.unhinted.is_empty() {
            let (inodes, hints) =
                (Vec::from_iter(self.unhinted.iter().copied()), self.hints.get_or_insert_default());
            for inodes in inodes.chunks(PAGE) {
                self.trees[0].add_hints(&self.trees[1], inodes, hints).await?;
            }
            self.equal_links = joined(self.walk().await?).filter(Difference::is_equal).collect();
        }
        let is_wanted = |equal: &Difference| equal.linked().any(|inode| self.linked.contains(&inode));
        self.ready.extend(self.equal_links.drain(..).filter(is_wanted));
        self.stage = Stage::End;
        Ok(())
    }
}

/// Lists all names of both states, the equal ones too.
fn joined([before, mut after]: [Names; 2]) -> impl Iterator<Item = Difference> {
    let mut all = Vec::with_capacity(before.len());
    for (key, entry) in before {
        let after = after.remove(&key);
        all.push(Difference { directory: key.0, name: key.1, before: Some(entry), after });
    }
    let new = |((directory, name), entry)| Difference { directory, name, before: None, after: Some(entry) };
    all.into_iter().chain(after.into_iter().map(new))
}
