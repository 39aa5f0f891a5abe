//! The data plane's listener: accepts, counts and closes connections.

use std::fmt::Display;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use cairn_host::connection_limit::ConnectionGuard;
use cairn_host::log_rate_limit::LogRateLimit;
use cairn_host::rlimit;
use cairn_proto::{ErrorCode, Result};
use socket2::{Domain, SockRef, Type};

use crate::connection::Served;
use crate::connection_limit::Connection;
use crate::limits::ConnectionLimits;
use crate::server_state::ServerState;
use crate::socket::{self, Socket};
use crate::store::Store;
use crate::tcp;

/// Interval at which a new connection looks for a place again.
const ADMIT_AGAIN: Duration = Duration::from_millis(2);

/// A running data plane. Dropping it cuts every connection.
pub struct Server {
    shared: Arc<ServerState>,
    stopping: Arc<AtomicBool>,
    listener: Arc<TcpListener>,
    local: SocketAddr,
    acceptor: Option<JoinHandle<()>>,
}

/// Binds the data plane's address.
pub fn bind(address: SocketAddr) -> Result<TcpListener> {
    let bind = || -> std::io::Result<TcpListener> {
        let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(4096)?;
        Ok(socket.into())
    };
    bind().map_err(|error| {
        let hint = match error.kind() {
            std::io::ErrorKind::AddrInUse => {
                "; another process listens there: stop it, or choose another port"
            }
            std::io::ErrorKind::AddrNotAvailable => "; this host does not have that address",
            _ => "",
        };
        ErrorCode::Unavailable.because(format!("cannot listen on {address}: {error}{hint}"))
    })
}

impl Server {
    /// Serves `store` on a bound listener.
    pub fn start(listener: TcpListener, store: Arc<Store>, mut settings: ConnectionLimits) -> Result<Server> {
        // Without descriptors, no chain could be accepted and no replica opened.
        let possible = rlimit::limit() / 2;
        if possible < settings.max_connections {
            tracing::info!(
                possible,
                "`max_connections` lowered: the limit on open files is less than twice as high"
            );
            settings.max_connections = possible;
        }
        let failed = |error: std::io::Error| ErrorCode::Unavailable.because(format!("data plane: {error}"));
        let local = listener.local_addr().map_err(failed)?;
        let shared = Arc::new(ServerState::new(store, settings).map_err(failed)?);
        let (listener, stopping) = (Arc::new(listener), Arc::new(AtomicBool::new(false)));
        let (accepting, with, stop) = (listener.clone(), shared.clone(), stopping.clone());
        let acceptor = Builder::new().name("accept".into());
        let acceptor = acceptor.spawn(move || accept(&accepting, &with, &stop)).map_err(failed)?;
        Ok(Server { shared, stopping, listener, local, acceptor: Some(acceptor) })
    }

    /// Listening address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Returns the state that all connections share.
    pub fn shared(&self) -> &Arc<ServerState> {
        &self.shared
    }

    /// Accepts no more connections, lets the open ones finish the requests received for up to `grace`, then
    /// closes them.
    pub fn stop(mut self, grace: Duration) {
        self.stop_accepting();
        self.shut_connections(Shutdown::Read);
        if !self.shared.limiter.wait_for_none(grace) {
            self.shut_connections(Shutdown::Both);
            self.shared.limiter.wait_for_none(grace);
        }
    }

    fn stop_accepting(&mut self) {
        self.stopping.store(true, Ordering::Release);
        // Wakes the accepting thread. A listener that cannot be shut down accepts nothing.
        let _ = SockRef::from(&*self.listener).shutdown(Shutdown::Both);
        if let Some(acceptor) = self.acceptor.take() {
            let _ = acceptor.join();
        }
    }

    pub(crate) fn shut_connections(&self, how: Shutdown) {
        self.shared.limiter.for_each(|connection| {
            let _ = connection.stream().shutdown(how);
        });
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop_accepting();
        self.shut_connections(Shutdown::Both);
    }
}

fn accept(listener: &TcpListener, shared: &Arc<ServerState>, stopping: &AtomicBool) {
    while !stopping.load(Ordering::Acquire) {
        match listener.accept() {
            Ok((stream, from)) => set_up(stream, from, shared),
            Err(_) if stopping.load(Ordering::Acquire) => return,
            Err(error) => {
                // Out of descriptors or memory, which is temporary; retrying at once would not help.
                tracing::warn!(%error, "cannot accept a connection; retrying");
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }
}

fn set_up(stream: TcpStream, from: SocketAddr, shared: &Arc<ServerState>) {
    let settings = &shared.settings;
    if let Err(error) = tcp::tune(&stream, settings.tick(), settings.frame) {
        tracing::debug!(%from, %error, "connection closed before its first request");
        return;
    }
    match Socket::accepted(stream, settings.trust.tls()) {
        Ok(stream) => serve(stream, from, shared),
        Err(error) => tracing::warn!(%from, %error, "connection rejected: cannot set it up"),
    }
}

/// Finds a place for a connection. Waits a moment for that of a client, while later connections wait in the kernel.
fn admit(stream: &Arc<Socket>, shared: &ServerState) -> Option<ConnectionGuard<Connection>> {
    let attempt = || shared.limiter.admit(Connection::new(stream.clone(), shared.settings.grace));
    loop {
        if let Some(guard) = attempt() {
            return Some(guard);
        }
        let mut is_worth_waiting = false;
        shared.limiter.for_each(|connection| is_worth_waiting |= connection.yields_soon());
        if !is_worth_waiting {
            // The last client may have left just now.
            return attempt();
        }
        std::thread::sleep(ADMIT_AGAIN);
    }
}

/// Serves an accepted connection, unless chains and copies have all places. `from` names its peer in the log.
pub fn serve(stream: Socket, from: impl Display, shared: &Arc<ServerState>) {
    let (stream, settings) = (Arc::new(stream), &shared.settings);
    let Some(guard) = admit(&stream, shared) else {
        static LINES: LogRateLimit = LogRateLimit::new();
        if let Some(left_out) = LINES.admit() {
            tracing::warn!(
                %from,
                limit = settings.max_connections,
                left_out,
                "connection rejected: too many connections"
            );
        }
        if stream.is_secure() {
            // Nothing can be sent before a handshake, for which there is no place.
            return;
        }
        let full = shared.failure(ErrorCode::Unavailable.because("too many connections"));
        let _ = socket::write_message(&stream, &full, Duration::ZERO);
        return;
    };
    let served = Served::new(shared.clone(), guard, from.to_string());
    if let Err(error) = settings.platform.start_task(Box::pin(served.run())) {
        tracing::warn!(%from, %error, "connection rejected: cannot start the poller");
    }
}
