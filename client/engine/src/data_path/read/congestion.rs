//! Limits the bytes of all reads in flight to what the link delivers in about a second.
//!
//! Too many connections on a slow link lose so many packets that some fall silent. The signal is a read's *transfer time*,
//! from its first byte to its last, which a slow disk or a dead datanode does not lengthen.

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Two whole frames: one arrives while the other is requested.
const MIN_BYTES: usize = 2 << 20;
/// Passes a link of 2 Mbit/s well within a datanode's time limit for a frame.
const INITIAL_BYTES: usize = 4 << 20;
const MAX_BYTES: usize = 64 << 20;
/// Least and greatest number of bytes for which a read counts. A small one takes a connection, too.
const WEIGHT_BOUNDS: (u64, u64) = (64 << 10, 1 << 20);

/// Admits reads in order.
pub(super) struct CongestionWindow {
    free: Semaphore,
    size: Mutex<Size>,
}

struct Size {
    bytes: usize,
    /// Permits beyond `bytes`, which are forgotten when reads return them.
    excess: usize,
}

/// A read's part of the window, until it is dropped.
pub(super) struct Admission<'a> {
    size: &'a Mutex<Size>,
    permit: SemaphorePermit<'a>,
}

impl Default for CongestionWindow {
    fn default() -> CongestionWindow {
        CongestionWindow {
            free: Semaphore::new(INITIAL_BYTES),
            size: Mutex::new(Size { bytes: INITIAL_BYTES, excess: 0 }),
        }
    }
}

impl CongestionWindow {
    /// Waits until a read of `length` bytes fits.
    pub(super) async fn admit(&self, length: u64) -> Admission<'_> {
        let permit = self.free.acquire_many(weight(length)).await.expect("the semaphore is never closed");
        Admission { size: &self.size, permit }
    }

    /// Records a prompt transfer. The window doubles with each round of these.
    pub(super) fn grow(&self, length: u64) {
        let mut size = self.size.lock();
        let added = (length as usize).min(MAX_BYTES - size.bytes);
        size.bytes += added;
        self.free.add_permits(added);
    }

    /// Records a slow transfer, whose place no other read gets.
    pub(super) fn shrink(&self, length: u64) {
        let mut size = self.size.lock();
        let removed = (weight(length) as usize).min(size.bytes - MIN_BYTES);
        size.bytes -= removed;
        size.excess += removed;
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        let mut size = self.size.lock();
        let forgotten = size.excess.min(self.permit.num_permits());
        size.excess -= forgotten;
        self.permit.split(forgotten).expect("no more than it has").forget();
    }
}

fn weight(length: u64) -> u32 {
    length.clamp(WEIGHT_BOUNDS.0, WEIGHT_BOUNDS.1) as u32
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_window_doubles_on_a_fast_link_and_shrinks_to_two_reads_on_a_slow_one() {
        const FRAME: u64 = 1 << 20;
        let window = CongestionWindow::default();
        let round = |record: fn(&CongestionWindow, u64)| {
            let reads = Vec::from_iter(std::iter::from_fn(|| window.admit(FRAME).now_or_never()));
            reads.iter().for_each(|_| record(&window, FRAME));
            reads.len()
        };
        assert_eq!([(); 6].map(|()| round(CongestionWindow::grow)), [4, 8, 16, 32, 64, 64]);
        assert_eq!([(); 3].map(|()| round(CongestionWindow::shrink)), [64, 2, 2]);
        assert_eq!([(); 2].map(|()| round(CongestionWindow::grow)), [2, 4]);
    }
}
