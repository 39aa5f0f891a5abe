//! Mirrors: directories that one session changes, and that all others see as a snapshot.
//!
//! The mirror's session works in the directory's present tree. For every other caller, [`super::lookup`] leads from
//! there into the snapshot that was published last, where nothing can be changed. Each inode of the tree has the
//! mirror's id, so that this holds for access by number, too. Promotion deletes the mirror's record and nothing else:
//! ids are never used again.
//!
//! `docs/internals/decisions/0028-mirrors.md` gives the reasons.

use std::ops::ControlFlow;

use cairn_proto::fs::change_mirror::Step;
use cairn_proto::fs::{ChangeMirror, ClaimMirror, Cred, FileKind, Mirror, MirroredSnapshot, outcome};
use cairn_proto::limits::MAX_MIRRORS;
use cairn_proto::store::Inode;
use cairn_proto::{ErrorCode, ROOT_INODE, path};

use crate::accounting::dir_usage;
use crate::error::ApplyResult;
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::namespace::resolve::resolve_with_mirror;
use crate::records::{self, InodeRef};
use crate::sessions;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Beginning of the keys of mirrors in [`Table::Meta`].
const KEY_PREFIX: &[u8] = b"mirror";

fn key_of(id: u64) -> Vec<u8> {
    [KEY_PREFIX, &id.to_be_bytes()].concat()
}

/// Returns the mirror that an inode is a part of.
pub(crate) fn of(view: &dyn View, inode: &Inode) -> Result<Option<Mirror>, StoreError> {
    if inode.mirror == 0 {
        return Ok(None);
    }
    view.get(Table::Meta, &key_of(inode.mirror))?
        .map(|value| records::decode(Table::Meta, &value))
        .transpose()
}

/// Returns the mirror that keeps the caller from the present state of an inode.
pub(crate) fn hiding(view: &dyn View, inode: &Inode) -> Result<Option<Mirror>, StoreError> {
    if view.snapshot().is_some() {
        return Ok(None);
    }
    Ok(of(view, inode)?.filter(|mirror| view.caller_session() != Some(mirror.session)))
}

/// Refuses a change of an inode in another session's mirror.
pub(crate) fn check_writable(view: &dyn View, inode: &Inode) -> ApplyResult<()> {
    match hiding(view, inode)? {
        Some(mirror) => Err(ErrorCode::ReadOnly.because(is_mirror(&mirror)).into()),
        None => Ok(()),
    }
}

/// Says that a directory is a mirror, and how it becomes writable.
pub(crate) fn is_mirror(mirror: &Mirror) -> String {
    format!("{} is a mirror (see `cairn mirror promote`)", path::shown(&mirror.path))
}

fn all(view: &dyn View) -> Result<Vec<Mirror>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::Meta, &key_of(0), &key_of(u64::MAX), &mut |_, value| {
        found.push(records::decode(Table::Meta, value));
        ControlFlow::Continue(())
    })?;
    found.into_iter().collect()
}

/// Whether the caller brings a mirror back to the state that it shows. No quota refuses that, or it could not be promoted.
pub(crate) fn is_reverting(batch: &Batch) -> Result<bool, StoreError> {
    let reverts = |mirror: &Mirror| {
        batch.caller_session == Some(mirror.session)
            && mirror.round.as_ref().is_some_and(|round| round.to.is_none())
    };
    Ok(batch.meta.feature_level >= LEVEL_0_3 && all(batch)?.iter().any(reverts))
}

/// Returns all mirrors as clients see them.
pub(crate) fn list(view: &dyn View) -> Result<Vec<Mirror>, StoreError> {
    let mut mirrors = all(view)?;
    for mirror in &mut mirrors {
        if records::session(view, mirror.session)?.is_none() {
            mirror.session = 0;
        }
    }
    Ok(mirrors)
}

/// Returns the mirrors whose directory is below this one.
fn below(view: &dyn View, directory: u64) -> Result<Vec<Mirror>, StoreError> {
    let mut found = Vec::new();
    for mirror in all(view)? {
        let mut at = mirror.directory;
        while at != ROOT_INODE {
            at = dir_usage::tree(view, at)?.parent;
            if at == directory {
                found.push(mirror);
                break;
            }
        }
    }
    Ok(found)
}

/// Refuses to move a mirror, or a directory above one: in the trash, the mirror would be deleted.
pub(crate) fn refuse_to_move(view: &dyn View, directory: &InodeRef) -> ApplyResult<()> {
    let own = of(view, &directory.inode)?.filter(|mirror| mirror.directory == directory.id);
    let lower = if directory.inode.entries == 0 { Vec::new() } else { below(view, directory.id)? };
    match own.iter().chain(&lower).next() {
        Some(mirror) => Err(ErrorCode::Busy.because(is_mirror(mirror)).into()),
        None => Ok(()),
    }
}

/// Refuses a snapshot that would have a mirror in the middle of a round.
pub(crate) fn refuse_snapshot_above(view: &dyn View, directory: u64) -> ApplyResult<()> {
    let Some(mirror) = below(view, directory)?.into_iter().find(|mirror| mirror.round.is_some()) else {
        return Ok(());
    };
    let shown = path::shown(&mirror.path);
    let detail = format!("the mirror {shown} is in a round; try again when `cairn mirror` has finished it");
    Err(ErrorCode::Busy.because(detail).into())
}

