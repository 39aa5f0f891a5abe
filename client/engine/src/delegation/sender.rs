//! The task that sends the [queue](super::op_queue) of delegated operations, one message at a time.

use std::sync::{Arc, Weak};

use cairn_proto::{Result, fs};

use super::op_queue::{Outgoing, QueuedOp};
use super::{Namespace, joined_commits};
use crate::connection::channel::Channel;
use crate::connection::session::MutationSeq;
use crate::write_back::records::Part;
use crate::write_back::request;

/// Returns an outcome for each queued operation: joined ones have the same.
fn for_each_op(done: fs::outcome::Result, counts: &[usize]) -> fs::outcome::Result {
    let fs::outcome::Result::DelegatedOps(mut done) = done else { return done };
    if done.outcomes.len() == counts.len() {
        let joined = std::mem::take(&mut done.outcomes).into_iter().zip(counts);
        done.outcomes = joined.flat_map(|(outcome, count)| std::iter::repeat_n(outcome, *count)).collect();
    }
    fs::outcome::Result::DelegatedOps(done)
}

/// Returns what a batch stores of the replay log, with the indexes that the operations have after they are joined.
fn parts_of(batch: &[QueuedOp], counts: &[usize]) -> Vec<Part> {
    let mut indexes = (0..).zip(counts).flat_map(|(index, count)| std::iter::repeat_n(index, *count));
    let part = |queued: &QueuedOp| {
        let index = indexes.nth(queued.ops.len() - 1)?;
        Some(Part { index, ..queued.part.clone()? })
    };
    batch.iter().filter_map(part).collect()
}

/// Sends a batch, and returns an outcome for each of its operations. There is no timeout while the session lives: the batch is
/// applied once and in order, or never.
async fn send(
    channel: &Channel,
    seq: MutationSeq,
    batch: &[QueuedOp],
) -> Result<Option<fs::outcome::Result>> {
    let (ops, counts) = joined_commits::join(batch.iter().flat_map(|queued| &queued.ops));
    let last = batch.last().map_or(0, |queued| queued.number);
    let op = fs::mutation::Op::ApplyDelegatedOps(fs::ApplyDelegatedOps { ops, last });

    let done = request::storing(parts_of(batch, &counts), channel.mutate_checked(seq, op)).await?;
    Ok(done.map(|done| for_each_op(done, &counts)))
}

/// Sends queued operations for as long as the client exists.
pub(super) async fn run(namespace: Weak<Namespace>) {
    loop {
        // The delegations alone do not keep the client's stream to the leader open.
        let Some(delegations) = namespace.upgrade().map(|namespace| Arc::clone(&namespace.delegations))
        else {
            return;
        };
        let message = delegations.next_message().await;
        let Some(namespace) = namespace.upgrade() else { return };
        match message {
            Some((seq, Outgoing::Ops(mut batch))) if !batch.is_empty() => {
                // Not under the lock of the delegations, since this calls the client's user.
                batch.iter_mut().for_each(|queued| queued.withdraw_if_fenced(namespace.channel.write_back()));

                let session = Arc::clone(seq.session());
                let outcome = send(&namespace.channel, seq, &batch).await;
                if delegations.complete_batch(&session, batch, outcome) {
                    namespace.return_all();
                }
            }
            Some((seq, Outgoing::Checks(truncations))) => {
                namespace.check_truncations(seq, &truncations).await
            }
            _ => {}
        }
    }
}
