//! Determines which chunks hold only bytes that can no longer be referenced.
//!
//! Garbage is kept for two reasons. A writer may be about to commit bytes that it has appended: they are
//! garbage until then, and purging them would lose them. And a reader may have an old layout: it finds no
//! chunk, requests the layout again and reads on. So once the writer has *released* a chunk, or its session
//! has ended, only readers are affected. The minimum grace period is enough for those with a fresh layout;
//! where there is space, the full grace period spares the others the retry.

use std::collections::BTreeMap;

use cairn_proto::fs::{ChunkState, Liveness};
use cairn_proto::store::Chunk;

use super::chunk_health::ChunkView;
use super::placement::FULL_BELOW;
use super::space::Scarcity;
use super::{Node, Nodes};
use cairn_metadata::records;

/// Minimum grace period of garbage, in nanoseconds: longer than a reader takes from requesting a layout to
/// receiving the bytes that it names.
const MIN_GRACE_NS: i64 = 2_000_000_000;
/// Maximum number of released chunks that are remembered; the garbage of others is kept for the full grace
/// period.
const MAX_RELEASED: usize = 1_000_000;

/// Grace period of garbage, and the leader's clocks to measure it.
#[derive(Debug, Clone, Copy)]
pub struct Grace {
    /// The leader's wall clock, which also stamps commands, in nanoseconds.
    pub now_ns: i64,
    /// Time for which a chunk is kept after its last live byte died, or after it was sealed without any, in
    /// nanoseconds: longer than a lease, than any reader's cache, and than a writer may take from sealing to
    /// committing.
    pub grace_ns: i64,
    /// Time for which this leader's clocks have been comparable, in nanoseconds of the monotonic clock; see
    /// [`ClockStability`].
    pub steady_ns: i64,
}

impl Grace {
    /// Returns the grace period of a released chunk on datanodes where space is as scarce as this.
    pub fn of_released(self, scarcity: Scarcity) -> Grace {
        let grace = u64::try_from(self.grace_ns).unwrap_or(0);
        let least = grace.min(MIN_GRACE_NS.unsigned_abs());
        Grace { grace_ns: i64::try_from(scarcity.between(grace, least)).unwrap_or(self.grace_ns), ..self }
    }
}

/// Chunks of which no more bytes will be committed, with the session that wrote them: it has released them,
/// or has ended.
#[derive(Debug, Default)]
pub struct ReleasedChunks(BTreeMap<u64, u64>);

impl ReleasedChunks {
    /// Records that `session` will not commit any more bytes of `chunk`.
    pub fn insert(&mut self, chunk: u64, session: u64) {
        if self.0.len() < MAX_RELEASED {
            self.0.insert(chunk, session);
        }
    }

    /// Whether the session that wrote the chunk has released it.
    pub fn contains(&self, id: u64, chunk: &Chunk) -> bool {
        chunk.state() == ChunkState::Sealed && self.0.get(&id) == Some(&chunk.session)
    }

    /// Removes a chunk that was purged.
    pub fn forget(&mut self, chunk: u64) {
        self.0.remove(&chunk);
    }
}

/// Chunks with bytes that their writer has yet to commit. It may wait for space or for datanodes without limit.
#[derive(Debug, Default)]
pub struct UncommittedChunks {
    /// By chunk and session, the time until which the last report counts.
    until_ms: BTreeMap<(u64, u64), u64>,
    /// By session, the same for reports that found no room, or that a silent client cannot make.
    unlisted_until_ms: BTreeMap<u64, u64>,
    next_sweep_ms: u64,
}

impl UncommittedChunks {
    /// Records a report that counts for `for_ms`.
    pub fn renew(&mut self, session: u64, chunks: &[u64], now_ms: u64, for_ms: u64) {
        let until_ms = now_ms.saturating_add(for_ms);
        self.next_sweep_ms = self.next_sweep_ms.min(until_ms);
        for key in chunks.iter().map(|chunk| (*chunk, session)) {
            if self.until_ms.len() < MAX_RELEASED || self.until_ms.contains_key(&key) {
                self.until_ms.insert(key, until_ms);
            } else {
                self.unlisted_until_ms.insert(session, until_ms);
            }
        }
    }

