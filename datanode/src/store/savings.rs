//! The space that compressing file systems save, as a lower bound.
//!
//! It is the length of the replicas less all that their file system holds. So other programs' files, checksums, and
//! allocated but unused space can only lower it. The store makes no sparse replicas.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::{Directory, Store};

impl Store {
    /// Measures the savings of all working directories.
    pub(super) fn measure_savings(&self) {
        let mut by_device: BTreeMap<u64, Vec<&Directory>> = BTreeMap::new();
        for dir in self.dirs.iter().filter(|dir| dir.is_usable()) {
            by_device.entry(dir.device()).or_default().push(dir);
        }

        let saved_bytes = by_device.values().filter_map(|dirs| saved_on(dirs)).sum();
        self.saved_bytes.store(saved_bytes, Ordering::Relaxed);
    }
}

/// Returns the savings of directories that share a file system; `None` if there are none.
fn saved_on(dirs: &[&Directory]) -> Option<u64> {
    let used = || dirs.iter().map(|dir| dir.used()).sum::<u64>();
    let first = dirs.first()?;

    // Bytes that come or go during the measurement may be missing from the footprint.
    let before = used();
    let footprint = first.disk().footprint(first.path())?;
    before.min(used()).checked_sub(footprint)
}
