//! Idle connections to other datanodes, kept for the next read, and the datanodes that were slow a moment ago.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_host::idle_connections::IdleConnections;
use cairn_proto::Result;
use parking_lot::Mutex;

use crate::limits::ConnectionLimits;
use crate::peer::Peer;

/// Maximum number of idle connections to all datanodes.
const MAX_IDLE: usize = 256;
/// Time for which a datanode counts as slow, unless it answers before.
const SLOW_FOR: Duration = Duration::from_secs(10);

/// Connections to other datanodes. Clones share them.
#[derive(Clone)]
pub struct PeerPool {
    settings: Arc<ConnectionLimits>,
    idle: Arc<Mutex<IdleConnections<Peer>>>,
    /// Addresses of slow datanodes, each with the time at which it was slow last.
    slow: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl PeerPool {
    /// Creates a pool without connections.
    pub fn new(settings: Arc<ConnectionLimits>) -> PeerPool {
        PeerPool {
            settings,
            idle: Arc::new(Mutex::new(IdleConnections::new(MAX_IDLE))),
            slow: Arc::default(),
        }
    }

    /// Records whether a datanode has let a reader wait.
    pub fn set_slow(&self, address: &str, is_slow: bool) {
        let mut slow = self.slow.lock();
        slow.retain(|other, since| other != address && since.elapsed() < SLOW_FOR);
        if is_slow {
            slow.insert(address.to_owned(), Instant::now());
        }
    }

    /// Whether a datanode has let a reader wait a moment ago.
    pub fn is_slow(&self, address: &str) -> bool {
        self.slow.lock().get(address).is_some_and(|since| since.elapsed() < SLOW_FOR)
    }

    /// Returns an idle connection that is still open, or else a new one.
    pub fn connect(&self, address: &str, cluster_id: &str) -> Result<Peer> {
        while let Some(peer) = self.idle.lock().take(address, Instant::now()) {
            if !peer.stream().has_hung_up() {
                return Ok(peer);
            }
        }
        Peer::connect(address, cluster_id, &self.settings)
    }

    /// Keeps a connection, unless another range cannot be requested on it.
    pub fn keep(&self, address: &str, peer: Peer) {
        if peer.is_reusable() {
            self.idle.lock().keep(address, peer, Instant::now());
        }
    }

    /// Closes all idle connections to a datanode: it has closed one that seemed to be open.
    pub fn forget(&self, address: &str) {
        self.idle.lock().forget(address);
    }
}
