//! Existing directories that were delegated with their content.

use bytes::Bytes;
use cairn_proto::fs::{Attr, DirectoryEntry, FileKind};

use super::xattrs::Xattrs;
use super::{Directory, Lists, LocalNamespace, Node, OldNames, Place};

/// A directory with its content, as the namenode had them when it was delegated.
#[derive(Debug)]
pub(crate) struct ExistingDirectory {
    pub(crate) attr: Attr,
    pub(crate) lists: Lists,
    pub(crate) entries: Vec<DirectoryEntry>,
}

/// What holds for a whole delegated tree.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    /// The nearest directory with a quota.
    pub(crate) quota: Option<u64>,
    /// The tree is one directory without its entries.
    pub(crate) is_partial: bool,
}

impl LocalNamespace {
    /// Adds a tree with this place: its directories, each before those in it. Directories in it that are local
    /// already keep their content. Returns false, without a change, if one of those is being returned, or partial.
    pub(crate) fn add_existing(
        &mut self,
        place: Place,
        directories: Vec<ExistingDirectory>,
        terms: Terms,
        now: u64,
    ) -> bool {
        let children = directories.iter().flat_map(|directory| &directory.entries);
        let inodes = children.filter_map(|entry| entry.attr).map(|attr| attr.inode);
        let top = directories.first().map(|directory| directory.attr.inode);
        if inodes.chain(top).any(|inode| self.is_returning(inode) || self.is_partial(inode))
            || top.is_none_or(|top| self.is_directory(top))
        {
            return false;
        }
        let outer = place.0;
        self.roots.extend(top.map(|top| (place, top)));
        for ExistingDirectory { attr, lists, entries } in directories {
            let parent = attr.inode;
            let old_names = terms.is_partial.then(OldNames::default);
            let mut directory = Directory { last_used: now, old_names, ..Directory::default() };
            for DirectoryEntry { name, attr } in entries {
                let Some(attr) = attr else { continue };
                directory.entries.insert(name.clone(), attr.inode);
                self.roots.remove(&(parent, name));
                self.existing(attr, parent).parent = parent;
            }
            // Each directory but the first was added with its entry.
            self.existing(attr, outer).directory = Some(directory);
            self.set_inherited(parent, terms.quota, lists);
        }
        true
    }

    /// Returns the node of an existing inode, which is added unless it is local already.
    fn existing(&mut self, attr: Attr, parent: u64) -> &mut Node {
        self.nodes.entry(attr.inode).or_insert_with(|| {
            let entry = self.inodes.delegate(&attr);
            entry.lock().change(|attr| attr.delegated = attr.kind() == FileKind::Directory);
            // Only the namenode knows the extended attributes, and the target of a symbolic link.
            Node { xattrs: Some(Box::new(Xattrs::unknown())), ..Node::new(entry, parent, Bytes::new()) }
        })
    }
}
