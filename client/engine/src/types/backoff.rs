//! Growing pauses between attempts, spread so that many clients do not retry at once.

use std::time::Duration;

use rand::Rng;

const INITIAL_DELAY: Duration = Duration::from_millis(20);
const MAX_DELAY: Duration = Duration::from_millis(500);

/// The pauses of one series of attempts.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
}

impl Backoff {
    pub(crate) fn new() -> Backoff {
        Backoff { next: INITIAL_DELAY }
    }

    /// Returns the next pause: between half and all of a span that doubles up to half a second.
    pub(crate) fn pause(&mut self) -> Duration {
        let span = self.next;
        self.next = (span * 2).min(MAX_DELAY);
        span.mul_f64(rand::rng().random_range(0.5..=1.0))
    }
}
