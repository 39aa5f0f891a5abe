//! Reading: layouts locate the bytes, and the nearest replica that has them is read.

mod congestion;
mod given_up;
mod hedge;
mod layout;
mod lot;
mod pool;
mod replicas;
mod short_circuit;

use cairn_proto::capability::Ranges;

pub(crate) use layout::{LayoutCache, Piece, WINDOW};
pub(crate) use pool::Pool;
pub(crate) use replicas::{ChunkSpan, Reader};
pub(crate) use short_circuit::ShortCircuitReader;

/// Returns the datanodes that can deliver a chunk: from a replica, or computed from the rest of its stripe. Only those on
/// the storage class that reads prefer keep their class.
pub(crate) fn sources(chunk: cairn_proto::fs::ChunkInfo) -> Vec<cairn_proto::fs::ReplicaInfo> {
    let preferred = chunk.classes.unwrap_or_default().first;
    let mut sources = chunk.replicas;
    sources.extend(chunk.computed_by);
    for source in sources.iter_mut().filter(|source| source.storage_class != preferred) {
        source.storage_class = 0;
    }
    sources
}

/// Returns the bytes of a chunk that these sources will deliver. They all come with the same capability.
pub(crate) fn granted<'a>(sources: impl IntoIterator<Item = &'a cairn_proto::fs::ReplicaInfo>) -> Ranges<'a> {
    sources.into_iter().next().map(|source| Ranges::of(&source.capability)).unwrap_or_default()
}
