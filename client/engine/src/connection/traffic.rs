//! For whom the client works: it counts each user's bytes for the leader, and keeps to the user's limit.
//!
//! Only the client can do either: datanodes know no users, and see neither short-circuit reads nor delegated operations.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_host::trace::RequestId;
use cairn_proto::control::{Pace, TrafficReport};
use cairn_proto::fs::{Cred, TrafficCounts, UserLimit};
use cairn_proto::limits::{MAX_COUNTED_USERS, MAX_PAYLOAD};
use cairn_proto::pace::{BURST, UserLimiter};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Interval of reports while no call takes them along.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The same while a user has a limit: until a report, the user's other clients know nothing of these bytes.
const LIMITED_REPORT_INTERVAL: Duration = Duration::from_millis(50);

tokio::task_local! {
    static USER: Option<u32>;
}

/// Runs `work` for a user of a server: its requests, and the bytes of the files that it opens, are counted for that user and
/// keep to the user's limit, whatever their credentials. It gives no rights.
pub fn for_user<F: Future>(uid: u32, work: F) -> impl Future<Output = F::Output> {
    USER.scope(Some(uid), work)
}

/// Prepares `work` to run in another task, for the request and the user of this one.
pub(crate) fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    USER.scope(current_user(), RequestId::current().scope(work))
}

/// Returns the user of [`for_user`].
pub(crate) fn current_user() -> Option<u32> {
    USER.try_with(|user| *user).ok().flatten()
}

/// What a client has done for its users, and what they may do.
pub(crate) struct Traffic {
    /// The user of this process.
    own: u32,
    state: Mutex<State>,
    has_unreported: AtomicBool,
    has_limits: AtomicBool,
}

#[derive(Default)]
struct State {
    unreported: BTreeMap<u32, TrafficCounts>,
    limited: BTreeMap<u32, Limited>,
}

#[derive(Default)]
struct Limited {
    limit: UserLimit,
    requests: UserLimiter,
    bytes: UserLimiter,
}

impl Traffic {
    pub(crate) fn new(own: u32) -> Traffic {
        Traffic { own, state: Mutex::default(), has_unreported: false.into(), has_limits: false.into() }
    }

    /// Returns the user for whom a call with `cred` is counted. Root's credentials tell nothing: the client makes its own
    /// calls with them, and a mount those that the kernel has checked.
    pub(crate) fn user(&self, cred: &Cred) -> u32 {
        current_user().unwrap_or(if cred.uid == 0 { self.own } else { cred.uid })
    }

    /// Waits until the user may make a request. The caller holds nothing that others wait for, and its timeout has not begun.
    pub(crate) async fn admit_request(&self, cred: &Cred) {
        if self.has_limits.load(Ordering::Relaxed) {
            pause(self.with_limit(self.user(cred), |user, now| user.requests.wait(now))).await;
        }
    }

    /// Counts a request that the leader sees only as a part of another.
    pub(crate) fn count_request(&self, cred: &Cred) {
        let user = self.user(cred);
        self.with_limit(user, |user, now| user.requests.spend(1, user.limit.requests_per_second, now));
        self.count(user, TrafficCounts { requests: 1, ..TrafficCounts::default() });
    }

    /// Counts bytes that were read, once the user's limit allows them.
    pub(crate) async fn admit_read(&self, user: u32, length: usize) {
        self.admit_bytes(user, length, |bytes_read| TrafficCounts { bytes_read, ..Default::default() }).await;
    }

    /// Counts bytes that will be written, once the user's limit allows them.
    pub(crate) async fn admit_write(&self, user: u32, length: usize) {
        let counts = |bytes_written| TrafficCounts { bytes_written, ..Default::default() };
        self.admit_bytes(user, length, counts).await;
    }

    /// In pieces, because each wait is bounded.
    async fn admit_bytes(&self, user: u32, length: usize, counts: fn(u64) -> TrafficCounts) {
        for start in (0..length).step_by(MAX_PAYLOAD) {
            let piece = (length - start).min(MAX_PAYLOAD) as u64;
            let wait = self.with_limit(user, |user, now| {
                let wait = user.bytes.wait(now);
                user.bytes.spend(piece, user.limit.bytes_per_second, now);
                wait
            });
            pause(wait).await;
            self.count(user, counts(piece));
        }
    }

    /// Returns how many of `wanted` bytes may be read ahead for a user: more would only wait.
    pub(crate) fn read_ahead(&self, user: u32, wanted: usize) -> usize {
        match self.with_limit(user, |user, _| user.limit.bytes_per_second) {
            0 => wanted,
            per_second => wanted.min((per_second as f64 * BURST.as_secs_f64()) as usize),
        }
    }

    fn with_limit<T: Default>(
        &self,
        user: u32,
        body: impl FnOnce(&mut Limited, std::time::Instant) -> T,
    ) -> T {
        if !self.has_limits.load(Ordering::Relaxed) {
            return T::default();
        }
        let now = Instant::now().into_std();
        self.state.lock().limited.get_mut(&user).map_or_else(T::default, |user| body(user, now))
    }

    fn count(&self, user: u32, counts: TrafficCounts) {
        let unreported = &mut self.state.lock().unreported;
        let has_room = unreported.len() < MAX_COUNTED_USERS - 1 || unreported.contains_key(&user);
        *unreported.entry(if has_room { user } else { self.own }).or_default() += counts;
        self.has_unreported.store(true, Ordering::Relaxed);
    }

