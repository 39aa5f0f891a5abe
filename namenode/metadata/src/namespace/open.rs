//! Files that sessions hold open: an unlinked file lives until the last session closes it.
//!
//! Most files are open without a record: the leader answers the query `OpenFile` and remembers the session. So
//! a file that loses its last name stays, open for session 0, until the leader knows that no session has it
//! open, and closes it.

use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{self, outcome};
use cairn_proto::limits::MAX_CLOSED_INODES;
use cairn_proto::snapshot::is_inside;

use crate::accounting::removed_files;
use crate::data::{backlog, extents, tail};
use crate::error::{ApplyResult, NOTHING};
use crate::levels::OPEN_BY_QUERY;
use crate::records::{self, InodeRef};
use crate::sessions::{delegation, lock};
use crate::snapshot::lookup;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{confinement, key, trash};

/// Number in place of a session for files that the leader keeps open.
pub(crate) const LEADER: u64 = 0;

pub(crate) fn open(batch: &mut Batch, session: u64, id: u64) -> ApplyResult<outcome::Result> {
    if is_inside(id) {
        // A file in a snapshot exists as long as the snapshot does.
        return Ok(outcome::Result::Attr(lookup::attr(&lookup::start(batch, id)?)));
    }
    let inode = batch.inode(id)?;
    delegation::check_file(batch, id, &inode)?;
    tail::check(batch, &inode)?;
    let count = opens(batch, id, session)? + 1;
    batch.set(Table::OpenInode, &key::two(id, session), count.to_be_bytes().to_vec());
    let rights = (confinement::guest_rights(batch, &inode) | rights_of_open(batch, id)?) as u8;
    batch.set(Table::SessionInode, &key::two(session, id), Vec::from_iter((rights != 0).then_some(rights)));
    Ok(outcome::Result::Attr(records::attr(id, &inode)))
}

/// Returns the permissions that the caller had when it opened another user's writable file. They last until it closes that.
pub(crate) fn rights_of_open(view: &dyn View, id: u64) -> Result<u32, StoreError> {
    let Some(session) = view.confinement().and(view.caller_session()) else { return Ok(0) };
    let value = view.get(Table::SessionInode, &key::two(session, id))?;
    Ok(value.and_then(|value| value.first().copied()).map_or(0, u32::from))
}

/// Gives these permissions to a successor, which opens the files again. They keep no file from being deleted.
pub(crate) fn pass_rights(batch: &mut Batch, from: u64, to: u64) -> ApplyResult<()> {
    for id in records::seconds(batch, Table::SessionInode, from)? {
        let rights = batch.get(Table::SessionInode, &key::two(from, id))?.map(|rights| rights.to_vec());
        if let Some(rights) = rights.filter(|rights| !rights.is_empty()) {
            batch.set(Table::SessionInode, &key::two(to, id), rights);
        }
    }
    Ok(())
}

/// Closes files. Closing one that is not open is no error: the session may have expired in between.
pub(crate) fn close(batch: &mut Batch, session: u64, ids: &[u64]) -> ApplyResult<outcome::Result> {
    if ids.len() > MAX_CLOSED_INODES {
        return Err(ErrorCode::TooLarge.because(format!("{} files to close", ids.len())).into());
    }
    for &id in ids {
        match opens(batch, id, session)? {
            0 => {}
            1 => release(batch, session, id)?,
            count => {
                batch.set(Table::OpenInode, &key::two(id, session), (count - 1).to_be_bytes().to_vec());
            }
        }
    }
    Ok(NOTHING)
}

/// Closes a file without names for a silent session, however often that has opened it.
pub(crate) fn close_removed(batch: &mut Batch, session: u64, id: u64) -> ApplyResult<()> {
    let is_removed = records::inode(batch, id)?.is_some_and(|inode| inode.nlink == 0);
    if is_removed && opens(batch, id, session)? > 0 { release(batch, session, id) } else { Ok(()) }
}

