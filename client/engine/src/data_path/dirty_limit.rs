//! The limit of memory for written bytes, over all files.

use std::sync::Arc;

use cairn_proto::limits::MAX_PAYLOAD;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Bytes that may still be buffered. Clones share them.
#[derive(Clone)]
pub(crate) struct DirtyLimit {
    bytes: Arc<Semaphore>,
    limit: usize,
}

impl DirtyLimit {
    /// Creates a limit of `bytes`, or more if that is less than a few appends.
    pub(crate) fn new(bytes: usize) -> DirtyLimit {
        let limit = bytes.clamp(4 * MAX_PAYLOAD, u32::MAX as usize);
        DirtyLimit { bytes: Arc::new(Semaphore::new(limit)), limit }
    }

    /// Returns the number of bytes in use, and the limit.
    pub(crate) fn taken(&self) -> (u64, u64) {
        (self.limit.saturating_sub(self.bytes.available_permits()) as u64, self.limit as u64)
    }

    /// Acquires `bytes` if they are available.
    pub(crate) fn try_take(&self, bytes: u64) -> bool {
        self.bytes.try_acquire_many(bytes as u32).map(SemaphorePermit::forget).is_ok()
    }

    /// Acquires `bytes`, and waits until enough are released.
    pub(crate) async fn take(&self, bytes: u64) {
        self.bytes.acquire_many(bytes as u32).await.expect("the semaphore is never closed").forget();
    }

    /// Releases acquired bytes.
    pub(crate) fn release(&self, bytes: u64) {
        self.bytes.add_permits(bytes as usize);
    }
}
