//! What follows from a *miss*: a read of the store that neither the engine's cache nor the kernel's can serve.
//!
//! The engine passes no context to its file, so the reader's is kept by its thread.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use tokio::sync::Notify;

/// Number of log entries for which a store stays cold after a miss.
const COLD_ENTRIES: u32 = 64;

thread_local! {
    /// Gets the misses of the running work.
    static DEMAND: RefCell<Option<Arc<Demand>>> = const { RefCell::new(None) };
    /// Number of bytes that this thread has read into the engine's cache.
    static LOADED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// What the changes of a store need from its disk: whether their reads miss, and how far the log is applied.
#[derive(Debug, Default)]
pub struct Demand {
    /// Number of entries until the store counts as warm again.
    cold_entries: AtomicU32,
    applying: AtomicU64,
    changed: Notify,
}

impl Demand {
    /// Whether a recent change has missed. Queries and scans do not count: they say nothing of the pages that change.
    pub fn is_cold(&self) -> bool {
        self.cold_entries.load(Ordering::SeqCst) > 0
    }

    /// Returns the index of the log entry that is being applied, or was applied last.
    pub fn applying(&self) -> u64 {
        self.applying.load(Ordering::SeqCst)
    }

    /// Records that the log entry with this index is applied next.
    pub fn reach(&self, index: u64) {
        self.applying.store(index, Ordering::SeqCst);
        // Only this function lowers the count, and one entry is applied at a time.
        if self.is_cold() {
            self.cold_entries.fetch_sub(1, Ordering::SeqCst);
            self.changed.notify_waiters();
        }
    }

    /// Waits until `condition` holds. It is checked when the store turns cold, and at each entry until it is warm.
    pub async fn until(&self, condition: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition() {
                return;
            }
            changed.await;
        }
    }

    /// Runs `work`, whose misses make the store cold.
    pub fn observe<T>(self: &Arc<Demand>, work: impl FnOnce() -> T) -> T {
        struct Restore(Option<Arc<Demand>>);
        impl Drop for Restore {
            fn drop(&mut self) {
                DEMAND.set(self.0.take());
            }
        }

        let _outer = Restore(DEMAND.replace(Some(Arc::clone(self))));
        work()
    }

    fn record_miss(&self) {
        if self.cold_entries.swap(COLD_ENTRIES, Ordering::SeqCst) == 0 {
            self.changed.notify_waiters();
        }
    }
}

/// Records a miss of the running work.
pub(super) fn record_miss() {
    DEMAND.with_borrow(|demand| demand.iter().for_each(|demand| demand.record_miss()));
}

/// Records that this thread has read so many bytes into the engine's cache.
pub(super) fn record_loaded(bytes: usize) {
    LOADED_BYTES.set(LOADED_BYTES.get().wrapping_add(bytes));
}

/// Returns the number of bytes that this thread has read into the engine's cache since the last call.
pub fn take_loaded_bytes() -> usize {
    LOADED_BYTES.take()
}
