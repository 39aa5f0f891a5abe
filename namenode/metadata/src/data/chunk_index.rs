//! What the state machine derives from the chunk records, so that the leader need not read them all: lists of the chunks
//! that may need work, a digest of each datanode's replicas, and sums.
//!
//! Every change of a record passes through `follow`. A state that was made without the index gets it in steps, in the
//! order of chunk ids. `docs/internals/decisions/0031-chunk-index.md` says why.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use cairn_proto::coding::Coding;
use cairn_proto::fs::{ChunkState, outcome};
use cairn_proto::inventory;
use cairn_proto::store::{Chunk, ChunkIndex, Meta, PolicyState};

use crate::data::stripe::{is_parity, needs_stripe, parts, wanted_replicas};
use crate::data::{aging, classes};
use crate::error::{ApplyResult, NOTHING};
use crate::levels::LEVEL_0_2;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Number of chunks that one command adds to the index.
const CHUNKS_PER_STEP: usize = 2048;
/// A chunk is small if its length is at most the chunk size divided by this.
pub const SMALL_PART: u64 = 4;
/// Number of lists of sparse chunks: a chunk of which nine tenths are live is compacted only in a full cluster.
const SPARSE_LISTS: u64 = 9;

/// Chunks that may need the same kind of work. A chunk can be in several lists; most are in none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum List {
    /// It is open, or is needed and has no digest yet, a stale policy, other than the wanted number of replicas, or one to delete.
    Irregular,
    /// It is a part of a stripe, and shares a datanode with another one.
    Crowded,
    /// It is sealed, and nothing needs it.
    Dead,
    /// It has live bytes, and many like it fit into one chunk.
    Small,
    /// Its files want a coding, and it is in no stripe.
    Uncoded,
    /// It has data, and does not need its stripe; nor do at least half of the parts with data.
    SparePart,
    /// It is sealed and needed, and its record does not show its storage classes as met.
    OffClass,
    /// Some of its files are to leave it for another tier.
    Divided,
    /// So many whole tenths of it are live.
    Sparse(u64),
}

impl List {
    /// Returns the first number of the list's keys. Those from 20 on belong to [`aging`].
    pub fn number(self) -> u64 {
        match self {
            List::Irregular => 1,
            List::Crowded => 2,
            List::Dead => 3,
            List::Small => 4,
            List::Uncoded => 5,
            List::SparePart => 6,
            List::OffClass => 7,
            List::Divided => 8,
            List::Sparse(tenths) => 10 + tenths,
        }
    }

    /// Returns the lists with all chunks of which less than `live_percent` is live.
    pub fn sparse_below(live_percent: u64) -> impl Iterator<Item = List> {
        (0..live_percent.div_ceil(10).min(SPARSE_LISTS)).map(List::Sparse)
    }
}

/// Returns the sums of the index, if it has all chunks.
pub fn complete(meta: &Meta) -> Option<&ChunkIndex> {
    meta.chunk_index.as_ref().filter(|index| index.below == u64::MAX)
}

/// Whether the cluster can have the index, and chunks are missing in it.
pub fn is_due(meta: &Meta) -> bool {
    meta.feature_level >= LEVEL_0_2 && complete(meta).is_none()
}

/// Returns the bytes of the sealed replicas that the records place on a datanode.
pub fn bytes_on(view: &dyn View, node: u32) -> Result<u64, StoreError> {
    summary(view, &key::node(node))
}

