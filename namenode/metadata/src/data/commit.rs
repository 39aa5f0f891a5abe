//! Committing: the mutation that makes appended bytes visible.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{
    Attr, CommitExtents, CommitMode, CommitOutcome, Cred, Extent, FileCommit, FileOutcome, file_commit,
    file_outcome, outcome,
};
use cairn_proto::limits::{MAX_COMMIT_EXTENTS, MAX_FILE_SIZE};
use cairn_proto::snapshot::is_inside;
use cairn_proto::store::Inode;

use crate::accounting::{removed_files, usage};
use crate::confinement;
use crate::data::{chunk, extents, overwrite_mark, policy, tail, tiers};
use crate::error::{ApplyError, ApplyResult, split_error};
use crate::levels::{LEVEL_0_2, WRITER_LOCKS};
use crate::namespace::create;
use crate::namespace::permission::{SETGID, SETUID, WRITE, require_content};
use crate::owners::limits::OwnerLimits;
use crate::records::{self, InodeRef};
use crate::sessions::{delegation, lock};
use crate::snapshot::mirror;
use crate::txn::batch::Batch;

/// Commits several files. Each is committed completely or refused on its own.
pub(crate) fn commit(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &CommitExtents,
) -> ApplyResult<outcome::Result> {
    let mut files = Vec::with_capacity(request.files.len());
    for file in &request.files {
        let point = batch.savepoint();
        let done = commit_file(batch, cred, session, file).and_then(|outcome| {
            Ok(FileOutcome { is_overdrawn: usage::apply_commit_deltas(batch, cred, file)?, ..outcome })
        });
        if let Err(ApplyError::Delegated(conflict)) = done {
            // The client retries the whole commit.
            return Err(conflict.into());
        }
        files.push(match split_error(done)? {
            Ok(outcome) => outcome,
            Err(error) => {
                batch.roll_back(point);
                FileOutcome { result: Some(file_outcome::Result::Error(error)), ..FileOutcome::default() }
            }
        });
    }
    Ok(outcome::Result::Commit(CommitOutcome { files }))
}

fn commit_file(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &FileCommit,
) -> ApplyResult<FileOutcome> {
    if request.extents.len() > MAX_COMMIT_EXTENTS {
        return Err(ErrorCode::TooLarge.because(format!("{} extents", request.extents.len())).into());
    }
    let (id, mut inode) = target(batch, cred, session, request)?;
    if overwrite_mark::apply(batch, session, &mut inode, request)? {
        batch.set_inode(id, &inode);
        return Ok(FileOutcome {
            result: Some(file_outcome::Result::Attr(records::attr(id, &inode))),
            ..Default::default()
        });
    }
    let old_tail = tail::of(&inode);
    let known = if is_locked(batch, request) {
        tail::end(batch, &mut inode, request)?
    } else {
        tail::check(batch, &inode).map(|()| 0..0)?
    };
    if batch.meta.feature_level >= LEVEL_0_2
        && known.is_empty()
        && request.expected_size.is_some_and(|size| size != inode.size)
    {
        return Err(ErrorCode::Busy
            .because(format!("inode {id}: another writer has changed its size"))
            .into());
    }
    delegation::enforce_quotas(batch, session, &inode, request)?;
    removed_files::charge(batch, &mut inode)?;
    let allocated = inode.allocated;
    let base = if request.mode() == CommitMode::Append { inode.size } else { 0 };
    let mut size = inode.size.max(request.size.unwrap_or(0));
    for extent in &request.extents {
        // Others may have changed these bytes since.
        let skipped = if known.contains(&extent.file_offset) { known.end - extent.file_offset } else { 0 };
        if skipped > 0 && skipped >= extent.length {
            continue;
        }
        let extent = Extent {
            file_offset: extent.file_offset + skipped,
            chunk_offset: extent.chunk_offset.saturating_add(skipped),
            length: extent.length - skipped,
            ..*extent
        };
        size = size.max(place(batch, session, (id, &mut inode), base, &extent)?);
    }
    if size > MAX_FILE_SIZE {
        return Err(ErrorCode::FileTooBig.because(format!("{size} bytes")).into());
    }
    inode.size = size;
    if is_locked(batch, request) && size > known.end {
        tail::begin(batch, (id, &mut inode), request, old_tail)?;
    }
    if let Some(atime_ns) = request.atime_ns {
        inode.atime_ns = atime_ns;
    }
    let attr = written(batch, cred, InodeRef { id, inode }, allocated, request.mtime_ns)?;
    Ok(FileOutcome { result: Some(file_outcome::Result::Attr(attr)), offset: base, is_overdrawn: false })
}

