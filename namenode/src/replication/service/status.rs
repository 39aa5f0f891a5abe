//! Adds the leader's soft state to answers: liveness, free space, the progress of repair.

use std::collections::BTreeMap;

use cairn_planner::chunk_health::preference;
use cairn_planner::placement::{FULL_BELOW, has_room_for_writers};
use cairn_planner::repair::InFlightCopies;
use cairn_planner::scheduler::PAUSED;
use cairn_planner::space;
use cairn_planner::trash::Claim;
use cairn_proto::fs::{self, ChunkInfo, CopyInfo, DatanodeInfo, FsStats, Liveness, RepairInfo, answer};
use cairn_proto::limits::MAX_MESSAGE;
use cairn_proto::sort::SharedSort;
use cairn_proto::store::ChunkIndex;
use prost::Message;

use super::class_status;
use super::decommission;
use super::recent_heads;
use crate::replication::datanodes::replicas::Replicas;
use crate::replication::now::Now;
use crate::replication::round::leader_state::LeaderState;
use crate::replication::scans::Purpose;
use crate::replication::settings::Settings;

/// Time for which a refused duplicate datanode is reported, in milliseconds; it retries every second.
const DUPLICATE_ID_WINDOW_MS: u64 = 10_000;

/// Maximum number of pairs of datanodes whose copies are reported.
const MAX_COPIES: usize = 64;

/// Maximum number of bytes that the disks take in a status, which has to fit in a message.
const MAX_DISKS_BYTES: usize = MAX_MESSAGE / 3;

/// Completes an answer that was built from the records. `configured`: the settings of this namenode, without those that the
/// cluster has instead.
pub fn complete_answer(leader: &LeaderState, answer: &mut fs::Answer, now: Now, configured: &Settings) {
    recent_heads::mark(answer, now.ns.saturating_add(leader.meta.date_offset_ns));

    match &mut answer.result {
        Some(
            answer::Result::Layout(fs::Layout { chunks, .. })
            | answer::Result::Listing(fs::Listing { chunks, .. }),
        ) => {
            for chunk in chunks {
                complete_chunk(leader, chunk);
                chunk.others.clear();
            }
        }
        Some(answer::Result::Chunk(chunk)) => complete_chunk(leader, chunk),
        Some(answer::Result::FileCheck(check)) => {
            check.chunks.iter_mut().for_each(|chunk| complete_chunk(leader, chunk));
        }
        Some(answer::Result::ChunksCheck(check)) => {
            check.chunks.iter_mut().for_each(|chunk| complete_chunk(leader, chunk));
        }
        Some(answer::Result::NodeCheck(check)) => {
            for replica in &mut check.replicas {
                replica.dropping |=
                    replica.others.is_empty() && leader.replicas.trash.survey.has(replica.chunk);
                replica.dropping &= !leader.replicas.uncommitted.is_reported(replica.chunk);
                replica.holders.retain(|node| !leader.replicas.is_bad(replica.chunk, *node));
                for part in &mut replica.others {
                    part.holders.retain(|node| !leader.replicas.is_bad(part.chunk, *node));
                }
            }
        }
        Some(answer::Result::Fs(stats)) => complete_stats(leader, stats),
        Some(answer::Result::Settings(list)) => {
            for setting in list.settings.iter_mut().filter(|setting| !setting.changed) {
                setting.value = configured.configured(&setting.name).unwrap_or(0);
            }
        }
        Some(answer::Result::Status(status)) => {
            if let Some(stats) = &mut status.fs {
                complete_stats(leader, stats);
            }
            status.datanodes.iter_mut().for_each(|datanode| complete_datanode(leader, datanode, now));
            add_disks(leader, &mut status.datanodes);
            add_verdicts(leader, status);
            status.repair = Some(repair(leader));
            status.blocked_classes = class_status::blocked(leader).collect();
            status.restore = leader.restore_info();
            status.copies = copies(&leader.replicas.in_flight);
            status.stripes =
                Some(leader.space.stripes.info(&reported_sums(leader), &leader.replicas.registry));
            status.compaction =
                Some(Box::new(leader.space.compactor.info(&leader.replicas.settings, leader.sums())));
        }
        _ => {}
    }
}

/// Returns the sums over the chunks that anybody waits for.
fn reported_sums(leader: &LeaderState) -> ChunkIndex {
    leader.replicas.trash.survey.without_trash(leader.sums())
}

