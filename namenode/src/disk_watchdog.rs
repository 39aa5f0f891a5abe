//! Time limits for a disk that does not respond. A disk that hangs without an error is as bad as one that
//! fails: a leader that waits for it keeps its leadership, and the cluster makes no progress.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_host::timer::next_tick;
use parking_lot::Mutex;

/// Interval between two checks whether the disk has responded.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of missed checks after which the disk has failed: in seconds, longer than a slow disk takes.
pub const MAX_MISSED_CHECKS: u32 = 30;

/// Numbers the calls of all files, so that none is taken for one of a file that it has replaced.
static NEXT_CALL: AtomicU64 = AtomicU64::new(0);

/// The calls of a file that may wait for the disk.
#[derive(Debug, Default)]
pub struct Calls {
    under_way: Mutex<BTreeSet<u64>>,
    finished: AtomicU64,
}

impl Calls {
    /// Makes a call.
    pub fn watch<T>(&self, call: impl FnOnce() -> T) -> T {
        let number = NEXT_CALL.fetch_add(1, Ordering::Relaxed);
        self.under_way.lock().insert(number);
        let result = call();
        self.under_way.lock().remove(&number);
        self.count_finished();
        result
    }

    /// Counts a call that has ended.
    pub fn count_finished(&self) {
        self.finished.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of calls that have ended.
    pub fn finished(&self) -> u64 {
        self.finished.load(Ordering::Relaxed)
    }

    /// Returns the number of the oldest call that is under way.
    pub fn oldest(&self) -> Option<u64> {
        self.under_way.lock().first().copied()
    }
}

/// Waits until `oldest` has returned the same call for [`MAX_MISSED_CHECKS`] steps, whatever other calls do.
pub async fn until_hung(oldest: impl Fn() -> Option<u64>, step: Duration) {
    let (mut seen, mut missed) = (None, 0);
    while missed < MAX_MISSED_CHECKS {
        next_tick(step).await;
        let now = oldest();
        missed = if now.is_some() && now == seen { missed + 1 } else { 0 };
        seen = now;
    }
}

/// Waits for `work` for at most [`MAX_MISSED_CHECKS`] steps. Time in which this process was stopped counts as one step.
pub async fn within<T>(work: impl Future<Output = T>, step: Duration) -> Option<T> {
    while_progressing(work, || 0, step).await
}

/// As [`within`], but the steps count from the last change of `progress`.
pub async fn while_progressing<T>(
    work: impl Future<Output = T>,
    progress: impl Fn() -> u64,
    step: Duration,
) -> Option<T> {
    let mut work = pin!(work);
    let (mut seen, mut missed) = (progress(), 0);
    while missed < MAX_MISSED_CHECKS {
        if let Ok(done) = tokio::time::timeout(step, &mut work).await {
            return Some(done);
        }
        let now = progress();
        missed = if now == seen { missed + 1 } else { 0 };
        seen = now;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn disk_watchdog_stops_waiting_after_its_missed_checks() {
        let step = Duration::from_millis(2);
        assert_eq!(within(async { 1 }, step).await, Some(1));
        assert_eq!(within(tokio::time::sleep(step * 5), step).await, Some(()));
        assert_eq!(within(std::future::pending::<()>(), step).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn work_may_last_for_as_long_as_calls_finish() {
        let (calls, step) = (Calls::default(), CHECK_INTERVAL);
        let slow = async {
            for _ in 0..10 {
                tokio::time::sleep(step * (MAX_MISSED_CHECKS - 2)).await;
                calls.watch(|| ());
            }
        };
        assert_eq!(while_progressing(slow, || calls.finished(), step).await, Some(()));
        assert_eq!(while_progressing(std::future::pending::<()>(), || calls.finished(), step).await, None);
    }

    #[test]
    fn one_call_that_does_not_end_is_a_hang_although_others_do() {
        let (calls, step) = (Calls::default(), CHECK_INTERVAL);
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let is_hung = || {
            let hung = until_hung(|| calls.watch(|| calls.oldest()), step);
            runtime.block_on(async { tokio::time::timeout(step * 2 * MAX_MISSED_CHECKS, hung).await }).is_ok()
        };
        assert!(!is_hung());
        assert!(calls.watch(is_hung));
    }
}