/// Returns the digests of a datanode's replicas by range, for the chunk ids from `first` on and below `next`; 0 is no end.
pub fn digests(view: &dyn View, node: u32, first: u64, next: u64) -> Result<BTreeMap<u64, u64>, StoreError> {
    let at = |chunk| key::two(node.into(), inventory::range_of(chunk)).to_vec();
    let end = if next == 0 { key::after(node.into()) } else { at(next) };
    let mut found = BTreeMap::new();
    view.scan(Table::NodeSummary, &at(first), &end, &mut |at, value| {
        found.extend(key::number(at, 1).zip(key::number(value, 0)));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

fn summary(view: &dyn View, at: &[u8]) -> Result<u64, StoreError> {
    let mut number = 0;
    view.get_with(Table::NodeSummary, at, &mut |value| number = key::number(value, 0).unwrap_or(0))?;
    Ok(number)
}

/// Lists the lists that a chunk is in by its own record, whatever the other parts of its stripe are like.
fn lists(chunk: &Chunk, chunk_size: u64) -> impl Iterator<Item = List> + Clone + use<> {
    let (is_sealed, is_dead) = (chunk.state() == ChunkState::Sealed, records::is_dead(chunk));
    let is_irregular = chunk.unsettled
        || chunk.policy_state() == PolicyState::Stale
        || chunk.blake3.is_empty()
        || chunk.replicas.len() != wanted_replicas(chunk) as usize
        || !chunk.pending_deletion.is_empty();
    // The counts say little about a chunk with kept bytes. The leader finds it by `kept_refs`, and measures it.
    let may_compact = is_sealed && chunk.live_bytes > 0 && chunk.kept_bytes == 0;
    let tenths = chunk.live_bytes.saturating_mul(10) / chunk.length.max(1);
    let all = [
        (List::Irregular, !is_sealed || (!is_dead && is_irregular)),
        (List::Dead, is_sealed && is_dead),
        (List::Small, may_compact && chunk.length <= chunk_size / SMALL_PART),
        (List::Uncoded, is_uncoded(chunk, chunk_size)),
        (List::OffClass, classes::is_off_class(chunk)),
        (List::Divided, aging::is_divided(chunk)),
        (List::Sparse(tenths), may_compact && tenths < SPARSE_LISTS),
    ];
    all.into_iter().filter_map(|(list, is_in)| is_in.then_some(list))
}

/// Lists the keys of a chunk in its [`lists`], and in those by date.
fn keys(id: u64, chunk: &Chunk, chunk_size: u64) -> impl Iterator<Item = key::Key> + use<> {
    let by_id = lists(chunk, chunk_size).map(move |list| key::Key::from(&key::two(list.number(), id)));
    by_id.chain(aging::keys(id, chunk))
}

/// Whether a chunk waits for a stripe. Small ones are compacted first.
fn is_uncoded(chunk: &Chunk, chunk_size: u64) -> bool {
    chunk.state() == ChunkState::Sealed
        && chunk.coding != 0
        && chunk.stripe.is_none()
        && !records::is_dead(chunk)
        && chunk.length > chunk_size / SMALL_PART
}

fn is_spare(chunk: &Chunk) -> bool {
    chunk.stripe.as_ref().is_some_and(|stripe| !is_parity(stripe)) && !needs_stripe(chunk)
}

/// Returns the lists that depend on all parts of a stripe, each with whether the chunk is in it.
fn stripe_lists(view: &dyn View, id: u64, chunk: &Chunk) -> Result<[(List, bool); 2], StoreError> {
    let (mut is_crowded, mut spare, mut data) = (false, 0, 0);
    if let Some(stripe) = &chunk.stripe {
        data = Coding::from_number(stripe.coding).map_or(0, Coding::data);
        for (other, part) in stripe.chunks.iter().zip(parts(view, stripe)?) {
            is_crowded |= *other != id && part.replicas.iter().any(|node| chunk.replicas.contains(node));
            spare += usize::from(is_spare(&part));
        }
    }
    Ok([(List::Crowded, is_crowded), (List::SparePart, is_spare(chunk) && spare * 2 >= data)])
}

/// A replica in the summary of its datanode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Share {
    node: u32,
    digest: u64,
    bytes: u64,
}

/// Lists the shares of a chunk's replicas. A digest is the datanode's only if the leader has nothing to do about the
/// replica, and it does not change with each commit into an open chunk.
fn shares(id: u64, chunk: &Chunk) -> impl Iterator<Item = Share> + Clone {
    let (digest, bytes) = match chunk.state() {
        ChunkState::Open => (inventory::unsealed(id), 0),
        _ if chunk.unsettled || chunk.blake3.is_empty() => (inventory::doubtful(id), chunk.length),
        _ => (inventory::sealed(id, chunk.length, &chunk.blake3), chunk.length),
    };
    let dropped = move |&node| Share { node, digest: inventory::doubtful(id), bytes: 0 };
    let held = chunk.replicas.iter().map(move |&node| Share { node, digest, bytes });
    held.chain(chunk.pending_deletion.iter().map(dropped))
}

/// Adds a chunk to the sums, or with a `sign` of -1 takes it out.
pub fn count(sums: &mut ChunkIndex, chunk: &Chunk, chunk_size: u64, sign: i64) {
    let add = |sum: &mut u64, amount: u64| {
        *sum = sum.saturating_add_signed(i64::try_from(amount).unwrap_or(i64::MAX) * sign);
    };
    if chunk.state() == ChunkState::Sealed && !chunk.stripe.as_ref().is_some_and(is_parity) {
        let named = chunk.live_bytes.saturating_add(chunk.kept_bytes);
        add(&mut sums.garbage_bytes, chunk.length.saturating_sub(named));
        add(&mut sums.dead_chunks, u64::from(named == 0));
    }
    add(&mut sums.uncoded_chunks, u64::from(is_uncoded(chunk, chunk_size)));
    add(&mut sums.off_class_chunks, u64::from(classes::is_off_class(chunk)));
    add(&mut sums.tiered_chunks, u64::from(chunk.tiers.is_some()));
    let add_by_parts = |counts: &mut Vec<u64>, parts: usize| {
        counts.resize(counts.len().max(parts + 1), 0);
        add(&mut counts[parts], 1);
        while counts.pop_if(|count| *count == 0).is_some() {}
    };
    let Some(stripe) = &chunk.stripe else {
        if let Some(coding) = Coding::from_number(chunk.coding).filter(|_| !records::is_dead(chunk)) {
            add_by_parts(&mut sums.unstriped_chunks, coding.parts());
        }
        return;
    };
    add(&mut sums.stripes, u64::from(stripe.index == 0));
    if needs_stripe(chunk) {
        add_by_parts(&mut sums.coded_chunks, stripe.chunks.len());
    }
}

/// Updates the index after a chunk's record has changed; `None`: there was or is none.
pub(crate) fn follow(
    batch: &mut Batch,
    id: u64,
    before: Option<&Chunk>,
    now: Option<&Chunk>,
) -> Result<(), StoreError> {
    let Some(below) = batch.meta.chunk_index.as_ref().map(|index| index.below) else { return Ok(()) };
    if id < below {
        replace(batch, id, before, now)?;
    }
    fn placed(chunk: Option<&Chunk>) -> Option<(&[u64], &[u32], bool)> {
        chunk.and_then(|chunk| {
            Some((&chunk.stripe.as_ref()?.chunks[..], &chunk.replicas[..], is_spare(chunk)))
        })
    }
    if placed(before) != placed(now) {
        let parts = placed(now).or(placed(before)).map_or(&[][..], |(parts, ..)| parts);
        for &part in parts.iter().filter(|part| **part < below) {
            let record = records::chunk(batch, part)?.unwrap_or_default();
            note_stripe(batch, part, &record)?;
        }
    }
    Ok(())
}

fn note_stripe(batch: &mut Batch, id: u64, chunk: &Chunk) -> Result<(), StoreError> {
    for (list, is_in) in stripe_lists(batch, id, chunk)? {
        let at = key::two(list.number(), id);
        match (is_in, batch.get(Table::ChunkList, &at)?) {
            (true, None) => batch.set(Table::ChunkList, &at, Vec::new()),
            (false, Some(_)) => batch.remove(Table::ChunkList, &at),
            _ => {}
        }
    }
    Ok(())
}

fn replace(
    batch: &mut Batch,
    id: u64,
    before: Option<&Chunk>,
    now: Option<&Chunk>,
) -> Result<(), StoreError> {
    let chunk_size = batch.meta.chunk_size;
    for (own, other, sign) in [(before, now, -1), (now, before, 1)] {
        let Some(own) = own else { continue };
        count(batch.meta.chunk_index.get_or_insert_default(), own, chunk_size, sign);
        let in_both =
            |at: &key::Key| other.is_some_and(|other| keys(id, other, chunk_size).any(|is| is == *at));
        for at in keys(id, own, chunk_size).filter(|at| !in_both(at)) {
            if sign > 0 {
                batch.set(Table::ChunkList, &at, Vec::new())
            } else {
                batch.remove(Table::ChunkList, &at)
            }
        }
        let in_both = |share: &Share| other.is_some_and(|other| shares(id, other).any(|is| is == *share));
        for share in shares(id, own).filter(|share| !in_both(share)) {
            for (at, amount) in rows(id, share) {
                add_to_summary(batch, &at, amount.wrapping_mul(sign.cast_unsigned()))?;
            }
        }
    }
    Ok(())
}

/// Returns the keys in the table of summaries to which a share adds, each with the amount.
fn rows(id: u64, share: Share) -> [(key::Key, u64); 2] {
    let range = key::two(share.node.into(), inventory::range_of(id));
    [(key::Key::from(&range), share.digest), (key::Key::from(&key::node(share.node)), share.bytes)]
}

fn add_to_summary(batch: &mut Batch, at: &[u8], amount: u64) -> Result<(), StoreError> {
    if amount != 0 {
        match summary(batch, at)?.wrapping_add(amount) {
            0 => batch.remove(Table::NodeSummary, at),
            sum => batch.set(Table::NodeSummary, at, key::one(sum).to_vec()),
        }
    }
    Ok(())
}

/// Adds the next chunks to the index, if any are missing in it.
pub(crate) fn step(batch: &mut Batch) -> ApplyResult<outcome::Result> {
    extend(batch, CHUNKS_PER_STEP)?;
    Ok(NOTHING)
}

/// Adds up to `limit` chunks to the index.
pub(crate) fn extend(batch: &mut Batch, limit: usize) -> Result<(), StoreError> {
    if !is_due(&batch.meta) {
        return Ok(());
    }
    let from = batch.meta.chunk_index.get_or_insert_default().below;
    let (chunks, next) = records::chunks_from(batch, from, limit)?;
    for (id, chunk) in &chunks {
        replace(batch, *id, None, Some(chunk))?;
        if chunk.stripe.is_some() {
            note_stripe(batch, *id, chunk)?;
        }
    }
    batch.meta.chunk_index.get_or_insert_default().below = next.unwrap_or(u64::MAX);
    Ok(())
}

/// Removes up to `limit` records of each table of the index. Returns whether none is left.
pub(crate) fn discard(batch: &mut Batch, limit: usize) -> Result<bool, StoreError> {
    batch.meta.chunk_index = None;
    let mut is_gone = true;
    for table in [Table::ChunkList, Table::NodeSummary] {
        let mut keys = Vec::new();
        batch.scan(table, &[], &[], &mut |at, _| {
            keys.push(at.to_vec());
            if keys.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        is_gone &= keys.len() < limit;
        keys.iter().for_each(|at| batch.remove(table, at));
    }
    Ok(is_gone)
}

/// Derives the index anew from all chunks, and describes where the stored one differs.
pub(crate) fn check(
    view: &dyn View,
    chunks: &BTreeMap<u64, Chunk>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let meta = records::meta(view)?.unwrap_or_default();
    let stored = meta.chunk_index.unwrap_or_default();
    let mut sums = ChunkIndex { below: stored.below, ..ChunkIndex::default() };
    let (mut listed, mut summed) = (BTreeMap::new(), BTreeMap::new());
    for (&id, chunk) in chunks.range(..stored.below) {
        count(&mut sums, chunk, meta.chunk_size, 1);
        let by_stripe =
            stripe_lists(view, id, chunk)?.into_iter().filter_map(|(list, is_in)| is_in.then_some(list));
        for list in lists(chunk, meta.chunk_size).chain(by_stripe) {
            listed.insert(key::two(list.number(), id).to_vec(), 0);
        }
        listed.extend(aging::keys(id, chunk).map(|at| (at.to_vec(), 0)));
        for (at, amount) in shares(id, chunk).flat_map(|share| rows(id, share)) {
            let sum: &mut u64 = summed.entry(at.to_vec()).or_default();
            *sum = sum.wrapping_add(amount);
        }
    }
    summed.retain(|_, sum| *sum != 0);
    for (table, derived) in [(Table::ChunkList, listed), (Table::NodeSummary, summed)] {
        let mut found = BTreeMap::new();
        view.scan(table, &[], &[], &mut |at, value| {
            found.insert(at.to_vec(), key::number(value, 0).unwrap_or(0));
            ControlFlow::Continue(())
        })?;
        if found != derived {
            problems.push(format!("table {} does not match the chunks", table.name()));
        }
    }
    if sums != stored {
        problems.push(format!("the chunks sum up to {sums:?} but the record says {stored:?}"));
    }
    Ok(())
}
