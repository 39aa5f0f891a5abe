//! Making files, directories, links and special files.

use cairn_proto::coding::Coding;
use cairn_proto::fs::{
    Attr, CreateFile, Created, Cred, FileKind, Mkdir, Mknod, NodeRef, Symlink, Tiering, outcome,
};
use cairn_proto::inode_rules::{self, NewInode, Parent, SETGID, in_group, is_outsider};
use cairn_proto::limits::{DIRECTORY_GID, MAX_PATH, MAX_REPLICATION};
use cairn_proto::store::Inode;
use cairn_proto::{ErrorCode, path};

use crate::accounting::usage;
use crate::data::extents;
use crate::data::policy::Policy;
use crate::data::tail;
use crate::error::ApplyResult;
use crate::levels::{BLOCK_SIZES, LEVEL_0_2, LEVEL_0_4, REPLACING_CREATES, WRITER_LOCKS};
use crate::namespace::entry::{add_entry, remove_entry};
use crate::namespace::inode::child;
use crate::namespace::permission::{self, WRITE, require, require_add, require_remove};
use crate::namespace::resolve::{EntryRef, node_ref, resolve, resolve_on_way, resolve_place};
use crate::namespace::{link, open};
use crate::owners::limits::{self, OwnerLimits};
use crate::records::{self, InodeRef};
use crate::sessions::{delegation, lock};
use crate::txn::batch::Batch;
use crate::{confinement, trash};

/// Owner and group of a new inode, and the bits that its mode loses unless an access control list says
/// otherwise.
pub(crate) struct Creator {
    pub uid: u32,
    pub gid: u32,
    pub umask: u32,
    pub limits: OwnerLimits,
}

pub(crate) fn create(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &CreateFile,
) -> ApplyResult<outcome::Result> {
    let FoundOrCreated { id, existed, replaced } =
        find_or_create(batch, cred, session, request, OwnerLimits::Enforced)?;
    let takes_lock = !existed && request.lock_owner != 0 && batch.meta.feature_level >= WRITER_LOCKS;
    if takes_lock {
        lock::lock_new(batch, session, id, request.lock_owner)?;
    }
    let attr = records::attr(id, &batch.inode(id)?);
    let lock_session = if takes_lock { session } else { 0 };
    Ok(outcome::Result::Created(Created { attr: Some(attr), existed, lock_session, replaced }))
}

/// The file that has the name of a [`CreateFile`].
pub(crate) struct FoundOrCreated {
    pub id: u64,
    pub existed: bool,
    /// The inode that has lost the name; 0: none has.
    pub replaced: u64,
}

/// Creates the file that `request` names, or finds it (and truncates it if requested).
pub(crate) fn find_or_create(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &CreateFile,
    limits: OwnerLimits,
) -> ApplyResult<FoundOrCreated> {
    if request.replication > MAX_REPLICATION {
        return Err(ErrorCode::Invalid.because(format!("replication {}", request.replication)).into());
    }
    let mut place = resolve_place(batch, cred, &request.at)?;
    let mut found = child(batch, place.parent.id, &place.name)?;
    let replaces = request.exclusive && request.replace && batch.meta.feature_level >= REPLACING_CREATES;
    let mut replaced = 0;
    if let Some(mut old) = found.take_if(|old| replaces && may_replace(cred, &place.parent.inode, &old.inode))
    {
        replaced = old.id;
        remove_entry(batch, &mut place.parent, &place.name, &mut old)?;
        link::drop_link(batch, old)?;
    }
    let (id, existed) = match found {
        Some(found) => (found_file(batch, cred, request, found)?, true),
        None => {
            let Policy { replication, coding } = policy(batch, &place.parent.inode, request)?;
            let tiering = tiering(batch, &place.parent.inode, request)?;
            // Namenodes of earlier versions do not know the field, and a group of both has to decide alike.
            let block_size = if batch.meta.feature_level >= BLOCK_SIZES { request.block_size } else { 0 };
            let kind = FileKind::File.into();
            let inode = Inode {
                kind,
                mode: request.mode,
                replication,
                coding,
                tiering,
                block_size,
                ..Inode::default()
            };
            let creator = Creator { uid: request.uid, gid: request.gid, umask: request.umask, limits };
            (make(batch, cred, place, inode, &creator)?.inode, false)
        }
    };
    if request.open {
        open::open(batch, session, id)?;
    }
    Ok(FoundOrCreated { id, existed, replaced })
}

/// HDFS asks for the permission to write the file, POSIX for that to remove it. A user with both meets either rule.
fn may_replace(cred: &Cred, directory: &Inode, file: &Inode) -> bool {
    file.kind() == FileKind::File
        && permission::permits(cred, file, WRITE)
        && require_remove(cred, directory, file).is_ok()
}

