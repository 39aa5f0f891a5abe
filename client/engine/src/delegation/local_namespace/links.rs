//! Files with names in several directories.
//!
//! Other clients find the file in each of these directories, so all are returned together
//! ([`super::returning`]).

use std::collections::BTreeMap;

use cairn_proto::fs::Attr;
use cairn_proto::limits::MAX_LINKS;
use cairn_proto::{ErrorCode, Result, path};

use super::{LocalNamespace, Place};
use crate::metadata_cache::inode_table::Event;

/// Number of names of a file in each directory.
pub(super) type Names = BTreeMap<u64, u32>;

impl LocalNamespace {
    /// Returns whether a file may get a name in a directory: both have to be delegated.
    pub(crate) fn may_link(&self, inode: u64, directory: u64) -> bool {
        self.is_delegated_directory(directory)
            && self.delegated(inode).is_some_and(|node| !node.is_directory() && node.attr().nlink < MAX_LINKS)
    }

    /// Adds a name to a file.
    pub(crate) fn link(&mut self, inode: u64, place: &Place, now: i64) -> Result<Attr> {
        self.check_free(place)?;
        self.count_name(inode, place.0);
        let node = self.nodes.get_mut(&inode).ok_or(ErrorCode::Stale)?;
        node.change(now, |attr| attr.nlink += 1);
        let attr = node.attr();
        self.set_entry(place, Some(inode), now);
        Ok(attr)
    }

    /// Removes a name of anything but a directory, and the inode with its last name.
    pub(crate) fn unlink(&mut self, place @ (directory, name): &Place, now: i64) -> Result<u64> {
        let inode = self.child(*directory, name)?;
        if self.is_directory(inode) {
            return Err(ErrorCode::IsDirectory.because(path::shown(name)));
        }
        self.set_entry(place, None, now);
        self.remove_name(inode, *directory, now);
        Ok(inode)
    }

    /// Removes the name of an inode in a directory, or one of its names there.
    pub(super) fn remove_name(&mut self, inode: u64, directory: u64, now: i64) {
        let Some(node) = self.nodes.get_mut(&inode) else { return };
        node.change(now, |attr| attr.nlink = attr.nlink.saturating_sub(1));
        if node.is_directory() || node.attr().nlink == 0 {
            node.entry.lock().apply(Event::Unlink);
            self.drop_node(inode);
            return;
        }
        self.uncount_name(inode, directory);
    }

    /// Moves one of the names of a file. Their number stays the same.
    pub(super) fn move_name(&mut self, inode: u64, from: u64, to: u64) {
        self.count_name(inode, to);
        self.uncount_name(inode, from);
    }

    /// Records a new name of a file in a directory, before `nlink` counts it.
    fn count_name(&mut self, inode: u64, directory: u64) {
        let Some(node) = self.nodes.get(&inode) else { return };
        if let Some(names) = self.linked.get_mut(&inode) {
            *names.entry(directory).or_default() += 1;
        } else if node.parent != directory {
            self.linked.insert(inode, Names::from([(node.parent, node.attr().nlink), (directory, 1)]));
        }
    }

    /// Records that a file has lost a name in a directory, and has others.
    fn uncount_name(&mut self, inode: u64, directory: u64) {
        let Some(names) = self.linked.get_mut(&inode) else { return };
        if let Some(left) = names.get_mut(&directory) {
            *left -= 1;
            if *left == 0 {
                names.remove(&directory);
            }
        }
        let Some((&home, _)) = names.first_key_value() else { return };
        if names.len() == 1 {
            self.linked.remove(&inode);
        }
        if let Some(node) = self.nodes.get_mut(&inode) {
            node.parent = home;
        }
    }

    /// Lists the directories that have files in common with this one.
    pub(super) fn sharing_files(&self, directory: u64) -> Vec<u64> {
        let Some(entries) = self.entries(directory).ok().filter(|_| !self.linked.is_empty()) else {
            return Vec::new();
        };
        entries.values().filter_map(|child| self.linked.get(child)).flat_map(Names::keys).copied().collect()
    }
}
