//! Compaction in the state machine: a chunk that is sealed from the start, and extents that are moved into
//! it.
//!
//! A swap names pieces of chunks, never files: the extents in a piece are looked up when the command is
//! applied. So any overwrite, truncation, deletion or clone in the meantime takes precedence, and an extent
//! is moved because it references *these* bytes, in however many files and snapshots they are.

use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{
    BeginCompaction, ChunkAllocated, ChunkPiece, ChunkState, Extent, ExtentsSwapped, SwapExtents, outcome,
};
use cairn_proto::limits::MAX_REPLICATION;
use cairn_proto::store::{Chunk, Inode};

use crate::accounting::usage;
use crate::data::{chunk, classes, extents, policy, spans};
use crate::error::ApplyResult;
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::records::{self, InodeRef};
use crate::snapshot::{coverage, kept_refs};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{backup_hold, key};

/// Maximum number of extents that one command moves, as the log waits for it.
const MAX_EXTENTS: usize = 1024;
/// Maximum number of pieces that one command names.
pub(crate) const MAX_PIECES: usize = 1024;

/// Allocates a chunk whose content is gathered from others. It is dead until a swap gives it live bytes, so
/// that without a swap it is purged like any garbage.
pub(crate) fn begin(batch: &mut Batch, request: &BeginCompaction) -> ApplyResult<outcome::Result> {
    let fits = (1..=batch.meta.chunk_size).contains(&request.length);
    if !fits || !(1..=MAX_REPLICATION).contains(&request.replication) {
        let detail = format!("compaction of {} bytes into {} replicas", request.length, request.replication);
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    let classes = classes::requested(batch, request.classes)?;
    let id = batch.meta.next_chunk;
    batch.meta.next_chunk += 1;
    batch.meta.sealed_chunks += 1;
    let chunk = Chunk {
        state: ChunkState::Sealed.into(),
        length: request.length,
        replication: request.replication,
        classes,
        tiers: classes.map(|_| Box::default()),
        dead_since_ns: batch.now,
        ..Chunk::default()
    };
    batch.set_chunk(id, &chunk);
    Ok(outcome::Result::Allocated(ChunkAllocated { chunk: Some(chunk::info(batch, id, &chunk)?) }))
}

/// Moves extents into a gathered chunk. Times and versions of files do not change, as their content does not.
pub(crate) fn swap(batch: &mut Batch, request: &SwapExtents) -> ApplyResult<outcome::Result> {
    let into = batch.chunk(request.into)?;
    if into.state() != ChunkState::Sealed || request.pieces.len() > MAX_PIECES {
        return Err(ErrorCode::Invalid
            .because(format!("{} pieces into chunk {}", request.pieces.len(), request.into))
            .into());
    }
    for piece in &request.pieces {
        refuse_kept(batch, piece.chunk)?;
    }
    let mut done = ExtentsSwapped::default();
    for piece in &request.pieces {
        check_piece(batch, piece, request, &into)?;
        backup_hold::note_compacted(batch, piece.chunk)?;
        let left = MAX_EXTENTS - done.extents as usize;
        let found = references(batch, piece, left + 1)?;
        for reference in found.iter().take(left) {
            done.bytes += repoint_extent(batch, piece, reference, request.into)?;
            done.extents += 1;
        }
        if found.len() > left {
            break;
        }
        // After the files, whose move may have kept further records.
        let left = left - found.len();
        let kept = if batch.meta.kept_refs_indexed {
            kept_refs::within(batch, piece, left + 1)?
        } else {
            Vec::new()
        };
        for old in kept.iter().take(left) {
            done.bytes += kept_refs::repoint(batch, old, piece, request.into)?;
            done.extents += 1;
        }
        if kept.len() > left {
            break;
        }
        done.pieces += 1;
    }
    Ok(outcome::Result::Swapped(done))
}

/// Refuses a chunk of which snapshots keep bytes that no index leads to: it stays in any case, so moving its
/// other bytes frees nothing.
fn refuse_kept(batch: &Batch, chunk: u64) -> ApplyResult<()> {
    match records::chunk(batch, chunk)? {
        Some(record) if record.kept_bytes > 0 && !batch.meta.kept_refs_indexed => {
            Err(ErrorCode::Invalid.because(format!("snapshots have bytes of chunk {chunk}")).into())
        }
        _ => Ok(()),
    }
}

/// Checks a piece. Bytes never move to a chunk with fewer replicas than the old one has, or than are wanted,
/// unless the leader has found the others dead.
fn check_piece(batch: &Batch, piece: &ChunkPiece, request: &SwapExtents, into: &Chunk) -> ApplyResult<()> {
    let id = request.into;
    let end = |offset: u64| offset.checked_add(piece.length);
    let (old_end, new_end) = (end(piece.offset), end(piece.new_offset));
    // A purged chunk has no extents, and so nothing to move.
    let old = records::chunk(batch, piece.chunk)?;
    let is_sound = piece.length > 0
        && piece.chunk != id
        && new_end.is_some_and(|end| end <= into.length)
        && old.as_ref().is_none_or(|old| {
            old.state() == ChunkState::Sealed && old_end.is_some_and(|end| end <= old.length)
        });
    if !is_sound {
        let detail = format!("{} bytes at {} of chunk {}", piece.length, piece.offset, piece.chunk);
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    let wanted = old.map_or(0, |old| old.replicas.len().min(into.replication.max(1) as usize));
    let enough = request.enough_replicas.filter(|_| batch.meta.feature_level >= LEVEL_0_3);
    let wanted = enough.map_or(wanted, |enough| wanted.min(enough.max(1) as usize));
    if into.replicas.len() < wanted {
        let detail = format!("chunk {id} has {} replicas of {wanted}", into.replicas.len());
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    Ok(())
}

/// An extent, identified by its bytes and its file.
struct Reference {
    chunk_offset: u64,
    inode: u64,
    file_offset: u64,
    layer: u64,
    length: u64,
}

/// Returns the extents that begin in a piece, at most `limit`.
fn references(view: &dyn View, piece: &ChunkPiece, limit: usize) -> Result<Vec<Reference>, StoreError> {
    let start = key::two(piece.chunk, piece.offset);
    let end = key::two(piece.chunk, piece.offset + piece.length);
    let mut found = Vec::new();
    view.scan(Table::ChunkRef, &start, &end, &mut |at, value| {
        if found.len() >= limit {
            return ControlFlow::Break(());
        }
        let number = |index| key::number(at, index).unwrap_or(0);
        found.push(Reference {
            chunk_offset: number(1),
            inode: number(2),
            file_offset: number(3),
            layer: number(4),
            length: key::number(value, 0).unwrap_or(0),
        });
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Whether a snapshot may read extents of this file, which therefore keep their keys.
fn may_be_in_snapshot(batch: &mut Batch, id: u64, inode: &Inode) -> Result<bool, StoreError> {
    Ok(batch.meta.snapshots > 0
        && (batch.meta.feature_level < LEVEL_0_2 || coverage::of_inode(batch, id, inode, 0)? != 0))
}

/// Moves the part of an extent that lies in the piece. Returns its length.
fn repoint_extent(
    batch: &mut Batch,
    piece: &ChunkPiece,
    reference: &Reference,
    into: u64,
) -> ApplyResult<u64> {
    let id = reference.inode;
    let start = reference.file_offset;
    let damaged = || StoreError::Damaged(format!("chunk {} is not where inode {id} has it", piece.chunk));
    let mut inode = records::stored_inode(batch, id)?.ok_or_else(damaged)?;
    let named = Extent {
        file_offset: start,
        chunk: piece.chunk,
        chunk_offset: reference.chunk_offset,
        length: reference.length,
    };
    if extents::in_layer(batch, (id, &inode), reference.layer, (start, start.saturating_add(1)), 1)?
        != [named]
    {
        return Err(damaged().into());
    }
    if reference.layer != spans::layer_at(&inode, start) {
        // It is stale, and would be freed in the new chunk.
        let allocated = inode.allocated;
        extents::free(batch, id, &mut inode, (reference.layer, named))?;
        batch.set_inode(id, &inode);
        usage::resized(batch, &InodeRef { id, inode }, allocated);
        return Ok(0);
    }
    let skipped = reference.chunk_offset - piece.offset;
    let length = reference.length.min(piece.length - skipped);
    policy::carry_over(batch, (piece.chunk, into), &inode)?;
    if length == reference.length && may_be_in_snapshot(batch, id, &inode)? {
        // Snapshots that have the current extent read it from the new chunk, too.
        extents::relocate(batch, id, inode, &named, (into, piece.new_offset + skipped))?;
        return Ok(length);
    }
    extents::punch(batch, id, &mut inode, start, start + length)?;
    let moved = Extent { file_offset: start, chunk: into, chunk_offset: piece.new_offset + skipped, length };
    extents::insert(batch, id, &mut inode, moved)?;
    batch.set_inode(id, &inode);
    Ok(length)
}
