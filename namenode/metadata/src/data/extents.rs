//! A file's extents: which bytes lie in which chunk.
//!
//! The first few live in the inode; a file with more keeps all of them in [`Table::Extent`], keyed by their
//! *end*, so that a forward scan from any offset meets the extent that covers it first. Extents never
//! overlap.
//!
//! A command that has too many extents to remove gives their range to a new, empty layer ([`spans`]). They are
//! *stale* from then on: no reader finds them, and they hold their chunks until the leader frees them ([`backlog`]).

use std::ops::ControlFlow;

use cairn_proto::fs::Extent;
use cairn_proto::limits::MAX_FILE_SIZE;
use cairn_proto::store::{ExtentTail, Inode};
use prost::Message;

use crate::data::spans::{self, Range};
use crate::data::{backlog, chunk, policy};
use crate::error::ApplyResult;
use crate::key::{self, Key};
use crate::levels::LEVEL_0_2;
use crate::records;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Maximum number of extents that an inode keeps in its own record.
const MAX_INLINE_EXTENTS: usize = 4;
/// Number of spans from which on an overwrite frees its extents itself: its writer is too far ahead of the leader.
const MAX_SPANS: usize = if cfg!(test) { 8 } else { 1024 };

pub(crate) fn end_of(extent: &Extent) -> u64 {
    extent.file_offset + extent.length
}

/// Returns the part of an extent that is in a range which it touches.
fn cut(extent: &Extent, (start, end): Range) -> Extent {
    let file_offset = extent.file_offset.max(start);
    let chunk_offset = extent.chunk_offset + (file_offset - extent.file_offset);
    Extent { file_offset, chunk: extent.chunk, chunk_offset, length: end_of(extent).min(end) - file_offset }
}

/// Returns the extents that touch `[start, end)`, in file order, at most `limit`.
pub(crate) fn touching(
    view: &dyn View,
    id: u64,
    inode: &Inode,
    range: Range,
    limit: usize,
) -> Result<Vec<Extent>, StoreError> {
    let mut found = Vec::new();
    for (layer, part) in spans::parts(spans::of(inode), range) {
        if found.len() < limit {
            found.append(&mut in_layer(view, (id, inode), layer, part, limit - found.len())?);
        }
    }
    Ok(found)
}

/// As [`touching`], for the extents of one layer, stale or not.
pub(crate) fn in_layer(
    view: &dyn View,
    (id, inode): (u64, &Inode),
    layer: u64,
    (start, end): Range,
    limit: usize,
) -> Result<Vec<Extent>, StoreError> {
    if start >= end.min(MAX_FILE_SIZE) {
        return Ok(Vec::new());
    }
    if !inode.spilled {
        let touches = |extent: &&Extent| end_of(extent) > start && extent.file_offset < end;
        return Ok(inode.extents.iter().filter(touches).take(limit).copied().collect());
    }
    let mut found = Vec::new();
    let mut damage = None;
    let (from, to) = (key::extent(id, layer, start + 1), key::extent(id, layer, MAX_FILE_SIZE + 1));
    view.scan(Table::Extent, &from, &to, &mut |at, value| {
        let tail: ExtentTail = match records::decode(Table::Extent, value) {
            Ok(tail) => tail,
            Err(error) => {
                damage = Some(error);
                return ControlFlow::Break(());
            }
        };
        let file_offset =
            key::number(at, 1 + usize::from(layer != 0)).unwrap_or(0).saturating_sub(tail.length);
        if file_offset >= end || found.len() >= limit {
            return ControlFlow::Break(());
        }
        found.push(Extent {
            file_offset,
            chunk: tail.chunk,
            chunk_offset: tail.chunk_offset,
            length: tail.length,
        });
        ControlFlow::Continue(())
    })?;
    damage.map_or(Ok(found), Err)
}

/// Returns at most `limit` stale extents of a file, each with its layer.
pub(crate) fn stale(
    view: &dyn View,
    id: u64,
    inode: &Inode,
    limit: usize,
) -> Result<Vec<(u64, Extent)>, StoreError> {
    let spans = spans::of(inode);
    let (mut found, mut next) = (Vec::new(), (!spans.is_empty()).then_some(0));
    while let Some(layer) = next.take().filter(|_| found.len() < limit) {
        for gap in spans::gaps(spans, layer) {
            let extents = in_layer(view, (id, inode), layer, gap, limit - found.len())?;
            found.extend(extents.into_iter().map(|extent| (layer, extent)));
        }
        view.scan(Table::Extent, &key::extent(id, layer + 1, 0), &key::after(id), &mut |at, _| {
            next = key::number(at, 1).map(|tagged| tagged & !key::LAYER_TAG);
            ControlFlow::Break(())
        })?;
    }
    Ok(found)
}