fn found_file(batch: &mut Batch, cred: &Cred, request: &CreateFile, found: InodeRef) -> ApplyResult<u64> {
    let shown = path::shown(&node_ref(&request.at)?.path);
    if request.exclusive {
        return Err(ErrorCode::Exists.because(shown).into());
    }
    let mut found = if found.inode.kind() == FileKind::Symlink {
        resolve(batch, cred, &request.at, true)?
    } else {
        found
    };
    match found.inode.kind() {
        FileKind::Directory => return Err(ErrorCode::IsDirectory.because(shown).into()),
        FileKind::File => {}
        _ => return Err(ErrorCode::Invalid.because(format!("{shown}: not a regular file")).into()),
    }
    tail::check(batch, &found.inode)?;
    if request.truncate {
        require(cred, &found.inode, WRITE, &shown)?;
        let allocated = found.inode.allocated;
        extents::overwrite(batch, found.id, &mut found.inode, 0, u64::MAX)?;
        usage::resized(batch, &found, allocated);
        found.inode.size = 0;
        found.inode.mtime_ns = batch.stamp();
        batch.touch(&mut found.inode);
        batch.set_inode(found.id, &found.inode);
    }
    Ok(found.id)
}

pub(crate) fn mkdir(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &Mkdir,
) -> ApplyResult<outcome::Result> {
    let creator =
        Creator { uid: request.uid, gid: request.gid, umask: request.umask, limits: OwnerLimits::Enforced };
    if request.parents {
        return Ok(outcome::Result::Attr(create_all(batch, cred, request, &creator)?));
    }
    let place = resolve_place(batch, cred, &request.at)?;
    refuse_existing(batch, &place)?;
    let made = make(batch, cred, place, directory(request.mode), &creator)?;
    if !request.delegate {
        return Ok(outcome::Result::Attr(made));
    }
    delegation::grant(batch, cred, session, made.inode, request.delegate_shared)
}

/// Returns the policy of a new file: the request's, else the directory's, else the cluster's default.
fn policy(batch: &Batch, directory: &Inode, request: &CreateFile) -> ApplyResult<Policy> {
    let is_known = batch.meta.feature_level >= LEVEL_0_2;
    let coding = if is_known { request.coding } else { 0 };
    if coding != 0 && Coding::from_number(coding).is_none() {
        return Err(ErrorCode::Invalid.because(format!("{coding} is no erasure coding")).into());
    }
    let mut choices = [Policy { replication: request.replication, coding }, Policy::of_file(directory)];
    if is_known && request.prefer_directory {
        choices.reverse();
    }
    let default = Policy { replication: batch.meta.default_replication, coding: 0 };
    Ok(choices.into_iter().find(|policy| policy.replication != 0).unwrap_or(default))
}

/// Returns the classes and the aging of a new file: the directory's, unless the request's policy counts and names them.
fn tiering(batch: &Batch, directory: &Inode, request: &CreateFile) -> ApplyResult<Option<Tiering>> {
    let is_inherited = request.replication == 0 || (request.prefer_directory && directory.replication != 0);
    let Some(tiering) = request.tiering.filter(|_| !is_inherited && batch.meta.feature_level >= LEVEL_0_4)
    else {
        return Ok(directory.tiering);
    };
    tiering.check()?;
    Ok((tiering != Tiering::default()).then_some(tiering))
}

pub(crate) fn directory(mode: u32) -> Inode {
    Inode { kind: FileKind::Directory.into(), mode, ..Inode::default() }
}

/// Creates every missing directory of the path, like `mkdir -p`.
pub(crate) fn create_all(
    batch: &mut Batch,
    cred: &Cred,
    request: &Mkdir,
    creator: &Creator,
) -> ApplyResult<Attr> {
    let at = node_ref(&request.at)?;
    let parts = path::components(&at.path)?;
    let start = resolve_on_way(batch, cred, &Some(path::by_inode(at.inode)))?;
    let end = confinement::along_path(batch, |batch| {
        create_below(batch, (cred, creator), start, parts, request.mode)
    })?;
    confinement::require(batch, end.id)?;
    if end.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::Exists.because(path::shown(&at.path)).into());
    }
    Ok(records::attr(end.id, &end.inode))
}

/// Follows the names from `here`, and creates the missing ones as directories.
fn create_below(
    batch: &mut Batch,
    (cred, creator): (&Cred, &Creator),
    mut here: InodeRef,
    parts: Vec<&[u8]>,
    mode: u32,
) -> ApplyResult<InodeRef> {
    for part in parts {
        let step = Some(NodeRef { inode: here.id, path: part.to_vec().into() });
        // A confined caller must not meet the delegation of a directory outside, which would be recalled.
        let is_free = match batch.confinement {
            Some(_) => records::dentry(batch, here.id, part)?.is_none(),
            None => child(batch, here.id, part)?.is_none(),
        };
        if is_free {
            let place = resolve_place(batch, cred, &step)?;
            make(batch, cred, place, directory(mode), creator)?;
        }
        here = resolve_on_way(batch, cred, &step)?;
    }
    Ok(here)
}

