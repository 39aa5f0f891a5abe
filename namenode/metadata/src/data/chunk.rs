//! Chunks and their replicas: allocation, sealing, live bytes, and the datanodes that hold replicas.

use cairn_proto::fs::{
    AddReplica, AllocateChunk, ChunkAllocated, ChunkInfo, ChunkState, MarkReplicaForDeletion, PurgeChunk,
    ReplicaDeleted, ReplicaInfo, SealChunk, SetChunkDigest, outcome,
};
use cairn_proto::limits::{MAX_CHUNK_SIZE, MAX_REPLICATION};
use cairn_proto::store::Chunk;
use cairn_proto::{ErrorCode, fs};

use crate::data::{classes, policy, stripe, tail};
use crate::error::{ApplyResult, NOTHING};
use crate::levels::LEVEL_0_2;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Maximum number of open chunks of one session.
const MAX_OPEN_CHUNKS: usize = 1024;

/// Returns the description of a chunk; the leader adds the liveness of its datanodes.
pub(crate) fn info(view: &dyn View, id: u64, chunk: &Chunk) -> Result<ChunkInfo, StoreError> {
    let mut replicas = Vec::with_capacity(chunk.replicas.len());
    for (index, &node) in chunk.replicas.iter().enumerate() {
        let datanode = records::datanode(view, node)?.unwrap_or_default();
        replicas.push(ReplicaInfo {
            node,
            address: datanode.address,
            host: datanode.host,
            rack: datanode.rack,
            liveness: fs::Liveness::Unknown.into(),
            bad: false,
            storage_class: classes::shown(chunk, index).number(),
            ..ReplicaInfo::default()
        });
    }
    let (computed_by, others) = match &chunk.stripe {
        Some(stripe) => {
            let parts = stripe::parts(view, stripe)?;
            (stripe::computed_by(view, stripe, &parts)?, stripe::other_parts(stripe, &parts))
        }
        None => (Vec::new(), Vec::new()),
    };
    Ok(ChunkInfo {
        chunk: id,
        state: chunk.state,
        length: chunk.length,
        live_bytes: chunk.live_bytes,
        kept_bytes: chunk.kept_bytes,
        replication: stripe::wanted_replicas(chunk),
        session: if chunk.state() == ChunkState::Open { chunk.session } else { 0 },
        replicas,
        blake3: chunk.blake3.clone(),
        coding: chunk.stripe.as_ref().map_or(0, |stripe| stripe.coding),
        computed_by,
        others,
        classes: chunk.classes,
        is_removed: false,
    })
}

pub(crate) fn allocate(
    batch: &mut Batch,
    session: u64,
    request: &AllocateChunk,
) -> ApplyResult<outcome::Result> {
    let wanted = if request.replication == 0 { batch.meta.default_replication } else { request.replication };
    if wanted > MAX_REPLICATION {
        return Err(ErrorCode::Invalid.because(format!("replication {wanted}")).into());
    }
    let classes = classes::requested(batch, request.classes)?;
    let mut targets = Vec::new();
    for &node in &request.targets {
        if records::datanode(batch, node)?.is_some() && !targets.contains(&node) {
            targets.push(node);
        }
    }
    if targets.is_empty() {
        return Err(ErrorCode::InsufficientDatanodes.into());
    }
    if records::seconds(batch, Table::SessionChunk, session)?.len() >= MAX_OPEN_CHUNKS {
        return Err(ErrorCode::Unavailable.because("the session has too many open chunks").into());
    }
    let id = batch.meta.next_chunk;
    batch.meta.next_chunk += 1;
    batch.meta.open_chunks += 1;
    for &node in &targets {
        batch.set(Table::NodeChunk, &key::node_chunk(node, id), Vec::new());
    }
    batch.set(Table::SessionChunk, &key::two(session, id), Vec::new());
    let chunk = Chunk {
        state: ChunkState::Open.into(),
        session,
        replication: wanted,
        replicas: targets,
        classes,
        tiers: classes.map(|_| Box::default()),
        without_records: request.without_records && batch.meta.feature_level >= LEVEL_0_2,
        dead_since_ns: batch.now,
        ..Chunk::default()
    };
    batch.set_chunk(id, &chunk);
    Ok(outcome::Result::Allocated(ChunkAllocated { chunk: Some(info(batch, id, &chunk)?) }))
}

