//! Mode, owner, times, size and replication of an inode.

use cairn_proto::ErrorCode;
use cairn_proto::coding::Coding;
use cairn_proto::fs::{Cred, FileKind, SetAttr, SetReplication, Tiering, outcome};
use cairn_proto::inode_rules::{acl_after_chmod, is_outsider, mode_after_chown, new_atime, new_mtime};
use cairn_proto::limits::{MAX_FILE_SIZE, MAX_REPLICATION};

use crate::accounting::usage;
use crate::data::extents;
use crate::data::policy::{self, Policy};
use crate::data::{tail, tiers};
use crate::error::ApplyResult;
use crate::levels::{CODINGS, LEVEL_0_4};
use crate::namespace::open::rights_of_open;
use crate::namespace::permission::{SETGID, SETUID, WRITE, require, require_owner};
use crate::namespace::resolve::resolve;
use crate::records::{self, InodeRef};
use crate::txn::batch::Batch;

pub(crate) fn set_attr(batch: &mut Batch, cred: &Cred, request: &SetAttr) -> ApplyResult<outcome::Result> {
    let mut found = resolve(batch, cred, &request.at, request.follow)?;
    let old_mtime_ns = found.inode.mtime_ns;
    if let Some(size) = request.size {
        set_size(batch, cred, &mut found, size, request.by_descriptor)?;
    }
    if request.uid.is_some() || request.gid.is_some() {
        set_owner(cred, &mut found, request.uid, request.gid)?;
    }
    if let Some(mode) = request.mode {
        set_mode(cred, &mut found, mode)?;
    }
    set_times(batch, cred, &mut found, request)?;
    tiers::mtime_changed(batch, &mut found, old_mtime_ns)?;
    batch.touch(&mut found.inode);
    batch.set_inode(found.id, &found.inode);
    Ok(outcome::Result::Attr(records::attr(found.id, &found.inode)))
}

fn set_size(
    batch: &mut Batch,
    cred: &Cred,
    found: &mut InodeRef,
    size: u64,
    by_descriptor: bool,
) -> ApplyResult<()> {
    match found.inode.kind() {
        FileKind::File => {}
        FileKind::Directory => return Err(ErrorCode::IsDirectory.into()),
        _ => return Err(ErrorCode::Invalid.because("not a regular file").into()),
    }
    // A delegated truncation waits for its bytes, so a later `chmod` may be applied first.
    let is_delegated = batch.client_assigned.as_ref().is_some_and(|series| series.is_user);
    // `ftruncate` needs only a writable descriptor, and the client of one user cannot send it as root.
    let is_by_descriptor = by_descriptor && batch.confinement.as_ref().is_some_and(|it| it.user.is_some());
    let is_granted = match cred.uid == found.inode.uid {
        true => is_delegated || is_by_descriptor,
        false => is_by_descriptor && rights_of_open(batch, found.id)? & WRITE != 0,
    };
    if !is_granted {
        require(cred, &found.inode, WRITE, "no write permission")?;
    }
    tail::check(batch, &found.inode)?;
    if size > MAX_FILE_SIZE {
        return Err(ErrorCode::FileTooBig.because(format!("{size} bytes")).into());
    }
    if size < found.inode.size {
        let allocated = found.inode.allocated;
        extents::overwrite(batch, found.id, &mut found.inode, size, u64::MAX)?;
        usage::resized(batch, found, allocated);
    }
    if cred.uid != 0 {
        found.inode.mode &= !(SETUID | SETGID);
    }
    found.inode.size = size;
    found.inode.mtime_ns = batch.stamp();
    Ok(())
}

fn set_owner(cred: &Cred, found: &mut InodeRef, uid: Option<u32>, gid: Option<u32>) -> ApplyResult<()> {
    require_owner(cred, &found.inode)?;
    if let Some(uid) = uid {
        if cred.uid != 0 && uid != found.inode.uid {
            return Err(ErrorCode::NotPermitted.because("only root gives files away").into());
        }
        found.inode.uid = uid;
    }
    if let Some(gid) = gid {
        if is_outsider(cred, gid) {
            return Err(ErrorCode::NotPermitted.because("not a member of the group").into());
        }
        found.inode.gid = gid;
    }

    found.inode.mode = mode_after_chown(found.inode.kind(), found.inode.mode);
    Ok(())
}

