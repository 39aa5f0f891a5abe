//! The state checker in pages, for `cairn fsck`: checks the invariants of [`crate::check`] for one file or a
//! few chunks in one consistent view. Records from different pages are never compared, so that changes in the
//! meantime raise no false alarm.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::coding::Coding;
use cairn_proto::fs::{
    ChunkProblem, ChunkState, Cred, Extent, FileKind, FsckChunks, FsckChunksReply, FsckFile, FsckFileReply,
    FsckNode, FsckNodeReply, FsckOwners, FsckOwnersReply, OwnerUsage, PlacedReplica, answer,
};
use cairn_proto::limits::MAX_LAYOUT_PAGE;
use cairn_proto::store::{Chunk, Meta, OwnerTotal};

use super::policies;
use crate::backup_hold::Hold;
use crate::data::policy::Policy;
use crate::data::{chunk, extents, spans, stripe};
use crate::error::ApplyResult;
use crate::namespace::permission::{READ, require};
use crate::namespace::resolve::resolve;
use crate::owners::{Record, totals};
use crate::records::{self, InodeRef};
use crate::store::{StoreError, Table, View};
use crate::{key, restore};

/// Maximum number of chunks in a page of chunks, and in a page of a datanode.
const MAX_PAGE: usize = 256;
const MAX_PLACED: usize = 1024;
/// Maximum number of inodes in a page of sums by owner.
const MAX_SUMMED: usize = if cfg!(test) { 3 } else { 8192 };
/// Number of extents after which a page of chunks ends.
const PAGE_REFERENCES: usize = 4096;
/// Maximum number of extents of one chunk; the extents of a chunk with more are not checked.
const MAX_REFERENCES: usize = 262_144;
/// Age at which a dead chunk counts as leaked, in nanoseconds. Normally it is purged after a minute or so.
const LEAK_AGE_NS: i64 = 15 * 60 * 1_000_000_000;

/// Returns a file's extents with their chunks, and checks the index of chunks for them.
pub(crate) fn file(view: &dyn View, cred: &Cred, request: &FsckFile) -> ApplyResult<answer::Result> {
    let InodeRef { id, inode } = resolve(view, cred, &request.at, false)?;
    if inode.kind() != FileKind::File {
        return Err(ErrorCode::Invalid.because("not a regular file").into());
    }
    if cred.uid != inode.uid {
        require(cred, &inode, READ, "no read permission")?;
    }
    let limit =
        if request.limit == 0 { MAX_LAYOUT_PAGE } else { request.limit.min(MAX_LAYOUT_PAGE) } as usize;
    let mut found = extents::touching(view, id, &inode, (request.offset, u64::MAX), limit + 1)?;
    let end = found.len() <= limit;
    found.truncate(limit);
    let mut problems = Vec::new();
    let mut ids = BTreeSet::new();
    let mut last = 0;
    // The index has only the extents of the current state.
    let is_indexed = view.snapshot().is_none();
    for extent in &found {
        let until = extent.file_offset.saturating_add(extent.length);
        if extent.file_offset < last || extent.length == 0 || until > inode.size {
            problems.push(format!("the extent at {} is out of place", extent.file_offset));
        }
        last = until;
        ids.insert(extent.chunk);
        let at = extents::reference(id, spans::layer_at(&inode, extent.file_offset), extent);
        let indexed_length = || -> Result<Option<u64>, StoreError> {
            Ok(view.get(Table::ChunkRef, &at)?.and_then(|value| key::number(&value, 0)))
        };
        if is_indexed && indexed_length()? != Some(extent.length) {
            problems
                .push(format!("the index of chunk {} lacks bytes at {}", extent.chunk, extent.file_offset));
        }
    }
    let mut chunks = Vec::with_capacity(ids.len());
    for id in ids {
        if let Some(record) = records::chunk(view, id)? {
            let beyond = |extent: &&Extent| {
                extent.chunk == id && extent.chunk_offset.saturating_add(extent.length) > record.length
            };
            if let Some(extent) = found.iter().find(beyond) {
                problems.push(format!("the bytes at {} lie past the end of chunk {id}", extent.file_offset));
            }
            // Outside of a stripe, a wrong coding has no effect: the leader looks at the files before it forms one.
            let coding = if record.stripe.is_some() { record.coding } else { 0 };
            let policy = Chunk { replication: record.replication, coding, ..Chunk::default() };
            if !policies::serves(&policy, &inode) && Policy::pending(&inode).is_none() {
                problems.push(format!(
                    "chunk {id} has a weaker policy than the file; set that again with `cairn policy set`"
                ));
            }
            chunks.push(chunk::info(view, id, &record)?);
        }
    }
    let attr = Some(records::attr(id, &inode));
    Ok(answer::Result::FileCheck(FsckFileReply { attr, extents: found, chunks, end, problems }))
}

