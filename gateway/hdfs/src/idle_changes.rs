//! Predicts whether a call will change nothing.
//!
//! Jobs create directories that exist and delete paths that do not. A query answers these without a log entry, but delays each
//! call that does change something. So the gateway asks first only while that pays.

use std::sync::atomic::{AtomicU8, Ordering};

/// Approximate cost of a log entry, in queries.
const ENTRY_COST: u8 = 6;
/// Maximum number of queries in a row that are made in vain.
const MAX_CREDIT: u8 = 32;

/// The number of queries that the recent calls of one method have earned.
#[derive(Default)]
pub struct IdleChanges(AtomicU8);

impl IdleChanges {
    /// Whether the next call should begin with a query.
    pub fn are_likely(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Records whether a call has changed nothing. Of concurrent calls, some may not count.
    pub fn record(&self, was_idle: bool) {
        let credit = self.0.load(Ordering::Relaxed) + if was_idle { ENTRY_COST } else { 0 };
        self.0.store(credit.saturating_sub(1).min(MAX_CREDIT), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_begin_with_an_idle_call_and_end_when_none_follows() {
        let changes = IdleChanges::default();
        assert!(!changes.are_likely());
        (0..1000).for_each(|_| changes.record(true));
        for _ in 0..MAX_CREDIT {
            assert!(changes.are_likely());
            changes.record(false);
        }
        assert!(!changes.are_likely());
    }
}
