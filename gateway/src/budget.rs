//! A limit on the memory that the requests of all connections hold together.

use std::io::{Error, ErrorKind, Result};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Time for which a request waits for memory.
const PATIENCE: Duration = Duration::from_secs(60);

/// An amount of memory. Clones share it.
#[derive(Debug, Clone)]
pub struct Budget(Arc<Semaphore>);

impl Budget {
    /// Creates a budget of so many KiB.
    pub fn new(kib: usize) -> Budget {
        Budget(Arc::new(Semaphore::new(kib)))
    }

    /// Takes memory until the result is dropped, and waits for it if there is none.
    pub async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit> {
        match timeout(PATIENCE, Arc::clone(&self.0).acquire_many_owned(kib(bytes))).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(Error::new(ErrorKind::OutOfMemory, "the memory for requests is exhausted")),
        }
    }

    /// As [`Budget::reserve`], without waiting.
    pub fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_many_owned(kib(bytes)).ok()
    }
}

/// A semaphore counts in 32 bits, and so in KiB.
fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX)
}