/// Returns a page of chunks, each compared with the extents that reference it and with the indexes.
pub(crate) fn chunks(view: &dyn View, cred: &Cred, request: &FsckChunks) -> ApplyResult<answer::Result> {
    root_only(cred)?;
    let limit = if request.limit == 0 { MAX_PAGE } else { MAX_PAGE.min(request.limit as usize) };
    let mut raw: Vec<(u64, Vec<u8>)> = Vec::new();
    let mut page = FsckChunksReply::default();
    view.scan(Table::Chunk, &key::one(request.from), &[], &mut |at, value| {
        let id = key::number(at, 0).unwrap_or(0);
        if raw.len() >= limit {
            page.next = id;
            return ControlFlow::Break(());
        }
        raw.push((id, value.to_vec()));
        ControlFlow::Continue(())
    })?;
    let meta = records::meta(view)?.unwrap_or_default();
    let mut references = 0;
    for (id, value) in raw {
        if references >= PAGE_REFERENCES {
            page.next = id;
            break;
        }
        let record: Chunk = records::decode(Table::Chunk, &value)?;
        let mut problems = Vec::new();
        references += check_references(view, id, &record, &mut problems)?;
        check_record(view, id, &record, &meta, &mut problems)?;
        page.problems.extend(problems.into_iter().map(|what| ChunkProblem { chunk: id, what }));
        page.chunks.push(chunk::info(view, id, &record)?);
    }
    Ok(answer::Result::ChunksCheck(page))
}

