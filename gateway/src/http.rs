//! The HTTP port of a gateway, for clients of any kind: its settings for the shared [`server`], and what ends a connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_host::connection_limit::Limited;
use cairn_host::log_rate_limit::LogRateLimit;
use cairn_host::net::Stream;
use cairn_ops::http::server::{self, AfterResponse, Connection, ConnectionHandler, HeaderCase};
use http::{Request, Response};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::permit::Permit;
use crate::process::UnderWay;
use crate::server_certificate::ServerCertificate;

/// Timeout for the head of a request, and for the next request on a connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a request's head in bytes, as in Hadoop: lists of files and of access rights are parameters.
const HEAD_BYTES: usize = 64 << 10;
/// Maximum number of headers in a request. Each entry of an S3 object's metadata is one, and 2 KiB hold about 1,050.
const MAX_HEADERS: usize = 1200;
/// Size in bytes to which the buffers of a connection grow while content passes quickly.
const BUFFER_BYTES: usize = 256 << 10;
/// Time for which a client may stop to take bytes. Programs that process what they read do, for minutes.
const SEND_TIMEOUT: Duration = Duration::from_secs(480);
/// Time for which a body that nobody wants is read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);

/// Answers the requests of a gateway's port.
pub trait HttpService: Send + Sync + 'static {
    /// The body of a response. An error ends the connection, so that the client knows that something is missing.
    type Body: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static;

    /// The counter of open connections.
    fn open_connections(&self) -> &UnderWay;

    /// Answers a request of the client at this address. Its extensions have the connection's [`Permit`].
    fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        client: IpAddr,
    ) -> impl Future<Output = Response<Self::Body>> + Send;
}

/// Settings of a server.
#[derive(Debug, Clone, Default)]
pub struct HttpSettings {
    /// Maximum number of connections.
    pub max_connections: usize,
    /// Writes names of headers as `Content-Length`: some clients compare them by their letters.
    pub title_case_headers: bool,
    /// The certificate for HTTPS; clients need none.
    pub certificate: Option<ServerCertificate>,
}

/// Serves connections for as long as the future is polled.
pub async fn serve<S: HttpService>(listener: TcpListener, settings: HttpSettings, service: Arc<S>) {
    let HttpSettings { max_connections, title_case_headers, certificate } = settings;
    let settings = server::Settings {
        max_connections,
        head_timeout: HEAD_TIMEOUT,
        head_bytes: Some(HEAD_BYTES),
        max_headers: MAX_HEADERS,
        buffer_bytes: BUFFER_BYTES,
        after_response: AfterResponse::KeepAlive,
        header_case: if title_case_headers { HeaderCase::Title } else { HeaderCase::Lower },
    };

    server::serve(listener, settings, GatewayPort { service, certificate }).await;
}

/// Reads the rest of a body that nobody wants, in the background: a client that sends it may not read the response before.
pub fn discard(mut body: Incoming) {
    if let (false, Ok(runtime)) = (body.is_end_stream(), tokio::runtime::Handle::try_current()) {
        let read = async move { while let Some(Ok(_)) = body.frame().await {} };
        runtime.spawn(tokio::time::timeout(DISCARD_TIMEOUT, read));
    }
}

/// Adds TLS to a connection if there is a certificate. `None`: the handshake failed.
async fn secured(
    stream: TcpStream,
    certificate: Option<&ServerCertificate>,
    client: IpAddr,
) -> Option<Stream> {
    let Some(certificate) = certificate else { return Some(Box::new(stream)) };
    let error = match tokio::time::timeout(HANDSHAKE_TIMEOUT, certificate.accept(stream)).await {
        Ok(Ok(stream)) => return Some(Box::new(stream)),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the client is silent".to_owned(),
    };
    static LINES: LogRateLimit = LogRateLimit::new();
    if let Some(left_out) = LINES.admit() {
        tracing::info!(%client, error, left_out, "TLS handshake failed");
    }
    None
}

/// The port of a gateway.
struct GatewayPort<S> {
    service: Arc<S>,
    certificate: Option<ServerCertificate>,
}

impl<S: HttpService> ConnectionHandler for GatewayPort<S> {
    type State = ConnectionState;