    /// Has all chunks of a session count as possibly uncommitted for `for_ms`.
    pub fn renew_all(&mut self, session: u64, now_ms: u64, for_ms: u64) {
        let until_ms = now_ms.saturating_add(for_ms);
        self.next_sweep_ms = self.next_sweep_ms.min(until_ms);
        self.unlisted_until_ms.insert(session, until_ms);
        // Only reported chunks are repaired.
        self.until_ms.iter_mut().filter(|(key, _)| key.1 == session).for_each(|(_, until)| *until = until_ms);
    }

    /// Removes a chunk that its session has released, or whose session has ended.
    pub fn remove(&mut self, chunk: u64, session: u64) {
        self.until_ms.remove(&(chunk, session));
    }

    /// Removes the reports that were not repeated.
    pub fn expire(&mut self, now_ms: u64) {
        if now_ms >= self.next_sweep_ms {
            self.until_ms.retain(|_, until_ms| *until_ms > now_ms);
            self.unlisted_until_ms.retain(|_, until_ms| *until_ms > now_ms);
            let times = self.until_ms.values().chain(self.unlisted_until_ms.values());
            self.next_sweep_ms = times.copied().min().unwrap_or(u64::MAX);
        }
    }

    /// Whether the session that wrote the chunk reports it.
    pub fn contains(&self, id: u64, chunk: &Chunk) -> bool {
        self.until_ms.contains_key(&(id, chunk.session))
    }

    /// Whether the session that wrote the chunk reports it, or reports more than there is room for.
    pub fn may_contain(&self, id: u64, chunk: &Chunk) -> bool {
        self.contains(id, chunk) || self.unlisted_until_ms.contains_key(&chunk.session)
    }

    /// Whether any session reports the chunk.
    pub fn is_reported(&self, id: u64) -> bool {
        self.until_ms.range((id, 0)..=(id, u64::MAX)).next().is_some()
    }
}

/// Since when a leader can use its clocks to measure how long a writer has had to commit: since its term
/// began, since the wall clock was last set, and since the leader was last unavailable. While it was stopped,
/// or had no majority, no writer could commit.
#[derive(Debug, Clone, Copy)]
pub struct ClockStability {
    since_ms: u64,
    /// The last reading: the monotonic clock, and how far the wall clock was ahead of it, in milliseconds.
    last: Option<(u64, i64)>,
}

impl ClockStability {
    /// Maximum change of the difference between the two clocks from one reading to the next, in milliseconds.
    /// Clocks that are slewed stay far below.
    const TOLERANCE_MS: i64 = 1_000;
    /// Maximum time between two readings, in milliseconds. A leader reads the clocks every round; if the gap
    /// is longer, it was stopped.
    const GAP_MS: u64 = 10_000;

    /// Starts at `now_ms` of the monotonic clock.
    pub fn new(now_ms: u64) -> ClockStability {
        ClockStability { since_ms: now_ms, last: None }
    }

    /// Reads both clocks and returns for how long they have run together, in nanoseconds.
    pub fn sample(&mut self, now_ms: u64, now_ns: i64) -> i64 {
        let ahead_ms = (now_ns / 1_000_000).saturating_sub_unsigned(now_ms);
        let broken = self.last.is_some_and(|(at_ms, before)| {
            before.abs_diff(ahead_ms) > Self::TOLERANCE_MS.unsigned_abs()
                || now_ms.saturating_sub(at_ms) > Self::GAP_MS
        });
        if broken {
            self.since_ms = now_ms;
        }
        self.last = Some((now_ms, ahead_ms));
        i64::try_from(now_ms.saturating_sub(self.since_ms)).unwrap_or(i64::MAX).saturating_mul(1_000_000)
    }
}

