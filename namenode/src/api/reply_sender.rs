//! The sending half of a client's stream: replies, recalls and invalidations, with all that is ready in one message.

use std::sync::Arc;

use cairn_proto::ErrorCode;
use cairn_proto::control::{OwnersOverQuota, Pace, Reply, ReplyBatch, reply};
use cairn_proto::fs;
use cairn_proto::limits::{MAX_BATCH_CALLS, MAX_MESSAGE};
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

use crate::api::held_replies::HeldReplies;
use crate::api::lease_renewals;
use crate::api::reply_queue::Outgoing;
use crate::leader::inode_leases::LeaseStream;
use crate::leader::users::Charge;
use crate::membership::node_state::NodeState;

/// Size in bytes at which a batch of replies is sent.
const REPLY_BYTES: usize = 1 << 20;

/// The next message, and what outlasts it.
#[derive(Default)]
struct Sender {
    batch: ReplyBatch,
    /// Size of its replies.
    bytes: usize,
    /// It has something that must not wait for the next reply.
    is_due: bool,
    leases: Option<Arc<LeaseStream>>,
    held: HeldReplies,
    /// It waits for a message with replies.
    over_quota: Option<Arc<OwnersOverQuota>>,
}

/// Sends until the client stops reading.
pub async fn send_replies(
    node_state: &NodeState,
    mut messages: mpsc::Receiver<Outgoing>,
    mut recalled: mpsc::Receiver<u64>,
    outgoing: mpsc::Sender<Result<ReplyBatch, Status>>,
) {
    let mut sender = Sender::default();
    loop {
        tokio::select! {
            first = messages.recv() => match first {
                Some(first) => sender.add(node_state, first),
                None => return,
            },
            () = invalidated(sender.leases.as_ref()) => sender.is_due = true,
            Some(directory) = recalled.recv() => {
                sender.batch.recalled.push(directory);
                sender.held.recalled(Instant::now());
                sender.is_due = true;
            }
            () = sender.held.due() => {}
        }
        let now = Instant::now();
        while sender.bytes < REPLY_BYTES && sender.batch.replies.len() < MAX_BATCH_CALLS {
            if let Some((reply, bytes)) = sender.held.take(now) {
                sender.batch.replies.push(*reply);
                sender.bytes += bytes;
            } else if let Ok(next) = messages.try_recv() {
                sender.add(node_state, next);
            } else {
                break;
            }
        }
        if let Some(batch) = sender.take(node_state)
            && outgoing.send(Ok(batch)).await.is_err()
        {
            return;
        }
    }
}

/// Waits until leases are to be invalidated, if the session has any.
async fn invalidated(leases: Option<&Arc<LeaseStream>>) {
    match leases {
        Some(leases) => leases.invalidated().await,
        None => std::future::pending().await,
    }
}

/// Replaces an answer that the client cannot decode by an error. It would break the stream, with all other calls on it.
fn refuse_oversized(reply: &mut Reply) {
    if let Some(reply::Result::Answer(answer)) = &mut reply.result
        && answer.encoded_len() > MAX_MESSAGE
    {
        let error =
            ErrorCode::TooLarge.because("the answer exceeds the message limit; ask for a smaller page");
        answer.result = Some(fs::answer::Result::Error(error.into()));
        reply.lease = None;
    }
}

impl Sender {
    fn add(&mut self, node_state: &NodeState, message: Outgoing) {
        match message {
            Outgoing::Leases(begun) => (self.leases, self.is_due) = (Some(begun), true),
            Outgoing::BatchReceived { expired, lease_ms, revocations, has_calls } => {
                self.batch.revocations = revocations.map(|boxed| *boxed).or(self.batch.revocations.take());
                self.batch.session_expired |= expired;
                self.batch.lease_ms = lease_ms;
                // A renewal travels with the next reply: a message of its own would only wake the client.
                self.is_due |= expired || !has_calls;
            }
            Outgoing::Paces(paces) => paces.into_iter().for_each(|pace| self.add_pace(pace)),
            Outgoing::OverQuota(list) => self.over_quota = Some(list),
            Outgoing::Reply(mut reply, Charge { until, pace }) => {
                if let Some(pace) = pace {
                    self.add_pace(pace);
                }
                refuse_oversized(&mut reply);
                if let Some(until) = until {
                    return self.held.hold(reply, until);
                }
                let is_follower = |error: &fs::Error| error.code == ErrorCode::NotLeader as u32;
                if matches!(&reply.result, Some(reply::Result::Error(error)) if is_follower(error)) {
                    reply.leader_address = node_state.leader_info().leader_address;
                }
                self.bytes += reply.encoded_len();
                self.batch.replies.push(*reply);
            }
        }
    }

    /// A pace goes at once, because its waits count from now.
    fn add_pace(&mut self, pace: Pace) {
        self.batch.paces.pop_if(|last| last.limit == pace.limit);
        self.batch.paces.push(pace);
        self.is_due = true;
    }

    /// Returns the message, if it has to be sent.
    fn take(&mut self, node_state: &NodeState) -> Option<ReplyBatch> {
        if !self.is_due && self.batch.replies.is_empty() {
            return None;
        }
        let has_room = self.bytes < REPLY_BYTES;
        (self.is_due, self.bytes) = (false, 0);
        // The client takes the length of its lease from messages with replies, which may come later.
        let next = ReplyBatch { lease_ms: self.batch.lease_ms, ..ReplyBatch::default() };
        let mut batch = std::mem::replace(&mut self.batch, next);
        if has_room && !batch.replies.is_empty() {
            batch.over_quota = self.over_quota.take().map(Arc::unwrap_or_clone);
        }
        if let Some(leases) = &self.leases {
            // After the replies: whatever they say is older than these invalidations, or includes the changes.
            leases.add_to(&mut batch);
            if has_room {
                batch.renewals = lease_renewals::grant_due(node_state, leases);
            }
        }
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_answer_becomes_an_error_of_its_call() {
        for (bytes, is_refused) in [(MAX_MESSAGE / 2, false), (MAX_MESSAGE, true)] {
            let answer = fs::Answer { result: Some(fs::answer::Result::Bytes(vec![0u8; bytes].into())) };
            let mut reply = Reply { result: Some(reply::Result::Answer(answer)), ..Reply::default() };
            refuse_oversized(&mut reply);
            let Some(reply::Result::Answer(answer)) = reply.result else { panic!("no answer") };
            assert_eq!(matches!(answer.result, Some(fs::answer::Result::Error(_))), is_refused);
        }
    }
}
