//! Requests that wait, and how a signal ends them.
//!
//! The kernel reports that the thread waiting for a request got a signal, but neither which one nor whether
//! the program handles it. A wait for a lock ends at once. Any other request is aborted only if its program is being
//! killed, which `/proc` shows; a thread that is not visible there gets [`UNKNOWN_CALLER_LEASES`] first. The operation of an
//! aborted request continues, so that no state is left half updated, but it makes no change that it has not made yet.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_engine::Recovery;
use cairn_engine::write_back::Request;
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::callers::proc;
use crate::device::request::Header;

/// Time after an interrupt before a request may be aborted.
pub(crate) const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of leases for which a request waits if its program may or may not be ending. By default, that is as long as the
/// timeout of other clients.
const UNKNOWN_CALLER_LEASES: u32 = 2;
/// Signals that end no program by default.
const HARMLESS_SIGNALS: [i32; 8] = [
    libc::SIGCHLD,
    libc::SIGCONT,
    libc::SIGSTOP,
    libc::SIGTSTP,
    libc::SIGTTIN,
    libc::SIGTTOU,
    libc::SIGURG,
    libc::SIGWINCH,
];

/// What a request is, as far as signals are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Doing it twice has the result of doing it once.
    Repeatable,
    /// A program must not be told to repeat it.
    Unrepeatable,
    /// Repeatable direct I/O. If it is asynchronous, the kernel sends no interrupt, and a killed program waits for it.
    Direct,
    /// The close of a descriptor. The kernel sends no interrupt if the program closes it because it ends.
    Close { owner: u64 },
    /// A wait for a lock, which any signal ends.
    LockWait,
}

/// The state of the client that decides about aborts.
#[derive(Clone, Copy)]
pub(crate) struct Contact {
    /// Time for which the leader has owed an answer.
    pub silence: Duration,
    pub lease: Duration,
    pub recovery: Recovery,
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

#[derive(Clone)]
struct Waiting {
    /// Stays the same if the kernel sends the request again.
    number: u64,
    pid: u32,
    since: Instant,
    kind: RequestKind,
    interrupted: Option<Instant>,
    /// For a request for a lock, which ends itself so that it can undo a grant.
    signal: Option<Arc<Signal>>,
    /// When that request was told to end because its program may be dying.
    told: Option<Instant>,
}

impl Waiting {
    /// Returns the time for which the program may have been ending.
    fn suspected_for(&self) -> Option<Duration> {
        let is_never_interrupted = matches!(self.kind, RequestKind::Direct | RequestKind::Close { .. });
        self.interrupted.or(is_never_interrupted.then_some(self.since)).map(|since| since.elapsed())
    }

    /// Returns whether the request is to be aborted. `grace`: the time for a caller that may be alive.
    fn is_due(&self, state: ThreadState, contact: Contact, grace: Duration) -> bool {
        let is_late = self.suspected_for().is_some_and(|waited| waited >= grace);
        match (state, self.kind) {
            (ThreadState::Living, _) => false,
            (ThreadState::Killed, _) => true,
            // Whoever waits for the program relies on its files being committed.
            (ThreadState::Exiting, RequestKind::Close { .. }) => {
                contact.silence >= INTERRUPT_TIMEOUT || is_late
            }
            (ThreadState::Exiting, _) => self.interrupted.is_some(),
            (ThreadState::Unknown, _) if self.interrupted.is_some() => is_late,
            (ThreadState::Unknown, RequestKind::Close { .. }) => {
                is_late && contact.recovery == Recovery::Hard
            }
            (ThreadState::Unknown, _) => false,
        }
    }

    /// A program takes `EINTR` to mean that nothing was done.
    fn errno(&self) -> i32 {
        if self.kind == RequestKind::Unrepeatable { libc::ETIMEDOUT } else { libc::EINTR }
    }
}

#[derive(Default)]
struct Requests {
    waiting: HashMap<u64, Waiting>,
    /// Requests that were answered with an error while their operation continues.
    abandoned: HashMap<u64, Waiting>,
}

/// The requests of one mount that wait. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Interrupts {
    requests: Arc<Mutex<Requests>>,
    aborted: Arc<Notify>,
}

