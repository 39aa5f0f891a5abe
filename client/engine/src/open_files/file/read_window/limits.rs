//! The limits of reading ahead: of memory and reads for the whole client, and of reads for each datanode of a stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Maximum number of concurrent reads of all windows: half of what the reader admits, so that others need not wait for them.
const MAX_READS: usize = 32;
/// Least, first and greatest number of concurrent reads of one window from one datanode. Each takes a connection.
const DEPTHS: (usize, usize, usize) = (2, 4, 16);
/// Duration of a read from which on fewer run at once: those that share a slow link would time out together.
const SLOW_READ: Duration = Duration::from_millis(300);

/// What all windows of a client share.
pub(crate) struct WindowBudget {
    bytes: Arc<AtomicU64>,
    streams: Arc<AtomicU64>,
    reads: Semaphore,
}

/// A part of a count, until it is dropped.
pub(super) struct Share(Arc<AtomicU64>, u64);

impl Default for WindowBudget {
    fn default() -> WindowBudget {
        WindowBudget { bytes: Arc::default(), streams: Arc::default(), reads: Semaphore::new(MAX_READS) }
    }
}

impl WindowBudget {
    /// Counts a stream.
    pub(super) fn join(&self) -> Share {
        self.streams.fetch_add(1, Ordering::Relaxed);
        Share(Arc::clone(&self.streams), 1)
    }

    /// Reserves memory for a stream that has `held` bytes, within `limit` and within its equal part of that. Streams that
    /// have paused count, too, so the part has a lower bound.
    pub(super) fn reserve(&self, bytes: u64, held: u64, limit: u64) -> Option<Share> {
        if held + bytes > limit / self.streams.load(Ordering::Relaxed).clamp(1, MAX_READS as u64) {
            return None;
        }
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let share = Share(Arc::clone(&self.bytes), bytes);
        (before + bytes <= limit).then_some(share)
    }

    /// Returns the number of reserved bytes.
    #[cfg(test)]
    pub(crate) fn reserved(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// Admits the reads of one window from one datanode, in order.
pub(super) struct Gate {
    places: Semaphore,
    depth: Mutex<usize>,
    most: usize,
}

impl Gate {
    /// Creates a gate for a datanode to which `in_transit` reads are under way without keeping it busy.
    pub(super) fn new(in_transit: usize) -> Gate {
        let (_, first, most) = DEPTHS;
        Gate { places: Semaphore::new(first), depth: Mutex::new(first), most: most.min(first + in_transit) }
    }

    /// Runs a read when it is its turn. A fast one makes room for one more, a slow one for one less.
    pub(super) async fn pass<T>(&self, budget: &WindowBudget, read: impl Future<Output = T>) -> T {
        let place = self.places.acquire().await;
        let _among_all = budget.reads.acquire().await;
        let begun = Instant::now();
        let result = read.await;
        let (is_slow, mut depth) = (begun.elapsed() >= SLOW_READ, self.depth.lock());
        if !is_slow && *depth < self.most {
            *depth += 1;
            self.places.add_permits(1);
        } else if is_slow
            && *depth > DEPTHS.0
            && let Ok(place) = place
        {
            *depth -= 1;
            place.forget();
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_get_equal_parts_of_the_memory_and_never_more_than_all() {
        let budget = WindowBudget::default();
        let _first = budget.join();
        let held = budget.reserve(80, 0, 100).unwrap();
        let _second = budget.join();
        assert!(budget.reserve(1, 80, 100).is_none(), "the first stream is above its half");
        assert!(budget.reserve(30, 0, 100).is_none());
        drop(held);
        assert!(budget.reserve(50, 0, 100).is_some());
        assert_eq!(budget.reserved(), 0);
    }

    /// Returns the greatest number of concurrent reads in the second half of 100 that take so long.
    async fn concurrent(gate: &Gate, took: Duration) -> u64 {
        let (budget, running) = (WindowBudget::default(), AtomicU64::new(0));
        let read = || async {
            let at_once = running.fetch_add(1, Ordering::Relaxed) + 1;
            tokio::time::sleep(took).await;
            running.fetch_sub(1, Ordering::Relaxed);
            at_once
        };
        let at_once = futures::future::join_all((0..100).map(|_| gate.pass(&budget, read()))).await;
        at_once[50..].iter().copied().max().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_far_datanode_gets_more_reads_at_once_and_a_slow_one_fewer() {
        let fast = Duration::from_millis(10);
        assert_eq!(concurrent(&Gate::new(0), fast).await, 4);
        let far = Gate::new(100);
        assert_eq!(concurrent(&far, fast).await, 16);
        assert_eq!(concurrent(&far, SLOW_READ).await, 2);
        assert_eq!(concurrent(&far, fast).await, 16);
    }
}
