//! Requests that wait, and how a signal ends them.
//!
//! The kernel reports that the thread waiting for a request got a signal, but neither which one nor whether
//! the program handles it. A request for a lock is answered at once. Any other request continues, because a
//! timer's signal must not disturb an ordinary operation. After a grace period, it is answered with EINTR in
//! two cases: the thread is dying; or the request has no side effects, the cluster does not respond at all,
//! and the signal asks the program to end. A program that continues takes EINTR to mean that nothing was
//! done, and repeats the operation. The operation of a dying program continues, so nothing is left half done.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Time after an interrupt, and without any reply from the cluster, before a request may be aborted.
pub(crate) const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between two checks whether a request may be aborted.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The same for a file that is being closed.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Side effects of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// None: the caller may repeat the operation as often as necessary.
    None,
    /// Some, perhaps after the caller has stopped waiting.
    Some,
}

/// A signal to the thread that waits for a request.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    raised: AtomicBool,
    /// It is no signal of the program: the wait is to go on in the successor.
    is_passing: AtomicBool,
    changed: Notify,
}

impl Signal {
    /// Whether the wait was ended only so that it can be begun again.
    pub(crate) fn is_passing(&self) -> bool {
        self.is_passing.load(Ordering::Acquire)
    }

    pub(crate) fn raise(&self) {
        self.is_passing.store(false, Ordering::Release);
        self.wake();
    }

    fn pass_on(&self) {
        if !self.raised.load(Ordering::Acquire) {
            self.is_passing.store(true, Ordering::Release);
            self.wake();
        }
    }

    fn wake(&self) {
        self.raised.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Waits until the signal is raised.
    pub(crate) async fn raised(&self) {
        loop {
            let notified = self.changed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.raised.load(Ordering::Acquire) {
                return;
            }
            notified.await;
        }
    }
}

struct Waiting {
    pid: u32,
    since: Instant,
    effect: Effect,
    interrupted: bool,
    /// For a request that handles interrupts itself.
    signal: Option<Arc<Signal>>,
}

#[derive(Default)]
struct Requests {
    waiting: HashMap<u64, Waiting>,
    /// Requests that were answered with an error while their operation continues.
    abandoned: HashSet<u64>,
}

/// The kind of request that an interrupt is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InterruptTarget {
    /// A request that is not known, or not yet.
    Unknown,
    /// A request that handles interrupts itself, or has been interrupted before.
    Handled,
    /// A request that is to be aborted if it does not end by itself.
    Watch,
}

/// The requests of one mount that wait. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Interrupts(Arc<Mutex<Requests>>);

impl Interrupts {
    /// Records that the request `unique` of the thread `pid` waits, until the returned guard is dropped.
    pub(crate) fn register(
        &self,
        unique: u64,
        pid: u32,
        effect: Effect,
        signal: Option<Arc<Signal>>,
    ) -> RequestGuard {
        let since = Instant::now();
        self.0.lock().waiting.insert(unique, Waiting { pid, since, effect, interrupted: false, signal });
        RequestGuard { interrupts: self.clone(), unique, since }
    }

    /// To be called just before the reply. Returns whether the request is unanswered, and prevents its abort.
    pub(crate) fn complete(&self, unique: u64) -> bool {
        let mut requests = self.0.lock();
        requests.waiting.remove(&unique);
        !requests.abandoned.contains(&unique)
    }

    /// Handles a signal to the thread that waits for the request.
    pub(crate) fn interrupt(&self, unique: u64) -> InterruptTarget {
        let mut requests = self.0.lock();
        match requests.waiting.get_mut(&unique) {
            None => InterruptTarget::Unknown,
            Some(Waiting { signal: Some(signal), .. }) => {
                signal.raise();
                InterruptTarget::Handled
            }
            Some(waiting) => match std::mem::replace(&mut waiting.interrupted, true) {
                true => InterruptTarget::Handled,
                false => InterruptTarget::Watch,
            },
        }
    }

