//! The upstream side of a chain: acknowledgements, heartbeats, and the error that ends the chain.

use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use cairn_proto::data::{Ack, Failure, Response, response};
use cairn_proto::{Error, ErrorCode, Result, units};
use parking_lot::{Mutex, MutexGuard};

use crate::chain_progress::{ChainProgress, Offsets};
use crate::chain_rules::Grants;
use crate::limits::{ConnectionLimits, HEARTBEAT_INTERVAL};
use crate::socket::{self, Socket};

/// Time that the upstream peer has to read the end of a chain.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection to the upstream peer, with the state that the threads of a chain share.
pub struct Uplink {
    socket: Arc<Socket>,
    settings: Arc<ConnectionLimits>,
    /// This datanode's number.
    node: Arc<AtomicU32>,
    state: Mutex<State>,
}

/// State of the chain on this datanode.
pub struct State {
    /// Offsets that are requested, written, synced and acknowledged.
    pub progress: ChainProgress,
    /// `None`: the chain was opened without a grant.
    pub grants: Option<Grants>,
    /// Since when the downstream datanode is expected to close its connection.
    pub closing: Option<Instant>,
    /// Forwarding failed: the downstream datanode is at fault, and may still send the reason.
    pub broken: bool,
    /// Nothing more is sent to the upstream peer.
    over: bool,
    /// Error that ended the chain.
    failure: Option<Error>,
}

impl State {
    /// Whether nothing more is sent to the upstream peer.
    pub fn is_over(&self) -> bool {
        self.over
    }
}

impl Uplink {
    /// Creates the upstream side of a chain on `socket`; `node` is this datanode's number.
    pub fn new(
        socket: Arc<Socket>,
        settings: Arc<ConnectionLimits>,
        node: Arc<AtomicU32>,
        progress: ChainProgress,
    ) -> Uplink {
        let state =
            State { progress, grants: None, closing: None, broken: false, over: false, failure: None };
        Uplink { socket, settings, node, state: Mutex::new(state) }
    }

    /// Returns the connection to the upstream peer.
    pub fn socket(&self) -> &Arc<Socket> {
        &self.socket
    }

    /// Locks the state of the chain.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Acknowledges to the upstream peer what the whole chain has reached, if that has changed.
    pub fn acknowledge(&self, state: &mut State) -> Result<()> {
        if state.over {
            return Ok(());
        }
        match state.progress.news(Instant::now()) {
            Some(reached) => self.send_ack(state, reached),
            None => Ok(()),
        }
    }

    fn send_ack(&self, state: &mut State, Offsets { length, synced, grants }: Offsets) -> Result<()> {
        let grant = state.grants.map(|latest| latest.common(grants));
        let response = Response { kind: Some(response::Kind::Ack(Ack { length, synced, grant })) };
        let sent = socket::write_message(&self.socket, &response, self.settings.stall);
        state.over |= sent.is_err();
        sent
    }

    /// Ends the chain with an error that names the datanode at fault. Only the first error counts.
    pub fn fail(&self, error: Error, node: u32) {
        let mut state = self.state();
        if !std::mem::replace(&mut state.over, true) {
            let _ = socket::write_message(&self.socket, &failure(error.clone(), node), CLOSE_TIMEOUT);
        }
        state.failure.get_or_insert(error);
    }

    /// As [`Uplink::fail`], for any thread but the one that reads appends, which finds its connection closed.
    pub fn abort(&self, error: Error, node: u32) {
        self.fail(error, node);
        let _ = self.socket.shutdown(Shutdown::Read);
    }

    /// Returns the error that ended the chain, if it failed.
    pub fn failure(&self) -> Option<Error> {
        self.state().failure.clone()
    }

    /// Sends a heartbeat if the upstream peer waits and nothing was sent for [`HEARTBEAT_INTERVAL`].
    /// `receives`: part of a frame has arrived.
    pub fn heartbeat(&self, receives: bool) {
        // The thread that holds the lock is sending an acknowledgement, or will have done so before the next
        // heartbeat.
        if let Some(mut state) = self.state.try_lock() {
            self.send_heartbeat(&mut state, receives);
        }
    }

    fn send_heartbeat(&self, state: &mut State, receives: bool) {
        // An upstream peer that does not read would delay the heartbeats of other chains.
        if !state.over
            && let Some(reached) = state.progress.heartbeat(HEARTBEAT_INTERVAL, receives, Instant::now())
            && self.socket.is_writable()
        {
            // The thread that reads from the connection notices when it is broken.
            let _ = self.send_ack(state, reached);
        }
    }

    /// Checks a chain whose threads may all be waiting for the disk: sends a heartbeat, or ends the chain
    /// when the disk has exceeded its time limit.
    pub fn check(&self) {
        let Some(mut state) = self.state.try_lock() else { return };
        if state.over {
            return;
        }
        let Some(limit) = state.progress.disk_overdue(self.settings.disk_limits(), Instant::now()) else {
            return self.send_heartbeat(&mut state, false);
        };
        // An error that cannot be written at once is dropped, and the connection is cut instead.
        state.over = !self.socket.is_writable();
        let is_blocked = state.over;
        drop(state);
        let detail = format!("the disk has not answered for {}", units::span(limit.as_millis() as u64));
        self.abort(ErrorCode::ChainBroken.because(detail), self.node.load(Ordering::Relaxed));
        if is_blocked {
            let _ = self.socket.shutdown(Shutdown::Both);
        }
    }
}

/// Builds the response for an error; `node` is the datanode at fault.
pub fn failure(error: Error, node: u32) -> Response {
    Response { kind: Some(response::Kind::Failure(Failure { error: Some(error.into()), node })) }
}
