//! Ends the write chain of an open chunk, and asks its datanodes what they have: for [`super::tails`] and for
//! [`super::commit_recovery`]. A poll has no time limit.

use std::collections::BTreeMap;

use cairn_planner::commit_recovery::ReplicaCommits;
use cairn_planner::tail_length::TailReplica;
use cairn_proto::control::OrderResult;
use cairn_proto::fs::{SessionWait, session_wait};
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ErrorCode};

use crate::replication::datanodes::orders::{OrderKind, PendingOrder, is_gone};
use crate::replication::datanodes::replicas::Replicas;

/// Time for which the datanodes of a chunk may take to answer, if another one has.
pub const ANSWER_TIMEOUT_MS: u64 = 1_000;
/// Shortest and longest time between two orders to one datanode.
const RETRY_MS: (u64, u64) = (250, 5_000);
/// Time after which a poll is forgotten if nobody has asked for its result.
const FORGET_AFTER_MS: u64 = 60_000;
/// Maximum number of chunks that the description of a wait names.
const MAX_NAMED_CHUNKS: usize = 16;

/// What becomes of the bytes that only datanodes which do not answer may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SilentDatanodes {
    /// They are waited for, however long.
    Awaited,
    /// Root has given them up.
    GivenUp,
}

/// What is known of one replica, in the terms of both planners.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    pub tail: TailReplica,
    pub commits: ReplicaCommits,
}

impl Answer {
    /// Interprets the result of an order for a chunk with `committed` bytes; `None` if it says nothing about the replica.
    fn of(done: OrderResult, error: Option<&Error>, committed: u64) -> Option<Answer> {
        let OrderResult { length, commits, .. } = done;
        let held = match length {
            _ if length < committed => TailReplica::Unreadable,
            _ if done.is_original => TailReplica::Original(length),
            _ => TailReplica::Reloaded(length),
        };
        let (tail, commits) = match error.map(|error| error.code) {
            None if length < committed => (held, ReplicaCommits::Unreadable(commits)),
            None if done.lost_commits => (held, ReplicaCommits::Damaged(commits)),
            None => (held, ReplicaCommits::Intact { commits, length }),
            Some(_) if committed == 0 && done.is_blank => (TailReplica::Nothing, ReplicaCommits::Blank),
            Some(code) if committed == 0 && is_gone(code) => {
                (TailReplica::Nothing, ReplicaCommits::NeverSynced)
            }
            Some(ErrorCode::Corrupt) => (TailReplica::Unreadable, ReplicaCommits::Unreadable(Vec::new())),
            // The group that a restore has replaced has found the length.
            Some(ErrorCode::ChunkSealed) if done.sealed_length > 0 => {
                (TailReplica::Original(done.sealed_length), ReplicaCommits::Nothing)
            }
            Some(code) if is_gone(code) || code == ErrorCode::ChunkSealed => {
                (TailReplica::Nothing, ReplicaCommits::Nothing)
            }
            // A disk that hangs, or is not mounted, may come back with its replica.
            Some(_) => return None,
        };
        Some(Answer { tail, commits })
    }
}

/// The polls in progress, by chunk.
#[derive(Debug, Default)]
pub struct Polls(BTreeMap<u64, Poll>);

#[derive(Debug, Default)]
struct Poll {
    record: Chunk,
    since_ms: u64,
    /// When its result was last asked for.
    wanted_ms: u64,
    /// By datanode: when it may be asked again.
    retry_ms: BTreeMap<u32, u64>,
    answers: BTreeMap<u32, Answer>,
    /// The answers have not sufficed.
    lacks_proof: bool,
}

impl Poll {
    /// Whether a datanode has not answered, or may have more to say later.
    fn is_open(&self, node: u32) -> bool {
        self.answers.get(&node).is_none_or(|answer| match self.record.tail_of {
            0 => matches!(answer.commits, ReplicaCommits::Unreadable(_)),
            _ => answer.tail == TailReplica::Unreadable,
        })
    }

    /// Returns the datanodes that are silent, or else those whose replicas are unreadable.
    fn awaited(&self) -> Vec<u32> {
        let open = self.record.replicas.iter().filter(|node| self.is_open(**node));
        let (unreadable, silent): (Vec<u32>, Vec<u32>) =
            open.partition(|node| self.answers.contains_key(*node));
        if silent.is_empty() { unreadable } else { silent }
    }
}

