//! Reads the commit records of a silent client from the datanodes, before its session expires or loses anything.
//!
//! `docs/internals/decisions/0025-commit-records.md` has the reasons.

use std::collections::BTreeMap;

use cairn_planner::commit_recovery::{ReplicaCommits, acknowledged, has_intact};
use cairn_planner::proof::{self, Destruction};
use cairn_planner::tail_length;
use cairn_proto::fs::{CommitRecord, SealChunk, SessionWait};
use cairn_proto::store::Chunk;

use super::polls::{Polls, SilentDatanodes};
use crate::replication::datanodes::replicas::Replicas;

/// How far the leader is with the commit records of a session.
#[derive(Debug, PartialEq)]
pub enum Recovery {
    /// Datanodes were asked, and still have time to answer.
    Asking,
    /// Only datanodes that do not answer, or files that are missing, can tell.
    Waiting(SessionWait),
    /// The commits that count, in order.
    Done(Vec<CommitRecord>),
}

/// Ends the write chains of these open chunks. Returns the seals of those whose datanodes can tell how many bytes were
/// acknowledged; `None` while some still have time to answer.
pub fn seals(
    polls: &mut Polls,
    replicas: &mut Replicas,
    chunks: &[(u64, Chunk)],
    now_ms: u64,
) -> Option<Vec<SealChunk>> {
    // All are asked before any is waited for.
    let ask = |(chunk, record): &(u64, Chunk)| polls.ask(replicas, (*chunk, record), now_ms);
    let answers: Vec<_> = chunks.iter().map(ask).collect();

    let mut seals = Vec::new();
    for (&(chunk, _), answers) in chunks.iter().zip(answers) {
        let found: Vec<_> = answers?.iter().map(|answer| answer.tail).collect();
        if proof::demand(Destruction::Tail { replicas: &found, is_given_up: false }).is_some() {
            seals.push(SealChunk { chunk, length: tail_length::best(&found) });
        }
    }
    Some(seals)
}

/// Orders the records of these chunks with their datanodes, and returns them once enough have answered.
pub fn collect(
    polls: &mut Polls,
    replicas: &mut Replicas,
    session: u64,
    chunks: &[(u64, Chunk)],
    silent: SilentDatanodes,
    now_ms: u64,
) -> Recovery {
    let mut found: Vec<(u64, Vec<ReplicaCommits>)> = Vec::new();
    for (chunk, record) in chunks {
        if let Some(answers) = polls.ask(replicas, (*chunk, record), now_ms) {
            found.push((*chunk, answers.into_iter().map(|answer| answer.commits).collect()));
        }
    }
    if found.len() < chunks.len() {
        return Recovery::Asking;
    }

    // Nothing is decided for the session until it can be for each of its chunks.
    let is_given_up = silent == SilentDatanodes::GivenUp;
    let undecided: Vec<u64> = found
        .iter()
        .filter(|(_, replicas)| proof::demand(Destruction::Uncommitted { replicas, is_given_up }).is_none())
        .map(|(chunk, _)| *chunk)
        .collect();
    if !undecided.is_empty() {
        return Recovery::Waiting(polls.wait_for(&undecided, now_ms));
    }
    polls.retain_sessions(|other| other != session);

    let mut commits = BTreeMap::new();
    for (chunk, found) in &found {
        let is_empty = |answer: &ReplicaCommits| {
            matches!(answer, ReplicaCommits::Nothing | ReplicaCommits::NeverSynced | ReplicaCommits::Blank)
        };
        if !has_intact(found) && !found.iter().all(is_empty) {
            tracing::error!(
                session,
                chunk,
                "no intact replica of an open chunk answers: bytes that its dead writer synced last may be lost"
            );
        }
        // A client that has written a piece again after a failure has a record of it in both chunks.
        commits.extend(acknowledged(found).into_iter().map(|commit| (commit.number, commit)));
    }
    Recovery::Done(commits.into_values().collect())
}

#[cfg(test)]
mod tests {
    use cairn_proto::control::OrderResult;
    use cairn_proto::store::Datanode;
    use cairn_proto::{Error, ErrorCode};
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::replication::datanodes::orders::{OrderKind, PendingOrder};
    use crate::replication::datanodes::proposal::Change;
    use crate::replication::datanodes::registry::Stream;
    use crate::replication::now::Now;
    use crate::replication::repair::polls::ANSWER_TIMEOUT_MS;
    use crate::replication::repair::tails;
    use crate::replication::round::leader_state::LeaderState;
    use crate::replication::settings::Settings;

    const SESSION: u64 = 5;
    const CHUNK: u64 = 9;
    const YEAR_MS: u64 = 365 * 86_400_000;

    fn open_chunk() -> Chunk {
        Chunk { session: SESSION, replicas: vec![1, 2], ..Chunk::default() }
    }

    /// A leader whose dead client has one open chunk, on the datanodes 1 and 2.
    struct Test {
        leader: LeaderState,
        streams: Vec<Box<dyn std::any::Any>>,
    }

    impl Test {
        fn new(datanodes: u32, connected: &[u32]) -> Test {
            let mut leader = LeaderState::new(1, 1, 0, Settings::default());
            let record = |node| (node, Datanode { address: format!("dn{node}:1"), ..Datanode::default() });
            leader.replicas.registry.load((1..=datanodes).map(record).collect());
            let mut test = Test { leader, streams: Vec::new() };
            connected.iter().for_each(|&node| test.connect(node));
            test
        }