/// Deletes a file that has lost its last name, or keeps it if a session may have it open.
pub(crate) fn drop_last_link(batch: &mut Batch, file: InodeRef) -> ApplyResult<()> {
    if is_open(batch, file.id)? {
        // The leader charges it to its quota if it stays open.
        return if file.inode.former_quota == 0 { Ok(()) } else { leave_to_leader(batch, file) };
    }
    match &batch.client_assigned {
        Some(client_assigned) if client_assigned.has_private_files => destroy(batch, file),
        _ => leave_to_leader(batch, file),
    }
}

/// Keeps a file without names for the leader, which deletes it when no session has it open.
fn leave_to_leader(batch: &mut Batch, file: InodeRef) -> ApplyResult<()> {
    if file.inode.kind() != fs::FileKind::File || batch.meta.feature_level < OPEN_BY_QUERY {
        return destroy(batch, file);
    }
    batch.set(Table::OpenInode, &key::two(file.id, LEADER), 1u64.to_be_bytes().to_vec());
    batch.set(Table::SessionInode, &key::two(LEADER, file.id), Vec::new());
    Ok(())
}

/// Returns files without names that are open for the leader: at most `limit`, with numbers above `after`.
pub fn unlinked(view: &dyn View, after: u64, limit: usize) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::SessionInode, &key::two(LEADER, after + 1), &key::after(LEADER), &mut |at, _| {
        found.extend(key::number(at, 1));
        if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

pub(crate) fn close_all_of(batch: &mut Batch, session: u64) -> ApplyResult<()> {
    for id in records::seconds(batch, Table::SessionInode, session)? {
        release(batch, session, id)?;
    }
    Ok(())
}

/// Removes the records of a session's opens of a file.
pub(crate) fn forget(batch: &mut Batch, session: u64, id: u64) {
    batch.remove(Table::OpenInode, &key::two(id, session));
    batch.remove(Table::SessionInode, &key::two(session, id));
}

fn release(batch: &mut Batch, session: u64, id: u64) -> ApplyResult<()> {
    forget(batch, session, id);
    let Some(inode) = records::inode(batch, id)? else { return Ok(()) };
    if inode.nlink > 0 || is_open(batch, id)? {
        return Ok(());
    }
    match session {
        LEADER => destroy(batch, InodeRef { id, inode }),
        // Others may have it open by a query.
        _ => leave_to_leader(batch, InodeRef { id, inode }),
    }
}

fn opens(batch: &Batch, id: u64, session: u64) -> Result<u64, StoreError> {
    let count = batch.get(Table::OpenInode, &key::two(id, session))?;
    Ok(count.and_then(|bytes| key::number(&bytes, 0)).unwrap_or(0))
}

pub(crate) fn is_open(view: &dyn View, id: u64) -> Result<bool, StoreError> {
    let mut found = false;
    view.scan(Table::OpenInode, &key::one(id), &key::after(id), &mut |_, _| {
        found = true;
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Deletes a file: its bytes become garbage in their chunks, at once or with the steps of its backlog. One with removed
/// names is only hidden, until the last of these goes.
pub(crate) fn destroy(batch: &mut Batch, file: InodeRef) -> ApplyResult<()> {
    let InodeRef { id, mut inode } = file;
    removed_files::discharge(batch, &mut inode);
    lock::release_all_on(batch, id)?;
    if inode.removed_names > 0 {
        return trash::purge::names::retain(batch, id, inode);
    }

    if inode.kind() == fs::FileKind::File {
        extents::punch(batch, id, &mut inode, 0, u64::MAX)?;
    }
    remove_xattrs(batch, id)?;
    match &mut inode.backlog {
        None => batch.remove(Table::Inode, &key::one(id)),
        Some(left) => {
            left.deleted = true;
            backlog::store(batch, &mut InodeRef { id, inode });
        }
    }
    batch.meta.files -= 1;
    Ok(())
}

pub(crate) fn remove_xattrs(batch: &mut Batch, id: u64) -> ApplyResult<()> {
    let mut keys = Vec::new();
    batch.scan(Table::Xattr, &key::one(id), &key::after(id), &mut |at, _| {
        keys.push(at.to_vec());
        ControlFlow::Continue(())
    })?;
    for at in keys {
        batch.remove(Table::Xattr, &at);
    }
    Ok(())
}
