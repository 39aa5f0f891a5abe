//! The rate limiter for users, mirrors and background work. It only computes; the caller reads the clock and waits.

use std::time::{Duration, Instant};

/// A point in time: an [`Instant`], or the milliseconds that planners get.
pub trait Time: Copy {
    /// Returns the time that has passed since `earlier`, or zero.
    fn since(self, earlier: Self) -> Duration;
}

impl Time for Instant {
    fn since(self, earlier: Instant) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

impl Time for u64 {
    fn since(self, earlier: u64) -> Duration {
        Duration::from_millis(self.saturating_sub(earlier))
    }
}

/// A leaky bucket. Work adds the time that it takes at the rate to a debt, which passing time pays off. A debt of up to
/// `BURST_MS` causes no wait, and what would cause a wait beyond `MAX_WAIT_MS` is forgiven. A rate of 0 is no limit.
#[derive(Clone, Copy, Debug)]
pub struct RateLimiter<const BURST_MS: u64, const MAX_WAIT_MS: u64 = { u64::MAX }, T = Instant> {
    debt: Duration,
    updated: Option<T>,
    /// The rate at which the debt was computed; 0 if it was given as a time.
    per_second: u64,
}

impl<const BURST_MS: u64, const MAX_WAIT_MS: u64, T> Default for RateLimiter<BURST_MS, MAX_WAIT_MS, T> {
    fn default() -> Self {
        RateLimiter { debt: Duration::ZERO, updated: None, per_second: 0 }
    }
}

impl<const BURST_MS: u64, const MAX_WAIT_MS: u64, T: Time> RateLimiter<BURST_MS, MAX_WAIT_MS, T> {
    const BURST: Duration = Duration::from_millis(BURST_MS);
    const MAX_WAIT: Duration = Duration::from_millis(MAX_WAIT_MS);

    /// Counts `amount` against a limit of `per_second`.
    pub fn spend(&mut self, amount: u64, per_second: u64, now: T) {
        if per_second != 0 {
            *self = self.at_rate(per_second);
            self.add(scaled(Duration::from_secs(1), amount, per_second), Self::MAX_WAIT, now);
        }
    }

    /// Adds `cost` to the debt, up to a wait of `max_wait`.
    pub fn add(&mut self, cost: Duration, max_wait: Duration, now: T) {
        self.debt = self.debt(now).saturating_add(cost).min(max_wait + Self::BURST);
        self.updated = Some(now);
    }

    /// Makes the wait at least so long.
    pub fn raise(&mut self, wait: Duration, now: T) {
        if wait > self.wait(now) {
            (self.debt, self.updated) = (wait.min(Self::MAX_WAIT) + Self::BURST, Some(now));
        }
    }

    /// Returns the time until more work is within the limit.
    pub fn wait(&self, now: T) -> Duration {
        self.debt(now).saturating_sub(Self::BURST)
    }

    /// Whether some of the burst is left under a limit of `per_second`. A changed limit applies at once.
    pub fn has_room(&self, per_second: u64, now: T) -> bool {
        per_second == 0 || self.at_rate(per_second).debt(now) < Self::BURST
    }

    fn debt(&self, now: T) -> Duration {
        self.updated.map_or(Duration::ZERO, |updated| self.debt.saturating_sub(now.since(updated)))
    }

    fn at_rate(self, per_second: u64) -> Self {
        let debt =
            if self.per_second == 0 { self.debt } else { scaled(self.debt, self.per_second, per_second) };
        RateLimiter { debt, per_second, ..self }
    }
}

fn scaled(time: Duration, factor: u64, divisor: u64) -> Duration {
    let nanos = time.as_nanos().saturating_mul(factor.into()) / u128::from(divisor);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_may_be_overdrawn_once_and_holds_one_second() {
        let mut limiter = RateLimiter::<1000, { u64::MAX }, u64>::default();
        limiter.spend(2500, 1000, 60_000);
        assert!(!limiter.has_room(1000, 61_500) && limiter.has_room(1000, 61_501));
        assert!(
            limiter.has_room(0, 60_000) && limiter.has_room(2501, 60_000),
            "a higher rate counts at once"
        );
    }
}
