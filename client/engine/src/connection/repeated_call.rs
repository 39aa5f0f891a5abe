//! Calls that may be repeated through another client: a gateway's clients do so when it fails.

use std::time::Duration;

/// Time for which the outcome of such a call is kept after its answer, which may not have reached who asked for it. From
/// feature level 10 on, the namenodes keep it by themselves, and for longer.
pub(crate) const KEEP_TIME: Duration = Duration::from_secs(10);

tokio::task_local! {
    static CALL: Option<u64>;
}

/// Runs `work` with a number for the mutations that begin in it.
pub(crate) async fn scope<T>(call: Option<u64>, work: impl Future<Output = T>) -> T {
    CALL.scope(call, work).await
}

/// Returns the number that the present call has.
pub(crate) fn current() -> Option<u64> {
    CALL.try_with(|call| *call).ok().flatten()
}
