//! The work under way, which a process has to finish or pass on before it ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::sleep;

/// Interval between two looks at the requests that have begun.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// How far a process is that ends without a successor.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Serving,
    /// Requests fail, except the write-back of pages.
    TakingPages,
    /// That write-back is over, too.
    Ended,
}

/// The work that has to end before the process may.
#[derive(Default)]
pub(crate) struct Activity {
    /// Number of requests that have begun and are not answered: those that do not wait for a lock, and those that do.
    requests: [AtomicUsize; 2],
    pub phase: Mutex<Phase>,
    /// The process may be killed without a successor, so replies wait until delegated changes are applied.
    pub writes_through: AtomicBool,
    /// A request has come that no predecessor had read.
    pub has_new_requests: AtomicBool,
    /// The requests for locks that the successor is to answer. `None`: the process is not leaving.
    pub passed_on: Mutex<Option<Vec<Bytes>>>,
    /// Held for reading during a notification in which the kernel may wait for requests.
    pub notifying: Arc<RwLock<()>>,
    /// Held for reading while the mount syncs a file of its own, which needs requests to be read.
    pub syncing: RwLock<()>,
}

impl Activity {
    /// Returns the count of the unanswered requests of one kind.
    pub(crate) fn requests(&self, waits_for_lock: bool) -> &AtomicUsize {
        &self.requests[usize::from(waits_for_lock)]
    }

    /// Keeps a request for the successor. False: the process stays after all.
    pub(crate) fn pass_on(&self, message: &Bytes) -> bool {
        self.passed_on.lock().as_mut().map(|passed| passed.push(message.clone())).is_some()
    }

    /// Has further requests refused, and waits for those that may change something.
    pub(crate) async fn end(&self) {
        if !self.has_ended() {
            *self.phase.lock() = Phase::TakingPages;
        }
        self.until_answered(false).await;
    }

    pub(crate) fn has_ended(&self) -> bool {
        *self.phase.lock() != Phase::Serving
    }

    pub(crate) async fn until_answered(&self, waits_for_lock: bool) {
        while self.requests(waits_for_lock).load(Ordering::SeqCst) > 0 {
            sleep(CHECK_INTERVAL).await;
        }
    }
}