impl Interrupts {
    /// Records that a request waits, until the returned guard is dropped.
    pub(crate) fn register(
        &self,
        header: Header,
        kind: RequestKind,
        signal: Option<Arc<Signal>>,
    ) -> RequestGuard {
        let (number, pid, since) = (header.number(), header.caller.pid, Instant::now());
        self.insert(
            header.unique,
            Waiting { number, pid, since, kind, interrupted: None, signal, told: None },
        )
    }

    fn insert(&self, unique: u64, waiting: Waiting) -> RequestGuard {
        let since = waiting.since;
        self.requests.lock().waiting.insert(unique, waiting);
        RequestGuard { interrupts: self.clone(), unique, since }
    }

    /// To be called just before the reply. Returns whether the request is unanswered, and prevents its abort.
    pub(crate) fn complete(&self, unique: u64) -> bool {
        let mut requests = self.requests.lock();
        requests.waiting.remove(&unique);
        !requests.abandoned.contains_key(&unique)
    }

    /// Handles a signal to the thread that waits for the request. False: the request is not known, or not yet.
    pub(crate) fn interrupt(&self, unique: u64) -> bool {
        let mut requests = self.requests.lock();
        let Some(waiting) = requests.waiting.get_mut(&unique) else { return false };

        waiting.interrupted.get_or_insert_with(Instant::now);
        if waiting.kind == RequestKind::LockWait {
            waiting.signal.iter().for_each(|signal| signal.raise());
        }
        true
    }

    /// Aborts the requests that keep a program from ending. The caller has to answer each with its error number.
    pub(crate) fn abort_for_ending(&self, contact: Contact) -> Vec<(u64, i32)> {
        let is_suspect = |waiting: &Waiting| waiting.suspected_for() >= Some(INTERRUPT_TIMEOUT);
        let mut suspects: Vec<(u64, Waiting)> = {
            let requests = self.requests.lock();
            let suspects = requests.waiting.iter().filter(|(_, waiting)| is_suspect(waiting));
            suspects.map(|(&unique, waiting)| (unique, waiting.clone())).collect()
        };

        // Without the lock, since this reads files.
        suspects.retain(|(unique, waiting)| {
            waiting.is_due(ThreadState::of(waiting.pid), contact, self.grace(waiting.kind, contact))
                && self.has_been_told(*unique)
                && self.abandon(*unique)
        });
        suspects.into_iter().map(|(unique, waiting)| (unique, waiting.errno())).collect()
    }

    /// A program that ends closes one file after the other, and only the first close gets the full time.
    fn grace(&self, kind: RequestKind, contact: Contact) -> Duration {
        let follows_abort = matches!(kind, RequestKind::Close { .. })
            && self.requests.lock().abandoned.values().any(|earlier| earlier.kind == kind);
        if follows_abort { Duration::ZERO } else { contact.lease * UNKNOWN_CALLER_LEASES }
    }

    /// Tells a request for a lock to end, and returns whether it has had the time for that. True for other requests.
    fn has_been_told(&self, unique: u64) -> bool {
        let mut requests = self.requests.lock();
        let Some(Waiting { signal: Some(signal), told, .. }) = requests.waiting.get_mut(&unique) else {
            return true;
        };

        signal.raise();
        told.get_or_insert_with(Instant::now).elapsed() >= 2 * INTERRUPT_TIMEOUT
    }

    /// Fails if the request with this number is aborted. Its program has ended or got an error, and must not be surprised later.
    pub(crate) fn check_awaited(&self, number: u64) -> Result<()> {
        match self.requests.lock().abandoned.values().any(|request| request.number == number) {
            true => Err(ErrorCode::Interrupted.because("the call was aborted")),
            false => Ok(()),
        }
    }

