//! Purges whose answer was lost or is outstanding: they may have been committed, or may still be.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of purges remembered; the datanodes' inventories reveal the replicas of the rest.
const MAX_PENDING: usize = 10_000;

/// Datanodes that had a replica of a chunk, or were to delete one. The purge removes the record of them.
#[derive(Debug, Default)]
pub struct PendingDeletes(BTreeMap<u64, BTreeSet<u32>>);

impl PendingDeletes {
    /// Notes a purge with an unknown outcome. Returns false if too many are noted already.
    pub fn insert(&mut self, chunk: u64, holders: &[u32]) -> bool {
        if self.0.len() >= MAX_PENDING && !self.0.contains_key(&chunk) {
            return false;
        }
        self.0.entry(chunk).or_default().extend(holders);
        true
    }

    /// Removes the purges of a chunk, whose outcome is known now. Returns the datanodes that were noted for them.
    pub fn remove(&mut self, chunk: u64) -> BTreeSet<u32> {
        self.0.remove(&chunk).unwrap_or_default()
    }

    /// Lists the noted chunks from the id `from` on.
    pub fn ids(&self, from: u64) -> impl Iterator<Item = u64> {
        self.0.range(from..).map(|(chunk, _)| *chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_of_all_purges_of_a_chunk_are_remembered_within_bounds() {
        let mut purges = PendingDeletes::default();
        assert!(purges.insert(7, &[1, 2]) && purges.insert(7, &[2, 3]));
        assert_eq!(purges.remove(7), [1, 2, 3].into());
        assert_eq!(purges.remove(7), BTreeSet::new());
        assert!((0..MAX_PENDING as u64).all(|chunk| purges.insert(chunk, &[1])));
        assert!(purges.insert(7, &[2]) && !purges.insert(MAX_PENDING as u64, &[1]));
    }
}
