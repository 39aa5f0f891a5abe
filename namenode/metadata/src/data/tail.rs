//! Tails: bytes that continue a file in an open chunk, and that only its datanodes know of
//! (`docs/internals/decisions/0030-tails.md`).
//!
//! A tail ends with its writer's next commit, or with the seal of its chunk, which commits it. Until then, every other
//! request for the file's size or content has to wait, while the leader has the chunk sealed.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use cairn_proto::fs::{ChunkState, CommitMode, Cred, Extent, FileCommit, NodeRef};
use cairn_proto::store::{Chunk, Dentry, Inode, Tail};
use cairn_proto::{DelegationConflict, ROOT_INODE};

use crate::accounting::{dir_usage, limits, usage};
use crate::data::commit;
use crate::error::{ApplyError, ApplyResult};
use crate::key;
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::namespace::resolve::{path_of, resolve};
use crate::records::{self, InodeRef};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Returns the tail of a file, unless its chunk is sealed.
pub(crate) fn of(inode: &Inode) -> Option<Tail> {
    inode.tail.filter(|tail| tail.chunk != 0)
}

/// Refuses access to a file with a tail.
pub(crate) fn check(view: &dyn View, inode: &Inode) -> ApplyResult<()> {
    of(inode).map_or(Ok(()), |tail| check_chunk(view, tail.chunk))
}

/// Refuses to go on while a chunk has a tail.
pub(crate) fn check_chunk(view: &dyn View, id: u64) -> ApplyResult<()> {
    match records::chunk(view, id)?.filter(|chunk| chunk.tail_of != 0) {
        Some(chunk) => {
            Err(DelegationConflict { directory: chunk.tail_of, session: chunk.session, tail_chunk: id }
                .into())
        }
        None => Ok(()),
    }
}

/// Ends the tail of a file for a commit of its writer. Returns the bytes that the seal of the tail has committed already.
pub(crate) fn end(
    batch: &mut Batch,
    inode: &mut Inode,
    request: &FileCommit,
) -> ApplyResult<std::ops::Range<u64>> {
    if !request.ends_tail {
        check(batch, inode)?;
    }
    let Some(tail) = inode.tail.take() else { return Ok(0..0) };
    if tail.chunk != 0 {
        let mut chunk = batch.chunk(tail.chunk)?;
        chunk.tail_of = 0;
        batch.set_chunk(tail.chunk, &chunk);
    }
    let already_committed = request.expected_size == Some(tail.start) && inode.size == tail.end;
    Ok(if already_committed { tail.start..tail.end } else { 0..0 })
}

/// Begins the tail that a commit asks for, if the file can have one. `before`: the tail that the commit has ended.
pub(crate) fn begin(
    batch: &mut Batch,
    (id, inode): (u64, &mut Inode),
    request: &FileCommit,
    before: Option<Tail>,
) -> ApplyResult<()> {
    let is_asked =
        request.begins_tail && request.mode() == CommitMode::Set && batch.meta.feature_level >= LEVEL_0_2;
    let Some(last) = request.extents.last().filter(|_| is_asked) else { return Ok(()) };
    let mut chunk = batch.chunk(last.chunk)?;
    // A chunk with commit records may be sealed only after these are applied.
    let is_free = chunk.state() == ChunkState::Open && chunk.without_records && chunk.tail_of == 0;
    let is_at_the_ends =
        last.file_offset + last.length == inode.size && last.chunk_offset + last.length == chunk.length;
    // No quota holds for a tail. One that goes on cannot be refused: its writer relies on it while this commit is on its way.
    let continues_tail = before.is_some_and(|tail| tail.chunk == last.chunk);
    if is_free && is_at_the_ends && (continues_tail || limits::above_inode(batch, id)?.is_empty()) {
        let ends_chunk = request.tail_ends_chunk && batch.meta.feature_level >= LEVEL_0_3;
        inode.tail = Some(Tail {
            chunk: last.chunk,
            chunk_offset: chunk.length,
            start: inode.size,
            end: 0,
            ends_chunk,
        });
        chunk.tail_of = id;
        batch.set_chunk(last.chunk, &chunk);
    }
    Ok(())
}

