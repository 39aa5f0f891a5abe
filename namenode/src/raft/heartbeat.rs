//! A leader's heartbeats to one member. They are sent at a fixed interval, whatever the latency: the member
//! measures the time since the last heartbeat that it received, and the leader the time since it sent the
//! last answered one.

use std::future::Future;
use std::time::Duration;

use openraft::errors::{NetworkError, RPCError};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::types::Types;
use super::wire::AppendAnswer;

/// Maximum number of unanswered heartbeats to one member. A suspended member gets them all on resuming.
const MAX_UNDER_WAY: usize = 16;
/// Minimum time after which a heartbeat fails.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's response to a heartbeat.
pub type Answer = Result<AppendAnswer, RPCError<Types>>;

/// The unanswered heartbeats to one member.
#[derive(Debug)]
pub struct Heartbeats {
    interval: Duration,
    timeout: Duration,
    /// Each with its sequence number.
    under_way: JoinSet<(u64, Answer)>,
    next: u64,
}

impl Heartbeats {
    /// Creates an empty set; heartbeats will be sent at `interval`, and fail after `timeout`.
    pub fn new(interval: Duration, timeout: Duration) -> Heartbeats {
        Heartbeats { interval, timeout, under_way: JoinSet::new(), next: 0 }
    }

    /// Sends heartbeats until one of them is answered. Answers to heartbeats from before the call do not
    /// count: the library takes the result as proof of contact after the call.
    pub async fn send<F>(&mut self, send: impl Fn() -> F) -> Answer
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        let first = self.next;
        let deadline = Instant::now() + self.timeout;
        let mut due = Instant::now();
        loop {
            // Not in a timer's branch: a timer that is due now ends only with the next millisecond, in another wake-up.
            if due <= Instant::now() && self.under_way.len() < MAX_UNDER_WAY {
                let (number, sent) = (self.next, send());
                self.next += 1;
                self.under_way.spawn(async move { (number, sent.await) });
                due = Instant::now() + self.interval;
            }

            tokio::select! {
                Some(ended) = self.under_way.join_next() => match ended {
                    Ok((number, answer)) if number >= first => return answer,
                    _ => {}
                },
                () = tokio::time::sleep_until(due), if self.under_way.len() < MAX_UNDER_WAY => {}
                () = tokio::time::sleep_until(deadline) => {
                    return Err(RPCError::Network(NetworkError::from_string("no heartbeat is answered")));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(50);

    /// Returns a member with the latency `away`, and the number of heartbeats sent to it.
    fn member(away: Duration) -> (Arc<AtomicU64>, impl Fn() -> futures::future::BoxFuture<'static, Answer>) {
        let sent = Arc::new(AtomicU64::new(0));
        let count = sent.clone();
        let send = move || -> futures::future::BoxFuture<'static, Answer> {
            count.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                tokio::time::sleep(away).await;
                Ok(AppendAnswer::Success)
            })
        };
        (sent, send)
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_counts_for_a_call_only_if_it_was_asked_for_since() {
        let (sent, send) = member(Duration::from_millis(220));
        let mut heartbeats = Heartbeats::new(INTERVAL, HEARTBEAT_TIMEOUT);
        for calls in 1..=3 {
            let called = Instant::now();
            heartbeats.send(&send).await.unwrap();
            assert_eq!(called.elapsed().as_millis(), 220, "call {calls}");
        }
        // One heartbeat every 50 ms, not one for each answer.
        assert_eq!(sent.load(Ordering::Relaxed), 15);
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_to_a_silent_member_do_not_pile_up() {
        let (sent, send) = member(Duration::from_secs(3600));
        let mut heartbeats = Heartbeats::new(INTERVAL, HEARTBEAT_TIMEOUT);
        for _ in 0..10 {
            heartbeats.send(&send).await.unwrap_err();
        }
        assert_eq!(sent.load(Ordering::Relaxed), MAX_UNDER_WAY as u64);
    }
}
