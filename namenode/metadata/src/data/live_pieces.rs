//! Determines which bytes of a chunk are still referenced, for compaction to gather.

use std::ops::ControlFlow;

use cairn_proto::fs::{ChunkPiece, ChunkState};

use crate::store::{StoreError, Table, View};
use crate::{key, records};

/// Maximum number of extents scanned for one gather; the rest of a chunk is left for a later compaction.
const MAX_REFERENCES: usize = 16_384;

/// The bytes of a chunk that an extent names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference {
    pub offset: u64,
    pub length: u64,
    /// The inode and the offset in it; `None`: the extent is kept for a snapshot.
    pub file: Option<(u64, u64)>,
}

/// Returns the first `limit` extents of files and snapshots in a chunk, by their offsets.
pub(crate) fn references(view: &dyn View, chunk: u64, limit: usize) -> Result<Vec<Reference>, StoreError> {
    let mut found = Vec::new();
    for table in [Table::ChunkRef, Table::KeptRef] {
        let most = limit.saturating_add(found.len());
        view.scan(table, &key::one(chunk), &key::after(chunk), &mut |at, value| {
            let number = |index| key::number(at, index).unwrap_or(0);
            let (length, file) = match table {
                Table::KeptRef => (number(2), None),
                _ => (key::number(value, 0).unwrap_or(0), Some((number(2), number(3)))),
            };
            found.push(Reference { offset: number(1), length, file });
            if found.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    found.sort_by_key(|reference| reference.offset);
    found.truncate(limit);
    Ok(found)
}

/// Returns how many bytes of a chunk are referenced, and by how many extents. Unlike the counts in the chunk's record,
/// this has a byte once, however many clones and snapshots share it.
pub fn measure(view: &dyn View, chunk: u64) -> Result<(u64, usize), StoreError> {
    let all = references(view, chunk, usize::MAX)?;
    let (mut bytes, mut reached) = (0, 0_u64);
    for Reference { offset, length, .. } in &all {
        bytes += (offset + length).saturating_sub(reached.max(*offset));
        reached = reached.max(offset + length);
    }
    Ok((bytes, all.len()))
}

/// Returns the pieces of `sources` to gather: every byte that a file or a snapshot references, once, in order, and at
/// most `max_bytes`.
///
/// A chunk that is purged, not sealed, or has kept bytes that cannot move yet is skipped. Extents beyond a limit are
/// left where they are.
pub fn pieces(view: &dyn View, sources: &[u64], max_bytes: u64) -> Result<Vec<ChunkPiece>, StoreError> {
    let moves_kept = records::meta(view)?.is_some_and(|meta| meta.kept_refs_indexed);
    let mut list = PieceList { max_bytes, ..PieceList::default() };
    for &chunk in sources {
        let record = records::chunk(view, chunk)?.filter(|record| moves_kept || record.kept_bytes == 0);
        if record.is_none_or(|record| record.state() != ChunkState::Sealed) {
            continue;
        }
        let found = references(view, chunk, MAX_REFERENCES + 1 - list.references)?;
        if found.iter().try_for_each(|one| list.add(chunk, one.offset, one.length)).is_break() {
            break;
        }
    }
    Ok(list.pieces)
}

#[derive(Default)]
struct PieceList {
    pieces: Vec<ChunkPiece>,
    bytes: u64,
    max_bytes: u64,
    references: usize,
}

impl PieceList {
    /// Adds an extent. Extents arrive in the order of their offsets; those of clones may overlap.
    fn add(&mut self, chunk: u64, offset: u64, length: u64) -> ControlFlow<()> {
        let end = offset.saturating_add(length);
        let last = self.pieces.last_mut().filter(|last| last.chunk == chunk);
        let start = last.as_ref().map_or(offset, |last| offset.max(last.offset + last.length));
        let added = end.saturating_sub(start);
        self.references += 1;
        if self.references > MAX_REFERENCES || self.bytes + added > self.max_bytes {
            return ControlFlow::Break(());
        }
        match last {
            _ if added == 0 => {}
            Some(last) if last.offset + last.length == start => last.length += added,
            _ => {
                let piece = ChunkPiece { chunk, offset: start, length: added, new_offset: self.bytes };
                self.pieces.push(piece);
            }
        }
        self.bytes += added;
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::store::Chunk;

    use super::*;
    use crate::memory::Tables;
    use crate::store::Txn;

    #[test]
    fn pieces_hold_every_named_byte_once() {
        let mut store = Tables::default();
        for id in [7, 8] {
            let record = Chunk { state: ChunkState::Sealed as i32, length: 1000, ..Chunk::default() };
            let record = prost::Message::encode_to_vec(&record);
            store.put(Table::Chunk, &key::one(id), &record).unwrap();
        }
        // (chunk, offset, inode, file offset, length): extents of clones overlap, adjacent ones are merged.
        let references = [
            (7, 100, 1, 0, 50),
            (7, 100, 2, 0, 20),
            (7, 120, 3, 0, 60),
            (7, 180, 4, 0, 20),
            (7, 500, 4, 20, 10),
            (8, 0, 5, 0, 30),
            (9, 0, 6, 0, 30),
        ];
        for (chunk, offset, inode, at, length) in references {
            let key = key::chunk_ref(chunk, offset, inode, at);
            store.put(Table::ChunkRef, &key, &u64::to_be_bytes(length)).unwrap();
        }
        let piece = |chunk, offset, length, new_offset| ChunkPiece { chunk, offset, length, new_offset };
        let expected = [piece(7, 100, 100, 0), piece(7, 500, 10, 100), piece(8, 0, 30, 110)];
        assert_eq!(pieces(&store, &[7, 8, 9], 1000).unwrap(), expected);
        assert_eq!(pieces(&store, &[7, 8], 115).unwrap(), expected[..2], "what does not fit stays");
        assert_eq!(measure(&store, 7).unwrap(), (110, 5));
    }
}
