//! Hedged reads: when a second replica is read because the first is slow, and which datanodes come last.
//!
//! The delay follows the duration of reads, as TCP's own timeout does, so that a cluster that is slow as a
//! whole does not get every read twice; and second reads are a tenth of all reads at most. A read whose bytes
//! arrive at the usual rate is not hedged: a second one would only compete for the same link.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Bounds of the delay. Below the first, a busy processor alone would start second reads.
const DELAY_BOUNDS: (Duration, Duration) = (Duration::from_millis(30), Duration::from_secs(1));
/// Minimum length of a read that says something about the rate, in bytes.
const MIN_SAMPLE_BYTES: u64 = 256 << 10;
/// Factor by which a transfer may be slower than the slowest recent one.
const LAG_FACTOR: f64 = 4.0;
/// Credits that a second read costs; each finished read earns one.
const HEDGE_COST: u32 = 10;
/// Maximum number of second reads for which credits are saved.
const MAX_SAVED_HEDGES: u32 = 16;
/// Time for which a slow datanode is read last.
const SLOW_NODE_TTL: Duration = Duration::from_secs(5);
/// Maximum number of slow datanodes remembered; all are forgotten when there are more.
const MAX_SLOW: usize = 256;

/// Durations, credits and slow datanodes. Has no clock: callers pass the time.
#[derive(Debug)]
pub(crate) struct Hedge {
    /// Smoothed duration of a read, in seconds; `None` before the first.
    mean: Option<f64>,
    /// Smoothed deviation from the mean, in seconds.
    deviation: f64,
    /// Transfer time of a byte in the slowest recent read, in seconds; `None` before the first.
    byte_time: Option<f64>,
    earned: u32,
    slow: BTreeMap<u32, Instant>,
}

impl Default for Hedge {
    fn default() -> Hedge {
        Hedge {
            mean: None,
            deviation: 0.0,
            byte_time: None,
            earned: MAX_SAVED_HEDGES * HEDGE_COST,
            slow: BTreeMap::new(),
        }
    }
}

impl Hedge {
    /// Records the duration of a successful read.
    pub(crate) fn learn(&mut self, took: Duration) {
        let took = took.as_secs_f64();
        self.earned = (self.earned + 1).min(MAX_SAVED_HEDGES * HEDGE_COST);
        match self.mean {
            None => (self.mean, self.deviation) = (Some(took), took / 2.0),
            Some(mean) => {
                self.deviation += ((took - mean).abs() - self.deviation) / 4.0;
                self.mean = Some(mean + (took - mean) / 8.0);
            }
        }
    }

    /// Records the time from the first to the last byte of a successful read.
    pub(crate) fn learn_rate(&mut self, length: u64, transfer: Duration) {
        if length >= MIN_SAMPLE_BYTES {
            let decayed = self.byte_time.unwrap_or_default() * 7.0 / 8.0;
            self.byte_time = Some(decayed.max(transfer.as_secs_f64() / length as f64));
        }
    }

    /// Returns whether a transfer that has taken so long is much slower than others.
    pub(crate) fn lags(&self, length: u64, transfer: Duration) -> bool {
        self.byte_time.is_some_and(|time| transfer.as_secs_f64() > LAG_FACTOR * time * length as f64)
    }

    /// Returns the time after which another replica is read as well.
    pub(crate) fn delay(&self) -> Duration {
        let Some(mean) = self.mean else { return DELAY_BOUNDS.1 / 4 };
        Duration::from_secs_f64(mean + 4.0 * self.deviation).clamp(DELAY_BOUNDS.0, DELAY_BOUNDS.1)
    }

    /// Returns whether a second read may start now, and counts it if so.
    pub(crate) fn start(&mut self) -> bool {
        let may = self.earned >= HEDGE_COST;
        if may {
            self.earned -= HEDGE_COST;
        }
        may
    }

    /// Records that a datanode did not answer in time, or was overtaken.
    pub(crate) fn was_slow(&mut self, node: u32, now: Instant) {
        if self.slow.len() >= MAX_SLOW {
            self.slow.clear();
        }
        self.slow.insert(node, now + SLOW_NODE_TTL);
    }

    /// Forgets that a datanode was slow, after a successful read. Otherwise two datanodes that were slow by
    /// turns would both come last, and the one that still is slow would be first as often as the other.
    pub(crate) fn was_good(&mut self, node: u32) {
        self.slow.remove(&node);
    }

    /// Returns whether a datanode is read last for now.
    pub(crate) fn is_slow(&self, node: u32, now: Instant) -> bool {
        self.slow.get(&node).is_some_and(|until| *until > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_transfer_lags_only_behind_a_measured_rate() {
        let mut hedge = Hedge::default();
        hedge.learn_rate(100, Duration::ZERO);
        assert!(!hedge.lags(1 << 20, 60_000 * MS));
        hedge.learn_rate(1 << 20, 8_000 * MS);
        assert!(!hedge.lags(1 << 20, 20_000 * MS) && hedge.lags(1 << 20, 60_000 * MS));
        (0..100).for_each(|_| hedge.learn_rate(1 << 20, MS));
        assert!(hedge.lags(1 << 20, 1_000 * MS));
    }

    #[test]
    fn the_delay_follows_what_reads_take() {
        let mut hedge = Hedge::default();
        (0..100).for_each(|_| hedge.learn(MS));
        assert_eq!(hedge.delay(), DELAY_BOUNDS.0);
        // All reads are slow now: after a few of them, no second reads start any more.
        (0..30).for_each(|_| hedge.learn(400 * MS));
        assert!(hedge.delay() > 400 * MS, "{:?}", hedge.delay());
        (0..30).for_each(|_| hedge.learn(60_000 * MS));
        assert_eq!(hedge.delay(), DELAY_BOUNDS.1);
        (0..100).for_each(|_| hedge.learn(MS));
        assert_eq!(hedge.delay(), DELAY_BOUNDS.0);
    }

    #[test]
    fn second_reads_are_a_tenth_of_all_at_most() {
        let mut hedge = Hedge::default();
        let mut started = 0;
        for _ in 0..1000 {
            started += u32::from(hedge.start());
            hedge.learn(MS);
        }
        assert!((100..=100 + MAX_SAVED_HEDGES).contains(&started), "{started}");
    }

    #[test]
    fn a_slow_datanode_is_asked_last_for_a_while() {
        let mut hedge = Hedge::default();
        let now = Instant::now();
        hedge.was_slow(7, now);
        assert!(hedge.is_slow(7, now) && !hedge.is_slow(8, now));
        assert!(!hedge.is_slow(7, now + SLOW_NODE_TTL));
        hedge.was_good(7);
        assert!(!hedge.is_slow(7, now));
        (0..10_000).for_each(|node| hedge.was_slow(node, now));
        assert!(hedge.slow.len() <= MAX_SLOW);
    }
}
