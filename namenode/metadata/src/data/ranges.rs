//! Changing a range of a file without moving a byte: clearing it, and sharing extents with another file.
//!
//! A range may hold any number of extents, and the log waits for each command. So one command processes a
//! limited number of them and returns how far it came; the caller repeats the request for the rest.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, ClearRange, CloneRange, Cred, Extent, RangeDone, clone_range, outcome};
use cairn_proto::limits::MAX_FILE_SIZE;
use cairn_proto::snapshot::parts;
use cairn_proto::store::Inode;

use crate::data::commit::{content_of, written};
use crate::data::{extents, overwrite_mark, policy};
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_5;
use crate::namespace::create;
use crate::namespace::permission::{READ, WRITE};
use crate::owners::limits::OwnerLimits;
use crate::records::{self, InodeRef};
use crate::snapshot::view::SnapshotView;
use crate::snapshot::{lookup, slots};
use crate::store::View;
use crate::txn::batch::Batch;

/// Maximum number of extents that one command removes from a file, and maximum number that it adds.
pub(crate) const MAX_EXTENTS: usize = 4096;

pub(crate) fn clear(batch: &mut Batch, cred: &Cred, request: &ClearRange) -> ApplyResult<outcome::Result> {
    let id = request.inode;
    let mut inode = content_of(batch, cred, id, WRITE)?;
    let end = end_of(request.offset, request.length)?;
    let size = request.size.unwrap_or(0);
    if size > MAX_FILE_SIZE {
        return Err(ErrorCode::FileTooBig.because(format!("{size} bytes")).into());
    }
    let reached = extents::reach(batch, id, &inode, (request.offset, end), MAX_EXTENTS)?;
    let allocated = inode.allocated;
    extents::overwrite(batch, id, &mut inode, request.offset, reached)?;
    if reached == end {
        inode.size = inode.size.max(size);
    }
    let attr = written(batch, cred, InodeRef { id, inode }, allocated, request.mtime_ns)?;
    Ok(done(attr, reached - request.offset))
}

pub(crate) fn clone(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &CloneRange,
) -> ApplyResult<outcome::Result> {
    let creates = matches!(request.target, Some(clone_range::Target::Create(_)));
    let whole = request.whole || creates;
    // Resolved first, because truncating the target may remove the bytes to clone.
    let (id, mut inode) = target(batch, cred, session, request)?;
    let (slot, from) = parts(request.source).unwrap_or((0, request.source));
    let seq = slots::seq_of(batch, slot)?;
    let source = match seq {
        0 => content_of(batch, cred, request.source, READ)?,
        _ => lookup::content_of(batch, cred, request.source)?,
    };
    // Nobody waits for a silent writer.
    let is_awaited =
        |session: &u64| batch.meta.feature_level < LEVEL_0_5 || !batch.lapsed_sessions.contains(session);
    if request.refuses_rewrite && seq == 0 && overwrite_mark::sessions(batch, &source)?.iter().any(is_awaited)
    {
        return Err(ErrorCode::Busy.because(format!("inode {from} is being rewritten")).into());
    }
    let wanted = request.length.min(source.size.saturating_sub(request.source_offset));
    end_of(request.offset, wanted)?;
    if id == request.source && (creates || request.offset.abs_diff(request.source_offset) < wanted) {
        return Err(ErrorCode::Invalid.because(format!("the ranges of inode {id} overlap")).into());
    }
    if wanted == 0 && !whole {
        return Ok(done(records::attr(id, &inode), 0));
    }
    // Read before anything changes: the target may be the source, or the snapshot may have the target's
    // extents.
    let (length, shared) = {
        let batch: &Batch = batch;
        let past = SnapshotView::new(batch, seq);
        let read: &dyn View = if seq == 0 { batch } else { &past };
        let length = common_reach((read, from, &source), (batch, id, &inode), request, wanted)?;
        (length, window((read, from, &source), request.source_offset, length)?)
    };
    if seq != 0 && !are_apart(&shared) {
        // The client invented the inode number.
        return Err(ErrorCode::Stale.because(format!("inode {from} in snapshot {seq}")).into());
    }
    if whole && length < wanted {
        let detail = format!("inode {} has too many extents for one step", request.source);
        return Err(ErrorCode::TooLarge.because(detail).into());
    }
    let allocated = inode.allocated;
    extents::overwrite(batch, id, &mut inode, request.offset, request.offset + length)?;
    for extent in shared {
        policy::admit(batch, extent.chunk, &inode)?;
        let file_offset = request.offset + extent.file_offset;
        extents::insert(batch, id, &mut inode, Extent { file_offset, ..extent })?;
    }
    inode.size = inode.size.max(request.offset + length);
    let attr = written(batch, cred, InodeRef { id, inode }, allocated, request.mtime_ns)?;
    Ok(done(attr, length))
}

fn target(batch: &mut Batch, cred: &Cred, session: u64, request: &CloneRange) -> ApplyResult<(u64, Inode)> {
    match &request.target {
        Some(clone_range::Target::Inode(id)) => Ok((*id, content_of(batch, cred, *id, WRITE)?)),
        Some(clone_range::Target::Create(create)) => {
            let id = create::find_or_create(batch, cred, session, create, OwnerLimits::Waived)?.id;
            Ok((id, batch.inode(id)?))
        }
        None => Err(ErrorCode::Malformed.because("a clone names no file").into()),
    }
}

/// Returns how many of the `wanted` bytes can be cloned in one command.
fn common_reach(
    (read, source_id, source): (&dyn View, u64, &Inode),
    (batch, id, inode): (&Batch, u64, &Inode),
    request: &CloneRange,
    wanted: u64,
) -> ApplyResult<u64> {
    let range = (request.source_offset, request.source_offset.saturating_add(wanted));
    let length = extents::reach(read, source_id, source, range, MAX_EXTENTS)?;
    let length = length.saturating_sub(request.source_offset);
    let cleared = (request.offset, request.offset + length);
    Ok(extents::reach(batch, id, inode, cleared, MAX_EXTENTS)? - request.offset)
}

/// Whether extents are in order and do not overlap, as in every file that ever existed.
fn are_apart(extents: &[Extent]) -> bool {
    extents.windows(2).all(|pair| pair[0].file_offset + pair[0].length <= pair[1].file_offset)
}

/// Returns the extents of `[offset, offset + length)`, cut to that range, with file offsets relative to
/// `offset`.
fn window((view, id, inode): (&dyn View, u64, &Inode), offset: u64, length: u64) -> ApplyResult<Vec<Extent>> {
    let end = offset.saturating_add(length);
    let mut found = extents::touching(view, id, inode, (offset, end), usize::MAX)?;
    for extent in &mut found {
        let low = extent.file_offset.max(offset);
        let high = (extent.file_offset + extent.length).min(end);
        extent.chunk_offset += low - extent.file_offset;
        extent.length = high - low;
        extent.file_offset = low - offset;
    }
    Ok(found)
}

fn end_of(offset: u64, length: u64) -> ApplyResult<u64> {
    let end = offset.checked_add(length).filter(|&end| end <= MAX_FILE_SIZE);
    Ok(end.ok_or_else(|| ErrorCode::FileTooBig.because(format!("{length} bytes at {offset}")))?)
}

fn done(attr: Attr, length: u64) -> outcome::Result {
    outcome::Result::Range(RangeDone { attr: Some(attr), length })
}
