//! Waiting for a lock: until it is released, until a signal, and no longer than the kernel allows a mount.

use std::time::Duration;

use cairn_proto::error::RetryAction;
use cairn_proto::fs::LockConflict;
use cairn_proto::{Error, ErrorCode, Result};
use tokio::time::{Instant, sleep, timeout_at};

use crate::callers::interrupts::Signal;
use crate::locks::table::Waiter;

/// Delay between two queries for a lock of another owner: it grows from the first value to the last.
const MIN_QUERY_DELAY: Duration = Duration::from_millis(5);
pub(super) const MAX_QUERY_DELAY: Duration = Duration::from_millis(200);

/// Whether a request may have been executed although it failed.
pub(super) fn is_in_doubt(error: &Error) -> bool {
    error.code.reaction() == RetryAction::Retry
}

/// Waits for `work` until the deadline, if there is one.
pub(super) async fn with_deadline<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    match deadline {
        None => work.await,
        Some(deadline) => timeout_at(deadline, work).await.unwrap_or(Err(ErrorCode::Timeout.into())),
    }
}

/// Waits for `work`, and interrupts it as a signal does if the kernel would soon end the mount for it.
///
/// The program then gets another error than for a signal: the kernel turns an interrupt without a signal into
/// an error that is not meant for programs (`ERESTARTSYS`).
pub(super) async fn interrupt_at<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T>>,
    signal: &Signal,
) -> Result<T> {
    let Some(deadline) = deadline else { return work.await };
    tokio::pin!(work);
    if let Ok(done) = timeout_at(deadline, &mut work).await {
        return done;
    }
    signal.raise();
    work.await.map_err(|error| match error.code {
        ErrorCode::Interrupted => {
            tracing::warn!(
                "wait for a lock aborted: the kernel would end the mount for a longer one; raise \
                 fs.fuse.max_request_timeout"
            );
            ErrorCode::TooManyLocks.because("the kernel's FUSE request timeout was reached")
        }
        _ => error,
    })
}

/// Waits until no conflicting lock is reported. Only sends queries, so waiting writes nothing to the log.
pub(super) async fn until_free<F: Future<Output = Result<Option<LockConflict>>>>(
    waiter: &Waiter<'_>,
    conflict: LockConflict,
    session: impl Fn() -> Option<u64>,
    query: impl Fn() -> F,
    signal: &Signal,
) -> Result<()> {
    let mut known_conflict = Some(conflict);
    let mut wait = MIN_QUERY_DELAY;
    loop {
        if let Some(conflict) = &known_conflict
            && waiter.is_deadlocked(conflict, session())
        {
            return Err(ErrorCode::Deadlock.because(format!("inode {}", waiter.owner().inode)));
        }
        tokio::select! {
            biased;
            () = signal.raised() => return Err(ErrorCode::Interrupted.into()),
            () = waiter.woken() => wait = MIN_QUERY_DELAY,
            // With jitter, so that the waiting requests are spread and each has its chance.
            () = sleep(wait.mul_f64(0.5 + 0.5 * jitter())) => wait = (wait * 2).min(MAX_QUERY_DELAY),
        }
        waiter.begin_query();
        let answer = tokio::select! {
            biased;
            () = signal.raised() => return Err(ErrorCode::Interrupted.into()),
            answer = query() => answer,
        };
        known_conflict = match answer {
            Ok(None) => return Ok(()),
            Ok(conflict) => conflict,
            // The last known conflict may be over: the waiter only records releases since this query began.
            Err(error) if is_in_doubt(&error) => None,
            Err(error) => return Err(error),
        };
    }
}

pub(super) async fn sleep_or_signal(length: Duration, signal: &Signal) -> Result<()> {
    tokio::select! {
        biased;
        () = signal.raised() => Err(ErrorCode::Interrupted.into()),
        () = sleep(length) => Ok(()),
    }
}

/// Returns a number between 0 and 1 that differs from call to call.
fn jitter() -> f64 {
    let nanos = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |now| now.subsec_nanos());
    f64::from(nanos % 1_000) / 1_000.0
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use cairn_proto::fs::{LockKind, LockMode, LockRange};

    use super::*;
    use crate::ledger::Ledger;
    use crate::locks::table::{LockOwner, Locks};

    fn owner(owner: u64) -> LockOwner {
        LockOwner { inode: 5, kind: LockKind::Fcntl, id: owner }
    }

    fn byte(at: u64, mode: LockMode) -> LockRange {
        LockRange { start: at, end: at, mode: mode.into(), pid: 1 }
    }

    #[tokio::test]
    async fn a_query_without_an_answer_makes_no_deadlock_of_an_earlier_conflict() {
        let locks = Locks::new(Ledger::for_tests());
        let held_by = |owner| LockConflict { range: None, session: 9, owner, attr: None };
        locks.update(owner(1), 7, 9, byte(0, LockMode::Exclusive));
        let two = locks.enqueue(owner(2), byte(0, LockMode::Exclusive));
        let one = locks.enqueue(owner(1), byte(1, LockMode::Exclusive));
        let queries = Cell::new(0);
        let query = || async {
            queries.set(queries.get() + 1);
            if queries.get() == 1 { Err(ErrorCode::Unavailable.into()) } else { Ok(None) }
        };
        let signal = Signal::default();
        let waits = until_free(&two, held_by(1), || Some(9), query, &signal);
        // Meanwhile the first owner releases the lock that the second waits for, and waits for a
        // lock of the second.
        let turns = async {
            locks.update(owner(1), 7, 9, byte(0, LockMode::Unlocked));
            assert!(!one.is_deadlocked(&held_by(2), Some(9)));
        };
        let (waited, ()) = tokio::join!(biased; waits, turns);
        waited.unwrap();
        assert_eq!(queries.get(), 2);
    }

    #[tokio::test]
    async fn a_wait_ends_before_the_kernel_ends_the_mount() {
        let signal = Signal::default();
        let soon = || Some(Instant::now() + Duration::from_millis(10));
        let waits = async {
            signal.raised().await;
            Err::<(), _>(ErrorCode::Interrupted.into())
        };
        let ended = interrupt_at(soon(), waits, &signal).await;
        assert_eq!(ended.unwrap_err().code, ErrorCode::TooManyLocks, "there was no signal");
        let granted = async {
            sleep(Duration::from_millis(30)).await;
            Ok(())
        };
        assert_eq!(interrupt_at(soon(), granted, &signal).await, Ok(()), "in the last moment");
        let never = std::future::pending::<Result<()>>();
        assert_eq!(with_deadline(soon(), never).await.unwrap_err().code, ErrorCode::Timeout);
    }
}