/// Takes one step in the life of a mirror. Returns the present attributes of its directory.
pub(crate) fn change(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &ChangeMirror,
) -> ApplyResult<outcome::Result> {
    if batch.meta.feature_level < LEVEL_0_2 {
        return Err(ErrorCode::NotSupported.because("some namenodes are older: upgrade them first").into());
    }
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root keeps and promotes mirrors").into());
    }
    let step =
        request.step.as_ref().ok_or_else(|| ErrorCode::Malformed.because("the request has no step"))?;
    let mut top = resolve_with_mirror(batch, cred, &request.at)?;
    match (of(batch, &top.inode)?, step) {
        (None, Step::Claim(claim)) if claim.source.is_some() => start(batch, session, &mut top, claim)?,
        (None, _) => return Err(ErrorCode::Invalid.because("the directory is not a mirror").into()),
        (Some(mirror), _) if mirror.directory != top.id => {
            return Err(ErrorCode::ReadOnly.because(is_mirror(&mirror)).into());
        }
        (Some(mirror), Step::Claim(claim)) => {
            check_claim(batch, session, &mirror, claim)?;
            if mirror.session != session {
                // After a promotion, nothing else would keep it from going on with its round.
                sessions::session::end(batch, mirror.session)?;
            }
            let source = claim.source.clone().or(mirror.source.clone());
            store(batch, &Mirror { session, source, ..mirror });
        }
        (Some(mirror), _) if mirror.session != session => {
            return Err(ErrorCode::Busy.because("this session has not claimed the mirror").into());
        }
        (Some(mirror), Step::Begin(round)) => store(batch, &Mirror { round: Some(round.clone()), ..mirror }),
        (Some(mirror), Step::Publish(copy_of)) => {
            // Without a round, the tree equals the new snapshot of the source as well as the old one.
            let shown = if mirror.round.is_some() { take_snapshot(batch, &mut top)? } else { mirror.shown };
            store(batch, &Mirror { shown, copy_of: Some(copy_of.clone()), round: None, ..mirror });
        }
        (Some(mirror), Step::Promote(_)) if mirror.round.is_some() => {
            return Err(ErrorCode::Busy.because("the mirror is in a round").into());
        }
        (Some(mirror), Step::Promote(_)) => {
            batch.remove(Table::Meta, &key_of(mirror.id));
            top.inode.mirror = 0;
            touch(batch, &mut top);
        }
    }
    Ok(outcome::Result::Attr(records::attr(top.id, &top.inode)))
}

/// Makes an empty directory a mirror.
fn start(batch: &mut Batch, session: u64, top: &mut InodeRef, claim: &ClaimMirror) -> ApplyResult<()> {
    if top.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.because("a mirror is a directory").into());
    }
    if top.id == ROOT_INODE {
        return Err(ErrorCode::Invalid.because("the root cannot be a mirror; name a directory in it").into());
    }
    if top.inode.entries != 0 || dir_usage::tree(batch, top.id)?.snapshot != 0 {
        let detail =
            "it is not a mirror, and has entries or snapshots; a mirror begins in an empty directory";
        return Err(ErrorCode::NotEmpty.because(detail).into());
    }
    if all(batch)?.len() >= MAX_MIRRORS {
        return Err(ErrorCode::NoSpace.because("there are too many mirrors").into());
    }
    // The number of its first snapshot.
    let id = batch.meta.next_snapshot.max(1);
    top.inode.mirror = id;
    let mirror = Mirror {
        id,
        directory: top.id,
        path: dir_usage::path_of(batch, top.id)?.into(),
        source: claim.source.clone(),
        session,
        shown: take_snapshot(batch, top)?,
        copy_of: Some(MirroredSnapshot { time_ns: batch.date, ..MirroredSnapshot::default() }),
        round: None,
    };
    store(batch, &mirror);
    Ok(())
}

fn check_claim(batch: &Batch, session: u64, mirror: &Mirror, claim: &ClaimMirror) -> ApplyResult<()> {
    if let (Some(own), Some(wanted)) = (&mirror.source, &claim.source)
        && (&own.cluster_id, own.directory) != (&wanted.cluster_id, wanted.directory)
    {
        let (path, cluster) = (path::shown(&own.path), &own.cluster_id);
        let is_replaced = (&own.cluster_id, &own.path) == (&wanted.cluster_id, &wanted.path);
        let which = if is_replaced { "an earlier" } else { "another" };
        let detail =
            format!("it mirrors {which} directory, {path} of cluster {cluster}; name another target");
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    if mirror.session != session
        && !claim.take_over
        && let Some(other) = records::session(batch, mirror.session)?
    {
        let detail = format!("{} keeps this mirror; stop it, or use --take-over", other.client);
        return Err(ErrorCode::Busy.because(detail).into());
    }
    Ok(())
}

/// Takes the snapshot that others see from now on, and returns its number.
fn take_snapshot(batch: &mut Batch, top: &mut InodeRef) -> ApplyResult<u64> {
    touch(batch, top);
    let name = format!("mirror-{}", batch.meta.next_snapshot.max(1));
    Ok(super::take(batch, top.id, name.into_bytes(), 0)?.seq)
}

/// Marks the directory as changed, which ends the leases on its names: they lead to other inodes now.
fn touch(batch: &mut Batch, top: &mut InodeRef) {
    batch.touch(&mut top.inode);
    batch.set_inode(top.id, &top.inode);
}

fn store(batch: &mut Batch, mirror: &Mirror) {
    batch.set_record(Table::Meta, &key_of(mirror.id), mirror);
}
