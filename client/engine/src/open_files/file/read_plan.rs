//! Where the parts of a read come from, and which reads of chunks fetch them. No I/O.

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::fs;
use cairn_proto::limits::MAX_PAYLOAD;

use crate::data_path::read::{ChunkSpan, Piece, granted};

/// Maximum number of unneeded bytes between two pieces of a chunk, if one read fetches both: that costs less
/// than two. Less than a block, so that no block is read on account of unneeded bytes alone: it may be
/// damaged.
const MAX_GAP_BYTES: u64 = 16 << 10;
/// Maximum number of unneeded bytes that one read of a file may fetch altogether.
const MAX_UNNEEDED: u64 = 4 << 20;

/// Source of a part of a read.
pub(super) enum Source {
    Memory(Bytes),
    Zeros(u64),
    Chunk(ChunkRead),
}

impl Source {
    /// Returns the replicas of these bytes, if the leader has declared all their datanodes dead. Those that compute the bytes of a
    /// coded chunk do not count: they are alive even if too many shards are lost.
    pub(super) fn dead_replicas(&self) -> Option<Arc<[fs::ReplicaInfo]>> {
        let Source::Chunk(ChunkRead { replicas: Some(replicas), .. }) = self else { return None };
        let is_dead =
            |replica: &fs::ReplicaInfo| replica.stripe.is_some() || replica.liveness() == fs::Liveness::Dead;
        replicas.iter().all(is_dead).then(|| Arc::clone(replicas))
    }
}

/// One read of a chunk; it may serve many sources.
#[derive(Clone)]
pub(super) struct ChunkRead {
    pub(super) span: ChunkSpan,
    pub(super) replicas: Option<Arc<[fs::ReplicaInfo]>>,
    /// The range is in a layout, so every replica should have it.
    pub(super) committed: bool,
}

/// Returns the reads that fetch all `sources`, and the index of the read for each source (any, if none).
///
/// A file written at random has many small pieces, but these lie close together in a chunk or two.
pub(super) fn coalesce(sources: &[Source]) -> (Vec<ChunkRead>, Vec<usize>) {
    let mut wanted: Vec<(&ChunkRead, usize)> = Vec::new();
    for (index, source) in sources.iter().enumerate() {
        if let Source::Chunk(piece) = source {
            wanted.push((piece, index));
        }
    }
    wanted.sort_unstable_by_key(|(piece, index)| {
        (piece.span.chunk, piece.committed, piece.span.offset, *index)
    });

    // In the order of the chunks, a piece can only extend the last read.
    let mut reads: Vec<ChunkRead> = Vec::new();
    let mut read_of = vec![0; sources.len()];
    let mut unneeded = 0;
    for (piece @ &ChunkRead { span, committed, .. }, index) in wanted {
        let end = span.offset + span.length;
        let gap = |read: &ChunkRead| span.offset.saturating_sub(read.span.offset + read.span.length);
        match reads.last_mut().filter(|read| {
            read.span.chunk == span.chunk
                && read.committed == committed
                && gap(read) <= MAX_GAP_BYTES.min(MAX_UNNEEDED - unneeded)
                && end <= read.span.offset + MAX_PAYLOAD as u64
                && granted(read.replicas.as_deref().unwrap_or_default()).cover(read.span.offset..end)
        }) {
            Some(read) => {
                unneeded += gap(read);
                read.span.length = read.span.length.max(end - read.span.offset);
            }
            None => reads.push(piece.clone()),
        }
        read_of[index] = reads.len() - 1;
    }
    (reads, read_of)
}

/// The offset in the file of the first piece that a read serves, its range, and the replicas.
pub(super) type LocatedRead = (u64, ChunkSpan, Arc<[fs::ReplicaInfo]>);

/// Returns the reads that a reader of these pieces would make, in the order of the file.
pub(super) fn reads_of(pieces: Vec<Piece>) -> Vec<LocatedRead> {
    let stored = pieces.into_iter().filter_map(|piece| {
        let (chunk, offset, replicas) = piece.at?;
        let span = ChunkSpan { chunk, offset, length: piece.length };
        Some((piece.offset, Source::Chunk(ChunkRead { span, replicas: Some(replicas), committed: true })))
    });
    let (offsets, sources): (Vec<_>, Vec<_>) = stored.unzip();
    let (mut reads, read_of) = coalesce(&sources);
    let once = |(offset, read): (u64, usize)| Some((offset, reads[read].span, reads[read].replicas.take()?));
    offsets.into_iter().zip(read_of).filter_map(once).collect()
}

/// Splits a range into reads of at most a frame's payload. `replicas`: from the layout, if the range is committed.
pub(super) fn split(
    span: ChunkSpan,
    replicas: Option<Arc<[fs::ReplicaInfo]>>,
) -> impl Iterator<Item = Source> {
    (0..span.length).step_by(MAX_PAYLOAD).map(move |done| {
        let length = (span.length - done).min(MAX_PAYLOAD as u64);
        let span = ChunkSpan { offset: span.offset + done, length, ..span };
        Source::Chunk(ChunkRead { span, replicas: replicas.clone(), committed: replicas.is_some() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(chunk: u64, offset: u64, length: u64) -> Source {
        Source::Chunk(ChunkRead {
            span: ChunkSpan { chunk, offset, length },
            replicas: None,
            committed: true,
        })
    }

    fn spans(sources: &[Source]) -> (Vec<(u64, u64, u64)>, Vec<usize>) {
        let (reads, read_of) = coalesce(sources);
        let spans = reads.iter().map(|read| (read.span.chunk, read.span.offset, read.span.length)).collect();
        (spans, read_of)
    }

    #[test]
    fn pieces_that_lie_close_together_are_one_read() {
        let sources =
            [piece(7, 900, 10), Source::Zeros(5), piece(7, 100, 10), piece(7, 100, 4), piece(7, 905, 20)];
        assert_eq!(spans(&sources), (vec![(7, 100, 825)], vec![0, 0, 0, 0, 0]));
    }

    #[test]
    fn chunks_distance_and_size_keep_reads_apart() {
        let full = MAX_PAYLOAD as u64;
        let sources =
            [piece(7, 0, full), piece(7, full, 10), piece(7, full + 11 + MAX_GAP_BYTES, 1), piece(8, 0, 1)];
        let expected = vec![(7, 0, full), (7, full, 10), (7, full + 11 + MAX_GAP_BYTES, 1), (8, 0, 1)];
        assert_eq!(spans(&sources), (expected, vec![0, 1, 2, 3]));
        let scattered: Vec<Source> = (0..1000).map(|n| piece(7, n * MAX_GAP_BYTES, 1)).collect();
        let fetched: u64 = coalesce(&scattered).0.iter().map(|read| read.span.length).sum();
        assert!((1000..=MAX_UNNEEDED + 1000).contains(&fetched), "{fetched} bytes");
        // Uncommitted bytes may be missing on a replica without being a fault.
        let mut sources = [piece(7, 0, 10), piece(7, 10, 10)];
        if let Source::Chunk(ChunkRead { committed, .. }) = &mut sources[1] {
            *committed = false;
        }
        assert_eq!(spans(&sources).0.len(), 2);
    }
}
