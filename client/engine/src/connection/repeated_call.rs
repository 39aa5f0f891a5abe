//! Calls that may be repeated through another client: a gateway's clients do so when it fails.

use std::time::Duration;

use cairn_proto::limits::REPEATED_CALLS;
use cairn_proto::{Result, fs};

use crate::Cluster;
use crate::types::messages::extract;

/// Time for which the outcome of such a call is kept after its answer, which may not have reached who asked for it. From
/// feature level 10 on, the namenodes keep it by themselves, and for longer.
pub(crate) const KEEP_TIME: Duration = Duration::from_secs(10);

tokio::task_local! {
    static CALL: u64;
}

/// Runs `work` with a number for the mutations that begin in it.
pub(crate) async fn scope<T>(call: u64, work: impl Future<Output = T>) -> T {
    CALL.scope(call, work).await
}

/// Returns the number that the present call has; 0: none.
pub(crate) fn current() -> u64 {
    CALL.try_with(|call| *call).unwrap_or(0)
}

impl Cluster {
    /// Runs an operation under the caller's own number, at most once: when it has succeeded before with this number, also
    /// through another client, it gets the same outcome. `call` 0 is no number. The outcome is known for ten minutes;
    /// below feature level 10, for some seconds.
    pub async fn once<T>(&self, call: u64, operation: impl Future<Output = T>) -> T {
        scope(call, operation).await
    }

    /// Returns whether an operation with this number has succeeded lately. Older namenodes do not know it.
    pub async fn is_done(&self, call: u64) -> Result<bool> {
        if call == 0 || !self.client().channel.supports_now(REPEATED_CALLS).await {
            return Ok(false);
        }
        let answer = self.query(&fs::Cred::root(), fs::query::Op::Call(fs::GetCall { call })).await?;
        Ok(extract!(answer, fs::answer::Result::Call, "a query about a call")?.done)
    }
}