        fn connect(&mut self, node: u32) {
            let (outgoing, orders) = mpsc::channel(8);
            let entry = self.leader.replicas.registry.datanodes.entry(node).or_default();
            entry.stream = Some(Stream { id: 1, outgoing, _alive: oneshot::channel().0 });
            self.streams.push(Box::new(orders));
        }

        fn collect(&mut self, force: bool, now_ms: u64) -> Recovery {
            let LeaderState { repair, replicas, .. } = &mut self.leader;
            let silent = if force { SilentDatanodes::GivenUp } else { SilentDatanodes::Awaited };
            collect(&mut repair.polls, replicas, SESSION, &[(CHUNK, open_chunk())], silent, now_ms)
        }

        fn answer(&mut self, node: u32, done: Result<OrderResult, ErrorCode>) {
            let order = PendingOrder { node, chunk: CHUNK, kind: OrderKind::ReadCommits, deadline_ms: 0 };
            let error = done.as_ref().err().map(|&code| Error::from(code));
            self.leader.repair.polls.order_done(&order, done.unwrap_or_default(), error.as_ref());
        }

        /// Returns the datanodes that the leader waits for.
        fn wait(&mut self, now_ms: u64) -> Vec<u32> {
            match self.collect(false, now_ms) {
                Recovery::Waiting(wait) if wait.chunks == [CHUNK] => wait.nodes,
                other => panic!("{other:?}"),
            }
        }
    }

    fn records(count: u64) -> Vec<CommitRecord> {
        (1..=count).map(|number| CommitRecord { number, end: number, ..CommitRecord::default() }).collect()
    }

    fn held(count: u64, lost_commits: bool) -> Result<OrderResult, ErrorCode> {
        Ok(OrderResult { commits: records(count), length: count, lost_commits, ..OrderResult::default() })
    }

    #[test]
    fn beside_a_damaged_replica_or_a_failed_disk_the_late_datanode_is_waited_for() {
        let cases = [
            (held(1, true), vec![2]),
            (Err(ErrorCode::Corrupt), vec![2]),
            (Err(ErrorCode::DiskFailed), vec![1, 2]),
        ];
        for (first, silent) in cases {
            let mut test = Test::new(2, &[1]);
            assert_eq!(test.collect(false, 0), Recovery::Asking);
            test.answer(1, first);
            assert_eq!(test.wait(ANSWER_TIMEOUT_MS), silent);
            test.connect(2);
            test.answer(2, held(3, false));
            assert_eq!(test.collect(false, 2 * ANSWER_TIMEOUT_MS), Recovery::Done(records(3)));
        }
    }

    #[test]
    fn a_wait_that_is_ended_keeps_the_records_that_were_found() {
        let mut test = Test::new(2, &[1]);
        assert_eq!(test.collect(true, 0), Recovery::Asking, "those that answer are heard");
        test.answer(1, held(1, true));
        assert_eq!(test.collect(true, ANSWER_TIMEOUT_MS), Recovery::Done(records(1)));
    }

    #[test]
    fn neither_time_nor_other_datanodes_at_their_addresses_end_the_wait_for_the_holders() {
        let mut test = Test::new(4, &[]);
        assert_eq!(test.wait(0), [1, 2]);
        for node in [3, 4] {
            test.connect(node);
            let entry = test.leader.replicas.registry.datanodes.get_mut(&node).unwrap();
            (entry.record.address, entry.last_message_ms) = (format!("dn{}:1", node - 2), Some(1));
        }
        test.leader.replicas.registry.evaluate_liveness(
            0,
            Now { ms: 1, ns: 0 },
            &Settings::default(),
            &BTreeMap::new(),
        );
        assert_eq!((test.wait(1), test.wait(YEAR_MS)), (vec![1, 2], vec![1, 2]));
        assert_eq!(test.collect(true, YEAR_MS), Recovery::Done(Vec::new()));
    }

    #[test]
    fn a_tail_waits_for_its_checksum_files_however_long_and_the_wait_is_shown() {
        let (mut test, record) = (Test::new(2, &[1, 2]), Chunk { tail_of: 7, length: 3, ..open_chunk() });
        let advance = |test: &mut Test, now_ms| {
            let LeaderState { repair, replicas, .. } = &mut test.leader;
            tails::advance(&mut repair.polls, replicas, CHUNK, &record, SilentDatanodes::Awaited, now_ms)
        };
        assert_eq!(advance(&mut test, 0), None);
        (1..=2).for_each(|node| test.answer(node, Err(ErrorCode::Corrupt)));
        let wait = advance(&mut test, YEAR_MS).unwrap();
        assert_eq!((wait.session, &wait.nodes[..]), (SESSION, &[1, 2][..]));
        assert_eq!(test.leader.repair.polls.waits_for_tails(YEAR_MS), [wait]);
        assert_eq!(test.leader.replicas.proposals.outbox, []);
        (1..=2).for_each(|node| test.answer(node, held(50, false)));
        assert_eq!(advance(&mut test, YEAR_MS), None);
        assert_eq!(test.leader.replicas.proposals.outbox[0].change, Change::SealTail { length: 50 });
        assert_eq!(test.leader.repair.polls.waits_for_tails(YEAR_MS), []);
    }
}
