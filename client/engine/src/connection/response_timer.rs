//! Time for which the leader has owed an answer.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Counts pending calls, and remembers when the last answer came.
#[derive(Debug)]
pub(crate) struct ResponseTimer {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    pending: usize,
    /// Time of the last answer, or of the first pending call if that is later.
    since: Instant,
}

/// A pending call.
pub(crate) struct PendingResponse<'a>(&'a ResponseTimer);

impl ResponseTimer {
    /// Starts without pending calls.
    pub(crate) fn new() -> ResponseTimer {
        ResponseTimer { state: Mutex::new(State { pending: 0, since: Instant::now() }) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Adds a pending call, until the returned value is dropped.
    pub(crate) fn start_call(&self) -> PendingResponse<'_> {
        let mut state = self.lock();
        if state.pending == 0 {
            state.since = Instant::now();
        }
        state.pending += 1;
        PendingResponse(self)
    }

    /// Records an answer of the leader, to any call.
    pub(crate) fn record_answer(&self) {
        self.lock().since = Instant::now();
    }

    /// Returns the time for which calls have waited without any answer; zero while none is pending.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        let state = self.lock();
        match state.pending {
            0 => Duration::ZERO,
            _ => now.saturating_duration_since(state.since),
        }
    }
}

impl Drop for PendingResponse<'_> {
    fn drop(&mut self) {
        self.0.lock().pending -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_lasts_from_the_first_call_to_an_answer() {
        let response_timer = ResponseTimer::new();
        let later = Instant::now() + Duration::from_secs(5);
        assert_eq!(response_timer.silence(later), Duration::ZERO, "no request is outstanding");
        let first = response_timer.start_call();
        let second = response_timer.start_call();
        assert!(response_timer.silence(later) > Duration::from_secs(4));
        drop(first);
        assert!(response_timer.silence(later) > Duration::from_secs(4), "the other still waits");
        response_timer.state.lock().since = later;
        assert_eq!(response_timer.silence(later), Duration::ZERO);
        drop(second);
        assert_eq!(response_timer.silence(later + Duration::from_secs(9)), Duration::ZERO);
    }
}
