//! Holds a thread of background work to a rate limit.

use std::time::{Duration, Instant};

/// Longest sleep before the limiter checks again whether to go on.
const MAX_SLEEP: Duration = Duration::from_millis(200);
/// The longest wait for one piece, however low the rate.
const MAX_WAIT_MS: u64 = 60_000;
const BURST_MS: u64 = 100;

/// A rate limiter that sleeps.
pub struct RateLimiter {
    bytes_per_second: u64,
    limiter: cairn_proto::rate_limit::RateLimiter<BURST_MS, MAX_WAIT_MS>,
}

impl RateLimiter {
    /// Limits the rate to `bytes_per_second`; 0: no limit.
    pub fn new(bytes_per_second: u64) -> RateLimiter {
        let mut limiter = cairn_proto::rate_limit::RateLimiter::default();
        // Each order has its own limiter, so an initial burst would let small chunks exceed the rate.
        limiter.add(Duration::from_millis(BURST_MS), Duration::ZERO, Instant::now());
        RateLimiter { bytes_per_second, limiter }
    }

    /// Waits until `bytes` more may pass; at most a minute for one piece, however low the rate.
    pub fn wait(&mut self, bytes: usize) {
        self.wait_while(bytes, || true);
    }

    /// As [`RateLimiter::wait`], but returns `false` as soon as `go_on` does.
    pub fn wait_while(&mut self, bytes: usize, go_on: impl Fn() -> bool) -> bool {
        loop {
            if !go_on() {
                return false;
            }
            let left = self.limiter.wait(Instant::now());
            if left.is_zero() {
                break;
            }
            std::thread::sleep(left.min(MAX_SLEEP));
        }
        self.limiter.spend(bytes as u64, self.bytes_per_second, Instant::now());
        true
    }
}
