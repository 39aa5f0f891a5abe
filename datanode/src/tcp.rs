//! The data plane's connections over TCP, plain or under TLS.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_host::net::{PEER_LOST_TIMEOUT, set_peer_timeout};
use cairn_host::tls::peer::PeerIdentity;
use cairn_host::tls::{Session, Tls};
use cairn_proto::{ErrorCode, Result};

use crate::socket::{Socket, Transport, connection_error};
use crate::store::Upstream;

/// Time for which a rejected connection is still read.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Tcp {
    tcp: TcpStream,
    session: Option<Session>,
}

impl Socket {
    /// Wraps a connection without TLS.
    pub fn plain(tcp: TcpStream) -> Socket {
        Socket::new(Tcp { tcp, session: None })
    }

    /// Wraps an accepted connection; under TLS, if there is a certificate, once the
    /// [handshake](Transport::handshake) is over.
    pub fn accepted(tcp: TcpStream, tls: Option<&Tls>) -> io::Result<Socket> {
        Ok(Socket::new(Tcp { tcp, session: tls.map(Session::accept).transpose()? }))
    }
}

impl Tcp {
    /// Reads from a rejected peer for a while: closing the connection with unread bytes would reset it, and
    /// the rejection would be lost.
    fn linger(&self) {
        let until = Instant::now() + LINGER_TIMEOUT;
        let _ = self.tcp.shutdown(Shutdown::Write);
        let mut sink = [0; 4096];
        while Instant::now() < until {
            match (&self.tcp).read(&mut sink) {
                Ok(0) => return,
                Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    return;
                }
                _ => {}
            }
        }
    }
}

impl Transport for Tcp {
    fn handshake(&self, limit: Duration) -> io::Result<PeerIdentity> {
        let Some(session) = &self.session else { return Ok(PeerIdentity::Unchecked) };
        let verified = std::sync::OnceLock::new();
        let identity = session.handshake(&self.tcp, limit).inspect_err(|_| self.linger())?;
        if let Some(peer) = identity {
            // Set once, here.
            let _ = verified.set(peer);
        }
        Ok(PeerIdentity::Checked(Arc::new(verified)))
    }

    fn is_secure(&self) -> bool {
        self.session.is_some()
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        if let (Some(session), Shutdown::Write) = (&self.session, how) {
            session.close(&self.tcp);
        }
        self.tcp.shutdown(how)
    }

    fn is_writable(&self) -> bool {
        polled(&self.tcp, libc::POLLOUT) & libc::POLLOUT != 0
    }

    fn set_write_timeout(&self, write_timeout: Duration) -> io::Result<()> {
        self.tcp.set_write_timeout(Some(write_timeout))?;
        set_peer_timeout(&self.tcp, PEER_LOST_TIMEOUT.max(write_timeout * 2))
    }

    fn has_hung_up(&self) -> bool {
        has_hung_up(&self.tcp)
    }

    fn read(&self, into: &mut [u8]) -> io::Result<usize> {
        match &self.session {
            None => (&self.tcp).read(into),
            Some(session) => session.read(&self.tcp, into),
        }
    }

    fn write(&self, head: &[u8], payload: &[u8], limit: Duration) -> io::Result<()> {
        let started = Instant::now();
        let mut parts = [IoSlice::new(head), IoSlice::new(payload)];
        if let Some(session) = &self.session {
            return session.write(&self.tcp, &mut parts, limit);
        }
        let mut left = &mut parts[..];
        IoSlice::advance_slices(&mut left, 0);
        let mut stream = &self.tcp;
        while !left.is_empty() {
            match stream.write_vectored(left) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => IoSlice::advance_slices(&mut left, written),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            if !left.is_empty() && started.elapsed() > limit {
                return Err(ErrorKind::TimedOut.into());
            }
        }
        Ok(())
    }
}

/// Sets the options that all data-plane sockets have in common. `tick` is the interval at which a waiting
/// reader checks its time limit; `write_timeout` is how long a write may make no progress.
pub fn tune(stream: &TcpStream, tick: Duration, write_timeout: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(tick))?;
    stream.set_write_timeout(Some(write_timeout))?;
    // Buffer sizes are left to the kernel: a size that is set is cut to `rmem_max` (208 KiB by default) and
    // never grows again, while the kernel's own tuning goes to several MiB.
    set_peer_timeout(stream, PEER_LOST_TIMEOUT)
}

/// Connects to `host:port`, and sets TLS up if there is a certificate. `tick` and `write_timeout` as for
/// [`tune`].
pub fn connect(
    address: &str,
    timeout: Duration,
    tls: Option<&Tls>,
    tick: Duration,
    write_timeout: Duration,
) -> Result<Socket> {
    let tcp = connect_tcp(address, timeout)?;
    tune(&tcp, tick, write_timeout).map_err(|error| connection_error(&error))?;
    let refuse = |error: io::Error| ErrorCode::Unavailable.because(format!("{address}: {error}"));
    let session = tls.map(|tls| Session::connect(tls, address)).transpose().map_err(refuse)?;
    let socket = Socket::new(Tcp { tcp, session });
    socket.handshake(timeout).map_err(refuse)?;
    Ok(socket)
}

/// Connects to `host:port`, trying each of its addresses.
fn connect_tcp(address: &str, timeout: Duration) -> Result<TcpStream> {
    let refuse = |error: io::Error| ErrorCode::Unavailable.because(format!("{address}: {error}"));
    let addresses: Vec<SocketAddr> = address.to_socket_addrs().map_err(refuse)?.take(4).collect();
    let mut last = ErrorCode::Unavailable.because(format!("{address}: no such address"));
    for one in addresses {
        match TcpStream::connect_timeout(&one, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = refuse(error),
        }
    }
    Err(last)
}

fn has_hung_up(stream: &TcpStream) -> bool {
    let events = libc::POLLRDHUP | libc::POLLHUP | libc::POLLERR;
    polled(stream, events) & events != 0
}

/// Returns which of `events`, and of those that `poll` always reports, hold now.
fn polled(stream: &TcpStream, events: i16) -> i16 {
    let mut poll = libc::pollfd { fd: stream.as_raw_fd(), events, revents: 0 };
    // SAFETY: one valid descriptor, a count of one, and no waiting.
    let ready = unsafe { libc::poll(&mut poll, 1, 0) };
    if ready > 0 { poll.revents } else { 0 }
}

impl Upstream for TcpStream {
    fn has_hung_up(&self) -> bool {
        has_hung_up(self)
    }

    fn cut(&self) {
        let _ = self.shutdown(Shutdown::Both);
    }
}
