//! The estimate and the delay as one control loop: clients that wait for each reply, a fast leader, and two followers.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::decisions::{self, tests::group};
use super::estimator::{Estimator, Positions};

const RUN_MS: u64 = 90_000;
/// Time after which the loop has to have worked off the burst with which it began.
const SETTLED_MS: u64 = 60_000;
const HEARTBEAT_MS: u64 = 50;
/// The longest hold of a reply.
const MAX_HOLD_MS: u64 = 1000;

#[derive(Debug)]
struct Setup {
    clients: u64,
    /// Time of a change that is not slowed.
    round_trip_ms: u64,
    /// Changes that each follower applies in a second.
    rates: [u64; 2],
    /// Length of a transaction, at whose end its entries count as applied.
    transaction_ms: u64,
}

/// What was seen from [`SETTLED_MS`] on.
#[derive(Debug, Default)]
struct Seen {
    changes_per_second: u64,
    /// The longest time that the faster follower would really have needed.
    backlog_ms: u64,
    /// In the whole run.
    was_slowed: bool,
}

fn run(setup: &Setup) -> Seen {
    let start = Instant::now();
    let mut next_change_ms: Vec<u64> =
        (0..setup.clients).map(|client| client % setup.round_trip_ms).collect();
    let mut estimators = [Estimator::default(), Estimator::default()];
    let (mut worked_thousandths, mut applied, mut reported_ms) = ([0; 2], [0; 2], [0; 2]);
    let (mut committed, mut settled_at, mut hold_ms) = (0, 0, 0);
    let mut seen = Seen::default();

    for ms in 0..RUN_MS {
        for next_ms in next_change_ms.iter_mut().filter(|next_ms| **next_ms <= ms) {
            committed += 1;
            *next_ms = ms + setup.round_trip_ms + hold_ms;
        }

        for at in 0..2 {
            worked_thousandths[at] = (worked_thousandths[at] + setup.rates[at]).min(committed * 1000);
            if ms.is_multiple_of(setup.transaction_ms) {
                applied[at] = worked_thousandths[at] / 1000;
            }
        }

        if ms.is_multiple_of(HEARTBEAT_MS) {
            for (at, estimator) in estimators.iter_mut().enumerate() {
                let positions = Positions { applied: applied[at], committed };
                reported_ms[at] = estimator.observe(positions, start + Duration::from_millis(ms)).as_millis();
            }
            let delay = decisions::delay(&group(&[0, reported_ms[0] as u64, reported_ms[1] as u64]));
            hold_ms = MAX_HOLD_MS.min(delay.as_millis() as u64);
            seen.was_slowed |= hold_ms > 0;
        }

        if ms < SETTLED_MS {
            settled_at = committed;
        } else {
            let needed_ms = |at: usize| (committed - applied[at]) * 1000 / setup.rates[at].max(1);
            seen.backlog_ms = seen.backlog_ms.max(needed_ms(0).min(needed_ms(1)));
        }
    }
    Seen { changes_per_second: (committed - settled_at) * 1000 / (RUN_MS - SETTLED_MS), ..seen }
}

fn slow_followers(seed: u64) -> Setup {
    let mut random = StdRng::seed_from_u64(seed);
    Setup {
        clients: random.random_range(24..=64),
        round_trip_ms: random.random_range(8..=16),
        rates: [random.random_range(200..=1000), random.random_range(100..=1000)],
        transaction_ms: random.random_range(1..=200),
    }
}

#[test]
fn the_backlog_stays_near_the_limit_and_changes_go_at_the_pace_of_the_faster_follower() {
    for setup in (0..12).map(slow_followers) {
        let (seen, rate) = (run(&setup), setup.rates[0].max(setup.rates[1]));
        assert!(seen.backlog_ms < 3500, "{setup:?}: {seen:?}");
        assert!(seen.changes_per_second.abs_diff(rate) < rate / 10, "{setup:?}: {seen:?}");
    }
}

#[test]
fn one_follower_that_keeps_up_is_enough() {
    for seed in 0..6 {
        let setup = Setup { rates: [seed * 100, 10_000], ..slow_followers(seed) };
        assert!(!run(&setup).was_slowed, "{setup:?}");
    }
}

#[test]
fn followers_that_are_stuck_do_not_stop_the_changes() {
    let setup = Setup { rates: [0, 0], ..slow_followers(0) };
    let seen = run(&setup);
    assert!(seen.was_slowed && seen.changes_per_second >= setup.clients * 9 / 10, "{setup:?}: {seen:?}");
}
