//! Storage classes in the records: those that a chunk belongs on, and those that its replicas and the datanodes have.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{ChunkState, Classes, RecordClasses, Tiering, outcome};
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::{Chunk, ReplicaClass};

use crate::data::stripe;
use crate::error::{ApplyResult, NOTHING};
use crate::levels::LEVEL_0_4;
use crate::store::Table;
use crate::txn::batch::Batch;
use crate::{key, records, require_level};

/// Maximum number of replicas in one `RecordClasses`.
pub const MAX_RECORDED: usize = 1024;

/// Returns the class of a replica, if it is recorded.
pub fn of_replica(chunk: &Chunk, node: u32) -> Option<StorageClass> {
    let known = chunk.replica_classes.iter().find(|known| known.node == node)?;
    Some(StorageClass::from_number(known.storage_class))
}

/// Returns a class for each replica that a chunk wants on it, and that its record does not show there.
pub fn unmet(chunk: &Chunk) -> Vec<StorageClass> {
    let present = chunk.replica_classes.iter().map(|known| StorageClass::from_number(known.storage_class));
    chunk
        .classes
        .map_or_else(Vec::new, |classes| classes.unmet(stripe::wanted_replicas(chunk) as usize, present))
}

/// Whether a chunk is sealed and needed, and its record does not show its classes as met.
pub fn is_off_class(chunk: &Chunk) -> bool {
    chunk.state() == ChunkState::Sealed && !records::is_dead(chunk) && !unmet(chunk).is_empty()
}

/// Returns the class that clients are told of the replica at an index. In an open chunk, it is the wanted one.
pub(super) fn shown(chunk: &Chunk, index: usize) -> StorageClass {
    match chunk.classes {
        Some(classes) if chunk.state() == ChunkState::Open => classes.slots(index + 1)[index],
        _ => of_replica(chunk, chunk.replicas[index]).unwrap_or_default(),
    }
}

/// Returns the classes of a new chunk for those in a request.
pub(super) fn requested(batch: &Batch, classes: Option<Classes>) -> ApplyResult<Option<Classes>> {
    let classes = classes.filter(|classes| !classes.is_any() && batch.meta.feature_level >= LEVEL_0_4);
    if let Some(Classes { rest, first }) = classes {
        Tiering { rest, first, ..Tiering::default() }.check()?;
    }
    Ok(classes)
}

/// Sets the classes that a chunk belongs on. A relocation for the old ones may be under way, so it forgets where it is.
pub(super) fn assign(chunk: &mut Chunk, classes: Option<Classes>) {
    if chunk.classes != classes {
        chunk.classes = classes;
        chunk.replica_classes.clear();
    }
}

/// Sets the class of a replica; `None`: it is not known. Returns whether the record has changed.
pub(super) fn note(chunk: &mut Chunk, node: u32, class: Option<u64>) -> bool {
    let class = class.filter(|_| chunk.classes.is_some() && chunk.replicas.contains(&node));
    if of_replica(chunk, node).map(StorageClass::number) == class {
        return false;
    }
    chunk.replica_classes.retain(|known| known.node != node);
    chunk.replica_classes.extend(class.map(|storage_class| ReplicaClass { node, storage_class }));
    true
}

/// Forgets the classes of replicas that a chunk no longer lists.
pub(super) fn prune(chunk: &mut Chunk) {
    chunk.replica_classes.retain(|known| chunk.replicas.contains(&known.node));
}

/// Gives the parity and the emptied parts of a stripe the classes of the first part whose files want the stripe.
pub(super) fn align_stripe(batch: &mut Batch, ids: &[u64]) -> ApplyResult<()> {
    let parts = ids.iter().map(|id| batch.chunk(*id)).collect::<ApplyResult<Vec<Chunk>>>()?;
    let wants_stripe = |part: &&Chunk| {
        stripe::is_used(part) && part.stripe.as_ref().is_some_and(|own| own.coding == part.coding)
    };
    let Some(classes) = parts.iter().find(wants_stripe).map(|part| part.classes) else { return Ok(()) };

    for (&id, mut part) in ids.iter().zip(parts) {
        if !stripe::is_used(&part) && part.classes != classes {
            assign(&mut part, classes);
            batch.set_chunk(id, &part);
        }
    }
    Ok(())
}

pub(crate) fn record(batch: &mut Batch, request: &RecordClasses) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_4)?;
    if request.replicas.len() > MAX_RECORDED {
        return Err(ErrorCode::TooLarge.because(format!("{} replicas", request.replicas.len())).into());
    }

    for replica in &request.replicas {
        if let Some(mut chunk) = records::chunk(batch, replica.chunk)?
            && note(&mut chunk, replica.node, Some(replica.storage_class))
        {
            batch.set_chunk(replica.chunk, &chunk);
        }
    }

    if let Some(learned) = &request.datanode
        && let Some(mut datanode) = records::datanode(batch, learned.node)?
    {
        datanode.class_digest = learned.class_digest;
        datanode.classes.clone_from(&learned.classes);
        datanode.classes.sort_unstable();
        datanode.classes.dedup();
        batch.set_record(Table::Datanode, &key::node(learned.node), &datanode);
    }
    Ok(NOTHING)
}
