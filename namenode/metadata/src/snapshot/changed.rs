//! Tells where two snapshots of a directory may differ, from the records that are kept for snapshots.
//!
//! A record that differs between two snapshots was kept for one from the older on, and before the newer. Kept records
//! have neither paths nor a mark of the tree that they belong to. So the answer is a hint, made of numbers only: inodes,
//! each with a directory that may have a name of it, and the directories above. The client follows the hints from the
//! top by listings, which show what the snapshots really have, and check its permissions. A superfluous hint does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::fs::{ChangedList, Cred, DirectoryInodes, FileKind, ListChanged, answer};
use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::store::Dentry;
use cairn_proto::{ErrorCode, ROOT_INODE};

use crate::error::ApplyResult;
use crate::namespace::permission::{READ, SEARCH, require};
use crate::namespace::resolve::resolve_with_mirror;
use crate::snapshot::view::SnapshotView;
use crate::snapshot::{copy_on_write, history_index};
use crate::store::{StoreError, Table, View};
use crate::{key, records};

/// Number of kept records after which a page ends: of those that it follows, and of those that it examines. A page ends
/// between two inodes, so that its end reveals no name. A directory that exceeds a limit by itself is listed whole.
const MAX_FOLLOWED: usize = if cfg!(test) { 8 } else { 1024 };
const MAX_EXAMINED: usize = 65_536;
/// First byte of a position in the index. One in the table of kept records begins with the number of a table.
const IN_INDEX: u8 = 0xff;

/// What a kept record says.
enum Kept {
    /// The inode has changed between the snapshots.
    Inode(u64),
    /// This name in a directory has changed between the snapshots.
    Name(u64, Vec<u8>),
    /// This name in a directory was kept for this snapshot, after those two. No other record has the former names of a file.
    FormerName(u64, Vec<u8>, u64),
    /// Too many names of the directory have changed.
    Directory(u64),
}

/// Returns a page of hints.
pub(crate) fn list(view: &dyn View, cred: &Cred, request: &ListChanged) -> ApplyResult<answer::Result> {
    let top = resolve_with_mirror(view, cred, &request.at)?;
    require(cred, &top.inode, READ | SEARCH, "no read permission in the directory")?;
    if request.inodes.len() > MAX_LIST_PAGE as usize {
        return Err(ErrorCode::TooLarge.because(format!("{} inodes", request.inodes.len())).into());
    }
    let seqs = [request.from.min(request.to), request.from.max(request.to)];
    for seq in seqs {
        if records::snapshot(view, seq)?.is_none_or(|found| found.deleting || found.directory != top.id) {
            return Err(ErrorCode::NotFound.because(format!("snapshot {seq} of the directory")).into());
        }
    }
    let (kept, next) = match request.inodes.is_empty() {
        true => read_kept(view, seqs, &request.after)?,
        false => (request.inodes.iter().copied().map(Kept::Inode).collect(), Vec::new()),
    };
    let mut hints = Hints {
        present: view,
        snapshots: seqs.map(|seq| SnapshotView::new(view, seq)),
        top: top.id,
        is_below: Default::default(),
        directories: BTreeMap::new(),
    };
    kept.into_iter().try_for_each(|kept| hints.follow(kept))?;
    let directories = hints.directories.into_iter().map(|(directory, inodes)| DirectoryInodes {
        directory,
        all: inodes.is_none(),
        inodes: inodes.into_iter().flatten().collect(),
    });
    Ok(answer::Result::Changed(ChangedList { directories: directories.collect(), next: next.into() }))
}

/// Returns a page of the kept inodes and names, and where the next one begins. A change of extents or extended
/// attributes changes the inode, too.
fn read_kept(view: &dyn View, seqs: [u64; 2], after: &[u8]) -> Result<(Vec<Kept>, Vec<u8>), StoreError> {
    let mut page = Page { seqs, found: Vec::new(), examined: 0 };
    let next = match after {
        [IN_INDEX, at @ ..] => {
            page.read_indexed(view, key::number(at, 0), at.get(8..).unwrap_or_default())?
        }
        [] if records::meta(view)?.is_some_and(|meta| meta.history_indexed) => {
            page.read_indexed(view, None, &[])?
        }
        _ => page.read(view, None, after)?,
    };
    Ok((page.found, next.unwrap_or_default()))
}