/// Compares the extents that the index has for a chunk with its live bytes and with the files. Returns their
/// number.
fn check_references(
    view: &dyn View,
    id: u64,
    record: &Chunk,
    problems: &mut Vec<String>,
) -> Result<usize, StoreError> {
    let mut found: Vec<((u64, u64), Extent)> = Vec::new();
    view.scan(Table::ChunkRef, &key::one(id), &key::after(id), &mut |at, value| {
        let number = |index| key::number(at, index).unwrap_or(0);
        let length = key::number(value, 0).unwrap_or(0);
        let extent = Extent { file_offset: number(3), chunk: id, chunk_offset: number(1), length };
        found.push(((number(2), number(4)), extent));
        if found.len() > MAX_REFERENCES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if found.len() > MAX_REFERENCES {
        return Ok(found.len());
    }
    let live: u64 = found.iter().map(|(_, extent)| extent.length).sum();
    if live != record.live_bytes {
        problems.push(format!("{live} bytes are named by files, but {} are counted", record.live_bytes));
    }
    for ((inode, layer), extent) in &found {
        let at = (extent.file_offset, extent.file_offset.saturating_add(1));
        let named = match records::stored_inode(view, *inode)? {
            Some(file) => extents::in_layer(view, (*inode, &file), *layer, at, 1)?,
            None => Vec::new(),
        };
        if named != [*extent] {
            problems.push(format!("the index names bytes at {} of inode {inode}, which has others", at.0));
        }
    }
    Ok(found.len())
}

fn check_record(
    view: &dyn View,
    id: u64,
    record: &Chunk,
    meta: &Meta,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let is_open = record.state() == ChunkState::Open;
    let is_dead = records::is_dead(record);
    if record.replicas.is_empty() && !record.is_given_up && (is_open || !is_dead) {
        problems.push("no replica of it is known".into());
    }
    for node in record.replicas.iter().chain(&record.pending_deletion) {
        if view.get(Table::NodeChunk, &key::node_chunk(*node, id))?.is_none() {
            problems.push(format!("the index of node {node} lacks it"));
        }
    }
    if is_open && records::session(view, record.session)?.is_none() {
        problems.push("it is open, but its session is gone".into());
    }
    let (since, now) = (record.dead_since_ns, meta.time_ns);
    if is_dead != (since != 0) {
        problems.push("it does not know since when it is dead".into());
    }
    let is_kept = restore::unaccepted(meta).is_some()
        || Hold::of(meta).covers(id, record, now.saturating_sub(LEAK_AGE_NS));
    if !is_open && is_dead && !is_kept && since > 0 && now.saturating_sub(since) > LEAK_AGE_NS {
        let minutes = now.saturating_sub(since) / 60_000_000_000;
        problems.push(format!("no file has named a byte of it for {minutes} minutes, and it is still there"));
    }
    Ok(())
}

/// Returns a page of the replicas that the records place on a datanode.
pub(crate) fn node(view: &dyn View, cred: &Cred, request: &FsckNode) -> ApplyResult<answer::Result> {
    root_only(cred)?;
    let limit = if request.limit == 0 { MAX_PLACED } else { MAX_PLACED.min(request.limit as usize) };
    let mut ids = Vec::new();
    let mut page = FsckNodeReply {
        next_chunk: records::meta(view)?.unwrap_or_default().next_chunk,
        ..Default::default()
    };
    let (start, end) = (key::node_chunk(request.node, request.from), key::after(u64::from(request.node)));
    view.scan(Table::NodeChunk, &start, &end, &mut |at, _| {
        let id = key::number(at, 1).unwrap_or(0);
        if ids.len() >= limit {
            page.next = id;
            return ControlFlow::Break(());
        }
        ids.push(id);
        ControlFlow::Continue(())
    })?;
    for id in ids {
        // An index entry without a record shows by its state, which is unset.
        let record = records::chunk(view, id)?.unwrap_or_default();
        let coding = record.stripe.as_ref().and_then(|stripe| Coding::from_number(stripe.coding));
        let (restored_by, others) = match (&record.stripe, coding) {
            (Some(stripe), Some(coding)) => {
                (coding.data() as u32, stripe::other_parts(stripe, &stripe::parts(view, stripe)?))
            }
            _ => (0, Vec::new()),
        };
        page.replicas.push(PlacedReplica {
            restored_by,
            others,
            chunk: id,
            state: record.state,
            length: record.length,
            // A replica of garbage is not needed, and not replaced if it is gone.
            dropping: record.pending_deletion.contains(&request.node) || records::is_dead(&record),
            holders: record.replicas,
        });
    }
    Ok(answer::Result::NodeCheck(page))
}

/// Returns the sums of a page of inodes by owner, which [`cairn_proto::owner_quota::Audit`] compares with the totals.
pub(crate) fn owners(view: &dyn View, cred: &Cred, request: &FsckOwners) -> ApplyResult<answer::Result> {
    root_only(cred)?;
    let meta = records::meta(view)?.unwrap_or_default();

    let totals::Page { sums, next } =
        totals::page(view, request.from..meta.owners_counted_below, MAX_SUMMED)?;
    let mut page =
        FsckOwnersReply { next: next.unwrap_or(0), version: meta.owner_version, ..Default::default() };
    for (owner, OwnerTotal { bytes, inodes, .. }) in sums.0 {
        if Record::Total.get::<OwnerTotal>(view, owner)?.is_none() {
            page.problems.push(format!("{owner} has inodes, but none are counted"));
        }
        page.sums.push(OwnerUsage { owner: Some(owner), bytes, inodes, ..OwnerUsage::default() });
    }
    Ok(answer::Result::OwnersCheck(page))
}

fn root_only(cred: &Cred) -> ApplyResult<()> {
    if cred.uid == 0 {
        return Ok(());
    }
    Err(ErrorCode::NotPermitted.because("only root may check the whole cluster").into())
}
