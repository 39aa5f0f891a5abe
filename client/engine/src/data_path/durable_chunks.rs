//! Chunks that are known to be on the disks of all their replicas.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Maximum number of chunks remembered as being on disk.
const MAX_KNOWN: usize = 64 << 10;

/// Sealed chunks whose replicas were all on disk once, so that they need no other check. Copies made later
/// are on disk before they count.
#[derive(Default)]
pub(crate) struct DurableChunks(Mutex<BTreeSet<u64>>);

impl DurableChunks {
    /// Returns whether all replicas of the chunk are known to be on disk.
    pub(crate) fn knows(&self, chunk: u64) -> bool {
        self.0.lock().contains(&chunk)
    }

    /// Records that all replicas of the chunk are on disk.
    pub(crate) fn note(&self, chunk: u64) {
        let mut known = self.0.lock();
        if known.len() >= MAX_KNOWN {
            // The oldest chunks have the lowest numbers.
            known.pop_first();
        }
        known.insert(chunk);
    }
}