    /// Waits until the request has ended, or may be aborted: then returns true, and the caller answers EINTR.
    pub(crate) async fn wait_for_abort(&self, unique: u64, silence: impl Fn() -> Duration) -> bool {
        let since = Instant::now();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some((pid, effect)) = self.waiter(unique) else { return false };
            if since.elapsed() < INTERRUPT_TIMEOUT {
                continue;
            }
            let may_be_repeated = effect == Effect::None && silence() >= INTERRUPT_TIMEOUT;
            if is_dying(pid) || (may_be_repeated && is_to_end(pid)) {
                return self.abandon(unique);
            }
        }
    }

    /// As [`Interrupts::wait_for_abort`], for a thread that may be closing its files because it was killed: no
    /// signal interrupts that.
    pub(crate) async fn wait_for_abort_of_close(&self, unique: u64, silence: impl Fn() -> Duration) -> bool {
        tokio::time::sleep(INTERRUPT_TIMEOUT).await;
        loop {
            let Some((pid, _)) = self.waiter(unique) else { return false };
            if silence() >= INTERRUPT_TIMEOUT && is_dying(pid) {
                return self.abandon(unique);
            }
            tokio::time::sleep(CLOSE_CHECK_INTERVAL).await;
        }
    }

    /// Ends the waits for locks, without an answer to their programs.
    pub(crate) fn pass_on_lock_waits(&self) {
        self.0
            .lock()
            .waiting
            .values()
            .filter_map(|waiting| waiting.signal.as_ref())
            .for_each(|signal| signal.pass_on());
    }

    /// Aborts the requests that have waited for `longest`, except for locks. The caller has to answer them.
    pub(crate) fn abort_overdue(&self, longest: Duration) -> Vec<u64> {
        let is_overdue = |waiting: &Waiting| waiting.signal.is_none() && waiting.since.elapsed() >= longest;
        let overdue: Vec<u64> = {
            let requests = self.0.lock();
            requests
                .waiting
                .iter()
                .filter(|(_, waiting)| is_overdue(waiting))
                .map(|(&unique, _)| unique)
                .collect()
        };
        overdue.into_iter().filter(|&unique| self.abandon(unique)).collect()
    }

    fn waiter(&self, unique: u64) -> Option<(u32, Effect)> {
        self.0.lock().waiting.get(&unique).map(|waiting| (waiting.pid, waiting.effect))
    }

    fn abandon(&self, unique: u64) -> bool {
        let mut requests = self.0.lock();
        let waited = requests.waiting.remove(&unique).is_some();
        if waited {
            requests.abandoned.insert(unique);
        }
        waited
    }
}

/// A request that waits.
pub(crate) struct RequestGuard {
    interrupts: Interrupts,
    unique: u64,
    since: Instant,
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut requests = self.interrupts.0.lock();
        // A wait for a lock may have been begun again by now.
        if requests.waiting.get(&self.unique).is_some_and(|waiting| waiting.since == self.since) {
            requests.waiting.remove(&self.unique);
        }
        requests.abandoned.remove(&self.unique);
    }
}

/// Whether a thread has been sent a signal that ends it, or is ending. Unknown threads, as those of another
/// container, count as living.
fn is_dying(pid: u32) -> bool {
    if pid == 0 {
        return false;
    }
    // `/proc/PID/stat` blocks while the program is in `execve`, which may itself wait for this mount.
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    kill_is_pending(&status) || is_exiting(&status)
}

/// Whether a living thread has a pending signal that asks a program to end, unlike those that arrive all the
/// time. The program handles it itself, but only after the system call. True for unknown threads.
fn is_to_end(pid: u32) -> bool {
    const TERMINATION_SIGNALS: [i32; 4] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM];
    let Ok(status) = fs::read_to_string(format!("/proc/{pid}/status")) else { return true };
    TERMINATION_SIGNALS.into_iter().any(|signal| is_pending(&status, signal))
}

/// The kernel turns every signal that ends a program into SIGKILL for each of its threads.
fn kill_is_pending(status: &str) -> bool {
    is_pending(status, libc::SIGKILL)
}