/// The kept records of a page, as far as they are read.
struct Page {
    seqs: [u64; 2],
    found: Vec<Kept>,
    examined: usize,
}

impl Page {
    /// Reads the records of the snapshots from the older one on. Each of the two parts begins with its newest snapshot, since
    /// a purge passes records to older ones. Former names come last: they have to include those lost during the first part.
    fn read_indexed(
        &mut self,
        view: &dyn View,
        reached: Option<u64>,
        after: &[u8],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let [from, to] = self.seqs;
        let first = reached.unwrap_or(to - 1);
        let newest_later = if first < to { key::SEQ_END } else { first };
        for (mut most, least) in [(if first < to { first } else { 0 }, from), (newest_later, to)] {
            while let Some(seq) = newest_up_to(view, most)?.filter(|seq| *seq >= least) {
                let table = [if seq < to { Table::Inode } else { Table::Dentry } as u8];
                let start = if reached == Some(seq) { after } else { &table };
                if let Some(next) = self.read(view, Some(seq), start)? {
                    return Ok(Some([&[IN_INDEX][..], &key::one(seq), &next].concat()));
                }
                most = seq - 1;
            }
        }
        Ok(None)
    }

    /// Reads the records of one snapshot from the index, or those of all. If the page is full, returns where to go on.
    fn read(
        &mut self,
        view: &dyn View,
        of: Option<u64>,
        after: &[u8],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let Page { seqs: [from, to], found, examined } = self;
        let source = if of.is_some() { Table::SnapshotIndex } else { Table::SnapshotHistory };
        let prefix = of.map_or_else(Vec::new, |seq| key::one(seq).to_vec());
        let start = [&prefix, after.max(&[Table::Inode as u8])].concat();
        let end = [&prefix[..], &[Table::Dentry as u8 + 1]].concat();
        if start >= end {
            return Ok(None);
        }
        // The table and inode of the last record, and the two counts before its first one.
        let (mut next, mut current, mut before) = (None, None, (0, 0));
        view.scan(source, &start, &end, &mut |at, value| {
            let parts = match of {
                Some(seq) => history_index::parts(at).map(|(table, key)| (table as u8, key, seq)),
                None => key::parts_of_old(at),
            };
            let Some((table, key, seq)) = parts else { return ControlFlow::Continue(()) };
            let Some(owner) = key::number(key, 0) else { return ControlFlow::Continue(()) };
            let is_name = table == Table::Dentry as u8;
            if current != Some((table, owner)) {
                if found.len() >= MAX_FOLLOWED || *examined >= MAX_EXAMINED {
                    next = Some([&[table][..], &key::one(owner)].concat());
                    return ControlFlow::Break(());
                }
                (current, before) = (Some((table, owner)), (found.len(), *examined));
            } else if is_name
                && (found.len() - before.0 >= MAX_FOLLOWED || *examined - before.1 >= MAX_EXAMINED)
            {
                found.truncate(before.0);
                found.push(Kept::Directory(owner));
                next = Some([&[table][..], &key::one(owner + 1)].concat());
                return ControlFlow::Break(());
            }
            *examined += 1;
            match (is_name, seq < *to) {
                _ if seq < *from => {}
                (false, true) if found.len() == before.0 => found.push(Kept::Inode(owner)),
                (false, _) => {}
                (true, true) => found.push(Kept::Name(owner, key[8..].to_vec())),
                (true, false) if copy_on_write::record(value).is_none() => {}
                (true, false) => found.push(Kept::FormerName(owner, key[8..].to_vec(), seq)),
            }
            ControlFlow::Continue(())
        })?;
        Ok(next)
    }
}