/// Seals a chunk for the session that owns it. Sealing again at the same length succeeds.
pub(crate) fn seal(batch: &mut Batch, session: u64, request: &SealChunk) -> ApplyResult<outcome::Result> {
    let mut chunk = batch.chunk(request.chunk)?;
    if chunk.session != session {
        return Err(ErrorCode::ChunkNotOwned.because(format!("chunk {}", request.chunk)).into());
    }
    if chunk.state() == ChunkState::Sealed {
        if chunk.length == request.length {
            return Ok(NOTHING);
        }
        let detail = format!("chunk {} is sealed at {}, not {}", request.chunk, chunk.length, request.length);
        return Err(ErrorCode::ChunkSealed.because(detail).into());
    }
    if request.length < chunk.length || request.length > MAX_CHUNK_SIZE {
        let detail = format!("chunk {} has {} committed bytes", request.chunk, chunk.length);
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    if chunk.tail_of != 0 {
        tail::commit_sealed(batch, request.chunk, request.length)?;
        chunk = batch.chunk(request.chunk)?;
    }
    seal_at(batch, request.chunk, chunk, request.length);
    Ok(NOTHING)
}

/// Seals a chunk with a tail for the leader, which has ended its chain.
pub(crate) fn seal_tail(batch: &mut Batch, request: &SealChunk) -> ApplyResult<outcome::Result> {
    let chunk = batch.chunk(request.chunk)?;
    if chunk.tail_of == 0 {
        return Ok(NOTHING);
    }
    seal(batch, chunk.session, &SealChunk { length: request.length.max(chunk.length), ..*request })
}

/// Seals a chunk of a silent session for the leader, which has ended its chain, unless the session has been faster.
pub(crate) fn seal_for(batch: &mut Batch, session: u64, request: &SealChunk) -> ApplyResult<()> {
    let is_open = |chunk: &Chunk| chunk.state() == ChunkState::Open && chunk.session == session;
    let Some(chunk) = records::chunk(batch, request.chunk)?.filter(is_open) else { return Ok(()) };

    // A commit record can reach further than the shortest replica.
    let length = request.length.min(batch.meta.chunk_size).max(chunk.length);
    seal(batch, session, &SealChunk { length, ..*request }).map(drop)
}

/// Seals every open chunk of a session that ends, at the committed length.
pub(crate) fn seal_all_of(batch: &mut Batch, session: u64) -> ApplyResult<()> {
    for id in records::seconds(batch, Table::SessionChunk, session)? {
        tail::check_chunk(batch, id)?;
        let chunk = batch.chunk(id)?;
        let committed = chunk.length;
        seal_at(batch, id, chunk, committed);
    }
    Ok(())
}

fn seal_at(batch: &mut Batch, id: u64, mut chunk: Chunk, length: u64) {
    batch.remove(Table::SessionChunk, &key::two(chunk.session, id));
    batch.meta.open_chunks -= 1;
    batch.meta.sealed_chunks += 1;
    chunk.state = ChunkState::Sealed.into();
    chunk.length = length;
    if records::is_dead(&chunk) {
        chunk.dead_since_ns = batch.now;
    }
    batch.set_chunk(id, &chunk);
}

/// Refuses an extent that the session may not commit, and raises the committed length of an open chunk.
pub(crate) fn accept_extent(batch: &mut Batch, session: u64, extent: &fs::Extent) -> ApplyResult<()> {
    let id = extent.chunk;
    let mut chunk = batch.chunk(id)?;
    if chunk.session != session {
        return Err(ErrorCode::ChunkNotOwned.because(format!("chunk {id}")).into());
    }
    let end = extent.chunk_offset.saturating_add(extent.length);
    let most = if chunk.state() == ChunkState::Sealed { chunk.length } else { batch.meta.chunk_size };
    if extent.length == 0 || end > most {
        let detail = format!("{} bytes at {} of chunk {id}", extent.length, extent.chunk_offset);
        return Err(ErrorCode::OutOfRange.because(detail).into());
    }
    if end > chunk.length {
        chunk.length = end;
        batch.set_chunk(id, &chunk);
    }
    Ok(())
}

/// Adds `change` to a chunk's live bytes.
pub(crate) fn count_live(batch: &mut Batch, id: u64, change: i64) -> ApplyResult<()> {
    let mut chunk = batch.chunk(id)?;
    let Some(live) = chunk.live_bytes.checked_add_signed(change) else {
        return Err(StoreError::Damaged(format!("chunk {id} has fewer live bytes than extents")).into());
    };
    chunk.live_bytes = live;
    policy::usage_changed(&mut chunk, change, batch.date);
    chunk.dead_since_ns = if records::is_dead(&chunk) { batch.now } else { 0 };
    batch.meta.live_bytes = batch.meta.live_bytes.saturating_add_signed(change);
    batch.set_chunk(id, &chunk);
    Ok(())
}

/// Adds `change` to the bytes of a chunk that are kept for snapshots.
pub(crate) fn count_kept(batch: &mut Batch, id: u64, change: i64) -> Result<(), StoreError> {
    let damaged = |what: &str| StoreError::Damaged(format!("chunk {id} {what}"));
    let mut chunk = records::chunk(batch, id)?.ok_or_else(|| damaged("is gone, and a file names it"))?;
    let kept = chunk.kept_bytes.checked_add_signed(change);
    chunk.kept_bytes = kept.ok_or_else(|| damaged("keeps fewer bytes than snapshots name"))?;
    policy::usage_changed(&mut chunk, change, batch.date);
    chunk.dead_since_ns = if records::is_dead(&chunk) { batch.now } else { 0 };
    batch.meta.kept_bytes = batch.meta.kept_bytes.saturating_add_signed(change);
    batch.set_chunk(id, &chunk);
    Ok(())
}

pub(crate) fn add_replica(batch: &mut Batch, request: &AddReplica) -> ApplyResult<outcome::Result> {
    let mut chunk = batch.chunk(request.chunk)?;
    if chunk.state() != ChunkState::Sealed {
        return Err(ErrorCode::Invalid.because(format!("chunk {} is open", request.chunk)).into());
    }
    // A lost part may have no other place than a datanode that was to delete it, which waits for a good replica. Only a
    // replica that was computed comes with a digest.
    let is_restored = chunk.stripe.is_some() && !request.blake3.is_empty();
    if is_restored && batch.meta.feature_level >= LEVEL_0_2 {
        chunk.pending_deletion.retain(|node| *node != request.node);
    }
    if records::datanode(batch, request.node)?.is_none() || chunk.pending_deletion.contains(&request.node) {
        return Err(ErrorCode::Invalid
            .because(format!("no replica is wanted on node {}", request.node))
            .into());
    }
    if !request.blake3.is_empty() {
        if request.blake3.len() != 32 || (!chunk.blake3.is_empty() && chunk.blake3 != request.blake3) {
            return Err(ErrorCode::Corrupt
                .because(format!("chunk {} on node {}", request.chunk, request.node))
                .into());
        }
        chunk.blake3 = request.blake3.clone();
    }
    let is_new = !chunk.replicas.contains(&request.node);
    if is_new {
        chunk.replicas.push(request.node);
        chunk.is_given_up = false;
        batch.set(Table::NodeChunk, &key::node_chunk(request.node, request.chunk), Vec::new());
    }
    let class = (request.storage_class != 0).then_some(request.storage_class);
    if classes::note(&mut chunk, request.node, class) || is_new {
        batch.set_chunk(request.chunk, &chunk);
    }
    Ok(NOTHING)
}

/// Removes a replica from the record and marks it for deletion. The last one stays listed even when it is
/// bad, so that its data is never given up. A replica that is not in the record is marked as well, so that it
/// cannot be adopted meanwhile.
pub(crate) fn mark_replica_for_deletion(
    batch: &mut Batch,
    request: &MarkReplicaForDeletion,
) -> ApplyResult<outcome::Result> {
    let mut chunk = batch.chunk(request.chunk)?;
    if chunk.state() != ChunkState::Sealed {
        return Err(ErrorCode::Invalid.because(format!("chunk {} is open", request.chunk)).into());
    }
    if chunk.pending_deletion.contains(&request.node) {
        return Ok(NOTHING);
    }
    if chunk.replicas.contains(&request.node) {
        let left = chunk.replicas.len() - 1;
        if left == 0 || (!request.bad && left < stripe::wanted_replicas(&chunk) as usize) {
            let detail = format!("only {left} replicas of chunk {} would stay", request.chunk);
            return Err(ErrorCode::Invalid.because(detail).into());
        }
        chunk.replicas.retain(|&node| node != request.node);
        classes::prune(&mut chunk);
    } else if records::datanode(batch, request.node)?.is_none() {
        return Err(ErrorCode::Invalid.because(format!("no node {}", request.node)).into());
    }
    chunk.pending_deletion.push(request.node);
    batch.set(Table::NodeChunk, &key::node_chunk(request.node, request.chunk), Vec::new());
    batch.set_chunk(request.chunk, &chunk);
    Ok(NOTHING)
}

pub(crate) fn replica_deleted(batch: &mut Batch, request: &ReplicaDeleted) -> ApplyResult<outcome::Result> {
    let mut chunk = batch.chunk(request.chunk)?;
    if chunk.pending_deletion.contains(&request.node) {
        chunk.pending_deletion.retain(|&node| node != request.node);
        batch.remove(Table::NodeChunk, &key::node_chunk(request.node, request.chunk));
        batch.set_chunk(request.chunk, &chunk);
    }
    Ok(NOTHING)
}

pub(crate) fn purge(batch: &mut Batch, request: &PurgeChunk) -> ApplyResult<outcome::Result> {
    let chunk = batch.chunk(request.chunk)?;
    if chunk.state() != ChunkState::Sealed || !records::is_dead(&chunk) {
        return Err(ErrorCode::Invalid.because(format!("chunk {} is in use", request.chunk)).into());
    }
    for node in chunk.replicas.iter().chain(&chunk.pending_deletion) {
        batch.remove(Table::NodeChunk, &key::node_chunk(*node, request.chunk));
    }
    batch.remove_chunk(request.chunk);
    batch.meta.sealed_chunks -= 1;
    Ok(NOTHING)
}

pub(crate) fn set_digest(batch: &mut Batch, request: &SetChunkDigest) -> ApplyResult<outcome::Result> {
    let mut chunk = batch.chunk(request.chunk)?;
    if chunk.state() != ChunkState::Sealed
        || request.blake3.len() != 32
        || !chunk.replicas.contains(&request.node)
    {
        return Err(ErrorCode::Invalid.because(format!("digest of chunk {}", request.chunk)).into());
    }
    if chunk.blake3.is_empty() {
        chunk.blake3 = request.blake3.clone();
        batch.set_chunk(request.chunk, &chunk);
    } else if chunk.blake3 != request.blake3 {
        return Err(ErrorCode::Corrupt
            .because(format!("chunk {} on node {}", request.chunk, request.node))
            .into());
    }
    Ok(NOTHING)
}