/// Sorts the replicas in the order in which to read them: live first, those known to be bad last.
fn complete_chunk(leader: &LeaderState, chunk: &mut ChunkInfo) {
    let id = chunk.chunk;
    chunk.is_removed =
        leader.replicas.trash.survey.claim_on(id, chunk.live_bytes, chunk.kept_bytes) == Some(Claim::Trash);
    chunk.replication = (chunk.replication as usize).min(leader.replicas.replica_limit) as u32;
    for replica in &mut chunk.replicas {
        replica.liveness = leader.replicas.registry.liveness(replica.node).into();
        replica.bad = leader.replicas.is_bad(id, replica.node);
    }
    chunk.replicas.sort_by_key(|replica| (replica.bad, preference(replica.liveness())));
    complete_stripe(&leader.replicas, chunk);
}

/// Says which datanodes of a chunk's stripe are worth asking.
fn complete_stripe(replicas: &Replicas, chunk: &mut ChunkInfo) {
    let registry = &replicas.registry;
    let is_dead = |node: u32| registry.liveness(node) == Liveness::Dead;
    for computer in &mut chunk.computed_by {
        computer.liveness = registry.liveness(computer.node).into();
        for part in computer.stripe.iter_mut().flat_map(|stripe| &mut stripe.parts) {
            let Some(other) = chunk.others.iter().find(|other| other.chunk == part.chunk) else { continue };
            // Both lists are in the order of the record. Bad replicas stay for their good blocks.
            let mut holders = other.holders.iter();
            part.addresses.retain(|_| holders.next().is_none_or(|node| !is_dead(*node)));
        }
    }
    chunk.computed_by.sort_by_key(|computer| preference(computer.liveness()));
    for part in &mut chunk.others {
        part.holders.retain(|node| !is_dead(*node) && !replicas.is_bad(part.chunk, *node));
    }
}

fn complete_stats(leader: &LeaderState, stats: &mut FsStats) {
    let nodes = leader.replicas.registry.nodes_with_own_space();
    let reclaimed = leader.space.reclaim.surely_reclaimed(&nodes, &leader.replicas, stats);
    stats.capacity = space::capacity_for_files(&nodes, stats.default_replication);

    let replicas = stats.default_replication;
    let available = |nodes| space::available_for_files(nodes, &space::Reclaimable::default(), replicas);
    stats.available = available(&reclaimed).min(stats.capacity);
    let free = available(&nodes);
    stats.garbage = stats.available.saturating_sub(free);
    stats.trash_gives_way =
        leader.space.reclaim.needs_the_trash(&leader.replicas.registry.nodes, replicas as usize);
    stats.used = leader.replicas.registry.used();
    stats.saved_bytes = leader.replicas.registry.saved_bytes();
    // Open chunks and compaction fill a part of what the capacity leaves out.
    stats.capacity = stats.capacity.max(stats.used.unwrap_or(0));
    stats.classes = class_status::spaces(leader, &reclaimed, stats);
}

/// Adds up the copies between each two datanodes. Those with the most bytes come first.
fn copies(in_flight: &InFlightCopies) -> Vec<CopyInfo> {
    let mut pairs: BTreeMap<(u32, u32), (u64, u64)> = BTreeMap::new();
    for copy in in_flight.all() {
        // The first source carries the load.
        let Some(from) = copy.sources.first() else { continue };
        let (chunks, bytes) = pairs.entry((*from, copy.target)).or_default();
        *chunks += 1;
        *bytes += copy.length;
    }
    let describe = |((from, to), (chunks, bytes))| CopyInfo { from, to, chunks, bytes };
    let mut copies: Vec<CopyInfo> = pairs.into_iter().map(describe).collect();
    copies.shared_sort_by_key(|copy| std::cmp::Reverse(copy.bytes));
    copies.truncate(MAX_COPIES);
    copies
}