/// Returns the newest snapshot that is not newer than `most`, also a removed one that is not purged yet.
fn newest_up_to(view: &dyn View, most: u64) -> Result<Option<u64>, StoreError> {
    let mut found = None;
    view.scan(Table::Snapshot, &key::descending(most), &[], &mut |at, _| {
        found = key::number(at, 0).map(|number| !number);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// The hints of one page.
struct Hints<'a> {
    present: &'a dyn View,
    snapshots: [SnapshotView<'a>; 2],
    top: u64,
    /// For each snapshot, the directories whose way up was followed, and whether it led to the top.
    is_below: [BTreeMap<u64, bool>; 2],
    /// `None`: all names of the directory.
    directories: BTreeMap<u64, Option<BTreeSet<u64>>>,
}

impl Hints<'_> {
    fn follow(&mut self, kept: Kept) -> Result<(), StoreError> {
        match kept {
            Kept::Inode(id) => {
                let mut directories =
                    BTreeSet::from_iter(records::seconds(self.present, Table::HardLinkParent, id)?);
                for view in [self.present, &self.snapshots[0], &self.snapshots[1]] {
                    directories.extend(records::inode(view, id)?.map(|inode| inode.parent));
                }
                directories.into_iter().try_for_each(|directory| self.add(directory, id))?;
            }
            Kept::Name(directory, name) => {
                for side in 0..2 {
                    if let Some(dentry) = records::dentry(&self.snapshots[side], directory, &name)? {
                        self.add(directory, dentry.inode)?;
                    }
                }
            }
            Kept::FormerName(directory, name, seq) => {
                let kept =
                    copy_on_write::first(self.present, Table::Dentry, &key::named(directory, &name), seq)?;
                let Some(dentry) = kept.as_deref().and_then(copy_on_write::record) else { return Ok(()) };
                let id = records::decode::<Dentry>(Table::Dentry, dentry)?.inode;
                let inode = records::inode(&self.snapshots[1], id)?;
                if inode.is_some_and(|inode| inode.kind() != FileKind::Directory && inode.nlink > 1) {
                    self.add(directory, id)?;
                }
            }
            Kept::Directory(directory) => {
                if self.add_ways_to(directory)? {
                    self.directories.insert(directory, None);
                }
            }
        }
        Ok(())
    }

    /// Adds an inode in a directory, unless the directory is in neither snapshot.
    fn add(&mut self, directory: u64, inode: u64) -> Result<(), StoreError> {
        if self.add_ways_to(directory)? {
            self.insert(directory, inode);
        }
        Ok(())
    }

    fn insert(&mut self, directory: u64, inode: u64) {
        if let Some(inodes) = self.directories.entry(directory).or_insert_with(|| Some(BTreeSet::new())) {
            inodes.insert(inode);
        }
    }

    /// Adds the directories from the top to this one, of both snapshots. Returns whether one of them has such a way.
    fn add_ways_to(&mut self, directory: u64) -> Result<bool, StoreError> {
        Ok(self.add_way_to(0, directory)? | self.add_way_to(1, directory)?)
    }

    fn add_way_to(&mut self, side: usize, directory: u64) -> Result<bool, StoreError> {
        let mut way = Vec::new();
        let mut at = directory;
        while at != self.top {
            match self.is_below[side].get(&at) {
                Some(true) => break,
                Some(false) => return Ok(false),
                // Marked at once: the records of directories outside of a snapshot can form a cycle.
                None => self.is_below[side].insert(at, false),
            };
            let Some(inode) = records::inode(&self.snapshots[side], at)?.filter(|_| at != ROOT_INODE) else {
                return Ok(false);
            };
            way.push((inode.parent, at));
            at = inode.parent;
        }
        for (parent, child) in way {
            self.is_below[side].insert(child, true);
            self.insert(parent, child);
        }
        Ok(true)
    }
}
