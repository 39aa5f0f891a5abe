//! Starts tasks without compiling the runtime's task code for each of them.

use futures::future::BoxFuture;
use tokio::task::JoinHandle;

/// As [`tokio::spawn`], which is compiled again for each type of future. This costs one more allocation instead, so only
/// the paths of single requests use the original.
#[track_caller]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(task) as BoxFuture<'static, T>)
}
