//! Replicas on a fenced disk, such as one that the kernel has made read-only after an error.
//!
//! They are in no inventory, so the leader counts them as bad, and readers and copies try them last. Each block is verified
//! as usual, and may be the last copy.

use std::sync::Arc;

use super::{Directory, Replica, Store, index, recover};

impl Store {
    /// Returns the replica of a chunk on a fenced disk that still answers.
    pub(crate) fn last_resort(&self, chunk: u64) -> Option<Arc<Replica>> {
        self.replicas
            .read()
            .get(&chunk)
            .filter(|replica| replica.dir().is_fenced() && !replica.dir().is_hung())
            .cloned()
    }
}

/// Loads the replicas that can be read in the fenced directory with the id `directory`. Writes nothing.
pub(super) fn load(dir: &Arc<Directory>, directory: &str) -> Vec<Arc<Replica>> {
    let seals = index::peek(dir, directory).unwrap_or_default();
    let chunks = (0..=255).flat_map(|number| recover::list_chunks(dir, number).unwrap_or_default().0);
    let load = |chunk| match seals.get(&chunk) {
        Some(seal) => Some(Replica::indexed(chunk, dir.clone(), *seal)),
        None => recover::load_replica(dir, chunk, false).ok(),
    };
    chunks.filter_map(load).map(Arc::new).collect()
}
