//! The time by which objects and uploads expire: the machine's, but a jump forward counts only after a day.
//!
//! Their ages follow from dates, so a clock that is wrong for a moment would delete them for good.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Time for which a clock has to stay ahead before it is believed.
const PROBATION: Duration = Duration::from_secs(86_400);
/// The largest step that is followed at once.
const TOLERANCE_NS: i64 = 60_000_000_000;

/// The last reading of the clock that was believed.
struct Reading {
    date_ns: i64,
    at: Instant,
}

impl Reading {
    /// Returns the time to go by, if the clock shows `date_ns` at `at`.
    fn advance(&mut self, date_ns: i64, at: Instant) -> i64 {
        let passed = at.saturating_duration_since(self.at).min(PROBATION);
        let expected_ns = self.date_ns.saturating_add(passed.as_nanos() as i64);
        if passed < PROBATION && date_ns.saturating_sub(expected_ns) > TOLERANCE_NS {
            return expected_ns;
        }
        *self = Reading { date_ns, at };
        date_ns
    }
}

/// Returns the time in nanoseconds since the epoch. The sweeper calls it in every round, so the last reading is recent.
pub fn now_ns() -> i64 {
    static LAST: Mutex<Option<Reading>> = Mutex::new(None);
    let mut last = LAST.lock();
    let date_ns = crate::gateway::now_ns();
    let at = Instant::now();
    last.get_or_insert(Reading { date_ns, at }).advance(date_ns, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_forward_counts_after_a_day_and_one_back_at_once() {
        const HOUR_NS: i64 = 3_600_000_000_000;
        let start = Instant::now();
        let mut last = Reading { date_ns: 0, at: start };
        for (hour, shown, expected) in [(1, 901, 1), (2, 2, 2), (25, 925, 25), (26, 926, 926), (27, 27, 27)] {
            let at = start + Duration::from_secs(hour * 3600);
            assert_eq!(last.advance(shown * HOUR_NS, at), expected * HOUR_NS, "hour {hour}");
        }
    }
}
