//! Tells whether a snapshot has an inode whose number a client may have invented.
//!
//! A [`SnapshotView`] shows a later state of the inodes that were not below the snapshot's directory. So the directory that
//! a record names counts only if the record is older than the snapshot, or that directory has a name for it.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cairn_proto::fs::FileKind;
use cairn_proto::store::{Dentry, Inode, Snapshot};
use cairn_proto::{ErrorCode, ROOT_INODE};

use crate::error::ApplyResult;
use crate::snapshot::view::SnapshotView;
use crate::store::{StoreError, Table, View};
use crate::{key, records, time};

/// Maximum number of names that are read for one inode, as the log may wait for it.
const MAX_EXAMINED: usize = 65_536;

/// Whether the inode was the snapshot's directory, or below it by way of directories that are `searchable`. False if that
/// takes too long to prove.
pub(crate) fn has(
    view: &dyn View,
    (seq, snapshot): (u64, &Snapshot),
    id: u64,
    searchable: &dyn Fn(&Inode) -> bool,
) -> ApplyResult<bool> {
    let since_ns = time::earliest_date_since(&records::meta(view)?.unwrap_or_default(), seq, snapshot);
    let mut search =
        Search { past: SnapshotView::new(view, seq), snapshot, since_ns, searchable, left: MAX_EXAMINED };
    let inode =
        search.inode(id)?.ok_or_else(|| ErrorCode::Stale.because(format!("inode {id} in snapshot {seq}")))?;
    if search.is_below(id)? {
        return Ok(true);
    }
    // The record of a file with several names has one of their directories. Below feature level 11, only the present knows the
    // others.
    if inode.kind() != FileKind::Directory && inode.nlink > 1 {
        let present = records::inode(view, id)?.map(|file| file.parent);
        let is_recorded =
            |directory| inode.ctime_ns < since_ns && inode.link_directories.contains(&directory);
        let linked = records::seconds(view, Table::HardLinkParent, id)?;
        for directory in inode.link_directories.iter().copied().chain(linked).chain(present) {
            if search.is_searchable(directory)?
                && search.is_below(directory)?
                && (is_recorded(directory) || search.has_name(directory, id)?)
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

struct Search<'a> {
    past: SnapshotView<'a>,
    snapshot: &'a Snapshot,
    /// A record with an earlier ctime is older than the snapshot.
    since_ns: i64,
    searchable: &'a dyn Fn(&Inode) -> bool,
    /// Number of names that may still be read.
    left: usize,
}

impl Search<'_> {
    fn inode(&self, id: u64) -> Result<Option<Inode>, StoreError> {
        if id < self.snapshot.next_inode { records::inode(&self.past, id) } else { Ok(None) }
    }

    fn is_searchable(&self, directory: u64) -> Result<bool, StoreError> {
        Ok(self.inode(directory)?.is_some_and(|inode| (self.searchable)(&inode)))
    }

    /// Whether the directories that the records name lead from an inode to the snapshot's.
    fn is_below(&mut self, id: u64) -> Result<bool, StoreError> {
        let (mut at, mut seen, mut doubtful) = (id, BTreeSet::new(), Vec::new());
        while at != self.snapshot.directory {
            // Records of different times may form a circle.
            let Some(inode) = self.inode(at)?.filter(|_| at != ROOT_INODE && seen.insert(at)) else {
                return Ok(false);
            };
            if !self.is_searchable(inode.parent)? {
                return Ok(false);
            }
            if inode.ctime_ns >= self.since_ns {
                doubtful.push((inode.parent, at));
            }
            at = inode.parent;
        }
        for (directory, child) in doubtful {
            if !self.has_name(directory, child)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn has_name(&mut self, directory: u64, id: u64) -> Result<bool, StoreError> {
        let mut found = Ok(false);
        self.past.scan(Table::Dentry, &key::one(directory), &key::after(directory), &mut |_, value| {
            self.left = self.left.saturating_sub(1);
            found = records::decode::<Dentry>(Table::Dentry, value).map(|dentry| dentry.inode == id);
            if matches!(found, Ok(false)) && self.left > 0 {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        found
    }
}
