//! The files that were truncated lately, and may be written again although their owner is over its quota. No I/O.
//!
//! A save empties its document first, so a refusal of the writes would destroy it. The owner may also pass the limit only
//! during these writes, so truncations are recorded while nobody is over, too.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_proto::owner_quota::FREE_FILE_BYTES;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Size below which a file needs no record: the bytes that any file may have leave it room enough.
const MIN_RECORDED_BYTES: u64 = 1 << 20;
/// Time for which a record without a descriptor waits for the next write. An NFS server, a program that truncates by path,
/// and a script that saves with `>` and then `>>` write through another descriptor.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Number of records below which expired ones are not swept.
const MIN_SWEEP: usize = 64;

/// Stands for a descriptor, and lives as long as that.
#[derive(Clone, Default)]
pub(crate) struct Holder(Arc<()>);

#[derive(Default)]
pub(crate) struct Truncations(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_inode: BTreeMap<u64, Truncation>,
    sweep_at: usize,
}

struct Truncation {
    max_size: u64,
    /// The descriptor of the latest truncation.
    holder: Weak<()>,
    used: Instant,
}

impl Truncation {
    fn is_current(&self, now: Instant) -> bool {
        self.holder.strong_count() > 0 || now < self.used + IDLE_TIMEOUT
    }
}

impl Table {
    fn current(&mut self, inode: u64, now: Instant) -> Option<&mut Truncation> {
        self.by_inode.get_mut(&inode).filter(|truncation| truncation.is_current(now))
    }
}

/// Returns the size that a file may reach after a change of its size. That is more than it had: an edit mostly adds something.
pub(crate) fn max_size_after(former_size: u64, size: u64) -> Option<u64> {
    (size < former_size && former_size >= MIN_RECORDED_BYTES)
        .then(|| former_size.saturating_add(FREE_FILE_BYTES))
}

impl Truncations {
    /// Lets a file reach `max_size`, or what an earlier truncation allows.
    pub(crate) fn record(&self, inode: u64, max_size: u64, holder: &Holder) {
        let (mut table, now) = (self.0.lock(), Instant::now());
        if table.by_inode.len() >= table.sweep_at {
            table.by_inode.retain(|_, truncation| truncation.is_current(now));
            table.sweep_at = MIN_SWEEP.max(2 * table.by_inode.len());
        }

        let max_size = table.current(inode, now).map_or(max_size, |earlier| earlier.max_size.max(max_size));
        table.by_inode.insert(inode, Truncation { max_size, holder: Arc::downgrade(&holder.0), used: now });
    }

    /// Gives the record of a file to another descriptor. Returns the size that it allows.
    pub(crate) fn hold(&self, inode: u64, holder: &Holder) -> Option<u64> {
        let (mut table, now) = (self.0.lock(), Instant::now());
        let truncation = table.current(inode, now)?;
        (truncation.holder, truncation.used) = (Arc::downgrade(&holder.0), now);
        Some(truncation.max_size)
    }

    /// Returns whether a write that ends at `end` may pass any quota of an owner.
    pub(crate) fn admit(&self, inode: u64, end: u64) -> bool {
        let mut table = self.0.lock();
        let Some(truncation) = table.by_inode.get_mut(&inode) else { return false };
        let now = Instant::now();
        let is_admitted = end <= truncation.max_size && truncation.is_current(now);
        if is_admitted {
            truncation.used = now;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_file_that_shrinks_gets_a_record() {
        assert_eq!(max_size_after(20 << 20, 5), Some(28 << 20));
        assert_eq!(max_size_after(20 << 20, 20 << 20), None);
        assert_eq!(max_size_after(1 << 10, 0), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_record_lasts_while_its_descriptor_is_open_or_its_file_is_written() {
        let (truncations, holder) = (Truncations::default(), Holder::default());
        truncations.record(7, 100, &holder);
        tokio::time::advance(IDLE_TIMEOUT * 2).await;
        assert!(truncations.admit(7, 100) && !truncations.admit(7, 101) && !truncations.admit(8, 1));

        drop(holder);
        for _ in 0..3 {
            tokio::time::advance(IDLE_TIMEOUT / 2).await;
            assert!(truncations.admit(7, 100));
        }
        tokio::time::advance(IDLE_TIMEOUT).await;
        assert!(!truncations.admit(7, 100));
    }

    #[test]
    fn a_second_truncation_keeps_what_the_first_allows() {
        let (truncations, holder) = (Truncations::default(), Holder::default());
        truncations.record(7, 100, &holder);
        truncations.record(7, 50, &holder);

        assert!(truncations.admit(7, 100));
    }
}
