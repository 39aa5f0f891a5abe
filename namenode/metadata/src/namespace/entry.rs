//! Adds names to directories and removes them.

use cairn_proto::ErrorCode;
use cairn_proto::fs::FileKind;
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use cairn_proto::store::Dentry;

use crate::accounting::usage;
use crate::error::ApplyResult;
use crate::namespace::system_dirs;
use crate::records::InodeRef;
use crate::snapshot::{index, lock, mirror};
use crate::store::Table;
use crate::txn::batch::Batch;
use crate::{confinement, key};

/// Adds a name to a directory and marks the directory as changed. The caller stores the child afterwards.
pub(crate) fn add_entry(
    batch: &mut Batch,
    parent: &mut InodeRef,
    name: &[u8],
    child: &mut InodeRef,
) -> ApplyResult<()> {
    if name == SNAPSHOT_DIR_NAME {
        return Err(ErrorCode::Invalid.because(".snapshot is a reserved name").into());
    }
    system_dirs::check_addition(batch, parent.id)?;
    child.inode.mirror = mirror::of(batch, &parent.inode)?.map_or(0, |mirror| mirror.id);
    child.inode.former_directories.clear();
    child.inode.former_private_directories.clear();
    let dentry = Dentry { inode: child.id, kind: child.inode.kind };
    batch.set_record(Table::Dentry, &key::named(parent.id, name), &dentry);
    parent.inode.entries += 1;
    if child.inode.kind() == FileKind::Directory {
        parent.inode.nlink += 1;
    }
    changed(batch, parent);
    usage::add_child(batch, parent.id, name, child)
}

/// Removes a name from a directory and marks the directory as changed. The caller stores the child
/// afterwards, or deletes it.
pub(crate) fn remove_entry(
    batch: &mut Batch,
    parent: &mut InodeRef,
    name: &[u8],
    child: &mut InodeRef,
) -> ApplyResult<()> {
    if child.inode.kind() == FileKind::Directory {
        lock::refuse_to_move(batch, child.id, name)?;
    }
    if batch.meta.snapshots > 0 && child.inode.kind() == FileKind::Directory {
        mirror::refuse_to_move(batch, child)?;
        index::refuse_to_move(batch, child.id, name)?;
    }
    confinement::note_last_name(batch, parent.id, &mut child.inode)?;
    batch.remove(Table::Dentry, &key::named(parent.id, name));
    parent.inode.entries = parent.inode.entries.saturating_sub(1);
    if child.inode.kind() == FileKind::Directory {
        parent.inode.nlink = parent.inode.nlink.saturating_sub(1);
        // An item of the trash that is moved or removed by hand is no longer one.
        batch.remove(Table::Trash, &key::one(child.id));
    }
    changed(batch, parent);
    usage::remove_child(batch, parent.id, child)
}

fn changed(batch: &mut Batch, directory: &mut InodeRef) {
    directory.inode.mtime_ns = batch.stamp();
    batch.touch(&mut directory.inode);
    batch.set_inode(directory.id, &directory.inode);
}