fn set_mode(cred: &Cred, found: &mut InodeRef, mode: u32) -> ApplyResult<()> {
    require_owner(cred, &found.inode)?;

    // A program must not run with a group that its owner lacks.
    let is_foreign = is_outsider(cred, found.inode.gid) && found.inode.kind() != FileKind::Directory;
    let clear = if is_foreign { SETGID } else { 0 };
    found.inode.mode = mode & 0o7777 & !clear;

    // The list repeats the permission bits.
    if let Some(acl) = acl_after_chmod(&found.inode.access_acl, mode) {
        found.inode.access_acl = acl;
    }
    Ok(())
}

fn set_times(batch: &Batch, cred: &Cred, found: &mut InodeRef, request: &SetAttr) -> ApplyResult<()> {
    let exact = request.atime_ns.is_some() || request.mtime_ns.is_some();
    if exact {
        require_owner(cred, &found.inode)?;
    } else if request.atime_now || request.mtime_now {
        // POSIX lets every user with write permission set the times to "now".
        if require_owner(cred, &found.inode).is_err() {
            require(cred, &found.inode, WRITE, "neither owner nor writer")?;
        }
    }

    if let Some(time) = new_atime(request, batch.stamp()) {
        found.inode.atime_ns = time;
    }
    if let Some(time) = new_mtime(request, batch.stamp()) {
        found.inode.mtime_ns = time;
    }
    Ok(())
}

/// Sets the policy of a file and of the chunks it lies in, or of what is created in a directory.
pub(crate) fn set_replication(
    batch: &mut Batch,
    cred: &Cred,
    request: &SetReplication,
) -> ApplyResult<outcome::Result> {
    let wanted = request.replication;
    let is_known = batch.meta.feature_level >= CODINGS;
    let coding = request.coding.filter(|_| is_known).unwrap_or(0);
    if coding != 0 && Coding::from_number(coding).is_none() {
        return Err(ErrorCode::Invalid.because(format!("{coding} is no erasure coding")).into());
    }
    let mut found = resolve(batch, cred, &request.at, true)?;
    let is_policy = is_known && request.coding.is_some();
    found.inode.tiering = new_tiering(batch, request, found.inode.tiering)?;
    if found.inode.kind() == FileKind::Directory && is_policy && wanted <= MAX_REPLICATION {
        require_owner(cred, &found.inode)?;
        (found.inode.replication, found.inode.coding) = (wanted, coding);
        batch.touch(&mut found.inode);
        batch.set_inode(found.id, &found.inode);
        return Ok(outcome::Result::Attr(records::attr(found.id, &found.inode)));
    }
    if wanted == 0 || wanted > MAX_REPLICATION {
        let detail = format!("replication {wanted}: from 1 to {MAX_REPLICATION}");
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    require_owner(cred, &found.inode)?;
    if found.inode.kind() != FileKind::File {
        return Err(ErrorCode::Invalid.because("only regular files have replicas").into());
    }
    policy::change(batch, &mut found, Policy { replication: wanted, coding })?;
    Ok(outcome::Result::Attr(records::attr(found.id, &found.inode)))
}

/// Returns the classes and the aging of an inode after a request. One that names only a protection leaves them as they are.
fn new_tiering(
    batch: &Batch,
    request: &SetReplication,
    old: Option<Tiering>,
) -> ApplyResult<Option<Tiering>> {
    // Namenodes of earlier versions do not know the field, and a group of both has to decide alike.
    let Some(tiering) = request.tiering.filter(|_| batch.meta.feature_level >= LEVEL_0_4) else {
        return Ok(old.filter(|_| request.replication != 0));
    };
    if tiering == Tiering::default() {
        return Ok(None);
    }

    tiering.check()?;
    if request.replication == 0 || request.coding.is_none() {
        let detail = "invalid policy: a storage class or aging needs an explicit protection";
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    Ok(Some(tiering))
}
