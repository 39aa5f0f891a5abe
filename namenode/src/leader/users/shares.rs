//! Decides how long a user's next reply waits for the sake of other users (`docs/internals/decisions/0036-users.md`).
//!
//! Each call has a cost: an estimate of the time that the leader spends on it. While a much lighter user is at work, a user's
//! costs may take only a part of the time. Otherwise nobody waits.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cairn_proto::limits::MAX_COUNTED_USERS;
use cairn_proto::rate_limit::RateLimiter;

/// Beside a lighter user, a user gets one part in so many of the time.
const PARTS: u32 = 4;
/// A user is lighter than one with so many times its load.
const LIGHTER: f64 = 2.0;
/// Time after a request for which its user counts as at work. So a rare request costs a heavy user little.
const AT_WORK: Duration = Duration::from_millis(200);
/// Longest pause between two requests after which another one is expected: then the user is at work for one and a half pauses.
const LONGEST_PAUSE: Duration = Duration::from_millis(1500);
/// Time in which a load falls to 1/e.
const MEMORY: Duration = Duration::from_secs(1);
/// Interval at which the lightest user is looked for.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);
/// Debt for which nobody waits.
const BURST_MS: u64 = 4;

/// The loads of the users who have had calls lately.
#[derive(Debug, Default)]
pub(super) struct Shares {
    users: BTreeMap<u32, Share>,
    /// The lightest user at work, with its load.
    lightest: Option<(u32, f64)>,
    searched: Option<Instant>,
}

#[derive(Debug)]
struct Share {
    /// Sum of the costs in seconds, each less by its age, as of `charged`.
    load: f64,
    charged: Instant,
    /// The time of the last request, and that until which the user counts as at work.
    worked: Option<(Instant, Instant)>,
    debt: RateLimiter<BURST_MS>,
}

impl Share {
    fn load_at(&self, now: Instant) -> f64 {
        self.load * (-now.saturating_duration_since(self.charged).div_duration_f64(MEMORY)).exp()
    }

    fn is_at_work(&self, now: Instant) -> bool {
        self.worked.is_some_and(|(_, until)| now < until)
    }

    fn work(&mut self, now: Instant) {
        let (last, until) = self.worked.unwrap_or((now, now));
        let pause = Some(now.saturating_duration_since(last)).filter(|pause| *pause <= LONGEST_PAUSE);
        self.worked = Some((now, until.max(now + AT_WORK.max(pause.unwrap_or_default() * 3 / 2))));
    }
}

impl Shares {
    /// Charges a user for a call, and returns how long the reply should wait, at most `longest`. `is_work`: a program waits
    /// for the call.
    pub(super) fn charge(
        &mut self,
        user: u32,
        cost: Duration,
        is_work: bool,
        longest: Duration,
        now: Instant,
    ) -> Duration {
        if self.searched.is_none_or(|at| now >= at + SEARCH_INTERVAL) {
            self.search(now);
        }
        if self.users.len() >= MAX_COUNTED_USERS && !self.users.contains_key(&user) {
            return Duration::ZERO;
        }
        let share = self.users.entry(user).or_insert(Share {
            load: 0.0,
            charged: now,
            worked: None,
            debt: RateLimiter::default(),
        });
        (share.load, share.charged) = (share.load_at(now) + cost.as_secs_f64(), now);
        if is_work {
            share.work(now);
            if self.lightest.is_none_or(|(lightest, load)| lightest == user || share.load < load) {
                self.lightest = Some((user, share.load));
            }
        }
        if self.lightest.is_none_or(|(lightest, load)| lightest == user || share.load <= load * LIGHTER) {
            return Duration::ZERO;
        }
        share.debt.add(cost * PARTS, longest, now);
        share.debt.wait(now)
    }

    fn search(&mut self, now: Instant) {
        self.users.retain(|_, share| now < share.charged + LONGEST_PAUSE * 2);
        let at_work = self.users.iter().filter(|(_, share)| share.is_at_work(now));
        self.lightest =
            at_work.map(|(&user, share)| (user, share.load_at(now))).min_by(|a, b| a.1.total_cmp(&b.1));
        self.searched = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    use super::*;

    const COST: Duration = Duration::from_micros(100);

    /// Runs threads for two simulated seconds on a leader that takes one call at a time. Each user is given by its number of
    /// threads, their pause after a reply in ms, and whether the calls are work. Returns each user's percentage of the time,
    /// and the number of its replies that waited.
    fn simulate<const N: usize>(users: [(usize, u64, bool); N]) -> [(u32, u32); N] {
        let (mut shares, start) = (Shares::default(), Instant::now());
        let threads = (0..N).flat_map(|user| std::iter::repeat_n(Reverse((start, user)), users[user].0));
        let mut due: BinaryHeap<_> = threads.collect();
        let (mut now, mut seen) = (start, [(0, 0); N]);
        while now < start + Duration::from_secs(2) {
            let Reverse((at, user)) = due.pop().unwrap();
            let (_, pause_ms, is_work) = users[user];
            now = now.max(at) + COST;
            let wait = shares.charge(user as u32, COST, is_work, Duration::from_secs(1), now);
            seen[user] = (seen[user].0 + 1, seen[user].1 + u32::from(!wait.is_zero()));
            due.push(Reverse((now + wait + Duration::from_millis(pause_ms), user)));
        }
        seen.map(|(calls, waits)| (calls / 200, waits))
    }

    #[test]
    fn a_flood_gets_a_quarter_of_the_time_beside_a_light_user() {
        let [flood, light] = simulate([(64, 0, true), (1, 10, true)]);
        assert!((24..=27).contains(&flood.0), "{flood:?}");
        assert_eq!(light.1, 0);
    }

    #[test]
    fn nobody_waits_alone_beside_a_monitor_or_among_equals() {
        assert_eq!(simulate([(64, 0, true)]), [(100, 0)]);
        assert_eq!(simulate([(64, 0, true), (1, 10, false)])[0].1, 0);
        let [first, second] = simulate([(64, 0, true), (64, 0, true)]);
        assert!(first.0 >= 49 && second.0 >= 49, "{first:?} {second:?}");
    }

    #[test]
    fn a_rare_request_costs_a_flood_little_and_regular_ones_are_expected() {
        let [flood, _] = simulate([(64, 0, true), (1, 1900, true)]);
        assert!(flood.0 >= 80, "{flood:?}");
        let [flood, _] = simulate([(64, 0, true), (1, 500, true)]);
        assert!(flood.0 <= 40, "{flood:?}");
    }

    #[test]
    fn many_threads_get_no_more_than_twice_what_few_get() {
        let [many, few] = simulate([(64, 0, true), (2, 0, true)]);
        assert!(few.0 >= 32 && many.0 + few.0 >= 99, "{many:?} {few:?}");
    }
}
