//! The policy of a chunk: the strongest of those of the files and snapshots with bytes in it.
//!
//! It rises whenever a file gets bytes of the chunk. It falls when the policy of a file is set, or in a [`review`] after a
//! user has left, and only if all who use the chunk are known. The chunks of a file with many extents follow it in steps
//! ([`relabel`]). A chunk with a user that has a storage class or aging falls only by the rules of [`tiers`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::fs::{ChunkState, Extent, ReviewPolicy, outcome};
use cairn_proto::store::{Chunk, ChunkShare, Inode, PolicyState, Relabeling, Tier};

use crate::data::tiers::{self, Demand};
use crate::data::{backlog, extents, tier_review};
use crate::error::{ApplyResult, NOTHING};
use crate::key;
use crate::levels::{LEVEL_0_2, LEVEL_0_4, LEVEL_0_5, SHARED_CHUNKS};
use crate::records::{self, InodeRef};
use crate::snapshot::copy_on_write;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Maximum number of extents that are read to find out who uses a chunk: enough for files of 2 KiB.
pub(crate) const MAX_REFERENCES: usize = if cfg!(test) { 512 } else { 32_768 };
/// The same below [`LEVEL_0_2`].
const RELEASED_MAX_REFERENCES: usize = 4096;
/// Number of extents that are read for a quick answer.
const SAMPLE: usize = 128;
/// Number of references that cost as much to read as one extent costs to change.
const REFERENCES_PER_EXTENT: usize = 8;
/// Number of chunks of which a relabeling remembers the file's share.
const MAX_SHARES: usize = 64;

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

    pub fn of_tier(tier: Tier) -> Policy {
        Policy { replication: tier.replication, coding: tier.coding }
    }

    /// Returns the policy of the tier that a file has at a date.
    fn at_date(file: &Inode, date_ns: i64) -> Policy {
        Policy::of_tier(Demand::of(file, date_ns).tier)
    }

    pub fn assign_to(self, chunk: &mut Chunk) {
        chunk.replication = self.replication;
        chunk.coding = self.coding;
    }

    /// Returns the strongest policy that a file has had while its chunks were being relabeled, if they still are.
    pub fn pending(file: &Inode) -> Option<Policy> {
        let pass = file.backlog.as_ref()?.relabeling.as_ref()?;
        Some(Policy { replication: pass.replication, coding: pass.coding })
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

/// Stores a chunk with a policy, and with `state` unless it has a later one. One with tiers becomes due instead.
fn store(batch: &mut Batch, id: u64, mut chunk: Chunk, policy: Policy, state: PolicyState) {
    if chunk.tiers.is_some() {
        policy.assign_to(&mut chunk);
        return tiers::store_outdated(batch, id, chunk);
    }

    let is_later = batch.meta.feature_level >= LEVEL_0_4 && state > chunk.policy_state();
    if is_later {
        chunk.set_policy_state(state);
    }
    if is_later || policy != Policy::of_chunk(&chunk) {
        policy.assign_to(&mut chunk);
        batch.set_chunk(id, &chunk);
    }
}

/// Returns the state of a chunk that gets `policy` for a file that asks for `wanted`. `is_shared`: it has other users.
fn state_with(chunk: &Chunk, policy: Policy, wanted: Policy, is_shared: bool) -> PolicyState {
    let is_mixed = policy != wanted || (is_shared && policy != Policy::of_chunk(chunk));
    if is_mixed { PolicyState::Mixed } else { PolicyState::Uniform }
}

/// Notes a change of the bytes that files or snapshots have in a chunk. The caller stores the chunk.
pub(crate) fn usage_changed(chunk: &mut Chunk, change: i64, date_ns: i64) {
    tiers::usage_changed(chunk, change, date_ns);
    if change < 0 && chunk.policy_state() == PolicyState::Mixed {
        chunk.set_policy_state(PolicyState::Stale);
    }
}

/// Gives a sealed chunk with a stale policy that of its present users. A removal does not, as it would read all of them.
pub(crate) fn review(batch: &mut Batch, request: &ReviewPolicy) -> ApplyResult<outcome::Result> {
    if !request.outdated.is_empty() && batch.meta.feature_level >= LEVEL_0_5 {
        return tiers::outdate_existing(batch, &request.outdated).map(|()| NOTHING);
    }

    let id = request.chunk;
    let mut chunk = batch.chunk(id)?;
    if chunk.tiers.is_some() {
        return tier_review::step(batch, id).map(|_| NOTHING);
    }
    if chunk.policy_state() != PolicyState::Stale || chunk.state() != ChunkState::Sealed {
        return Ok(NOTHING);
    }
    chunk.set_policy_state(PolicyState::Mixed);
    batch.set_chunk(id, &chunk);

    // Any file leads to the others. A chunk that only snapshots use keeps its policy.
    let (files, _) = sharers(batch, id, 0, 1)?;
    if let Some(&first) = files.first()
        && let Some(inode) = records::stored_inode(batch, first)?
    {
        judge(batch, &InodeRef { id: first, inode }, id, Share { offset: 0, bytes: 0 })?;
    }
    Ok(NOTHING)
}

/// Notes the policy of a file that is about to get bytes of a chunk.
pub(crate) fn admit(batch: &mut Batch, id: u64, file: &Inode) -> ApplyResult<()> {
    if file.tiering.is_some() {
        tiers::admit(batch, id, file)
    } else {
        raise(batch, id, Policy::of_file(file))
    }
}

/// Has a chunk serve a policy for a user that is about to get or keep bytes of it.
pub(crate) fn raise(batch: &mut Batch, id: u64, wanted: Policy) -> ApplyResult<()> {
    let chunk = batch.chunk(id)?;
    let mut policy = Policy::of_chunk(&chunk).join(wanted);
    let is_first = chunk.live_bytes == 0 && chunk.kept_bytes == 0;
    if is_first || batch.meta.feature_level < LEVEL_0_2 {
        policy.coding = wanted.coding;
    }
    let state = state_with(&chunk, policy, wanted, !is_first);
    store(batch, id, chunk, policy, state);
    Ok(())
}

/// As [`admit`], for bytes of `file` that move from one chunk into another.
pub(crate) fn carry_over(batch: &mut Batch, (from, into): (u64, u64), file: &Inode) -> ApplyResult<()> {
    let source = batch.chunk(from)?;
    if source.tiers.is_some() || file.tiering.is_some() {
        tiers::outdate(batch, into)?;
    }

    let mut wanted = Policy::at_date(file, batch.date);
    if batch.meta.snapshots > 0 && batch.meta.feature_level >= LEVEL_0_2 {
        // A snapshot may share the extent, with a policy that the file had before.
        wanted = Policy::pending(file).unwrap_or(wanted).join(Policy::of_chunk(&source));
    }
    raise(batch, into, wanted)?;

    // The user that asked for more may not have come along.
    let chunk = batch.chunk(into)?;
    let policy = Policy::of_chunk(&chunk);
    if policy != Policy::of_file(file) {
        store(batch, into, chunk, policy, PolicyState::Stale);
    }
    Ok(())
}

/// Notes that an extent of a file is about to leave a chunk.
pub(crate) fn before_removal(batch: &mut Batch, file: &mut Inode, chunk: u64) -> ApplyResult<()> {
    let Some(pending) = Policy::pending(file) else { return Ok(()) };
    if let Some(pass) = relabeling(file) {
        pass.shares.retain(|share| share.chunk != chunk);
    }
    // A snapshot may keep the extent, with a policy that would now never reach the chunk.
    if batch.meta.snapshots == 0 {
        return Ok(());
    }
    if file.tiering.is_some() {
        tiers::outdate(batch, chunk)?;
    }
    raise(batch, chunk, pending)
}

fn relabeling(file: &mut Inode) -> Option<&mut Relabeling> {
    file.backlog.as_mut()?.relabeling.as_mut()
}

/// Stores a file with another policy, and adapts its chunks, or the first ones of many.
pub(crate) fn change(batch: &mut Batch, file: &mut InodeRef, wanted: Policy) -> ApplyResult<()> {
    let is_released_rule = batch.meta.feature_level < LEVEL_0_2;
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
    begin_relabeling(batch, file);
    relabel(batch, file)?;
    backlog::store(batch, file);
    Ok(())
}

/// Has all chunks of a file judged again, from the first one on. The caller stores the file.
pub(super) fn begin_relabeling(batch: &mut Batch, file: &mut InodeRef) {
    let wanted = Policy::at_date(&file.inode, batch.date);
    let Policy { replication, coding } = Policy::pending(&file.inode).unwrap_or(wanted).join(wanted);
    backlog::begin(batch, file.id, &mut file.inode).relabeling =
        Some(Relabeling { replication, coding, ..Relabeling::default() });
}

/// Adapts the chunks of the next extents of a file to its policy, if that has changed. The caller stores the file.
pub(crate) fn relabel(batch: &mut Batch, file: &mut InodeRef) -> ApplyResult<()> {
    let Some(mut pass) = relabeling(&mut file.inode).cloned() else { return Ok(()) };
    let most = batch.extents_allowed();
    let mut page = extents::touching(batch, file.id, &file.inode, (pass.from, u64::MAX), most + 1)?;
    pass.from = page.get(most).map_or(u64::MAX, |left_out| left_out.file_offset);
    page.truncate(most);
    let mut passed: BTreeMap<u64, u64> = BTreeMap::new();
    let (shares, mut references) = (shares(&page), 0);
    for extent in &page {
        if let Entry::Vacant(first) = passed.entry(extent.chunk) {
            if references / REFERENCES_PER_EXTENT > most {
                pass.from = extent.file_offset;
                break;
            }
            let known = pass.shares.iter().position(|share| share.chunk == extent.chunk);
            let earlier = known.map(|at| pass.shares.remove(at).bytes);
            first.insert(earlier.unwrap_or(0));
            let mut share = shares[&extent.chunk];
            share.bytes += earlier.unwrap_or(0);
            // A chunk that was judged can only fall further if it turns out to be all the file's.
            if earlier.is_none() || batch.chunk(extent.chunk)?.live_bytes == share.bytes {
                references += judge(batch, file, extent.chunk, share)?;
            }
        }
        *passed.entry(extent.chunk).or_default() += extent.length;
    }
    batch.spend(page.len() + references / REFERENCES_PER_EXTENT);
    pass.shares.extend(passed.into_iter().map(|(chunk, bytes)| ChunkShare { chunk, bytes }));
    pass.shares.drain(..pass.shares.len().saturating_sub(MAX_SHARES));
    file.inode.backlog.get_or_insert_default().relabeling = Some(pass);
    Ok(())
}

/// Gives a chunk of a file the policy of its users. Returns the number of references that it has read.
fn judge(batch: &mut Batch, file: &InodeRef, id: u64, share: Share) -> ApplyResult<usize> {
    let (mut chunk, wanted) = (batch.chunk(id)?, Policy::at_date(&file.inode, batch.date));
    let ceiling = Policy::of_chunk(&chunk).join(Policy::pending(&file.inode).unwrap_or(wanted));
    if chunk.tiers.is_some() || file.inode.tiering.is_some() {
        // A shared chunk is left to the leader, or each of its files would read all others.
        let is_shared = chunk.live_bytes != share.bytes;
        ceiling.assign_to(&mut chunk);
        tiers::store_outdated(batch, id, chunk);
        return if is_shared { Ok(0) } else { tier_review::step(batch, id) };
    }

    let mut users =
        Users { chunk: id, ceiling, policy: wanted, kept_bytes: 0, seen: BTreeSet::new(), read: 0 };
    let mut policy = users.strongest(batch, &chunk, file.id, share)?.unwrap_or(ceiling);
    let mut state = state_with(&chunk, policy, wanted, chunk.live_bytes != share.bytes);
    if chunk.state() == ChunkState::Open && policy.replication != ceiling.replication {
        // Its chain has that many datanodes, and its writer appends for other files.
        policy.replication = ceiling.replication;
        state = PolicyState::Stale;
    }
    store(batch, id, chunk, policy, state);
    Ok(users.read)
}

/// What a file has of a chunk.
#[derive(Debug, Clone, Copy)]
struct Share {
    /// Offset of one of its extents in the chunk.
    offset: u64,
    bytes: u64,
}

fn shares(extents: &[Extent]) -> BTreeMap<u64, Share> {
    let mut shares = BTreeMap::new();
    for extent in extents {
        shares.entry(extent.chunk).or_insert(Share { offset: extent.chunk_offset, bytes: 0 }).bytes +=
            extent.length;
    }
    shares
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
    /// Number of references that were read.
    read: usize,
}

impl Users {
    /// Returns the strongest policy of all users; `None`: the ceiling is needed, or not all users are known.
    fn strongest(
        &mut self,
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
                let (files, read) = sharers(view, self.chunk, from, limit)?;
                self.read += read;
                if !self.add(view, files)? || read == MAX_REFERENCES {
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
            if let Some(file) = records::restorable_inode(view, id)? {
                self.policy = self.policy.join(Policy::of_file(&file));
            }
            for earlier in kept_inodes(view, id, key::SEQ_END)? {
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

/// Returns the files of at most `limit` extents of a chunk from an offset on, and the number of these extents.
fn sharers(
    view: &dyn View,
    chunk: u64,
    from: u64,
    limit: usize,
) -> Result<(BTreeSet<u64>, usize), StoreError> {
    let (mut files, mut references) = (BTreeSet::new(), 0);
    view.scan(Table::ChunkRef, &key::two(chunk, from), &key::after(chunk), &mut |at, _| {
        references += 1;
        files.extend(key::number(at, 2));
        if references < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok((files, references))
}

/// Returns the earlier records of a file that are kept for the snapshots before `end`.
pub(super) fn kept_inodes(view: &dyn View, id: u64, end: u64) -> Result<Vec<Inode>, StoreError> {
    let at = |seq| key::old(Table::Inode as u8, &key::one(id), seq);
    let mut kept = Vec::new();
    view.scan(Table::SnapshotHistory, &at(0), &at(end), &mut |_, value| {
        kept.extend(copy_on_write::record(value).map(|record| records::decode(Table::Inode, record)));
        ControlFlow::Continue(())
    })?;
    kept.into_iter().collect()
}

/// Adapts the chunks of a file as version 0.1.0 does, with which a group has to decide alike during an upgrade.
fn change_as_released(batch: &mut Batch, file: &InodeRef, wanted: Policy) -> ApplyResult<()> {
    for (id, share) in shares(&extents::touching(batch, file.id, &file.inode, (0, u64::MAX), usize::MAX)?) {
        let chunk = batch.chunk(id)?;
        let may_fall = chunk.state() == ChunkState::Sealed && chunk.kept_bytes == 0;
        let replication = match wanted.replication < chunk.replication {
            true if may_fall && chunk.live_bytes == share.bytes => wanted.replication,
            true if may_fall && batch.meta.feature_level >= SHARED_CHUNKS => {
                match sharers(batch, id, 0, RELEASED_MAX_REFERENCES)? {
                    (files, ..RELEASED_MAX_REFERENCES) => {
                        let mut most = wanted.replication;
                        for other in files.into_iter().filter(|other| *other != file.id) {
                            most = most.max(batch.inode(other)?.replication);
                        }
                        most
                    }
                    _ => chunk.replication,
                }
            }
            true => chunk.replication,
            false => wanted.replication,
        };
        store(batch, id, chunk, Policy { replication, coding: wanted.coding }, PolicyState::Uniform);
    }
    Ok(())
}
