//! Seals the chunks of tails that requests wait for, which commits these (`docs/internals/decisions/0030-tails.md`).
//!
//! The waiting requests drive this: each repeats its call until the tail is gone.

use cairn_planner::proof::{self, Destruction, Proof};
use cairn_planner::tail_length;
use cairn_proto::fs::SessionWait;
use cairn_proto::store::Chunk;

use super::polls::{Polls, SilentDatanodes};
use crate::replication::datanodes::proposal::{Change, Proposal};
use crate::replication::datanodes::replicas::Replicas;

/// Polls the datanodes of a tail, and proposes the seal once there is proof for a length.
pub fn advance(
    polls: &mut Polls,
    replicas: &mut Replicas,
    chunk: u64,
    record: &Chunk,
    silent: SilentDatanodes,
    now_ms: u64,
) -> Option<SessionWait> {
    let answers = polls.ask(replicas, (chunk, record), now_ms)?;
    let found: Vec<_> = answers.iter().map(|answer| answer.tail).collect();

    let is_given_up = silent == SilentDatanodes::GivenUp;
    let Some(proof) = proof::demand(Destruction::Tail { replicas: &found, is_given_up }) else {
        return Some(polls.wait_for(&[chunk], now_ms));
    };

    let change = Change::SealTail { length: tail_length::best(&found) };
    if replicas.propose(Proposal { chunk, node: 0, change }, now_ms) && proof == Proof::GivenUp {
        tracing::error!(chunk, ?found, "tail sealed by force: its last bytes may be lost");
    }
    None
}