    fn new_state(&self) -> ConnectionState {
        ConnectionState::new()
    }

    fn refused(&self, client: SocketAddr) {
        tracing::warn!(%client, "too many busy HTTP connections; closing one");
    }

    /// Serves requests one after the other until either side closes the connection.
    async fn serve(self: Arc<Self>, connection: Connection<ConnectionState>) {
        let Connection { stream, client, guard, settings } = connection;
        let _counted = self.service.open_connections().begin();
        let client = client.ip();
        let state = guard.state();

        // Without these, a slow or vanished client only costs more memory for longer.
        _ = stream.set_nodelay(true);
        _ = SockRef::from(&stream).set_tcp_user_timeout(Some(SEND_TIMEOUT));

        // The permit needs the bare socket, which TLS hides.
        let Ok(enforcing) = state.permit.enforce(&stream) else { return };
        let stream = tokio::select! {
            secured = secured(stream, self.certificate.as_ref(), client) => secured,
            () = state.closed.notified() => None,
        };
        let Some(stream) = stream else { return };

        // A connection is busy, and so does not make room, until the body of its response has been sent.
        let answer = service_fn(|mut request: Request<Incoming>| {
            request.extensions_mut().insert(state.permit.clone());
            let service = Arc::clone(&self.service);
            let busy = Busy::new(state);
            async move {
                let response = service.respond(request, client).await;
                Ok::<_, !>(response.map(|body| guarded(body, busy)))
            }
        });

        let requests = server::serve_requests(stream, &settings, answer);
        tokio::select! {
            ended = requests => {
                if let Err(error) = ended {
                    tracing::debug!(%client, %error, "HTTP connection closed");
                }
            }
            () = state.closed.notified() => {}
            never = enforcing => match never {},
        }
    }
}

/// The state of a connection.
struct ConnectionState {
    /// Requests that have no complete response yet.
    requests: AtomicUsize,
    /// The end of the last request; before the first one, the beginning of the connection.
    last_used: Mutex<Instant>,
    closed: Notify,
    permit: Permit,
}

impl ConnectionState {
    fn new() -> ConnectionState {
        ConnectionState {
            requests: AtomicUsize::new(0),
            last_used: Instant::now().into(),
            closed: Notify::new(),
            permit: Permit::default(),
        }
    }
}

impl Limited for ConnectionState {
    type Rank = Instant;

    /// The connection that was idle for longest is closed first; one with a request under way stays.
    fn rank(&self) -> Option<Instant> {
        let is_idle = self.requests.load(Ordering::Relaxed) == 0;
        is_idle.then(|| *self.last_used.lock())
    }

    fn close(&self) {
        self.closed.notify_one();
    }
}

/// A request that is under way until this is dropped.
struct Busy(Arc<ConnectionState>);

impl Busy {
    fn new(state: &Arc<ConnectionState>) -> Busy {
        state.requests.fetch_add(1, Ordering::Relaxed);
        Busy(Arc::clone(state))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        *self.0.last_used.lock() = Instant::now();
        if self.0.requests.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.0.permit.clear();
        }
    }
}

/// Returns a body that keeps `guard` until it was sent, or the client has gone.
pub fn guarded<B: Body + Send + 'static>(
    body: B,
    guard: impl Send + 'static,
) -> UnsyncBoxBody<B::Data, B::Error> {
    // Of the adapters, only this one keeps the length of a body.
    let keep = move |error| {
        let _kept = &guard;
        error
    };
    body.map_err(keep).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use cairn_host::connection_limit::ConnectionLimiter;
    use http_body_util::Empty;

    use super::*;

    #[test]
    fn idle_connections_make_room_and_busy_ones_stay() {
        let limiter = Arc::new(ConnectionLimiter::new(2));
        let admit = || limiter.admit(ConnectionState::new());
        let (first, second) = (admit().unwrap(), admit().unwrap());
        let response = guarded(Empty::<Bytes>::new(), Busy::new(first.state()));
        let _third = admit().unwrap();
        assert_eq!(limiter.open(), 2, "the second one made room");
        let _busy = Busy::new(_third.state());
        assert!(admit().is_none());
        drop(response);
        assert!(admit().is_some(), "the response was sent");
        drop(second);
    }
}
