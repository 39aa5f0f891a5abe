//! Estimates a namenode's apply backlog from its positions in the log over time.
//!
//! The estimate is the entries that wait, at the recent pace. The age of the oldest one would show too little too late: in two
//! seconds, a leader whose store is in memory commits minutes of work for a follower whose store is not.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Minimum time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Time over which the pace is measured.
const WINDOW: Duration = Duration::from_secs(2);
/// Time for which a namenode has to be behind before its pace counts. Less may be one checkpoint.
const MIN_BUSY: Duration = Duration::from_millis(500);

/// Indexes in the log.
#[derive(Debug, Clone, Copy)]
pub struct Positions {
    /// The last entry that the store has.
    pub applied: u64,
    /// The last entry that this namenode knows to be committed.
    pub committed: u64,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    positions: Positions,
}

impl Sample {
    /// Whether an entry has waited all the time until a `later` sample.
    fn is_busy_until(&self, later: &Sample) -> bool {
        later.positions.applied < self.positions.committed
    }
}

/// The recent positions of a namenode. It needs no timer: heartbeats ask for the estimate often enough.
#[derive(Debug, Default)]
pub struct Estimator {
    /// Oldest first. At most the first one is older than [`WINDOW`].
    samples: VecDeque<Sample>,
}

impl Estimator {
    /// Notes the present positions, and returns the backlog.
    pub fn observe(&mut self, positions: Positions, now: Instant) -> Duration {
        let present = Sample { at: now, positions };
        self.forget_old(now);
        let backlog = self.estimate(&present);

        if self.samples.back().is_none_or(|last| now >= last.at + SAMPLE_INTERVAL) {
            self.samples.push_back(present);
        }
        backlog
    }

    fn forget_old(&mut self, now: Instant) {
        while let Some(second) = self.samples.get(1).filter(|second| second.at + WINDOW <= now) {
            let first = &self.samples[0];
            // The start of a standstill is kept: all its time belongs to the entries that end it.
            let stands = first.is_busy_until(second) && first.positions.applied == second.positions.applied;
            self.samples.remove(usize::from(stands));
        }
    }

    fn estimate(&self, present: &Sample) -> Duration {
        let waiting = present.positions.committed.saturating_sub(present.positions.applied);
        let Some(first) = self.samples.front().filter(|_| waiting > 0) else { return Duration::ZERO };

        let intervals = self.samples.iter().zip(self.samples.iter().skip(1).chain([present]));
        let busy: Duration =
            intervals.filter(|(from, to)| from.is_busy_until(to)).map(|(from, to)| to.at - from.at).sum();
        let done = present.positions.applied.saturating_sub(first.positions.applied);
        if done == 0 {
            // There is no pace, and the best guess is that it will take as long again.
            return busy;
        }

        let at_pace_ms = busy.as_millis() * u128::from(waiting) / u128::from(done);
        let at_pace = Duration::from_millis(at_pace_ms.try_into().unwrap_or(u64::MAX));
        if busy < MIN_BUSY { at_pace.min(busy) } else { at_pace }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes the positions that a function gives for each time in milliseconds, at every heartbeat until `end_ms`. Returns
    /// the backlogs in milliseconds.
    fn backlogs(end_ms: u64, positions: impl Fn(u64) -> Positions) -> Vec<u128> {
        let (mut estimator, start) = (Estimator::default(), Instant::now());
        let observe = |ms| {
            let backlog = estimator.observe(positions(ms), start + Duration::from_millis(ms));
            assert!(estimator.samples.len() <= 22, "{} samples", estimator.samples.len());
            backlog.as_millis()
        };
        (0..=end_ms).step_by(50).map(observe).collect()
    }

    #[test]
    fn a_namenode_that_is_idle_or_keeps_up_has_no_backlog() {
        let idle = backlogs(10_000, |_| Positions { applied: 7, committed: 7 });
        let busy = backlogs(10_000, |ms| Positions { applied: ms, committed: ms + 20 });
        let restarted = backlogs(10_000, |_| Positions { applied: 7, committed: 0 });
        assert!([idle, busy, restarted].concat().iter().all(|ms| *ms == 0));
    }

    #[test]
    fn one_entry_after_a_long_silence_is_no_backlog() {
        let (mut estimator, start) = (Estimator::default(), Instant::now());
        for (minutes, applied) in [(0, 1), (1, 2), (2, 3)] {
            let now = start + Duration::from_secs(60 * minutes);
            assert_eq!(estimator.observe(Positions { applied, committed: applied + 1 }, now), Duration::ZERO);
        }
    }

    #[test]
    fn the_backlog_is_the_time_that_is_left_and_shows_within_a_second() {
        // 100 entries a second.
        let all = backlogs(30_000, |ms| Positions { applied: ms / 10, committed: 3000 });
        assert_eq!([all[20], all[400], all[600]], [29_000, 10_000, 0]);
    }

    #[test]
    fn a_pause_counts_for_no_more_than_its_length() {
        let applied = |ms| if (5000..5900).contains(&ms) { 5000 } else { ms };
        let under_load = backlogs(10_000, |ms| Positions { applied: applied(ms), committed: ms + 5 });
        assert!(under_load.iter().all(|ms| *ms < 900), "{under_load:?}");

        let at_first = backlogs(400, |ms| Positions { applied: ms.min(1), committed: 10 * ms + 2 });
        assert!(at_first.iter().all(|ms| *ms <= 400), "{at_first:?}");
    }

    #[test]
    fn a_standstill_counts_for_its_whole_length() {
        let stuck = backlogs(600_000, |ms| Positions { applied: 5, committed: 6 + ms });
        assert_eq!(stuck.last(), Some(&600_000));
    }

    #[test]
    fn long_transactions_hide_no_backlog() {
        let all = backlogs(60_000, |ms| Positions { applied: ms / 5000 * 256, committed: 10_000 });
        assert!(all[41..].iter().all(|ms| *ms >= 2000), "{all:?}");
    }
}
