//! Chunks of which this client may still commit bytes.
//!
//! A chunk without a live byte may hold bytes that its writer is about to commit, so namenodes keep it while the
//! writer reports that, and for a grace period. If it reports the chunk as released, they free the space at once. All bytes that may
//! still be committed have a [`ChunkHold`] on their chunk; once the last hold is dropped and the chain has
//! ended, there can never be another.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Maximum number of chunks reported in one message.
const MAX_REPORTED: usize = 1024;
/// Maximum number of chunks reported again to a new leader; it keeps older ones for the usual grace period.
const MAX_REMEMBERED: usize = 4096;

/// Chunks with uncommitted bytes, and released ones.
#[derive(Debug, Default)]
pub(crate) struct ReleasedChunks(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    chunks: BTreeMap<u64, Use>,
    /// Released, but not reported to the leader yet.
    unreported: VecDeque<u64>,
    reported: VecDeque<u64>,
    /// Time of the last report of the chunks with holds.
    holds_reported: Option<Instant>,
}

#[derive(Debug, Default)]
struct Use {
    holds: usize,
    /// The chain accepts no more appends.
    ended: bool,
}

/// Keeps a chunk from being released.
#[derive(Debug)]
pub(crate) struct ChunkHold {
    chunk: u64,
    releases: Arc<ReleasedChunks>,
}

impl ReleasedChunks {
    /// Keeps `chunk` from being released for as long as the returned hold exists.
    pub(crate) fn hold(self: &Arc<ReleasedChunks>, chunk: u64) -> Arc<ChunkHold> {
        self.state().chunks.entry(chunk).or_default().holds += 1;
        Arc::new(ChunkHold { chunk, releases: Arc::clone(self) })
    }

    /// Records that nothing more is appended to `chunk`.
    pub(crate) fn end(&self, chunk: u64) {
        let mut state = self.state();
        state.chunks.entry(chunk).or_default().ended = true;
        state.release_if_unused(chunk);
    }

    /// Returns whether released chunks are to be reported.
    pub(crate) fn has_unreported(&self) -> bool {
        !self.state().unreported.is_empty()
    }

    /// Returns the chunks to report to the leader, as many as fit into one message.
    pub(crate) fn report(&self) -> Vec<u64> {
        let mut state = self.state();
        let count = state.unreported.len().min(MAX_REPORTED);
        let reported: Vec<u64> = state.unreported.drain(..count).collect();
        state.reported.extend(&reported);
        let surplus = state.reported.len().saturating_sub(MAX_REMEMBERED);
        state.reported.drain(..surplus);
        reported
    }

    /// Returns the ended chunks that have holds, unless they were reported within `interval`.
    pub(crate) fn report_uncommitted(&self, interval: Duration) -> Vec<u64> {
        let mut state = self.state();
        if state.holds_reported.is_some_and(|at| at.elapsed() < interval) {
            return Vec::new();
        }
        state.holds_reported = Some(Instant::now());
        state.chunks.iter().filter(|(_, at)| at.ended).map(|(chunk, _)| *chunk).collect()
    }

    /// Queues all chunks for another report: a new leader knows none, and the last message may be lost.
    pub(crate) fn report_again(&self) {
        let mut state = self.state();
        let mut all = std::mem::take(&mut state.reported);
        all.append(&mut state.unreported);
        (state.unreported, state.holds_reported) = (all, None);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    /// Releases a chunk that has ended and has no holds.
    fn release_if_unused(&mut self, chunk: u64) {
        if self.chunks.get(&chunk).is_some_and(|at| at.ended && at.holds == 0) {
            self.chunks.remove(&chunk);
            self.unreported.push_back(chunk);
            if self.unreported.len() > MAX_REMEMBERED {
                self.unreported.pop_front();
            }
        }
    }
}

impl Drop for ChunkHold {
    fn drop(&mut self) {
        let mut state = self.releases.state();
        if let Some(at) = state.chunks.get_mut(&self.chunk) {
            at.holds = at.holds.saturating_sub(1);
        }
        state.release_if_unused(self.chunk);
    }
}

impl PartialEq for ChunkHold {
    fn eq(&self, other: &ChunkHold) -> bool {
        self.chunk == other.chunk
    }
}

impl Eq for ChunkHold {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_is_released_when_its_chain_has_ended_and_nothing_of_it_is_uncommitted() {
        let releases = Arc::new(ReleasedChunks::default());
        let (first, second) = (releases.hold(7), releases.hold(7));
        drop(first);
        releases.end(7);
        assert!(!releases.has_unreported());
        let part = Arc::clone(&second);
        drop(second);
        assert!(!releases.has_unreported(), "a part of it is uncommitted");
        drop(part);
        assert_eq!(releases.report(), [7]);
        drop(releases.hold(8));
        assert!(!releases.has_unreported(), "more may be appended");
        releases.end(8);
        releases.end(9);
        releases.report_again();
        assert_eq!(releases.report(), [7, 8, 9], "a new leader gets all");
        assert!(releases.state().chunks.is_empty());
    }

    #[test]
    fn the_number_of_remembered_chunks_is_bounded() {
        let releases = Arc::new(ReleasedChunks::default());
        (0..3 * MAX_REMEMBERED as u64).for_each(|chunk| releases.end(chunk));
        while !releases.report().is_empty() {}
        releases.report_again();
        let state = releases.state();
        assert_eq!((state.unreported.len(), state.reported.len()), (MAX_REMEMBERED, 0));
        assert_eq!(state.unreported.back(), Some(&(3 * MAX_REMEMBERED as u64 - 1)));
    }
}