impl Polls {
    /// Asks the datanodes that have not answered. Returns what is known of each; `None` while some still have time.
    pub fn ask(
        &mut self,
        replicas: &mut Replicas,
        (chunk, record): (u64, &Chunk),
        now_ms: u64,
    ) -> Option<Vec<Answer>> {
        let poll = self.0.entry(chunk).or_insert_with(|| Poll { since_ms: now_ms, ..Poll::default() });
        (poll.record, poll.wanted_ms, poll.lacks_proof) = (record.clone(), now_ms, false);
        let (waited_ms, mut is_awaited) = (now_ms - poll.since_ms, false);
        for &node in &record.replicas {
            if !poll.is_open(node) {
                continue;
            }
            if poll.retry_ms.get(&node).is_none_or(|retry_ms| now_ms >= *retry_ms)
                && !replicas.orders.is_pending(chunk, node)
                && replicas.send(node, chunk, OrderKind::ReadCommits, 0, now_ms)
            {
                poll.retry_ms.insert(node, now_ms + (waited_ms / 16).clamp(RETRY_MS.0, RETRY_MS.1));
            }
            is_awaited |= replicas.orders.is_pending(chunk, node);
        }
        let known = |node: &u32| {
            let is_dead = replicas.registry.is_given_up(*node);
            let tail = if is_dead { TailReplica::Dead } else { TailReplica::Silent };
            poll.answers.get(node).cloned().unwrap_or(Answer { tail, commits: ReplicaCommits::Silent })
        };
        (!is_awaited || waited_ms >= ANSWER_TIMEOUT_MS).then(|| record.replicas.iter().map(known).collect())
    }

    /// Processes the result of an order. Returns whether a poll has got an answer.
    pub fn order_done(&mut self, order: &PendingOrder, done: OrderResult, error: Option<&Error>) -> bool {
        let Some(poll) = self.0.get_mut(&order.chunk) else { return false };
        let Some(answer) = Answer::of(done, error, poll.record.length) else { return false };
        poll.answers.insert(order.node, answer.clone()) != Some(answer)
    }

    /// Notes that the answers for these chunks of one session do not suffice, and describes the wait.
    pub fn wait_for(&mut self, chunks: &[u64], now_ms: u64) -> SessionWait {
        for chunk in chunks {
            self.0.entry(*chunk).and_modify(|poll| poll.lacks_proof = true);
        }
        self.describe(chunks, now_ms)
    }

    /// Describes the waits for tails, one for each session. Readers also wait for those of sessions that go on.
    pub fn waits_for_tails(&self, now_ms: u64) -> Vec<SessionWait> {
        let mut sessions: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (chunk, poll) in self.0.iter().filter(|(_, poll)| poll.lacks_proof && poll.record.tail_of != 0) {
            sessions.entry(poll.record.session).or_default().push(*chunk);
        }
        sessions.values().map(|chunks| self.describe(chunks, now_ms)).collect()
    }

    fn describe(&self, chunks: &[u64], now_ms: u64) -> SessionWait {
        let mut wait = SessionWait {
            reason: session_wait::Reason::CommitRecords.into(),
            chunks: chunks.iter().copied().take(MAX_NAMED_CHUNKS).collect(),
            ..SessionWait::default()
        };
        for poll in chunks.iter().filter_map(|chunk| self.0.get(chunk)) {
            wait.session = poll.record.session;
            wait.waited_ms = wait.waited_ms.max(now_ms - poll.since_ms);
            wait.nodes.extend(poll.awaited());
        }
        wait.nodes.sort_unstable();
        wait.nodes.dedup();
        wait
    }

    /// Follows a chunk's record that was just read: its writer may have ended the tail itself.
    pub fn update(&mut self, chunk: u64, record: Option<&Chunk>) {
        if let Some(poll) = self.0.get_mut(&chunk) {
            poll.lacks_proof &= record.is_some_and(|record| record.tail_of == poll.record.tail_of);
        }
    }

    /// Lists the chunks whose answers have not sufficed.
    pub fn undecided(&self) -> impl Iterator<Item = u64> {
        self.0.iter().filter(|(_, poll)| poll.lacks_proof).map(|(chunk, _)| *chunk)
    }

    /// Forgets the commit records of all other sessions. The length of a tail stays true: its replica takes no more bytes.
    pub fn retain_sessions(&mut self, is_kept: impl Fn(u64) -> bool) {
        self.0.retain(|_, poll| poll.record.tail_of != 0 || is_kept(poll.record.session));
    }

    /// Forgets the polls that nobody waits for.
    pub fn prune(&mut self, now_ms: u64) {
        self.0.retain(|_, poll| now_ms < poll.wanted_ms + FORGET_AFTER_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_lacks_committed_bytes_says_nothing_about_later_ones() {
        let unreadable =
            Answer { tail: TailReplica::Unreadable, commits: ReplicaCommits::Unreadable(Vec::new()) };
        let short = OrderResult { length: 5, ..OrderResult::default() };
        assert_eq!(Answer::of(short, None, 9).as_ref(), Some(&unreadable));
        let blank = |committed| {
            Answer::of(
                OrderResult { is_blank: true, ..OrderResult::default() },
                Some(&ErrorCode::Corrupt.into()),
                committed,
            )
        };
        assert_eq!(blank(9), Some(unreadable));
        assert_eq!(blank(0).unwrap().commits, ReplicaCommits::Blank);
    }

    #[test]
    fn a_seal_of_a_lost_group_gives_the_length_of_a_tail() {
        let done = OrderResult { sealed_length: 20, ..OrderResult::default() };
        assert_eq!(
            Answer::of(done, Some(&ErrorCode::ChunkSealed.into()), 9).unwrap().tail,
            TailReplica::Original(20)
        );
    }
}
