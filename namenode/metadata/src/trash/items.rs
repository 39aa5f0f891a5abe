//! Items: a discarded entry is moved below `/.trash` in one step, and deleted for good when it expires.
//!
//! Each user has a private directory there, and each item its own directory in that, named by its number, so
//! that names never collide. [`Table::Trash`] records where the item was. An item that a user moves or
//! removes by hand, alone or with a directory above it, is no longer one. Users add nothing there by
//! hand (`namespace::system_dirs`).
//!
//! A large tree that is deleted for good is an item, too, until the leader has freed it; no listing shows it.

use std::ops::ControlFlow;

use cairn_proto::fs::{
    Cred, FileKind, ListTrash, Mkdir, MoveToTrash, NodeRef, RestoreFromTrash, TrashItem, TrashList, answer,
    outcome,
};
use cairn_proto::store::{Inode, Meta, Trash};
use cairn_proto::{ErrorCode, ROOT_INODE, path};

use super::{charge, purge};
use crate::accounting::dir_usage::TRASH_DIR_NAME;
use crate::accounting::{dir_usage, usage};
use crate::error::{ApplyError, ApplyResult};
use crate::levels::{FILE_DISCARDS, LEVEL_0_3, LEVEL_0_4, LEVEL_0_5};
use crate::namespace::create::{self, Creator};
use crate::namespace::inode::child;
use crate::namespace::permission::{WRITE, require_add, require_at, require_remove};
use crate::namespace::removal::{first_entry, remove_directory};
use crate::namespace::rename;
use crate::namespace::resolve::{EntryRef, existing, resolve_place};
use crate::owners::limits::OwnerLimits;
use crate::records::{self, InodeRef};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, snapshot, time};

/// Maximum number of taken numbers that are skipped for a new item, as the log waits for it.
const MAX_TAKEN: usize = 1024;
/// Maximum number of items examined for one page.
const PAGE: usize = 1024;

/// Returns the bytes of all files in `/.trash`, of every user.
pub fn bytes(view: &dyn View) -> Result<u64, StoreError> {
    let Some(top) = records::dentry(view, ROOT_INODE, TRASH_DIR_NAME)? else { return Ok(0) };
    Ok(records::tree(view, top.inode)?.map_or(0, |tree| tree.bytes))
}

/// Moves a name into the trash of the calling user.
pub(crate) fn discard(batch: &mut Batch, cred: &Cred, request: &MoveToTrash) -> ApplyResult<outcome::Result> {
    if batch.meta.trash_keep_ns == 0 {
        return Err(ErrorCode::NotSupported.because("the trash is off").into());
    }
    let from = resolve_place(batch, cred, &request.at)?;
    let moved = existing(batch, &from)?;
    require_remove(cred, &from.parent.inode, &moved.inode)?;
    if moved.inode.kind() == FileKind::Directory {
        if request.no_directory && batch.meta.feature_level >= FILE_DISCARDS {
            return Err(ErrorCode::IsDirectory.because(path::shown(&from.name)).into());
        }
        require_at(cred, &moved.inode, WRITE, &from.name)?;
    }
    if dir_usage::is_in_trash(&path_of(batch, &from)?) {
        return Err(ErrorCode::Invalid
            .because("it is in the trash already (--skip-trash removes it)")
            .into());
    }
    let (item, record) = add_item(batch, cred, &from, &moved, Trash::default())?;
    Ok(outcome::Result::Trash(shown(batch, item, &record)?))
}

/// Takes a tree out of sight, for the leader to free with the rights of `cred`.
pub(crate) fn hide(batch: &mut Batch, cred: &Cred, from: &EntryRef, moved: &InodeRef) -> ApplyResult<()> {
    // In root's part: the owner of an item could purge what it may not remove.
    let record = Trash { deleting: true, remover: Some(cred.clone()), ..Trash::default() };
    add_item(batch, &Cred::root(), from, moved, record).map(drop)
}

