//! TLS on the connections of another network.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig, ServerConnection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Tls;
use super::bulk_reader::{BULK_BYTES, BulkReader};
use super::failure::{TlsFailure, explained};
use super::peer::{CertificateIdentity, PeerIdentity};
use super::revalidate::PeerRevalidator;
use crate::log_rate_limit::LogRateLimit;
use crate::net::{Listener, Network, Stream};

/// Timeout of the peer's part of a handshake on a connection that this process makes. Servers have their own
/// limits, which include the first request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time, and maximum number of bytes, for which a rejected connection is still read.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_LINGER_BYTES: usize = 256 << 10;

/// Another network, with TLS on every connection.
#[derive(Debug, Clone)]
pub struct TlsNetwork {
    inner: Arc<dyn Network>,
    tls: Tls,
}

impl TlsNetwork {
    /// Adds TLS to all connections of `inner`.
    pub fn new(inner: Arc<dyn Network>, tls: Tls) -> TlsNetwork {
        TlsNetwork { inner, tls }
    }
}

/// Returns the host of `host:port`, as certificates name it.
pub(super) fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    ServerName::try_from(host).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// Connects to `address` with TLS.
pub(super) fn connect(
    inner: &dyn Network,
    config: Arc<ClientConfig>,
    address: &str,
) -> BoxFuture<'static, io::Result<Stream>> {
    let (name, connecting) = (server_name(address), inner.connect(address));
    let connector = TlsConnector::from(config);
    Box::pin(async move {
        let name = name?;
        let stream = BulkReader::new(connecting.await?);
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream));
        let late = |_| TlsFailure::Other.error(io::ErrorKind::TimedOut, "TLS was not set up in time".into());
        let mut stream = handshake.await.map_err(late)?.map_err(explained)?;
        stream.get_mut().1.set_buffer_limit(Some(BULK_BYTES));
        Ok(Box::new(ConnectedStream(stream)) as Stream)
    })
}

impl Network for TlsNetwork {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
        connect(&*self.inner, self.tls.client(), address)
    }

    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (binding, tls) = (self.inner.bind(address), self.tls.clone());
        Box::pin(async move {
            let listener = TlsListener { inner: binding.await?, tls };
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }
}

#[derive(Debug)]
struct TlsListener {
    inner: Box<dyn Listener>,
    tls: Tls,
}

impl Listener for TlsListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, PeerIdentity)>> {
        let (stream, _) = ready!(self.inner.poll_accept(cx))?;
        let caller = PeerIdentity::unknown();
        let accepted = AcceptedStream::new(self.tls.server(), &self.tls, stream, caller.clone());
        Poll::Ready(Ok((Box::new(accepted) as Stream, caller)))
    }
}

/// Adds TLS for HTTP to an accepted connection. The first read performs the handshake.
pub fn accept_http(tls: &Tls, stream: Stream) -> (Stream, PeerIdentity) {
    let caller = PeerIdentity::unknown();
    (Box::new(AcceptedStream::new(tls.http(), tls, stream, caller.clone())), caller)
}

/// An accepted connection. The first read or write performs the handshake, so that a silent peer delays only
/// its own reader, which has timeouts.
struct AcceptedStream {
    state: State,
    caller: PeerIdentity,
    revalidator: PeerRevalidator,
}

enum State {
    Handshake(Box<IntoFallible>),
    Open(Box<TlsStream<Stream>>),
    Closing(Box<LingeringClose>),
    Refused,
}

type IntoFallible = tokio_rustls::FallibleAccept<Stream>;

/// A rejected connection. Its input is still read for a while: a close with unread bytes would reset the
/// connection, and the alert would be lost.
struct LingeringClose {
    stream: Stream,
    until: Pin<Box<tokio::time::Sleep>>,
    left: usize,
    over: bool,
    error: Option<io::Error>,
}