/// Stores a file whose content changed, with the other effects of a write. The file had `allocated` bytes
/// before.
pub(crate) fn written(
    batch: &mut Batch,
    cred: &Cred,
    mut file: InodeRef,
    allocated: u64,
    mtime_ns: Option<i64>,
) -> ApplyResult<Attr> {
    usage::resized(batch, &file, allocated);
    let old_ns = std::mem::replace(&mut file.inode.mtime_ns, mtime_ns.unwrap_or(batch.stamp()));
    tiers::mtime_changed(batch, &mut file, old_ns)?;
    if cred.uid != 0 {
        file.inode.mode &= !(SETUID | SETGID);
    }
    batch.touch(&mut file.inode);
    batch.set_inode(file.id, &file.inode);
    Ok(records::attr(file.id, &file.inode))
}

fn target(batch: &mut Batch, cred: &Cred, session: u64, request: &FileCommit) -> ApplyResult<(u64, Inode)> {
    match &request.target {
        Some(file_commit::Target::Create(create)) => {
            let id = create::find_or_create(batch, cred, session, create, OwnerLimits::Enforced)?.id;
            Ok((id, batch.inode(id)?))
        }
        Some(file_commit::Target::Inode(id)) => {
            if is_locked(batch, request) {
                lock::require_locked(batch, session, *id, request.lock_owner)?;
            }
            Ok((*id, committed_content_of(batch, cred, *id, WRITE)?))
        }
        None => Err(ErrorCode::Malformed.because("a commit names no file").into()),
    }
}

/// Whether a commit depends on a lock on its file.
fn is_locked(batch: &Batch, request: &FileCommit) -> bool {
    let names_inode = matches!(request.target, Some(file_commit::Target::Inode(_)));
    names_inode && request.lock_owner != 0 && batch.meta.feature_level >= WRITER_LOCKS
}

/// Returns a regular file whose content `cred` may use as `wanted`.
pub(crate) fn content_of(batch: &Batch, cred: &Cred, id: u64, wanted: u32) -> ApplyResult<Inode> {
    let inode = committed_content_of(batch, cred, id, wanted)?;
    tail::check(batch, &inode).map(|()| inode)
}

/// As [`content_of`], also if the file has a tail.
fn committed_content_of(batch: &Batch, cred: &Cred, id: u64, wanted: u32) -> ApplyResult<Inode> {
    if is_inside(id) {
        return Err(ErrorCode::ReadOnly.because(format!("inode {id}")).into());
    }
    confinement::require(batch, id)?;
    let inode = batch.inode(id)?;
    delegation::check_file(batch, id, &inode)?;
    mirror::check_writable(batch, &inode)?;
    require_content(cred, id, &inode, wanted & !crate::namespace::open::rights_of_open(batch, id)?)?;
    Ok(inode)
}

/// Puts one extent over the existing ones and returns where it ends in the file.
pub(super) fn place(
    batch: &mut Batch,
    session: u64,
    (id, inode): (u64, &mut Inode),
    base: u64,
    extent: &Extent,
) -> ApplyResult<u64> {
    chunk::accept_extent(batch, session, extent)?;
    policy::admit(batch, extent.chunk, inode)?;
    let start = base.checked_add(extent.file_offset);
    let end = start.and_then(|start| start.checked_add(extent.length)).filter(|&end| end <= MAX_FILE_SIZE);
    let (Some(start), Some(end)) = (start, end) else {
        let detail = format!("offset {} of inode {id}", extent.file_offset);
        return Err(ErrorCode::FileTooBig.because(detail).into());
    };
    extents::overwrite(batch, id, inode, start, end)?;
    extents::insert(batch, id, inode, Extent { file_offset: start, ..*extent })?;
    Ok(end)
}
