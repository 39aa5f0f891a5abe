//! Seals the chunks of tails that requests wait for, which commits these (`docs/decisions/0030-tails.md`).
//!
//! The waiting requests drive this: each repeats its call until the tail is gone.

use cairn_planner::proof::{self, Destruction, Proof};
use cairn_planner::tail_length;
use cairn_proto::fs::SessionWait;
use cairn_proto::store::Chunk;

use crate::replication::ReplicationManager;
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::round::leader_state::LeaderState;

impl ReplicationManager {
    /// Goes on to seal a chunk, if it has a tail. Returns what that waits for, if the datanodes cannot tell its length.
    /// `force`: root has given up what they may have.
    pub fn seal_tail(&self, chunk: u64, force: bool) -> Option<SessionWait> {
        // A store that fails stops the namenode at the next round.
        let record = self.0.read_chunk(chunk).ok()?.filter(|record| record.tail_of != 0)?;
        self.0.with(None, |leader, now_ms| advance(leader, (chunk, &record), force, now_ms))?
    }

    /// Adds the waits for tails of sessions that `waits` does not name.
    pub fn add_waits_for_tails(&self, waits: &mut Vec<SessionWait>) {
        let mut own =
            self.0.with(None, |leader, now_ms| leader.polls.waits_for_tails(now_ms)).unwrap_or_default();
        own.retain(|wait| waits.iter().all(|named| named.session != wait.session));
        waits.append(&mut own);
    }
}

/// Polls the datanodes of a tail, and proposes the seal once there is proof for a length.
pub fn advance(
    leader: &mut LeaderState,
    (chunk, record): (u64, &Chunk),
    is_given_up: bool,
    now_ms: u64,
) -> Option<SessionWait> {
    let answers = leader.polls.ask(&mut leader.replicas, (chunk, record), now_ms)?;
    let found: Vec<_> = answers.iter().map(|answer| answer.tail).collect();
    let Some(proof) = proof::demand(Destruction::Tail { replicas: &found, is_given_up }) else {
        return Some(leader.polls.wait_for(&[chunk], now_ms));
    };
    let change = Change::SealTail { length: tail_length::best(&found) };
    if leader.replicas.propose(Proposal { chunk, node: 0, change }, now_ms) && proof == Proof::GivenUp {
        tracing::error!(chunk, ?found, "tail sealed by force: its last bytes may be lost");
    }
    None
}