/// Returns the end of the part of `[start, end)` that touches at most `limit` extents, but at least one.
pub(crate) fn reach(
    view: &dyn View,
    id: u64,
    inode: &Inode,
    (start, end): (u64, u64),
    limit: usize,
) -> Result<u64, StoreError> {
    let found = touching(view, id, inode, (start, end), limit.saturating_add(1))?;
    Ok(found.get(limit.max(1)).map_or(end, |left_out| left_out.file_offset))
}

/// Adds an extent in a hole.
pub(crate) fn insert(batch: &mut Batch, id: u64, inode: &mut Inode, extent: Extent) -> ApplyResult<()> {
    inode.allocated += extent.length;
    chunk::count_live(batch, extent.chunk, extent.length as i64)?;
    let (mut start, end) = (extent.file_offset, end_of(&extent));
    while let Some((_, part)) = spans::first(spans::of(inode), (start, end)) {
        join(batch, id, inode, cut(&extent, part))?;
        start = part.1;
    }
    Ok(())
}

/// As [`place`], and merges the extent with the one before if both are contiguous in a chunk.
fn join(batch: &mut Batch, id: u64, inode: &mut Inode, mut extent: Extent) -> ApplyResult<()> {
    if let Some(before) = ending_at(batch, id, inode, extent.file_offset)? {
        let joins = before.chunk == extent.chunk
            && before.chunk_offset + before.length == extent.chunk_offset
            && spans::layer_at(inode, before.file_offset) == spans::layer_at(inode, extent.file_offset);
        if joins {
            take(batch, id, inode, &before)?;
            extent = Extent { length: before.length + extent.length, ..before };
        }
    }
    place(batch, id, inode, extent);
    Ok(())
}

/// As [`punch`], for a change of the content: counts it, unless it lies behind the end of the file.
pub(crate) fn overwrite(
    batch: &mut Batch,
    id: u64,
    inode: &mut Inode,
    start: u64,
    end: u64,
) -> ApplyResult<()> {
    if start < end.min(inode.size) && batch.meta.feature_level >= crate::levels::LEVEL_0_2 {
        inode.overwrites += 1;
        crate::namespace::xattr::outdate_object_record(batch, id)?;
    }
    punch(batch, id, inode, start, end)
}

/// Removes `[start, end)` from the file: extents inside are removed, those across an edge are trimmed.
pub(crate) fn punch(batch: &mut Batch, id: u64, inode: &mut Inode, start: u64, end: u64) -> ApplyResult<()> {
    let may_leave = inode.spilled
        && batch.meta.feature_level >= LEVEL_0_2
        && (end == u64::MAX || spans::of(inode).len() < MAX_SPANS);
    let most = if may_leave { batch.extents_allowed() } else { usize::MAX };
    let found = touching(batch, id, inode, (start, end), most.saturating_add(1))?;
    batch.spend(found.len());
    if found.len() > most {
        return leave_stale(batch, id, inode, (start, end), most);
    }
    for old in found {
        take(batch, id, inode, &old)?;
        if old.file_offset < start {
            place(batch, id, inode, cut(&old, (0, start)));
        }
        if end < end_of(&old) {
            place(batch, id, inode, cut(&old, (end, u64::MAX)));
        }
        let removed = cut(&old, (start, end)).length;
        inode.allocated -= removed;
        chunk::count_live(batch, old.chunk, -(removed as i64))?;
    }
    end_spill(inode);
    Ok(())
}

/// Has a file without any extent keep its next ones in the inode.
fn end_spill(inode: &mut Inode) {
    inode.spilled &= inode.allocated > 0 || !spans::of(inode).is_empty();
}

/// Makes the extents of a range stale. It reads at most `most` extents on each side of the range.
fn leave_stale(batch: &mut Batch, id: u64, inode: &mut Inode, range: Range, most: usize) -> ApplyResult<()> {
    let (start, end) = range;
    for edge in [start, end] {
        let found = touching(batch, id, inode, (edge, edge.saturating_add(1)), 1)?;
        if let Some(across) = found.first().filter(|extent| extent.file_offset < edge) {
            take(batch, id, inode, across)?;
            place(batch, id, inode, cut(across, (0, edge)));
            place(batch, id, inode, cut(across, (edge, u64::MAX)));
        }
    }
    // A side with too many extents counts as having no holes. If it has some, `free` corrects that. Behind the size, there are
    // only the extents of the running commit.
    let (behind, mut remaining) = (end.max(inode.size), 0);
    for (side, most) in [((0, start), most), ((end, behind), most), ((behind, u64::MAX), usize::MAX)] {
        let found = touching(batch, id, inode, side, most.saturating_add(1))?;
        let bytes: u64 = found.iter().map(|extent| cut(extent, side).length).sum();
        remaining += if found.len() > most { side.1 - side.0 } else { bytes };
    }
    let uncounted = inode.allocated.saturating_sub(remaining);
    inode.allocated -= uncounted;
    let backlog = backlog::begin(batch, id, inode);
    backlog.uncounted_bytes += uncounted;
    backlog.layers += 1;
    spans::assign(&mut backlog.spans, range, backlog.layers);
    Ok(())
}

