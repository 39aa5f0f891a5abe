//! Growing pauses between attempts, spread so that many clients do not retry at once.

use std::time::Duration;

use rand::RngExt;

const INITIAL_DELAY: Duration = Duration::from_millis(20);
const MAX_DELAY: Duration = Duration::from_millis(500);

/// The pauses of one series of attempts.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
    limit: Duration,
}

impl Backoff {
    pub(crate) fn new() -> Backoff {
        Backoff::up_to(MAX_DELAY)
    }

    pub(crate) fn up_to(limit: Duration) -> Backoff {
        Backoff { next: INITIAL_DELAY, limit }
    }

    /// Returns the next pause: between half and all of a span that doubles up to the limit.
    pub(crate) fn pause(&mut self) -> Duration {
        let span = self.next;
        self.next = (span * 2).min(self.limit);
        span.mul_f64(rand::rng().random_range(0.5..=1.0))
    }
}
