//! What leader and clients share to slow a user down: which calls may wait, and for how long.

use std::ops::AddAssign;
use std::time::Duration;

use crate::MutationClass;
use crate::fs::{TrafficCounts, mutation, query};
use crate::limits::MAX_PACE_WAIT_MS;
use crate::rate_limit::RateLimiter;

/// Longest time for which a limit holds up one request.
pub const MAX_WAIT: Duration = Duration::from_millis(MAX_PACE_WAIT_MS);
/// A user who has been idle may use what the limit allows in this time at once.
pub const BURST: Duration = Duration::from_millis(250);

/// What depends on the reply to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// A session, a lock, a delegation or written bytes, for which other clients may wait. It is never held back.
    Upkeep,
    /// A look at the cluster, as clients and monitors take it by themselves. It may be held back, but is no reason to hold
    /// back another user's.
    Background,
    /// A program's work on files.
    Foreground,
}

impl Urgency {
    /// Returns the urgency of a query.
    pub fn of_query(op: &query::Op) -> Urgency {
        use query::Op;
        match op {
            Op::Chunk(_) | Op::Call(_) => Urgency::Upkeep,
            Op::StatFs(_) | Op::Status(_) | Op::ListEvents(_) | Op::ListSessions(_) | Op::ListTraffic(_) => {
                Urgency::Background
            }
            _ => Urgency::Foreground,
        }
    }

    /// Returns the urgency of a mutation.
    pub fn of_mutation(op: &mutation::Op) -> Urgency {
        match op.class() == MutationClass::Change && !matches!(op, mutation::Op::DelegateTree(_)) {
            true => Urgency::Foreground,
            false => Urgency::Upkeep,
        }
    }
}

/// The limiter of a user's requests or bytes.
pub type UserLimiter = RateLimiter<{ BURST.as_millis() as u64 }, MAX_PACE_WAIT_MS>;

impl TrafficCounts {
    /// Returns the bytes that were read or written.
    pub fn bytes(&self) -> u64 {
        self.bytes_read.saturating_add(self.bytes_written)
    }
}

impl AddAssign for TrafficCounts {
    fn add_assign(&mut self, other: TrafficCounts) {
        self.requests = self.requests.saturating_add(other.requests);
        self.bytes_read = self.bytes_read.saturating_add(other.bytes_read);
        self.bytes_written = self.bytes_written.saturating_add(other.bytes_written);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_debt_is_paid_off_at_the_rate_and_is_bounded() {
        let (mut debt, now) = (UserLimiter::default(), Instant::now());
        debt.spend(25, 100, now);
        assert_eq!(debt.wait(now), Duration::ZERO, "a burst");
        debt.spend(200, 100, now);
        assert_eq!(debt.wait(now + Duration::from_secs(1)), Duration::from_secs(1));
        debt.raise(Duration::from_secs(1), now);
        debt.spend(u64::MAX, 0, now);
        assert_eq!(debt.wait(now), Duration::from_secs(2));
        debt.spend(u64::MAX, 1, now);
        assert_eq!(debt.wait(now), MAX_WAIT);
    }
}
