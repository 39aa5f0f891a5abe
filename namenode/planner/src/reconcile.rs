//! Compares a datanode's inventory with the chunk records (`docs/internals/protocols/datanodes.md`).

use std::collections::BTreeMap;

use cairn_proto::control::ReplicaReport;
use cairn_proto::fs::ChunkState;
use cairn_proto::store::Chunk;

use super::Nodes;
use super::chunk_health::{ChunkView, evaluate};

/// A range of a datanode's inventory, with the records to compare it with.
pub struct InventorySlice<'a> {
    /// The datanode that reported the inventory.
    pub node: u32,
    /// First chunk id of the range.
    pub first: u64,
    /// Chunk id after the last one; 0: no end.
    pub next: u64,
    /// Reported replicas, in any order; those outside of the range are ignored.
    pub replicas: &'a [ReplicaReport],
    /// Records of every chunk in the range that is reported, or that the records place on the datanode.
    pub records: &'a BTreeMap<u64, Chunk>,
    /// The next chunk id to allocate, from the same view as `records`: all lower ids have been allocated.
    pub next_chunk: u64,
    /// Whether a datanode's replica of a chunk is known to be bad.
    pub is_bad: &'a dyn Fn(u64, u32) -> bool,
    /// Whether a replica that the records place on a datanode is known to be there.
    pub is_confirmed: &'a dyn Fn(u64, u32) -> bool,
}

/// Action for one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Order `SealReplica`, which truncates and hashes a replica that is long enough. If the replica is short
    /// or gone, the order is refused, and only then is the replica bad. A page of the inventory may be older
    /// than the bytes that completed the replica, the result of an order is not.
    Check {
        /// The chunk.
        chunk: u64,
        /// Its sealed length, in bytes.
        length: u64,
    },
    /// Propose `MarkReplicaForDeletion`: the replica is not in the record and not needed. It is deleted once
    /// the log has it.
    Drop {
        /// The chunk.
        chunk: u64,
    },
    /// Order `DeleteReplica`: the chunk was purged.
    Delete {
        /// The chunk.
        chunk: u64,
    },
    /// Evaluate the chunk again: the replica is marked for deletion and still there. It is deleted once another
    /// datanode is known to have a good one; until then its bytes may be the last ones.
    Review {
        /// The chunk.
        chunk: u64,
    },
    /// Propose `ReplicaDeleted`: the replica was marked for deletion and is gone.
    Forget {
        /// The chunk.
        chunk: u64,
    },
}

/// Result of reconciling a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InventoryDiff {
    /// Actions in order of chunk id.
    pub actions: Vec<Action>,
    /// Chunks whose replica is known to be bad and is reported whole, or long enough to be sealed, with their
    /// sealed lengths: a check may clear the replica.
    pub recheckable: Vec<(u64, u64)>,
    /// Chunks that were open in a restored state, with the length that they get: propose `SettleChunk`.
    pub settled: Vec<(u64, u64)>,
    /// Number of replicas that were not compared because the datanode has not checked them yet: request them
    /// again soon.
    pub unchecked: usize,
    /// Number of replicas that are not in the record, but may be needed all the same: request them again,
    /// too.
    pub unclear: usize,
    /// A reported chunk which shows that the records are an old copy: propose `RecordRollback`. The caller finds it.
    pub rollback: Option<u64>,
}

/// Compares the inventory with the records. Open chunks are left to their writers; ids never allocated are
/// ignored.
pub fn reconcile(slice: &InventorySlice<'_>, nodes: &Nodes) -> InventoryDiff {
    let inside = |id: u64| id >= slice.first && (slice.next == 0 || id < slice.next);
    let reported: BTreeMap<u64, &ReplicaReport> = slice
        .replicas
        .iter()
        .filter(|report| inside(report.chunk))
        .map(|report| (report.chunk, report))
        .collect();
    let mut diff = InventoryDiff::default();
    for (&id, report) in &reported {
        match slice.records.get(&id) {
            Some(record) => present(slice, (id, record), report, nodes, &mut diff),
            None if id < slice.next_chunk => diff.actions.push(Action::Delete { chunk: id }),
            None => {}
        }
    }
    for (&id, record) in slice.records.iter().filter(|(id, _)| inside(**id) && !reported.contains_key(*id)) {
        absent(slice.node, id, record, &mut diff);
    }
    diff.actions.sort_by_key(|action| action.chunk());
    diff
}

