//! State that all connections of the data plane share.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use cairn_host::connection_limit::ConnectionLimiter;
use cairn_proto::Error;
use cairn_proto::data::Response;
use parking_lot::Mutex;

use crate::chain_heartbeat::Heartbeats;
use crate::connection::turns::Turns;
use crate::connection_limit::Connection;
use crate::head_readers::HeadReaders;
use crate::limits::ConnectionLimits;
use crate::metrics::Metrics;
use crate::peer_pool::PeerPool;
use crate::store::Store;
use crate::uplink;

/// State that all connections share.
pub struct ServerState {
    /// The replicas.
    pub store: Arc<Store>,
    /// Limits and times.
    pub settings: Arc<ConnectionLimits>,
    /// Counters of all connections.
    pub counters: Arc<Metrics>,
    /// Sends the heartbeats of write chains.
    pub heartbeats: Arc<Heartbeats>,
    /// The open connections.
    pub limiter: Arc<ConnectionLimiter<Connection>>,
    /// Connections to other datanodes, for reads of chunks that are computed from their stripes.
    pub peers: PeerPool,
    pub(crate) turns: Turns,
    pub(crate) head_readers: Mutex<HeadReaders>,
    node: Arc<AtomicU32>,
    short_circuit_socket: OnceLock<String>,
}

impl ServerState {
    /// Creates the state for a server of `store`, and starts the thread that sends heartbeats.
    pub fn new(store: Arc<Store>, settings: ConnectionLimits) -> io::Result<ServerState> {
        let settings = Arc::new(settings);
        Ok(ServerState {
            store,
            limiter: Arc::new(ConnectionLimiter::new(settings.max_connections)),
            peers: PeerPool::new(settings.clone()),
            heartbeats: Heartbeats::start(&settings.platform)?,
            settings,
            counters: Arc::default(),
            turns: Turns::default(),
            head_readers: Mutex::default(),
            node: Arc::default(),
            short_circuit_socket: OnceLock::new(),
        })
    }

    /// This datanode's number; 0 until it is registered.
    pub fn node(&self) -> u32 {
        self.node.load(Ordering::Relaxed)
    }

    /// Returns the shared value of this datanode's number.
    pub fn node_handle(&self) -> &Arc<AtomicU32> {
        &self.node
    }

    /// Sets the path of the socket for short-circuit reads, which `Hello` replies announce to clients.
    pub fn set_short_circuit_socket(&self, path: &Path) {
        let _ = self.short_circuit_socket.set(path.display().to_string());
    }

    /// Returns the path of the socket for short-circuit reads; empty if there is none.
    pub fn short_circuit_socket(&self) -> String {
        self.short_circuit_socket.get().cloned().unwrap_or_default()
    }

    /// Builds the response for an error of this datanode.
    pub fn failure(&self, error: Error) -> Response {
        uplink::failure(error, self.node())
    }
}
