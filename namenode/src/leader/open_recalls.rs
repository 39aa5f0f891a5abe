//! Recalls that clients leave unanswered, while requests of other clients wait.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_planner::commit_recovery::{Connected, Deadline};
use cairn_proto::DelegationConflict;
use cairn_proto::fs::{ApplyDelegatedOps, SessionWait, mutation, session_wait};
use tokio::time::Instant;

use crate::leader::commit_barrier::NO_DIRECTORY;

/// Time for which a recall is repeated before its wait is reported.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// Time without a repetition after which no request waits for a recall any more.
const LAPSE: Duration = Duration::from_secs(15);
/// Maximum number of recalls that are followed at a time.
const MAX_RECALLS: usize = 4096;

/// The recalls that requests wait for, by session and directory.
#[derive(Debug, Default)]
pub struct OpenRecalls(BTreeMap<(u64, u64), OpenRecall>);

#[derive(Debug)]
struct OpenRecall {
    first: Instant,
    last: Instant,
    /// A client may need datanodes before it can return a directory.
    deadline: Deadline,
}

/// Returns the recalls of portions that a session answers with a series of delegated operations.
pub fn portions_in(session: u64, series: &ApplyDelegatedOps) -> Vec<DelegationConflict> {
    let ops = series.ops.iter().filter_map(|op| op.mutation.as_ref()?.op.as_ref());
    ops.filter_map(|op| match op {
        mutation::Op::ChangePortion(change) => Some(DelegationConflict::with_portion(session, change.quota)),
        _ => None,
    })
    .collect()
}

impl OpenRecalls {
    /// Notes a recall, or its repetition.
    pub fn sent(&mut self, conflict: DelegationConflict, now: Instant) {
        let (key, has_room) = ((conflict.session, conflict.directory), self.0.len() < MAX_RECALLS);
        match self.0.get_mut(&key) {
            Some(recall) => recall.last = now,
            None if has_room => {
                self.0.insert(key, OpenRecall { first: now, last: now, deadline: Deadline::default() });
            }
            None => {}
        }
    }

    /// Notes that a session has returned these directories.
    pub fn returned(&mut self, session: u64, directories: &[u64]) {
        for &directory in directories.iter().chain([&NO_DIRECTORY]) {
            self.0.remove(&(session, directory));
        }
    }

    /// Forgets the recalls of a session, after what they asked for was revoked. A request that still waits repeats its recall.
    pub fn forget(&mut self, session: u64) {
        self.0.retain(|(other, _), _| *other != session);
    }

    /// Notes the answer to one recall. Unlike a return of directories, it is none to the commit barrier.
    pub fn answered(&mut self, recall: DelegationConflict) {
        self.0.remove(&(recall.session, recall.directory));
    }

    /// Restarts the deadlines of a session whose acknowledged bytes get no disk space: its eviction would lose them.
    pub fn excuse(&mut self, session: u64) {
        self.0
            .range_mut((session, 0)..=(session, u64::MAX))
            .for_each(|(_, recall)| recall.deadline = Deadline::default());
    }

