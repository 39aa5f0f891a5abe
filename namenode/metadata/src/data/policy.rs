//! The policy of a chunk: the strongest of those of the files and snapshots with bytes in it.
//!
//! It rises whenever a file gets bytes of the chunk. It falls only when the policy of a file is set, and only if all who
//! use the chunk are known.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::fs::ChunkState;
use cairn_proto::limits::{SHARED_CHUNKS, STRONGEST_POLICY};
use cairn_proto::snapshot::MAX_SNAPSHOTS;
use cairn_proto::store::{Chunk, Inode};

use crate::data::extents;
use crate::error::ApplyResult;
use crate::key;
use crate::records::{self, InodeRef};
use crate::snapshot::copy_on_write;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Maximum number of extents that are read to find out who uses a chunk: enough for files of 2 KiB.
const MAX_REFERENCES: usize = 32_768;
/// The same below [`STRONGEST_POLICY`].
const RELEASED_MAX_REFERENCES: usize = 4096;
/// Number of extents that are read for a quick answer.
const SAMPLE: usize = 128;

/// What a file or a chunk asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Policy {
    /// Replicas outside of a stripe.
    pub replication: u32,
    /// The coding of a stripe that may take their place; 0: none may.
    pub coding: u32,
}

impl Policy {
    pub fn of_file(file: &Inode) -> Policy {
        Policy { replication: file.replication, coding: file.coding }
    }

    pub fn of_chunk(chunk: &Chunk) -> Policy {
        Policy { replication: chunk.replication, coding: chunk.coding }
    }

    /// Returns the weakest policy that serves both: a stripe only if both want the same one.
    pub fn join(self, other: Policy) -> Policy {
        let coding = if self.coding == other.coding { self.coding } else { 0 };
        Policy { replication: self.replication.max(other.replication), coding }
    }

    /// Whether this policy is at least as strong as the other.
    pub fn serves(self, other: Policy) -> bool {
        self.join(other) == self
    }
}

fn store(batch: &mut Batch, id: u64, mut chunk: Chunk, policy: Policy) {
    if policy != Policy::of_chunk(&chunk) {
        (chunk.replication, chunk.coding) = (policy.replication, policy.coding);
        batch.set_chunk(id, &chunk);
    }
}

/// Notes the policy of a file that is about to get bytes of a chunk.
pub(crate) fn raise(batch: &mut Batch, id: u64, wanted: Policy) -> ApplyResult<()> {
    let chunk = batch.chunk(id)?;
    let mut policy = Policy::of_chunk(&chunk).join(wanted);
    let is_first = chunk.live_bytes == 0 && chunk.kept_bytes == 0;
    if is_first || batch.meta.feature_level < STRONGEST_POLICY {
        policy.coding = wanted.coding;
    }
    store(batch, id, chunk, policy);
    Ok(())
}

/// As [`raise`], for bytes of `file` that move from one chunk into another.
pub(crate) fn carry_over(batch: &mut Batch, (from, into): (u64, u64), file: &Inode) -> ApplyResult<()> {
    let mut wanted = Policy::of_file(file);
    if batch.meta.snapshots > 0 && batch.meta.feature_level >= STRONGEST_POLICY {
        // A snapshot may share the extent, with a policy that the file had before.
        wanted = wanted.join(Policy::of_chunk(&batch.chunk(from)?));
    }
    raise(batch, into, wanted)
}

/// Stores a file with another policy, and adapts its chunks.
pub(crate) fn change(batch: &mut Batch, file: &mut InodeRef, wanted: Policy) -> ApplyResult<()> {
    let is_released_rule = batch.meta.feature_level < STRONGEST_POLICY;
    if is_released_rule {
        change_as_released(batch, file, wanted)?;
    }
    (file.inode.replication, file.inode.coding) = (wanted.replication, wanted.coding);
    batch.touch(&mut file.inode);
    // Before the chunks are judged: this keeps the previous policy for the snapshots that have the file.
    batch.set_inode(file.id, &file.inode);
    if is_released_rule {
        return Ok(());
    }
    for (id, share) in shares(batch, file)? {
        let chunk = batch.chunk(id)?;
        let ceiling = Policy::of_chunk(&chunk).join(wanted);
        let users = Users { chunk: id, ceiling, policy: wanted, kept_bytes: 0, seen: BTreeSet::new() };
        let mut policy = users.strongest(batch, &chunk, file.id, share)?.unwrap_or(ceiling);
        if chunk.state() == ChunkState::Open {
            // Its chain has that many datanodes, and its writer appends for other files.
            policy.replication = ceiling.replication;
        }
        store(batch, id, chunk, policy);
    }
    Ok(())
}

/// What a file has of a chunk.
#[derive(Debug, Clone, Copy)]
struct Share {
    /// Offset of one of its extents in the chunk.
    offset: u64,
    bytes: u64,
}