fn complete_datanode(leader: &LeaderState, info: &mut DatanodeInfo, Now { ms: now_ms, ns: now_ns }: Now) {
    info.liveness = leader.replicas.registry.liveness(info.node).into();
    let Some(entry) = leader.replicas.registry.datanodes.get(&info.node) else { return };
    info.used = entry.past.bytes;
    info.certificate = entry.certificate;
    if let Some(space) = &entry.space {
        info.capacity = space.capacity;
        info.available = space.available;
        info.used = space.used;
        info.replicas = space.replicas;
        info.failed_dirs = space.failed_dirs;
        info.plain_dirs = space.plain_dirs;
    }
    if info.admin() == fs::AdminState::Maintenance && now_ns >= info.until_ns {
        // The record stays as it is when the time is over.
        (info.admin, info.until_ns) = (fs::AdminState::Normal.into(), 0);
    }
    info.version = entry.version.clone();
    info.awaited_ms = entry.awaited_ms;
    info.unreachable = entry.reachability.failure().unwrap_or_default().to_owned();
    let mut others = leader.replicas.registry.datanodes.iter().filter(|(node, _)| **node != info.node);
    info.awaits_probe = entry.stream.is_some()
        && !entry.reachability.is_reached()
        && others.any(|(_, other)| other.probes && other.stream.is_some());
    info.scrub = entry.scrub;
    info.traffic = entry.traffic;
    info.failed = entry.failed.clone();
    info.draining = entry.draining.clone();
    // The list is bounded, and the count dates from when the space was measured: either may be higher.
    info.failed_dirs = info.failed_dirs.max(info.failed.len() as u32);
    let duplicate = entry.duplicate.as_ref().filter(|(_, at_ms)| now_ms < at_ms + DUPLICATE_ID_WINDOW_MS);
    info.rival = duplicate.map(|(address, _)| address.clone()).unwrap_or_default();
    info.last_heard_ms = match entry.last_message_ms {
        Some(last_message_ms) => now_ms.saturating_sub(last_message_ms),
        // An earlier leader heard it last.
        None if info.silent_since_ns != 0 => {
            u64::try_from(now_ns.saturating_sub(info.silent_since_ns) / 1_000_000).unwrap_or(0)
        }
        None => now_ms.saturating_sub(leader.since_ms),
    };
}

/// Adds whether writes go on, and which datanodes are full or drained.
fn add_verdicts(leader: &LeaderState, status: &mut fs::ClusterStatus) {
    let stats = status.fs.clone().unwrap_or_default();
    let nodes = leader.space.reclaim.reclaimed(&leader.replicas.registry.nodes, &leader.replicas, &stats);
    status.writes_lack_datanodes = decommission::write_policy(&leader.meta).lacking_datanodes(&nodes) as u32;
    for info in &mut status.datanodes {
        let Some(node) = nodes.get(&info.node) else { continue };
        info.full = !has_room_for_writers(node);
        if node.is_leaving() && node.liveness == Liveness::Dead && !info.vacant {
            info.drained = decommission::is_unneeded(leader, info.node);
        }
    }
}

fn add_disks(leader: &LeaderState, datanodes: &mut [DatanodeInfo]) {
    let mut bytes = 0;
    for info in datanodes {
        let Some(entry) = leader.replicas.registry.datanodes.get(&info.node) else { continue };
        bytes += entry.disks.iter().map(Message::encoded_len).sum::<usize>();
        if bytes > MAX_DISKS_BYTES {
            return;
        }
        info.disks = entry.disks.clone();
        // Placement gives up on a datanode a little before its disks do.
        if entry.space.is_some_and(|space| space.available.saturating_sub(space.kept) < FULL_BELOW) {
            info.disks.iter_mut().for_each(|disk| disk.set_step(fs::SpaceStep::Full));
        }
    }
}

pub fn repair(leader: &LeaderState) -> RepairInfo {
    let (totals, at_risk) = (leader.repair.queue.totals(), leader.repair.audit.at_risk.worst());
    RepairInfo {
        under_replicated: totals.under_replicated + leader.repair.short_chains.under_replicated(),
        missing: totals.missing + leader.repair.short_chains.missing(),
        surplus: totals.surplus,
        in_flight: leader.replicas.in_flight.total() as u64,
        bytes_left: totals.bytes_left,
        bytes_copied: leader.repair.rate.bytes_copied,
        bytes_per_second: leader.repair.rate.bytes_per_second(),
        chunks_repaired: leader.repair.rate.chunks_repaired,
        seconds_left: leader.repair.rate.seconds_for(totals.bytes_left),
        counting: leader.scans.may_find_losses() || leader.replicas.registry.doubts_a_death(),
        decommissioning: totals.decommissioning,
        lack_datanodes: totals.lack_datanodes,
        lack_space: totals.lack_space,
        most_wanted: leader.repair.queue.most_wanted() as u32,
        needed_node: at_risk.node,
        at_risk_chunks: at_risk.chunks,
        at_risk_bytes: at_risk.bytes,
        auditing: !leader.scans.has_caught_up(Purpose::Audit),
        waiting: totals.waiting,
        misplaced: totals.misplaced,
        off_class: reported_sums(leader).off_class_chunks.saturating_sub(leader.moves.class_moves.parked()),
        off_class_blocked: class_status::blocked(leader).map(|one| one.lack_space + one.lack_datanodes).sum(),
        paused: PAUSED.contains(&leader.replicas.settings.copy_pace()),
    }
}
