//! Counts, with their rates over the last seconds.

use std::time::Duration;

use cairn_proto::fs::TrafficCounts;

/// Number of seconds that a rate covers; the last one is still running.
const SECONDS: u64 = 5;
/// Number of bytes that make a user as busy as one request does.
const BYTES_PER_REQUEST: u64 = 64 << 10;

/// The traffic of a user or a client. Times are counted from any fixed moment.
#[derive(Debug, Default)]
pub(super) struct Window {
    pub(super) total: TrafficCounts,
    /// By the second modulo [`SECONDS`]: the second and its counts.
    seconds: [(u64, TrafficCounts); SECONDS as usize],
}

impl Window {
    pub(super) fn add(&mut self, counts: TrafficCounts, now: Duration) {
        let slot = &mut self.seconds[(now.as_secs() % SECONDS) as usize];
        if slot.0 < now.as_secs() {
            *slot = (now.as_secs(), TrafficCounts::default());
        }
        slot.1 += counts;
        self.total += counts;
    }

    /// Rounded up, so that whoever does anything shows.
    pub(super) fn per_second(&self, now: Duration) -> TrafficCounts {
        let mut sum = TrafficCounts::default();
        let recent = self.seconds.iter().filter(|(second, _)| second + SECONDS > now.as_secs());
        recent.for_each(|(_, counts)| sum += *counts);
        let span_ms = (SECONDS - 1) * 1000 + u64::from(now.subsec_millis());
        let rate = |count: u64| count.saturating_mul(1000).div_ceil(span_ms);
        TrafficCounts {
            requests: rate(sum.requests),
            bytes_read: rate(sum.bytes_read),
            bytes_written: rate(sum.bytes_written),
        }
    }

    /// Returns a key that is greater for the busier one.
    pub(super) fn rank(&self, now: Duration) -> [u64; 2] {
        let weight =
            |counts: TrafficCounts| counts.requests.saturating_add(counts.bytes() / BYTES_PER_REQUEST);
        [self.per_second(now), self.total].map(weight)
    }
}
