//! Chunks whose writes the leader has ended before their chain reached this datanode.
//!
//! The leader seals such a chunk empty. Its writer may learn of that only at its commit, so a chain that came now would
//! acknowledge bytes that no file can get.

use std::collections::BTreeSet;

use cairn_proto::{ErrorCode, Result};

/// Maximum number of chunks that are remembered. A silent client leaves at most one for each of its lanes.
const MAX_CHUNKS: usize = 1 << 16;

#[derive(Debug, Default)]
pub(super) struct EndedChunks(BTreeSet<u64>);

impl EndedChunks {
    pub(super) fn insert(&mut self, chunk: u64) {
        self.0.insert(chunk);

        // Chunks are numbered in order, so this is the oldest.
        if self.0.len() > MAX_CHUNKS {
            self.0.pop_first();
        }
    }

    /// Fails if no chain may create the chunk.
    pub(super) fn check(&self, chunk: u64) -> Result<()> {
        if self.0.contains(&chunk) {
            return Err(ErrorCode::ChunkSealed.because(format!("chunk {chunk}")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_chunks_are_forgotten() {
        let mut ended = EndedChunks::default();
        (0..=MAX_CHUNKS as u64).rev().for_each(|chunk| ended.insert(chunk));

        assert_eq!(ended.0.len(), MAX_CHUNKS);
        assert!(ended.check(0).is_ok() && ended.check(1).is_err());
    }
}
