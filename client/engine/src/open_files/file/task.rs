//! Work that goes on while its owner is busy, and ends with it.

use cairn_host::trace::RequestId;
use tokio::task::{JoinError, JoinHandle};

/// A task of the current request, which is aborted when this is dropped.
pub(super) struct Task<T>(JoinHandle<T>);

impl<T: Send + 'static> Task<T> {
    pub(super) fn spawn(work: impl Future<Output = T> + Send + 'static) -> Task<T> {
        Task(tokio::spawn(RequestId::current().scope(work)))
    }

    pub(super) async fn join(mut self) -> Result<T, JoinError> {
        (&mut self.0).await
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