/// Moves an entry into the trash of `owner`. Returns its number, and `record` with what is known of it.
pub(crate) fn add_item(
    batch: &mut Batch,
    owner: &Cred,
    from: &EntryRef,
    moved: &InodeRef,
    record: Trash,
) -> ApplyResult<(u64, Trash)> {
    let path = path_of(batch, from)?.into();
    let user = Some(owner.clone()).filter(|user| user.uid != 0 && batch.meta.feature_level >= LEVEL_0_3);
    let record = Trash {
        path,
        uid: owner.uid,
        user,
        time_ns: batch.now,
        date_offset_ns: batch.meta.date_offset_ns,
        kind: moved.inode.kind,
        ..record
    };

    // The caller itself may add no names to the trash.
    let caller_uid = batch.caller_uid.take();
    let item = move_to_new_item(batch, owner, record.remover.as_ref().unwrap_or(owner), from, moved);
    batch.caller_uid = caller_uid;
    let item = item?;

    batch.set_record(Table::Trash, &key::one(item), &record);
    if record.remover.is_some() {
        usage::apply_deltas_unlimited(batch)?;
    } else {
        usage::apply_deltas(batch)?;
        charge::charge(batch, item, from.parent.id)?;
        purge::names::follow_item(batch, &record.path)?;
    }
    Ok((item, record))
}

/// Moves an entry into a new directory of `user` in the trash of `owner`, and returns that.
fn move_to_new_item(
    batch: &mut Batch,
    owner: &Cred,
    user: &Cred,
    from: &EntryRef,
    moved: &InodeRef,
) -> ApplyResult<u64> {
    let top = directory(batch, ROOT_INODE, TRASH_DIR_NAME, (0, 0), 0o755)?;
    let own = directory(batch, top, owner.uid.to_string().as_bytes(), (owner.uid, owner.gid), 0o700)?;
    let item = item_directory(batch, own, (user.uid, user.gid))?;
    let to = EntryRef { parent: InodeRef { id: item, inode: batch.inode(item)? }, name: from.name.clone() };
    create::refuse_existing(batch, &to)?;
    rename::refuse_loop(batch, moved, item)?;
    rename::shift(batch, from.clone(), to, moved.clone())?;
    Ok(item)
}

/// Returns the path of an entry, from the root.
pub(crate) fn path_of(view: &dyn View, entry: &EntryRef) -> Result<Vec<u8>, StoreError> {
    Ok(join(dir_usage::path_of(view, entry.parent.id)?, &entry.name))
}

fn join(mut directory: Vec<u8>, name: &[u8]) -> Vec<u8> {
    if !directory.ends_with(b"/") {
        directory.push(b'/');
    }
    directory.extend_from_slice(name);
    directory
}

/// Returns a directory of the trash, created if it is missing. An existing entry must be a directory of
/// `owner`.
fn directory(batch: &mut Batch, parent: u64, name: &[u8], owner: (u32, u32), mode: u32) -> ApplyResult<u64> {
    if let Some(found) = child(batch, parent, name)? {
        if found.inode.kind() != FileKind::Directory || found.inode.uid != owner.0 {
            return Err(occupied_error(batch, parent, name)?);
        }
        return Ok(found.id);
    }
    let place =
        EntryRef { parent: InodeRef { id: parent, inode: batch.inode(parent)? }, name: name.to_vec() };
    let creator = Creator { uid: owner.0, gid: owner.1, umask: 0, limits: OwnerLimits::Waived };
    let made = create::make(batch, &Cred::root(), place, create::directory(mode), &creator)?;
    Ok(made.inode)
}

/// Creates the directory of a new item. The user may have created entries beside it: a number that is taken
/// is skipped, and the entry is left alone.
fn item_directory(batch: &mut Batch, own: u64, owner: (u32, u32)) -> ApplyResult<u64> {
    for _ in 0..MAX_TAKEN {
        let name = batch.meta.next_inode.to_string();
        if child(batch, own, name.as_bytes())?.is_none() {
            return directory(batch, own, name.as_bytes(), owner, 0o700);
        }
        batch.meta.next_inode += 1;
    }
    Err(occupied_error(batch, own, batch.meta.next_inode.to_string().as_bytes())?)
}

