//! `RemoveTree`: a client's removal of a name with all below it, step by step or at once.

use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, FileKind, RemovalMode, RemoveTree, TreeRemoved, Unlink, outcome};
use cairn_proto::store::Trash;
use cairn_proto::{Error, ErrorCode, path};

use crate::accounting::dir_usage;
use crate::error::{ApplyError, ApplyResult};
use crate::levels::LEVEL_0_2;
use crate::namespace::entry::remove_entry;
use crate::namespace::link;
use crate::namespace::permission::{WRITE, require_at, require_remove};
use crate::namespace::removal::{self, MAX_CHECKED, MAX_REMOVED, Rule, Step};
use crate::namespace::resolve::{EntryRef, existing, resolve_place};
use crate::records::InodeRef;
use crate::store::{Table, View};
use crate::txn::batch::Batch;
use crate::{key, trash};

pub(crate) fn remove_tree(
    batch: &mut Batch,
    cred: &Cred,
    request: &RemoveTree,
) -> ApplyResult<outcome::Result> {
    if batch.meta.feature_level < LEVEL_0_2 {
        return Err(ErrorCode::NotSupported.because("some namenodes are older: upgrade them first").into());
    }
    let mode =
        RemovalMode::try_from(request.mode).map_err(|_| ErrorCode::NotSupported.because("the mode"))?;
    let place = resolve_place(batch, cred, &request.at)?;
    let top = existing(batch, &place)?;
    if request.inode != 0 && request.inode != top.id {
        return Err(ErrorCode::NotFound.because(format!("{} was replaced", path::shown(&place.name))).into());
    }
    let is_directory = top.inode.kind() == FileKind::Directory;
    let mut done = TreeRemoved { inode: top.id, end: true, ..TreeRemoved::default() };
    let mut step = |rule, most| Step::take(batch, rule, top.id, &request.cursor, most).map(|step| step.done);
    match mode {
        RemovalMode::Step if is_directory => done = step(Rule::Remove(cred), MAX_REMOVED)?,
        RemovalMode::Check if is_directory => done = step(Rule::Check(cred), MAX_CHECKED)?,
        RemovalMode::Check => {}
        RemovalMode::Step => {
            link::unlink(
                batch,
                cred,
                &Unlink { at: request.at.clone(), skip_trash: true, remover: 0, is_journal: false },
            )?;
        }
        RemovalMode::AtOnce | RemovalMode::Checked | RemovalMode::Entry => {
            require_remove(cred, &place.parent.inode, &top.inode)?;
            if is_directory {
                delete_directory(batch, cred, mode, &place, &top)?;
            } else if is_blank(batch, &top)? || !keep(batch, cred, &place, &top)? {
                let (EntryRef { mut parent, name }, mut file) = (place, top);
                remove_entry(batch, &mut parent, &name, &mut file)?;
                link::drop_link(batch, file)?;
            }
        }
    }
    Ok(outcome::Result::TreeRemoved(done))
}

/// Takes a directory away with all that is in it, or leaves all of it.
fn delete_directory(
    batch: &mut Batch,
    cred: &Cred,
    mode: RemovalMode,
    place: &EntryRef,
    top: &InodeRef,
) -> ApplyResult<()> {
    if top.inode.entries == 0 {
        return removal::remove_directory(batch, top.id);
    }
    if mode == RemovalMode::Entry {
        return Err(ErrorCode::NotEmpty.because(path::shown(&place.name)).into());
    }
    // What a caller gets who has checked nothing: a move that the trash allows anyway, or a removal with its own rights.
    require_at(cred, &top.inode, WRITE, &place.name)?;
    let names = dir_usage::tree(batch, top.id)?.inodes;
    let too_large = || ErrorCode::TooLarge.because("the tree has to be checked in steps").into();
    if mode == RemovalMode::AtOnce {
        if names >= MAX_CHECKED as u64 {
            return Err(too_large());
        }
        if !is_complete(Step::take(batch, Rule::Check(cred), top.id, b"", MAX_CHECKED)?)? {
            return Err(too_large());
        }
    }
    if keep(batch, cred, place, top)? {
        return Ok(());
    }
    if names >= MAX_REMOVED as u64 {
        return trash::items::hide(batch, cred, place, top);
    }
    let step = Step::take(batch, Rule::Purge(Some(cred)), top.id, b"", MAX_REMOVED)?;
    if is_complete(step)? { Ok(()) } else { Err(too_large()) }
}

/// Returns whether a step has reached the end of its tree, or the error of an entry that it has reported.
fn is_complete(mut step: Step) -> ApplyResult<bool> {
    match step.done.kept.pop().and_then(|kept| kept.error) {
        Some(error) => Err(Error::from(error).into()),
        None => Ok(step.done.end),
    }
}

/// Whether a file has nothing for the trash to keep: no bytes, no extended attributes, and no writer, who may have bytes
/// that are not committed yet. Jobs delete such markers all day, and an item costs a directory and a purge.
fn is_blank(view: &dyn View, file: &InodeRef) -> ApplyResult<bool> {
    let mut is_blank = file.inode.kind() == FileKind::File && file.inode.size == 0;
    for table in [Table::Xattr, Table::Lock] {
        if is_blank {
            view.scan(table, &key::one(file.id), &key::after(file.id), &mut |_, _| {
                is_blank = false;
                ControlFlow::Break(())
            })?;
        }
    }
    Ok(is_blank)
}

/// Moves an entry into the trash, if that is on, does not have it already, and has room.
fn keep(batch: &mut Batch, cred: &Cred, place: &EntryRef, entry: &InodeRef) -> ApplyResult<bool> {
    if batch.meta.trash_keep_ns == 0 || dir_usage::is_in_trash(&trash::items::path_of(batch, place)?) {
        return Ok(false);
    }
    let point = batch.savepoint();
    match trash::items::add_item(batch, cred, place, entry, Trash { expendable: true, ..Trash::default() }) {
        // A program has no way to skip the trash, and has to be able to make room.
        Err(ApplyError::Refused(error)) if error.code == ErrorCode::QuotaExceeded => {
            batch.roll_back(point);
            Ok(false)
        }
        added => added.map(|_| true),
    }
}
