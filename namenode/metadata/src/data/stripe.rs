//! Stripes in the state machine: chunks that need one replica each, because parity computed from them restores those that
//! are lost (`docs/internals/decisions/0027-erasure-coding.md`).
//!
//! A chunk keeps its content and its place in files when it becomes a part of a stripe. So no file changes, and readers
//! notice nothing.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::coding::Coding;
use cairn_proto::fs::{
    BeginStripe, ChunkAllocated, ChunkState, DissolveStripe, FormStripe, PlacedPart, ReplicaInfo, StripeInfo,
    StripePart, outcome,
};
use cairn_proto::store::{Chunk, Datanode, Stripe};
use cairn_proto::{Error, ErrorCode};

use crate::data::{chunk, classes};
use crate::error::{ApplyResult, NOTHING};
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::records;
use crate::store::{StoreError, View};
use crate::txn::batch::Batch;

fn invalid(detail: String) -> Error {
    ErrorCode::Invalid.because(detail)
}

fn coding(number: u32) -> Result<Coding, Error> {
    Coding::from_number(number).ok_or_else(|| invalid(format!("{number} is no erasure coding")))
}

/// Returns how many replicas a chunk needs.
pub fn wanted_replicas(chunk: &Chunk) -> u32 {
    match &chunk.stripe {
        Some(stripe) if relies_on(chunk, stripe) => 1,
        _ => chunk.replication.max(1),
    }
}

/// Whether the files of a chunk, or the other chunks of its stripe, leave it with one replica.
fn relies_on(chunk: &Chunk, stripe: &Stripe) -> bool {
    chunk.coding == stripe.coding || is_parity(stripe)
}

/// Whether the chunk with this record of its stripe is one that was computed.
pub fn is_parity(stripe: &Stripe) -> bool {
    Coding::from_number(stripe.coding).is_some_and(|coding| stripe.index as usize >= coding.data())
}

/// Whether the chunk needs the others of its stripe: it has bytes of files, which want the stripe or lack replicas.
pub fn needs_stripe(chunk: &Chunk) -> bool {
    chunk.stripe.as_ref().is_some_and(|stripe| is_used(chunk) && relies_on(chunk, stripe))
        || lacks_replicas(chunk)
}

/// Whether the chunk is in a stripe, has bytes of files, and has fewer replicas than it would need without the stripe.
pub fn lacks_replicas(chunk: &Chunk) -> bool {
    chunk.stripe.is_some() && is_used(chunk) && chunk.replicas.len() < chunk.replication.max(1) as usize
}

/// Whether a file or a snapshot has bytes of the chunk.
pub(super) fn is_used(chunk: &Chunk) -> bool {
    chunk.live_bytes > 0 || chunk.kept_bytes > 0
}

/// Allocates the parity chunks of a stripe, with consecutive ids. They are garbage until the stripe is formed.
pub(crate) fn begin(batch: &mut Batch, request: &BeginStripe) -> ApplyResult<outcome::Result> {
    let coding = coding(request.coding)?;
    if !(1..=batch.meta.chunk_size).contains(&request.length) {
        return Err(invalid(format!("parity of {} bytes", request.length)).into());
    }
    let first = batch.meta.next_chunk;
    let chunk = Chunk {
        state: ChunkState::Sealed.into(),
        length: request.length,
        replication: 1,
        classes: classes::requested(batch, request.classes)?,
        dead_since_ns: batch.now,
        ..Chunk::default()
    };
    for id in first..first + coding.parity() as u64 {
        batch.meta.next_chunk += 1;
        batch.meta.sealed_chunks += 1;
        batch.set_chunk(id, &chunk);
    }
    Ok(outcome::Result::Allocated(ChunkAllocated { chunk: Some(chunk::info(batch, first, &chunk)?) }))
}