fn occupied_error(view: &dyn View, parent: u64, name: &[u8]) -> Result<ApplyError, StoreError> {
    let shown = path::shown(&join(dir_usage::path_of(view, parent)?, name));
    Ok(ErrorCode::Exists.because(format!("{shown} is in the way of the trash")).into())
}

/// Moves an item back.
pub(crate) fn restore(
    batch: &mut Batch,
    cred: &Cred,
    request: &RestoreFromTrash,
) -> ApplyResult<outcome::Result> {
    let record = own(batch, cred, request.item)?;
    if record.deleting && !record.is_kept {
        return Err(ErrorCode::NotFound.because("a part of it is gone for good already").into());
    }
    let wanted = record.path.rsplit(|&byte| byte == b'/').next().unwrap_or_default();
    let entry = match records::dentry(batch, request.item, wanted)? {
        Some(_) => Some(wanted.to_vec()),
        None => first_entry(batch, request.item, b"")?.map(|(name, _)| name),
    };
    let name =
        entry.ok_or_else(|| ErrorCode::NotFound.because("another client restored it from the trash"))?;
    if request.to.is_none() && batch.meta.feature_level >= LEVEL_0_5 {
        refuse_symbolic_links(batch, &record.path)?;
    }
    let to = request.to.clone().unwrap_or(NodeRef { inode: ROOT_INODE, path: record.path.clone() });
    if request.parents {
        let above = to.path.iter().rposition(|&byte| byte == b'/').map_or(&b""[..], |end| &to.path[..end]);
        let at = Some(NodeRef { inode: to.inode, path: above.to_vec().into() });

        // The rights of the former parents are not known, and they may have hidden the entry.
        let (uid, gid, mode) = match child(batch, request.item, &name)? {
            _ if batch.meta.feature_level < LEVEL_0_4 => (cred.uid, cred.gid, 0o755),
            Some(entry) if cred.uid == 0 => (entry.inode.uid, entry.inode.gid, 0o700),
            _ => (cred.uid, cred.gid, 0o700),
        };
        let creator = Creator { uid, gid, umask: 0, limits: OwnerLimits::Waived };
        create::create_all(batch, cred, &Mkdir { at, mode, ..Mkdir::default() }, &creator)?;
    }
    let to = resolve_place(batch, cred, &Some(to))?;
    let from = EntryRef { parent: InodeRef { id: request.item, inode: batch.inode(request.item)? }, name };
    let moved = existing(batch, &from)?;
    create::refuse_existing(batch, &to)?;
    require_add(cred, &to.parent.inode)?;
    rename::refuse_loop(batch, &moved, to.parent.id)?;
    if moved.inode.kind() == FileKind::Directory {
        require_at(cred, &moved.inode, WRITE, &from.name)?;
    }
    let now = path_of(batch, &to)?;
    let restored = TrashItem { path: now.into(), ..shown(batch, request.item, &record)? };
    rename::shift(batch, from, to, moved)?;
    if batch.inode(request.item)?.entries == 0 {
        usage::apply_deltas(batch)?;
        snapshot::remove_all_of(batch, request.item, usize::MAX)?;
        remove_directory(batch, request.item)?;
    }
    Ok(outcome::Result::Trash(restored))
}

/// Refuses a former path that leads elsewhere now: a user may have put a link there, and have root restore the item.
fn refuse_symbolic_links(view: &dyn View, former: &[u8]) -> ApplyResult<()> {
    let mut names = cairn_proto::path::components(former)?;
    names.pop();

    let mut directory = ROOT_INODE;
    for name in names {
        let Some(entry) = records::dentry(view, directory, name)? else { break };
        if entry.kind() == FileKind::Symlink {
            let detail = format!("{} is a symbolic link now; use --to", cairn_proto::path::shown(name));
            return Err(ErrorCode::NotDirectory.because(detail).into());
        }
        directory = entry.inode;
    }
    Ok(())
}