impl Action {
    /// Returns the chunk of the action.
    pub fn chunk(self) -> u64 {
        match self {
            Action::Check { chunk, .. }
            | Action::Drop { chunk }
            | Action::Delete { chunk }
            | Action::Review { chunk }
            | Action::Forget { chunk } => chunk,
        }
    }
}

fn present(
    slice: &InventorySlice<'_>,
    (id, record): (u64, &Chunk),
    report: &ReplicaReport,
    nodes: &Nodes,
    diff: &mut InventoryDiff,
) {
    let node = slice.node;
    let Some(chunk) = ChunkView::of(record, |holder| (slice.is_bad)(id, holder)) else { return };
    if record.unsettled && (report.unchecked || report.length >= record.length) {
        return settle(slice, (id, record), report, nodes, diff);
    }
    let check = Action::Check { chunk: id, length: record.length };
    let is_bad = (slice.is_bad)(id, node);
    // A replica that is known to be bad is not checked: the result is known.
    let may_serve = report.length >= record.length && !is_bad;
    if record.pending_deletion.contains(&node) {
        diff.actions.push(Action::Review { chunk: id });
    } else if record.replicas.contains(&node) {
        let same = report.blake3.is_empty() || record.blake3.is_empty() || report.blake3 == record.blake3;
        let is_fine = report.sealed && report.length == record.length && same;
        // Its disk may have been offline since before the seal. A replica that cannot be sealed is not
        // reported like this again.
        let may_become_fine = !report.sealed && report.length >= record.length;
        if is_bad && (is_fine || may_become_fine) {
            diff.recheckable.push((id, record.length));
        } else if !is_fine {
            diff.actions.push(check);
        }
    } else if report.unchecked {
        diff.unchecked += 1;
    } else if may_serve && evaluate(&chunk, nodes).lack > 0 {
        diff.actions.push(check);
    } else if may_serve && !is_unneeded(&chunk, nodes, node, |holder| (slice.is_confirmed)(id, holder)) {
        diff.unclear += 1;
    } else {
        diff.actions.push(Action::Drop { chunk: id });
    }
}

/// Finds the length of a chunk that was open in a restored state. A seal at the recorded length would fail on the
/// replicas that the lost group has sealed, and cut bytes off the others. An unsealed replica may have missed the end, so
/// it counts only when the other datanodes have reported no sealed one.
fn settle(
    slice: &InventorySlice<'_>,
    (id, record): (u64, &Chunk),
    report: &ReplicaReport,
    nodes: &Nodes,
    diff: &mut InventoryDiff,
) {
    let has_reported = |holder: &u32| {
        *holder == slice.node
            || (slice.is_confirmed)(id, *holder)
            || (slice.is_bad)(id, *holder)
            || nodes.get(holder).is_none_or(|node| node.is_given_up())
    };
    if report.unchecked {
        diff.unchecked += 1;
    } else if report.sealed || record.replicas.iter().all(has_reported) {
        diff.settled.push((id, report.length));
    } else {
        diff.unclear += 1;
    }
}

/// Whether a whole replica that is not in the record is not needed: as many as wanted are known to be there.
pub fn is_unneeded(chunk: &ChunkView, nodes: &Nodes, node: u32, is_confirmed: impl Fn(u32) -> bool) -> bool {
    !chunk.live || chunk.confirmed_elsewhere(nodes, node, is_confirmed) >= chunk.wanted
}

