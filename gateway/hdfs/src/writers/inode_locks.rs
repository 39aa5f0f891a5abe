//! One lock for each file that is getting another writer.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// When the map has this many locks, the gateway removes the ones that no call holds.
const SWEEP_THRESHOLD: usize = 256;

/// The locks by inode. Each may be held for seconds, while a client waits for a lease.
#[derive(Default)]
pub struct InodeLocks(Mutex<HashMap<u64, Weak<tokio::sync::Mutex<()>>>>);

impl InodeLocks {
    /// Waits for the lock of an inode.
    pub async fn lock(&self, inode: u64) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            if locks.len() >= SWEEP_THRESHOLD {
                locks.retain(|_, lock| lock.strong_count() > 0);
            }
            let held = locks.get(&inode).and_then(Weak::upgrade);
            held.unwrap_or_else(|| {
                let lock = Arc::default();
                locks.insert(inode, Arc::downgrade(&lock));
                lock
            })
        };
        lock.lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_calls_for_the_same_file_wait_and_memory_is_bounded() {
        let locks = InodeLocks::default();
        let held = locks.lock(1).await;
        assert!(locks.lock(2).now_or_never().is_some());
        assert!(locks.lock(1).now_or_never().is_none());
        for inode in 2..10_000 {
            locks.lock(inode).await;
        }
        assert!(locks.0.lock().len() <= SWEEP_THRESHOLD);
        assert!(locks.lock(1).now_or_never().is_none());
        drop(held);
        assert!(locks.lock(1).now_or_never().is_some());
    }
}