    /// Forgets the recalls that no request waits for, and returns the longest wait for each session that takes long.
    /// `existing` is sorted.
    pub fn waits(&mut self, existing: &[u64], connected: Connected, now: Instant) -> Vec<SessionWait> {
        self.0.retain(|(session, _), recall| {
            existing.binary_search(session).is_ok() && now.saturating_duration_since(recall.last) < LAPSE
        });
        let mut longest: BTreeMap<u64, SessionWait> = BTreeMap::new();
        for (&(session, _), recall) in &mut self.0 {
            let waited_ms = now.saturating_duration_since(recall.first).as_millis() as u64;
            let left_ms = recall.deadline.left_ms(connected, waited_ms);
            if recall.last.saturating_duration_since(recall.first) >= REPORT_AFTER
                && longest.get(&session).is_none_or(|other| other.waited_ms < waited_ms)
            {
                let reason = session_wait::Reason::Recall.into();
                let wait = SessionWait { session, reason, waited_ms, left_ms, ..SessionWait::default() };
                longest.insert(session, wait);
            }
        }
        longest.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use cairn_planner::commit_recovery::WAIT_MS;
    use cairn_proto::fs::{ChangePortion, DelegatedOp, Mutation};

    use super::*;

    const CONFLICT: DelegationConflict = DelegationConflict { directory: 77, session: 5, tail_chunk: 0 };

    /// Repeats a recall once a second, and calls `between` before each. Returns the time that is left at the end, if the
    /// wait is reported.
    fn repeat(seconds: u64, connected: Connected, between: impl Fn(&mut OpenRecalls)) -> Option<u64> {
        let (mut recalls, start) = (OpenRecalls::default(), Instant::now());
        let mut waits = Vec::new();
        for now in (0..=seconds).map(|second| start + Duration::from_secs(second)) {
            between(&mut recalls);
            recalls.sent(CONFLICT, now);
            waits = recalls.waits(&[5], connected, now);
        }
        waits.pop().map(|wait| wait.left_ms)
    }

    #[test]
    fn a_recall_without_an_answer_is_reported_and_has_an_end() {
        assert_eq!(repeat(4, Connected::Most, |_| ()), None);
        assert_eq!(repeat(5, Connected::Most, |_| ()), Some(WAIT_MS - 5000));
        assert_eq!(repeat(WAIT_MS / 1000, Connected::Most, |recalls| recalls.returned(5, &[78])), Some(0));
        assert!(repeat(WAIT_MS / 1000, Connected::Few, |_| ()) > Some(0), "it may wait for datanodes");
    }

    #[test]
    fn a_session_that_waits_for_disk_space_is_reported_and_not_ended() {
        assert_eq!(repeat(WAIT_MS / 1000, Connected::Most, |recalls| recalls.excuse(5)), Some(WAIT_MS));
        assert_eq!(repeat(WAIT_MS / 1000, Connected::Most, |recalls| recalls.excuse(4)), Some(0));
    }

    #[test]
    fn a_directory_that_is_returned_and_recalled_again_and_again_is_no_wait() {
        assert_eq!(repeat(WAIT_MS / 1000, Connected::Most, |recalls| recalls.returned(5, &[77])), None);
    }

    #[test]
    fn a_returned_portion_ends_the_wait_for_it_and_no_other() {
        let op = Some(mutation::Op::ChangePortion(ChangePortion { quota: 77, ..ChangePortion::default() }));
        let ops = vec![DelegatedOp { mutation: Some(Mutation { op }), ..DelegatedOp::default() }];
        let series = ApplyDelegatedOps { ops, last: 1 };
        for (recall, waits) in [
            (DelegationConflict::with_portion(5, 77), 0),
            (DelegationConflict::with_portion(5, 78), 1),
            (CONFLICT, 1),
            (DelegationConflict { directory: NO_DIRECTORY, ..CONFLICT }, 1),
        ] {
            let (mut recalls, start) = (OpenRecalls::default(), Instant::now());
            for now in [start, start + REPORT_AFTER] {
                recalls.sent(recall, now);
                portions_in(5, &series).into_iter().for_each(|portion| recalls.answered(portion));
            }
            assert_eq!(recalls.waits(&[5], Connected::Most, start + REPORT_AFTER).len(), waits, "{recall:?}");
        }
    }

    #[test]
    fn a_recall_is_forgotten_with_its_last_request_and_with_its_session() {
        let start = Instant::now();
        for (existing, later) in [(5, LAPSE), (6, Duration::ZERO)] {
            let mut recalls = OpenRecalls::default();
            recalls.sent(CONFLICT, start);
            recalls.sent(CONFLICT, start + REPORT_AFTER);
            assert_eq!(recalls.waits(&[5], Connected::Most, start + REPORT_AFTER).len(), 1);
            assert_eq!(recalls.waits(&[existing], Connected::Most, start + REPORT_AFTER + later), []);
            assert!(recalls.0.is_empty());
        }
    }
}
