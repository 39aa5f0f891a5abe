//! Hard links, unlinking and removing directories.

use cairn_proto::fs::{Cred, FileKind, Link, Rmdir, Unlink, outcome};
use cairn_proto::limits::MAX_LINKS;
use cairn_proto::{ErrorCode, path};

use crate::accounting::limits;
use crate::data::tail;
use crate::error::{ApplyResult, NOTHING};
use crate::namespace::entry::{add_entry, remove_entry};
use crate::namespace::permission::{require_add, require_remove};
use crate::namespace::resolve::{existing, resolve, resolve_place};
use crate::namespace::{create, open};
use crate::records::{self, InodeRef};
use crate::store::Table;
use crate::trash::names::Remover;
use crate::txn::batch::Batch;
use crate::{key, trash};

pub(crate) fn link(batch: &mut Batch, cred: &Cred, request: &Link) -> ApplyResult<outcome::Result> {
    let mut from = resolve(batch, cred, &request.from, false)?;
    if from.inode.kind() == FileKind::Directory {
        return Err(ErrorCode::NotPermitted.because("a directory has one name").into());
    }
    if from.inode.nlink == 0 {
        return Err(ErrorCode::NotFound.because("the file was removed").into());
    }
    if from.inode.nlink >= MAX_LINKS {
        return Err(ErrorCode::TooManyLinks.into());
    }
    let mut place = resolve_place(batch, cred, &request.at)?;
    create::refuse_existing(batch, &place)?;
    require_add(cred, &place.parent.inode)?;
    tail::check(batch, &from.inode)?;
    from.inode.nlink += 1;
    batch.touch(&mut from.inode);
    add_entry(batch, &mut place.parent, &place.name, &mut from)?;
    batch.set_inode(from.id, &from.inode);
    Ok(outcome::Result::Attr(records::attr(from.id, &from.inode)))
}

pub(crate) fn unlink(batch: &mut Batch, cred: &Cred, request: &Unlink) -> ApplyResult<outcome::Result> {
    let mut place = resolve_place(batch, cred, &request.at)?;
    let mut victim = existing(batch, &place)?;
    require_remove(cred, &place.parent.inode, &victim.inode)?;
    if victim.inode.kind() == FileKind::Directory {
        return Err(ErrorCode::IsDirectory.because(path::shown(&place.name)).into());
    }

    if let Some(remover) = Remover::of(&batch.meta, request) {
        trash::names::keep(batch, &mut place, &mut victim, remover)?;
    }
    remove_entry(batch, &mut place.parent, &place.name, &mut victim)?;
    drop_link(batch, victim)?;
    trash::purge::names::evict(batch)?;
    Ok(NOTHING)
}

pub(crate) fn rmdir(batch: &mut Batch, cred: &Cred, request: &Rmdir) -> ApplyResult<outcome::Result> {
    let mut place = resolve_place(batch, cred, &request.at)?;
    let mut victim = existing(batch, &place)?;
    require_remove(cred, &place.parent.inode, &victim.inode)?;
    if victim.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.because(path::shown(&place.name)).into());
    }
    if victim.inode.entries != 0 {
        return Err(ErrorCode::NotEmpty.because(path::shown(&place.name)).into());
    }

    trash::names::keep(batch, &mut place, &mut victim, Remover::Process(request.remover))?;
    remove_entry(batch, &mut place.parent, &place.name, &mut victim)?;
    delete_directory(batch, victim)?;
    trash::purge::names::evict(batch)?;
    Ok(NOTHING)
}

/// Updates a file that lost a name, and deletes it if it has no other and is not open.
pub(crate) fn drop_link(batch: &mut Batch, mut file: InodeRef) -> ApplyResult<()> {
    file.inode.nlink = file.inode.nlink.saturating_sub(1);
    batch.touch(&mut file.inode);
    batch.set_inode(file.id, &file.inode);
    match file.inode.nlink {
        0 => open::drop_last_link(batch, file),
        _ => Ok(()),
    }
}

/// Deletes an empty directory that lost its name. Clients that still know its number get *stale* from now on.
pub(crate) fn delete_directory(batch: &mut Batch, directory: InodeRef) -> ApplyResult<()> {
    open::remove_xattrs(batch, directory.id)?;
    batch.remove(Table::Inode, &key::one(directory.id));
    batch.remove(Table::DirUsage, &key::one(directory.id));
    limits::forget(batch, directory.id);
    batch.meta.directories -= 1;
    Ok(())
}
