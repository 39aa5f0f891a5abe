//! Connects to a datanode's address from the leader, if no other datanode can probe it.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use cairn_host::net::{FIRST_REPLY_TIMEOUT, dial};
use cairn_proto::ErrorCode;

use super::shared::Shared;

/// Connects to a datanode in the background, if its probe was left to the leader.
pub fn probe_from_leader(shared: &Arc<Shared>, generation: u64, target: u32) {
    let due = shared.with(Some(generation), |leader, _| {
        let entry = leader.replicas.registry.datanodes.get_mut(&target)?;
        entry.reachability.take_leader_probe().then(|| entry.record.address.clone())
    });
    let Some(address) = due.flatten() else { return };

    let shared = Arc::clone(shared);
    cairn_host::spawn(async move {
        let failure = match tokio::time::timeout(FIRST_REPLY_TIMEOUT, dial(&address)).await {
            Ok(connected) => connected.err(),
            Err(_) => Some(io::Error::from(ErrorKind::TimedOut)),
        };
        let error = failure
            .map(|cause| ErrorCode::Unavailable.because(format!("{address}, from the leader: {cause}")));
        shared.with(Some(generation), |leader, now_ms| {
            leader.replicas.leader_probe_done(target, error, now_ms)
        });
    });
}