fn absent(node: u32, id: u64, record: &Chunk, diff: &mut InventoryDiff) {
    if record.state() != ChunkState::Sealed {
        return;
    }
    if record.pending_deletion.contains(&node) {
        diff.actions.push(Action::Forget { chunk: id });
    } else if record.replicas.contains(&node) {
        diff.actions.push(Action::Check { chunk: id, length: record.length });
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Liveness;

    use super::*;
    use crate::Node;

    fn nodes(live: u32) -> Nodes {
        let node = |id| Node::roomy(if id <= live { Liveness::Live } else { Liveness::Dead }, String::new());
        (1..=5).map(|id| (id, node(id))).collect()
    }

    fn sealed(replicas: &[u32], dropping: &[u32]) -> Chunk {
        Chunk {
            state: ChunkState::Sealed as i32,
            length: 100,
            replication: 3,
            live_bytes: 1,
            replicas: replicas.to_vec(),
            pending_deletion: dropping.to_vec(),
            ..Chunk::default()
        }
    }

    fn report(length: u64, sealed: bool) -> ReplicaReport {
        ReplicaReport { chunk: 7, length, sealed, ..ReplicaReport::default() }
    }

    fn find(record: Option<Chunk>, report: Option<ReplicaReport>, live: u32) -> InventoryDiff {
        find_with(record, report, live, &|_, _| false, &|_, _| true)
    }

    fn find_with(
        record: Option<Chunk>,
        report: Option<ReplicaReport>,
        live: u32,
        is_bad: &dyn Fn(u64, u32) -> bool,
        is_confirmed: &dyn Fn(u64, u32) -> bool,
    ) -> InventoryDiff {
        let records: BTreeMap<u64, Chunk> = record.into_iter().map(|record| (7, record)).collect();
        let replicas: Vec<ReplicaReport> = report.into_iter().collect();
        let slice = InventorySlice {
            node: 1,
            first: 0,
            next: 0,
            replicas: &replicas,
            records: &records,
            next_chunk: 8,
            is_bad,
            is_confirmed,
        };
        reconcile(&slice, &nodes(live))
    }

    const CHECK: Action = Action::Check { chunk: 7, length: 100 };

    fn nothing() -> Vec<Action> {
        Vec::new()
    }

    #[test]
    fn purged_chunks_are_deleted_and_unheard_of_ones_left_alone() {
        assert_eq!(find(None, Some(report(5, false)), 5).actions, [Action::Delete { chunk: 7 }]);
        let beyond = ReplicaReport { chunk: 8, ..report(5, false) };
        assert_eq!(find(None, Some(beyond), 5).actions, nothing());
    }

    #[test]
    fn open_chunks_are_left_to_their_writers() {
        let open = Chunk { state: ChunkState::Open as i32, ..sealed(&[1], &[]) };
        assert_eq!(find(Some(open.clone()), Some(report(5, false)), 5).actions, nothing());
        assert_eq!(find(Some(open.clone()), None, 5).actions, nothing());
        let elsewhere = Chunk { replicas: vec![2], ..open };
        assert_eq!(find(Some(elsewhere), Some(report(5, false)), 5).actions, nothing());
    }

    #[test]
    fn a_sealed_replica_of_the_right_length_is_fine_and_others_are_checked() {
        let listed = || Some(sealed(&[1, 2, 3], &[]));
        assert_eq!(find(listed(), Some(report(100, true)), 5).actions, nothing());
        assert_eq!(find(listed(), Some(report(100, false)), 5).actions, [CHECK]);
        assert_eq!(find(listed(), Some(report(120, false)), 5).actions, [CHECK]);
        assert_eq!(find(listed(), Some(report(99, false)), 5).actions, [CHECK]);
        assert_eq!(find(listed(), Some(report(99, true)), 5).actions, [CHECK]);
        assert_eq!(find(listed(), None, 5).actions, [CHECK]);
    }

    #[test]
    fn a_sealed_replica_of_other_content_is_checked() {
        let digest = |byte: u8| bytes::Bytes::from(vec![byte; 32]);
        let listed = || Some(Chunk { blake3: digest(1), ..sealed(&[1, 2, 3], &[]) });
        let of = |blake3| Some(ReplicaReport { blake3, ..report(100, true) });
        assert_eq!(find(listed(), of(digest(1)), 5).actions, nothing());
        assert_eq!(find(listed(), of(bytes::Bytes::new()), 5).actions, nothing());
        assert_eq!(find(listed(), of(digest(2)), 5).actions, [CHECK]);
    }

    #[test]
    fn a_bad_replica_that_is_reported_whole_may_be_cleared() {
        let of = |report, bad: bool| {
            let found = find_with(Some(sealed(&[1, 2, 3], &[])), report, 5, &|_, _| bad, &|_, _| true);
            (found.actions, found.recheckable)
        };
        assert_eq!(of(Some(report(100, true)), true), (nothing(), vec![(7, 100)]));
        assert_eq!(of(Some(report(100, true)), false), (nothing(), vec![]));
        assert_eq!(of(Some(report(100, false)), true), (nothing(), vec![(7, 100)]));
        assert_eq!(of(Some(report(120, false)), true), (nothing(), vec![(7, 100)]));
        assert_eq!(of(Some(report(120, false)), false), (vec![CHECK], vec![]));
        assert_eq!(of(Some(report(99, false)), true), (vec![CHECK], vec![]));
        assert_eq!(of(Some(report(99, true)), true), (vec![CHECK], vec![]));
        assert_eq!(of(Some(report(120, true)), true), (vec![CHECK], vec![]));
        assert_eq!(of(None, true), (vec![CHECK], vec![]));
    }

    #[test]
    fn an_unchecked_replica_is_not_judged_by_its_length() {
        let unchecked = |length| Some(ReplicaReport { unchecked: true, ..report(length, false) });
        let short = find(Some(sealed(&[1, 2, 3], &[])), unchecked(10), 5);
        assert_eq!((short.actions, short.unchecked), (vec![CHECK], 0), "and nobody counts on it meanwhile");
        let stray = find(Some(sealed(&[2, 3, 4], &[])), unchecked(100), 5);
        assert_eq!((stray.actions, stray.unchecked), (nothing(), 1));
    }

    #[test]
    fn dropped_replicas_are_looked_at_again_until_they_are_gone() {
        let dropped = || Some(sealed(&[2, 3, 4], &[1]));
        assert_eq!(find(dropped(), Some(report(100, true)), 5).actions, [Action::Review { chunk: 7 }]);
        assert_eq!(find(dropped(), None, 5).actions, [Action::Forget { chunk: 7 }]);
    }

    #[test]
    fn a_stray_replica_is_adopted_when_needed_and_dropped_when_not() {
        let stray = |replicas: &[u32], length, live| {
            find(Some(sealed(replicas, &[])), Some(report(length, true)), live).actions
        };
        assert_eq!(stray(&[2, 3, 4], 100, 5), [Action::Drop { chunk: 7 }]);
        assert_eq!(stray(&[2, 3, 4], 100, 3), [CHECK]);
        assert_eq!(stray(&[2, 3, 4], 99, 3), [Action::Drop { chunk: 7 }]);
        let is_bad = |_, node| node == 1;
        let found = |live| {
            let record = Some(sealed(&[2, 3, 4], &[]));
            find_with(record, Some(report(100, true)), live, &is_bad, &|_, _| true).actions
        };
        assert_eq!((found(5), found(3)), (vec![Action::Drop { chunk: 7 }], vec![Action::Drop { chunk: 7 }]));
    }

    #[test]
    fn a_stray_replica_stays_while_the_others_may_be_bad_or_gone() {
        let stray = |is_bad: &dyn Fn(u64, u32) -> bool, is_confirmed: &dyn Fn(u64, u32) -> bool| {
            let found =
                find_with(Some(sealed(&[2, 3, 4], &[])), Some(report(100, true)), 5, is_bad, is_confirmed);
            (found.actions, found.unclear)
        };
        assert_eq!(stray(&|_, node| node == 3, &|_, _| true), (vec![CHECK], 0));
        assert_eq!(stray(&|_, _| false, &|_, node| node != 3), (nothing(), 1));
    }

    #[test]
    fn a_stretch_speaks_for_its_own_ids_only() {
        let records = BTreeMap::from([(3, sealed(&[1], &[])), (9, sealed(&[1], &[]))]);
        let replicas =
            [ReplicaReport { chunk: 2, ..report(1, false) }, ReplicaReport { chunk: 8, ..report(1, false) }];
        let slice = InventorySlice {
            node: 1,
            first: 4,
            next: 8,
            replicas: &replicas,
            records: &records,
            next_chunk: 100,
            is_bad: &|_, _| false,
            is_confirmed: &|_, _| true,
        };
        assert_eq!(reconcile(&slice, &nodes(5)), InventoryDiff::default());
    }

    #[test]
    fn a_chunk_that_was_open_in_a_restored_state_gets_the_length_of_a_replica() {
        let record = Chunk { unsettled: true, ..sealed(&[1, 2, 3], &[]) };
        let found = |report, others_reported: bool| {
            let diff =
                find_with(Some(record.clone()), Some(report), 5, &|_, _| false, &|_, _| others_reported);
            (diff.settled, diff.actions)
        };
        assert_eq!(found(report(150, true), false), (vec![(7, 150)], vec![]));
        assert_eq!(found(report(120, false), false), (vec![], vec![]), "another one may be sealed");
        assert_eq!(found(report(120, false), true), (vec![(7, 120)], vec![]));
        assert_eq!(found(report(99, true), true), (vec![], vec![Action::Check { chunk: 7, length: 100 }]));
    }
}
