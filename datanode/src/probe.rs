//! Tests for the leader whether a datanode answers at its address.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::control::ProbeDatanode;
use cairn_proto::{ErrorCode, Result};
use tokio::sync::oneshot;

use crate::limits::ConnectionLimits;
use crate::peer::{Peer, PeerError};
use crate::socket::ReadTimeout;

/// Time limit for the greeting, which needs no disk.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails unless the datanode answers.
pub async fn probe(order: ProbeDatanode, cluster_id: String, settings: &Arc<ConnectionLimits>) -> Result<()> {
    let ((done, result), own) = (oneshot::channel(), settings.clone());
    settings.platform.start_worker(Box::new(move || drop(done.send(greet(&order, &cluster_id, &own)))));
    result.await.unwrap_or_else(|_| Err(ErrorCode::Unavailable.because("the probing datanode stops")))
}

fn greet(order: &ProbeDatanode, cluster_id: &str, settings: &Arc<ConnectionLimits>) -> Result<()> {
    let timeout = ReadTimeout { idle: HELLO_TIMEOUT, frame: HELLO_TIMEOUT };
    let greeted = Peer::connect(&order.address, cluster_id, settings)
        .map_err(PeerError::from)
        .and_then(|peer| peer.expecting(order.node).wait_for_hello(&mut |waiting| timeout.check(waiting)));
    match greeted {
        // A datanode that refuses the connection because it is busy has been reached.
        Err(PeerError { error, node, .. }) if node != order.node || error.code == ErrorCode::WrongCluster => {
            Err(if error.detail.is_empty() { error.code.because(error.to_string()) } else { error })
        }
        _ => Ok(()),
    }
}
