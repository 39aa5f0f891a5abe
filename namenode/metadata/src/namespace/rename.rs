//! Renaming: atomic, replacing, refusing to replace, or exchanging.

use cairn_proto::fs::{Cred, FileKind, Rename, RenameMode, outcome};
use cairn_proto::{ErrorCode, ROOT_INODE, path};

use crate::data::tail;
use crate::error::{ApplyResult, NOTHING};
use crate::namespace::entry::{add_entry, remove_entry};
use crate::namespace::inode::child;
use crate::namespace::permission::{WRITE, require_add, require_at, require_remove};
use crate::namespace::resolve::{EntryRef, existing, resolve_place};
use crate::namespace::{link, xattr};
use crate::records::InodeRef;
use crate::trash;
use crate::txn::batch::Batch;

pub(crate) fn rename(batch: &mut Batch, cred: &Cred, request: &Rename) -> ApplyResult<outcome::Result> {
    let from = resolve_place(batch, cred, &request.from)?;
    let to = resolve_place(batch, cred, &request.to)?;
    let mut moved = existing(batch, &from)?;
    let target = child(batch, to.parent.id, &to.name)?;
    require_remove(cred, &from.parent.inode, &moved.inode)?;
    require_add(cred, &to.parent.inode)?;
    refuse_loop(batch, &moved, to.parent.id)?;
    require_reparent(cred, &moved, &from, &to)?;
    // Whoever has a delegation relies on the sizes that it knows.
    if from.parent.inode.delegated_to != 0 || to.parent.inode.delegated_to != 0 {
        target.iter().chain([&moved]).try_for_each(|file| tail::check(batch, &file.inode))?;
    }
    match (request.mode(), target) {
        (RenameMode::Exchange, None) => Err(ErrorCode::NotFound.because(path::shown(&to.name)).into()),
        (RenameMode::Exchange, Some(target)) => exchange(batch, cred, (from, moved), (to, target)),
        (RenameMode::NoReplace, Some(_)) => Err(ErrorCode::Exists.because(path::shown(&to.name)).into()),
        (_, Some(target)) if target.id == moved.id => Ok(NOTHING),
        (_, Some(target)) => {
            require_remove(cred, &to.parent.inode, &target.inode)?;
            refuse_mismatch(&moved, &target, &to)?;
            trash::names::inherit_age(batch, &mut moved, &target.inode);
            replace(batch, &to, target)?;
            shift(batch, from, to, moved)
        }
        (_, None) => shift(batch, from, to, moved),
    }
}

/// Refuses to move a directory into itself or below.
pub(crate) fn refuse_loop(batch: &Batch, moved: &InodeRef, into: u64) -> ApplyResult<()> {
    if moved.inode.kind() != FileKind::Directory {
        return Ok(());
    }
    let mut at = into;
    while at != ROOT_INODE {
        if at == moved.id {
            return Err(ErrorCode::Invalid.because("a directory cannot move into itself").into());
        }
        at = batch.inode(at)?.parent;
    }
    Ok(())
}

/// Moving a directory to another parent rewrites its `..`, which needs write permission on it.
fn require_reparent(cred: &Cred, moved: &InodeRef, from: &EntryRef, to: &EntryRef) -> ApplyResult<()> {
    if moved.inode.kind() == FileKind::Directory && from.parent.id != to.parent.id {
        require_at(cred, &moved.inode, WRITE, &from.name)?;
    }
    Ok(())
}

fn refuse_mismatch(moved: &InodeRef, target: &InodeRef, to: &EntryRef) -> ApplyResult<()> {
    let shown = path::shown(&to.name);
    let directory = FileKind::Directory;
    match (moved.inode.kind() == directory, target.inode.kind() == directory) {
        (true, false) => Err(ErrorCode::NotDirectory.because(shown).into()),
        (false, true) => Err(ErrorCode::IsDirectory.because(shown).into()),
        (true, true) if target.inode.entries != 0 => Err(ErrorCode::NotEmpty.because(shown).into()),
        _ => Ok(()),
    }
}

fn replace(batch: &mut Batch, to: &EntryRef, mut target: InodeRef) -> ApplyResult<()> {
    let mut parent = InodeRef { id: to.parent.id, inode: batch.inode(to.parent.id)? };
    remove_entry(batch, &mut parent, &to.name, &mut target)?;
    if target.inode.kind() == FileKind::Directory {
        link::delete_directory(batch, target)
    } else {
        link::drop_link(batch, target)
    }
}

pub(crate) fn shift(
    batch: &mut Batch,
    from: EntryRef,
    to: EntryRef,
    moved: InodeRef,
) -> ApplyResult<outcome::Result> {
    detach(batch, &from, &moved)?;
    attach(batch, &to, moved)?;
    Ok(NOTHING)
}

fn exchange(
    batch: &mut Batch,
    cred: &Cred,
    (from, moved): (EntryRef, InodeRef),
    (to, target): (EntryRef, InodeRef),
) -> ApplyResult<outcome::Result> {
    require_remove(cred, &to.parent.inode, &target.inode)?;
    require_add(cred, &from.parent.inode)?;
    refuse_loop(batch, &target, from.parent.id)?;
    require_reparent(cred, &target, &to, &from)?;
    if moved.id == target.id {
        return Ok(NOTHING);
    }
    detach(batch, &from, &moved)?;
    detach(batch, &to, &target)?;
    attach(batch, &to, moved)?;
    attach(batch, &from, target)?;
    Ok(NOTHING)
}

// Both entries may be in one directory, so each step reads the directory again.

fn detach(batch: &mut Batch, place: &EntryRef, child: &InodeRef) -> ApplyResult<()> {
    let mut child = InodeRef { id: child.id, inode: batch.inode(child.id)? };
    let mut parent = InodeRef { id: place.parent.id, inode: batch.inode(place.parent.id)? };
    remove_entry(batch, &mut parent, &place.name, &mut child)?;
    batch.set_inode(child.id, &child.inode);
    Ok(())
}

fn attach(batch: &mut Batch, place: &EntryRef, child: InodeRef) -> ApplyResult<()> {
    // The steps before may have changed the child, too: it is read again.
    let mut child = InodeRef { id: child.id, inode: batch.inode(child.id)? };
    batch.touch(&mut child.inode);
    if child.inode.kind() == FileKind::Directory {
        xattr::outdate_arrival_note(batch, child.id)?;
    }
    let mut parent = InodeRef { id: place.parent.id, inode: batch.inode(place.parent.id)? };
    add_entry(batch, &mut parent, &place.name, &mut child)?;
    batch.set_inode(child.id, &child.inode);
    Ok(())
}
