//! Decides whether a writer waits for space that is being reclaimed.
//!
//! Garbage is kept while there is space. When space runs out, garbage goes first: the log purges it,
//! datanodes delete it, and their heartbeats report the free space. That takes seconds, during which writers
//! wait instead of getting `NoSpace`. Then the trash gives way. Once the cluster is
//! full, and as long as no space is freed, writers get `NoSpace` at once.

use std::collections::BTreeMap;

use cairn_planner::class_scarcity::ClassScarcity;
use cairn_planner::placement::{self, PlacementRequest};
use cairn_planner::space::{GarbageKind, Reclaimable, Scarcity};
use cairn_planner::trash::shortage::{self, Shortage, Wave};
use cairn_planner::trash::survey::Survey;
use cairn_planner::{Node, Nodes};
use cairn_proto::fs::FsStats;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::store::Meta;
use cairn_proto::{Error, ErrorCode};

use crate::replication::datanodes::replicas::Replicas;
use crate::replication::scans::reading::ScannedRange;

/// Time for which writers wait while no space is freed, in milliseconds: a compaction may take so long.
pub const RECLAIM_TIMEOUT_MS: u64 = 15_000;

/// Time until a datanode reports freed space, in milliseconds: a heartbeat, and the time to measure it.
const NEWS_MS: u64 = 2_000;

/// State of the space that is being reclaimed.
#[derive(Debug, Default)]
pub struct SpaceReclaim {
    /// Scarcity of space as of this round.
    pub scarcity: Scarcity,
    /// The same for each storage class, while any chunk has a class or aging.
    pub class_scarcity: ClassScarcity,
    /// Whether writers depend on compaction for their space.
    pub is_pressed: bool,
    garbage: Reclaimable,
    /// Bytes that files and snapshots used at the start of the current pass, and of the last complete one.
    named: (u64, u64),
    /// Number of passes after which writers may get `NoSpace`: one pass has to begin after the first refusal.
    due: Option<u64>,
    /// Time of the last event that may free space.
    progress_ms: u64,
    /// Time of the last deletion or compaction on each datanode.
    deleted_ms: BTreeMap<u32, u64>,
    /// Where the trash has to give way.
    pub shortage: Shortage,
}

impl SpaceReclaim {
    /// Notes a deletion on a datanode.
    pub fn deleted_on(&mut self, node: u32, now_ms: u64) {
        self.progress_ms = now_ms;
        self.deleted_ms.insert(node, now_ms);
    }

    /// Notes the datanodes on which compactions have borrowed space. No count of garbage includes it.
    pub fn compacting_on(&mut self, nodes: impl Iterator<Item = u32>, now_ms: u64) {
        self.deleted_ms.extend(nodes.map(|node| (node, now_ms)));
    }

    /// Returns a search for what the trash has to give up, if anything.
    pub fn next_wave(&mut self, nodes: &Nodes, survey: &Survey, now_ms: u64) -> Option<Wave> {
        self.shortage.next_wave(nodes, &self.garbage.without(nodes), survey, now_ms)
    }

    /// Returns datanodes as they are at best once the garbage and the trash have given way. `stats` are the current totals.
    /// A writer waits for that much.
    pub fn reclaimed(&self, nodes: &Nodes, replicas: &Replicas, stats: &FsStats) -> Nodes {
        let mut nodes = self.garbage.without(nodes);
        replicas.trash.add_to(&mut nodes, stats, |_| 0);
        nodes
    }

    /// The same at worst, which is what may be promised: nobody knows which replicas a file system has compressed.
    pub fn surely_reclaimed(&self, nodes: &Nodes, replicas: &Replicas, stats: &FsStats) -> Nodes {
        let saved_bytes = |node| replicas.registry.saved_bytes_on(node);
        let mut nodes = self.garbage.without_compressed(nodes, saved_bytes);
        replicas.trash.add_to(&mut nodes, stats, saved_bytes);
        nodes
    }

    /// Whether a write with so many replicas would take space from the trash, also after the garbage has gone.
    pub fn needs_the_trash(&self, nodes: &Nodes, replicas: usize) -> bool {
        shortage::is_short(&self.garbage.without(nodes), StorageClass::NONE, replicas)
    }
}

/// Returns the number of bytes that files or snapshots use.
fn named(live_bytes: u64, kept_bytes: u64) -> u64 {
    live_bytes.saturating_add(kept_bytes)
}

impl SpaceReclaim {
    /// Counts the garbage of one kind in a range that its scan has passed: the holders and the bytes of each chunk.
    pub fn count_range(
        &mut self,
        kind: GarbageKind,
        range: &ScannedRange,
        garbage: &[(&[u32], u64)],
        meta: &Meta,
        replicas: &Replicas,
        now_ms: u64,
    ) {
        if range.from == 0 && kind == GarbageKind::Dead {
            let named = named(meta.live_bytes, meta.kept_bytes);
            if named < self.named.0 {
                // Also if no writer has requested a chunk since.
                self.progress_ms = now_ms;
            }
            self.named.0 = named;
        }
        garbage.iter().for_each(|(holders, bytes)| self.garbage.count(kind, holders, *bytes));
        if range.next == 0 {
            self.garbage.end(kind);
        }
        if range.next == 0 && kind == GarbageKind::Dead {
            self.named.1 = self.named.0;
            let patience_ms = |node| {
                if is_freeing(replicas, &self.deleted_ms, node, now_ms) {
                    RECLAIM_TIMEOUT_MS
                } else {
                    NEWS_MS
                }
            };
            self.garbage.forecast(&replicas.registry.nodes, now_ms, patience_ms);
        }
    }

