//! Splits: runs that move the files of one tier out of a divided chunk
//! (`docs/internals/decisions/0048-storage-classes.md`).

use cairn_metadata::aging::Split;

use super::{Compactor, Stage};

/// Maximum number of splits whose pieces one round reads: each reads the inodes of all files in its chunk.
const READS_PER_ROUND: usize = 2;

impl Compactor {
    /// Lists some splits whose pieces are still to be read, each with its chunk.
    pub fn splits_to_read(&self) -> impl Iterator<Item = (u64, u64)> {
        let unread = self.runs.iter().filter(|(_, run)| run.stage == Stage::Read && run.group.is_split);
        unread.filter_map(|(id, run)| Some((*id, *run.group.sources.first()?))).take(READS_PER_ROUND)
    }

    /// Stores what was read for a split; `None`: its chunk is not divided any more.
    pub fn set_split(&mut self, id: u64, split: Option<Split>, now_ms: u64) {
        let Some(run) = self.runs.get_mut(&id).filter(|run| run.stage == Stage::Read) else { return };
        let Some(Split { tier, pieces }) = split.filter(|split| !split.pieces.is_empty()) else {
            // Its record may say otherwise until the next review.
            for source in &run.group.sources {
                self.failures.fail(*source, 0, now_ms);
            }
            self.runs.remove(&id);
            return;
        };

        // The replication stays that of the source: only a review lowers protection.
        run.group.classes = tier.classes;
        run.group.bytes = pieces.iter().map(|piece| piece.length).sum();
        self.set_pieces(id, pieces);
    }
}
