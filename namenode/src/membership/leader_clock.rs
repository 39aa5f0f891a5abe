//! The leader's clock, which tells the date: the machine's clock, unless that is far from all other namenodes' clocks.
//!
//! So one wrong clock in a group misdates no files.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use cairn_authority::nanoseconds;
use cairn_host::clock::Clock;
use cairn_host::net::{FIRST_REPLY_TIMEOUT, Network};
use cairn_proto::control::GetLeaderRequest;
use cairn_proto::limits::MIN_FEATURE_LEVEL;
use cairn_proto::sort::SharedSort;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::membership::peer_client;
use crate::raft::RaftHandle;

/// Maximum time by which the leader's clock may be ahead of all the others, or they ahead of it.
const MAX_CLOCK_LEAD: Duration = Duration::from_secs(60);
/// Interval of clock comparisons: a clock that was set forward rightly is followed after this time.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);
/// Time limit for the other answers after the first: one of the namenodes may be the leader that failed.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// The machine's clock, limited by the known clocks of the other namenodes. Clones share it.
#[derive(Debug, Clone)]
pub struct LeaderClock {
    machine: Arc<dyn Clock>,
    /// The most advanced clock of the other namenodes, and when it was read.
    others: Arc<Mutex<Option<(i64, Instant)>>>,
    /// The least advanced one, if at least two have answered: a single one cannot outvote this machine's.
    slowest: Arc<Mutex<Option<(i64, Instant)>>>,
}

impl Clock for LeaderClock {
    fn now_ns(&self) -> i64 {
        let present = |(read_ns, at): (i64, Instant)| read_ns.saturating_add(nanoseconds(at.elapsed()));
        let slowest_ns = self.slowest.lock().map_or(i64::MIN, present);
        let furthest_ns = self.others.lock().map(present);
        let own_ns = self.machine.now_ns().max(slowest_ns.saturating_sub(nanoseconds(MAX_CLOCK_LEAD)));
        limit_lead(own_ns, furthest_ns)
    }
}

impl LeaderClock {
    /// Creates the clock of a namenode that knows no other clock yet.
    pub fn new(machine: Arc<dyn Clock>) -> LeaderClock {
        LeaderClock { machine, others: Arc::default(), slowest: Arc::default() }
    }

    /// Queries the clocks of the other namenodes. Without an answer, the last known clock remains.
    pub async fn compare(&self, group: &RaftHandle, network: &Arc<dyn Network>) {
        let others = group.namenodes().into_iter().filter(|other| other.id != group.id());
        let asking = others.map(|other| async move {
            let mut client = peer_client::namenode(network, &other.address).ok()?;
            let reply = client.get_leader(GetLeaderRequest {}).await.ok()?.into_inner();
            (reply.feature_level >= MIN_FEATURE_LEVEL).then_some((reply.now_ns, Instant::now()))
        });
        let clocks = answers(asking.collect()).await;
        if let Some(&furthest) = clocks.last() {
            *self.slowest.lock() = clocks.first().copied().filter(|_| clocks.len() > 1);
            self.update(furthest);
        }
    }

    fn update(&self, (read_ns, at): (i64, Instant)) {
        let known = self.others.lock().replace((read_ns, at));
        let ahead =
            |read_ns: i64| self.machine.now_ns().saturating_sub(read_ns) > nanoseconds(MAX_CLOCK_LEAD);
        let was_ahead =
            known.is_some_and(|(read_ns, at)| ahead(read_ns.saturating_add(nanoseconds(at.elapsed()))));
        if ahead(read_ns) && !was_ahead {
            let seconds = self.machine.now_ns().saturating_sub(read_ns) / 1_000_000_000;
            tracing::warn!(
                seconds,
                "this namenode's clock is ahead of all the others', by so many seconds; it goes by theirs: have chrony \
                 or systemd-timesyncd set the clocks of all namenodes"
            );
        }
    }

    /// Compares the clocks while this namenode leads; runs until it is dropped.
    pub async fn keep(self, group: RaftHandle, network: Arc<dyn Network>) {
        loop {
            tokio::time::sleep(COMPARE_INTERVAL).await;
            if group.leadership().leads {
                self.compare(&group, &network).await;
            }
        }
    }
}

/// Returns the clocks that are reported in time, in ascending order.
async fn answers<T: Ord>(mut asking: FuturesUnordered<impl Future<Output = Option<T>>>) -> Vec<T> {
    let mut clocks = Vec::new();
    let mut until = Instant::now() + FIRST_REPLY_TIMEOUT;
    while let Ok(Some(read)) = tokio::time::timeout_at(until, asking.next()).await {
        if let Some(read) = read {
            until = until.min(Instant::now() + ANSWER_TIMEOUT);
            clocks.push(read);
        }
    }
    clocks.shared_sort();
    clocks
}

/// Returns the leader's time. `furthest_ns` is the time of the most advanced of the other clocks, if one is known.
fn limit_lead(own_ns: i64, furthest_ns: Option<i64>) -> i64 {
    furthest_ns
        .map_or(own_ns, |furthest_ns| own_ns.min(furthest_ns.saturating_add(nanoseconds(MAX_CLOCK_LEAD))))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use super::*;

    const DAY: i64 = 86_400_000_000_000;

    #[derive(Debug, Default)]
    struct Set(AtomicI64);

    impl Clock for Set {
        fn now_ns(&self) -> i64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn a_leader_whose_clock_is_far_ahead_goes_by_the_others() {
        let minute = nanoseconds(MAX_CLOCK_LEAD);
        assert_eq!(limit_lead(DAY, None), DAY, "alone");
        assert_eq!(limit_lead(DAY, Some(DAY - minute)), DAY);
        assert_eq!(limit_lead(DAY, Some(0)), minute);
        assert_eq!(limit_lead(0, Some(DAY)), 0, "the limit is an upper one");
    }

    #[tokio::test(start_paused = true)]
    async fn clocks_far_away_are_read_and_those_that_are_gone_hold_nobody_up() {
        let after = |millis: u64, read: u64| async move {
            tokio::time::sleep(Duration::from_millis(millis)).await;
            Some(read)
        };
        let begun = Instant::now();
        assert_eq!(answers([after(400, 2), after(500, 1)].into_iter().collect()).await, [1, 2]);
        assert_eq!(begun.elapsed().as_millis(), 500);
        let begun = Instant::now();
        assert_eq!(answers([after(1, 1), after(3_600_000, 2)].into_iter().collect()).await, [1]);
        assert_eq!(begun.elapsed(), Duration::from_millis(1) + ANSWER_TIMEOUT);
        let nobody: FuturesUnordered<std::future::Ready<Option<u64>>> = FuturesUnordered::new();
        assert!(answers(nobody).await.is_empty());
    }

    #[tokio::test]
    async fn a_clock_that_is_set_forward_takes_nobody_along_until_the_others_agree() {
        let machine = Arc::new(Set::default());
        let clock = LeaderClock::new(machine.clone());
        clock.update((0, Instant::now()));
        assert_eq!(clock.now_ns(), 0);
        machine.0.store(DAY, Ordering::Relaxed);
        assert!(clock.now_ns() < 2 * nanoseconds(MAX_CLOCK_LEAD));
        clock.update((DAY, Instant::now()));
        assert_eq!(clock.now_ns(), DAY);
    }
}
