//! Waits for a cluster to reach a state.

use std::time::{Duration, Instant};

use serde_json::Value;

/// Polls the cluster's status until it satisfies `wanted` and returns it. Panics with the cluster's `logs` on
/// a timeout.
#[track_caller]
pub fn wait_for(
    what: &str,
    timeout: Duration,
    poll: impl Fn() -> Option<Value>,
    mut wanted: impl FnMut(&Value) -> bool,
    logs: impl Fn() -> String,
) -> Value {
    let deadline = Instant::now() + timeout;
    loop {
        let status = poll();
        match &status {
            Some(status) if wanted(status) => return status.clone(),
            _ if Instant::now() > deadline => {
                panic!("waited in vain for {what}; last seen: {status:#?}\n{}", logs())
            }
            _ => std::thread::sleep(Duration::from_millis(200)),
        }
    }
}
