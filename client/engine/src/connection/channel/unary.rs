//! Unary calls to the leader, outside of the stream.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{Error, ErrorCode, Result, control, fs};
use tokio::time::{Instant, timeout_at};

use super::{Channel, RpcClient, transport_error};
use crate::types::backoff::Backoff;

/// Timeout of a report about a bad replica, for which no caller waits.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl Channel {
    /// Reports a bad replica to the leader, without retries.
    pub(crate) fn report_bad(&self, bad: control::ClientReplicaReport) {
        let shared = Arc::clone(&self.shared);
        cairn_host::spawn(async move {
            let Some(leader) = shared.namenodes.leader() else { return };
            let Ok(mut stub) = shared.namenodes.stub(&leader) else { return };
            let delivered = tokio::time::timeout(REPORT_TIMEOUT, stub.report_bad_replica(bad.clone())).await;
            tracing::warn!(
                chunk = bad.chunk,
                node = bad.node,
                reason = bad.reason,
                delivered = matches!(delivered, Ok(Ok(_))),
                "bad replica reported"
            );
        });
    }

    /// Sends one call to the leader outside of the stream. `error_of` extracts the error from a reply, and
    /// the address of the leader that the reply names.
    pub(crate) async fn call_leader<R, F>(
        &self,
        call: impl Fn(RpcClient) -> F,
        error_of: impl Fn(&R) -> (&Option<fs::Error>, &String),
    ) -> Result<R>
    where
        F: Future<Output = std::result::Result<tonic::Response<R>, tonic::Status>>,
    {
        let timeout = self.shared.config.operation_timeout;
        let deadline = Instant::now() + timeout;
        let namenodes = &self.shared.namenodes;
        let mut backoff = Backoff::new();
        let mut target = namenodes.leader();
        while Instant::now() < deadline {
            if target.is_none() {
                target = namenodes.find_leader_address().await;
            }
            if let Some(address) = target.take() {
                let stub = namenodes.stub(&address)?;
                match timeout_at(deadline, call(stub)).await {
                    Ok(Ok(reply)) => {
                        let reply = reply.into_inner();
                        let (Some(error), leader) = error_of(&reply) else { return Ok(reply) };
                        let error = Error::from(error.clone());
                        if !matches!(error.code, ErrorCode::NotLeader | ErrorCode::NoLeader) {
                            return Err(error);
                        }
                        target = Some(leader.clone()).filter(|address| !address.is_empty());
                    }
                    Ok(Err(status)) if transport_error::is_rejection(&status) => {
                        let detail = format!("namenode {address}: {}", status.message());
                        return Err(ErrorCode::NotPermitted.because(detail));
                    }
                    Ok(Err(status)) => namenodes.record_error(transport_error::of_status(&address, &status)),
                    Err(_) => break,
                }
            }
            tokio::time::sleep(backoff.pause()).await;
        }
        Err(namenodes.timeout_error(&self.shared.config.machine, timeout))
    }
}
