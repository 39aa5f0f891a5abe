//! The HTTP/1 server of every port that speaks HTTP: the status port of a role, and those of the gateways.
//!
//! It accepts connections up to a limit, and reads requests within the limits of its [`Settings`]. The port's
//! [`ConnectionHandler`] decides on TLS, on the connection that makes room at the limit, and on what ends one.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::connection_limit::{ConnectionGuard, ConnectionLimiter, Limited};
use cairn_host::net::Stream;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::HttpService;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The limits of a port, and its dialect of HTTP.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Maximum number of open connections.
    pub max_connections: usize,
    /// Timeout for the head of a request, and for the next request on a connection.
    pub head_timeout: Duration,
    /// Maximum size of a request's head in bytes; `None`: only the buffer limits it.
    pub head_bytes: Option<usize>,
    /// Maximum number of headers in a request.
    pub max_headers: usize,
    /// Size in bytes to which the buffers of a connection may grow.
    pub buffer_bytes: usize,
    /// What follows a response.
    pub after_response: AfterResponse,
    /// How the names of a response's headers are written.
    pub header_case: HeaderCase,
}

/// What happens to a connection after a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterResponse {
    /// It is closed.
    Close,
    /// It waits for the next request.
    KeepAlive,
}

/// The spelling of header names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeaderCase {
    /// As `content-length`.
    Lower,
    /// As `Content-Length`.
    Title,
}

/// What a port does with its connections.
pub trait ConnectionHandler: Send + Sync + 'static {
    /// The state of a connection, which ranks it for closing at the limit.
    type State: Limited;

    /// Returns the state of a new connection.
    fn new_state(&self) -> Self::State;

    /// Notes that a new connection is closed, because no other one can make room. Its client may retry.
    fn refused(&self, _client: SocketAddr) {}

    /// Serves a connection until it ends, with [`serve_requests`].
    fn serve(
        self: Arc<Self>,
        connection: Connection<Self::State>,
    ) -> impl Future<Output = ()> + Send + 'static;
}

/// An admitted connection.
#[derive(Debug)]
pub struct Connection<T> {
    /// Its socket, from which nothing has been read.
    pub stream: TcpStream,
    /// The address of the client.
    pub client: SocketAddr,
    /// Its state, and its place within the limit.
    pub guard: ConnectionGuard<T>,
    /// The settings of its port.
    pub settings: Settings,
}

/// Serves a port for as long as the future is polled; every connection ends when it is dropped.
pub async fn serve<H: ConnectionHandler>(listener: TcpListener, settings: Settings, handler: H) {
    let handler = Arc::new(handler);
    let limiter = Arc::new(ConnectionLimiter::new(settings.max_connections));
    let mut connections = JoinSet::new();

    loop {
        let (stream, client) = crate::accept(&listener, &mut connections).await;
        let Some(guard) = limiter.admit(handler.new_state()) else {
            handler.refused(client);
            continue;
        };

        // In a task of its own, a slow client delays no other.
        let connection = Connection { stream, client, guard, settings };
        connections.spawn(Arc::clone(&handler).serve(connection));
    }
}

/// Returns a future that has `service` answer the requests on `stream`, until either side closes it.
pub fn serve_requests<S>(
    stream: Stream,
    settings: &Settings,
    service: S,
) -> http1::Connection<TokioIo<Stream>, S>
where
    S: HttpService<Incoming>,
    S::ResBody: 'static,
    <S::ResBody as Body>::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(settings.head_timeout)
        .max_headers(settings.max_headers)
        .max_buf_size(settings.buffer_bytes)
        .keep_alive(settings.after_response == AfterResponse::KeepAlive)
        .title_case_headers(settings.header_case == HeaderCase::Title);
    if let Some(bytes) = settings.head_bytes {
        builder.max_header_size(bytes);
    }

    builder.serve_connection(TokioIo::new(stream), service)
}
