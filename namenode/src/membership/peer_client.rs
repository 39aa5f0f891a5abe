//! Connections to other namenodes.

use std::sync::Arc;
use std::time::Duration;

use cairn_host::net::{CONNECT_TIMEOUT, Network, grpc};
use cairn_proto::control::namenode_client::NamenodeClient;
use cairn_proto::control::{GetLeaderReply, GetLeaderRequest};
use cairn_proto::limits::MAX_MESSAGE;
use cairn_proto::{Error, ErrorCode};
use tonic::transport::{Channel, Endpoint};

/// Returns a channel to `address` (host:port) that connects on first use and detects a silent peer.
pub fn connect_lazily(network: &Arc<dyn Network>, address: &str) -> Result<Channel, Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| ErrorCode::Invalid.because(format!("address {address}: {error}")))?
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20);
    Ok(grpc::connect_lazily(network.clone(), endpoint))
}

/// Returns a client of the namenode at `address`.
pub fn namenode(network: &Arc<dyn Network>, address: &str) -> Result<NamenodeClient<Channel>, Error> {
    let client = NamenodeClient::new(connect_lazily(network, address)?);
    Ok(client.max_decoding_message_size(MAX_MESSAGE))
}

/// Sends `GetLeader` to `address`; `None` without an answer within `limit`.
pub async fn get_leader(
    network: &Arc<dyn Network>,
    address: &str,
    limit: Duration,
) -> Option<GetLeaderReply> {
    let mut client = namenode(network, address).ok()?;
    Some(tokio::time::timeout(limit, client.get_leader(GetLeaderRequest {})).await.ok()?.ok()?.into_inner())
}
