//! Seals the chunks of tails that requests wait for, which commits these (`docs/decisions/0030-tails.md`).
//!
//! The waiting requests drive this: each repeats its call until the tail is gone.

use std::collections::BTreeMap;

use cairn_planner::commit_recovery::Deadline;
use cairn_planner::tail_length::{self, TailReplica};
use cairn_proto::control::OrderResult;
use cairn_proto::fs::{Liveness, SessionWait, session_wait};
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ErrorCode};

use super::ReplicationManager;
use super::commit_recovery::ANSWER_TIMEOUT_MS;
use super::orders::{OrderKind, PendingOrder, is_gone};
use super::proposal::{Change, Proposal};
use super::replicas::Replicas;

/// Time after which the answers for a chunk are forgotten if no request has asked for it.
const FORGET_AFTER_MS: u64 = 60_000;

/// What the datanodes have answered, by chunk. A length stays true: its replica takes no more bytes.
#[derive(Debug, Default)]
pub(super) struct Tails(BTreeMap<u64, Answers>);

#[derive(Debug, Default)]
struct Answers {
    since_ms: u64,
    /// When a request last asked for the chunk.
    wanted_ms: u64,
    /// When datanodes that have not answered are asked again.
    retry_ms: u64,
    deadline: Deadline,
    replicas: BTreeMap<u32, TailReplica>,
}

impl ReplicationManager {
    /// Goes on to seal a chunk, if it has a tail. Returns what that waits for, if it is datanodes that do not answer.
    /// `force`: these are not waited for.
    pub fn seal_tail(&self, chunk: u64, force: bool) -> Option<SessionWait> {
        // A store that fails stops the namenode at the next round.
        let record = self.0.read_chunk(chunk).ok()?.filter(|record| record.tail_of != 0)?;
        self.0.with(None, |leader, now_ms| {
            leader.tails.advance(&mut leader.replicas, (chunk, &record), force, now_ms)
        })?
    }
}

impl Tails {
    /// Processes the answer of a datanode. `record` is that of the chunk.
    pub fn order_done(
        &mut self,
        replicas: &mut Replicas,
        (order, done, error): (&PendingOrder, &OrderResult, Option<&Error>),
        record: Option<&Chunk>,
        now_ms: u64,
    ) {
        let Some(answers) = self.0.get_mut(&order.chunk) else { return };
        let answer = match error.map(|error| error.code) {
            None if done.is_original => TailReplica::Original(done.length),
            None => TailReplica::Reloaded(done.length),
            Some(ErrorCode::Corrupt) => TailReplica::Unreadable,
            Some(ErrorCode::NotSupported | ErrorCode::ChunkSealed) => TailReplica::Nothing,
            Some(code) if is_gone(code) => TailReplica::Nothing,
            Some(_) => return,
        };
        answers.replicas.insert(order.node, answer);
        if let Some(record) = record.filter(|record| record.tail_of != 0) {
            self.advance(replicas, (order.chunk, record), false, now_ms);
        }
    }

    /// Forgets the chunks that no request waits for.
    pub fn prune(&mut self, now_ms: u64) {
        self.0.retain(|_, answers| now_ms < answers.wanted_ms + FORGET_AFTER_MS);
    }

    /// Asks the datanodes that have not answered, and proposes the seal once enough have.
    fn advance(
        &mut self,
        replicas: &mut Replicas,
        (chunk, record): (u64, &Chunk),
        force: bool,
        now_ms: u64,
    ) -> Option<SessionWait> {
        let answers =
            self.0.entry(chunk).or_insert_with(|| Answers { since_ms: now_ms, ..Answers::default() });
        answers.wanted_ms = now_ms;
        let asks = now_ms >= answers.retry_ms;
        if asks {
            answers.retry_ms = now_ms + ANSWER_TIMEOUT_MS / 4;
        }
        let (mut found, mut silent, mut is_awaited) = (Vec::new(), Vec::new(), false);
        for &node in &record.replicas {
            found.push(match answers.replicas.get(&node) {
                Some(answer) if *answer != TailReplica::Unreadable => *answer,
                _ if replicas.registry.is_replaced(node) => TailReplica::Nothing,
                earlier => {
                    is_awaited |= replicas.orders.is_pending(chunk, node)
                        || (asks && replicas.send(node, chunk, OrderKind::ReadCommits, 0, now_ms));
                    silent.push(node);
                    let is_dead = replicas.registry.liveness(node) == Liveness::Dead;
                    earlier.copied().unwrap_or(if is_dead { TailReplica::Dead } else { TailReplica::Silent })
                }
            });
        }
        let (waited_ms, left_ms) =
            (now_ms - answers.since_ms, answers.deadline.left_ms(replicas.registry.how_connected(), now_ms));
        if is_awaited && waited_ms < ANSWER_TIMEOUT_MS {
            return None;
        }
        let length = match tail_length::certain(&found) {
            Some(length) => length,
            None if force || left_ms == 0 => {
                tracing::error!(
                    chunk,
                    ?silent,
                    "datanodes of a tail do not answer: its last bytes may be lost"
                );
                tail_length::best(&found)
            }
            None => {
                let (session, reason) = (record.session, session_wait::Reason::CommitRecords.into());
                let (nodes, chunks) = (silent, vec![chunk]);
                let wait =
                    SessionWait { session, reason, waited_ms, left_ms, nodes, chunks, client: String::new() };
                return Some(wait);
            }
        };
        replicas.propose(Proposal { chunk, node: 0, change: Change::SealTail { length } }, now_ms);
        None
    }
}