/// Whether `chunk` may be purged.
///
/// The time of death was stamped by the leader of that time, and the clocks of two leaders may differ, or one
/// may be set. So a leader also waits for the grace period from its own start and from when its clock was
/// set: chunks that died before have then been dead for that long by one clock.
pub fn is_purgeable(chunk: &Chunk, grace: Grace) -> bool {
    chunk.state() == ChunkState::Sealed
        && records::is_dead(chunk)
        && chunk.dead_since_ns > 0
        && grace.steady_ns >= grace.grace_ns
        && grace.now_ns.saturating_sub(chunk.dead_since_ns) >= grace.grace_ns
}

/// Garbage that is held for a backup, by how long a datanode that fills up keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Held {
    /// Its files were removed or changed. It stays until the datanode has a quarter of its space left.
    Removed,
    /// It has bytes of files that nobody has touched, and stays until that is a twentieth.
    Compacted,
}

impl Held {
    fn of(chunk: &Chunk) -> Held {
        if chunk.compacted { Held::Compacted } else { Held::Removed }
    }

    /// Whether a datanode needs the space that such garbage would take.
    pub fn burdens(self, nodes: &Nodes, id: u32) -> bool {
        let is_full = |node: &Node| {
            let least = (node.for_replicas() / 20).max(2 * FULL_BELOW);
            // A capacity of 0 is not reported yet.
            node.is_present() && node.capacity > 0 && node.for_writers() < least
        };
        nodes.get(&id).is_some_and(is_full)
            || (self == Held::Removed && Scarcity::on(nodes, &[id]) == Scarcity::greatest())
    }
}

/// Whether held garbage has a good replica on a datanode that can keep it.
fn can_stay(chunk: &Chunk, nodes: &Nodes, is_bad: impl Fn(u32) -> bool) -> bool {
    let stays = |node: &Node| node.liveness != Liveness::Dead && !node.is_leaving();
    chunk
        .replicas
        .iter()
        .any(|&id| !is_bad(id) && nodes.get(&id).is_some_and(stays) && !Held::of(chunk).burdens(nodes, id))
}

/// Whether held garbage has to be purged all the same: a datanode needs its space, and no other holder can keep it.
///
/// A dead holder may only be rebooting. So the garbage stays while repair awaits it, and then until writes would fail.
pub fn must_make_room(chunk: &Chunk, nodes: &Nodes, is_bad: impl Fn(u32) -> bool) -> bool {
    // A part loses only its stripe, and keeps its replicas.
    let good = chunk
        .replicas
        .iter()
        .filter(|id| chunk.stripe.is_none() && !is_bad(**id))
        .filter_map(|id| nodes.get(id));
    let dead: Vec<&Node> =
        good.filter(|node| node.liveness == Liveness::Dead && !node.is_leaving()).collect();
    let cannot_wait = |id: &u32| {
        Held::of(chunk).burdens(nodes, *id)
            && (dead.is_empty() || nodes.get(id).is_some_and(|node| node.for_writers() < 2 * FULL_BELOW))
    };
    chunk.replicas.iter().chain(&chunk.pending_deletion).any(cannot_wait)
        && !dead.iter().any(|node| node.is_awaited)
        && !can_stay(chunk, nodes, is_bad)
}

/// Completes the view of held garbage: it leaves the datanodes that need its space, and is repaired on the others.
pub fn hold(view: &mut ChunkView, chunk: &Chunk, nodes: &Nodes) {
    let (held, is_bad) = (Held::of(chunk), |node| view.bad.contains(&node));
    if can_stay(chunk, nodes, is_bad) {
        view.held = Some(held);
        view.evicted = chunk.replicas.iter().copied().find(|id| held.burdens(nodes, *id));
        let roomy = nodes.iter().filter(|(id, node)| node.takes_replicas() && !held.burdens(nodes, **id));
        view.wanted = roomy.take(view.wanted).count().max(1);
    }
    view.live = view.evicted.is_none() && needs_copy(chunk, nodes, is_bad);
}

