//! Operations that take effect at most once, whichever client repeats them.

use cairn_proto::{Result, fs};

use crate::Cluster;
use crate::connection::repeated_call::scope;
use crate::types::messages::extract;

impl Cluster {
    /// Runs an operation under the caller's own number, at most once: when it has succeeded before with this number, also
    /// through another client, it gets the same outcome. `call` 0 is no number, as on the wire. The outcome is known for ten minutes.
    pub async fn once<T>(&self, call: u64, operation: impl Future<Output = T>) -> T {
        scope((call != 0).then_some(call), operation).await
    }

    /// Returns whether an operation with this number has succeeded lately.
    pub async fn is_done(&self, call: u64) -> Result<bool> {
        if call == 0 {
            return Ok(false);
        }
        let answer = self.query(&fs::Cred::root(), fs::query::Op::Call(fs::GetCall { call })).await?;
        Ok(extract!(answer, fs::answer::Result::Call, "a query about a call")?.done)
    }
}