/// Joins chunks to a stripe. Only from now on, their other replicas may be deleted.
pub(crate) fn form(batch: &mut Batch, request: &FormStripe) -> ApplyResult<outcome::Result> {
    let coding = coding(request.coding)?;
    let ids: BTreeSet<u64> = request.parts.iter().map(|part| part.chunk).collect();
    let nodes: BTreeSet<u32> = request.parts.iter().map(|part| part.node).collect();
    // Beside dead datanodes, parts may share one, as long as the stripe survives its failure.
    let fewest_nodes = if batch.meta.feature_level >= LEVEL_0_3 { coding.data() + 1 } else { coding.parts() };
    if ids.len() != coding.parts() || nodes.len() < fewest_nodes || request.parts.len() != coding.parts() {
        return Err(invalid(format!("{coding} needs {} chunks on as many datanodes", coding.parts())).into());
    }
    let length = batch.chunk(request.parts[coding.data()].chunk)?.length;
    let chunks: Vec<u64> = request.parts.iter().map(|part| part.chunk).collect();
    for (index, part) in request.parts.iter().enumerate() {
        let mut chunk = batch.chunk(part.chunk)?;
        let is_data = index < coding.data();
        let is_usable = match is_data {
            true => !records::is_dead(&chunk) && chunk.coding == request.coding && chunk.length <= length,
            false => records::is_dead(&chunk) && chunk.length == length,
        };
        let is_whole = chunk.state() == ChunkState::Sealed
            && chunk.stripe.is_none()
            && !chunk.blake3.is_empty()
            && chunk.replicas.contains(&part.node);
        if !is_usable || !is_whole {
            return Err(invalid(format!("chunk {} cannot be part {index} of a stripe", part.chunk)).into());
        }
        let (kept, others): (Vec<u32>, Vec<u32>) =
            chunk.replicas.iter().copied().partition(|node| *node == part.node);
        chunk.replicas = kept;
        classes::prune(&mut chunk);
        chunk.pending_deletion.extend(others);
        chunk.stripe = Some(Stripe { coding: request.coding, index: index as u32, chunks: chunks.clone() });
        chunk.dead_since_ns = 0;
        batch.set_chunk(part.chunk, &chunk);
    }
    classes::align_stripe(batch, &chunks)?;
    Ok(NOTHING)
}

/// Separates the chunks of a stripe. Its parity becomes garbage, and so do chunks without bytes of files.
pub(crate) fn dissolve(batch: &mut Batch, request: &DissolveStripe) -> ApplyResult<outcome::Result> {
    let Some(stripe) = batch.chunk(request.chunk)?.stripe else { return Ok(NOTHING) };
    // A stripe that has lost too many parts is of no use to files that want it, either.
    let objects = if batch.meta.feature_level >= LEVEL_0_2 { lacks_replicas } else { needs_stripe };
    for &id in &stripe.chunks {
        if objects(&batch.chunk(id)?) {
            return Err(invalid(format!("chunk {id} needs its stripe")).into());
        }
    }
    for &id in &stripe.chunks {
        let mut chunk = batch.chunk(id)?;
        chunk.stripe = None;
        chunk.dead_since_ns = if records::is_dead(&chunk) { batch.now } else { 0 };
        batch.set_chunk(id, &chunk);
    }
    Ok(NOTHING)
}

/// Returns the records of all parts of a stripe, in order.
pub(crate) fn parts(view: &dyn View, stripe: &Stripe) -> Result<Vec<Chunk>, StoreError> {
    stripe.chunks.iter().map(|id| Ok(records::chunk(view, *id)?.unwrap_or_default())).collect()
}

/// Returns where the other parts are of the chunk with this record of its stripe.
pub(crate) fn other_parts(stripe: &Stripe, parts: &[Chunk]) -> Vec<PlacedPart> {
    let all = stripe.chunks.iter().zip(parts).enumerate();
    let others = all.filter(|(index, _)| *index != stripe.index as usize);
    others.map(|(_, (&chunk, part))| PlacedPart { chunk, holders: part.replicas.clone() }).collect()
}

/// Returns datanodes that can compute a chunk from the other parts of its stripe: one more than the stripe may lose.
pub(crate) fn computed_by(
    view: &dyn View,
    stripe: &Stripe,
    parts: &[Chunk],
) -> Result<Vec<ReplicaInfo>, StoreError> {
    let mut datanodes = BTreeMap::new();
    let mut info = StripeInfo { coding: stripe.coding, index: stripe.index, ..StripeInfo::default() };
    for (&chunk, part) in stripe.chunks.iter().zip(parts) {
        let mut addresses = Vec::with_capacity(part.replicas.len());
        for &node in &part.replicas {
            let datanode = records::datanode(view, node)?.unwrap_or_default();
            addresses.push(datanode.address.clone());
            datanodes.insert(node, datanode);
        }
        info.parts.push(StripePart { chunk, length: part.length, addresses });
    }
    // Each chunk begins with another datanode. Those with its own replicas come last: they do not compute it.
    let (before, after) = parts.split_at(parts.len().min(stripe.index as usize + 1));
    let own = before.last().map_or(&[][..], |own| own.replicas.as_slice());
    let mut nodes: Vec<u32> = after.iter().chain(before).flat_map(|part| part.replicas.clone()).collect();
    nodes.sort_by_key(|node| own.contains(node));
    let computers = nodes.into_iter().filter_map(|node| {
        let Datanode { address, host, rack, .. } = datanodes.remove(&node)?;
        Some(ReplicaInfo { node, address, host, rack, stripe: Some(info.clone()), ..ReplicaInfo::default() })
    });
    Ok(computers.take(Coding::from_number(stripe.coding).map_or(0, Coding::parity) + 1).collect())
}
