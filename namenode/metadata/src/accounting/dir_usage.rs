//! The record that each directory has of its usage, its limits and its place in the tree.

use cairn_proto::ROOT_INODE;
use cairn_proto::fs::TreeUsage;
use cairn_proto::store::DirUsage;

use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Name of the trash in the root directory.
pub(crate) const TRASH_DIR_NAME: &[u8] = b".trash";

/// Returns the root's record in an empty namespace.
pub(crate) fn root() -> DirUsage {
    DirUsage { parent: ROOT_INODE, ..DirUsage::default() }
}

/// Returns the record of a directory, which must have one.
pub(crate) fn tree(view: &dyn View, id: u64) -> Result<DirUsage, StoreError> {
    records::tree(view, id)?.ok_or_else(|| StoreError::Damaged(format!("directory {id} is not counted")))
}

pub(crate) fn set_tree(batch: &mut Batch, id: u64, tree: &DirUsage) {
    batch.set_record(Table::DirUsage, &key::one(id), tree);
}

/// Returns a record as clients see it.
pub(crate) fn describe(view: &dyn View, id: u64, tree: &DirUsage) -> Result<TreeUsage, StoreError> {
    Ok(TreeUsage {
        inode: id,
        path: path_of(view, id)?.into(),
        names: tree.inodes,
        bytes: tree.bytes,
        max_names: tree.max_inodes,
        max_bytes: tree.max_bytes,
        overdraft: tree.overdraft,
    })
}

/// Returns the path of a directory, from the root.
pub(crate) fn path_of(view: &dyn View, id: u64) -> Result<Vec<u8>, StoreError> {
    let mut parts = Vec::new();
    let mut at = id;
    while at != ROOT_INODE {
        let tree = tree(view, at)?;
        parts.push(tree.name);
        at = tree.parent;
    }
    if parts.is_empty() {
        return Ok(b"/".to_vec());
    }
    Ok(parts.iter().rev().flat_map(|name| [&b"/"[..], name]).flatten().copied().collect())
}

/// Returns whether a path names the trash or an entry below it.
pub(crate) fn is_in_trash(path: &[u8]) -> bool {
    let below = path.strip_prefix(b"/").and_then(|path| path.strip_prefix(TRASH_DIR_NAME));
    below.is_some_and(|below| below.is_empty() || below.starts_with(b"/"))
}