    /// Chooses datanodes for a new chunk. `stats` are the current statistics from the log, and `passes`
    /// counts the complete passes over the dead chunks.
    pub fn choose(
        &mut self,
        replicas: &Replicas,
        passes: u64,
        request: &PlacementRequest<'_>,
        stats: &FsStats,
        now_ms: u64,
    ) -> Result<Vec<u32>, Error> {
        let in_progress =
            || ErrorCode::Unavailable.because("space is being freed: the datanodes are deleting garbage");
        let nodes = &replicas.registry.nodes;
        self.shortage.note_write(nodes, request, now_ms);
        match placement::choose(nodes, request) {
            Ok(chosen) => {
                self.due.take_if(|_| !request.is_owed);
                Ok(chosen)
            }
            Err(ErrorCode::NoSpace) if self.will_have_space(replicas, passes, request, stats, now_ms) => {
                Err(in_progress())
            }
            Err(ErrorCode::NoSpace) => Err(ErrorCode::NoSpace.because(no_space_causes(nodes, stats))),
            Err(code) if request.min_replicas > 1 => {
                Err(code.because(format!("the setting min_replicas is {}", request.min_replicas)))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Whether a full cluster will have space soon.
    fn will_have_space(
        &mut self,
        replicas: &Replicas,
        passes: u64,
        request: &PlacementRequest<'_>,
        stats: &FsStats,
        now_ms: u64,
    ) -> bool {
        let due = *self.due.get_or_insert_with(|| {
            self.progress_ms = now_ms;
            passes + 2
        });
        let nodes = &replicas.registry.nodes;
        let fits = |nodes: &Nodes| placement::choose(nodes, request).is_ok();
        let fits_without_garbage = fits(&self.garbage.without(nodes));
        let trash_may_help = replicas.trash.has_grown(stats)
            || (!fits_without_garbage && fits(&self.reclaimed(nodes, replicas, stats)));
        if named(stats.live_bytes, stats.kept_bytes) < self.named.1 || trash_may_help {
            // Files or snapshots have released bytes since the last complete pass began, or the trash may do so.
            self.progress_ms = now_ms;
            return true;
        }
        if now_ms.saturating_sub(self.progress_ms) >= RECLAIM_TIMEOUT_MS {
            return false;
        }
        passes < due
            || nodes
                .iter()
                .any(|(&id, node)| is_full(node) && is_freeing(replicas, &self.deleted_ms, id, now_ms))
            || fits_without_garbage
    }
}

fn is_full(node: &Node) -> bool {
    node.takes_replicas() && !placement::has_room_for_writers(node)
}

fn is_deleting(replicas: &Replicas, node: u32) -> bool {
    let entry = replicas.registry.datanodes.get(&node);
    replicas.orders.deletes(node) > 0 || entry.is_some_and(|entry| !entry.deletes.is_empty())
}

/// Whether a datanode is deleting replicas, or may have free space that it has not reported yet.
fn is_freeing(replicas: &Replicas, deleted_ms: &BTreeMap<u32, u64>, node: u32, now_ms: u64) -> bool {
    is_deleting(replicas, node)
        || deleted_ms.get(&node).is_some_and(|at_ms| now_ms.saturating_sub(*at_ms) < NEWS_MS)
}

/// Describes what occupies the space, apart from files.
fn no_space_causes(nodes: &Nodes, stats: &FsStats) -> String {
    let mut causes: Vec<String> =
        [("the trash holds", stats.trash_bytes), ("snapshots alone keep", stats.kept_bytes)]
            .into_iter()
            // A few bytes would read as the cause.
            .filter(|(_, bytes)| *bytes >= 1 << 20)
            .map(|(holder, bytes)| format!("{holder} {} MiB", bytes.div_ceil(1 << 20)))
            .collect();
    if nodes.values().any(|node| node.takes_replicas() && node.has_disks && node.capacity == 0) {
        causes.push("a datanode's disks are no larger than `reserve_bytes`, which it leaves free".into());
    }
    causes.join(", ")
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Liveness;

    use super::*;

    #[test]
    fn tiny_disks_are_one_cause_among_others_and_none_on_a_dead_datanode() {
        let stats = FsStats { trash_bytes: 5 << 20, kept_bytes: 100, ..FsStats::default() };
        let causes = |liveness| {
            let tiny = Node { liveness, has_disks: true, capacity: 0, ..Node::default() };
            no_space_causes(&Nodes::from([(1, tiny)]), &stats)
        };
        assert!(causes(Liveness::Live).starts_with("the trash holds 5 MiB, a datanode's disks"));
        assert_eq!(causes(Liveness::Dead), "the trash holds 5 MiB");
    }
}
