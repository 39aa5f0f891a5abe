//! The threads on which queries wait for the disk.

use tokio::sync::Semaphore;

use crate::raft_thread;

/// Maximum number of queries that read the disk at a time. The runtime's other blocking work keeps most of its 512 threads.
const THREADS: usize = 128;

/// Runs a bounded number of queries, in the order of their arrival. The slots for replies limit how many wait.
#[derive(Debug)]
pub struct QueryPool(Semaphore);

impl Default for QueryPool {
    fn default() -> QueryPool {
        QueryPool(Semaphore::new(THREADS))
    }
}

impl QueryPool {
    /// Runs `query` when a thread is free. `None`: it has panicked, or the runtime is shutting down.
    pub async fn run<T: Send + 'static>(&self, query: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let _thread = self.0.acquire().await.ok()?;
        tokio::task::spawn_blocking(|| raft_thread::without_budget(query)).await.ok()
    }
}
