//! A small HTTP server for browsers, for Prometheus, and for liveness probes.
//!
//! The server answers GET and HEAD, and POST for a role that has actions; one request per connection. All its
//! resources are limited: connections, the size and time of a request's head, the time for reading a
//! response, and streams of events (`connection_limit`). A request whose `Host` is not an address or a name
//! of this machine is rejected (`allowed_hosts`), so that a foreign web page cannot read the cluster through
//! the browser of a user who can reach it.
//!
//! The gateways run the same [`server`] with other settings.

mod allowed_hosts;
mod connection_limit;
mod response;
pub mod server;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::net::Stream;
use cairn_host::tls::peer::PeerIdentity;
use cairn_host::tls::right::Right;
use cairn_host::tls::{Tls, accept_http};
use futures::future::BoxFuture;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use tokio::net::TcpListener;
use tokio::task::AbortHandle;

use crate::metrics::{self, MetricsSource};
pub use allowed_hosts::AllowedHosts;
use connection_limit::{ConnectionInfo, MAX_CONNECTIONS};
pub use response::{HttpResponse, SseSender};
use server::{AfterResponse, Connection, ConnectionHandler, HeaderCase, Settings};

/// Timeout for the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a request's head, in bytes.
const HEAD_BYTES: usize = 16 << 10;
/// Maximum number of header lines in a request.
const MAX_HEADERS: usize = 64;
/// Settings of a status port.
const SETTINGS: Settings = Settings {
    max_connections: MAX_CONNECTIONS,
    head_timeout: HEAD_TIMEOUT,
    head_bytes: None,
    max_headers: MAX_HEADERS,
    // Requests have no content, so the buffer is the limit of a head.
    buffer_bytes: HEAD_BYTES,
    after_response: AfterResponse::Close,
    header_case: HeaderCase::Lower,
};
/// Header that a POST needs, against cross-site request forgery. A form cannot set it, and a script of another origin needs a
/// CORS preflight, which always fails here.
const ACTION_HEADER: &str = "x-cairn-action";

/// Readiness, metrics and pages of a role.
pub trait StatusSource: MetricsSource {
    /// Whether the role is ready. The error is the reason why not, in one line.
    fn ready(&self) -> Result<(), String>;

    /// Returns the caller with its present right, which may be less than its certificate states.
    fn effective(&self, caller: &PeerIdentity) -> PeerIdentity {
        caller.clone()
    }

    /// Returns a page of the role, or `None` if it has none at this path.
    fn page(
        &self,
        _request: HttpRequest,
        _caller: &PeerIdentity,
    ) -> BoxFuture<'static, Option<HttpResponse>> {
        Box::pin(std::future::ready(None))
    }

    /// Answers a POST, which it has to authorize itself, or returns `None` if the role has no actions.
    fn action(&self, _request: HttpRequest) -> Option<BoxFuture<'static, HttpResponse>> {
        None
    }
}

/// The path and the query of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpRequest {
    /// The path, not decoded.
    pub path: String,
    /// The query without its question mark, not decoded.
    pub query: String,
}

impl HttpRequest {
    /// Returns the first value under `name` in the query, decoded, as bytes, because names in the
    /// cluster are bytes.
    pub fn value(&self, name: &str) -> Option<Vec<u8>> {
        let mut pairs = self.query.split('&').filter_map(|pair| pair.split_once('='));
        let (_, value) = pairs.find(|(key, _)| *key == name)?;
        Some(percent_encoding::percent_decode_str(&value.replace('+', " ")).collect())
    }
}

/// A server that runs until this is dropped.
#[derive(Debug)]
pub struct ServerHandle {
    /// Listening address.
    pub address: SocketAddr,
    task: AbortHandle,
}

