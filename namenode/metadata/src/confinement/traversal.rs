//! Tells whether a path leads a user to an inode that it names by number. Numbers can be guessed, so without this check a
//! private directory would not protect the files below it.

use cairn_proto::ROOT_INODE;
use cairn_proto::fs::{Cred, FileKind};
use cairn_proto::snapshot::parts;
use cairn_proto::store::Inode;

use crate::error::ApplyResult;
use crate::levels::LEVEL_0_3;
use crate::namespace::permission::{SEARCH, permits};
use crate::snapshot::view::SnapshotView;
use crate::snapshot::{membership, slots};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Whether the user may use this number. One that names nothing is left to the request, which has its own error for that.
pub(super) fn reaches(view: &dyn View, user: &Cred, known: u64) -> ApplyResult<bool> {
    match parts(known) {
        None => Ok(reaches_present(view, user, known)?),
        Some((0, directory)) => Ok(enters(view, user, directory)?),
        Some((slot, id)) => {
            let seq = slots::seq_of(view, slot)?;
            let Some(snapshot) = records::snapshot(view, seq)?.filter(|it| !it.deleting) else {
                return Ok(true);
            };
            if !enters(view, user, snapshot.directory)? {
                return Ok(false);
            }
            let past = SnapshotView::new(view, seq);
            if let Some(file) = records::inode(&past, id)?
                && file.kind() != FileKind::Directory
            {
                // Of its other names, such a record tells nothing.
                let has_unknown_names = file.nlink > 1 && file.link_directories.is_empty();
                if file.uid == user.uid
                    || (has_unknown_names
                        && enters(view, user, file.parent)?
                        && enters(&past, user, file.parent)?)
                {
                    return Ok(true);
                }
            }
            membership::has(view, (seq, &snapshot), id, &|directory| may_search(user, directory))
        }
    }
}

pub(super) fn reaches_present(view: &dyn View, user: &Cred, id: u64) -> Result<bool, StoreError> {
    let Some(inode) = records::inode(view, id)?.filter(|_| id != ROOT_INODE) else { return Ok(true) };
    if inode.kind() == FileKind::Directory {
        return Ok(is_delegated_to_caller(view, &inode) || enters(view, user, inode.parent)?);
    }
    // The owner may have the file open, with acknowledged writes. A recorded open has passed this check.
    let session = view.caller_session().filter(|session| *session != 0);
    let open = || session.map_or(Ok(None), |session| view.get(Table::SessionInode, &key::two(session, id)));
    if inode.uid == user.uid || open()?.is_some() {
        return Ok(true);
    }
    if inode.nlink == 0 {
        return Ok(inode.former_private_directories.iter().all(|directory| may_search(user, directory)));
    }
    if enters(view, user, inode.parent)? {
        return Ok(true);
    }
    for directory in records::seconds(view, Table::HardLinkParent, id)? {
        if enters(view, user, directory)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the user may search a directory and all above it.
fn enters(view: &dyn View, user: &Cred, mut id: u64) -> Result<bool, StoreError> {
    while let Some(directory) = records::inode(view, id)?.filter(|directory| may_search(user, directory)) {
        if id == ROOT_INODE || is_delegated_to_caller(view, &directory) {
            return Ok(true);
        }
        id = directory.parent;
    }
    Ok(false)
}

/// Its client acknowledges operations there, and is not told of a change further up.
fn is_delegated_to_caller(view: &dyn View, directory: &Inode) -> bool {
    directory.delegated_to != 0 && view.caller_session() == Some(directory.delegated_to)
}

/// The owner could change the mode, and may have a working directory below.
fn may_search(user: &Cred, directory: &Inode) -> bool {
    directory.uid == user.uid || permits(user, directory, SEARCH)
}

/// Records the directories that have protected a file which loses its last name in directory `id`.
pub(super) fn note_last_name(batch: &Batch, mut id: u64, file: &mut Inode) -> Result<(), StoreError> {
    if batch.meta.feature_level < LEVEL_0_3 {
        return Ok(());
    }
    loop {
        let Inode { uid, gid, mode, access_acl, parent, .. } = records::inode(batch, id)?.unwrap_or_default();
        let is_private = mode & 0o011 != 0o011 || !access_acl.is_empty();
        let rights = Inode { uid, gid, mode, access_acl, ..Inode::default() };
        if is_private && !file.former_private_directories.contains(&rights) {
            file.former_private_directories.push(rights);
        }
        if id == ROOT_INODE || parent == 0 {
            return Ok(());
        }
        id = parent;
    }
}