    /// Returns the time between two reports, if there is something to report.
    pub(crate) fn report_interval(&self) -> Option<Duration> {
        let is_limited = self.has_limits.load(Ordering::Relaxed);
        let interval = if is_limited { LIMITED_REPORT_INTERVAL } else { REPORT_INTERVAL };
        self.has_unreported.load(Ordering::Relaxed).then_some(interval)
    }

    /// Returns what was counted since the last call.
    pub(crate) fn report(&self) -> Vec<TrafficReport> {
        if !self.has_unreported.swap(false, Ordering::Relaxed) {
            return Vec::new();
        }
        let unreported = std::mem::take(&mut self.state.lock().unreported);
        unreported.into_iter().map(|(user, counts)| TrafficReport { user, counts: Some(counts) }).collect()
    }

    /// Follows what the leader says about a user.
    pub(crate) fn follow(&self, pace: &Pace) {
        let (limit, now) = (pace.limit.unwrap_or_default(), Instant::now().into_std());
        let limited = &mut self.state.lock().limited;
        if limited.get(&limit.user).is_some_and(|known| known.limit != limit) {
            // Debts are times, which another rate gives another meaning.
            limited.remove(&limit.user);
        }
        let has_rate = limit.requests_per_second != 0 || limit.bytes_per_second != 0;
        if has_rate && (limited.len() < MAX_COUNTED_USERS || limited.contains_key(&limit.user)) {
            let user = limited.entry(limit.user).or_insert(Limited { limit, ..Limited::default() });
            user.requests.raise(Duration::from_millis(pace.requests_wait_ms.into()), now);
            user.bytes.raise(Duration::from_millis(pace.bytes_wait_ms.into()), now);
        }
        self.has_limits.store(!limited.is_empty(), Ordering::Relaxed);
    }

    /// Forgets all limits: the leader tells each stream those that hold, and only of those the end.
    pub(crate) fn begin_stream(&self) {
        let limited = &mut self.state.lock().limited;
        limited.clear();
        self.has_limits.store(false, Ordering::Relaxed);
    }
}

async fn pause(wait: Duration) {
    if !wait.is_zero() {
        // Boxed, or the future of every request would have room for the timer.
        Box::pin(tokio::time::sleep(wait)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn pace(requests_per_second: u64, bytes_per_second: u64, wait_ms: u32) -> Pace {
        let limit = Some(UserLimit { user: 7, requests_per_second, bytes_per_second });
        Pace { limit, requests_wait_ms: wait_ms, bytes_wait_ms: wait_ms }
    }

    /// Returns the time that `work` takes on the paused clock, in milliseconds.
    async fn waited(work: impl Future<Output = ()>) -> u128 {
        let began = Instant::now();
        work.await;
        began.elapsed().as_millis()
    }

    #[tokio::test]
    async fn work_is_counted_for_the_user_of_the_task_the_credentials_or_the_process() {
        let traffic = std::sync::Arc::new(Traffic::new(5));
        let cred = |uid| Cred { uid, ..Cred::root() };
        assert_eq!([traffic.user(&cred(0)), traffic.user(&cred(6))], [5, 6]);
        let other = traffic.clone();
        let spawned = async move { tokio::spawn(inherit(async move { other.user(&cred(6)) })).await };
        assert_eq!(for_user(0, spawned).await.unwrap(), 0);

        traffic.admit_read(6, 3 * MIB + 1).await;
        traffic.count_request(&cred(6));
        let counts = TrafficCounts { requests: 1, bytes_read: 3 * MIB as u64 + 1, bytes_written: 0 };
        assert_eq!(traffic.report(), [TrafficReport { user: 6, counts: Some(counts) }]);
        assert_eq!((traffic.report_interval(), traffic.report()), (None, vec![]));

        (0..2 * MAX_COUNTED_USERS as u32).for_each(|uid| traffic.count_request(&cred(100 + uid)));
        let report = traffic.report();
        let requests: u64 = report.iter().map(|report| report.counts.unwrap().requests).sum();
        assert_eq!((report.len(), requests), (MAX_COUNTED_USERS, 2 * MAX_COUNTED_USERS as u64));
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_slows_its_user_alone_until_it_ends() {
        let traffic = Traffic::new(0);
        let cred = Cred { uid: 7, ..Cred::root() };
        traffic.follow(&pace(10, MIB as u64, 0));
        assert_eq!(waited(traffic.admit_write(7, 31 * MIB)).await, 29_750, "the last MiB is still owed");
        assert_eq!(waited(traffic.admit_write(8, 31 * MIB)).await, 0);
        assert_eq!([7, 8].map(|user| traffic.read_ahead(user, 8 * MIB)), [MIB / 4, 8 * MIB]);

        (0..10).for_each(|_| traffic.count_request(&cred));
        assert_eq!(waited(traffic.admit_request(&cred)).await, 750);
        traffic.follow(&pace(10, MIB as u64, 4000));
        assert_eq!(waited(traffic.admit_request(&cred)).await, 4000, "another client has used the limit");

        traffic.follow(&pace(10, MIB as u64, 4000));
        traffic.follow(&pace(0, 0, 0));
        assert_eq!(
            waited(traffic.admit_request(&cred)).await + waited(traffic.admit_read(7, 9 * MIB)).await,
            0
        );
    }
}
