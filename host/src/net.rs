//! Connections between processes.

mod dialer;
pub mod grpc;
mod keepalive;
mod resolver;

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use crate::tls::peer::PeerIdentity;
pub use dialer::{dial, dial_blocking, resolve};
pub use keepalive::{Keepalive, PING_INTERVAL, PING_TIMEOUT};
pub use resolver::{Lookup, Resolver};

/// The longest round trip for which timeouts are made.
pub const MAX_ROUND_TRIP: Duration = Duration::from_millis(600);
/// Time to connect to a namenode: two such round trips, for TCP and TLS, and a margin.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time to connect to a namenode and get the answer to a small request.
pub const FIRST_REPLY_TIMEOUT: Duration = Duration::from_millis(2500);

/// The lowest rate of a connection for which timeouts are made, in bytes per second: one of 16 that share 2 Mbit/s.
const MIN_RATE: u64 = 16 << 10;

/// Returns the time that a deadline has to allow for so many bytes. Such a deadline is only for a peer that answers and
/// gets nowhere: silence has to be detected by other means.
pub fn max_transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes / MIN_RATE)
}

/// Returns the silence on a full link that loses one packet several times: TCP doubles its pause with each loss.
pub fn congestion_silence(round_trip: Duration) -> Duration {
    round_trip.min(MAX_ROUND_TRIP) * 8
}

/// A connection: bytes in order, both ways.
pub trait Connection: AsyncRead + AsyncWrite + Debug + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Unpin + 'static> Connection for T {}

/// A connection of any type.
pub type Stream = Box<dyn Connection>;

/// Connections to and from other processes.
pub trait Network: Debug + Send + Sync + 'static {
    /// Connects to `address`, `host:port`.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>>;

    /// Listens at `address`.
    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
}

/// Accepts connections.
pub trait Listener: Debug + Send + 'static {
    /// Returns the next connection and the identity of its peer. An error may concern one connection alone;
    /// then there may be more.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, PeerIdentity)>>;
}

/// Approximate time until a connection fails whose peer vanished without a reset, as in a power failure.
pub const PEER_LOST_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes the system close a TCP connection when its peer has been gone for `after`, with or without
/// unacknowledged data: keepalive alone sends no probes while sent bytes are not acknowledged. A live peer
/// that accepts no bytes for as long counts as gone, too.
pub fn set_peer_timeout(stream: &impl AsFd, after: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(after / 4).with_interval(after / 4))?;
    socket.set_tcp_user_timeout(Some(after))
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    set_peer_timeout(stream, PEER_LOST_TIMEOUT)
}

/// TCP with `TCP_NODELAY`.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealNetwork;

impl Network for RealNetwork {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
        let address = address.to_owned();
        Box::pin(async move {
            let stream = dial(&address).await?;
            tune(&stream)?;
            Ok(Box::new(stream) as Stream)
        })
    }

    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(
            async move { Ok(Box::new(RealListener(TcpListener::bind(address).await?)) as Box<dyn Listener>) },
        )
    }
}

#[derive(Debug)]
struct RealListener(TcpListener);

impl Listener for RealListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, PeerIdentity)>> {
        self.0.poll_accept(cx).map(|accepted| {
            let (stream, _) = accepted?;
            tune(&stream)?;
            Ok((Box::new(stream) as Stream, PeerIdentity::Unchecked))
        })
    }
}

/// Connects an HTTP client through a [`Network`], by the authority of a URI.
#[derive(Debug, Clone)]
pub struct Connector(pub Arc<dyn Network>);

impl tower_service::Service<http::Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: http::Uri) -> Self::Future {
        let network = self.0.clone();
        Box::pin(async move {
            let authority = uri.authority().ok_or(io::ErrorKind::InvalidInput)?;
            let stream = network.connect(authority.as_str()).await?;
            Ok(TokioIo::new(Box::new(TlsAlertDetector { stream, has_read: false }) as Stream))
        })
    }
}

/// First byte of a TLS alert (RFC 8446, 5.1). An HTTP/2 server begins with the length of its settings, which
/// is small.
const TLS_ALERT: u8 = 21;

/// A connection for HTTP. If the peer answers with a TLS alert, the read returns an error that says so, and
/// the alert is not taken for garbage.
#[derive(Debug)]
struct TlsAlertDetector {
    stream: Stream,
    has_read: bool,
}

impl AsyncRead for TlsAlertDetector {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        std::task::ready!(Pin::new(&mut self.stream).poll_read(cx, into))?;
        if !std::mem::replace(&mut self.has_read, true) && into.filled().get(before) == Some(&TLS_ALERT) {
            let why =
                "it wants TLS: give the directory of a certificate (tls, --tls or CAIRN_TLS; see `cairn ca`)";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, why)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TlsAlertDetector {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn both_ends_detect_a_vanished_peer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let far = listener.accept().await.unwrap().0;
        for stream in [near, far] {
            assert_eq!(SockRef::from(&stream).tcp_user_timeout().unwrap(), None);
            tune(&stream).unwrap();
            assert_eq!(SockRef::from(&stream).tcp_user_timeout().unwrap(), Some(PEER_LOST_TIMEOUT));
            assert!(SockRef::from(&stream).keepalive().unwrap() && stream.nodelay().unwrap());
        }
    }

    #[tokio::test]
    async fn a_tls_alert_is_recognized() {
        for (sent, good) in [([TLS_ALERT, 3], false), ([0, TLS_ALERT], true)] {
            let (mut far, near) = tokio::io::duplex(64);
            let mut near = TlsAlertDetector { stream: Box::new(near), has_read: false };
            far.write_all(&sent).await.unwrap();
            let result = near.read_exact(&mut [0; 2]).await;
            assert_eq!(result.map_err(|error| error.kind()).is_ok(), good);
            if good {
                // Only the first byte counts.
                far.write_all(&[TLS_ALERT]).await.unwrap();
                assert_eq!(near.read_u8().await.unwrap(), TLS_ALERT);
            }
        }
    }
}