/// Removes a stale extent.
pub(crate) fn free(
    batch: &mut Batch,
    id: u64,
    inode: &mut Inode,
    (layer, extent): (u64, Extent),
) -> ApplyResult<()> {
    take_from(batch, id, inode, layer, &extent)?;
    let backlog = inode.backlog.get_or_insert_default();
    let uncounted = backlog.uncounted_bytes.min(extent.length);
    backlog.uncounted_bytes -= uncounted;
    inode.allocated -= extent.length - uncounted;
    chunk::count_live(batch, extent.chunk, -(extent.length as i64))
}

/// Moves some extents of the first span back into layer 0. The file must have no stale ones.
pub(crate) fn move_back(batch: &mut Batch, id: u64, inode: &mut Inode) -> ApplyResult<()> {
    let spans = spans::of(inode);
    let first = spans.first().and_then(|span| spans::first(spans, (span.start, u64::MAX)));
    let Some((layer, (start, end))) = first else { return Ok(()) };
    let most = batch.extents_allowed();
    let mut found = touching(batch, id, inode, (start, end), most + 1)?;
    let reached = found.get(most).map_or(end, |left_out| left_out.file_offset);
    found.truncate(most);
    batch.spend(found.len().max(1));
    spans::assign(&mut inode.backlog.get_or_insert_default().spans, (start, reached), 0);
    for extent in found {
        take_from(batch, id, inode, layer, &extent)?;
        join(batch, id, inode, extent)?;
    }
    end_spill(inode);
    Ok(())
}

/// Moves an extent to another copy of its bytes. It is not merged and keeps its key, so that the file is the
/// same to snapshots that have kept some of its extents and read the others here.
pub(crate) fn relocate(
    batch: &mut Batch,
    id: u64,
    mut inode: Inode,
    extent: &Extent,
    (into, chunk_offset): (u64, u64),
) -> ApplyResult<()> {
    batch.without_copy_on_write(|batch| -> ApplyResult<()> {
        take(batch, id, &mut inode, extent)?;
        place(batch, id, &mut inode, Extent { chunk: into, chunk_offset, ..*extent });
        batch.set_inode(id, &inode);
        Ok(())
    })?;
    chunk::count_live(batch, into, extent.length as i64)?;
    chunk::count_live(batch, extent.chunk, -(extent.length as i64))
}

fn ending_at(batch: &Batch, id: u64, inode: &Inode, end: u64) -> ApplyResult<Option<Extent>> {
    if end == 0 {
        return Ok(None);
    }
    let found = touching(batch, id, inode, (end - 1, end), 1)?;
    Ok(found.into_iter().find(|extent| end_of(extent) == end))
}

/// Returns the key of an extent's reverse reference.
pub(crate) fn reference(id: u64, layer: u64, extent: &Extent) -> Key {
    key::layered_ref(key::chunk_ref(extent.chunk, extent.chunk_offset, id, extent.file_offset), layer)
}

/// Stores an extent and its reverse reference, without counting.
fn place(batch: &mut Batch, id: u64, inode: &mut Inode, extent: Extent) {
    let layer = spans::layer_at(inode, extent.file_offset);
    batch.set(Table::ChunkRef, &reference(id, layer, &extent), extent.length.to_be_bytes().to_vec());
    if !inode.spilled && inode.extents.len() < MAX_INLINE_EXTENTS {
        let at = inode.extents.partition_point(|other| other.file_offset < extent.file_offset);
        inode.extents.insert(at, extent);
        return;
    }
    if !inode.spilled {
        inode.spilled = true;
        for inline in std::mem::take(&mut inode.extents) {
            store_tail(batch, id, 0, &inline);
        }
    }
    store_tail(batch, id, layer, &extent);
}

fn store_tail(batch: &mut Batch, id: u64, layer: u64, extent: &Extent) {
    let tail = ExtentTail { chunk: extent.chunk, chunk_offset: extent.chunk_offset, length: extent.length };
    batch.set(Table::Extent, &key::extent(id, layer, end_of(extent)), tail.encode_to_vec());
}

/// Removes an extent and its reverse reference, without counting.
fn take(batch: &mut Batch, id: u64, inode: &mut Inode, extent: &Extent) -> ApplyResult<()> {
    take_from(batch, id, inode, spans::layer_at(inode, extent.file_offset), extent)
}

fn take_from(batch: &mut Batch, id: u64, inode: &mut Inode, layer: u64, extent: &Extent) -> ApplyResult<()> {
    policy::before_removal(batch, inode, extent.chunk)?;
    batch.remove(Table::ChunkRef, &reference(id, layer, extent));
    if inode.spilled {
        batch.remove(Table::Extent, &key::extent(id, layer, end_of(extent)));
    } else {
        inode.extents.retain(|other| other.file_offset != extent.file_offset);
    }
    Ok(())
}
