//! Chunks of clients before version 0.3.0, which report the chunks that they release, but not those that they have yet to commit.
//!
//! Such a writer can wait for space or for datanodes without limit, after its program has closed the file. So a chunk that it
//! has not released is kept while its session lasts, unless the release may be unknown to this leader.

use std::collections::BTreeMap;

use cairn_proto::store::Chunk;

/// Number of releases that these clients repeat to a new leader.
const REPEATED_RELEASES: usize = 4096;

/// The sessions of such clients.
#[derive(Debug, Default)]
pub struct OldWriters(BTreeMap<u64, Writer>);

#[derive(Debug, Default)]
struct Writer {
    until_ms: u64,
    /// Number of releases that this leader has received, and the lowest chunk among them.
    releases: usize,
    lowest_release: Option<u64>,
    /// The highest chunk whose release the leader had no room for.
    last_unrecorded: Option<u64>,
}

impl OldWriters {
    /// Records that the session counts as alive until this time.
    pub fn renew(&mut self, session: u64, until_ms: u64) {
        self.0.entry(session).or_default().until_ms = until_ms;
    }

    /// Counts the release of a chunk by any session.
    pub fn note_release(&mut self, chunk: u64, session: u64, is_recorded: bool) {
        let Some(writer) = self.0.get_mut(&session) else { return };
        writer.releases += 1;
        writer.lowest_release = Some(writer.lowest_release.map_or(chunk, |lowest| lowest.min(chunk)));
        if !is_recorded {
            writer.last_unrecorded = writer.last_unrecorded.max(Some(chunk));
        }
    }

    /// Removes the sessions that were not renewed.
    pub fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, writer| writer.until_ms > now_ms);
    }

    /// Whether the writer may still commit bytes of a chunk that has no recorded release.
    pub fn may_commit(&self, id: u64, chunk: &Chunk) -> bool {
        self.0.get(&chunk.session).is_some_and(|writer| {
            let may_be_forgotten = writer.releases >= REPEATED_RELEASES && Some(id) < writer.lowest_release;
            !may_be_forgotten && Some(id) > writer.last_unrecorded
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(session: u64) -> Chunk {
        Chunk { session, ..Chunk::default() }
    }

    #[test]
    fn chunks_are_kept_while_their_old_writer_is_heard() {
        let mut writers = OldWriters::default();
        writers.renew(1, 10);
        writers.note_release(8, 1, true);
        writers.expire(9);
        assert!(writers.may_commit(7, &of(1)) && !writers.may_commit(7, &of(2)));
        writers.expire(10);
        assert!(!writers.may_commit(7, &of(1)));
    }

    #[test]
    fn a_chunk_whose_release_may_be_unknown_is_not_kept() {
        let mut writers = OldWriters::default();
        writers.renew(1, 10);
        (0..REPEATED_RELEASES as u64).for_each(|number| writers.note_release(100 + 2 * number, 1, true));
        assert_eq!([99, 101].map(|id| writers.may_commit(id, &of(1))), [false, true]);
        writers.note_release(20_000, 1, false);
        assert_eq!([20_000, 20_001].map(|id| writers.may_commit(id, &of(1))), [false, true]);
    }
}
