//! What the leader knows of the space that only the trash keeps.

use std::sync::Arc;

use cairn_planner::Nodes;
use cairn_planner::trash::survey::Survey;
use cairn_proto::fs::FsStats;

/// The last survey, and how the size of the trash has changed since it began.
#[derive(Debug, Clone, Default)]
pub struct TrashSpace {
    pub survey: Arc<Survey>,
    /// The size of the trash when the survey began, and when it was last read.
    surveyed_bytes: u64,
    last_bytes: u64,
    /// By how much it has shrunk in between, by purges and restores.
    departed_bytes: u64,
}

impl TrashSpace {
    /// Notes the present size of the trash. Returns by how much it has shrunk.
    pub fn follow(&mut self, bytes: u64) -> u64 {
        let departed = self.last_bytes.saturating_sub(bytes);
        self.departed_bytes += departed;
        self.last_bytes = bytes;
        departed
    }

    /// Takes a survey that began with `surveyed_bytes` in the trash, after which `departed_bytes` have left.
    pub fn replace(&mut self, survey: Arc<Survey>, surveyed_bytes: u64, departed_bytes: u64) {
        *self = TrashSpace { survey, surveyed_bytes, departed_bytes, ..*self };
    }

    /// Whether files that the survey has found in the trash may have been restored.
    pub fn has_shrunk(&self) -> bool {
        self.departed_bytes > 0
    }

    /// Whether the trash has got bytes that no survey has seen.
    pub fn has_grown(&self, stats: &FsStats) -> bool {
        size(stats) + self.departed_bytes > self.surveyed_bytes
    }

    /// Adds the trash's bytes to the free space of datanodes, as far as they are sure to be there by these totals.
    /// What has left the trash, and what compression saves on a datanode, may be among any of them.
    pub fn add_to(&self, nodes: &mut Nodes, stats: &FsStats, saved_bytes: impl Fn(u32) -> u64) {
        let departed_bytes = self.departed_bytes + self.last_bytes.saturating_sub(size(stats));
        self.survey.add_to(nodes, |node| departed_bytes.saturating_add(saved_bytes(node)));
    }
}

fn size(stats: &FsStats) -> u64 {
    stats.trash_bytes + stats.removed_bytes
}