/// Returns the record of an item, if the caller discarded it or is root.
pub(super) fn own(view: &dyn View, cred: &Cred, item: u64) -> ApplyResult<Trash> {
    let record = record(view, item)?.ok_or_else(|| ErrorCode::NotFound.because(format!("item {item}")))?;
    if !is_in_place(view, item, &record)? {
        return Err(ErrorCode::NotFound.because("another client restored it from the trash").into());
    }
    if cred.uid != 0 && cred.uid != record.uid {
        return Err(ErrorCode::NotPermitted.because("it belongs to another user's trash").into());
    }
    Ok(record)
}

pub(crate) fn record(view: &dyn View, item: u64) -> Result<Option<Trash>, StoreError> {
    let value = view.get(Table::Trash, &key::one(item))?;
    value.map(|value| records::decode(Table::Trash, &value)).transpose()
}

/// Whether an item still lies in the trash. With a directory above it, it may have been moved anywhere.
pub(super) fn is_in_place(view: &dyn View, item: u64, record: &Trash) -> Result<bool, StoreError> {
    let own = [b"/", TRASH_DIR_NAME, b"/", record.uid.to_string().as_bytes()].concat();
    Ok(dir_usage::path_of(view, dir_usage::tree(view, item)?.parent)? == own)
}

/// Returns the user with whose rights an item expires; `None`: it is root's.
pub(super) fn expiring_user(view: &dyn View, item: u64, record: &Trash) -> Result<Option<Cred>, StoreError> {
    let gid = records::inode(view, item)?.unwrap_or_default().gid;
    let of_older_item = Cred { uid: record.uid, gid, groups: Vec::new() };
    Ok((record.uid != 0).then(|| record.user.clone().unwrap_or(of_older_item)))
}

/// Returns a page of the trash.
pub(crate) fn list(view: &dyn View, cred: &Cred, request: &ListTrash) -> ApplyResult<answer::Result> {
    if request.all && cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root can list the trash of all users").into());
    }
    let meta = records::meta(view)?.unwrap_or_default();
    let mut page = TrashList { keep_ns: meta.trash_keep_ns, ..TrashList::default() };
    let mut rows = Vec::new();
    view.scan(Table::Trash, &key::one(request.after.saturating_add(1)), &[], &mut |at, value| {
        if rows.len() >= PAGE {
            page.next = rows.last().map_or(0, |(item, _)| *item);
            return ControlFlow::Break(());
        }
        rows.push((key::number(at, 0).unwrap_or(0), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    for (item, value) in rows {
        let record: Trash = records::decode(Table::Trash, &value)?;
        let is_shown = record.remover.is_none() && (request.all || record.uid == cred.uid);
        if is_shown && is_in_place(view, item, &record)? {
            let changed_ns = changed_ns(view, &meta, item, &record)?;
            page.items.push(TrashItem {
                is_incomplete: record.deleting,
                changed_ns,
                ..shown(view, item, &record)?
            });
        }
    }
    Ok(answer::Result::Trash(page))
}

/// Returns the date at which the file of an item was created or last written. Its ctime cannot tell: that is the date of the move.
fn changed_ns(view: &dyn View, meta: &Meta, item: u64, record: &Trash) -> Result<Option<i64>, StoreError> {
    if record.kind() == FileKind::Directory {
        return Ok(None);
    }

    let Some((_, entry)) = first_entry(view, item, b"")? else { return Ok(None) };
    let created_ns = |file: &Inode| time::date_at(meta, file.created_ms.saturating_mul(1_000_000));
    Ok(records::inode(view, entry.inode)?.map(|file| created_ns(&file).max(file.mtime_ns)))
}

fn shown(view: &dyn View, item: u64, record: &Trash) -> Result<TrashItem, StoreError> {
    let tree = dir_usage::tree(view, item)?;
    Ok(TrashItem {
        item,
        path: record.path.clone(),
        uid: record.uid,
        time_ns: record.time_ns.saturating_add(record.date_offset_ns),
        kind: record.kind,
        names: tree.inodes,
        bytes: tree.bytes,
        is_kept: record.is_kept,
        ..TrashItem::default()
    })
}