impl Drop for ServerHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Starts a server that listens at `address`, over TLS if there is a certificate. Then clients without a
/// certificate only see whether the role is alive and ready. The error says what failed.
pub fn start(
    address: SocketAddr,
    names: AllowedHosts,
    tls: Option<Tls>,
    role: Arc<dyn StatusSource>,
) -> BoxFuture<'static, Result<ServerHandle, String>> {
    Box::pin(async move {
        let failed = |error: std::io::Error| format!("cannot listen for HTTP on {address}: {error}");
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;

        let port = StatusPort { names, tls, role };
        let task = cairn_host::spawn(server::serve(listener, SETTINGS, port)).abort_handle();
        tracing::info!(%address, "HTTP ready");
        Ok(ServerHandle { address, task })
    })
}

/// The port at which a role shows its status.
struct StatusPort {
    names: AllowedHosts,
    tls: Option<Tls>,
    role: Arc<dyn StatusSource>,
}

impl ConnectionHandler for StatusPort {
    type State = ConnectionInfo;

    fn new_state(&self) -> ConnectionInfo {
        ConnectionInfo::new()
    }

    async fn serve(self: Arc<Self>, connection: Connection<ConnectionInfo>) {
        let Connection { stream, guard, settings, .. } = connection;
        let state = guard.state();

        // The first read makes the handshake, so the timeout for the head covers it.
        let (stream, caller) = match &self.tls {
            Some(tls) => accept_http(tls, Box::new(stream)),
            None => (Box::new(stream) as Stream, PeerIdentity::Unchecked),
        };

        let service = service_fn(|request: Request<Incoming>| {
            let (port, state, caller) = (self.clone(), state.clone(), caller.clone());
            async move {
                state.set_requested();
                let is_head = request.method() == Method::HEAD;
                let response = respond(request, &port.names, &caller, port.role.clone()).await;
                Ok::<_, !>(response.into_response(is_head, state))
            }
        });

        tokio::select! {
            // Any error here is the client's.
            _ = server::serve_requests(stream, &settings, service) => {}
            () = state.wait_for_close() => {}
        }
    }
}

async fn respond(
    request: Request<Incoming>,
    names: &AllowedHosts,
    caller: &PeerIdentity,
    role: Arc<dyn StatusSource>,
) -> HttpResponse {
    let not_allowed = || HttpResponse::text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed; use GET\n");
    let is_action = request.method() == Method::POST && request.headers().contains_key(ACTION_HEADER);
    if !is_action && !matches!(*request.method(), Method::GET | Method::HEAD) {
        return not_allowed();
    }
    let host = request.headers().get(http::header::HOST).and_then(|host| host.to_str().ok());
    if let Some(host) = host.filter(|host| !names.contains(host)) {
        let why = format!("{host}: not a name of this machine; the key http_allowed_hosts has more names\n");
        return HttpResponse::text(StatusCode::MISDIRECTED_REQUEST, why);
    }
    let uri = request.uri();
    let target =
        HttpRequest { path: uri.path().to_owned(), query: uri.query().unwrap_or_default().to_owned() };
    match uri.path() {
        _ if is_action => match role.action(target) {
            Some(action) => action.await,
            None => not_allowed(),
        },
        "/healthz" => HttpResponse::text(StatusCode::OK, "alive\n"),
        "/readyz" => match role.ready() {
            Ok(()) => HttpResponse::text(StatusCode::OK, "ready\n"),
            // The reason contains names and addresses.
            Err(_) if !caller.is_known() => {
                HttpResponse::text(StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
            }
            Err(why) => HttpResponse::text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")),
        },
        _ if !caller.may_observe_all() => HttpResponse::text(
            StatusCode::FORBIDDEN,
            "this needs a certificate that allows it; `cairn dashboard` opens the dashboard with yours\n",
        ),
        "/metrics" => {
            let shows_paths = role.effective(caller).user().is_none_or(|user| user.right() >= Right::Files);
            HttpResponse::of(metrics::CONTENT_TYPE, metrics::render_for(role, shows_paths))
        }
        _ => {
            let nothing =
                || HttpResponse::text(StatusCode::NOT_FOUND, "there are /healthz, /readyz and /metrics\n");
            role.page(target, &role.effective(caller)).await.unwrap_or_else(nothing)
        }
    }
}

#[cfg(test)]
mod tests;
