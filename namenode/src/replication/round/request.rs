//! Selects the records that a round reads, from what each job asks for.

use cairn_metadata::chunk_index::{self, List};
use cairn_planner::space::Scarcity;

use super::leader_state::LeaderState;
use crate::replication::now::Now;
use crate::replication::scans::reading::Request;
use crate::replication::scans::{Purpose, Slice, Source, Trigger};
use crate::replication::settings::{chunk_size, millis};

/// Maximum number of touched chunks read in one round.
const RECHECKS_PER_ROUND: usize = 4096;

/// Returns the records to read in this round.
pub fn select(leader: &mut LeaderState, trigger: Trigger, now: Now) -> Request {
    let is_timed = trigger == Trigger::Timer;
    let mut request = Request::default();

    // Chunks that are known to have changed.
    if is_timed {
        leader.repair.recheck_open_chunks(&mut leader.replicas);
    }
    request
        .rechecks
        .extend(std::iter::from_fn(|| leader.replicas.rechecks.pop_first()).take(RECHECKS_PER_ROUND));

    // Chunks that may have work for a job.
    request
        .slices
        .extend(Purpose::ALL.into_iter().filter_map(|purpose| slice(leader, purpose, trigger, now.ms)));
    if leader.sums().tiered_chunks > 0 && (is_timed || leader.moves.reviews.may_hurry(now.ms)) {
        request.due_at_ns = Some(now.ns);
    }

    // What runs need for their next step.
    request.pieces.extend(leader.space.compactor.pieces_to_read());
    request.splits.extend(leader.space.compactor.splits_to_read());
    request.stripes.extend(leader.space.stripes.to_read());

    // Searches keep their pace however many events there are.
    if is_timed {
        request.search = leader.space.next_search(&leader.replicas, &leader.meta, leader.term, now);
        request.move_sources = leader.moves.balancer.next_sources(&leader.replicas, now.ms);
    }
    request
}

/// Returns what a scan reads in this round, if anything.
fn slice(leader: &mut LeaderState, purpose: Purpose, trigger: Trigger, now_ms: u64) -> Option<Slice> {
    let settings = &leader.replicas.settings;
    if purpose == Purpose::Audit && !settings.audit {
        return None;
    }

    // The scan for classes rests while its chunks cannot move.
    let mut interval_ms = millis(settings.scan_interval);
    if purpose == Purpose::Classes && trigger == Trigger::Timer {
        let listed = leader.sums().off_class_chunks;
        let nodes = &leader.replicas.registry.nodes;
        let rest_ms = leader.moves.class_moves.scan_interval_ms(listed, nodes, chunk_size(&leader.meta))?;
        interval_ms = interval_ms.max(rest_ms);
    }
    if purpose == Purpose::Displacement && trigger == Trigger::Timer {
        if !leader.moves.class_moves.pressure.can_be_relieved(&leader.replicas.registry.nodes) {
            return None;
        }
        interval_ms = interval_ms.max(leader.moves.displacements.scan_interval_ms());
    }
    let from = leader.scans.next(purpose, trigger, interval_ms, now_ms)?;

    let is_urgent = matches!(purpose, Purpose::Repair | Purpose::Purge);
    let limit = if is_urgent { settings.scan_slice } else { settings.scan_slice / 2 }.max(1);
    Some(Slice { purpose, from, limit, sources: sources(leader, purpose, from, limit) })
}

/// Returns where a scan finds its next `limit` chunks, from the id `from` on.
fn sources(leader: &LeaderState, purpose: Purpose, from: u64, limit: usize) -> Vec<Source> {
    let LeaderState { meta, replicas, repair, space, .. } = leader;
    let settings = &replicas.settings;
    let remembered = |ids: &mut dyn Iterator<Item = u64>| Source::Remembered(ids.take(limit).collect());

    let (lists, mut sources): (Vec<List>, _) = match purpose {
        Purpose::Repair => {
            let ids = [remembered(&mut repair.queue.ids(from)), remembered(&mut replicas.bad_chunks(from))];
            let nodes = replicas.registry.troubled().map(Source::Node);
            (vec![List::Irregular, List::Crowded], ids.into_iter().chain(nodes).collect())
        }
        Purpose::Purge => (vec![List::Dead], vec![remembered(&mut space.purges.pending_deletes.ids(from))]),
        Purpose::Compaction => {
            let small = settings.compaction.then_some(List::Small);
            let divided = (settings.compaction && leader.sums().tiered_chunks > 0).then_some(List::Divided);
            let policy =
                space.compaction_policy(settings, meta).for_scarcity(space.reclaim.class_scarcity.highest());
            let below = if settings.compaction { policy.live_percent } else { 0 };
            let lists = List::sparse_below(below).chain(small).chain(divided).chain([List::SparePart]);
            (lists.collect(), vec![remembered(&mut space.compactor.candidates(from))])
        }
        Purpose::Survey => {
            let source =
                if space.reclaim.scarcity == Scarcity::greatest() { Source::All } else { Source::Kept };
            (Vec::new(), Vec::from_iter(settings.compaction.then_some(source)))
        }
        Purpose::Coding => {
            let uncoded = settings.compaction.then_some(List::Uncoded);
            (uncoded.into_iter().collect(), vec![remembered(&mut space.stripes.candidates(from))])
        }
        Purpose::Classes => (vec![List::OffClass], Vec::new()),
        Purpose::Displacement => {
            (Vec::new(), vec![Source::Kept, remembered(&mut replicas.trash.survey.in_snapshots(from))])
        }
        Purpose::Audit => (Vec::new(), vec![Source::All]),
    };

    // A cluster without the index has no lists, so all chunks stand in for them.
    match chunk_index::complete(meta) {
        Some(_) => sources.extend(lists.into_iter().map(Source::List)),
        // Losses are on the datanodes that are away, and must not wait for a pass over all chunks.
        None if purpose == Purpose::Repair
            && leader.scans.passes(purpose) > 0
            && leader.scans.may_find_losses() => {}
        None => sources.extend(lists.first().map(|_| Source::All)),
    }
    sources
}