pub(crate) fn mknod(batch: &mut Batch, cred: &Cred, request: &Mknod) -> ApplyResult<outcome::Result> {
    let place = resolve_place(batch, cred, &request.at)?;
    refuse_existing(batch, &place)?;
    match request.kind() {
        FileKind::Fifo | FileKind::Socket | FileKind::File => {}
        FileKind::CharDevice | FileKind::BlockDevice if cred.uid == 0 => {}
        FileKind::CharDevice | FileKind::BlockDevice => {
            return Err(ErrorCode::NotPermitted.because("only root makes devices").into());
        }
        _ => return Err(ErrorCode::Invalid.because("not a special file").into()),
    }
    let Policy { replication, coding } = policy(batch, &place.parent.inode, &CreateFile::default())?;
    let inode = Inode {
        kind: request.kind,
        mode: request.mode,
        rdev: request.rdev,
        replication,
        coding,
        tiering: place.parent.inode.tiering,
        ..Inode::default()
    };
    let creator =
        Creator { uid: request.uid, gid: request.gid, umask: request.umask, limits: OwnerLimits::Enforced };
    Ok(outcome::Result::Attr(make(batch, cred, place, inode, &creator)?))
}

pub(crate) fn symlink(batch: &mut Batch, cred: &Cred, request: &Symlink) -> ApplyResult<outcome::Result> {
    if request.target.is_empty() || request.target.len() > MAX_PATH || request.target.contains(&0) {
        return Err(ErrorCode::Invalid.because("the link's target").into());
    }
    let place = resolve_place(batch, cred, &request.at)?;
    refuse_existing(batch, &place)?;
    let inode = Inode {
        kind: FileKind::Symlink.into(),
        mode: 0o777,
        target: request.target.clone(),
        ..Inode::default()
    };
    let creator = Creator { uid: request.uid, gid: request.gid, umask: 0, limits: OwnerLimits::Enforced };
    Ok(outcome::Result::Attr(make(batch, cred, place, inode, &creator)?))
}

pub(crate) fn refuse_existing(batch: &Batch, place: &EntryRef) -> ApplyResult<()> {
    match child(batch, place.parent.id, &place.name)? {
        Some(_) => Err(ErrorCode::Exists.because(path::shown(&place.name)).into()),
        None => Ok(()),
    }
}

/// Creates an inode of the given kind, mode and content under a name that is free.
pub(crate) fn make(
    batch: &mut Batch,
    cred: &Cred,
    place: EntryRef,
    seed: Inode,
    creator: &Creator,
) -> ApplyResult<Attr> {
    let EntryRef { mut parent, name } = place;
    require_add(cred, &parent.inode)?;
    if cred.uid != 0 && creator.uid != cred.uid {
        return Err(ErrorCode::NotPermitted.because("files are made in one's own name").into());
    }

    let kind = seed.kind();
    let inherits_group = creator.gid == DIRECTORY_GID && batch.meta.feature_level >= LEVEL_0_2;
    let gid = if inherits_group { parent.inode.gid } else { creator.gid };
    // A program must not run with a group that its owner lacks.
    let is_foreign = inherits_group && kind != FileKind::Directory && !in_group(cred, gid);
    let mode = if is_foreign { seed.mode & !SETGID } else { seed.mode };

    // The directory may replace the group, so only the resulting one is checked.
    let above =
        Parent { mode: parent.inode.mode, gid: parent.inode.gid, default_acl: &parent.inode.default_acl };
    let inherited = inode_rules::inherit(cred, above, NewInode { kind, mode, gid, umask: creator.umask });
    if inherited.gid != parent.inode.gid && is_outsider(cred, inherited.gid) {
        return Err(ErrorCode::NotPermitted.because("files are made in one's own group").into());
    }

    let id = batch.new_inode()?;
    let now = batch.stamp();
    let inode = Inode {
        mode: inherited.mode,
        access_acl: inherited.access_acl,
        default_acl: inherited.default_acl,
        uid: creator.uid,
        gid: inherited.gid,
        nlink: if kind == FileKind::Directory { 2 } else { 1 },
        atime_ns: now,
        mtime_ns: now,
        ctime_ns: now,
        created_ms: trash::names::creation_ms(batch),
        version: 1,
        ..seed
    };
    let inode = match kind {
        FileKind::Directory => Inode {
            replication: parent.inode.replication,
            coding: parent.inode.coding,
            tiering: parent.inode.tiering,
            ..inode
        },
        _ => inode,
    };

    if creator.limits == OwnerLimits::Enforced {
        limits::admit(batch, &parent, &name, &inode)?;
    }

    match kind {
        FileKind::Directory => batch.meta.directories += 1,
        _ => batch.meta.files += 1,
    }
    let mut made = InodeRef { id, inode };
    add_entry(batch, &mut parent, &name, &mut made)?;
    batch.set_inode(id, &made.inode);
    Ok(records::attr(id, &made.inode))
}
