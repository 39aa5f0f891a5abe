//! The time of day on a machine: the run's time with a skew.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use cairn_host::clock::Clock;

use crate::machine::now;

/// Start time of every run, in nanoseconds since 1970.
const EPOCH: i64 = 1_750_000_000_000_000_000;

/// A clock with an adjustable skew. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct SimulatedClock(Arc<AtomicI64>);

impl SimulatedClock {
    /// Sets the skew to `by_ns` nanoseconds.
    pub fn set_skew(&self, skew_ns: i64) {
        self.0.store(skew_ns, Ordering::Relaxed);
    }
}

impl Clock for SimulatedClock {
    fn now_ns(&self) -> i64 {
        EPOCH + now() as i64 + self.0.load(Ordering::Relaxed)
    }
}