impl LingeringClose {
    fn new(stream: Stream, error: io::Error) -> LingeringClose {
        let until = Box::pin(tokio::time::sleep(LINGER_TIMEOUT));
        LingeringClose { stream, until, left: MAX_LINGER_BYTES, over: false, error: Some(error) }
    }

    /// Reads until a limit is reached or the input ends, then returns the reason of the rejection.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if !self.over && Pin::new(&mut self.stream).poll_shutdown(cx).is_ready() {
            self.over = true;
        }
        let mut sink = [0; 4096];
        while self.left > 0 && self.until.as_mut().poll(cx).is_pending() {
            let mut received = ReadBuf::new(&mut sink);
            match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut received)) {
                Ok(()) if !received.filled().is_empty() => {
                    self.left = self.left.saturating_sub(received.filled().len());
                }
                _ => break,
            }
        }
        Poll::Ready(self.error.take().unwrap_or_else(|| io::ErrorKind::ConnectionAborted.into()))
    }
}

impl std::fmt::Debug for AcceptedStream {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("AcceptedStream").field("caller", &self.caller).finish_non_exhaustive()
    }
}

impl AcceptedStream {
    fn new(config: Arc<ServerConfig>, tls: &Tls, stream: Stream, caller: PeerIdentity) -> AcceptedStream {
        let handshake = TlsAcceptor::from(config).accept(stream).into_fallible();
        AcceptedStream {
            state: State::Handshake(Box::new(handshake)),
            caller,
            revalidator: PeerRevalidator::new(tls),
        }
    }

    /// Fails if the peer's certificate is no longer valid.
    fn check(&mut self) -> io::Result<()> {
        match &self.state {
            State::Open(stream) => self.revalidator.check(stream.get_ref().1.peer_certificates()),
            _ => Ok(()),
        }
    }

    /// Returns the connection once the handshake is complete.
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<Stream>>>> {
        if let State::Handshake(handshake) = &mut self.state {
            match ready!(Pin::new(handshake.as_mut()).poll(cx)) {
                Ok(stream) => {
                    self.set_identity(stream.get_ref().1);
                    self.state = State::Open(Box::new(stream));
                }
                Err((error, stream)) => {
                    static LINES: LogRateLimit = LogRateLimit::new();
                    if let Some(left_out) = LINES.admit() {
                        tracing::info!(%error, left_out, "connection rejected");
                    }
                    self.state = State::Closing(Box::new(LingeringClose::new(stream, error)));
                }
            }
        }
        if let State::Closing(closing) = &mut self.state {
            let error = ready!(closing.poll(cx));
            self.state = State::Refused;
            return Poll::Ready(Err(error));
        }
        match &mut self.state {
            State::Open(stream) => Poll::Ready(Ok(Pin::new(stream.as_mut()))),
            _ => Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
        }
    }

    fn set_identity(&self, connection: &ServerConnection) {
        let certificate = connection.peer_certificates().and_then(<[_]>::first);
        if let (PeerIdentity::Checked(known), Some(peer)) =
            (&self.caller, certificate.and_then(CertificateIdentity::of))
        {
            // Set once, here.
            let _ = known.set(peer);
        }
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?;
        self.check()?;
        ready!(self.poll_open(cx))?.poll_read(cx, into)
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.state {
            // Nothing was written yet.
            State::Handshake(_) => Poll::Ready(Ok(())),
            _ => ready!(self.poll_open(cx))?.poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Open(stream) => Pin::new(stream.as_mut()).poll_shutdown(cx),
            _ => Poll::Ready(Ok(())),
        }
    }
}

/// A connection that this process made. The peer verifies this process's certificate after the handshake is
/// complete on this side, so a rejection arrives with the first read.
#[derive(Debug)]
struct ConnectedStream(tokio_rustls::client::TlsStream<BulkReader<Stream>>);

impl AsyncRead for ConnectedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.0).poll_read(cx, into)) {
            // A killed peer sends no `close_notify`. Frames have lengths, so truncation is noticed.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(read.map_err(explained)),
        }
    }
}

impl AsyncWrite for ConnectedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