fn shares(view: &dyn View, file: &InodeRef) -> Result<BTreeMap<u64, Share>, StoreError> {
    let mut shares = BTreeMap::new();
    for extent in extents::touching(view, file.id, &file.inode, (0, u64::MAX), usize::MAX)? {
        shares.entry(extent.chunk).or_insert(Share { offset: extent.chunk_offset, bytes: 0 }).bytes +=
            extent.length;
    }
    Ok(shares)
}

/// The users of a chunk that were looked at so far.
struct Users {
    chunk: u64,
    /// A policy that is known to serve all users.
    ceiling: Policy,
    policy: Policy,
    /// Bytes of the chunk that snapshots keep for these files.
    kept_bytes: u64,
    seen: BTreeSet<u64>,
}

impl Users {
    /// Returns the strongest policy of all users; `None`: the ceiling is needed, or not all users are known.
    fn strongest(
        mut self,
        view: &dyn View,
        chunk: &Chunk,
        file: u64,
        share: Share,
    ) -> Result<Option<Policy>, StoreError> {
        if !self.add(view, [file])? {
            return Ok(None);
        }
        if chunk.live_bytes != share.bytes {
            // The files of a chunk are changed one by one, and all but the last find one that was not. Usually it is the next
            // one or the first, so that all are read only once.
            for (from, limit) in [(share.offset, SAMPLE), (0, SAMPLE), (0, MAX_REFERENCES)] {
                let (files, is_complete) = sharers(view, self.chunk, from, limit)?;
                if !self.add(view, files)? || (limit == MAX_REFERENCES && !is_complete) {
                    return Ok(None);
                }
            }
        }
        // No index leads to a snapshot's file that has no bytes in the chunk any more.
        Ok((self.kept_bytes == chunk.kept_bytes).then_some(self.policy))
    }

    /// Adds files as they are, and as snapshots have them. Returns false once the ceiling is reached.
    fn add(&mut self, view: &dyn View, files: impl IntoIterator<Item = u64>) -> Result<bool, StoreError> {
        for id in files {
            if self.policy.serves(self.ceiling) {
                break;
            }
            if !self.seen.insert(id) {
                continue;
            }
            if let Some(file) = records::inode(view, id)? {
                self.policy = self.policy.join(Policy::of_file(&file));
            }
            for earlier in kept_inodes(view, id)? {
                let here = earlier.extents.iter().filter(|extent| extent.chunk == self.chunk);
                let bytes: u64 = here.map(|extent| extent.length).sum();
                self.kept_bytes += bytes;
                // Extents outside of the inode are shared with the current file until they change.
                if bytes > 0 || earlier.spilled {
                    self.policy = self.policy.join(Policy::of_file(&earlier));
                }
            }
        }
        Ok(!self.policy.serves(self.ceiling))
    }
}

/// Returns the files of fewer than `limit` extents of a chunk from an offset on, and whether there are no more.
fn sharers(
    view: &dyn View,
    chunk: u64,
    from: u64,
    limit: usize,
) -> Result<(BTreeSet<u64>, bool), StoreError> {
    let (mut files, mut references) = (BTreeSet::new(), 0);
    view.scan(Table::ChunkRef, &key::two(chunk, from), &key::after(chunk), &mut |at, _| {
        references += 1;
        files.extend(key::number(at, 2));
        if references < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok((files, references < limit))
}

/// Returns the earlier records of a file that are kept for snapshots.
fn kept_inodes(view: &dyn View, id: u64) -> Result<Vec<Inode>, StoreError> {
    let at = |seq| key::old(Table::Inode as u8, &key::one(id), seq);
    let mut kept = Vec::new();
    view.scan(Table::SnapshotHistory, &at(0), &at(MAX_SNAPSHOTS), &mut |_, value| {
        kept.extend(copy_on_write::record(value).map(|record| records::decode(Table::Inode, record)));
        ControlFlow::Continue(())
    })?;
    kept.into_iter().collect()
}

/// Adapts the chunks of a file as version 0.1.0 does, with which a group has to decide alike during an upgrade.
fn change_as_released(batch: &mut Batch, file: &InodeRef, wanted: Policy) -> ApplyResult<()> {
    for (id, share) in shares(batch, file)? {
        let chunk = batch.chunk(id)?;
        let may_fall = chunk.state() == ChunkState::Sealed && chunk.kept_bytes == 0;
        let replication = match wanted.replication < chunk.replication {
            true if may_fall && chunk.live_bytes == share.bytes => wanted.replication,
            true if may_fall && batch.meta.feature_level >= SHARED_CHUNKS => {
                match sharers(batch, id, 0, RELEASED_MAX_REFERENCES)? {
                    (files, true) => {
                        let mut most = wanted.replication;
                        for other in files.into_iter().filter(|other| *other != file.id) {
                            most = most.max(batch.inode(other)?.replication);
                        }
                        most
                    }
                    (_, false) => chunk.replication,
                }
            }
            true => chunk.replication,
            false => wanted.replication,
        };
        store(batch, id, chunk, Policy { replication, coding: wanted.coding });
    }
    Ok(())
}
