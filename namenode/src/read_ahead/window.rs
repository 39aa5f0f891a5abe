//! Limits how far the rehearsals run ahead of `apply`: further pages would evict those that it needs first.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::store::Demand;

/// Counts the bytes that were read for the entries after the one that is being applied. That one needs its pages now,
/// so it has no limit.
#[derive(Debug)]
pub struct Window {
    demand: Arc<Demand>,
    /// The engine may take the other half of its cache for changed pages.
    max_bytes: usize,
    loaded: Mutex<Loaded>,
}

#[derive(Debug, Default)]
struct Loaded {
    by_index: BTreeMap<u64, usize>,
    bytes: usize,
}

impl Window {
    pub fn new(demand: Arc<Demand>, cache_bytes: usize) -> Window {
        Window { demand, max_bytes: cache_bytes / 2, loaded: Mutex::default() }
    }

    /// Whether a rehearsal for the entry with this index is of any use.
    pub fn wants(&self, index: u64) -> bool {
        self.demand.is_cold() && index >= self.demand.applying()
    }

    /// Whether a rehearsal may begin. Half of the window is left to those that run, so that few have to begin again.
    pub fn admits(&self, index: u64) -> bool {
        index <= self.demand.applying() || self.ahead().bytes <= self.max_bytes / 2
    }

    /// Counts bytes that a rehearsal has read, and returns whether it may go on.
    pub fn add(&self, index: u64, bytes: usize) -> bool {
        if bytes == 0 || index <= self.demand.applying() {
            return index >= self.demand.applying();
        }

        let mut loaded = self.ahead();
        *loaded.by_index.entry(index).or_default() += bytes;
        loaded.bytes += bytes;
        loaded.bytes <= self.max_bytes
    }

    /// Returns the counts, without those of the entries that `apply` has reached.
    fn ahead(&self) -> MutexGuard<'_, Loaded> {
        let (mut loaded, applying) = (self.loaded.lock(), self.demand.applying());
        while let Some(reached) = loaded.by_index.first_entry().filter(|first| *first.key() <= applying) {
            let bytes = reached.remove();
            loaded.bytes -= bytes;
        }
        loaded
    }
}