/// Whether garbage that is held for a backup is copied like a live chunk: it has a replica that is bad or on a datanode that
/// is dead or leaves, and one to copy from. Without any, it does not count as missing, since no file needs it.
fn needs_copy(chunk: &Chunk, nodes: &Nodes, is_bad: impl Fn(u32) -> bool) -> bool {
    let holders = || chunk.replicas.iter().filter_map(|id| Some((*id, nodes.get(id)?)));
    holders().any(|(id, node)| is_bad(id) || node.is_leaving() || node.liveness == Liveness::Dead)
        && holders().any(|(id, node)| node.is_present() && !is_bad(id))
}

/// Whether held garbage would keep a datanode from leaving: it cannot be copied, because all its replicas are bad.
pub fn blocks_leaving(chunk: &Chunk, nodes: &Nodes, is_bad: impl Fn(u32) -> bool) -> bool {
    chunk.replicas.iter().all(|id| is_bad(*id))
        && chunk
            .replicas
            .iter()
            .chain(&chunk.pending_deletion)
            .filter_map(|id| nodes.get(id))
            .any(Node::is_leaving)
}

/// Chunks whose time of death is in the future: a leader whose clock was ahead stamped the log's time, which
/// stands still until the other clocks have caught up. This leader measures their grace period from when it
/// first saw them dead.
#[derive(Debug, Default)]
pub struct FutureTimestamps {
    /// By chunk: its stamped time of death, and when the leader first saw it, in milliseconds of the
    /// monotonic clock.
    seen: BTreeMap<u64, (i64, u64)>,
}

impl FutureTimestamps {
    /// Like [`is_purgeable`], for a chunk that was just read; `now_ms` is on the monotonic clock.
    pub fn is_purgeable(&mut self, id: u64, chunk: &Chunk, grace: Grace, now_ms: u64) -> bool {
        let died_ns = chunk.dead_since_ns;
        let is_garbage = chunk.state() == ChunkState::Sealed && records::is_dead(chunk);
        if !is_garbage || died_ns <= grace.now_ns {
            self.seen.remove(&id);
            return is_purgeable(chunk, grace);
        }
        let seen = self.seen.entry(id).or_insert((died_ns, now_ms));
        if seen.0 != died_ns {
            *seen = (died_ns, now_ms);
        }
        let dead_ms = i64::try_from(now_ms.saturating_sub(seen.1)).unwrap_or(i64::MAX);
        let died_at_the_latest = Chunk {
            dead_since_ns: grace.now_ns.saturating_sub(dead_ms.saturating_mul(1_000_000)).max(1),
            ..chunk.clone()
        };
        is_purgeable(&died_at_the_latest, grace)
    }

