//! Inodes of the current state, as far as the reading session may see them.

use cairn_proto::ErrorCode;
use cairn_proto::fs::FileKind;

use crate::error::ApplyResult;
use crate::records::{self, InodeRef};
use crate::sessions::delegation;
use crate::store::View;

/// Returns the inode with this number.
pub(crate) fn load(view: &dyn View, id: u64) -> ApplyResult<InodeRef> {
    let found = load_child(view, id)?;
    if found.inode.kind() != FileKind::Directory {
        delegation::check_file(view, id, &found.inode)?;
    }
    Ok(found)
}

/// Returns the inode with this number, which was found in a directory.
fn load_child(view: &dyn View, id: u64) -> ApplyResult<InodeRef> {
    let inode = records::inode(view, id)?.ok_or_else(|| ErrorCode::Stale.because(format!("inode {id}")))?;
    delegation::check(view, id, &inode)?;
    Ok(InodeRef { id, inode })
}

/// Returns the inode under a name, if there is one.
pub(crate) fn child(view: &dyn View, parent: u64, name: &[u8]) -> ApplyResult<Option<InodeRef>> {
    match records::dentry(view, parent, name)? {
        Some(dentry) => Ok(Some(load_child(view, dentry.inode)?)),
        None => Ok(None),
    }
}