/// Whether a signal is pending for a thread, or for its process, and the thread does not block it.
fn is_pending(status: &str, signal: i32) -> bool {
    let mask = |name| {
        let line = status.lines().find_map(|line: &str| line.strip_prefix(name));
        line.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok()).unwrap_or(0)
    };
    (mask("SigPnd:") | mask("ShdPnd:")) & !mask("SigBlk:") & (1 << (signal - 1)) != 0
}

/// Whether a thread is exiting: a process frees its memory before it closes its files.
fn is_exiting(status: &str) -> bool {
    status.contains("State:") && !status.contains("VmSize:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_ordinary_request_is_left_alone_while_the_cluster_answers() {
        let interrupts = Interrupts::default();
        let _guard = interrupts.register(4, 0, Effect::None, None);
        assert_eq!(interrupts.interrupt(5), InterruptTarget::Unknown);
        assert_eq!(interrupts.interrupt(4), InterruptTarget::Watch);
        assert_eq!(interrupts.interrupt(4), InterruptTarget::Handled, "watched already");
        let abort = interrupts.wait_for_abort(4, || Duration::ZERO);
        assert!(tokio::time::timeout(INTERRUPT_TIMEOUT + 3 * CHECK_INTERVAL, abort).await.is_err());
        assert!(interrupts.complete(4));
        assert!(!interrupts.wait_for_abort(4, || INTERRUPT_TIMEOUT).await, "it is over");
    }

    #[tokio::test]
    async fn an_unanswered_request_is_aborted_once() {
        let interrupts = Interrupts::default();
        let guard = interrupts.register(4, 0, Effect::None, None);
        assert!(interrupts.wait_for_abort(4, || INTERRUPT_TIMEOUT).await);
        assert!(!interrupts.complete(4), "the kernel ignores a later reply");
        assert!(!interrupts.wait_for_abort(4, || INTERRUPT_TIMEOUT).await);
        drop(guard);
        assert!(interrupts.0.lock().abandoned.is_empty());
    }

    #[tokio::test]
    async fn a_living_thread_waits_for_a_request_with_side_effects() {
        let interrupts = Interrupts::default();
        let _guard = interrupts.register(4, 0, Effect::Some, None);
        let abort = interrupts.wait_for_abort(4, || 9 * INTERRUPT_TIMEOUT);
        assert!(tokio::time::timeout(INTERRUPT_TIMEOUT + 3 * CHECK_INTERVAL, abort).await.is_err());
        assert!(interrupts.complete(4));
    }

    #[tokio::test]
    async fn a_signal_is_received_before_and_after_the_wait() {
        let interrupts = Interrupts::default();
        let signal = Arc::new(Signal::default());
        let _guard = interrupts.register(4, 0, Effect::Some, Some(signal.clone()));
        let waiting = tokio::spawn({
            let signal = signal.clone();
            async move { signal.raised().await }
        });
        assert_eq!(interrupts.interrupt(4), InterruptTarget::Handled);
        waiting.await.unwrap();
        signal.raised().await;
    }

    #[test]
    fn a_dying_thread_is_distinguished_from_a_living_one() {
        assert!(!is_dying(std::process::id()));
        assert!(!is_dying(0) && !is_dying(u32::MAX));
        assert!(kill_is_pending("Name:\tx\nSigPnd:\t0000000000000100\nShdPnd:\t0000000000000000\n"));
        assert!(kill_is_pending("SigPnd:\t0000000000000000\nShdPnd:\t0000000000000102\n"));
        assert!(!kill_is_pending("SigPnd:\t0000000000000002\nShdPnd:\t0000000000000000\n"));
        let interrupted = "SigPnd:\t0000000000000000\nShdPnd:\t0000000000002002\nSigBlk:\t";
        assert!(is_pending(&format!("{interrupted}0000000000000000\n"), libc::SIGINT));
        assert!(!is_pending(&format!("{interrupted}0000000000000002\n"), libc::SIGINT), "blocked");
        assert!(!is_pending(interrupted, libc::SIGTERM) && !is_to_end(std::process::id()));
        assert!(!is_exiting(""));
        let mut ended = std::process::Command::new("true").spawn().unwrap();
        while !is_dying(ended.id()) {
            std::thread::sleep(Duration::from_millis(1));
        }
        ended.wait().unwrap();
    }
}