/// Commits the tail in a chunk that is about to be sealed at `length`.
pub(crate) fn commit_sealed(batch: &mut Batch, id: u64, length: u64) -> ApplyResult<()> {
    let mut chunk = batch.chunk(id)?;
    let file = std::mem::take(&mut chunk.tail_of);
    batch.set_chunk(id, &chunk);
    // The file may be deleted.
    let Some(mut inode) = records::restorable_inode(batch, file)? else { return Ok(()) };
    let Some(Tail { chunk_offset, start, ends_chunk, .. }) = inode.tail.take() else { return Ok(()) };
    // In a restored state, the tail may have ended long ago, and a client of version 0.2.0 lets other files follow it.
    if length <= chunk_offset || (chunk.unsettled && !ends_chunk) {
        batch.set_inode(file, &inode);
        return Ok(());
    }
    let extent = Extent { file_offset: start, chunk: id, chunk_offset, length: length - chunk_offset };
    let allocated = inode.allocated;
    inode.size = commit::place(batch, chunk.session, (file, &mut inode), 0, &extent)?;
    inode.tail = Some(Tail { start, end: inode.size, ..Tail::default() });
    commit::written(batch, &Cred::root(), InodeRef { id: file, inode }, allocated, None)?;
    // These bytes were acknowledged.
    usage::apply_deltas_unlimited(batch)
}

/// Reports the files and chunks that disagree about a tail.
pub(crate) fn check_all(
    inodes: &BTreeMap<u64, Inode>,
    chunks: &BTreeMap<u64, Chunk>,
    problems: &mut Vec<String>,
) {
    for (id, inode) in inodes {
        let Some(tail) = of(inode) else { continue };
        let matches_tail = |chunk: &Chunk| chunk.tail_of == *id && chunk.length == tail.chunk_offset;
        if !chunks.get(&tail.chunk).is_some_and(matches_tail) || inode.size != tail.start {
            problems.push(format!("inode {id} has a tail that does not continue it in chunk {}", tail.chunk));
        }
    }
    for (id, chunk) in chunks.iter().filter(|(_, chunk)| chunk.tail_of != 0) {
        let is_known = |inode: &Inode| of(inode).is_some_and(|tail| tail.chunk == *id);
        if chunk.state() != ChunkState::Open || !inodes.get(&chunk.tail_of).is_none_or(is_known) {
            problems.push(format!("chunk {id} has a tail that inode {} cannot get", chunk.tail_of));
        }
    }
}

/// Returns the chunks with a tail of a file that may lie in a tree, as its user finds it; `None`: anywhere.
pub fn chunks_in(view: &dyn View, tree: Option<(&Cred, &Option<NodeRef>)>) -> Result<Vec<u64>, StoreError> {
    let top = match tree.map(|(cred, at)| resolve(view, cred, at, true)) {
        Some(Ok(top)) => top.id,
        None | Some(Err(ApplyError::Delegated(_))) => ROOT_INODE,
        Some(Err(ApplyError::Refused(_))) => return Ok(Vec::new()),
        Some(Err(ApplyError::Store(error))) => return Err(error),
    };
    let mut open = Vec::new();
    view.scan(Table::SessionChunk, &[], &[], &mut |at, _| {
        open.extend(key::number(at, 1));
        ControlFlow::Continue(())
    })?;
    let mut found = Vec::new();
    for id in open {
        let file = records::chunk(view, id)?.map_or(0, |chunk| chunk.tail_of);
        let Some(inode) = records::inode(view, file)?.filter(|inode| inode.nlink > 0) else { continue };
        let mut at = inode.parent;
        while at != top && at != ROOT_INODE {
            at = dir_usage::tree(view, at)?.parent;
        }
        // No record tells where its other names are.
        if at == top || inode.nlink > 1 {
            found.push(id);
        }
    }
    Ok(found)
}

/// Returns the paths of the files whose tails a new group cannot commit, because their ends are unknown.
pub fn lost_in_recovery(view: &dyn View) -> Result<Vec<String>, StoreError> {
    let mut by_directory: BTreeMap<u64, BTreeMap<u64, NodeRef>> = BTreeMap::new();
    for chunk in chunks_in(view, None)? {
        let id = records::chunk(view, chunk)?.map_or(0, |chunk| chunk.tail_of);
        if let Some(inode) =
            records::inode(view, id)?.filter(|inode| of(inode).is_some_and(|tail| !tail.ends_chunk))
        {
            by_directory
                .entry(inode.parent)
                .or_default()
                .insert(id, NodeRef { inode: id, ..NodeRef::default() });
        }
    }
    let mut paths = Vec::new();
    for (directory, mut files) in by_directory {
        view.scan(Table::Dentry, &key::one(directory), &key::after(directory), &mut |at, value| {
            if let Ok(dentry) = records::decode::<Dentry>(Table::Dentry, value)
                && let Some(file) = files.get_mut(&dentry.inode)
            {
                *file = NodeRef { inode: directory, path: at[8..].to_vec().into() };
            }
            ControlFlow::Continue(())
        })?;
        paths.extend(files.values().map(|file| path_of(view, file)));
    }
    Ok(paths)
}