    /// Cancels `work` if the request of the calling task is aborted: for a change that must not follow later ones.
    pub(crate) async fn unless_aborted<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let number = Request::current();
        let mut work = std::pin::pin!(work);
        loop {
            let aborted = self.aborted.notified();
            number.map_or(Ok(()), |number| self.check_awaited(number))?;
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = aborted => {}
            }
        }
    }

    /// Returns for how long the oldest request has waited. Programs wait for locks on purpose, so these do not count.
    pub(crate) fn longest_wait(&self) -> Duration {
        let requests = self.requests.lock();
        let unwanted = requests.waiting.values().filter(|waiting| waiting.kind != RequestKind::LockWait);
        unwanted.map(|waiting| waiting.since.elapsed()).max().unwrap_or_default()
    }

    /// Ends the waits for locks, without an answer to their programs.
    pub(crate) fn pass_on_lock_waits(&self) {
        self.requests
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
            let requests = self.requests.lock();
            requests
                .waiting
                .iter()
                .filter(|(_, waiting)| is_overdue(waiting))
                .map(|(&unique, _)| unique)
                .collect()
        };
        overdue.into_iter().filter(|&unique| self.abandon(unique)).collect()
    }

    fn abandon(&self, unique: u64) -> bool {
        let mut requests = self.requests.lock();
        let Some(waiting) = requests.waiting.remove(&unique) else { return false };

        requests.abandoned.insert(unique, waiting);
        self.aborted.notify_waiters();
        true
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
        let mut requests = self.interrupts.requests.lock();
        // A wait for a lock may have been begun again by now.
        if requests.waiting.get(&self.unique).is_some_and(|waiting| waiting.since == self.since) {
            requests.waiting.remove(&self.unique);
        }
        requests.abandoned.remove(&self.unique);
    }
}

/// Whether a thread is ending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ThreadState {
    Living,
    /// It has been sent a signal that ends it.
    Killed,
    /// It ends of its own accord.
    Exiting,
    /// It is not visible, as in another PID namespace.
    Unknown,
}

impl ThreadState {
    fn of(pid: u32) -> ThreadState {
        // `/proc/PID/stat` blocks while the program is in `execve`, which may itself wait for this mount.
        proc::read(pid, "status").map_or(ThreadState::Unknown, |status| ThreadState::of_status(&status))
    }

    fn of_status(status: &str) -> ThreadState {
        let mask = |name| {
            let line = status.lines().find_map(|line: &str| line.strip_prefix(name));
            line.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok()).unwrap_or(0)
        };
        let harmless = HARMLESS_SIGNALS.into_iter().fold(0, |mask, signal| mask | 1 << (signal - 1));
        let survived = harmless | mask("SigBlk:") | mask("SigIgn:") | mask("SigCgt:");

        // The kernel makes no SIGKILL of a signal that dumps core, nor of one that follows a handled signal.
        if (mask("SigPnd:") | mask("ShdPnd:")) & !survived != 0 {
            return ThreadState::Killed;
        }

        // A process frees its memory before it closes its files.
        if status.contains("VmSize:") { ThreadState::Living } else { ThreadState::Exiting }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const LEASE: Duration = Duration::from_secs(30);
    const OUTAGE: Contact = Contact { silence: Duration::MAX, lease: LEASE, recovery: Recovery::Hard };
    /// What the kernel reports for a thread of another PID namespace.
    const INVISIBLE: u32 = 0;

    fn waiting(pid: u32, kind: RequestKind) -> Waiting {
        Waiting { number: 4, pid, since: Instant::now(), kind, interrupted: None, signal: None, told: None }
    }

