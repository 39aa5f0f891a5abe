//! Channels for gRPC clients.
//!
//! The functions are neither generic nor `async`, so that the HTTP/2 client is compiled here and not in each caller.

use std::sync::Arc;

use futures::future::BoxFuture;
use tonic::transport::{Channel, Endpoint, Error};

use super::keepalive::KeepaliveConnector;
use super::{Connector, Network, PING_INTERVAL, PING_TIMEOUT};

/// Connects now. The connection fails within a few seconds if the server freezes or vanishes, also while it is idle.
pub fn connect(network: Arc<dyn Network>, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, Error>> {
    Box::pin(async move { with_pings(endpoint).connect_with_connector(KeepaliveConnector(network)).await })
}

/// As [`connect`], but connects on first use.
pub fn connect_lazily(network: Arc<dyn Network>, endpoint: Endpoint) -> Channel {
    with_pings(endpoint).connect_with_connector_lazy(KeepaliveConnector(network))
}

/// As [`connect_lazily`], for a single call with a deadline of its own: a silent server is not detected.
pub fn connect_without_keepalive(network: Arc<dyn Network>, endpoint: Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(Connector(network))
}

fn with_pings(endpoint: Endpoint) -> Endpoint {
    endpoint
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
}
