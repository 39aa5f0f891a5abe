//! The replies of one stream that wait, for the sake of other users, for their user's limit, or for the followers.
//!
//! They take no slots in the queue of replies, so they keep no call from being received.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::control::Reply;
use cairn_proto::limits::MAX_BATCH_CALLS;
use prost::Message;
use tokio::time::Instant;

/// Maximum encoded size of the held replies, in bytes. Beyond it, or beyond [`MAX_BATCH_CALLS`] replies, the next ones are due.
const MAX_BYTES: usize = 32 << 20;
/// Time after a recall in which no reply waits: the client may need it to return the delegation.
const RECALL_TIME: Duration = Duration::from_secs(1);

/// Replies by the time at which they are due.
#[derive(Debug, Default)]
pub struct HeldReplies {
    /// With a number that keeps the order of equal times, and with their sizes.
    replies: BTreeMap<(Instant, u64), (Box<Reply>, usize)>,
    numbered: u64,
    bytes: usize,
    recalled: Option<Instant>,
}

impl HeldReplies {
    /// Holds a reply. It loses its lease, which invalidations would overtake.
    pub fn hold(&mut self, mut reply: Box<Reply>, until: Instant) {
        reply.lease = None;
        let bytes = reply.encoded_len();
        self.numbered += 1;
        self.bytes += bytes;
        self.replies.insert((until, self.numbered), (reply, bytes));
    }

    /// Notes that a delegation of the stream's client is recalled.
    pub fn recalled(&mut self, now: Instant) {
        self.recalled = Some(now);
    }

    /// Returns the time at which the next reply is due.
    pub fn next(&self, now: Instant) -> Option<Instant> {
        let (&(until, _), _) = self.replies.first_key_value()?;
        let is_full = self.bytes > MAX_BYTES || self.replies.len() > MAX_BATCH_CALLS;
        let is_recalled = self.recalled.is_some_and(|at| now < at + RECALL_TIME);
        Some(if is_full || is_recalled { now } else { until })
    }

    /// Takes a reply that is due, with its size.
    pub fn take(&mut self, now: Instant) -> Option<(Box<Reply>, usize)> {
        self.next(now).filter(|due| *due <= now)?;
        let (_, (reply, bytes)) = self.replies.pop_first()?;
        self.bytes -= bytes;
        Some((reply, bytes))
    }

    /// Waits until a reply is due.
    pub async fn due(&self) {
        if self.replies.is_empty() {
            return std::future::pending().await;
        }
        let now = Instant::now();
        if let Some(due) = self.next(now).filter(|due| *due > now) {
            tokio::time::sleep_until(due).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_leave_in_time_for_a_recall_or_when_they_are_too_many() {
        let (mut held, now) = (HeldReplies::default(), Instant::now());
        let after = |ms| now + Duration::from_millis(ms);
        let reply = |id| Box::new(Reply { id, lease: Some(1), ..Reply::default() });
        let taken = |held: &mut HeldReplies, at| -> Vec<_> {
            std::iter::from_fn(|| held.take(at)).map(|(reply, _)| (reply.id, reply.lease)).collect()
        };
        for (id, ms) in [(1, 900), (3, 20), (2, 20)] {
            held.hold(reply(id), after(ms));
        }
        assert_eq!(taken(&mut held, after(19)), []);
        assert_eq!(taken(&mut held, after(20)), [(3, None), (2, None)]);
        held.recalled(after(30));
        assert_eq!(taken(&mut held, after(30)), [(1, None)]);
        (0..=MAX_BATCH_CALLS as u64).for_each(|id| held.hold(reply(id), after(3000)));
        assert_eq!(taken(&mut held, after(2000)), [(0, None)]);
    }
}
