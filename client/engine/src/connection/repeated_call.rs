//! Calls that may be repeated through another client: a gateway's clients do so when it fails.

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