    /// Removes a chunk that was purged.
    pub fn forget(&mut self, id: u64) {
        self.seen.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Liveness;
    use proptest::prelude::*;

    use super::*;
    use crate::Node;

    const GRACE: Grace = Grace { now_ns: 1_000, grace_ns: 100, steady_ns: 500 };

    fn dead(since: i64) -> Chunk {
        Chunk { state: ChunkState::Sealed as i32, dead_since_ns: since, ..Chunk::default() }
    }

    #[test]
    fn only_what_is_sealed_dead_and_outlived_the_grace_goes() {
        assert!(is_purgeable(&dead(900), GRACE));
        assert!(!is_purgeable(&dead(901), GRACE));
        assert!(!is_purgeable(&Chunk { live_bytes: 1, ..dead(1) }, GRACE));
        assert!(!is_purgeable(&Chunk { kept_bytes: 1, ..dead(1) }, GRACE));
        assert!(!is_purgeable(&Chunk { state: ChunkState::Open as i32, ..dead(1) }, GRACE));
        assert!(!is_purgeable(&dead(0), GRACE), "no time of death is no death");
    }

    #[test]
    fn a_new_leader_waits_the_grace_whatever_the_old_clock_said() {
        assert!(!is_purgeable(&dead(1), Grace { steady_ns: 99, ..GRACE }));
    }

    proptest! {
        #[test]
        fn the_grace_of_released_chunks_shrinks_with_room_and_never_below_the_least(
            grace_ns in 0..1_000_000_000_000i64, available in 0..=1000u64, less in 0..=1000u64,
        ) {
            let scarcity = |available| {
                let node = Node { available, capacity: 1000, ..Node::roomy(Liveness::Live, "h".into()) };
                Scarcity::overall(&[(1, node)].into())
            };
            let shortened = |available| Grace { grace_ns, ..GRACE }.of_released(scarcity(available)).grace_ns;
            let (long, short) = (shortened(available), shortened(available.saturating_sub(less)));
            prop_assert!(short <= long && long <= grace_ns);
            prop_assert!(short >= grace_ns.min(MIN_GRACE_NS));
            prop_assert_eq!(shortened(1000), grace_ns);
            prop_assert_eq!(shortened(0), grace_ns.min(MIN_GRACE_NS));
        }
    }

    #[test]
    fn a_chunk_is_released_by_its_own_writer_alone() {
        let mut released = ReleasedChunks::default();
        let chunk = Chunk { session: 3, ..dead(1) };
        released.insert(7, 4);
        assert!(!released.contains(7, &chunk));
        released.insert(7, 3);
        assert!(released.contains(7, &chunk) && !released.contains(8, &chunk));
        assert!(!released.contains(7, &Chunk { state: ChunkState::Open as i32, ..chunk.clone() }));
        released.forget(7);
        assert!(!released.contains(7, &chunk));
    }

    #[test]
    fn a_chunk_that_died_in_the_future_waits() {
        assert!(!is_purgeable(&dead(5_000), GRACE));
    }

    #[test]
    fn a_chunk_that_died_in_the_future_goes_a_grace_after_it_was_seen_dead() {
        let second = 1_000_000_000;
        let grace = Grace { now_ns: 1_000 * second, grace_ns: 10 * second, steady_ns: 500 * second };
        let (future, later) = (dead(9_000 * second), dead(9_001 * second));
        let mut ahead = FutureTimestamps::default();
        assert!(!ahead.is_purgeable(1, &future, grace, 0));
        assert!(!ahead.is_purgeable(1, &future, grace, 9_999));
        assert!(!ahead.is_purgeable(1, &future, Grace { steady_ns: second, ..grace }, 10_000));
        assert!(ahead.is_purgeable(1, &future, grace, 10_000));
        assert!(ahead.is_purgeable(1, &future, grace, 10_001), "until it is gone");
        assert!(!ahead.is_purgeable(1, &later, grace, 11_000), "it lived again meanwhile");
        assert!(!ahead.is_purgeable(1, &Chunk { live_bytes: 1, ..dead(0) }, grace, 22_000));
        assert!(!ahead.is_purgeable(1, &later, grace, 23_000), "and again");
        ahead.forget(1);
        assert!(!ahead.is_purgeable(1, &later, grace, 40_000));
        assert!(ahead.is_purgeable(2, &dead(900 * second), grace, 0), "the ordinary case");
        let open = Chunk { state: ChunkState::Open as i32, ..future };
        assert!(!ahead.is_purgeable(3, &open, grace, 0));
        assert!(!ahead.is_purgeable(3, &dead(9_000 * second), grace, 60_000), "sealed just now");
    }

    #[test]
    fn a_clock_that_is_set_begins_the_grace_anew() {
        let mut steady = ClockStability::new(1_000);
        assert_eq!(steady.sample(1_500, 7_000_000_000), 500_000_000);
        assert_eq!(steady.sample(3_000, 8_500_000_000), 2_000_000_000);
        assert_eq!(steady.sample(4_000, 9_900_000_000), 3_000_000_000, "slewed a little");
        assert_eq!(steady.sample(5_000, 600_000_000_000), 0, "set forward");
        assert_eq!(steady.sample(6_000, 601_000_000_000), 1_000_000_000);
        assert_eq!(steady.sample(7_000, 2_000_000_000), 0, "set back");
    }

    #[test]
    fn a_leader_that_was_stopped_begins_the_grace_anew() {
        let mut steady = ClockStability::new(0);
        let mut sample = |now_ms: u64| steady.sample(now_ms, now_ms as i64 * 1_000_000) / 1_000_000;
        assert_eq!((sample(1_000), sample(9_000), sample(19_000)), (1_000, 9_000, 19_000), "a busy machine");
        assert_eq!((sample(200_000), sample(200_200)), (0, 200));
    }

    #[test]
    fn held_garbage_of_untouched_files_is_the_last_to_make_room() {
        for (free_percent, expected) in [(30, [false, false]), (20, [true, false]), (4, [true, true])] {
            let mut nodes = Node::live(2);
            nodes.entry(2).and_modify(|node| node.available = node.capacity / 100 * free_percent);
            let chunk = |compacted| Chunk { replicas: vec![2], compacted, ..Chunk::default() };
            assert_eq!(
                [false, true].map(|compacted| must_make_room(&chunk(compacted), &nodes, |_| false)),
                expected
            );
            assert!(!must_make_room(&Chunk { replicas: vec![1], ..chunk(false) }, &nodes, |_| false));
        }
    }

    #[test]
    fn held_garbage_is_copied_while_it_can_be() {
        let mut nodes = Node::live(2);
        let chunk = Chunk { replicas: vec![1, 2], ..Chunk::default() };
        assert!(!needs_copy(&chunk, &nodes, |_| false));
        assert!(needs_copy(&chunk, &nodes, |node| node == 1));
        assert!(!blocks_leaving(&chunk, &nodes, |_| true), "some blocks may be whole");
        nodes.entry(2).and_modify(|node| node.liveness = Liveness::Dead);
        assert!(needs_copy(&chunk, &nodes, |_| false));
        assert!(!needs_copy(&chunk, &nodes, |node| node == 1));
    }

    #[test]
    fn one_full_datanode_gives_up_only_its_own_replica_of_held_garbage() {
        let mut nodes = Node::live(3);
        nodes.entry(2).and_modify(|node| node.available = node.capacity / 5);
        let chunk = Chunk { replicas: vec![1, 2, 3], replication: 3, ..dead(1) };
        let actions = |chunk: &Chunk, nodes: &Nodes| {
            let mut view = ChunkView::of_any(chunk, |_| false);
            hold(&mut view, chunk, nodes);
            crate::chunk_health::evaluate(&view, nodes)
        };
        assert!(!must_make_room(&chunk, &nodes, |_| false));
        assert!(must_make_room(&chunk, &nodes, |node| node != 2), "the others are bad");
        assert_eq!(actions(&chunk, &nodes).drop_bad, Some(2));
        nodes.entry(3).and_modify(|node| node.liveness = Liveness::Dead);
        assert!(actions(&Chunk { replicas: vec![1, 3], ..chunk }, &nodes).is_fine(), "it is not copied back");
    }

    #[test]
    fn held_garbage_outlasts_a_reboot_of_its_other_holder() {
        let goes = |free_percent: u64, is_awaited| {
            let mut nodes = Node::live(2);
            nodes.entry(1).and_modify(|node| node.available = node.capacity / 100 * free_percent);
            nodes.entry(2).and_modify(|node| (node.liveness, node.is_awaited) = (Liveness::Dead, is_awaited));
            must_make_room(&Chunk { replicas: vec![1, 2], ..dead(1) }, &nodes, |_| false)
        };
        assert_eq!(
            [goes(20, false), goes(1, false), goes(0, true), goes(0, false)],
            [false, false, false, true]
        );
    }

    #[test]
    fn too_many_reports_keep_only_the_garbage_of_their_session() {
        let (mut uncommitted, last) = (UncommittedChunks::default(), MAX_RELEASED as u64);
        let of = |session| Chunk { session, ..Chunk::default() };
        uncommitted.renew(1, &Vec::from_iter(0..=last), 0, 10);
        assert!(uncommitted.may_contain(last, &of(1)) && !uncommitted.may_contain(last, &of(2)));
        uncommitted.expire(10);
        assert!(!uncommitted.may_contain(last, &of(1)));
    }
}