    #[tokio::test(start_paused = true)]
    async fn a_handled_signal_interrupts_no_call_but_a_wait_for_a_lock() {
        for kind in [
            RequestKind::Repeatable,
            RequestKind::Unrepeatable,
            RequestKind::Close { owner: 1 },
            RequestKind::LockWait,
        ] {
            let (interrupts, signal) = (Interrupts::default(), Arc::<Signal>::default());
            let _guard = interrupts
                .insert(4, Waiting { signal: Some(signal.clone()), ..waiting(std::process::id(), kind) });
            assert!(interrupts.interrupt(4) && !interrupts.interrupt(5));

            sleep(100 * LEASE).await;
            assert_eq!(interrupts.abort_for_ending(OUTAGE), []);
            assert_eq!(signal.raised.load(Ordering::Acquire), kind == RequestKind::LockWait);
            assert!(interrupts.complete(4));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_invisible_caller_is_aborted_once_and_only_leases_after_a_signal() {
        for (kind, errno) in
            [(RequestKind::Repeatable, libc::EINTR), (RequestKind::Unrepeatable, libc::ETIMEDOUT)]
        {
            let interrupts = Interrupts::default();
            let guard = interrupts.insert(4, waiting(INVISIBLE, kind));
            sleep(100 * LEASE).await;
            assert_eq!(interrupts.abort_for_ending(OUTAGE), []);

            interrupts.interrupt(4);
            sleep(LEASE).await;
            assert_eq!(interrupts.abort_for_ending(OUTAGE), []);
            sleep(LEASE).await;
            assert_eq!(interrupts.abort_for_ending(OUTAGE), [(4, errno)]);
            assert_eq!(interrupts.abort_for_ending(OUTAGE), []);

            let late_write = Request::scope(Some(4), interrupts.unless_aborted(async { Ok(()) })).await;
            assert_eq!(late_write.unwrap_err().code, ErrorCode::Interrupted);
            assert!(!interrupts.complete(4), "the kernel ignores a later reply");
            drop(guard);
            assert!(interrupts.requests.lock().abandoned.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_close_of_an_invisible_program_gets_the_full_time() {
        let interrupts = Interrupts::default();
        let close =
            |unique, owner| interrupts.insert(unique, waiting(INVISIBLE, RequestKind::Close { owner }));
        let _first = close(4, 1);
        sleep(UNKNOWN_CALLER_LEASES * LEASE).await;
        assert_eq!(interrupts.abort_for_ending(Contact { recovery: Recovery::Soft, ..OUTAGE }), []);
        assert_eq!(interrupts.abort_for_ending(OUTAGE), [(4, libc::EINTR)]);

        let _later = [close(6, 1), close(8, 2)];
        sleep(INTERRUPT_TIMEOUT).await;
        assert_eq!(interrupts.abort_for_ending(OUTAGE), [(6, libc::EINTR)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_for_a_lock_may_end_itself_before_it_is_aborted() {
        let (interrupts, signal) = (Interrupts::default(), Arc::<Signal>::default());
        let _guard = interrupts.insert(
            4,
            Waiting { signal: Some(signal.clone()), ..waiting(INVISIBLE, RequestKind::Repeatable) },
        );
        interrupts.interrupt(4);
        sleep(UNKNOWN_CALLER_LEASES * LEASE).await;
        assert_eq!(interrupts.abort_for_ending(OUTAGE), []);
        signal.raised().await;

        sleep(2 * INTERRUPT_TIMEOUT).await;
        assert_eq!(interrupts.abort_for_ending(OUTAGE), [(4, libc::EINTR)]);
    }

    #[test]
    fn a_thread_is_killed_by_any_signal_that_it_does_not_survive() {
        let state = |signal: i32, treatment: &str| {
            let mask = format!("{:016x}", 1u64 << (signal - 1));
            ThreadState::of_status(&format!("VmSize:\t1 kB\nShdPnd:\t{mask}\n{treatment}:\t{mask}\n"))
        };
        for signal in [libc::SIGKILL, libc::SIGTERM, libc::SIGQUIT] {
            assert_eq!(state(signal, "SigPnd"), ThreadState::Killed);
        }
        for treatment in ["SigBlk", "SigIgn", "SigCgt"] {
            assert_eq!(state(libc::SIGHUP, treatment), ThreadState::Living);
        }
        assert_eq!(state(libc::SIGTSTP, "SigPnd"), ThreadState::Living);

        assert_eq!(ThreadState::of(std::process::id()), ThreadState::Living);
        assert_eq!([ThreadState::of(INVISIBLE), ThreadState::of(u32::MAX)], [ThreadState::Unknown; 2]);
        let mut ended = std::process::Command::new("true").spawn().unwrap();
        while ThreadState::of(ended.id()) != ThreadState::Exiting {
            std::thread::sleep(Duration::from_millis(1));
        }
        ended.wait().unwrap();
    }
}
