//! Tells whether a file is in the trash.

use std::collections::BTreeMap;

use cairn_proto::ROOT_INODE;
use cairn_proto::store::{Inode, Meta};

use crate::accounting::dir_usage;
use crate::levels::LEVEL_0_5;
use crate::records;
use crate::store::{StoreError, Table, View};

/// Answers for the files of one state.
pub(crate) struct Membership {
    /// Below feature level 13, files in the trash count like all others.
    is_known: bool,
    /// Whether each directory that was met is in `/.trash`.
    directories: BTreeMap<u64, bool>,
}

impl Membership {
    pub fn new(meta: &Meta) -> Membership {
        Membership {
            is_known: meta.feature_level >= LEVEL_0_5,
            directories: BTreeMap::from([(ROOT_INODE, false)]),
        }
    }

    /// Whether a file has no name outside of the trash, and is not just open.
    pub fn has(&mut self, view: &dyn View, id: u64, file: &Inode) -> Result<bool, StoreError> {
        if !self.is_known || file.parent == 0 {
            return Ok(self.is_known && file.retained.is_some());
        }

        let others =
            if file.nlink > 1 { records::seconds(view, Table::HardLinkParent, id)? } else { Vec::new() };
        for directory in [file.parent].into_iter().chain(others) {
            if !self.has_directory(view, directory)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn has_directory(&mut self, view: &dyn View, mut id: u64) -> Result<bool, StoreError> {
        let mut way = Vec::new();
        let is_inside = loop {
            if let Some(known) = self.directories.get(&id) {
                break *known;
            }
            let Some(tree) = records::tree(view, id)? else { break false };
            way.push(id);
            if tree.parent == ROOT_INODE {
                break tree.name == dir_usage::TRASH_DIR_NAME;
            }
            id = tree.parent;
        };

        self.directories.extend(way.into_iter().map(|id| (id, is_inside)));
        Ok(is_inside)
    }
}
