//! The latest error of some kind, for as long as it can explain a wait.

use std::time::Duration;

use cairn_proto::Error;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Longer than the time between two failed attempts of a call that waits.
const MAX_AGE: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(crate) struct RecentError(Mutex<Option<(Instant, Error)>>);

impl RecentError {
    pub(crate) fn record(&self, error: Error) {
        *self.0.lock() = Some((Instant::now(), error));
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Returns the latest error, however old it is.
    pub(crate) fn latest(&self) -> Option<Error> {
        self.0.lock().as_ref().map(|(_, error)| error.clone())
    }

    /// Returns the latest error, unless attempts have stopped failing since.
    pub(crate) fn current(&self) -> Option<Error> {
        self.0.lock().as_ref().filter(|(at, _)| at.elapsed() < MAX_AGE).map(|(_, error)| error.clone())
    }
}
